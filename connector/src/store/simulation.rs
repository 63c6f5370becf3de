//! The seam at which the simulator stands in for sled, which has threads of its own.

pub use super::progress::Tree;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

static DATABASE: OnceLock<&'static dyn Database> = OnceLock::new();

/// Opens trees.
pub trait Database: Sync {
    /// Opens or creates one in `dir`. It flushes itself this often.
    fn open_tree(&self, dir: &Path, name: &str, flush_every: Duration) -> io::Result<Arc<dyn Tree>>;
}

/// From now on, this process keeps its [notes](super::Notes) there.
pub fn install(database: &'static dyn Database) {
    DATABASE.get_or_init(|| database);
}

pub(super) fn database() -> Option<&'static dyn Database> {
    DATABASE.get().copied()
}
