//! The nodes of our organisation: which of them serve each ledger to clients, and which are reachable.
//!
//! Faults are counted per organisation, so an organisation normally runs at most one replica of a partition. Its
//! clients must keep working when that node is down. So all its nodes follow the ledgers that it may see, as
//! *learners*, which get blocks but do not vote. An organisation without a replica has only learners.

use super::{Running, Shared};
use crate::peers::Service;
use bytes::Bytes;
use dashmap::mapref::multiple::RefMulti;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use waybill_ledger::contract::SystemState;
use waybill_types::{LedgerId, Membership, NodeId};

/// How often we poll the organisation's other nodes.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// How long an unresponsive node is assumed to be restarting. Kafka's `broker.session.timeout.ms` is 9 s.
const GONE_AFTER: Duration = Duration::from_secs(10);
/// The answer of a node that serves clients.
const SERVING: &[u8] = b"serving";
/// The answer of a node that is running but does not serve clients.
const THERE: &[u8] = b"there";
/// How long a node may take to answer.
const PATIENCE: Duration = Duration::from_millis(1500);
/// How many missed answers are tolerated. After one more, the node is considered away and its clients go elsewhere.
const MISSED_MAX: u32 = 1;

impl Shared {
    pub(super) fn organisation_size(&self) -> usize {
        self.roster().nodes_of(&self.identity.org).len()
    }

    /// Our organisation's nodes that serve a ledger to clients, in order of preference: the one with a replica, then
    /// the others in an order that varies by partition.
    pub(super) fn gateways(&self, ledger: LedgerId, members: &Membership) -> Vec<NodeId> {
        let roster = self.roster();
        let nodes = roster.nodes_of(&self.identity.org);
        // If the organisation has connectors, a node without one cannot serve its clients.
        let trades = nodes.iter().any(|node| node.connector_address.is_some());
        let serving = nodes.iter().filter(|node| !trades || node.connector_address.is_some());
        let mut nodes = preferred(serving.map(|node| node.id).collect(), ledger, members);
        let system = self.global.system();
        // As in Kafka, a reassignment names the preferred leader first. That matters where an organisation has several replicas.
        if system.wanted(ledger).is_some() && system.rules().balance_load() {
            nodes.sort_by_key(|node| members.index_of(*node).unwrap_or(usize::MAX));
        }
        nodes
    }

    /// The nodes that get each certificate of a ledger, and may fetch its blocks and submit through its members: every
    /// node of an organisation that may see it, and its future replicas.
    pub(super) fn learners(&self, system: &SystemState, ledger: LedgerId) -> BTreeSet<NodeId> {
        let roster = self.roster();
        if ledger == LedgerId::SYSTEM {
            return roster.members().iter().map(|member| member.node).collect();
        }
        let Some(topic) = system.topic(ledger.topic) else { return BTreeSet::new() };
        let keep_it = topic.parties().flat_map(|org| roster.nodes_of(org)).map(|node| node.id);
        keep_it.chain(system.wanted(ledger).into_iter().flatten().copied()).collect()
    }

    /// Our answer to a presence poll from another node of our organisation.
    pub(super) fn presence(&self) -> Bytes {
        Bytes::from_static(if self.serves_clients() { SERVING } else { THERE })
    }

    /// Whether clients can be sent here: the node accepts them, no replica has halted, and it has caught up since it
    /// started.
    pub(super) fn serves_clients(&self) -> bool {
        if !self.open.load(Ordering::Relaxed) {
            return false;
        }
        let serves = |running: &RefMulti<'_, LedgerId, Running>| {
            let progress = *running.handle.progress.borrow();
            // Only the first catch-up counts, since a learner is always slightly behind.
            let has_been_level =
                running.has_been_level.fetch_or(!progress.behind, Ordering::Relaxed) || !progress.behind;
            has_been_level && !progress.halted
        };
        // Do not short-circuit: each replica must be checked, because each catches up at a different moment.
        self.replicas.iter().filter(|running| !serves(running)).count() == 0
    }
}

fn preferred(mut nodes: Vec<NodeId>, ledger: LedgerId, members: &Membership) -> Vec<NodeId> {
    if !nodes.is_empty() {
        let turn = ledger.partition as usize + usize::from(ledger.topic.0[0]);
        let start = turn % nodes.len();
        nodes.rotate_left(start);
    }
    nodes.sort_by_key(|node| members.index_of(*node).is_none());
    nodes
}

/// The status of our organisation's nodes, including this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Siblings {
    /// Those that answer.
    pub there: BTreeSet<NodeId>,
    /// Those to which Kafka clients can be sent.
    pub serving: BTreeSet<NodeId>,
    /// Those that have not answered for longer than a restart takes.
    pub gone: BTreeSet<NodeId>,
}

impl Siblings {
    pub(super) fn alone(me: NodeId) -> Self {
        Siblings { there: BTreeSet::from([me]), serving: BTreeSet::from([me]), gone: BTreeSet::new() }
    }
}

/// Polls our organisation's nodes to find out which are running and which serve clients, until the node stops. An open
/// link alone shows neither.
pub(super) async fn follow_presence(shared: Arc<Shared>) {
    let me = shared.me();
    let Some(peers) = shared.peers.get() else { return };
    let mut stop = shared.stopped();
    let (mut last, mut heard_at) = (BTreeMap::new(), BTreeMap::new());
    let mut revision = shared.organisation.assignments_revision();
    loop {
        let roster = shared.roster();
        let others = roster.nodes_of(&shared.identity.org).iter().map(|node| node.id);
        let others: Vec<NodeId> = others.filter(|id| *id != me).collect();
        let asked = others.iter().map(|node| peers.call(*node, Service::Presence, Bytes::new(), PATIENCE));
        let answered = tokio::select! {
            answered = join_all(asked) => answered,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        let mut siblings = Siblings::alone(me);
        for (node, answer) in others.iter().zip(answered) {
            let heard_at = heard_at.entry(*node).or_insert_with(Instant::now);
            if answer.is_ok() {
                *heard_at = Instant::now();
            } else if heard_at.elapsed() > GONE_AFTER {
                siblings.gone.insert(*node);
            }
            let (missed, answer) = match (answer, last.remove(node)) {
                (Ok(answer), _) => (0, answer),
                // One late answer is no reason to send all clients elsewhere.
                (Err(_), Some((missed, answer))) if missed < MISSED_MAX => (missed + 1, answer),
                (Err(_), _) => continue,
            };
            siblings.there.insert(*node);
            siblings.serving.extend((answer == SERVING).then_some(*node));
            last.insert(*node, (missed, answer));
        }
        let revision_before = std::mem::replace(&mut revision, shared.organisation.assignments_revision());
        shared.siblings.send_if_modified(|known| {
            if known.serving != siblings.serving {
                *shared.serving_since.lock() = Instant::now();
                let nodes: Vec<u32> = siblings.serving.iter().map(|node| node.0).collect();
                tracing::info!(?nodes, "clients are sent to these nodes of our organisation");
            }
            let changed = *known != siblings || revision != revision_before;
            *known = siblings;
            changed
        });
        tokio::select! {
            () = tokio::time::sleep(ASK_EVERY) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::{Member, OrgId, PublicKey, TopicId};

    #[test]
    fn a_replica_comes_first_and_the_others_take_turns() {
        let member = Member { node: NodeId(2), org: OrgId::new("acme").unwrap(), key: PublicKey([0; 32]) };
        let members = Membership { epoch: 1, members: vec![member] };
        let of = |partition, nodes: &[u32]| -> Vec<u32> {
            let nodes = nodes.iter().copied().map(NodeId).collect();
            let ledger = LedgerId::new(TopicId([0; 16]), partition);
            preferred(nodes, ledger, &members).into_iter().map(|node| node.0).collect()
        };
        assert_eq!((of(0, &[1, 2, 3]), of(1, &[1, 2, 3])), (vec![2, 1, 3], vec![2, 3, 1]));
        assert_eq!((of(0, &[5, 6]), of(1, &[5, 6])), (vec![5, 6], vec![6, 5]), "without a replica");
        assert!(of(3, &[]).is_empty());
    }
}
