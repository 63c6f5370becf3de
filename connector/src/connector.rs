//! This module assembles the connector that the node's gateway uses.
//!
//! `Connector` mostly delegates to its parts. Its futures are boxed here, so that they are compiled once in this crate
//! and not again in every crate that awaits them.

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
use crate::leftovers::Leftovers;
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
    leftovers: Option<Leftovers>,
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
        let leftovers = Leftovers::new(&context.identity.org, &stores.outbox, &stores.inbox);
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
        let mut storage = Storage::new(org, outbox, inbox, keyring, ledgers.clone(), decided);
        storage.tally = Some(tally.clone());
        let delivery = Delivery::new(&context, storage, evidence, ledgers, &options);
        let intake = Arc::new(Intake::new(delivery.clone(), options.store.outlives_the_disk()));
        // Always 0. It is exported for dashboards that were written against release 0.2.
        metrics::counter!("waybill_connector_prefetch_skipped_total").increment(0);
        let port = Port::new(&context, delivery.clone(), intake.clone(), options.serve);
        let reporting = context.tasks.group();
        let stages = [port.tasks().clone(), delivery.tasks.clone()];
        // The evidence queues close only after serving and pulling have stopped adding to them, even if all tasks are
        // stopped at once.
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
        reporting.graceful("evidence", reporter.run(events, closing()));
        reporting.graceful("evidence", signer.run(receipts, closing()));
        Arc::new(Connector {
            rewrites: Rewrites::new(delivery.clone(), intake.clone()),
            intake,
            receipts: Receipts::new(delivery.clone(), stores.requests),
            progress: stores.progress,
            leftovers,
            tally,
            delivery,
            port,
            reporting,
        })
    }

    /// Returns the outbox, which holds the payloads that this organisation has sent.
    pub fn outbox(&self) -> &Outbox {
        &self.delivery.storage.outbox
    }

    /// Returns the inbox, which holds the payloads that this organisation has received.
    pub fn inbox(&self) -> &Inbox {
        &self.delivery.storage.inbox
    }

    /// Serves connections until [`shutdown`](Self::shutdown): pulls that `permissions` allows, and requests from our
    /// organisation's gateways that have no connector in their own process.
    pub fn serve(&self, entrances: impl Into<Entrances>, permissions: Arc<dyn Permissions>) {
        self.port.serve(entrances.into(), permissions);
    }

    /// Makes pulls dial other connectors by the same route as the node's peer port. A connector that cannot be dialled
    /// is asked, through `ask`, to connect to that port instead.
    pub fn use_port(&self, port: &waybill_transport::Port, ask: AskToDialBack) {
        self.delivery.puller.use_port(port, ask);
    }

    /// Starts to open a connection to a node that cannot dial us, and serves it like any other. False if the connector
    /// does not serve, or is too busy.
    pub fn dial_back(&self, peer: Peer) -> bool {
        self.port.dial_back(peer)
    }

    /// Registers `observe`, which is called with the number of a ledger's bytes that are about to go to another
    /// organisation. The callback must not block. Only the first registration takes effect.
    pub fn observe_pulls(&self, observe: impl Fn(&OrgId, LedgerId, u64) + Send + Sync + 'static) {
        self.port.observer.set(Box::new(observe));
    }

    /// Sets where the originals of batches [in place](Keeping::in_place) are read. Those batches are unavailable until
    /// this is called. Only the first call takes effect.
    pub fn use_originals(&self, originals: Arc<dyn Originals>) {
        if let Some(rebuilder) = &self.outbox().verified_store.rebuilder {
            let _ = rebuilder.originals.set(originals);
        }
    }

    /// Salts, commits to and stores the canonical batch made up of `parts`. Resolves when it is durable, with its key
    /// if it is sealed, on as many of our nodes as `keeping` asks for.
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

    /// Whether all our other nodes that store copies of new batches are reachable.
    pub fn reaches_all_takers(&self) -> bool {
        self.intake.reaches_all_takers()
    }

    /// The batches that this connector has stored and its node may still submit.
    pub fn proposals(&self) -> &Proposals {
        &self.intake.proposals
    }

    /// Frees the memory that is held for a deleted topic's ledger. Call it once nothing of the ledger is left.
    pub fn forget(&self, deleted: LedgerId) {
        self.rewrites.forget(deleted);
        self.intake.proposals.forget(deleted);
        self.delivery.storage.forget(deleted);
    }

    /// Returns the tally of how many bytes the inbox holds for each partner, and how many it may hold.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns the notes on disk that record how far background work has got on each ledger.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns what dismissed nodes may have left in this connector's bucket or database, if it has one.
    pub fn leftovers(&self) -> Option<Leftovers> {
        self.leftovers.clone()
    }

    /// Whether this connector is the batch's holder: our organisation sent the batch, and this connector either stored
    /// it first or has taken over from the connector that did.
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
    /// continues in the background, so that the next caller finds the payload.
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

    /// Gets several permitted batches, in the order asked for. Batches of the same sender and ledger are pulled
    /// together. Sealed batches come with their [plaintext](Verified::plaintext).
    pub fn payloads<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Verified, DeliverError>>> {
        Box::pin(self.delivery.permitted(permits, deadline))
    }

    /// Reads our own nodes' copies of batches, which must be of one ledger and in ascending order. It never asks a
    /// partner, and signs for nothing.
    ///
    /// With `only_at`, only that node of ours is asked, for the earliest form of each batch. If that is this node, only
    /// replaced payloads are returned, so a batch that was never rewritten yields `None`.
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

    /// Starts to read stored batches that will probably be asked for next. It never blocks. It never pulls either,
    /// because a pull counts as a delivery.
    pub fn read_ahead(&self, permits: &[ReadPermit]) {
        self.delivery.read_ahead(permits.iter().map(|permit| self.delivery.batch_ref(permit)).collect());
    }

    /// Keeps a pull open for the batches that a partner's connector will add to a ledger, until `linger` after the
    /// result is dropped. Each batch that arrives this way counts as served. Returns `None` if too many pulls are open.
    pub fn await_batches(&self, ledger: LedgerId, connector: NodeId, linger: Duration) -> Option<Awaited> {
        self.delivery.puller.await_batches(connector, ledger, linger, &self.delivery.ledgers)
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

/// These methods let the node reconcile the stores with the ledgers.
impl Connector {
    /// Returns which payloads and keys the stores have of each batch, without reading any payload.
    pub fn holdings<'a>(&'a self, batches: &[Arc<BatchEntry>]) -> BoxFuture<'a, Result<Vec<Holding>, StoreError>> {
        let batches: Vec<_> = batches.iter().map(|entry| BatchRef::from(&**entry)).collect();
        Box::pin(async move { self.delivery.storage.holdings(&batches).await })
    }

    /// Makes batches of one ledger and one sender durable here with their keys, or says for each why it could not.
    /// Batches that were already here are read and verified, and a partner's batches are signed for. The batches must
    /// fit into memory together.
    pub fn obtain(&self, permits: &[ReadPermit]) -> BoxFuture<'_, Vec<Result<(), Lack>>> {
        Box::pin(self.delivery.obtain(permits.iter().map(|permit| self.delivery.batch_ref(permit)).collect()))
    }

    /// Copies partners' batches, with their keys, from `sibling`, another of our nodes. The batches must be of one
    /// ledger, in ascending order, and already signed for. Unless `takes_earlier` is set, a payload that has since been
    /// replaced by a rewrite is reported as [`Lack::Outdated`].
    pub fn copy_from(
        &self,
        sibling: NodeId,
        batches: &[Arc<BatchEntry>],
        takes_earlier: bool,
    ) -> BoxFuture<'_, Vec<Result<(), Lack>>> {
        let batches = batches.iter().map(|entry| self.delivery.addressed((&**entry).into())).collect();
        Box::pin(self.delivery.copy_from(sibling, batches, takes_earlier))
    }

    /// Checks the payloads that are on our own disk against their commitments, which ordinary reads of the disk do not
    /// do. It returns no payload and pulls none.
    pub fn examine(&self, batches: &[Arc<BatchEntry>]) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.delivery.examine(batches.iter().map(|entry| self.delivery.addressed((&**entry).into())).collect()),
        )
    }

    /// Reads the given payload of each batch for a backup, verified and with its key. A payload that is missing,
    /// damaged or without its key yields `None`. The payloads must fit into memory together.
    pub fn export<'a>(
        &'a self,
        payloads: &'a [(Arc<BatchEntry>, Commitment)],
    ) -> BoxFuture<'a, Result<Vec<Option<Exported>>, StoreError>> {
        Box::pin(backup::export(&self.delivery, payloads))
    }

    /// Takes the sent or received batches that could not be read or restored since the last call. Each is given by its
    /// ledger and its first and last offsets, in ascending order.
    pub fn take_missed(&self) -> Vec<(LedgerId, Offset, Offset)> {
        std::mem::take(&mut *self.delivery.missed.lock()).into_iter().collect()
    }

    /// Takes the ledgers for which any of our nodes has proposed payloads here since the last call. The writes of those
    /// payloads may still be under way.
    pub fn take_proposed_on(&self) -> impl Iterator<Item = LedgerId> {
        std::mem::take(&mut *self.delivery.storage.proposed_on.lock()).into_iter()
    }

    /// Up to `limit` labelled payloads and data keys that sort after `after` and belong to its ledger, in ascending
    /// order.
    pub fn list(&self, after: Labelled, limit: usize) -> BoxFuture<'_, Result<Vec<Labelled>, StoreError>> {
        Box::pin(self.delivery.storage.list(after, limit))
    }

    /// Returns those of `payloads` for which any store has the payload or its data key, and how many of the stored
    /// items have no label.
    pub fn find<'a>(&'a self, payloads: &'a [Removal]) -> BoxFuture<'a, Result<(Vec<Removal>, u64), StoreError>> {
        Box::pin(self.delivery.storage.find(payloads))
    }

    /// Returns, for each of these payloads, whether the inbox has it. No payload is read.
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

    /// Refuses, from now on, payloads that our node `node` proposed for this ledger at a height below `below`.
    pub fn close_proposals(&self, ledger: LedgerId, node: NodeId, below: Height) -> Result<(), StoreError> {
        self.delivery.storage.close_proposals(ledger, node, below)
    }

    /// Resolves when every payload that consumers have been given so far is stored, or has failed to be stored.
    pub fn await_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.delivery.storage.await_writes())
    }

    /// Resolves when no write that began before the call can still take effect. Later writes obey the ledgers as they
    /// are now, so a removal that follows cannot be undone.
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

    /// Whether the item that is [listed](Self::list) under `key` is one of these payloads, or the data key of one.
    pub fn is_key_of(&self, key: Commitment, payloads: &[Removal]) -> bool {
        self.delivery.storage.is_key_of(key, payloads)
    }

    /// Returns the stores of the outbox, the inbox and the data keys with their names, for inspection only. Writing to
    /// them would bypass the connector.
    pub fn stores(&self) -> impl Iterator<Item = (&'static str, &dyn Store)> {
        ["outbox", "inbox", "data-keys"].into_iter().zip(self.delivery.storage.stores())
    }
}

/// These methods store and replace the payloads of rewritten batches.
impl Connector {
    /// Whether so many of our nodes are down that a rewrite would get too few copies.
    pub fn lacks_takers_of_rewrites(&self) -> bool {
        self.intake.takers_of_rewrite().is_err()
    }

    /// Opens the proposal for a rewrite. An erasure in a later block is not confirmed until this proposal is decided.
    /// Earlier erasures do not wait for it, so the caller must look for them after this call.
    pub fn propose_rewrite(&self, ledger: LedgerId) -> Proposal {
        self.intake.propose(ledger)
    }

    /// Stores new payloads here and on our other nodes, as the ledger's [pending rewrite](Self::pending_rewrite). The
    /// ledger must not have a pending rewrite already. A rewrite may be pending even after this returns an error.
    pub fn begin_rewrite(&self, proposal: Proposal, new: NewPayloads) -> BoxFuture<'_, Result<(), KeepError>> {
        Box::pin(self.rewrites.begin(proposal, new))
    }

    /// Returns the rewrite that this process has begun and not yet ended. It lists only the batches whose new payloads
    /// are on enough nodes, so it may be empty.
    pub fn pending_rewrite(&self, ledger: LedgerId) -> Option<Rewrite> {
        self.rewrites.pending(ledger)
    }

    /// Ends the pending rewrite, and destroys the new payloads that the ledger does not use. Call it once the rewrite's
    /// entry has been executed.
    pub fn end_rewrite(&self, ledger: LedgerId, unused: Vec<Commitment>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.rewrites.end(ledger, unused))
    }

    /// Reads and unseals a rewritten payload of our batch that is [listed](Self::list) in the store but not named on
    /// the ledger. Returns `None` if `listed` is not the key of a payload, or if the payload's data key is missing.
    pub fn unnamed_rewrite<'a>(
        &'a self,
        batch: &'a BatchEntry,
        listed: Commitment,
    ) -> BoxFuture<'a, Result<Option<Bytes>, StoreError>> {
        Box::pin(self.rewrites.unnamed(batch, listed))
    }

    /// For each rewritten batch of which the inbox has an earlier copy, returns that copy together with the current
    /// payload, which is pulled if necessary.
    pub fn replacements<'a>(
        &'a self,
        permits: &'a [ReadPermit],
        deadline: Instant,
    ) -> BoxFuture<'a, Vec<Result<Option<Replacement>, DeliverError>>> {
        Box::pin(self.rewrites.replacements(permits, deadline))
    }
}

/// These methods sign for partners' batches, and check partners' signatures for ours.
impl Connector {
    /// Signs for each of these partners' batches that the inbox has. It pulls nothing, and so needs no grant. The
    /// batches must fit into memory together.
    pub fn sign_for_stored<'a>(&'a self, batches: &'a [Arc<BatchEntry>]) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.delivery.sign_for_stored(batches))
    }

    /// Signs again for each of these rewritten batches that the inbox has. The caller must have checked each rewrite,
    /// and passes its new salt. Resolves when the signatures would survive a crash, without waiting for them to reach
    /// their ledger.
    pub fn sign_for_rewrites(&self, checked: Vec<(Arc<BatchEntry>, Salt)>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.delivery.sign_for_rewrites(checked))
    }

    /// Whether `salts` is the right digest for these batches of ours, which must be in offset order. `None` if we
    /// cannot be certain.
    pub fn check_receive<'a>(
        &'a self,
        receiver: &'a OrgId,
        batches: &'a [ReadPermit],
        salts: &'a Digest,
        deadline: Instant,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(self.receipts.check(receiver, batches, salts, deadline))
    }

    /// Looks up the signed pull request for a `Retrieve` that records only the request's digest.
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
