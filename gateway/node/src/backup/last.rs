//! When and where a node was last backed up, as `waybill backup` has told it.

use std::io;
use std::path::Path;

use parking_lot::Mutex;
use waybill_consensus::node::SmallFile;
use waybill_types::codec_struct;

/// A finished run.
#[derive(Clone, Debug)]
pub struct Completed {
    /// The moment that it shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// Its folder or bucket, as the command's machine names it.
    pub destination: String,
}
codec_struct!(Completed { time_ms, destination });

/// The last of them.
pub struct LastBackup {
    file: SmallFile,
    last: Mutex<Option<Completed>>,
}

impl LastBackup {
    /// That of the node with this data directory.
    pub fn open(dir: &Path) -> Self {
        let file = SmallFile::new(dir.join("last-backup"));
        LastBackup { last: Mutex::new(file.load()), file }
    }

    /// `None` if the node knows of none.
    pub fn get(&self) -> Option<Completed> {
        self.last.lock().clone()
    }

    /// Resolves when it is durable.
    pub async fn set(&self, completed: Completed) -> io::Result<()> {
        self.file.store(&completed).await.map(|()| *self.last.lock() = Some(completed))
    }
}
