//! Uploads one original. Its stamp is checked after each read, so a sent file never mixes two states of the original.

use super::Source;
use super::attempt::Attempt;
use super::tracker::Sent;
use super::unsent::Seen;
use crate::medium::{self, CHUNKS_AHEAD};
use crate::originals::Original;
use crate::patterns::TRIGGER_METADATA;
use crate::session::Failure;
use crate::state::Key;
use futures_util::TryStreamExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use waybill_broker::files::{Commit, Description, File, FileError, Upload, Writer};
use waybill_ledger::findings::Check;
use waybill_types::files::{CHUNK_BYTES, DropReason};
use waybill_types::{Codec, Offset, hex};

/// The size above which an interrupted upload resumes where it stopped. A resumable upload costs one more batch.
pub(super) const RESUMED_BYTES: u64 = 8 << 20;
const LARGE_AT_ONCE: usize = 3;
/// The most bytes that all small files together may have read ahead.
const SMALL_BYTES_AT_ONCE: usize = 24 << 20;
/// The attribute of an upload that says which source has begun it.
pub(super) const SOURCE: &str = "source";

/// Limits the memory of uploads. Large files have their own share, so that they do not starve small ones.
pub(super) struct Room {
    large: Semaphore,
    small_bytes: Semaphore,
}

impl Room {
    pub fn new() -> Self {
        Room { large: Semaphore::new(LARGE_AT_ONCE), small_bytes: Semaphore::new(SMALL_BYTES_AT_ONCE) }
    }

    pub async fn take(&self, size: u64) -> Option<SemaphorePermit<'_>> {
        match size > RESUMED_BYTES {
            true => self.large.acquire().await.ok(),
            false => self.small_bytes.acquire_many((size as u32).min(CHUNKS_AHEAD as u32 * CHUNK_BYTES)).await.ok(),
        }
    }
}

impl Attempt {
    pub(super) async fn send(&self) -> Result<Sent, Failure> {
        // Wait for earlier large files before uploading, because a file of one chunk is abandoned if it waits long for
        // its manifest.
        if self.seen.stamp.size <= u64::from(CHUNK_BYTES) {
            self.source.turns.wait_for_large(self.place).await;
        }
        match self.upload().await {
            Err(Failure::Topic(FileError::NoUpload)) => Box::pin(self.upload()).await,
            sent => sent,
        }
    }

    async fn upload(&self) -> Result<Sent, Failure> {
        let source = &self.source;
        let Seen { stamp, .. } = &self.seen;
        let room = source.room.take(stamp.size).await;
        let (writer, upload) = source.writer(self.key, &self.seen).await?;
        let mut id = writer.id();
        let (manifest, sha256) = match (self.write(writer, room, &mut id).await, id) {
            (Ok(file), _) => (file.entry.base_offset, file.manifest.sha256),
            // An upload that was erased counts as sent. Otherwise the erasure would only make it begin again.
            (Err(_), Some(id)) if source.dropped(id)? == Some(DropReason::Erased) => {
                (id, medium::sha256(self.content(0), stamp.size).await?)
            }
            (Err(failure @ Failure::Topic(FileError::Unavailable(_))), _) => return Err(failure),
            (Err(failure), _) => {
                abort(upload).await;
                return Err(failure);
            }
        };
        Ok(Sent { manifest, size: stamp.size, content: source.session.state.key(&sha256.0), stamp: Some(*stamp) })
    }

    async fn write(
        &self,
        mut writer: Writer,
        room: Option<SemaphorePermit<'_>>,
        id: &mut Option<Offset>,
    ) -> Result<File, Failure> {
        let source = &self.source;
        let mut content = self.content(writer.position());
        while let Some(bytes) = content.try_next().await? {
            writer.write(bytes).await?;
            *id = writer.id();
        }
        let prepared = writer.prepare(Commit::default()).await?;
        // Release the memory before waiting for our turn, because an earlier file may need it.
        drop(room);

        source.turns.wait(self.place).await;
        let end = source.session.reader()?.log_end_offset();
        source.committing.lock().insert(self.key, end);
        let submitted = prepared.submit().await?;
        source.turns.on_submitted(self.place);
        let file = submitted.file().await;
        if matches!(file, Err(FileError::Unavailable(_) | FileError::NoUpload)) && source.turns.is_followed(self.place)
        {
            let reason = "the ledger has not confirmed it, so it may appear after later files";
            source.session.status.alert(Check::FileStuck, &reason, Some(("size", self.seen.stamp.size)));
        }
        Ok(file?)
    }
}

impl Source {
    /// Aborts the earlier uploads whose originals a scan has not found.
    pub(super) async fn abort_unclaimed(&self) {
        let unclaimed: Vec<_> = self.uploads.lock().extract_if(|key, _| !self.unsent.lock().contains(key)).collect();
        for (_, upload) in unclaimed {
            abort(Some(upload)).await;
        }
    }

    /// Returns a writer for a file, resuming an earlier upload if possible. Also returns the upload, if it outlives the
    /// writer.
    async fn writer(
        &self,
        key: Key,
        Seen { name, stamp, is_trigger, .. }: &Seen,
    ) -> Result<(Writer, Option<Upload>), Failure> {
        let topic = &self.session.topic;
        let state = &self.session.state;
        let original = Original { topic: topic.ledger().topic, name: name.to_string(), stamp: *stamp }.to_bytes();
        let mut description = Description { name: name.to_string(), ..Description::default() };
        if *is_trigger {
            description.metadata.insert(TRIGGER_METADATA.0.into(), TRIGGER_METADATA.1.into());
        }
        let copies = self.origin.settings.copies;
        if stamp.size > u64::from(CHUNK_BYTES) {
            let token = hex::encode(&state.key(&original));
            description.attributes =
                [(SOURCE.into(), state.id()), (if copies { "copy" } else { "original" }.into(), token)].into();
        }
        let topic = if copies { topic.copying() } else { topic.in_place(original) };
        let earlier = self.uploads.lock().remove(&key);
        if let Some(earlier) = earlier.as_ref().filter(|earlier| earlier.description == description) {
            let resuming = async {
                let upload = topic.upload(earlier.id).await?;
                Ok::<_, FileError>((upload.resume().await?, Some(upload)))
            };
            match resuming.await {
                Ok(resumed) => return Ok(resumed),
                // The file is still at its source, so nothing is lost but time.
                Err(error) => tracing::debug!(%error, "an upload cannot be resumed, and begins again"),
            }
        }
        abort(earlier).await;
        if stamp.size <= RESUMED_BYTES {
            return Ok((topic.put(description).await?, None));
        }
        let upload = topic.begin(description).await?;
        Ok((upload.resume().await?, Some(upload)))
    }
}

/// Aborts an upload. A failure is ignored, since the upload is then abandoned automatically.
async fn abort(upload: Option<Upload>) {
    if let Some(upload) = upload {
        let _ = upload.abort().await;
    }
}
