//! The assembled connector, as the node's gateway uses it. The work is done by its parts.
//!
//! Futures are boxed here, so that they are compiled in this crate and not again in each that awaits them.

mod receipts;
mod rewrites;
mod stores;

pub use rewrites::Replacement;
pub use stores::Stores;

use crate::deliver::{Announced, Delivery, Prefetch};
use crate::evidence::{BATCHES_PER_RECEIVE_MAX, Evidence, Reporter};
use crate::inbox::Inbox;
use crate::model::{DeliverError, KeepError, NetworkContext, NodeLedgers, Permissions, Removal, Verified};
use crate::options::Options;
use crate::outbox::{Outbox, Stored};
use crate::request::SignedPullRequest;
use crate::sealing::Keyring;
use crate::serve::Port;
use crate::storage::Storage;
use crate::store::disk::OpenError;
use crate::store::{Disposal, Progress, Removed, StoreError};
use bytes::Bytes;
use receipts::Receipts;
use rewrites::Rewrites;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::time::Instant;
use waybill_ledger::contract::Grant;
use waybill_ledger::partition::Entry;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::transaction::Rewrite;
use waybill_types::{Codec, Commitment, Digest, Height, LedgerId, Offset, OrgId};

/// The connector of one node.
#[derive(Debug)]
pub struct Connector {
    delivery: Arc<Delivery>,
    prefetch: Prefetch,
    rewrites: Rewrites,
    receipts: Receipts,
    progress: Progress,
    port: Port,
    reporting: Tasks,
}

impl Connector {
    /// Opens the connector whose files are below `dir`. Needs a tokio runtime.
    pub fn open(
        dir: &Path,
        context: NetworkContext,
        ledgers: Arc<dyn NodeLedgers>,
        options: Options,
    ) -> BoxFuture<'_, Result<Arc<Self>, OpenError>> {
        Box::pin(async move {
            let options = Options { store: options.store.of_network(&context.network), ..options };
            let stores = Stores::open(dir, context.identity.node, &options, &context.tasks).await?;
            Ok(Self::new(stores, context, ledgers, options))
        })
    }

    /// A connector on stores of any kind. Needs a tokio runtime.
    pub fn new(stores: Stores, context: NetworkContext, ledgers: Arc<dyn NodeLedgers>, options: Options) -> Arc<Self> {
        let node = context.identity.node;
        let outbox = Outbox::new(node, stores.outbox, options.cache_bytes_limit, options.batch_bytes_limit);
        let outbox = outbox.reporting_to(ledgers.findings());
        let inbox = Inbox::new(stores.inbox, options.cache_bytes_limit).reporting_to(ledgers.findings(), node);
        let (evidence, events) = Evidence::queue(options.evidence.queue_limit);
        let reporter = Reporter {
            receiver: context.identity.org.clone(),
            ledgers: ledgers.clone(),
            requests: stores.requests.clone(),
            linger: options.evidence.linger,
            batch_limit: options.evidence.batch_limit.clamp(1, BATCHES_PER_RECEIVE_MAX),
        };
        let keyring = Keyring::new(&context.identity, stores.keys, ledgers.clone());
        let storage = Storage { org: context.identity.org.clone(), outbox, inbox, keyring };
        let delivery = Delivery::new(&context, storage, evidence, ledgers, &options);
        let (port, reporting) = (Port::new(&context, delivery.clone(), options.serve), context.tasks.group());
        let stages = [port.tasks().clone(), delivery.tasks.clone()];
        // The queue of evidence closes only when nothing adds to it any more, also if all tasks are stopped at once.
        let stop = reporting.clone();
        let closing = async move {
            stop.stopping().await;
            for stage in stages {
                stage.shutdown().await;
            }
        };
        reporting.graceful("evidence", reporter.drive(events, closing));
        Arc::new(Connector {
            prefetch: Prefetch::new(delivery.clone(), options.prefetch),
            rewrites: Rewrites::new(delivery.clone(), stores.progress.rewriting.clone()),
            receipts: Receipts::new(delivery.clone(), stores.requests),
            progress: stores.progress,
            delivery,
            port,
            reporting,
        })
    }

    /// What this organisation sent.
    pub fn outbox(&self) -> &Outbox {
        &self.delivery.storage.outbox
    }

    /// What this organisation received.
    pub fn inbox(&self) -> &Inbox {
        &self.delivery.storage.inbox
    }

    /// Serves `listener` until [`shutdown`](Self::shutdown): pulls that `permissions` allows, and requests from our
    /// organisation's gateways that have no connector in their own process.
    pub fn serve(&self, listener: TcpListener, permissions: Arc<dyn Permissions>) {
        self.port.serve(listener, permissions);
    }

    /// Calls `observe` with the bytes of a ledger that are about to go to another organisation. It must not block. The first call counts.
    pub fn observe_pulls(&self, observe: impl Fn(&OrgId, LedgerId, u64) + Send + Sync + 'static) {
        self.port.observer.set(Box::new(observe));
    }

    /// Seals the canonical batch that `parts` make up. Resolves when both the ciphertext and its key are durable.
    pub fn keep_sealed(&self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<Stored, KeepError>> {
        Box::pin(self.delivery.storage.keep_sealed(parts))
    }

    /// Whether our organisation has sent this batch, and this connector serves it.
    pub fn holds(&self, entry: &Entry) -> bool {
        let Delivery { org, node, puller, .. } = &*self.delivery;
        entry.sender == *org && puller.context.directory.holder(entry.send.connector, org) == *node
    }

    /// Whether a sender's payload is durable in the outbox or the inbox.
    pub fn has<'a>(&'a self, sender: &'a OrgId, payload: Commitment) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.delivery.storage.has(sender, payload))
    }

    /// Gets a granted batch from the outbox, the inbox or the sender's connector. A pull that misses the deadline
    /// continues in the background, for the benefit of the next caller.
    pub fn payload<'a>(&'a self, grant: &'a Grant, deadline: Instant) -> BoxFuture<'a, Result<Verified, DeliverError>> {
        Box::pin(async move {
            let mut payloads = self.delivery.granted(std::slice::from_ref(grant), deadline).await;
            payloads.pop().unwrap_or(Err(DeliverError::ShuttingDown))
        })
    }

    /// Several batches, in the order asked for; those of one sender and ledger are pulled together. Sealed ones come with their
    /// [plaintext](Verified::plaintext).
    pub fn payloads<'a>(
        &'a self,
        grants: &'a [Grant],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(self.delivery.granted(grants, deadline))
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

    /// Stops the connector: finishes responses in flight, abandons pulls, reports pending evidence and syncs the
    /// stores.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.port.tasks().shutdown().await;
            self.delivery.tasks.shutdown().await;
            self.reporting.shutdown().await;
            self.delivery.storage.close().await;
            self.receipts.close().await;
        })
    }
}

/// Removal.
impl Connector {
    /// The first offset of a ledger whose payload may still be here.
    pub fn removed_before(&self, ledger: LedgerId) -> Result<Offset, StoreError> {
        Ok(self.progress.removed.read(ledger)?.unwrap_or(0))
    }

    /// Removes these payloads from outbox and inbox. They must be all of the ledger's payloads up to offset `next`.
    pub fn remove(
        &self,
        ledger: LedgerId,
        payloads: Vec<Removal>,
        next: Offset,
    ) -> BoxFuture<'_, Result<Removed, StoreError>> {
        Box::pin(async move {
            let removed = self.delivery.storage.remove(payloads, Disposal::Remove).await?;
            self.progress.removed.write(ledger, &next)?;
            Ok(removed)
        })
    }

    /// Removes all payloads of these batches but the current ones.
    pub fn remove_former(&self, batches: &[Arc<Entry>]) -> BoxFuture<'_, Result<Removed, StoreError>> {
        let former = batches.iter().flat_map(|entry| Removal::former_of(entry)).collect();
        Box::pin(self.delivery.storage.remove(former, Disposal::Remove))
    }

    /// Removes a payload that was stored in the outbox but never reached a ledger.
    pub fn discard(&self, batch: Commitment) -> BoxFuture<'_, Result<Removed, StoreError>> {
        Box::pin(self.delivery.storage.discard(vec![batch], Disposal::Remove))
    }

    /// Destroys payloads in outbox and inbox: when it resolves, their bytes are gone.
    pub fn erase(&self, payloads: Vec<Removal>) -> BoxFuture<'_, Result<Removed, StoreError>> {
        Box::pin(self.delivery.storage.remove(payloads, Disposal::Destroy))
    }
}

/// Rewrites.
impl Connector {
    /// Stores new payloads for batches of one ledger, as its [pending rewrite](Self::pending_rewrite). There must be no other.
    pub fn begin_rewrite(
        &self,
        ledger: LedgerId,
        erased_through: Height,
        batches: Vec<(Arc<Entry>, Vec<Bytes>)>,
    ) -> BoxFuture<'_, Result<(), KeepError>> {
        Box::pin(self.rewrites.begin(ledger, erased_through, batches))
    }

    /// The rewrite that was begun and not ended. After a failure not all of its payloads are [stored](Self::has).
    pub fn pending_rewrite(&self, ledger: LedgerId) -> Result<Option<Rewrite>, StoreError> {
        self.rewrites.pending(ledger)
    }

    /// Ends the pending rewrite, and destroys those of its payloads that the ledger does not use.
    pub fn end_rewrite(&self, ledger: LedgerId, unused: Vec<Commitment>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.rewrites.end(ledger, unused))
    }

    /// For each rewritten batch of which the inbox has an earlier copy: that copy, and the current payload, which is pulled.
    pub fn replacements<'a>(
        &'a self,
        grants: &'a [Grant],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Option<Replacement>, DeliverError>>> {
        Box::pin(self.rewrites.replacements(grants, deadline))
    }

    /// What was last [noted](Self::note_cleaned) for a ledger.
    pub fn cleaned<T: Codec>(&self, ledger: LedgerId) -> Result<Option<T>, StoreError> {
        self.progress.cleaned.read(ledger)
    }

    /// Notes how far a ledger's payloads are cleaned. The note may be lost.
    pub fn note_cleaned(&self, ledger: LedgerId, progress: &impl Codec) -> Result<(), StoreError> {
        self.progress.cleaned.write(ledger, progress)
    }
}

/// Receipts.
impl Connector {
    /// Whether `salts` is the right digest for these batches of ours, which must be in offset order. `None` if we cannot be certain.
    pub fn check_receive<'a>(
        &'a self,
        receiver: &'a OrgId,
        batches: &'a [Grant],
        salts: &'a Digest,
        deadline: Instant,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(self.receipts.check(receiver, batches, salts, deadline))
    }

    /// The signed request behind a `Retrieve` that has only its digest.
    pub async fn pull_request(&self, request: &Digest) -> Result<Option<SignedPullRequest>, StoreError> {
        self.receipts.pull_request(request).await
    }

    /// The last block whose receipts were [noted](Self::note_checked) as checked; 0 if there is no note.
    pub fn checked(&self, ledger: LedgerId) -> Result<Height, StoreError> {
        Ok(self.progress.checked.read(ledger)?.unwrap_or(0))
    }

    /// Notes that receipts are checked up to a block. The note may be lost.
    pub fn note_checked(&self, ledger: LedgerId, height: Height) -> Result<(), StoreError> {
        self.progress.checked.write(ledger, &height)
    }

    /// The offset that was last [noted](Self::note_awaited) as awaited; 0 if there is no note.
    pub fn awaited(&self, ledger: LedgerId) -> Result<Offset, StoreError> {
        Ok(self.progress.awaited.read(ledger)?.unwrap_or(0))
    }

    /// Notes that every batch before an offset is received, claimed, or not owed to us. The note may be lost.
    pub fn note_awaited(&self, ledger: LedgerId, offset: Offset) -> Result<(), StoreError> {
        self.progress.awaited.write(ledger, &offset)
    }
}

#[cfg(feature = "misbehave")]
#[doc(hidden)]
impl Connector {
    /// Asks any node of the network for a batch, on our own request or on a replayed one.
    pub async fn pull_from(
        &self,
        grant: &Grant,
        from: waybill_types::NodeId,
        replayed: Option<SignedPullRequest>,
    ) -> Option<Result<Verified, crate::pull::PullError>> {
        use crate::{misbehave, model::Consignment, pull::Pulled};
        let (wanted, mut outcome) = ([Consignment { connector: from, ..Consignment::from(grant) }], None);
        let take = |_, pulled: Result<Pulled, _>| outcome = Some(pulled.map(|pulled| pulled.payload));
        let deadline = Instant::now() + std::time::Duration::from_secs(20);
        misbehave::REPLAYED.scope(replayed, self.delivery.puller.pull(&wanted, deadline, take)).await;
        outcome
    }
}

impl Drop for Connector {
    fn drop(&mut self) {
        [self.port.tasks(), &self.delivery.tasks, &self.reporting].into_iter().for_each(Tasks::stop);
    }
}
