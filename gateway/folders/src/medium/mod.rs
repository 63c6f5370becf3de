//! Folders and buckets, read in one way.
//!
//! [`ErrorKind::NotFound`] says that a name has no file, and never that the root is missing. [`ErrorKind::Interrupted`] says that a
//! file is not as it was seen.

pub(crate) mod bucket;
pub(crate) mod folder;

use bucket::Bucket;
use bytes::Bytes;
use folder::Folder;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use waybill_connector::backup::{MISTYPED_BUCKET, is_mistyped_bucket};
use waybill_tasks::blocking;
use waybill_types::digest::Hasher;
use waybill_types::files::CHUNK_BYTES;
use waybill_types::{Digest, codec_struct};

/// How many chunks of a file are read at once.
pub(crate) const CHUNKS_AHEAD: usize = 3;
const SECOND_NS: i64 = 1_000_000_000;

/// A folder, or a prefix in a bucket.
#[derive(Clone, Debug, derive_more::Display)]
pub enum Medium {
    /// Local or mounted.
    Folder(Arc<Folder>),
    /// In S3, Google Cloud Storage or Azure Blob Storage.
    Bucket(Arc<Bucket>),
}

/// What shows that a file may have changed, without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub size: u64,
    pub modified_ns: i64,
    /// The time of the inode's last change, which no program can put back, or a hash of the ETag.
    pub mark: Option<i64>,
}
codec_struct!(Stamp { size, modified_ns, mark });

impl Stamp {
    /// Fails unless both describe one state of a file. A bucket's listing may have no ETags, and finer times than its headers.
    pub fn check(self, now: Stamp) -> io::Result<()> {
        let is_same = match self.mark.zip(now.mark) {
            Some((before, after)) => before == after,
            None => self.modified_ns / SECOND_NS == now.modified_ns / SECOND_NS,
        };
        if is_same && self.size == now.size { Ok(()) } else { Err(changed()) }
    }

    /// The name that a moved original gets if its own is taken.
    pub fn second_name(self, name: &str) -> String {
        format!("{name}.{}", self.modified_ns)
    }
}

impl Medium {
    /// Parses a path, which is relative to `dir`, or a bucket's address as `payload.store` has it. The error is a message.
    pub fn new(text: &str, dir: &Path, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        match text.split_once("://") {
            _ if text.is_empty() => Err("name a folder, or a bucket as in s3://bucket/prefix".into()),
            None if is_mistyped_bucket(text) => Err(MISTYPED_BUCKET.into()),
            _ if text.starts_with('~') => Err("`~` is not expanded here: write the whole path".into()),
            Some((scheme, _)) if !scheme.contains('/') => Ok(Medium::Bucket(Bucket::new(text, environment)?.into())),
            _ => Ok(Medium::folder(&dir.join(text))),
        }
    }

    /// A folder, which need not exist.
    pub fn folder(path: &Path) -> Self {
        Medium::Folder(Folder::new(path).into())
    }

    /// Whether the other is the same, or is within this one.
    pub fn contains(&self, other: &Medium) -> bool {
        match (self, other) {
            (Medium::Folder(outer), Medium::Folder(inner)) => inner.resolved().starts_with(outer.resolved()),
            (Medium::Bucket(outer), Medium::Bucket(inner)) => outer.contains(inner),
            _ => false,
        }
    }

    /// Whether originals can be moved from here to there.
    pub fn can_move_to(&self, other: &Medium) -> bool {
        match (self, other) {
            (Medium::Folder(_), Medium::Folder(_)) => true,
            (Medium::Bucket(from), Medium::Bucket(to)) => from.name == to.name,
            _ => false,
        }
    }

    pub(crate) async fn stamp(&self, name: &Arc<str>) -> io::Result<Stamp> {
        let name = name.clone();
        match self {
            Medium::Folder(folder) => folder.with_root(move |root| folder::stamp(root, &name)).await,
            Medium::Bucket(bucket) => bucket.stamp(&name).await,
        }
    }

    /// Exactly these bytes, and the file's stamp after they were read.
    pub(crate) async fn read(self, name: Arc<str>, range: Range<u64>) -> io::Result<(Bytes, Stamp)> {
        match self {
            Medium::Folder(folder) => folder.with_root(move |root| folder::read(root, &name, range)).await,
            Medium::Bucket(bucket) => Box::pin(bucket.read(&name, range)).await,
        }
    }

    /// A file's chunks from a position on, as long as it has this stamp. There is at least one, which may be empty.
    pub(crate) fn content(&self, name: &Arc<str>, stamp: Stamp, from: u64) -> BoxStream<'static, io::Result<Bytes>> {
        let (medium, name) = (self.clone(), name.clone());
        let read = move |at: u64| medium.clone().read(name.clone(), at..stamp.size.min(at + u64::from(CHUNK_BYTES)));
        let chunks = stream::iter((from..stamp.size.max(from + 1)).step_by(CHUNK_BYTES as usize)).map(read);
        chunks.buffered(CHUNKS_AHEAD).map(move |read| read.and_then(|it| stamp.check(it.1).map(|()| it.0))).boxed()
    }

    pub(crate) async fn sha256(&self, name: &Arc<str>, stamp: Stamp) -> io::Result<Digest> {
        let (mut hasher, mut content) = (Hasher::untagged(), self.content(name, stamp, 0));
        while let Some(bytes) = content.try_next().await? {
            let hashing = blocking(move || {
                hasher.update(&bytes);
                hasher
            });
            hasher = hashing.await;
        }
        Ok(hasher.finish())
    }

    /// Moves a file, or without a destination deletes it, if it still has this stamp.
    pub(crate) async fn take_away(&self, name: Arc<str>, stamp: Stamp, to: Option<Medium>) -> io::Result<()> {
        match (self, to) {
            (Medium::Folder(from), None) => from.with_root(move |root| folder::delete(root, &name, stamp)).await,
            (Medium::Folder(from), Some(Medium::Folder(to))) => {
                from.with_root(move |root| folder::move_to(root, &name, stamp, &to.create()?)).await
            }
            (Medium::Bucket(from), None) => from.delete(&name, stamp).await,
            (Medium::Bucket(from), Some(Medium::Bucket(to))) => from.move_to(&name, stamp, &to).await,
            _ => Err(io::Error::other("originals cannot be moved between a folder and a bucket")),
        }
    }
}

pub(crate) fn changed() -> io::Error {
    io::Error::new(ErrorKind::Interrupted, "the file has changed")
}

pub(crate) fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}
