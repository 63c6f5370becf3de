//! Tracks Kafka's in-sync replicas, which here are those that are connected and have signed a recent checkpoint.
//!
//! A certificate has only the signatures of a quorum, so a healthy replica is often missing from it. A replica that
//! stays missing is asked for its height. Up to that height it has either signed the checkpoints or fetched their
//! certificates. An idle partition has no new checkpoints, so no replica is asked about it.

use super::quorums::{Quorums, Stall};
use futures_util::{StreamExt, stream};
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::{Movements, Node};
use waybill_consensus::replica::ReplicaHandle;
use waybill_links::Service;
use waybill_types::{Codec, Height, LedgerId, NodeId};

/// A replica that has not reached a checkpoint after this time is out of sync: Kafka's `replica.lag.time.max.ms`.
const LAG_MAX: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Questions in one round, and at a time. A peer answers only 16 of our calls at a time, and Raft needs some.
const QUESTIONS_MAX: usize = 512;
const QUESTIONS_AT_ONCE: usize = 4;

/// A partition's replica on a node.
type Replica = (LedgerId, NodeId);

/// The replicas on other nodes that have missed a checkpoint for too long.
pub(super) type Lagging = Arc<RwLock<BTreeSet<Replica>>>;

/// Says which replicas are in sync. Made for one request.
pub struct InSync {
    quorums: Arc<Quorums>,
    online: Vec<NodeId>,
    lagging: Lagging,
}

impl InSync {
    pub(super) fn new(quorums: &Arc<Quorums>, lagging: &Lagging) -> Self {
        InSync { quorums: quorums.clone(), online: quorums.online(), lagging: lagging.clone() }
    }

    /// Why a partition cannot be written now, if it cannot.
    pub fn stall(&self, replica: &ReplicaHandle) -> Option<Stall> {
        self.quorums.check_among(replica, &self.online).err()
    }

    /// Whether a node is this one, or is connected and responds.
    pub fn is_online(&self, node: NodeId) -> bool {
        self.online.contains(&node)
    }

    /// Whether a node's copy of a ledger is in sync.
    pub fn contains(&self, ledger: LedgerId, node: NodeId) -> bool {
        let me = self.quorums.node();
        if node == me.id() {
            return me.replica(ledger).is_none_or(|replica| !replica.progress().borrow().halted);
        }
        self.is_online(node) && !self.lagging.read().contains(&(ledger, node))
    }
}

/// A checkpoint that a replica is not known to have reached.
#[derive(Clone, Copy, Debug)]
struct Missed {
    height: Height,
    /// When the replica must have reached it. After that: when to ask again.
    due: Instant,
}

/// The replicas that are missing from certificates.
#[derive(Debug, Default)]
struct Unconfirmed {
    missed: BTreeMap<Replica, Missed>,
    lagging: Lagging,
}

/// Keeps `lagging` current, for ever.
pub(super) async fn run(quorums: &Arc<Quorums>, lagging: &Lagging) {
    let node = quorums.node();
    let mut movements = Movements::new(node);
    let mut unconfirmed = Unconfirmed { missed: BTreeMap::new(), lagging: lagging.clone() };
    // The last certificate that was looked at. A change of the system ledger can report idle partitions as active.
    let mut seen = BTreeMap::<LedgerId, Height>::new();
    loop {
        waybill_tasks::tick(INTERVAL).await;
        let now = Instant::now();
        for ledger in movements.take([]).into_keys() {
            match signers(node, ledger) {
                Some((height, _)) if seen.insert(ledger, height) == Some(height) => {}
                Some((height, members)) => unconfirmed.on_certificate(ledger, height, &members, now),
                None => {
                    seen.remove(&ledger);
                    unconfirmed.on_certificate(ledger, 0, &[], now);
                }
            }
        }
        let in_sync = InSync::new(quorums, lagging);
        let due = unconfirmed.due(now, |peer| in_sync.is_online(peer));
        let ask = |replica| async move { (replica, height_of(node, replica).await) };
        let mut answers = stream::iter(due).map(ask).buffer_unordered(QUESTIONS_AT_ONCE);
        while let Some((replica, height)) = answers.next().await {
            unconfirmed.on_answer(replica, height, seen.get(&replica.0).copied().unwrap_or(0), Instant::now());
        }
    }
}

/// The height of a ledger's newest certificate, and for each of its other replicas whether it has signed that.
fn signers(node: &Node, ledger: LedgerId) -> Option<(Height, Vec<(NodeId, bool)>)> {
    let reader = &node.replica(ledger).filter(|_| ledger != LedgerId::SYSTEM)?.reader;
    let certificate = reader.latest_certificate()?;
    let height = certificate.checkpoint.height;
    let has_signed = |index| certificate.signatures.iter().any(|(signer, _)| usize::from(*signer) == index);
    let membership = reader.membership_at(height);
    let members = membership.members.iter().enumerate().map(|(index, member)| (member.node, has_signed(index)));
    Some((height, members.filter(|(member, _)| *member != node.id()).collect()))
}

/// The last block that a replica says it has executed. One that has stopped gives no answer.
async fn height_of(node: &Node, (ledger, peer): Replica) -> Option<Height> {
    let answer = node.links().call(peer, Service::Height, ledger.to_bytes(), ANSWER_TIMEOUT).await.ok()?;
    Height::from_bytes(&answer).ok()
}

impl Unconfirmed {
    /// Takes a ledger's other members, each with whether it has signed the checkpoint at this height.
    fn on_certificate(&mut self, ledger: LedgerId, height: Height, members: &[(NodeId, bool)], now: Instant) {
        let known = self.missed.range((ledger, NodeId(0))..=(ledger, NodeId(u32::MAX))).map(|(replica, _)| *replica);
        let settled: Vec<_> = known.filter(|(_, node)| !members.contains(&(*node, false))).collect();
        settled.into_iter().for_each(|replica| self.confirm(replica));
        for (node, _) in members.iter().filter(|(_, has_signed)| !has_signed) {
            self.missed.entry((ledger, *node)).or_insert(Missed { height, due: now + LAG_MAX });
        }
    }

    /// The replicas to ask now, longest overdue first. An overdue one that is offline lags until it is back and
    /// answers.
    fn due(&self, now: Instant, is_online: impl Fn(NodeId) -> bool) -> Vec<Replica> {
        let overdue = self.missed.iter().filter(|(_, missed)| missed.due <= now);
        let (mut online, offline): (Vec<_>, Vec<_>) = overdue.partition(|((_, node), _)| is_online(*node));
        self.lagging.write().extend(offline.into_iter().map(|(replica, _)| *replica));
        online.sort_by_key(|(_, missed)| missed.due);
        online.into_iter().take(QUESTIONS_MAX).map(|(replica, _)| *replica).collect()
    }

    /// Handles a replica's answer about its height, or the lack of one. `newest` is the height of the newest
    /// certificate.
    fn on_answer(&mut self, replica: Replica, height: Option<Height>, newest: Height, now: Instant) {
        let Some(missed) = self.missed.get_mut(&replica) else { return };
        match height {
            Some(height) if height >= newest => self.confirm(replica),
            Some(height) if height >= missed.height => {
                *missed = Missed { height: newest, due: now + LAG_MAX };
                self.lagging.write().remove(&replica);
            }
            _ => {
                *missed = Missed { height: newest, due: now + INTERVAL };
                self.lagging.write().insert(replica);
            }
        }
    }

    fn confirm(&mut self, replica: Replica) {
        self.missed.remove(&replica);
        self.lagging.write().remove(&replica);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;

    const LEDGER: LedgerId = LedgerId::new(TopicId([1; 16]), 0);
    const SLOW: Replica = (LEDGER, NodeId(4));

    /// Node 4 has not signed the checkpoint at height 7. Returns also when that is overdue.
    fn missing_one() -> (Unconfirmed, Instant) {
        let mut unconfirmed = Unconfirmed::default();
        let now = Instant::now();
        unconfirmed.on_certificate(LEDGER, 7, &[(NodeId(2), true), (NodeId(3), true), (NodeId(4), false)], now);
        assert_eq!(unconfirmed.due(now, |_| true), []);
        (unconfirmed, now + LAG_MAX)
    }

    fn lags(unconfirmed: &Unconfirmed) -> bool {
        unconfirmed.lagging.read().contains(&SLOW)
    }

    #[test]
    fn a_replica_that_was_merely_not_among_the_first_to_sign_is_asked_once() {
        let (mut unconfirmed, later) = missing_one();
        assert_eq!((unconfirmed.due(later, |_| true), lags(&unconfirmed)), (vec![SLOW], false));
        unconfirmed.on_answer(SLOW, Some(7), 7, later);
        assert!(unconfirmed.missed.is_empty() && !lags(&unconfirmed));
    }

    #[test]
    fn a_connected_replica_that_is_behind_or_has_stopped_lags_until_it_signs_again() {
        for answer in [Some(6), None] {
            let (mut unconfirmed, later) = missing_one();
            unconfirmed.on_answer(SLOW, answer, 20, later);
            unconfirmed.on_answer(SLOW, Some(19), 30, later + INTERVAL);
            assert!(lags(&unconfirmed), "it has to reach what was new when it was last asked");
            unconfirmed.on_certificate(LEDGER, 31, &[(NodeId(4), true)], later + INTERVAL);
            assert!(unconfirmed.missed.is_empty() && !lags(&unconfirmed));
        }
    }

    #[test]
    fn a_replica_that_was_away_lags_until_it_has_caught_up() {
        let (mut unconfirmed, later) = missing_one();
        assert_eq!((unconfirmed.due(later, |_| false), lags(&unconfirmed)), (vec![], true));
        assert_eq!((unconfirmed.due(later, |_| true), lags(&unconfirmed)), (vec![SLOW], true));
        unconfirmed.on_answer(SLOW, Some(7), 7, later);
        assert!(!lags(&unconfirmed));
    }
}
