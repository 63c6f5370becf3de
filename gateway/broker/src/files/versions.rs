//! This module lists every version of a file that a topic has had. The catalogue forgets dropped names, so the versions
//! are read from their manifests.

use super::log::AT_ONCE;
use super::{File, FileError, FileTopic};
use crate::spelling;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::{BatchEntry, Withheld};
use waybill_node::kept_files;
use waybill_types::access::PartnerOperation;
use waybill_types::files::DropReason;
use waybill_types::{Offset, OrgId};

/// A page ends after this long, even if it is empty: a rare prefix may take a search of the whole topic.
const SEARCH_FOR: Duration = Duration::from_millis(500);
/// How long a page waits for a sender's manifests.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Which versions to list.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// Only versions whose names begin with this prefix, in any [`spelling`], are listed.
    pub prefix: &'a str,
    /// The first offset to look at.
    pub from: Offset,
    /// Whether to go on towards lower offsets.
    pub newest_first: bool,
    /// The maximum number of versions on the page.
    pub limit: usize,
}

/// One page of versions.
#[derive(Default)]
pub struct Versions {
    /// In the order of the search.
    pub files: Vec<File>,
    /// How many manifests cannot be read now, because they are quarantined or their senders are away.
    pub unknown: usize,
    /// The `from` of the next page, if there is one.
    pub next: Option<Offset>,
}

impl FileTopic {
    /// One page of versions, with the dropped ones. The user needs `Read`. An organisation that may only write sees its
    /// own.
    pub async fn versions(&self, search: Search<'_>) -> Result<Versions, FileError> {
        let Search { prefix, from, newest_first, limit } = search;
        let sender = self.listed_sender()?;
        let end = self.end_offset().await?;
        let reader = self.log.reader()?;
        let start = kept_files::first_readable(&self.log.ledgers().consensus, &reader)?;
        let mut left = if newest_first { start..end.min(from.saturating_add(1)) } else { start.max(from)..end };

        let deadline = Instant::now() + SEARCH_FOR;
        let mut page = Versions::default();
        while !left.is_empty() && page.files.len() < limit && Instant::now() < deadline {
            // Jump over gaps. The gap after a takeover is a single entry that spans billions of offsets.
            if !newest_first {
                left.start = reader.after_gaps(left.start)?.min(left.end);
            } else if let Some(last) = reader.entry_at(left.end - 1)? {
                left.end = (last.base_offset + 1).clamp(left.start, left.end);
            }
            // No more offsets than the page has room for, unless that would make the steps tiny.
            let step = (limit - page.files.len()).clamp(64, AT_ONCE) as Offset;
            let window = match newest_first {
                true => left.start.max(left.end - step)..left.end,
                false => left.start..left.end.min(left.start + step),
            };
            let mut found = Box::pin(self.versions_in(window.clone(), prefix, sender)).await?;
            if newest_first {
                found.reverse();
                left.end = window.start;
            } else {
                left.start = window.end;
            }
            for file in found {
                match file {
                    Some(file) if page.files.len() == limit => {
                        return Ok(Versions { next: Some(file.entry.base_offset), ..page });
                    }
                    Some(file) => page.files.push(file),
                    None => page.unknown += 1,
                }
            }
            tokio::task::yield_now().await;
        }
        page.next = (!left.is_empty()).then(|| if newest_first { left.end - 1 } else { left.start });
        Ok(page)
    }

    /// Like [`version`](Self::version), for a user who has typed both a name and an offset.
    pub async fn version_of(&self, name: &str, offset: Offset) -> Result<File, FileError> {
        self.settle().await?;
        match self.version(offset).await {
            Ok(file) if spelling::is_same(&file.manifest.name, name) => Ok(file),
            Ok(_) | Err(FileError::NoFile) => Err(FileError::Invalid(format!(
                "this name has no version {offset}, or it has expired or was erased: see `waybill file ls --versions`"
            ))),
            Err(error) => Err(error),
        }
    }

    /// The offset after all files that the organisation's nodes have acknowledged.
    pub async fn end_offset(&self) -> Result<Offset, FileError> {
        self.settle().await?;
        Ok(self.log.seen.borrow().1)
    }

    /// Authorises a listing of names. Returns the only sender whose files may be listed, or `None` if all may be.
    pub(super) fn listed_sender(&self) -> Result<Option<&OrgId>, FileError> {
        self.check_own_acls(AclOperation::Read)?;
        let org = self.log.org();
        let topic = self.log.partition()?.topic;
        let allows = |operation| topic.allows(org, operation, self.log.ledgers().access_ms());
        if allows(PartnerOperation::Write) && !allows(PartnerOperation::Read) {
            return Ok(Some(org));
        }
        self.allow(PartnerOperation::Read).map(|_| None)
    }

    /// Checks our own ACLs alone, for an operation that concerns only this organisation and in which the topic's owner
    /// has no say.
    pub(super) fn check_own_acls(&self, operation: AclOperation) -> Result<(), FileError> {
        let Some(session) = &self.session else { return Ok(()) };
        let named = self.files.find(Some(session), &self.name, AclOperation::Describe)?;
        Ok(session.check_own_acls(&named, operation)?)
    }

    /// Oldest first, with `None` for each manifest that cannot be read now.
    async fn versions_in(
        &self,
        window: Range<Offset>,
        prefix: &str,
        sender: Option<&OrgId>,
    ) -> Result<Vec<Option<File>>, FileError> {
        let mut entries = Vec::new();
        for page in self.log.reader()?.pages(window.clone()) {
            entries.extend(page?);
        }
        entries.retain(|entry| {
            window.contains(&entry.base_offset)
                && sender.is_none_or(|sender| *sender == entry.sender)
                && self.may_match(entry, prefix)
        });
        let manifests = self.log.manifests(&entries, READ_TIMEOUT).await?;
        let mut files = Vec::new();
        for (entry, manifest) in entries.into_iter().zip(manifests) {
            match manifest {
                Ok(manifest) if spelling::begins_with(&manifest.name, prefix) => {
                    files.push(Some(File::new(self.clone(), entry, manifest)))
                }
                Ok(_) | Err(FileError::NoFile | FileError::Mismatch) => {}
                Err(_) => files.push(None),
            }
        }
        Ok(files)
    }

    /// Whether a batch is a manifest that is worth reading.
    fn may_match(&self, entry: &BatchEntry, prefix: &str) -> bool {
        // A partner never serves what was rejected.
        let is_served = entry.sender == *self.log.org() || entry.withheld != Some(Withheld::Rejected);
        if !entry.is_manifest() || !is_served || entry.dropped == Some(DropReason::Erased) {
            return false;
        }
        let catalogue = self.log.catalogue.read();
        let known = entry.file().and_then(|file| catalogue.get(file)?.named.as_ref());
        known.is_none_or(|known| spelling::begins_with(&known.name, prefix))
    }
}

impl File {
    /// One word for this version: `current`, `replaced`, `quarantined`, `rejected`, or why it was dropped.
    pub fn state(&self) -> String {
        match (self.entry.dropped, self.entry.withheld) {
            (_, Some(Withheld::Rejected)) | (Some(DropReason::Abandoned), _) => "rejected".into(),
            (Some(reason), _) => reason.to_string(),
            (None, Some(_)) => "quarantined".into(),
            (None, None) => {
                let catalogue = self.topic.log.catalogue.read();
                let history = catalogue.history(&self.manifest.name);
                match history.current {
                    _ if history.refused.iter().any(|version| version.file == self.id()) => "refused".into(),
                    Some(current) if current.manifest > self.entry.base_offset => "replaced".into(),
                    _ => "current".into(),
                }
            }
        }
    }

    /// Fails with an explanation if the ledger says that the bytes cannot be read.
    pub fn check_has_bytes(&self) -> Result<(), FileError> {
        let advice = match (self.entry.dropped, self.entry.withheld) {
            (None, None) => return Ok(()),
            (None, Some(Withheld::Quarantined)) => " by the topic's contract: see `waybill contract holds`",
            (Some(DropReason::Replaced), _) => {
                ", and its bytes are gone, though not its receipt. To keep replaced versions longer, the topic's owner \
                 can raise file.delete.delay.ms"
            }
            (Some(DropReason::Deleted), _) => {
                ", and its bytes are gone, though not its receipt. Deleting a name removes all its versions at once: \
                 file.delete.delay.ms keeps only those that are replaced"
            }
            (Some(DropReason::Expired), _) => {
                ", and its bytes are gone: see the topic's retention.ms and retention.bytes"
            }
            _ => ", and its bytes are gone",
        };
        Err(FileError::Invalid(format!("version {} is {}{advice}", self.entry.base_offset, self.state())))
    }
}
