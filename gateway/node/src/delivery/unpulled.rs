//! Counts the batches between us and a partner that their reader has not signed for.
//!
//! If either organisation is removed from the network, those batches never arrive.

use crate::backup::describe;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::global::StoreError;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_types::access::PartnerOperation;
use waybill_types::{Offset, OrgId};

/// After this time only the first batches of each further partition are counted.
const COUNT_FOR: Duration = Duration::from_secs(5);

/// What one reader lacks of one sender on one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unpulled {
    /// The topic and the partition's number, in words.
    pub partition: String,
    /// The organisation that sent the batches.
    pub sender: OrgId,
    /// The organisation that has not signed for the batches.
    pub reader: OrgId,
    /// The range of offsets within which the batches lie.
    pub offsets: RangeInclusive<Offset>,
    /// The number of batches that the reader has not signed for.
    pub batches: u64,
}

/// The result of a count.
#[derive(Debug, Default)]
pub struct Count {
    /// The unsigned batches, sorted by their partitions' names.
    pub unpulled: Vec<Unpulled>,
    /// Whether there may be more: the time has run out, or this node has no replica of some partitions.
    pub is_partial: bool,
}

/// Why nothing can be counted.
#[derive(Debug, thiserror::Error)]
pub enum CountError {
    /// Our copy of a partition cannot be read.
    #[error(transparent)]
    Partition(#[from] ReadError),
    /// Our copy of the global ledger cannot be read.
    #[error(transparent)]
    Global(#[from] StoreError),
}

/// Counts the unsigned batches in both directions between us and the organisation `leaving`. If that is our own, it
/// counts between us and all others.
///
/// This function blocks.
pub fn count(node: &Node, leaving: &OrgId) -> Result<Count, CountError> {
    let system = node.global().system();
    let us = node.org();
    let until = Instant::now() + COUNT_FOR;
    let now_ms = node.time().latest_ms();
    let mut count = Count::default();
    for topic in system.topics() {
        let mut readers: Vec<_> =
            topic.parties().filter(|org| topic.allows(org, PartnerOperation::Read, now_ms)).collect();
        readers.sort();
        readers.dedup();
        let is_meant = |sender: &OrgId, reader: &OrgId| {
            sender != reader && [us, leaving].iter().all(|org| [sender, reader].contains(org))
        };
        for ledger in topic.ledgers() {
            let Some(replica) = node.replica(ledger) else {
                count.is_partial |= readers.iter().any(|reader| is_meant(&topic.owner, reader));
                continue;
            };
            let senders = replica.reader.involved().senders.clone();
            for reader in readers.iter().filter(|reader| senders.iter().any(|sender| is_meant(sender, reader))) {
                let log = replica.reader.log_start_offset()..replica.reader.log_end_offset();
                let mut found = BTreeMap::new();
                let mut next = log.start;
                let receipts = node.global().received(ledger, reader, log.start..=log.end - 1)?;
                for (first, after) in receipts.iter().map(|it| (it.first, it.last + 1)).chain([(log.end, log.end)]) {
                    count.is_partial |= !add_within(&mut found, &replica.reader, next..first, until)?;
                    next = after;
                }
                found.retain(|sender, _| is_meant(sender, reader));
                count.unpulled.extend(found.into_iter().map(|(sender, (offsets, batches))| Unpulled {
                    partition: describe(&system, ledger),
                    sender,
                    reader: (*reader).clone(),
                    offsets,
                    batches,
                }));
            }
        }
    }
    count.unpulled.sort_by(|left, right| left.partition.cmp(&right.partition));
    Ok(count)
}

/// Adds the batches within these offsets to their senders' offsets and counts. False if the time has run out first.
fn add_within(
    found: &mut BTreeMap<OrgId, (RangeInclusive<Offset>, u64)>,
    reader: &Reader,
    offsets: Range<Offset>,
    until: Instant,
) -> Result<bool, ReadError> {
    let mut pages = reader.pages(offsets);
    while !pages.is_finished() {
        if Instant::now() >= until && !found.is_empty() {
            return Ok(false);
        }
        for entry in pages.next_page()?.iter().filter(|it| reader.is_live(it) && !it.is_aborted()) {
            let (within, batches) = found.entry(entry.sender.clone()).or_insert((entry.base_offset..=0, 0));
            *within = *within.start()..=entry.last_offset();
            *batches += 1;
        }
    }
    Ok(true)
}
