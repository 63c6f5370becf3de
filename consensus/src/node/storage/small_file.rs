//! Stores single values in small files in a node's directory. Each file survives damage in one place.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::Mutex;
use waybill_storage::fault::{Cause, Fault};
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

    /// Reads a value that the node can safely do without. Returns `None` if there is no such file, or if it cannot be
    /// read, which is logged. Any other value needs [`try_load`](Self::try_load).
    pub fn load<T: Codec>(&self) -> Option<T> {
        self.try_load().inspect_err(log_loss).ok()?
    }

    /// Reads the value. Returns `None` only if there is no such file. An error names the file.
    pub fn try_load<T: Codec>(&self) -> Result<Option<T>, Fault> {
        // The content has passed its checksum.
        let decode = |bytes: Vec<u8>| T::from_bytes(&bytes.into()).map_err(|it| Fault::new(Cause::OtherFormat, it));
        let loaded = files::load(&self.path).map_err(Fault::of).and_then(|bytes| bytes.map(decode).transpose());
        loaded.map_err(|fault| fault.at(self.path.display()))
    }

    /// Like [`try_load`](Self::try_load), for a value that can be made up for. `substitute` stands for a damaged one,
    /// which is gone for good. A file that merely cannot be read now is an error, since the node would overwrite it.
    pub fn load_or_replace<T: Codec>(&self, substitute: impl FnOnce() -> T) -> Result<Option<T>, Fault> {
        match self.try_load() {
            Err(fault) if fault.cause == Cause::FileDamaged => {
                log_loss(&fault);
                Ok(Some(substitute()))
            }
            loaded => loaded,
        }
    }

    /// Like [`try_load`](Self::try_load). `remedy` tells the operator what to do if the file is damaged.
    pub fn load_or_advise<T: Codec>(&self, remedy: &str) -> Result<Option<T>, Fault> {
        self.try_load().map_err(|fault| match fault.cause {
            Cause::FileDamaged => Fault { text: format!("{fault}. {remedy}"), ..fault },
            _ => fault,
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

fn log_loss(error: &Fault) {
    tracing::error!(%error, "a file cannot be read, and the node goes on without it");
}
