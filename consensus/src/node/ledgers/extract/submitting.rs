//! Submits a hidden member's changes to the replicas of the system ledger, one at a time.
//!
//! Each change travels in an envelope with a new incarnation, so the member needs no envelope number from the replicas.
//! The change's leaf concerns its author, so the outcome arrives in the extract, with a proof.

use crate::node::network::roster::Network;
use crate::replica::{ENTRY_BYTES_MAX, Executed, Submission, SubmitError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use waybill_identity::Identity;
use waybill_links::Peers;
use waybill_pbft::message::Message;
use waybill_types::{Codec, Envelope, LedgerEntry};

const QUEUED_MAX: usize = 256;
/// The shortest and the longest pause between two attempts; the pause doubles each time. Retries are needed because a
/// new node is only admitted a moment after it has joined.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(4));
/// For how long a change is repeated although nobody waits for its outcome.
const UNAWAITED_FOR: Duration = Duration::from_secs(20);

pub(crate) struct Submitter {
    network: Arc<Network>,
    identity: Arc<Identity>,
    peers: Peers,
    sender: mpsc::Sender<Submission>,
    queue: Mutex<mpsc::Receiver<Submission>>,
}

impl Submitter {
    pub fn new(network: Arc<Network>, identity: Arc<Identity>, peers: Peers) -> Arc<Self> {
        let (sender, queue) = mpsc::channel(QUEUED_MAX);
        Arc::new(Submitter { network, identity, peers, sender, queue: Mutex::new(queue) })
    }

    pub fn submit(&self, entry: LedgerEntry) -> Result<oneshot::Receiver<Executed>, SubmitError> {
        let bytes = entry.to_bytes().len();
        if bytes > ENTRY_BYTES_MAX {
            return Err(SubmitError::TooLarge(bytes));
        }
        let (submission, executed) = Submission::new(entry);
        self.sender.try_send(submission).map_err(|_| SubmitError::Busy)?;
        Ok(executed)
    }

    pub async fn run(self: Arc<Self>) {
        let mut queue = self.queue.lock().await;
        let mut incarnation = 0;
        while let Some(Submission { entry, outcome, .. }) = queue.recv().await {
            let last = self.network.global().last_submitted_by(self.network.me()).and_then(|leaf| leaf.origin);
            let last = last.map_or(0, |(header, _)| header.incarnation);
            incarnation = crate::clock::wall_ms().max(last.max(incarnation) + 1);
            if let Some(executed) = self.order(entry, incarnation, &outcome).await {
                // The caller may have given up.
                let _ = outcome.send(executed);
            }
        }
    }

    async fn order(
        &self,
        entry: LedgerEntry,
        incarnation: u64,
        caller: &oneshot::Sender<Executed>,
    ) -> Option<Executed> {
        let network = &self.network;
        let me = self.network.me();
        let began = Instant::now();
        let mut pause = PAUSES.0;
        let mut changes = network.changes();
        loop {
            let system = network.system();
            let is_awaited = !caller.is_closed() || began.elapsed() < UNAWAITED_FOR;
            let can_be_ordered =
                system.rules().allow(&entry) && system.is_hidden(network.org()) && !system.roster().are_we_alone();
            let key = system.node(me).filter(|_| is_awaited && can_be_ordered)?.key;
            let cluster = network.global().genesis().system_cluster();
            let replicas = network.system_replicas();
            let sign = |preimage: &[u8]| self.identity.sign_as(&key, preimage);
            let envelope = Envelope::new(cluster, me, incarnation, 0, vec![entry.clone()], sign);
            let message = Message::Submit(envelope).to_wire(replicas.epoch);
            replicas.members.iter().for_each(|replica| self.peers.send(replica.node, cluster, message.clone()));

            let newest = || {
                let leaf = network.global().last_submitted_by(me)?;
                let (header, _) = leaf.origin.filter(|(header, _)| header.incarnation >= incarnation)?;
                Some(
                    (header.incarnation == incarnation)
                        .then_some(Executed { outcome: leaf.outcome, time_ms: leaf.time_ms }),
                )
            };
            let _ = timeout_at(Instant::now() + pause, changes.wait_for(|_| newest().is_some())).await;
            if let Some(executed) = newest() {
                return executed;
            }
            pause = PAUSES.1.min(2 * pause);
        }
    }
}
