//! Runs systemd's commands, and knows what its units' files and its sandbox mean.
//!
//! A service must see the machine's mounts as they are. `ReadWritePaths=` would give it a private mount of each folder
//! that it lists. The service would then keep a share that has been unmounted, take an empty mount point for a share,
//! and fail to start while one share gives errors. So the units protect only the system's own directories, and
//! elsewhere the permissions of the service's user decide.

use super::{SetupError, failed};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use waybill_storage::files::{self, Readers};
use waybill_storage::mount_table::resolve_locally;

pub(super) const UNITS: &str = "/etc/systemd/system";
pub(super) const HEADER: &str =
    "# Written by `waybill install`, which replaces this file. Make your own changes with `systemctl edit`.\n";
/// What `ProtectHome` and `PrivateTmp` hide from the units.
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// Whether systemd manages this machine now. It does not while an image is being built.
pub(super) fn is_running() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Returns the strictest value of `ProtectSystem=` that lets a service write to these folders.
pub(super) fn system_protection<'a>(folders: impl IntoIterator<Item = &'a Path>) -> &'static str {
    let paths = Vec::from_iter(folders.into_iter().flat_map(|folder| [folder.to_owned(), resolve_locally(folder)]));
    let is_any_below = |trees: &[&str]| paths.iter().any(|path| trees.iter().any(|tree| path.starts_with(tree)));
    if is_any_below(&["/usr", "/boot", "/efi"]) {
        "no"
    } else if is_any_below(&["/etc"]) {
        "yes"
    } else {
        "full"
    }
}

/// The folder that keeps a service from seeing a path, if there is one.
pub(super) fn hidden_above(path: &Path) -> Option<&'static str> {
    let real = resolve_locally(path);
    HIDDEN.into_iter().find(|hidden| path.starts_with(hidden) || real.starts_with(hidden))
}

/// Returns what the program prints.
pub(super) fn run(program: &str, arguments: &[&str]) -> Result<String, SetupError> {
    let failure =
        |reason: &str| SetupError::Refused(format!("`{program} {}` has failed: {reason}", arguments.join(" ")));
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failure(&error.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        false => Err(failure(String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// Returns one property of a unit.
pub(super) fn property(unit: &str, name: &str) -> Result<String, SetupError> {
    run("systemctl", &["show", "--property", name, "--value", unit])
}

pub(super) fn write(path: &Path, text: &str, readers: Readers) -> Result<(), SetupError> {
    let folder = path.parent().unwrap_or(path);
    fs::create_dir_all(folder).and_then(|()| files::replace(path, text.as_bytes(), readers)).map_err(failed(path))
}

/// Quotes text as one word in a unit file (systemd.syntax(7)), so that no specifier in it is expanded.
pub(super) fn word(text: &str) -> String {
    format!("\"{}\"", escaped(text).replace('%', "%%"))
}

pub(super) fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"")
}

/// Returns the text of each [`word`] that follows `start` at the beginning of a line in one of our own units.
pub(super) fn words_after<'a>(unit: &'a str, start: &'a str) -> impl Iterator<Item = String> + 'a {
    unit.lines().filter_map(move |line| {
        let mut letters = line.strip_prefix(start)?.strip_prefix('"')?.chars();
        let mut text = String::new();
        loop {
            match letters.next()? {
                '"' => return Some(text),
                '\\' | '%' => text.push(letters.next()?),
                letter => text.push(letter),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(80), ..ProptestConfig::default() })]

        #[test]
        fn a_word_is_read_back_as_it_was_written(text in r#"[a-c "%\\$ü]{0,12}"#, other in "\\PC{0,12}") {
            let unit = format!("[Service]\nA={} --dir x\nB={other}\n", word(&text));
            prop_assert_eq!(Vec::from_iter(words_after(&unit, "A=")), [text]);
            prop_assert!(words_after(&unit, "B=").count() <= 1);
        }
    }

    #[test]
    fn the_system_is_protected_as_far_as_the_folders_allow() {
        let protection = |folders: &[&str]| system_protection(folders.iter().map(Path::new));
        assert_eq!(protection(&["/srv/in", "/mnt/usr", "/usrs"]), "full");
        assert_eq!(protection(&["/srv/in", "/etc/pki/keys"]), "yes");
        assert_eq!(protection(&["/etc/pki/keys", "/usr/sap/edi"]), "no");
    }
}
