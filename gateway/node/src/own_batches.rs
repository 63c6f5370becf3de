//! Gives access to the batches that our organisation has sent or signed for.
//!
//! Reading our own copies of them needs no grant, no partner and no replica, and only an erasure takes them away. That
//! also holds for a batch that we have stored and can no longer pull, even if our signature is missing.

use std::ops::{RangeBounds, RangeInclusive};
use std::sync::Arc;
use waybill_consensus::node::Node;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::pages::Pages;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{Erasure, ReadPermit};
use waybill_types::files::DropReason;
use waybill_types::{Commitment, Height, LedgerId, Offset};

/// Walks the batches within these offsets, whoever has sent or got them. Transactions' markers may be among them.
///
/// They come from our replica while that follows the ledger and has them, and otherwise from the global ledger.
pub fn pages(
    node: &Node,
    ledger: LedgerId,
    offsets: impl RangeBounds<Offset>,
) -> Pages<'_, Arc<BatchEntry>, SourceError> {
    Pages::new(offsets, move |from, count| {
        let replica = node.replica(ledger).filter(|replica| node.follows(replica));
        match replica.as_ref().map(|replica| &replica.reader) {
            Some(reader) if (reader.log_start_offset()..reader.log_end_offset()).contains(&from) => {
                Ok(reader.pages(from..).page_size(count).next_page()?)
            }
            _ => Ok(node.global().pages(ledger, from..).page_size(count).next_page()?),
        }
    })
}

/// The batch that begins at an offset.
pub fn entry_at(node: &Node, ledger: LedgerId, offset: Offset) -> Result<Option<Arc<BatchEntry>>, SourceError> {
    let found = pages(node, ledger, offset..=offset).next_page()?.pop();
    Ok(found.filter(|entry| entry.base_offset == offset && !entry.is_marker()))
}

/// Every erasure within some offsets that this node knows of, from any source.
pub struct Erased(Vec<Erasure>);

impl Erased {
    /// Collects the erasures within these offsets that are known now.
    pub fn within(node: &Node, ledger: LedgerId, offsets: RangeInclusive<Offset>) -> Result<Self, SourceError> {
        let mut all = node.global().erasures(ledger, offsets.clone())?;
        if let Some(replica) = node.replica(ledger) {
            let overlaps = |it: &&Erasure| it.first <= *offsets.end() && it.last >= *offsets.start();
            all.extend(replica.reader.erasures().iter().filter(overlaps).cloned());
        }
        Ok(Erased(all))
    }

    /// Whether nothing within the offsets is erased.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of a batch's payloads is free of erased records.
    pub fn spares(&self, entry: &BatchEntry, payload: Commitment) -> bool {
        let version = entry.all_versions().find(|version| version.commitment == payload);
        let needed = self.newest_in(entry);
        version.zip(needed).is_some_and(|(version, needed)| version.erased_through >= needed)
    }

    /// Whether one erasure has taken all records of a batch.
    pub fn covers(&self, entry: &BatchEntry) -> bool {
        let by_sender = self.0.iter().filter(|it| it.sender.as_ref() == Some(&entry.sender));
        let mut spanning = by_sender.filter(|it| it.first <= entry.base_offset && it.last >= entry.last_offset());
        spanning.next().is_some() || self.newest_in(entry).is_none()
    }

    /// The newest block that has erased records of a batch, or 0. `None` if it is erased whole.
    fn newest_in(&self, entry: &BatchEntry) -> Option<Height> {
        let mut touching = self.0.iter().filter(|it| it.first <= entry.last_offset() && it.last >= entry.base_offset);
        let newest = touching.try_fold(0, |newest, erasure| match &erasure.sender {
            None => None,
            Some(sender) if *sender == entry.sender => Some(erasure.height.max(newest)),
            Some(_) => Some(newest),
        });
        newest.filter(|_| entry.dropped != Some(DropReason::Erased))
    }
}

/// Permits our own copy of a batch that we have sent, have signed for or can no longer pull, unless its current payload
/// has erased records.
pub fn permit(node: &Node, entry: &Arc<BatchEntry>, erased: &Erased) -> Result<Option<ReadPermit>, SourceError> {
    if !erased.spares(entry, entry.send.commitment) {
        return Ok(None);
    }
    let global = node.global();
    Ok(global.authorise_own_copy(node.org(), entry)?.or_else(|| global.authorise_unsigned_copy(node.org(), entry)))
}
