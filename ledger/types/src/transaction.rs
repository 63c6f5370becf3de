//! What an organisation can put on a ledger. Who did it is in the [`Envelope`](crate::Envelope) around it,
//! where it was done is the ledger itself, so neither is repeated here.

use crate::access::{AlterAccess, AlterSettings, AskAccess, DeclineAccess, OfferTopics, PartnerOperation};
use crate::claims::{Answer, Demand, Dispute, NotServed};
use crate::codec::{Codec, DecodeError, Reader};
use crate::conditions::{Conditions, Decide, Declaration, InstallContract};
use crate::digest::{Commitment, Digest};
use crate::holds::{EndPartnerHold, HoldPartner, HoldScope};
use crate::ids::{Height, LedgerId, NodeId, Offset, OrgId, TopicId};
use crate::membership::{Member, Reconfiguration};
use crate::network::{Founding, NetworkChange};
use crate::request::Request;
use crate::rules::{Rules, decode_with_rules, encode_with_rules};
use crate::sealing::SealingKey;
use crate::txn::{Marker, TxnId};
use crate::vote::Equivocation;
use crate::{codec_enum, codec_struct};
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};
use bytes::Bytes;

/// One transaction. The contract of the ledger decides its [`Outcome`](crate::Outcome).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// A record batch was sent (the paper's step 3).
    Send(Send),
    /// The sender's connector served a range to a receiver (steps 7 to 13, batched).
    Retrieve(Retrieve),
    /// The receiver's connector verified and stored a range (step 17).
    Receive(Receive),
    /// A consumer group of the origin's organisation passed an offset (steps 19 to 22).
    Commit(Commit),
    /// Somebody was refused something.
    Refuse(Refuse),
    /// The partition's configuration, from its owner.
    Config(Config),
    /// A change of the system ledger.
    System(SystemChange),
    /// Proof that a replica of this ledger has signed two contents for one place. Boxed: it is large, and rare.
    Equivocation(Box<Equivocation>),
    /// A member's consent to the next epoch. Its block ends what is proposed until it is executed, see
    /// [`Body::closes`](crate::Body::closes).
    Reconfigure(Reconfiguration),
    /// What the partition keeps begins later from now on.
    Advance(Advance),
    /// Batches are erased: nobody may serve them from now on.
    Erase(Erase),
    /// The origin's organisation says what it has done with its copies of erased batches.
    Destroy(Destroy),
    /// Records are gone from batches that the origin's organisation has sent.
    Rewrite(Rewrite),
    /// One of Kafka's transactions ends.
    Marker(Marker),
    /// Asks whether the contract has aborted a transaction that was open for too long. It is recorded if so, for receipts. Either way it
    /// makes a block, which moves the clock of an idle ledger.
    Expired(TxnId),
    /// The module that the configuration names by its hash. With it a partition's own blocks are enough to execute them.
    LoadContract(Bytes),
    /// A held batch is released or rejected.
    Decide(Decide),
    /// A sender has found a `Receive` to be false.
    Dispute(Dispute),
    /// A reader is waiting for batches.
    Demand(Demand),
    /// Demanded batches have missed the topic's deadline.
    NotServed(NotServed),
    /// Their sender replies.
    Answer(Answer),
}
codec_enum!(Transaction {
    1 => Send,
    2 => Retrieve,
    3 => Receive,
    4 => Commit,
    5 => Refuse,
    6 => Config,
    7 => System,
    8 => Equivocation,
    9 => Reconfigure,
    10 => Advance,
    11 => Erase,
    12 => Destroy,
    13 => Rewrite,
    14 => Marker,
    15 => Expired,
    16 => LoadContract,
    17 => Decide,
    20 => Dispute,
    21 => Demand,
    22 => NotServed,
    23 => Answer,
});

impl Transaction {
    /// How many offsets it takes if it is appended.
    pub fn offset_count(&self) -> u32 {
        match self {
            Transaction::Send(send) => send.record_count,
            Transaction::Marker(_) => 1,
            _ => 0,
        }
    }
}

/// The metadata of one Kafka record batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Send {
    /// The node whose connector holds the payload.
    pub connector: NodeId,
    /// The salted commitment to the canonical batch.
    pub commitment: Commitment,
    /// The canonical batch's size in bytes.
    pub size_bytes: u32,
    /// How many offsets the batch takes (its last offset delta + 1).
    pub record_count: u32,
    /// Kafka's batch attributes: codec, timestamp type, transactional, control.
    pub attributes: i16,
    /// The first record's timestamp, in milliseconds since 1970.
    pub base_timestamp_ms: i64,
    /// The largest timestamp, in milliseconds since 1970.
    pub max_timestamp_ms: i64,
    /// The idempotent producer, if it is one (KIP-98).
    pub producer: Option<Producer>,
    /// Given exactly if the topic has a contract. Boxed, since most have none.
    pub declaration: Option<Box<Declaration>>,
}

impl Send {
    /// In `attributes`: the batch is part of a transaction.
    pub const TRANSACTIONAL: i16 = 1 << 4;
    /// In `attributes`: a control batch, which no producer may send.
    pub const CONTROL: i16 = 1 << 5;

    /// What follows the timestamps. Release 0.1 reads this byte as a boolean, and so refuses all but the first two.
    const NO_PRODUCER: u8 = 0;
    const IDEMPOTENT_PRODUCER: u8 = 1;
    const TRANSACTIONAL_PRODUCER: u8 = 2;
    /// Added to the kind.
    const DECLARATION_FOLLOWS: u8 = 0x80;

    /// The transaction that the batch is part of, if this organisation has sent it.
    pub fn txn(&self, org: &OrgId) -> Option<TxnId> {
        Some(TxnId { number: self.txn_number()?, producer_id: self.producer?.id, org: org.clone() })
    }

    /// That transaction's number.
    pub fn txn_number(&self) -> Option<u64> {
        self.producer?.txn_number
    }
}

impl Codec for Send {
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
        out.push(if self.declaration.is_some() { kind | Self::DECLARATION_FOLLOWS } else { kind });
        self.declaration.iter().for_each(|declaration| declaration.encode(out));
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
        let producer = match kind & !Self::DECLARATION_FOLLOWS {
            Self::NO_PRODUCER => None,
            kind @ (Self::IDEMPOTENT_PRODUCER | Self::TRANSACTIONAL_PRODUCER) => {
                let ((id, epoch), base_sequence) = Codec::decode(input)?;
                let txn_number = (kind == Self::TRANSACTIONAL_PRODUCER).then(|| u64::decode(input)).transpose()?;
                Some(Producer { id, epoch, base_sequence, txn_number })
            }
            tag => return Err(DecodeError::UnknownTag(tag)),
        };
        Ok(Send {
            connector,
            commitment,
            size_bytes,
            record_count,
            attributes,
            base_timestamp_ms,
            max_timestamp_ms,
            producer,
            declaration,
        })
    }
}

/// An idempotent producer's identity and the batch's place in its sequence (KIP-98).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Unique in the sender's organisation, which is all that contracts rely on: each organisation has a namespace of
    /// its own. (Organisations number with a prefix of theirs, so that ids differ in the whole network.)
    pub id: i64,
    /// Grows when the producer is fenced or starts over.
    pub epoch: i16,
    /// The first record's sequence number; they wrap at 2^31.
    pub base_sequence: i32,
    /// The [number](TxnId::number) of the batch's transaction, if it is part of one.
    pub txn_number: Option<u64>,
}

/// The sender's connector served its organisation's batches among `first..=last` to `receiver`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retrieve {
    /// Who asked.
    pub receiver: OrgId,
    /// The first offset served.
    pub first: Offset,
    /// The last offset served.
    pub last: Offset,
    /// The receiver's signed request.
    pub request: Request,
}

/// The origin's connector verified the bytes of offsets `first..=last`, of one sending organisation's batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receive {
    /// The first offset received.
    pub first: Offset,
    /// The last offset received.
    pub last: Offset,
    /// Hash over receiver and the salts of the range: without having been served it cannot be made.
    pub salts: Digest,
}
codec_struct!(Receive { first, last, salts });

/// A consumer group passed an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// HMAC of the group's name under the organisation's key.
    pub group: Digest,
    /// The next offset the group will read, as Kafka commits it.
    pub offset: Offset,
}
codec_struct!(Commit { group, offset });

/// `to` was refused the batch at `offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refuse {
    /// Who was refused.
    pub to: OrgId,
    /// The offset asked for.
    pub offset: Offset,
    /// Why, as a number that `waybill-ledger` names.
    pub reason: u16,
}
codec_struct!(Refuse { to, offset, reason });

/// Everything before an offset is deleted: Kafka's log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advance {
    /// The first offset that is kept.
    pub log_start: Offset,
}
codec_struct!(Advance { log_start });

/// Offsets `first..=last` are erased.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erase {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// Why. It stays on the ledger.
    pub reason: String,
    /// Only these records go, and only from batches that the origin's organisation has sent; a [`Rewrite`] follows. Otherwise the topic's
    /// owner erases every batch that has one of the offsets.
    pub records_only: bool,
}
codec_struct!(Erase { first, last, reason, records_only });

/// The origin's organisation has no copy any more of what one [`Erase`] named; or it keeps its copies.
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
    /// The new payloads have no record that was erased up to this block.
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
    /// Its last offset.
    pub last: Offset,
    /// The commitment to the payload that is replaced.
    pub before: Commitment,
    /// The commitment to the new payload, under a new salt.
    pub after: Commitment,
    /// The new payload's size in bytes.
    pub size_bytes: u32,
}
codec_struct!(Rewritten { first, last, before, after, size_bytes });

/// How much a partition keeps. At least one of the two is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Kafka's `retention.ms`.
    pub time_ms: Option<u64>,
    /// Kafka's `retention.bytes`.
    pub bytes: Option<u64>,
}
codec_struct!(Retention { time_ms, bytes });

/// What a partition's contract needs to know. Version 1 is in the ledger's first block; each later version comes
/// from the owner and is one higher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Grows by one with each change.
    pub version: u32,
    /// The ledger that this configures.
    pub ledger: LedgerId,
    /// The topic's name (`__system` for the system ledger).
    pub topic: String,
    /// Who may change this configuration and delete the topic.
    pub owner: OrgId,
    /// Who may read; the owner may always.
    pub readers: Vec<OrgId>,
    /// Who may write; the owner may always.
    pub writers: Vec<OrgId>,
    /// Every node that may put transactions here, with its key.
    pub origins: Vec<Member>,
    /// The rules of the first block. Later configurations must have the same.
    pub rules: Rules,
    /// Kafka's `max.message.bytes`.
    pub batch_bytes_limit: u32,
    /// Kafka's `message.timestamp.type=LogAppendTime`.
    pub log_append_time: bool,
    /// When batches are deleted; none if they never are. The first configuration has none.
    pub retention: Option<Retention>,
    /// Kafka's `cleanup.policy=compact`: senders may [`Rewrite`] their batches. False in the first configuration.
    pub compacted: bool,
    /// What the owner demands besides.
    pub conditions: Conditions,
    /// The partners on which the owner has placed a hold. The first configuration has none.
    pub held_partners: BTreeMap<OrgId, HoldScope>,
    /// On the system ledger alone: the network's beginning.
    pub founding: Option<Founding>,
}

impl Config {
    /// Set in the limit of batches where the retention follows. Kafka's limit has 31 bits: programs of release 0.1 refuse a larger one.
    const RETENTION_FOLLOWS: u32 = 0x8000_0000;
    /// The flags share a byte, which release 0.1 reads as a boolean: it refuses all but this one.
    const LOG_APPEND_TIME: u8 = 1;
    const COMPACTED: u8 = 2;
    const CONDITIONS_FOLLOW: u8 = 4;
    const HELD_PARTNERS_FOLLOW: u8 = 8;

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
                | flag(!self.conditions.is_empty(), Self::CONDITIONS_FOLLOW)
                | flag(!self.held_partners.is_empty(), Self::HELD_PARTNERS_FOLLOW),
        );
        if !self.conditions.is_empty() {
            self.conditions.encode(out);
        }
        if !self.held_partners.is_empty() {
            self.held_partners.encode(out);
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
        if flags & !(Self::LOG_APPEND_TIME | Self::COMPACTED | Self::CONDITIONS_FOLLOW | Self::HELD_PARTNERS_FOLLOW)
            != 0
        {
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
            conditions: conditions.unwrap_or_default(),
            held_partners: held_partners.unwrap_or_default(),
            founding: Codec::decode(input)?,
        })
    }
}

/// A change of the system ledger, by the organisation whose node signed the envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemChange {
    /// A new topic, owned by the origin's organisation.
    CreateTopic(CreateTopic),
    /// The owner deletes its topic.
    DeleteTopic(TopicId),
    /// The owner gives its topic further partitions.
    AddPartitions(AddPartitions),
    /// The owner wants partitions of its topic to be ordered by other nodes: their replicas vote for these.
    MovePartitions(MovePartitions),
    /// An organisation joins, changes or leaves. Whose node brings it does not matter: the roots have signed it.
    ChangeNetwork(NetworkChange),
    /// The owner changes what others may do with its topics.
    AlterAccess(AlterAccess),
    /// The owner changes its topic's settings.
    AlterSettings(AlterSettings),
    /// The owner tells others of topics that they can ask for.
    OfferTopics(OfferTopics),
    /// An organisation asks an owner for access.
    AskAccess(AskAccess),
    /// The owner declines.
    DeclineAccess(DeclineAccess),
    /// An organisation publishes a contract.
    InstallContract(InstallContract),
    /// The origin publishes or replaces its own key for sealed topics.
    PublishSealingKey(SealingKey),
    /// The owner pauses a partner's pulls or writes.
    HoldPartner(HoldPartner),
    /// The owner releases that partner, or has revoked its access.
    EndPartnerHold(EndPartnerHold),
}
codec_enum!(SystemChange {
    1 => CreateTopic,
    2 => DeleteTopic,
    3 => AddPartitions,
    4 => MovePartitions,
    5 => ChangeNetwork,
    6 => AlterAccess,
    7 => AlterSettings,
    8 => OfferTopics,
    9 => AskAccess,
    10 => DeclineAccess,
    11 => InstallContract,
    12 => PublishSealingKey,
    13 => HoldPartner,
    14 => EndPartnerHold,
});

/// A new topic: its name, settings and placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopic {
    /// Unique among the living topics of its owner, under rules 0.1 of the whole network. Kafka's rules for names apply.
    pub name: String,
    /// Random, so that a name used again is another topic.
    pub id: TopicId,
    /// For each partition the nodes that run its replicas, in the order of their indices.
    pub partitions: Vec<Vec<NodeId>>,
    /// Who may read besides the owner.
    pub readers: Vec<OrgId>,
    /// Who may write besides the owner.
    pub writers: Vec<OrgId>,
    /// Kafka topic settings that were given, as text.
    pub settings: Vec<(String, String)>,
    /// What its partitions' ledgers begin with, where that is not what the network has begun with; in the order of partitions.
    pub beginnings: Vec<Beginning>,
}
codec_struct!(CreateTopic { name, id, partitions, readers, writers, settings, beginnings });

impl CreateTopic {
    /// Whether partitions begin with other rules than the first, or with a changed policy. Programs that know only the first rules
    /// cannot decode that.
    pub(crate) fn says_rules(&self) -> bool {
        let is_new = |beginning: &Beginning| beginning.with.rules != Rules::FIRST || beginning.policy.is_some();
        self.beginnings.iter().any(is_new)
    }
}

/// Who may use a topic, and its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Who may read besides the owner.
    pub readers: Vec<OrgId>,
    /// Who may write besides the owner.
    pub writers: Vec<OrgId>,
    /// Kafka topic settings that were given, as text.
    pub settings: Vec<(String, String)>,
}
codec_struct!(Policy { readers, writers, settings });

/// What ledgers begin with where a topic gets partitions, if it is not what the network has begun with. It is said here so that who
/// orders a partition, and who may speak there, is proved by the topic's own transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beginning {
    /// The first partition that began so; the following did, too, up to the next beginning.
    pub partition: u32,
    /// The network as it was.
    pub with: Founders,
    /// The topic's policy then, if it was another one than that of the partitions before.
    pub policy: Option<Policy>,
}

impl Beginning {
    /// Set in the partition's number where a policy follows. No topic has as many: programs of release 0.1 refuse it.
    const POLICY_FOLLOWS: u32 = 0x8000_0000;
}

impl Codec for Beginning {
    fn encode(&self, out: &mut Vec<u8>) {
        let mark = if self.policy.is_some() { Self::POLICY_FOLLOWS } else { 0 };
        (self.partition | mark).encode(out);
        self.with.encode(out);
        if let Some(policy) = &self.policy {
            policy.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (partition, with) = (u32::decode(input)?, Codec::decode(input)?);
        let policy = if partition & Self::POLICY_FOLLOWS == 0 { None } else { Some(Policy::decode(input)?) };
        Ok(Beginning { partition: partition & !Self::POLICY_FOLLOWS, with, policy })
    }
}

/// What a ledger begins with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founders {
    /// Every node of the network, in ascending order.
    pub nodes: Vec<Member>,
    /// The rules in force in the network.
    pub rules: Rules,
}

impl Codec for Founders {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_with_rules(&self.nodes, self.rules, out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (nodes, rules) = decode_with_rules(input)?;
        Ok(Founders { nodes, rules })
    }
}

/// Further partitions of a topic. The whole topic is said again, so that this one transaction proves, as its creation
/// does, who orders each of its partitions and how their ledgers begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPartitions {
    /// The topic as it is, but for its partitions: those it has, in their order, and then the new ones.
    pub topic: CreateTopic,
    /// When it was created: the system block's time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The system block that created it.
    pub created_height: Height,
}
codec_struct!(AddPartitions { topic, created_ms, created_height });

/// Where partitions of a topic are to be ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovePartitions {
    /// The topic.
    pub topic: TopicId,
    /// The index of each partition, once, and the nodes that are to run its replicas.
    pub placements: Vec<(u32, Vec<NodeId>)>,
}
codec_struct!(MovePartitions { topic, placements });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Codec;
    use crate::keys::{PublicKey, Signature};
    use crate::membership::Membership;
    use crate::vote::Kind;
    use alloc::{format, vec};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn golden_equivocation_and_reconfiguration() {
        let vote = |byte| (Digest([byte; 32]), Signature([byte; 64]));
        let equivocation = Transaction::Equivocation(Box::new(Equivocation {
            epoch: 1,
            replica: 2,
            kind: Kind::PrePrepare,
            view: 3,
            sequence: 4,
            first: vote(5),
            second: vote(6),
        }));
        let place = "08 00000001 02 01 0000000000000003 0000000000000004".replace(' ', "");
        assert_eq!(hex(&equivocation.to_bytes()), [place, "05".repeat(96), "06".repeat(96)].concat());
        assert_eq!(Codec::from_bytes(&equivocation.to_bytes()), Ok(equivocation));

        let member = Member { node: NodeId(7), org: OrgId::new("acme").unwrap(), key: PublicKey([8; 32]) };
        let reconfigure = Transaction::Reconfigure(Membership { epoch: 2, members: vec![member] }.into());
        let expected = ["09", "00000002", "00000001", &hex(&NodeId(7).to_bytes()), "00000004", "61636d65"].concat();
        assert_eq!(hex(&reconfigure.to_bytes()), expected + &"08".repeat(32) + "0000000000000000");
        assert_eq!(Codec::from_bytes(&reconfigure.to_bytes()), Ok(reconfigure));
    }
}
