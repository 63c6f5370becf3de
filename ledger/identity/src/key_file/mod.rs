//! This module reads and writes every file that holds a private key or secret, plain or encrypted.
//!
//! An encrypted file keeps its name, and opening it needs only the secret that the operator's [`KeyCommand`] prints.
//! The command is never read from a directory of keys or from a backup, because anyone who can write there could then
//! run programs on the machine that holds the root.
//!
//! A process has one command for a node's keys, from [`VARIABLE`] or its [configuration](configure), and may have
//! another for the root.
//!
//! # Invariants
//! - If a command is set, every new key is encrypted.
//! - Next to encrypted keys, no key is written in the clear or under another secret.
//! - Errors never contain a key or secret. They do not name the file either: the caller adds that.

mod command;
mod convert;
mod envelope;

pub use command::{KeyCommand, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};
pub use convert::Conversion;

use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use waybill_storage::files::{self, Readers};
use waybill_storage::text_file;

/// The environment variable that holds the key command. It overrides `key.command`.
pub const VARIABLE: &str = "WAYBILL_KEY_COMMAND";
/// The environment variable that holds a separate key command for the root's keys.
pub const ROOT_VARIABLE: &str = "WAYBILL_ROOT_KEY_COMMAND";

/// The size limit of a key file, far above any key store with its chain of certificates.
const BYTES_MAX: u64 = 16 << 20;
const ROOT_KEYS: [&str; 2] = ["root.pk8", "ca.key.der"];
const NODE_KEYS: [&str; 4] = ["signing.pk8", "tls.key.der", "sealing.key", "s3.key"];

static OF_NODE: LazyLock<Mutex<Option<Arc<KeyCommand>>>> =
    LazyLock::new(|| Mutex::new(KeyCommand::from_variable(VARIABLE).map(Arc::new)));
static OF_ROOT: LazyLock<Option<Arc<KeyCommand>>> =
    LazyLock::new(|| KeyCommand::from_variable(ROOT_VARIABLE).map(Arc::new));

/// Sets this process's key command. If the same command is already set, its cached secret is kept.
pub fn configure(command: KeyCommand) {
    let mut current = OF_NODE.lock();
    if !current.as_ref().is_some_and(|current| current.is_same(&command)) {
        *current = Some(Arc::new(command));
    }
}

/// This process's command for a node's keys.
pub fn command() -> Option<Arc<KeyCommand>> {
    OF_NODE.lock().clone()
}

/// Returns the key command for a file: the root's command for a root's key, if there is one, and otherwise the node's.
pub fn command_for(path: &Path) -> Option<Arc<KeyCommand>> {
    OF_ROOT.clone().filter(|_| is_of_root(path)).or_else(command)
}

/// Reads a file, and decrypts it if it is encrypted. The first decryption runs the key command.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    open(stored(path)?, command_for(path).as_deref()).map_err(|error| match is_of_root(path) && OF_ROOT.is_none() {
        true => io::Error::other(format!("{error}. A root with a secret of its own needs {ROOT_VARIABLE}")),
        false => error,
    })
}

/// Reads a key in text form, decrypting it if necessary, in whichever encoding an editor saved it.
pub fn read_text(path: &Path) -> io::Result<String> {
    text_file::decode(&read(path)?)
}

/// Replaces a file that only its owner may read. It is encrypted if the process has a command.
pub fn write(path: &Path, key: &[u8]) -> io::Result<()> {
    write_with(path, key, command_for(path).as_deref())
}

/// Whether a file is encrypted.
pub fn is_encrypted(path: &Path) -> io::Result<bool> {
    Ok(envelope::is_one(&stored(path)?))
}

/// Whether a file is one of a root's keys, by its name.
pub fn is_of_root(path: &Path) -> bool {
    ROOT_KEYS.iter().any(|name| path.ends_with(name))
}

/// Lists the key files of a node or a root in `dir` and in its subdirectories, where a node keeps its previous and
/// future keys. It skips a subdirectory that cannot be listed, since this process could not load keys from it anyway.
pub fn keys_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    list_keys(dir, |subdirectory| Ok(entries(subdirectory).unwrap_or_default()))
}

/// Like [`keys_in`], for a command that reports on all keys. It fails for any such subdirectory but `lost+found`.
pub fn all_keys_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    list_keys(dir, |subdirectory| match entries(subdirectory) {
        Err(_) if subdirectory.ends_with("lost+found") => Ok(Vec::new()),
        listed => listed.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", subdirectory.display()))),
    })
}

fn list_keys(dir: &Path, list_subdirectory: fn(&Path) -> io::Result<Vec<PathBuf>>) -> io::Result<Vec<PathBuf>> {
    let mut keys = Vec::new();
    for entry in entries(dir)? {
        keys.extend(if entry.is_dir() { list_subdirectory(&entry)? } else { vec![entry] });
    }
    keys.retain(|path| is_key(path));
    Ok(keys)
}

fn is_key(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    is_of_root(path) || NODE_KEYS.contains(&name) || name.starts_with("sealing-") && name.ends_with(".key")
}

/// Lists a directory in sorted order. Hidden entries are skipped, because Kubernetes mounts each file a second time
/// below `..data`.
fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(fs::DirEntry::file_name);
    Ok(entries.iter().map(fs::DirEntry::path).collect())
}

fn stored(path: &Path) -> io::Result<Vec<u8>> {
    read_limited(&File::open(path)?)
}

fn read_limited(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(io::Error::new(
            ErrorKind::InvalidData,
            "it is too large for a key: check that this is the right file",
        ));
    }
    Ok(bytes)
}

fn open(stored: Vec<u8>, command: Option<&KeyCommand>) -> io::Result<Vec<u8>> {
    if !envelope::is_one(&stored) {
        return Ok(stored);
    }
    let missing = || format!("it is encrypted: set key.command or {VARIABLE} to the command that prints its secret");
    let secret = command.ok_or_else(missing).and_then(KeyCommand::secret).map_err(io::Error::other)?;
    envelope::open(&stored, &secret).map_err(io::Error::other)
}

fn write_with(path: &Path, key: &[u8], command: Option<&KeyCommand>) -> io::Result<()> {
    let neighbour = encrypted_neighbour(path);
    if let Some(neighbour) = &neighbour {
        open(stored(neighbour)?, command).map_err(|error| {
            io::Error::other(format!("a new key must be encrypted like {}, but {error}", neighbour.display()))
        })?;
    }
    let Some(command) = command else { return files::replace(path, key, Readers::Owner) };
    let secret = if neighbour.is_some() { command.secret() } else { command.confirmed_secret() };
    let closed = secret.and_then(|secret| envelope::close(key, &secret)).map_err(io::Error::other)?;
    files::replace(path, &closed, Readers::Owner)
}

/// Finds an encrypted key with the same holder (root or node) as `path`. It looks in the same directory, and at the
/// signing key in the parent directory, in case `path` is one of a node's next keys.
fn encrypted_neighbour(path: &Path) -> Option<PathBuf> {
    let dir = std::path::absolute(path).ok()?.parent()?.to_owned();
    let above = dir.parent().map(|above| above.join(NODE_KEYS[0]));
    let mut keys = entries(&dir).unwrap_or_default().into_iter().chain(above);
    keys.find(|other| is_key(other) && is_of_root(other) == is_of_root(path) && is_encrypted(other).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command that prints a secret of one letter.
    pub(super) fn printing(letter: &str) -> KeyCommand {
        KeyCommand::parse(&format!("echo {}", letter.repeat(32)), TIMEOUT_MS_DEFAULT).unwrap()
    }

    #[test]
    fn beside_encrypted_keys_none_is_written_in_the_clear_or_under_another_secret() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let ours = printing("a");
        let other = printing("b");
        write_with(&path("signing.pk8"), b"first key", Some(&ours)).unwrap();
        fs::create_dir(path("next")).unwrap();
        for name in ["sealing.key", "next/tls.key.der"] {
            let refusal = |command| write_with(&path(name), b"later key", command).unwrap_err().to_string();
            assert!(refusal(None).contains("signing.pk8, but it is encrypted: set key.command"));
            assert!(refusal(Some(&other)).contains("another secret"));
            assert!(!path(name).exists());
            write_with(&path(name), b"later key", Some(&ours)).unwrap();
            assert!(is_encrypted(&path(name)).unwrap());
            assert_eq!(open(stored(&path(name)).unwrap(), Some(&ours)).unwrap(), b"later key");
        }
        // A root has a secret of its own.
        write_with(&path("root.pk8"), b"root key", Some(&other)).unwrap();
        fs::write(path("tls.crt.der"), b"public").unwrap();
        let found = ["next/tls.key.der", "root.pk8", "sealing.key", "signing.pk8"].map(path);
        assert_eq!(keys_in(dir.path()).unwrap(), found);
    }

    #[test]
    fn a_plain_key_needs_no_command() {
        let failing = KeyCommand::parse("false", TIMEOUT_MS_DEFAULT).unwrap();
        assert_eq!(open(b"plain".to_vec(), Some(&failing)).unwrap(), b"plain");
        assert!(!failing.has_failed());
    }

    /// Callers make a new key in place of one that is not found.
    #[test]
    fn a_missing_program_does_not_look_like_a_missing_key() {
        let closed = envelope::close(b"key", &printing("a").secret().unwrap()).unwrap();
        let missing = KeyCommand::parse("/no/such/program", TIMEOUT_MS_DEFAULT).unwrap();
        assert_eq!(open(closed, Some(&missing)).unwrap_err().kind(), ErrorKind::Other);
    }
}
