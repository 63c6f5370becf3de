//! Reads folders and buckets through one interface.
//!
//! [`ErrorKind::NotFound`] means that there is no file of that name, and never that the root is missing.
//! [`ErrorKind::Interrupted`] means that a file has changed since it was last seen.

pub(crate) mod aside;
pub(crate) mod bucket;
pub(crate) mod folder;

use crate::system::Writers;
use bucket::Bucket;
use bytes::Bytes;
use folder::Folder;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use rustix::io::Errno;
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
    /// A folder on a local disk or a network mount.
    Folder(Arc<Folder>),
    /// A prefix in S3, Google Cloud Storage or Azure Blob Storage.
    Bucket(Arc<Bucket>),
}

impl PartialEq for Medium {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Medium::Folder(one), Medium::Folder(other)) => one.path == other.path,
            (Medium::Bucket(one), Medium::Bucket(other)) => one.address == other.address,
            _ => false,
        }
    }
}

/// One entry that a listing finds.
pub(crate) enum ListedEntry<'a> {
    File(&'a str, Stamp),
    /// A link, a pipe or a device.
    Special(&'a str),
    /// An original that has been set [aside], and whether to try clearing it now.
    Aside(aside::Aside, bool),
    /// A name that cannot be sent, in a printable form, and the reason.
    Odd(&'a str, &'a str),
    /// A folder on a file system that other machines may write to. A listing reports only the first.
    NetworkFolder,
    /// An entry that could not be read, and that may be a file or contain files.
    Unreadable(&'a str, io::Error),
}

/// The facts about a file that are only known once it is opened.
#[derive(Clone, Copy)]
pub(crate) struct Inspected {
    pub writers: Writers,
    /// The file's owner, group, mode and link count. A change to any of them also changes the file's [`Stamp`].
    pub attributes: Attributes,
}

pub(crate) type Attributes = ((u32, u32), (u32, u64));

/// The metadata that shows, without reading a file, whether it may have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub size: u64,
    pub modified_ns: i64,
    /// In a folder, the inode's change time, which no program can set back, plus the modification time. In a bucket, a
    /// hash of the ETag.
    pub mark: Option<i64>,
}
codec_struct!(Stamp { size, modified_ns, mark });

impl Stamp {
    /// Fails unless both stamps describe the same state of a file. A bucket's listing may lack ETags, and its times may
    /// be finer than those in headers, so without marks only whole seconds are compared.
    pub fn check(self, now: Stamp) -> io::Result<()> {
        let is_same = match self.mark.zip(now.mark) {
            Some((before, after)) => before == after,
            None => self.modified_ns / SECOND_NS == now.modified_ns / SECOND_NS,
        };
        if is_same && self.size == now.size { Ok(()) } else { Err(changed()) }
    }

    /// Returns the name that a moved original gets if its own name is taken at the destination.
    pub fn second_name(self, name: &str) -> String {
        format!("{name}.{}", self.modified_ns)
    }
}

impl Medium {
    /// Parses a path, which is relative to `dir`, or a bucket's address as `payload.store` has it. The error is a
    /// message.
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

    /// Returns a folder or prefix directly within this one. `name` must be a plain name.
    pub(crate) fn child(&self, name: &str) -> Self {
        match self {
            Medium::Folder(folder) => Medium::folder(&folder.path.join(name)),
            Medium::Bucket(bucket) => Medium::Bucket(bucket.child(name).into()),
        }
    }

    /// A folder's absolute path.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Medium::Folder(folder) => Some(&folder.path),
            Medium::Bucket(_) => None,
        }
    }

    /// Whether `other` is this folder or prefix, or lies within it.
    pub fn contains(&self, other: &Medium) -> bool {
        match (self, other) {
            (Medium::Folder(outer), Medium::Folder(inner)) => inner.as_configured().starts_with(outer.as_configured()),
            (Medium::Bucket(outer), Medium::Bucket(inner)) => outer.contains(inner),
            _ => false,
        }
    }

    /// Whether originals can be moved from this medium to `other`.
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

    /// When a file was last written or renamed, in nanoseconds since 1970.
    pub(crate) fn finished_ns(&self, stamp: Stamp) -> i64 {
        let changed_ns =
            stamp.mark.filter(|_| matches!(self, Medium::Folder(_))).map(|sum| sum.wrapping_sub(stamp.modified_ns));
        changed_ns.filter(|ns| *ns != 0).unwrap_or(stamp.modified_ns)
    }

    /// Opens a file to find its writers and attributes, and fails unless it still has this stamp. An object in a bucket
    /// has neither, and is not checked.
    pub(crate) async fn inspect(&self, name: &Arc<str>, stamp: Stamp) -> io::Result<Inspected> {
        let name = name.clone();
        match self {
            Medium::Folder(folder) => folder.with_root(move |root| folder::inspect(root, &name, stamp)).await,
            Medium::Bucket(_) => Ok(Inspected { writers: Writers::None, attributes: Attributes::default() }),
        }
    }

    /// Reads exactly this range of a file. Also returns the file's stamp after the read.
    pub(crate) async fn read(self, name: Arc<str>, range: Range<u64>) -> io::Result<(Bytes, Stamp)> {
        match self {
            Medium::Folder(folder) => folder.with_root(move |root| folder::read(root, &name, range)).await,
            Medium::Bucket(bucket) => Box::pin(bucket.read(&name, range)).await,
        }
    }

    /// Streams a file's chunks from a position on, and fails once the file no longer has this stamp. There is at least
    /// one chunk, which may be empty.
    pub(crate) fn content(&self, name: &Arc<str>, stamp: Stamp, from: u64) -> BoxStream<'static, io::Result<Bytes>> {
        let medium = self.clone();
        let name = name.clone();
        let read = move |at: u64| medium.clone().read(name.clone(), at..stamp.size.min(at + u64::from(CHUNK_BYTES)));
        let chunks = stream::iter((from..stamp.size.max(from + 1)).step_by(CHUNK_BYTES as usize)).map(read);
        chunks.buffered(CHUNKS_AHEAD).map(move |read| read.and_then(|it| stamp.check(it.1).map(|()| it.0))).boxed()
    }
}

/// The SHA-256 of the first `size` bytes of some [content](Medium::content).
pub(crate) async fn sha256(mut content: BoxStream<'_, io::Result<Bytes>>, mut size: u64) -> io::Result<Digest> {
    let mut hasher = Hasher::untagged();
    while size > 0
        && let Some(mut bytes) = content.try_next().await?
    {
        bytes.truncate(size.try_into().unwrap_or(usize::MAX));
        size -= bytes.len() as u64;
        let hashing = blocking(move || {
            hasher.update(&bytes);
            hasher
        });
        hasher = hashing.await;
    }
    Ok(hasher.finish())
}

/// Whether this is the empty object with which consoles and libraries such as pyarrow mark a folder in a bucket.
pub fn is_folder_marker(name: &str, size: u64) -> bool {
    size == 0 && name.ends_with('/')
}

/// Whether the connection to a folder is certainly lost, so that the error says nothing about one file.
pub(crate) fn is_disconnected(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotConnected | ErrorKind::ConnectionAborted)
}

/// Whether a file server may have carried out a request whose answer was lost.
///
/// This covers more errors than [`is_disconnected`]. The further ones can also concern a single file, and one such file
/// must not stop a whole source.
pub(crate) fn leaves_outcome_open(error: &io::Error) -> bool {
    const AMBIGUOUS: [Errno; 6] =
        [Errno::IO, Errno::CONNRESET, Errno::TIMEDOUT, Errno::HOSTDOWN, Errno::STALE, Errno::AGAIN];
    Errno::from_io_error(error).is_some_and(|number| is_disconnected(error) || AMBIGUOUS.contains(&number))
}

pub(crate) fn changed() -> io::Error {
    io::Error::new(ErrorKind::Interrupted, "the file has changed")
}

pub(crate) fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}
