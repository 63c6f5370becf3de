//! Gets the batches that a node should hold and lacks: first from the organisation's other nodes, then from partners.

use super::{Origin, Want, Wants};
use crate::{holds, received, siblings, whereabouts};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use waybill_connector::{Connector, Holding, Lack};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::authorise_sender;
use waybill_storage::hint::Hint;
use waybill_types::OrgId;
use waybill_types::conditions::Sealing;

/// Limits the pages that are under way from each organisation's nodes, over all partitions.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<OrgId, Arc<Semaphore>>>);

impl Turns {
    /// The most pages that may be pulled from one organisation at a time, over all partitions.
    pub const PAGES_PER_SENDER: usize = 4;

    fn at(&self, org: &OrgId) -> Arc<Semaphore> {
        self.0.lock().entry(org.clone()).or_insert_with(|| Arc::new(Semaphore::new(Self::PAGES_PER_SENDER))).clone()
    }
}

/// Gets batches of one partition into this node's stores.
#[derive(Clone, Copy)]
pub(crate) struct Acquirer<'a> {
    pub node: &'a Node,
    pub connector: &'a Connector,
    pub replica: &'a ReplicaHandle,
    pub turns: &'a Turns,
    /// Whether the caller tries again later. If so, each of our other nodes is first asked what it has, and is passed
    /// over if it is slow to answer. Otherwise it is asked for the copies straight away.
    pub will_retry: bool,
}

/// The search for one received batch.
struct Search {
    entry: Arc<BatchEntry>,
    want: Want,
    is_found: bool,
    /// Whether one of our nodes may have the batch, but has not supplied it.
    is_awaited: bool,
    /// Whether one of our nodes has an earlier payload. That is not copied while the sender may supply the current
    /// payload.
    has_earlier: bool,
}

impl Acquirer<'_> {
    /// Makes batches durable on this node, and returns for each why that has failed, if it has.
    ///
    /// The batches must have one [`Origin`], be in ascending order, and fit into memory together. Sent batches that are
    /// here already are read, which verifies them. Received batches must be signed for, and absent here.
    pub async fn acquire(self, entries: &[Arc<BatchEntry>]) -> Vec<Result<(), Lack>> {
        let Some(origin) = entries.first().map(|first| Origin::of(self.node, first)) else { return Vec::new() };
        debug_assert!(entries.iter().all(|entry| Origin::of(self.node, entry) == origin), "the origins are mixed");
        debug_assert!(entries.is_sorted_by_key(|entry| entry.base_offset), "the batches are out of order");
        match origin {
            // For our own batches, the connector itself asks our other nodes and then the receivers.
            Origin::Sent => self.obtain(entries).await,
            Origin::Received => Box::pin(self.acquire_received(entries)).await,
        }
    }

    /// Pulls batches of one partner from that partner, and signs for them. This is how the first of our nodes gets a
    /// batch, so the others are not asked.
    pub async fn pull_ahead(self, entries: &[Arc<BatchEntry>]) -> Vec<Result<(), Lack>> {
        self.obtain(entries).await
    }

    async fn acquire_received(self, entries: &[Arc<BatchEntry>]) -> Vec<Result<(), Lack>> {
        let Some(wants) = Wants::of(self.node, self.replica, entries).or_log("batches count as unavailable") else {
            return vec![Err(Lack::Unavailable); entries.len()];
        };
        let begin = |entry: &Arc<BatchEntry>| Search {
            entry: entry.clone(),
            want: wants.want(entry),
            is_found: false,
            is_awaited: false,
            has_earlier: false,
        };
        let mut searches: Vec<_> = entries.iter().map(begin).collect();
        self.copy_from_siblings(&mut searches).await;
        self.pull_again(&mut searches).await;
        self.copy_without_keys(&mut searches).await;

        let outcome = |search: &Search| match search {
            Search { is_found: true, .. } => Ok(()),
            // Only a batch that is required is pulled again, so only its rewrite is worth waiting for.
            Search { has_earlier: true, want: Want::Yes, .. } => Err(Lack::Outdated),
            Search { is_awaited: true, .. } => Err(Lack::Unavailable),
            _ if self.can_come_from(&search.entry.sender) => Err(Lack::AtPartners),
            _ => Err(Lack::Lost),
        };
        searches.iter().map(outcome).collect()
    }

    async fn copy_from_siblings(self, searches: &mut [Search]) {
        let turns = self.turns.at(self.node.org());
        let _turn = turns.acquire().await;
        for sibling in siblings::connectors(self.node) {
            let mut open: Vec<_> = searches.iter_mut().filter(|search| !search.is_found).collect();
            let held = if !self.node.responds(sibling) {
                Vec::new()
            } else if self.will_retry {
                whereabouts::held_by(self.node, sibling, self.replica.ledger, &entries_of(&open)).await
            } else {
                vec![true; open.len()]
            };
            open.iter_mut().skip(held.len()).for_each(|search| search.is_awaited = true);
            let mut held = held.into_iter();
            open.retain(|_| held.next() == Some(true));

            for run in open.chunk_by_mut(|left, right| left.entry.sender == right.entry.sender) {
                let entries = entries_of(run);
                let takes_earlier = !self.can_come_from(&entries[0].sender);
                let copied = self.connector.copy_from(sibling, &entries, takes_earlier).await;
                for (search, copied) in run.iter_mut().zip(copied) {
                    match copied {
                        Ok(()) => search.is_found = true,
                        Err(Lack::Outdated) => search.has_earlier = true,
                        Err(_) => search.is_awaited = true,
                    }
                }
            }
        }
    }

    /// Copies the payloads of `key-on-receipt` batches that none of our other nodes can read.
    ///
    /// A revocation may come between our signature and the key, or the sender may withhold the key. The node that has
    /// such a payload says that it cannot read the batch, and yet the organisation has lost nothing.
    async fn copy_without_keys(self, searches: &mut [Search]) {
        let is_nowhere = |search: &Search| !(search.is_found || search.is_awaited || search.has_earlier);
        let mut open: Vec<_> = searches.iter_mut().filter(|search| is_nowhere(search)).collect();
        open.retain(|search| search.entry.send.sealing() == Some(Sealing::KeyOnReceipt));
        if open.is_empty() {
            return;
        }
        let Some(holdings) = self.connector.holdings(&entries_of(&open)).await.or_log("batches count as unavailable")
        else {
            return open.iter_mut().for_each(|search| search.is_awaited = true);
        };
        let mut holdings = holdings.into_iter();
        open.retain(|_| holdings.next().is_some_and(|holding| !holding.has_current));

        let turns = self.turns.at(self.node.org());
        let _turn = turns.acquire().await;
        for sibling in siblings::connectors(self.node) {
            for run in open.chunk_by_mut(|left, right| left.entry.sender == right.entry.sender) {
                let copied = self.connector.copy_from(sibling, &entries_of(run), false).await;
                for (search, copied) in run.iter_mut().zip(copied) {
                    match copied {
                        Ok(()) => search.is_found = true,
                        Err(Lack::Lost) => {}
                        Err(Lack::Outdated) => search.has_earlier = true,
                        // This includes a payload that is stored here now, without its key.
                        Err(_) => search.is_awaited = true,
                    }
                }
            }
            open.retain(|search| is_nowhere(search));
        }
    }

    /// Pulls batches again from those senders that are up, if we pull ahead and their budgets have room.
    async fn pull_again(self, searches: &mut [Search]) {
        let mut open: Vec<_> = searches.iter_mut().filter(|search| !search.is_found).collect();
        open.retain(|search| search.want == Want::Yes && self.may_pull_again(&search.entry));
        open.sort_by(|left, right| left.entry.sender.cmp(&right.entry.sender));
        for of_sender in open.chunk_by_mut(|left, right| left.entry.sender == right.entry.sender) {
            let pulled = self.obtain(&entries_of(of_sender)).await;
            of_sender.iter_mut().zip(pulled).for_each(|(search, pulled)| search.is_found = pulled.is_ok());
        }
    }

    /// Whether we may ask for a batch again although no consumer has, and its sender is up.
    fn may_pull_again(self, entry: &BatchEntry) -> bool {
        let node = self.node;
        holds::pulls_ahead(node, self.replica)
            && node.roster().nodes_of(&entry.sender).iter().any(|other| node.responds(other.id))
            && self.replica.reader.may_fetch(node.org(), entry, node.clock().now_ms()).is_ok()
    }

    fn can_come_from(self, sender: &OrgId) -> bool {
        received::can_come_from(self.node, self.replica.ledger.topic, sender)
    }

    /// Waits for a turn at the batches' one sender, and then calls [`Connector::obtain`].
    async fn obtain(self, entries: &[Arc<BatchEntry>]) -> Vec<Result<(), Lack>> {
        let Some(first) = entries.first() else { return Vec::new() };
        let ledger = self.replica.ledger;
        let is_ours = first.sender == *self.node.org();
        let turns = self.turns.at(&first.sender);
        let _turn = turns.acquire().await;
        // A hold or a revocation may have come during the wait, or other partitions have used up the budget.
        let is_allowed = is_ours
            || self.node.replica(ledger).is_some_and(|it| holds::pulls_ahead(self.node, &it))
                && self.connector.tally().has_room(&first.sender, ledger);
        let permit = |entry| authorise_sender(&*self.replica.reader.config()?, self.node.org(), entry).ok();
        let Some(permits) = entries.iter().map(permit).collect::<Option<Vec<_>>>().filter(|_| is_allowed) else {
            return vec![Err(Lack::Unavailable); entries.len()];
        };
        let mut obtained = self.connector.obtain(&permits).await;
        if is_ours {
            self.await_reissues(entries, &mut obtained).await;
        }
        obtained
    }

    /// Marks batches as unavailable instead of lost while another of our nodes can read an earlier payload, because
    /// that node will put it on the ledger again.
    ///
    /// An earlier payload without its key does not count as a copy, so a new node that has only such a payload must
    /// wait too.
    async fn await_reissues(self, entries: &[Arc<BatchEntry>], obtained: &mut [Result<(), Lack>]) {
        let mut holdings = Vec::new();
        if obtained.contains(&Err(Lack::Outdated)) {
            holdings = self.connector.holdings(entries).await.or_log("our other nodes are asked").unwrap_or_default();
        }
        let is_unreadable = |place: usize, got: Result<(), Lack>| match got {
            Err(Lack::Lost) => !entries[place].former().is_empty(),
            Err(Lack::Outdated) => !holdings.get(place).is_some_and(Holding::is_readable),
            _ => false,
        };
        for sibling in siblings::upgraded_connectors(self.node) {
            let lost = obtained.iter_mut().enumerate().filter(|(place, got)| is_unreadable(*place, **got));
            let (lost, outcomes): (Vec<_>, Vec<_>) = lost.map(|(place, got)| (entries[place].clone(), got)).unzip();
            let mut held = whereabouts::held_by(self.node, sibling, self.replica.ledger, &lost).await.into_iter();
            outcomes.into_iter().filter(|_| held.next() != Some(false)).for_each(|got| *got = Err(Lack::Unavailable));
        }
    }
}

fn entries_of(searches: &[&mut Search]) -> Vec<Arc<BatchEntry>> {
    searches.iter().map(|search| search.entry.clone()).collect()
}
