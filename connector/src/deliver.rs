//! This module turns a read permit into a batch's bytes.
//!
//! The bytes come from our own outbox, from the inbox, or from a pull at the sender's connector.
//!
//! | module | holds |
//! |---|---|
//! | `flights` | one shared fetch for all callers that want the same batch |
//! | `landing` | handing a pulled payload to its waiters, storing it, and signing for it |
//! | `obtain` | getting batches before a consumer asks |
//! | `divert` | pulling from another node of the sender when the holder is slow or down |
//! | `restore` | getting our own payloads from our other nodes, or from their receivers |
//! | `received` | getting batches that we have signed for from our other nodes |
//! | `own_copies` | reading our own nodes' copies, without asking a partner |
//! | `unseal`, `keys` | opening sealed batches, and fetching their keys |
//! | `lost_keys` | whether a lost key means that its batch is lost |

mod divert;
mod flights;
mod keys;
mod landing;
mod lost_keys;
mod obtain;
mod own_copies;
mod received;
mod restore;
mod unseal;

pub use landing::STORE_EVERY;
pub(crate) use lost_keys::KeyLoss;
pub use obtain::Lack;
pub use own_copies::OwnCopy;
pub(crate) use unseal::Seal;

use crate::evidence::Evidence;
use crate::inbox::{self, Lookup};
use crate::model::{BatchRef, DeliverError, NetworkContext, NodeLedgers, PullError, Verified, read_groups};
use crate::options::Options;
use crate::pull::{Pulled, Puller};
use crate::storage::Storage;
use crate::store::Disposal;
use crate::store::StoreError;
use crate::verified_store::{Expected, VerifiedStore};
use flights::{FlightGuard, FlightWaiter, Flights};
use keys::KeyQueues;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use waybill_ledger::state_machine::ReadPermit;
use waybill_tasks::Tasks;
use waybill_types::{Commitment, LedgerId, NodeId, Offset, OrgId};

/// Why batches are fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// A caller is waiting. A batch that is already in the inbox was acknowledged when it arrived.
    Asked,
    /// Nobody is waiting. A batch that is already in the inbox may have arrived just before a crash, and not been
    /// acknowledged.
    Ahead,
}

/// The stores, puller and shared state needed to get a payload.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub org: OrgId,
    pub node: NodeId,
    pub storage: Storage,
    key_queues: KeyQueues,
    pub puller: Arc<Puller>,
    pub evidence: Evidence,
    pub ledgers: Arc<dyn NodeLedgers>,
    flights: Flights,
    /// When the last pulled payload was accepted for storing.
    landed_at: parking_lot::Mutex<Option<Instant>>,
    store_outcomes: landing::StoreOutcomes,
    /// The batches that we have sent or signed for but could not supply when asked, by their ledger and their first and
    /// last offsets.
    pub missed: parking_lot::Mutex<BTreeSet<(LedgerId, Offset, Offset)>>,
    /// The pulls and other tasks that a shutdown cancels. Cancelling is safe at any point, because nothing is
    /// acknowledged before it is durable.
    pub tasks: Tasks,
    pull_deadline: Duration,
    /// The size of the largest batch that is pulled. A size on the ledger is only the sender's claim, so larger batches
    /// are refused without a pull.
    batch_bytes_limit: usize,
}

impl Delivery {
    pub fn new(
        context: &NetworkContext,
        storage: Storage,
        evidence: Evidence,
        ledgers: Arc<dyn NodeLedgers>,
        options: &Options,
    ) -> Arc<Self> {
        let identity = &context.identity;
        let tasks = context.tasks.group();
        let pulling = NetworkContext { tasks: tasks.clone(), ..context.clone() };
        Arc::new(Delivery {
            org: identity.org.clone(),
            node: identity.node,
            storage,
            key_queues: KeyQueues::default(),
            puller: Arc::new(Puller::new(pulling, ledgers.clone(), options.pull.clone())),
            evidence,
            store_outcomes: landing::StoreOutcomes::watch(&ledgers.findings()),
            ledgers,
            flights: Flights::default(),
            landed_at: Default::default(),
            missed: Default::default(),
            tasks,
            pull_deadline: options.pull.deadline,
            batch_bytes_limit: options.batch_bytes_limit,
        })
    }

    /// The ledger's description of a batch, with the connector to ask for it. Each of our nodes answers for all our own
    /// batches.
    pub fn batch_ref(&self, permit: &ReadPermit) -> BatchRef {
        self.addressed(BatchRef::from(permit))
    }

    /// Fills in a batch's current holder, and the connector to ask for it: this node for our own batches, and the
    /// holder for a partner's.
    pub fn addressed(&self, batch: BatchRef) -> BatchRef {
        let holder = self.puller.context.directory.holder(batch.connector, &batch.sender);
        BatchRef { holder, connector: if batch.sender == self.org { self.node } else { holder }, ..batch }
    }

    /// Gets several batches, in the order asked for, and opens those that are sealed.
    pub async fn permitted(
        self: &Arc<Self>,
        permits: &[ReadPermit],
        deadline: Instant,
    ) -> Vec<Result<Verified, DeliverError>> {
        let payloads = self.payloads(permits.iter().map(|permit| self.batch_ref(permit)).collect(), deadline).await;
        let tried: Vec<_> = payloads.iter().map(|payload| payload.as_ref().ok().map(Verified::commitment)).collect();
        let mut payloads = self.unseal(permits, payloads, |permit| self.batch_ref(permit), deadline).await;
        if payloads.iter().any(lacks_own_key) {
            self.open_earlier(permits, &tried, &mut payloads, deadline).await;
        }
        payloads
    }

    /// For each batch of ours whose key is lost, opens the newest earlier payload that is here and has a key. `tried`
    /// names the payloads whose keys were missing. This is needed because a rewrite's key can be lost with a single
    /// node's disk while its payload survives in a bucket or a database.
    async fn open_earlier(
        self: &Arc<Self>,
        permits: &[ReadPermit],
        tried: &[Option<Commitment>],
        payloads: &mut [Result<Verified, DeliverError>],
        deadline: Instant,
    ) {
        let batches: Vec<_> = permits.iter().map(|permit| self.batch_ref(permit)).collect();
        let mut keyless: Vec<_> = (0..batches.len()).filter(|place| lacks_own_key(&payloads[*place])).collect();
        keyless.retain(|place| !self.has_absent_receiver(&batches[*place]));
        for back in 1..=keyless.iter().map(|place| batches[*place].revision()).max().unwrap_or(0) {
            let mut places = Vec::new();
            let mut permitted = Vec::new();
            let mut sealed = Vec::new();
            for &place in &keyless {
                let batch = &batches[place];
                if let Some(earlier) = batch.payloads().nth_back(back)
                    && Some(earlier) != tried[place]
                    && let Some(Ok(payload)) = self.read_here(vec![(batch, earlier)]).await.pop()
                {
                    places.push(place);
                    permitted.push(permits[place].clone());
                    sealed.push(Ok(payload));
                }
            }
            // Unseal the payloads together, because each search for keys asks every node that may have them.
            let opened = self.unseal(&permitted, sealed, |permit| self.batch_ref(permit), deadline).await;
            places.into_iter().zip(opened).for_each(|(place, opened)| payloads[place] = opened);
            keyless.retain(|place| lacks_own_key(&payloads[*place]));
        }
    }

    /// The inbox lookup for one of a batch's payloads.
    fn lookup<'a>(&self, batch: &'a BatchRef, commitment: Commitment) -> Lookup<'a> {
        let is_old = self.ledgers.sent_under_first_rules(batch.ledger, batch.first) == Some(commitment);
        Lookup { sender: &batch.sender, commitment, is_old }
    }

    /// Returns each payload, or why it is not available by the deadline, in the order asked for.
    ///
    /// If another organisation has rewritten a batch, our earlier copy is served for as long as we have it. That copy
    /// is removed only after the rewrite has been checked. For a batch of our own, an earlier payload is served if
    /// neither our nodes nor our partners have the current one, which can happen after a restore.
    pub async fn payloads(
        self: &Arc<Self>,
        mut batches: Vec<BatchRef>,
        deadline: Instant,
    ) -> Vec<Result<Verified, DeliverError>> {
        let checks: Vec<_> = batches.iter().map(|batch| self.check_not_withheld(batch)).collect();
        let mut passed = checks.iter();
        batches.retain(|_| passed.next().is_some_and(Result::is_ok));
        let mut payloads = self.served_payloads(batches, deadline).await.into_iter();
        let mut next = || payloads.next().unwrap_or(Err(DeliverError::ShuttingDown));
        checks.into_iter().map(|check| check.and_then(|()| next())).collect()
    }

    async fn served_payloads(
        self: &Arc<Self>,
        batches: Vec<BatchRef>,
        deadline: Instant,
    ) -> Vec<Result<Verified, DeliverError>> {
        if batches.iter().all(|batch| batch.former.is_empty()) {
            return self.current_payloads(batches, deadline).await;
        }
        let former = self.former_payloads(&batches, |batch| batch.sender != self.org).await;
        let missing = batches.into_iter().zip(&former).filter(|(_, former)| matches!(former, Ok(None)));
        let missing: Vec<_> = missing.map(|(batch, _)| batch).collect();
        let mut current = self.current_payloads(missing.clone(), deadline).await;
        for (batch, payload) in missing.iter().zip(&mut current) {
            if self.is_ours(batch)
                && payload.as_ref().is_err_and(|error| !matches!(error, DeliverError::Pull(_)) && !error.is_retriable())
                && let Some(Ok(Some(earlier))) = self.copies(std::slice::from_ref(batch)).await.pop()
            {
                *payload = Ok(earlier);
            }
        }
        let mut current = current.into_iter();
        let mut next_current = || current.next().unwrap_or(Err(DeliverError::ShuttingDown));
        former.into_iter().map(|former| former?.map_or_else(&mut next_current, Ok)).collect()
    }

    /// For each batch that is `wanted`, the oldest of its replaced payloads that is in the inbox.
    pub(crate) async fn former_payloads(
        &self,
        batches: &[BatchRef],
        wanted: impl Fn(&BatchRef) -> bool,
    ) -> Vec<Result<Option<Verified>, DeliverError>> {
        let mut places = Vec::new();
        let mut lookups = Vec::new();
        for (place, batch) in batches.iter().enumerate().filter(|(_, batch)| wanted(batch)) {
            lookups.extend(batch.former.iter().map(|version| self.lookup(batch, version.commitment)));
            places.resize(lookups.len(), place);
        }
        let mut oldest = vec![Ok(None); batches.len()];
        for (place, copy) in places.into_iter().zip(self.storage.inbox.read_all(lookups).await) {
            if matches!(oldest[place], Ok(None)) {
                oldest[place] = copy.map_err(DeliverError::InboxUnavailable);
            }
        }
        oldest
    }

    /// The payloads that the ledger currently names, ignoring earlier copies.
    pub(crate) async fn current_payloads(
        self: &Arc<Self>,
        batches: Vec<BatchRef>,
        deadline: Instant,
    ) -> Vec<Result<Verified, DeliverError>> {
        let (own, others): (Vec<_>, Vec<_>) = batches.iter().partition(|batch| self.is_ours(batch));
        let mut cached = Vec::with_capacity(others.len());
        for batch in &others {
            let reading = self.storage.inbox.at_hand(&batch.sender, batch.commitment);
            cached.push(timeout_at(deadline, reading).await.ok().flatten().or_else(|| self.storage.unstored(batch)));
        }
        let missing = others.iter().zip(&cached).filter(|(_, cached)| cached.is_none());
        let missing: Vec<BatchRef> = missing.map(|(batch, _)| (*batch).clone()).collect();
        // Start all fetches before awaiting the first.
        let mut waiting = self.fetch(missing, Instant::now() + self.pull_deadline, Cause::Asked).into_iter();
        let mut own = self.read_own(own, deadline).await.into_iter();
        let mut cached = cached.into_iter();
        let mut payloads = Vec::with_capacity(batches.len());
        for batch in &batches {
            let payload = if self.is_ours(batch) {
                own.next().unwrap_or(Err(DeliverError::ShuttingDown))
            } else if let Some(payload) = cached.next().flatten() {
                Ok(payload)
            } else {
                wait_until(deadline, waiting.next(), batch.connector).await
            };
            payloads.push(payload);
        }
        payloads
    }

    /// Reads our own batches from our stores, and restores those that are not there.
    async fn read_own(
        self: &Arc<Self>,
        batches: Vec<&BatchRef>,
        deadline: Instant,
    ) -> Vec<Result<Verified, DeliverError>> {
        let mut payloads = Vec::with_capacity(batches.len());
        let mut places = Vec::new();
        let mut missing = Vec::new();
        for group in read_groups(batches, |batch| batch.size_bytes) {
            let read = self.read_here(group.iter().map(|batch| (*batch, batch.commitment)).collect()).await;
            for (batch, payload) in group.into_iter().zip(read) {
                if let Err(error) = &payload {
                    places.push(payloads.len());
                    missing.push((batch.clone(), error.clone()));
                }
                payloads.push(payload.map_err(DeliverError::from));
            }
        }
        for (place, waiting) in places.into_iter().zip(self.restore(missing)) {
            payloads[place] = wait_until(deadline, Some(waiting), self.node).await;
        }
        payloads
    }

    /// Starts to read ahead the given batches, as far as they are in our own stores.
    pub fn read_ahead(&self, batches: Vec<BatchRef>) {
        self.by_store(&batches)
            .into_iter()
            .for_each(|(verified_store, expected)| verified_store.read_ahead(expected, &self.tasks));
    }

    /// See [`VerifiedStore::examine`]. A damaged copy in the inbox is removed, because it would otherwise be trusted
    /// again after a restart. A damaged payload in the outbox is replaced when it is next read.
    pub async fn examine(&self, batches: Vec<BatchRef>) -> Result<(), StoreError> {
        let [(outbox, sent), (inbox, received)] = self.by_store(&batches);
        outbox.examine(sent).await;
        let damaged = inbox.examine(received).await;
        if damaged.is_empty() { Ok(()) } else { inbox.remove(damaged, Disposal::Remove).await.map(drop) }
    }

    /// Splits the batches' current payloads between the outbox and the inbox.
    fn by_store(&self, batches: &[BatchRef]) -> [(&VerifiedStore, Vec<Expected>); 2] {
        let own =
            batches.iter().filter(|batch| self.is_ours(batch)).map(|batch| Expected::under(batch.commitment, batch));
        let others = batches.iter().filter(|batch| !self.is_ours(batch)).map(inbox::expected);
        [(&self.storage.outbox.verified_store, own.collect()), (&self.storage.inbox.verified_store, others.collect())]
    }

    /// Whether the payload belongs in this node's outbox.
    fn is_ours(&self, batch: &BatchRef) -> bool {
        batch.connector == self.node
    }

    /// Starts fetching the batches that are not in flight yet, from the inbox or their senders. Returns a waiter for
    /// each.
    fn fetch(self: &Arc<Self>, batches: Vec<BatchRef>, deadline: Instant, cause: Cause) -> Vec<FlightWaiter> {
        let mut groups: BTreeMap<(NodeId, LedgerId), Vec<(BatchRef, FlightGuard)>> = BTreeMap::new();
        let mut waiting = Vec::with_capacity(batches.len());
        for batch in batches {
            let (wait, flight) = self.flights.join(batch.ledger, batch.first, batch.revision());
            waiting.push(wait);
            if let Some(flight) = flight {
                groups.entry((batch.connector, batch.ledger)).or_default().push((batch, flight));
            }
        }
        for (_, mut group) in groups {
            group.sort_by_key(|(batch, _)| batch.first);
            self.tasks.job("inbox-read", self.clone().fetch_group(group, deadline, cause));
        }
        waiting
    }

    /// Fetches batches of one ledger and one connector. Batches in the inbox resolve at once. The rest are pulled,
    /// unless an open pull has already brought them.
    async fn fetch_group(self: Arc<Self>, group: Vec<(BatchRef, FlightGuard)>, deadline: Instant, cause: Cause) {
        let mut missing = Vec::new();
        for group in read_groups(group, |(batch, _)| batch.size_bytes) {
            let lookups = group.iter().map(|(batch, _)| self.lookup(batch, batch.commitment)).collect();
            let payloads = self.storage.read_stored(lookups).await;
            for ((batch, flight), payload) in group.into_iter().zip(payloads) {
                match payload {
                    Ok(Some((payload, possession))) => {
                        flight.resolve(Ok(payload.clone()));
                        drop(flight);
                        if cause == Cause::Ahead {
                            self.acknowledge(&batch, &payload, possession).await;
                        }
                    }
                    Ok(None) if batch.size_bytes as usize > self.batch_bytes_limit => {
                        flight.resolve(Err(DeliverError::TooLarge { size_bytes: batch.size_bytes }));
                    }
                    Ok(None) => missing.push((batch, flight)),
                    Err(error) => flight.resolve(Err(DeliverError::InboxUnavailable(error))),
                }
            }
        }
        let mut unsent = Vec::new();
        for (batch, flight) in missing {
            match self.puller.take_arrived(&batch).await {
                Some(pulled) => self.land(batch, pulled, flight, cause),
                None => unsent.push((batch, flight)),
            }
        }
        let is_far = unsent.first().is_some_and(|(batch, _)| self.ledgers.is_far(batch.connector));
        for request in self.puller.requests(unsent, |(batch, _)| batch.size_bytes, is_far) {
            self.tasks.job("pull", self.clone().pull(request, deadline, cause));
        }
    }

    async fn pull(self: Arc<Self>, request: Vec<(BatchRef, FlightGuard)>, deadline: Instant, cause: Cause) {
        let absent = self.take_from_siblings(request).await;
        if absent.is_empty() {
            return;
        }
        let wanted: Vec<_> = absent.iter().map(|one| one.batch.clone()).collect();
        let mut landings: Vec<_> = absent.into_iter().map(Some).collect();
        let hand_over = |index: usize, outcome: Result<Pulled, PullError>| {
            let Some(one) = landings.get_mut(index).and_then(Option::take) else { return };
            match outcome {
                Ok(pulled) => self.land(one.batch, pulled, one.flight, cause),
                Err(error) => self.on_unsupplied(one, error),
            }
        };
        self.pull_from_best(&wanted, deadline, hand_over).await;
    }
}

fn lacks_own_key(payload: &Result<Verified, DeliverError>) -> bool {
    matches!(payload, Err(DeliverError::KeyLost))
}

async fn wait_until(deadline: Instant, waiting: Option<FlightWaiter>, node: NodeId) -> Result<Verified, DeliverError> {
    let Some(waiting) = waiting else { return Err(DeliverError::ShuttingDown) };
    timeout_at(deadline, waiting.outcome()).await.unwrap_or(Err(DeliverError::Late { node }))
}
