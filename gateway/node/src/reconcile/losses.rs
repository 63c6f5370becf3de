//! Lists the sent and received batches that are lost, and gives them up so that consumers can move past them.
//!
//! Giving up our own batches is an erasure, so every organisation's consumers skip them, and the ledger says who gave
//! them up and when. Giving up [received ones](crate::received) concerns only our own consumers.

use super::lane::{Lane, OpenReason};
use super::{Reconciler, StepError, Work};
use crate::deletion::erase::{EraseError, erase};
use crate::ledgers::{Ledgers, Partition};
use crate::payloads::at_once;
use crate::received;
use crate::wanted::{self, Origin};
use std::error::Error;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;
use tokio::time::Instant;
pub use waybill_connector::Lack;
use waybill_consensus::replica::ReplicaHandle;
use waybill_protocol::error::Refusal;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

/// What the ledger and its readers are told.
const REASON: &str = "the sender has lost these records";
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);

/// Consecutive batches that this node should have, and cannot get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The ledger of the partition to which the batches belong.
    pub ledger: LedgerId,
    /// Whether we have sent or received them.
    pub origin: Origin,
    /// The range of the batches' offsets. Other senders' batches may lie in between.
    pub offsets: Range<Offset>,
    /// The number of missing batches in the range.
    pub batches: u64,
    /// Who may have them: [`Lack::Unavailable`] for another of our nodes.
    pub lack: Lack,
}

/// Why lost batches were not given up. The batches of earlier partitions may have been given up nevertheless.
#[derive(Debug, thiserror::Error)]
pub enum GiveUpError {
    /// This node has no replica of this partition.
    #[error("this node does not serve partition {0} now")]
    PartitionNotServed(i32),
    /// One of our stores or ledgers failed during the last search for the batches.
    #[error(transparent)]
    SearchFailed(Box<dyn Error + Send + Sync>),
    /// The erasure that gives up our own batches has failed.
    #[error(transparent)]
    NotErased(#[from] EraseError),
    /// The organisation ledger has not recorded the offsets of the received batches.
    #[error("our nodes cannot note that received batches are given up ({0:?}): try again")]
    NotNoted(Refusal),
}

impl Reconciler {
    /// Returns the batches that this node cannot get, in the order of partitions and offsets.
    pub fn losses(&self) -> Vec<Loss> {
        let mut losses: Vec<Loss> = Vec::new();
        for partition in self.partitions() {
            if let Some(lane) = partition.filling.lock().lanes.get(self.node.org()) {
                losses.extend(losses_in(lane, partition.ledger, Origin::Sent));
            }
            losses.extend(losses_in(&partition.copies.lock().lane, partition.ledger, Origin::Received));
        }
        losses.sort_by_key(|loss| (loss.ledger, loss.offsets.start));
        losses
    }

    /// Gives up a topic's lost batches after looking for each once more, and returns their number.
    ///
    /// With `without_partners`, it also gives up the batches that an absent partner may have.
    pub async fn give_up(&self, ledgers: &Ledgers, topic: TopicId, without_partners: bool) -> Result<u64, GiveUpError> {
        let Some(topic) = ledgers.system().topic(topic).cloned() else { return Ok(0) };
        let mut count = 0;
        let is_lost = |lack| lack == Lack::Lost || without_partners && lack == Lack::AtPartners;
        for loss in
            self.losses().into_iter().filter(|loss| loss.ledger.topic == topic.id && loss.lack != Lack::Unavailable)
        {
            let index = loss.ledger.partition as i32;
            let partition = ledgers.partition(&topic, index).map_err(|_| GiveUpError::PartitionNotServed(index))?;
            let Some(shared) = self.partition(loss.ledger) else { continue };
            if loss.origin == Origin::Received {
                let lost = self.work(&shared).confirm_received(&partition.replica, loss.offsets, is_lost).await;
                let lost = lost.map_err(|error| GiveUpError::SearchFailed(error.into()))?;
                if !lost.is_empty() {
                    let ranges = lost.iter().map(|(offsets, _)| offsets.start..=offsets.end - 1).collect::<Vec<_>>();
                    received::give_up(ledgers, &partition.replica, ranges).await.map_err(GiveUpError::NotNoted)?;
                    shared.wake.send_replace(());
                }
                count += lost.iter().map(|(_, batches)| batches).sum::<u64>();
                continue;
            }
            let lost = self.work(&shared).confirm(&partition.replica, loss.offsets, is_lost).await;
            for (offsets, batches) in lost.map_err(|error| GiveUpError::SearchFailed(error.into()))? {
                for offsets in not_erased(&partition, &ledgers.org, offsets) {
                    erase(&partition, &ledgers.org, offsets, REASON, Instant::now() + ORDER_TIMEOUT).await?;
                }
                count += batches;
            }
        }
        Ok(count)
    }
}

impl Work<'_> {
    /// The ranges of our batches within these offsets that are still lost, each with its number of batches.
    async fn confirm(
        self,
        replica: &ReplicaHandle,
        offsets: Range<Offset>,
        is_lost: impl Fn(Lack) -> bool,
    ) -> Result<Vec<(Range<Offset>, u64)>, StepError> {
        let mut lost: Vec<(Range<Offset>, u64)> = Vec::new();
        let mut pages = replica.reader.retained_pages(offsets);
        while let Some(page) = pages.next() {
            let mut entries = wanted::required(self.node, replica, Origin::Sent, page?)?;
            if let Some(later) = entries.split_off(at_once(&entries)).first() {
                pages.resume_at(later.base_offset);
            }
            for (entry, obtained) in entries.iter().zip(self.acquire_sent(replica, &entries).await) {
                let end = entry.last_offset() + 1;
                match lost.last_mut() {
                    _ if !obtained.is_err_and(&is_lost) => {}
                    Some((last, batches)) if last.end == entry.base_offset => {
                        (last.end, *batches) = (end, *batches + 1)
                    }
                    _ => lost.push((entry.base_offset..end, 1)),
                }
            }
        }
        Ok(lost)
    }
}

fn losses_in(lane: &Lane, ledger: LedgerId, origin: Origin) -> Vec<Loss> {
    let mut losses: Vec<Loss> = Vec::new();
    for run in lane.runs() {
        let lack = match run.open {
            OpenReason::Lacking(lack @ (Lack::Lost | Lack::AtPartners)) => lack,
            OpenReason::Lacking(Lack::Unavailable) if run.attempts > 1 => Lack::Unavailable,
            _ => continue,
        };
        match losses.last_mut() {
            Some(last) if (last.offsets.end, last.lack) == (run.offsets.start, lack) => {
                last.offsets.end = run.offsets.end;
                last.batches += run.batches;
            }
            _ => losses.push(Loss { ledger, origin, offsets: run.offsets.clone(), batches: run.batches, lack }),
        }
    }
    losses
}

/// The parts of a range that a new erasure may name.
fn not_erased(partition: &Partition, org: &OrgId, offsets: Range<Offset>) -> Vec<RangeInclusive<Offset>> {
    let reader = &partition.replica.reader;
    let mut parts = Vec::new();
    let mut next = offsets.start.max(reader.log_start_offset());
    for erasure in reader.erasures().overlapping(Some(org), next, offsets.end - 1) {
        parts.push(next..=erasure.first - 1);
        next = erasure.last + 1;
    }
    parts.push(next..=offsets.end - 1);
    parts.retain(|part| !part.is_empty());
    parts
}
