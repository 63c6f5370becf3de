//! Describes a topic, and derives its partitions' first blocks and configurations.
//!
//! A topic consists of its creation data, which never changes, and its policy, which its owner can change.

use super::{PartnerHold, Settings, Visibility, conditions, has_files};
use crate::full_name::FullName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::access::PartnerOperation;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::entry::{AddPartitions, Beginning, Config, CreateTopic, Founders, Policy, SystemChange};
use waybill_types::{
    Body, ClusterId, Height, Leaf, LedgerEntry, LedgerId, Membership, NetworkId, NodeId, OrgId, Outcome, Rules, TopicId,
};

/// A topic as the system ledger knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic's id. A topic that is created again under the same name gets a different id.
    pub id: TopicId,
    /// The name that the owner gave the topic, without the owner in front.
    pub name: String,
    /// The organisation that owns it.
    pub owner: OrgId,
    /// For each partition, the nodes that run its first replicas, in the order of their indices.
    pub partitions: Vec<Vec<NodeId>>,
    /// When it was created: the system block's time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The height of the system block that created or published the topic. It is 0 while the topic is
    /// [private](Self::is_at_home).
    pub created_height: Height,
    /// See [`CreateTopic::beginnings`].
    pub beginnings: Vec<Beginning>,
    /// The policy that it was created with. This never changes: it is in the partitions' first blocks, from which their
    /// cluster ids derive.
    pub created_with: Arc<Policy>,
    /// The policy in force. Derived from the owner's grants and changes, and from its partners' responses.
    pub policy: Arc<Policy>,
    /// The grants that the policy lacks because their receivers have not accepted them, or have declined.
    pub unaccepted: Arc<BTreeSet<(OrgId, PartnerOperation)>>,
    /// The expiry times of access granted for a limited time, in milliseconds since 1970.
    pub(super) ends: Arc<BTreeMap<(OrgId, PartnerOperation), u64>>,
    /// The latest hold on each partner, ended ones included.
    pub(super) partner_holds: Arc<BTreeMap<OrgId, PartnerHold>>,
}

impl Topic {
    /// Creates a topic with its initial policy.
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
            unaccepted: Arc::default(),
            ends: Arc::default(),
            partner_holds: Arc::default(),
        }
    }

    /// Returns the name that identifies the topic across the network, such as `acme.orders`.
    pub fn full_name(&self) -> FullName {
        FullName::new(&self.owner, &self.name)
    }

    /// The ledgers of its partitions, in order.
    pub fn ledgers(&self) -> impl Iterator<Item = LedgerId> + '_ {
        (0..self.partitions.len()).map(|partition| LedgerId::new(self.id, partition as u32))
    }

    /// Which nodes get its blocks. Fixed at creation.
    pub fn visibility(&self) -> Visibility {
        // The state machine has checked the settings before it accepted the topic.
        Settings::parse(&self.created_with.settings).unwrap_or_default().visibility
    }

    /// Whether the topic carries files. This is fixed at creation.
    pub fn has_files(&self) -> bool {
        has_files(&self.created_with.settings)
    }

    /// Whether the topic is private, so that only its owner knows of it.
    pub fn is_at_home(&self) -> bool {
        self.created_height == 0
    }

    /// Whether it has readers or writers besides its owner.
    pub fn is_shared(&self) -> bool {
        !self.policy.readers.is_empty() || !self.policy.writers.is_empty()
    }

    /// Lists the topic's owner, followed by its readers and writers. An organisation may appear more than once.
    pub fn parties(&self) -> impl Iterator<Item = &OrgId> {
        [&self.owner].into_iter().chain(&self.policy.readers).chain(&self.policy.writers)
    }

    /// Whether an organisation may get its blocks without running one of its replicas.
    pub fn is_open_to(&self, org: &OrgId) -> bool {
        self.visibility() == Visibility::Network || self.parties().any(|party| party == org)
    }

    /// Whether an organisation may read or write it at the given time. The owner always may.
    pub fn allows(&self, org: &OrgId, operation: PartnerOperation, now_ms: u64) -> bool {
        let allowed = match operation {
            PartnerOperation::Read => &self.policy.readers,
            PartnerOperation::Write => &self.policy.writers,
        };
        let goes_on = || self.ends.is_empty() || self.end(org, operation).is_none_or(|end_ms| now_ms < end_ms);
        *org == self.owner || allowed.contains(org) && goes_on()
    }

    /// Whether the owner grants an operation at the given time, whether or not the organisation accepts that.
    pub fn grants(&self, org: &OrgId, operation: PartnerOperation, now_ms: u64) -> bool {
        self.allows(org, operation, now_ms)
            || self.unaccepted.contains(&(org.clone(), operation))
                && self.end(org, operation).is_none_or(|end_ms| now_ms < end_ms)
    }

    /// Whether the owner [grants](Self::grants) an organisation reading or writing at the given time.
    pub fn grants_anything(&self, org: &OrgId, now_ms: u64) -> bool {
        self.grants(org, PartnerOperation::Read, now_ms) || self.grants(org, PartnerOperation::Write, now_ms)
    }

    /// Lists the topic's readers and writers, and the organisations that would be readers or writers if they accepted.
    /// An organisation may appear twice.
    pub fn grantees(&self) -> impl Iterator<Item = &OrgId> {
        self.parties().skip(1).chain(self.unaccepted.iter().map(|(org, _)| org))
    }

    /// When an organisation's access expires, in milliseconds since 1970. `None` if it has unlimited access or none at
    /// all.
    pub fn end(&self, org: &OrgId, operation: PartnerOperation) -> Option<u64> {
        self.ends.get(&(org.clone(), operation)).copied()
    }

    /// Whether any access has an expiry time.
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

    /// Whether a hold pauses this operation of an organisation. A hold does not change what the topic
    /// [allows](Self::allows).
    pub fn is_held(&self, org: &OrgId, operation: PartnerOperation) -> bool {
        self.hold_on(org).is_some_and(|hold| hold.scope.pauses(operation))
    }

    /// Returns this topic with each partner's access limited to what the partner also has in `later`.
    pub(super) fn restricted_by(&self, later: &Topic) -> Topic {
        let both = |now: &[OrgId], later: &[OrgId]| now.iter().filter(|org| later.contains(org)).cloned().collect();
        let policy = Policy {
            readers: both(&self.policy.readers, &later.policy.readers),
            writers: both(&self.policy.writers, &later.policy.writers),
            settings: self.policy.settings.clone(),
        };
        let mut ends = (*self.ends).clone();
        for (access, end_ms) in later.ends.iter() {
            ends.entry(access.clone()).and_modify(|known| *known = (*known).min(*end_ms)).or_insert(*end_ms);
        }
        let mut holds = (*self.partner_holds).clone();
        for (partner, hold) in later.holds() {
            let scope = self.hold_on(partner).map_or(hold.scope, |held| held.scope.with(hold.scope));
            holds.insert(partner.clone(), PartnerHold { scope, ..hold.clone() });
        }
        let policy = if policy == *self.policy { self.policy.clone() } else { Arc::new(policy) };
        // A queued acceptance is not in force yet.
        let still_granted = self.unaccepted.iter().filter(|(org, operation)| later.grants(org, *operation, 0));
        let unaccepted = Arc::new(still_granted.chain(&*later.unaccepted).cloned().collect());
        Topic { policy, unaccepted, ends: Arc::new(ends), partner_holds: Arc::new(holds), ..self.clone() }
    }

    /// The configuration that the owner should submit to a partition under these rules, or `None` if the partition is
    /// up to date.
    pub fn next_config(&self, in_force: &Config, rules: Rules, now_ms: u64) -> Option<Config> {
        // Fast path: this is called often, and most topics never change their policy.
        let unchanged = Arc::ptr_eq(&self.policy, &self.created_with);
        if unchanged
            && self.ends.is_empty()
            && self.partner_holds.is_empty()
            && in_force.version == 1
            && !self.policy.settings.iter().any(|(name, _)| {
                ["retention.", "cleanup.policy", "message.timestamp.after.", "waybill."]
                    .iter()
                    .any(|it| name.starts_with(it))
            })
            && self.beginnings.iter().all(|beginning| beginning.policy.is_none())
        {
            return None;
        }
        let still = |orgs: &[OrgId], operation| -> Vec<OrgId> {
            orgs.iter().filter(|org| self.allows(org, operation, now_ms)).cloned().collect()
        };
        // The state machine has checked the settings before it accepted them.
        let mut settings = Settings::parse(&self.policy.settings).unwrap_or_default();
        settings.timestamp_after_ms_max.take_if(|_| !rules.timestamps_can_be_loosened());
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
            timestamp_after_ms_max: settings.timestamp_after_ms_max,
            // Replicas do not enforce retention on a topic of files, because only the owner knows where the log can
            // start without splitting a file.
            retention: settings.retention_for_replicas().filter(|_| rules.logs_can_be_cut() && !in_force.has_files),
            compacted: settings.compacted && rules.batches_can_be_rewritten() && !in_force.has_files,
            conditions: conditions(&self.policy.settings, rules),
            ..in_force.clone()
        };
        (next != *in_force).then(|| Config { version: in_force.version + 1, ..next })
    }

    /// The topic that a system ledger leaf created, published, repeated or added partitions to. `owner` is the
    /// organisation of the leaf's origin.
    pub fn from_leaf(owner: &OrgId, leaf: &Leaf) -> Option<Topic> {
        match (&leaf.entry, leaf.outcome) {
            (LedgerEntry::System(SystemChange::CreateTopic(create)), Outcome::Recorded) => {
                Some(Topic::new(owner.clone(), create, leaf.time_ms, leaf.height))
            }
            (LedgerEntry::System(SystemChange::AddPartitions(add)), Outcome::Recorded) => {
                Some(Topic::new(owner.clone(), &add.topic, add.created_ms, add.created_height))
            }
            (LedgerEntry::System(SystemChange::PublishTopic(publish)), Outcome::Recorded) => {
                Some(Topic::new(owner.clone(), &publish.topic, publish.created_ms, leaf.height))
            }
            (LedgerEntry::System(SystemChange::RepeatTopic(repeat)), Outcome::Recorded) => {
                Some(Topic::new(owner.clone(), &repeat.topic, repeat.created_ms, leaf.height))
            }
            _ => None,
        }
    }

    /// The nodes and rules that a partition started with. `founders` are the network's own, which apply by default.
    pub fn founders<'a>(&'a self, partition: u32, founders: &'a Founders) -> &'a Founders {
        self.beginnings_of(partition).next().map_or(founders, |beginning| &beginning.with)
    }

    /// The policy that a partition started with.
    pub(super) fn first_policy(&self, partition: u32) -> &Policy {
        let changed = self.beginnings_of(partition).find_map(|beginning| beginning.policy.as_ref());
        changed.unwrap_or(&self.created_with)
    }

    /// The beginnings at or before a partition, newest first.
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

    /// The cluster that sequences a partition.
    pub fn cluster(&self, network: NetworkId, partition: u32, founders: &Founders) -> ClusterId {
        let body = self.first_body(partition, founders).to_bytes();
        ClusterId::new(network, LedgerId::new(self.id, partition), Body::digest(&body))
    }

    /// The first body of a partition's ledger. It depends only on the topic and the network's founders, so all replicas
    /// start the same cluster.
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
                has_files: self.has_files() && rules.know_files(),
                conditions: conditions(&policy.settings, rules),
                held_partners: Default::default(),
                timestamp_after_ms_max: None,
                founding: None,
            }),
            envelopes: Vec::new(),
        }
    }

    /// The entry that adds these partitions to the topic. `beginnings` comes from
    /// [`SystemState::beginnings`](super::SystemState::beginnings).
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

/// Encodes the creation data and the partitions. The current policy is recomputed from the system state.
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
