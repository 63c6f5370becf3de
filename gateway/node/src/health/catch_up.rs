//! Decides when a node can serve reads, and whether it has fetched what it missed.
//!
//! A node can only have missed something while it was down or cut off. So it compares itself with the others after its
//! start and whenever a peer comes back, and does nothing in between. It counts as behind only if it knows of blocks
//! that it lacks and a peer is there to send them. The absence of other nodes never makes it unready.
//!
//! A member may have been off for weeks. If it reaches the core when it starts, it serves neither clients nor partners
//! until it has caught up.

use super::Peer;
use crate::ledgers::Ledgers;
use crate::newest::{self, PROGRESS_INTERVAL, STALL_MAX};
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use waybill_consensus::node::Node;
use waybill_types::network::Role;
use waybill_types::{Height, LedgerId, NodeId};

/// How long running peers take at most to reach a node that has started: they dial every two seconds.
pub(super) const CONTACT_TIME: Duration = Duration::from_secs(3);
/// A node that was ready stays so for this long while it catches up. All nodes check at once when a peer comes back.
const TOLERATED: Duration = Duration::from_secs(10);
/// The most ledgers whose heights are asked for at once. A peer answers only 16 of our calls at a time.
const ASKED_AT_ONCE: usize = 8;
/// Replicas that are still behind after this time are told to fetch their blocks, again and again.
const REMIND_EVERY: Duration = Duration::from_secs(5);
const PEERS_INTERVAL: Duration = Duration::from_secs(1);

/// How far a node has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// It cannot serve reads yet.
    #[default]
    Starting,
    /// It serves what it has, and others have more.
    CatchingUp,
    /// It lacks nothing that it could get.
    Current,
}

/// Where a node's stage is published. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Startup(pub(super) watch::Sender<Stage>);

impl Startup {
    /// Whether this is a member that may have missed erasures and revocations while it was off.
    pub fn withholds(&self, node: &Node) -> bool {
        *self.0.borrow() == Stage::Starting && node.is_member()
    }
}

/// Keeps `stage` current, for ever.
pub(super) async fn run(ledgers: &Ledgers, stage: &watch::Sender<Stage>) {
    let node = &ledgers.consensus;
    let contact_by = Instant::now() + CONTACT_TIME.saturating_sub(node.waited_for_peers()).max(PEERS_INTERVAL);
    let alone = async {
        // The other nodes may know more than our disk does, so give them time to reach us first.
        tokio::time::sleep_until(contact_by).await;
        ledgers.watch(node.global_status(), || knows_its_topics(node).then_some(())).await;
    };
    let is_alone = tokio::select! {
        () = joined(ledgers) => false,
        () = alone => true,
    };
    // A node that was ready stays so when this task starts again.
    if *stage.borrow() == Stage::Starting && (is_alone || !node.is_member()) {
        stage.send_replace(Stage::CatchingUp);
    }
    let mut peers = online(node);
    catch_up(node, contact_by.saturating_duration_since(Instant::now()).max(PEERS_INTERVAL)).await;
    loop {
        stage.send_replace(Stage::Current);
        let returned = loop {
            waybill_tasks::tick(PEERS_INTERVAL).await;
            let before = std::mem::replace(&mut peers, online(node));
            let returned: Vec<NodeId> = peers.iter().copied().filter(|peer| !before.contains(peer)).collect();
            if !returned.is_empty() {
                break returned;
            }
        };
        let mut catching_up = pin!(catch_up_with(node, &returned));
        if timeout(TOLERATED, &mut catching_up).await.is_err() {
            if may_have_been_cut_off(&super::peers(node), &returned) {
                stage.send_replace(Stage::CatchingUp);
            }
            catching_up.await;
        }
    }
}

/// Whether a returning peer is of the core or of our own organisation, so that this node may have been the one cut off.
///
/// Other peers must not make us unready. A member that returns with a backlog leaves all our nodes equally behind, and
/// a load balancer would drop them all.
fn may_have_been_cut_off(peers: &[Peer], returned: &[NodeId]) -> bool {
    peers.iter().any(|peer| peer.counts && returned.contains(&peer.node))
}

/// See [`Monitor::has_joined`](super::Monitor::has_joined).
pub(super) fn has_joined(node: &Node) -> bool {
    node.system_height().is_some() && node.is_in_touch()
}

/// Waits for [`has_joined`].
pub(super) async fn joined(ledgers: &Ledgers) {
    let node = &ledgers.consensus;
    let watched = || ledgers.watch(node.global_status(), || has_joined(node).then_some(()));
    // No event tells of a new link.
    while timeout(2 * PROGRESS_INTERVAL, watched()).await.is_err() && !has_joined(node) {}
}

/// Whether the global ledger, where clients' requests look up topics and permissions, has all that our system replica
/// has certified.
fn knows_its_topics(node: &Node) -> bool {
    node.system_height().is_some_and(|height| node.global().height(LedgerId::SYSTEM) >= height)
}

fn online(node: &Node) -> Vec<NodeId> {
    node.contacts().into_iter().map(|contact| contact.node).collect()
}

/// Catches up after peers have returned. If they are all members, they can be ahead only on the ledgers that they
/// sequence.
async fn catch_up_with(node: &Node, returned: &[NodeId]) {
    let roster = node.roster();
    let system = node.global().system();
    let orgs: BTreeSet<_> = returned.iter().filter_map(|peer| roster.owner(*peer)).collect();
    if node.is_member() || orgs.iter().any(|org| roster.role(org) != Some(Role::Member)) {
        return catch_up(node, CONTACT_TIME).await;
    }
    let theirs = system.topics().filter(|topic| orgs.contains(&topic.owner)).flat_map(|topic| topic.ledgers());
    await_replicas(node, theirs.filter(|ledger| node.replica(*ledger).is_some()).collect(), CONTACT_TIME).await;
}

/// Waits until the global ledger is as far as the network's is now, and then each replica as far as its ledger.
pub(super) async fn catch_up(node: &Node, leader_timeout: Duration) {
    // The organisation's ledger has the private topics, and restrictions that no other ledger may have yet.
    let (is_current, _) =
        tokio::join!(newest::await_global(node, leader_timeout), node.organisation_barrier(leader_timeout));
    let since = Instant::now();
    while is_current.is_some() && node.has_unstarted() && since.elapsed() < STALL_MAX {
        sleep(PROGRESS_INTERVAL).await;
    }
    await_replicas(node, node.replicas().into_iter().map(|replica| replica.ledger).collect(), leader_timeout).await;
}

async fn await_replicas(node: &Node, ledgers: Vec<LedgerId>, leader_timeout: Duration) {
    let asked =
        stream::iter(ledgers).map(|ledger| async move { (ledger, newest::height(node, ledger, leader_timeout).await) });
    let mut wanted: Vec<_> = asked.buffered(ASKED_AT_ONCE).collect().await;
    let mut reminded_at = Instant::now();
    let mut lacking = (Height::MAX, Instant::now());
    loop {
        let peers = online(node);
        wanted.retain(|(ledger, height)| can_get_more(node, *ledger, *height, &peers));
        let executed = |ledger| node.replica(ledger).map_or(0, |replica| replica.progress().borrow().executed);
        let blocks = wanted.iter().map(|(ledger, height)| height.saturating_sub(executed(*ledger)));
        let blocks = blocks.fold(0, Height::saturating_add);
        if blocks < lacking.0 {
            lacking = (blocks, Instant::now());
        }
        // A member cannot verify these heights, so it gives up once it stops making progress. So does the core on
        // ledgers that only members sequence, since one that has revoked our access may never give us their blocks.
        if lacking.1.elapsed() > STALL_MAX {
            wanted.retain(|(ledger, _)| !node.is_member() && has_replica_in_core(node, *ledger));
        }
        let Some((first, height)) = wanted.first() else { return };
        if reminded_at.elapsed() >= REMIND_EVERY {
            reminded_at = Instant::now();
            let progress = node.replica(*first).map(|replica| *replica.progress().borrow());
            tracing::info!(ledgers = wanted.len(), %first, height, ?progress, "still catching up");
            for (ledger, height) in &wanted {
                node.replica(*ledger).inspect(|replica| replica.catch_up_to(*height));
            }
        }
        sleep(PROGRESS_INTERVAL).await;
    }
}

fn has_replica_in_core(node: &Node, ledger: LedgerId) -> bool {
    let roster = node.roster();
    let replicas = node.replica(ledger).map(|replica| replica.membership());
    replicas.is_some_and(|it| it.members.iter().any(|replica| roster.role(&replica.org) != Some(Role::Member)))
}

/// Whether we keep a ledger, lack blocks up to this height, and one of these peers may have them.
fn can_get_more(node: &Node, ledger: LedgerId, height: Height, peers: &[NodeId]) -> bool {
    let Some(replica) = node.replica(ledger) else { return false };
    let executed = replica.progress().borrow().executed;
    node.follows(&replica)
        && executed < height
        && match node.is_member() {
            true => node.sources(ledger).iter().any(|source| peers.contains(source)),
            false => replica.membership().members.iter().any(|member| peers.contains(&member.node)),
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::OrgId;

    #[test]
    fn a_returning_member_alone_does_not_make_a_node_unready() {
        let peers = [(1, "core", true), (2, "member", false)].map(|(node, org, counts)| Peer {
            node: NodeId(node),
            org: OrgId::new(org).unwrap(),
            is_self: false,
            counts,
            connected: true,
            clock_offset_ms: None,
            release: None,
        });
        assert!(!may_have_been_cut_off(&peers, &[NodeId(2)]));
        assert!(may_have_been_cut_off(&peers, &[NodeId(1), NodeId(2)]));
    }
}
