//! This module implements Kafka's transactions. The organisation's ledger decides their outcome. This module submits
//! each step to that ledger, and carries its decisions to the partitions.
//!
//! ```text
//! Produce:  the organisation's ledger has the partition in an open transaction -> Send with that transaction's number
//! EndTxn:   Prepare on the organisation's ledger -> a Marker on each partition -> Complete, which stores the offsets
//! ```
//!
//! Any node can repeat any step, so a node can be killed at any point. The group coordinator [finishes](upkeep)
//! prepared transactions, and aborts transactions that have timed out.

pub mod markers;
pub mod upkeep;

use crate::access::Authorised;
use crate::groups::commits::Commits;
use crate::groups::coordinator::Coordinator;
use dashmap::DashMap;
use futures_util::stream::{self, StreamExt};
use kafka_protocol::messages::TransactionalId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use waybill_ledger::organisation::{
    AddToTxn, Answer, Command, EndTxn, InitTxn, ProducerEpoch, TRANSACTIONAL_ID_BYTES_MAX, Txn, TxnCommand, TxnPhase,
    TxnStep,
};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;
use waybill_tasks::{Tasks, contain};
use waybill_types::LedgerId;
use waybill_types::txn::TxnOutcome;

/// How long a request waits for markers. After that they are written in the background.
const MARKERS_TIMEOUT: Duration = Duration::from_secs(2);
/// Markers of one transaction that are written concurrently.
const MARKERS_AT_ONCE: usize = 1024;

/// The transaction coordinator. Every node of an organisation has one.
pub struct TxnCoordinator {
    ledgers: Ledgers,
    groups: Arc<Coordinator>,
    commits: Arc<Commits>,
    timeout_ms_max: u32,
    /// The transactions whose markers this node is writing, by producer id and number. The channel closes when that is
    /// over.
    finishing: DashMap<(i64, u64), watch::Receiver<()>>,
    tasks: Tasks,
}

impl TxnCoordinator {
    /// `timeout_ms_max` is Kafka's `transaction.max.timeout.ms`.
    pub fn new(
        ledgers: Ledgers,
        groups: Arc<Coordinator>,
        commits: Arc<Commits>,
        timeout_ms_max: u32,
        tasks: Tasks,
    ) -> Arc<Self> {
        Arc::new(TxnCoordinator { ledgers, groups, commits, timeout_ms_max, finishing: DashMap::new(), tasks })
    }

    /// Gives a producer its id and epoch, after aborting what its predecessor has left open.
    pub async fn init(
        self: &Arc<Self>,
        id: &Authorised<TransactionalId>,
        timeout_ms: i32,
        current: Option<ProducerEpoch>,
    ) -> Result<ProducerEpoch, Refusal> {
        let timeout_ms =
            u32::try_from(timeout_ms).ok().filter(|timeout_ms| (1..=self.timeout_ms_max).contains(timeout_ms));
        self.step(id, TxnStep::Init(InitTxn { timeout_ms: timeout_ms.ok_or(Refusal::InvalidTxnTimeout)?, current }))
            .await
    }

    /// Adds partitions or offsets to a transaction.
    pub async fn add(self: &Arc<Self>, id: &Authorised<TransactionalId>, add: AddToTxn) -> Result<(), Refusal> {
        self.step(id, TxnStep::Add(add)).await.map(drop)
    }

    /// The number of the open transaction that has these partitions. With `adds`, missing partitions are added to it.
    pub async fn admit(
        self: &Arc<Self>,
        id: &Authorised<TransactionalId>,
        producer: ProducerEpoch,
        partitions: &[LedgerId],
        adds: bool,
    ) -> Result<u64, Refusal> {
        let number = |txn: Option<&Txn>| {
            let txn = txn.ok_or(Refusal::OtherProducerId)?;
            txn.check(producer)?;
            let has_them =
                txn.phase == TxnPhase::Ongoing && partitions.iter().all(|ledger| txn.partitions.contains(ledger));
            has_them.then_some(txn.marker.number).ok_or(Refusal::InvalidTxnState)
        };
        match self.read(id, number).await? {
            Err(Refusal::InvalidTxnState) if adds => {
                self.add(id, AddToTxn { producer, may_begin: true, partitions: partitions.to_vec(), offsets: None })
                    .await?;
                self.read(id, number).await?
            }
            number => number,
        }
    }

    /// Decides whether a transaction commits or aborts. It then waits briefly for the markers, so that the producer can
    /// read its own records and begin its next transaction at once.
    pub async fn end(
        self: &Arc<Self>,
        id: &Authorised<TransactionalId>,
        end: EndTxn,
    ) -> Result<ProducerEpoch, Refusal> {
        let producer = self.step(id, TxnStep::End(end)).await?;
        self.await_markers(id).await;
        Ok(producer)
    }

    /// The current state of a transactional id.
    pub async fn describe(&self, id: &Authorised<TransactionalId>) -> Result<Txn, Refusal> {
        self.read(id, |txn| txn.cloned()).await?.ok_or(Refusal::UnknownTxnId)
    }

    /// A linearisable read: sees everything that any node wrote before.
    async fn read<T>(&self, id: &str, read: impl FnOnce(Option<&Txn>) -> T) -> Result<T, Refusal> {
        self.ledgers.organisation_loaded().await?;
        Ok(self.ledgers.organisation().txns(|txns| read(txns.get(id))))
    }

    async fn step(self: &Arc<Self>, id: &str, step: TxnStep) -> Result<ProducerEpoch, Refusal> {
        match self.write(id, step.clone()).await {
            Err(Refusal::TxnEnding) => {
                self.await_markers(id).await;
                self.write(id, step).await
            }
            answer => answer,
        }
    }

    async fn write(&self, id: &str, step: TxnStep) -> Result<ProducerEpoch, Refusal> {
        if !(1..=TRANSACTIONAL_ID_BYTES_MAX).contains(&id.len()) {
            return Err(Refusal::InvalidRequest);
        }
        if !are_served(&self.ledgers) {
            return Err(Refusal::TransactionsNotServed);
        }
        // Only the node that coordinates a group knows who may commit for it.
        let is_for_group = matches!(step, TxnStep::Add(AddToTxn { offsets: Some(_), .. }));
        let command = Command::Txn(TxnCommand { id: id.to_owned(), time_ms: self.ledgers.now_ms(), step });
        let answer = if is_for_group {
            self.groups.write(&command).await
        } else {
            self.ledgers.write_organisation(command).await
        };
        match answer? {
            Answer::Txn(producer) => Ok(producer),
            Answer::TxnRefused(error) => Err(error.into()),
            answer => {
                tracing::error!(
                    id,
                    ?answer,
                    "unexpected response from the organisation's ledger to a transaction step"
                );
                Err(Refusal::CoordinatorUnavailable)
            }
        }
    }

    async fn await_markers(self: &Arc<Self>, id: &str) {
        if let Ok(Some(txn)) = self.read(id, |txn| txn.filter(|txn| txn.phase == TxnPhase::Prepare).cloned()).await {
            // The decision stands either way.
            let _ = tokio::time::timeout(MARKERS_TIMEOUT, self.start_finishing(id, txn).changed()).await;
        }
    }

    /// Finishes a prepared transaction in a background task, unless one is already running.
    fn start_finishing(self: &Arc<Self>, id: &str, txn: Txn) -> watch::Receiver<()> {
        let key = (txn.marker.producer_id, txn.marker.number);
        let start = || {
            let (running, finished) = watch::channel(());
            let coordinator = self.clone();
            let id = id.to_owned();
            self.tasks.job("txn", async move {
                // After a panic the transaction stays prepared, and must be free to be finished again.
                let _ = contain("txn", coordinator.finish(&id, txn)).await;
                coordinator.finishing.remove(&key);
                drop(running);
            });
            finished
        };
        self.finishing.entry(key).or_insert_with(start).clone()
    }

    async fn finish(&self, id: &str, txn: Txn) {
        let Txn { marker, since_ms, partitions, offsets, .. } = txn;
        let write = |ledger| markers::write(&self.ledgers, ledger, marker, since_ms);
        stream::iter(partitions).for_each_concurrent(MARKERS_AT_ONCE, write).await;
        if let Err(refusal) = self.write(id, TxnStep::Complete(marker)).await {
            return tracing::warn!(id, ?refusal, "a prepared transaction could not be completed, and will be retried");
        }
        let is_commit = marker.ending == TxnOutcome::Commit;
        metrics::counter!("waybill_txns_total", "ending" => if is_commit { "commit" } else { "abort" }).increment(1);
        for (group, offsets) in offsets.iter().filter(|_| is_commit) {
            for (ledger, committed) in offsets.iter().filter(|(_, committed)| committed.offset >= 0) {
                self.commits.passed(group, ledger.topic, ledger.partition, committed.offset);
            }
        }
    }
}

/// Whether the network has switched transactions on. Just after a start, the organisation's ledger may know that before
/// the global one.
pub fn are_served(ledgers: &Ledgers) -> bool {
    ledgers.system().rules().know_txns() || are_in_use(ledgers)
}

fn are_in_use(ledgers: &Ledgers) -> bool {
    ledgers.organisation().txns(|txns| txns.iter().next().is_some())
}
