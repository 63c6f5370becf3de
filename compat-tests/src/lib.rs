//! Real Kafka clients against real Waybill processes.
//!
//! This library is what the stories under `tests/` and the benchmark share: it builds and starts the binary
//! `waybill`, and drives it with clients that know nothing of it. It depends on no crate of Waybill, so that nothing
//! can be tested but what a user can reach: ports, files, exit codes, words.
//!
//! Everything here panics when the system under test does not do what is asked: a panic is a failed test, and the
//! message says what was expected and what came instead. Nothing sleeps and hopes: each wait is for a condition, and
//! has a limit.
//!
//! # Layout
//! - [`binary`] builds and finds `waybill`.
//! - [`release`] builds it as an earlier release has it.
//! - [`network`] runs `waybill dev` on a data directory: start, stop, kill, start again.
//! - [`organisations`] makes four organisations with the commands of their operators, and runs their nodes apart.
//! - [`internet`] gives each of them a machine of its own, and cuts and slows what these say to each other ([`detour`]).
//! - [`disk`] is a small one, which can be full or read-only.
//! - [`command`] runs any command to its end; [`wait`] waits for conditions.
//! - [`kcat`] installs and runs Debian's kcat; [`librdkafka`] holds what the stories share of its Rust client.
//! - [`transactions`] begins and ends Kafka's transactions, and asks for their state.
//! - [`contracts`] builds the example contracts.
//! - [`client`] installs the programs of the client matrix and gives them tasks; [`records`] are what they carry.
//! - [`suite`] holds what a client's own test suite came to against what is expected of it.
//! - [`wire`] speaks the Kafka protocol byte by byte, for what no client would send.
//! - [`browser`] installs Debian's Chromium, and clicks through the web page.
//! - [`events`] reads event streams, and receives webhooks.
//! - [`fixture`] is what an earlier version has stored, with what its users saw of it.
//! - [`http`] and [`process`] look at a running node from outside, and so does a real [`prometheus`].
//!
//! # Deliberately absent
//! A mock of anything, and a way to skip: a test whose tool cannot be installed fails and says so.

pub mod alerts;
pub mod binary;
pub mod browser;
pub mod client;
pub mod clock;
pub mod command;
pub mod contracts;
pub mod detour;
pub mod disk;
pub mod events;
pub mod fixture;
pub mod http;
pub mod internet;
pub mod kcat;
pub mod librdkafka;
pub mod network;
pub mod organisations;
pub mod process;
pub mod prometheus;
pub mod records;
pub mod release;
pub mod suite;
pub mod transactions;
pub mod wait;
pub mod wire;
