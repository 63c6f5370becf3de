//! Reads `key.command`, and finds the key files that a configuration names.

use super::process::ProcessConfig;
use super::tls::{ISSUER, KEY, KEYSTORE};
use super::values::{Mistakes, Values, number};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use waybill_identity::key_file::{self, KeyCommand, TIMEOUT_MS_DEFAULT, TIMEOUT_MS_MAX};

/// The setting with the command that prints the secret of encrypted keys.
pub const KEY_COMMAND: &str = "key.command";

/// Whether a setting names a file that is read through [`key_file`], and so may be encrypted.
pub fn names_key_file(setting: &str) -> bool {
    setting.ends_with(KEYSTORE) || [KEY, ISSUER].contains(&setting) || setting.ends_with(".secret.file")
}

/// Reads `key.command`, installs it for the whole process, and returns `key.timeout.ms`. Call this before reading any
/// setting whose file may be encrypted.
pub(super) fn read_command(values: &mut Values) -> u64 {
    let timeout_ms =
        values.read("key.timeout.ms", &TIMEOUT_MS_DEFAULT.to_string(), |text| number(text, 1..=TIMEOUT_MS_MAX as i64));
    let timeout_ms = timeout_ms.map_or(TIMEOUT_MS_DEFAULT, i64::unsigned_abs);
    let parse = |line: &str| (!line.is_empty()).then(|| KeyCommand::parse(line, timeout_ms)).transpose();
    if let Some(command) = values.read(KEY_COMMAND, "", parse).flatten().filter(|_| values.are_own) {
        let is_from_file = values.environment()(key_file::VARIABLE).is_none();
        let refusal = foreign_owner(values.file()).filter(|_| is_from_file);
        key_file::configure(refusal.map_or(command, KeyCommand::refused));
    }
    timeout_ms
}

/// Returns a refusal if the file belongs to neither root nor the current user. Otherwise a node's user could choose the
/// command that root runs in `waybill config check`.
fn foreign_owner(file: &Path) -> Option<String> {
    let owner = file.metadata().ok()?.uid();
    (![0, rustix::process::geteuid().as_raw()].contains(&owner)).then(|| {
        let file = file.display();
        let variable = key_file::VARIABLE;
        format!(
            "{KEY_COMMAND} is not run, since {file} belongs to user {owner}: run this as that user, or set {variable}"
        )
    })
}

/// Where a node's or connector's keys are.
#[derive(Debug)]
pub struct KeyFiles {
    /// The key files in the directories `keys` and `root.dir`, and those that individual settings name.
    pub files: Vec<PathBuf>,
    /// `key.timeout.ms`.
    pub timeout_ms: u64,
    /// `root.dir`, if it is set although the root has been taken away.
    pub absent_root: Option<PathBuf>,
}

impl KeyFiles {
    /// Lists a configuration's key files. It reads only the settings about keys, and opens no key, because an
    /// interrupted conversion may have left them under two different secrets.
    pub fn named_in(config: &Path) -> Result<Self, Mistakes> {
        Self::listed_by(config, key_file::all_keys_in)
    }

    fn listed_by(config: &Path, list_keys: fn(&Path) -> io::Result<Vec<PathBuf>>) -> Result<Self, Mistakes> {
        let mut values = Values::load(config)?;
        let dir = config.parent().unwrap_or(Path::new(""));
        let timeout_ms = read_command(&mut values);
        let singles: Vec<_> = values.lines().into_keys().filter(|setting| names_key_file(setting)).collect();
        let mut path = |setting: &str, default: &str| {
            values.read(setting, default, |text| Ok((!text.is_empty()).then(|| dir.join(text)))).flatten()
        };
        let mut files = Vec::new();
        let mut root = path("root.dir", "");
        let absent_root = root.take_if(|root| !root.exists());
        for dir in path("keys", "keys").into_iter().chain(root) {
            let failed = |error| Mistakes::one(config, None, format!("{}: {error}", dir.display()));
            files.extend(list_keys(&dir).map_err(failed)?);
        }
        files.extend([KEYSTORE, KEY, ISSUER].into_iter().filter_map(|setting| path(setting, "")));
        files.extend(singles.iter().filter_map(|setting| path(setting, "")));
        files.sort();
        files.dedup();
        Ok(KeyFiles { files, timeout_ms, absent_root })
    }
}

impl ProcessConfig {
    /// Checks at start-up that the node's encrypted keys can be opened, including those that are needed only later. The
    /// root's keys are left out. If no key is encrypted yet, checks that the key command works, for keys that the
    /// process will create.
    pub(super) fn check_keys_open(&self) -> Result<(), Mistakes> {
        let mut encrypted = key_file::keys_in(&self.keys).unwrap_or_default();
        encrypted.retain(|path| !key_file::is_of_root(path) && key_file::is_encrypted(path).unwrap_or(false));
        if let Some(command) = key_file::command().filter(|_| encrypted.is_empty()) {
            command.check().map_err(|reason| self.wrong(KEY_COMMAND, reason))?;
        }
        encrypted.iter().try_for_each(|path| {
            let failed = |error| self.wrong(KEY_COMMAND, format!("{}: {error}", path.display()));
            key_file::read(path).map(drop).map_err(failed)
        })
    }

    /// Returns a warning if a key command is set but some keys are not encrypted.
    pub(super) fn plain_keys(&self) -> Option<String> {
        key_file::command()?;
        // A folder that cannot be listed must not silence the warning about the keys beside it.
        let files = KeyFiles::listed_by(&self.file, key_file::keys_in).ok()?.files;
        let plain = files.iter().filter(|path| key_file::is_encrypted(path).is_ok_and(|is_encrypted| !is_encrypted));
        let plain = plain.map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
        let what =
            format!("these keys are not encrypted: {plain}. `waybill keys encrypt {}` does that", self.file.display());
        (!plain.is_empty()).then(|| self.wrong(KEY_COMMAND, what).to_string())
    }
}
