//! Unpacks Debian's packages into a folder, because no test may install a package on the system.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::command;

const DOWNLOAD_LIMIT: Duration = Duration::from_secs(600);

/// Downloads a package without its dependencies, and unpacks it into `folder/root`. Returns that path.
pub fn unpack(package: &str, folder: &Path) -> PathBuf {
    fs::create_dir_all(folder).expect("a folder in target/");
    let script = r#"apt-get download "$1" && dpkg-deb -x "$1"_*.deb root && rm "$1"_*.deb"#;
    let mut unpack = Command::new("sh");
    // Cargo's search path for libraries is meant for cargo's programs, not for the system's.
    unpack.args(["-c", script, "sh", package]).current_dir(folder).env_remove("LD_LIBRARY_PATH");
    command::download(&mut unpack, DOWNLOAD_LIMIT)
        .expect_success(&format!("this test needs Debian's package {package}, which apt-get finds after an update"));
    folder.join("root")
}
