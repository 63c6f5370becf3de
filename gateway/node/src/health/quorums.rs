//! Tells when a partition's cluster cannot order anything, so that producers need not wait to find out.
//!
//! Mostly the links show that. A replica can also be connected and not vote. So after a time-out we submit a transaction
//! without effect, and the partition counts as stalled until that is executed.

use dashmap::DashMap;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, timeout_at};
use waybill_consensus::node::Node;
use waybill_consensus::replica::Executed;
use waybill_node::ledgers::Partition;
use waybill_types::txn::TxnId;
use waybill_types::{LedgerId, Rules, Transaction};

/// How often a waiting request looks at the links.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a probe may take, since the time-out before it may have been a short one.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// Watches the clusters of the partitions that a node writes to.
pub struct Quorums {
    node: Node,
    probes: DashMap<LedgerId, Probe>,
}

struct Probe {
    since: Instant,
    executed: oneshot::Receiver<Executed>,
}

impl Probe {
    fn is_waiting(&mut self) -> bool {
        matches!(self.executed.try_recv(), Err(TryRecvError::Empty))
    }
}

impl Quorums {
    /// Knows of no stalled partition.
    pub fn new(node: Node) -> Self {
        Quorums { node, probes: DashMap::new() }
    }

    /// The node whose links count.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Says why a batch would not be ordered now, if that is known.
    pub fn check(&self, partition: &Partition) -> Result<(), String> {
        self.check_links(partition)?;
        let ledger = partition.replica.ledger;
        if !self.probes.contains_key(&ledger) {
            return Ok(());
        }
        self.probes.remove_if_mut(&ledger, |_, probe| !probe.is_waiting());
        match self.probes.get(&ledger).map(|probe| probe.since.elapsed()) {
            Some(waited) if waited >= STALLED_AFTER => {
                Err(format!("the partition's cluster has not answered for {waited:.0?}"))
            }
            _ => Ok(()),
        }
    }

    /// Waits for a batch that is under way since the first time, until the second or until too few replicas are connected.
    pub async fn wait<F: Future>(
        &self,
        partition: &Partition,
        (since, deadline): (Instant, Instant),
        batch: F,
    ) -> Result<F::Output, String> {
        let mut batch = pin!(batch);
        let mut look_at = deadline.min(since + LOOK_EVERY);
        loop {
            if let Ok(outcome) = timeout_at(look_at, &mut batch).await {
                return Ok(outcome);
            }
            self.check_links(partition)?;
            if look_at == deadline {
                self.probe(partition);
                return Err("the partition's cluster did not answer in time".into());
            }
            look_at = deadline.min(Instant::now() + LOOK_EVERY);
        }
    }

    fn check_links(&self, partition: &Partition) -> Result<(), String> {
        let (membership, contacts) = (partition.replica.membership(), self.node.contacts());
        let is_there = |node| node == self.node.id() || contacts.iter().any(|contact| contact.node == node);
        let connected = membership.members.iter().filter(|member| is_there(member.node)).count();
        let (all, needed) = (membership.size(), membership.quorum());
        if connected >= needed {
            return Ok(());
        }
        Err(format!("{connected} of the partition's {all} replicas are connected, and it needs {needed}"))
    }

    fn probe(&self, partition: &Partition) {
        let replica = &partition.replica;
        self.probes.retain(|_, probe| probe.is_waiting());
        if self.probes.contains_key(&replica.ledger) || !replica.reader.rules().is_some_and(Rules::know_txns) {
            return;
        }
        if let Ok(executed) = replica.submit(Transaction::Expired(TxnId::none_of(self.node.org().clone()))) {
            self.probes.insert(replica.ledger, Probe { since: Instant::now(), executed });
        }
    }
}
