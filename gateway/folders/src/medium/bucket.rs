//! Lists, reads, moves and deletes the objects below a prefix in a bucket.

use super::{ListedEntry, Stamp, changed, is_folder_marker, unless_absent};
use crate::root::{check_name, is_temporary};
use bytes::Bytes;
use object_store::path::Path;
use object_store::{
    Attribute, Error, GetOptions, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt, PutOptions, PutPayload,
};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use waybill_connector::store::object::listing::{Depth, Page, list_page};
use waybill_connector::store::object::{BucketAddress, BucketClient, Refusal};
use waybill_types::digest::Hasher;

/// The maximum number of concurrent requests to one bucket. Each takes a connection.
pub(crate) const REQUESTS_MAX: usize = 32;
/// S3's limit on the length of a key, which includes the prefix.
const KEY_BYTES_MAX: usize = 1024;
/// The codes with which S3 servers refuse an upload because it has a checksum, or because it has none.
const ABOUT_CHECKSUMS: [&str; 4] = ["InvalidArgument", "NotImplemented", "InvalidRequest", "MissingContentMD5"];

/// A bucket's client, and a prefix.
#[derive(Clone, derive_more::Debug, derive_more::Display)]
#[display("{name}/{prefix}")]
#[debug("{self}")]
pub struct Bucket {
    /// The bucket's name with its scheme, such as `s3://accounting`.
    pub(super) name: String,
    pub(super) address: BucketAddress,
    pub(crate) store: Arc<dyn BucketClient>,
    /// The client for uploads in a single request.
    uploader: Arc<dyn ObjectStore>,
    prefix: Path,
    requests: Arc<Semaphore>,
}

impl Bucket {
    pub(super) fn new(address: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let name = Vec::from_iter(address.split('/').take(3)).join("/");
        let address = BucketAddress::new(address, environment)?;
        let (store, prefix) = address.connect_for_files()?;
        let uploader = address.connect_for_whole_files()?;
        Ok(Bucket { name, address, store, uploader, prefix, requests: Arc::new(Semaphore::new(REQUESTS_MAX)) })
    }

    /// Returns a longer prefix, which shares this one's connections.
    pub(super) fn child(&self, name: &str) -> Self {
        Bucket { prefix: self.prefix.clone().join(name), ..self.clone() }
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

    /// Uploads an object in a single request.
    pub(crate) async fn put(&self, key: &Path, content: PutPayload, options: PutOptions) -> io::Result<()> {
        self.ask(self.uploader.put_opts(key, content, options)).await.map(drop)
    }

    /// Lists all objects below the prefix, except the markers of folders. A name may be one that no file can have.
    pub(crate) async fn list(&self, mut meet: impl FnMut(ListedEntry)) -> io::Result<()> {
        let visit = |prefix: &str, page: Page| {
            for (key, object) in &page.objects {
                let name = key.strip_prefix(prefix).unwrap_or_default();
                if !name.is_empty() && !is_temporary(name) && !is_folder_marker(name, object.size) {
                    meet(ListedEntry::File(name, stamp_of(object)));
                }
            }
        };
        self.visit_pages(&self.prefix, Depth::All, visit).await
    }

    /// Returns the names of the objects and folders directly below a folder. An empty `folder` means the root.
    pub(crate) async fn children(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let visit = |prefix: &str, page: Page| {
            let keys = page.objects.iter().map(|(key, _)| key).chain(&page.folders);
            let found = keys.filter_map(|key| Some(key.strip_prefix(prefix)?.trim_end_matches('/')));
            names.extend(found.filter(|name| self.key(name).is_ok()).map(str::to_owned));
        };
        let folder = if folder.is_empty() { self.prefix.clone() } else { self.key(folder)? };
        self.visit_pages(&folder, Depth::Children, visit).await?;
        Ok(names)
    }

    /// Passes each page of a folder's listing to `visit`, with the prefix that all its keys have.
    async fn visit_pages(&self, folder: &Path, depth: Depth, mut visit: impl FnMut(&str, Page)) -> io::Result<()> {
        let prefix = if folder.as_ref().is_empty() { String::new() } else { format!("{folder}/") };
        let mut token = None;
        loop {
            let mut page = list_page(&*self.store, &prefix, depth, token).await.map_err(without_key)?;
            token = page.next.take();
            visit(&prefix, page);
            if token.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the value that an object's metadata has under `field`. This works in an offline tier too.
    pub(crate) async fn metadata(&self, name: &str, field: &'static str) -> io::Result<Option<String>> {
        let attributes = self.head(name).await?.attributes;
        Ok(attributes.get(&Attribute::Metadata(field.into())).map(|value| value.as_ref().to_owned()))
    }

    pub(crate) async fn stamp(&self, name: &str) -> io::Result<Stamp> {
        Ok(stamp_of(&self.head(name).await?.meta))
    }

    async fn head(&self, name: &str) -> io::Result<GetResult> {
        let key = self.key(name)?;
        let asking = async {
            match self.store.get_opts(&key, GetOptions { head: true, ..GetOptions::default() }).await {
                // An answer to `HEAD` has no body, so we learn the error's code by asking for the first byte.
                Err(error) if let Some(refusal) = Refusal::of(&error).filter(|it| it.status != 404) => {
                    let again = self.store.get_range(&key, 0..1).await.err();
                    let is_same = |again: &Error| Refusal::of(again).is_some_and(|it| it.status == refusal.status);
                    Err(again.filter(is_same).unwrap_or(error))
                }
                answer => answer,
            }
        };
        self.ask(asking).await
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

/// Whether a read has failed because the object is in an offline tier.
pub(crate) fn is_offline(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Offline>())
}

#[derive(Debug, derive_more::Display)]
#[display("the object is in an offline tier ({_0}): restore it in the bucket")]
struct Offline(Refusal);

impl std::error::Error for Offline {}

/// Whether a request has failed for a reason that concerns all objects of the bucket.
pub(crate) fn is_outage(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Outage>())
}

#[derive(Debug, derive_more::Display)]
struct Outage(io::Error);

impl std::error::Error for Outage {}

/// Converts the client's error into a message of our own, because the client's messages quote keys, which must not be
/// logged.
fn without_key(error: Error) -> io::Error {
    let refusal = Refusal::of(&error);
    let is_outage = match &refusal {
        Some(refusal) => refusal.concerns_whole_bucket(),
        None => matches!(error, Error::Generic { .. }),
    };
    let described = describe(error, refusal);
    if is_outage { io::Error::new(described.kind(), Outage(described)) } else { described }
}

fn describe(error: Error, refusal: Option<Refusal>) -> io::Error {
    let quoted = refusal.as_ref().map(|refusal| format!(" ({refusal})")).unwrap_or_default();
    match (error, refusal) {
        (_, Some(refusal)) if refusal.is_offline() => io::Error::new(ErrorKind::PermissionDenied, Offline(refusal)),
        (Error::NotFound { .. }, _) => {
            io::Error::new(ErrorKind::NotFound, format!("there is no such bucket or object{quoted}"))
        }
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) => io::Error::new(
            ErrorKind::PermissionDenied,
            format!("the bucket denies access{quoted}: check the credentials and its policy"),
        ),
        (_, Some(refusal)) if refusal.code.as_deref().is_some_and(|code| ABOUT_CHECKSUMS.contains(&code)) => {
            io::Error::other(format!(
                "the bucket answers with {refusal}. An S3 server without checksums needs \
             AWS_REQUEST_CHECKSUM_CALCULATION=when_required, and one with an object lock must not have that"
            ))
        }
        (_, Some(refusal)) => io::Error::other(format!("the bucket answers with {refusal}")),
        (_, None) => io::Error::other("the bucket does not answer, or there are no credentials for it"),
    }
}
