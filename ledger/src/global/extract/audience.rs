//! This module decides which leaves of the system ledger concern a member.
//!
//! All nodes of the core must agree on that, so it is part of the rules.
//!
//! A member's *topics* are those that it owns or was ever granted. It *knows* itself, every organisation that is or was
//! in the core, and every organisation that is or was a party of its topics.
//!
//! | leaves | concern |
//! |---|---|
//! | the end of an epoch; votes to hide members | all members |
//! | an organisation's nodes, role, sealing keys and cards | the members that know that organisation |
//! | a topic's creation, settings, moves, contracts and deletion, and consents to its ordering | the topic's parties |
//! | grants and responses | the two organisations, and the parties of a matching topic that know both |
//! | holds | the two organisations, and the topic's writers, which must enforce them |
//! | offers, requests and limits | the two organisations |
//! | rejected entries | their author |
//!
//! A grant can make earlier leaves concern a member, so a list can grow at any position. It never loses a leaf.

use crate::epochs::Term;
use crate::state_machine::{SystemState, Topic, conditions, parse_binding, patterns_matching};
use std::collections::{BTreeMap, BTreeSet};
use waybill_sandbox::hash;
use waybill_types::access::{PartnerOperation, TopicPattern};
use waybill_types::conditions::Runtime;
use waybill_types::entry::SystemChange;
use waybill_types::{Digest, Height, Leaf, LedgerEntry, OrgId, Outcome, Rules, TopicId};

/// A topic setting, hidden from clients, that lists the contracts that the topic had while it was private. Each is
/// written as `name@sha256`, separated by commas. Readers use them to check the topic's old batches.
pub const EARLIER_CONTRACTS: &str = "waybill.contracts.earlier";

/// The index of a leaf.
type Index = u64;

/// An index of the system ledger's leaves, by the organisations that they concern.
#[derive(Debug, Default)]
pub(in crate::global) struct Audience {
    /// The height of the last block that has been indexed.
    pub height: Height,
    /// A private copy of the system state. It is not shared, so replaying a leaf never has to clone it.
    state: Option<SystemState>,
    hashes: Vec<Digest>,
    public: Vec<Index>,
    /// Since which leaf each organisation has been in the core.
    core: BTreeMap<OrgId, Index>,
    describing: BTreeMap<OrgId, Vec<Index>>,
    /// For each organisation, the leaves that it submitted or that are addressed to it.
    own: BTreeMap<OrgId, Vec<Index>>,
    topics: BTreeMap<TopicId, OfTopic>,
    topics_of: BTreeMap<OrgId, Vec<(Index, TopicId)>>,
    /// The leaves that change grants, by owner and topic pattern, with the partner that each names.
    grants: BTreeMap<OrgId, BTreeMap<TopicPattern, Vec<Naming<OrgId>>>>,
    /// The leaves that respond to grants, by owner and responding partner, with the topic that each names.
    responses: BTreeMap<OrgId, BTreeMap<OrgId, Vec<Naming<String>>>>,
    contracts: BTreeMap<OrgId, BTreeMap<(String, Digest), Index>>,
}

/// A leaf, and the one partner or topic that it is about. `None` means all.
type Naming<T> = (Index, Option<T>);

#[derive(Debug)]
struct OfTopic {
    owner: OrgId,
    name: String,
    /// Each party, with the leaf that made it a party.
    parties: BTreeMap<OrgId, Index>,
    writers: BTreeMap<OrgId, Index>,
    /// Each leaf that concerns the topic, with the leaf that made it concern the topic.
    leaves: BTreeMap<Index, Index>,
    holds: Vec<Index>,
}

impl Audience {
    /// The indices and hashes of the leaves that concern a member in the tree of this size, ascending.
    pub fn leaves_for(&self, member: &OrgId, tree_size: u64) -> Vec<(Index, Digest)> {
        let by_then = |since: &Index| *since < tree_size;
        let topics = self.topics_of.get(member).into_iter().flatten().filter(|(since, _)| by_then(since));
        let topics: Vec<&OfTopic> = topics.filter_map(|(_, id)| self.topics.get(id)).collect();
        let others = self.core.iter().chain(topics.iter().flat_map(|topic| &topic.parties));
        let known: BTreeSet<&OrgId> =
            others.filter(|(_, since)| by_then(since)).map(|(org, _)| org).chain([member]).collect();

        let mut leaves: BTreeSet<Index> = self.public.iter().copied().collect();
        leaves.extend(self.own.get(member).into_iter().flatten());
        leaves.extend(known.iter().filter_map(|org| self.describing.get(*org)).flatten());
        for topic in topics {
            leaves.extend(topic.leaves.iter().filter(|(_, since)| by_then(since)).map(|(index, _)| index));
            if topic.writers.get(member).is_some_and(by_then) {
                leaves.extend(&topic.holds);
            }
            if let Some(grants) = self.grants.get(&topic.owner) {
                let matching = patterns_matching(&topic.name).filter_map(|topics| grants.get(&topics)).flatten();
                let for_known = matching.filter(|(_, partner)| partner.as_ref().is_none_or(|org| known.contains(org)));
                leaves.extend(for_known.map(|(index, _)| index));
            }
            if let Some(responses) = self.responses.get(&topic.owner) {
                let parties = topic.parties.iter().filter(|(_, since)| by_then(since));
                let of_parties = parties.filter_map(|(party, _)| responses.get(party)).flatten();
                let matching = of_parties.filter(|(_, name)| name.as_ref().is_none_or(|name| *name == topic.name));
                leaves.extend(matching.map(|(index, _)| index));
            }
        }
        leaves.range(..tree_size).filter_map(|index| Some((*index, *self.hashes.get(*index as usize)?))).collect()
    }

    /// Returns the hash of a leaf that has been indexed.
    pub fn hash_of(&self, index: Index) -> Option<Digest> {
        self.hashes.get(index as usize).copied()
    }

    /// Indexes the leaves of the next block.
    pub fn add_block(&mut self, leaves: &[Leaf]) {
        self.height += 1;
        let mut state = self.state.take();
        for leaf in leaves {
            let index = self.hashes.len() as Index;
            self.hashes.push(leaf.hash());
            SystemState::replay(&mut state, std::slice::from_ref(leaf));
            state.iter().for_each(|state| self.add_leaf(state, index, leaf));
        }
        self.state = state;
    }

    /// Indexes one leaf. `state` is the state after that leaf.
    fn add_leaf(&mut self, state: &SystemState, index: Index, leaf: &Leaf) {
        for org in state.roster().core() {
            if !self.core.contains_key(org) {
                self.core.insert(org.clone(), index);
            }
        }
        if Term::begun_by(leaf).is_some() {
            return self.public.push(index);
        }
        let (Some((header, _)), LedgerEntry::System(change)) = (&leaf.origin, &leaf.entry) else { return };
        let is_recorded = leaf.outcome == Outcome::Recorded;
        for topic in state.renewed_topics() {
            self.add_parties(state, index, topic);
        }
        // A change of the network does not count as its author's own leaf, because a node may have submitted the join
        // of a guest with which it has no further dealings.
        if let (SystemChange::ChangeNetwork(change), true) = (change, is_recorded) {
            return self.describing.entry(change.part.org.id.clone()).or_default().push(index);
        }
        let Some(author) = state.org_of(header.origin) else { return };
        self.own.entry(author.clone()).or_default().push(index);
        if is_recorded {
            self.add_change(state, index, author, change.unnumbered());
        }
    }

    fn add_change(&mut self, state: &SystemState, index: Index, author: &OrgId, change: &SystemChange) {
        let mut addressees = Vec::new();
        let mut topic = None;
        match change {
            SystemChange::HideMembers(_) => self.public.push(index),
            SystemChange::PublishSealingKey(_) | SystemChange::PublishCard(_) => {
                self.describing.entry(author.clone()).or_default().push(index);
            }
            SystemChange::InstallContract(install) => {
                let contract = (install.name.clone(), hash(&install.module));
                self.contracts.entry(author.clone()).or_default().insert(contract, index);
            }
            SystemChange::CreateTopic(create) => topic = Some(create.id),
            SystemChange::PublishTopic(publish) => {
                topic = Some(publish.topic.id);
                // Before the network decides to hide members, nothing records which contracts a private topic had, so
                // include all of the owner's contracts.
                if let (Some(known), false) = (self.topics.get_mut(&publish.topic.id), state.hides_members()) {
                    let installed = self.contracts.get(author).into_iter().flat_map(BTreeMap::values);
                    known.leaves.extend(installed.map(|installed| (*installed, index)));
                }
            }
            SystemChange::RepeatTopic(repeat) => topic = Some(repeat.topic.id),
            SystemChange::AddPartitions(add) => topic = Some(add.topic.id),
            SystemChange::DeleteTopic(id) => topic = Some(*id),
            SystemChange::MovePartitions(moves) => topic = Some(moves.topic),
            SystemChange::AlterSettings(change) => topic = Some(change.topic),
            SystemChange::Consent(consent) => topic = Some(consent.topic),
            SystemChange::AlterAccess(change) => {
                let grants = self.grants.entry(author.clone()).or_default();
                for grant in change.removed.iter().chain(&change.added) {
                    grants.entry(grant.topics.clone()).or_default().push((index, grant.partner.clone()));
                    // Do not address a denial to the partner. It may name a competitor's topic, and matters only for
                    // topics that the member already has.
                    addressees.extend(grant.partner.iter().filter(|_| grant.allow));
                }
            }
            SystemChange::Respond(respond) => {
                let responses = self.responses.entry(respond.owner.clone()).or_default();
                responses.entry(author.clone()).or_default().push((index, respond.topic.clone()));
                addressees.push(&respond.owner);
            }
            SystemChange::HoldPartner(hold) => {
                self.topics.entry(hold.topic).and_modify(|topic| topic.holds.push(index));
                addressees.push(&hold.partner);
            }
            SystemChange::EndPartnerHold(end) => {
                self.topics.entry(end.topic).and_modify(|topic| topic.holds.push(index));
                addressees.push(&end.partner);
            }
            SystemChange::OfferTo(offer) => addressees.push(&offer.partner),
            SystemChange::AskAccess(ask) => addressees.push(&ask.request.owner),
            SystemChange::DeclineAccess(decline) => addressees.push(&decline.partner),
            SystemChange::LimitMember(limit) => addressees.push(&limit.member),
            SystemChange::MeasureMember(measured) => addressees.push(&measured.member),
            SystemChange::OfferTopics(_) | SystemChange::ChangeNetwork(_) | SystemChange::Numbered(_) => {}
        }
        if let Some(topic) = topic.and_then(|id| self.topics.get_mut(&id)) {
            topic.leaves.insert(index, index);
        }
        // Address the leaf only to organisations that its author can see. An entry that removes a grant which never
        // existed could name anybody.
        for addressee in addressees.into_iter().filter(|org| state.shows_organisation(author, org)) {
            self.own.entry(addressee.clone()).or_default().push(index);
        }
    }

    /// Notes the parties and contracts that a topic has after a leaf.
    fn add_parties(&mut self, state: &SystemState, index: Index, topic: &Topic) {
        let known = self.topics.entry(topic.id).or_insert_with(|| OfTopic {
            owner: topic.owner.clone(),
            name: topic.name.clone(),
            parties: BTreeMap::new(),
            writers: BTreeMap::new(),
            leaves: BTreeMap::new(),
            holds: Vec::new(),
        });
        for party in state.named_by(topic) {
            if !known.parties.contains_key(party) {
                known.parties.insert(party.clone(), index);
                self.topics_of.entry(party.clone()).or_default().push((index, topic.id));
            }
            if topic.grants(party, PartnerOperation::Write, 0) && !known.writers.contains_key(party) {
                known.writers.insert(party.clone(), index);
            }
        }

        let Some(installed) = self.contracts.get(&topic.owner) else { return };
        let settings = [&topic.created_with.settings, &topic.policy.settings];
        let bound = settings.into_iter().filter_map(|settings| conditions(settings, Rules::NEWEST).contract);
        let listed = topic.policy.settings.iter().filter(|(name, _)| name == EARLIER_CONTRACTS);
        let earlier =
            listed.flat_map(|(_, list)| list.split(',')).filter_map(|it| parse_binding(it, Runtime::default()));
        for binding in bound.chain(earlier) {
            if let Some(installed) = installed.get(&(binding.name, binding.module)) {
                known.leaves.entry(*installed).or_insert(index);
            }
        }
    }
}
