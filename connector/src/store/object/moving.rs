//! Moves full segments from the disk to the bucket, one at a time.
//!
//! ```text
//! full -> written to the bucket -> read back -> recorded durably in the index -> deleted from the disk
//! ```
//!
//! After a crash at any step the segment is in at least one place. The next start uploads again whatever the index does
//! not record as moved.

use super::bucket::Bucket;
use super::recent::Recent;
use crate::store::disk::DiskStore;
use crate::store::{StoreError, closed};
use metrics::{Gauge, gauge};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use waybill_ledger::journal::ReadError;
use waybill_tasks::{Backoff, spawn_blocking};

const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How long to wait for a segment to be moved, so that its recent copies can be deleted.
const COPIES_GO_WITHIN: Duration = Duration::from_secs(30);
const LOOK_AT_COPIES_EVERY: Duration = Duration::from_millis(50);

/// State shared by the store and the task that moves segments.
#[derive(Debug)]
pub(super) struct Moving {
    pub name: String,
    pub disk: DiskStore,
    pub bucket: Arc<Bucket>,
    pub recent: Option<Arc<Recent>>,
    /// Held while moving a segment and while destroying payloads, so that no payload is destroyed during its upload.
    pub one_at_a_time: tokio::sync::Mutex<()>,
    /// Whether the bucket has been compared with the index. False if it was unavailable at the start.
    is_compared: AtomicBool,
    /// Damaged segments, which stay on the disk. Their readers get an error.
    unmovable: Mutex<BTreeSet<u64>>,
    /// Bytes that are only on the disk.
    only_here: AtomicU64,
    only_here_bytes: Gauge,
    newest: AtomicU64,
}

impl Moving {
    pub fn new(
        name: &str,
        disk: DiskStore,
        bucket: Arc<Bucket>,
        recent: Option<Arc<Recent>>,
        is_compared: bool,
    ) -> Self {
        let only_here_bytes = gauge!("waybill_connector_waiting_bytes", "store" => name.to_owned());
        let moving = Moving {
            name: name.to_owned(),
            disk,
            bucket,
            recent,
            one_at_a_time: tokio::sync::Mutex::default(),
            is_compared: AtomicBool::new(is_compared),
            unmovable: Mutex::default(),
            only_here: AtomicU64::new(0),
            only_here_bytes,
            newest: AtomicU64::new(0),
        };
        moving.measure();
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

    /// Records that a payload was written to this segment.
    pub fn went_to(&self, segment: u64) {
        if self.newest.fetch_max(segment, Ordering::AcqRel) < segment {
            self.measure();
        }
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
            tokio::time::sleep(LOOK_AT_COPIES_EVERY).await;
        }
        recent.forget_before(&self.bucket, segment + 1).await
    }

    /// Moves segments for ever. Safe to cancel: a partly uploaded object never becomes visible.
    pub async fn drive(self: Arc<Self>) {
        let (mut backoff, mut is_failing) = (Backoff::new(FIRST_PAUSE, LONGEST_PAUSE), false);
        loop {
            match self.move_next().await {
                Ok(true) => {
                    if std::mem::take(&mut is_failing) {
                        tracing::info!(store = self.name, "the bucket answers again");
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
        if !self.is_compared.load(Ordering::Acquire) {
            // Segments of a lost disk may have the same numbers.
            let known = self.disk.medium().index.objects();
            let unknown = self.bucket.list().await?.segments.into_keys().find(|segment| !known.contains(segment));
            if let Some(segment) = unknown.filter(|segment| !self.disk.medium().journal.has_segment(*segment)) {
                let what = format!("the bucket has a segment {segment} that this store does not know: restart it");
                return Err(StoreError::Unavailable(what));
            }
            self.is_compared.store(true, Ordering::Release);
        }
        let _alone = self.one_at_a_time.lock().await;
        let medium = self.disk.medium();
        let Some(segment) = medium.index.to_move(&self.unmovable.lock()) else { return Ok(false) };
        let reader = medium.clone();
        let image =
            spawn_blocking("payload-store", move || reader.journal.image(segment)).await.map_err(|_| closed())?;
        let image = match image {
            Ok(image) => image,
            // It was reclaimed meanwhile.
            Err(_) if !medium.journal.has_segment(segment) => return Ok(true),
            Err(error @ ReadError::Corrupt { .. }) => {
                tracing::error!(store = self.name, segment, %error, "a damaged segment stays on the disk");
                self.unmovable.lock().insert(segment);
                return Ok(true);
            }
            Err(error) => return Err(StoreError::Unavailable(error.to_string())),
        };
        let object_bytes = self.bucket.write(segment, image).await?;
        let mover = medium.clone();
        let moved = spawn_blocking("payload-store", move || mover.moved(segment, object_bytes)).await;
        if !moved.map_err(|_| closed())?? {
            self.bucket.delete(segment).await?;
        }
        tracing::debug!(store = self.name, segment, object_bytes, "a segment was moved to the bucket");
        let first_here = self.measure();
        if let Some(recent) = &self.recent {
            recent.forget_before(&self.bucket, first_here.unwrap_or(u64::MAX)).await?;
        }
        // Reclaim what had to wait while the bucket was unavailable.
        self.disk.reclaim();
        Ok(true)
    }
}
