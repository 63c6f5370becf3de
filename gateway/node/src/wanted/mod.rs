//! Says which batches a node should hold, and gets those that it lacks.
//!
//! A node with a connector holds the batches that its organisation has sent or signed for, until they are deleted or
//! erased. It needs no grant for that. The reconciler, the scrub, backups and restores all ask here, so that they agree
//! on what is missing.
//!
//! | module | holds |
//! |---|---|
//! | this one | looking up what the ledgers say of a batch |
//! | `rule` | the decision, as a pure function of those facts |
//! | `acquire` | getting a batch from our other nodes or from partners |

mod acquire;
mod rule;

pub(crate) use acquire::{Acquirer, Turns};
pub use rule::{Origin, Want};

use crate::{holds, kept_files, received};
use rule::{Facts, Life, ReceivedFacts};
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::evidence::SourceError;
use waybill_ledger::global::Covered;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Erasure;
use waybill_types::Offset;

impl Origin {
    /// Says whether this node's organisation has sent a batch.
    pub fn of(node: &Node, entry: &BatchEntry) -> Self {
        if entry.sender == *node.org() { Origin::Sent } else { Origin::Received }
    }
}

/// Keeps the entries of this origin without which the node would be missing a batch. They must be in ascending order.
pub fn required(
    node: &Node,
    replica: &ReplicaHandle,
    origin: Origin,
    mut entries: Vec<Arc<BatchEntry>>,
) -> Result<Vec<Arc<BatchEntry>>, SourceError> {
    entries.retain(|entry| Origin::of(node, entry) == origin);
    let wants = Wants::of(node, replica, &entries)?;
    entries.retain(|entry| wants.want(entry) == Want::Yes);
    Ok(entries)
}

/// What the ledgers say of some batches of one partition, at one moment.
pub struct Wants<'a> {
    node: &'a Node,
    replica: &'a ReplicaHandle,
    /// This stays empty if all the batches are our own, since the rule needs none of it for them.
    reading: ReaderState,
}

/// Our organisation's state as a reader of the partition.
#[derive(Default)]
struct ReaderState {
    receipts: Vec<Covered>,
    given_up: Vec<RangeInclusive<Offset>>,
    /// This is `None` while our replica follows the ledger.
    missed: Option<MissedRemovals>,
    is_declined: bool,
    pulls_ahead: bool,
}

/// The erasures and the log start that only the global ledger knows, since our replica no longer follows.
struct MissedRemovals {
    erasures: Vec<Erasure>,
    log_start: Offset,
}

impl<'a> Wants<'a> {
    /// Looks up what is needed to judge these entries, which must be in ascending order.
    pub fn of(node: &'a Node, replica: &'a ReplicaHandle, entries: &[Arc<BatchEntry>]) -> Result<Self, SourceError> {
        let has_received = entries.iter().any(|entry| Origin::of(node, entry) == Origin::Received);
        let reading = match entries.first().zip(entries.last()).filter(|_| has_received) {
            Some((first, last)) => ReaderState::within(node, replica, first.base_offset..=last.last_offset())?,
            None => ReaderState::default(),
        };
        Ok(Wants { node, replica, reading })
    }

    /// Says whether the node should hold one of the entries that were given to [`Wants::of`].
    pub fn want(&self, entry: &BatchEntry) -> Want {
        rule::want(self.facts(entry))
    }

    fn facts(&self, entry: &BatchEntry) -> Facts {
        let reader = &self.replica.reader;
        let is_live = reader.is_live(entry);
        if Origin::of(self.node, entry) == Origin::Sent {
            return Facts::Sent { is_live, is_in_place: entry.is_in_place() };
        }

        let reading = &self.reading;
        let life = if reading.missed.as_ref().is_some_and(|missed| missed.has_removed(entry)) {
            Life::Gone
        } else if is_live {
            Life::Live
        } else if kept_files::readable(self.node, reader, entry).is_some() {
            Life::KeptForSink
        } else {
            Life::Gone
        };
        let first = entry.base_offset;
        let receipt = reading.receipts.get(reading.receipts.partition_point(|receipt| receipt.last < first));
        Facts::Received(ReceivedFacts {
            life,
            is_declined: reading.is_declined,
            is_signed_for: receipt.is_some_and(|receipt| receipt.first <= first),
            is_withheld: entry.withheld.is_some(),
            is_followed: reading.missed.is_none(),
            is_rewritten: !entry.former().is_empty(),
            pulls_ahead: reading.pulls_ahead,
            is_given_up: reading.given_up.iter().any(|range| range.contains(&first)),
        })
    }
}

impl ReaderState {
    fn within(node: &Node, replica: &ReplicaHandle, offsets: RangeInclusive<Offset>) -> Result<Self, SourceError> {
        let global = node.global();
        let ledger = replica.ledger;
        let mut missed = None;
        if !node.follows(replica) {
            let mut erasures = global.erasures(ledger, offsets.clone())?;
            erasures.retain(|erasure| erasure.height > replica.reader.executed_height());
            missed = Some(MissedRemovals { erasures, log_start: global.deleted_before(ledger) });
        }
        Ok(ReaderState {
            receipts: global.received(ledger, node.org(), offsets)?,
            given_up: received::given_up(node, ledger),
            missed,
            is_declined: node.has_dropped(ledger.topic),
            pulls_ahead: holds::pulls_ahead(node, replica),
        })
    }
}

impl MissedRemovals {
    fn has_removed(&self, entry: &BatchEntry) -> bool {
        entry.last_offset() < self.log_start || self.erasures.iter().any(|erasure| received::touches(erasure, entry))
    }
}
