//! This module stores the detector's state in a node's directory. Every node keeps the best state that it has seen. All
//! methods block.

use super::failed;
use bytes::Bytes;
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use waybill_detector::Detector;
use waybill_storage::files::{self, Readers};
use waybill_types::codec::{Codec, DecodeError, Reader};
use waybill_types::codec_struct;

/// A file is a CRC-32C of the rest, this byte, a [`Stamp`], and the detector.
const FORMAT: u8 = 1;

/// Ranks stored states: the state with the greater stamp replaces the other. Hours learned count before the time of
/// saving, so that a node which had to start from nothing does not overwrite weeks of learning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    /// When the history that it began with was imported; 0 if there was none.
    pub imported_ms: u64,
    pub hours_learned: u64,
    pub saved_ms: u64,
}
codec_struct!(Stamp { imported_ms, hours_learned, saved_ms });

pub(super) struct Store {
    dir: PathBuf,
    threshold: f64,
    /// None until the file has been looked at. The lock also covers the file.
    stamp: Mutex<Option<Stamp>>,
}

impl Store {
    pub fn new(dir: PathBuf, threshold: f64) -> Self {
        Store { dir, threshold, stamp: Mutex::default() }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the stamp of the stored state, or the lowest possible stamp if nothing is stored.
    pub fn stamp(&self) -> Stamp {
        let known = *self.stamp.lock();
        known.or_else(|| self.load().map(|(stamp, _)| stamp)).unwrap_or_default()
    }

    /// Loads the stored state. A file that cannot be used is renamed to `state.damaged`.
    pub fn load(&self) -> Option<(Stamp, Detector)> {
        let mut known = self.stamp.lock();
        let loaded = self.read().and_then(|state| self.decode(&state));
        *known = Some(loaded.as_ref().map_or(Stamp::default(), |(stamp, _)| *stamp));
        if let Some(error) = loaded.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            let what = "the detector's stored state cannot be used: it will copy another node's, or learn from scratch";
            failed(what, format_args!("{}: {error}", self.path().display()));
            // If this fails too, the next save replaces the file.
            let _ = std::fs::rename(self.path(), self.dir.join("state.damaged"));
        }
        loaded.ok()
    }

    pub fn read(&self) -> io::Result<Bytes> {
        std::fs::read(self.path()).map(Bytes::from)
    }

    /// Stores the detector's state, unless a better state is already stored.
    pub fn save(&self, stamp: Stamp, detector: &Detector) -> io::Result<()> {
        let mut state = vec![0; 4];
        (FORMAT, stamp).encode(&mut state);
        detector.encode(&mut state);
        let crc = crc32c::crc32c(&state[4..]);
        state[..4].copy_from_slice(&crc.to_be_bytes());
        self.replace(stamp, &state)
    }

    /// Stores a state that another node has [read](Store::read), unless a better state is already stored.
    pub fn keep(&self, state: &Bytes) -> io::Result<()> {
        self.replace(self.decode(state)?.0, state)
    }

    fn replace(&self, stamp: Stamp, state: &[u8]) -> io::Result<()> {
        let stored = self.stamp();
        let mut known = self.stamp.lock();
        if stamp > known.unwrap_or(stored) {
            std::fs::create_dir_all(&self.dir)
                .and_then(|()| files::replace(&self.path(), state, Readers::Owner))
                .map_err(|error| io::Error::other(format!("{}: {error}", self.path().display())))?;
            *known = Some(stamp);
        }
        Ok(())
    }

    fn decode(&self, state: &Bytes) -> io::Result<(Stamp, Detector)> {
        let decode = |mut input: Reader| {
            if u32::decode(&mut input)? != crc32c::crc32c(&state[4..]) {
                return Err(DecodeError::Invalid("its checksum is wrong"));
            }
            if u8::decode(&mut input)? != FORMAT {
                return Err(DecodeError::Invalid("a later release wrote it"));
            }
            let decoded = (Stamp::decode(&mut input)?, Detector::decode(&mut input, self.threshold)?);
            input.finish().map(|()| decoded)
        };
        decode(Reader::new(state.clone())).map_err(io::Error::other)
    }

    fn path(&self) -> PathBuf {
        self.dir.join("state")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(hours_learned: u64, saved_ms: u64) -> Stamp {
        Stamp { imported_ms: 0, hours_learned, saved_ms }
    }

    #[test]
    fn a_newer_state_that_has_learned_less_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let open = |name| Store::new(dir.path().join(name), 1.0);
        let old = open("old");
        let fresh = open("fresh");
        old.save(stamp(500, 1), &Detector::new(1.0, 0)).unwrap();
        fresh.save(stamp(1, 2), &Detector::new(1.0, 0)).unwrap();
        open("old").keep(&fresh.read().unwrap()).unwrap();
        fresh.keep(&old.read().unwrap()).unwrap();
        assert_eq!([open("old").stamp(), open("fresh").stamp()], [stamp(500, 1); 2]);
    }

    #[test]
    fn a_damaged_state_is_neither_kept_nor_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path().into(), 1.0);
        store.save(stamp(1, 1), &Detector::new(1.0, 0)).unwrap();
        let whole = store.read().unwrap();
        for at in 0..whole.len() {
            let mut flipped = whole.to_vec();
            flipped[at] ^= 1;
            assert!(store.keep(&flipped.into()).is_err() && store.keep(&whole.slice(..at)).is_err());
        }
        std::fs::write(store.path(), &whole[1..]).unwrap();
        assert_eq!((store.load(), store.stamp()), (None, Stamp::default()));
        assert!(dir.path().join("state.damaged").exists());
    }
}
