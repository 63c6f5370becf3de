//! The tally counts the bytes that the inbox holds for each partner, and decides whether it may take more.
//!
//! Every pulled payload passes [`Tally::admit`]. A payload that does not fit still reaches the caller that asked for
//! it, but is not stored.
//!
//! Writes are added as they happen. A removal only marks its ledger, which the node then counts again. A wrong count,
//! for example after a crash, therefore lasts only until the next recount.

use crate::model::NodeLedgers;
use crate::store::{Notes, Store, StoreError};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use waybill_types::{LedgerId, OrgId};

/// About what a store needs for a payload's salt, label and index entries.
const OVERHEAD_BYTES: u64 = 256;
/// A recount is repeated if more than one part in this many of a sender's bytes was written while it ran, because those
/// bytes may have been counted twice.
const RECOUNTED_FRACTION: u64 = 64;

/// Bytes by the organisation that has sent them.
pub type BySender = BTreeMap<OrgId, u64>;

/// The account of one inbox.
#[derive(Debug)]
pub struct Tally {
    inbox: Arc<dyn Store>,
    ledgers: Arc<dyn NodeLedgers>,
    notes: Notes,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    by_ledger: HashMap<LedgerId, BySender>,
    totals: BySender,
    unsaved: BTreeSet<LedgerId>,
    outdated: BTreeSet<LedgerId>,
    /// For each sender, the ledger on which its payloads last found no room.
    stopped: BTreeMap<OrgId, LedgerId>,
    /// How many of each sender's payloads were pulled and not stored.
    unstored: BTreeMap<OrgId, u64>,
}

impl Tally {
    /// Begins with the saved counts.
    pub(crate) fn new(inbox: Arc<dyn Store>, ledgers: Arc<dyn NodeLedgers>, notes: Notes) -> Self {
        let mut state = State::default();
        match notes.all() {
            Ok(all) => all.rows.into_iter().for_each(|(ledger, saved)| state.set(ledger, saved)),
            // The node counts every ledger after a start, so the saved counts only bridge the time until then.
            Err(error) => tracing::warn!(%error, "the saved counts of partners' payloads cannot be read"),
        }
        state.outdated = std::mem::take(&mut state.unsaved);
        Tally { inbox, ledgers, notes, state: state.into() }
    }

    /// Returns how many bytes a payload of this size counts against a budget, including the store's overhead.
    pub fn cost(size_bytes: u32) -> u64 {
        u64::from(size_bytes) + OVERHEAD_BYTES
    }

    /// Returns the bytes that the inbox holds for each sender, over all ledgers.
    pub fn totals(&self) -> BySender {
        self.state.lock().totals.clone()
    }

    /// Returns the bytes that the inbox holds for each sender on one ledger.
    pub fn of(&self, ledger: LedgerId) -> BySender {
        self.state.lock().by_ledger.get(&ledger).cloned().unwrap_or_default()
    }

    /// How many more bytes of a sender fit into its budget, and onto the disk. The last batch may exceed that.
    pub fn room(&self, sender: &OrgId) -> u64 {
        let stored = self.state.lock().totals.get(sender).copied().unwrap_or(0);
        self.ledgers.budget_bytes(sender).saturating_sub(stored).min(self.inbox.room_for_copies(stored))
    }

    /// Whether a sender's batches on this ledger can be stored. If not, that shows in
    /// [`take_stopped`](Self::take_stopped).
    pub fn has_room(&self, sender: &OrgId, ledger: LedgerId) -> bool {
        let has_room = self.room(sender) > 0;
        if !has_room {
            self.state.lock().stopped.insert(sender.clone(), ledger);
        }
        has_room
    }

    /// Counts a payload that is about to be stored. False if it must not be.
    pub(crate) fn admit(&self, sender: &OrgId, ledger: LedgerId, size_bytes: u32) -> bool {
        let has_room = self.has_room(sender, ledger);
        if has_room {
            self.state.lock().add(sender, ledger, size_bytes);
        } else {
            self.note_unstored(sender);
        }
        has_room
    }

    /// Like `admit`, for a copy from another of our nodes. That node has already admitted the payload within the
    /// budget, so only a full disk can refuse it.
    pub(crate) fn admit_copy(&self, sender: &OrgId, ledger: LedgerId, size_bytes: u32) -> bool {
        let mut state = self.state.lock();
        let has_room = self.inbox.room_for_copies(state.totals.get(sender).copied().unwrap_or(0)) > 0;
        if has_room {
            state.add(sender, ledger, size_bytes);
        } else {
            state.stopped.insert(sender.clone(), ledger);
        }
        has_room
    }

    /// Takes back a payload that was admitted, and then not stored.
    pub(crate) fn refund(&self, sender: &OrgId, ledger: LedgerId, size_bytes: u32) {
        let mut state = self.state.lock();
        let mut left = state.by_ledger.get(&ledger).cloned().unwrap_or_default();
        left.entry(sender.clone()).and_modify(|bytes| *bytes = bytes.saturating_sub(Self::cost(size_bytes)));
        state.set(ledger, left);
    }

    /// Returns how often a payload of this sender has not been stored for lack of room. The count grows before any
    /// reader is given such a payload.
    pub fn unstored(&self, sender: &OrgId) -> u64 {
        self.state.lock().unstored.get(sender).copied().unwrap_or(0)
    }

    pub(crate) fn note_unstored(&self, sender: &OrgId) {
        *self.state.lock().unstored.entry(sender.clone()).or_default() += 1;
    }

    /// Takes the senders that have found no room since the last call, each with a ledger on which that happened.
    pub fn take_stopped(&self) -> BTreeMap<OrgId, LedgerId> {
        std::mem::take(&mut self.state.lock().stopped)
    }

    /// Records that payloads of a ledger have been removed, so that the ledger is counted again.
    pub fn note_removal(&self, ledger: LedgerId) {
        let mut state = self.state.lock();
        if state.by_ledger.contains_key(&ledger) {
            state.outdated.insert(ledger);
        }
    }

    /// The ledgers that need a new count.
    pub fn take_outdated(&self) -> BTreeSet<LedgerId> {
        std::mem::take(&mut self.state.lock().outdated)
    }

    /// Replaces a ledger's counts with the result of a recount. `before` is the ledger's tally when the recount began,
    /// and the bytes admitted since then are added.
    pub fn correct(&self, ledger: LedgerId, before: &BySender, mut counted: BySender) {
        let mut state = self.state.lock();
        for (sender, now) in state.by_ledger.get(&ledger).cloned().unwrap_or_default() {
            let added = now.saturating_sub(before.get(&sender).copied().unwrap_or(0));
            *counted.entry(sender).or_default() += added;
            if added > now / RECOUNTED_FRACTION {
                state.outdated.insert(ledger);
            }
        }
        state.set(ledger, counted);
    }

    /// Notes the counts that have changed, for the next start.
    pub fn save(&self) -> Result<(), StoreError> {
        let unsaved = std::mem::take(&mut self.state.lock().unsaved);
        unsaved.into_iter().try_for_each(|ledger| match self.of(ledger) {
            stored if stored.is_empty() => self.notes.remove(ledger),
            stored => self.notes.write(ledger, &stored),
        })
    }
}

impl State {
    fn add(&mut self, sender: &OrgId, ledger: LedgerId, size_bytes: u32) {
        *self.by_ledger.entry(ledger).or_default().entry(sender.clone()).or_default() += Tally::cost(size_bytes);
        *self.totals.entry(sender.clone()).or_default() += Tally::cost(size_bytes);
        self.unsaved.insert(ledger);
    }

    fn set(&mut self, ledger: LedgerId, mut stored: BySender) {
        stored.retain(|_, bytes| *bytes > 0);
        let before = self.by_ledger.remove(&ledger).unwrap_or_default();
        if before != stored {
            self.unsaved.insert(ledger);
        }
        before.into_iter().for_each(|(sender, bytes)| *self.totals.entry(sender).or_default() -= bytes);
        stored.iter().for_each(|(sender, bytes)| *self.totals.entry(sender.clone()).or_default() += bytes);
        if !stored.is_empty() {
            self.by_ledger.insert(ledger, stored);
        }
    }
}
