//! This module reads a completed file, and verifies it against its manifest.

use super::delivery::{Delivery, deliveries};
use super::layout::{Layout, Note, Run};
use super::log::FileTopicState;
use super::{FileError, FileTopic, TIMEOUT, checking};
use crate::exchange::deliver;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use waybill_ledger::manifest::Manifest;
use waybill_ledger::partition::BatchEntry;
use waybill_node::ledgers::Partition;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::conditions::Sealing;
use waybill_types::digest::Hasher;
use waybill_types::merkle::leaf_hash;
use waybill_types::{Offset, OrgId};

/// The number of chunks that one reader holds in memory.
pub(super) const CHUNKS_AT_ONCE: usize = 8;
const LAYOUTS_MAX: usize = 16;
/// From this many bytes on, hashing is worth moving to another thread.
const ELSEWHERE_BYTES: usize = 128 << 10;

/// Bytes of a file, in order. It ends with the first error.
pub type Content = BoxStream<'static, Result<Bytes, FileError>>;

/// One version of a file.
#[derive(Clone)]
pub struct File {
    /// The manifest, which names and describes the file.
    pub manifest: Arc<Manifest>,
    /// The ledger entry of the manifest. It gives the offset, sender and time, and says whether the file was
    /// quarantined or dropped when it was looked up.
    pub entry: Arc<BatchEntry>,
    pub(super) topic: FileTopic,
    /// The file's first batch, if that is a chunk and has been read.
    pub(super) first_chunk: Option<(Arc<BatchEntry>, Bytes)>,
}

impl File {
    pub(super) fn new(topic: FileTopic, entry: Arc<BatchEntry>, manifest: Manifest) -> Self {
        File { manifest: Arc::new(manifest), entry, topic, first_chunk: None }
    }

    /// The offset of its first batch, which was its upload's id.
    pub fn id(&self) -> Offset {
        self.entry.file().unwrap_or(self.entry.base_offset)
    }

    /// Looks [`entry`](Self::entry) up again.
    pub fn refresh(&mut self) -> Result<(), FileError> {
        self.entry = self.topic.log.entries(&[self.entry.base_offset])?.pop().ok_or(FileError::NoFile)?;
        Ok(())
    }

    /// Returns the delivery state at each organisation, other than the sender, that the file is meant for or that
    /// signed for it while it was a reader.
    pub fn deliveries(&self) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
        deliveries(self.topic.log.ledgers(), &self.topic.log.partition()?, self.entry.base_offset, &self.entry.sender)
    }

    /// Streams the bytes in a range, which is cut off at the end of the file. The user needs `Read`.
    ///
    /// Each chunk is verified against the ledger and the manifest's root. When a partner's file is read whole, the last
    /// bytes are returned only if the file's SHA-256 matches too, and the organisation then signs for the file.
    pub fn read(&self, range: Range<u64>) -> Content {
        self.stream(range, !self.topic.is_for_sink)
    }

    fn stream(&self, range: Range<u64>, signs: bool) -> Content {
        let range = range.start..range.end.min(self.manifest.size);
        let checks = range == (0..self.manifest.size) && self.entry.sender != *self.topic.log.org();
        let hasher = checks.then(Hasher::untagged);
        let reading = Reading { file: self.clone(), layout: None, range, hasher, signs };
        let pages = stream::try_unfold(Some(reading), |reading| async move {
            let Some(mut reading) = reading else { return Ok::<_, FileError>(None) };
            let page = reading.next().await.map_err(|error| reading.file.failed(error))?;
            Ok(Some((stream::iter(page).map(Ok), Some(reading).filter(|reading| !reading.range.is_empty()))))
        });
        let topic = self.topic.clone();
        let charged = move |bytes: Bytes| {
            let topic = topic.clone();
            async move {
                topic.charge(PartnerOperation::Read, bytes.len()).await;
                Ok(bytes)
            }
        };
        pages.try_flatten().and_then(charged).boxed()
    }

    /// Reads the whole file only in order to sign for it. The file must fit into its sender's budget, so that we store
    /// it: a source may delete the original of a file that we have signed for.
    pub async fn check(&self) -> Result<(), FileError> {
        let log = &self.topic.log;
        let sender = &self.entry.sender;
        let no_room = || FileError::Unavailable(format!("{sender} has used up its budget: see `waybill partner list`"));
        let tally = log.exchange.tally().filter(|_| sender != log.org());
        let unstored = || tally.map_or(0, |tally| tally.unstored(sender));
        let is_received = async || self.is_received_by(log.org()).await.map_err(|error| self.failed(error));
        let before = unstored();
        // With `KeyOnReceipt`, reading a chunk signs for it even if it is not stored, so the whole file must fit first.
        // Any other file may use up the room, which raises the alert.
        let needed = if self.entry.send.sealing() == Some(Sealing::KeyOnReceipt) { self.manifest.size } else { 0 };
        if tally.is_some_and(|tally| tally.room(sender) <= needed) && !is_received().await? {
            return Err(no_room());
        }
        // The chunk that was read with the manifest may not have been stored for lack of room, and must then be read
        // again.
        let file = File { first_chunk: self.first_chunk.clone().filter(|_| before == 0), ..self.clone() };
        let mut content = file.stream(0..u64::MAX, false);
        while content.try_next().await?.is_some() {
            if unstored() != before && !is_received().await? {
                return Err(no_room());
            }
        }
        checking::pass(self);
        Ok(())
    }

    pub(super) async fn layout(&self) -> Result<Arc<Layout>, FileError> {
        let log = &self.topic.log;
        let manifest = &self.manifest;
        if let Some((_, layout)) = log.layouts.lock().iter().find(|(file, _)| *file == self.id()) {
            return Ok(layout.clone());
        }
        let runs = match manifest.layout {
            None => vec![Run { count: manifest.chunks.try_into().map_err(|_| FileError::Mismatch)?, ..Run::default() }],
            Some(offset) => {
                let mut note = log.entries(&[offset])?;
                note.retain(|note| note.file() == Some(self.id()));
                match log.notes(&note, TIMEOUT).await?.pop().transpose()? {
                    Some(Note::Layout(runs)) => runs,
                    _ => return Err(FileError::Mismatch),
                }
            }
        };
        let layout = Arc::new(Layout::find(&log.reader()?, self.id(), &runs).await?);
        if (layout.root, layout.size(), layout.chunks.len() as u64) != (manifest.root, manifest.size, manifest.chunks) {
            return Err(FileError::Mismatch);
        }
        if layout.chunks.len() > 1 {
            let mut layouts = log.layouts.lock();
            layouts.push_front((self.id(), layout.clone()));
            layouts.truncate(LAYOUTS_MAX);
        }
        Ok(layout)
    }

    /// Returns the whole file, if it consists of the one chunk that was read together with its manifest.
    fn only_chunk(&self) -> Option<Bytes> {
        let (entry, bytes) = self.first_chunk.as_ref()?;
        let manifest = &self.manifest;
        let is_all = (manifest.chunks, manifest.layout, manifest.size) == (1, None, bytes.len() as u64)
            && manifest.root == leaf_hash(&entry.send.commitment.0.0)
            && entry.chunk().is_some_and(|it| (it.writer, it.index, it.size_bytes as usize) == (0, 0, bytes.len()));
        is_all.then(|| bytes.clone())
    }

    /// Handles an error during a read, and refuses the file if it does not match its manifest. A file that was dropped
    /// during the read is nobody's fault, and gives `NoFile`.
    pub(super) fn failed(&self, error: FileError) -> FileError {
        let log = &self.topic.log;
        let now = match log.entries(&[self.entry.base_offset]) {
            Ok(now) => now,
            // Without the ledger we cannot tell whether the sender is to blame.
            Err(unreadable) => return unreadable,
        };
        if now.iter().all(|it| self.topic.is_gone(it)) {
            return FileError::NoFile;
        }
        if error == FileError::Mismatch {
            log.catalogue.write().unname(self.id());
            checking::refuse(log, &self.entry, "its chunks are not those of its manifest");
        }
        error
    }
}

struct Reading {
    file: File,
    layout: Option<Arc<Layout>>,
    /// The range of bytes that is still to be read.
    range: Range<u64>,
    hasher: Option<Hasher>,
    /// Whether the organisation signs for the file if it matches.
    signs: bool,
}

impl Reading {
    async fn next(&mut self) -> Result<Vec<Bytes>, FileError> {
        let partition = self.file.topic.allow(PartnerOperation::Read)?;
        if self.file.entry.withheld.is_some() || self.file.topic.is_gone(&self.file.entry) {
            return Err(FileError::NoFile);
        }
        let (mut start, mut page) = match self.file.only_chunk() {
            Some(bytes) => (0, vec![bytes]),
            None => self.next_chunks(&partition).await?,
        };
        for bytes in &mut page {
            let within = |position: u64| position.saturating_sub(start).min(bytes.len() as u64) as usize;
            let from = within(self.range.start);
            let to = within(self.range.end);
            start += bytes.len() as u64;
            *bytes = bytes.slice(from.min(to)..to);
        }
        self.range.start = self.range.start.max(start);
        let File { topic, entry, manifest, .. } = &self.file;
        let Some(hasher) = self.hasher.take() else {
            checking::touch(&topic.log, entry);
            return Ok(page);
        };
        match hash(hasher, page.clone()).await? {
            hasher if !self.range.is_empty() => self.hasher = Some(hasher),
            hasher if hasher.clone().finish() != manifest.sha256 => return Err(FileError::Mismatch),
            _ if self.signs => checking::pass(&self.file),
            _ => {}
        }
        Ok(page)
    }

    /// Returns the next chunks of the range, and the position in the file at which the first of them begins.
    async fn next_chunks(&mut self, partition: &Partition) -> Result<(u64, Vec<Bytes>), FileError> {
        let layout = match &self.layout {
            Some(layout) => layout,
            None => self.layout.insert(self.file.layout().await?),
        };
        if self.range.is_empty() {
            return Ok((0, Vec::new()));
        }
        let log = &self.file.topic.log;
        let place_of = |at| layout.chunks.partition_point(|(_, end)| *end <= at);
        let first = place_of(self.range.start);
        let mut pages = layout.chunks[first..=place_of(self.range.end - 1)].chunks(CHUNKS_AT_ONCE);
        let page = chunks(log, pages.next().unwrap_or_default()).await?;
        if let Some(next) = pages.next() {
            deliver::prepare_pieces(&log.exchange, partition, &entries(log, next)?);
        }
        Ok((first.checked_sub(1).map_or(0, |before| layout.chunks[before].1), page))
    }
}

/// The bytes of some chunks of a layout.
pub(super) async fn chunks(log: &FileTopicState, chunks: &[(Offset, u64)]) -> Result<Vec<Bytes>, FileError> {
    let entries = entries(log, chunks)?;
    let sized = entries.iter().zip(log.records(&entries, TIMEOUT).await?).map(|(entry, record)| {
        let has_size = |bytes: &Bytes| entry.chunk().is_some_and(|chunk| chunk.size_bytes as usize == bytes.len());
        Some(record?.1).filter(has_size).ok_or(FileError::Mismatch)
    });
    sized.collect()
}

fn entries(log: &FileTopicState, chunks: &[(Offset, u64)]) -> Result<Vec<Arc<BatchEntry>>, FileError> {
    let entries = log.entries(&Vec::from_iter(chunks.iter().map(|(offset, _)| *offset)))?;
    if entries.len() == chunks.len() { Ok(entries) } else { Err(FileError::NoFile) }
}

pub(super) async fn hash(mut hasher: Hasher, page: Vec<Bytes>) -> Result<Hasher, FileError> {
    let size_bytes = page.iter().map(Bytes::len).sum();
    let hashing = move || {
        page.iter().for_each(|bytes| hasher.update(bytes));
        hasher
    };
    compute(size_bytes, hashing).await
}

/// Keeps work on many bytes off the threads that serve requests.
pub(super) async fn compute<T: Send + 'static>(
    size_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, FileError> {
    if size_bytes < ELSEWHERE_BYTES {
        return Ok(work());
    }
    waybill_tasks::spawn_blocking("hashing", work).await.map_err(|_| Refusal::Internal.into())
}
