//! This module lists and reads one partition's batches for a search. As for [receipts](crate::exchange::disclose), our
//! own copies are tried first and need no grant.

use super::{Matched, Omission, Reach, SearchError};
use crate::exchange::Exchange;
use crate::exchange::deliver::{may_fetch, servable, without_padding};
use crate::exchange::disclose::{own_copies, readable};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::{BatchEntry, Withheld};
use waybill_ledger::state_machine::{Topic, authorise_sender};
use waybill_node::deletion::{erase, erase_own};
use waybill_node::ledgers::Partition;
use waybill_node::own_batches::{self, Erased};
use waybill_protocol::batch::Canonical;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, Offset};

const ENTRIES_AT_ONCE: usize = 256;

pub(super) struct Log<'a> {
    exchange: &'a Exchange,
    topic: &'a Topic,
    ledger: LedgerId,
    /// Our replica, if it follows the ledger.
    replica: Option<ReplicaHandle>,
    /// Whether the owner lets us read, even if that is on hold.
    is_granted: bool,
    /// The partition, if a consumer could fetch from it now.
    served: Option<Partition>,
}

/// Consecutive offsets: a batch, or a stretch in which the ledger has none.
pub(super) struct Listed {
    pub end: Offset,
    pub entry: Option<Arc<BatchEntry>>,
    pub searchability: Searchability,
}

/// What a search can do with some offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Searchability {
    /// The offsets hold no record that the search could want.
    Empty,
    Omitted(Omission),
    /// We have sent the batch, or signed for it.
    Ours,
    /// The batch may still be at its sender, so reading it may pull it and sign for it.
    AtSender,
}

pub(super) type Payload = Result<Canonical, Omission>;

impl Listed {
    /// Returns the batch's entry, if the search is to read the batch.
    pub fn wanted(&self) -> Option<&Arc<BatchEntry>> {
        self.entry.as_ref().filter(|_| matches!(self.searchability, Searchability::Ours | Searchability::AtSender))
    }
}

impl<'a> Log<'a> {
    pub fn open(exchange: &'a Exchange, topic: &'a Topic, partition: u32) -> Self {
        let ledgers = &exchange.ledgers;
        let node = &ledgers.consensus;
        let system = ledgers.system();
        let ledger = LedgerId::new(topic.id, partition);
        let is_in_use = system.topic(topic.id).is_some() && !system.is_frozen(topic.id);
        let served = readable(exchange, ledger).and_then(|topic| ledgers.partition(&topic, partition as i32).ok());
        Log {
            exchange,
            topic,
            ledger,
            replica: node.replica(ledger).filter(|replica| is_in_use && node.follows(replica)),
            is_granted: is_in_use && topic.allows(&ledgers.org, PartnerOperation::Read, ledgers.access_ms()),
            served,
        }
    }

    /// The offset after the last batch that this node knows of.
    pub fn end(&self) -> Offset {
        let node = &self.exchange.ledgers.consensus;
        let executed = node.replica(self.ledger).map_or(0, |replica| replica.reader.log_end_offset());
        executed.max(node.global().certified_end(self.ledger))
    }

    /// Waits up to `patience` until this node has, as far as it knows, all batches that concern us. Returns whether it
    /// has them. The wait is needed because a learner is briefly behind at each new block.
    pub async fn catches_up(&self, patience: Duration) -> bool {
        let is_current = match &self.replica {
            Some(replica) => {
                let mut progress = replica.progress();
                let caught_up = timeout(patience, progress.wait_for(|it| !it.behind || it.halted));
                caught_up.await.is_ok_and(|progress| progress.is_ok_and(|it| !it.halted))
                    && replica.reader.config().is_some()
            }
            None => !self.is_granted,
        };
        is_current && !self.exchange.ledgers.consensus.lacks_stranded_blocks(self.ledger)
    }

    /// Whether the partition's replicas confirm in time that this node has all batches.
    pub async fn is_confirmed(&self, patience: Duration) -> bool {
        let Some(replica) = &self.replica else { return true };
        self.exchange.ledgers.consensus.catch_up_with_replicas(replica, Instant::now() + patience).await
    }

    /// Whether this node has none of the topic's ledgers. A successor lacks those of a deleted topic that its backup
    /// did not know, and a new node gets those of a revoked one only from our other nodes.
    pub fn is_unknown(&self) -> bool {
        let node = &self.exchange.ledgers.consensus;
        let mut ledgers =
            (0..self.topic.partitions.len() as u32).map(|partition| LedgerId::new(self.topic.id, partition));
        ledgers.all(|ledger| node.replica(ledger).is_none() && node.global().head(ledger).is_none())
    }

    /// Lists the batches and gaps at the start of `offsets`, as one contiguous run. The list is never empty.
    pub fn list(&self, offsets: Range<Offset>) -> Result<Vec<Listed>, SearchError> {
        let node = &self.exchange.ledgers.consensus;
        let deleted_before = self.deleted_before();
        // Stop at the log start offset. From there on the entries come from our replica, which knows more about them.
        let is_deleted = offsets.start < deleted_before;
        let end = if is_deleted { offsets.end.min(deleted_before) } else { offsets.end };
        let mut pages = own_batches::pages(node, self.ledger, offsets.start..end).page_size(ENTRIES_AT_ONCE);
        let entries = pages.next_page().map_err(internal)?;
        let hole = |end| {
            let searchability =
                if is_deleted { Searchability::Omitted(Omission::Deleted) } else { Searchability::Empty };
            Listed { end, entry: None, searchability }
        };
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(vec![hole(end)]) };
        let erased = Erased::within(node, self.ledger, first.base_offset..=last.last_offset()).map_err(internal)?;
        let mut listed = Vec::with_capacity(entries.len());
        let mut next = offsets.start;
        for entry in entries {
            // The global ledger lists no markers, so there can be gaps between its entries.
            listed.extend((entry.base_offset > next).then(|| hole(entry.base_offset)));
            next = entry.last_offset() + 1;
            let searchability = self.searchability(&entry, &erased, deleted_before)?;
            listed.push(Listed { end: next, entry: Some(entry), searchability });
        }
        Ok(listed)
    }

    /// The records of each batch that is [wanted](Listed::wanted), without those that are erased.
    pub async fn read(&self, listed: &[Listed], deadline: Instant) -> Result<Vec<Payload>, SearchError> {
        let ours = listed.iter().filter(|batch| batch.searchability == Searchability::Ours);
        let ours: Vec<_> = ours.filter_map(Listed::wanted).cloned().collect();
        let copies = own_copies(self.exchange, &ours, deadline).await;
        let if_lacking = if copies.is_ok() { Omission::Unreadable } else { Omission::Unavailable };
        let mut copies = copies.into_iter().flatten();
        let deleted_before = self.deleted_before();
        let mut payloads = Vec::new();
        let mut places = Vec::new();
        let mut lacking = Vec::new();
        for (batch, entry) in listed.iter().filter_map(|batch| Some((batch, batch.wanted()?))) {
            let copy = if batch.searchability == Searchability::Ours { copies.next().flatten() } else { None };
            payloads.push(match copy {
                Some(copy) => Ok(copy.batch),
                None if entry.last_offset() < deleted_before && if_lacking == Omission::Unreadable => {
                    Err(Omission::Deleted)
                }
                None if entry.last_offset() < deleted_before => Err(if_lacking),
                None => {
                    places.push(payloads.len());
                    lacking.push(entry.clone());
                    Err(if_lacking)
                }
            });
        }
        if let Some(partition) = self.served.as_ref().filter(|_| !lacking.is_empty()) {
            let fetched = self.fetch(partition, &lacking, deadline).await?;
            places.into_iter().zip(fetched).for_each(|(place, fetched)| payloads[place] = fetched);
        }
        let unpadded = |(entry, payload): (&Arc<BatchEntry>, Payload)| match payload {
            Ok(batch) if entry.is_manifest() && !batch.is_empty() => {
                without_padding(&batch).ok_or(Omission::Unreadable)
            }
            payload => payload,
        };
        Ok(listed.iter().filter_map(Listed::wanted).zip(payloads).map(unpadded).collect())
    }

    /// Returns the description of a batch, with no records in it yet.
    pub fn describe(&self, entry: &BatchEntry) -> Matched {
        let note = match (entry.withheld, entry.dropped) {
            _ if entry.is_aborted() => Some("aborted transaction".into()),
            _ if !entry.is_committed() => Some("open transaction".into()),
            (_, Some(reason)) => Some(reason.to_string()),
            (Some(Withheld::Quarantined), _) => Some("quarantined".into()),
            (Some(Withheld::Rejected), _) => Some("rejected".into()),
            _ => (entry.last_offset() < self.deleted_before()).then(|| "deleted".into()),
        };
        Matched {
            partition: self.ledger.partition,
            first: entry.base_offset,
            last: entry.last_offset(),
            sender: entry.sender.to_string(),
            sent_ms: entry.time_ms,
            note,
            is_file: entry.is_manifest(),
            records: Vec::new(),
            others: 0,
            reach: None,
            neighbours: Vec::new(),
        }
    }

    /// What `waybill payload erase` would do with records of a batch.
    pub async fn reach(&self, entry: &BatchEntry) -> Result<Reach, SearchError> {
        let ledgers = &self.exchange.ledgers;
        let offsets = entry.base_offset..=entry.last_offset();
        let is_alone =
            erase_own::is_the_only_way(ledgers, self.topic, self.ledger, &offsets).await.map_err(internal)?;
        // A sink or a receipt archive can keep a deleted batch for any time.
        let is_deleted = entry.last_offset() < self.deleted_before() && !entry.is_manifest();
        let first_erasable = self.replica.as_ref().map(|replica| erase::first_erasable(&replica.reader));
        let is_erasable = first_erasable.transpose().map_err(internal)?.is_some_and(|it| it <= entry.base_offset);
        Ok(if is_alone {
            Reach::OwnCopy
        } else if is_deleted && !is_erasable {
            Reach::Deleted
        } else if entry.sender == ledgers.org {
            Reach::Records
        } else if self.topic.owner == ledgers.org {
            Reach::WholeBatch
        } else if is_deleted {
            Reach::Deleted
        } else {
            Reach::Nothing
        })
    }

    fn deleted_before(&self) -> Offset {
        let global = self.exchange.ledgers.consensus.global();
        match &self.replica {
            Some(replica) => replica.reader.log_start_offset(),
            None if global.system().is_deleted(self.topic.id) => Offset::MAX,
            None => global.deleted_before(self.ledger),
        }
    }

    fn searchability(
        &self,
        entry: &Arc<BatchEntry>,
        erased: &Erased,
        deleted_before: Offset,
    ) -> Result<Searchability, SearchError> {
        let ledgers = &self.exchange.ledgers;
        let org = &ledgers.org;
        let offset = entry.base_offset;
        if entry.is_marker() || entry.file().is_some() && !entry.is_manifest() || erased.covers(entry) {
            return Ok(Searchability::Empty);
        }
        let reader = self.replica.as_ref().map(|replica| &replica.reader);
        // The global ledger learns of a signature a moment after our replica.
        if ledgers.consensus.global().authorise_own_copy(org, entry).map_err(internal)?.is_some()
            || reader
                .map(|it| it.receives(offset))
                .transpose()
                .map_err(internal)?
                .is_some_and(|it| it.contains_key(org))
        {
            return Ok(Searchability::Ours);
        }
        if entry.last_offset() < deleted_before {
            return Ok(Searchability::Omitted(Omission::Deleted));
        }
        if !self.is_granted
            || entry.withheld == Some(Withheld::Rejected)
            || ledgers.system().roster().has_left(&entry.sender)
            || reader
                .map(|it| it.failed_checks(offset))
                .transpose()
                .map_err(internal)?
                .is_some_and(|it| it.contains_key(org))
        {
            return Ok(Searchability::Omitted(Omission::NotOurs));
        }
        Ok(if self.may_fetch(entry) { Searchability::AtSender } else { Searchability::Omitted(Omission::Withheld) })
    }

    fn may_fetch(&self, entry: &BatchEntry) -> bool {
        self.served.as_ref().is_some_and(|partition| {
            let is_reached = entry.is_manifest() || entry.base_offset < partition.replica.reader.high_watermark();
            is_reached && entry.withheld.is_none() && may_fetch(self.exchange, partition, entry).is_ok()
        })
    }

    /// Gets batches as a consumer would.
    async fn fetch(
        &self,
        partition: &Partition,
        entries: &[Arc<BatchEntry>],
        deadline: Instant,
    ) -> Result<Vec<Payload>, SearchError> {
        let connector = self.exchange.connector.as_ref().ok_or(SearchError::Witness)?;
        let config = partition.config().map_err(internal)?;
        let org = &self.exchange.ledgers.org;
        let permit =
            |entry: &Arc<BatchEntry>| authorise_sender(&config, org, entry).ok().filter(|_| self.may_fetch(entry));
        let asked: Vec<_> = entries.iter().map(permit).collect();
        let (entries, permits): (Vec<_>, Vec<_>) =
            asked.iter().flatten().map(|it| (it.entry().clone(), it.clone())).unzip();
        let payloads = connector.read(&permits, deadline).await;
        let have_arrived: Vec<_> = payloads.iter().map(Result::is_ok).collect();
        let batches = servable(self.exchange, partition, &entries, payloads, deadline).await.map_err(internal)?;
        let mut batches = batches.into_iter().zip(have_arrived).map(|outcome| match outcome {
            (Ok(batch), true) => Ok(batch),
            // The payload did not arrive. `Ok` means that consumers would skip it, and get an empty batch in its place.
            (Ok(_), false) | (Err(Refusal::PayloadUnreachable | Refusal::StoreUnavailable), _) => {
                Err(Omission::Unavailable)
            }
            (Err(_), _) => Err(Omission::Unreadable),
        });
        Ok(asked
            .iter()
            .map(|permit| permit.as_ref().and_then(|_| batches.next()).unwrap_or(Err(Omission::Withheld)))
            .collect())
    }
}

fn internal(error: impl std::fmt::Debug) -> SearchError {
    tracing::error!(?error, "a search cannot read the ledger");
    SearchError::Internal
}
