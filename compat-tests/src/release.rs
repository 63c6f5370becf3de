//! Builds earlier releases of `waybill` from the repository's history, for networks whose organisations upgrade on
//! different days.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Duration;

use crate::{binary, command};

/// A release before this one.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// The newest rules that it knows.
    pub rules: &'static str,
    commit: &'static str,
}

/// Release 0.1.0.
pub const FIRST: Release = Release { rules: "0.1", commit: "dc735be" };
/// Release 0.2.0.
pub const SECOND: Release = Release { rules: "0.2", commit: "60d15d8" };
/// Release 0.3.0.
pub const THIRD: Release = Release { rules: "0.3", commit: "fb9d5ae" };
/// Release 0.4.0.
pub const FOURTH: Release = Release { rules: "0.4", commit: "6fb5da9" };

/// The newest rules of the program under test.
pub const NEWEST_RULES: &str = "0.5";

/// Long enough to compile everything beside other tests.
const BUILD_LIMIT: Duration = Duration::from_secs(1800);

impl Release {
    /// Its binary, which is built once, and kept below `target/` or in the folder that `WAYBILL_RELEASES` names.
    ///
    /// It is built with its own lock file: with later dependencies it would not be the program that was released, and
    /// with rcgen 0.14.12 it would make keys that it cannot use. Releases share a target directory, and so most
    /// compiled libraries.
    pub fn binary(self) -> PathBuf {
        let releases = binary::target_directory().join("compat").join("releases");
        let folder = releases.join(self.commit);
        let kept = env::var_os("WAYBILL_RELEASES").map_or(folder.clone(), |all| Path::new(&all).join(self.commit));
        let source = folder.join("source");
        let built = kept.join("waybill");
        for folder in [&source, &kept] {
            fs::create_dir_all(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        }
        let lock = File::create(releases.join("lock")).expect("a lock file");
        lock.lock().expect("a lock");
        if built.exists() {
            return built;
        }
        let archive = folder.join("source.tar");
        let mut take = Command::new("git");
        take.args(["-C", concat!(env!("CARGO_MANIFEST_DIR"), "/.."), "archive", "--output"]).arg(&archive);
        run(take.arg(self.commit), "git archive: this test needs the repository with its history");
        run(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source), "tar");

        // Not by `command::build`, whose flags would leave ring's C code too slow for a node under load.
        let mut cargo = Command::new("nice");
        cargo.args(["-n", "5", "cargo", "build", "--locked", "--bin", "waybill", "--target-dir"]);
        // From the gateway's folder: the workspace's default members would add the simulator.
        cargo.arg(releases.join("target")).current_dir(source.join("gateway"));
        // Their profiles optimise these for the simulator.
        cargo.args(["pbft", "types"].map(|name| format!("--config=profile.dev.package.waybill-{name}.opt-level=0")));
        cargo.env("CARGO_PROFILE_DEV_DEBUG", "0").env("CARGO_INCREMENTAL", "0").env_remove("LD_LIBRARY_PATH");
        binary::forget_this_package(&mut cargo);
        run(&mut cargo, &format!("cargo build of release {}", self.rules));
        // The folder may be on another file system, and other checkouts may use it.
        let partial = kept.join(format!("waybill.{}", process::id()));
        fs::copy(releases.join("target/debug/waybill"), &partial).expect("the binary that cargo has built");
        fs::rename(partial, &built).expect("a file of ours");
        built
    }
}

fn run(command: &mut Command, what: &str) {
    command::run(command, b"", BUILD_LIMIT).expect_success(what);
}
