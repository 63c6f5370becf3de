//! The assembled connector, as the node's gateway uses it.

use crate::deliver::{DeliverError, Delivery};
use crate::evidence::{BATCHES_PER_RECEIVE_MAX, Evidence, NodeLedgers, Reporter, receive_digest};
use crate::inbox::Inbox;
use crate::options::Options;
use crate::outbox::{Outbox, OutboxError};
use crate::payload::Verified;
use crate::permissions::Permissions;
use crate::prefetch::{Announced, Prefetch};
use crate::request::SignedPullRequest;
use crate::retention::Progress;
use crate::sealing::Keyring;
use crate::serve::Server;
use crate::store::choice::Choice;
use crate::store::disk::{DiskOptions, OpenError};
use crate::store::{Store, StoreError};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use waybill_ledger::contract::Grant;
use waybill_ledger::identity::{Directory, Identity};
use waybill_ledger::table::Resources;
use waybill_types::codec::Codec;
use waybill_types::{Commitment, Digest, LedgerId, NetworkId, NodeId, OrgId};

/// Cache size for the stores' indexes. It can be small, because the newest positions are in memory anyway.
const INDEX_CACHE_BYTES: u64 = 8 << 20;

/// This connector's identity and its view of the network.
#[derive(Clone, Debug)]
pub struct NetworkContext {
    /// Its node's keys.
    pub identity: Arc<Identity>,
    /// The network's nodes.
    pub directory: Arc<Directory>,
    /// The network.
    pub network: NetworkId,
}

/// The stores of a connector.
#[derive(Clone, Debug)]
pub struct Stores {
    /// What this organisation sent.
    pub outbox: Arc<dyn Store>,
    /// What it received.
    pub inbox: Arc<dyn Store>,
    /// The keys of sealed batches: always on the local disk, wherever payloads are.
    pub keys: Arc<dyn Store>,
    /// The signed pull requests that it served.
    pub requests: Arc<dyn Store>,
    /// How far removal, rewriting and checks have got on each ledger.
    pub progress: Progress,
}

impl Stores {
    /// Opens the stores of a node's connector, with their local files below `dir`. Needs a tokio runtime.
    pub async fn open(dir: &Path, node: NodeId, options: &Options) -> Result<Self, OpenError> {
        let resources = Resources::new(INDEX_CACHE_BYTES);
        let open = async |name, choice: &Choice, disk: &DiskOptions| {
            choice.open(name, node, &dir.join(name), &resources, disk).await
        };
        // Keys and requests are small.
        let small = DiskOptions { segment_bytes: options.disk.segment_bytes.min(4 << 20), ..options.disk.clone() };
        let received = options.store.for_received();
        let (outbox, inbox, keys, requests) = tokio::try_join!(
            open("outbox", &options.store, &options.disk),
            open("inbox", &received, &options.disk),
            open("data-keys", &Choice::Disk, &small),
            open("requests", &Choice::Disk, &small),
        )?;
        let dir = dir.to_owned();
        let noting = tokio::task::spawn_blocking(move || {
            remove_common_index(&dir.join("index"));
            Progress::open(&dir.join("removed"))
        });
        let progress = noting.await.map_err(|error| sled::Error::Io(std::io::Error::other(error)))??;
        Ok(Stores { outbox, inbox, keys, requests, progress })
    }
}

/// Deletes the index that all stores shared before release 0.2. Each store now has its own.
fn remove_common_index(dir: &Path) {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, dir = %dir.display(), "this index from an earlier release can be deleted");
        }
        _ => {}
    }
}

/// The connector of one node.
#[derive(Debug)]
pub struct Connector {
    context: NetworkContext,
    options: Options,
    outbox: Arc<Outbox>,
    inbox: Arc<Inbox>,
    requests: Arc<dyn Store>,
    pub(crate) progress: Progress,
    pub(crate) delivery: Arc<Delivery>,
    prefetch: Prefetch,
    servers: Mutex<Vec<JoinHandle<()>>>,
    reporter: Mutex<Option<JoinHandle<()>>>,
    stop_serving: watch::Sender<bool>,
    stop_reporting: watch::Sender<bool>,
}

impl Connector {
    /// Opens the connector whose files are below `dir`. Needs a tokio runtime.
    pub async fn open(
        dir: &Path,
        context: NetworkContext,
        ledgers: Arc<dyn NodeLedgers>,
        options: Options,
    ) -> Result<Arc<Self>, OpenError> {
        let options = Options { store: options.store.of_network(&context.network), ..options };
        let stores = Stores::open(dir, context.identity.node, &options).await?;
        Ok(Self::new(stores, context, ledgers, options))
    }

    /// A connector on stores of any kind. Needs a tokio runtime.
    pub fn new(stores: Stores, context: NetworkContext, ledgers: Arc<dyn NodeLedgers>, options: Options) -> Arc<Self> {
        let node = context.identity.node;
        let outbox = Outbox::new(node, stores.outbox, options.cache_bytes_limit, options.batch_bytes_limit);
        let outbox = Arc::new(outbox.reporting_to(ledgers.findings()));
        let inbox =
            Arc::new(Inbox::new(stores.inbox, options.cache_bytes_limit).reporting_to(ledgers.findings(), node));
        let (evidence, events) = Evidence::queue(options.evidence.queue_limit);
        let (stop_reporting, reporting) = watch::channel(false);
        let reporter = Reporter {
            receiver: context.identity.org.clone(),
            ledgers: ledgers.clone(),
            requests: stores.requests.clone(),
            linger: options.evidence.linger,
            batch_limit: options.evidence.batch_limit.clamp(1, BATCHES_PER_RECEIVE_MAX),
        };
        let reporter = tokio::spawn(reporter.drive(events, reporting));
        let keyring = Keyring::new(&context.identity, stores.keys, ledgers.clone());
        let delivery = Delivery::new(&context, outbox.clone(), inbox.clone(), keyring, evidence, ledgers, &options);
        Arc::new(Connector {
            prefetch: Prefetch::new(delivery.clone(), options.prefetch.clone()),
            context,
            options,
            outbox,
            inbox,
            requests: stores.requests,
            progress: stores.progress,
            delivery,
            servers: Mutex::default(),
            reporter: Mutex::new(Some(reporter)),
            stop_serving: watch::Sender::new(false),
            stop_reporting,
        })
    }

    /// What this organisation sent.
    pub fn outbox(&self) -> &Arc<Outbox> {
        &self.outbox
    }

    /// What this organisation received.
    pub fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }

    /// Serves `listener` until [`shutdown`](Self::shutdown): pulls that `permissions` allows, and requests from our
    /// organisation's gateways that have no connector in their own process.
    pub fn serve(&self, listener: TcpListener, permissions: Arc<dyn Permissions>) {
        let server = Server::new(self.context.clone(), self.delivery.clone(), permissions, self.options.serve.clone());
        self.servers.lock().push(tokio::spawn(server.drive(listener, self.stop_serving.subscribe())));
    }

    /// Calls `observe` with the bytes of a ledger that are about to go to another organisation. It must not block. The first call counts.
    pub fn observe_pulls(&self, observe: impl Fn(&OrgId, LedgerId, u64) + Send + Sync + 'static) {
        self.delivery.pull_observer.set(Box::new(observe));
    }

    /// Gets a granted batch from the outbox, the inbox or the sender's connector. A pull that misses the deadline
    /// continues in the background, for the benefit of the next caller.
    pub async fn payload(&self, grant: &Grant, deadline: Instant) -> Result<Verified, DeliverError> {
        let mut payloads = self.payloads(std::slice::from_ref(grant), deadline).await;
        payloads.pop().unwrap_or(Err(DeliverError::ShuttingDown))
    }

    /// Several batches, in the order asked for; those of one sender and ledger are pulled together. Sealed ones come with their
    /// [plaintext](Verified::plaintext).
    pub async fn payloads(&self, grants: &[Grant], deadline: Instant) -> Vec<Result<Verified, DeliverError>> {
        let batches = grants.iter().map(|grant| self.delivery.consignment(grant)).collect();
        let payloads = self.delivery.payloads(batches, deadline).await;
        self.delivery.unseal(grants, payloads, |grant| self.delivery.consignment(grant), deadline).await
    }

    /// Starts to read batches that will probably be asked for next. Never blocks, and never pulls: a pull is a delivery.
    pub fn read_ahead(&self, grants: &[Grant]) {
        self.delivery.read_ahead(grants.iter().map(|grant| self.delivery.consignment(grant)).collect());
    }

    /// Announces a new batch on our own copy of a ledger, and starts pulling it if another connector holds it. Never
    /// blocks. After a restart, batches whose `Receive` is not on the ledger yet are announced again.
    pub fn announce(&self, grant: &Grant) -> Announced {
        self.prefetch.announce(self.delivery.consignment(grant))
    }

    /// The signed request behind a `Retrieve` that has only its digest.
    pub async fn pull_request(&self, request: &Digest) -> Result<Option<SignedPullRequest>, StoreError> {
        let reading = self.requests.read(vec![Commitment(*request)]).await.pop();
        let Some(kept) = reading.transpose()?.flatten() else { return Ok(None) };
        let signed = SignedPullRequest::from_bytes(&kept.batch).ok().filter(|signed| signed.digest() == *request);
        signed.map(Some).ok_or_else(|| StoreError::Corrupt("the stored pull request does not match its digest".into()))
    }

    /// Whether a `Receive` from `receiver` proves that it was served these batches. They must all be our own, in offset
    /// order.
    pub async fn proves_receipt(
        &self,
        receiver: &OrgId,
        batches: &[Grant],
        salts: &Digest,
    ) -> Result<bool, OutboxError> {
        let mut known = Vec::with_capacity(batches.len());
        for grant in batches {
            known.push(self.outbox.salt(grant.entry().send.commitment).await?);
        }
        Ok(receive_digest(receiver, &known) == *salts)
    }

    /// Stops the connector: finishes responses in flight, abandons pulls, reports pending evidence and syncs the
    /// stores.
    pub async fn shutdown(&self) {
        self.stop_serving.send_replace(true);
        let servers = std::mem::take(&mut *self.servers.lock());
        for server in servers {
            log_panic(server.await);
        }
        self.delivery.tasks.shutdown().await;
        self.stop_reporting.send_replace(true);
        let reporter = self.reporter.lock().take();
        if let Some(reporter) = reporter {
            log_panic(reporter.await);
        }
        self.outbox.close().await;
        self.inbox.close().await;
        self.delivery.keyring.close().await;
        self.requests.close().await;
    }
}

fn log_panic(outcome: Result<(), tokio::task::JoinError>) {
    if let Err(error) = outcome {
        tracing::error!(%error, "a connector task failed");
    }
}
