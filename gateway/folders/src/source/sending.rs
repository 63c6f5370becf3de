//! The upload of one original. Its stamp is checked after each read, so no file appears that is made of two states.

use super::Source;
use super::tracker::{Outcome, Seen, Sent};
use crate::medium::CHUNKS_AHEAD;
use crate::originals::Original;
use crate::session::Failure;
use crate::state::Key;
use futures_util::TryStreamExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use waybill_broker::files::{Commit, Description, File, FileError, Upload, Writer};
use waybill_types::files::{CHUNK_BYTES, DropReason};
use waybill_types::{Codec, Offset, hex};

/// A larger file goes on where it stopped. That costs one more batch.
const RESUMED_BYTES: u64 = 8 << 20;
const LARGE_AT_ONCE: usize = 3;
/// What all other files may have read ahead.
const SMALL_BYTES_AT_ONCE: usize = 24 << 20;
/// The attribute of an upload that says which source has begun it.
pub(super) const SOURCE: &str = "source";

/// Limits memory. Large files have their own turns, so that small ones pass them.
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

impl Source {
    pub(super) async fn send(&self, key: Key, seen: &Seen) -> Result<Outcome, Failure> {
        let (_room, medium) = (self.room.take(seen.stamp.size).await, &self.origin.settings.medium);
        let (writer, upload) = self.writer(key, seen).await?;
        let mut id = writer.id();
        let (manifest, sha256) = match (self.write(key, seen, writer, &mut id).await, id) {
            (Ok(file), _) => (file.entry.base_offset, file.manifest.sha256),
            // It counts as sent, or the erasure would only make it begin again.
            (Err(_), Some(id)) if self.dropped(id)? == Some(DropReason::Erased) => {
                (id, medium.sha256(&seen.name, seen.stamp).await?)
            }
            (Err(failure @ Failure::Topic(FileError::Unavailable(_))), _) => return Err(failure),
            (Err(failure), _) => {
                abort(upload).await;
                return Err(failure);
            }
        };
        let content = self.session.state.key(&sha256.0);
        Ok(Outcome::Remember(Sent { manifest, size: seen.stamp.size, content, stamp: Some(seen.stamp) }))
    }

    /// Aborts the earlier uploads whose originals a scan has not found.
    pub(super) async fn abort_unclaimed(&self) {
        let unclaimed: Vec<_> = self.uploads.lock().extract_if(|key, _| !self.tracker.lock().is_busy(key)).collect();
        for (_, upload) in unclaimed {
            abort(Some(upload)).await;
        }
    }

    /// With its upload, if that outlives the writer.
    async fn writer(&self, key: Key, Seen { name, stamp }: &Seen) -> Result<(Writer, Option<Upload>), Failure> {
        let (topic, state) = (&self.session.topic, &self.session.state);
        let original = Original { topic: topic.ledger().topic, name: name.to_string(), stamp: *stamp }.to_bytes();
        let mut description = Description { name: name.to_string(), ..Description::default() };
        if stamp.size > u64::from(CHUNK_BYTES) {
            stamp.check(self.origin.settings.medium.stamp(name).await?)?;
            let token = hex::encode(&state.key(&original));
            description.attributes = [(SOURCE.into(), state.id()), ("original".into(), token)].into();
        }
        let (topic, earlier) = (topic.in_place(original), self.uploads.lock().remove(&key));
        if let Some(earlier) = earlier.as_ref().filter(|earlier| earlier.description == description)
            && let Ok(upload) = topic.upload(earlier.id).await
            && let Ok(writer) = upload.resume().await
        {
            return Ok((writer, Some(upload)));
        }
        abort(earlier).await;
        if stamp.size <= RESUMED_BYTES {
            return Ok((topic.put(description).await?, None));
        }
        let upload = topic.begin(description).await?;
        Ok((upload.resume().await?, Some(upload)))
    }

    async fn write(&self, key: Key, seen: &Seen, mut writer: Writer, id: &mut Option<Offset>) -> Result<File, Failure> {
        let mut content = self.origin.settings.medium.content(&seen.name, seen.stamp, writer.position());
        while let Some(bytes) = content.try_next().await? {
            writer.write(bytes).await?;
            *id = writer.id();
        }
        let end = self.session.reader()?.log_end_offset();
        self.committing.lock().insert(key, end);
        Ok(writer.commit(Commit::default()).await?)
    }
}

/// An upload that cannot be aborted is abandoned by itself.
async fn abort(upload: Option<Upload>) {
    if let Some(upload) = upload {
        let _ = upload.abort().await;
    }
}
