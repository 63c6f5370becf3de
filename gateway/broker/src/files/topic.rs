//! This module presents a topic of files as one user may use it. It authorises each operation, and finds and lists
//! files.

use super::log::{AT_ONCE, FileTopicState};
use super::{Delivery, File, FileError, Files, Listed, Listing, Page, TIMEOUT, delivery};
use crate::access::Session;
use crate::spelling;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_ledger::partition::{BatchEntry, Withheld};
use waybill_node::kept_files::waits_for_sinks;
use waybill_node::ledgers::Partition;
use waybill_observe::detector::Signal;
use waybill_types::access::PartnerOperation;
use waybill_types::files::{Guard, PieceKind};
use waybill_types::{LedgerId, Offset, OrgId};

/// [`FileTopic::files_at`] reads files up to this size together.
const SMALL_BYTES: u32 = 64 << 10;

/// A topic of files, and who uses it. Cheap to clone.
#[derive(Clone)]
pub struct FileTopic {
    pub(super) files: Arc<Files>,
    pub(super) log: Arc<FileTopicState>,
    /// `None` for the node's own work.
    pub(super) session: Option<Arc<Session>>,
    pub(super) name: Arc<str>,
    /// See [`in_place`](Self::in_place).
    pub(super) original: Option<bytes::Bytes>,
    /// Whether files are read from originals, in place or [copied](Self::copying).
    pub(super) has_originals: bool,
    /// See [`for_sink`](Self::for_sink).
    pub(super) is_for_sink: bool,
}

/// The state that a name must be in for a change to take effect. The test and the change are atomic across the
/// organisation's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// The change is unconditional.
    #[default]
    None,
    /// No file has the name.
    Absent,
    /// A file has the name.
    Present,
    /// The file that has the name has this ETag.
    Matches(String),
}

impl FileTopic {
    pub(super) fn new(files: Arc<Files>, log: Arc<FileTopicState>, session: Option<Session>, name: &str) -> Self {
        FileTopic {
            files,
            log,
            session: session.map(Arc::new),
            name: name.into(),
            original: None,
            has_originals: false,
            is_for_sink: false,
        }
    }

    /// The topic's one partition.
    pub fn ledger(&self) -> LedgerId {
        self.log.ledger
    }

    /// Whether the topic must be opened again, because it was deleted or the organisation has lost its access since it
    /// was opened.
    pub fn is_closed(&self) -> bool {
        !self.files.logs.lock().get(&self.ledger().topic).is_some_and(|log| Arc::ptr_eq(log, &self.log))
    }

    /// Waits until this node knows the files that the organisation's other nodes have acknowledged. Searches by name do
    /// so anyway.
    pub async fn settle(&self) -> Result<(), FileError> {
        self.log.settle().await.map(drop)
    }

    /// One page of names. Needs `Read`.
    pub async fn list(&self, listing: Listing<'_>) -> Result<Page, FileError> {
        self.allow(PartnerOperation::Read)?;
        self.log.settle().await?;
        Ok(self.log.catalogue.read().list(listing))
    }

    /// Like [`list`](Self::list), for a prefix that a person has typed, which matches in any [`spelling`].
    pub async fn list_as_typed(&self, listing: Listing<'_>) -> Result<Page, FileError> {
        let Listing { prefix, delimiter, .. } = listing;
        if prefix.is_ascii() {
            return self.list(listing).await;
        }
        self.allow(PartnerOperation::Read)?;
        self.log.settle().await?;
        let catalogue = self.log.catalogue.read();
        let mut page = Page::default();
        for spelt in catalogue.spellings_of_prefix(prefix) {
            let limit = listing.limit - page.files.len() - page.folders.len();
            let more = catalogue.list(Listing { prefix: &spelt, delimiter, after: listing.after, limit });
            page.files.extend(more.files);
            page.folders.extend(more.folders);
            if more.next.is_some() {
                let last_file = page.files.last().map(|file| file.name.to_string());
                page.next = last_file.max(page.folders.last().cloned());
                break;
            }
        }
        Ok(page)
    }

    /// Returns the stored name that a person means. That is the typed name if any file has had exactly its bytes, or
    /// if none has had it in any [`spelling`]. Authorised like [`current`](Self::current).
    pub async fn name_as_stored(&self, typed: &str) -> Result<String, FileError> {
        if typed.is_ascii() {
            return Ok(typed.to_owned());
        }
        let sender = self.visible_sender()?;
        self.log.settle().await?;
        if self.log.catalogue.read().of_name(typed).next().is_some() {
            return Ok(typed.to_owned());
        }
        let (versions, _) = Box::pin(self.versions_ever(&|name| spelling::is_same(name, typed), sender)).await?;
        let mut names: BTreeSet<_> = versions.into_iter().map(|(_, name)| name).collect();
        if names.len() > 1 && !names.contains(typed) {
            return Err(FileError::Invalid(format!(
                "{} files have this name, with their accents composed in different ways: copy the name of one from \
                 `waybill file ls --versions`",
                names.len()
            )));
        }
        Ok(names.take(typed).or_else(|| names.pop_first()).unwrap_or_else(|| typed.to_owned()))
    }

    /// Counts the files that listings and searches by name leave out, because their manifests cannot be read now. With
    /// `replacing`, only those count that could be newer versions of that file.
    pub fn count_unread(&self, replacing: Option<&BatchEntry>) -> Result<usize, FileError> {
        let owner = self.log.partition()?.topic.owner.clone();
        let may_replace = |entry: &BatchEntry, file: &BatchEntry| {
            entry.base_offset > file.base_offset && (entry.sender == file.sender || entry.sender == owner)
        };
        let mut unread = self.log.entries(&self.log.unread.given_up_on())?;
        // A quarantined or dropped file would not be listed anyway.
        unread.retain(|entry| entry.withheld.is_none() && entry.dropped.is_none());
        Ok(unread.iter().filter(|entry| replacing.is_none_or(|file| may_replace(entry, file))).count())
    }

    /// Who has a file of a listing. See [`File::deliveries`].
    pub fn deliveries(&self, listed: &Listed) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
        delivery::deliveries(self.log.ledgers(), &self.allow(PartnerOperation::Read)?, listed.offset, &listed.sender)
    }

    /// The file that a name stands for. Needs `Read`.
    pub async fn get(&self, name: &str) -> Result<File, FileError> {
        self.allow(PartnerOperation::Read)?;
        self.current(name).await
    }

    /// Like [`get`](Self::get), for evidence: `Write` is enough for the organisation's own files, though not to read
    /// their bytes.
    pub async fn current(&self, name: &str) -> Result<File, FileError> {
        self.visible_sender()?;
        self.log.settle().await?;
        let current = self.log.catalogue.read().history(name).current.map(|version| version.manifest);
        self.version(current.ok_or(FileError::NoFile)?).await
    }

    /// Returns the [current](Self::current) file or, if there is none, the last file that had this name. Finding the
    /// latter takes a search through the topic's history.
    pub async fn latest(&self, name: &str) -> Result<File, FileError> {
        match self.current(name).await {
            Err(FileError::NoFile) => {
                let (versions, _) = self.versions_ever(&|it| it == name, self.visible_sender()?).await?;
                let (manifest, _) = versions.last().ok_or(FileError::NoFile)?;
                self.version(manifest.base_offset).await
            }
            found => found,
        }
    }

    /// The file whose manifest is at this offset, also if it is quarantined or dropped. Authorised like
    /// [`current`](Self::current).
    pub async fn version(&self, offset: Offset) -> Result<File, FileError> {
        let sender = self.visible_sender()?;
        let mut entries = self.log.entries(&[offset])?;
        entries.retain(|entry| entry.is_manifest() && sender.is_none_or(|sender| *sender == entry.sender));
        let manifest = self.log.manifests(&entries, TIMEOUT).await?.pop().ok_or(FileError::NoFile)??;
        Ok(File::new(self.clone(), entries.remove(0), manifest))
    }

    /// Waits until the log has passed `from`. Returns the manifests of the next files, which may be none, and the
    /// offset at which to continue.
    pub async fn arrivals(&self, from: Offset) -> Result<(Vec<Arc<BatchEntry>>, Offset), FileError> {
        let passed =
            async { self.log.seen.subscribe().wait_for(|(_, end)| *end > from).await.map_or(from, |seen| seen.1) };
        let end = tokio::time::timeout(TIMEOUT / 6, passed).await.unwrap_or(from);
        let reader = self.allow(PartnerOperation::Read)?.replica.reader.clone();
        let mut pages = reader.pages(from..end).page_size(4 * AT_ONCE);
        let mut entries = pages.next_page()?;
        entries.retain(|entry| entry.is_manifest() && !self.is_gone(entry));
        Ok((entries, pages.searched_until()))
    }

    /// Returns the files whose manifests are at these offsets, including replaced files. The offsets must ascend, and
    /// number at most a few hundred. The bytes of small files are read straight away. [`FileError::NoFile`] and
    /// [`FileError::Mismatch`] are final.
    pub async fn files_at(&self, offsets: &[Offset]) -> Result<Vec<Result<File, FileError>>, FileError> {
        self.allow(PartnerOperation::Read)?;
        self.log.unread.tried(offsets.last().map_or(0, |last| last + 1), self.log.org()).await;
        let mut entries = self.log.entries(offsets)?;
        entries.retain(|it| it.is_manifest() && !self.is_gone(it) && it.withheld != Some(Withheld::Rejected));
        let mut firsts: Vec<_> = entries.iter().filter_map(|entry| entry.file()).collect();
        firsts.sort_unstable();
        let mut small = self.log.entries(&firsts)?;
        small.retain(|first| first.chunk().is_some() && first.send.size_bytes <= SMALL_BYTES);
        let (manifests, chunks) =
            tokio::try_join!(self.log.manifests(&entries, TIMEOUT), self.log.records(&small, TIMEOUT))?;
        let mut chunks: BTreeMap<_, _> = small.into_iter().zip(chunks).map(|it| (it.0.base_offset, it)).collect();
        let mut open = |entry: &Arc<BatchEntry>, manifest| {
            let mut file = File::new(self.clone(), entry.clone(), manifest);
            if entry.withheld.is_some() || self.is_contested(&file) {
                return Err(FileError::Unavailable("the file waits for the topic's owner".into()));
            }
            if let Some((first, record)) = chunks.remove(&file.id()) {
                file.first_chunk = record.map(|(_, bytes)| Some((first, bytes))).map_err(|error| file.failed(error))?;
            }
            Ok(file)
        };
        let files =
            entries.iter().zip(manifests).map(|(it, manifest)| (it.base_offset, manifest.and_then(|m| open(it, m))));
        let mut files: BTreeMap<_, _> = files.collect();
        Ok(offsets.iter().map(|offset| files.remove(offset).unwrap_or(Err(FileError::NoFile))).collect())
    }

    /// Whether the file of a batch is dropped, as far as this user is concerned.
    pub(super) fn is_gone(&self, entry: &BatchEntry) -> bool {
        entry.dropped.is_some_and(|reason| !(self.is_for_sink && waits_for_sinks(reason)))
    }

    /// Whether two organisations claim the file's name. The topic's owner settles that by dropping the files of one of
    /// them.
    fn is_contested(&self, file: &File) -> bool {
        let mut catalogue = self.log.catalogue.upgradable_read();
        if catalogue.get(file.id()).is_some_and(|version| version.named.is_none()) {
            catalogue.with_upgraded(|catalogue| catalogue.name(file.id(), &file.manifest));
        }
        let name = file.manifest.name.as_str();
        catalogue.repeated.contains(name) && !catalogue.history(name).refused.is_empty()
    }

    /// Authorises an operation. It asks the gate afresh each time, so that a revocation also ends a transfer that is
    /// under way.
    pub(super) fn allow(&self, operation: PartnerOperation) -> Result<Partition, FileError> {
        let (acl, verb) = match operation {
            PartnerOperation::Read => (AclOperation::Read, "read"),
            PartnerOperation::Write => (AclOperation::Write, "write to"),
        };
        // The topic's name is empty when the node itself checks partners' files.
        let named =
            (!self.name.is_empty()).then(|| self.files.find(self.session.as_deref(), &self.name, acl)).transpose()?;
        if named.is_some_and(|named| named.topic.id != self.ledger().topic) || self.is_closed() {
            return Err(FileError::NoTopic(self.name.to_string()));
        }
        let partition = self.log.partition()?;
        let org = self.log.org();
        if !partition.topic.allows(org, operation, self.log.ledgers().access_ms()) {
            return Err(FileError::Denied(format!(
                "{} does not let {org} {verb} '{}'",
                partition.topic.owner, self.name
            )));
        }
        Ok(partition)
    }

    /// Returns `None` if the user may read, and so may see every manifest. A user that may only write gets our
    /// organisation, as the only sender whose manifests it may see.
    fn visible_sender(&self) -> Result<Option<&OrgId>, FileError> {
        let may_read = match &self.session {
            Some(session) => session.may_read(&self.files.find(Some(session), &self.name, AclOperation::Describe)?),
            None => self.allow(PartnerOperation::Read).is_ok(),
        };
        if may_read { Ok(None) } else { self.allow(PartnerOperation::Write).map(|_| Some(self.log.org())) }
    }

    /// Checks that the organisation may change a name, and returns the guard that keeps `condition` true until the
    /// change.
    pub(super) async fn guard(&self, name: &str, condition: &Condition) -> Result<Guard, FileError> {
        let log = &self.log;
        let slot = self.log.slot(name)?;
        let is_conditional = *condition != Condition::None;
        let may_collide = log.partition()?.topic.owner != *log.org();
        let seen = if is_conditional || may_collide { Some(log.settle().await?) } else { None };
        let is_in_slot = |it: &Arc<BatchEntry>| {
            let kind = it.send.piece.as_ref().filter(|_| it.dropped.is_none()).map(|piece| piece.kind);
            matches!(kind, Some(PieceKind::Manifest { guard, .. }) if guard.slot == slot)
        };
        if is_conditional && log.entries(&log.unread.failed(log.org()))?.iter().any(is_in_slot) {
            return Err(FileError::Unavailable(
                "a file that may have this name is quarantined, or cannot be read now".into(),
            ));
        }
        let catalogue = log.catalogue.read();
        let current = catalogue.history(name).current;
        if let Some(other) = current.filter(|current| !catalogue.may_change(log.org(), current)) {
            let sender = &other.sender;
            return Err(FileError::Denied(format!(
                "{sender} has sent a file of this name, which only it or the topic's owner can replace or delete"
            )));
        }
        match (condition, current.and_then(|current| current.named.as_ref())) {
            (Condition::Present | Condition::Matches(_), None) => Err(FileError::NoFile),
            (Condition::Absent, Some(_)) => Err(FileError::ConditionFailed),
            (Condition::Matches(etag), Some(named)) if **etag != *named.etag => Err(FileError::ConditionFailed),
            _ => Ok(Guard { slot, seen: seen.filter(|_| is_conditional) }),
        }
    }

    /// Counts a user's bytes, and waits as long as its quota demands.
    pub(super) async fn charge(&self, operation: PartnerOperation, bytes: usize) {
        let Some(session) = &self.session else { return };
        let (key, signal) = match operation {
            PartnerOperation::Read => (QuotaKey::ConsumerByteRate, Signal::ReadBytes),
            PartnerOperation::Write => (QuotaKey::ProducerByteRate, Signal::WrittenBytes),
        };
        session.count(Some(self.ledger().topic), signal, bytes as u64);
        let throttle_time = self.files.quotas.charge(&session.context, key, bytes);
        if !throttle_time.is_zero() {
            tokio::time::sleep(throttle_time).await;
        }
    }
}
