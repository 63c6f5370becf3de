//! Replaces our copies of rewritten batches.
//!
//! A copy of a partner's batch is removed only if the new payload passes the [check](super::check). Otherwise our
//! consumers keep getting the old copy.
//!
//! On a lazy topic, or beyond the sender's budget, the new payload is not pulled, so there is nothing to check. The old
//! copy is then removed, as if we had never pulled it.

use super::batches::{ENTRIES_AT_ONCE, TIMEOUT};
use super::check::{Check, Verdict};
use super::{CleanError, Log};
use crate::holds;
use crate::payloads::{at_once, canonical};
use crate::retry::Retry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use waybill_connector::store::Disposal;
use waybill_connector::{DeliverError, Holding, Lack, Removal};
use waybill_ledger::evidence::Level;
use waybill_ledger::findings::{self, Finding, Subject};
use waybill_ledger::organisation::sinks::Mark;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::ReadPermit;
use waybill_tasks::spawn_blocking;
use waybill_types::{NodeId, Offset, Rules, Salt, codec_struct};

/// The longest pause before postponed batches are tried again.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// This node's progress in replacing its copies of a partition's rewritten batches.
#[derive(Default)]
pub(crate) struct Replacements {
    /// The stored cursor, or `None` until it has been read from disk.
    cursor: Option<Cursor>,
    retry: Retry,
}

/// The durable progress of replacing. If it is lost, the work is repeated.
#[derive(Clone, Default, PartialEq)]
struct Cursor {
    /// Batches named by rewrites before this leaf are either replaced here or `waiting`.
    next_leaf: u64,
    /// The postponed batches by their first offsets, each with the number of its rewrites that were dealt with earlier.
    waiting: BTreeMap<Offset, u32>,
    /// See [`Check::new`]. It lasts until no rewrite is left to check.
    unseen_until: Offset,
    /// The batches whose earlier copies stay, because their last rewrite has failed the check.
    refused: BTreeSet<Offset>,
}
codec_struct!(Cursor { next_leaf, waiting, unseen_until, refused });

/// One walk over rewritten batches, in the order of their offsets.
struct Replacing<'a> {
    log: Log<'a>,
    cursor: &'a Cursor,
    keeps_erased: bool,
    /// How far the receipt archives have come. The walk lowers its `next_offset` to the first batch that must wait for
    /// them.
    archived: Option<Mark>,
    check: Check,
    /// Connectors that did not answer in time: they are not asked again.
    away: HashSet<NodeId>,
    /// The salts of the new payloads that the check has got so far, by their batches' first offsets.
    salts: BTreeMap<Offset, Salt>,
    /// The batches of this walk, in the form of [`Cursor::waiting`].
    waiting: BTreeMap<Offset, u32>,
    postponed: Vec<Offset>,
    refused: Vec<Offset>,
}

/// A rewritten batch, and what this node has of it.
type Held = (Arc<BatchEntry>, Holding);

impl Log<'_> {
    /// Replaces our copies of the batches that were rewritten since the last call, or were postponed. Returns true if
    /// none is left.
    ///
    /// With `keeps_erased`, copies that have erased records stay in the stores. Other copies of partners' batches stay
    /// until the receipt archives have written them. `archived` says how far the archives have come.
    pub(crate) async fn replace_copies(
        self,
        state: &mut Replacements,
        turns: &Semaphore,
        keeps_erased: bool,
        archived: Option<Mark>,
    ) -> Result<bool, CleanError> {
        let reader = &self.replica.reader;
        let notes = &self.connector.progress().replaced;
        let mut cursor = match &state.cursor {
            Some(cursor) if cursor.next_leaf >= reader.rewritten_below() && !state.retry.is_due() => {
                return Ok(cursor.waiting.is_empty());
            }
            Some(cursor) => cursor.clone(),
            None if !reader.is_rewritten() => return Ok(true),
            None => notes.read(self.replica.ledger)?.unwrap_or_default(),
        };
        let _turn = turns.acquire().await;
        let began = Instant::now();
        let (named, next_leaf) = reader.rewritten_since(cursor.next_leaf)?;
        // Let running pulls finish first, since one may be about to store an earlier payload.
        self.connector.settle().await?;
        let offsets: BTreeSet<_> = named.keys().chain(cursor.waiting.keys()).copied().collect();
        let mut waiting = BTreeMap::new();
        let offsets = Vec::from_iter(offsets);
        for offsets in offsets.chunks(ENTRIES_AT_ONCE) {
            for (entry, holding) in self.held(offsets).await? {
                let new = named.get(&entry.base_offset).copied().unwrap_or(0);
                let dealt_with = cursor.waiting.get(&entry.base_offset).copied();
                let dealt_with = dealt_with.unwrap_or((entry.former().len() as u32).saturating_sub(new));
                // Note where records were removed unseen. That includes our own batches, since the check reads only
                // their current payloads.
                if entry.sender == *self.node.org() || holding.former.is_none_or(|oldest| oldest > dealt_with as usize)
                {
                    cursor.unseen_until = cursor.unseen_until.max(entry.last_offset());
                }
                waiting.extend(holding.former.map(|_| (entry.base_offset, dealt_with)));
            }
        }
        cursor.next_leaf = next_leaf;
        let check = self.check(&cursor);
        let offsets = Vec::from_iter(waiting.keys().copied());
        let mut replacing = Replacing {
            log: self,
            cursor: &cursor,
            keeps_erased,
            archived,
            check,
            away: HashSet::new(),
            salts: BTreeMap::new(),
            waiting,
            postponed: Vec::new(),
            refused: Vec::new(),
        };
        for offsets in offsets.chunks(ENTRIES_AT_ONCE) {
            let mut held = self.held(offsets).await?;
            while !held.is_empty() {
                let count = at_once(&held.iter().map(|(entry, _)| entry.clone()).collect::<Vec<_>>());
                replacing.take(held.drain(..count).collect()).await?;
                if replacing.check.is_full() {
                    replacing.decide().await?;
                }
            }
        }
        replacing.decide().await?;
        let Replacing { waiting, postponed, refused, .. } = replacing;
        let first_batch = reader.entry_at(reader.log_start_offset())?.map_or(Offset::MAX, |first| first.base_offset);
        cursor.refused.retain(|offset| *offset >= first_batch && !waiting.contains_key(offset));
        cursor.refused.extend(refused);
        cursor.waiting = postponed.into_iter().filter_map(|offset| Some((offset, *waiting.get(&offset)?))).collect();
        let is_done = cursor.waiting.is_empty();
        // A rewrite that arrived during this walk may be only partly checked, and the rest still needs `unseen_until`.
        if is_done && reader.rewritten_below() <= cursor.next_leaf {
            cursor.unseen_until = 0;
        }
        notes.write(self.replica.ledger, &cursor)?;
        state.retry.note(is_done, began, RETRY_MAX);
        state.cursor = Some(cursor);
        Ok(is_done)
    }

    /// Filters rewritten batches down to those whose earlier payloads this node has already replaced.
    ///
    /// A store that still has such a payload was rolled back to an earlier state. Returns `None` while a rewrite has
    /// not been looked at yet.
    pub(crate) fn replaced(
        self,
        mut batches: Vec<Arc<BatchEntry>>,
    ) -> Result<Option<Vec<Arc<BatchEntry>>>, CleanError> {
        let cursor: Cursor = self.connector.progress().replaced.read(self.replica.ledger)?.unwrap_or_default();
        batches.retain(|it| !cursor.waiting.contains_key(&it.base_offset) && !cursor.refused.contains(&it.base_offset));
        Ok((cursor.next_leaf >= self.replica.reader.rewritten_below()).then_some(batches))
    }

    /// The live batches that begin at these offsets and are rewritten.
    async fn held(self, offsets: &[Offset]) -> Result<Vec<Held>, CleanError> {
        let mut entries = Vec::new();
        for offset in offsets {
            let reader = &self.replica.reader;
            let entry = reader.entry_at(*offset)?.filter(|entry| entry.base_offset == *offset);
            entries.extend(entry.filter(|entry| !entry.former().is_empty() && reader.is_live(entry)));
        }
        let holdings = self.connector.holdings(&entries).await?;
        Ok(entries.into_iter().zip(holdings).collect())
    }

    fn check(self, cursor: &Cursor) -> Check {
        let now_ms = self.node.clock().now_ms();
        let expired_ms = self.compaction().map(|settings| now_ms.saturating_sub(settings.delete_retention_ms));
        Check::new(self.replica.reader.erasures(), expired_ms, cursor.unseen_until)
    }
}

impl Replacing<'_> {
    async fn take(&mut self, held: Vec<Held>) -> Result<(), CleanError> {
        let log = self.log;
        let mut own = Vec::new();
        let mut missing = Vec::new();
        let mut unreadable = Vec::new();
        let mut partners = Vec::new();
        let pulls_ahead = holds::pulls_ahead(log.node, log.replica);
        let is_lazy = holds::pulls_lazily(log.node, log.replica.ledger);
        let erasures = log.erasures()?;
        for (entry, holding) in held {
            // A batch with an erasure never waits for the archive.
            let has_erasure = erasures.newest_in(&entry) > 0;
            if self.waits_for_archive(&entry)? && !has_erasure {
                self.postponed.push(entry.base_offset);
                continue;
            }
            let is_full = entry.sender != *log.node.org() && log.connector.tally().room(&entry.sender) == 0;
            match log.permit(&entry).filter(|_| pulls_ahead && !is_full || entry.sender == *log.node.org()) {
                Some(permit) if entry.sender == *log.node.org() => {
                    missing.extend((!holding.is_whole()).then_some(permit));
                    own.push(entry);
                }
                Some(_) if self.away.contains(&entry.send.connector) => self.postponed.push(entry.base_offset),
                Some(permit) => partners.push((permit, holding.former.unwrap_or(0))),
                // We get no replacement, or do not pull one, but erased records must still be removed.
                None if is_lazy || pulls_ahead && is_full || has_erasure => unreadable.push(entry),
                None => self.postponed.push(entry.base_offset),
            }
        }
        self.remove_former(unreadable).await?;
        let outdated =
            missing.iter().zip(log.connector.obtain(&missing).await).filter(|(_, got)| *got == Err(Lack::Outdated));
        log.outdated.add(log.replica.ledger, outdated.map(|(permit, _)| permit.entry().base_offset));
        self.accept(own).await?;
        self.compare(partners).await
    }

    /// Whether a receipt archive may still need our copy of a partner's batch. All later batches then wait too, so that
    /// no tombstone is removed before its value.
    fn waits_for_archive(&mut self, entry: &BatchEntry) -> Result<bool, CleanError> {
        let node = self.log.node;
        let Some(archived) = self.archived.as_mut().filter(|_| entry.sender != *node.org()) else { return Ok(false) };
        let signed = node.global().stated(entry.ledger, Level::Received, node.org(), entry.last_offset())?;
        // The archive takes a batch when it reads our signature, which may still be owed.
        if signed.is_none_or(|signed| signed.leaf_index >= archived.tree_size) {
            archived.next_offset = archived.next_offset.min(entry.base_offset);
        }
        Ok(entry.base_offset >= archived.next_offset)
    }

    /// Pulls the new payloads of partners' batches, and passes them to the check with our copies. Each permit comes
    /// with the position of our copy among the batch's replaced payloads.
    async fn compare(&mut self, batches: Vec<(ReadPermit, usize)>) -> Result<(), CleanError> {
        let Log { connector, replica, .. } = self.log;
        let (permits, places): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
        let mut pairs = Vec::new();
        let replacements = connector.replacements(&permits, Instant::now() + TIMEOUT).await;
        for ((permit, place), replacement) in permits.iter().zip(places).zip(replacements) {
            let entry = permit.entry();
            match replacement {
                Ok(Some(pair)) if pair.current.commitment() == entry.send.commitment => {
                    self.salts.insert(entry.base_offset, pair.current.salt());
                    pairs.push((entry.clone(), place, pair))
                }
                // Our copy is damaged, or has just gone. The next attempt finds that there is none.
                Ok(None) => {
                    self.remove_former(vec![entry.clone()]).await?;
                    self.postponed.push(entry.base_offset);
                }
                // Our copy lacks its key, so no consumer here has seen it, and it only hides the new payload. We remove
                // it without asking: only the sender could confirm that the key is gone, and it may be down.
                Err(_) if self.lacks_only_earlier_key(entry).await? => {
                    self.remove_former(vec![entry.clone()]).await?;
                    self.postponed.push(entry.base_offset);
                }
                failed => {
                    if matches!(failed, Err(DeliverError::Late { .. })) {
                        self.away.insert(entry.send.connector);
                    }
                    self.postponed.push(entry.base_offset);
                }
            }
        }
        let mut check = std::mem::take(&mut self.check);
        // Read the erasures after the entries, so that they include every erasure that the rewrites carry out.
        check.erasures = replica.reader.erasures();
        check.log_start = replica.reader.log_start_offset();
        let comparing = spawn_blocking("cleaner", move || {
            for (entry, place, pair) in pairs {
                check.compare(entry, place, canonical(&pair.former).ok().zip(canonical(&pair.current).ok()));
            }
            check
        });
        self.check = comparing.await?;
        Ok(())
    }

    /// Whether a batch's new payload can be read here, and none of its earlier ones can.
    async fn lacks_only_earlier_key(&self, entry: &Arc<BatchEntry>) -> Result<bool, CleanError> {
        let holdings = self.log.connector.holdings(std::slice::from_ref(entry)).await?;
        Ok(holdings.iter().all(|holding| holding.is_whole() && !holding.can_read_former))
    }

    /// Ends the check of the batches that were compared so far.
    async fn decide(&mut self) -> Result<(), CleanError> {
        let log = self.log;
        let mut check = std::mem::replace(&mut self.check, log.check(self.cursor));
        if let Some(from) = check.needs_log_from() {
            check = log.all_batches(from..log.replica.reader.high_watermark()).fold(check, Check::read).await?;
        }
        // Another of our nodes may have supplied an earlier payload of a batch that was dealt with here. Its
        // records are no evidence against the sender, and the next walk replaces it.
        for entry in std::mem::take(&mut check.read_earlier) {
            let offset = entry.base_offset;
            if !self.waiting.contains_key(&offset) && !self.cursor.refused.contains(&offset) {
                self.waiting.insert(offset, entry.former().len() as u32);
                self.postponed.push(offset);
            }
        }
        let mut accepted = Vec::new();
        // Records that were erased or rewritten during the walk may have been missed, so the verdicts need the newest
        // erasures.
        check.erasures = log.replica.reader.erasures();
        let others_wait = !self.postponed.is_empty() || log.replica.reader.rewritten_below() > self.cursor.next_leaf;
        for (entry, verdict) in check.verdicts(others_wait) {
            match verdict {
                Verdict::Accept => accepted.push(entry),
                Verdict::Postpone => self.postponed.push(entry.base_offset),
                Verdict::Refuse if !log.replica.reader.is_live(&entry) => {}
                Verdict::Refuse => {
                    self.refused.push(entry.base_offset);
                    metrics::counter!("waybill_cleaner_refused_batches_total", "sender" => entry.sender.to_string())
                        .increment(1);
                    tracing::error!(ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender,
                        "a rewritten batch differs in more than replaced or erased records; our earlier copy stays, and is served here");
                    let finding = Finding::failed(findings::Check::BadRewrite, Subject::Partner(entry.sender.clone()));
                    log.node.findings().raise(finding.on(entry.ledger).with("offset", entry.base_offset));
                }
            }
        }
        self.accept(accepted).await?;
        self.salts.clear();
        Ok(())
    }

    /// Signs for the stored batches whose rewrites were checked, because our earlier signatures are for payloads that
    /// can no longer be shown.
    ///
    /// This comes before the earlier copies are removed, so that it is repeated after a crash. It does not wait for the
    /// ledger, and so does not hold up an erasure.
    async fn sign_again(&mut self, stored: &[Arc<BatchEntry>]) -> Result<(), CleanError> {
        let with_salt = |entry: &Arc<BatchEntry>| Some((entry.clone(), self.salts.remove(&entry.base_offset)?));
        let checked: Vec<_> = stored.iter().filter_map(with_salt).collect();
        if self.log.replica.reader.rules().is_some_and(Rules::receivers_sign_for_content) {
            self.log.connector.sign_for_rewrites(checked).await?;
        }
        Ok(())
    }

    /// Removes our earlier copies of these batches, each once its new payload is durable here.
    async fn accept(&mut self, entries: Vec<Arc<BatchEntry>>) -> Result<(), CleanError> {
        let mut stored = Vec::new();
        let mut is_stored = true;
        let holdings = self.log.connector.holdings(&entries).await?;
        for (entry, holding) in entries.into_iter().zip(holdings) {
            // Stop at the first partner's batch that is not stored, so that a tombstone is not removed before the value
            // that it deletes. Our own batches need no such order: their earlier copies are served only if there is
            // nothing else.
            is_stored = (is_stored || entry.sender == *self.log.node.org()) && holding.is_whole();
            if is_stored {
                stored.push(entry);
            } else {
                self.postponed.push(entry.base_offset);
            }
        }
        self.sign_again(&stored).await?;
        self.remove_former(stored).await
    }

    /// Removes the replaced payloads of these batches, but not those that the organisation has to keep.
    async fn remove_former(&self, batches: Vec<Arc<BatchEntry>>) -> Result<(), CleanError> {
        let erasures = self.log.erasures()?;
        let batches = batches.iter().filter(|entry| !self.keeps_erased || erasures.newest_in(entry) == 0);
        let former: Vec<_> = batches.flat_map(|entry| Removal::former_of(entry)).collect();
        if !former.is_empty() {
            self.log.connector.dispose(&former, &[], Disposal::Remove).await?;
            self.log.connector.tally().note_removal(self.log.replica.ledger);
        }
        Ok(())
    }
}
