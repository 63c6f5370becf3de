//! Checks a node's data directory before anything in it is opened.
//!
//! The ledgers know their network, but only the process that has them open can ask them. The file `network` repeats it,
//! so that `waybill config check` can find out while the node runs, and without changing anything.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use waybill_ledger::genesis::Genesis;
use waybill_storage::files::{self, Readers};
use waybill_storage::hint::Hint;
use waybill_storage::journal::Journal;
use waybill_storage::lock::FileLock;

const NETWORK_FILE: &str = "network";

/// Another process has the directory open.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is in use by another waybill (process {process}): stop that one, or give this one another data directory",
    dir.display()
)]
pub struct InUse {
    dir: PathBuf,
    process: String,
}

/// `waybill recover` works on the directory.
#[derive(Debug, thiserror::Error)]
#[error("`waybill recover` is running for {}: wait until it has ended", .0.display())]
pub struct BeingRecovered(PathBuf);

/// Where the node's journal is.
pub fn journal(dir: &Path) -> PathBuf {
    dir.join("journal")
}

/// Fails if a node runs in the directory.
pub fn check_unused(dir: &Path) -> Result<(), InUse> {
    Journal::holder_of(&journal(dir)).map_or(Ok(()), |process| Err(InUse { dir: dir.to_owned(), process }))
}

/// Locks the directory against nodes and other runs of `waybill recover`, until the lock is dropped.
///
/// Returns `None` if the directory does not exist, or its file system cannot lock directories.
pub fn reserve(dir: &Path) -> Result<Option<FileLock>, BeingRecovered> {
    match File::open(dir).map_err(TryLockError::Error).and_then(|dir| FileLock::acquire(&dir)) {
        Err(TryLockError::WouldBlock) => Err(BeingRecovered(dir.to_owned())),
        acquired => Ok(acquired.ok()),
    }
}

/// Says why this user can neither write to the directory nor create it. A full disk is not reported: a node starts on
/// one.
pub fn check_writable(dir: &Path) -> Result<(), String> {
    let existing = dir.ancestors().find(|dir| dir.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
    let Err(error) = tempfile::tempfile_in(existing) else { return Ok(()) };
    let reason = match error.kind() {
        ErrorKind::PermissionDenied => "is not writable by this user",
        ErrorKind::ReadOnlyFilesystem => "is not writable (Read-only file system)",
        ErrorKind::NotADirectory => "is not a directory",
        ErrorKind::NotFound => "is a broken link, or cannot contain files",
        _ => return Ok(()),
    };
    match existing == dir {
        true => Err(format!("{} {reason}", dir.display())),
        false => Err(format!("{} cannot be created, because {} {reason}", dir.display(), existing.display())),
    }
}

/// A network's name and id, for people to compare.
pub fn describe(genesis: &Genesis) -> String {
    format!("{} ({})", genesis.name, genesis.network_id().0)
}

/// The network whose data is in the directory, as [`describe`] gives it. `None` if the file is missing, as it is after
/// release 0.1, or damaged: the next start writes it again.
pub fn network(dir: &Path) -> Option<String> {
    let bytes =
        files::read_if_present(&dir.join(NETWORK_FILE)).or_log("only the ledgers tell which network this is")??;
    let text = String::from_utf8_lossy(&bytes);
    let network = text.lines().next()?;
    (text == with_checksum(network)).then(|| network.to_owned())
}

/// Records the directory's network. To be called once the ledgers have accepted the genesis.
pub fn record_network(dir: &Path, genesis: &Genesis) -> io::Result<()> {
    let ours = describe(genesis);
    if network(dir).as_ref() == Some(&ours) {
        return Ok(());
    }
    files::replace(&dir.join(NETWORK_FILE), with_checksum(&ours).as_bytes(), Readers::All)
}

fn with_checksum(network: &str) -> String {
    format!("{network}\n{:08x}\n", crc32c::crc32c(network.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use waybill_storage::journal::Options;

    #[test]
    fn a_directory_is_in_use_while_its_journal_is_open() {
        let dir = tempfile::tempdir().unwrap();
        check_unused(dir.path()).unwrap();
        let open = Journal::open(&journal(dir.path()), Options::new("test"), &mut |_| Ok(())).unwrap();
        let error = check_unused(dir.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("another waybill (process {})", std::process::id())), "{error}");
        drop(open);
        check_unused(dir.path()).unwrap();
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_reported_and_nothing_is_created() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check_writable(&dir.path().join("new/data")), Ok(()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        fs::write(dir.path().join("file"), "").unwrap();
        let error = check_writable(&dir.path().join("file/data")).unwrap_err();
        assert!(error.contains("data cannot be created") && error.ends_with("file is not a directory"), "{error}");
    }

    #[test]
    fn a_damaged_file_names_no_network() {
        let dir = tempfile::tempdir().unwrap();
        let write = |text: String| fs::write(dir.path().join(NETWORK_FILE), text).unwrap();
        write(with_checksum("trade (00)"));
        assert_eq!(network(dir.path()).as_deref(), Some("trade (00)"));
        write(with_checksum("trade (00)").replace("(00)", "(01)"));
        assert_eq!(network(dir.path()), None);
    }
}
