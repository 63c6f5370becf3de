//! This module deletes, erases and withdraws files.

use super::layout::Note;
use super::log::AT_ONCE;
use super::writer::rejected;
use super::{Condition, File, FileError, FileTopic, TIMEOUT};
use crate::audit::Change;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::partition::{BatchEntry, Withheld};
use waybill_ledger::state_machine::UploadStage;
use waybill_node::deletion::erase::{check_reason, erase_files};
use waybill_types::access::PartnerOperation;
use waybill_types::files::DropReason;
use waybill_types::{Offset, OrgId, Outcome, Rejection};

/// How long a search by name waits for the replicas, for a sender, or for a small file's manifest.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// What the erasure of a name has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Erased {
    /// The versions and uploads that are erased now.
    pub versions: usize,
    /// The number of versions and uploads whose names cannot be read now, because they are quarantined or their senders
    /// are unreachable. If there are any, the erasure should be repeated.
    pub unknown: usize,
}

impl FileTopic {
    /// Drops a name's file and its replaced versions. Needs `Write`.
    pub async fn delete(&self, name: &str, condition: &Condition) -> Result<(), FileError> {
        let condition = if *condition == Condition::None { &Condition::Present } else { condition };
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            Box::pin(self.writable()).await?;
            let guard = Box::pin(self.guard(name, condition)).await?;
            let files = {
                let catalogue = self.log.catalogue.read();
                let ours = catalogue.of_name(name).filter(|version| catalogue.may_change(self.log.org(), version));
                ours.map(|version| version.file).collect()
            };
            match self.log.drop_files(files, DropReason::Deleted, Some(guard)).await? {
                Outcome::Rejected(Rejection::NameChanged) => {}
                Outcome::Rejected(rejection) => return Err(rejected(rejection)),
                _ => return Ok(()),
            }
        }
        Err(FileError::Unavailable("too many concurrent changes to the topic's files".into()))
    }

    /// Whether the topic could be deleted without losing a file or a partner's upload. Quarantined files and files
    /// whose manifests are unread count too.
    pub async fn is_empty(&self) -> Result<bool, FileError> {
        self.log.settle().await?;
        let is_awaited = self.log.reader()?.uploads().iter().any(|(_, upload)| match upload.stage {
            UploadStage::Open => upload.sender != *self.log.org(),
            UploadStage::Quarantined(_) => true,
            UploadStage::Rejected => false,
        });
        Ok(!is_awaited && self.log.catalogue.read().versions().len() == 0)
    }

    /// Erases every version and upload that has had this name. The topic's owner erases those of all senders, and any
    /// other organisation only its own. The user needs `Write` and `Delete`.
    pub async fn erase(&self, name: &str, reason: &str) -> Result<Erased, FileError> {
        let partition = self.allow(PartnerOperation::Write)?;
        let org = self.log.org();
        if let Some(session) = &self.session {
            session.may_erase(&self.files.find(Some(session), &self.name, AclOperation::Write)?)?;
        }
        check_reason(reason).map_err(|error| FileError::Invalid(error.to_string()))?;
        let sender = Some(org).filter(|org| **org != partition.topic.owner);
        let node = &self.log.ledgers().consensus;
        if !node.catch_up_with_replicas(&partition.replica, Instant::now() + SEARCH_TIMEOUT).await {
            let reason = "nothing is erased yet, because this node cannot catch up with the topic's replicas, which \
                          may know of further versions: repeat the command once they can be reached";
            return Err(FileError::Unavailable(reason.into()));
        }
        self.log.settle().await?;
        // Search the uploads first, so that an upload that completes between the two searches is found among the
        // versions.
        let (mut files, unknown_uploads) = Box::pin(self.uploads_of(name, sender)).await?;
        let (versions, unknown) = Box::pin(self.versions_ever(&|it| it == name, sender)).await?;
        files.extend(versions.iter().filter_map(|(manifest, _)| manifest.file()));
        let erased = Erased { versions: files.len(), unknown: unknown + unknown_uploads };
        if files.is_empty() && erased.unknown == 0 {
            return self.guard(name, &Condition::None).await.and(Err(FileError::NoFile));
        }
        let change = Change::new("file", "erase", &*self.name).with("offsets", Vec::from_iter(files.iter().copied()));
        let begun = self.session.as_ref().map(|session| session.begin(change.with("reason", reason)));
        let done = Box::pin(erase_files(&partition, self.log.org(), files, reason, Instant::now() + TIMEOUT)).await;
        let done = begun.into_iter().fold(done, |done, begun| begun.end_with_result(done));
        done.map(|()| erased).map_err(|error| {
            tracing::debug!(?error, "a file was not erased");
            FileError::Unavailable(error.to_string())
        })
    }

    /// The manifests whose names fit, oldest first and with their names, and how many others cannot be read now.
    pub(super) async fn versions_ever(
        &self,
        fits: &(dyn Fn(&str) -> bool + Sync),
        sender: Option<&OrgId>,
    ) -> Result<(Vec<(Arc<BatchEntry>, String)>, usize), FileError> {
        let reader = self.log.reader()?;
        let mut found = Vec::new();
        let mut unknown = 0;
        for page in reader.pages(reader.log_start_offset()..reader.log_end_offset()).page_size(4 * AT_ONCE) {
            let mut entries = page?;
            entries.retain(|entry| {
                let catalogue = self.log.catalogue.read();
                let known = entry.file().and_then(|file| catalogue.get(file)?.named.as_ref());
                // A partner never serves what was rejected.
                let can_read =
                    entry.sender == *self.log.org() || sender.is_none() && entry.withheld != Some(Withheld::Rejected);
                entry.is_manifest() && can_read && known.is_none_or(|known| fits(&known.name))
            });
            for (entry, manifest) in entries.iter().zip(self.log.manifests(&entries, SEARCH_TIMEOUT).await?) {
                match manifest {
                    Ok(manifest) if fits(&manifest.name) => found.push((entry.clone(), manifest.name)),
                    Ok(_) | Err(FileError::NoFile | FileError::Mismatch) => {}
                    Err(_) => unknown += 1,
                }
            }
            tokio::task::yield_now().await;
        }
        Ok((found, unknown))
    }

    /// Returns the open uploads with this name, and how many others cannot be read now. A small file has no name until
    /// its manifest arrives, so an upload that is stuck before its manifest is abandoned.
    async fn uploads_of(&self, name: &str, sender: Option<&OrgId>) -> Result<(BTreeSet<Offset>, usize), FileError> {
        let reader = self.log.reader()?;
        let is_open = |file: &Offset| reader.uploads().get(*file).is_some_and(|it| it.stage == UploadStage::Open);
        let files: Vec<_> = reader.uploads().iter().map(|(file, _)| file).filter(is_open).collect();
        let mut firsts = self.log.entries(&files)?;
        firsts.retain(|first| sender.is_none_or(|sender| *sender == first.sender));
        let nameless: Vec<_> =
            firsts.extract_if(.., |first| first.chunk().is_some()).map(|it| it.base_offset).collect();
        let mut seen = self.log.seen.subscribe();
        if timeout(SEARCH_TIMEOUT, seen.wait_for(|_| !nameless.iter().any(is_open))).await.is_err() {
            self.log
                .drop_files(nameless.iter().copied().filter(is_open).collect(), DropReason::Abandoned, None)
                .await?;
        }
        let mut found = BTreeSet::new();
        let mut unknown = nameless.into_iter().filter(is_open).count();
        for (first, note) in firsts.iter().zip(self.log.notes(&firsts, SEARCH_TIMEOUT).await?) {
            match note {
                Ok(Note::Opening(description)) if description.name == name => _ = found.insert(first.base_offset),
                Ok(_) | Err(FileError::NoFile | FileError::Mismatch) => {}
                Err(_) => unknown += 1,
            }
        }
        Ok((found, unknown))
    }
}

impl File {
    /// Drops this version of a file that we have sent, because its original has changed.
    pub async fn withdraw(&self) -> Result<(), FileError> {
        match self.topic.log.drop_files(vec![self.id()], DropReason::Withdrawn, None).await? {
            Outcome::Rejected(rejection) => Err(rejected(rejection)),
            _ => Ok(()),
        }
    }
}
