//! This module keeps a topic's catalogue up to date.
//!
//! The ledger says which files exist, but only their manifests say what they are called. So manifests are pulled ahead
//! even on lazy topics, though not beyond their sender's budget.

use super::catalogue::Version;
use super::log::{AT_ONCE, FileTopicState, concerns};
use super::{FILES_MAX, FileError, checking};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::partition::{BatchEntry, Reader, Withheld};
use waybill_storage::hint::Hint;
use waybill_types::files::DropReason;
use waybill_types::{Height, Offset};

/// How long a request may have to wait for names from a partner that has just become unreachable.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How far the ledger has been read.
#[derive(Default)]
struct Position {
    next: Offset,
    /// The last block whose drops have been applied. Drops from before the first scan need no applying, because the
    /// entries show them.
    dropped: Option<Height>,
    /// The total size so far of each upload's batches.
    uploads: BTreeMap<Offset, u64>,
    /// The number of erased ranges of our own copies at the last scan. No drop announces such an erasure, so a change
    /// in this number is how it is noticed.
    erased_own: usize,
}

/// Keeps the catalogue up to date. It returns when the topic is deleted, or the organisation is no longer a party to
/// it.
pub(super) async fn run(log: &FileTopicState) {
    let following = async {
        // When restarting after a panic, resume at the last block seen, because files that are already in the catalogue
        // may have been dropped since.
        let dropped = Some(log.seen.borrow().0).filter(|seen| *seen > 0);
        let mut position = Position { dropped, ..Position::default() };
        while concerns(log.ledgers(), log.ledger.topic) {
            let replica = log.partition().ok().map(|partition| partition.replica);
            let progress = replica.as_ref().map(|replica| replica.progress());
            if let Some(replica) = replica
                && let Err(error) = position.advance(log, &replica.reader).await
            {
                tracing::error!(ledger = %log.ledger, %error, "the list of files is not up to date");
            }
            tokio::select! {
                Some(Ok(())) = async { Some(progress?.changed().await) } => {}
                () = waybill_tasks::tick(LOOK_EVERY) => {}
            }
        }
    };
    tokio::select! {
        () = following => {}
        () = log.unread.run(2 * AT_ONCE, |page| read_page(log, page)) => {}
    }
}

impl Position {
    async fn advance(&mut self, log: &FileTopicState, reader: &Reader) -> Result<(), FileError> {
        let height = reader.executed_height();
        let end = reader.log_end_offset();
        let log_start = reader.log_start_offset();
        let mut dropped_through = *self.dropped.get_or_insert(height);
        let mut pages = reader.retained_pages(self.next..end).page_size(AT_ONCE);
        while !pages.is_finished() {
            let entries = pages.next_page()?;
            self.next = pages.searched_until();
            for entry in &entries {
                match entry.dropped {
                    None => self.add(log, entry),
                    Some(reason) if entry.is_manifest() => {
                        let sender = entry.sender.clone();
                        log.catalogue.write().note_dropped(entry.base_offset, entry.time_ms, sender, reason);
                    }
                    Some(_) => {}
                }
            }
            if !pages.is_finished() {
                tokio::task::yield_now().await;
            }
        }
        while let drops @ [.., last] = &reader.drops_after(dropped_through)?[..] {
            for dropped in drops {
                // The state machine has checked who drops an upload.
                self.uploads.remove(&dropped.file);
                let mut catalogue = log.catalogue.write();
                if catalogue.get(dropped.file).is_some_and(|version| dropped.counts_for(&version.sender))
                    && let Some(version) = catalogue.remove(dropped.file)
                {
                    catalogue.note_dropped(version.manifest, version.time_ms, version.sender, dropped.reason);
                }
                drop(catalogue);
                if dropped.reason == DropReason::Refused
                    && dropped.by.is_none()
                    && reader.entry_at(dropped.file)?.is_some_and(|first| first.sender == *log.org())
                {
                    let finding = Finding::failed(Check::FileRefused, Subject::Topic).on(log.ledger);
                    log.ledgers().consensus.findings().raise(finding.with("offset", dropped.file));
                }
            }
            dropped_through = *self.dropped.insert(last.height);
        }
        let mut catalogue = log.catalogue.write();
        let cut: Vec<_> =
            catalogue.versions().map(|it| (it.file, it.manifest)).take_while(|it| it.0 < log_start).collect();
        for (file, manifest) in cut {
            catalogue.remove(file);
            log.truncated.lock().extend((manifest >= log_start).then_some(file));
        }
        catalogue.dropped.extract_if(..log_start, |_, _| true).for_each(drop);
        let erasures = reader.erasures();
        let erased_own = erasures.by(None).iter().filter(|erasure| erasure.is_own()).count();
        if std::mem::replace(&mut self.erased_own, erased_own) != erased_own {
            let erased = catalogue.versions().filter(|it| erasures.touch(it.manifest, it.manifest));
            for file in Vec::from_iter(erased.map(|it| it.file)) {
                catalogue.remove(file);
            }
        }
        log.seen.send_if_modified(|seen| std::mem::replace(seen, (height, self.next)) != *seen);
        Ok(())
    }

    fn add(&mut self, log: &FileTopicState, entry: &BatchEntry) {
        let Some(file) = entry.file() else { return };
        *self.uploads.entry(file).or_default() += u64::from(entry.send.size_bytes);
        if !entry.is_manifest() {
            return;
        }
        let stored_bytes = self.uploads.remove(&file).unwrap_or(0);
        let mut catalogue = log.catalogue.write();
        // Only a partner whose gateway ignores the limit gets this far.
        if catalogue.versions().len() >= 2 * FILES_MAX && entry.sender != *log.org() {
            return checking::refuse(log, entry, "the topic has too many files");
        }
        let manifest = entry.base_offset;
        let sender = entry.sender.clone();
        let time_ms = entry.time_ms;
        catalogue.add(Version { file, manifest, sender, time_ms, stored_bytes, named: None });
        log.unread.add(&entry.sender, manifest);
    }
}

/// Waits until the sender of these manifests has room in its budget, or somebody at this node asks for the topic's
/// files.
async fn await_room_or_reader(log: &FileTopicState, offsets: &[Offset]) -> Result<(), FileError> {
    let mut is_wanted = log.is_wanted.subscribe();
    let first = log.entries(&offsets[..offsets.len().min(1)])?.pop().filter(|first| first.sender != *log.org());
    let Some((first, tally)) = first.zip(log.exchange.tally()) else { return Ok(()) };
    while !*is_wanted.borrow_and_update() && tally.room(&first.sender) == 0 {
        tokio::select! {
            _ = is_wanted.changed() => {}
            () = waybill_tasks::tick(LOOK_EVERY) => {}
        }
    }
    Ok(())
}

/// Reads the names in a page of manifests, and returns the manifests that cannot be read now. The page is split into
/// parts, so that the store can read some on other threads while this thread processes the rest.
async fn read_page(log: &FileTopicState, page: Vec<Offset>) -> Vec<Offset> {
    let read = |part| async move {
        read_names(log, part).await.or_log("the names of files are read later").unwrap_or_else(|| part.to_vec())
    };
    join_all(page.chunks(AT_ONCE / 2).map(read)).await.concat()
}

/// Reads the names in one part of a page, and returns the manifests that cannot be read now.
async fn read_names(log: &FileTopicState, offsets: &[Offset]) -> Result<Vec<Offset>, FileError> {
    await_room_or_reader(log, offsets).await?;
    let mut entries = log.entries(offsets)?;
    entries.retain(|entry| entry.dropped.is_none() && entry.withheld != Some(Withheld::Rejected));
    let mut failed: Vec<_> = entries.extract_if(.., |it| it.withheld.is_some()).map(|it| it.base_offset).collect();
    for (entry, manifest) in entries.iter().zip(log.manifests(&entries, READ_TIMEOUT).await?) {
        match (entry.file(), manifest) {
            (Some(file), Ok(manifest)) => {
                log.catalogue.write().name(file, &manifest);
                if entry.sender != *log.org() {
                    log.checks.unchecked.add(&entry.sender, entry.base_offset);
                }
            }
            (_, Err(FileError::Mismatch)) => checking::refuse(log, entry, "its manifest is malformed"),
            (_, Err(FileError::NoFile)) => {}
            _ => failed.push(entry.base_offset),
        }
    }
    Ok(failed)
}
