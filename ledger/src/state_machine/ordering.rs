//! Decides who sequences a topic.
//!
//! This module covers the setting `waybill.ordering`, and the consent that a shared topic needs to leave the network's
//! ordering. The setting only says who should sequence the topic. The owner's nodes then ask for a placement that fits
//! it, and the replicas vote for that placement as for any other move.

use super::{SystemState, Topic, Visibility};
use crate::placement::{BFT_FACTOR_MIN, OWN_FACTOR_MAX, shared_factor_max};
use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::Arc;
use waybill_types::access::PartnerOperation;
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::entry::Consent;
use waybill_types::{LedgerId, NodeId, OrgId, Rejection, TopicId};

/// The topic setting that says who sequences the topic.
pub const ORDERING: &str = "waybill.ordering";
/// The setting that applies where a topic lacks [`ORDERING`]. It holds the `default.ordering` of the gateway that
/// created the topic. Clients neither see nor set it, so a client that replaces all of a topic's settings does not
/// change who sequences the topic.
pub const DEFAULT_ORDERING: &str = "waybill.ordering.default";

/// A value of `waybill.ordering`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Ordering {
    /// Several organisations sequence the topic, if the network has enough of them.
    #[default]
    Network,
    /// The owner's own nodes sequence the topic.
    Owner,
    /// The owner sequences the topic until it is shared. The network then takes over, if four organisations can
    /// sequence it.
    Auto,
}

impl Ordering {
    /// The value as it is written.
    pub const fn name(self) -> &'static str {
        match self {
            Ordering::Network => "network",
            Ordering::Owner => "owner",
            Ordering::Auto => "auto",
        }
    }

    /// Returns the ordering that these settings ask for. With `None`, a topic stays wherever its owner has placed it.
    pub fn of(settings: &[(String, String)]) -> Option<Ordering> {
        let value = |wanted: &str| settings.iter().find(|(name, _)| name == wanted)?.1.parse().ok();
        value(ORDERING).or_else(|| value(DEFAULT_ORDERING))
    }
}

impl FromStr for Ordering {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let named = [Ordering::Network, Ordering::Owner, Ordering::Auto].into_iter().find(|it| it.name() == text);
        named.ok_or("is not network, owner or auto")
    }
}

/// Who runs a partition's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Orderer {
    /// Several organisations.
    Network,
    /// The topic's owner alone.
    Owner,
}

/// The partners that have agreed that a topic's owner sequences the topic alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Consents(BTreeSet<(TopicId, OrgId)>);

impl Consents {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn note(&mut self, partner: OrgId, Consent { topic, given }: Consent) {
        _ = if given { self.0.insert((topic, partner)) } else { self.0.remove(&(topic, partner)) };
    }

    pub fn forget(consents: &mut Arc<Self>, topic: TopicId) {
        if consents.0.iter().any(|(of, _)| *of == topic) {
            Arc::make_mut(consents).0.retain(|(of, _)| *of != topic);
        }
    }
}

impl Codec for Consents {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Codec::decode(input).map(Consents)
    }
}

impl SystemState {
    /// Returns who must sequence a topic now, or `None` if the topic may stay where it is.
    pub fn due_orderer(&self, topic: &Topic) -> Option<Orderer> {
        let has_four = || self.orderers(topic).nth(BFT_FACTOR_MIN - 1).is_some();
        match Ordering::of(&topic.policy.settings).filter(|_| self.rules().know_owner_ordering())? {
            Ordering::Owner => Some(Orderer::Owner),
            Ordering::Network => (has_four() || self.can_share_ordering(topic)).then_some(Orderer::Network),
            Ordering::Auto => (topic.is_shared() && has_four()).then_some(Orderer::Network),
        }
    }

    /// The fewest replicas that a topic may have under the network's ordering. An `auto` topic gains replicas along
    /// with the system ledger, unless that would show its blocks to more organisations.
    pub fn due_factor(&self, topic: &Topic) -> usize {
        let follows = self.rules().know_members()
            && Ordering::of(&topic.policy.settings) == Some(Ordering::Auto)
            && topic.visibility() == Visibility::Network;
        follows.then(|| self.core_factor()).flatten().unwrap_or(1)
    }

    /// Whether two or three organisations that share trust have enough nodes to sequence the topic together.
    fn can_share_ordering(&self, topic: &Topic) -> bool {
        let nodes = self.orderers(topic).map(|org| self.roster().nodes_of(org).iter().map(|node| node.id).collect());
        let nodes: Vec<Vec<NodeId>> = nodes.collect();
        self.shares_trust() && nodes.len() > 1 && shared_factor_max(&nodes) >= BFT_FACTOR_MIN
    }

    /// The nodes that a partition is on, or is to move to.
    pub fn planned<'a>(&'a self, topic: &'a Topic, partition: u32) -> &'a [NodeId] {
        let first = || topic.partitions.get(partition as usize).map(Vec::as_slice);
        self.wanted(LedgerId::new(topic.id, partition)).or_else(first).unwrap_or_default()
    }

    /// Whether these nodes all belong, or once belonged, to the same organisation.
    pub fn are_of_one_organisation(&self, nodes: &[NodeId]) -> bool {
        nodes.windows(2).all(|pair| self.org_of(pair[0]) == self.org_of(pair[1]))
    }

    /// Whether these are one or three present or former nodes of `owner`, and the network's rules let owners sequence
    /// their topics alone.
    pub fn are_own(&self, owner: &OrgId, nodes: &[NodeId]) -> bool {
        self.rules().know_owner_ordering()
            && [1, OWN_FACTOR_MAX].contains(&nodes.len())
            && nodes
                .iter()
                .enumerate()
                .all(|(at, node)| self.org_of(*node) == Some(owner) && !nodes[..at].contains(node))
    }

    /// Whether a partner has agreed that the owner sequences the topic alone.
    pub fn has_consented(&self, topic: TopicId, partner: &OrgId) -> bool {
        self.consents.0.contains(&(topic, partner.clone()))
    }

    /// Returns the readers and writers that have not agreed that the owner sequences the topic alone. A schema topic
    /// needs no consent to follow the topic that it describes.
    pub fn without_consent<'a>(&self, topic: &'a Topic, now_ms: u64) -> BTreeSet<&'a OrgId> {
        if self.described_topic(topic).is_some_and(|described| !self.is_kept_by_network(described, 0)) {
            return BTreeSet::new();
        }
        let operations = [PartnerOperation::Read, PartnerOperation::Write];
        let has_access = |org: &&OrgId| operations.iter().any(|operation| topic.allows(org, *operation, now_ms));
        let partners = topic.parties().filter(|org| **org != topic.owner).filter(has_access);
        partners.filter(|org| !self.has_consented(topic.id, org) && self.roster().part(org).is_some()).collect()
    }

    /// The partners whose consent is missing for a topic to get these settings.
    pub fn lacking_consent<'a>(
        &self,
        topic: &'a Topic,
        settings: &[(String, String)],
        now_ms: u64,
    ) -> BTreeSet<&'a OrgId> {
        let leaves = Ordering::of(settings) == Some(Ordering::Owner)
            && topic.ledgers().any(|ledger| self.is_kept_by_network(topic, ledger.partition));
        if leaves { self.without_consent(topic, now_ms) } else { BTreeSet::new() }
    }

    /// Checks that no partition leaves the network's ordering without consent. `placements` gives each partition with
    /// its new nodes.
    pub(super) fn check_leaving<'a>(
        &self,
        topic: &Topic,
        mut placements: impl Iterator<Item = (u32, &'a [NodeId])>,
        now_ms: u64,
    ) -> Result<(), Rejection> {
        let leaves = placements
            .any(|(partition, nodes)| self.are_of_one_organisation(nodes) && self.is_kept_by_network(topic, partition));
        if leaves && !self.without_consent(topic, now_ms).is_empty() { Err(Rejection::NotAuthorised) } else { Ok(()) }
    }

    /// Whether several organisations sequence a partition, and the topic's partners may rely on that.
    fn is_kept_by_network(&self, topic: &Topic, partition: u32) -> bool {
        self.rules().know_owner_ordering()
            && Ordering::of(&topic.policy.settings) != Some(Ordering::Owner)
            && !self.are_of_one_organisation(self.planned(topic, partition))
    }

    pub(super) fn check_consent(&self, partner: &OrgId, consent: Consent) -> Result<(), Rejection> {
        let topic = self.topic(consent.topic).ok_or(Rejection::UnknownTopic)?;
        if self.has_consented(topic.id, partner) == consent.given {
            return Err(Rejection::AlreadyRecorded);
        }
        let is_partner = *partner != topic.owner && topic.parties().any(|party| party == partner);
        if is_partner || !consent.given { Ok(()) } else { Err(Rejection::NotAuthorised) }
    }
}
