//! A topic: what it was created with, for good, and its policy, which its owner can change.

use super::{PartnerHold, Settings, Visibility, conditions};
use std::collections::BTreeMap;
use std::sync::Arc;
use waybill_types::access::PartnerOperation;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::transaction::{AddPartitions, Beginning, Config, CreateTopic, Founders, Policy, SystemChange};
use waybill_types::{
    Body, ClusterId, Height, Leaf, LedgerId, Membership, NetworkId, NodeId, OrgId, Outcome, Rules, TopicId, Transaction,
};

/// A topic as the system ledger knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its id: a name used again is another topic.
    pub id: TopicId,
    /// Its owner's name for it.
    pub name: String,
    /// Whose it is.
    pub owner: OrgId,
    /// For each partition the nodes that run its replicas, in the order of their indices.
    pub partitions: Vec<Vec<NodeId>>,
    /// When it was created: the system block's time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The system block that created it.
    pub created_height: Height,
    /// See [`CreateTopic::beginnings`].
    pub beginnings: Vec<Beginning>,
    /// The policy with which it was created. It never changes: partitions' ledgers begin with it, and their ids derive from that.
    pub created_with: Arc<Policy>,
    /// The policy in force. Derived from the owner's rules and changes.
    pub policy: Arc<Policy>,
    /// When what the policy allows ends, where it does, in milliseconds since 1970.
    pub(super) ends: Arc<BTreeMap<(OrgId, PartnerOperation), u64>>,
    /// The latest hold on each partner, ended ones included.
    pub(super) partner_holds: Arc<BTreeMap<OrgId, PartnerHold>>,
}

impl Topic {
    /// A topic with the policy that it is created with.
    pub fn new(owner: OrgId, create: &CreateTopic, created_ms: u64, created_height: Height) -> Self {
        let created_with = Arc::new(Policy {
            readers: create.readers.clone(),
            writers: create.writers.clone(),
            settings: create.settings.clone(),
        });
        Topic {
            id: create.id,
            name: create.name.clone(),
            owner,
            partitions: create.partitions.clone(),
            created_ms,
            created_height,
            beginnings: create.beginnings.clone(),
            policy: created_with.clone(),
            created_with,
            ends: Arc::default(),
            partner_holds: Arc::default(),
        }
    }

    /// The ledgers of its partitions, in order.
    pub fn ledgers(&self) -> impl Iterator<Item = LedgerId> + '_ {
        (0..self.partitions.len()).map(|partition| LedgerId::new(self.id, partition as u32))
    }

    /// Who has its blocks. This is decided for good when it is created.
    pub fn visibility(&self) -> Visibility {
        // The contract has checked the settings before it accepted the topic.
        Settings::parse(&self.created_with.settings).unwrap_or_default().visibility
    }

    /// Who owns, reads or writes it.
    pub fn parties(&self) -> impl Iterator<Item = &OrgId> {
        [&self.owner].into_iter().chain(&self.policy.readers).chain(&self.policy.writers)
    }

    /// Whether an organisation may have its blocks without having been asked to order them.
    pub fn is_open_to(&self, org: &OrgId) -> bool {
        self.visibility() == Visibility::Network || self.parties().any(|party| party == org)
    }

    /// Whether an organisation may read or write it at a time. The owner may always.
    pub fn allows(&self, org: &OrgId, operation: PartnerOperation, now_ms: u64) -> bool {
        let allowed = match operation {
            PartnerOperation::Read => &self.policy.readers,
            PartnerOperation::Write => &self.policy.writers,
        };
        let goes_on = || self.ends.is_empty() || self.end(org, operation).is_none_or(|end_ms| now_ms < end_ms);
        *org == self.owner || allowed.contains(org) && goes_on()
    }

    /// When an organisation's access ends, in milliseconds since 1970; none if it does not, or if it has none.
    pub fn end(&self, org: &OrgId, operation: PartnerOperation) -> Option<u64> {
        self.ends.get(&(org.clone(), operation)).copied()
    }

    /// Whether some access ends at a set time.
    pub fn has_timed_access(&self) -> bool {
        !self.ends.is_empty()
    }

    /// Whether partners pull only what their consumers ask for: `waybill.pull=lazy`.
    pub fn is_lazy(&self) -> bool {
        self.policy.settings.iter().any(|(name, value)| name == "waybill.pull" && value == "lazy")
    }

    /// The holds on partners that are in force.
    pub fn holds(&self) -> impl Iterator<Item = (&OrgId, &PartnerHold)> {
        self.partner_holds.iter().filter(|(_, hold)| hold.ended_ms.is_none())
    }

    /// The hold in force on a partner.
    pub fn hold_on(&self, partner: &OrgId) -> Option<&PartnerHold> {
        self.partner_holds.get(partner).filter(|hold| hold.ended_ms.is_none())
    }

    /// When the latest hold on a partner ended, in milliseconds since 1970, if it has ended and is still remembered.
    pub fn hold_ended_ms(&self, partner: &OrgId) -> Option<u64> {
        self.partner_holds.get(partner)?.ended_ms
    }

    /// Whether a hold pauses this operation of an organisation. What it [allows](Self::allows) is not changed by that.
    pub fn is_held(&self, org: &OrgId, operation: PartnerOperation) -> bool {
        self.hold_on(org).is_some_and(|hold| hold.scope.pauses(operation))
    }

    /// The configuration that a partition which follows these rules is to get from the owner; none if it has it.
    pub fn next_config(&self, in_force: &Config, rules: Rules, now_ms: u64) -> Option<Config> {
        // Most topics never get another policy, and this is asked often.
        let unchanged = Arc::ptr_eq(&self.policy, &self.created_with);
        if unchanged
            && self.ends.is_empty()
            && self.partner_holds.is_empty()
            && in_force.version == 1
            && !self.policy.settings.iter().any(|(name, _)| {
                name.starts_with("retention.") || name == "cleanup.policy" || name.starts_with("waybill.")
            })
            && self.beginnings.iter().all(|beginning| beginning.policy.is_none())
        {
            return None;
        }
        let still = |orgs: &[OrgId], operation| -> Vec<OrgId> {
            orgs.iter().filter(|org| self.allows(org, operation, now_ms)).cloned().collect()
        };
        // The contract has checked the settings before it accepted them.
        let settings = Settings::parse(&self.policy.settings).unwrap_or_default();
        let readers = still(&self.policy.readers, PartnerOperation::Read);
        let writers = still(&self.policy.writers, PartnerOperation::Write);
        let held = self
            .holds()
            .filter(|(org, _)| rules.know_partner_holds() && (readers.contains(org) || writers.contains(org)));
        let next = Config {
            held_partners: held.map(|(org, hold)| (org.clone(), hold.scope)).collect(),
            readers,
            writers,
            batch_bytes_limit: settings.batch_bytes_limit,
            log_append_time: settings.log_append_time,
            retention: settings.retention_for_replicas().filter(|_| rules.logs_can_be_cut()),
            compacted: settings.compacted && rules.batches_can_be_rewritten(),
            conditions: conditions(&self.policy.settings, rules),
            ..in_force.clone()
        };
        (next != *in_force).then(|| Config { version: in_force.version + 1, ..next })
    }

    /// The topic that a leaf of the system ledger has created or given further partitions, by a node of `owner`.
    pub fn from_leaf(owner: &OrgId, leaf: &Leaf) -> Option<Topic> {
        match (&leaf.transaction, leaf.outcome) {
            (Transaction::System(SystemChange::CreateTopic(create)), Outcome::Recorded) => {
                Some(Topic::new(owner.clone(), create, leaf.time_ms, leaf.height))
            }
            (Transaction::System(SystemChange::AddPartitions(add)), Outcome::Recorded) => {
                Some(Topic::new(owner.clone(), &add.topic, add.created_ms, add.created_height))
            }
            _ => None,
        }
    }

    /// What a partition's ledger has begun with. `founders` are those of the network itself.
    pub fn founders<'a>(&'a self, partition: u32, founders: &'a Founders) -> &'a Founders {
        self.beginnings_of(partition).next().map_or(founders, |beginning| &beginning.with)
    }

    /// The policy with which a partition's ledger has begun.
    pub(super) fn first_policy(&self, partition: u32) -> &Policy {
        let changed = self.beginnings_of(partition).find_map(|beginning| beginning.policy.as_ref());
        changed.unwrap_or(&self.created_with)
    }

    /// Those up to a partition, the last one first.
    fn beginnings_of(&self, partition: u32) -> impl Iterator<Item = &Beginning> {
        self.beginnings.iter().rev().filter(move |beginning| beginning.partition <= partition)
    }

    /// The first replicas of a partition.
    pub fn first_membership(&self, partition: u32, founders: &Founders) -> Option<Membership> {
        let placement = self.partitions.get(partition as usize)?;
        let nodes = &self.founders(partition, founders).nodes;
        let member = |id: &NodeId| nodes.iter().find(|member| member.node == *id).cloned();
        Some(Membership { epoch: 1, members: placement.iter().map(member).collect::<Option<_>>()? })
    }

    /// The cluster that orders a partition.
    pub fn cluster(&self, network: NetworkId, partition: u32, founders: &Founders) -> ClusterId {
        let body = self.first_body(partition, founders).to_bytes();
        ClusterId::new(network, LedgerId::new(self.id, partition), Body::digest(&body))
    }

    /// The first body of a partition's ledger, derived from the topic and what the network has begun with alone, so that all
    /// replicas start the same cluster.
    pub fn first_body(&self, partition: u32, founders: &Founders) -> Body {
        let policy = self.first_policy(partition);
        let settings = Settings::parse(&policy.settings).unwrap_or_default();
        let Founders { nodes, rules } = self.founders(partition, founders).clone();
        Body {
            proposed_time_ms: self.created_ms,
            checkpoint: true,
            config: Some(Config {
                version: 1,
                ledger: LedgerId::new(self.id, partition),
                topic: self.name.clone(),
                owner: self.owner.clone(),
                readers: policy.readers.clone(),
                writers: policy.writers.clone(),
                origins: nodes,
                rules,
                batch_bytes_limit: settings.batch_bytes_limit,
                log_append_time: settings.log_append_time,
                retention: None,
                compacted: false,
                conditions: conditions(&policy.settings, rules),
                held_partners: Default::default(),
                founding: None,
            }),
            envelopes: Vec::new(),
        }
    }

    /// What has to be ordered so that it has these partitions, too. `beginnings` are those of
    /// [`SystemState`](super::SystemState::beginnings).
    pub fn with_added_partitions(
        &self,
        placements: impl IntoIterator<Item = Vec<NodeId>>,
        beginnings: Vec<Beginning>,
    ) -> AddPartitions {
        let Policy { readers, writers, settings } = (*self.created_with).clone();
        AddPartitions {
            topic: CreateTopic {
                name: self.name.clone(),
                id: self.id,
                partitions: self.partitions.iter().cloned().chain(placements).collect(),
                readers,
                writers,
                settings,
                beginnings,
            },
            created_ms: self.created_ms,
            created_height: self.created_height,
        }
    }
}

/// What it was created with, and its partitions. The policy in force is derived where all of the system's state is.
impl Codec for Topic {
    fn encode(&self, out: &mut Vec<u8>) {
        let Policy { readers, writers, settings } = &*self.created_with;
        self.id.encode(out);
        self.name.encode(out);
        self.owner.encode(out);
        readers.encode(out);
        writers.encode(out);
        self.partitions.encode(out);
        settings.encode(out);
        self.created_ms.encode(out);
        self.created_height.encode(out);
        self.beginnings.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let (id, name) = Codec::decode(input)?;
        let owner = OrgId::decode(input)?;
        let (readers, writers) = Codec::decode(input)?;
        let (partitions, settings) = Codec::decode(input)?;
        let (created_ms, created_height) = Codec::decode(input)?;
        let beginnings = Codec::decode(input)?;
        let create = CreateTopic { name, id, partitions, readers, writers, settings, beginnings };
        Ok(Topic::new(owner, &create, created_ms, created_height))
    }
}
