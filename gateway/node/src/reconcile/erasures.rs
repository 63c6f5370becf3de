//! Destroys our copies of erased records, and confirms that on the ledger.
//!
//! An organisation that keeps erased records states its reason there instead.
//!
//! Whole batches are destroyed at once. A batch that loses single records is first replaced by the
//! [cleaner](crate::deletion::cleaner). A node has carried out an erasure when its earlier writes are settled, the
//! copies from producers' retries and from rewrites that were never sequenced are gone, and the stores have no other
//! copy. It is confirmed only once nothing is left to [adopt](super::adoption) from dismissed nodes.
//!
//! This step has no cursor. After a start every erasure is checked again, since the stores may have been restored from
//! a backup.

use super::removal::LISTED_AT_ONCE;
use super::source::Source;
use super::{Reconciler, StepError, Work, orphans};
use crate::ledgers::order;
use crate::payloads::{canonical, with_records};
use crate::{participation, received, siblings};
use futures_util::future::join_all;
use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::Removal;
use waybill_connector::store::{Disposal, Label, Labelled, Origin, StoreError};
use waybill_consensus::node::Waiter;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::global::SentBatch;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_ledger::state_machine::{ERASURES_MAX, Erasure, authorise_sender};
use waybill_links::Service;
use waybill_protocol::batch::{Canonical, WholeRecords};
use waybill_receipts::audit;
use waybill_receipts::audit::Copies;
use waybill_types::entry::Destroy;
use waybill_types::{Codec, Commitment, Height, LedgerEntry, LedgerId, Offset, Rules};

/// How many payloads are gathered before they are destroyed together.
const AT_ONCE: usize = 1024;
/// How long a store may take to answer.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long another node of our organisation may take to answer.
const SIBLING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct State {
    stages: HashMap<Erasure, Stage>,
    /// The number of erasures in the partition's state machine at the last check, and the height of the newest.
    in_force: (usize, u64),
    /// How far the global ledger had come at the last look at it.
    anchored: Option<Anchored>,
    /// Our standing at the last check. When it rises, an answer may become due for erasures that needed none before.
    role: ErasureRole,
}

/// This node's part in a partition, which decides whether it must answer erasures.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ErasureRole {
    /// The node has no replica that follows the ledger, so it can neither check nor answer.
    #[default]
    NotFollowing,
    /// We do not read the partition, and have signed for nothing there. The state machine rejects the answer of an
    /// organisation that never could read, and other nodes would treat that as an attack.
    Bystander,
    /// We no longer read the partition, but have signed for batches. Our receipts may still be on their way to the
    /// ledger.
    FormerReader,
    Reader,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Anchored {
    /// The global ledger's log start. It is used with a replica, which has the erasures from the log start on.
    LogStart(Offset),
    /// The global ledger's height. It is used without a replica.
    Height(Height),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Seen,
    /// The payloads that the ledger names are gone. Some of the batches are ours, so retries and rewrites may have left
    /// other copies.
    Destroyed,
    CarriedOut,
    /// Our organisation's answer is on the ledger, or none is due at our standing.
    Answered,
    /// A sender has named records that are not its own. Confirming that would claim too much.
    Void,
}

/// The payloads that have been gathered to be destroyed together.
#[derive(Default)]
struct GatheredPayloads {
    payloads: Vec<Removal>,
    listed: Vec<Commitment>,
    /// Why an earlier part is not destroyed yet. The rest is still removed, so that a database needs one `VACUUM` for
    /// all.
    failure: Option<StoreError>,
    /// Set in a first pass that only removes payloads, so that the second can [destroy them in bulk](super::gathering).
    /// It leaves out what is found by listing the stores, since the second pass could not find that again.
    only_removes: bool,
    /// Whether this pass has found any payloads, stored or not.
    has_found_any: bool,
}

/// Tells the organisation's other nodes, when they ask, which of a ledger's erasures this one has carried out.
pub(super) fn answer_siblings(reconciler: &Arc<Reconciler>) {
    let ours = reconciler.clone();
    reconciler.node.services().register(Service::Erased, move |_, ledger| {
        let partition = LedgerId::from_bytes(&ledger).ok().and_then(|ledger| ours.partition(ledger));
        let partition = partition.filter(|partition| ours.work(partition).has_seen_all_adopted());
        ready(partition.map(|partition| partition.erased.lock().to_bytes()))
    });
}

impl State {
    pub fn has_any(&self) -> bool {
        !self.stages.is_empty()
    }

    fn see(&mut self, erasures: impl IntoIterator<Item = Erasure>) {
        for erasure in erasures {
            self.stages.entry(erasure).or_insert(Stage::Seen);
        }
    }

    fn at(&self, stage: Stage) -> Vec<Erasure> {
        let mut found: Vec<_> = self.stages.iter().filter(|it| *it.1 == stage).map(|it| it.0.clone()).collect();
        found.sort_by_key(|erasure| erasure.first);
        found
    }
}

impl Work<'_> {
    /// Carries out a partition's erasures, and answers for the organisation once all its nodes have. True if nothing is
    /// left to do.
    pub(super) async fn erase(
        self,
        source: &Source,
        state: &mut State,
        orphans: &mut orphans::State,
    ) -> Result<bool, StepError> {
        let role = self.role(source)?;
        if role > state.role {
            *state = State::default();
        }
        state.role = role;
        self.learn_of_erasures(source, state)?;
        self.note_wait(source, state);
        if state.stages.values().all(|stage| *stage >= Stage::Answered) {
            return Ok(true);
        }
        // An erased name may have had uploads that were abandoned.
        self.remove_dropped(source).await?;
        let mut turn = self.take_turn().await;
        if self.destroys_in_bulk() && self.remove_erased(source, state.at(Stage::Seen)).await? {
            turn = self.await_other_removals(turn).await;
        }
        let reached = self.destroy_erased(source, state.at(Stage::Seen)).await?;
        let count = reached.iter().filter(|(_, stage)| matches!(stage, Stage::Destroyed | Stage::CarriedOut)).count();
        if count > 0 && self.reconciler.keeps_erased.is_none() {
            tracing::info!(ledger = %self.ledger, erasures = count, "erased payloads are destroyed");
        }
        // An erasure of only our own copies counts as answered, since no ledger takes an answer to it.
        let settled = |(erasure, stage): (Erasure, Stage)| match erasure.is_own() && stage > Stage::Seen {
            true => (erasure, Stage::Answered),
            false => (erasure, stage),
        };
        state.stages.extend(reached.into_iter().map(settled));
        let Some(replica) = source.replica() else {
            state.stages.values_mut().for_each(|stage| *stage = Stage::Answered.max(*stage));
            return Ok(true);
        };
        for erasure in [state.at(Stage::Destroyed), state.at(Stage::CarriedOut)].concat() {
            if self.is_answered(replica, &erasure, role)? {
                state.stages.insert(erasure, Stage::Answered);
            }
        }
        let destroyed = state.at(Stage::Destroyed);
        if let Some(newest) = destroyed.iter().map(|erasure| erasure.height).max()
            && self.destroy_orphans(replica, orphans, Some(newest)).await?
        {
            // Destroy once more: until now, another node's copy of the sequenced batch, or of a rewrite, could still
            // arrive.
            for (erasure, stage) in self.destroy_erased(source, destroyed).await? {
                state.stages.insert(erasure, if stage == Stage::Destroyed { Stage::CarriedOut } else { stage });
            }
        }
        drop(turn);
        if self.reconciler.keeps_erased.is_none() {
            let mut erased = [state.at(Stage::CarriedOut), state.at(Stage::Answered)].concat();
            erased.truncate(2 * ERASURES_MAX);
            *self.partition.erased.lock() = erased;
        }
        // Every node destroys its own copies, but only one submits the answer. The other nodes cannot see that answer
        // once they have removed the batch's evidence, so in that case they answer too.
        let mut unanswered = state.at(Stage::CarriedOut);
        if !self.node.looks_after(self.ledger) {
            let forgotten_before = self.node.global().forgotten(self.ledger)?.map_or(0, |it| it.next_offset);
            unanswered.retain(|erasure| erasure.first < forgotten_before);
        }
        for erasure in self.erased_everywhere(unanswered).await {
            let destroy =
                Destroy { first: erasure.first, last: erasure.last, kept: self.reconciler.keeps_erased.clone() };
            let outcome = match order(replica, LedgerEntry::Destroy(destroy)).await {
                Ok(outcome) => outcome,
                Err(error) => {
                    tracing::debug!(ledger = %self.ledger, erasure.first, %error, "an erasure is not answered yet");
                    break;
                }
            };
            tracing::debug!(ledger = %self.ledger, erasure.first, ?outcome, "answered an erasure");
            state.stages.insert(erasure, Stage::Answered);
        }
        self.note_wait(source, state);
        Ok(state.stages.values().all(|stage| *stage >= Stage::Answered))
    }

    fn note_wait(self, source: &Source, state: &State) {
        let open = state.stages.iter().filter(|(_, stage)| **stage < Stage::Answered && source.replica().is_some());
        let wait =
            open.min_by_key(|(erasure, _)| erasure.height).map(|(Erasure { first, last, height, sender }, stage)| {
                let cause = match (stage, sender) {
                    (Stage::Seen, Some(sender)) if sender != self.node.org() => {
                        format!("{sender} to serve the rewritten batch, or for our store")
                    }
                    (Stage::Seen, Some(_)) if self.connector.lacks_takers_of_rewrites() => {
                        "more of our nodes to be up, since most of them must store the rewritten batch".to_owned()
                    }
                    (Stage::Seen, _) => "our store, or for its rewrite to be sequenced: the log says why".to_owned(),
                    _ if !self.has_seen_all_adopted() => {
                        "the payloads that dismissed nodes have left in our store to be adopted".to_owned()
                    }
                    _ => "our other nodes, or for the partition to sequence our answer".to_owned(),
                };
                (*height, format!("the erasure of offsets {first} to {last} waits for {cause}"))
            });
        self.node.waits().set(self.ledger, Waiter::Erasure, wait);
    }

    fn role(self, source: &Source) -> Result<ErasureRole, StepError> {
        let Some(replica) = source.replica() else { return Ok(ErasureRole::NotFollowing) };
        let org = self.node.org();
        Ok(if participation::reads(self.node, replica) {
            ErasureRole::Reader
        } else if self.node.global().last_received(self.ledger, org)?.is_some() {
            ErasureRole::FormerReader
        } else {
            ErasureRole::Bystander
        })
    }

    /// Adds new erasures to `state` from every source. The state machine is not enough, because it forgets an erasure
    /// when the log start passes it. The global ledger does not.
    fn learn_of_erasures(self, source: &Source, state: &mut State) -> Result<(), StepError> {
        let global = self.node.global();
        let in_force = source.replica().map(|replica| replica.reader.erasures()).unwrap_or_default();
        let summary = (in_force.iter().count(), in_force.newest());
        if std::mem::replace(&mut state.in_force, summary) != summary {
            state.see(in_force.iter().cloned());
        }
        if source.replica().is_none() {
            let own = global.own_erasures().ranges(self.ledger).into_iter();
            state.see(own.map(|(first, last)| Erasure { sender: None, first, last, height: 0 }));
        }
        state.see(source.heard.iter().flat_map(|heard| heard.erasures.iter().cloned()));
        let (anchored, end) = if source.replica().is_some() {
            let end = global.deleted_before(self.ledger);
            (Anchored::LogStart(end), end)
        } else {
            (Anchored::Height(global.whole_height(self.ledger)), Offset::MAX)
        };
        if state.anchored != Some(anchored) && (source.replica().is_some() || self.may_have_copies()?) {
            state.see(global.erasures(self.ledger, 0..=end - 1)?);
            state.anchored = Some(anchored);
        }
        Ok(())
    }

    /// Whether this node has ever followed the ledger, or its organisation has signed for a batch there.
    pub(super) fn may_have_copies(self) -> Result<bool, StepError> {
        Ok(self.node.replica(self.ledger).is_some()
            || self.connector.progress().filled.read::<super::fill::Cursor>(self.ledger)?.is_some()
            || self.node.global().last_received(self.ledger, self.node.org())?.is_some())
    }

    /// Removes the payloads of these erasures without destroying them, and returns whether there are any.
    async fn remove_erased(self, source: &Source, seen: Vec<Erasure>) -> Result<bool, StepError> {
        let mut pending = GatheredPayloads { only_removes: true, ..GatheredPayloads::default() };
        self.dispose_of_erased(source, seen, &mut pending).await?;
        Ok(pending.has_found_any)
    }

    /// Destroys the payloads of these erasures as far as that is possible now, and returns the stage that each erasure
    /// has reached.
    async fn destroy_erased(self, source: &Source, seen: Vec<Erasure>) -> Result<Vec<(Erasure, Stage)>, StepError> {
        let mut pending = GatheredPayloads::default();
        let reached = self.dispose_of_erased(source, seen, &mut pending).await?;
        pending.failure.map_or(Ok(reached), |error| Err(error.into()))
    }

    async fn dispose_of_erased(
        self,
        source: &Source,
        seen: Vec<Erasure>,
        pending: &mut GatheredPayloads,
    ) -> Result<Vec<(Erasure, Stage)>, StepError> {
        let mut reached = Vec::new();
        if seen.is_empty() {
            return Ok(reached);
        }
        self.connector.settle().await?;
        for erasure in seen {
            let stage = match source.replica() {
                Some(replica) => self.find_erased(&replica.reader, &erasure, pending).await?,
                None => self.find_unfollowed(source, &erasure, pending).await?,
            };
            reached.push((erasure, stage));
            self.destroy(pending, AT_ONCE).await?;
        }
        if !pending.only_removes {
            self.find_undecided_rewrites(source, &reached, pending).await?;
        }
        self.destroy(pending, 1).await?;
        Ok(reached)
    }

    /// Gathers the proposed rewrites that have records of erasures whose other payloads are gathered already.
    async fn find_undecided_rewrites(
        self,
        source: &Source,
        reached: &[(Erasure, Stage)],
        pending: &mut GatheredPayloads,
    ) -> Result<(), StepError> {
        let gathered = reached.iter().filter(|(_, stage)| matches!(stage, Stage::Destroyed | Stage::CarriedOut));
        let erasures: Vec<_> = gathered.map(|(erasure, _)| erasure.clone()).collect();
        // A replica that no longer follows its ledger still has the batches that we have sent.
        let Some(replica) = self.node.replica(self.ledger) else { return Ok(()) };
        if erasures.is_empty() || self.reconciler.keeps_erased.is_some() {
            return Ok(());
        }
        for (entry, key) in self.undecided_rewrites(&replica.reader, &erasures).await? {
            for erasure in erasures.iter().filter(|erasure| received::touches(erasure, &entry)) {
                if erasure.sender.is_none() || !replica.reader.is_live(&entry) {
                    pending.listed.push(key);
                } else if source.replica().is_some() {
                    pending.payloads.extend(self.unused_rewrite(&entry, key, erasure).await?);
                }
            }
        }
        Ok(())
    }

    /// Destroys the gathered payloads, if there are at least `at_least` of them.
    async fn destroy(self, pending: &mut GatheredPayloads, at_least: usize) -> Result<(), StepError> {
        if pending.payloads.len() + pending.listed.len() >= at_least {
            let payloads = std::mem::take(&mut pending.payloads);
            let listed = std::mem::take(&mut pending.listed);
            pending.has_found_any = true;
            // After a failure the listed payloads stay, so that the next attempt finds them.
            match pending.failure {
                Some(_) => _ = self.discard(&payloads, &[], Disposal::Remove).await?,
                None if pending.only_removes => _ = self.discard(&payloads, &[], Disposal::RemoveAhead).await?,
                None => pending.failure = self.discard(&payloads, &listed, Disposal::Destroy).await.err(),
            }
        }
        Ok(())
    }

    /// Gathers the payloads that have records of an erasure. Returns the stage that the erasure reaches once they are
    /// destroyed.
    async fn find_erased(
        self,
        reader: &Reader,
        erasure: &Erasure,
        pending: &mut GatheredPayloads,
    ) -> Result<Stage, StepError> {
        // The global ledger may be ahead of a replica that is catching up. Without the batches, the erasure would seem
        // to name records that its sender has not sent.
        if (reader.executed_height() + 1..=self.node.global().whole_height(self.ledger)).contains(&erasure.height) {
            return Ok(Stage::Seen);
        }
        let log_start = reader.log_start_offset();
        let mut is_ours = false;
        // Blocks before the log start may be cut off.
        let checked = erasure.first.max(if erasure.last < log_start {
            self.node.global().cut_at(self.ledger).next_offset
        } else {
            0
        });
        if let Some(sender) = &erasure.sender
            && !reader.are_sent_by(sender, checked..=erasure.last)?
        {
            return Ok(Stage::Void);
        }
        if self.reconciler.keeps_erased.is_some() {
            return Ok(Stage::CarriedOut);
        }
        let mut stage = Stage::CarriedOut;
        let mut pages = reader.pages(erasure.first..=erasure.last);
        // The stores are also searched where the ledger has no entries, so an empty page counts too.
        while !pages.is_finished() {
            let page_start = pages.position();
            let entries = pages.next_page()?;
            let offsets =
                entries.first().map_or(page_start, |first| first.base_offset.min(page_start))..pages.searched_until();
            let mut staying = Vec::new();
            for entry in entries.iter().filter(|entry| !entry.is_marker()) {
                is_ours |= entry.sender == *self.node.org();
                if erasure.sender.is_none() || !reader.is_live(entry) {
                    pending.payloads.extend(Removal::all_of(entry));
                } else if self.is_replaced(reader, erasure, entry).await? {
                    pending.payloads.extend(Removal::former_of(entry));
                    staying.push(entry);
                    if entry.sender != *self.node.org() {
                        // Look for the batch again: our copy was removed whole if we could not pull its rewrite at the
                        // time.
                        self.reopen_received(Vec::from_iter(Some(entry.base_offset..entry.last_offset() + 1)));
                    }
                } else {
                    stage = Stage::Seen;
                }
            }
            for pieces in reader.pieces(entries.iter().filter_map(|entry| entry.file()), erasure.height) {
                pending.payloads.extend(pieces?.iter().flat_map(|piece| self.discarded(piece)));
                self.destroy(pending, AT_ONCE).await?;
            }
            if stage != Stage::Seen && !pending.only_removes {
                for listed in self.listed_within(offsets).await? {
                    let Origin::Ordered { first, .. } = listed.label.origin else { continue };
                    match staying.binary_search_by_key(&first, |entry| entry.base_offset) {
                        Ok(at) if staying[at].sender != *self.node.org() => {
                            let is_unnamed = self.is_from_a_branch(reader, staying[at], listed.key)?;
                            pending.listed.extend(is_unnamed.then_some(listed.key));
                        }
                        Ok(at) => pending.payloads.extend(self.unused_rewrite(staying[at], listed.key, erasure).await?),
                        Err(_) => pending.listed.push(listed.key),
                    }
                }
            }
            self.destroy(pending, AT_ONCE).await?;
        }
        Ok(if is_ours { stage.min(Stage::Destroyed) } else { stage })
    }

    /// Like `find_erased`, for a ledger that we no longer follow. We cannot pull replacements, so a batch is destroyed
    /// whole unless we already have its replacement.
    async fn find_unfollowed(
        self,
        source: &Source,
        erasure: &Erasure,
        pending: &mut GatheredPayloads,
    ) -> Result<Stage, StepError> {
        let last = self.node.global().sent_at(self.ledger, erasure.last)?;
        let end = last.map_or(erasure.last, |batch| *batch.offsets().end()) + 1;
        // Spare our own batch when only single records are erased, since it may be the only copy of its other records.
        let goes = |payload: &Removal| {
            erasure
                .sender
                .as_ref()
                .is_none_or(|sender| *sender == payload.sender && (sender != self.node.org() || source.is_deleted))
        };
        if self.reconciler.keeps_erased.is_some() {
            return Ok(Stage::CarriedOut);
        }
        for page in source.pages(erasure.first..end) {
            let page = page?;
            let replacements = self.replacements(erasure, page.offsets)?;
            let erased = page.payloads.into_iter().filter(|payload| !replacements.contains(&payload.commitment));
            pending.payloads.extend(erased.filter(goes));
            self.destroy(pending, AT_ONCE).await?;
        }
        // An erasure of only our own copies already names every piece of a file.
        if !erasure.is_own() {
            self.find_unfollowed_file(erasure, pending).await?;
        }
        Ok(Stage::CarriedOut)
    }

    /// Returns the payloads that have replaced the batches at these offsets since an erasure. They have only the
    /// records that the erasure leaves.
    fn replacements(self, erasure: &Erasure, offsets: Range<Offset>) -> Result<HashSet<Commitment>, StepError> {
        let has_survivors = |entry: &&Arc<BatchEntry>| {
            erasure.sender.as_ref() == Some(&entry.sender)
                && (entry.base_offset < erasure.first || entry.last_offset() > erasure.last)
        };
        let mut replacements = HashSet::new();
        for page in self.node.global().pages(self.ledger, offsets) {
            let entries = page?;
            let versions = entries.iter().filter(has_survivors).flat_map(|it| it.all_versions());
            replacements
                .extend(versions.filter(|version| version.erased_through >= erasure.height).map(|it| it.commitment));
        }
        Ok(replacements)
    }

    /// Gathers all pieces of the file that an erasure names by one of them.
    async fn find_unfollowed_file(self, erasure: &Erasure, pending: &mut GatheredPayloads) -> Result<(), StepError> {
        let global = self.node.global();
        let file_of = |batch: &SentBatch| Some(batch.send.piece.as_ref()?.file.unwrap_or(batch.base_offset));
        let named = global.sent_at(self.ledger, erasure.last)?;
        let named = named.filter(|batch| erasure.sender.as_ref().is_none_or(|sender| *sender == batch.sender));
        let Some(file) = named.as_ref().and_then(file_of) else { return Ok(()) };
        // A manifest is its file's last piece, so the search can end there. An unfinished upload is named by the first
        // piece that could still be erased, and its other pieces may lie anywhere after that.
        let is_complete = named.is_some_and(|batch| batch.send.is_manifest());
        let last = if is_complete { erasure.last } else { Offset::MAX };
        for page in global.sent_pages(self.ledger, file..=last) {
            let pieces = page?.into_iter().filter(|batch| file_of(batch) == Some(file));
            pending.payloads.extend(pieces.map(|it| Removal { sender: it.sender, commitment: it.send.commitment }));
            self.destroy(pending, AT_ONCE).await?;
        }
        Ok(())
    }

    /// All that the stores have of the batches at these offsets.
    async fn listed_within(self, offsets: Range<Offset>) -> Result<Vec<Labelled>, StepError> {
        let mut at = Label { ledger: self.ledger, origin: Origin::Ordered { first: offsets.start, last: 0 } }.start();
        let mut found = Vec::new();
        let limit = (4 * (offsets.end - offsets.start) as usize).min(LISTED_AT_ONCE);
        loop {
            let listed = self.connector.list(at, limit).await?;
            let within = listed
                .iter()
                .take_while(|it| matches!(it.label.origin, Origin::Ordered { last, .. } if last < offsets.end));
            let count = within.inspect(|listed| found.push(**listed)).count();
            match listed.last() {
                Some(last) if count == limit => at = *last,
                _ => return Ok(found),
            }
        }
    }

    /// Whether the payload listed under `key` for a partner's batch is unknown to the ledger. We store only payloads
    /// that the ledger names, so it must then be a rewrite from blocks that a takeover has left out.
    fn is_from_a_branch(self, reader: &Reader, entry: &BatchEntry, key: Commitment) -> Result<bool, StepError> {
        // The batch may have been rewritten again between reading its entry and listing.
        let newest = reader.entry_at(entry.base_offset)?;
        let named: Vec<_> = Removal::all_of(newest.as_deref().unwrap_or(entry)).collect();
        Ok(!self.connector.is_key_of(key, &named))
    }

    /// Returns our own payload listed under `key`, if it is a rewrite that was never sequenced and has erased records.
    /// The batch must have been replaced already.
    ///
    /// The payload's content decides, because the ledger may yet name the payload: the cleaner may have just stored it,
    /// or our replica may be behind after a restore. No later rewrite can contain erased records.
    async fn unused_rewrite(
        self,
        entry: &BatchEntry,
        key: Commitment,
        erasure: &Erasure,
    ) -> Result<Option<Removal>, StepError> {
        if Removal::all_of(entry).any(|named| named.commitment == key) {
            return Ok(None);
        }
        let goes = match self.connector.unnamed_rewrite(entry, key).await {
            Ok(stored) => match stored.and_then(|stored| Canonical::from_stored(stored).ok()) {
                Some(batch) => has_erased_records(&batch, entry, erasure).await == Some(true),
                None => false,
            },
            // A corrupt payload is destroyed too: nobody can use it, and parts of it may still be legible.
            Err(StoreError::Corrupt(_)) => true,
            Err(error) => return Err(error.into()),
        };
        Ok(goes.then(|| Removal { sender: entry.sender.clone(), commitment: key }))
    }

    /// Whether the only copy of a batch that is left here, if any, has no erased record.
    async fn is_replaced(self, reader: &Reader, erasure: &Erasure, entry: &Arc<BatchEntry>) -> Result<bool, StepError> {
        if entry.version().erased_through < erasure.height {
            return Ok(false);
        }
        let holding = self.connector.holdings(std::slice::from_ref(entry)).await?[0];
        if holding.former.is_some() || !holding.has_current {
            return Ok(holding.former.is_none());
        }
        // We sign the confirmation, so we check instead of trusting the sender.
        let Some(Ok(permit)) = reader.config().map(|config| authorise_sender(&config, self.node.org(), entry)) else {
            // We are no longer allowed to read the batch, so the copy is of no use.
            let copy: Vec<_> = Removal::all_of(entry).collect();
            return Ok(self.discard(&copy, &[], Disposal::Destroy).await.map(|_| true)?);
        };
        let payload = self.connector.payload(&permit, Instant::now() + READ_TIMEOUT).await;
        let Ok(Ok(batch)) = payload.map(|payload| canonical(&payload)) else { return Ok(false) };
        Ok(has_erased_records(&batch, entry, erasure).await == Some(false))
    }

    /// Whether the ledger has our organisation's answer, or would not take one.
    fn is_answered(self, replica: &ReplicaHandle, erasure: &Erasure, role: ErasureRole) -> Result<bool, StepError> {
        let reader = &replica.reader;
        let org = self.node.org();
        if erasure.last < reader.log_start_offset() && !reader.rules().is_some_and(Rules::erasures_outlive_the_log) {
            return Ok(true);
        }
        let said = audit::answers(self.node.global(), self.ledger, erasure.first..=erasure.last, 0)?;
        let ours = if self.reconciler.keeps_erased.is_some() { Copies::Kept } else { Copies::Destroyed };
        Ok(match said.iter().find(|answer| answer.organisation == org.as_str()) {
            Some(answer) => answer.copies == ours,
            // Before the global ledger has the erasure, it does not say who had copies.
            None if self.node.global().whole_height(self.ledger) < erasure.height => false,
            None => role == ErasureRole::Bystander,
        })
    }

    /// Returns the erasures that we may answer, because all other nodes of the organisation with stores have carried
    /// them out too.
    async fn erased_everywhere(self, mut erasures: Vec<Erasure>) -> Vec<Erasure> {
        erasures.retain(|erasure| erasure.height <= self.node.global().whole_height(self.ledger));
        // An organisation that keeps its copies has nothing to wait for.
        if erasures.is_empty() || self.reconciler.keeps_erased.is_some() {
            return erasures;
        }
        if !self.has_seen_all_adopted() {
            return Vec::new();
        }
        let ask = |node| self.node.call(node, Service::Erased, self.ledger.to_bytes(), SIBLING_TIMEOUT);
        for answer in join_all(siblings::connectors(self.node).into_iter().map(ask)).await {
            let there = answer.ok().and_then(|answer| Vec::<Erasure>::from_bytes(&answer).ok());
            let there: HashSet<_> = there.into_iter().flatten().collect();
            erasures.retain(|erasure| there.contains(erasure));
        }
        // Look once more: a dismissed node may have written since the last pass, or a node that was not asked may have
        // been dismissed only just now.
        if let Some(adoption) = self.reconciler.adoption.as_ref().filter(|_| !erasures.is_empty())
            && !(self.has_seen_all_adopted() && adoption.pass().await.is_ok() && self.has_seen_all_adopted())
        {
            erasures.clear();
        }
        erasures
    }
}

/// Whether a payload of this entry has any record of an erasure. `None` if its records cannot be read.
async fn has_erased_records(batch: &Canonical, entry: &BatchEntry, erasure: &Erasure) -> Option<bool> {
    let erased = erasure.first - entry.base_offset..=erasure.last - entry.base_offset;
    let search = move |batch: &Canonical| {
        for record in WholeRecords::of(batch).ok()? {
            if erased.contains(&record.ok()?.offset_delta.into()) {
                return Some(true);
            }
        }
        Some(false)
    };
    with_records(batch, search).await.unwrap_or(None)
}
