//! This module names one store's objects in the bucket, and makes the requests that access them.
//!
//! | key, below `PREFIX/NETWORK/node-NUMBER` | holds |
//! |---|---|
//! | `outbox/000000000000002a.segment` | a full [segment](super::format), by its number |
//! | `outbox/recent/JOURNAL-NUMBER` | [copies](super::recent) of payloads whose segments are not full yet |
//! | `outbox/adopted` | in a dismissed node's part, the objects that are [adopted](super::adoption) and may be deleted |

use super::ObjectOptions;
use super::address::BucketAddress;
use super::blocks::{BLOCK_BYTES, Blocks};
use super::format::{self, FOOTER_BYTES, framed};
use super::recent::Recent;
use crate::store::disk::elsewhere::Elsewhere;
use crate::store::{Labelled, StoreError};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt};
use metrics::{Counter, counter};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;
use waybill_storage::files;
use waybill_storage::journal::{Image, Listed, payload_in};
use waybill_types::{Codec, codec_struct};

/// Timeout for one write, including retries. A 32 MiB segment needs 2.3 Mbit/s to meet it.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// The shorter timeout for requests that a caller is waiting for.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Most listings are shorter than this, and so take a single read.
const FIRST_LISTING_BYTES: u64 = 256 << 10;

/// A failed write makes the store count as failing for this long, unless a later one succeeds.
const FAILURE_REMEMBERED: Duration = Duration::from_secs(60);

const RECENT: &str = "recent";
const ADOPTED: &str = "adopted";
/// The read cache for another node's part, whose objects are read once and in order.
const OTHER_CACHE_BYTES: usize = 2 << 20;

/// One store's part of a bucket.
#[derive(Debug)]
pub(super) struct Bucket {
    address: BucketAddress,
    versions_warning: Once,
    objects: Arc<dyn ObjectStore>,
    /// The prefix of all nodes' parts.
    prefix: Path,
    pub node: u32,
    name: String,
    dir: Path,
    blocks: Blocks,
    /// For callers on blocking threads.
    runtime: Handle,
    failures: Counter,
    /// See [`ObjectOptions::late_write_limit`].
    pub late_write_limit: Duration,
    uploads: Mutex<BTreeMap<u64, Upload>>,
    /// The last write, if it has failed.
    failed_write: Mutex<Option<(Instant, StoreError)>>,
    /// Copies of payloads that would otherwise be only on the disk, if enabled.
    pub recent: OnceLock<Weak<Recent>>,
}

/// The state of a segment's upload, which says whether its object may be deleted.
#[derive(Clone, Copy, Debug, Default)]
struct Upload {
    is_running: bool,
    /// An upload has failed here, but the bucket may complete it until this time.
    in_doubt_until: Option<Instant>,
    /// Whether the object with this number was written by another user of the same prefix.
    is_foreign: bool,
}

impl Upload {
    fn may_arrive(&self) -> bool {
        self.is_running || self.in_doubt_until.is_some_and(|until| Instant::now() < until)
    }
}

/// What is in the bucket.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The lengths of segments' objects.
    pub segments: BTreeMap<u64, u64>,
    /// Names of recent copies.
    pub recent: Vec<String>,
}
codec_struct!(Contents { segments, recent });

impl Contents {
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.recent.is_empty()
    }
}

impl Bucket {
    /// The part of the bucket for a node's store `name`. Makes no requests. Needs a tokio runtime.
    pub fn new(name: &str, node: u32, options: &ObjectOptions) -> Result<Self, String> {
        let (objects, prefix) = options.address.connect()?;
        Ok(Self::on(
            options.address.clone(),
            objects,
            prefix,
            name,
            node,
            options.cache_bytes_limit,
            options.late_write_limit,
        ))
    }

    /// The part of the bucket for another node's store of the same name.
    pub fn of_node(&self, node: u32) -> Self {
        let address = self.address.clone();
        Self::on(
            address,
            self.objects.clone(),
            self.prefix.clone(),
            &self.name,
            node,
            OTHER_CACHE_BYTES,
            self.late_write_limit,
        )
    }

    fn on(
        address: BucketAddress,
        objects: Arc<dyn ObjectStore>,
        prefix: Path,
        name: &str,
        node: u32,
        cache_bytes_limit: usize,
        late_write_limit: Duration,
    ) -> Self {
        Bucket {
            address,
            versions_warning: Once::new(),
            objects,
            dir: prefix.clone().join(format!("node-{node}")).join(name),
            prefix,
            node,
            name: name.to_owned(),
            blocks: Blocks::new(cache_bytes_limit),
            runtime: Handle::current(),
            failures: counter!("waybill_connector_store_failures_total", "store" => name.to_owned()),
            late_write_limit,
            uploads: Mutex::default(),
            failed_write: Mutex::default(),
            recent: OnceLock::new(),
        }
    }

    pub fn segment(&self, number: u64) -> Path {
        self.dir.clone().join(format!("{number:016x}.segment"))
    }

    fn recent(&self, name: &str) -> Path {
        self.dir.clone().join(RECENT).join(name)
    }

    /// Awaits a request with a timeout. Returns `None` if the object does not exist.
    async fn ask<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<Option<T>, StoreError> {
        let failed = |what: String| {
            self.failures.increment(1);
            StoreError::Unavailable(format!("a request to the bucket failed: {what}"))
        };
        match tokio::time::timeout(limit, request).await {
            Ok(Ok(answer)) => Ok(Some(answer)),
            Ok(Err(object_store::Error::NotFound { .. })) => Ok(None),
            Ok(Err(error)) => Err(failed(explain(&error))),
            Err(_) => Err(failed(format!("no answer within {} s", limit.as_secs()))),
        }
    }

    /// Checks access to the bucket. The outer error is a misconfiguration that an operator must fix. The inner one
    /// means that the bucket is unavailable.
    pub async fn check_access(&self) -> Result<Result<(), StoreError>, String> {
        let mut listed = self.objects.list(Some(&self.dir));
        match tokio::time::timeout(READ_TIMEOUT, listed.next()).await {
            Ok(Some(Err(error))) => match mistake(&error) {
                Some(mistake) => Err(format!("{mistake}: {}", explain(&error))),
                None => Ok(Err(StoreError::Unavailable(explain(&error)))),
            },
            Ok(_) => Ok(Ok(())),
            Err(_) => Ok(Err(StoreError::Unavailable("the bucket does not answer".into()))),
        }
    }

    /// Lists this store's objects.
    pub async fn list(&self) -> Result<Contents, StoreError> {
        let found = self.ask(WRITE_TIMEOUT, self.objects.list(Some(&self.dir)).try_collect::<Vec<_>>()).await?;
        let found = found.ok_or_else(|| StoreError::Unavailable("there is no such bucket".into()))?;
        let mut contents = Contents::default();
        for object in found {
            let names: Vec<String> = object
                .location
                .prefix_match(&self.dir)
                .into_iter()
                .flatten()
                .map(|part| part.as_ref().to_owned())
                .collect();
            match names.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                [RECENT, name] => contents.recent.push(name.to_owned()),
                [name] => {
                    let number = name.strip_suffix(".segment").and_then(|number| u64::from_str_radix(number, 16).ok());
                    contents.segments.extend(number.map(|number| (number, object.size)));
                }
                _ => {}
            }
        }
        Ok(contents)
    }

    /// Fails if the bucket does not answer, or refused the last write.
    pub async fn check(&self) -> Result<(), StoreError> {
        if let Some((_, error)) = self.failed_write.lock().clone().filter(|(at, _)| at.elapsed() < FAILURE_REMEMBERED) {
            return Err(error);
        }
        self.ask(READ_TIMEOUT, self.objects.head(&self.segment(0))).await.map(drop)
    }

    /// Fails if the last write has failed, and that was after this time.
    pub fn check_writes_since(&self, time: Instant) -> Result<(), StoreError> {
        self.failed_write.lock().clone().filter(|(at, _)| *at >= time).map_or(Ok(()), |(_, error)| Err(error))
    }

    /// From now on the segment is being uploaded, and cannot be [deleted](Elsewhere::delete).
    pub fn begin_upload(&self, segment: u64) {
        self.uploads.lock().entry(segment).or_default().is_running = true;
    }

    /// Ends an upload. Unless the segment `is_moved`, the bucket may still be writing its object.
    pub fn end_upload(&self, segment: u64, is_moved: bool) {
        let mut uploads = self.uploads.lock();
        let upload = uploads.entry(segment).or_default();
        upload.is_running = false;
        if !is_moved {
            upload.in_doubt_until = Some(Instant::now() + self.late_write_limit);
        }
        uploads.retain(|_, upload| upload.may_arrive() || upload.is_foreign);
    }

    /// Writes a segment's object, checks that it is complete, and returns its length. An existing object is never
    /// overwritten. It is either ours from an earlier attempt, or belongs to another user of the same prefix, in which
    /// case our segment stays on the disk.
    pub async fn write(&self, segment: u64, image: Image) -> Result<u64, StoreError> {
        let labels = format::labels(&image);
        let listing = format::listing(&image.records);
        let payload = PutPayload::from_iter([image.bytes, labels, listing.clone()]);
        let path = self.segment(segment);
        let object_bytes = payload.content_length() as u64;
        self.blocks.forget(segment);
        // Look before writing, instead of using a conditional write. Some servers lack conditional writes, and refuse
        // them only after the upload, with a status that the client retries.
        let known = self.ask(READ_TIMEOUT, self.objects.head(&path)).await?;
        if known.is_none() {
            self.put(WRITE_TIMEOUT, &path, payload).await?;
        }
        // Checking the tail is enough, because objects are created atomically.
        let end = GetRange::Bounded(object_bytes - listing.len() as u64..object_bytes);
        let tail = async {
            let tail = self.objects.get_opts(&path, GetOptions { range: Some(end), ..GetOptions::default() }).await?;
            Ok((tail.meta.size, tail.bytes().await?))
        };
        let is_ours = known.is_none_or(|object| object.size == object_bytes)
            && self.ask(READ_TIMEOUT, tail).await?.ok_or_else(no_bucket)? == (object_bytes, listing);
        if !is_ours {
            self.uploads.lock().entry(segment).or_default().is_foreign = true;
            return Err(StoreError::Unavailable(format!(
                "{path} differs from what was written: does somebody else use the same prefix?"
            )));
        }
        Ok(object_bytes)
    }

    async fn put(&self, limit: Duration, path: &Path, payload: PutPayload) -> Result<(), StoreError> {
        let written = self.ask(limit, self.objects.put(path, payload)).await;
        let written = written.and_then(|written| written.ok_or_else(no_bucket)).map(|written| {
            if self.address.keeps_versions(&written) {
                self.versions_warning.call_once(|| {
                    let bucket = &self.address;
                    tracing::warn!(%bucket, "the bucket keeps old versions, which erasures cannot reach: have them expire");
                });
            }
        });
        *self.failed_write.lock() = written.clone().err().map(|error| (Instant::now(), error));
        written
    }

    /// Reads a range of a segment's object. Returns `None` if the object is gone.
    pub async fn read(&self, segment: u64, range: Range<u64>, object_bytes: u64) -> Result<Option<Bytes>, StoreError> {
        let path = self.segment(segment);
        if range.end > object_bytes || range.is_empty() {
            return Err(StoreError::Corrupt(format!("{path} is shorter than its records")));
        }
        if range.end - range.start > BLOCK_BYTES {
            return self.ask(READ_TIMEOUT, self.objects.get_range(&path, range)).await;
        }
        let mut bytes = BytesMut::with_capacity((range.end - range.start) as usize);
        for number in range.start / BLOCK_BYTES..=(range.end - 1) / BLOCK_BYTES {
            let start = number * BLOCK_BYTES;
            let end = ((number + 1) * BLOCK_BYTES).min(object_bytes);
            // An empty block marks a missing object, since a real block is never empty.
            let fetch = async {
                let block = self.ask(READ_TIMEOUT, self.objects.get_range(&path, start..end)).await?;
                Ok(block.unwrap_or_default())
            };
            let block = self.blocks.get((segment, number), fetch).await?;
            if block.is_empty() {
                self.blocks.forget(segment);
                return Ok(None);
            }
            let from = range.start.saturating_sub(start) as usize;
            let to = (range.end.min(end) - start) as usize;
            let part = block.get(from..to);
            bytes.extend_from_slice(part.ok_or_else(|| StoreError::Corrupt(format!("{path} is shorter than it was")))?);
        }
        Ok(Some(bytes.freeze()))
    }

    /// Reads a range of a segment's object in one request, however long it is. Returns `None` if the object is gone.
    pub async fn download(&self, segment: u64, range: Range<u64>) -> Result<Option<Bytes>, StoreError> {
        self.ask(WRITE_TIMEOUT, self.objects.get_range(&self.segment(segment), range)).await
    }

    /// Whether the bucket confirms that a segment's object does not exist.
    pub async fn is_gone(&self, segment: u64) -> Result<bool, StoreError> {
        Ok(!self.list().await?.segments.contains_key(&segment))
    }

    pub async fn delete(&self, segment: u64) -> Result<(), StoreError> {
        let upload = self.uploads.lock().get(&segment).copied().unwrap_or_default();
        if upload.is_foreign {
            return Ok(());
        }
        if upload.may_arrive() {
            return Err(StoreError::Unavailable(format!("an upload of segment {segment} may still arrive")));
        }
        self.ask(READ_TIMEOUT, self.objects.delete(&self.segment(segment))).await?;
        self.blocks.forget(segment);
        Ok(())
    }

    pub async fn write_recent(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        self.put(READ_TIMEOUT, &self.recent(name), PutPayload::from_iter(parts)).await
    }

    pub async fn read_recent(&self, name: &str) -> Result<Option<Bytes>, StoreError> {
        let path = self.recent(name);
        self.ask(WRITE_TIMEOUT, async { self.objects.get(&path).await?.bytes().await }).await
    }

    pub async fn delete_recent(&self, name: &str) -> Result<(), StoreError> {
        self.ask(READ_TIMEOUT, self.objects.delete(&self.recent(name))).await.map(drop)
    }

    pub async fn write_adopted(&self, adopted: &Contents) -> Result<(), StoreError> {
        self.put(WRITE_TIMEOUT, &self.dir.clone().join(ADOPTED), files::with_checksum(&adopted.to_bytes()).into()).await
    }

    /// Reads the list of adopted objects, if there is one. A damaged list names nothing, so they are adopted again.
    pub async fn read_adopted(&self) -> Result<Option<Contents>, StoreError> {
        let path = self.dir.clone().join(ADOPTED);
        let list = self.ask(WRITE_TIMEOUT, async { self.objects.get(&path).await?.bytes().await }).await?;
        let decode = |list: &Bytes| Contents::from_bytes(&list.slice_ref(files::checked(list)?)).ok();
        Ok(list.map(|list| decode(&list).unwrap_or_default()))
    }

    pub async fn delete_adopted(&self) -> Result<(), StoreError> {
        self.ask(READ_TIMEOUT, self.objects.delete(&self.dir.clone().join(ADOPTED))).await.map(drop)
    }

    /// The records of a segment's object. An object that is gone counts as damaged.
    pub async fn listed(&self, segment: u64, object_bytes: u64) -> Result<Vec<Listed>, StoreError> {
        let path = self.segment(segment);
        let damaged = || StoreError::Corrupt(format!("{path} has no listing of its records"));
        let last = |bytes: u64| {
            let range = object_bytes.saturating_sub(bytes)..object_bytes;
            let path = &path;
            async move { self.ask(READ_TIMEOUT, self.objects.get_range(path, range)).await?.ok_or_else(damaged) }
        };
        let mut end = last(FIRST_LISTING_BYTES).await?;
        let footer = end.len().checked_sub(FOOTER_BYTES).ok_or_else(damaged)?;
        let bytes = format::listing_bytes(&end[footer..]).ok_or_else(damaged)? + FOOTER_BYTES;
        if bytes > end.len() {
            end = last(bytes as u64).await?;
        }
        let listing = end.len().checked_sub(bytes).map(|from| end.slice(from..)).ok_or_else(damaged)?;
        format::records(segment, &listing).ok_or_else(damaged)
    }
}

/// Whether the response had one of these statuses. For some requests the client exposes it only in the error text.
fn has_status(error: &object_store::Error, status: &[&str]) -> bool {
    let text = error.to_string();
    status.iter().any(|status| text.contains(&format!("status code: {status}")))
}

/// Describes the error if it is a misconfiguration that an operator must fix.
fn mistake(error: &object_store::Error) -> Option<&'static str> {
    if has_status(error, &["401", "403"]) {
        Some("it refuses the credentials in the environment")
    } else if has_status(error, &["404"]) {
        Some("there is no such bucket")
    } else {
        None
    }
}

/// Formats the error as one line, with just the code and message from the bucket's XML response.
fn explain(error: &object_store::Error) -> String {
    let text = error.to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split(['<', '\n']).next()
    };
    let said = text.split("<?xml").next().unwrap_or_default().replace('\n', " ");
    let said = said.split("<Error>").next().unwrap_or_default().trim_end_matches([':', ' ']);
    match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{said}: {code}: {message}"),
        (Some(code), None) => format!("{said}: {code}"),
        _ => said.to_owned(),
    }
}

fn no_bucket() -> StoreError {
    StoreError::Unavailable("there is no such bucket".into())
}

impl Elsewhere for Bucket {
    fn records(&self, segment: u64, object_bytes: u64) -> Result<Vec<Listed>, StoreError> {
        self.runtime.block_on(self.listed(segment, object_bytes))
    }

    fn read(&self, record: &Listed, object_bytes: u64) -> Result<Bytes, StoreError> {
        let range = framed(record.position.offset, record.length);
        let framed = self.runtime.block_on(self.read(record.position.segment, range, object_bytes))?;
        let gone = || StoreError::Unavailable(format!("the object of segment {} is gone", record.position.segment));
        payload_in(&framed.ok_or_else(gone)?, record.position)
            .ok_or_else(|| StoreError::Corrupt(format!("the record at {} fails its checksum", record.position)))
    }

    fn labels(&self, segment: u64, object_bytes: u64, records: &[Listed]) -> Result<Option<Bytes>, StoreError> {
        let Some(range) = format::labels_at(records, object_bytes) else { return Ok(None) };
        let labels =
            self.runtime.block_on(self.ask(READ_TIMEOUT, self.objects.get_range(&self.segment(segment), range)))?;
        Ok(labels.as_ref().and_then(format::checked_labels))
    }

    fn delete(&self, segment: u64) -> Result<(), StoreError> {
        self.runtime.block_on(self.delete(segment))
    }

    fn on_relocated(&self, records: Vec<(Option<Labelled>, Bytes)>, newest: u64) -> Result<(), StoreError> {
        match self.recent.get().and_then(Weak::upgrade) {
            Some(recent) => self.runtime.block_on(recent.copy_again(self, records, newest)),
            None => Ok(()),
        }
    }
}
