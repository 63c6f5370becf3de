//! Decides which of a partition's batches a backup should have, and which version of each payload.

use super::run::Failure;
use crate::deletion::erasures_in_log;
use crate::kept_files;
use crate::wanted::{self, Acquirer, Origin, Turns, Want, Wants};
use std::ops::Range;
use std::sync::Arc;
use waybill_connector::{Connector, Holding};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::pages::Pages;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Erasures;
use waybill_types::conditions::Sealing;
use waybill_types::{Commitment, Offset};

/// The sent or the received batches of one partition.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    pub node: &'a Node,
    pub connector: &'a Connector,
    pub replica: &'a ReplicaHandle,
    pub origin: Origin,
}

/// The batches that a backup should have within a range of offsets.
#[derive(Default)]
pub(super) struct Page {
    /// Each batch with the payload to take.
    pub wanted: Vec<(Arc<BatchEntry>, Commitment)>,
    /// The offset up to which `wanted` is complete.
    pub next: Offset,
    /// The first batch for which the list may change although the ledger does not rewrite, erase or delete it.
    first_unsettled: Option<Offset>,
}

/// A walk over the batches that a backup should have.
pub(super) struct SelectedPages<'a> {
    selection: Selection<'a>,
    pages: Pages<'a>,
    end: Offset,
}

impl SelectedPages<'_> {
    /// Returns `None` at the end of the walk. A page may select no batch at all.
    pub async fn next(&mut self) -> Result<Option<Page>, Failure> {
        if self.pages.is_finished() {
            return Ok(None);
        }
        tokio::task::yield_now().await;
        let selection = self.selection;
        let first = self.pages.position();
        self.pages.skip_to(selection.start()?);
        let mut entries = self.pages.next_page()?;

        entries.retain(|entry| entry.base_offset >= first && Origin::of(selection.node, entry) == selection.origin);
        let page = match selection.origin {
            _ if entries.is_empty() => Page::default(),
            Origin::Sent => selection.sent(entries).await?,
            Origin::Received => selection.received(entries).await?,
        };
        Ok(Some(Page { next: self.pages.searched_until().min(self.end), ..page }))
    }

    /// See [`Pages::resume_at`].
    pub fn resume_at(&mut self, offset: Offset) {
        self.pages.resume_at(offset);
    }
}

impl<'a> Selection<'a> {
    /// Returns the first offset at which a selected batch may lie. It can be below the log start, because expired files
    /// stay for sinks.
    pub fn start(self) -> Result<Offset, Failure> {
        let reader = &self.replica.reader;
        Ok(match self.origin {
            Origin::Received if reader.has_files() => kept_files::first_readable(self.node, reader)?,
            _ => reader.log_start_offset(),
        })
    }

    /// Whether the replica still follows its ledger. If not, it misses new erasures, although the stores still learn of
    /// them from the global ledger.
    pub fn is_followed(self) -> bool {
        let progress = *self.replica.progress().borrow();
        progress.takes_part() && !progress.halted
    }

    /// Walks the batches that begin within these offsets.
    pub fn pages(self, offsets: Range<Offset>) -> SelectedPages<'a> {
        SelectedPages { selection: self, end: offsets.end, pages: self.replica.reader.pages(offsets) }
    }

    /// Returns the offset of the first selected batch within `offsets`.
    pub async fn first(self, offsets: Range<Offset>) -> Result<Option<Offset>, Failure> {
        self.search(offsets, |page| Some(page.wanted.first()?.0.base_offset)).await
    }

    /// Returns the offset up to which the selection within `offsets` will stay the same until the ledger changes it.
    pub async fn settled_until(self, offsets: Range<Offset>) -> Result<Offset, Failure> {
        if self.origin == Origin::Sent {
            return Ok(offsets.end);
        }
        Ok(self.search(offsets.clone(), |page| page.first_unsettled).await?.unwrap_or(offsets.end))
    }

    /// Gets the received batches that this node lacks from our other nodes, or failing that from their senders.
    ///
    /// Failed transfers are not reported here: the export that follows shows which batches are still missing.
    pub async fn complete(self, wanted: &[(Arc<BatchEntry>, Commitment)]) -> Result<(), Failure> {
        if self.origin == Origin::Sent {
            return Ok(());
        }
        let mut absent: Vec<_> = wanted.iter().map(|(entry, _)| entry.clone()).collect();
        let mut holdings = self.connector.holdings(&absent).await?.into_iter();
        absent.retain(|_| holdings.next().is_some_and(|holding| !holding.is_readable()));
        // A backup has only one page under way, so it does not queue behind the reconciler's.
        let turns = &Turns::default();
        let Selection { node, connector, replica, .. } = self;
        Acquirer { node, connector, replica, turns, will_retry: false }.acquire(&absent).await;
        Ok(())
    }

    async fn search(
        self,
        offsets: Range<Offset>,
        find: impl Fn(&Page) -> Option<Offset>,
    ) -> Result<Option<Offset>, Failure> {
        let mut pages = self.pages(offsets);
        while let Some(page) = pages.next().await? {
            if let Some(found) = find(&page) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn sent(self, entries: Vec<Arc<BatchEntry>>) -> Result<Page, Failure> {
        let mut entries = wanted::required(self.node, self.replica, Origin::Sent, entries)?;
        if !self.is_followed() {
            let mut holdings = self.connector.holdings(&entries).await?.into_iter();
            entries.retain(|_| holdings.next().is_some_and(|holding| holding.is_whole()));
        }
        let wanted = entries.iter().map(|entry| (entry.clone(), entry.send.commitment)).collect();
        Ok(Page { wanted, ..Page::default() })
    }

    async fn received(self, mut entries: Vec<Arc<BatchEntry>>) -> Result<Page, Failure> {
        let wants = Wants::of(self.node, self.replica, &entries)?;
        let mut page = Page::default();
        let mut unsettled = |entry: &BatchEntry| {
            page.first_unsettled = Some(page.first_unsettled.map_or(entry.base_offset, |it| it.min(entry.base_offset)));
        };
        entries.iter().filter(|entry| wants.want(entry) == Want::Unsigned).take(1).for_each(|entry| unsettled(entry));
        // What is stored goes into the backup even without our signature, which may still be owed.
        entries.retain(|entry| wants.want(entry) > Want::No);

        let holdings = self.connector.holdings(&entries).await?;
        let erasures = erasures_in_log(self.node, &self.replica.reader)?;
        let mut wanted = Vec::new();
        for (entry, holding) in entries.into_iter().zip(holdings) {
            let earlier = earlier_payload(&entry, holding, &erasures);
            if earlier.is_some() || !holding.is_whole() || !self.replica.reader.is_live(&entry) {
                unsettled(&entry);
            }
            // With `KeyOnReceipt`, we may never have been given the key, so its absence is not a loss.
            let lacks_only_key = holding.has_current && entry.send.sealing() == Some(Sealing::KeyOnReceipt);
            let is_owed = wants.want(&entry) == Want::Yes && !lacks_only_key;
            let payload = earlier.or((holding.is_whole() || is_owed).then_some(entry.send.commitment));
            wanted.extend(payload.map(|payload| (entry, payload)));
        }
        Ok(Page { wanted, ..page })
    }
}

/// Returns the replaced payload that our consumers get until its rewrite has passed the check, unless that payload has
/// erased records.
fn earlier_payload(entry: &BatchEntry, holding: Holding, erasures: &Erasures) -> Option<Commitment> {
    let version = entry.former().get(holding.former.filter(|_| holding.can_read_former)?)?;
    (version.erased_through >= erasures.newest_in(entry)).then_some(version.commitment)
}
