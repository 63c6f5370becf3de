//! This crate runs real servers for the tests of stores and for the stories. Each listens on 127.0.0.1, and stops when
//! it is dropped.
//!
//! All calls block, and panic if the server does not do what it is told.

mod ports;
pub mod postgres;
#[cfg(feature = "s3")]
pub mod s3;

use std::env;
use std::path::{Path, PathBuf};

pub use ports::{HeldPort, free_port};

/// The workspace's target directory, for what the tests install themselves.
pub fn target_directory() -> PathBuf {
    let program = env::current_exe().expect("a running test");
    // Cargo keeps its lock in `target/PROFILE`. How far below that it puts a program depends on the kind of program.
    let profile = program.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    profile.and_then(Path::parent).expect("a program that cargo has built below target/").to_path_buf()
}
