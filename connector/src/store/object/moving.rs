//! This module moves full segments from the disk to the bucket, one at a time.
//!
//! ```text
//! full -> written to the bucket -> read back -> recorded durably in the index -> deleted from the disk
//! ```
//!
//! After a crash at any step the segment is in at least one place. The next start uploads again every segment that the
//! index does not record as moved. When a segment is reclaimed on the disk, its object is deleted too, in case an
//! upload has left one.

use super::bucket::{Bucket, Contents, WRITE_TIMEOUT};
use super::recent::{self, Recent};
use crate::store::disk::{DiskStore, Medium};
use crate::store::{Presence, Record, Store, StoreError, unavailable};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use metrics::{Gauge, gauge};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use waybill_storage::journal::{Image, ReadError};
use waybill_tasks::Backoff;

const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How long to wait for a segment to be moved, so that its recent copies can be deleted.
const COPIES_GO_WITHIN: Duration = Duration::from_secs(30);
/// How many recent copies of a lost disk are imported at a time. Each holds up to 8 MiB, and most hold one batch.
const IMPORTS_AT_ONCE: usize = 16;
const LOOK_AT_COPIES_EVERY: Duration = Duration::from_millis(100);

/// State shared by the store and the task that moves segments.
#[derive(Debug)]
pub(super) struct SegmentMover {
    pub name: String,
    pub disk: DiskStore,
    pub bucket: Arc<Bucket>,
    pub recent: Option<Arc<Recent>>,
    /// Held while moving a segment and while destroying payloads, so that no payload is destroyed during its upload.
    pub one_at_a_time: tokio::sync::Mutex<()>,
    /// Set once the bucket has been compared with the index. That happens at the start, or later if the bucket was
    /// unavailable then.
    compared: OnceCell<()>,
    /// Damaged segments, which stay on the disk. Their readers get an error.
    unmovable: Mutex<BTreeSet<u64>>,
    /// Bytes that are only on the disk.
    only_here: AtomicU64,
    only_here_bytes: Gauge,
    newest: AtomicU64,
}

impl SegmentMover {
    pub fn new(name: &str, disk: DiskStore, bucket: Arc<Bucket>, recent: Option<Arc<Recent>>) -> Self {
        let only_here_bytes = gauge!("waybill_connector_waiting_bytes", "store" => name.to_owned());
        let moving = SegmentMover {
            name: name.to_owned(),
            disk,
            bucket,
            recent,
            one_at_a_time: tokio::sync::Mutex::default(),
            compared: OnceCell::new(),
            unmovable: Mutex::default(),
            only_here: AtomicU64::new(0),
            only_here_bytes,
            newest: AtomicU64::new(0),
        };
        moving.measure();
        // An earlier process may have been uploading the full segments, so treat their uploads as in doubt.
        let medium = moving.disk.medium();
        let is_full_here =
            |segment: &u64| medium.journal.has_segment(*segment) && segment < medium.journal.segment_numbers().end();
        medium
            .index
            .segments()
            .into_iter()
            .filter(is_full_here)
            .for_each(|segment| moving.bucket.end_upload(segment, false));
        moving
    }

    /// Bytes that are only on the disk, as of the last full segment.
    pub fn only_here(&self) -> u64 {
        self.only_here.load(Ordering::Acquire)
    }

    fn measure(&self) -> Option<u64> {
        let (bytes, first) = self.disk.medium().index.only_here();
        self.only_here.store(bytes, Ordering::Release);
        self.only_here_bytes.set(bytes as f64);
        first
    }

    /// Stores a payload, first in the bucket if so configured.
    pub async fn keep(&self, record: Record) -> Result<(), StoreError> {
        let copy = match &self.recent {
            Some(recent) => Some(recent.copy(record.clone()).await?),
            None => None,
        };
        let segment = self.keep_on_disk(record).await?;
        copy.inspect(|copy| copy.went_to(segment));
        Ok(())
    }

    /// Stores a payload without a recent copy, and returns its segment.
    pub async fn keep_on_disk(&self, record: Record) -> Result<u64, StoreError> {
        let segment = self.disk.append(record).await?.segment;
        if self.newest.fetch_max(segment, Ordering::AcqRel) < segment {
            self.measure();
        }
        Ok(segment)
    }

    /// Checks, once, that the bucket has no segment that the index lacks, and takes over the bucket's recent copies. A
    /// caller that has already listed the bucket passes `listed` to save a request.
    pub async fn compare(&self, listed: Option<Contents>) -> Result<(), StoreError> {
        let compare = || async {
            let medium = self.disk.medium();
            let Contents { segments, recent } = match listed {
                Some(listed) => listed,
                None => self.bucket.list().await?,
            };
            // An unknown segment may come from a lost disk, and its number could clash with one of ours.
            if let Some(segment) = segments.into_keys().find(|segment| !medium.has_segment(*segment)) {
                return Err(unavailable(format!(
                    "the bucket has a segment {segment} that this store does not know: restart it"
                )));
            }
            self.take_over(recent).await
        };
        self.compared.get_or_try_init(compare).await.copied()
    }

    /// Deals with the recent copies that earlier processes have left.
    pub async fn take_over(&self, names: Vec<String>) -> Result<(), StoreError> {
        let journal = self.disk.medium().journal.id();
        let (own, foreign) = names.into_iter().partition::<Vec<_>, _>(|name| recent::belongs_to(name, journal));
        let imports = stream::iter(foreign.clone()).map(|name| async move { self.import(&name).await });
        let payloads: u64 = imports.buffer_unordered(IMPORTS_AT_ONCE).try_collect::<Vec<_>>().await?.iter().sum();
        if !foreign.is_empty() {
            tracing::info!(store = self.name, payloads, "recovered payloads of a lost disk from the bucket");
        }
        match &self.recent {
            Some(recent) => recent.adopt(own),
            // The copies can be deleted, because the disk has every acknowledged payload in them.
            None => {
                for name in own {
                    self.bucket.delete_recent(&name).await?;
                }
            }
        }
        Ok(())
    }

    /// Imports a recent copy that belongs to a lost journal. Returns how many of its payloads were new.
    async fn import(&self, name: &str) -> Result<u64, StoreError> {
        let records = recent::payloads(self.bucket.read_recent(name).await?.unwrap_or_default());
        let taken = self.keep_missing(records).await?;
        self.bucket.delete_recent(name).await?;
        Ok(taken)
    }

    /// Stores any of these payloads that are missing here, and returns how many it has stored.
    pub async fn keep_missing(&self, records: Vec<Record>) -> Result<u64, StoreError> {
        let keeping = Vec::from_iter(self.missing(records).await?.into_iter().map(|record| self.keep(record)));
        Ok(try_join_all(keeping).await?.len() as u64)
    }

    /// Returns those of the payloads that are missing here, or that are here without their labels.
    pub async fn missing(&self, records: Vec<Record>) -> Result<Vec<Record>, StoreError> {
        let found = self.disk.find(records.iter().map(|record| record.commitment).collect()).await?;
        let mut missing = Vec::new();
        for (record, found) in records.into_iter().zip(found) {
            // A stored payload can lack its label, if the label was the last record of a segment that was reclaimed.
            let lacks_label = found == Presence::Unlabelled && record.label.is_some();
            missing.extend((found == Presence::Absent || lacks_label).then_some(record));
        }
        Ok(missing)
    }

    /// Waits until the segments that are full now are in the bucket, except those that will never be moved. Fails if
    /// an upload fails meanwhile, or makes no progress.
    pub async fn await_full_segments(&self) -> Result<(), StoreError> {
        let medium = self.disk.medium();
        let newest = *medium.journal.segment_numbers().end();
        let next = || medium.index.to_move(&self.unmovable.lock()).filter(|segment| *segment < newest);
        let began = tokio::time::Instant::now();
        while let Some(segment) = next() {
            let since = Instant::now();
            while next() == Some(segment) {
                self.bucket.check_writes_since(began)?;
                if since.elapsed() > WRITE_TIMEOUT + LONGEST_PAUSE {
                    return Err(unavailable(format!("segment {segment} does not reach the bucket")));
                }
                tokio::time::sleep(LOOK_AT_COPIES_EVERY).await;
            }
        }
        Ok(())
    }

    /// Waits until all segments up to this one are moved, then deletes their recent copies.
    pub async fn forget_copies_up_to(&self, segment: u64) -> Result<(), StoreError> {
        let Some(recent) = &self.recent else { return Ok(()) };
        let started = Instant::now();
        while self.measure().is_some_and(|first_here| first_here <= segment) {
            if started.elapsed() > COPIES_GO_WITHIN {
                let what = format!("copies of payloads up to segment {segment} are still in the bucket");
                return Err(StoreError::Unavailable(what));
            }
            // A mostly dead segment is never moved, so it must be reclaimed.
            self.disk.reclaim();
            tokio::time::sleep(LOOK_AT_COPIES_EVERY).await;
        }
        recent.forget_before(&self.bucket, segment + 1).await
    }

    /// Moves segments for ever. Safe to cancel: a partly uploaded object never becomes visible.
    pub async fn run(self: Arc<Self>) {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut is_failing = false;
        loop {
            match self.move_next().await {
                Ok(true) => {
                    if std::mem::take(&mut is_failing) {
                        tracing::info!(store = self.name, "the bucket is available again");
                    }
                    backoff.reset();
                }
                Ok(false) => self.disk.medium().index.filled.notified().await,
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(store = self.name, %error, "full segments cannot be moved now, and stay on the disk");
                    }
                    tokio::time::sleep(backoff.pause()).await;
                }
            }
        }
    }

    /// Moves the oldest full segment that is only on the disk. Returns false if there is none.
    async fn move_next(&self) -> Result<bool, StoreError> {
        self.compare(None).await?;
        let _alone = self.one_at_a_time.lock().await;
        let next = self.disk.medium().index.to_move(&self.unmovable.lock());
        // Clean up even if there is nothing to move, because segments that were reclaimed instead of moved have recent
        // copies too.
        let Some(segment) = next else { return self.forget_spent_copies().await.map(|()| false) };
        // Finish failed destructions before their removal records reach the bucket, because an index rebuilt from the
        // bucket would no longer list those payloads. An error does not stop the upload, since one object that cannot
        // be deleted would otherwise fill the disk.
        if let Err(error) = self.disk.on_medium(Medium::reclaim_condemned_objects).await {
            tracing::debug!(store = self.name, %error, "condemned objects cannot be reclaimed yet");
        }
        let bucket = self.bucket.clone();
        let image = self.disk.on_medium(move |medium| {
            Ok(medium.begin_move(segment, || bucket.begin_upload(segment)).then(|| medium.journal.image(segment)))
        });
        let moved = match image.await? {
            // The segment has been reclaimed since it was chosen.
            None => return Ok(true),
            Some(Ok(image)) => self.upload(segment, image).await,
            Some(Err(error @ ReadError::Corrupt { .. })) => {
                tracing::error!(store = self.name, segment, %error, "a damaged segment stays on the disk");
                self.unmovable.lock().insert(segment);
                self.bucket.end_upload(segment, false);
                return Ok(true);
            }
            Some(Err(error)) => Err(unavailable(error)),
        };
        self.bucket.end_upload(segment, moved.is_ok());
        moved?;
        self.forget_spent_copies().await?;
        // Reclaim what had to wait while the bucket was unavailable.
        self.disk.reclaim();
        Ok(true)
    }

    async fn forget_spent_copies(&self) -> Result<(), StoreError> {
        // Read the newest segment's number before measuring, because a segment that begins in between is also only on
        // the disk.
        let newest = *self.disk.medium().journal.segment_numbers().end();
        let first_here = self.measure().map_or(newest, |first| first.min(newest));
        let Some(recent) = &self.recent else { return Ok(()) };
        recent.forget_before(&self.bucket, first_here).await
    }

    async fn upload(&self, segment: u64, image: Image) -> Result<(), StoreError> {
        let object_bytes = self.bucket.write(segment, image).await?;
        self.disk.on_medium(move |medium| medium.moved(segment, object_bytes)).await?;
        tracing::debug!(store = self.name, segment, object_bytes, "a segment was moved to the bucket");
        Ok(())
    }
}
