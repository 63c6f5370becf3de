//! Lists, reads, moves and deletes the objects below a prefix in a bucket.

use super::{ListedEntry, Stamp, changed, unless_absent};
use crate::root::{check_name, is_temporary};
use bytes::Bytes;
use object_store::list::PaginatedListOptions;
use object_store::path::Error as PathError;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use waybill_connector::store::object::{BucketAddress, BucketClient};
use waybill_types::digest::Hasher;

/// The maximum number of concurrent requests to one bucket. Each takes a connection.
pub(crate) const REQUESTS_MAX: usize = 32;
/// S3's limit on the length of a key, which includes the prefix.
const KEY_BYTES_MAX: usize = 1024;
const PAGE_KEYS_MAX: usize = 1000;
const ODD_NAME: &str = "a name has `//`, `..` or a control character: rename that object";

/// A bucket's client, and a prefix.
#[derive(derive_more::Debug, derive_more::Display)]
#[display("{name}/{prefix}")]
#[debug("{self}")]
pub struct Bucket {
    /// The bucket's name with its scheme, such as `s3://accounting`.
    pub(super) name: String,
    pub(super) address: BucketAddress,
    pub(crate) store: Arc<dyn BucketClient>,
    prefix: Path,
    requests: Semaphore,
}

impl Bucket {
    pub(super) fn new(address: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let name = Vec::from_iter(address.split('/').take(3)).join("/");
        let address = BucketAddress::new(address, environment)?;
        let (store, prefix) = address.connect_paginated()?;
        Ok(Bucket { name, address, store, prefix, requests: Semaphore::new(REQUESTS_MAX) })
    }

    pub(super) fn contains(&self, other: &Bucket) -> bool {
        self.name == other.name && other.prefix.prefix_matches(&self.prefix)
    }

    pub(crate) fn key(&self, name: &str) -> io::Result<Path> {
        check_name(name)?;
        let key = Path::parse(format!("{}/{name}", self.prefix)).ok().filter(|key| key.as_ref().len() <= KEY_BYTES_MAX);
        key.ok_or_else(|| {
            io::Error::new(ErrorKind::InvalidFilename, "its name is too long for an object, or not valid")
        })
    }

    /// Makes a request once fewer than `REQUESTS_MAX` are in flight, and removes object keys from its error.
    pub(crate) async fn ask<T>(&self, request: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        let _turn = self.requests.acquire().await;
        request.await.map_err(without_key)
    }

    /// Lists all objects below the prefix. The client fails a whole page if it cannot represent one key, so we shrink
    /// the page until that key is alone, and continue after it.
    pub(crate) async fn list(&self, mut meet: impl FnMut(ListedEntry)) -> io::Result<()> {
        let prefix = if self.prefix.as_ref().is_empty() { String::new() } else { format!("{}/", self.prefix) };
        let mut position = PaginatedListOptions::default();
        let mut page_keys = PAGE_KEYS_MAX;
        let mut last_odd = None;
        loop {
            let options = PaginatedListOptions { max_keys: Some(page_keys), ..position.clone() };
            match self.store.list_paginated(Some(&*prefix).filter(|it| !it.is_empty()), options).await {
                Ok(page) => {
                    for object in &page.result.objects {
                        let name = object.location.as_ref().strip_prefix(&prefix).unwrap_or_default();
                        if !name.is_empty() && !is_temporary(name) {
                            meet(ListedEntry::File(name, stamp_of(object)));
                        }
                    }
                    if page.page_token.is_none() {
                        return Ok(());
                    }
                    position = PaginatedListOptions { page_token: page.page_token, ..Default::default() };
                    page_keys = PAGE_KEYS_MAX.min(2 * page_keys);
                }
                Err(Error::InvalidPath { .. }) if page_keys > 1 => page_keys = page_keys.div_ceil(4),
                Err(Error::InvalidPath {
                    source: PathError::EmptySegment { path } | PathError::BadSegment { path, .. },
                }) if last_odd.as_ref() < Some(&path) => {
                    meet(ListedEntry::Odd(path.strip_prefix(&prefix).unwrap_or(&path), ODD_NAME));
                    // Azure's listings include the key at which they begin, so append a tab to get past it. No valid
                    // key sorts between the key and this offset.
                    position = PaginatedListOptions { offset: Some(format!("{path}\t")), ..Default::default() };
                    last_odd = Some(path);
                }
                Err(error) => return Err(without_key(error)),
            }
        }
    }

    /// Returns the last name components of the objects and prefixes directly below a folder. An empty `folder` means
    /// the root.
    pub(crate) async fn children(&self, folder: &str) -> io::Result<Vec<String>> {
        let prefix = if folder.is_empty() { self.prefix.clone() } else { self.key(folder)? };
        let listed = self.ask(self.store.list_with_delimiter(Some(&prefix))).await?;
        let keys = listed.objects.iter().map(|object| &object.location).chain(&listed.common_prefixes);
        Ok(keys.filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(crate) async fn stamp(&self, name: &str) -> io::Result<Stamp> {
        Ok(stamp_of(&self.ask(self.store.head(&self.key(name)?)).await?))
    }

    pub(super) async fn read(&self, name: &str, range: Range<u64>) -> io::Result<(Bytes, Stamp)> {
        if range.is_empty() {
            return Ok((Bytes::new(), self.stamp(name).await?));
        }
        let key = self.key(name)?;
        let options = GetOptions { range: Some(range.clone().into()), ..Default::default() };
        let reading = async {
            let answer = self.store.get_opts(&key, options).await?;
            let stamp = stamp_of(&answer.meta);
            Ok((answer.bytes().await?, stamp))
        };
        match self.ask(reading).await {
            Ok((bytes, _)) if bytes.len() as u64 != range.end - range.start => Err(changed()),
            Err(error) if error.kind() == ErrorKind::Other && self.stamp(name).await?.size < range.end => {
                Err(changed())
            }
            read => read,
        }
    }

    pub(crate) async fn delete(&self, name: &str, stamp: Stamp) -> io::Result<()> {
        // Hold one permit for both requests, to keep the time between the check and the deletion short.
        let key = self.key(name)?;
        let _turn = self.requests.acquire().await;
        stamp.check(stamp_of(&self.store.head(&key).await.map_err(without_key)?))?;
        self.store.delete(&key).await.map_err(without_key)
    }

    pub(crate) async fn move_to(&self, name: &str, stamp: Stamp, destination: &Bucket) -> io::Result<()> {
        let to = match unless_absent(destination.stamp(name).await)? {
            Some(_) => destination.key(&stamp.second_name(name))?,
            None => destination.key(name)?,
        };
        stamp.check(self.stamp(name).await?)?;
        self.ask(self.store.copy(&self.key(name)?, &to)).await?;
        self.delete(name, stamp).await
    }
}

fn stamp_of(object: &ObjectMeta) -> Stamp {
    // Azure quotes an ETag in headers, and not in listings.
    let digest =
        object.e_tag.as_ref().map(|etag| Hasher::digest(b"waybill-etag-v1", etag.trim_matches('"').as_bytes()));
    let mark = digest.map(|digest| i64::from_be_bytes(std::array::from_fn(|at| digest.0[at])));
    Stamp { size: object.size, modified_ns: object.last_modified.timestamp_nanos_opt().unwrap_or_default(), mark }
}

/// Converts the client's error into a message of our own, because the client's messages quote keys, which must not be
/// logged.
fn without_key(error: Error) -> io::Error {
    match error {
        Error::NotFound { .. } => io::Error::new(ErrorKind::NotFound, "there is no such bucket or object"),
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => io::Error::new(
            ErrorKind::PermissionDenied,
            "the bucket denies access: check the credentials and its policy",
        ),
        Error::InvalidPath { .. } => io::Error::other(ODD_NAME),
        error => {
            match error.to_string().split_once("status code: ").and_then(|it| it.1.get(..3)?.parse::<u16>().ok()) {
                Some(status) => io::Error::other(format!("the bucket answers with status {status}")),
                None => io::Error::other("the bucket does not answer, or there are no credentials for it"),
            }
        }
    }
}
