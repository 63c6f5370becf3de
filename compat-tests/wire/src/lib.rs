//! This crate is the raw Kafka client of Waybill's tests.
//!
//! A test chooses each request and its version, sees the whole response, and can send bytes that no real client would.
//! The gateway's API tests, the stories and the simulator all use this crate. It depends on no crate of the product.
//!
//! # Layout
//! - [`frame`] turns requests into bytes, and bytes into responses. It uses no socket, so the simulator can send its
//!   frames over the simulated network.
//! - [`requests`] builds the requests that many tests need.
//! - [`batches`] writes and reads record batches, and picks out the records that a `read_committed` consumer sees.
//! - [`Client`] is one blocking connection over a [`socket`], with or without TLS.
//!
//! # Deliberately absent
//! The client does not retry, and does not look for leaders or coordinators: a test sees exactly what one broker has
//! answered. The simulator adds those habits in `gateway/sim/src/kafka`.

pub mod batches;
mod client;
pub mod frame;
pub mod requests;
pub mod socket;

pub use client::{CLIENT_ID, Client, LONG_WAIT_MS};
