//! Tells which partitions cannot sequence anything, and which nodes they wait for.
//!
//! Producers, Metadata, `/readyz`, the metrics and the web page all ask here. Usually the state of the links gives the
//! answer, but a replica can also be connected and not vote. So after a time-out we submit a *probe*, a ledger entry
//! without effect, and the partition counts as stalled until the probe is executed.

use crate::ledgers::Partition;
use dashmap::DashMap;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout_at};
use waybill_consensus::node::{Node, Selection};
use waybill_consensus::replica::{Executed, Progress, ReplicaHandle};
use waybill_ledger::state_machine::Topic;
use waybill_types::network::Role;
use waybill_types::txn::TxnId;
use waybill_types::{LedgerEntry, LedgerId, NodeId, OrgId, Rules};

/// For how long after a refusal its writer counts as waiting.
const WRITER_REMEMBERED: Duration = Duration::from_secs(600);
/// How often a waiting request looks at the links.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a probe may take before its partition counts as stalled. The time-out that caused the probe may have been a
/// short one.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// Watches the clusters of a node's partitions.
pub struct Quorums {
    node: Node,
    probes: DashMap<LedgerId, Probe>,
    /// The ledgers with a replica that is no longer in the network.
    bereft: Mutex<Selection>,
    /// When a writer was last refused, or last gave up.
    refused_at: DashMap<LedgerId, Instant>,
}

struct Probe {
    since: Instant,
    executed: oneshot::Receiver<Executed>,
}

/// Why a producer waits no longer for its batch. The ledger may still execute it.
#[derive(Debug, thiserror::Error)]
pub enum WaitError {
    /// Too few replicas are connected.
    #[error("{0}")]
    Stalled(Stall),
    /// Enough are connected, and the deadline has passed.
    #[error("the partition's cluster did not answer in time")]
    TimedOut,
}

/// Why a partition cannot be written now. It displays as a sentence.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{cause}: it waits for {waits_for}")]
pub struct Stall {
    cause: String,
    /// The replicas that are away or, if all are connected, all replicas but ours. The partition may need only some of
    /// them.
    pub waits_for: Awaited,
}

/// Nodes with their organisations, in the order of their ids. It displays as a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Awaited(pub BTreeMap<NodeId, OrgId>);

/// Partitions of one topic that wait for the same nodes.
#[derive(Clone, Debug)]
pub struct Unwritable {
    /// The topic to which the partitions belong.
    pub topic: Arc<Topic>,
    /// The partitions' numbers, in ascending order.
    pub partitions: Vec<u32>,
    /// The nodes that the partitions wait for.
    pub waits_for: Awaited,
}

impl Quorums {
    pub(super) fn new(node: Node) -> Self {
        let bereft = Selection::new(&node, |node, replica| {
            let replicas = replica.membership();
            node.roster().count_among(&replicas) < replicas.size()
        });
        Quorums { node, probes: DashMap::new(), bereft: bereft.into(), refused_at: DashMap::new() }
    }

    /// The node whose links count.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Fails with the reason if it is known that a batch would not be sequenced now.
    pub fn check(&self, replica: &ReplicaHandle) -> Result<(), Stall> {
        self.check_among(replica, &self.online()).inspect_err(|_| self.note_refusal(replica))
    }

    fn note_refusal(&self, replica: &ReplicaHandle) {
        self.refused_at.insert(replica.ledger, Instant::now());
    }

    /// All stalled partitions of the topics that our organisation owns, reads or writes, by topic name.
    pub fn unwritable(&self) -> Vec<Unwritable> {
        let online = self.online();
        let system = self.node.global().system();
        // A member may be off, and an organisation may have left. That matters only while somebody wants to write.
        let is_expected =
            |org: &OrgId| org == self.node.org() || system.roster().role(org).is_some_and(|role| role != Role::Member);
        self.refused_at.retain(|_, at| at.elapsed() < WRITER_REMEMBERED);
        let are_all_online = self.node.linked().iter().all(|it| online.contains(&it.node) || !is_expected(&it.org));
        let mut suspects = if are_all_online { self.bereft.lock().replicas() } else { self.node.replicas() };
        suspects.extend(self.probes.iter().filter_map(|probe| self.node.replica(*probe.key())));
        suspects.extend(self.refused_at.iter().filter_map(|refused| self.node.replica(*refused.key())));
        suspects.sort_unstable_by_key(|replica| replica.ledger);
        suspects.dedup_by_key(|replica| replica.ledger);
        let mut found = BTreeMap::new();
        for replica in suspects {
            let Progress { member, learner, .. } = *replica.progress().borrow();
            if (member || learner)
                && let Err(Stall { waits_for, .. }) = self.check_among(&replica, &online)
                && let Some(topic) = system.topic(replica.ledger.topic)
                && topic.parties().any(|party| party == self.node.org())
                && !system.is_frozen(topic.id)
                && (self.refused_at.contains_key(&replica.ledger) || waits_for.0.values().any(is_expected))
            {
                let key = (topic.name.clone(), topic.id, waits_for.clone());
                let new = || Unwritable { topic: topic.clone(), partitions: Vec::new(), waits_for };
                found.entry(key).or_insert_with(new).partitions.push(replica.ledger.partition);
            }
        }
        found.into_values().collect()
    }

    /// Waits for a batch that has been under way from `since`. Gives up at `deadline`, or as soon as too few replicas
    /// are connected.
    pub async fn wait<F: Future>(
        &self,
        partition: &Partition,
        since: Instant,
        deadline: Instant,
        batch: F,
    ) -> Result<F::Output, WaitError> {
        let mut batch = pin!(batch);
        let mut look_at = deadline.min(since + LOOK_EVERY);
        loop {
            if let Ok(outcome) = timeout_at(look_at, &mut batch).await {
                return Ok(outcome);
            }
            check_links(&partition.replica, &self.online())
                .inspect_err(|_| self.note_refusal(&partition.replica))
                .map_err(WaitError::Stalled)?;
            if look_at == deadline {
                self.note_refusal(&partition.replica);
                self.probe(&partition.replica);
                return Err(WaitError::TimedOut);
            }
            look_at = deadline.min(Instant::now() + LOOK_EVERY);
        }
    }

    /// This node, and those that are connected and respond.
    pub(super) fn online(&self) -> Vec<NodeId> {
        self.node.contacts().into_iter().map(|contact| contact.node).chain([self.node.id()]).collect()
    }

    pub(super) fn check_among(&self, replica: &ReplicaHandle, online: &[NodeId]) -> Result<(), Stall> {
        check_links(replica, online)?;
        if !self.probes.contains_key(&replica.ledger) {
            return Ok(());
        }
        self.probes.remove_if_mut(&replica.ledger, |_, probe| !probe.is_waiting());
        let waited = self.probes.get(&replica.ledger).map(|probe| probe.since.elapsed());
        let Some(waited) = waited.filter(|waited| *waited >= STALLED_AFTER) else { return Ok(()) };
        // A replica that is connected may wait for one that is not. And the only replica may be our own.
        let suspects = [online, &[self.node.id()], &[]].map(|cleared| Awaited::all_but(replica, cleared));
        let waits_for = suspects.into_iter().find(|awaited| !awaited.0.is_empty()).unwrap_or(Awaited(BTreeMap::new()));
        Err(Stall { cause: format!("the partition's cluster has not answered for {waited:.0?}"), waits_for })
    }

    fn probe(&self, replica: &ReplicaHandle) {
        self.probes.retain(|_, probe| probe.is_waiting());
        if self.probes.contains_key(&replica.ledger) || !replica.reader.rules().is_some_and(Rules::know_txns) {
            return;
        }
        match replica.submit(LedgerEntry::Expired(TxnId::none_of(self.node.org().clone()))) {
            Ok(executed) => drop(self.probes.insert(replica.ledger, Probe { since: Instant::now(), executed })),
            Err(error) => tracing::debug!(ledger = %replica.ledger, %error, "a probe was not submitted"),
        }
    }
}

fn check_links(replica: &ReplicaHandle, online: &[NodeId]) -> Result<(), Stall> {
    let membership = replica.membership();
    let connected = membership.members.iter().filter(|member| online.contains(&member.node)).count();
    let all = membership.size();
    let needed = membership.quorum();
    if connected >= needed {
        return Ok(());
    }
    let cause = format!("{connected} of the partition's {all} replicas are connected, and it needs {needed}");
    Err(Stall { cause, waits_for: Awaited::all_but(replica, online) })
}

impl Probe {
    fn is_waiting(&mut self) -> bool {
        matches!(self.executed.try_recv(), Err(TryRecvError::Empty))
    }
}

impl Awaited {
    fn all_but(replica: &ReplicaHandle, cleared: &[NodeId]) -> Self {
        let membership = replica.membership();
        let others = membership.members.iter().filter(|member| !cleared.contains(&member.node));
        Awaited(others.map(|member| (member.node, member.org.clone())).collect())
    }
}

impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(|(node, org)| format!("node {node} of {org}")).collect();
        f.write_str(&names.join(", "))
    }
}

impl Unwritable {
    /// The partitions as a short list, such as `0-2, 5`.
    pub fn ranges(&self) -> String {
        const RANGES_MAX: usize = 8;
        let mut ranges = self.partitions.chunk_by(|before, after| before + 1 == *after).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
        let mut shown: Vec<_> = ranges.by_ref().take(RANGES_MAX).collect();
        shown.extend(ranges.next().map(|_| "…".to_owned()));
        shown.join(", ")
    }
}
