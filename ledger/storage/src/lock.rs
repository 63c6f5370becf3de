//! This module provides the file locks that keep a second process out of a directory. The journal and tables lock a
//! file in their directory, and recovery locks the data directory itself.

use std::fs::{File, TryLockError};

/// An exclusive lock on a file, which is released when this value is dropped.
///
/// The lock is released explicitly, because closing the file is not enough. While any thread is starting a child
/// process, the child has a copy of the descriptor, and would keep the lock.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Takes the lock, or fails at once if somebody else holds it. The caller may close `file` afterwards.
    pub fn acquire(file: &File) -> Result<Self, TryLockError> {
        let file = file.try_clone().map_err(TryLockError::Error)?;
        file.try_lock().map(|()| FileLock(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::warn!(%error, "cannot unlock a file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_although_a_copy_of_its_descriptor_is_still_open() {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let [first, second] = [(); 2].map(|()| File::open(&path).unwrap());
        let lock = FileLock::acquire(&first).unwrap();
        assert!(matches!(FileLock::acquire(&second), Err(TryLockError::WouldBlock)));
        drop(lock);
        FileLock::acquire(&second).unwrap();
    }
}
