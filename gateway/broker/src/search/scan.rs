//! This module runs one step of a search: it walks the partitions, and decides what to do with each batch.

use super::contents::Searched;
use super::log::{Listed, Log, Searchability};
use super::matcher::Matcher;
use super::matches::{Room, Sifted};
use super::{Matched, Omission, Progress, READ_TIMEOUT, Search, SearchError};
use crate::broker::Broker;
use crate::schemas::ForReading;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Topic;
use waybill_node::holds;
use waybill_node::payloads::with_records_at_length;
use waybill_protocol::batch::Canonical;
use waybill_reading::Answer;
use waybill_types::Offset;

/// How long a search waits for a partition's newest blocks.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// How many bytes of batches are read together. A single larger batch is still read.
const BYTES_AT_ONCE: u64 = 16 << 20;

/// A step under way.
pub(super) struct Scan<'a> {
    pub broker: &'a Broker,
    pub topic: &'a Topic,
    pub topic_name: &'a str,
    pub search: Search,
    /// It is made when the first batch has been read, since it needs the topic's schemas.
    pub matcher: Option<Arc<Matcher>>,
    pub progress: Progress,
    pub batches: Vec<Matched>,
    pub room: Room,
    /// The value of [`Progress::bytes`] at which the step ends.
    pub bytes_end: u64,
    pub deadline: Instant,
}

impl Scan<'_> {
    pub async fn run(&mut self) -> Result<(), SearchError> {
        while !self.progress.is_finished() {
            let log = Log::open(&self.broker.exchange, self.topic, self.progress.partition);
            let mut remaining = match self.progress.remaining.take() {
                Some(remaining) if remaining.start < 0 => return Err(SearchError::Invalid("offsets begin at 0")),
                Some(remaining) => remaining,
                None => {
                    // A node that is far behind waits once, not for each partition.
                    let waited_for =
                        if self.progress.has_omitted(Omission::Behind) { Duration::ZERO } else { CATCH_UP_TIME };
                    // Only a search for an erasure asks the replicas to confirm that we are up to date. Other searches
                    // should work while the replicas are unreachable, but an erasure needs them anyway.
                    let is_behind = !log.catches_up(waited_for).await
                        || self.search.for_erasure && !log.is_confirmed(waited_for).await;
                    let end = log.end();
                    if is_behind {
                        self.progress.omit(Omission::Behind, end..end);
                    } else if self.progress.partition == 0 && log.is_unknown() {
                        self.progress.omit(Omission::NoLedger, 0..0);
                    }
                    0..end
                }
            };
            while !remaining.is_empty() {
                if self.is_over() {
                    self.progress.remaining = Some(remaining);
                    return Ok(());
                }
                remaining.start = self.advance(&log, remaining.clone()).await?;
                tokio::task::coop::consume_budget().await;
            }
            self.progress.partition += 1;
        }
        Ok(())
    }

    fn is_over(&self) -> bool {
        self.room.is_full() || self.progress.bytes >= self.bytes_end || Instant::now() >= self.deadline
    }

    /// Searches or omits at least one of these offsets, and returns the offset at which to continue.
    async fn advance(&mut self, log: &Log<'_>, offsets: Range<Offset>) -> Result<Offset, SearchError> {
        let mut listed = log.list(offsets.clone())?;
        let bytes_max = BYTES_AT_ONCE.min(self.bytes_end - self.progress.bytes);
        let mut bytes = 0;
        listed.retain_mut(|batch| {
            let fits = bytes < bytes_max;
            batch.searchability = self.decide(batch);
            bytes += batch.wanted().map_or(0, |entry| u64::from(entry.size_bytes_max()));
            fits
        });
        let mut payloads = log.read(&listed, Instant::now() + READ_TIMEOUT).await?.into_iter();
        let mut next = offsets.start;
        for batch in &listed {
            let due = next..batch.end.min(offsets.end);
            next = due.end;
            if let Searchability::Omitted(reason) = batch.searchability {
                self.progress.omit(reason, due.clone());
            }
            let Some(entry) = batch.wanted() else { continue };
            match payloads.next().ok_or(SearchError::Internal)? {
                Ok(payload) => next = self.sift(log, entry, &payload, due).await?,
                Err(reason) => {
                    if reason == Omission::Unavailable && batch.searchability == Searchability::AtSender {
                        self.progress.absent.insert(entry.sender.to_string());
                    }
                    self.progress.omit(reason, due);
                }
            }
            if self.room.is_full() || self.search.criteria.contents && self.is_over() {
                break;
            }
        }
        Ok(next)
    }

    /// Decides whether this search reads, skips or omits a batch.
    fn decide(&self, batch: &Listed) -> Searchability {
        let Some(entry) = &batch.entry else { return batch.searchability };
        let is_absent = self.progress.absent.contains(entry.sender.as_str());
        match batch.searchability {
            _ if !self.search.criteria.includes_time(entry.time_ms) => Searchability::Empty,
            Searchability::AtSender if !self.may_pull(entry) => Searchability::Omitted(Omission::NotPulled),
            Searchability::AtSender if is_absent => Searchability::Omitted(Omission::Unavailable),
            searchability => searchability,
        }
    }

    pub fn may_pull(&self, entry: &BatchEntry) -> bool {
        !holds::pulls_lazily(&self.broker.ledgers.consensus, entry.ledger)
            || self.search.pull_until_ms.is_some_and(|until_ms| entry.time_ms <= until_ms)
    }

    async fn matcher(&mut self) -> Arc<Matcher> {
        if let Some(matcher) = &self.matcher {
            return matcher.clone();
        }
        let schemas = ForReading::load(&self.broker.exchange, self.topic, self.search.pull_until_ms.is_some()).await;
        self.matcher.insert(Arc::new(Matcher::new(&self.search.criteria, schemas, self.topic.has_files()))).clone()
    }

    /// Searches one batch's records within `due`. Returns the end of `due`, or else the offset at which the next step
    /// goes on: that of a match for which this one had no room, or of a file that it has not finished.
    async fn sift(
        &mut self,
        log: &Log<'_>,
        entry: &BatchEntry,
        payload: &Canonical,
        due: Range<Offset>,
    ) -> Result<Offset, SearchError> {
        let matcher = self.matcher().await;
        let room = self.room;
        let from = due.start;
        let sift_with = async |matcher: Arc<Matcher>, with_neighbours: bool| {
            let matched = log.describe(entry);
            let sift = move |payload: &Canonical| matched.sift(payload, &matcher, with_neighbours, from, room);
            with_records_at_length(payload, sift).await.map_err(|_| SearchError::Internal)
        };
        let mut sifted = sift_with(matcher.clone(), false).await?;
        // Neighbours are read only for a batch with a match, since laying them out costs more than searching them.
        if self.search.for_erasure && sifted.as_ref().is_ok_and(|sifted| !sifted.batch.records.is_empty()) {
            sifted = sift_with(matcher.clone(), true).await?;
        }
        self.progress.bytes = self.progress.bytes.saturating_add(payload.facts().size_bytes.into());
        let mut doubt = Some(Omission::NotUnderstood);
        if entry.is_manifest()
            && sifted.as_ref().is_ok_and(|sifted| sifted.in_doubt.is_some())
            && let Some(text) = &matcher.text
        {
            let searched = match self.search.criteria.contents {
                true => self.search_file(entry, payload, text.clone()).await,
                false => Err(Omission::ContentsNotRead),
            };
            match searched {
                Ok(Searched::Until(place)) => {
                    self.progress.in_file = Some(place);
                    return Ok(due.start);
                }
                Ok(Searched::Whole(Answer::Yes)) => sifted = sift_with(Arc::new(matcher.without_text()), false).await?,
                Ok(Searched::Whole(Answer::No)) => doubt = None,
                Ok(Searched::Whole(Answer::NotUnderstood)) => {}
                Err(reason) => doubt = Some(reason),
            }
            if doubt == Some(Omission::Unavailable) {
                self.progress.absent.insert(entry.sender.to_string());
            }
        }
        let progress = &mut self.progress;
        let Sifted { mut batch, compared, in_doubt, stopped_at, room } = match sifted {
            Ok(sifted) => sifted,
            Err(reason) => {
                tracing::debug!(ledger = %entry.ledger, offset = entry.base_offset, reason, "a batch cannot be searched");
                progress.omit(Omission::Unreadable, due.clone());
                return Ok(due.end);
            }
        };
        if let Some((reason, (first, count))) = doubt.zip(in_doubt) {
            progress.omit(reason, first..first + count);
        }
        progress.records = progress.records.saturating_add(compared);
        progress.matches = progress.matches.saturating_add(batch.records.len() as u64);
        self.room = room;
        if !batch.records.is_empty() {
            if self.search.for_erasure {
                batch.reach = Some(log.reach(entry).await?);
            }
            self.batches.push(batch);
        }
        Ok(stopped_at.unwrap_or(due.end))
    }
}
