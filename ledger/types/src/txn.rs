//! Represents Kafka's transactions (KIP-98) on a partition's ledger.
//!
//! In code they are called `Txn`, as in Kafka's protocol. The general term for anything that is put on a ledger is
//! [`LedgerEntry`](crate::LedgerEntry).

use crate::ids::OrgId;
use crate::{codec_enum, codec_struct};

/// Identifies one transaction in the whole network.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TxnId {
    /// The producer's organisation. Two organisations may use the same producer id.
    pub org: OrgId,
    /// The Kafka producer id, which is unique within `org`.
    pub producer_id: i64,
    /// Increases with each transaction of this producer. Coordinators use the start time in milliseconds since 1970, so
    /// that the numbers of all producers of an organisation advance together.
    pub number: u64,
}
codec_struct!(TxnId { org, producer_id, number });

impl TxnId {
    /// Returns an id that no transaction has. An `Expired` entry with this id changes nothing, but produces a block.
    pub fn none_of(org: OrgId) -> Self {
        TxnId { org, producer_id: -1, number: 0 }
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnOutcome {
    /// Consumers with `read_committed` never get its batches.
    Abort,
    /// Consumers with `read_committed` get its batches from now on.
    Commit,
}
codec_enum!(TxnOutcome { 0 => Abort, 1 => Commit });

/// The origin's organisation ends one of its transactions on this partition. It takes one offset, as Kafka's control
/// batch does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The Kafka producer id of the transaction that ends.
    pub producer_id: i64,
    /// The epoch that consumers see in the control batch. The state machine uses `number` instead.
    pub producer_epoch: i16,
    /// See [`TxnId::number`].
    pub number: u64,
    /// Commit or abort.
    pub ending: TxnOutcome,
}
codec_struct!(Marker { producer_id, producer_epoch, number, ending });

impl Marker {
    /// The transaction that this marker ends. `org` is the organisation that submitted it.
    pub fn txn(&self, org: &OrgId) -> TxnId {
        TxnId { org: org.clone(), producer_id: self.producer_id, number: self.number }
    }
}
