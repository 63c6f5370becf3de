//! This is the state machine of the system ledger.
//!
//! It tracks the organisations and nodes ([`Roster`]), the topics and their owners, and which nodes sequence each
//! partition.
//!
//! The same code maintains this state in two places: in each replica of the system ledger, which executes blocks
//! ([`Partition`](crate::partition::Partition)), and in every node's global ledger, which
//! [replays](SystemState::replay) certified blocks.

use super::acceptance::Responses;
use super::access::{Access, Offer, Request};
use super::cards::Cards;
use super::directory::Local;
use super::hiding::Hiding;
use super::member_limits::Account;
use super::modules::Modules;
use super::moves::Moves;
use super::ordering::Consents;
use super::partner_holds::PartnerHolds;
use super::rights::config_digest;
use super::sharded::Sharded;
use super::topic::Topic;
use super::topic_table::{LiveTopic, Topics};
use super::topics::check_topic_name;
use super::{Call, Settings, conditions};
use crate::epochs::wanted_rules;
use crate::placement::BFT_FACTOR_MIN;
use crate::roster::{ChangeError, Roster, organisations_max};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::access::{AccessRequest, AlterSettings, Grant, OfferTo, PartnerOperation, TopicPattern};
use waybill_types::codec::{Codec, DecodeError, Reader, decode_items};
use waybill_types::digest::Hasher;
use waybill_types::entry::{
    AddPartitions, Beginning, Config, CreateTopic, Founders, MovePartitions, Policy, SystemChange,
};
use waybill_types::membership::Member;
use waybill_types::network::Founding;
use waybill_types::sealing::SealingKey;
use waybill_types::{
    Body, ClusterId, Digest, Height, Leaf, LedgerEntry, LedgerId, Membership, NetworkId, NodeId, OrgId, Outcome,
    Rejection, Rules, TopicId,
};

/// How many partitions one topic can have.
pub const PARTITIONS_PER_TOPIC_MAX: usize = 10_000;
/// How many partitions all topics of one organisation can have together.
pub const PARTITIONS_PER_ORGANISATION_MAX: usize = 50_000;
/// The maximum encoded size of all topics of one organisation. Every node keeps them in memory.
pub const TOPIC_BYTES_PER_ORGANISATION_MAX: usize = 32 << 20;
/// How many topics one organisation can have deleted. Their ids are kept, because a reused id would name the same
/// ledger.
pub const DELETED_TOPICS_PER_ORGANISATION_MAX: usize = 100_000;
/// How many replicas a partition can have.
pub const REPLICAS_MAX: usize = 10;
/// How many settings a topic can be given.
pub const SETTINGS_MAX: usize = 100;
/// The longest name of a setting, in bytes, and before rules 0.3 the longest value.
pub const SETTING_BYTES_MAX: usize = 4096;

/// The longest value of a setting, in bytes. A list of throttled replicas can be as long as Kafka's strings.
pub fn setting_bytes_max(rules: Rules) -> usize {
    if rules.know_all_settings() { i16::MAX as usize } else { SETTING_BYTES_MAX }
}

/// A flag in the encoded number of topics, which says that sealing keys follow that number. Without any, the state is
/// encoded as under rules 0.1.
const SEALING_KEYS_FOLLOW: u32 = 0x8000_0000;
/// A flag in the encoded number of topics, which says that the members' accounts follow that number.
const ACCOUNTS_FOLLOW: u32 = 0x4000_0000;
/// A flag in the encoded number of topics, which says that the organisations' cards follow that number.
const CARDS_FOLLOW: u32 = 0x2000_0000;

/// What a block of the system ledger has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemEvent {
    /// A topic was created. Its replicas start its partitions.
    TopicCreated(Arc<Topic>),
    /// Partitions were added to a topic. Their replicas start them.
    PartitionsAdded(Arc<Topic>),
    /// A topic was deleted. Its replicas stop its partitions.
    TopicDeleted(Arc<Topic>),
    /// Partitions of a topic were assigned to other nodes. The current replicas vote for the new ones.
    PartitionsMoved(Arc<Topic>),
    /// An organisation joined, changed or left. The replicas of every ledger vote for the resulting changes.
    NetworkChanged,
    /// Grants, topic settings, holds on partners, offers or access requests changed.
    AccessChanged,
    /// An organisation has installed a contract.
    ContractInstalled,
}

impl SystemEvent {
    /// The topic that the event concerns, or `None` if it may concern several.
    pub fn topic(&self) -> Option<&Arc<Topic>> {
        match self {
            SystemEvent::TopicCreated(topic)
            | SystemEvent::PartitionsAdded(topic)
            | SystemEvent::TopicDeleted(topic)
            | SystemEvent::PartitionsMoved(topic) => Some(topic),
            SystemEvent::NetworkChanged | SystemEvent::AccessChanged | SystemEvent::ContractInstalled => None,
        }
    }
}

/// Organisations, nodes and topics. A clone shares everything with the original until one of them changes.
#[derive(Clone, Debug)]
pub struct SystemState {
    config: Arc<Config>,
    /// Derived from the configuration.
    config_digest: Digest,
    /// Derived from the configuration.
    founders: Arc<Founders>,
    /// The rules in force. Derived from the configuration and the ledger's epochs.
    rules: Rules,
    pub(super) roster: Arc<Roster>,
    /// The cached digest of the roster's changes, which take a megabyte in a network of a thousand members.
    roster_root: Option<Digest>,
    /// The key that each node has last published for sealed topics. Only nodes that are currently in the network have
    /// one.
    sealing_keys: Arc<BTreeMap<NodeId, SealingKey>>,
    pub(super) topics: Arc<Topics>,
    pub(super) moves: Arc<Moves>,
    pub(super) access: Arc<Access>,
    pub(super) modules: Arc<Modules>,
    pub(super) consents: Arc<Consents>,
    pub(super) responses: Arc<Responses>,
    /// Each organisation's last numbered change, and the height of its block.
    numbers: Arc<BTreeMap<OrgId, (u64, Height)>>,
    history: Arc<History>,
    /// Set in a [directory](Self::with_home), and never in the state of a ledger.
    pub(super) local: Option<Arc<Local>>,
    /// What each member uses and is allowed.
    pub(super) accounts: Arc<BTreeMap<OrgId, Account>>,
    pub(super) cards: Arc<Cards>,
    /// The cached digest of `cards`.
    cards_root: Option<Digest>,
    pub(super) hiding: Arc<Hiding>,
    /// The topics whose policy or placement the last change has set. Neither encoded nor compared.
    pub(super) renewed: Vec<TopicId>,
    /// The cached digest of the state. Cleared by any change.
    pub(super) root: Option<Digest>,
}

/// Facts that are known only from [replaying](SystemState::replay) the ledger. They are neither encoded nor in the
/// state root.
#[derive(Clone, Debug, Default)]
struct History {
    /// When each organisation first joined, in milliseconds since 1970.
    joined_ms: BTreeMap<OrgId, u64>,
    /// The last block that began an epoch, and the rules under which it was executed.
    reconfigured: Option<(Height, Rules)>,
    /// The topics when the last epoch before rules 0.4 ended.
    topics_at_upgrade: Option<Arc<Topics>>,
}

impl SystemState {
    /// The state after the first block's configuration.
    pub fn new(config: Arc<Config>) -> Self {
        let roster = Roster::new(&founding_of(&config));
        SystemState {
            config_digest: config_digest(&config),
            founders: Arc::new(Founders { nodes: config.origins.clone(), rules: config.rules }),
            rules: config.rules,
            roster: Arc::new(roster),
            roster_root: None,
            sealing_keys: Arc::default(),
            config,
            topics: Arc::default(),
            modules: Arc::default(),
            moves: Arc::default(),
            access: Arc::default(),
            consents: Arc::default(),
            responses: Arc::default(),
            history: Arc::default(),
            numbers: Arc::default(),
            local: None,
            accounts: Arc::default(),
            cards: Arc::default(),
            cards_root: None,
            hiding: Arc::default(),
            renewed: Vec::new(),
            root: None,
        }
    }

    /// Returns the state after the first block's configuration as a hidden member sees it. Such a member replays only
    /// the leaves that concern it.
    pub(crate) fn seen_by(config: Arc<Config>, member: OrgId) -> Self {
        let state = SystemState::new(config);
        SystemState { roster: Arc::new(Roster::clone(&state.roster).seen_by(member)), ..state }
    }

    /// Lists the topics whose policy or placement the last change has set, even if the new value equals the old one.
    pub(crate) fn renewed_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.renewed.iter().filter_map(|id| self.topic(*id))
    }

    /// The system ledger's own configuration.
    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// The network's organisations and nodes.
    pub fn roster(&self) -> &Arc<Roster> {
        &self.roster
    }

    /// The nodes and rules that the network started with.
    pub fn founders(&self) -> &Founders {
        &self.founders
    }

    /// The rules that the system ledger follows. The ledgers of topics adopt them, too.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// The rules of the block that is being executed or replayed.
    pub(super) fn rules_of(&self, call: &Call) -> Rules {
        self.history.reconfigured.filter(|(height, _)| *height == call.height).map_or(self.rules, |(_, rules)| rules)
    }

    /// When an organisation first joined, in milliseconds since 1970. Returns `None` for a founder, and always if this
    /// state was not built by replay.
    pub fn joined_ms(&self, org: &OrgId) -> Option<u64> {
        self.history.joined_ms.get(org).copied()
    }

    /// Returns a topic as it was when rules 0.4 came into force. If this state has not replayed that switch, returns
    /// the topic as it is now.
    pub fn topic_at_upgrade(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.history.topics_at_upgrade.as_ref().unwrap_or(&self.topics).by_id.get(&id).map(|living| &living.topic)
    }

    /// Switches to these rules from the next block on.
    pub(super) fn follow(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// A node that is in the network.
    pub fn node(&self, node: NodeId) -> Option<&Member> {
        self.roster.member(node)
    }

    /// The key that a node has last published for sealed topics.
    pub fn sealing_key(&self, node: NodeId) -> Option<SealingKey> {
        self.sealing_keys.get(&node).copied()
    }

    /// The organisation of a current or former node.
    pub fn org_of(&self, node: NodeId) -> Option<&OrgId> {
        self.roster.owner(node)
    }

    /// Returns the `beginnings` for a topic that is created now, or is given further partitions, with these placements.
    /// Besides the placed nodes, a new beginning names only the nodes of the owner and the core. The replicas admit
    /// other members later, once those are parties.
    pub fn beginnings(&self, owner: &OrgId, topic: Option<&Topic>, placements: &[Vec<NodeId>]) -> Vec<Beginning> {
        let next = topic.map_or(0, |topic| topic.partitions.len() as u32);
        let before = topic.map_or(self.founders(), |topic| topic.founders(next, self.founders()));
        let mut beginnings = topic.map(|topic| topic.beginnings.clone()).unwrap_or_default();
        let changed = topic.filter(|topic| *topic.policy != *topic.first_policy(next));
        let policy = changed.map(|topic| (*topic.policy).clone());
        let placed: BTreeSet<&NodeId> = placements.iter().flatten().collect();
        let begins = |it: &&Member| it.org == *owner || placed.contains(&it.node) || self.roster.is_core(&it.org);
        let with =
            Founders { nodes: self.roster.members().iter().filter(begins).cloned().collect(), rules: self.rules };
        if with != *before || policy.is_some() {
            beginnings.push(Beginning { partition: next, with, policy });
        }
        beginnings
    }

    /// All topics, in the order of their ids.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.by_id.iter().map(|(_, living)| &living.topic)
    }

    /// An organisation's topics, in no particular order.
    pub fn topics_owned_by<'a>(&'a self, owner: &OrgId) -> impl Iterator<Item = &'a Arc<Topic>> + use<'a> {
        self.topics.owned_by(owner, "", |_| true)
    }

    /// Lists an organisation's topics whose names contain a dot, in no particular order. The index is used, so no other
    /// topic is loaded.
    pub fn dotted_topics_of<'a>(&'a self, owner: &OrgId) -> impl Iterator<Item = &'a Arc<Topic>> + use<'a> {
        self.topics.owned_by(owner, "", |flags| flags.has_dot)
    }

    /// The topics that are granted to a partner that has not accepted them.
    pub(super) fn unaccepted_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.unaccepted.iter().filter_map(|id| self.topic(*id))
    }

    /// How many partitions each organisation's topics have.
    pub fn partition_counts(&self) -> impl Iterator<Item = (&OrgId, usize)> {
        self.topics.all_totals().map(|(owner, totals)| (owner, totals.partitions))
    }

    /// The topic with this id.
    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.by_id.get(&id).map(|living| &living.topic)
    }

    /// The owner of a topic, even of a deleted one.
    pub fn owner_of(&self, id: TopicId) -> Option<&OrgId> {
        self.topic(id).map(|topic| &topic.owner).or_else(|| self.topics.deleted.get(&id))
    }

    /// Returns the topics that were deleted since the state `earlier`, or all deleted topics if that is `None`.
    pub fn deleted_since(&self, earlier: Option<&SystemState>) -> Vec<TopicId> {
        let none = Sharded::default();
        let on_ledger = self.topics.deleted.added_since(earlier.map_or(&none, |it| &it.topics.deleted));
        let before = earlier.and_then(Self::home).map_or(&none, |home| &home.topics.deleted);
        let at_home = self.home().into_iter().flat_map(|home| home.topics.deleted.added_since(before));
        on_ledger.chain(at_home.filter(|id| !self.topics.deleted.contains_key(*id))).copied().collect()
    }

    /// Whether a topic with this id has been deleted.
    pub fn is_deleted(&self, id: TopicId) -> bool {
        self.topics.deleted.contains_key(&id) || self.home().is_some_and(|home| home.topics.deleted.contains_key(&id))
    }

    /// The number of an organisation's last numbered change, and the height of its block. Zeros before the first.
    pub fn last_numbered(&self, org: &OrgId) -> (u64, Height) {
        self.numbers.get(org).copied().unwrap_or_default()
    }

    /// The topic of this name; the oldest, if several organisations have one.
    pub fn topic_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics_named(name).min_by_key(|topic| (topic.created_height, topic.id))
    }

    /// The topics of this name: each organisation may own one.
    pub fn topics_named(&self, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.colliding(name).filter(move |topic| topic.name == name)
    }

    /// Returns an organisation's topic of this name. If the organisation has created a private topic and a topic on the
    /// system ledger with one name at the same time, the private topic hides the other.
    pub fn topic_of(&self, owner: &OrgId, name: &str) -> Option<&Arc<Topic>> {
        self.topics
            .colliding_of(owner, name)
            .filter(|topic| topic.name == name)
            .min_by_key(|topic| topic.created_height)
    }

    /// An organisation's topic whose name collides with this one in Kafka's metrics, which turn `.` into `_`.
    pub fn colliding_topic(&self, owner: &OrgId, name: &str) -> Option<&Arc<Topic>> {
        self.topics.colliding_of(owner, name).next()
    }

    /// The height of the system block since which an organisation has had access to another's topic, if it has access.
    pub fn shared_since(&self, topic: &Topic, org: &OrgId) -> Option<Height> {
        self.access.since(topic, org)
    }

    /// The grants that apply to an owner's topic of this name, whether or not that exists.
    pub fn grants_about<'a>(&'a self, owner: &OrgId, name: &'a str) -> impl Iterator<Item = &'a Grant> {
        self.access.grants_about(owner, name).map(|(grant, _)| grant)
    }

    /// Whether the owner has granted an operation to this organisation by name, and not only through `Org:*`.
    pub fn is_granted_by_name(&self, topic: &Topic, org: &OrgId, operation: PartnerOperation) -> bool {
        let names_it =
            |grant: &Grant| grant.allow && grant.operation == operation && grant.partner.as_ref() == Some(org);
        self.access.first_partners(topic).any(|first| first == (org, operation))
            || self.grants_about(&topic.owner, &topic.name).any(names_it)
    }

    /// An owner's grants, including implicit ones for the partners that each topic was created with.
    pub fn grants_of(&self, owner: &OrgId) -> BTreeSet<Grant> {
        let grants = self.access.grants(owner).map(|(grant, _)| grant.clone());
        let first = self.topics.owned_by(owner, "", |flags| flags.has_first_partners).flat_map(|topic| {
            self.access.first_partners(topic).map(|(partner, operation)| Grant {
                topics: TopicPattern::Literal(topic.name.clone()),
                partner: Some(partner.clone()),
                operation,
                allow: true,
                until_ms: None,
            })
        });
        grants.chain(first).collect()
    }

    /// All offers.
    pub fn offers(&self) -> impl Iterator<Item = Offer<'_>> {
        self.access.offers()
    }

    /// The offers that an organisation has made, or can take up.
    pub fn offers_for<'a>(&'a self, org: &'a OrgId) -> impl Iterator<Item = Offer<'a>> {
        self.offers().filter(move |offer| offer.owner == org || offer.to.map_or(!self.is_hidden(org), |to| to == org))
    }

    /// All access requests that have not been approved, with their requesters.
    pub fn access_requests(&self) -> impl Iterator<Item = (&OrgId, &AccessRequest, &Request)> {
        self.access.requests()
    }

    /// The installed contracts.
    pub fn modules(&self) -> &Modules {
        &self.modules
    }

    /// The placement that a partition's owner has requested, if it has ever moved the partition.
    pub fn wanted(&self, ledger: LedgerId) -> Option<&[NodeId]> {
        self.moves.wanted(ledger)
    }

    /// Every partition that its owner has ever moved, with the requested placement.
    pub fn moves(&self) -> impl Iterator<Item = (LedgerId, &[NodeId])> {
        self.moves.iter()
    }

    /// The first replicas of a partition.
    pub fn membership(&self, ledger: LedgerId) -> Option<Membership> {
        self.topic(ledger.topic)?.first_membership(ledger.partition, self.founders())
    }

    /// The first body of a partition's ledger. Every node computes the same one.
    pub fn first_body(&self, ledger: LedgerId) -> Option<Body> {
        let topic = self.topic(ledger.topic).filter(|topic| (ledger.partition as usize) < topic.partitions.len())?;
        Some(topic.first_body(ledger.partition, self.founders()))
    }

    /// The cluster that sequences a partition.
    pub fn cluster(&self, network: NetworkId, ledger: LedgerId) -> Option<ClusterId> {
        let topic = self.topic(ledger.topic).filter(|topic| (ledger.partition as usize) < topic.partitions.len())?;
        Some(topic.cluster(network, ledger.partition, self.founders()))
    }

    /// Checks an entry without changing the state.
    pub fn check(&self, call: &Call, entry: &LedgerEntry) -> Result<(), Rejection> {
        let Some(Member { org, .. }) = self.node(call.origin) else { return Err(Rejection::NotAuthorised) };
        let LedgerEntry::System(change) = entry else { return Err(Rejection::Invalid) };
        self.check_change(org, call, change)
    }

    /// Checks a change that an organisation makes.
    pub fn check_change(&self, org: &OrgId, call: &Call, change: &SystemChange) -> Result<(), Rejection> {
        self.check_names_are_known(org, change)?;
        self.check_content(org, call, change)?;
        self.meeting_by(org, change).map_or(Ok(()), |_| Err(Rejection::BringsMembersTogether))
    }

    fn check_content(&self, org: &OrgId, call: &Call, change: &SystemChange) -> Result<(), Rejection> {
        match change {
            SystemChange::CreateTopic(create) => self.check_create(org, create),
            SystemChange::DeleteTopic(id) => self.check_delete(org, *id),
            SystemChange::AddPartitions(add) => self.check_add(org, add, call.time_ms),
            SystemChange::MovePartitions(moves) => self.check_move(org, moves, call.time_ms),
            SystemChange::ChangeNetwork(change) => {
                self.roster.check_under(self.rules, change).map_err(|error| match error {
                    ChangeError::Stale { .. } => Rejection::StaleVersion,
                    ChangeError::NotApproved { .. } => Rejection::NotAuthorised,
                    ChangeError::Invalid(_) => Rejection::Invalid,
                })
            }
            // Under older rules, replicas accept none of the following.
            _ if !self.rules.policies_can_change() => Err(Rejection::Invalid),
            SystemChange::AlterAccess(change) => {
                self.access.check_grants(org, change, self.rules, |partner| self.roster.part(partner).is_some())
            }
            SystemChange::PublishSealingKey(key) => {
                if self.sealing_key(call.origin) == Some(*key) {
                    Err(Rejection::AlreadyRecorded)
                } else {
                    Ok(())
                }
            }
            SystemChange::AlterSettings(change) => self.check_settings(org, change, call.time_ms),
            SystemChange::OfferTopics(offer) => self.access.check_offer(org, None, offer),
            SystemChange::AskAccess(ask) if ask.unoffered.is_some() => {
                if !self.may_ask_unoffered(org, &ask.request.owner) {
                    return Err(Rejection::NotAuthorised);
                }
                self.access.check_unoffered(org, ask, call.time_ms)
            }
            SystemChange::AskAccess(ask) => self.access.check_ask(org, ask, self.is_hidden(org)),
            SystemChange::DeclineAccess(decline) => self.access.check_decline(org, decline),
            SystemChange::InstallContract(install) => self.modules.check(org, install),
            SystemChange::HoldPartner(hold) => {
                self.access.partner_holds().check_hold(self.owned(org, hold.topic)?, hold)
            }
            SystemChange::EndPartnerHold(end) => {
                PartnerHolds::check_end(self.owned(org, end.topic)?, end, call.time_ms)
            }
            _ if !self.rules.know_owner_ordering() => Err(Rejection::Invalid),
            SystemChange::LimitMember(limit) => self.check_statement(org, &limit.member),
            SystemChange::MeasureMember(measured) => self.check_statement(org, &measured.member),
            SystemChange::PublishCard(signed) => self.check_card(org, signed),
            SystemChange::HideMembers(is_given) => self.check_vote_to_hide(org, *is_given),
            SystemChange::OfferTo(OfferTo { partner, offer }) => {
                if !self.rules.can_hide_members() || partner == org || !self.roster.has_known(partner) {
                    return Err(Rejection::Invalid);
                }
                self.access.check_offer(org, Some(partner), offer)
            }
            SystemChange::PublishTopic(publish) => self.check_publish(org, publish),
            SystemChange::RepeatTopic(_) if !self.rules.keep_decisions() => Err(Rejection::Invalid),
            SystemChange::RepeatTopic(repeat) => self.check_repeat(org, repeat),
            SystemChange::Consent(consent) => self.check_consent(org, *consent),
            SystemChange::Respond(respond) => self.check_response(org, respond),
            SystemChange::Numbered(numbered) if numbered.number <= self.last_numbered(org).0 => {
                Err(Rejection::StaleVersion)
            }
            SystemChange::Numbered(numbered) => self.check_content(org, call, &numbered.change),
        }
    }

    /// Applies the leaves of one certified block of the system ledger, in order. The first block's configuration
    /// creates the state, so a node starts with `None`.
    pub fn replay(state: &mut Option<SystemState>, leaves: &[Leaf]) -> Vec<SystemEvent> {
        let mut events = Vec::new();
        for leaf in leaves {
            if let Some(state) = state {
                state.renewed.clear();
                state.replay_charge(leaf);
            }
            match (state.as_mut(), &leaf.origin, &leaf.entry, leaf.outcome) {
                (None, None, LedgerEntry::Config(config), Outcome::Recorded) => {
                    *state = Some(SystemState::new(Arc::new(config.clone())));
                }
                (Some(state), Some((header, _)), LedgerEntry::System(change), Outcome::Recorded) => {
                    let call =
                        Call { origin: header.origin, height: leaf.height, time_ms: leaf.time_ms, next_offset: 0 };
                    if let SystemChange::ChangeNetwork(change) = change
                        && !state.roster.has_known(&change.part.org.id)
                    {
                        Arc::make_mut(&mut state.history).joined_ms.insert(change.part.org.id.clone(), leaf.time_ms);
                    }
                    events.extend(state.change(&call, change));
                }
                // New rules only start after this block, so a change that depends on them asks `rules_of`.
                (Some(state), Some(_), LedgerEntry::Reconfigure(next), Outcome::Reconfigured) => {
                    let history = Arc::make_mut(&mut state.history);
                    history.reconfigured = Some((leaf.height, state.rules));
                    if !state.rules.know_acceptance() {
                        history.topics_at_upgrade = Some(state.topics.clone());
                    }
                    state.follow(wanted_rules(&next.left).map_or(state.rules, |wanted| wanted.max(state.rules)));
                }
                _ => {}
            }
        }
        events
    }

    pub(super) fn execute(&mut self, call: &Call, entry: &LedgerEntry) -> (Outcome, Option<SystemEvent>) {
        if let Err(rejection) = self.check(call, entry) {
            return (Outcome::Rejected(rejection), None);
        }
        let event = match entry {
            LedgerEntry::System(change) => self.change(call, change),
            _ => None,
        };
        (Outcome::Recorded, event)
    }

    /// Executes a change of the network that is submitted by the successor node which has re-created this ledger. That
    /// node is not in the network until this change admits it.
    pub(super) fn admit_successor(
        &mut self,
        org: &OrgId,
        call: &Call,
        change: &SystemChange,
    ) -> (Outcome, Option<SystemEvent>) {
        match self.check_change(org, call, change) {
            Ok(()) => (Outcome::Recorded, self.change(call, change)),
            Err(rejection) => (Outcome::Rejected(rejection), None),
        }
    }

    /// The digest of the whole state: configuration, topics and deleted ids. Only changed parts are rehashed.
    pub(super) fn root(&mut self) -> Digest {
        if let Some(root) = self.root {
            return root;
        }
        let topics = Arc::make_mut(&mut self.topics);
        let mut root = Hasher::new(b"waybill-system-v1");
        root.update(&self.config_digest.0);
        let living = topics.by_id.root([b"waybill-topics-v1", b"waybill-topics-shard-v1"], |_, living, out| {
            living.digest.encode(out);
        });
        root.update(&living.0);
        let deleted = topics.deleted.root([b"waybill-deleted-v1", b"waybill-deleted-shard-v1"], |id, owner, out| {
            id.encode(out);
            owner.encode(out);
        });
        root.update(&deleted.0);
        if !self.sealing_keys.is_empty() {
            root.update(&Hasher::digest(b"waybill-sealing-keys-v1", &self.sealing_keys.to_bytes()).0);
        }
        if let Some(moves) = self.moves.root() {
            root.update(&moves.0);
        }
        if let Some(access) = self.access.root() {
            root.update(&access.0);
        }
        if let Some(modules) = self.modules.root() {
            root.update(&modules.0);
        }
        if let Some(third) = self.encode_third() {
            root.update(&Hasher::digest(b"waybill-ordering-v1", &third).0);
        }
        if let Some(responses) = self.responses.root() {
            root.update(&responses.0);
        }
        if self.roster.revision() > 0 {
            let roster_root = self.roster_root.get_or_insert_with(|| {
                let mut changes = Vec::new();
                self.roster.encode_changes(&mut changes);
                Hasher::digest(b"waybill-roster-v1", &changes)
            });
            root.update(&roster_root.0);
        }
        if !self.accounts.is_empty() {
            root.update(&Hasher::digest(b"waybill-accounts-v1", &self.accounts.to_bytes()).0);
        }
        if !self.cards.is_empty() {
            let cards_root =
                self.cards_root.get_or_insert_with(|| Hasher::digest(b"waybill-cards-v1", &self.cards.to_bytes()));
            root.update(&cards_root.0);
        }
        if let Some(hiding) = Hiding::root(&mut self.hiding) {
            root.update(&hiding.0);
        }
        *self.root.insert(root.finish())
    }

    /// The state that rules 0.3 add, or `None` while it is empty.
    fn encode_third(&self) -> Option<bytes::Bytes> {
        let is_empty = self.consents.is_empty() && self.numbers.is_empty();
        (!is_empty).then(|| (self.consents.clone(), self.numbers.clone()).to_bytes())
    }

    fn check_create(&self, org: &OrgId, create: &CreateTopic) -> Result<(), Rejection> {
        self.check_name_is_free(org, &create.name)?;
        if create.beginnings != self.beginnings(org, None, &create.partitions) {
            return Err(Rejection::StaleVersion);
        }
        let valid = self.is_valid_topic(org, create)
            && self.has_contract_of(org, &create.settings)
            && self
                .unasked(&self.as_granted(Topic::new(org.clone(), create, 0, 0)), create.partitions.iter().flatten())
                .is_none()
            && create.partitions.iter().all(|placement| self.check_placement(org, placement));
        if valid { Ok(()) } else { Err(Rejection::Invalid) }
    }

    pub(super) fn check_name_is_free(&self, org: &OrgId, name: &str) -> Result<(), Rejection> {
        let in_the_way = match self.rules.names_belong_to_organisations() {
            true => self.colliding_topic(org, name),
            false => self.topics.colliding(name).next(),
        };
        match in_the_way {
            Some(other) if other.name == name => Err(Rejection::TopicExists),
            Some(_) => Err(Rejection::Invalid),
            None => Ok(()),
        }
    }

    /// Whether a new topic has a fresh id, a valid name and policy, and fits its owner's limits.
    pub(super) fn is_valid_topic(&self, org: &OrgId, create: &CreateTopic) -> bool {
        let id_is_new = create.id != LedgerId::SYSTEM.topic
            && create.id.0 != [0; 16]
            && !self.topics.by_id.contains_key(&create.id)
            && !self.is_deleted(create.id);
        check_topic_name(&create.name).is_ok()
            && id_is_new
            && self.known_and_distinct(&create.readers)
            && self.known_and_distinct(&create.writers)
            && check_settings(&create.settings, self.rules)
            && (1..=PARTITIONS_PER_TOPIC_MAX).contains(&create.partitions.len())
            && self.topics.totals(org).partitions + create.partitions.len() <= PARTITIONS_PER_ORGANISATION_MAX
            && self.topics.totals(org).bytes + topic_bytes(org, create) <= TOPIC_BYTES_PER_ORGANISATION_MAX
    }

    /// Whether the organisation has installed the contract that these settings name, if they name one.
    pub fn has_contract_of(&self, org: &OrgId, settings: &[(String, String)]) -> bool {
        conditions(settings, self.rules).contract.is_none_or(|bound| self.modules.has(org, &bound.name, bound.module))
    }

    /// The topic, if this organisation owns it.
    fn owned(&self, org: &OrgId, id: TopicId) -> Result<&Arc<Topic>, Rejection> {
        let topic = self.topic(id).ok_or(Rejection::UnknownTopic)?;
        if topic.owner == *org { Ok(topic) } else { Err(Rejection::NotAuthorised) }
    }

    fn check_delete(&self, org: &OrgId, id: TopicId) -> Result<(), Rejection> {
        self.owned(org, id)?;
        if self.topics.totals(org).deleted < DELETED_TOPICS_PER_ORGANISATION_MAX {
            Ok(())
        } else {
            Err(Rejection::Invalid)
        }
    }

    /// Only the partitions may differ, and existing ones must stay, because their ledgers have started.
    fn check_add(&self, org: &OrgId, add: &AddPartitions, now_ms: u64) -> Result<(), Rejection> {
        let LiveTopic { topic, bytes, .. } = self.topics.by_id.get(&add.topic.id).ok_or(Rejection::UnknownTopic)?;
        if topic.owner != *org {
            return Err(Rejection::NotAuthorised);
        }
        let enlarged = Topic::new(org.clone(), &add.topic, add.created_ms, add.created_height);
        let enlarged_bytes = enlarged.to_bytes().len();
        let count = enlarged.partitions.len();
        let Some(further) = enlarged.partitions.strip_prefix(&topic.partitions[..]) else {
            return Err(Rejection::Invalid);
        };
        if enlarged.beginnings != self.beginnings(org, Some(topic), further) {
            return Err(Rejection::StaleVersion);
        }
        let valid = !further.is_empty()
            && count <= PARTITIONS_PER_TOPIC_MAX
            && self.unasked(topic, further.iter().flatten()).is_none()
            && further.iter().all(|placement| self.check_placement(org, placement))
            && self.topics.totals(org).partitions + further.len() <= PARTITIONS_PER_ORGANISATION_MAX
            && self.topics.totals(org).bytes - bytes + enlarged_bytes <= TOPIC_BYTES_PER_ORGANISATION_MAX
            && Topic {
                partitions: topic.partitions.clone(),
                beginnings: topic.beginnings.clone(),
                policy: topic.policy.clone(),
                ends: topic.ends.clone(),
                unaccepted: topic.unaccepted.clone(),
                partner_holds: topic.partner_holds.clone(),
                ..enlarged
            } == **topic;
        if !valid {
            return Err(Rejection::Invalid);
        }
        self.check_leaving(topic, further.iter().map(|placement| (0, &placement[..])), now_ms)
    }

    fn check_move(&self, org: &OrgId, moves: &MovePartitions, now_ms: u64) -> Result<(), Rejection> {
        let topic = self.owned(org, moves.topic)?;
        let partitions: BTreeSet<u32> = moves.placements.iter().map(|(partition, _)| *partition).collect();
        let valid = !partitions.is_empty()
            && partitions.len() == moves.placements.len()
            && self.unasked(topic, moves.placements.iter().flat_map(|(_, nodes)| nodes)).is_none()
            && partitions.last().is_some_and(|last| (*last as usize) < topic.partitions.len())
            && moves.placements.iter().all(|(_, placement)| self.check_placement(org, placement));
        if !valid {
            return Err(Rejection::Invalid);
        }
        self.check_leaving(topic, moves.placements.iter().map(|(partition, nodes)| (*partition, &nodes[..])), now_ms)
    }

    fn check_settings(&self, org: &OrgId, change: &AlterSettings, now_ms: u64) -> Result<(), Rejection> {
        let topic = self.owned(org, change.topic)?;
        // Visibility is fixed: blocks that were distributed cannot be recalled, and earlier ones were never sent to
        // outsiders.
        let stays = Settings::parse(&change.applied_to(&topic.policy.settings))
            .is_ok_and(|settings| settings.visibility == topic.visibility());
        let settings = change.applied_to(&topic.policy.settings);
        let valid = stays
            && check_settings(&settings, self.rules)
            && self.has_contract_of(org, &settings)
            && !change.changes.is_empty()
            && self.access.has_room(org, topic.id, &settings);
        if !valid {
            return Err(Rejection::Invalid);
        }
        if self.lacking_consent(topic, &settings, now_ms).is_empty() { Ok(()) } else { Err(Rejection::NotAuthorised) }
    }

    fn known_and_distinct(&self, orgs: &[OrgId]) -> bool {
        let distinct: BTreeSet<_> = orgs.iter().collect();
        orgs.len() <= organisations_max(self.rules)
            && distinct.len() == orgs.len()
            && distinct.iter().all(|org| self.roster.part(org).is_some())
    }

    /// Whether the network was founded with too few organisations to tolerate a faulty one. Its founders had to allow
    /// that explicitly.
    pub fn shares_trust(&self) -> bool {
        self.founding_organisations() < BFT_FACTOR_MIN
    }

    /// How many organisations the network began with.
    pub fn founding_organisations(&self) -> usize {
        self.founders().nodes.iter().map(|member| &member.org).collect::<BTreeSet<_>>().len()
    }

    fn change(&mut self, call: &Call, change: &SystemChange) -> Option<SystemEvent> {
        let owner = match change {
            // Take the organisation from the change itself, because the origin may be a successor node that only this
            // change admits.
            SystemChange::ChangeNetwork(change) => &change.part.org.id,
            _ => self.org_of(call.origin)?,
        };
        self.change_by(owner.clone(), call, change)
    }

    pub(super) fn change_by(&mut self, owner: OrgId, call: &Call, change: &SystemChange) -> Option<SystemEvent> {
        self.root = None;
        self.renewed.clear();
        let event = self.carry_out(owner, call, change);
        self.note_parties();
        event
    }

    fn carry_out(&mut self, owner: OrgId, call: &Call, change: &SystemChange) -> Option<SystemEvent> {
        if self.rules_of(call).know_acceptance() {
            self.imply_responses(&owner, change);
        }
        match change {
            SystemChange::CreateTopic(create) => {
                let mut topic = Topic::new(owner, create, call.time_ms, call.height);
                self.apply_policy(&mut topic);
                let topic = Arc::new(topic);
                Arc::make_mut(&mut self.topics).add(topic.clone());
                self.renewed.push(topic.id);
                self.renew_schema_topic(&topic);
                Some(SystemEvent::TopicCreated(topic))
            }
            SystemChange::DeleteTopic(id) => {
                if self.moves.root().is_some() {
                    Arc::make_mut(&mut self.moves).forget(*id);
                }
                if !self.access.is_empty() {
                    Arc::make_mut(&mut self.access).forget(&owner, *id);
                }
                Consents::forget(&mut self.consents, *id);
                let topic = Arc::make_mut(&mut self.topics).delete(*id)?;
                self.renew_schema_topic(&topic);
                Some(SystemEvent::TopicDeleted(topic))
            }
            SystemChange::MovePartitions(moves) => {
                Arc::make_mut(&mut self.moves).want(moves.topic, &moves.placements);
                self.renewed.push(moves.topic);
                self.topic(moves.topic).cloned().map(SystemEvent::PartitionsMoved)
            }
            SystemChange::AddPartitions(add) => {
                let mut topic = Topic::new(owner, &add.topic, add.created_ms, add.created_height);
                self.apply_policy(&mut topic);
                let topic = Arc::new(topic);
                let topics = Arc::make_mut(&mut self.topics);
                topics.remove(topic.id);
                topics.add(topic.clone());
                self.renewed.push(topic.id);
                Some(SystemEvent::PartitionsAdded(topic))
            }
            SystemChange::ChangeNetwork(change) => {
                let was_known = self.roster.has_known(&owner);
                let was_core = self.roster.is_core(&owner);
                Arc::make_mut(&mut self.roster).apply(change);
                if was_core {
                    self.keep_accepting(&owner);
                }
                self.roster_root = None;
                if self.sealing_keys.keys().any(|node| self.roster.member(*node).is_none()) {
                    Arc::make_mut(&mut self.sealing_keys).retain(|node, _| self.roster.member(*node).is_some());
                }
                // Policies may change too: a grant may name an organisation that joins or leaves, and the grants of an
                // organisation that joins the core count as accepted.
                let granted = self.access.granted_to(&owner).collect::<BTreeSet<_>>();
                let granted = granted.into_iter().flat_map(|(by, topics)| self.topics_matching(by, topics));
                let mut differing: BTreeSet<_> = granted.map(|topic| topic.id).collect();
                let is_its = |topic: &Topic| {
                    let Policy { readers, writers, .. } = &*topic.created_with;
                    topic.owner == owner || readers.contains(&owner) || writers.contains(&owner)
                };
                if was_known {
                    differing.extend(self.topics_where(is_its));
                }
                self.renew_policies(differing);
                Some(SystemEvent::NetworkChanged)
            }
            SystemChange::AlterAccess(change) => {
                let before = self.topics.clone();
                let topic = |name: &str| before.colliding_of(&owner, name).find(|topic| topic.name == name);
                let changed = Arc::make_mut(&mut self.access).alter(&owner, change, call.height, topic);
                drop(before);
                let differing = changed.iter().flat_map(|topics| self.topics_matching(&owner, topics));
                self.renew_policies(differing.map(|topic| topic.id).collect::<BTreeSet<_>>());
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::AlterSettings(change) => {
                let before = self.topic(change.topic)?.policy.clone();
                let settings = change.applied_to(&before.settings);
                // A partner's consent is valid for only one change of the ordering.
                if super::Ordering::of(&settings) != super::Ordering::of(&before.settings) {
                    Consents::forget(&mut self.consents, change.topic);
                }
                Arc::make_mut(&mut self.access).set(&owner, change.topic, settings);
                self.renew_policies([change.topic]);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::PublishSealingKey(key) => {
                Arc::make_mut(&mut self.sealing_keys).insert(call.origin, *key);
                None
            }
            SystemChange::LimitMember(limit) => {
                self.note_limit(owner, limit);
                None
            }
            SystemChange::MeasureMember(measured) => {
                self.note_measured(owner, measured);
                None
            }
            SystemChange::PublishCard(signed) => {
                self.note_card(owner, signed, call.time_ms);
                self.cards_root = None;
                None
            }
            SystemChange::OfferTopics(offer) => {
                Arc::make_mut(&mut self.access).offer(&owner, None, offer);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::OfferTo(OfferTo { partner, offer }) => {
                Arc::make_mut(&mut self.access).offer(&owner, Some(partner), offer);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::HideMembers(is_given) => {
                self.note_vote_to_hide(owner, *is_given);
                None
            }
            SystemChange::InstallContract(install) => {
                Arc::make_mut(&mut self.modules).install(owner, install);
                Some(SystemEvent::ContractInstalled)
            }
            SystemChange::AskAccess(ask) => {
                Arc::make_mut(&mut self.access).ask(&owner, ask, call.time_ms);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::HoldPartner(hold) => {
                let holds = Arc::make_mut(&mut self.access).partner_holds_mut();
                holds.hold(&owner, hold, call.time_ms);
                let trimmed = holds.trim(&owner);
                self.renew_policies([hold.topic].into_iter().chain(trimmed));
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::EndPartnerHold(end) => {
                Arc::make_mut(&mut self.access).partner_holds_mut().end(&owner, end, call.time_ms);
                self.renew_policies([end.topic]);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::DeclineAccess(decline) => {
                Arc::make_mut(&mut self.access).decline(&owner, decline);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::PublishTopic(publish) => Some(SystemEvent::TopicCreated(self.publish(owner, publish, call))),
            SystemChange::RepeatTopic(repeat) => Some(self.repeat(owner, repeat, call)),
            SystemChange::Consent(consent) => {
                Arc::make_mut(&mut self.consents).note(owner, *consent);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::Respond(respond) => {
                self.respond(&owner, respond);
                Some(SystemEvent::AccessChanged)
            }
            SystemChange::Numbered(numbered) => {
                Arc::make_mut(&mut self.numbers).insert(owner.clone(), (numbered.number, call.height));
                self.carry_out(owner, call, &numbered.change)
            }
        }
    }

    /// An owner's topics that a pattern selects.
    pub fn topics_matching<'a>(
        &'a self,
        owner: &'a OrgId,
        topics: &'a TopicPattern,
    ) -> impl Iterator<Item = &'a Arc<Topic>> {
        let (name, prefix) = match topics {
            TopicPattern::Literal(name) if name == TopicPattern::ALL => (None, Some("")),
            TopicPattern::Literal(name) => (Some(name), None),
            TopicPattern::Prefixed(prefix) => (None, Some(prefix.as_str())),
        };
        let named = name.into_iter().flat_map(|name| self.topics.colliding_of(owner, name));
        let prefixed = prefix.into_iter().flat_map(|prefix| self.topics.owned_by(owner, prefix, |_| true));
        named.chain(prefixed).filter(|topic| topics.matches(&topic.name))
    }

    pub(super) fn topics_where(&self, fits: impl Fn(&Topic) -> bool) -> Vec<TopicId> {
        self.topics().filter(|topic| fits(topic)).map(|topic| topic.id).collect()
    }

    /// Recomputes the policies of these topics, and of their schema topics.
    pub(super) fn renew_policies(&mut self, ids: impl IntoIterator<Item = TopicId>) {
        let renew = |topic: &Arc<Topic>| {
            let mut renewed = (**topic).clone();
            self.apply_policy(&mut renewed);
            Arc::new(renewed)
        };
        let renewed: Vec<Arc<Topic>> = ids.into_iter().filter_map(|id| self.topic(id)).map(renew).collect();
        for topic in &renewed {
            self.renewed.push(topic.id);
            Arc::make_mut(&mut self.topics).replace(topic.clone());
        }
        renewed.iter().for_each(|topic| self.renew_schema_topic(topic));
    }
}

/// The encoded size that a topic will have: its creation, owner, and creation time and height.
fn topic_bytes(owner: &OrgId, create: &CreateTopic) -> usize {
    create.to_bytes().len() + owner.to_bytes().len() + size_of::<u64>() + size_of::<Height>()
}

/// A configuration without `founding` cannot start a network, so it yields one without organisations.
fn founding_of(config: &Config) -> Founding {
    config.founding.clone().unwrap_or(Founding { parts: Vec::new(), approval_percent: 50 })
}

pub(super) fn check_settings(settings: &[(String, String)], rules: Rules) -> bool {
    let names: BTreeSet<_> = settings.iter().map(|(name, _)| name).collect();
    settings.len() <= SETTINGS_MAX
        && names.len() == settings.len()
        && settings
            .iter()
            .all(|(name, value)| name.len() <= SETTING_BYTES_MAX && value.len() <= setting_bytes_max(rules))
        && Settings::parse(settings).is_ok()
}

impl PartialEq for SystemState {
    fn eq(&self, other: &Self) -> bool {
        self.config == other.config
            && self.rules == other.rules
            && self.roster == other.roster
            && self.sealing_keys == other.sealing_keys
            && self.topics == other.topics
            && self.modules == other.modules
            && self.accounts == other.accounts
            && self.cards == other.cards
            && self.hiding == other.hiding
            && self.moves == other.moves
            && self.access == other.access
            && self.consents == other.consents
            && self.responses == other.responses
            && self.numbers == other.numbers
    }
}

impl Eq for SystemState {}

/// A flag in the encoded number of deleted topics, which says that the installed modules follow those topics.
const MODULES_FOLLOW: u32 = 0x8000_0000;
/// A flag in the encoded number of deleted topics, which says that the consents and the last numbered changes follow.
const THIRD_FOLLOWS: u32 = 0x4000_0000;
/// A flag in the encoded number of deleted topics, which says that the responses to grants follow.
const RESPONSES_FOLLOW: u32 = 0x2000_0000;
/// A flag in the encoded number of deleted topics, which says that the state for hiding members follows.
const HIDING_FOLLOWS: u32 = 0x1000_0000;

impl Codec for SystemState {
    fn encode(&self, out: &mut Vec<u8>) {
        self.config.encode(out);
        self.roster.encode_changes(out);
        let mark = if self.sealing_keys.is_empty() { 0 } else { SEALING_KEYS_FOLLOW };
        let accounts_mark = if self.accounts.is_empty() { 0 } else { ACCOUNTS_FOLLOW };
        let cards_mark = if self.cards.is_empty() { 0 } else { CARDS_FOLLOW };
        (self.topics.by_id.len() as u32 | mark | accounts_mark | cards_mark).encode(out);
        if cards_mark != 0 {
            self.cards.encode(out);
        }
        if accounts_mark != 0 {
            self.accounts.encode(out);
        }
        if mark != 0 {
            self.sealing_keys.encode(out);
        }
        self.topics().for_each(|topic| topic.encode(out));
        let third = self.encode_third();
        let mark = if self.modules.is_empty() { 0 } else { MODULES_FOLLOW };
        let mark = if self.responses.is_empty() { mark } else { mark | RESPONSES_FOLLOW };
        let mark = if self.hiding.is_empty() { mark } else { mark | HIDING_FOLLOWS };
        (self.topics.deleted.len() as u32 | mark | if third.is_some() { THIRD_FOLLOWS } else { 0 }).encode(out);
        for (id, owner) in self.topics.deleted.iter() {
            id.encode(out);
            owner.encode(out);
        }
        if !self.modules.is_empty() {
            self.modules.encode(out);
        }
        out.extend_from_slice(&third.unwrap_or_default());
        if !self.responses.is_empty() {
            self.responses.encode(out);
        }
        if !self.hiding.is_empty() {
            self.hiding.encode(out);
        }
        self.moves.encode_before(!self.access.is_empty(), out);
        if !self.access.is_empty() {
            self.access.encode(out);
        }
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let mut state = SystemState::new(Arc::new(Config::decode(input)?));
        state.roster = Arc::new(Roster::restore(&founding_of(&state.config), input)?);
        let length = u32::decode(input)?;
        if length & CARDS_FOLLOW != 0 {
            state.cards = Codec::decode(input)?;
            if state.cards.is_empty() {
                return Err(DecodeError::Invalid("an empty list of cards must be left out"));
            }
        }
        if length & ACCOUNTS_FOLLOW != 0 {
            state.accounts = Codec::decode(input)?;
            if state.accounts.is_empty() {
                return Err(DecodeError::Invalid("an empty list of accounts must be left out"));
            }
        }
        if length & SEALING_KEYS_FOLLOW != 0 {
            state.sealing_keys = Arc::new(Codec::decode(input)?);
            if state.sealing_keys.is_empty() {
                return Err(DecodeError::Invalid("an empty list of sealing keys must be left out"));
            }
        }
        let topics =
            decode_items(input, length & !(SEALING_KEYS_FOLLOW | ACCOUNTS_FOLLOW | CARDS_FOLLOW), Topic::decode)?;
        let deleted_count = u32::decode(input)?;
        let deleted: Vec<(TopicId, OrgId)> = decode_items(
            input,
            deleted_count & !(MODULES_FOLLOW | THIRD_FOLLOWS | RESPONSES_FOLLOW | HIDING_FOLLOWS),
            Codec::decode,
        )?;
        if deleted_count & MODULES_FOLLOW != 0 {
            state.modules = Arc::new(Modules::decode(input)?);
        }
        if deleted_count & THIRD_FOLLOWS != 0 {
            (state.consents, state.numbers) = Codec::decode(input)?;
            state.encode_third().ok_or(DecodeError::Invalid("empty consents and numbers must be left out"))?;
        }
        if deleted_count & RESPONSES_FOLLOW != 0 {
            state.responses = Codec::decode(input)?;
        }
        if deleted_count & HIDING_FOLLOWS != 0 {
            state.hiding = Codec::decode(input)?;
        }
        if !topics.is_sorted_by(|left, right| left.id < right.id)
            || !deleted.is_sorted_by(|left, right| left.0 < right.0)
        {
            return Err(DecodeError::Invalid("topics are not in ascending order"));
        }
        let mut known = Topics::default();
        for topic in topics {
            if known.colliding_of(&topic.owner, &topic.name).next().is_some() {
                return Err(DecodeError::Invalid("two topics of one organisation have the same name"));
            }
            known.add(Arc::new(topic));
        }
        deleted.into_iter().for_each(|(id, owner)| known.bury(id, owner));
        state.topics = Arc::new(known);
        let (moves, access_follows) = Moves::decode_before(input)?;
        state.moves = Arc::new(moves);
        if access_follows {
            let mut access = Access::decode(input)?;
            access.count_settings(|id| state.topic(id).map(|topic| topic.owner.clone()));
            state.access = Arc::new(access);
        }
        state.renew_policies(state.topics_where(|_| true));
        state.renew_schema_topics();
        state.renewed = Vec::new();
        Ok(state)
    }
}
