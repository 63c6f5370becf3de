//! This module derives the detector's signals from the ledgers. Every node keeps the ledgers of its organisation's
//! topics, so the detector reads its own node's copies.

use super::{STALE_AFTER, Series, Signal, Subject, Tally};
use std::collections::HashMap;
use std::ops::Range;
use waybill_consensus::node::{Movements, Node};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::{Fuel, NoticeKind, RefuseReason, SystemState};
use waybill_types::entry::SystemChange;
use waybill_types::{Height, Leaf, LedgerEntry, LedgerId, Offset, OrgId, Outcome, Rejection};

/// The number of blocks that a round reads from one partition. If there are more new blocks, it reads an even sample,
/// so that its cost does not grow with the load.
const BLOCKS_PER_ROUND: u64 = 8;
const SYSTEM_BLOCKS_PER_ROUND: u64 = 1024;
/// How many delays a round looks up in one partition.
const DELAYS_PER_ROUND: usize = 16;

/// Follows the ends of a node's ledgers. Idle ones cost nothing.
pub(super) struct Tail {
    node: Node,
    movements: Movements,
    cursors: HashMap<LedgerId, Cursor>,
}

#[derive(Clone, Copy, Default)]
struct Cursor {
    height: Height,
    fuel: Fuel,
}

impl Tail {
    /// Begins where the ledgers end now.
    pub fn new(node: Node) -> Self {
        let mut tail = Tail { movements: Movements::new(&node), node, cursors: HashMap::new() };
        for replica in tail.movements.take([]).into_values().flatten() {
            tail.advance(&replica);
        }
        tail
    }

    /// Adds the amounts of the blocks since the last call. Blocks the thread.
    pub fn read(&mut self, amounts: &mut Vec<(Series, Tally)>) {
        let moved = self.movements.take([]);
        let system = self.node.global().system();
        let since_ms = self.node.clock().now_ms().saturating_sub(STALE_AFTER.as_millis() as u64);
        for (ledger, replica) in moved {
            let Some(replica) = replica else {
                self.cursors.remove(&ledger);
                continue;
            };
            let (from, to) = self.advance(&replica);
            let us = self.node.org();
            let reader = &replica.reader;
            let is_party = system.topic(ledger.topic).is_some_and(|topic| topic.parties().any(|party| party == us));
            if is_party || ledger == LedgerId::SYSTEM {
                let mut reading = Reading { reader, system: &system, us, since_ms, delays: 0, amounts };
                if let Err(error) = reading.read(from, to) {
                    tracing::debug!(%ledger, %error, "the detector skips blocks that it cannot read");
                }
            }
        }
    }

    /// Moves a ledger's cursor to its end. Returns the old cursor and the new one.
    fn advance(&mut self, replica: &ReplicaHandle) -> (Cursor, Cursor) {
        let end = Cursor { height: replica.reader.executed_height(), fuel: replica.reader.contract_fuel() };
        (self.cursors.insert(replica.ledger, end).unwrap_or_default(), end)
    }
}

/// One round's look at one ledger.
struct Reading<'a> {
    reader: &'a Reader,
    system: &'a SystemState,
    us: &'a OrgId,
    /// Blocks from before this time are ignored, because the node is only catching up with them.
    since_ms: u64,
    delays: usize,
    amounts: &'a mut Vec<(Series, Tally)>,
}

impl Reading<'_> {
    fn read(&mut self, from: Cursor, to: Cursor) -> Result<(), ReadError> {
        let is_system = self.reader.ledger() == LedgerId::SYSTEM;
        let blocks_max = if is_system { SYSTEM_BLOCKS_PER_ROUND } else { BLOCKS_PER_ROUND };
        for (height, weight) in sample(from.height + 1..to.height + 1, blocks_max) {
            for leaf in self.reader.leaves(height)?.unwrap_or_default() {
                self.leaf(&leaf, weight)?;
            }
        }
        if self.reader.contract().is_some() {
            let sum = to.fuel.used.saturating_sub(from.fuel.used);
            let count = to.fuel.calls.saturating_sub(from.fuel.calls);
            if count > 0 {
                self.add(Subject::Topic, Signal::HookFuel, Tally { sum, count });
            }
            let since_ms = self.since_ms;
            for notice in self.reader.notices(from.height + 1..=to.height)? {
                let signal = match notice.kind {
                    _ if notice.time_ms < since_ms => continue,
                    NoticeKind::Denied { .. } | NoticeKind::DecisionDenied { .. } => Signal::ContractRefusals,
                    NoticeKind::Quarantined { .. } => Signal::ContractQuarantines,
                    _ => continue,
                };
                self.add(Subject::Topic, signal, Tally::of(1));
            }
        }
        Ok(())
    }

    /// Counts one leaf, whose block stands for `weight` blocks in the sample. Only volumes are scaled by the weight,
    /// because a single rare event must not count as many.
    fn leaf(&mut self, leaf: &Leaf, weight: u64) -> Result<(), ReadError> {
        let system = self.system;
        let origin =
            leaf.origin.as_ref().map(|(envelope, _)| envelope.origin).filter(|_| leaf.time_ms >= self.since_ms);
        let Some((origin, actor)) = origin.and_then(|origin| Some((origin, system.org_of(origin)?))) else {
            return Ok(());
        };
        let author = if actor == self.us { Subject::Node(origin) } else { Subject::Partner(actor.clone()) };
        match (&leaf.entry, leaf.outcome) {
            // Several nodes often report the same thing, and a contract's refusals have a signal of their own.
            (
                _,
                Outcome::Rejected(Rejection::AlreadyRecorded | Rejection::AlreadyReceived | Rejection::ContractDenied),
            ) => {}
            (_, Outcome::Rejected(_)) => self.add(author, Signal::RejectedEntries, Tally::of(1)),
            (LedgerEntry::Send(send), Outcome::Appended { .. }) => {
                let bytes = u64::from(send.plain_bytes());
                self.add(
                    self.subject(actor),
                    Signal::RecordBytes,
                    Tally { sum: bytes, count: send.record_count.into() },
                );
                if actor != self.us {
                    self.add(author, Signal::SentBytes, Tally::of(bytes.saturating_mul(weight)));
                }
            }
            (LedgerEntry::Retrieve(served), _) => {
                self.delay(leaf, &served.receiver, served.last, Signal::RetrieveDelay)?
            }
            (LedgerEntry::Receive(receive), _) => self.delay(leaf, actor, receive.last, Signal::ReceiveDelay)?,
            (LedgerEntry::Commit(commit), _) if commit.offset > 0 => {
                self.delay(leaf, actor, commit.offset - 1, Signal::CommitDelay)?;
            }
            (LedgerEntry::Refuse(refuse), _) => match RefuseReason::from_repr(refuse.reason) {
                Some(RefuseReason::NotAReader) if actor == self.us => {
                    self.add(self.subject(&refuse.to), Signal::RefusedPulls, Tally::of(1));
                }
                Some(RefuseReason::ContractDenied | RefuseReason::FailedCheck) => {
                    self.add(Subject::Topic, Signal::ContractRefusals, Tally::of(1));
                }
                _ => {}
            },
            (LedgerEntry::System(change), _) if matches!(change.unnumbered(), SystemChange::AlterAccess(_)) => {
                self.add(author, Signal::PermissionChanges, Tally::of(1));
            }
            (LedgerEntry::System(SystemChange::PublishSealingKey(_)), _) => {
                self.add(author, Signal::KeyChanges, Tally::of(1));
            }
            (LedgerEntry::System(SystemChange::ChangeNetwork(change)), _) => {
                // Blame the organisation that has changed, because any node may submit another organisation's change.
                let changed = &change.part.org.id;
                let subject =
                    if changed == self.us { Subject::Node(origin) } else { Subject::Partner(changed.clone()) };
                self.add(subject, Signal::KeyChanges, Tally::of(1));
            }
            _ => {}
        }
        Ok(())
    }

    /// Counts the delay between a batch and a piece of evidence about it. Deliveries between two other organisations
    /// are left out.
    fn delay(&mut self, leaf: &Leaf, reader: &OrgId, offset: Offset, signal: Signal) -> Result<(), ReadError> {
        self.delays += 1;
        if self.delays <= DELAYS_PER_ROUND
            && let Some(entry) = self.reader.entry_at(offset)?
            && entry.base_offset <= offset
            && (entry.sender == *self.us || reader == self.us)
        {
            self.add(self.subject(reader), signal, Tally::of(leaf.time_ms.saturating_sub(entry.time_ms)));
        }
        Ok(())
    }

    fn subject(&self, org: &OrgId) -> Subject {
        if org == self.us { Subject::Topic } else { Subject::Partner(org.clone()) }
    }

    fn add(&mut self, subject: Subject, signal: Signal, tally: Tally) {
        let ledger = self.reader.ledger();
        let series = Series { subject, topic: (ledger != LedgerId::SYSTEM).then_some(ledger.topic), signal };
        // Merge with a recent amount if possible. A block has long runs of one sender's batches, which feed the same
        // two series in turn.
        match self.amounts.iter_mut().rev().take(4).find(|(known, _)| *known == series) {
            Some((_, known)) => known.add(tally),
            None => self.amounts.push((series, tally)),
        }
    }
}

/// Samples at most `count` heights, each with the number of heights that it stands for. The spacing is irregular,
/// because blocks of different kinds alternate and a fixed step could miss one kind.
fn sample(heights: Range<Height>, count: u64) -> impl Iterator<Item = (Height, u64)> {
    let all = heights.end.saturating_sub(heights.start);
    let parts = all.min(count);
    (0..parts).map(move |part| {
        let first = heights.start + all * part / parts;
        let end = heights.start + all * (part + 1) / parts;
        (first + (first.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % (end - first), end - first)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_stands_for_every_block_and_has_all_of_a_few() {
        assert_eq!(sample(5..8, 8).collect::<Vec<_>>(), [(5, 1), (6, 1), (7, 1)]);
        assert_eq!(sample(5..5, 8).count(), 0);
        let many: Vec<_> = sample(100..900, 8).collect();
        assert_eq!((many.len(), many.iter().map(|(_, weight)| weight).sum::<u64>()), (8, 800));
        assert!(many.iter().all(|(height, _)| (100..900).contains(height)));
        assert!(many.iter().any(|(height, _)| height % 2 == 0) && many.iter().any(|(height, _)| height % 2 == 1));
    }
}
