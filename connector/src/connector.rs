//! The assembled connector, as the node's gateway uses it. The work is done by its parts.
//!
//! Futures are boxed here, so that they are compiled in this crate and not again in each that awaits them.

mod receipts;
mod rewrites;
mod stores;

pub use rewrites::{NewPayloads, Replacement};
pub use stores::Stores;

use crate::backup::{self, Exported};
use crate::deliver::{Delivery, Lack};
use crate::evidence::{BATCHES_PER_RECEIVE_MAX, Evidence, Reporter, Signer};
use crate::in_place::Recipe;
use crate::inbox::{self, Inbox};
use crate::intake::Intake;
use crate::model::{
    Acks, BatchRef, DeliverError, KeepError, Keeping, Labelled, NetworkContext, NodeLedgers, Originals, Permissions,
    Removal, Verified,
};
use crate::options::Options;
use crate::outbox::{Outbox, Stored};
use crate::proposals::{Proposal, Proposals};
use crate::pull::open::Awaited;
use crate::pull::reach::AskToDialBack;
use crate::request::SignedPullRequest;
use crate::sealing::{Keyring, Slot};
use crate::serve::{Entrances, Port};
use crate::storage::{Holding, Storage};
use crate::store::disk::OpenError;
use crate::store::{Disposal, Progress, Removed, Store, StoreError};
use crate::tally::Tally;
use bytes::Bytes;
use receipts::Receipts;
use rewrites::Rewrites;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_identity::Peer;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::entry::Rewrite;
use waybill_types::{Commitment, Digest, Height, LedgerId, NodeId, Offset, OrgId, Salt};

/// The connector of one node.
#[derive(Debug)]
pub struct Connector {
    delivery: Arc<Delivery>,
    intake: Arc<Intake>,
    rewrites: Rewrites,
    receipts: Receipts,
    progress: Progress,
    tally: Arc<Tally>,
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
            let node = context.identity.node;
            let network = &context.network;
            let stores = Stores::of_network(dir, node, network, &options, &context.tasks).await?;
            Ok(Self::new(stores, context, ledgers, options))
        })
    }

    /// A connector on stores of any kind. Needs a tokio runtime.
    pub fn new(stores: Stores, context: NetworkContext, ledgers: Arc<dyn NodeLedgers>, options: Options) -> Arc<Self> {
        let node = context.identity.node;
        let outbox = Outbox::new(node, stores.outbox, options.cache_bytes_limit, options.batch_bytes_limit);
        let outbox = outbox.reporting_to(ledgers.findings());
        let tally = Arc::new(Tally::new(stores.inbox.clone(), ledgers.clone(), stores.progress.stored.clone()));
        let inbox = Inbox::new(stores.inbox, options.cache_bytes_limit).reporting_to(ledgers.findings(), node);
        let (evidence, events, receipts) = Evidence::queues(options.evidence.queue_limit);
        let batch_limit = options.evidence.batch_limit.clamp(1, BATCHES_PER_RECEIVE_MAX);
        let reporter = Reporter {
            ledgers: ledgers.clone(),
            requests: stores.requests.clone(),
            served: stores.progress.served.clone(),
            linger: options.evidence.linger,
            batch_limit,
        };
        let signer = Signer {
            receiver: context.identity.org.clone(),
            ledgers: ledgers.clone(),
            notes: stores.progress.owed.clone(),
            linger: options.evidence.linger,
            batch_limit,
        };
        let keyring = Keyring::new(&context.identity, stores.keys, ledgers.clone());
        let org = context.identity.org.clone();
        let decided = Some(stores.progress.decided.clone());
        let mut storage = Storage::new(org, (outbox, inbox, keyring), ledgers.clone(), decided);
        storage.tally = Some(tally.clone());
        let delivery = Delivery::new(&context, storage, evidence, ledgers, &options);
        let intake = Arc::new(Intake::new(delivery.clone(), options.store.outlives_the_disk()));
        // Always 0. It is exported for dashboards that were written against release 0.2.
        metrics::counter!("waybill_connector_prefetch_skipped_total").increment(0);
        let port = Port::new(&context, delivery.clone(), intake.clone(), options.serve);
        let reporting = context.tasks.group();
        let stages = [port.tasks().clone(), delivery.tasks.clone()];
        // The queues of evidence close only when nothing adds to them any more, also if all tasks are stopped at once.
        let closing = || {
            let stop = reporting.clone();
            let stages = stages.clone();
            async move {
                stop.stopping().await;
                for stage in stages {
                    stage.shutdown().await;
                }
            }
        };
        reporting.graceful("evidence", reporter.drive(events, closing()));
        reporting.graceful("evidence", signer.drive(receipts, closing()));
        Arc::new(Connector {
            rewrites: Rewrites::new(delivery.clone(), intake.clone()),
            intake,
            receipts: Receipts::new(delivery.clone(), stores.requests),
            progress: stores.progress,
            tally,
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

    /// Serves connections until [`shutdown`](Self::shutdown): pulls that `permissions` allows, and requests from our
    /// organisation's gateways that have no connector in their own process.
    pub fn serve(&self, entrances: impl Into<Entrances>, permissions: Arc<dyn Permissions>) {
        self.port.serve(entrances.into(), permissions);
    }

    /// Dials other connectors by the route of the node's peer port, and has those that it cannot dial connect to that port.
    pub fn use_port(&self, port: &waybill_transport::Port, ask: AskToDialBack) {
        self.delivery.puller.use_port(port, ask);
    }

    /// Starts to open a connection to a node that cannot dial us, and serves it like any other. False if the connector does not
    /// serve, or is too busy.
    pub fn dial_back(&self, peer: Peer) -> bool {
        self.port.dial_back(peer)
    }

    /// Calls `observe` with the bytes of a ledger that are about to go to another organisation. It must not block. The first call counts.
    pub fn observe_pulls(&self, observe: impl Fn(&OrgId, LedgerId, u64) + Send + Sync + 'static) {
        self.port.observer.set(Box::new(observe));
    }

    /// Says where batches [in place](Keeping::in_place) are read. Until then they are unavailable. The first call counts.
    pub fn use_originals(&self, originals: Arc<dyn Originals>) {
        if let Some(rebuilder) = &self.outbox().verified_store.rebuilder {
            let _ = rebuilder.originals.set(originals);
        }
    }

    /// Salts, commits to and stores the canonical batch made up of `parts`. Resolves when it is durable, with its key if it is sealed,
    /// on as many of our nodes as `keeping` asks for.
    pub fn keep(&self, parts: Vec<Bytes>, keeping: Keeping) -> BoxFuture<'_, Result<Stored, KeepError>> {
        Box::pin(async move {
            let recipe = keeping.in_place.map(|in_place| Recipe::of(&parts, *in_place));
            let (payload, key, mut stored) = self.outbox().commit(parts, keeping.is_sealed).await?;
            stored.proposal = Some(match recipe {
                Some(recipe) => self.intake.keep_in_place(keeping.ledger, payload, recipe, key).await?,
                None => self.intake.keep(keeping.ledger, payload, key, keeping.acks).await?,
            });
            Ok(stored)
        })
    }

    /// Whether so many of our nodes are down that `acks=all` is refused on a topic with this `min.insync.replicas`.
    pub fn lacks_takers(&self, min_insync: u8) -> bool {
        self.intake.takers(Acks::All(min_insync), false).is_err()
    }

    /// Whether every node that takes copies is reachable.
    pub fn reaches_all_takers(&self) -> bool {
        self.intake.reaches_all_takers()
    }

    /// The batches that this connector has stored and its node may still submit.
    pub fn proposals(&self) -> &Proposals {
        &self.intake.proposals
    }

    /// Frees the memory for a deleted topic's ledger, once nothing is left of it.
    pub fn forget(&self, deleted: LedgerId) {
        self.rewrites.forget(deleted);
        self.intake.proposals.forget(deleted);
        self.delivery.storage.forget(deleted);
    }

    /// How much of each partner's the inbox has, and may have.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Notes on how far work on each ledger has come.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Whether our organisation has sent this batch, and this connector stored it first or is that one's heir.
    pub fn holds(&self, entry: &BatchEntry) -> bool {
        let Delivery { org, node, puller, .. } = &*self.delivery;
        entry.sender == *org && puller.context.directory.holder(entry.send.connector, org) == *node
    }

    /// Whether this failure to read a batch of ours means that none of our nodes has it.
    pub fn is_lost(&self, error: &DeliverError) -> bool {
        !self.delivery.awaits_sibling(error)
    }

    /// Whether a sender's payload is durable in the outbox or the inbox.
    pub fn has<'a>(&'a self, sender: &'a OrgId, payload: Commitment) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(self.delivery.storage.has(sender, payload))
    }

    /// Gets a permitted batch from the outbox, the inbox or the sender's connector. A pull that misses the deadline
    /// continues in the background, for the benefit of the next caller.
    pub fn payload<'a>(
        &'a self,
        permit: &'a ReadPermit,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Verified, DeliverError>> {
        Box::pin(async move {
            let mut payloads = self.delivery.permitted(std::slice::from_ref(permit), deadline).await;
            payloads.pop().unwrap_or(Err(DeliverError::ShuttingDown))
        })
    }

    /// Several batches, in the order asked for; those of one sender and ledger are pulled together. Sealed ones come with their
    /// [plaintext](Verified::plaintext).
    pub fn payloads<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(self.delivery.permitted(permits, deadline))
    }

    /// The copies that our own nodes have of batches of one ledger, in ascending order. Never asks a partner, and signs for nothing.
    /// With `only_at`, only that node of ours is asked, for the earliest form of each batch. This node then has none of
    /// a batch that was never rewritten.
    pub fn own_copies<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        only_at: Option<NodeId>,
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<crate::OwnCopy>> {
        match only_at {
            Some(node) if node == self.delivery.node => Box::pin(self.delivery.replaced_copies_here(permits)),
            Some(node) => Box::pin(self.delivery.own_copies_at(node, permits, deadline)),
            None => Box::pin(self.delivery.own_copies(permits, deadline)),
        }
    }

    /// Starts to read batches that will probably be asked for next. Never blocks, and never pulls: a pull is a delivery.
    pub fn read_ahead(&self, permits: &[ReadPermit]) {
        self.delivery.read_ahead(permits.iter().map(|permit| self.delivery.batch_ref(permit)).collect());
    }

    /// Keeps a pull open for the batches that a partner's connector will add to a ledger, until `linger` after the result is dropped.
    /// Each batch that it brings counts as served. `None` if too many are open.
    pub fn await_batches(&self, ledger: LedgerId, connector: NodeId, linger: Duration) -> Option<Awaited> {
        self.delivery.puller.await_batches((connector, ledger), linger, &self.delivery.ledgers)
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

/// Making the stores agree with the ledgers.
impl Connector {
    /// What the stores have of each batch. Reads no payload.
    pub fn holdings<'a>(&'a self, batches: &[Arc<BatchEntry>]) -> BoxFuture<'a, Result<Vec<Holding>, StoreError>> {
        let batches: Vec<_> = batches.iter().map(|entry| BatchRef::from(&**entry)).collect();
        Box::pin(async move { self.delivery.storage.holdings(&batches).await })
    }

    /// Resolves when batches of one ledger and one sender are durable here with their keys, or says why not. Those that were here
    /// already are read and verified, and a partner's are signed for. They must fit into memory together.
    pub fn obtain(&self, permits: &[ReadPermit]) -> BoxFuture<'_, Vec<Result<(), Lack>>> {
        Box::pin(self.delivery.obtain(permits.iter().map(|permit| self.delivery.batch_ref(permit)).collect()))
    }

    /// Stores another of our nodes' copies of partners' batches, with their keys. They must be of one ledger, in ascending order, and
    /// signed for. Without `takes_earlier`, a payload that was replaced since is [`Lack::Outdated`].
    pub fn copy_from(
        &self,
        sibling: NodeId,
        batches: &[Arc<BatchEntry>],
        takes_earlier: bool,
    ) -> BoxFuture<'_, Vec<Result<(), Lack>>> {
        let batches = batches.iter().map(|entry| self.delivery.addressed((&**entry).into())).collect();
        Box::pin(self.delivery.copy_from(sibling, batches, takes_earlier))
    }

    /// Compares the payloads that are on our own disk with their commitments, which reads of it do not. Hands out and pulls nothing.
    pub fn examine(&self, batches: &[Arc<BatchEntry>]) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.delivery.examine(batches.iter().map(|entry| self.delivery.addressed((&**entry).into())).collect()),
        )
    }

    /// One payload of each batch, verified and with its key, for a backup. `None` for one that is not whole here. They must fit into
    /// memory together.
    pub fn export<'a>(
        &'a self,
        payloads: &'a [(Arc<BatchEntry>, Commitment)],
    ) -> BoxFuture<'a, Result<Vec<Option<Exported>>, StoreError>> {
        Box::pin(backup::export(&self.delivery, payloads))
    }

    /// Sent or received batches that could not be read or restored since the last call, by their first and last offsets, in ascending order.
    pub fn take_missed(&self) -> Vec<(LedgerId, Offset, Offset)> {
        std::mem::take(&mut *self.delivery.missed.lock()).into_iter().collect()
    }

    /// The ledgers for which any of our nodes has proposed payloads here since the last call. Their writes may still be under way.
    pub fn take_proposed_on(&self) -> impl Iterator<Item = LedgerId> {
        std::mem::take(&mut *self.delivery.storage.proposed_on.lock()).into_iter()
    }

    /// Up to `limit` labelled payloads and data keys that sort after `after` and belong to its ledger, in ascending order.
    pub fn list(&self, after: Labelled, limit: usize) -> BoxFuture<'_, Result<Vec<Labelled>, StoreError>> {
        Box::pin(self.delivery.storage.list(after, limit))
    }

    /// Those of the payloads of which any store has something, and how many payloads and data keys are there without a label.
    pub fn find<'a>(&'a self, payloads: &'a [Removal]) -> BoxFuture<'a, Result<(Vec<Removal>, u64), StoreError>> {
        Box::pin(self.delivery.storage.find(payloads))
    }

    /// Whether the inbox has each of these payloads. Reads none.
    pub fn in_inbox<'a>(&'a self, payloads: &'a [Removal]) -> BoxFuture<'a, Result<Vec<bool>, StoreError>> {
        Box::pin(self.delivery.storage.in_inbox(payloads))
    }

    /// Like [`list`](Self::list), for the copies of partners' batches alone.
    pub fn list_inbox(&self, after: Labelled, limit: usize) -> BoxFuture<'_, Result<Vec<Labelled>, StoreError>> {
        self.inbox().verified_store.store().list(after, limit)
    }

    /// The keys under which one of a batch's payloads, and its data key, are [listed](Self::list).
    pub fn keys_of(&self, batch: &BatchEntry, payload: Commitment) -> impl Iterator<Item = Commitment> + use<> {
        let stored = if batch.sender == self.delivery.org {
            Some(payload)
        } else {
            inbox::keys(&batch.sender, payload, false).next()
        };
        stored.into_iter().chain(batch.send.sealing().map(|_| Slot::new(&batch.sender, payload).key()))
    }

    /// Refuses further payloads that one of our nodes has proposed below this height.
    pub fn close_proposals(&self, ledger: LedgerId, node: NodeId, below: Height) -> Result<(), StoreError> {
        self.delivery.storage.close_proposals(ledger, node, below)
    }

    /// Resolves when what consumers have got so far is stored, or has failed to be.
    pub fn await_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.delivery.storage.await_writes())
    }

    /// Resolves when no write that began earlier can still take effect. Later ones obey the ledgers as they are now.
    pub fn settle(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.delivery.storage.settle())
    }

    /// Removes payloads with their data keys, and whatever is [listed](Self::list) under `listed`.
    pub fn dispose<'a>(
        &'a self,
        payloads: &'a [Removal],
        listed: &'a [Commitment],
        disposal: Disposal,
    ) -> BoxFuture<'a, Result<Removed, StoreError>> {
        Box::pin(self.delivery.storage.dispose(payloads, listed, disposal))
    }

    /// Whether what is [listed](Self::list) under `key` is one of these payloads, or its data key.
    pub fn is_key_of(&self, key: Commitment, payloads: &[Removal]) -> bool {
        self.delivery.storage.is_key_of(key, payloads)
    }

    /// The stores of outbox, inbox and data keys with their names, for looking at. Writing to them would bypass the connector.
    pub fn stores(&self) -> impl Iterator<Item = (&'static str, &dyn Store)> {
        ["outbox", "inbox", "data-keys"].into_iter().zip(self.delivery.storage.stores())
    }
}

/// Rewrites.
impl Connector {
    /// Whether so many of our nodes are down that a rewrite would get too few copies.
    pub fn lacks_takers_of_rewrites(&self) -> bool {
        self.intake.takers_of_rewrite().is_err()
    }

    /// Begins the proposal for a rewrite. An erasure in a later block is not confirmed until that is decided, so the
    /// caller must look for earlier erasures after this call.
    pub fn propose_rewrite(&self, ledger: LedgerId) -> Proposal {
        self.intake.propose(ledger)
    }

    /// Stores new payloads here and on our other nodes, as the ledger's [pending rewrite](Self::pending_rewrite). There
    /// must be no other. One can be pending after an error too.
    pub fn begin_rewrite(&self, proposal: Proposal, new: NewPayloads) -> BoxFuture<'_, Result<(), KeepError>> {
        Box::pin(self.rewrites.begin(proposal, new))
    }

    /// The rewrite that this process has begun and not ended. It has only the batches whose payloads are on enough
    /// nodes, which may be none.
    pub fn pending_rewrite(&self, ledger: LedgerId) -> Option<Rewrite> {
        self.rewrites.pending(ledger)
    }

    /// Ends the pending rewrite once an entry has executed in its name, and destroys the payloads that the ledger does
    /// not use.
    pub fn end_rewrite(&self, ledger: LedgerId, unused: Vec<Commitment>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.rewrites.end(ledger, unused))
    }

    /// Reads and unseals a rewrite of our batch that is [listed](Self::list) but not on the ledger. Returns `None` if `listed` is no
    /// payload, or its data key is missing.
    pub fn unnamed_rewrite<'a>(
        &'a self,
        batch: &'a BatchEntry,
        listed: Commitment,
    ) -> BoxFuture<'a, Result<Option<Bytes>, StoreError>> {
        Box::pin(self.rewrites.unnamed(batch, listed))
    }

    /// For each rewritten batch of which the inbox has an earlier copy: that copy, and the current payload, which is pulled.
    pub fn replacements<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Option<Replacement>, DeliverError>>> {
        Box::pin(self.rewrites.replacements(permits, deadline))
    }
}

/// Receipts.
impl Connector {
    /// Signs for those of these partners' batches that the inbox has. Pulls none, and so needs no grant. They must fit
    /// into memory together.
    pub fn sign_for_stored<'a>(&'a self, batches: &'a [Arc<BatchEntry>]) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.delivery.sign_for_stored(batches))
    }

    /// Signs again for those of these rewritten batches that the inbox has. The caller has checked each, and gives its
    /// new salt. Resolves when the signatures would survive a crash, and does not wait for their ledger.
    pub fn sign_for_rewrites(&self, checked: Vec<(Arc<BatchEntry>, Salt)>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.delivery.sign_for_rewrites(checked))
    }

    /// Whether `salts` is the right digest for these batches of ours, which must be in offset order. `None` if we cannot be certain.
    pub fn check_receive<'a>(
        &'a self,
        receiver: &'a OrgId,
        batches: &'a [ReadPermit],
        salts: &'a Digest,
        deadline: Instant,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(self.receipts.check(receiver, batches, salts, deadline))
    }

    /// The signed request behind a `Retrieve` that has only its digest.
    pub async fn pull_request(&self, request: &Digest) -> Result<Option<SignedPullRequest>, StoreError> {
        self.receipts.pull_request(request).await
    }
}

#[cfg(feature = "misbehave")]
#[doc(hidden)]
impl Connector {
    /// Asks any node of the network for a batch, on our own request or on a replayed one.
    pub async fn pull_from(
        &self,
        permit: &ReadPermit,
        from: waybill_types::NodeId,
        replayed: Option<SignedPullRequest>,
    ) -> Option<Result<Verified, crate::pull::PullError>> {
        use crate::{misbehave, model::BatchRef, pull::Pulled};
        let wanted = [BatchRef { connector: from, ..BatchRef::from(permit) }];
        let mut outcome = None;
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
