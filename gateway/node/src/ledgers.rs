//! Gives the rest of the node access to its ledgers, to read their state and to submit changes.

use super::introduction;
use crate::listener::{Address, Listener};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_consensus::replica::{Executed, ReplicaHandle, SubmitError};
use waybill_ledger::organisation::{Answer, Command, Organisation};
use waybill_ledger::partition::ReadError;
use waybill_ledger::state_machine::{SystemState, Topic};
use waybill_protocol::error::Refusal;
use waybill_raft::StatusWatch;
use waybill_types::entry::{Advance, Config};
use waybill_types::{Codec, LedgerEntry, LedgerId, NodeId, OrgId, Outcome};

/// How long to wait for the outcome of an entry on a partition's ledger.
pub(crate) const ORDERED_WITHIN: Duration = Duration::from_secs(10);
/// The pause before another attempt when a replica's queue is full.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
const ORGANISATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits, after a start, for the organisation's ledger to load.
const LOADING_TIMEOUT: Duration = Duration::from_secs(2);

/// The network's ledgers and the organisation's own, as one node keeps them.
#[derive(Clone)]
pub struct Ledgers {
    /// The organisation that runs this node.
    pub org: OrgId,
    /// This node's id, which is also its Kafka broker id.
    pub node: NodeId,
    /// Whether the node stores payloads, or uses a connector that does. Otherwise it is only a witness.
    pub trades: bool,
    /// Replicas, Raft groups, and links to other nodes.
    pub consensus: Node,
    /// Held while a change that may give access is checked and queued, so that the next check sees it.
    pub opening: Arc<tokio::sync::Mutex<()>>,
    /// Held while this node reads and changes a topic's choices, so that its own commands do not race with each other.
    pub choosing: Arc<tokio::sync::Mutex<()>>,
}

/// Why clients cannot use a shared topic at a node that was restored alone.
pub const NOT_REJOINED: &str = "this node was restored while the core was off, and serves no shared topic until it has \
     rejoined: see `waybill status`";

/// A partition that this node serves.
#[derive(Clone, Debug)]
pub struct Partition {
    /// The topic to which the partition belongs.
    pub topic: Arc<Topic>,
    /// Our replica of the partition.
    pub replica: ReplicaHandle,
}

impl Partition {
    /// Kafka's leader epoch. It is the partition's epoch and not the PBFT view, since a view change does not change a
    /// client's leader.
    pub fn leader_epoch(&self) -> i32 {
        self.replica.membership().epoch as i32
    }

    /// Checks the client's leader epoch (KIP-320). -1 means none.
    pub fn check_leader_epoch(&self, claimed: i32) -> Result<(), Refusal> {
        match claimed.cmp(&self.leader_epoch()) {
            _ if claimed < 0 => Ok(()),
            std::cmp::Ordering::Less => Err(Refusal::FencedLeaderEpoch),
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Greater => Err(Refusal::UnknownLeaderEpoch),
        }
    }

    /// Whether our replica has stopped permanently. What it has executed can still be read.
    pub fn has_halted(&self) -> bool {
        self.replica.progress().borrow().halted
    }

    /// The configuration in force. A partition that is served has one: see [`Ledgers::partition`].
    pub fn config(&self) -> Result<Arc<Config>, Refusal> {
        self.replica.reader.config().ok_or(Refusal::UnknownTopicOrPartition)
    }
}

impl Ledgers {
    /// Organisations, nodes and topics, as this node knows them. Our private topics and queued restrictions are
    /// included.
    pub fn system(&self) -> Arc<SystemState> {
        self.consensus.global().system()
    }

    /// The organisation's own ledger: users, ACLs, names, groups.
    pub fn organisation(&self) -> &Organisation {
        self.consensus.organisation()
    }

    /// The time by the node's clock.
    pub fn now_ms(&self) -> u64 {
        self.consensus.clock().now_ms()
    }

    /// See [`Time::removal_ms`](waybill_consensus::node::Time::removal_ms).
    pub fn removal_ms(&self) -> u64 {
        self.consensus.time().removal_ms()
    }

    /// Returns the latest time that may be true, in milliseconds since 1970. The expiry of access is judged against it.
    pub fn access_ms(&self) -> u64 {
        self.consensus.time().latest_ms()
    }

    /// Kafka's cluster id: the network's.
    pub fn cluster_id(&self) -> String {
        self.consensus.network().0.to_string()[..22].to_string()
    }

    /// The partition of a topic, if this node serves it: its replica is here and the ledger has begun.
    pub fn partition(&self, topic: &Arc<Topic>, index: i32) -> Result<Partition, Refusal> {
        let unknown = Refusal::UnknownTopicOrPartition;
        let partition = u32::try_from(index).map_err(|_| unknown)?;
        if partition as usize >= topic.partitions.len() {
            return Err(unknown);
        }
        let replica = self.consensus.replica(LedgerId::new(topic.id, partition)).ok_or(Refusal::NotLeader)?;
        if replica.reader.config().is_none() {
            return Err(Refusal::NotLeader);
        }
        Ok(Partition { topic: topic.clone(), replica })
    }

    /// The organisation's live gateways, with their addresses for a client of this listener, sorted by id.
    pub fn gateways(&self, listener: &Listener) -> Vec<(NodeId, Address)> {
        if let Some(staying) = self.gateways_after_dismissal(listener) {
            return staying;
        }
        let serving = self.consensus.siblings().borrow().serving.clone();
        introduction::gateways(&self.consensus, self.node, listener, |node| serving.contains(node))
    }

    /// Like `gateways`, but includes those that may be restarting, as Kafka does. librdkafka discards a broker that is
    /// not listed, and if that was its group's coordinator, `send_offsets_to_transaction` waits for it forever.
    pub fn brokers(&self, listener: &Listener) -> Vec<(NodeId, Address)> {
        if let Some(staying) = self.gateways_after_dismissal(listener) {
            return staying;
        }
        let gone = self.consensus.siblings().borrow().gone.clone();
        let system = self.system();
        let is_ours = |node: &NodeId| system.roster().nodes_of(&self.org).iter().any(|ours| ours.id == *node);
        let mut brokers =
            introduction::gateways(&self.consensus, self.node, listener, |node| is_ours(node) && !gone.contains(node));
        // A node that has just joined can be serving before our copy of the system ledger has it.
        brokers.extend(self.gateways(listener).into_iter().filter(|(node, _)| *node != self.node && !is_ours(node)));
        brokers
    }

    /// If this node has been dismissed, returns the organisation's remaining gateways. It can no longer ask which of
    /// them are live, and a client that it told only of itself would never find them.
    fn gateways_after_dismissal(&self, listener: &Listener) -> Option<Vec<(NodeId, Address)>> {
        let roster = self.consensus.roster();
        if roster.member(self.node).is_some() {
            return None;
        }
        let stays = |node: &NodeId| roster.member(*node).is_some();
        let mut staying = introduction::gateways(&self.consensus, self.node, listener, stays);
        staying.retain(|(node, _)| stays(node));
        (!staying.is_empty()).then_some(staying)
    }

    /// The gateway that clients should use for a ledger: the assigned one, or else the first in order of preference.
    pub fn leader(&self, ledger: LedgerId, gateways: &[(NodeId, Address)]) -> NodeId {
        let is_there = |node: &NodeId| gateways.iter().any(|(there, _)| there == node);
        let assigned = self.organisation().assignment(ledger).map(|assignment| assignment.leader).filter(is_there);
        let preferred = assigned.or_else(|| self.consensus.gateways(ledger).into_iter().find(is_there));
        // If the preferred node is a separate connector, which serves no clients, spread its partitions over the
        // gateways.
        let next = || gateways.get(turn(ledger) % gateways.len().max(1)).map(|(node, _)| *node);
        preferred.or_else(next).unwrap_or(self.node)
    }

    /// Sequences a command on the organisation ledger, and waits until this node has applied it.
    pub async fn write_organisation(&self, command: Command) -> Result<Answer, Refusal> {
        let answer = self.consensus.write_organisation(command.to_bytes(), ORGANISATION_TIMEOUT).await;
        let answer = answer.map_err(|error| {
            tracing::error!(%error, "the organisation's ledger does not answer");
            Refusal::CoordinatorUnavailable
        })?;
        Answer::from_bytes(&answer).map_err(|error| {
            tracing::error!(%error, "invalid response from the organisation's ledger");
            Refusal::Internal
        })
    }

    /// Waits until this node has applied everything that the organisation's ledger had at the time of the call.
    pub async fn organisation_loaded(&self) -> Result<(), Refusal> {
        let here = self.consensus.organisation_barrier(LOADING_TIMEOUT).await;
        here.map_err(|_| Refusal::CoordinatorLoading)
    }

    /// Waits like [`organisation_loaded`](Self::organisation_loaded), but as long as a write would and with its error.
    pub(crate) async fn catch_up_with_organisation(&self) -> Result<(), Refusal> {
        self.consensus.organisation_barrier(ORGANISATION_TIMEOUT).await.map_err(|error| {
            tracing::error!(%error, "the organisation's ledger does not answer");
            Refusal::CoordinatorUnavailable
        })
    }

    /// Waits until [`Ledgers::system`] shows all that our replica of the system ledger has executed so far.
    pub async fn system_loaded(&self, deadline: Instant) -> Result<(), Refusal> {
        let replica = self.consensus.replica(LedgerId::SYSTEM).filter(|_| !self.consensus.is_hidden());
        let executed = replica.map_or(0, |replica| replica.reader.executed_height());
        let shows = || (self.consensus.global().height(LedgerId::SYSTEM) >= executed).then_some(());
        let shown = self.watch(self.consensus.global_status(), shows);
        tokio::time::timeout_at(deadline, shown).await.map_err(|_| Refusal::RequestTimedOut)
    }

    /// Waits until `found` returns a value. It may depend on topics, replicas or the organisation's ledger.
    pub async fn wait_for<T>(&self, deadline: Instant, found: impl Fn() -> Option<T>) -> Result<T, Refusal> {
        let found = self.watch(self.consensus.organisation_status(), found);
        tokio::time::timeout_at(deadline, found).await.map_err(|_| Refusal::RequestTimedOut)
    }

    /// Calls `found` whenever topics, replicas or this Raft group change.
    pub async fn watch<T>(&self, mut group: StatusWatch, found: impl Fn() -> Option<T>) -> T {
        let mut events = self.consensus.topic_events();
        loop {
            tokio::select! {
                _ = events.next() => {}
                Some(_) = group.changed() => {}
            }
            if let Some(found) = found() {
                return found;
            }
        }
    }
}

/// Wakes whenever the organisation's ledger may have changed.
pub struct Changes(StatusWatch);

impl Changes {
    /// Subscribes to changes of the organisation ledger.
    pub fn of(ledgers: &Ledgers) -> Self {
        Changes(ledgers.consensus.organisation_status())
    }

    /// Waits for the next possible change. Never resolves once the node has stopped.
    pub async fn next(&mut self) {
        if self.0.changed().await.is_none() {
            std::future::pending().await
        }
    }
}

/// Submits an entry, waiting while the replica's queue is full. Each attempt builds it anew, since the ledger's rules
/// may have changed.
pub(crate) async fn submit_when_ready(
    replica: &ReplicaHandle,
    entry: impl Fn() -> LedgerEntry,
) -> Result<oneshot::Receiver<Executed>, SubmitError> {
    when_ready(|| replica.submit(entry())).await
}

/// Repeats a submission for as long as its queue is full.
pub(crate) async fn when_ready<T>(submit: impl Fn() -> Result<T, SubmitError>) -> Result<T, SubmitError> {
    loop {
        match submit() {
            Err(SubmitError::Busy) => tokio::time::sleep(BUSY_PAUSE).await,
            submitted => return submitted,
        }
    }
}

/// Submits a ledger entry once, and waits for its outcome for up to [`ORDERED_WITHIN`].
pub async fn order(replica: &ReplicaHandle, entry: LedgerEntry) -> Result<Outcome, SubmitError> {
    replica.order(entry, Instant::now() + ORDERED_WITHIN).await
}

/// A ledger entry that changes nothing. Once it has executed, no entry that this node submitted earlier can still
/// execute.
pub(crate) fn no_op() -> LedgerEntry {
    LedgerEntry::Advance(Advance { log_start: 0 })
}

/// Like [`order`], but returns only whether the entry was executed, whatever its outcome.
///
/// It is for callers that simply try again otherwise. `what` names the entry in the log if there is no outcome.
pub async fn is_executed(replica: &ReplicaHandle, what: &'static str, entry: LedgerEntry) -> bool {
    let outcome = order(replica, entry).await;
    if let Err(error) = &outcome {
        tracing::debug!(ledger = %replica.ledger, what, %error, "a submission has no outcome");
    }
    outcome.is_ok()
}

/// A number that grows by one from each partition of a topic to the next, and starts elsewhere for each topic.
pub fn turn(ledger: LedgerId) -> usize {
    ledger.partition as usize + usize::from(ledger.topic.0[0])
}

/// The error message for a ledger that cannot be read.
pub fn unreadable(error: ReadError) -> String {
    format!("the ledger cannot be read: {error}")
}
