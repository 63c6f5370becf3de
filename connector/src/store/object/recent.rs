//! Copies in the bucket of payloads whose segments are not full yet, for operators who want nothing acknowledged while
//! it is on a single disk.
//!
//! Payloads that arrive during one upload are batched into the next object. Copies are deleted once their payloads'
//! segments are in the bucket. A store that has lost its disk imports them when it opens. Each copy is named after its
//! journal, so a store that still has that journal does not import it.
//!
//! ```text
//! copy = payload | payload | ...        payload = length[4] | batch | salt[32] | commitment[32]
//! ```

use super::bucket::Bucket;
use crate::model::gather;
use crate::store::disk::{TRAILER_BYTES, split, trailer};
use crate::store::{Record, StoreError, closed};
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use waybill_ledger::journal::JournalId;
use waybill_tasks::Tasks;
use waybill_types::{Commitment, Digest};

/// Payload bytes per object. A single payload may exceed it.
const COPY_BYTES: usize = 8 << 20;
/// Payloads that wait to be copied.
const QUEUE_LIMIT: usize = 4096;

/// Writes copies.
#[derive(Debug)]
pub(super) struct Recent {
    journal: JournalId,
    /// Counts the calls to `copy_again`, to give their objects distinct names.
    again: AtomicU64,
    queue: mpsc::Sender<Waiting>,
    room: Arc<Semaphore>,
    room_bytes: usize,
    written: Arc<Mutex<Vec<Arc<Copy>>>>,
}

#[derive(Debug)]
struct Waiting {
    record: Record,
    kept: oneshot::Sender<Result<Arc<Copy>, StoreError>>,
    _room: OwnedSemaphorePermit,
}

/// An object with copies. Each writer holds a reference until its payload is on the disk.
#[derive(Debug)]
pub(super) struct Copy {
    name: String,
    /// The newest segment that one of its payloads went to.
    segment: AtomicU64,
}

impl Copy {
    /// Records that one of its payloads was written to this segment.
    pub fn went_to(&self, segment: u64) {
        self.segment.fetch_max(segment, Ordering::AcqRel);
    }
}

impl Recent {
    /// Copies payloads until `tasks` stop. `left` names the copies from an earlier run, whose payloads are in segments up to
    /// `newest`.
    pub fn start(
        bucket: Arc<Bucket>,
        journal: JournalId,
        left: Vec<String>,
        newest: u64,
        room_bytes: usize,
        tasks: &Tasks,
    ) -> Self {
        let copies = left.into_iter().map(|name| Arc::new(Copy { name, segment: AtomicU64::new(newest) })).collect();
        let written = Arc::new(Mutex::new(copies));
        let (queue, waiting) = mpsc::channel(QUEUE_LIMIT);
        tasks.essential("bucket-copies", drive(bucket, journal, waiting, written.clone()));
        let room_bytes = room_bytes.clamp(1, u32::MAX as usize);
        Recent {
            journal,
            again: AtomicU64::new(0),
            queue,
            room: Arc::new(Semaphore::new(room_bytes)),
            room_bytes,
            written,
        }
    }

    /// Resolves when the payload is in the bucket.
    pub async fn copy(&self, record: Record) -> Result<Arc<Copy>, StoreError> {
        let bytes = record.size_bytes().clamp(1, self.room_bytes) as u32;
        let room = self.room.clone().acquire_many_owned(bytes).await.map_err(|_| closed())?;
        let (kept, is_kept) = oneshot::channel();
        self.queue.send(Waiting { record, kept, _room: room }).await.map_err(|_| closed())?;
        is_kept.await.map_err(|_| closed())?
    }

    /// Copies records that reclaiming has moved from the bucket, or from a full segment, to newer segments on the disk.
    pub async fn copy_again(&self, bucket: &Bucket, records: Vec<Bytes>, newest: u64) -> Result<(), StoreError> {
        let number = self.again.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}-{:016x}-again-{number:08x}", self.journal, now_us());
        let framed = |record: Bytes| [Bytes::copy_from_slice(&(record.len() as u32).to_be_bytes()), record];
        bucket.write_recent(&name, records.into_iter().flat_map(framed).collect()).await?;
        self.written.lock().push(Arc::new(Copy { name, segment: AtomicU64::new(newest) }));
        Ok(())
    }

    /// Deletes copies of payloads whose segments are in the bucket: all before `first_here`.
    pub async fn forget_before(&self, bucket: &Bucket, first_here: u64) -> Result<(), StoreError> {
        let is_of_use =
            |copy: &Arc<Copy>| Arc::strong_count(copy) > 1 || copy.segment.load(Ordering::Acquire) >= first_here;
        let (keep, forget): (Vec<_>, Vec<_>) = self.written.lock().drain(..).partition(is_of_use);
        self.written.lock().extend(keep);
        for (at, copy) in forget.iter().enumerate() {
            if let Err(error) = bucket.delete_recent(&copy.name).await {
                self.written.lock().extend(forget[at..].iter().cloned());
                return Err(error);
            }
        }
        Ok(())
    }
}

async fn drive(
    bucket: Arc<Bucket>,
    journal: JournalId,
    mut waiting: mpsc::Receiver<Waiting>,
    written: Arc<Mutex<Vec<Arc<Copy>>>>,
) {
    let started = now_us();
    let mut number = 0_u64;
    while let Some(first) = waiting.recv().await {
        let queued = once(first).chain(from_fn(|| waiting.try_recv().ok()));
        let group = gather(queued, |waiting| waiting.record.size_bytes(), COPY_BYTES);
        number += 1;
        let name = format!("{journal}-{started:016x}-{number:08x}");
        let parts = group.iter().flat_map(|waiting| frame(&waiting.record)).collect();
        let copied = bucket.write_recent(&name, parts).await;
        let copy = Arc::new(Copy { name, segment: AtomicU64::new(0) });
        for waiting in group {
            let _ = waiting.kept.send(copied.clone().map(|()| copy.clone()));
        }
        // Only after the writers hold it: an unreferenced copy could be deleted before its payloads are on the disk.
        written.lock().push(copy);
    }
}

fn now_us() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros())
}

fn frame(record: &Record) -> Vec<Bytes> {
    let length = (record.size_bytes() + TRAILER_BYTES) as u32;
    let mut parts = vec![Bytes::copy_from_slice(&length.to_be_bytes())];
    parts.extend_from_slice(&record.parts);
    parts.push(trailer(&record.salt, &record.commitment));
    parts
}

/// Whether a copy belongs to this journal.
pub(super) fn belongs_to(name: &str, journal: JournalId) -> bool {
    name.starts_with(&format!("{journal}-"))
}

/// The intact payloads in a copy.
pub(super) fn payloads(mut copy: Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    while copy.len() > 4 {
        let length = copy.get_u32() as usize;
        if length > copy.len() || length < TRAILER_BYTES {
            break;
        }
        let record = copy.split_to(length);
        let mut commitment = [0; 32];
        commitment.copy_from_slice(&record[length - 32..]);
        let commitment = Commitment(Digest(commitment));
        match split(record, &commitment) {
            Ok(kept) if Commitment::new(&[&kept.batch], &kept.salt) == commitment => {
                records.push(Record { commitment, parts: vec![kept.batch], salt: kept.salt });
            }
            _ => tracing::error!(%commitment, "skipped a damaged copy of a payload"),
        }
    }
    records
}
