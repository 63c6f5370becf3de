//! This crate runs real Kafka clients against real Waybill processes.
//!
//! This library is shared by the stories under `tests/` and the benchmark. It builds and starts the `waybill` binary,
//! and drives it with unmodified clients. It depends on no crate of the product, so tests can use only what a user can:
//! ports, files, exit codes and messages.
//!
//! Everything here panics when the system under test misbehaves. The panic fails the test, and its message says what
//! was expected and what happened. There are no fixed sleeps: every wait is for a condition, with a time limit.
//!
//! # Layout
//! - [`binary`] builds and finds `waybill`.
//! - [`release`] builds earlier releases of it.
//! - [`harness`] starts every background process, and keeps the logs of a failed story.
//! - [`network`] runs `waybill dev` on a data directory: start, stop, kill, start again.
//! - [`organisations`] sets up four organisations with operators' commands, and runs each node as its own process.
//! - [`companies`] sets nodes up with `waybill init`, `invite` and `join`; [`installed`] runs them under systemd.
//! - [`operator`] erases records at any of these nodes.
//! - [`internet`] gives each of them its own network namespace, and cuts or slows the traffic between them
//!   ([`detour`]).
//! - [`firewall`] puts one of these machines behind nftables and squid.
//! - [`disk`] copies and searches nodes' files, and mounts a small disk, which can be made full or read-only.
//! - [`clock`] gives one process a wrong clock.
//! - [`share`] mounts such a disk a second time, directly or through sshfs.
//! - [`command`] runs any command to completion; [`wait`] waits for conditions; [`turn`] limits the busy stories.
//! - [`kcat`] runs kcat; [`librdkafka`] has shared helpers for librdkafka's Rust client.
//! - [`transactions`] begins and ends Kafka's transactions, and asks for their state.
//! - [`share_groups`] has a member of a share group.
//! - [`contracts`] builds the example contracts.
//! - [`conda`] installs programs from conda-forge, and [`apt`] unpacks Debian's packages.
//! - [`client`] installs the programs of the client matrix and gives them tasks; [`records`] are what they carry.
//! - [`suite`] compares the results of a client's own test suite with the expected ones.
//! - [`wire`] sends single requests with the raw Kafka client of [`waybill_test_wire`]; [`login`] does SASL with it.
//! - [`schemas`] runs Apicurio, and Confluent's serialisers and deserialisers.
//! - [`browser`] clicks through the web page in Chromium.
//! - [`events`] reads event streams, and receives webhooks; [`alerts`] reads an organisation's alerts.
//! - [`s3`] creates access keys for the S3 endpoint, and runs S3 clients.
//! - [`fixture`] holds data stored by an earlier version, and what its users saw; a [`switchboard`] connects its nodes.
//! - [`http`] and [`process`] look at a running node from outside, and so does a real [`prometheus`]; [`audit_log`]
//!   reads its log of users.
//!
//! # Deliberately absent
//! There are no mocks, no system package is installed, and no test can skip itself. A test that needs a tool is marked
//! `#[ignore]` with that need, and fails without it.

pub mod alerts;
pub mod apt;
pub mod audit_log;
pub mod binary;
pub mod browser;
pub mod client;
pub mod clock;
pub mod command;
pub mod companies;
pub mod conda;
pub mod contracts;
pub mod detour;
pub mod disk;
pub mod events;
pub mod firewall;
pub mod fixture;
pub mod harness;
pub mod http;
pub mod installed;
pub mod internet;
pub mod kcat;
pub mod librdkafka;
pub mod login;
pub mod network;
pub mod operator;
pub mod organisations;
pub mod process;
pub mod prometheus;
pub mod records;
pub mod release;
pub mod s3;
pub mod schemas;
pub mod share;
pub mod share_groups;
pub mod suite;
pub mod switchboard;
pub mod transactions;
pub mod turn;
pub mod wait;
pub mod wire;
