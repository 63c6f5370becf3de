//! The object store keeps payloads in a bucket: S3, Google Cloud Storage, Azure Blob Storage, or a compatible service.
//!
//! ```text
//! keep   -> the disk store, synced: acknowledged -> segment full -> moved to the bucket, deleted locally
//!           (or first a copy in the bucket, then the disk, and only then acknowledged)
//! read   -> index lookup -> the disk, or a range of an object through a bounded cache
//! remove -> a removal record, as on disk; the live part of a mostly dead object is copied, and the object deleted
//! ```
//!
//! This is the [disk store](super::disk) with its full segments in the bucket. The disk needs space for the index and
//! for segments not yet uploaded. An unavailable bucket delays only the readers that need it, until `local_bytes_limit`
//! is reached. Writes are then refused until the bucket is back.
//!
//! # Effects of a loss
//! | lost | effect |
//! |---|---|
//! | the index | it is rebuilt from the objects' listings and the segments on disk |
//! | the whole disk | the bucket's contents are recovered; uncopied payloads in segments that were not full are lost |
//! | an object | its payloads are lost; as for a segment on disk, the log and a metric report it |
//!
//! Payloads removed shortly before the disk was lost may reappear. They are removed again, because the connector's
//! progress notes were lost with the disk too.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `address` | bucket, prefix, credentials |
//! | `requests` | the bucket's HTTP clients, and the handling of redirects |
//! | [`listing`], `refusal` | exact keys and error codes, for buckets that other programs use too |
//! | `bucket` | object names and all requests |
//! | `format` | the layout of an object |
//! | `blocks` | the read cache |
//! | `inherited` | the payloads of a disk that was reset |
//! | `adoption` | the payloads that a dismissed node has left in the bucket |
//! | `moving` | the task that moves segments |
//! | `recent` | copies of payloads whose segments are not full yet |

mod address;
mod adoption;
mod blocks;
mod bucket;
mod format;
pub(crate) mod inherited;
pub mod listing;
mod moving;
mod recent;
mod refusal;
mod requests;

pub use address::{BucketAddress, BucketClient};
pub use refusal::Refusal;

use super::disk::elsewhere::RemoteSegments;
use super::disk::{DiskOptions, DiskStore, Located, Medium, OpenError, Place, TRAILER_BYTES, split};
use super::{
    Adopter, Census, Kept, Labelled, Pending, Presence, Reading, Record, Removed, Store, StoreError, closed,
    unavailable,
};
use crate::model::Writes;
use bucket::Bucket;
use bytes::Bytes;
use format::framed;
use futures_util::StreamExt;
use futures_util::stream;
use moving::SegmentMover;
use recent::Recent;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use waybill_storage::journal::payload_in;
use waybill_storage::table::Resources;
use waybill_tasks::{Tasks, spawn_blocking};
use waybill_types::{Commitment, NetworkId, NodeId, Salt};

/// Payloads that are fetched from the bucket at once for one reader.
const READS_AT_ONCE: usize = 8;

/// Smaller than for the disk store, because segments are uploaded from memory and mostly dead ones are read back.
const SEGMENT_BYTES: u64 = 32 << 20;

/// Settings of an object store.
#[derive(Clone, Debug)]
pub struct ObjectOptions {
    /// The bucket, the prefix within it, and the credentials.
    pub address: BucketAddress,
    /// Whether a write also waits until the bucket has a copy.
    pub wait_for_bucket: bool,
    /// The limit on local bytes not yet uploaded. Above it, writes are refused.
    pub local_bytes_limit: u64,
    /// Cache size for recently read parts of objects.
    pub cache_bytes_limit: usize,
    /// How long the bucket may still complete an upload after we have given up on it. No request can cancel an upload,
    /// or ask what became of it.
    pub late_write_limit: Duration,
}

impl ObjectOptions {
    /// The defaults: acknowledge once synced to disk, use up to 10 GiB of disk, and cache 32 MiB each for outbox and
    /// inbox.
    pub fn new(address: BucketAddress) -> Self {
        ObjectOptions {
            address,
            wait_for_bucket: false,
            local_bytes_limit: 10 << 30,
            cache_bytes_limit: 32 << 20,
            late_write_limit: Duration::from_secs(15),
        }
    }

    /// Fails unless the bucket answers now, and lets this node in.
    pub(crate) async fn check(&self, name: &str, node: NodeId) -> Result<(), String> {
        Bucket::new(name, node.0, self)?.check_access().await?.map_err(|error| error.to_string())
    }

    /// Returns these settings with the network's own prefix appended, because nodes of two networks may have the same
    /// number.
    pub(crate) fn of_network(&self, network: &NetworkId) -> Self {
        let name: String = network.0.to_string().chars().take(16).collect();
        ObjectOptions { address: self.address.part(&name), ..self.clone() }
    }
}

/// Stores payloads in objects, and the newest ones on disk.
#[derive(Debug)]
pub struct ObjectStore {
    moving: Arc<SegmentMover>,
    local_bytes_limit: u64,
    /// The writes that are waiting for their copy in the bucket.
    writes: Writes,
    /// The time until which copies that an earlier process was uploading may still appear in the bucket.
    late_copies_until: Instant,
    tasks: Tasks,
}

impl ObjectStore {
    /// Opens the store `name` of a node, whose part on the disk is in `dir`.
    pub(crate) async fn open(
        name: &str,
        node: NodeId,
        dir: &Path,
        resources: &Resources,
        disk: &DiskOptions,
        options: &ObjectOptions,
        tasks: &Tasks,
    ) -> Result<Self, OpenError> {
        let unusable = |source| OpenError::Elsewhere { dir: dir.to_owned(), source };
        let refused = |what| super::choice::refused(&options.address, what);
        let bucket = Arc::new(Bucket::new(name, node.0, options).map_err(refused)?);
        let contents = match bucket.check_access().await.map_err(refused)? {
            Ok(()) => bucket.list().await,
            Err(error) => Err(error),
        };
        if let Err(error) = &contents {
            tracing::warn!(store = name, %error, "the bucket is unavailable: opening the store from the local disk, if possible");
        }
        let objects = contents.as_ref().map(|contents| contents.segments.clone()).map_err(StoreError::clone);
        let found = RemoteSegments { elsewhere: bucket.clone(), objects };
        let disk_options = DiskOptions { segment_bytes: disk.segment_bytes.min(SEGMENT_BYTES), ..disk.clone() };
        let name_here = name.to_owned();
        let dir_here = dir.to_owned();
        let shared = resources.clone();
        let opening = move || DiskStore::open_with(&name_here, &dir_here, &shared, &disk_options, Some(found));
        let opened = spawn_blocking("payload-store", opening).await;
        let store = opened.map_err(|_| unusable(closed()))??;
        let journal = &store.medium().journal;
        let id = journal.id();
        let newest = *journal.segment_numbers().end();
        let tasks = tasks.group();
        let start = || Arc::new(Recent::start(bucket.clone(), id, newest, disk.queue_bytes_limit, &tasks));
        let recent = options.wait_for_bucket.then(start);
        if let Some(recent) = &recent {
            // Set once, here.
            let _ = bucket.recent.set(Arc::downgrade(recent));
        }
        let late_copies_until =
            Instant::now() + if recent.is_some() { options.late_write_limit } else { Duration::ZERO };
        let moving = Arc::new(SegmentMover::new(name, store, bucket, recent));
        let local_bytes_limit = options.local_bytes_limit;
        let writes = Writes::default();
        let store = ObjectStore { moving, local_bytes_limit, writes, late_copies_until, tasks };
        if let Ok(contents) = contents {
            store.moving.compare(Some(contents)).await.map_err(unusable)?;
        }
        inherited::import(&store.moving, dir, resources, disk).await?;
        store.tasks.restarting("segment-mover", store.moving.clone(), SegmentMover::run);
        Ok(store)
    }

    /// See [`Store::destroy`]. Also deletes the copies of writes that have failed, which no index knows.
    async fn destroy_all(&self, commitments: Vec<Commitment>) -> Result<Removed, StoreError> {
        let SegmentMover { disk, bucket, recent, .. } = &*self.moving;
        self.moving.compare(None).await?;
        if recent.is_some() {
            sleep_until(self.late_copies_until).await;
            self.moving.take_over(bucket.list().await?.recent).await?;
        }
        let in_doubt_until = recent.as_ref().and_then(|recent| recent.in_doubt_until());
        sleep_until(in_doubt_until.unwrap_or_else(Instant::now)).await;
        let alone = self.moving.one_at_a_time.lock().await;
        let recent = recent.clone();
        let is_in_doubt = in_doubt_until.is_some();
        let destroy = move |medium: &Arc<Medium>| {
            let destroyed = medium.destroy(&commitments, is_in_doubt)?;
            if is_in_doubt || !destroyed.segments.is_empty() {
                return Ok((destroyed, true));
            }
            match recent.is_some_and(|recent| recent.outlives_a_segment(|segment| medium.has_segment(segment))) {
                true => Ok((medium.destroy(&[], true)?, true)),
                false => Ok((destroyed, false)),
            }
        };
        let (destroyed, has_more) = disk.on_medium(destroy).await?;
        drop(alone);
        if !has_more {
            return Ok(destroyed.removed);
        }
        self.moving.forget_copies_up_to(destroyed.newest).await?;
        let left = bucket.list().await?.segments;
        if let Some(segment) = destroyed.segments.iter().find(|segment| left.contains_key(segment)) {
            bucket.delete(*segment).await?;
            return Err(unavailable(format!("the bucket still lists segment {segment}, which was deleted")));
        }
        disk.medium().index.clear_condemned(&destroyed.segments);
        Ok(destroyed.removed)
    }

    /// Reports the objects that have disappeared without us deleting them.
    async fn look_for_losses(&self) -> Result<(), StoreError> {
        let mut expected = self.moving.disk.medium().index.objects();
        let listed = self.moving.bucket.list().await?.segments;
        expected.retain(|segment| !listed.contains_key(segment));
        let report = move |medium: &Arc<Medium>| {
            expected.into_iter().for_each(|segment| medium.lost(segment));
            Ok(())
        };
        self.moving.disk.on_medium(report).await
    }

    /// How many stored payloads were found missing when the store was opened.
    #[cfg(test)]
    pub fn lost_payloads(&self) -> u64 {
        self.moving.disk.lost_payloads()
    }

    /// Reads the payload at `place` in the bucket, following it if it has moved.
    async fn fetch(&self, commitment: Commitment, place: Place, object_bytes: u64) -> Reading {
        let range = |place: Place| framed(place.position.offset, place.length);
        let Some((place, framed)) = self.follow(commitment, place, object_bytes, range).await? else { return Ok(None) };
        match framed {
            Part::Kept(kept) => Ok(Some(kept)),
            Part::Bytes(framed) => {
                let payload = payload_in(&framed, place.position);
                let damaged = || StoreError::Corrupt(format!("the record at {} fails its checksum", place.position));
                split(payload.ok_or_else(damaged)?, &commitment).map(Some)
            }
        }
    }

    /// Reads part of a record. If its segment is reclaimed during the read, follows it to its new place.
    async fn follow(
        &self,
        commitment: Commitment,
        mut place: Place,
        mut object_bytes: u64,
        range: impl Fn(Place) -> Range<u64>,
    ) -> Result<Option<(Place, Part)>, StoreError> {
        loop {
            let segment = place.position.segment;
            if let Some(bytes) = self.moving.bucket.read(segment, range(place), object_bytes).await? {
                return Ok(Some((place, Part::Bytes(bytes))));
            }
            match self.moving.disk.locate(vec![commitment]).await.pop().unwrap_or(Ok(Located::Nowhere))? {
                Located::Here(kept) => return Ok(Some((place, Part::Kept(kept)))),
                Located::Nowhere => return Ok(None),
                Located::Elsewhere(now, bytes) if now != place => (place, object_bytes) = (now, bytes),
                Located::Elsewhere(..) => {
                    if !self.moving.bucket.is_gone(segment).await? {
                        return Err(StoreError::Unavailable(format!("the object of segment {segment} cannot be read")));
                    }
                    let medium = self.moving.disk.medium().clone();
                    let _ = spawn_blocking("payload-store", move || medium.lost(segment)).await;
                    return Ok(None);
                }
            }
        }
    }
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// What was read of a record.
enum Part {
    /// A range of an object.
    Bytes(Bytes),
    /// The payload is on the disk now.
    Kept(Kept),
}

impl Store for ObjectStore {
    fn keep(&self, record: Record) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let waiting = self.moving.only_here();
            if waiting > self.local_bytes_limit {
                let what = format!("{waiting} bytes wait for the bucket, which is the limit for the local disk");
                return Err(StoreError::Unavailable(what));
            }
            match self.moving.recent {
                // Run the write as a job, so that dropping the future does not cancel it. Stopping the tasks ends its
                // wait for the bucket.
                Some(_) => {
                    let moving = self.moving.clone();
                    let write = self.writes.begin();
                    let writing = self.tasks.graceful_job("bucket-write", async move {
                        let _write = write;
                        moving.keep(record).await
                    });
                    writing.await.map_err(|_| closed())?
                }
                None => self.moving.keep(record).await,
            }
        })
    }

    fn read(&self, commitments: Vec<Commitment>) -> Pending<'_, Vec<Reading>> {
        Box::pin(async move {
            let located = self.moving.disk.locate(commitments.clone()).await;
            let read = |(commitment, located)| async move {
                match located? {
                    Located::Here(kept) => Ok(Some(kept)),
                    Located::Nowhere => Ok(None),
                    Located::Elsewhere(place, object_bytes) => self.fetch(commitment, place, object_bytes).await,
                }
            };
            stream::iter(commitments.into_iter().zip(located)).map(read).buffered(READS_AT_ONCE).collect().await
        })
    }

    fn salt(&self, commitment: Commitment) -> Pending<'_, Result<Option<Salt>, StoreError>> {
        Box::pin(async move {
            let (place, object_bytes) = match self.moving.disk.locate_salt(commitment).await? {
                Located::Here(salt) => return Ok(Some(salt)),
                Located::Nowhere => return Ok(None),
                Located::Elsewhere(place, object_bytes) => (place, object_bytes),
            };
            let range = |place: Place| {
                let end = framed(place.position.offset, place.length).end;
                end - TRAILER_BYTES as u64..end
            };
            match self.follow(commitment, place, object_bytes, range).await? {
                Some((_, Part::Bytes(trailer))) => split(trailer, &commitment).map(|kept| Some(kept.salt)),
                Some((_, Part::Kept(kept))) => Ok(Some(kept.salt)),
                None => Ok(None),
            }
        })
    }

    fn remove(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        self.moving.disk.remove(commitments)
    }

    fn destroy(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Removed, StoreError>> {
        Box::pin(self.destroy_all(commitments))
    }

    fn find(&self, commitments: Vec<Commitment>) -> Pending<'_, Result<Vec<Presence>, StoreError>> {
        self.moving.disk.find(commitments)
    }

    fn list(&self, after: Labelled, limit: usize) -> Pending<'_, Result<Vec<Labelled>, StoreError>> {
        self.moving.disk.list(after, limit)
    }

    fn census(&self, from: Bytes) -> Pending<'_, Result<Census, StoreError>> {
        Box::pin(async move {
            if from.is_empty() {
                self.look_for_losses().await?;
            }
            self.moving.disk.census(from).await
        })
    }

    /// An upload that arrives late adds no payload to the store, so only a destruction has to wait for it.
    fn settle(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.writes.earlier().await;
            self.moving.disk.settle().await
        })
    }

    fn check(&self) -> Pending<'_, Result<(), StoreError>> {
        Box::pin(async move { self.moving.disk.check().await.and(self.moving.bucket.check().await) })
    }

    fn destroys_in_bulk(&self) -> bool {
        true
    }

    fn charges_for_reads(&self) -> bool {
        true
    }

    fn room_for_copies(&self, _stored_bytes: u64) -> u64 {
        // Ignore the partner's stored bytes, because nearly all of them are in the bucket and not on the disk.
        self.moving.disk.room_for_copies(0)
    }

    fn adopter(&self) -> Option<&dyn Adopter> {
        Some(self)
    }

    fn used_bytes(&self) -> u64 {
        self.moving.disk.used_bytes()
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.tasks.shutdown().await;
            self.moving.disk.close().await;
        })
    }
}
