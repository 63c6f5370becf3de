//! Stands in for sled, which has threads of its own. As there, a crash loses what was written since the last flush.

use super::{System, is_crashing};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};
use waybill_connector::store::simulation::{Database, Tree};
use waybill_storage::files::{self, Readers};

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// One tree, in one file.
struct FileTree {
    path: PathBuf,
    rows: Mutex<Rows>,
    is_changed: AtomicBool,
}

impl Database for System {
    fn open_tree(&self, dir: &Path, name: &str, flush_every: Duration) -> io::Result<Arc<dyn Tree>> {
        fs::create_dir_all(dir)?;
        let path = dir.join(name);
        let rows: Vec<(Vec<u8>, Vec<u8>)> = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => serde_json::from_slice(&read?)?,
        };
        let tree = Arc::new(FileTree { path, rows: Mutex::new(Rows::from_iter(rows)), is_changed: false.into() });
        let flushed = Arc::downgrade(&tree);
        tokio::spawn(async move {
            // A failure shows in the next flush that somebody waits for.
            while flushed.upgrade().map(|tree| tree.flush()).is_some() {
                tokio::time::sleep(flush_every).await;
            }
        });
        Ok(tree)
    }
}

impl Tree for FileTree {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.rows.lock().get(key).cloned())
    }

    fn rows(&self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        Ok(self.rows.lock().clone().into_iter().collect())
    }

    fn set(&self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        match value {
            Some(value) => self.rows.lock().insert(key.to_vec(), value.to_vec()),
            None => self.rows.lock().remove(key),
        };
        self.is_changed.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        if self.is_changed.load(Ordering::Relaxed) {
            files::replace(&self.path, &serde_json::to_vec(&self.rows()?)?, Readers::Owner)?;
            self.is_changed.store(false, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl Drop for FileTree {
    fn drop(&mut self) {
        if !is_crashing() {
            // sled too can only try.
            let _ = self.flush();
        }
    }
}
