//! This module manages the secret key that pseudonymises an organisation's group names on ledgers.
//!
//! Each node keeps a key in a file. All nodes use the first key that any of them offers, until an operator replaces it.

use bytes::Bytes;
use ring::rand::{SecureRandom, SystemRandom};
use std::io::{self, Error, ErrorKind};
use std::path::{Path, PathBuf};
use waybill_ledger::organisation::SECRET_BYTES;
use waybill_storage::files::{self, Readers};

/// A node's key file.
#[derive(Debug)]
pub struct GroupKey {
    path: PathBuf,
}

impl GroupKey {
    /// The key file in this data directory.
    pub fn of(dir: &Path) -> Self {
        GroupKey { path: dir.join("keys").join("groups.key") }
    }

    /// Returns the path of the key file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the key, creating the file if it is missing.
    pub fn load(&self) -> io::Result<Bytes> {
        match std::fs::read(&self.path) {
            Ok(key) if key.len() == SECRET_BYTES => Ok(key.into()),
            Ok(_) => Err(Error::other(format!("the key must have {SECRET_BYTES} bytes"))),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let key = random()?;
                self.keep(&key)?;
                Ok(key)
            }
            Err(error) => Err(error),
        }
    }

    /// Generates a new key if the file was deleted, which is how an operator requests one. Save it only once it is in
    /// force, so that a failed renewal can be repeated.
    pub fn renew(&self) -> io::Result<Option<Bytes>> {
        if self.path.try_exists()? { Ok(None) } else { random().map(Some) }
    }

    /// Writes the file.
    pub fn keep(&self, key: &[u8]) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        files::replace(&self.path, key, Readers::Owner)
    }
}

fn random() -> io::Result<Bytes> {
    let mut key = vec![0; SECRET_BYTES];
    SystemRandom::new().fill(&mut key).map_err(|_| Error::other("no randomness"))?;
    Ok(key.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_until_its_file_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let key = GroupKey::of(dir.path());
        let first = key.load().unwrap();
        assert_eq!((key.load().unwrap(), key.renew().unwrap()), (first.clone(), None));
        std::fs::remove_file(&key.path).unwrap();
        let second = key.renew().unwrap().unwrap();
        assert_ne!(first, second);
        assert_ne!(key.renew().unwrap(), None, "it is not in force yet");
        key.keep(&second).unwrap();
        assert_eq!(key.load().unwrap(), second);
        std::fs::write(&key.path, b"short").unwrap();
        assert!(key.load().unwrap_err().to_string().contains("32 bytes"));
    }
}
