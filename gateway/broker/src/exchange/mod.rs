//! This module holds the produce and fetch paths.
//!
//! The connector stores a produced batch, which is then announced on its partition's ledger ([`publish`]). A fetched
//! batch is pulled from its sender and verified against the ledger ([`deliver`]). Receipts get batches together with
//! their salts ([`disclose`]), and the web page gets a few records at a time ([`browse`]).

pub mod browse;
pub mod deliver;
pub mod disclose;
pub mod publish;
pub mod starts;

use crate::access::Authorised;
use crate::groups::probes::Probes;
use crate::leaders::Redirects;
use dashmap::DashMap;
use deliver::Undelivered;
use publish::{NotStored, Publisher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use waybill_connector::Tally;
use waybill_ledger::state_machine::{Topic, may_read, may_write};
use waybill_node::backup::Alone;
use waybill_node::branch_points::BranchPoints;
use waybill_node::budgets::Uses;
use waybill_node::contracts::denials::Denials;
use waybill_node::contracts::payloads::Checker;
use waybill_node::delivery::claims;
use waybill_node::health::Quorums;
use waybill_node::ledgers::{Ledgers, Partition};
use waybill_node::names::NamedTopic;
use waybill_node::payloads::Payloads;
use waybill_node::policy::ordering;
use waybill_node::{contracts, holds};
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::Tasks;
use waybill_types::LedgerId;
use waybill_types::access::PartnerOperation;
use waybill_types::entry::Config;

/// After running this long, a node is assumed to have caught up with what it acknowledged before: see
/// [`Exchange::is_settled`].
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// How long a batch waits for its topic's ordering to come into force, as when other organisations' replicas join a
/// partition that its owner has sequenced alone.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the queues of a deleted topic are kept.
const FORGET_AFTER: Duration = Duration::from_secs(5);

/// A node has spare capacity only while fewer Produce requests than this are in flight.
const PIPELINE_REQUESTS: usize = 4096;
/// A node has spare capacity only while fewer bytes than this wait for the store. Stored batches do not count, because
/// they take little memory while they are being sequenced.
const PIPELINE_BYTES: usize = 8 << 20;

/// The partitions that a node serves, and the payloads behind them.
pub struct Exchange {
    /// The ledgers on which batches are announced.
    pub ledgers: Ledgers,
    /// What clients are told after a partition has moved.
    pub redirects: Redirects,
    /// The producers whose first batches are not on the ledger yet.
    pub starts: starts::Starts,
    /// Tracks which partitions cannot sequence anything at the moment.
    pub quorums: Arc<Quorums>,
    /// Where partitions have gone on with another history.
    pub branch_points: Arc<BranchPoints>,
    /// The consumers whose groups are about to get their first offsets after a restore.
    pub probes: Probes,
    /// What is left to do if the node was restored while the core was off.
    pub(crate) alone: Alone,
    /// The connector, or `None` if the node only witnesses.
    pub(crate) connector: Option<Arc<dyn Payloads>>,
    pub(crate) checker: Arc<Checker>,
    /// Reports the requests that the ledger checks have denied.
    pub denials: Denials,
    /// The partners' topics that clients have used here, until the organisation ledger has recorded them.
    pub(crate) uses: Arc<Uses>,
    publishers: DashMap<LedgerId, Publisher>,
    /// The memory budget, with one permit per byte, for batches that have been received but not yet stored.
    room: Arc<Semaphore>,
    room_bytes: usize,
    pipeline: Arc<Semaphore>,
    cursors: deliver::Cursors,
    /// Limits logging of unavailable payloads.
    undelivered: Undelivered,
    /// The batches at which this gateway's consumers wait, and since when.
    unserved: claims::Unserved,
    not_stored: Arc<NotStored>,
    started: Instant,
    /// The tasks of the produce and fetch paths.
    pub tasks: Tasks,
}

impl Exchange {
    /// Creates the exchange. `room_bytes` limits the total size of the batches that have been received but not yet
    /// stored.
    pub fn new(
        ledgers: Ledgers,
        connector: Option<Arc<dyn Payloads>>,
        checker: Arc<Checker>,
        room_bytes: usize,
        quorums: Arc<Quorums>,
        branch_points: Arc<BranchPoints>,
        tasks: Tasks,
    ) -> Self {
        Exchange {
            tasks,
            redirects: Redirects::new(ledgers.clone()),
            quorums,
            branch_points,
            probes: Probes::default(),
            alone: Alone::default(),
            starts: starts::Starts::default(),
            ledgers,
            connector,
            checker,
            denials: Denials::default(),
            uses: Arc::default(),
            publishers: DashMap::new(),
            room: Arc::new(Semaphore::new(room_bytes)),
            room_bytes,
            pipeline: Arc::new(Semaphore::new(PIPELINE_REQUESTS)),
            cursors: deliver::Cursors::default(),
            undelivered: Undelivered::default(),
            unserved: claims::Unserved::default(),
            not_stored: Arc::default(),
            started: Instant::now(),
        }
    }

    /// Makes this node follow a topic as if a client had used it.
    pub fn note_use(&self, topic: &Topic) {
        self.uses.note(&self.ledgers, topic);
    }

    /// A partition of a topic that the client may use, if this node serves it.
    pub fn partition(&self, topic: &Authorised<NamedTopic>, index: i32) -> Result<Partition, Refusal> {
        self.uses.note(&self.ledgers, &topic.topic);
        self.ledgers.partition(&topic.topic, index)
    }

    /// Returns the tally of how much this node stores for each partner, or `None` if no connector runs in this process.
    pub fn tally(&self) -> Option<&Tally> {
        Some(self.embedded_connector()?.tally())
    }

    /// The connector, if it runs in this process.
    pub fn embedded_connector(&self) -> Option<&waybill_connector::Connector> {
        self.connector.as_ref()?.embedded()
    }

    /// Whether this node is up to date enough to treat an offset beyond the high watermark as the client's mistake. A
    /// node that has just started may not have re-executed what it acknowledged, and a client may come from another
    /// node that is further ahead.
    pub fn is_settled(&self, partition: &Partition) -> bool {
        let long_enough = self.started.elapsed().min(self.ledgers.consensus.serving_for()) > SETTLED_AFTER;
        let lacks_takeover = self.alone.is_under_way() && !partition.topic.is_at_home();
        long_enough && !lacks_takeover && !partition.replica.progress().borrow().behind
    }

    /// Whether clients may know of more records than this node has, because the node is not settled or the partition
    /// has moved.
    pub fn may_trail(&self, partition: &Partition) -> bool {
        !self.is_settled(partition) || self.redirects.may_trail(partition)
    }

    /// Fails for a shared partition of a node that was restored alone, until it has rejoined or its operator confirms.
    pub fn check_rejoined(&self, partition: &Partition) -> Result<(), Refusal> {
        match self.alone.lets_clients_read(&self.ledgers.consensus, partition.topic.id) {
            Some(false) => Err(Refusal::NotRejoined),
            Some(true) | None => Ok(()),
        }
    }

    /// Checks that the organisation can read a partition now.
    pub fn check_readable(&self, partition: &Partition) -> Result<(), Refusal> {
        let config = partition.config()?;
        let org = &self.ledgers.org;
        if !self.ledgers.trades {
            return Err(Refusal::TopicDenied);
        }
        self.check_rejoined(partition)?;
        // The owner's grant allows reading, but the partition has not applied that grant yet.
        if !may_read(&config, org) {
            return Err(Refusal::GatewayBehind);
        }
        if holds::pauses(&partition.topic, &config, org, PartnerOperation::Read) {
            return Err(Refusal::PartnerHeld);
        }
        if self.branch_points.withholds(&self.ledgers.consensus, &partition.replica) {
            return Err(Refusal::GatewayBehind);
        }
        Ok(())
    }

    /// Checks that the organisation can write to a partition now.
    pub async fn check_writable(
        &self,
        partition: &Partition,
        config: &Config,
        arrived_at: Instant,
    ) -> Result<(), Failure> {
        let org = &self.ledgers.org;
        if partition.has_halted() {
            let reason = "this node's replica of the partition has stopped: its log says why";
            return Err(Failure::new(Refusal::StoreUnavailable, reason));
        }
        let node = self.quorums.node();
        if !ordering::is_in_force(node, &partition.replica) {
            let moved = Box::pin(ordering::await_in_force(node, &partition.replica, arrived_at + MOVE_TIMEOUT)).await;
            moved.map_err(|reason| Failure::new(Refusal::QuorumUnavailable, reason))?;
        }
        self.quorums
            .check(&partition.replica)
            .map_err(|stall| Failure::new(Refusal::QuorumUnavailable, stall.to_string()))?;
        // The owner's grant allows writing, but the partition has not applied that grant yet.
        if !may_write(config, org) {
            return Err(Failure::new(Refusal::NotLeader, "the partition has not applied this permission yet"));
        }
        if holds::pauses(&partition.topic, config, org, PartnerOperation::Write) {
            let reason = format!("{} has placed a hold on {org}'s writes: see `waybill hold`", config.owner);
            return Err(Failure::new(Refusal::PartnerHeld, reason));
        }
        if !contracts::has_settings(partition) && !Box::pin(contracts::await_settings(partition)).await {
            return Err(Failure::new(Refusal::NotLeader, "the partition does not have the topic's new settings yet"));
        }
        Ok(())
    }

    /// Returns the queue for batches that are produced to a partition, and starts it if necessary.
    pub fn publisher(&self, partition: &Partition) -> Result<Publisher, Refusal> {
        let connector = self.connector.as_ref().ok_or(Refusal::TopicDenied)?;
        let ledger = partition.replica.ledger;
        if let Some(publisher) = self.publishers.get(&ledger).filter(|publisher| publisher.is_open()) {
            return Ok(publisher.clone());
        }
        let start =
            || Publisher::start(&self.tasks, connector.clone(), partition.replica.clone(), self.not_stored.clone());
        let mut publisher = self.publishers.entry(ledger).or_insert_with(start);
        if !publisher.is_open() {
            *publisher = start();
        }
        Ok(publisher.clone())
    }

    /// Drops the queues of deleted and dropped topics, which would otherwise keep their replicas in memory. It runs
    /// until the node stops.
    pub async fn run_topic_cleanup(&self) {
        let mut changes = self.ledgers.consensus.system_changed();
        while changes.changed().await.is_ok() {
            // The scan visits every queue, so let several changes accumulate before each scan.
            tokio::time::sleep(FORGET_AFTER).await;
            changes.mark_unchanged();
            let system = self.ledgers.system();
            self.publishers.retain(|ledger, _| {
                !system.is_deleted(ledger.topic) && !self.ledgers.consensus.has_dropped(ledger.topic)
            });
        }
    }

    /// Waits until the node's memory budget has room for a batch.
    pub async fn room_for_batch(&self, bytes: u32) -> Result<OwnedSemaphorePermit, Refusal> {
        let bytes = (bytes as usize).clamp(1, self.room_bytes) as u32;
        self.room.clone().acquire_many_owned(bytes).await.map_err(|_| Refusal::Internal)
    }

    /// Counts a Produce request as in flight while the permit is held. `None` if the pipeline is already full.
    pub fn count_request(&self) -> Option<OwnedSemaphorePermit> {
        self.pipeline.clone().try_acquire_owned().ok()
    }

    /// Whether a connection may exceed its share of in-flight requests.
    pub fn has_spare_room(&self) -> bool {
        self.pipeline.available_permits() > 0 && self.room_bytes - self.room.available_permits() < PIPELINE_BYTES
    }

    /// Stops the connector.
    pub async fn shutdown(&self) {
        if let Some(connector) = &self.connector {
            connector.shutdown().await;
        }
    }
}
