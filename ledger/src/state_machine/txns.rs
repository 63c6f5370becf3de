//! Tracks which Kafka transactions are open on one partition, and which have ended.
//!
//! ```text
//! first batch ──▶ open ──── marker ────────────────────────────▶ ended
//!                  └─ 15 minutes ─▶ expired ── marker, rejected ───┘
//! ```
//!
//! A producer has one transaction at a time. The state remembers the number of each producer's last transaction,
//! because a batch that the producer gave up on may still be sequenced after the marker, where it would open a
//! transaction that nobody ends. Numbers are never reused, so a marker proves the outcome of its transaction's batches.

use super::producers::{PRODUCER_EXPIRATION_MS, PRODUCERS_PER_ORGANISATION_MAX};
use super::sharded::Sharded;
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::codec::Codec;
use waybill_types::digest::Hasher;
use waybill_types::entry::Config;
use waybill_types::txn::TxnId;
use waybill_types::{Digest, Offset, OrgId, Rejection, codec_enum, codec_struct};

/// How long a transaction may hold back another organisation's readers, in the ledger's time.
pub const TXN_OPEN_MAX_MS: u64 = 15 * 60 * 1000;

/// A transaction that has batches on the partition and no marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pending {
    first_offset: Offset,
    since_ms: u64,
    phase: Phase,
}
codec_struct!(Pending { first_offset, since_ms, phase });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// Aborted by the state machine.
    Expired,
    /// Aborted by the state machine, and recorded as such in a leaf.
    Recorded,
}
codec_enum!(Phase { 1 => Open, 2 => Expired, 3 => Recorded });

/// The transactions of a partition that have no marker yet. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct PendingTxns(Arc<BTreeMap<TxnId, Pending>>);
codec_struct!(PendingTxns(_));

impl PendingTxns {
    /// The open transactions, which hold readers back, with their first offsets.
    pub fn open(&self) -> impl Iterator<Item = (&TxnId, Offset)> {
        self.0
            .iter()
            .filter(|(_, pending)| pending.phase == Phase::Open)
            .map(|(txn, pending)| (txn, pending.first_offset))
    }

    /// A producer's transaction, open or expired, with its first offset.
    pub fn of(&self, org: &OrgId, producer_id: i64) -> Option<(&TxnId, Offset)> {
        let numbered = |number| TxnId { org: org.clone(), producer_id, number };
        self.0.range(numbered(0)..=numbered(u64::MAX)).next().map(|(txn, pending)| (txn, pending.first_offset))
    }

    /// The transactions that the next block would abort, and those whose abort no leaf has recorded yet.
    pub fn overdue(&self, config: &Config, now_ms: u64) -> impl Iterator<Item = &TxnId> {
        let is_overdue = move |(txn, pending): &(&TxnId, &Pending)| {
            pending.phase == Phase::Expired || pending.expires(txn, config, now_ms)
        };
        self.0.iter().filter(is_overdue).map(|(txn, _)| txn)
    }
}

impl Pending {
    fn expires(&self, txn: &TxnId, config: &Config, now_ms: u64) -> bool {
        let others_read = || config.readers.iter().chain([&config.owner]).any(|reader| *reader != txn.org);
        self.phase == Phase::Open && now_ms.saturating_sub(self.since_ms) >= TXN_OPEN_MAX_MS && others_read()
    }
}

/// A producer's last marker.
#[derive(Clone, Copy, Debug)]
struct Ended {
    number: u64,
    time_ms: u64,
}
codec_struct!(Ended { number, time_ms });

#[derive(Clone, Debug, Default)]
pub(super) struct Txns {
    pub pending: PendingTxns,
    ended: Sharded<(i64, OrgId), Ended>,
    /// For each organisation, the highest transaction number that was forgotten. No transaction up to it can begin.
    forgotten: BTreeMap<OrgId, u64>,
}
codec_struct!(Txns { pending, ended, forgotten });

impl Txns {
    /// Whether the partition has never had a transaction.
    pub fn is_empty(&self) -> bool {
        self.pending.0.is_empty() && self.ended.len() == 0
    }

    /// Checks that a transaction can take a batch, and returns whether that would be its first.
    pub fn admits(&self, txn: &TxnId) -> Result<bool, Rejection> {
        match self.phase(txn)? {
            Some(Phase::Open) => return Ok(false),
            Some(Phase::Expired | Phase::Recorded) => return Err(Rejection::TxnExpired),
            None => {}
        }
        if self.pending.0.keys().filter(|other| other.org == txn.org).count() >= PRODUCERS_PER_ORGANISATION_MAX {
            return Err(Rejection::TooManyTxns);
        }
        Ok(true)
    }

    /// Opens a transaction with its first batch.
    pub fn begin(&mut self, txn: TxnId, offset: Offset, time_ms: u64) {
        self.pending_mut().insert(txn, Pending { first_offset: offset, since_ms: time_ms, phase: Phase::Open });
    }

    /// Applies a marker. An organisation without write access can only end a transaction that it has begun.
    pub fn end(&mut self, txn: TxnId, may_write: bool, time_ms: u64) -> Result<(), Rejection> {
        let phase = self.phase(&txn)?;
        if phase.is_none() && !may_write {
            return Err(Rejection::NotAuthorised);
        }
        self.pending_mut().remove(&txn);
        let producer = (txn.producer_id, txn.org);
        if !self.ended.contains_key(&producer) {
            self.make_room(&producer.1, time_ms);
        }
        self.ended.insert(producer, Ended { number: txn.number, time_ms });
        if phase.is_none_or(|phase| phase == Phase::Open) { Ok(()) } else { Err(Rejection::TxnExpired) }
    }

    /// Aborts the transactions that have held back other organisations for too long, and returns their first offsets.
    pub fn expire(&mut self, config: &Config, time_ms: u64) -> Vec<Offset> {
        if !self.pending.0.iter().any(|(txn, pending)| pending.expires(txn, config, time_ms)) {
            return Vec::new();
        }
        let mut expired = Vec::new();
        for (_, pending) in self.pending_mut().iter_mut().filter(|(txn, pending)| pending.expires(txn, config, time_ms))
        {
            pending.phase = Phase::Expired;
            expired.push(pending.first_offset);
        }
        expired
    }

    /// Records that an `Expired` entry has reported the transaction's abort. This succeeds only once for each expired
    /// transaction.
    pub fn record_expiry(&mut self, txn: &TxnId) -> Result<(), Rejection> {
        match self.pending.0.get(txn).map(|pending| pending.phase) {
            Some(Phase::Open) => Err(Rejection::TxnOpen),
            Some(Phase::Recorded) | None => Err(Rejection::AlreadyRecorded),
            Some(Phase::Expired) => {
                self.pending_mut().entry(txn.clone()).and_modify(|pending| pending.phase = Phase::Recorded);
                Ok(())
            }
        }
    }

    pub fn root(&mut self) -> Digest {
        let ended = self.ended.root([b"waybill-markers-v1", b"waybill-markers-shard-v1"], |producer, ended, out| {
            producer.encode(out);
            ended.encode(out);
        });
        Hasher::digest(b"waybill-txns-v1", &(ended, (self.pending.clone(), self.forgotten.clone())).to_bytes())
    }

    /// The transaction's phase, or `None` if it has not begun and may begin.
    fn phase(&self, txn: &TxnId) -> Result<Option<Phase>, Rejection> {
        if let Some(pending) = self.pending.0.get(txn) {
            return Ok(Some(pending.phase));
        }
        let has_ended =
            self.ended.get(&(txn.producer_id, txn.org.clone())).is_some_and(|ended| ended.number >= txn.number);
        let may_have_ended = self.forgotten.get(&txn.org) >= Some(&txn.number);
        if has_ended || may_have_ended || self.pending.of(&txn.org, txn.producer_id).is_some() {
            Err(Rejection::TxnNotOpen)
        } else {
            Ok(None)
        }
    }

    /// Forgets an organisation's long-idle producers, and the oldest one if there are too many.
    fn make_room(&mut self, org: &OrgId, time_ms: u64) {
        // A transaction's number is also a time, so age each producer by the later of its number and its marker.
        // Forgetting a number from a clock that ran far ahead would make the partition refuse all later transactions of
        // the organisation.
        let own = self
            .ended
            .iter()
            .filter(|((_, of), _)| of == org)
            .map(|((id, _), ended)| (ended.time_ms.max(ended.number), *id));
        let (mut gone, kept): (Vec<_>, Vec<_>) =
            own.partition(|(ended_ms, _)| time_ms.saturating_sub(*ended_ms) >= PRODUCER_EXPIRATION_MS);
        gone.extend(kept.iter().min().filter(|_| kept.len() >= PRODUCERS_PER_ORGANISATION_MAX));
        for (_, id) in gone {
            let number = self.ended.remove(&(id, org.clone())).map_or(0, |ended| ended.number);
            let forgotten = self.forgotten.entry(org.clone()).or_default();
            *forgotten = number.max(*forgotten);
        }
    }

    fn pending_mut(&mut self) -> &mut BTreeMap<TxnId, Pending> {
        Arc::make_mut(&mut self.pending.0)
    }
}
