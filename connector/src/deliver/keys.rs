//! This module fetches the data keys of sealed batches.
//!
//! A partner's key comes from the connector that holds the batch, or from our other nodes once we have signed for the
//! batch. A lost key of our own comes from the nodes that have copies.
//!
//! One task runs per connector and ledger while there are keys to fetch. Keys that are queued during a request go into
//! the next request.

use super::Delivery;
use super::Seal;
use super::lost_keys::KeyLoss;
use crate::evidence::{Receipt, join};
use crate::model::{DeliverError, Fate, PullError, Removal};
use crate::possession::Possession;
use crate::sealing::cipher::DataKey;
use crate::sealing::messages::{KEYS_MAX, KeyReply, KeyRequest, NoKey, Recipient};
use crate::store::{Disposal, StoreError};
use futures_util::future::join_all;
use metrics::counter;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use waybill_tasks::{Backoff, contain};
use waybill_types::conditions::Sealing;
use waybill_types::{Commitment, LedgerId, NodeId, Offset};

const TASK: &str = "key-fetch";
/// The most keys that may wait in one queue. Further keys are fetched when a consumer asks again.
const QUEUED_MAX: usize = 16 * KEYS_MAX;
/// How often we poll our own ledgers for a receipt or our published key. Also the first pause before a retry.
const POLL: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long to wait for our `Receive` before it is submitted again. It can be lost in a crash, and the key would then
/// never be released.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long receivers may fail to answer before a key of our own is reported as lost.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits logging, because consumers keep asking for a lost key.
const LOG_LOSS_EVERY: Duration = Duration::from_secs(60);

type Outcome = Result<DataKey, DeliverError>;

/// The keys that are being fetched. A queue exists exactly as long as its task.
#[derive(Debug, Default)]
pub(crate) struct KeyQueues {
    queues: Mutex<HashMap<(NodeId, LedgerId), Queue>>,
    loss_logged_at: Mutex<Option<Instant>>,
}

impl KeyQueues {
    fn is_loss_news(&self) -> bool {
        let mut logged_at = self.loss_logged_at.lock();
        let is_new = logged_at.is_none_or(|at| at.elapsed() >= LOG_LOSS_EVERY);
        if is_new {
            *logged_at = Some(Instant::now());
        }
        is_new
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// The jobs that the task has not picked up yet.
    new: Vec<Job>,
    flights: HashMap<(Offset, Commitment), Flight>,
}

#[derive(Debug)]
struct Flight {
    outcome: watch::Receiver<Option<Outcome>>,
    /// `None` unless the payload is known to be durable.
    possession: Option<Possession>,
}

#[derive(Debug)]
struct Job {
    seal: Seal,
    outcome: watch::Sender<Option<Outcome>>,
    since: Instant,
    awaits_receipt: bool,
    in_keyring: bool,
    /// Whether another of our nodes supplied the key. That does not count as a delivery, so it is not signed for.
    is_copied: bool,
}

impl Job {
    fn id(&self) -> (Offset, Commitment) {
        (self.seal.batch.first, self.seal.commitment)
    }

    fn is_done(&self) -> bool {
        self.outcome.borrow().is_some()
    }

    fn resolve(&self, outcome: Outcome) {
        self.outcome.send_replace(Some(outcome));
    }
}

/// A key being fetched. Dropping this does not cancel the fetch.
pub(crate) struct Fetching {
    node: NodeId,
    outcome: Option<watch::Receiver<Option<Outcome>>>,
}

impl Fetching {
    pub async fn until(self, deadline: Instant) -> Outcome {
        let outcome = async { self.outcome?.wait_for(Option::is_some).await.ok()?.clone() };
        timeout_at(deadline, outcome).await.ok().flatten().unwrap_or(Err(DeliverError::Late { node: self.node }))
    }
}

impl Delivery {
    /// Starts to fetch a key, unless it is being fetched already. With `key-on-pull`, the batch is signed for once both
    /// its payload and its key are durable.
    pub(crate) fn fetch_key(self: &Arc<Self>, seal: Seal, possession: Option<Possession>) -> Fetching {
        let node = seal.batch.connector;
        let ledger = seal.batch.ledger;
        let mut queues = self.key_queues.queues.lock();
        let queue = queues.entry((node, ledger)).or_insert_with(|| {
            self.tasks.job(TASK, Fetcher { delivery: self.clone(), node, ledger, jobs: Vec::new() }.run());
            Queue::default()
        });
        let id = (seal.batch.first, seal.commitment);
        if queue.flights.len() >= QUEUED_MAX && !queue.flights.contains_key(&id) {
            return Fetching { node, outcome: None };
        }
        let flight = queue.flights.entry(id).or_insert_with(|| {
            let (outcome, waiting) = watch::channel(None);
            let awaits_receipt = seal.batch.sealing == Some(Sealing::KeyOnReceipt) && seal.batch.sender != self.org;
            queue.new.push(Job {
                seal,
                outcome,
                since: Instant::now(),
                awaits_receipt,
                in_keyring: false,
                is_copied: false,
            });
            Flight { outcome: waiting, possession }
        });
        flight.possession = flight.possession.or(possession);
        Fetching { node, outcome: Some(flight.outcome.clone()) }
    }
}

/// The task of one queue.
struct Fetcher {
    delivery: Arc<Delivery>,
    node: NodeId,
    ledger: LedgerId,
    /// The jobs in progress, sorted by offset.
    jobs: Vec<Job>,
}

impl Fetcher {
    /// Works off the queue. After a panic the queue is removed, so that the next request for a key starts a new task.
    async fn run(mut self) {
        if contain(TASK, self.run_queue()).await.is_err() {
            self.delivery.key_queues.queues.lock().remove(&(self.node, self.ledger));
        }
    }

    async fn run_queue(&mut self) {
        let mut backoff = Backoff::new(POLL, PAUSE_MAX);
        let mut receipts_at = Instant::now();
        while let Some(new) = self.take_new() {
            self.admit(new).await;
            self.look_for_receipts();
            if receipts_at.elapsed() >= RECEIPT_TIMEOUT {
                self.repeat_receipts().await;
                receipts_at = Instant::now();
            }
            self.ask_siblings().await;
            let has_asked = self.ask_for_next().await;
            let node = self.node;
            let wait_limit = self.delivery.pull_deadline;
            for job in self.jobs.iter().filter(|job| !job.is_done() && job.since.elapsed() >= wait_limit) {
                let reason = "the key of a sealed batch has not arrived".into();
                job.resolve(Err(PullError::PeerUnavailable { node, reason }.into()));
            }
            let done: Vec<_> = self.jobs.extract_if(.., |job| job.is_done()).collect();
            if done.is_empty() {
                sleep(if has_asked { backoff.pause() } else { POLL }).await;
            } else {
                backoff.reset();
                // Finish the jobs concurrently, so that they share a sync.
                join_all(done.into_iter().map(|job| self.finish(job))).await;
            }
        }
    }

    /// Takes the newly queued jobs. When there is no more work, it removes the queue and returns `None`.
    fn take_new(&self) -> Option<Vec<Job>> {
        let mut queues = self.delivery.key_queues.queues.lock();
        let new = std::mem::take(&mut queues.get_mut(&(self.node, self.ledger))?.new);
        if new.is_empty() && self.jobs.is_empty() {
            queues.remove(&(self.node, self.ledger));
            return None;
        }
        Some(new)
    }

    async fn admit(&mut self, new: Vec<Job>) {
        let stored = self.delivery.storage.keyring.read(new.iter().map(|job| job.seal.slot).collect()).await;
        for (mut job, key) in new.into_iter().zip(stored) {
            if let Some(outcome) = key.map_err(DeliverError::InboxUnavailable).transpose() {
                job.in_keyring = outcome.is_ok();
                job.awaits_receipt = false;
                job.resolve(outcome);
            }
            self.jobs.push(job);
        }
        self.jobs.sort_by_key(Job::id);
    }

    /// Releases the jobs whose receipts have reached the ledger. It stops at the first missing receipt, because
    /// receipts mostly arrive in order and each lookup has a cost.
    fn look_for_receipts(&mut self) {
        let Delivery { ledgers, org, .. } = &*self.delivery;
        for job in self.jobs.iter_mut().filter(|job| job.awaits_receipt) {
            job.awaits_receipt = !ledgers.received_by(self.ledger, job.seal.batch.first).contains(org);
            if job.awaits_receipt {
                break;
            }
        }
    }

    async fn repeat_receipts(&self) {
        let Delivery { ledgers, org, storage, .. } = &*self.delivery;
        let is_overdue = |job: &&Job| job.awaits_receipt && job.since.elapsed() >= RECEIPT_TIMEOUT;
        let mut overdue = Vec::new();
        for job in self.jobs.iter().filter(is_overdue).take(KEYS_MAX) {
            let batch = &job.seal.batch;
            let possession = match storage.unstored(batch) {
                Some(payload) => Possession::waived(batch, &payload),
                None => self.find_stored(job).await,
            };
            overdue.extend(possession.map(|possession| Receipt::new(batch, possession)));
        }
        ledgers.report(join(org, &overdue, &**ledgers).into_iter().map(|entry| (self.ledger, entry)).collect()).await;
    }

    /// Returns the proof that a job's payload is stored. A failure of the store only delays the receipt, because the
    /// batch is looked at again when it is next prefetched or asked for.
    async fn find_stored(&self, job: &Job) -> Option<Possession> {
        let Seal { batch, commitment, salt, .. } = &job.seal;
        self.delivery.storage.find_stored(&batch.sender, *commitment, *salt).await.unwrap_or_else(|error| {
            self.delivery.report_unstored(batch, error);
            None
        })
    }

    /// Asks our other nodes for the keys of the batches that we have signed for.
    async fn ask_siblings(&mut self) {
        let delivery = &self.delivery;
        let mut jobs: Vec<_> = self.jobs.iter().filter(|job| !job.is_done()).take(KEYS_MAX).collect();
        let siblings = jobs.first().map(|job| delivery.siblings(&job.seal.batch)).unwrap_or_default();
        let Some(sibling) = siblings.first() else { return };
        let mut are_received =
            delivery.are_received(&Vec::from_iter(jobs.iter().map(|job| &job.seal.batch))).into_iter();
        // If this queue's node is one of our own, `ask_for_next` asks it anyway.
        jobs.retain(|_| are_received.next() == Some(true) && !delivery.is_sibling(self.node));
        if jobs.is_empty() {
            return;
        }
        let recipient = match delivery.ledgers.trusts_unpublished_key(self.ledger, *sibling) {
            true => delivery.storage.keyring.recipient(),
            false => delivery.storage.keyring.published().await,
        };
        let Some(recipient) = recipient else { return };
        let asked: HashSet<_> = jobs.iter().map(|job| job.id()).collect();
        self.ask_each(siblings.into_iter(), recipient, &mut jobs).await;
        self.jobs.iter_mut().for_each(|job| job.is_copied |= job.is_done() && asked.contains(&job.id()));
    }

    /// Asks for the next keys that may be requested. Returns false if there is nothing to ask for yet.
    async fn ask_for_next(&self) -> bool {
        if self.jobs.iter().all(Job::is_done) {
            return false;
        }
        let keyring = &self.delivery.storage.keyring;
        let recipient = match self.delivery.ledgers.trusts_unpublished_key(self.ledger, self.node) {
            true => keyring.recipient(),
            false => keyring.published().await,
        };
        let jobs: Vec<_> =
            self.jobs.iter().filter(|job| !job.is_done() && !job.awaits_receipt).take(KEYS_MAX).collect();
        let Some(recipient) = recipient.filter(|_| !jobs.is_empty()) else { return false };
        if self.node == self.delivery.node {
            self.restore(recipient, jobs).await;
            return true;
        }
        // Our other nodes may keep a dropped file for a sink.
        let (mut dropped, mut jobs): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|job| job.seal.batch.is_dropped);
        let siblings = dropped.first().map(|job| self.delivery.siblings(&job.seal.batch)).unwrap_or_default();
        self.ask_each(siblings.into_iter(), recipient, &mut dropped).await;
        jobs.append(&mut dropped);
        if jobs.is_empty() {
            return true;
        }

        let other = self.delivery.ledgers.better_source(self.ledger, jobs[0].seal.batch.first, self.node);
        let mut replies = self.ask(other.unwrap_or(self.node), recipient, &jobs).await;
        // Only the holder's refusal counts: in releases up to 0.2 no other node hands out keys.
        if other.is_some() && replies.contains(&KeyReply::NoKey(NoKey::Refused)) {
            replies = self.ask(self.node, recipient, &jobs).await;
        }
        let node = self.node;
        for (job, reply) in jobs.iter().zip(replies) {
            job.resolve(match reply {
                KeyReply::Key(key) => Ok(key),
                KeyReply::NoKey(NoKey::NotYet) => continue,
                KeyReply::NoKey(NoKey::Refused) => Err(PullError::PeerRefused { node, reason: "key-refused" }.into()),
                KeyReply::NoKey(NoKey::Replaced) => Err(PullError::Rewritten { node }.into()),
                KeyReply::NoKey(NoKey::Lost) => Err(PullError::KeyLost { node }.into()),
            });
        }
        true
    }

    /// Asks for the lost keys of our own batches, first at our other nodes and then at the receivers.
    async fn restore(&self, recipient: &Recipient, mut jobs: Vec<&Job>) {
        let siblings = self.delivery.siblings(&jobs[0].seal.batch);
        let with_siblings = self.ask_each(siblings.into_iter().rev(), recipient, &mut jobs).await;
        let receivers: BTreeSet<_> = jobs.iter().flat_map(|job| self.delivery.receivers(&job.seal.batch)).collect();
        let with_receivers = self.ask_each(receivers.into_iter(), recipient, &mut jobs).await;
        for job in jobs.into_iter().filter(|job| !with_siblings.contains(&job.id())) {
            if !with_receivers.contains(&job.id()) || job.since.elapsed() >= RESTORE_TIMEOUT {
                job.resolve(Err(DeliverError::KeyLost));
            }
        }
    }

    /// Asks these nodes in turn, and resolves and removes each job whose key one of them has. Returns the ids of the
    /// jobs whose keys one of the nodes may still supply later.
    async fn ask_each(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        recipient: &Recipient,
        jobs: &mut Vec<&Job>,
    ) -> HashSet<(Offset, Commitment)> {
        let mut may_come = HashSet::new();
        for node in nodes {
            let replies = match !jobs.is_empty() && self.delivery.ledgers.is_reachable(node) {
                true => self.ask(node, recipient, jobs).await,
                false => vec![KeyReply::NoKey(NoKey::NotYet); jobs.len()],
            };
            for (job, reply) in jobs.iter().zip(replies) {
                match reply {
                    KeyReply::Key(key) => {
                        counter!("waybill_connector_restored_keys_total")
                            .increment(u64::from(job.seal.batch.holder == self.delivery.node));
                        job.resolve(Ok(key));
                    }
                    KeyReply::NoKey(NoKey::NotYet) => _ = may_come.insert(job.id()),
                    // Our replica is behind the sibling's. Only a sibling is believed, because a partner could send
                    // this reply to hide a loss.
                    KeyReply::NoKey(NoKey::Replaced) if self.delivery.is_sibling(node) && self.is_current(job) => {
                        job.resolve(Err(PullError::Rewritten { node }.into()));
                    }
                    KeyReply::NoKey(_) => {}
                }
            }
            jobs.retain(|job| !job.is_done());
        }
        may_come
    }

    /// Asks one node for keys, and returns one reply for each job. Every returned key matches the key hash in its
    /// payload.
    async fn ask(&self, node: NodeId, recipient: &Recipient, jobs: &[&Job]) -> Vec<KeyReply> {
        let request = KeyRequest { recipient: recipient.public, payloads: jobs.iter().map(|job| job.id()).collect() };
        let all = |reason| vec![KeyReply::NoKey(reason); jobs.len()];
        let answer = match self.delivery.puller.ask_for_keys(node, self.ledger, &request).await {
            Ok(answer) => answer,
            Err(error) => {
                tracing::debug!(%node, ledger = %self.ledger, %error, "a request for keys has failed");
                return all(if error.is_retriable() { NoKey::NotYet } else { NoKey::Refused });
            }
        };
        let Some(mut replies) = recipient.open(&request, &answer) else {
            self.delivery.wrong_key(node, self.ledger);
            return all(NoKey::Lost);
        };
        for (reply, job) in replies.iter_mut().zip(jobs) {
            if matches!(reply, KeyReply::Key(key) if Some(key.hash()) != job.seal.key_hash) {
                self.delivery.wrong_key(node, self.ledger);
                *reply = KeyReply::NoKey(NoKey::Lost);
            }
        }
        replies
    }

    /// Completes a job whose waiters already have the outcome. With `key-on-pull` the batch is acknowledged here, once
    /// payload and key are both durable.
    async fn finish(&self, job: Job) {
        let delivery = &self.delivery;
        let batch = &job.seal.batch;
        let is_kept = self.settle(&job).await.unwrap_or_else(|error| {
            if batch.sender != delivery.org {
                delivery.report_unstored(batch, &error);
            }
            tracing::debug!(%error, ledger = %self.ledger, offset = batch.first, "a key will have to be fetched again");
            false
        });
        // Remove the flight before checking the inbox, so that a payload that becomes durable later starts a new
        // flight.
        let flight = (delivery.key_queues.queues.lock().get_mut(&(self.node, self.ledger)))
            .and_then(|queue| queue.flights.remove(&job.id()));
        if !is_kept || job.is_copied || batch.sealing != Some(Sealing::KeyOnPull) || batch.sender == delivery.org {
            return;
        }
        let possession = match flight.and_then(|flight| flight.possession) {
            Some(possession) => Some(possession),
            None => self.find_stored(&job).await,
        };
        if let Some(possession) = possession {
            delivery.evidence.owe(Receipt::new(batch, possession)).await;
        }
    }

    /// Brings the stores in line with a job's outcome. True if the key was stored.
    async fn settle(&self, job: &Job) -> Result<bool, StoreError> {
        let delivery = &self.delivery;
        let storage = &self.delivery.storage;
        let batch = &job.seal.batch;
        let commitment = job.seal.commitment;
        let outcome = job.outcome.borrow().clone();
        match outcome {
            Some(Ok(_)) if job.in_keyring => return Ok(true),
            Some(Ok(key)) => return storage.keep_key(batch, commitment, key).await.map(|()| true),
            // An earlier copy that can never be opened is no use for checking the rewrite, and would hide the current
            // payload.
            Some(Err(DeliverError::Pull(PullError::Rewritten { .. }))) if commitment != batch.commitment => {
                storage.dispose(&[Removal { sender: batch.sender.clone(), commitment }], &[], Disposal::Remove).await?;
            }
            // A key is removed together with its payload. If the payload has been rewritten or removed since the job
            // began, a missing key is not a loss. Nor is it for one of our own copies, whose key may be on its way.
            Some(Err(error)) if error.is_key_lost() && !batch.is_own_copy && self.is_current(job) => {
                if error == DeliverError::KeyLost && delivery.key_loss(batch).await != KeyLoss::Final {
                    tracing::debug!(ledger = %self.ledger, offset = batch.first, "no node has the key of a rewrite");
                    return Ok(false);
                }
                counter!("waybill_connector_lost_keys_total", "node" => self.node.to_string()).increment(1);
                if delivery.key_queues.is_loss_news() {
                    tracing::error!(parent: &delivery.ledgers.span_of(self.ledger), ledger = %self.ledger, offset = batch.first, %error,
                        "sealed batches cannot be opened");
                }
            }
            _ => {}
        }
        Ok(false)
    }

    /// Whether consumers would still be served the payload whose key a job wants.
    fn is_current(&self, job: &Job) -> bool {
        let Seal { batch, commitment, .. } = &job.seal;
        *commitment == batch.commitment && self.delivery.ledgers.fate(batch.copy(*commitment)) == Fate::Kept
    }
}
