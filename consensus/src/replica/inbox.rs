//! Queues the peers' messages for the replica's task.
//!
//! Each peer has its own queue, and the queues are drained round-robin, so a flooding peer delays the others by only
//! one message at a time.
//!
//! The queues need no limit of their own: each message holds a [`QueuePermit`] from its peer's link until the task
//! takes it.

use super::Placement;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use tokio::sync::Notify;
use waybill_links::QueuePermit;
use waybill_pbft::View;
use waybill_types::{Envelope, Epoch, Height, NetworkChange, NodeId, Takeover};

/// The capacity that an empty queue keeps. Small, because there are thousands of mostly idle replicas.
const KEPT_MAX: usize = 32;

/// The next item for the task.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Arrived {
    Message {
        from: NodeId,
        bytes: Bytes,
    },
    /// The link to the peer has been established.
    Connected(NodeId),
    /// The global ledger has new members or learners for this ledger.
    Placed(Placement),
    /// The journal's segments before this one are to be removed.
    LeaveSegmentsBefore(u64),
    /// The global ledger has blocks up to this height.
    Anchored(Height),
    /// A peer has fallen silent. If it is the primary, its timeout is now shorter.
    PeerFellSilent,
    /// Deferred upkeep is due.
    UpkeepDue,
    /// Somebody is waiting for the deferred upkeep, so it is due at once.
    Hurried,
    /// A node, which may be ours, gives up its view.
    HandedOver(NodeId, Epoch, View),
    /// The owner's node, which is in this view, asks for the next view in which it is the primary.
    Reclaimed(NodeId, Epoch, View),
    /// The replicas cannot supply blocks that we lack, and the named node has them.
    FetchFrom(NodeId),
    /// The replicas are lost, and we are to continue the ledger, with these changes of the network in the same block.
    TakeOver(Box<Takeover>, Vec<NetworkChange>),
    /// A former reader's envelope, which is to be sequenced.
    LateReceipt(Envelope),
    /// This node has sent the replicas an envelope of this incarnation, bypassing this task.
    Overtaken(u64),
    /// The ledger has, or would get, two histories. The replica must halt, for this reason.
    Forked(String),
}

/// The sending side.
#[derive(Debug)]
pub(crate) struct Inbox {
    queues: Mutex<Queues>,
    filled: Notify,
}

/// The task's side. Dropping it discards the queued messages and refuses further ones.
#[derive(Debug)]
pub(super) struct InboxReader(Arc<Inbox>);

#[derive(Debug, Default)]
struct Queues {
    peers: BTreeMap<NodeId, Queue>,
    /// The peer that was served last.
    last: Option<NodeId>,
    placed: Option<Placement>,
    leave_segments_before: Option<u64>,
    anchored: Option<Height>,
    peer_fell_silent: bool,
    upkeep_is_due: bool,
    is_hurried: bool,
    handed_over: Option<Arrived>,
    reclaimed: Option<Arrived>,
    about_lost_replicas: Option<Arrived>,
    late_receipt: Option<Envelope>,
    overtaken_by: Option<u64>,
    forked: Option<String>,
    closed: bool,
}

#[derive(Debug, Default)]
struct Queue {
    connected: bool,
    messages: VecDeque<(Bytes, QueuePermit)>,
}

impl Inbox {
    /// Creates an empty inbox. Senders must check that messages come from nodes involved in this ledger.
    pub(super) fn new() -> (Arc<Self>, InboxReader) {
        let inbox = Arc::new(Inbox { queues: Mutex::default(), filled: Notify::new() });
        (inbox.clone(), InboxReader(inbox))
    }

    /// Queues a peer's message.
    pub(crate) fn put(&self, from: NodeId, bytes: Bytes, room: QueuePermit) {
        self.change(|queues| queues.peers.entry(from).or_default().messages.push_back((bytes, room)));
    }

    /// Reports that the link to a peer has been established. Repeated reports are merged.
    pub(crate) fn connected(&self, peer: NodeId) {
        self.change(|queues| queues.peers.entry(peer).or_default().connected = true);
    }

    /// Reports new members or learners. Only the latest report is delivered.
    pub(crate) fn placed(&self, placement: Placement) {
        self.change(|queues| queues.placed = Some(placement));
    }

    /// Reports that the journal's segments before this one will be removed, so the replica must rewrite what it needs
    /// from them.
    pub(crate) fn leave_segments_before(&self, segment: u64) {
        self.change(|queues| queues.leave_segments_before = Some(segment));
    }

    /// Reports the height up to which the global ledger has this ledger's blocks.
    pub(crate) fn anchored(&self, height: Height) {
        self.change(|queues| queues.anchored = Some(height));
    }

    /// Reports that a peer has fallen silent.
    pub(crate) fn peer_fell_silent(&self) {
        self.change(|queues| queues.peer_fell_silent = true);
    }

    /// Reports that deferred upkeep is due.
    pub(super) fn upkeep_is_due(&self) {
        self.change(|queues| queues.upkeep_is_due = true);
    }

    /// Reports that somebody is waiting for the deferred upkeep.
    pub(super) fn hurried(&self) {
        self.change(|queues| queues.is_hurried = true);
    }

    /// Reports that the primary gives up its view.
    pub(crate) fn handed_over(&self, from: NodeId, epoch: Epoch, view: View) {
        self.change(|queues| queues.handed_over = Some(Arrived::HandedOver(from, epoch, view)));
    }

    /// Reports that the owner's node asks to be the primary again.
    pub(crate) fn reclaimed(&self, from: NodeId, epoch: Epoch, view: View) {
        self.change(|queues| queues.reclaimed = Some(Arrived::Reclaimed(from, epoch, view)));
    }

    /// Asks the replica to sequence a former reader's envelope. It replaces any envelope that is still queued here,
    /// whose sender will then try again.
    pub(crate) fn late_receipt(&self, envelope: Envelope) {
        self.change(|queues| queues.late_receipt = Some(envelope));
    }

    /// Reports that this node has used an incarnation without this replica, which must continue after it.
    pub(crate) fn overtaken(&self, incarnation: u64) {
        self.change(|queues| queues.overtaken_by = queues.overtaken_by.max(Some(incarnation)));
    }

    /// Tells the replica to halt because of a fork.
    pub(crate) fn forked(&self, reason: String) {
        self.change(|queues| queues.forked = Some(reason));
    }

    /// Names a node that has blocks which the lost replicas can no longer give us.
    pub(crate) fn fetch_from(&self, node: NodeId) {
        self.change(|queues| queues.about_lost_replicas = Some(Arrived::FetchFrom(node)));
    }

    /// Tells the replica to take the ledger over and continue it alone. The replica ignores this if the takeover does
    /// not match its ledger, or while it is fetching.
    pub(crate) fn take_over(&self, takeover: Takeover, changes: Vec<NetworkChange>) {
        self.change(|queues| queues.about_lost_replicas = Some(Arrived::TakeOver(Box::new(takeover), changes)));
    }

    fn change(&self, change: impl FnOnce(&mut Queues)) {
        let mut queues = self.queues.lock();
        if queues.closed {
            return;
        }
        change(&mut queues);
        drop(queues);
        self.filled.notify_one();
    }
}

impl Queue {
    fn take(&mut self, node: NodeId) -> Option<Arrived> {
        if std::mem::take(&mut self.connected) {
            return Some(Arrived::Connected(node));
        }
        let (bytes, _room) = self.messages.pop_front()?;
        if self.messages.is_empty() && self.messages.capacity() > KEPT_MAX {
            self.messages = VecDeque::new();
        }
        Some(Arrived::Message { from: node, bytes })
    }
}

impl InboxReader {
    /// The next item, taking one message from each peer in turn.
    pub(super) fn take(&self) -> Option<Arrived> {
        let mut queues = self.0.queues.lock();
        if let Some(reason) = queues.forked.take() {
            return Some(Arrived::Forked(reason));
        }
        if let Some(placed) = queues.placed.take() {
            return Some(Arrived::Placed(placed));
        }
        if let Some(segment) = queues.leave_segments_before.take() {
            return Some(Arrived::LeaveSegmentsBefore(segment));
        }
        if let Some(height) = queues.anchored.take() {
            return Some(Arrived::Anchored(height));
        }
        if std::mem::take(&mut queues.peer_fell_silent) {
            return Some(Arrived::PeerFellSilent);
        }
        if std::mem::take(&mut queues.upkeep_is_due) {
            return Some(Arrived::UpkeepDue);
        }
        if std::mem::take(&mut queues.is_hurried) {
            return Some(Arrived::Hurried);
        }
        if let Some(about_view) = queues.handed_over.take().or_else(|| queues.reclaimed.take()) {
            return Some(about_view);
        }
        if let Some(order) = queues.about_lost_replicas.take() {
            return Some(order);
        }
        if let Some(incarnation) = queues.overtaken_by.take() {
            return Some(Arrived::Overtaken(incarnation));
        }
        if let Some(envelope) = queues.late_receipt.take() {
            return Some(Arrived::LateReceipt(envelope));
        }
        let Queues { peers, last, .. } = &mut *queues;
        let before = last.unwrap_or(NodeId(u32::MAX));
        let after = (Bound::Excluded(before), Bound::Unbounded);
        let in_turn = |(node, queue): (&NodeId, &mut Queue)| queue.take(*node);
        let arrived = peers.range_mut(after).find_map(in_turn);
        let arrived = arrived.or_else(|| peers.range_mut(..=before).find_map(in_turn))?;
        if let Arrived::Message { from, .. } | Arrived::Connected(from) = &arrived {
            *last = Some(*from);
        }
        Some(arrived)
    }

    /// Waits until an item may be available. Cancel-safe.
    pub(super) async fn filled(&self) {
        let has_some = || {
            let queues = self.0.queues.lock();
            queues.placed.is_some()
                || queues.forked.is_some()
                || queues.anchored.is_some()
                || queues.peer_fell_silent
                || queues.upkeep_is_due
                || queues.is_hurried
                || queues.handed_over.is_some()
                || queues.reclaimed.is_some()
                || queues.about_lost_replicas.is_some()
                || queues.late_receipt.is_some()
                || queues.overtaken_by.is_some()
                || queues.leave_segments_before.is_some()
                || queues.peers.values().any(|queue| queue.connected || !queue.messages.is_empty())
        };
        while !has_some() {
            self.0.filled.notified().await;
        }
    }
}

impl Drop for InboxReader {
    fn drop(&mut self) {
        let mut queues = self.0.queues.lock();
        queues.closed = true;
        queues.peers.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(from: u32, byte: u8) -> Arrived {
        Arrived::Message { from: NodeId(from), bytes: Bytes::from(vec![byte]) }
    }

    #[test]
    fn a_flood_of_one_peer_delays_another_by_one_message() {
        let (inbox, reader) = Inbox::new();
        for byte in 0..200 {
            inbox.put(NodeId(1), Bytes::from(vec![byte]), QueuePermit::none());
        }
        inbox.put(NodeId(3), Bytes::from(vec![7]), QueuePermit::none());
        inbox.put(NodeId(3), Bytes::from(vec![8]), QueuePermit::none());
        let taken: Vec<_> = std::iter::from_fn(|| reader.take()).take(5).collect();
        assert_eq!(taken, [message(1, 0), message(3, 7), message(1, 1), message(3, 8), message(1, 2)]);
        assert_eq!(std::iter::from_fn(|| reader.take()).count(), 197);
    }

    #[test]
    fn a_link_that_comes_up_again_and_again_is_told_once_and_before_its_messages() {
        let (inbox, reader) = Inbox::new();
        inbox.put(NodeId(2), Bytes::from(vec![1]), QueuePermit::none());
        inbox.connected(NodeId(2));
        inbox.connected(NodeId(2));
        let taken: Vec<_> = std::iter::from_fn(|| reader.take()).collect();
        assert_eq!(taken, [Arrived::Connected(NodeId(2)), message(2, 1)]);
    }

    #[tokio::test]
    async fn whoever_waits_is_woken_by_what_came_before_and_after() {
        let (inbox, reader) = Inbox::new();
        inbox.put(NodeId(1), Bytes::new(), QueuePermit::none());
        reader.filled().await;
        assert!(reader.take().is_some() && reader.take().is_none());
        let woken = tokio::spawn(async move {
            reader.filled().await;
            reader.take()
        });
        inbox.connected(NodeId(1));
        assert_eq!(woken.await.unwrap(), Some(Arrived::Connected(NodeId(1))));
    }

    #[test]
    fn an_inbox_whose_task_has_ended_keeps_nothing_and_takes_nothing() {
        let (inbox, reader) = Inbox::new();
        inbox.put(NodeId(1), Bytes::from(vec![1]), QueuePermit::none());
        drop(reader);
        inbox.put(NodeId(2), Bytes::from(vec![2]), QueuePermit::none());
        inbox.put(NodeId(9), Bytes::from(vec![2]), QueuePermit::none());
        assert!(inbox.queues.lock().peers.is_empty());
    }
}
