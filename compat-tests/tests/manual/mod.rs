//! Tests that the commands in the README and the manual work as printed, and that their links resolve.

mod commands;
mod dispute;
mod hub;
mod links;
mod partner_effects;
mod transcript;

use std::path::{Path, PathBuf};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().expect("a checkout")
}

fn read(path: impl AsRef<Path>) -> String {
    let path = repository().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
