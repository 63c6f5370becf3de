//! Carries out one-off misdeeds for tests, and logs the outcome of each.
//!
//! Every attempt is aimed at the first batch of a topic's first partition.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::{Connector, misbehave};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::{ReadPermit, authorise};
use waybill_types::claims::Demand;
use waybill_types::entry::{Config, Producer, Receive, Retrieve, SendEntry};
use waybill_types::receive::BatchesRoot;
use waybill_types::request::{PullRequest, SignedPullRequest};
use waybill_types::{Commitment, LedgerEntry, LedgerId, NodeId, Salt, Signature};

const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Makes an attempt as soon as this node's ledgers have what it needs.
pub(super) async fn make(node: &Node, connector: &Connector, attempt: &str) {
    let liar = Liar { node, connector };
    let words = attempt.split_whitespace().collect::<Vec<_>>();
    let made = timeout(TIMEOUT, async {
        loop {
            match liar.attempt(&words).await {
                Some(result) => return result,
                None => sleep(RETRY_PAUSE).await,
            }
        }
    });
    let result = made.await.unwrap_or_else(|_| "not made".into());
    tracing::warn!("attempt [{attempt}]: {result}");
}

struct Liar<'a> {
    node: &'a Node,
    connector: &'a Connector,
}

impl Liar<'_> {
    async fn attempt(&self, words: &[&str]) -> Option<String> {
        let [what, topic, rest @ ..] = words else { return None };
        let replica = self.replica(topic)?;
        let permit = self.permit(topic)?;
        let reader = &replica.reader;
        let entry = permit.entry();
        let me = self.node.id();
        let first = entry.base_offset;
        let last = entry.last_offset();
        let announced_by_us = SendEntry { connector: me, producer: None, ..entry.send.clone() };
        match (*what, rest) {
            ("pull", [from]) => self.pull(&permit, NodeId(from.parse().ok()?), None).await,
            ("replay-request", []) => self.pull(&permit, entry.origin, Some(ledgered_request(&replica, entry)?)).await,
            ("borrow-commitment", [own]) => order(&self.replica(own)?, LedgerEntry::Send(announced_by_us)).await,
            ("fence", []) => {
                let producer =
                    entry.send.producer.map(|it| Producer { epoch: it.epoch + 1, base_sequence: 0, ..it })?;
                order(&replica, LedgerEntry::Send(SendEntry { producer: Some(producer), ..announced_by_us })).await
            }
            ("false-receive", []) => {
                order(
                    &replica,
                    LedgerEntry::Receive(Receive { first, last, salts: entry.send.commitment.0, batches: None }),
                )
                .await
            }
            ("false-root", []) => {
                let batches = Some(BatchesRoot { revision: 0, count: 1, root: entry.send.commitment.0 });
                order(&replica, LedgerEntry::Receive(Receive { first, last, salts: entry.send.commitment.0, batches }))
                    .await
            }
            ("false-retrieve", [signer]) => {
                let signer = NodeId(signer.parse().ok()?);
                let receiver = self.node.global().system().org_of(signer)?.clone();
                let network = reader.network();
                let ledger = entry.ledger;
                let time_ms = entry.time_ms;
                let request = PullRequest {
                    network,
                    ledger,
                    receiver,
                    signer,
                    connector: me,
                    first,
                    last,
                    time_ms,
                    nonce: [0; 16],
                };
                order(
                    &replica,
                    LedgerEntry::Retrieve(Retrieve::requested(first, last, &request.sign(|_| Signature([0; 64])))),
                )
                .await
            }
            ("demand", []) => order(&replica, LedgerEntry::Demand(Demand { first, last })).await,
            ("deny-receipt", []) => {
                order(&replica, LedgerEntry::Demand(Demand { first, last })).await;
                let claim =
                    reader.demands().of(self.node.org()).iter().find_map(|demand| demand.narrowed(first, last))?;
                sleep(Duration::from_millis(claim.deadline_ms)).await;
                order(&replica, LedgerEntry::NotServed(claim)).await
            }
            ("guess", [own]) => {
                let guess = self.connector.payload(&self.permit(own)?, Instant::now() + TIMEOUT).await.ok()?;
                let salts = [misbehave::salt(&guess), Salt([0; 32]), Salt(entry.send.commitment.0.0)];
                let fits =
                    salts.iter().any(|salt| Commitment::new(&[&guess.to_bytes()], salt) == entry.send.commitment);
                Some(if fits { "confirmed" } else { "no match" }.into())
            }
            _ => Some("there is no such attempt".into()),
        }
    }

    fn replica(&self, topic: &str) -> Option<ReplicaHandle> {
        self.node.replica(LedgerId::new(self.node.global().system().topic_named(topic)?.id, 0))
    }

    /// The permit that we would have as a reader.
    fn permit(&self, topic: &str) -> Option<ReadPermit> {
        let reader = self.replica(topic)?.reader.clone();
        let config = Config { readers: vec![self.node.org().clone()], ..Arc::unwrap_or_clone(reader.config()?) };
        authorise(&config, self.node.org(), &reader.entry_at(0).ok()??).ok()
    }

    async fn pull(&self, permit: &ReadPermit, from: NodeId, replayed: Option<SignedPullRequest>) -> Option<String> {
        let pulled = self.connector.pull_from(permit, from, replayed).await?;
        Some(pulled.map_or_else(|error| error.to_string(), |_| "served".into()))
    }
}

/// A reader's signed request for a batch, which its `Retrieve` makes public.
fn ledgered_request(replica: &ReplicaHandle, entry: &BatchEntry) -> Option<SignedPullRequest> {
    let reader = &replica.reader;
    let (_, index) = reader.retrieves(entry.base_offset).ok()?.pop_first()?;
    let LedgerEntry::Retrieve(retrieve) = reader.leaf(index).ok()??.entry else { return None };
    retrieve.signed_request(reader.network(), entry.ledger, entry.origin)
}

async fn order(replica: &ReplicaHandle, entry: LedgerEntry) -> Option<String> {
    Some(format!("{:?}", replica.submit(entry).ok()?.await.ok()?.outcome))
}
