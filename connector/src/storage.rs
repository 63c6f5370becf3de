//! `Storage` combines the outbox, the inbox and the data keys.
//!
//! Every write of a payload or a key passes through it, so that a destruction can be final. A write first asks whether
//! the ledger still wants it, and a destruction first [settles](Storage::settle). Each write therefore either sees the
//! ledger state that the destruction has seen, or has ended before the destruction.

use crate::in_place::{Rebuilder, Recipe};
use crate::inbox::{self, Inbox};
use crate::model::{BatchRef, Fate, KeepError, Label, Labelled, NodeLedgers, Origin, Removal, Verified, Write, Writes};
use crate::outbox::Outbox;
use crate::sealing::cipher::DataKey;
use crate::sealing::{Keyring, Slot};
use crate::store::{Disposal, Notes, Presence, Removed, Store, StoreError};
use crate::tally::Tally;
use dashmap::DashMap;
use dashmap::mapref::one::RefMut;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use waybill_types::{Commitment, Height, LedgerId, NodeId, OrgId};

/// For each of our nodes, a height below which its proposals on one ledger are decided.
pub type Decided = BTreeMap<NodeId, Height>;

/// The payloads that a node has, and their keys.
#[derive(Debug)]
pub(crate) struct Storage {
    pub org: OrgId,
    pub outbox: Outbox,
    pub inbox: Inbox,
    pub keyring: Arc<Keyring>,
    /// The count of partners' stored bytes. It is `None` where the inbox is only a cache.
    pub tally: Option<Arc<Tally>>,
    ledgers: Arc<dyn NodeLedgers>,
    writes: Writes,
    /// The heights below which proposals are refused. Those proposals are decided, so nothing would ever clean up a
    /// payload that arrived for them now.
    closed: DashMap<LedgerId, Decided>,
    /// The notes on disk from which `closed` is loaded.
    decided: Option<Notes>,
    /// The ledgers for which a write of a proposed payload has begun since the set was last taken.
    pub proposed_on: Mutex<BTreeSet<LedgerId>>,
}

/// What a node has of one batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// Whether it has the payload that the ledger names now.
    pub has_current: bool,
    /// Whether it has that payload's key, or none is needed.
    pub has_key: bool,
    /// The oldest replaced payload that the node has, as an index into the batch's replaced payloads.
    pub former: Option<usize>,
    /// Whether the node has a replaced payload that it can read, which for a sealed batch requires that payload's key.
    pub can_read_former: bool,
}

impl Holding {
    /// Whether the batch can be read without any other node.
    pub fn is_whole(&self) -> bool {
        self.has_current && self.has_key
    }

    /// Whether the batch can be read without any other node if an earlier payload is acceptable. An earlier payload has
    /// all the records of the current one.
    pub fn is_readable(&self) -> bool {
        self.is_whole() || self.can_read_former
    }
}

impl Storage {
    pub fn new(
        org: OrgId,
        mut outbox: Outbox,
        inbox: Inbox,
        keyring: Keyring,
        ledgers: Arc<dyn NodeLedgers>,
        decided: Option<Notes>,
    ) -> Self {
        let keyring = Arc::new(keyring);
        let rebuilder = Rebuilder { org: org.clone(), keyring: keyring.clone(), originals: OnceLock::new() };
        outbox.verified_store.rebuilder = Some(Arc::new(rebuilder));
        Storage {
            org,
            outbox,
            inbox,
            keyring,
            tally: None,
            ledgers,
            writes: Writes::default(),
            closed: DashMap::new(),
            decided,
            proposed_on: Mutex::default(),
        }
    }

    /// Stores a batch of ours that is on no ledger yet, or only its recipe, and its key if it is sealed. Resolves when
    /// both are durable.
    pub async fn keep_proposed(
        &self,
        payload: Verified,
        recipe: Option<Recipe>,
        key: Option<DataKey>,
        label: Label,
    ) -> Result<(), KeepError> {
        let _write = self.writes.begin();
        let commitment = payload.commitment();
        if let Origin::Proposed { node, after, .. } = label.origin
            && (self.ledgers.is_deleted(label.ledger)
                || self.closed(label.ledger)?.get(&node).is_some_and(|below| after < *below))
        {
            return Err(KeepError::TooLate);
        }
        self.proposed_on.lock().insert(label.ledger);
        let keeping = async {
            match recipe {
                Some(recipe) => Ok(self.outbox.verified_store.keep_recipe(recipe.stored(key)?, payload, label).await?),
                None => self.outbox.keep(payload, Some(label)).await,
            }
        };
        let Some(key) = key else { return keeping.await };
        let slot = Slot::new(&self.org, commitment);
        // If one of the two writes fails, undo the other. Producers keep retrying while one store is unavailable, and
        // that must not fill the other store. A payload or a key is useless alone, so it need only be removed, not
        // destroyed.
        match tokio::join!(keeping, self.keyring.keep(slot, key, Some(label))) {
            (Ok(()), Ok(())) => Ok(()),
            (Err(error), _) => {
                let _ = self.keyring.remove(vec![slot], Disposal::Remove).await;
                Err(error)
            }
            (Ok(()), Err(error)) => {
                let _ = self.outbox.verified_store.remove(vec![commitment], Disposal::Remove).await;
                Err(error.into())
            }
        }
    }

    /// Stores a payload of a batch, unless the ledger no longer wants it: ours in the outbox, a partner's in the inbox.
    pub async fn keep_ordered(&self, batch: &BatchRef, payload: &Verified) -> Result<Fate, StoreError> {
        let (_write, fate) = self.begin_write(batch, payload.commitment());
        match fate {
            // Our batch in place is not stored, because its original is meant to be the organisation's only copy.
            Fate::Kept if batch.sender == self.org && batch.in_place => {}
            Fate::Kept if batch.sender == self.org => {
                self.outbox.verified_store.keep(payload.clone(), Some(batch.label())).await?
            }
            Fate::Kept => self.inbox.keep(&batch.sender, payload, Some(batch.label())).await?,
            Fate::Deleted | Fate::Rewritten | Fate::Erased | Fate::Declined => {}
        }
        Ok(fate)
    }

    /// Stores the key of one of a batch's payloads, unless the ledger no longer wants that payload.
    pub async fn keep_key(&self, batch: &BatchRef, payload: Commitment, key: DataKey) -> Result<(), StoreError> {
        let (_write, fate) = self.begin_write(batch, payload);
        // An earlier copy is served, and so needs its key, until its replacement is checked.
        if fate == Fate::Kept || fate == Fate::Rewritten && self.has(&batch.sender, payload).await? {
            self.keyring.keep(Slot::new(&batch.sender, payload), key, Some(batch.label())).await?;
        }
        Ok(())
    }

    /// Begins a write for one of a batch's payloads, and returns whether the ledger still wants that payload.
    pub fn begin_write(&self, batch: &BatchRef, payload: Commitment) -> (Write, Fate) {
        let write = self.writes.begin();
        match self.ledgers.fate(batch.copy(payload)) {
            // Keep our own batches of a dropped topic, because other readers may still need them.
            Fate::Declined if batch.sender == self.org => (write, Fate::Kept),
            fate => (write, fate),
        }
    }

    /// Refuses further payloads that a node has proposed below this height.
    pub fn close_proposals(&self, ledger: LedgerId, node: NodeId, below: Height) -> Result<(), StoreError> {
        let mut closed = self.closed(ledger)?;
        let known = closed.entry(node).or_default();
        *known = below.max(*known);
        Ok(())
    }

    /// Frees the memory for a deleted ledger, which takes no proposals at all.
    pub fn forget(&self, deleted: LedgerId) {
        self.closed.remove(&deleted);
    }

    fn closed(&self, ledger: LedgerId) -> Result<RefMut<'_, LedgerId, Decided>, StoreError> {
        let noted =
            || self.decided.as_ref().map_or(Ok(None), |notes| notes.read(ledger)).map(Option::unwrap_or_default);
        self.closed.entry(ledger).or_try_insert_with(noted)
    }

    /// Resolves when the writes that began earlier have succeeded or failed.
    pub async fn await_writes(&self) {
        self.writes.earlier().await;
    }

    /// Resolves when no write that began earlier can still take effect.
    pub async fn settle(&self) -> Result<(), StoreError> {
        self.await_writes().await;
        try_join_all(self.stores().map(Store::settle)).await.map(drop)
    }

    /// Outbox, inbox and keys.
    pub fn stores(&self) -> [&dyn Store; 3] {
        [self.outbox.verified_store.store(), self.inbox.verified_store.store(), self.keyring.store()]
    }

    /// Counts a pulled payload against its sender's budget. If there is no room, it returns false and keeps the payload
    /// in memory for a while.
    pub fn admit(&self, batch: &BatchRef, payload: &Verified) -> bool {
        let is_admitted = self.tally_of(batch).is_none_or(|it| it.admit(&batch.sender, batch.ledger, batch.size_bytes));
        if !is_admitted {
            self.inbox.unstored.keep(inbox::key(&batch.sender, payload.commitment()), payload.clone());
        }
        is_admitted
    }

    /// Stores a payload of a partner's batch that another of our nodes has supplied.
    pub async fn keep_copy(&self, batch: &BatchRef, payload: &Verified) -> Result<(), StoreError> {
        if !self.tally_of(batch).is_none_or(|it| it.admit_copy(&batch.sender, batch.ledger, batch.size_bytes)) {
            return Err(StoreError::Unavailable("the disk has no room for partners' batches".into()));
        }
        let kept = self.keep_ordered(batch, payload).await;
        if kept != Ok(Fate::Kept) {
            self.refund(batch);
        }
        kept.map(drop)
    }

    /// Gives a payload's bytes back to its sender's budget, when the payload was admitted but not stored after all.
    pub fn refund(&self, batch: &BatchRef) {
        self.tally_of(batch).inspect(|tally| tally.refund(&batch.sender, batch.ledger, batch.size_bytes));
    }

    /// Returns a payload that was not admitted, as long as its sender's budget is still full. Once there is room it
    /// returns `None`, so that the payload is pulled again and stored.
    pub fn unstored(&self, batch: &BatchRef) -> Option<Verified> {
        let tally = self.tally_of(batch).filter(|tally| tally.room(&batch.sender) == 0)?;
        let payload = self.inbox.unstored.read(&inbox::key(&batch.sender, batch.commitment));
        payload.inspect(|_| tally.note_unstored(&batch.sender))
    }

    fn tally_of(&self, batch: &BatchRef) -> Option<&Tally> {
        self.tally.as_deref().filter(|_| batch.sender != self.org)
    }

    /// Whether the inbox has each of these payloads.
    pub async fn in_inbox(&self, payloads: &[Removal]) -> Result<Vec<bool>, StoreError> {
        let [_, keys, _] = self.keys(payloads);
        let found = self.inbox.verified_store.store().find(keys.iter().map(|(key, _)| *key).collect()).await?;
        let mut are_there = vec![false; payloads.len()];
        keys.iter().zip(found).for_each(|((_, place), found)| are_there[*place] |= found != Presence::Absent);
        Ok(are_there)
    }

    /// Whether a sender's payload is durable in the outbox or the inbox.
    pub async fn has(&self, sender: &OrgId, payload: Commitment) -> Result<bool, StoreError> {
        let is_in = async |store: &dyn Store, keys| {
            Ok::<_, StoreError>(store.find(keys).await?.iter().any(|it| *it != Presence::Absent))
        };
        let [outbox, inbox, _] = self.stores();
        Ok(*sender == self.org && is_in(outbox, vec![payload]).await?
            || is_in(inbox, inbox::keys(sender, payload, true).collect()).await?)
    }

    /// Returns which payloads and keys the stores have of each batch, without reading any payload.
    pub async fn holdings(&self, batches: &[BatchRef]) -> Result<Vec<Holding>, StoreError> {
        // For each store: the keys to look for, each with its batch and version.
        let mut wanted: [Vec<(Commitment, usize, usize)>; 3] = Default::default();
        for (place, batch) in batches.iter().enumerate() {
            let first_rules = self.ledgers.sent_under_first_rules(batch.ledger, batch.first);
            for (version, payload) in batch.payloads().enumerate() {
                let [outbox, inbox, keys] = &mut wanted;
                outbox.extend((batch.sender == self.org).then_some((payload, place, version)));
                inbox.extend(
                    inbox::keys(&batch.sender, payload, first_rules == Some(payload)).map(|key| (key, place, version)),
                );
                keys.extend(batch.sealing.map(|_| (Slot::new(&batch.sender, payload).key(), place, version)));
            }
        }
        let empty = |batch: &BatchRef| Holding { has_key: batch.sealing.is_none(), ..Holding::default() };
        let mut holdings: Vec<_> = batches.iter().map(empty).collect();
        let mut formers = BTreeSet::new();
        for ((store, wanted), has_keys) in self.stores().into_iter().zip(wanted).zip([false, false, true]) {
            let found =
                if wanted.is_empty() { Vec::new() } else { store.find(wanted.iter().map(|it| it.0).collect()).await? };
            for ((_, place, version), _) in wanted.into_iter().zip(found).filter(|(_, it)| *it != Presence::Absent) {
                let holding = &mut holdings[place];
                match (has_keys, version == batches[place].revision()) {
                    (true, true) => holding.has_key = true,
                    (true, false) => holding.can_read_former |= formers.contains(&(place, version)),
                    (false, true) => holding.has_current = true,
                    (false, false) => {
                        holding.former = Some(holding.former.map_or(version, |older| older.min(version)));
                        holding.can_read_former |= batches[place].sealing.is_none();
                        formers.insert((place, version));
                    }
                }
            }
        }
        Ok(holdings)
    }

    /// Like [`Store::list`], over payloads and keys of all stores.
    pub async fn list(&self, after: Labelled, limit: usize) -> Result<Vec<Labelled>, StoreError> {
        let mut listed = try_join_all(self.stores().map(|store| store.list(after, limit))).await?.concat();
        listed.sort_unstable();
        listed.truncate(limit);
        Ok(listed)
    }

    /// Removes payloads with their keys, and whatever is [listed](Self::list) under `listed`.
    pub async fn dispose(
        &self,
        payloads: &[Removal],
        listed: &[Commitment],
        disposal: Disposal,
    ) -> Result<Removed, StoreError> {
        // Each store is given all the listed keys. The stores derive their keys differently, so each finds only its
        // own.
        let keys = self
            .keys(payloads)
            .map(|keys| keys.into_iter().map(|(key, _)| key).chain(listed.iter().copied()).collect::<Vec<_>>());
        let [sent, received, slots] = keys.clone();
        self.inbox.unstored.forget(&received);
        // Try all stores, so that one store's failure does not leave the bytes in the others.
        let (sent, received, slots) = tokio::join!(
            self.outbox.verified_store.remove(sent, disposal),
            self.inbox.verified_store.remove(received, disposal),
            self.keyring.remove(slots.into_iter().map(Slot::from_key).collect(), disposal),
        );
        let removed = slots.and(Ok(sent? + received?))?;
        for (store, keys) in self.stores().into_iter().zip(keys).filter(|_| disposal == Disposal::Destroy) {
            if store.find(keys).await?.iter().any(|found| *found != Presence::Absent) {
                return Err(StoreError::Unavailable("it still has a payload that it was told to destroy".into()));
            }
        }
        Ok(removed)
    }

    /// Returns those of `payloads` for which any store has the payload or its data key, and how many of the stored
    /// items have no label.
    pub async fn find(&self, payloads: &[Removal]) -> Result<(Vec<Removal>, u64), StoreError> {
        let mut places = BTreeSet::new();
        let mut unlabelled = 0;
        for (store, keys) in self.stores().into_iter().zip(self.keys(payloads)) {
            let found = store.find(keys.iter().map(|(key, _)| *key).collect()).await?;
            unlabelled += found.iter().filter(|found| **found == Presence::Unlabelled).count() as u64;
            places.extend(
                keys.iter().zip(found).filter(|(_, found)| *found != Presence::Absent).map(|((_, place), _)| *place),
            );
        }
        Ok((places.into_iter().map(|place| payloads[place].clone()).collect(), unlabelled))
    }

    /// Whether the item that is [listed](Self::list) under `key` is one of these payloads, or the data key of one.
    pub fn is_key_of(&self, key: Commitment, payloads: &[Removal]) -> bool {
        self.keys(payloads).iter().flatten().any(|(own, _)| *own == key)
    }

    /// Returns, for each store, the keys under which it may have these payloads or their data keys. Each key comes with
    /// its payload's index in `payloads`.
    fn keys(&self, payloads: &[Removal]) -> [Vec<(Commitment, usize)>; 3] {
        let [mut sent, mut received, mut slots] = [(); 3].map(|()| Vec::new());
        for (place, Removal { sender, commitment }) in payloads.iter().enumerate() {
            // A partner can name our commitments in a batch of its own. Deleting that batch must not touch our outbox.
            sent.extend((*sender == self.org).then_some((*commitment, place)));
            received.extend(inbox::keys(sender, *commitment, true).map(|key| (key, place)));
            slots.push((Slot::new(sender, *commitment).key(), place));
        }
        [sent, received, slots]
    }

    /// Closes the stores, and resolves when every accepted write is durable.
    pub async fn close(&self) {
        for store in self.stores() {
            store.close().await;
        }
    }
}
