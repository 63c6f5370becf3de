//! A backup's destination is a folder or a bucket of named files, each of which is replaced atomically.

use crate::store::object::{BucketAddress, Refusal};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use waybill_storage::files::{self, Readers};
use waybill_tasks::spawn_blocking;

/// The folder or bucket that holds a backup. File names use `/` to separate directories.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{address}")]
pub struct Destination {
    address: String,
    medium: Medium,
    keeps_versions: Arc<AtomicBool>,
}

#[derive(Clone, Debug)]
enum Medium {
    Folder(PathBuf),
    Bucket(Arc<dyn ObjectStore>, object_store::path::Path, Box<BucketAddress>),
}

/// Why a destination cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DestinationError {
    /// The address is empty.
    #[error("name a folder or a bucket")]
    Unnamed,
    /// A bucket's address is invalid, for this reason.
    #[error("the bucket's address: {0}")]
    Address(String),
    /// The file system or the bucket has failed.
    #[error("{path} cannot be {action}: {reason}")]
    Failed {
        /// The file or directory, with the destination's address.
        path: String,
        /// The operation that failed, such as "read" or "written".
        action: &'static str,
        /// The medium's error.
        reason: io::Error,
    },
}

/// The advice for a user whose address looks like a bucket's but lacks the two slashes.
pub const MISTYPED_BUCKET: &str =
    "it needs two slashes, as in s3://bucket/prefix. A folder of that name needs ./ before it";

/// Whether an address without `://` looks like `s3:/bucket`, which would otherwise become a local folder.
pub fn is_mistyped_bucket(address: &str) -> bool {
    address
        .split_once(':')
        .is_some_and(|(scheme, _)| ["s3", "gs", "az", "azure"].contains(&scheme.to_ascii_lowercase().as_str()))
}

impl Destination {
    /// Parses a path, or a bucket's address in the format of `payload.store`. It does not access the folder or the
    /// bucket.
    pub fn new(address: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, DestinationError> {
        let medium = match address.split_once("://") {
            _ if address.is_empty() => return Err(DestinationError::Unnamed),
            Some((scheme, _)) if !scheme.contains('/') => {
                let bucket = BucketAddress::new(address, environment).map_err(DestinationError::Address)?;
                let (store, prefix) = bucket.connect().map_err(DestinationError::Address)?;
                Medium::Bucket(store, prefix, bucket.into())
            }
            _ if is_mistyped_bucket(address) => return Err(DestinationError::Address(MISTYPED_BUCKET.into())),
            _ => Medium::Folder(address.into()),
        };
        Ok(Destination { address: address.trim_end_matches('/').to_owned(), medium, keeps_versions: Arc::default() })
    }

    /// Whether a write has shown that the bucket keeps the old versions of what is replaced or removed.
    pub fn keeps_versions(&self) -> bool {
        self.keeps_versions.load(Ordering::Relaxed)
    }

    /// Returns the folder, or `None` for a bucket.
    pub fn folder(&self) -> Option<&Path> {
        match &self.medium {
            Medium::Folder(dir) => Some(dir),
            Medium::Bucket(..) => None,
        }
    }

    /// Reads a file. Returns `None` if there is no such file.
    pub async fn read(&self, name: &str) -> Result<Option<Bytes>, DestinationError> {
        let read = match &self.medium {
            Medium::Folder(dir) => on_disk(dir.join(name), |path| unless_absent(fs::read(path).map(Bytes::from))).await,
            Medium::Bucket(store, prefix, _) => {
                match async { store.get(&key(prefix, name)).await?.bytes().await }.await {
                    Err(object_store::Error::NotFound { .. }) => Ok(None),
                    read => read.map(Some).map_err(unread),
                }
            }
        };
        read.map_err(|reason| self.failed(name, "read", reason))
    }

    /// Writes a file, and resolves when it is durable. After a failure the file is either unchanged or completely
    /// written.
    pub async fn write(&self, name: &str, bytes: Bytes) -> Result<(), DestinationError> {
        let written = match &self.medium {
            Medium::Folder(dir) => {
                let write = move |path: PathBuf| {
                    if let Some(missing) = path.parent().filter(|parent| !parent.exists()) {
                        fs::create_dir_all(missing)?;
                        File::open(missing.join(".."))?.sync_all()?;
                    }
                    files::replace(&path, &bytes, Readers::Owner)
                };
                on_disk(dir.join(name), write).await
            }
            Medium::Bucket(store, prefix, address) => {
                let written = store.put(&key(prefix, name), bytes.into()).await.map_err(io::Error::other);
                written.map(|written| self.keeps_versions.store(address.keeps_versions(&written), Ordering::Relaxed))
            }
        };
        written.map_err(|reason| self.failed(name, "written", reason))
    }

    /// Removes a file, if it exists.
    pub async fn remove(&self, name: &str) -> Result<(), DestinationError> {
        let removed = match &self.medium {
            Medium::Folder(dir) => on_disk(dir.join(name), |path| unless_absent(fs::remove_file(path))).await.map(drop),
            Medium::Bucket(store, prefix, _) => match store.delete(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                removed => removed.map_err(io::Error::other),
            },
        };
        removed.map_err(|reason| self.failed(name, "removed", reason))
    }

    /// The files in a directory, by their names within it, with their sizes in bytes.
    pub async fn list(&self, directory: &str) -> Result<BTreeMap<String, u64>, DestinationError> {
        let listed = match &self.medium {
            Medium::Folder(dir) => {
                let list = |path| {
                    let mut sizes = BTreeMap::new();
                    for entry in unless_absent(fs::read_dir(path))?.into_iter().flatten() {
                        let entry = entry?;
                        sizes.insert(entry.file_name().to_string_lossy().into_owned(), entry.metadata()?.len());
                    }
                    Ok(sizes)
                };
                on_disk(dir.join(directory), list).await
            }
            Medium::Bucket(store, prefix, _) => {
                let objects = store.list(Some(&key(prefix, directory)));
                let sizes = objects.map_ok(|it| (it.location.filename().unwrap_or_default().to_owned(), it.size));
                sizes.try_collect().await.map_err(io::Error::other)
            }
        };
        listed.map_err(|reason| self.failed(directory, "listed", reason))
    }

    fn failed(&self, name: &str, action: &'static str, reason: io::Error) -> DestinationError {
        DestinationError::Failed { path: format!("{self}/{name}"), action, reason }
    }
}

fn unread(error: object_store::Error) -> io::Error {
    match Refusal::of(&error).filter(Refusal::is_offline) {
        Some(refusal) => io::Error::other(format!(
            "it is in an offline tier ({refusal}). Restore the backup's objects in the bucket, or choose a new prefix, and \
             let no lifecycle rule move them"
        )),
        None => io::Error::other(error),
    }
}

fn key(prefix: &object_store::path::Path, name: &str) -> object_store::path::Path {
    name.split('/').fold(prefix.clone(), |key, part| key.join(part))
}

async fn on_disk<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking("backup", move || work(path)).await.map_err(io::Error::other)?
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}
