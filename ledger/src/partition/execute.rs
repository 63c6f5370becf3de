//! Runs a block's ledger entries through the state machine and collects the results.
//!
//! The results go to the overlay, the ledger's in-memory part where readers find them, and to the caller that applied
//! the block. A *body* is a block's content as consensus has sequenced it. Executing the body yields the block's
//! header.

use super::chain::{Execution, Place};
use super::overlay::Delivery;
use super::rows::{TimedEntry, Totals};
use super::txns::{control_batch, gap};
use super::{BatchEntry, Dropped, InTxn};
use crate::keys::DeliveryKind;
use crate::state_machine::{Call, Notice, RefuseReason, StateMachine, SystemEvent};
use crate::versions::RecordedRewrite;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::txn::{TxnId, TxnOutcome};
use waybill_types::{
    Checkpoint, Codec, Digest, Header, Leaf, LedgerEntry, LedgerId, Membership, NodeId, Offset, Outcome, Rejection,
};

/// The result of executing one body.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The block's header.
    pub header: Header,
    /// One outcome per executed ledger entry, in order (the configuration of the first block included).
    pub outcomes: Vec<Outcome>,
    /// The envelopes that executed, in order.
    pub envelopes: Vec<ExecutedEnvelope>,
    /// The envelopes that were skipped, because they were out of turn in their origin's numbering or belonged to
    /// another cluster.
    pub skipped: Vec<EnvelopeHeader>,
    /// The batches and markers that were appended, in order.
    pub entries: Vec<Arc<BatchEntry>>,
    /// Transactions whose commit came after the state machine had aborted them.
    pub contradicted: Vec<TxnId>,
    /// Whether the configuration changed.
    pub config_changed: bool,
    /// What has changed in the network, if this is the system ledger.
    pub system: Vec<SystemEvent>,
    /// The state to sign, if a checkpoint falls here.
    pub checkpoint: Option<Checkpoint>,
    /// The next epoch's replicas, if this block ended its epoch. Such a block always has a checkpoint, signed by the
    /// old epoch.
    pub next_membership: Option<Arc<Membership>>,
}

/// An envelope that executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecutedEnvelope {
    /// The envelope's header.
    pub header: EnvelopeHeader,
    /// The range of [`Applied::outcomes`] that belongs to this envelope, with one outcome for each of its ledger
    /// entries, in order.
    pub outcomes: Range<usize>,
    /// The size of its ledger entries that an honest node would not have sent: see [`Applied::wasted`].
    pub wasted_bytes: u64,
    /// The size of the envelope's other ledger entries that appended nothing: evidence, changes, and entries rejected
    /// because of a client's mistake.
    pub overhead_bytes: u64,
}

impl Applied {
    /// Returns the envelope, index and outcome of each executed ledger entry, so that waiting submitters can be
    /// answered.
    pub fn answers(&self) -> impl Iterator<Item = (&EnvelopeHeader, u32, Outcome)> {
        self.envelopes.iter().flat_map(|envelope| {
            let outcomes = self.outcomes.get(envelope.outcomes.clone()).unwrap_or_default();
            outcomes.iter().enumerate().map(|(place, outcome)| (&envelope.header, place as u32, *outcome))
        })
    }

    /// How many bytes each origin wasted on ledger entries that an honest node would only send by mistake: unauthorised
    /// or meaningless ones. Replicas throttle such origins. Client errors, such as a wrong sequence number or
    /// timestamp, do not count, or one client could slow down its whole organisation.
    pub fn wasted(&self) -> BTreeMap<NodeId, u64> {
        let mut wasted = BTreeMap::new();
        for envelope in self.envelopes.iter().filter(|envelope| envelope.wasted_bytes > 0) {
            *wasted.entry(envelope.header.origin).or_default() += envelope.wasted_bytes;
        }
        wasted
    }
}

/// The result of executing a body, before it is split between the readers' overlay and the caller.
#[derive(Debug, Default)]
pub(super) struct Executed {
    pub outcomes: Vec<Outcome>,
    pub entries: Vec<TimedEntry>,
    pub deliveries: Vec<Delivery>,
    pub rewrites: Vec<RecordedRewrite>,
    /// The first offsets of the transactions that were aborted.
    pub aborted: Vec<Offset>,
    /// The contract's decisions and events, which the partition adds after the body has executed.
    pub notices: Vec<Notice>,
    pub drops: Vec<Dropped>,
    contradicted: Vec<TxnId>,
    pub tile_hashes: Vec<(u8, Digest)>,
    pub config_changed: bool,
    pub totals: Totals,
    envelopes: Vec<ExecutedEnvelope>,
    skipped: Vec<(u32, EnvelopeHeader)>,
    system: Vec<SystemEvent>,
}

impl Executed {
    pub fn skipped_indices(&self) -> Vec<u32> {
        self.skipped.iter().map(|(index, _)| *index).collect()
    }

    pub fn into_applied(
        self,
        header: Header,
        checkpoint: Option<Checkpoint>,
        next_membership: Option<Arc<Membership>>,
    ) -> Applied {
        Applied {
            header,
            outcomes: self.outcomes,
            envelopes: self.envelopes,
            skipped: self.skipped.into_iter().map(|(_, header)| header).collect(),
            entries: self.entries.into_iter().map(|timed| timed.entry).collect(),
            contradicted: self.contradicted,
            config_changed: self.config_changed,
            system: self.system,
            checkpoint,
            next_membership,
        }
    }
}

/// The execution of one body.
pub(super) struct Executing<'a> {
    state_machine: &'a mut StateMachine,
    ledger: LedgerId,
    /// The highest offset that the current ledger entry's organisation had committed before this entry.
    committed_before: Offset,
    /// The first offset of the Kafka transaction that the current batch or marker belongs to, if it had already begun.
    txn_begun_at: Option<Offset>,
    executed: Executed,
}

impl<'a> Executing<'a> {
    /// `count` is an estimate of the number of ledger entries.
    pub fn new(state_machine: &'a mut StateMachine, ledger: LedgerId, totals: Totals, count: usize) -> Self {
        let executed = Executed {
            totals,
            outcomes: Vec::with_capacity(count),
            entries: Vec::with_capacity(count),
            tile_hashes: Vec::with_capacity(count),
            ..Executed::default()
        };
        Executing { state_machine, ledger, committed_before: 0, txn_begun_at: None, executed }
    }

    pub fn finish(self) -> Executed {
        self.executed
    }

    fn first_offset_of_txn(&self, origin: NodeId, entry: &LedgerEntry) -> Option<Offset> {
        let producer_id = match entry {
            LedgerEntry::Send(send) if send.txn_number().is_some() => send.producer?.id,
            LedgerEntry::Marker(marker) => marker.producer_id,
            _ => return None,
        };
        let exchange = self.state_machine.exchange()?;
        exchange.pending_txns().of(exchange.org_of(origin)?, producer_id).map(|(_, first_offset)| first_offset)
    }

    /// Records the entry, delivery or rewrite that a leaf represents, if any.
    fn note(&mut self, leaf_index: u64, leaf: Leaf, origin: &EnvelopeHeader) {
        let height = leaf.height;
        let outcome = leaf.outcome;
        let org = || self.state_machine.org_of(origin.origin).cloned();
        let (kind, by, receiver, first, last) = match (leaf.entry, outcome) {
            (entry, Outcome::Appended { base_offset }) => {
                let Some(sender) = org() else { return };
                let first_offset = self.txn_begun_at.unwrap_or(base_offset);
                let send = match entry {
                    LedgerEntry::Send(send) => send,
                    LedgerEntry::Marker(marker) => {
                        self.executed.aborted.extend((marker.ending == TxnOutcome::Abort).then_some(first_offset));
                        control_batch(&marker, origin.origin, leaf.time_ms)
                    }
                    LedgerEntry::TakeOver(takeover) => gap(origin.origin, takeover.skipped, leaf.time_ms),
                    _ => return,
                };
                let txn = send.txn_number().map(|_| InTxn { first_offset, ending: None });
                let entry = BatchEntry {
                    ledger: self.ledger,
                    base_offset,
                    height,
                    leaf_index,
                    time_ms: leaf.time_ms,
                    log_append_time: self.state_machine.config().log_append_time,
                    sender,
                    origin: origin.origin,
                    send,
                    versions: None,
                    withheld: None,
                    dropped: None,
                    txn,
                };
                let so_far = self.executed.totals.with(&entry);
                self.executed.totals = so_far;
                self.executed.entries.push(TimedEntry { entry: Arc::new(entry), so_far });
                return;
            }
            (LedgerEntry::Marker(marker), Outcome::Rejected(Rejection::TxnExpired))
                if marker.ending == TxnOutcome::Commit =>
            {
                return self.executed.contradicted.extend(org().map(|org| marker.txn(&org)));
            }
            (LedgerEntry::Rewrite(rewrite), Outcome::Recorded) => {
                let Some(org) = org() else { return };
                self.executed.rewrites.push(RecordedRewrite { height, leaf_index, org, node: origin.origin, rewrite });
                return;
            }
            (LedgerEntry::DropFiles(drop), Outcome::Recorded) => {
                let Some(org) = org() else { return };
                let by = Some(org).filter(|org| *org != self.state_machine.config().owner);
                let reason = drop.reason;
                let dropped = |file| Dropped { file, reason, by: by.clone(), height, leaf_index };
                return self.executed.drops.extend(drop.files.into_iter().map(dropped));
            }
            (LedgerEntry::Retrieve(retrieve), Outcome::Recorded) => {
                (DeliveryKind::Retrieved, org(), Some(retrieve.receiver), retrieve.first, retrieve.last)
            }
            (LedgerEntry::Receive(receive), Outcome::Recorded) => {
                (DeliveryKind::Received, None, org(), receive.first, receive.last)
            }
            (LedgerEntry::NotServed(claim), Outcome::Recorded) => {
                (DeliveryKind::NotServed, None, org(), claim.first, claim.last)
            }
            (LedgerEntry::Refuse(refuse), Outcome::Recorded) if refuse.reason == RefuseReason::FailedCheck as u16 => {
                (DeliveryKind::FailedCheck, None, org(), refuse.offset, refuse.offset)
            }
            // Index only the offsets that no group of the organisation had committed before, since the first evidence
            // counts.
            (LedgerEntry::Commit(commit), Outcome::Recorded) if commit.offset > self.committed_before => {
                (DeliveryKind::Committed, None, org(), self.committed_before, commit.offset - 1)
            }
            _ => return,
        };
        if let Some(org) = receiver {
            self.executed.deliveries.push(Delivery { kind, by, org, first, last, height, leaf_index });
        }
    }
}

impl Execution for Executing<'_> {
    type Error = Infallible;

    fn outcome(&mut self, place: &Place, entry: &LedgerEntry) -> Result<Outcome, Infallible> {
        // The first block's configuration has already been applied, when the state machine was created.
        let Some(envelope) = place.envelope else { return Ok(Outcome::Recorded) };
        if let (LedgerEntry::Commit(_), Some(exchange)) = (entry, self.state_machine.exchange()) {
            self.committed_before = exchange.org_of(envelope.origin).map_or(0, |org| exchange.committed(org));
        }
        self.txn_begun_at = self.first_offset_of_txn(envelope.origin, entry);
        let call = Call {
            origin: envelope.origin,
            height: place.height,
            time_ms: place.time_ms,
            next_offset: place.next_offset,
        };
        let (outcome, effects) = self.state_machine.execute(&call, entry);
        self.executed.config_changed |= effects.config_changed;
        self.executed.system.extend(effects.system);
        Ok(outcome)
    }

    fn leaf(&mut self, leaf_index: u64, leaf: Leaf) {
        let place = self.executed.outcomes.len();
        self.executed.outcomes.push(leaf.outcome);
        let Some((header, index)) = leaf.origin else {
            self.executed.config_changed = true;
            return;
        };
        let (wasted_bytes, overhead_bytes) = match leaf.outcome {
            Outcome::Appended { .. } => (0, 0),
            outcome if is_waste(outcome) => (leaf.entry.to_bytes().len() as u64, 0),
            _ => (0, leaf.entry.to_bytes().len() as u64),
        };
        match self.executed.envelopes.last_mut() {
            Some(envelope) if index > 0 => {
                debug_assert!(
                    envelope.header == header && envelope.outcomes.len() == index as usize,
                    "an envelope's leaves must arrive in order, or submitters would get each other's outcomes"
                );
                envelope.outcomes.end = place + 1;
                envelope.wasted_bytes += wasted_bytes;
                envelope.overhead_bytes += overhead_bytes;
            }
            _ => {
                let outcomes = place..place + 1;
                self.executed.envelopes.push(ExecutedEnvelope { header, outcomes, wasted_bytes, overhead_bytes });
            }
        }
        self.note(leaf_index, leaf, &header);
    }

    fn tile_hash(&mut self, level: u8, hash: Digest) {
        self.executed.tile_hashes.push((level, hash));
    }

    fn skipped(&mut self, index: u32, envelope: &EnvelopeHeader) {
        self.executed.skipped.push((index, *envelope));
    }
}

fn is_waste(outcome: Outcome) -> bool {
    use Rejection::{AlreadyReceived, AlreadyRecorded, Invalid, NotAuthorised, NotOverdue, NotRequested, StaleVersion};
    matches!(
        outcome,
        Outcome::Rejected(
            NotAuthorised | Invalid | StaleVersion | AlreadyRecorded | NotRequested | NotOverdue | AlreadyReceived
        )
    )
}
