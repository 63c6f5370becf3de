//! Creates and builds the example contracts, as a user would.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use crate::binary;
use crate::command::{self, Finished};

const TARGET: &str = "wasm32-unknown-unknown";
const LIMIT: Duration = Duration::from_secs(600);

/// A contract in WebAssembly's text format that quarantines every batch for an hour.
pub const QUARANTINES_ALL: &str = r#"(module
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1) (data (i32.const 0) "review")
    (func (export "on_produce") (call $hold (i32.const 0) (i32.const 6) (i64.const 3600000))))"#;

/// The module of `schema`, `volume` or `second-person`, which has passed its own cases.
pub fn example(name: &str) -> PathBuf {
    let scratch = tempfile::tempdir_in(directory()).expect("a directory");
    run(scratch.path(), &["new", name, "--example", name]).expect_success("contract new");
    run(scratch.path(), &["test", name]).expect_success("contract test");
    // Renamed, because another test may be reading it.
    let file = format!("{name}.wasm");
    let module = directory().join(&file);
    fs::rename(scratch.path().join(name).join(file), &module).expect("a built module");
    module
}

/// Runs `waybill contract` in `directory`, with a compiler for WebAssembly on its path.
pub fn run(directory: &Path, arguments: &[&str]) -> Finished {
    static PATH: OnceLock<String> = OnceLock::new();
    let mut waybill = Command::new(fs::canonicalize(binary::waybill()).expect("the binary"));
    waybill.arg("contract").args(arguments).current_dir(directory).env("PATH", PATH.get_or_init(toolchain));
    command::run(waybill.env_remove("LD_LIBRARY_PATH"), b"", LIMIT)
}

fn directory() -> PathBuf {
    let directory = binary::target_directory().join("contracts");
    fs::create_dir_all(&directory).expect("a directory in target/");
    directory
}

/// A search path whose Rust has the target: the usual one, or else Debian's.
fn toolchain() -> String {
    let path = std::env::var("PATH").expect("a search path");
    if has_target("rustc") {
        return path;
    }
    assert!(has_target("/usr/bin/rustc"), "this test needs Rust for WebAssembly: rustup target add {TARGET}");
    format!("/usr/bin:{path}")
}

fn has_target(rustc: &str) -> bool {
    let printed = Command::new(rustc).args(["--print", "target-libdir", "--target", TARGET]).output();
    printed.is_ok_and(|printed| Path::new(String::from_utf8_lossy(&printed.stdout).trim()).is_dir())
}
