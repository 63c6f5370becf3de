//! Defines the entries that an organisation can submit to a ledger.
//!
//! An entry names neither its ledger nor its *origin*, the node that submitted it. The enclosing
//! [`Envelope`](crate::Envelope) identifies both.

use crate::access::PartnerOperation;
use crate::claims::{Answer, Demand, Dispute, NotServed};
use crate::codec::{Codec, DecodeError, Reader};
use crate::conditions::{Conditions, Decide, Declaration};
use crate::digest::{Commitment, Digest};
use crate::files::{DropFiles, FilesChecked, Piece, PieceKind};
use crate::holds::HoldScope;
use crate::ids::{Height, LedgerId, NodeId, Offset, OrgId};
use crate::membership::{Admission, Member, Reconfiguration};
use crate::network::Founding;
use crate::rules::{Rules, decode_with_rules, encode_with_rules};
use crate::takeover::Takeover;
use crate::txn::{Marker, TxnId};
use crate::vote::Equivocation;
use crate::{codec_enum, codec_struct};
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use bytes::Bytes;

pub use crate::receive::{Receive, ReceiveAgain};
pub use crate::record_roots::RecordRoots;
pub use crate::request::Retrieve;
pub use crate::system::{
    AddPartitions, Beginning, Consent, CreateTopic, Founders, MovePartitions, Numbered, Policy, PublishTopic,
    RepeatTopic, SystemChange,
};

/// One statement on a ledger. The state machine of the ledger decides its [`Outcome`](crate::Outcome).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerEntry {
    /// A record batch was sent.
    Send(SendEntry),
    /// The sender's connector served a range of offsets to a receiver.
    Retrieve(Retrieve),
    /// The receiver's connector verified and stored a range of offsets.
    Receive(Receive),
    /// A consumer group of the origin's organisation committed an offset.
    Commit(Commit),
    /// An organisation was refused a batch.
    Refuse(Refuse),
    /// The partition's configuration, from its owner.
    Config(Config),
    /// A change of the system ledger.
    System(SystemChange),
    /// Proof that a replica of this ledger signed conflicting votes. Boxed because it is large and rare.
    Equivocation(Box<Equivocation>),
    /// A member's vote for the next epoch. Nothing more is proposed until its block has executed: see
    /// [`Body::closes`](crate::Body::closes).
    Reconfigure(Reconfiguration),
    /// The partition's log start offset advances.
    Advance(Advance),
    /// Batches are erased: nobody may serve them from now on.
    Erase(Erase),
    /// The origin's organisation reports what it did with its copies of erased batches.
    Destroy(Destroy),
    /// The origin's organisation has removed records from batches that it sent.
    Rewrite(Rewrite),
    /// A Kafka transaction ends.
    Marker(Marker),
    /// Asks whether the state machine has aborted a Kafka transaction that was open for too long. If so, that is
    /// recorded for receipts. Either way it produces a block, which advances the clock of an idle ledger.
    Expired(TxnId),
    /// The WebAssembly module of the topic's contract, which the configuration names by its hash. Including it makes
    /// the partition executable from its own blocks alone.
    LoadContract(Bytes),
    /// A quarantined batch is released or rejected.
    Decide(Decide),
    /// A sender has found a `Receive` to be false.
    Dispute(Dispute),
    /// A reader is waiting for batches.
    Demand(Demand),
    /// Demanded batches have missed the topic's deadline.
    NotServed(NotServed),
    /// A sender replies to a claim that its batches were not served.
    Answer(Answer),
    /// A successor continues the ledger. This entry is not sequenced by consensus: the successor appends it in a block
    /// of its own.
    TakeOver(Box<Takeover>),
    /// A replica's vote on which nodes may submit entries besides the replicas. Nothing more is proposed until its
    /// block has executed, because it [closes](crate::Body::closes) the block's body.
    Admit(Admission),
    /// Files or unfinished uploads are dropped.
    DropFiles(DropFiles),
    /// A receiver has checked whole files.
    FilesChecked(FilesChecked),
    /// Retention advances the log start offset.
    ApplyRetention(ApplyRetention),
    /// A receiver has checked a batch that was rewritten after an erasure.
    ReceiveAgain(ReceiveAgain),
    /// A sender or a receiver signs for each record of some batches separately.
    RecordRoots(RecordRoots),
}
// `Receive` writes its own tag, which is 3 or 44.
codec_enum!(LedgerEntry {
    1 => Send(it),
    2 => Retrieve(it),
    4 => Commit(it),
    5 => Refuse(it),
    6 => Config(it),
    7 => System(it),
    8 => Equivocation(it),
    9 => Reconfigure(it),
    10 => Advance(it),
    11 => Erase(it),
    12 => Destroy(it),
    13 => Rewrite(it),
    14 => Marker(it),
    15 => Expired(it),
    16 => LoadContract(it),
    17 => Decide(it),
    20 => Dispute(it),
    21 => Demand(it),
    22 => NotServed(it),
    23 => Answer(it),
    35 => TakeOver(it),
    40 => Admit(it),
    41 => DropFiles(it),
    42 => FilesChecked(it),
    43 => ApplyRetention(it),
    45 => ReceiveAgain(it),
    46 => RecordRoots(it);
    ..Receive(Receive)
});

impl LedgerEntry {
    /// Returns how many offsets this entry takes if it is appended.
    pub fn offset_count(&self) -> u32 {
        match self {
            LedgerEntry::Send(send) => send.record_count,
            LedgerEntry::Marker(_) => 1,
            LedgerEntry::TakeOver(takeover) => takeover.skipped,
            _ => 0,
        }
    }

    /// Returns the new log start offset, if this entry moves the log start.
    pub fn log_start(&self) -> Option<Offset> {
        match self {
            LedgerEntry::Advance(Advance { log_start })
            | LedgerEntry::ApplyRetention(ApplyRetention { log_start, .. }) => Some(*log_start),
            _ => None,
        }
    }
}

/// The metadata of one Kafka record batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendEntry {
    /// The node whose connector holds the payload.
    pub connector: NodeId,
    /// The salted commitment to the canonical batch.
    pub commitment: Commitment,
    /// The canonical batch's size in bytes.
    pub size_bytes: u32,
    /// How many offsets the batch takes (its last offset delta + 1).
    pub record_count: u32,
    /// Kafka's attribute bits for the codec and for a transactional or control batch, and Waybill's bits for sealing.
    /// Gateways leave the timestamp type unset, because the partition's configuration decides it.
    pub attributes: i16,
    /// The first record's timestamp, in milliseconds since 1970.
    pub base_timestamp_ms: i64,
    /// The largest timestamp, in milliseconds since 1970.
    pub max_timestamp_ms: i64,
    /// The idempotent producer, if it is one (KIP-98).
    pub producer: Option<Producer>,
    /// What the sender declares about the batch to the topic's contract. It is present if and only if the topic has a
    /// contract, except in a file's chunks and notes (see `PieceKind`). Boxed, since most topics have no contract.
    pub declaration: Option<Box<Declaration>>,
    /// The part that the batch plays in a file. Present if and only if the topic carries files.
    pub piece: Option<Box<Piece>>,
}

impl SendEntry {
    /// In `attributes`: the batch is part of a transaction.
    pub const TRANSACTIONAL: i16 = 1 << 4;
    /// In `attributes`: a control batch, which no producer may send.
    pub const CONTROL: i16 = 1 << 5;

    /// The values of the kind byte, which follows the timestamps. Release 0.1 reads that byte as a boolean, so it
    /// rejects all but the first two values.
    const NO_PRODUCER: u8 = 0;
    const IDEMPOTENT_PRODUCER: u8 = 1;
    const TRANSACTIONAL_PRODUCER: u8 = 2;
    /// Flags in the kind byte.
    const DECLARATION_FOLLOWS: u8 = 0x80;
    const PIECE_FOLLOWS: u8 = 0x40;

    /// Returns the file that the batch is a piece of. `offset` is the batch's own offset, which identifies the file if
    /// the batch begins one.
    pub fn file(&self, offset: Offset) -> Option<Offset> {
        Some(self.piece.as_ref()?.file.unwrap_or(offset))
    }

    /// Whether the batch completes a file.
    pub fn is_manifest(&self) -> bool {
        self.piece.as_ref().is_some_and(|piece| matches!(piece.kind, PieceKind::Manifest { .. }))
    }

    /// The Kafka transaction that the batch belongs to, if any. `org` is the batch's sender.
    pub fn txn(&self, org: &OrgId) -> Option<TxnId> {
        Some(TxnId { number: self.txn_number()?, producer_id: self.producer?.id, org: org.clone() })
    }

    /// The number of the Kafka transaction that the batch belongs to, if any.
    pub fn txn_number(&self) -> Option<u64> {
        self.producer?.txn_number
    }
}

impl Codec for SendEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.connector, self.commitment).encode(out);
        (self.size_bytes, self.record_count).encode(out);
        self.attributes.encode(out);
        (self.base_timestamp_ms, self.max_timestamp_ms).encode(out);
        let kind = match self.producer {
            None => Self::NO_PRODUCER,
            Some(Producer { txn_number: None, .. }) => Self::IDEMPOTENT_PRODUCER,
            Some(_) => Self::TRANSACTIONAL_PRODUCER,
        };
        let kind = if self.piece.is_some() { kind | Self::PIECE_FOLLOWS } else { kind };
        out.push(if self.declaration.is_some() { kind | Self::DECLARATION_FOLLOWS } else { kind });
        self.declaration.iter().for_each(|declaration| declaration.encode(out));
        self.piece.iter().for_each(|piece| piece.encode(out));
        let Some(producer) = self.producer else { return };
        (producer.id, producer.epoch).encode(out);
        producer.base_sequence.encode(out);
        producer.txn_number.iter().for_each(|number| number.encode(out));
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (connector, commitment) = Codec::decode(input)?;
        let (size_bytes, record_count) = Codec::decode(input)?;
        let attributes = Codec::decode(input)?;
        let (base_timestamp_ms, max_timestamp_ms) = Codec::decode(input)?;
        let kind = u8::decode(input)?;
        let declaration = (kind & Self::DECLARATION_FOLLOWS != 0).then(|| Codec::decode(input)).transpose()?;
        let piece = (kind & Self::PIECE_FOLLOWS != 0).then(|| Codec::decode(input)).transpose()?;
        let producer = match kind & !(Self::DECLARATION_FOLLOWS | Self::PIECE_FOLLOWS) {
            Self::NO_PRODUCER => None,
            kind @ (Self::IDEMPOTENT_PRODUCER | Self::TRANSACTIONAL_PRODUCER) => {
                let ((id, epoch), base_sequence) = Codec::decode(input)?;
                let txn_number = (kind == Self::TRANSACTIONAL_PRODUCER).then(|| u64::decode(input)).transpose()?;
                Some(Producer { id, epoch, base_sequence, txn_number })
            }
            tag => return Err(DecodeError::UnknownTag(tag)),
        };
        Ok(SendEntry {
            connector,
            commitment,
            size_bytes,
            record_count,
            attributes,
            base_timestamp_ms,
            max_timestamp_ms,
            producer,
            declaration,
            piece,
        })
    }
}

/// An idempotent producer's identity and the batch's sequence number (KIP-98).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer id. State machines only rely on it being unique within the sender's organisation. In practice it is
    /// unique in the network, because each organisation allocates ids with its own prefix.
    pub id: i64,
    /// Increases when the producer is fenced or starts over.
    pub epoch: i16,
    /// The first record's sequence number; they wrap at 2^31.
    pub base_sequence: i32,
    /// The [number](TxnId::number) of the batch's transaction, if it is part of one.
    pub txn_number: Option<u64>,
}

/// A consumer group committed an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// HMAC of the group's name under the organisation's key.
    pub group: Digest,
    /// The next offset the group will read, as Kafka commits it.
    pub offset: Offset,
}
codec_struct!(Commit { group, offset });

/// Records that the organisation `to` was refused the batch at `offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refuse {
    /// Who was refused.
    pub to: OrgId,
    /// The offset asked for.
    pub offset: Offset,
    /// The reason: the number of a `RefuseReason` of `waybill-ledger`.
    pub reason: u16,
}
codec_struct!(Refuse { to, offset, reason });

/// Moves Kafka's log start offset forward, which deletes everything before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advance {
    /// The first offset that is kept.
    pub log_start: Offset,
}
codec_struct!(Advance { log_start });

/// An [`Advance`] that its origin has worked out by its own clock. It is rejected if that clock is ahead of the block's
/// time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyRetention {
    /// The first offset that is kept.
    pub log_start: Offset,
    /// The origin's time, in milliseconds since 1970.
    pub as_of_ms: u64,
}
codec_struct!(ApplyRetention { log_start, as_of_ms });

/// Offsets `first..=last` are erased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erase {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// The reason, which stays on the ledger.
    pub reason: String,
    /// If set, only these records are erased, and only from batches that the origin's organisation sent; a [`Rewrite`]
    /// follows. Otherwise the topic's owner erases every batch that contains one of the offsets.
    pub records_only: bool,
}
codec_struct!(Erase { first, last, reason, records_only });

/// The origin's organisation reports that it has destroyed its copies of what one [`Erase`] named, or that it keeps
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destroy {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// Why the copies are kept; none if they are destroyed.
    pub kept: Option<String>,
}
codec_struct!(Destroy { first, last, kept });

/// A sender replaces payloads of its batches by ones with fewer records, after compaction or an [`Erase`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewrite {
    /// The new payloads contain no record that was erased at or below this height.
    pub erased_through: Height,
    /// The batches, in the order of their offsets.
    pub batches: Vec<Rewritten>,
}
codec_struct!(Rewrite { erased_through, batches });

/// One batch of a [`Rewrite`]. The remaining records keep their offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rewritten {
    /// The batch's first offset.
    pub first: Offset,
    /// The offset of the batch's last record.
    pub last: Offset,
    /// The commitment to the payload that is replaced.
    pub before: Commitment,
    /// The commitment to the new payload, under a new salt.
    pub after: Commitment,
    /// The new payload's size in bytes.
    pub size_bytes: u32,
}
codec_struct!(Rewritten { first, last, before, after, size_bytes });

/// A partition's retention limits. At least one of the two is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Kafka's `retention.ms`.
    pub time_ms: Option<u64>,
    /// Kafka's `retention.bytes`.
    pub bytes: Option<u64>,
}
codec_struct!(Retention { time_ms, bytes });

/// The configuration that a partition's state machine runs with. Version 1 is in the ledger's first block. Each later
/// version comes from the owner and is one higher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Increases by one with each change.
    pub version: u32,
    /// The ledger that this configures.
    pub ledger: LedgerId,
    /// The topic's name (`__system` for the system ledger).
    pub topic: String,
    /// Who may change this configuration and delete the topic.
    pub owner: OrgId,
    /// The organisations that may read. The owner always may.
    pub readers: Vec<OrgId>,
    /// The organisations that may write. The owner always may.
    pub writers: Vec<OrgId>,
    /// Every node that may submit entries to this ledger, with its key.
    pub origins: Vec<Member>,
    /// The rules of the first block. Later configurations must name the same rules, because a ledger adopts newer rules
    /// through a `Reconfigure` entry instead.
    pub rules: Rules,
    /// Kafka's `max.message.bytes`.
    pub batch_bytes_limit: u32,
    /// Kafka's `message.timestamp.type=LogAppendTime`.
    pub log_append_time: bool,
    /// When batches are deleted; none if they never are. The first configuration has none.
    pub retention: Option<Retention>,
    /// Kafka's `cleanup.policy=compact`: senders may [`Rewrite`] their batches. False in the first configuration.
    pub compacted: bool,
    /// `waybill.content=files`: every batch is a [`Piece`]. It never changes.
    pub has_files: bool,
    /// The topic's contract, sealing and delivery deadline.
    pub conditions: Conditions,
    /// The partners on which the owner has placed a hold. The first configuration has none.
    pub held_partners: BTreeMap<OrgId, HoldScope>,
    /// Kafka's `message.timestamp.after.max.ms`, if it is more than the default. The first configuration has none.
    pub timestamp_after_ms_max: Option<u64>,
    /// The network's founding organisations. Only set on the system ledger.
    pub founding: Option<Founding>,
}

impl Config {
    /// Flag in the batch size limit: the retention follows. Kafka's limit has 31 bits, and release 0.1 rejects a larger
    /// one.
    const RETENTION_FOLLOWS: u32 = 0x8000_0000;
    /// The flags share one byte. Release 0.1 reads it as a boolean, so it rejects all flags but this one.
    const LOG_APPEND_TIME: u8 = 1;
    const COMPACTED: u8 = 2;
    const CONDITIONS_FOLLOW: u8 = 4;
    const HELD_PARTNERS_FOLLOW: u8 = 8;
    const TIMESTAMP_BOUND_FOLLOWS: u8 = 16;
    const HAS_FILES: u8 = 32;

    /// Whether a hold pauses this operation of an organisation.
    pub fn is_held(&self, org: &OrgId, operation: PartnerOperation) -> bool {
        self.held_partners.get(org).is_some_and(|scope| scope.pauses(operation))
    }
}

impl Codec for Config {
    fn encode(&self, out: &mut Vec<u8>) {
        self.version.encode(out);
        self.ledger.encode(out);
        self.topic.encode(out);
        self.owner.encode(out);
        self.readers.encode(out);
        self.writers.encode(out);
        encode_with_rules(&self.origins, self.rules, out);
        let mark = if self.retention.is_some() { Self::RETENTION_FOLLOWS } else { 0 };
        (self.batch_bytes_limit | mark).encode(out);
        if let Some(retention) = &self.retention {
            retention.encode(out);
        }
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        out.push(
            flag(self.log_append_time, Self::LOG_APPEND_TIME)
                | flag(self.compacted, Self::COMPACTED)
                | flag(self.has_files, Self::HAS_FILES)
                | flag(!self.conditions.is_empty(), Self::CONDITIONS_FOLLOW)
                | flag(!self.held_partners.is_empty(), Self::HELD_PARTNERS_FOLLOW)
                | flag(self.timestamp_after_ms_max.is_some(), Self::TIMESTAMP_BOUND_FOLLOWS),
        );
        if !self.conditions.is_empty() {
            self.conditions.encode(out);
        }
        if !self.held_partners.is_empty() {
            self.held_partners.encode(out);
        }
        if let Some(after_ms) = self.timestamp_after_ms_max {
            after_ms.encode(out);
        }
        self.founding.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (version, ledger) = Codec::decode(input)?;
        let (topic, owner) = Codec::decode(input)?;
        let (readers, writers) = Codec::decode(input)?;
        let (origins, rules) = decode_with_rules(input)?;
        let limit = u32::decode(input)?;
        let retention = if limit & Self::RETENTION_FOLLOWS == 0 { None } else { Some(Retention::decode(input)?) };
        if retention.is_some_and(|retention| retention.time_ms.is_none() && retention.bytes.is_none()) {
            return Err(DecodeError::Invalid("a retention without a limit must be left out"));
        }
        let flags = u8::decode(input)?;
        if flags >= Self::HAS_FILES << 1 {
            return Err(DecodeError::Invalid("a configuration has unknown flags"));
        }
        let conditions = (flags & Self::CONDITIONS_FOLLOW != 0).then(|| Conditions::decode(input)).transpose()?;
        if conditions.as_ref().is_some_and(Conditions::is_empty) {
            return Err(DecodeError::Invalid("empty conditions must be left out"));
        }
        let held_partners = (flags & Self::HELD_PARTNERS_FOLLOW != 0).then(|| BTreeMap::decode(input)).transpose()?;
        if held_partners.as_ref().is_some_and(BTreeMap::is_empty) {
            return Err(DecodeError::Invalid("an empty list of held partners must be left out"));
        }
        Ok(Config {
            version,
            ledger,
            topic,
            owner,
            readers,
            writers,
            origins,
            rules,
            batch_bytes_limit: limit & !Self::RETENTION_FOLLOWS,
            log_append_time: flags & Self::LOG_APPEND_TIME != 0,
            retention,
            compacted: flags & Self::COMPACTED != 0,
            has_files: flags & Self::HAS_FILES != 0,
            conditions: conditions.unwrap_or_default(),
            held_partners: held_partners.unwrap_or_default(),
            timestamp_after_ms_max: (flags & Self::TIMESTAMP_BOUND_FOLLOWS != 0)
                .then(|| u64::decode(input))
                .transpose()?,
            founding: Codec::decode(input)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Codec;
    use crate::hex;
    use crate::keys::{PublicKey, Signature};
    use crate::membership::Membership;
    use crate::vote::Kind;
    use alloc::vec;

    #[test]
    fn golden_equivocation_and_reconfiguration() {
        let vote = |byte| (Digest([byte; 32]), Signature([byte; 64]));
        let equivocation = LedgerEntry::Equivocation(Box::new(Equivocation {
            epoch: 1,
            replica: 2,
            kind: Kind::PrePrepare,
            view: 3,
            sequence: 4,
            first: vote(5),
            second: vote(6),
        }));
        let place = "08 00000001 02 01 0000000000000003 0000000000000004".replace(' ', "");
        assert_eq!(hex::encode(&equivocation.to_bytes()), [place, "05".repeat(96), "06".repeat(96)].concat());
        assert_eq!(Codec::from_bytes(&equivocation.to_bytes()), Ok(equivocation));

        let member = Member { node: NodeId(7), org: OrgId::new("acme").unwrap(), key: PublicKey([8; 32]) };
        let reconfigure = LedgerEntry::Reconfigure(Membership { epoch: 2, members: vec![member] }.into());
        let expected =
            ["09", "00000002", "00000001", &hex::encode(&NodeId(7).to_bytes()), "00000004", "61636d65"].concat();
        assert_eq!(hex::encode(&reconfigure.to_bytes()), expected + &"08".repeat(32) + "0000000000000000");
        assert_eq!(Codec::from_bytes(&reconfigure.to_bytes()), Ok(reconfigure));
    }
}
