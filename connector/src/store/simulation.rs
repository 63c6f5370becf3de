//! This module lets the simulator replace sled, which runs threads of its own.

pub use super::progress::Tree;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

static DATABASE: OnceLock<&'static dyn Database> = OnceLock::new();

/// Opens trees.
pub trait Database: Sync {
    /// Opens or creates the tree `name` in `dir`. The tree flushes itself at intervals of `flush_every`.
    fn open_tree(&self, dir: &Path, name: &str, flush_every: Duration) -> io::Result<Arc<dyn Tree>>;
}

/// Makes this process keep its [notes](super::Notes) in `database` from now on.
pub fn install(database: &'static dyn Database) {
    DATABASE.get_or_init(|| database);
}

pub(super) fn database() -> Option<&'static dyn Database> {
    DATABASE.get().copied()
}
