//! Decides which nodes may run a ledger's replicas, and which nodes succeed the current ones.
//!
//! A *seat* is the place of one replica.
//!
//! | ledger | its seats go to |
//! |---|---|
//! | system | the core: seven of its organisations, or four, or otherwise one |
//! | partition | the topic's owner, the core, and the voters among its parties |

use super::system::REPLICAS_MAX;
use super::{SystemState, Topic};
use crate::placement::{BFT_FACTOR_MIN, OWN_FACTOR_MAX, REPLICATION_FACTORS, is_certifiable};
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::network::Role;
use waybill_types::{LedgerId, Member, Membership, NodeId, OrgId};

impl SystemState {
    /// The organisations that get a topic's seats unless its owner names others: the core, the owner, and the voters
    /// among its parties.
    pub fn orderers<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a OrgId> {
        let roster = self.roster();
        let mut seen = BTreeSet::new();
        let is_due = move |org: &&OrgId| match roster.role(org) {
            Some(Role::Member) => **org == topic.owner,
            role => role == Some(Role::Voter),
        };
        roster.core().chain(topic.parties().filter(is_due).filter(move |org| seen.insert(*org)))
    }

    /// Returns how many organisations should sequence the system ledger, or `None` if the core is too small for PBFT.
    pub fn core_factor(&self) -> Option<usize> {
        let core = self.roster().core().count();
        REPLICATION_FACTORS.into_iter().find(|factor| (BFT_FACTOR_MIN..=core).contains(factor))
    }

    /// Whether these nodes are a valid placement. That means 3f + 1 distinct known nodes, spread over as many
    /// organisations as possible, since two replicas of one organisation count as two faults at once. Under rules 0.3,
    /// three nodes of the topic's owner are valid too. A member other than the owner may have a replica only if it is a
    /// voter.
    pub fn check_placement(&self, owner: &OrgId, placement: &[NodeId]) -> bool {
        if placement.len() == OWN_FACTOR_MAX {
            return self.are_own(owner, placement) && placement.iter().all(|node| self.node(*node).is_some());
        }
        if placement.len() % 3 != 1 || placement.len() > REPLICAS_MAX {
            return false;
        }
        let nodes: BTreeSet<_> = placement.iter().collect();
        let mut replicas: BTreeMap<&OrgId, usize> = BTreeMap::new();
        for node in placement {
            let Some(member) = self.node(*node).filter(|it| self.is_willing(&it.org, owner)) else { return false };
            *replicas.entry(&member.org).or_default() += 1;
        }
        let is_apart = replicas.len() == placement.len();
        let is_shared = self.shares_trust() && self.roster().core().all(|org| replicas.contains_key(org));
        nodes.len() == placement.len() && (is_apart || is_shared && is_certifiable(replicas.into_values()))
    }

    /// Whether an organisation is willing to run replicas of this owner's topics.
    pub fn is_willing(&self, org: &OrgId, owner: &OrgId) -> bool {
        org == owner || self.roster().role(org) != Some(Role::Member)
    }

    /// Whether an organisation is willing to run a replica of this topic. From rules 0.4 on, a voter must be a party,
    /// which means that it has accepted the topic.
    pub fn takes_seat(&self, org: &OrgId, topic: &Topic) -> bool {
        if self.roster().role(org) != Some(Role::Voter) || !self.rules().bound_organisations() {
            return self.is_willing(org, &topic.owner);
        }
        self.described_topic(topic).map_or(topic, |described| described).parties().any(|party| party == org)
    }

    /// Finds an organisation that owns one of these nodes, but is not willing to run a replica of this topic.
    pub fn unasked<'a>(&self, topic: &Topic, nodes: impl IntoIterator<Item = &'a NodeId>) -> Option<&OrgId> {
        nodes.into_iter().filter_map(|node| self.org_of(*node)).find(|org| !self.takes_seat(org, topic))
    }

    /// Returns the replicas that should succeed `now`: the nodes that the owner wants, with their current keys.
    ///
    /// A node that has left is replaced by another node of its organisation, otherwise by a node of an organisation
    /// without a replica, and otherwise not at all. An organisation that no longer [takes a seat](Self::takes_seat)
    /// keeps its seat only if no other can take it. A topic with `waybill.visibility=parties` gets a replica outside
    /// its parties only if its owner asks for it. A topic that its owner sequences alone never gets a replacement from
    /// another organisation.
    pub fn successors(&self, ledger: LedgerId, now: &Membership) -> Option<Vec<Member>> {
        let ordering: Vec<NodeId> = now.members.iter().map(|member| member.node).collect();
        let of_core = (ledger == LedgerId::SYSTEM && self.rules().know_members()).then(|| self.system_seats(now));
        let of_core = of_core.flatten();
        let wanted = of_core.as_deref().or(self.wanted(ledger)).unwrap_or(&ordering);
        let topic = self.topic(ledger.topic);
        let may_stay = |member: &Member| match topic {
            Some(topic) => self.takes_seat(&member.org, topic),
            None => self.roster().is_core(&member.org),
        };
        let may_come = |member: &Member| match topic {
            Some(topic) if now.index_of(member.node).is_none() => {
                self.orderers(topic).any(|org| *org == member.org)
                    && topic.is_open_to(&member.org)
                    && !self.are_own(&topic.owner, wanted)
            }
            _ => may_stay(member),
        };
        let mut seats: Vec<Option<&Member>> =
            wanted.iter().map(|node| self.node(*node).filter(|member| may_stay(member))).collect();
        // Prefer current replicas, so that a node that joins later does not displace an earlier replacement.
        let there = now.members.iter().filter_map(|member| self.node(member.node));
        let candidates = there.chain(self.roster().members());
        for heir in [Heir::Sibling, Heir::Other, Heir::Unwilling] {
            for at in (0..seats.len()).filter(|at| seats[*at].is_none()).collect::<Vec<_>>() {
                let seated = |member: &Member| seats.iter().flatten().any(|seat| seat.node == member.node);
                let is_sibling = |member: &Member| self.org_of(wanted[at]) == Some(&member.org) && !seated(member);
                let represented = |org: &OrgId| seats.iter().flatten().any(|seat| seat.org == *org);
                let fits = |member: &&Member| match heir {
                    Heir::Sibling => is_sibling(member) && may_stay(member),
                    Heir::Other => !represented(&member.org) && may_come(member),
                    Heir::Unwilling => is_sibling(member),
                };
                seats[at] = candidates.clone().find(fits);
            }
        }
        let gone = |node: &NodeId| now.members.iter().find(|member| member.node == *node);
        let seated: Option<_> =
            seats.into_iter().zip(wanted).map(|(seat, node)| seat.or_else(|| gone(node)).cloned()).collect();
        // A single node that has taken over from three replicas continues alone until there are enough nodes for the
        // placement that the owner wants.
        seated.or_else(|| if let [only] = &ordering[..] { Some(vec![self.node(*only)?.clone()]) } else { None })
    }

    /// Returns new nodes for the system ledger if its current replicas no longer fit the core, because the core has
    /// grown or shrunk.
    fn system_seats(&self, now: &Membership) -> Option<Vec<NodeId>> {
        let roster = self.roster();
        let there = now.members.iter().filter_map(|member| self.node(member.node));
        let candidates = there.chain(roster.members()).filter(|member| roster.is_core(&member.org));
        let Some(factor) = self.core_factor() else {
            // The core is too small for PBFT, so one organisation sequences alone. With three of its nodes, the ledger
            // survives the loss of one.
            let first = candidates.clone().next().filter(|_| now.is_of_one_organisation())?;
            let siblings = roster.nodes_of(&first.org).iter().map(|node| node.id).filter(|node| *node != first.node);
            let own: Vec<NodeId> = [first.node].into_iter().chain(siblings).take(OWN_FACTOR_MAX).collect();
            let factor = if own.len() == OWN_FACTOR_MAX { OWN_FACTOR_MAX } else { 1 };
            let stays = factor == now.size() && first.org == now.members[0].org;
            return (!stays).then(|| own[..factor].to_vec());
        };
        let mut seen = BTreeSet::new();
        let apart = candidates.filter(|member| seen.insert(&member.org)).map(|member| member.node);
        (now.size() != factor || now.organisations() != factor).then(|| apart.take(factor).collect())
    }
}

/// Who gets a vacant seat, in the order of preference.
#[derive(Clone, Copy)]
enum Heir {
    /// Another node of the same organisation.
    Sibling,
    /// A node of an organisation without a seat.
    Other,
    /// A node of the same organisation, although that organisation is no longer willing to take the seat.
    Unwilling,
}
