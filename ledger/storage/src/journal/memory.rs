//! This module detects whether data that was written but not synced may have been lost.
//!
//! Such data survives a process crash in the page cache. It is lost when the machine stops, and may be lost when a
//! write or sync fails, since the kernel reports the error once and then drops the pages. Each loss-free period
//! therefore gets a random name, kept in a file that also lives only in memory. If that file is still there, nothing
//! was lost. A restarted container does not find it, and assumes a loss.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{JournalId, directory};
use crate::files::{self, Readers};

/// On Linux this is a tmpfs, which a reboot clears.
const MEMORY: &str = "/dev/shm";

/// The path of the in-memory file that holds the name of the current loss-free period.
#[derive(Clone, Debug)]
pub(super) struct LossFreePeriod(PathBuf);

impl LossFreePeriod {
    pub fn of(journal: JournalId) -> Self {
        let name = format!("waybill-journal-{journal}");
        #[cfg(feature = "simulation")]
        if let Some(scheduler) = crate::simulation::scheduler() {
            return Self(scheduler.memory_dir().join(name));
        }
        Self(Path::new(MEMORY).join(name))
    }

    /// The name of the current period. If the file cannot be used, every call returns a different name.
    pub fn name(&self) -> [u8; 16] {
        match self.read() {
            Ok(name) => name,
            Err(error) => {
                tracing::debug!(path = %self.0.display(), %error, "data that was written but not synced will be treated as lost");
                self.begin()
            }
        }
    }

    fn read(&self) -> io::Result<[u8; 16]> {
        let mut file = File::open(&self.0)?;
        // Trust only our own file, because the directory is world-writable.
        if file.metadata()?.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file belongs to another user"));
        }
        let mut name = [0; 16];
        file.read_exact(&mut name)?;
        Ok(name)
    }

    fn begin(&self) -> [u8; 16] {
        let mut name = [0; 16];
        let made = directory::random().and_then(|random| {
            name = random;
            files::replace(&self.0, &name, Readers::Owner)
        });
        if let Err(error) = made {
            tracing::warn!(path = %self.0.display(), %error, "the next start will treat unsynced data as lost");
        }
        name
    }

    /// Ends the period: unsynced data may have been lost.
    pub fn end(&self) {
        match fs::remove_file(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::error!(path = %self.0.display(), %error, "remove this file before the next start: the unsynced data that it vouches for may be lost");
            }
            _ => {}
        }
    }
}
