//! Gives the reconciler a view of a partition's ledger at one moment.
//!
//! It reads our replica while that follows the ledger, and otherwise the global ledger's copy. The copy covers deleted
//! topics, and topics that we are no longer allowed to read.

use super::StepError;
use std::ops::Range;
use std::sync::Arc;
use waybill_connector::Removal;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::global::{GlobalLedger, ProvedDeletions, SentBatch};
use waybill_ledger::pages::HasOffsets;
use waybill_ledger::partition::BatchEntry;
use waybill_types::{LedgerId, Offset};

pub(super) struct Source {
    global: Arc<GlobalLedger>,
    ledger: LedgerId,
    followed: Option<ReplicaHandle>,
    pub is_deleted: bool,
    /// What has happened after the last block of the global ledger's copy.
    pub heard: Option<Arc<ProvedDeletions>>,
}

/// Every payload that some consecutive batches have had.
pub(super) struct Page {
    pub payloads: Vec<Removal>,
    /// The size of each payload. Without a replica, a rewritten payload is given the size of its original.
    pub sizes_bytes: Vec<u32>,
    /// The offsets of those batches.
    pub offsets: Range<Offset>,
}

impl Source {
    pub fn of(node: &Node, ledger: LedgerId) -> Self {
        let global = node.global().clone();
        let is_deleted = node.global().system().is_deleted(ledger.topic);
        let followed = node.replica(ledger).filter(|replica| node.follows(replica) && !is_deleted);
        Source { global, ledger, followed, is_deleted, heard: None }
    }

    /// Adds what other nodes have proved about the ledger, which matters only without a replica.
    pub fn with(self, heard: Arc<ProvedDeletions>) -> Self {
        Source { heard: self.followed.is_none().then_some(heard), ..self }
    }

    /// Our replica, if it keeps up with the ledger.
    pub fn replica(&self) -> Option<&ReplicaHandle> {
        self.followed.as_ref()
    }

    /// The log start or, if the topic is deleted, the log's end.
    pub fn deleted_before(&self) -> Offset {
        let unfollowed =
            || self.global.deleted_before(self.ledger).max(self.heard.as_ref().map_or(0, |it| it.log_start));
        self.replica().map_or_else(unfollowed, |replica| replica.reader.log_start_offset())
    }

    /// The offset before which this node lacks blocks, and so may not know of erasures.
    pub fn cut_before(&self) -> Result<Offset, StepError> {
        let skipped = self.replica().map(|replica| replica.reader.cut()).transpose()?.flatten();
        Ok(self.global.cut_at(self.ledger).next_offset.max(skipped.map_or(0, |cut| cut.next_offset())))
    }

    /// Walks the batches that end within these offsets.
    pub fn pages(&self, offsets: Range<Offset>) -> Box<dyn Iterator<Item = Result<Page, StepError>> + Send + '_> {
        match self.replica() {
            Some(replica) => {
                Box::new(replica.reader.pages(offsets).ending_within().map(|page| Ok(page_of_entries(&page?))))
            }
            None => {
                let pages = self.global.sent_pages(self.ledger, offsets).ending_within();
                Box::new(pages.map(|page| self.page_of_sent(&page?)))
            }
        }
    }

    fn page_of_sent(&self, batches: &[SentBatch]) -> Result<Page, StepError> {
        let payloads = self.global.payloads_of(self.ledger, batches)?.into_iter();
        let mut originals = batches.iter().peekable();
        let mut size_bytes = 0;
        let sized = payloads.map(|(sender, commitment)| {
            size_bytes =
                originals.next_if(|it| it.send.commitment == commitment).map_or(size_bytes, |it| it.send.size_bytes);
            (Removal { sender, commitment }, size_bytes)
        });
        let (payloads, sizes_bytes) = sized.unzip();
        Ok(Page { payloads, sizes_bytes, offsets: offsets_of(batches) })
    }
}

fn page_of_entries(entries: &[Arc<BatchEntry>]) -> Page {
    let sized = entries
        .iter()
        .filter(|entry| !entry.is_marker())
        .flat_map(|entry| entry.all_versions().map(|version| (Removal::of(entry, &version), version.size_bytes)));
    let (payloads, sizes_bytes) = sized.unzip();
    Page { payloads, sizes_bytes, offsets: offsets_of(entries) }
}

/// The offsets from the first batch of a page to its last. A walk yields no empty page.
fn offsets_of(page: &[impl HasOffsets]) -> Range<Offset> {
    page[0].offset_range().start..page[page.len() - 1].offset_range().end
}
