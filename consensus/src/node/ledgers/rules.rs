//! Decides when ledgers switch to newer rules, and reports the nodes that hold the switch back.
//!
//! ```text
//! every node of the network runs a release that supports them -> the system ledger's replicas vote for them
//!     -> they are in force there -> every other ledger's replicas vote for the same
//! ```
//! All nodes must support the rules, whether or not they vote, because each executes the system ledger. The switch
//! waits for members for at most [`MEMBERS_AWAITED_DAYS`].
//!
//! An operator can make a node vote without waiting for a node that is away. A quorum must vote that way, and the node
//! that was left out cannot take part again until it is upgraded.

use super::replicas::Replicas;
use crate::clock::Clock;
use crate::node::network::roster::Network;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use waybill_ledger::state_machine::SystemState;
use waybill_links::{About, Peers};
use waybill_storage::files::{self, Readers};
use waybill_storage::hint::Hint;
use waybill_types::membership::quorum;
use waybill_types::{Codec, LedgerId, Member, NodeId, OrgId, Rules};

/// How long newer rules wait for members, from the day on which all of the core knows them.
pub const MEMBERS_AWAITED_DAYS: u64 = 30;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The rules of a network, and the rules that its nodes support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulesStatus {
    /// The rules that the system ledger follows.
    pub in_force: Rules,
    /// The newest rules that this build supports.
    pub newest: Rules,
    /// This node, and those that it links to.
    pub nodes: Vec<NodeStatus>,
    /// When newer rules stop waiting for members, in milliseconds since 1970. It is known only in the core, and only
    /// once all of the core supports newer rules.
    pub members_awaited_until_ms: Option<u64>,
}

/// What is known about a node's release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// The id of the node that this status describes.
    pub node: NodeId,
    /// The organisation that runs the node.
    pub org: OrgId,
    /// Whether the node's organisation is in the core.
    pub is_core: bool,
    /// Whether it is a replica of the system ledger, and so votes on the rules.
    pub orders_system_ledger: bool,
    /// The release that it reports. `None` if we have not heard from it since this node started.
    pub about: Option<About>,
    /// Whether there is a link to it now.
    pub is_there: bool,
    /// Whether this node's operator has said not to wait for it.
    pub is_left_out: bool,
}

/// Why a node cannot be left out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaveOutError {
    /// It is not in the network.
    #[error("there is no node {0} in the network")]
    Unknown(NodeId),
    /// There are no newer rules to wait for.
    #[error("rules {0} are in force already, and this node's program knows no newer ones")]
    InForce(Rules),
    /// It already supports the newer rules.
    #[error("node {0} knows the newer rules: they do not wait for it")]
    Knows(NodeId),
    /// It is connected.
    #[error("node {0} is connected: its organisation has to upgrade it")]
    IsThere(NodeId),
    /// Too few nodes would be left for a quorum.
    #[error("only {known} of the nodes that sequence the system ledger know rules {rules}, and {needed} are needed")]
    NoQuorum {
        /// The newer rules.
        rules: Rules,
        /// How many support them.
        known: usize,
        /// How many are needed.
        needed: usize,
    },
}

impl RulesStatus {
    /// The newest rules that all nodes support. Nodes that were left out do not count, and neither do members once the
    /// wait for them has expired.
    fn known_to_all(&self, now_ms: u64) -> Rules {
        self.known(self.members_awaited_until_ms.is_none_or(|until_ms| now_ms < until_ms))
    }

    fn known(&self, with_members: bool) -> Rules {
        let counted = self.nodes.iter().filter(|node| !node.is_left_out && (node.is_core || with_members));
        let known = counted.map(|node| node.about.as_ref().map_or(Rules::FIRST, |about| about.rules));
        known.fold(self.newest, Rules::min)
    }

    /// The nodes that must be upgraded, because newer rules wait for them or they are too old for the current ones. A
    /// connected node that has not reported its release yet is not included.
    pub fn outdated(&self) -> impl Iterator<Item = &NodeStatus> {
        let is_away = |node: &NodeStatus| self.in_force < self.newest && !node.is_there;
        self.nodes.iter().filter(move |node| match &node.about {
            Some(about) => about.rules < self.newest,
            None => is_away(node),
        })
    }
}

/// Compares the nodes' releases with the rules in force.
pub(crate) struct Upgrades {
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    /// The nodes for which newer rules do not wait.
    left_out: Mutex<BTreeSet<NodeId>>,
    clock: Clock,
    grace_period: MembersGracePeriod,
}

/// The time since which all of the core has supported certain rules. It is kept in a file, because restarts would
/// otherwise make the wait endless.
struct MembersGracePeriod {
    path: PathBuf,
    since_ms: Mutex<Option<(Rules, u64)>>,
}

impl MembersGracePeriod {
    fn load(dir: &Path) -> Self {
        let path = dir.join("newer-rules");
        let noted = waybill_storage::files::read_if_present(&path).or_log("the wait for members begins anew");
        let since_ms = noted.flatten().and_then(|bytes| Codec::from_bytes(&bytes.into()).ok());
        MembersGracePeriod { path, since_ms: Mutex::new(since_ms) }
    }

    /// When the wait for members expires, if the core supports newer rules than those in force.
    fn until_ms(&self, status: &RulesStatus, now_ms: u64) -> Option<u64> {
        let rules = status.known(false);
        let mut since_ms = self.since_ms.lock();
        if rules <= status.in_force || status.nodes.iter().all(|node| node.is_core) {
            return None;
        }
        if since_ms.is_none_or(|(noted, _)| noted < rules) {
            *since_ms = Some((rules, now_ms));
            if let Err(error) = files::replace(&self.path, &(rules, now_ms).to_bytes(), Readers::All) {
                tracing::warn!(%error, file = %self.path.display(), "after a restart, newer rules will wait for members again");
            }
        }
        since_ms.map(|(_, since_ms)| since_ms.saturating_add(MEMBERS_AWAITED_DAYS * DAY_MS))
    }
}

impl Upgrades {
    pub(crate) fn new(network: Arc<Network>, replicas: Arc<Replicas>, clock: Clock, dir: &Path) -> Self {
        Upgrades { network, replicas, left_out: Mutex::default(), clock, grace_period: MembersGracePeriod::load(dir) }
    }

    /// The error message if this build is too old for the network.
    pub(crate) fn outdated(&self) -> Option<String> {
        // Check our replica too: it finds out first, and the global ledger learns nothing while it has no quorum.
        let halted = self.replicas.get(LedgerId::SYSTEM).filter(|replica| replica.progress.borrow().halted);
        let rules = halted.and_then(|replica| replica.reader.rules()).max(Some(self.network.rules()))?;
        (!rules.are_known()).then(|| rules.needed_by("the network"))
    }

    pub(crate) fn status(&self, peers: &Peers) -> RulesStatus {
        let connected = BTreeSet::from_iter(peers.connected());
        let roster = self.network.roster();
        let ordering = self.network.system_replicas();
        let left_out = self.left_out.lock();
        let status = |node: &Member| NodeStatus {
            node: node.node,
            org: node.org.clone(),
            is_core: roster.is_core(&node.org),
            orders_system_ledger: ordering.index_of(node.node).is_some(),
            about: peers.about(node.node),
            is_there: node.node == self.network.me() || connected.contains(&node.node),
            is_left_out: left_out.contains(&node.node),
        };
        let mut status = RulesStatus {
            in_force: self.network.system().rules(),
            newest: Rules::NEWEST,
            nodes: self.network.linked().iter().map(status).collect(),
            members_awaited_until_ms: None,
        };
        if !self.network.is_member() {
            status.members_awaited_until_ms = self.grace_period.until_ms(&status, self.clock.now_ms());
        }
        status
    }

    /// The rules that a ledger should now follow.
    pub(crate) fn wanted_rules(&self, peers: &Peers, system: &SystemState, ledger: LedgerId) -> Rules {
        #[cfg(feature = "misbehave")]
        if let Some(foreseen) = crate::misbehave::foreseen_rules() {
            return foreseen;
        }
        let may_rise = ledger == LedgerId::SYSTEM && system.rules() != Rules::NEWEST;
        if may_rise { self.status(peers).known_to_all(self.clock.now_ms()) } else { system.rules() }
    }

    /// A peer has connected. If it was left out for being away, it counts again.
    pub(crate) fn count_again(&self, peer: NodeId) {
        if self.left_out.lock().remove(&peer) {
            self.network.note_change(LedgerId::SYSTEM);
        }
    }

    pub(crate) fn leave_out(&self, peers: &Peers, nodes: BTreeSet<NodeId>) -> Result<(), LeaveOutError> {
        let status = self.status(peers);
        let knows = |node: &NodeStatus| node.about.as_ref().is_some_and(|about| about.rules >= status.newest);
        for node in &nodes {
            let known = status.nodes.iter().find(|known| known.node == *node).ok_or(LeaveOutError::Unknown(*node))?;
            if status.in_force >= status.newest {
                return Err(LeaveOutError::InForce(status.in_force));
            }
            if knows(known) {
                return Err(LeaveOutError::Knows(*node));
            }
            if known.is_there {
                return Err(LeaveOutError::IsThere(*node));
            }
        }
        let ordering: Vec<NodeId> = self.network.system_replicas().members.iter().map(|member| member.node).collect();
        let known = status.nodes.iter().filter(|node| knows(node) && ordering.contains(&node.node)).count();
        let needed = quorum(ordering.len());
        if known < needed {
            return Err(LeaveOutError::NoQuorum { rules: status.newest, known, needed });
        }
        tracing::info!(?nodes, rules = %status.newest, "this node votes for newer rules without these nodes while they are offline");
        *self.left_out.lock() = nodes;
        self.network.note_change(LedgerId::SYSTEM);
        Ok(())
    }

    /// Logs changes in the rules in force, and in the nodes that hold back newer ones.
    pub(crate) fn report_rules(&self, peers: &Peers, (in_force, told): &mut (Rules, Vec<String>)) {
        let status = self.status(peers);
        if status.in_force > *in_force {
            tracing::info!("rules {} are in force: nodes cannot go back to earlier releases", status.in_force);
            *in_force = status.in_force;
        }
        let name = |node: &NodeStatus| {
            let program = node.about.as_ref().map_or("away", |about| &about.program);
            format!("node {} of {} ({program})", node.node, node.org)
        };
        let waiting: Vec<String> = status.outdated().map(name).collect();
        if !waiting.is_empty() && waiting != *told {
            let members_awaited_until = status.members_awaited_until_ms.map(waybill_types::calendar::utc);
            tracing::info!(in_force = %status.in_force, members_awaited_until, "rules {} need these nodes to be upgraded: {}", status.newest, waiting.join(", "));
        }
        *told = waiting;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two nodes of the core and a member, with the rules that each is known to support.
    fn status(known: [Option<Rules>; 3]) -> RulesStatus {
        let node = |(rules, id): (Option<Rules>, u32)| NodeStatus {
            node: NodeId(id),
            org: OrgId::new(&format!("org-{id}")).unwrap(),
            is_core: id < 3,
            orders_system_ledger: id == 1,
            about: rules.map(|rules| About { program: rules.to_string(), rules }),
            is_there: rules.is_some(),
            is_left_out: false,
        };
        let nodes = known.into_iter().zip(1..).map(node).collect();
        RulesStatus { in_force: Rules::SECOND, newest: Rules::NEWEST, nodes, members_awaited_until_ms: None }
    }

    #[test]
    fn newer_rules_wait_for_all_of_the_core_and_then_thirty_days_for_members_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let wanted = |known, day: u64| {
            let mut status = status(known);
            let now_ms = day * DAY_MS;
            status.members_awaited_until_ms = MembersGracePeriod::load(dir.path()).until_ms(&status, now_ms);
            (status.known_to_all(now_ms) == Rules::NEWEST, status.members_awaited_until_ms.map(|it| it / DAY_MS))
        };
        let old = Some(Rules::SECOND);
        let new = Some(Rules::NEWEST);
        assert_eq!(wanted([new, old, None], 100), (false, None));
        assert_eq!(wanted([new, new, None], 200), (false, Some(230)));
        assert_eq!(wanted([new, new, new], 201), (true, Some(230)));
        assert_eq!(wanted([new, new, old], 229), (false, Some(230)));
        assert_eq!(wanted([new, None, None], 230), (false, None), "the core is never passed over");
        assert_eq!(wanted([new, new, None], 230), (true, Some(230)));
        assert_eq!(wanted([new, new, old], 230), (true, Some(230)));
    }
}
