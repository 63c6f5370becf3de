//! Installs programs from conda-forge below `target/compat`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::client::compat_directory;
use crate::command;

const INSTALL_LIMIT: Duration = Duration::from_secs(1_800);

/// Installs these packages, one on each line, unless that has been done. Returns the folder of their programs.
pub fn installed(name: &str, packages: &str) -> PathBuf {
    let place = compat_directory().join(name);
    let prefix = place.join("tools");
    let stamp = place.join("stamp");
    let lock = fs::create_dir_all(&place).and_then(|()| File::create(place.join("lock"))).expect("a file of ours");
    lock.lock().expect("a lock");
    if !fs::read_to_string(&stamp).is_ok_and(|found| found == packages) {
        command::require(&["micromamba", "--version"], "micromamba");
        let _ = fs::remove_dir_all(&prefix);
        let mut create = Command::new("micromamba");
        create
            .args(["create", "--quiet", "--yes", "--channel", "conda-forge", "--prefix"])
            .arg(&prefix)
            .args(packages.lines());
        command::download(&mut create, INSTALL_LIMIT).expect_success(&format!("the installation of {name}"));
        fs::write(stamp, packages).expect("a file of ours");
    }
    prefix.join("bin")
}
