//! The folder or bucket that holds a backup, as named files that are replaced atomically.

use crate::store::object::BucketAddress;
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use waybill_storage::files::{self, Readers};
use waybill_tasks::spawn_blocking;

/// Where a backup is. Names have `/` between directories. Errors are messages for the operator.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{address}")]
pub struct Destination {
    address: String,
    medium: Medium,
}

#[derive(Clone, Debug)]
enum Medium {
    Folder(PathBuf),
    Bucket(Arc<dyn ObjectStore>, object_store::path::Path),
}

impl Destination {
    /// Parses a path, or a bucket's address as `payload.store` has it. Touches neither.
    pub fn new(address: &str, environment: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let medium = match address.split_once("://") {
            _ if address.is_empty() => return Err("name a folder or a bucket".into()),
            Some((scheme, _)) if !scheme.contains('/') => {
                let bucket = BucketAddress::new(address, environment).and_then(|bucket| bucket.connect());
                let (store, prefix) = bucket.map_err(|reason| format!("the bucket's address: {reason}"))?;
                Medium::Bucket(store, prefix)
            }
            _ => Medium::Folder(address.into()),
        };
        Ok(Destination { address: address.trim_end_matches('/').to_owned(), medium })
    }

    /// `None` if there is no such file.
    pub async fn read(&self, name: &str) -> Result<Option<Bytes>, String> {
        let read = match &self.medium {
            Medium::Folder(dir) => on_disk(dir.join(name), |path| unless_absent(fs::read(path).map(Bytes::from))).await,
            Medium::Bucket(store, prefix) => match async { store.get(&key(prefix, name)).await?.bytes().await }.await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                read => read.map(Some).map_err(|error| error.to_string()),
            },
        };
        read.map_err(|reason| format!("{self}/{name} cannot be read: {reason}"))
    }

    /// Resolves when the file is durable. After a failure it is as before, or whole.
    pub async fn write(&self, name: &str, bytes: Bytes) -> Result<(), String> {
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
            Medium::Bucket(store, prefix) => {
                store.put(&key(prefix, name), bytes.into()).await.map(drop).map_err(|error| error.to_string())
            }
        };
        written.map_err(|reason| format!("{self}/{name} cannot be written: {reason}"))
    }

    /// Removes a file, if it exists.
    pub async fn remove(&self, name: &str) -> Result<(), String> {
        let removed = match &self.medium {
            Medium::Folder(dir) => on_disk(dir.join(name), |path| unless_absent(fs::remove_file(path))).await.map(drop),
            Medium::Bucket(store, prefix) => match store.delete(&key(prefix, name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                removed => removed.map_err(|error| error.to_string()),
            },
        };
        removed.map_err(|reason| format!("{self}/{name} cannot be removed: {reason}"))
    }

    /// The files in a directory, by their names within it, with their sizes in bytes.
    pub async fn list(&self, directory: &str) -> Result<BTreeMap<String, u64>, String> {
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
            Medium::Bucket(store, prefix) => {
                let objects = store.list(Some(&key(prefix, directory)));
                let sizes = objects.map_ok(|it| (it.location.filename().unwrap_or_default().to_owned(), it.size));
                sizes.try_collect().await.map_err(|error| error.to_string())
            }
        };
        listed.map_err(|reason| format!("{self}/{directory} cannot be listed: {reason}"))
    }
}

fn key(prefix: &object_store::path::Path, name: &str) -> object_store::path::Path {
    name.split('/').fold(prefix.clone(), |key, part| key.join(part))
}

async fn on_disk<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let done = spawn_blocking("backup", move || work(path)).await.map_err(|failed| failed.to_string())?;
    done.map_err(|error| error.to_string())
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}
