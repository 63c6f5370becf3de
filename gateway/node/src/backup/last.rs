//! Remembers when and where the node was last backed up, as reported by `waybill backup`.

use std::io;
use std::path::Path;

use parking_lot::Mutex;
use waybill_consensus::node::SmallFile;
use waybill_storage::fault::Fault;
use waybill_types::codec_struct;

/// The age beyond which a node's last backup is overdue. A daily one may have failed once by then.
pub const BACKUP_AGE_MS_MAX: u64 = 2 * 24 * 60 * 60 * 1000;

/// A finished run.
#[derive(Clone, Debug)]
pub struct Completed {
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// The backup's folder or bucket, as it is named on the machine that ran the command.
    pub destination: String,
}
codec_struct!(Completed { time_ms, destination });

/// The node's most recent finished backup, which is noted in a file of the data directory.
pub struct LastBackup {
    file: SmallFile,
    last: Mutex<Option<Completed>>,
}

impl LastBackup {
    /// Loads the note of the last backup from a data directory.
    pub fn open(dir: &Path) -> Self {
        let file = SmallFile::new(dir.join("last-backup"));
        LastBackup { last: Mutex::new(file.load()), file }
    }

    /// Reads the last backup from a data directory. Unlike [`open`](Self::open), it fails if the note cannot be read.
    pub fn noted_in(dir: &Path) -> Result<Option<Completed>, Fault> {
        SmallFile::new(dir.join("last-backup")).try_load()
    }

    /// Returns the last backup, or `None` if the node knows of no backup.
    pub fn get(&self) -> Option<Completed> {
        self.last.lock().clone()
    }

    /// Records a finished backup, and resolves when the note is durable.
    pub async fn set(&self, completed: Completed) -> io::Result<()> {
        self.file.store(&completed).await.map(|()| *self.last.lock() = Some(completed))
    }
}
