//! Defines the changes that organisations submit to the system ledger.
//!
//! They concern the network's members, its topics, the topics' placement, and who may use the topics.

mod ordering;
mod repeating;

use crate::acceptance::Respond;
use crate::access::{AlterAccess, AlterSettings, AskAccess, DeclineAccess, OfferTo, OfferTopics};
use crate::card::SignedCard;
use crate::codec::{Codec, DecodeError, Reader};
use crate::conditions::InstallContract;
use crate::holds::{EndPartnerHold, HoldPartner};
use crate::ids::{Height, NodeId, OrgId, TopicId};
use crate::keys::SealingKey;
use crate::limits::{LimitMember, MeasureMember};
use crate::membership::Member;
use crate::network::NetworkChange;
use crate::rules::{Rules, decode_with_rules, encode_with_rules};
use crate::{codec_enum, codec_struct};
use alloc::{boxed::Box, string::String, vec::Vec};

pub use ordering::{Consent, Numbered, PublishTopic};
pub use repeating::RepeatTopic;

/// A change of the system ledger, by the organisation whose node signed the envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemChange {
    /// A new topic, owned by the origin's organisation.
    CreateTopic(CreateTopic),
    /// The owner deletes its topic.
    DeleteTopic(TopicId),
    /// The owner adds partitions to its topic.
    AddPartitions(AddPartitions),
    /// The owner moves partitions of its topic to other nodes. The current replicas then vote for the new ones.
    MovePartitions(MovePartitions),
    /// An organisation joins, changes or leaves. Any node may submit this, because root keys have signed it.
    ChangeNetwork(NetworkChange),
    /// The owner changes the access rules of its topics.
    AlterAccess(AlterAccess),
    /// The owner changes its topic's settings.
    AlterSettings(AlterSettings),
    /// The owner advertises topics that others can request access to.
    OfferTopics(OfferTopics),
    /// An organisation asks an owner for access.
    AskAccess(AskAccess),
    /// The owner declines an access request.
    DeclineAccess(DeclineAccess),
    /// An organisation publishes a contract.
    InstallContract(InstallContract),
    /// The origin publishes or replaces its own key for sealed topics.
    PublishSealingKey(SealingKey),
    /// The owner pauses a partner's pulls or writes.
    HoldPartner(HoldPartner),
    /// The owner releases that partner, or has revoked its access.
    EndPartnerHold(EndPartnerHold),
    /// The owner makes a private topic known to the network.
    PublishTopic(PublishTopic),
    /// A reader or writer agrees that a topic's owner sequences the topic alone.
    Consent(Consent),
    /// A change of access, with a number that fixes its position among its owner's changes.
    Numbered(Numbered),
    /// An organisation accepts or declines what an owner grants it.
    Respond(Respond),
    /// An organisation of the core says what it allows a member.
    LimitMember(LimitMember),
    /// An organisation of the core reports how much it holds of a member's ledgers.
    MeasureMember(MeasureMember),
    /// An organisation says which legal entity it is.
    PublishCard(Box<SignedCard>),
    /// An organisation of the core votes that members no longer see each other, or takes its vote back.
    HideMembers(bool),
    /// The owner advertises topics to one organisation.
    OfferTo(OfferTo),
    /// The owner puts back a topic, or partitions of it, that a takeover has left out.
    RepeatTopic(Box<RepeatTopic>),
}
codec_enum!(SystemChange {
    1 => CreateTopic(it),
    2 => DeleteTopic(it),
    3 => AddPartitions(it),
    4 => MovePartitions(it),
    5 => ChangeNetwork(it),
    6 => AlterAccess(it),
    7 => AlterSettings(it),
    8 => OfferTopics(it),
    9 => AskAccess(it),
    10 => DeclineAccess(it),
    11 => InstallContract(it),
    12 => PublishSealingKey(it),
    13 => HoldPartner(it),
    14 => EndPartnerHold(it),
    15 => PublishTopic(it),
    16 => Consent(it),
    17 => Numbered(it),
    18 => Respond(it),
    20 => LimitMember(it),
    21 => MeasureMember(it),
    22 => PublishCard(it),
    23 => HideMembers(it),
    24 => OfferTo(it),
    25 => RepeatTopic(it),
});

/// A new topic: its name, settings and placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTopic {
    /// Unique among the owner's existing topics (under rules 0.1, among those of the whole network). Kafka's rules for
    /// topic names apply.
    pub name: String,
    /// Random, so that a topic recreated under the same name is a different topic.
    pub id: TopicId,
    /// For each partition the nodes that run its replicas, in the order of their indices.
    pub partitions: Vec<Vec<NodeId>>,
    /// Who may read besides the owner.
    pub readers: Vec<OrgId>,
    /// Who may write besides the owner.
    pub writers: Vec<OrgId>,
    /// The Kafka topic settings that were set explicitly, as text.
    pub settings: Vec<(String, String)>,
    /// The initial state of its partitions, where it differs from the network's genesis. In partition order.
    pub beginnings: Vec<Beginning>,
}
codec_struct!(CreateTopic { name, id, partitions, readers, writers, settings, beginnings });

impl CreateTopic {
    /// Whether any partition starts with rules other than 0.1, or with a changed policy. Release 0.1 cannot decode
    /// that.
    pub(crate) fn says_rules(&self) -> bool {
        let is_new = |beginning: &Beginning| beginning.with.rules != Rules::FIRST || beginning.policy.is_some();
        self.beginnings.iter().any(is_new)
    }
}

/// A topic's readers, writers and settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// Who may read besides the owner.
    pub readers: Vec<OrgId>,
    /// Who may write besides the owner.
    pub writers: Vec<OrgId>,
    /// The Kafka topic settings that were set explicitly, as text.
    pub settings: Vec<(String, String)>,
}
codec_struct!(Policy { readers, writers, settings });

/// The initial state of a range of partitions, where it differs from the network's genesis. It is included so that the
/// topic's entry alone proves who sequences each partition and who may submit to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beginning {
    /// The first partition of the range, which extends to the next `Beginning`.
    pub partition: u32,
    /// The network's nodes and rules when these partitions were created.
    pub with: Founders,
    /// The topic's policy at that time, if it differed from that of the preceding partitions.
    pub policy: Option<Policy>,
}

impl Beginning {
    /// Flag in the partition number: a policy follows. No topic has that many partitions, so release 0.1 rejects it.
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
        let partition = u32::decode(input)?;
        let with = Codec::decode(input)?;
        let policy = if partition & Self::POLICY_FOLLOWS == 0 { None } else { Some(Policy::decode(input)?) };
        Ok(Beginning { partition: partition & !Self::POLICY_FOLLOWS, with, policy })
    }
}

/// The network's nodes and rules at the time a ledger was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founders {
    /// The nodes that the ledger starts with, in ascending order. For a partition, these are the nodes of the core and
    /// the owner, and any other nodes in the placement.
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

/// Adds partitions to a topic. It repeats the whole topic, so that this entry alone proves, like the topic's creation,
/// who sequences each partition and what its first block is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPartitions {
    /// The topic, unchanged except that the new partitions follow the existing ones.
    pub topic: CreateTopic,
    /// When it was created: the system block's time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The system block that created it.
    pub created_height: Height,
}
codec_struct!(AddPartitions { topic, created_ms, created_height });

/// Assigns partitions of a topic to other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MovePartitions {
    /// The id of the topic whose partitions move.
    pub topic: TopicId,
    /// For each partition to move, its index and the nodes that should run its replicas. No index appears twice.
    pub placements: Vec<(u32, Vec<NodeId>)>,
}
codec_struct!(MovePartitions { topic, placements });
