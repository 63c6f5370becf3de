//! This module lists the newest files of a topic from the catalogue. The names of dropped files come from our own
//! copies of their manifests.
//!
//! Unlike a [`FileTopic`](super::FileTopic), a shelf does not count as a use of its topic. So it wakes no dormant
//! topic, pulls no manifest beyond a partner's budget, and signs for nothing.

use super::catalogue::{Catalogue, Version};
use super::log::{AT_ONCE, FileTopicState, concerns};
use super::{Delivery, FileError, Files, delivery};
use crate::access::Session;
use crate::exchange::disclose::own_copies;
use crate::spelling;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use waybill_ledger::manifest::Manifest;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::Withheld;
use waybill_storage::hint::Hint;
use waybill_types::files::DropReason;
use waybill_types::{Offset, OrgId};

/// How long a listing waits for the catalogue to have the files that this node has already executed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a listing waits for the manifests of dropped files, which another of our nodes may have.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How many versions are looked at under one lock, before other tasks get their turn.
const SCANNED_AT_ONCE: usize = 2048;

/// The files of one topic that a user may know of.
pub struct Shelf {
    log: Arc<FileTopicState>,
    /// Set if the user may only write, and so sees only this sender's files: our own.
    only_sender: Option<OrgId>,
}

/// Which files to list.
#[derive(Clone, Copy, Default)]
pub struct Selection<'a> {
    /// Only the files of the senders that this accepts.
    pub senders: Option<&'a (dyn Fn(&OrgId) -> bool + Sync)>,
    /// Only the files whose names contain this, in any case and spelling.
    pub text: &'a str,
    /// Only the files whose [position](Shelved::position) is lower.
    pub before: Option<(u64, Offset)>,
    /// Whether to include the versions that are dropped, while our nodes have their manifests. Erased ones are not.
    pub with_dropped: bool,
}

/// The result of a listing.
#[derive(Debug, Default)]
pub struct Newest {
    /// The files, newest first.
    pub files: Vec<Shelved>,
    /// How many files match, on all pages.
    pub total: usize,
    /// How many files could not be compared with the text, because their names have not arrived.
    pub unnamed: usize,
}

/// One version of a file.
#[derive(Clone, Debug)]
pub struct Shelved {
    /// The file's name, or `None` while this node has not read its manifest.
    pub name: Option<Arc<str>>,
    /// The file's size in bytes, which is known together with its name.
    pub size: Option<u64>,
    /// The offset of its manifest.
    pub offset: Offset,
    /// The organisation that sent it.
    pub sender: OrgId,
    /// When it was completed, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether its name stands for another version.
    pub is_replaced: bool,
    /// Why its bytes are gone, if they are.
    pub dropped: Option<DropReason>,
}

impl Shelved {
    /// Returns what a listing sorts by.
    pub fn position(&self) -> (u64, Offset) {
        (self.time_ms, self.offset)
    }
}

impl Files {
    /// Returns a topic's shelf. The user needs `Read`, or `Write` to see the organisation's own files.
    pub async fn shelf(self: &Arc<Self>, session: &Session, name: &str) -> Result<Shelf, FileError> {
        let ledgers = &self.exchange.ledgers;
        let named = self.find(Some(session), name, AclOperation::Describe)?;
        let may_read = session.may_read(&named);
        self.find(Some(session), name, if may_read { AclOperation::Read } else { AclOperation::Write })?;
        if !named.topic.has_files() {
            return Err(FileError::NotOfFiles(name.to_owned()));
        }
        if !ledgers.trades || !concerns(ledgers, named.topic.id) {
            return Err(FileError::Unavailable(
                "this node does not follow the topic: see `waybill partner list`".into(),
            ));
        }
        let log = self.log(named.topic.id);
        let height = log.reader()?.executed_height();
        let catching_up = async {
            let end = log.seen.subscribe().wait_for(|(seen, _)| *seen >= height).await.map_or(0, |seen| seen.1);
            log.unread.tried(end, log.org()).await;
        };
        // After the timeout, the newest files are listed without their names.
        let _ = timeout(CATCH_UP_TIMEOUT, catching_up).await;
        if log.seen.borrow().0 == 0 && log.reader()?.log_end_offset() > 0 {
            return Err(FileError::Unavailable("this node is still reading the topic's manifests".into()));
        }
        Ok(Shelf { log, only_sender: (!may_read).then(|| ledgers.org.clone()) })
    }
}

impl Shelf {
    /// Returns up to `limit` of the selected files. The time grows with the number of files in the topic.
    pub async fn newest(&self, selection: Selection<'_>, limit: usize) -> Newest {
        let Selection { senders, text, before, with_dropped } = selection;
        let text = spelling::folded(text);
        let is_from = |sender: &OrgId| {
            self.only_sender.as_ref().is_none_or(|only| only == sender) && senders.is_none_or(|accepts| accepts(sender))
        };
        let mut found = Found { text, before, limit, kept: BTreeMap::new(), newest: Newest::default() };
        let mut rest = Some(Offset::MAX);
        while let Some(end) = rest.take() {
            {
                let catalogue = self.log.catalogue.read();
                for version in catalogue.versions_before(end).take(SCANNED_AT_ONCE) {
                    rest = Some(version.file);
                    let name = version.named.as_ref().map(|named| &*named.name);
                    if is_from(&version.sender) && found.counts(name) && found.fits((version.time_ms, version.manifest))
                    {
                        found.keep(shelved(&catalogue, version));
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        if with_dropped {
            let dropped = {
                let catalogue = self.log.catalogue.read();
                let selected = catalogue.dropped.iter().rev().filter(|(_, (_, sender))| is_from(sender));
                Vec::from_iter(selected.map(|(manifest, (time_ms, _))| (*time_ms, *manifest)))
            };
            self.add_dropped(&mut found, &dropped).await;
        }
        Newest { files: found.kept.into_values().rev().collect(), ..found.newest }
    }

    /// Adds the dropped versions at these positions, which descend. A search reads all their manifests, and a plain
    /// listing only those that fit the page.
    async fn add_dropped(&self, found: &mut Found, positions: &[(u64, Offset)]) {
        let reads_all = !found.text.is_empty();
        for some in positions.chunks(if reads_all { AT_ONCE } else { found.limit.max(1) }) {
            let wanted = some.iter().rev().filter(|position| reads_all || found.fits(**position));
            let offsets = Vec::from_iter(wanted.map(|(_, offset)| *offset));
            found.newest.total += some.len() - offsets.len();
            let Some(files) = self.read_dropped(&offsets).await.or_log("the listing says that files are left out")
            else {
                found.newest.unnamed += offsets.len();
                continue;
            };
            for file in files {
                if found.counts(file.name.as_deref()) && found.fits(file.position()) {
                    found.keep(file);
                }
            }
        }
    }

    /// Reads the dropped versions at these ascending offsets. One is left out if we have no copy of its manifest.
    async fn read_dropped(&self, offsets: &[Offset]) -> Result<Vec<Shelved>, FileError> {
        let entries = self.log.entries(offsets)?;
        let copies = Box::pin(own_copies(&self.log.exchange, &entries, Instant::now() + READ_TIMEOUT)).await?;
        let read = entries.iter().zip(copies).filter(|(entry, _)| entry.dropped != Some(DropReason::Erased));
        let files = read.filter_map(|(entry, copy)| {
            let (name, json) = copy?.batch.as_single()?;
            let Ok(manifest) = Manifest::parse(&name, &json) else { return None };
            Some(Shelved {
                name: Some(manifest.name.into()),
                size: Some(manifest.size),
                offset: entry.base_offset,
                sender: entry.sender.clone(),
                time_ms: entry.time_ms,
                is_replaced: entry.dropped == Some(DropReason::Replaced),
                dropped: entry.dropped,
            })
        });
        Ok(files.collect())
    }

    /// Returns who has a file, as [`File::deliveries`](super::File::deliveries) does. This may read the disk.
    pub fn deliveries(&self, file: &Shelved) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
        delivery::deliveries(self.log.ledgers(), &self.log.partition()?, file.offset, &file.sender)
    }

    /// Returns whether the topic's contract holds a file back. This may read the disk.
    pub fn withheld(&self, file: &Shelved) -> Result<Option<Withheld>, FileError> {
        Ok(self.log.entries(&[file.offset])?.pop().and_then(|entry| entry.withheld))
    }
}

/// What a listing has found so far.
struct Found {
    /// The selection's text, folded.
    text: String,
    before: Option<(u64, Offset)>,
    limit: usize,
    /// The newest files that match, by their positions.
    kept: BTreeMap<(u64, Offset), Shelved>,
    newest: Newest,
}

impl Found {
    /// Counts a file, and returns whether its name matches.
    fn counts(&mut self, name: Option<&str>) -> bool {
        let matches = self.text.is_empty() || name.is_some_and(|name| spelling::folded(name).contains(&self.text));
        self.newest.total += usize::from(matches);
        self.newest.unnamed += usize::from(!matches && name.is_none());
        matches
    }

    /// Whether a file at this position belongs on the page, as far as is known yet.
    fn fits(&self, position: (u64, Offset)) -> bool {
        let is_newer = self.kept.first_key_value().is_some_and(|(oldest, _)| position > *oldest);
        (self.kept.len() < self.limit || is_newer) && self.before.is_none_or(|before| position < before)
    }

    fn keep(&mut self, file: Shelved) {
        self.kept.insert(file.position(), file);
        if self.kept.len() > self.limit {
            self.kept.pop_first();
        }
    }
}

fn shelved(catalogue: &Catalogue, version: &Version) -> Shelved {
    let name = version.named.as_ref().map(|named| named.name.clone());
    let current = |name: &Arc<str>| catalogue.history(name).current.map(|current| current.file);
    Shelved {
        is_replaced: name.iter().any(|name| catalogue.repeated.contains(name) && current(name) != Some(version.file)),
        name,
        size: version.named.as_ref().map(|named| named.size),
        offset: version.manifest,
        sender: version.sender.clone(),
        time_ms: version.time_ms,
        dropped: None,
    }
}
