//! Reads a partition's batches with their records for the cleaner, in order and a bounded amount at a time.

use super::{CleanError, Log};
use crate::payloads::{at_once, canonical};
use crate::{holds, siblings};
use ring::digest::{SHA256, digest};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::DeliverError;
use waybill_ledger::pages::Pages;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{Erasures, ReadPermit, authorise_sender};
use waybill_protocol::batch::{Canonical, HEADER_BYTES, WholeRecord, WholeRecords};
use waybill_storage::hint::Hint;
use waybill_tasks::spawn_blocking;
use waybill_types::{Height, NodeId, Offset};

/// The most keys that the cleaner holds at a time. They take 25 to 45 MB, where Kafka's cleaner takes 128 MB.
pub(super) const KEYS_MAX: usize = 800_000;
/// Entries that are looked up at a time.
pub(super) const ENTRIES_AT_ONCE: usize = 256;
/// How long to wait for another connector, at most once per walk.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the end of a search for payloads and keys of our own. Each of its steps has a shorter limit.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

/// A hash of a record's key. It is cryptographic, because partners choose keys too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct KeyId([u8; 16]);

impl KeyId {
    /// `None` for a record without a key, written before the topic was compacted. Nothing supersedes such a record.
    pub fn of(record: &WholeRecord) -> Option<Self> {
        digest(&SHA256, record.key()?).as_ref().first_chunk().copied().map(KeyId)
    }
}

/// A batch as our consumers would get it.
pub(super) struct Opened {
    pub entry: Arc<BatchEntry>,
    /// The records, or `None` if the batch is unavailable now or we may not read it.
    pub batch: Option<Canonical>,
    /// Whether the payload that the ledger names is gone from all our nodes. `batch` is then an earlier payload, if
    /// there is one.
    pub is_lost: bool,
    /// Whether the batch is a partner's, and `batch` is a payload from before its last rewrite.
    pub is_earlier: bool,
}

impl Opened {
    /// The readable records that have keys, with their offsets. Records of open or aborted transactions and of withheld
    /// batches supersede nothing, and are left out.
    pub fn keyed(&self) -> impl Iterator<Item = (KeyId, Offset, WholeRecord)> {
        let records = self
            .batch
            .iter()
            .filter(|_| self.entry.is_committed() && self.entry.withheld.is_none())
            .flat_map(WholeRecords::of)
            .flatten()
            .map_while(Result::ok);
        records.filter_map(|record| Some((KeyId::of(&record)?, offset_of(&self.entry, &record), record)))
    }

    /// The keys and offsets of the records that supersede earlier ones. Erased records do not.
    pub fn superseding(&self, erasures: &Erasures) -> impl Iterator<Item = (KeyId, Offset)> {
        let kept = self.keyed().filter(|(.., record)| !erasures.covers_record(&self.entry, record.offset_delta));
        kept.map(|(key, offset, _)| (key, offset))
    }
}

/// A record's offset, clamped to the batch because a dishonest sender could state any.
pub(super) fn offset_of(batch: &BatchEntry, record: &WholeRecord) -> Offset {
    batch.base_offset.saturating_add(record.offset_delta.max(0).into()).min(batch.last_offset())
}

/// Whether the ledger says that a batch has records left.
pub(super) fn has_records(entry: &BatchEntry) -> bool {
    entry.send.plain_bytes() as usize > HEADER_BYTES
}

/// A walk over some of the batches in a range of offsets.
pub(super) struct Batches<'a, Wanted> {
    log: Log<'a>,
    pages: Pages<'a>,
    wanted: Wanted,
    /// Connectors that did not answer in time: they are not asked again.
    away: HashSet<NodeId>,
    /// How long to wait for the batches that are read together.
    timeout: Duration,
    /// If set, a rewrite of these batches fails as soon as there is an erasure after this height.
    pub erased_through: Option<Height>,
}

impl<'a> Log<'a> {
    /// The batches that have some of these offsets, are [live](waybill_ledger::partition::Reader::is_live), and are
    /// wanted.
    pub(super) fn batches<Wanted: Fn(&BatchEntry) -> bool>(
        self,
        offsets: Range<Offset>,
        wanted: Wanted,
    ) -> Batches<'a, Wanted> {
        let pages = self.replica.reader.retained_pages(offsets).page_size(ENTRIES_AT_ONCE);
        Batches { log: self, pages, wanted, away: HashSet::new(), timeout: TIMEOUT, erased_through: None }
    }

    /// All batches in which our consumers may find records. That includes a partner's emptied batches, of which we may
    /// still have an earlier copy.
    pub(super) fn all_batches(self, offsets: Range<Offset>) -> Batches<'a, impl Fn(&BatchEntry) -> bool> {
        self.batches(offsets, move |entry| has_records(entry) || entry.sender != *self.node.org())
    }

    /// Whether reading a partner's batch needs no pull.
    async fn has_copy(self, entry: &Arc<BatchEntry>) -> bool {
        let holdings = self.connector.holdings(std::slice::from_ref(entry)).await;
        holdings
            .or_log("the batch counts as unavailable")
            .is_some_and(|holdings| holdings[0].has_current || holdings[0].former.is_some())
    }

    /// Returns the permit to read a batch, or `None` if our organisation may not have it.
    pub(super) fn permit(self, entry: &Arc<BatchEntry>) -> Option<ReadPermit> {
        authorise_sender(self.replica.reader.config()?.as_ref(), self.node.org(), entry).ok()
    }
}

impl<Wanted: Fn(&BatchEntry) -> bool> Batches<'_, Wanted> {
    /// Waits long enough to learn which of our batches are [lost](Opened::is_lost). Failed searches are not cached, so
    /// every attempt with a timeout shorter than the search would fail.
    ///
    /// While another of our nodes is down nothing counts as lost, and waiting would only hold up other partitions.
    pub fn awaiting_searches(mut self) -> Self {
        let node = self.log.node;
        if siblings::connectors(node).into_iter().all(|sibling| node.responds(sibling)) {
            self.timeout = SEARCH_TIMEOUT;
        }
        self
    }

    /// The next batches, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Opened>>, CleanError> {
        let reader = &self.log.replica.reader;
        while let Some(page) = self.pages.next() {
            let mut entries = page?;
            entries.retain(|entry| reader.is_live(entry) && (self.wanted)(entry));
            if let Some(next) = entries.split_off(at_once(&entries)).first() {
                self.pages.resume_at(next.base_offset);
            }
            if !entries.is_empty() {
                return Ok(Some(self.open(entries).await));
            }
            tokio::task::yield_now().await;
        }
        Ok(None)
    }

    /// Calls `visit` for each batch, on a blocking thread, until it returns false.
    pub async fn fold<T: Send + 'static>(
        mut self,
        mut state: T,
        visit: fn(&mut T, &Opened) -> bool,
    ) -> Result<T, CleanError> {
        let mut goes_on = true;
        while goes_on && let Some(opened) = self.next().await? {
            (goes_on, state) =
                spawn_blocking("cleaner", move || (opened.iter().all(|batch| visit(&mut state, batch)), state)).await?;
        }
        Ok(state)
    }

    async fn open(&mut self, entries: Vec<Arc<BatchEntry>>) -> Vec<Opened> {
        let mut places = Vec::new();
        let mut permits = Vec::new();
        let pulls_ahead = holds::pulls_ahead(self.log.node, self.log.replica);
        for (place, entry) in entries.iter().enumerate() {
            if !self.away.contains(&entry.send.connector)
                && (pulls_ahead && self.log.connector.tally().room(&entry.sender) > 0
                    || entry.sender == *self.log.node.org()
                    || self.log.has_copy(entry).await)
                && let Some(permit) = self.log.permit(entry)
            {
                places.push(place);
                permits.push(permit);
            }
        }
        let payloads = self.log.connector.payloads(&permits, Instant::now() + self.timeout).await;
        let mut opened: Vec<_> =
            entries.into_iter().map(|entry| Opened { entry, batch: None, is_lost: false, is_earlier: false }).collect();
        for (place, payload) in places.into_iter().zip(payloads) {
            let Opened { entry, batch, is_lost, is_earlier } = &mut opened[place];
            if matches!(payload, Err(DeliverError::Late { .. })) && !self.log.connector.holds(entry) {
                self.away.insert(entry.send.connector);
            }
            *is_lost = entry.sender == *self.log.node.org()
                && payload.as_ref().map_or_else(
                    |error| self.log.connector.is_lost(error),
                    |it| it.commitment() != entry.send.commitment,
                );
            *is_earlier = entry.sender != *self.log.node.org()
                && payload.as_ref().is_ok_and(|payload| payload.commitment() != entry.send.commitment);
            *batch = payload.ok().and_then(|payload| canonical(&payload).ok());
        }
        opened
    }
}
