//! The disk store keeps payloads in journal segment files with group commit, and finds them through an on-disk index.
//!
//! A record is `canonical batch | salt[32] | commitment[32]`. Its stream id is the first half of the commitment, so the
//! index can be rebuilt from record headers. As on the wire, the salt follows the batch.
//!
//! A payload's label is a separate record directly before the payload, which releases up to 0.2 skip. If a segment ends
//! between the label and the payload, reclaiming that segment copies both.
//!
//! Removals are written as records of their own, so rebuilding the index never brings a payload back. The bytes are
//! deleted with their segment: when less than half of a segment is live, [`reclaim`] copies the live records to the end
//! of the journal and deletes the file. [`destroy`] does not wait for that, and overwrites them.
//!
//! A damaged payload causes an error only for its reader. The store still opens and serves the others. If whole
//! segments are missing, the index detects the lost payloads: the store opens, logs an error that names them, and
//! counts them in `waybill_connector_lost_payloads_total`.
//!
//! Full segments may move to [another medium](elsewhere), as they do for the [object store](super::object). The index
//! still locates the payloads in them.

mod destroy;
pub(super) mod elsewhere;
mod index;
mod open;
mod reclaim;
mod room;
mod runs;
mod staged;

use super::{
    Census, Kept, Labelled, Pending, Presence, Reading, Record, Removed, Store, StoreError, closed, unavailable,
};
use crate::model::Writes;
use bytes::{BufMut, Bytes, BytesMut};
use elsewhere::RemoteSegments;
use index::Key;
pub(super) use index::Place;
use parking_lot::Mutex;
pub(super) use reclaim::{LABELS, Medium, REMOVALS, removals_in};
use room::Reserve;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use waybill_storage::journal::{self, AppendError, Journal, Position, ReadError};
use waybill_storage::table::{Resources, TableError};
use waybill_tasks::{Job, spawn_blocking};
use waybill_types::{Commitment, Digest, Salt};

/// Salt and commitment.
pub(super) const TRAILER_BYTES: usize = 64;

/// Once this many payload bytes are queued, a write does not wait for others to share its sync.
const WORTH_A_SYNC_BYTES: usize = 128 << 10;

/// How long closing waits for a running reclaim.
const RECLAIMING_ENDS_WITHIN: Duration = Duration::from_secs(5);

/// Settings of a disk store.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// The length of a segment file.
    pub segment_bytes: u64,
    /// See [`preallocate`](waybill_storage::journal::Options::preallocate).
    pub preallocate: bool,
    /// Payload bytes queued for the disk. Above this limit, writers wait.
    pub queue_bytes_limit: usize,
    /// The limit on unflushed index entries in memory. They are flushed at half of it.
    pub index_bytes_limit: u64,
    /// Whether a write waits for its sync.
    pub sync: bool,
    /// Disk space to leave free. Payloads are refused when less is available.
    pub reserved_bytes: u64,
}

impl Default for DiskOptions {
    fn default() -> Self {
        DiskOptions {
            segment_bytes: 64 << 20,
            preallocate: true,
            queue_bytes_limit: 64 << 20,
            index_bytes_limit: 8 << 20,
            sync: true,
            reserved_bytes: 256 << 20,
        }
    }
}

/// Why a disk store does not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The segment files cannot be opened.
    #[error(transparent)]
    Journal(#[from] journal::OpenError),
    /// The index cannot be opened. It is safe to delete the index, which is then rebuilt.
    #[error(transparent)]
    Index(#[from] TableError),
    /// The connector's progress notes cannot be opened or written.
    #[error("the connector's notes cannot be written: {0}")]
    Notes(#[from] sled::Error),
    /// The index must be compared with the segments on the other medium, which is unavailable.
    #[error("{} cannot be opened while its segments in the bucket are unavailable: {source}", dir.display())]
    Elsewhere {
        /// Where the store is on the disk.
        dir: PathBuf,
        /// Why the other medium is unavailable.
        source: StoreError,
    },
    /// A bucket or database denies access or does not exist. The message says which, and why.
    #[error("{0}")]
    Refused(String),
    /// There are newer segments elsewhere than on the disk.
    #[error("{} is older than its segments in the bucket. If the machine was reset to a snapshot, run \
         `waybill recover --was-reset`. If only this directory is old, move it away, and everything is read from the bucket", dir.display())]
    Outdated {
        /// Where the store is on the disk.
        dir: PathBuf,
    },
}

/// Payloads in segment files.
#[derive(Debug)]
pub struct DiskStore {
    medium: Arc<Medium>,
    queue: Arc<Semaphore>,
    queue_bytes_limit: usize,
    reserve: Reserve,
    lost_payloads: u64,
    /// The most recent reclaim task.
    reclaiming: Mutex<Option<Job<()>>>,
    /// The flushes of the index that are under way. Closing waits for them, because each keeps the index's directory
    /// locked.
    flushes: Writes,
}

impl DiskStore {
    /// Opens the store in `dir`; `name` is for metrics and messages. Blocks.
    pub fn open(name: &str, dir: &Path, resources: &Resources, options: &DiskOptions) -> Result<Self, OpenError> {
        Self::open_with(name, dir, resources, options, None)
    }

    /// Opens a store that has some of its segments on another medium. Blocks.
    pub(super) fn open_with(
        name: &str,
        dir: &Path,
        resources: &Resources,
        options: &DiskOptions,
        found: Option<RemoteSegments>,
    ) -> Result<Self, OpenError> {
        let (medium, lost_payloads) = open::open(name, dir, resources, options, found)?;
        let queue_bytes_limit = options.queue_bytes_limit.clamp(1, u32::MAX as usize);
        let queue = Arc::new(Semaphore::new(queue_bytes_limit));
        let medium = Arc::new(medium);
        let reserve = Reserve::new(dir, options.reserved_bytes);
        Ok(DiskStore {
            medium,
            queue,
            queue_bytes_limit,
            reserve,
            lost_payloads,
            reclaiming: Mutex::default(),
            flushes: Writes::default(),
        })
    }

    /// How many stored payloads were found missing when the store was opened.
    pub fn lost_payloads(&self) -> u64 {
        self.lost_payloads
    }

    #[cfg(test)]
    pub(crate) fn is_reclaiming(&self) -> bool {
        self.medium.is_reclaiming()
    }

    pub(super) fn medium(&self) -> &Arc<Medium> {
        &self.medium
    }

    /// Resolves with the payload's place when it is durable.
    pub(super) async fn append(&self, record: Record) -> Result<Position, StoreError> {
        let size_bytes = record.size_bytes();
        let length = u32::try_from(size_bytes + TRAILER_BYTES).map_err(|_| StoreError::TooLarge { size_bytes })?;
        self.reserve.check()?;
        self.flush_index();
        if !self.medium.index.has_room() {
            self.room_in_index().await;
        }
        let room = self.queue.clone().acquire_many_owned(size_bytes.clamp(1, self.queue_bytes_limit) as u32);
        // A cooperative yield here would reorder payloads, and `read_run` is fast only if they are in order.
        let room = tokio::task::unconstrained(room).await.map_err(|_| closed())?;
        let key = Key::from(&record.commitment);
        let labelled = record.labelled();
        let mut parts = record.parts;
        parts.push(trailer(&record.salt, &record.commitment));
        let (durable, is_durable) = oneshot::channel();
        let appended = self.medium.append(key, labelled, parts, length, None, move |position| {
            drop(room);
            // The waiter may be gone. The payload is stored regardless.
            let _ = durable.send(position);
        });
        let plug = appended.map_err(|error| match error {
            AppendError::RecordTooLarge { .. } => StoreError::TooLarge { size_bytes },
            AppendError::QueueFull { .. } | AppendError::Closed => StoreError::Unavailable(error.to_string()),
        })?;
        if plug.holds() && self.queue_bytes_limit - self.queue.available_permits() < WORTH_A_SYNC_BYTES {
            // Let payloads that arrived together join this sync. Otherwise the first would get a sync of its own, and
            // the rest would wait for two.
            tokio::task::yield_now().await;
        }
        drop(plug);
        is_durable.await.map_err(|_| closed())
    }

    async fn room_in_index(&self) {
        loop {
            let flushed = self.medium.index.flushed();
            self.flush_index();
            if self.medium.index.has_room() {
                return;
            }
            flushed.await;
        }
    }

    /// Sorts new rows into the index on a blocking thread, and flushes it once enough of it is in memory.
    fn flush_index(&self) {
        let flushes = self.medium.index.claim_flush();
        if flushes || self.medium.index.rows.claim() {
            let medium = self.medium.clone();
            let flush = self.flushes.begin();
            spawn_blocking("payload-store", move || {
                medium.index.rows.table();
                if flushes {
                    medium.flush_index();
                }
                drop((medium, flush));
            });
        }
    }

    /// Runs `work` on each payload's position, in a single blocking task for all of them.
    async fn at<T: Send + 'static>(
        &self,
        commitments: Vec<Commitment>,
        work: Work<T>,
    ) -> Vec<Result<Located<T>, StoreError>> {
        let medium = self.medium.clone();
        let count = commitments.len();
        let read = move |commitment: &Commitment| locate_one(&medium, commitment, work);
        let task = spawn_blocking("payload-store", move || commitments.iter().map(read).collect());
        task.await.unwrap_or_else(|_| (0..count).map(|_| Err(closed())).collect())
    }

    /// Reads the payloads that are on the local disk, and says where the others are.
    pub(super) async fn locate(&self, commitments: Vec<Commitment>) -> Vec<Result<Located<Kept>, StoreError>> {
        self.at(commitments, read_whole).await
    }

    /// The payload's salt if it is on the disk, or where it is.
    pub(super) async fn locate_salt(&self, commitment: Commitment) -> Result<Located<Salt>, StoreError> {
        self.at(vec![commitment], read_salt).await.pop().unwrap_or(Ok(Located::Nowhere))
    }

    /// Runs `work` on a blocking thread.
    pub(super) async fn on_medium<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Medium>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let medium = self.medium.clone();
        spawn_blocking("payload-store", move || work(&medium)).await.map_err(|_| closed())?
    }

    /// Starts reclaiming mostly dead segments, if there are any, on a blocking thread.
    pub(super) fn reclaim(&self) {
        if self.medium.claim_reclaim() {
            let medium = self.medium.clone();
            *self.reclaiming.lock() = Some(spawn_blocking("payload-store", move || medium.reclaim()));
        }
    }
}

/// Where a payload is.
#[derive(Debug)]
pub(super) enum Located<T> {
    /// On the local disk, with the data that was requested.
    Here(T),
    /// In a segment on the other medium, with the length of its object.
    Elsewhere(Place, u64),
    /// Never stored, or removed.
    Nowhere,
}

impl<T> Located<T> {
    fn here(self) -> Option<T> {
        match self {
            Located::Here(found) => Some(found),
            Located::Elsewhere(..) | Located::Nowhere => None,
        }
    }
}

impl Store for DiskStore {
    fn keep(&self, record: Record) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move { self.append(record).await.map(drop) })
    }

    fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>> {
        Box::pin(async move {
            let located = self.locate(commitments).await;
            located.into_iter().map(|located| located.map(Located::here)).collect()
        })
    }

    fn read_run(&self, commitments: Vec<Commitment>, bytes: usize) -> Pending<'_, Vec<Reading>> {
        Box::pin(async move {
            let count = commitments.len();
            let reading = self.on_medium(move |medium| {
                let alone = |commitment| locate_one(medium, commitment, read_whole).map(Located::here);
                let found = runs::read(medium, &commitments, bytes).into_iter().zip(&commitments);
                Ok(found.map(|(kept, commitment)| if kept.is_some() { Ok(kept) } else { alone(commitment) }).collect())
            });
            reading.await.unwrap_or_else(|error| (0..count).map(|_| Err(error.clone())).collect())
        })
    }

    fn suspect(&self, commitment: Commitment) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(self.on_medium(move |medium| medium.index.suspect(Key::from(&commitment)).map_err(unavailable)))
    }

    fn salt(&self, commitment: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>> {
        Box::pin(async move { self.locate_salt(commitment).await.map(Located::here) })
    }

    fn salts(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Option<Salt>>, StoreError>> {
        Box::pin(
            async move { self.at(commitments, read_salt).await.into_iter().map(|salt| Ok(salt?.here())).collect() },
        )
    }

    fn vouches(&self) -> bool {
        true
    }

    fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>> {
        Box::pin(self.on_medium(move |medium| {
            commitments.iter().map(|key| medium.index.presence(Key::from(key)).map_err(unavailable)).collect()
        }))
    }

    fn list(&self, after: Labelled, limit: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>> {
        Box::pin(self.on_medium(move |medium| medium.index.list(after, limit).map_err(unavailable)))
    }

    fn census(&self, from: Bytes) -> Pending<'_, Result<Census, StoreError>> {
        Box::pin(self.on_medium(move |medium| medium.index.census(&from).map_err(unavailable)))
    }

    fn settle(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move {
            if self.queue.available_permits() == self.queue_bytes_limit {
                return Ok(());
            }
            let (synced, is_synced) = oneshot::channel();
            self.medium.journal.sync(move || _ = synced.send(())).map_err(unavailable)?;
            is_synced.await.map_err(|_| closed())
        })
    }

    fn check(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move { self.reserve.check() })
    }

    fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async move {
            let removed = self.on_medium(move |medium| medium.remove(&commitments)).await?;
            self.reclaim();
            Ok(removed)
        })
    }

    fn destroy(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(async move {
            let removed = self.on_medium(move |medium| medium.overwrite(&commitments)).await?;
            self.reclaim();
            Ok(removed)
        })
    }

    fn room_for_copies(&self, stored_bytes: u64) -> u64 {
        self.reserve.room_for_copies(stored_bytes)
    }

    fn used_bytes(&self) -> u64 {
        self.medium.index.used_bytes()
    }

    fn close(&self) -> Pending<'_, ()> {
        let medium = self.medium.clone();
        self.queue.close();
        Box::pin(async move {
            let closing = medium.clone();
            // Any failure has already been logged.
            let _ = spawn_blocking("payload-store", move || closing.journal.close()).await;
            // The task stops at its next append, which finds the journal closed. But it may be in a slow remote read.
            let reclaiming = self.reclaiming.lock().take();
            if let Some(reclaiming) = reclaiming {
                let _ = tokio::time::timeout(RECLAIMING_ENDS_WITHIN, reclaiming).await;
            }
            self.flushes.earlier().await;
            let _ = spawn_blocking("payload-store", move || medium.flush_index()).await;
        })
    }
}

pub(super) fn trailer(salt: &Salt, commitment: &Commitment) -> Bytes {
    let mut trailer = BytesMut::with_capacity(TRAILER_BYTES);
    trailer.put_slice(&salt.0);
    trailer.put_slice(&commitment.0.0);
    trailer.freeze()
}

/// The payload that a record's trailer names, without a label. Its content is not checked.
pub(super) fn payload_in(record: Bytes) -> Option<Record> {
    let commitment = Commitment(Digest(*record.last_chunk()?));
    let Kept { batch, salt } = split(record, &commitment).ok()?;
    Some(Record { commitment, parts: vec![batch], salt, label: None })
}

/// Splits a record into batch and salt.
pub(super) fn split(mut record: Bytes, expected: &Commitment) -> Result<Kept, StoreError> {
    let Some(batch_bytes) = record.len().checked_sub(TRAILER_BYTES) else {
        return Err(StoreError::Corrupt("the record is shorter than its trailer".into()));
    };
    let trailer = record.split_off(batch_bytes);
    let mut salt = [0; 32];
    let mut commitment = [0; 32];
    salt.copy_from_slice(&trailer[..32]);
    commitment.copy_from_slice(&trailer[32..]);
    if Commitment(Digest(commitment)) != *expected {
        return Err(StoreError::Corrupt("the record belongs to another payload".into()));
    }
    Ok(Kept { batch: record, salt: Salt(salt) })
}

/// Reads all or part of a payload's record at its place. Returns `None` if that segment is not on the local disk.
type Work<T> = fn(&Journal, Place, &Commitment) -> Result<Option<T>, StoreError>;

fn locate_one<T>(medium: &Medium, commitment: &Commitment, work: Work<T>) -> Result<Located<T>, StoreError> {
    let mut tried = None;
    // If the segment is gone, look the payload up again, because reclaiming may have copied it to another segment since
    // the lookup.
    while let Some(place) = medium.place(Key::from(commitment))?.filter(|place| tried != Some(*place)) {
        match work(&medium.journal, place, commitment) {
            Ok(Some(found)) => return Ok(Located::Here(found)),
            Ok(None) => {}
            // A payload that was destroyed since the lookup is absent, and not damaged.
            Err(StoreError::Corrupt(_)) if medium.place(Key::from(commitment))? != Some(place) => continue,
            Err(error) => return Err(error),
        }
        if let Some(object_bytes) = medium.index.object(place.position.segment) {
            return Ok(Located::Elsewhere(place, object_bytes));
        }
        tried = Some(place);
    }
    Ok(Located::Nowhere)
}

fn read_whole(journal: &Journal, place: Place, commitment: &Commitment) -> Result<Option<Kept>, StoreError> {
    match journal.read_sized(place.position, place.length) {
        Ok(record) => split(record, commitment).map(Some),
        Err(error) => gone_or(error),
    }
}

fn read_salt(journal: &Journal, place: Place, commitment: &Commitment) -> Result<Option<Salt>, StoreError> {
    let from = u64::from(place.length).saturating_sub(TRAILER_BYTES as u64);
    match journal.read_range(place.position, from, TRAILER_BYTES) {
        Ok(trailer) => split(trailer, commitment).map(|kept| Some(kept.salt)),
        Err(error) => gone_or(error),
    }
}

/// A missing segment means that the payload is absent. Any other failure is an error.
fn gone_or<T>(error: ReadError) -> Result<Option<T>, StoreError> {
    match error {
        ReadError::UnknownSegment { .. } => Ok(None),
        ReadError::Corrupt { .. } => Err(StoreError::Corrupt(error.to_string())),
        ReadError::Io { .. } => Err(StoreError::Unavailable(error.to_string())),
    }
}
