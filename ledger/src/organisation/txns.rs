//! This module is the state machine of Kafka's transaction coordinator (KIP-98, KIP-360, KIP-890).
//!
//! ```text
//! Empty, or Complete ── partitions or offsets ──▶ Ongoing ── end, time-out, new producer ──▶ Prepare ── markers
//! written ──▶ Complete
//! ```
//!
//! The ledger makes all decisions, so any of the organisation's nodes can submit a step, and any can write the markers
//! of a prepared transaction.

use super::command::{CommitOffsets, CommittedOffset};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::txn::{Marker, TxnOutcome};
use waybill_types::{LedgerId, codec_enum, codec_struct};

/// A transactional id expires after being unused for this long: Kafka's `transactional.id.expiration.ms`.
pub const TRANSACTIONAL_ID_EXPIRATION_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// The longest transactional id, in bytes.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 1024;
/// The maximum number of transactional ids. It is generous, because Flink uses a new id for each checkpoint of each
/// task.
const TRANSACTIONAL_IDS_MAX: usize = 1_000_000;
/// How many groups one transaction can commit offsets for.
const GROUPS_PER_TXN_MAX: usize = 100;
/// The last epoch that a producer gets under one id. As in Kafka, `i16::MAX` is never used: the producer gets a new id
/// instead.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// One instance of a transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEpoch {
    /// The instance's producer id.
    pub id: i64,
    /// The instance's producer epoch. A higher epoch fences the instances with lower ones.
    pub epoch: i16,
}
codec_struct!(ProducerEpoch { id, epoch });

/// A step of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnCommand {
    /// The client's `transactional.id`.
    pub id: String,
    /// The submitting node's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The operation to apply to the transactional id.
    pub step: TxnStep,
}
codec_struct!(TxnCommand { id, time_ms, step });

/// The operations on a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnStep {
    /// InitProducerId.
    Init(InitTxn),
    /// Partitions or offsets join the transaction.
    Add(AddToTxn),
    /// EndTxn.
    End(EndTxn),
    /// This marker has been written to all partitions.
    Complete(Marker),
    /// Aborts this producer's transaction if it has timed out, or forgets its id if that has expired.
    Expire(ProducerEpoch),
}
codec_enum!(TxnStep { 1 => Init(it), 2 => Add(it), 3 => End(it), 4 => Complete(it), 5 => Expire(it) });

/// Initialises a producer, and fences earlier instances with the same transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitTxn {
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: u32,
    /// The producer's current id and epoch, if it only wants to bump the epoch.
    pub current: Option<ProducerEpoch>,
}
codec_struct!(InitTxn { timeout_ms, current });

/// Adds partitions or offsets to a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddToTxn {
    /// The producer that makes the request, which must currently hold the transactional id.
    pub producer: ProducerEpoch,
    /// Whether this may start a new transaction.
    pub may_begin: bool,
    /// The partitions that must get the transaction's marker.
    pub partitions: Vec<LedgerId>,
    /// The offsets that are stored if the transaction commits.
    pub offsets: Option<CommitOffsets>,
}
codec_struct!(AddToTxn { producer, may_begin, partitions, offsets });

/// A producer ends its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTxn {
    /// The producer that asks to end its transaction.
    pub producer: ProducerEpoch,
    /// Commit or abort.
    pub ending: TxnOutcome,
    /// Whether the producer continues with a new epoch, as in version 2 of the transaction protocol.
    pub bumps_epoch: bool,
}
codec_struct!(EndTxn { producer, ending, bumps_epoch });

/// Why a step is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnError {
    /// The transactional id has no such producer.
    UnknownProducer,
    /// A newer instance has taken over, or the transaction has timed out.
    Fenced,
    /// The markers of the last transaction have to be written first.
    Prepared,
    /// No transaction is open, or it ended with the opposite result.
    InvalidState,
    /// The organisation has reached its limit of transactional ids, groups or offsets.
    Full,
}
codec_enum!(TxnError { 1 => UnknownProducer, 2 => Fenced, 3 => Prepared, 4 => InvalidState, 5 => Full });

/// The phase of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnPhase {
    /// The producer has not begun a transaction.
    Empty,
    /// The transaction is open.
    Ongoing,
    /// The transaction's commit or abort is decided, and its markers still have to be written.
    Prepare,
    /// The transaction's markers have been written to all its partitions.
    Complete,
}
codec_enum!(TxnPhase { 1 => Empty, 2 => Ongoing, 3 => Prepare, 4 => Complete });

/// Offsets by group and partition.
pub type TxnOffsets = BTreeMap<String, BTreeMap<LedgerId, CommittedOffset>>;

/// A transactional id, and its current or last transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Txn {
    /// The producer that holds the id.
    pub producer: ProducerEpoch,
    /// The producer's id and epoch before its last epoch bump. They are kept in case it missed the response and
    /// retries.
    previous: Option<ProducerEpoch>,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: u32,
    /// The transaction's phase.
    pub phase: TxnPhase,
    /// The transaction's marker. Its `ending` is valid from [`TxnPhase::Prepare`] on.
    pub marker: Marker,
    /// When the transaction began or, if there is none yet, when the producer was initialised. In milliseconds since
    /// 1970.
    pub since_ms: u64,
    /// The partitions that need the marker.
    pub partitions: BTreeSet<LedgerId>,
    /// The offsets that a commit stores.
    pub offsets: TxnOffsets,
}
codec_struct!(Txn { producer, previous, timeout_ms, phase, marker, since_ms, partitions, offsets });

/// Allocates a producer id.
type NewId<'a> = &'a mut dyn FnMut() -> Result<i64, TxnError>;

impl Txn {
    fn new(id: i64, timeout_ms: u32, since_ms: u64) -> Self {
        Txn {
            producer: ProducerEpoch { id, epoch: 0 },
            previous: None,
            timeout_ms,
            phase: TxnPhase::Empty,
            marker: Marker { producer_id: id, producer_epoch: 0, number: 0, ending: TxnOutcome::Abort },
            since_ms,
            partitions: BTreeSet::new(),
            offsets: TxnOffsets::new(),
        }
    }

    /// Whether this instance may use the id.
    pub fn check(&self, producer: ProducerEpoch) -> Result<(), TxnError> {
        match producer {
            _ if producer == self.producer => Ok(()),
            ProducerEpoch { id, .. } if id == self.producer.id || id == self.marker.producer_id => {
                Err(TxnError::Fenced)
            }
            _ => Err(TxnError::UnknownProducer),
        }
    }

    /// Whether [`TxnStep::Expire`] would do something.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        let age_ms = now_ms.saturating_sub(self.since_ms);
        match self.phase {
            TxnPhase::Ongoing => age_ms > self.timeout_ms.into(),
            TxnPhase::Prepare => false,
            TxnPhase::Empty | TxnPhase::Complete => {
                age_ms > TRANSACTIONAL_ID_EXPIRATION_MS + u64::from(self.timeout_ms)
            }
        }
    }

    fn is_active(&self) -> bool {
        matches!(self.phase, TxnPhase::Ongoing | TxnPhase::Prepare)
    }

    fn init(&mut self, init: InitTxn, time_ms: u64, new_id: NewId) -> Result<(), TxnError> {
        let is_bumped = init.current.is_some() && init.current == self.previous;
        if !is_bumped && init.current.is_some_and(|current| current != self.producer) {
            return Err(TxnError::Fenced);
        }
        if !is_bumped && self.phase != TxnPhase::Prepare {
            self.bump(new_id)?;
            self.previous = init.current;
        }
        if self.phase == TxnPhase::Ongoing {
            self.prepare(TxnOutcome::Abort);
        }
        if self.phase == TxnPhase::Prepare {
            return Err(TxnError::Prepared);
        }
        self.phase = TxnPhase::Empty;
        self.timeout_ms = init.timeout_ms;
        self.since_ms = time_ms;
        Ok(())
    }

    fn add(&mut self, add: AddToTxn, time_ms: u64) -> Result<(), TxnError> {
        self.check(add.producer)?;
        match self.phase {
            TxnPhase::Ongoing => {}
            _ if !add.may_begin => return Err(TxnError::InvalidState),
            TxnPhase::Prepare => return Err(TxnError::Prepared),
            TxnPhase::Empty | TxnPhase::Complete => self.begin(time_ms),
        }
        self.partitions.extend(add.partitions);
        if let Some(CommitOffsets { group, entries }) = add.offsets.filter(|commit| !commit.entries.is_empty()) {
            if self.offsets.len() >= GROUPS_PER_TXN_MAX && !self.offsets.contains_key(&group) {
                return Err(TxnError::Full);
            }
            let entries =
                entries.into_iter().map(|entry| (LedgerId::new(entry.topic, entry.partition), entry.committed));
            self.offsets.entry(group).or_default().extend(entries);
        }
        Ok(())
    }

    fn end(&mut self, end: EndTxn, time_ms: u64, new_id: NewId) -> Result<(), TxnError> {
        let has_ended_so =
            matches!(self.phase, TxnPhase::Prepare | TxnPhase::Complete) && self.marker.ending == end.ending;
        let ended_by = if end.bumps_epoch { self.previous } else { Some(self.producer) };
        if has_ended_so && ended_by == Some(end.producer) {
            return Ok(());
        }
        self.check(end.producer)?;
        match self.phase {
            TxnPhase::Ongoing => {}
            TxnPhase::Prepare if end.bumps_epoch => return Err(TxnError::Prepared),
            // A producer of protocol 2 cannot know whether one of its batches has begun a transaction, so it may abort
            // although none is open.
            _ if end.bumps_epoch && end.ending == TxnOutcome::Abort => self.begin(time_ms),
            _ => return Err(TxnError::InvalidState),
        }
        if end.bumps_epoch {
            self.bump(new_id)?;
        }
        self.prepare(end.ending);
        Ok(())
    }

    fn begin(&mut self, time_ms: u64) {
        let ProducerEpoch { id, epoch } = self.producer;
        self.marker = Marker {
            producer_id: id,
            producer_epoch: epoch,
            number: time_ms.max(self.marker.number + 1),
            ending: TxnOutcome::Abort,
        };
        self.phase = TxnPhase::Ongoing;
        self.previous = None;
        self.since_ms = time_ms;
    }

    fn prepare(&mut self, ending: TxnOutcome) {
        self.phase = TxnPhase::Prepare;
        self.marker.ending = ending;
    }

    /// Returns the offsets that are committed now.
    fn complete(&mut self) -> TxnOffsets {
        self.phase = TxnPhase::Complete;
        self.partitions.clear();
        let offsets = std::mem::take(&mut self.offsets);
        if self.marker.ending == TxnOutcome::Commit { offsets } else { TxnOffsets::new() }
    }

    fn bump(&mut self, new_id: NewId) -> Result<(), TxnError> {
        let next = match self.producer {
            ProducerEpoch { epoch: EPOCH_MAX.., .. } => ProducerEpoch { id: new_id()?, epoch: 0 },
            ProducerEpoch { id, epoch } => ProducerEpoch { id, epoch: epoch + 1 },
        };
        self.previous = Some(std::mem::replace(&mut self.producer, next));
        Ok(())
    }
}

/// All transactional ids of an organisation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Txns {
    by_id: BTreeMap<String, Txn>,
    /// An index derived from `by_id`: the ids whose transaction is ongoing or prepared.
    active: BTreeSet<String>,
}

impl Txns {
    /// Looks up a transactional id.
    pub fn get(&self, id: &str) -> Option<&Txn> {
        self.by_id.get(id)
    }

    /// Returns all transactional ids with their state, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Txn)> {
        self.by_id.iter()
    }

    /// Returns the transactional ids whose transaction is ongoing or prepared.
    pub fn active(&self) -> impl Iterator<Item = (&String, &Txn)> {
        self.active.iter().filter_map(|id| self.by_id.get_key_value(id))
    }

    /// The partitions on which a transaction may still move a group's offset.
    pub fn unstable(&self, group: &str) -> BTreeSet<LedgerId> {
        self.active().filter_map(|(_, txn)| txn.offsets.get(group)).flat_map(BTreeMap::keys).copied().collect()
    }

    /// Removes matching offsets from all transactions, so that a later delete or commit wins, as in Kafka.
    pub(super) fn drop_offsets(&mut self, goes: impl Fn(&str, LedgerId) -> bool) {
        for id in &self.active {
            let Some(txn) = self.by_id.get_mut(id) else { continue };
            txn.offsets.retain(|group, offsets| {
                offsets.retain(|ledger, _| !goes(group, *ledger));
                !offsets.is_empty()
            });
        }
    }

    /// Applies a step. Returns the producer that now holds the id, and any offsets that were committed.
    pub(super) fn apply(
        &mut self,
        command: TxnCommand,
        new_id: NewId,
    ) -> Result<(ProducerEpoch, TxnOffsets), TxnError> {
        let TxnCommand { id, time_ms, step } = command;
        let mut committed = TxnOffsets::new();
        let Some(txn) = self.by_id.get_mut(&id) else {
            let TxnStep::Init(init) = step else { return Err(TxnError::UnknownProducer) };
            if self.by_id.len() >= TRANSACTIONAL_IDS_MAX {
                return Err(TxnError::Full);
            }
            return Ok((
                self.by_id.entry(id).or_insert(Txn::new(new_id()?, init.timeout_ms, time_ms)).producer,
                committed,
            ));
        };
        let result = match step {
            TxnStep::Init(init) => txn.init(init, time_ms, new_id),
            TxnStep::Add(add) => txn.add(add, time_ms),
            TxnStep::End(end) => txn.end(end, time_ms, new_id),
            TxnStep::Complete(marker) if txn.phase == TxnPhase::Prepare && txn.marker == marker => {
                committed = txn.complete();
                Ok(())
            }
            TxnStep::Expire(producer) if txn.producer == producer && txn.has_expired(time_ms) => {
                if !txn.is_active() {
                    self.by_id.remove(&id);
                    return Ok((producer, committed));
                }
                txn.bump(new_id).map(|()| txn.prepare(TxnOutcome::Abort))
            }
            // Another node has already done it.
            TxnStep::Complete(_) | TxnStep::Expire(_) => Ok(()),
        };
        if txn.is_active() {
            self.active.insert(id);
        } else {
            self.active.remove(&id);
        }
        result.map(|()| (txn.producer, committed))
    }
}

impl Codec for Txns {
    fn encode(&self, out: &mut Vec<u8>) {
        self.by_id.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let by_id = BTreeMap::<String, Txn>::decode(input)?;
        let active = by_id.iter().filter(|(_, txn)| txn.is_active()).map(|(id, _)| id.clone()).collect();
        Ok(Txns { by_id, active })
    }
}
