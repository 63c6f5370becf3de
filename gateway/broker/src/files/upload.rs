//! This module begins and completes uploads. An upload's state is stored in its own batches, so any of the
//! organisation's nodes can continue it.

use super::file::{CHUNKS_AT_ONCE, chunks, hash};
use super::layout::{Layout, Note, Run};
use super::writer::rejected;
use super::{Condition, Description, FILES_MAX, File, FileError, FileTopic, Part, Prepared, TIMEOUT, Writer};
use ring::rand::SystemRandom;
use std::collections::BTreeMap;
use waybill_ledger::manifest::{self, Manifest, Metadata};
use waybill_ledger::state_machine::UploadStage;
use waybill_protocol::error::Refusal;
use waybill_types::access::PartnerOperation;
use waybill_types::digest::Hasher;
use waybill_types::files::{CHUNK_BYTES, DropReason};
use waybill_types::{Digest, Height, Offset, Outcome};

/// The facts about a file that are supplied after its bytes have been written.
#[derive(Clone, Debug, Default)]
pub struct Commit {
    /// The state that the file's name must be in for the file to appear.
    pub condition: Condition,
    /// The SHA-256 that the client has computed. If the bytes have a different hash, the upload is dropped.
    pub sha256: Option<Digest>,
    /// S3's ETag, without quotes.
    pub etag: Option<String>,
    /// More metadata, such as checksums.
    pub metadata: Metadata,
}

/// An open upload of the organisation. It outlives its clients and this process.
#[derive(Clone)]
pub struct Upload {
    /// The offset of its first batch.
    pub id: Offset,
    /// The description that the upload was begun with.
    pub description: Description,
    /// When the upload was begun, in milliseconds since 1970.
    pub begun_ms: u64,
    topic: FileTopic,
}

/// All of these need `Write`.
impl FileTopic {
    /// Returns a writer for a file that is written in one go. Dropping the writer abandons the upload.
    pub async fn put(&self, description: Description) -> Result<Writer, FileError> {
        self.admit(&description).await.map(|()| Writer::new(self.clone(), description, None))
    }

    /// Begins a file that is written in parts, or can be resumed.
    pub async fn begin(&self, description: Description) -> Result<Upload, FileError> {
        self.admit(&description).await?;
        let id = self.note(None, &Note::Opening(description.clone())).await?;
        Ok(Upload { id, description, begun_ms: self.log.ledgers().now_ms(), topic: self.clone() })
    }

    /// An upload by its id.
    pub async fn upload(&self, id: Offset) -> Result<Upload, FileError> {
        self.find_uploads(Some(id)).await?.pop().ok_or(FileError::NoUpload)?
    }

    /// The uploads whose first notes can be read, oldest first.
    pub async fn uploads(&self) -> Result<Vec<Upload>, FileError> {
        Ok(self.find_uploads(None).await?.into_iter().flatten().collect())
    }

    async fn find_uploads(&self, id: Option<Offset>) -> Result<Vec<Result<Upload, FileError>>, FileError> {
        let reader = self.allow(PartnerOperation::Write)?.replica.reader.clone();
        self.log.settle().await?;
        let uploads = reader.uploads();
        let ours = uploads.iter().filter(|(_, it)| it.sender == *self.log.org() && it.stage == UploadStage::Open);
        let ids: Vec<_> = ours.map(|(file, _)| file).filter(|file| id.is_none_or(|id| id == *file)).collect();
        let mut firsts = self.log.entries(&ids)?;
        firsts.retain(|first| first.chunk().is_none());
        let found = firsts.iter().zip(self.log.notes(&firsts, TIMEOUT).await?).map(|(first, note)| match note {
            Ok(Note::Opening(description)) => {
                Ok(Upload { id: first.base_offset, description, begun_ms: first.time_ms, topic: self.clone() })
            }
            Ok(_) | Err(FileError::NoFile) => Err(FileError::NoUpload),
            Err(error) => Err(error),
        });
        Ok(found.collect())
    }

    /// Checks the permission, the name and the limits up front, so that an upload is not refused only after its last
    /// byte.
    async fn admit(&self, Description { name, metadata, attributes }: &Description) -> Result<(), FileError> {
        Box::pin(self.writable()).await?;
        manifest::check(name, metadata).and(manifest::check(name, attributes))?;
        if self.log.catalogue.read().versions().len() >= FILES_MAX {
            return Err(FileError::Invalid(format!("the topic has {FILES_MAX} files: delete some, or use another")));
        }
        Box::pin(self.guard(name, &Condition::None)).await.map(drop)
    }

    /// Builds the manifest. Without a `hasher`, the chunks are read back to compute the file's hash.
    pub(super) async fn prepare(
        &self,
        file: Option<Offset>,
        description: &Description,
        runs: Vec<Run>,
        hasher: Option<Hasher>,
        commit: Commit,
    ) -> Result<Prepared, FileError> {
        let name = description.name.clone();
        let mut metadata = description.metadata.clone();
        metadata.extend(commit.metadata);
        manifest::check(&name, &metadata)?;
        let found = Layout::find(&self.log.reader()?, file.unwrap_or_default(), &runs).await?;
        let sha256 = if let Some(hasher) = hasher { hasher } else { self.read_back(&found).await? }.finish();
        if commit.sha256.is_some_and(|expected| expected != sha256) {
            self.log.drop_files(Vec::from_iter(file), DropReason::Abandoned, None).await?;
            return Err(FileError::Invalid("the file has changed while it was being sent: send it again".into()));
        }
        let layout = match runs[..] {
            [] | [Run { writer: 0, first: 0, .. }] => None,
            _ => Some(self.note(file, &Note::Layout(runs)).await?),
        };
        let size = found.size();
        let chunks = found.chunks.len() as u64;
        let Layout { root, in_place, .. } = found;
        // An empty or copied file has no chunk that is marked as in place, so the manifest must record that it has an
        // original.
        let in_place = in_place || self.has_originals;
        let manifest = Manifest { name, size, sha256, metadata, chunks, root, layout, etag: commit.etag, in_place };
        let guard = self.guard(&manifest.name, &commit.condition).await?;
        Ok(Prepared { topic: self.clone(), file, manifest, condition: commit.condition, guard, writer: None })
    }

    async fn read_back(&self, layout: &Layout) -> Result<Hasher, FileError> {
        let mut hasher = Hasher::untagged();
        for page in layout.chunks.chunks(CHUNKS_AT_ONCE) {
            let gone = |error| if error == FileError::NoFile { FileError::NoUpload } else { error };
            hasher = hash(hasher, chunks(&self.log, page).await.map_err(gone)?).await?;
        }
        Ok(hasher)
    }
}

impl Upload {
    /// Returns a writer at the [position](Writer::position) where the last writer stopped, for an upload without parts.
    /// The bytes before that position are read back to rebuild the hash.
    pub async fn resume(&self) -> Result<Writer, FileError> {
        let reader = self.topic.log.reader()?;
        let mut runs = Vec::<Run>::new();
        let end = |runs: &[Run]| runs.last().map_or(0, |last| last.first + last.count);
        for page in reader.pieces([self.id], Height::MAX) {
            for chunk in page?.iter().filter_map(|entry| entry.chunk()) {
                let is_next = chunk.index == end(&runs);
                let is_new = runs.iter().all(|run| run.writer != chunk.writer);
                match runs.last_mut() {
                    _ if !is_next || chunk.size_bytes < CHUNK_BYTES => {}
                    Some(last) if last.writer == chunk.writer => last.count += 1,
                    _ if is_new => runs.push(Run { writer: chunk.writer, first: chunk.index, count: 1 }),
                    _ => {}
                }
            }
            tokio::task::coop::consume_budget().await;
        }
        let layout = Layout::find(&reader, self.id, &runs).await?;
        let mut writer = self.part()?;
        writer.hasher = Some(Box::pin(self.topic.read_back(&layout)).await?);
        writer.position = layout.size();
        writer.run.first = end(&runs);
        writer.earlier = runs;
        Ok(writer)
    }

    /// A writer of one [part](Writer::finish_part). Any number can work side by side.
    pub fn part(&self) -> Result<Writer, FileError> {
        let random = ring::rand::generate(&SystemRandom::new()).map_err(|_| Refusal::Internal)?;
        let mut writer = Writer::new(self.topic.clone(), self.description.clone(), Some(self.id));
        writer.run.writer = u64::from_be_bytes(random.expose()).max(1);
        writer.hasher = None;
        Ok(writer)
    }

    /// The last part that was finished under each number.
    pub async fn parts(&self) -> Result<BTreeMap<u16, Part>, FileError> {
        let log = &self.topic.log;
        let mut parts = BTreeMap::new();
        for page in log.reader()?.pieces([self.id], Height::MAX) {
            let notes: Vec<_> = page?.into_iter().filter(|it| it.chunk().is_none() && !it.is_manifest()).collect();
            for note in log.notes(&notes, TIMEOUT).await? {
                if let Note::Part(part) = note? {
                    parts.insert(part.number, part);
                }
            }
        }
        Ok(parts)
    }

    /// Makes a file of these parts, in this order. It takes as long as reading them for their hash.
    pub async fn complete(&self, parts: &[Part], commit: Commit) -> Result<File, FileError> {
        if !parts.is_sorted_by(|before, after| before.number < after.number) {
            return Err(FileError::Invalid("parts must be in ascending order".into()));
        }
        self.topic.guard(&self.description.name, &commit.condition).await?;
        let runs = parts.iter().map(|part| part.run).collect();
        Box::pin(self.topic.prepare(Some(self.id), &self.description, runs, None, commit))
            .await?
            .submit()
            .await?
            .file()
            .await
    }

    /// Drops the upload, which causes its bytes to be destroyed.
    pub async fn abort(&self) -> Result<(), FileError> {
        match self.topic.log.drop_files(vec![self.id], DropReason::Abandoned, None).await? {
            Outcome::Rejected(rejection) => Err(rejected(rejection)),
            _ => Ok(()),
        }
    }
}
