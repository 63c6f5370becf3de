//! Builds an earlier release of `waybill` from the repository's history, for networks whose organisations upgrade on
//! different days.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use crate::{binary, command};

/// The first release.
pub const FIRST: &str = "dc735be";

/// Long enough to compile everything beside other tests.
const BUILD_LIMIT: Duration = Duration::from_secs(1800);

/// The binary of the first release. It is kept below `target/`, and built once.
pub fn first() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| build(FIRST))
}

fn build(commit: &str) -> PathBuf {
    let dir = binary::target_directory().join("compat").join("releases").join(commit);
    let (source, built) = (dir.join("source"), dir.join("target/debug/waybill"));
    if built.exists() {
        return built;
    }
    fs::create_dir_all(&source).unwrap_or_else(|error| panic!("{}: {error}", source.display()));
    let archive = dir.join("source.tar");
    let mut take = Command::new("git");
    take.args(["-C", concat!(env!("CARGO_MANIFEST_DIR"), "/.."), "archive", "--output"]).arg(&archive).arg(commit);
    run(&mut take, "git archive: this test needs the repository with its history");
    run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source), "tar");
    take_over_libraries(&dir.join("target/debug"));
    let mut cargo = command::build("cargo");
    // With the features that libraries have in these tests, so that they need not be compiled again.
    cargo.args(["test", "--workspace", "--locked", "--no-run", "--test", "request_allocations"]);
    cargo.arg("--target-dir").arg(dir.join("target")).current_dir(&source);
    binary::forget_this_package(&mut cargo);
    run(&mut cargo, "cargo build of the first release");
    built
}

/// Copies this build's compiled libraries for the release to reuse. Cargo rebuilds any that do not match.
fn take_over_libraries(to: &Path) {
    const COPY: &str = r#"
        mkdir -p "$2" && cd "$1"
        { find deps -name '*.rlib' -o -name '*.rmeta' -o -name '*.so'; find build .fingerprint -mindepth 1 -maxdepth 1; } |
            grep -v waybill | tar -cf - -T - | tar -xf - -C "$2""#;
    let from = binary::target_directory().join("debug");
    if from.is_dir() {
        run(Command::new("sh").args(["-c", COPY, "sh"]).arg(from).arg(to), "copying libraries");
    }
}

fn run(command: &mut Command, what: &str) {
    command::run(command, b"", BUILD_LIMIT).expect_success(what);
}
