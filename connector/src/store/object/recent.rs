//! This module copies payloads to the bucket while their segments are not full yet.
//!
//! It is for operators who want nothing acknowledged while it is on a single disk. Payloads that arrive during one
//! upload are batched into the next object. Copies are deleted once their payloads' segments are in the bucket. A store
//! that has lost its disk imports them when it opens. Each copy is named after its journal, so a store that still has
//! that journal does not import it.
//!
//! ```text
//! copy = payload | payload | ...        payload = length[4] | batch | salt[32] | commitment[32]
//! ```
//!
//! A payload with a label follows `length[4] | label | key[32] | LABELS[16]`, which releases up to 0.2 skip as damaged.

use super::bucket::Bucket;
use crate::model::gather;
use crate::store::disk::{LABELS, TRAILER_BYTES, payload_in, trailer};
use crate::store::{Labelled, Record, StoreError, closed};
use bytes::{Buf, Bytes};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use waybill_storage::journal::JournalId;
use waybill_tasks::Tasks;
use waybill_types::Commitment;

/// Payload bytes per object. A single payload may exceed it.
const COPY_BYTES: usize = 8 << 20;
/// Payloads that wait to be copied.
const QUEUE_LIMIT: usize = 4096;
const DELETES_AT_ONCE: usize = 16;

/// Writes copies.
#[derive(Debug)]
pub(super) struct Recent {
    /// How the names of this process's copies begin.
    prefix: String,
    /// The newest segment when this process started. No payload in an earlier process's copies is in a later segment.
    first_segment: u64,
    /// Counts the calls to `copy_again`, to give their objects distinct names.
    again: AtomicU64,
    queue: mpsc::Sender<QueuedBucketCopy>,
    room: Arc<Semaphore>,
    room_bytes: usize,
    written: Arc<Mutex<Vec<Arc<Copy>>>>,
}

#[derive(Debug)]
struct QueuedBucketCopy {
    record: Record,
    kept: oneshot::Sender<Result<Arc<Copy>, StoreError>>,
    _room: OwnedSemaphorePermit,
}

/// An object with copies. Each writer holds a reference until its payload is on the disk.
#[derive(Debug)]
pub(super) struct Copy {
    name: String,
    /// The oldest and the newest segment that one of its payloads went to.
    first_segment: AtomicU64,
    segment: AtomicU64,
    /// Set if the copy's write has failed, or if an earlier process made it. The copy may then hold payloads that never
    /// reached the disk. A deletion before this time might not be final, because the upload could still arrive.
    in_doubt_until: Option<Instant>,
}

impl Copy {
    fn new(name: String, segment: u64, in_doubt_until: Option<Instant>) -> Arc<Self> {
        let first_segment = AtomicU64::new(u64::MAX);
        Arc::new(Copy { name, first_segment, segment: AtomicU64::new(segment), in_doubt_until })
    }

    /// Records that one of its payloads was written to this segment.
    pub fn went_to(&self, segment: u64) {
        self.first_segment.fetch_min(segment, Ordering::AcqRel);
        self.segment.fetch_max(segment, Ordering::AcqRel);
    }
}

impl Recent {
    /// Copies payloads until `tasks` stop. `first_segment` is the journal's newest.
    pub fn start(
        bucket: Arc<Bucket>,
        journal: JournalId,
        first_segment: u64,
        room_bytes: usize,
        tasks: &Tasks,
    ) -> Self {
        let started_us = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
        let prefix = format!("{journal}-{started_us:016x}");
        let written = Arc::<Mutex<Vec<_>>>::default();
        let (queue, waiting) = mpsc::channel(QUEUE_LIMIT);
        tasks.essential("bucket-copies", run(bucket, prefix.clone(), waiting, written.clone()));
        let room_bytes = room_bytes.clamp(1, u32::MAX as usize);
        let room = Arc::new(Semaphore::new(room_bytes));
        Recent { prefix, first_segment, again: AtomicU64::new(0), queue, room, room_bytes, written }
    }

    /// Takes over the copies of our journal that earlier processes have left.
    pub fn adopt(&self, mut names: Vec<String>) {
        let mut written = self.written.lock();
        let known: HashSet<_> = written.iter().map(|copy| copy.name.clone()).collect();
        names.retain(|name| !name.starts_with(&self.prefix) && !known.contains(name));
        written.extend(names.into_iter().map(|name| Copy::new(name, self.first_segment, Some(Instant::now()))));
    }

    /// Returns the time from which all copies that are in doubt can be deleted, or `None` if no copy is in doubt.
    pub fn in_doubt_until(&self) -> Option<Instant> {
        self.written.lock().iter().filter_map(|copy| copy.in_doubt_until).max()
    }

    /// Whether any copy has payloads of a segment that is gone. The index no longer knows of that segment's removed
    /// payloads, which the copy may still hold.
    pub fn outlives_a_segment(&self, exists: impl Fn(u64) -> bool) -> bool {
        let segments = |copy: &Arc<Copy>| {
            let newest = copy.segment.load(Ordering::Acquire);
            copy.first_segment.load(Ordering::Acquire).min(newest).max(1)..=newest
        };
        let segments: Vec<_> = self.written.lock().iter().map(segments).collect();
        !segments.into_iter().flatten().all(exists)
    }

    /// Resolves when the payload is in the bucket.
    pub async fn copy(&self, record: Record) -> Result<Arc<Copy>, StoreError> {
        let bytes = record.size_bytes().clamp(1, self.room_bytes) as u32;
        let room = self.room.clone().acquire_many_owned(bytes).await.map_err(|_| closed())?;
        let (kept, is_kept) = oneshot::channel();
        self.queue.send(QueuedBucketCopy { record, kept, _room: room }).await.map_err(|_| closed())?;
        is_kept.await.map_err(|_| closed())?
    }

    /// Copies records that reclaiming has moved from the bucket, or from a full segment, to newer segments on the disk.
    pub async fn copy_again(
        &self,
        bucket: &Bucket,
        records: Vec<(Option<Labelled>, Bytes)>,
        newest: u64,
    ) -> Result<(), StoreError> {
        let name = format!("{}-again-{:08x}", self.prefix, self.again.fetch_add(1, Ordering::Relaxed));
        let parts = records.into_iter().flat_map(|(labelled, record)| frame(labelled, vec![record]));
        let (copied, copy) = write(bucket, name, parts.collect(), newest).await;
        // The records take a few megabytes, so the first of them may be in the previous segment.
        copy.went_to(newest.saturating_sub(1));
        self.written.lock().push(copy);
        copied
    }

    /// Deletes the copies whose payloads are all in segments before `first_here`, which is the first segment that is
    /// only on the disk.
    pub async fn forget_before(&self, bucket: &Bucket, first_here: u64) -> Result<(), StoreError> {
        let now = Instant::now();
        let is_spent = |copy: &&Arc<Copy>| {
            Arc::strong_count(copy) == 1
                && copy.segment.load(Ordering::Acquire) < first_here
                && copy.in_doubt_until.is_none_or(|until| until <= now)
        };
        // Copies stay in `written` until they are deleted, so that a concurrent call does not return before they are
        // gone.
        let spent: Vec<_> = self.written.lock().iter().filter(is_spent).map(|copy| copy.name.clone()).collect();
        for names in spent.chunks(DELETES_AT_ONCE) {
            try_join_all(names.iter().map(|name| bucket.delete_recent(name))).await?;
            self.written.lock().retain(|copy| !names.contains(&copy.name));
        }
        Ok(())
    }
}

async fn write(bucket: &Bucket, name: String, parts: Vec<Bytes>, segment: u64) -> (Result<(), StoreError>, Arc<Copy>) {
    let written = bucket.write_recent(&name, parts).await;
    let in_doubt_until = written.is_err().then(|| Instant::now() + bucket.late_write_limit);
    (written, Copy::new(name, segment, in_doubt_until))
}

async fn run(
    bucket: Arc<Bucket>,
    prefix: String,
    mut waiting: mpsc::Receiver<QueuedBucketCopy>,
    written: Arc<Mutex<Vec<Arc<Copy>>>>,
) {
    let mut number = 0_u64;
    while let Some(first) = waiting.recv().await {
        let queued = once(first).chain(from_fn(|| waiting.try_recv().ok()));
        let group = gather(queued, |waiting| waiting.record.size_bytes(), COPY_BYTES);
        number += 1;
        let parts = group.iter().flat_map(|QueuedBucketCopy { record, .. }| {
            let trailer = trailer(&record.salt, &record.commitment);
            frame(record.labelled(), record.parts.iter().cloned().chain([trailer]).collect())
        });
        let (copied, copy) = write(&bucket, format!("{prefix}-{number:08x}"), parts.collect(), 0).await;
        // Our own reference keeps the copy from being deleted until the writers have their references.
        written.lock().push(copy.clone());
        for waiting in group {
            let _ = waiting.kept.send(copied.clone().map(|()| copy.clone()));
        }
    }
}

fn frame(labelled: Option<Labelled>, mut record: Vec<Bytes>) -> Vec<Bytes> {
    let mut head = Vec::new();
    if let Some(labelled) = labelled {
        head.extend(((Labelled::BYTES + LABELS.0.len()) as u32).to_be_bytes());
        head.extend(labelled.to_bytes().into_iter().chain(LABELS.0));
    }
    head.extend((record.iter().map(Bytes::len).sum::<usize>() as u32).to_be_bytes());
    record.insert(0, head.into());
    record
}

/// Whether a copy belongs to this journal.
pub(super) fn belongs_to(name: &str, journal: JournalId) -> bool {
    name.starts_with(&format!("{journal}-"))
}

/// The intact payloads in a copy.
pub(super) fn payloads(mut copy: Bytes) -> Vec<Record> {
    let mut records = Vec::new();
    let mut labelled = None;
    while copy.len() > 4 {
        let length = copy.get_u32() as usize;
        if length > copy.len() || length < TRAILER_BYTES {
            break;
        }
        let record = copy.split_to(length);
        if let Some(label) = record.strip_suffix(&LABELS.0) {
            labelled = Labelled::from_bytes(label);
            continue;
        }
        let Some(payload @ Record { commitment, .. }) = payload_in(record) else { break };
        if Commitment::new(&[&payload.parts[0]], &payload.salt) == commitment {
            let label = labelled.filter(|labelled| labelled.key == commitment).map(|labelled| labelled.label);
            records.push(Record { label, ..payload });
        } else {
            tracing::error!(%commitment, "skipped a damaged copy of a payload");
        }
    }
    records
}
