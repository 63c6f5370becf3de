//! This crate runs real servers for the tests of stores and for the stories. Each listens on 127.0.0.1, and stops when
//! it is dropped.
//!
//! All calls block, and panic if the server does not do what it is told.

mod ports;
pub mod postgres;
#[cfg(feature = "s3")]
pub mod s3;

pub use ports::{HeldPort, free_port};
