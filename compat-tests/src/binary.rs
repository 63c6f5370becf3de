//! Builds and finds the binary under test.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;
pub use waybill_test_servers::target_directory;

/// The binary `waybill`: what `WAYBILL_BIN` names, or built by cargo, once per process, in this process's own profile.
///
/// `cargo test --workspace` does not build one package's binary for another's tests, so the tests build it themselves.
pub fn waybill() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| env::var_os("WAYBILL_BIN").map_or_else(|| built().to_owned(), PathBuf::from))
}

/// The binary as cargo builds it for tests, whatever `WAYBILL_BIN` names: it can misbehave.
pub fn built() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(build)
}

/// A command that runs `waybill` with these arguments.
pub fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(waybill());
    command.args(arguments);
    command
}

/// Removes the variables that cargo sets for a test's own package. The build script of `ring` depends on them, so they
/// would force everything that uses `ring` to be recompiled.
pub(crate) fn forget_this_package(cargo: &mut Command) {
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|begin| name.to_string_lossy().starts_with(begin)) {
            cargo.env_remove(name);
        }
    }
}

/// Builds the binary as cargo does for the gateway's own tests, so that nothing is compiled twice. `cargo build` would
/// give the dependencies other features than `cargo test --workspace`, which has already built nearly everything.
fn build() -> PathBuf {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    forget_this_package(&mut command);
    if cfg!(debug_assertions) {
        command.args(["test", "--workspace", "--no-run", "--test", "kafka_api"]);
    } else {
        // What users run, for the benchmark: the gateway's tests have features that no release has.
        command.args(["build", "--release", "--package", "waybill", "--bin", "waybill"]);
    }
    command.args(["--message-format", "json-render-diagnostics"]);
    let built = command.stderr(Stdio::inherit()).output().expect("cargo");
    assert!(built.status.success(), "cargo could not build the binary `waybill`");
    let executable = String::from_utf8_lossy(&built.stdout)
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == "waybill" && message["target"]["kind"][0] == "bin")
        .find_map(|message| message["executable"].as_str().map(PathBuf::from));
    executable.expect("cargo names the executable that it built")
}
