//! Stores single values in small files in a node's directory. Each file survives damage in one place.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::Mutex;
use waybill_storage::files;
use waybill_tasks::spawn_blocking;
use waybill_types::Codec;

/// A file with one encoded value.
#[derive(Clone, Debug)]
pub struct SmallFile {
    path: PathBuf,
    /// Keeps writes in order. A write continues when its caller is cancelled, and must not overwrite a later one.
    writing: Arc<Mutex<()>>,
}

impl SmallFile {
    /// Names the file, which need not exist yet.
    pub fn new(path: PathBuf) -> Self {
        SmallFile { path, writing: Arc::default() }
    }

    /// Reads the value. Returns `None` if there is no such file, or if it cannot be read, which is logged.
    pub fn load<T: Codec>(&self) -> Option<T> {
        self.try_load().ok()?
    }

    /// Like [`load`](Self::load), with an error if the file exists and cannot be read.
    pub fn try_load<T: Codec>(&self) -> io::Result<Option<T>> {
        let decode = |bytes: Vec<u8>| T::from_bytes(&bytes.into()).map_err(io::Error::other);
        files::load(&self.path).and_then(|bytes| bytes.map(decode).transpose()).inspect_err(|error| {
            tracing::error!(file = %self.path.display(), %error, "a file cannot be read, and the node goes on without it");
        })
    }

    /// Resolves when the value is durable.
    pub async fn store(&self, value: &(impl Codec + Sync)) -> io::Result<()> {
        let turn = self.writing.clone().lock_owned().await;
        let path = self.path.clone();
        let bytes = value.to_bytes();
        let written = spawn_blocking("small-file", move || {
            let _turn = turn;
            files::store(&path, &bytes)
        });
        written.await.map_err(io::Error::other)?
    }
}
