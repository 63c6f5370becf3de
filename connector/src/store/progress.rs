//! The progress notes record how far the node has scanned each ledger, so that it does not repeat the scans after a
//! restart.

use super::{StoreError, unavailable};
use bytes::Bytes;
use std::io;
use std::path::Path;
use std::sync::Arc;
use waybill_storage::derived;
use waybill_tasks::spawn_blocking;
use waybill_types::LedgerId;
use waybill_types::codec::Codec;

/// sled syncs its file this often, even if nothing has changed.
const FLUSH_EVERY_MS: u64 = 2_000;
/// The key of a row that cannot be decoded. It stands for the rows that were lost with damaged notes.
const LOST_ROWS: &[u8] = b"lost";

/// A few notes per ledger on how far its payloads are removed and rewritten. Its size does not grow with history.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The first offset whose payload may still be here.
    pub removed: Notes,
    /// The last block whose dropped files are removed.
    pub dropped: Notes,
    /// The dropped or expired files whose removal waits for a sink.
    pub kept: Notes,
    /// The offset before which our files that expired undelivered are reported.
    pub expired: Notes,
    /// The cleaner's progress.
    pub cleaned: Notes,
    /// The last block whose receipts are checked.
    pub checked: Notes,
    /// How far we have signed for the single records of batches.
    pub itemised: Notes,
    /// The first offset whose batch may have been neither received nor claimed as not served.
    pub awaited: Notes,
    /// The position from which payloads may be missing here.
    pub filled: Notes,
    /// The position from which batches that the organisation has signed for may be missing here.
    pub copied: Notes,
    /// Which rewritten batches are not replaced here yet.
    pub replaced: Notes,
    /// The heights below which payloads that were proposed but never sequenced have been destroyed, as a
    /// [`Decided`](crate::Decided).
    pub decided: Notes,
    /// How many bytes of each partner the inbox has.
    pub(crate) stored: Notes,
    /// The offset before which partners' batches were dropped at an operator's request, although we may have signed for
    /// them.
    pub declined: Notes,
    /// The last round of adoption after which the cursors were [reset](Self::start_again).
    adopted: Notes,
    /// The batches that were served but not yet reported to the ledger.
    pub(crate) served: Notes,
    /// Our signatures for partners' batches that are not on their ledgers yet, in numbered rows.
    pub(crate) owed: Notes,
}

/// One value for each ledger. A crash may lose the newest.
#[derive(Clone, derive_more::Debug)]
pub struct Notes(#[debug(skip)] Arc<dyn Tree>);

/// All that a [`Notes`] has.
pub(crate) struct Noted<T> {
    pub rows: Vec<(LedgerId, T)>,
    /// Whether further rows were damaged.
    pub has_losses: bool,
}

/// A sorted map that outlives the process.
pub trait Tree: Send + Sync {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;
    /// The keys with their values.
    fn rows(&self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>>;
    /// Replaces a key's value, or removes the key.
    fn set(&self, key: &[u8], value: Option<&[u8]>) -> io::Result<()>;
    /// Writes all changes to the tree's file. It may block.
    fn flush(&self) -> io::Result<()>;
}

impl Progress {
    /// Opens the notes in `dir`. Damaged notes are moved aside, and the ledgers are scanned again. A scan cannot
    /// recover a signature that is owed for a batch that is gone, so the loss is recorded in the new `owed` notes.
    pub fn open(dir: &Path) -> Result<Self, sled::Error> {
        #[cfg(feature = "simulation")]
        if let Some(database) = super::simulation::database() {
            let flush_every = std::time::Duration::from_millis(FLUSH_EVERY_MS);
            return Self::of(|name| Ok(database.open_tree(dir, name, flush_every)?));
        }
        let config = sled::Config::new().path(dir).cache_capacity(1 << 20).flush_every_ms(Some(FLUSH_EVERY_MS));
        let open = || Self::trees(&config.open()?);
        match derived::open(open) {
            Err(error) if derived::is_damage(&error) => {
                let aside = derived::put_aside(dir)?;
                tracing::error!(%error, aside = %aside.display(), "moved damaged retention notes aside");
                let progress = open()?;
                progress.owed.0.set(LOST_ROWS, Some(&[]))?;
                progress.owed.0.flush()?;
                Ok(progress)
            }
            opened => opened,
        }
    }

    /// Notes that last only as long as the process, for use with in-memory stores.
    pub fn temporary() -> Result<Self, sled::Error> {
        Self::trees(&sled::Config::new().temporary(true).open()?)
    }

    /// Resets the cursors behind which a ledger's payloads count as removed, unless that was done for this round of
    /// adoption already. Adopted payloads may lie behind those cursors. Returns whether it has reset them.
    pub fn start_again(&self, ledger: LedgerId, round: u64) -> Result<bool, StoreError> {
        if self.adopted.read(ledger)? == Some(round) {
            return Ok(false);
        }
        for notes in [&self.removed, &self.dropped, &self.replaced, &self.decided] {
            notes.remove(ledger)?;
        }
        self.adopted.write(ledger, &round).map(|()| true)
    }

    fn trees(notes: &sled::Db) -> Result<Self, sled::Error> {
        Self::of(|name| Ok(Arc::new(notes.open_tree(name)?)))
    }

    fn of(open_tree: impl Fn(&str) -> Result<Arc<dyn Tree>, sled::Error>) -> Result<Self, sled::Error> {
        let open = |name| open_tree(name).map(Notes);
        Ok(Progress {
            removed: open("removed")?,
            dropped: open("dropped")?,
            kept: open("kept")?,
            expired: open("expired")?,
            cleaned: open("cleaned")?,
            checked: open("checked")?,
            itemised: open("itemised")?,
            awaited: open("awaited")?,
            filled: open("filled")?,
            copied: open("copied")?,
            replaced: open("replaced")?,
            decided: open("decided")?,
            stored: open("stored")?,
            declined: open("declined")?,
            adopted: open("adopted")?,
            served: open("served")?,
            owed: open("owed")?,
        })
    }
}

impl Notes {
    /// A note that cannot be decoded counts as absent, so its work is repeated.
    pub fn read<T: Codec>(&self, ledger: LedgerId) -> Result<Option<T>, StoreError> {
        let noted = self.0.get(&ledger.to_bytes()).map_err(unavailable)?;
        Ok(noted.and_then(|noted| T::from_bytes(&Bytes::from(noted)).ok()))
    }

    /// Reads all notes. The note of a [row](Self::write_row) begins with its number. Notes that cannot be decoded are
    /// removed, so that their loss is reported only once.
    pub(crate) fn all<T: Codec>(&self) -> Result<Noted<T>, StoreError> {
        let mut noted = Noted { rows: Vec::new(), has_losses: false };
        for (key, note) in self.0.rows().map_err(unavailable)? {
            match Codec::from_bytes(&[&key[..], &note[..]].concat().into()) {
                Ok(row) => noted.rows.push(row),
                Err(error) => {
                    tracing::error!(%error, "a note of the connector is damaged, and is dropped");
                    noted.has_losses = true;
                    self.0.set(&key, None).map_err(unavailable)?;
                }
            }
        }
        Ok(noted)
    }

    /// Replaces or removes one of several notes that a ledger has.
    pub(crate) fn write_row(&self, ledger: LedgerId, number: u64, note: Option<&[u8]>) -> Result<(), StoreError> {
        self.0.set(&(ledger, number).to_bytes(), note).map_err(unavailable)
    }

    /// Replaces a ledger's note.
    pub fn write(&self, ledger: LedgerId, note: &impl Codec) -> Result<(), StoreError> {
        self.0.set(&ledger.to_bytes(), Some(&note.to_bytes())).map_err(unavailable)
    }

    pub(crate) fn remove(&self, ledger: LedgerId) -> Result<(), StoreError> {
        self.0.set(&ledger.to_bytes(), None).map_err(unavailable)
    }

    /// Makes the notes survive the end of the process.
    pub async fn flush(&self) -> Result<(), StoreError> {
        let tree = self.0.clone();
        let flushed = spawn_blocking("payload-store", move || tree.flush()).await;
        flushed.map_err(unavailable)?.map_err(unavailable)
    }
}

impl Tree for sled::Tree {
    fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(sled::Tree::get(self, key)?.map(|value| value.to_vec()))
    }

    fn rows(&self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.iter().map(|row| Ok(row.map(|(key, value)| (key.to_vec(), value.to_vec()))?)).collect()
    }

    fn set(&self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        match value {
            Some(value) => self.insert(key, value)?,
            None => self.remove(key)?,
        };
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        Ok(sled::Tree::flush(self).map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};
    use waybill_types::TopicId;

    #[test]
    fn how_far_each_ledger_is_gone_is_known_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = |partition| LedgerId::new(TopicId([1; 16]), partition);
        let progress = Progress::open(dir.path()).unwrap();
        progress.removed.write(ledger(1), &77_i64).unwrap();
        drop(progress);
        // sled's background threads may hold the lock a little longer.
        let deadline = Instant::now() + Duration::from_secs(30);
        let progress = loop {
            match Progress::open(dir.path()) {
                Err(error) if error.to_string().contains("could not acquire lock") && Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                opened => break opened.unwrap(),
            }
        };
        assert_eq!([0, 1].map(|partition| progress.removed.read(ledger(partition)).unwrap()), [None, Some(77_i64)]);
    }

    #[test]
    fn notes_that_were_moved_aside_tell_once_that_owed_signatures_may_be_lost() {
        let dir = tempfile::tempdir().unwrap();
        let notes = dir.path().join("notes");
        std::fs::create_dir(&notes).unwrap();
        std::fs::write(notes.join("conf"), "this is not what sled has written").unwrap();
        let owed = Progress::open(&notes).unwrap().owed;
        assert!(owed.all::<u64>().unwrap().has_losses);
        assert!(!owed.all::<u64>().unwrap().has_losses);
    }
}
