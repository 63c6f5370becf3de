//! This module lists the newest files of a topic from the catalogue alone.
//!
//! Unlike a [`FileTopic`](super::FileTopic), a shelf does not count as a use of its topic. So it wakes no dormant topic,
//! pulls no manifest beyond a partner's budget, and signs for nothing.

use super::catalogue::{Catalogue, Version};
use super::log::{FileTopicState, concerns};
use super::{Delivery, FileError, Files, delivery};
use crate::access::Session;
use crate::spelling;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::Withheld;
use waybill_types::{Offset, OrgId};

/// How long a listing waits for the catalogue to have the files that this node has already executed.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(300);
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
        let Selection { senders, text, before } = selection;
        let text = spelling::folded(text);
        let is_from = |sender: &OrgId| {
            self.only_sender.as_ref().is_none_or(|only| only == sender) && senders.is_none_or(|accepts| accepts(sender))
        };
        let mut newest = Newest::default();
        let mut kept = BTreeMap::new();
        let mut rest = Some(Offset::MAX);
        while let Some(end) = rest.take() {
            {
                let catalogue = self.log.catalogue.read();
                for version in catalogue.versions_before(end).take(SCANNED_AT_ONCE) {
                    rest = Some(version.file);
                    match &version.named {
                        _ if !is_from(&version.sender) => continue,
                        _ if text.is_empty() => {}
                        Some(named) if spelling::folded(&named.name).contains(&text) => {}
                        Some(_) => continue,
                        None => {
                            newest.unnamed += 1;
                            continue;
                        }
                    }
                    newest.total += 1;
                    let position = (version.time_ms, version.manifest);
                    let fits =
                        kept.len() < limit || kept.first_key_value().is_some_and(|(oldest, _)| position > *oldest);
                    if fits && before.is_none_or(|before| position < before) {
                        kept.insert(position, shelved(&catalogue, version));
                        if kept.len() > limit {
                            kept.pop_first();
                        }
                    }
                }
            }
            tokio::task::yield_now().await;
        }
        newest.files = kept.into_values().rev().collect();
        newest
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
    }
}
