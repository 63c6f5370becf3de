//! What operators use over HTTP. No Kafka request depends on it.
//!
//! | module | holds |
//! |---|---|
//! | [`http`] | the HTTP port: health, metrics, receipts, audits, and commands from this machine |
//! | [`commands`] | operators' commands, which `http`, `remote` and the web page take |
//! | [`remote`] | what the command line asks as a user, after a login on a Kafka listener |
//! | [`status`] | who is connected, and what waits for whom |
//! | [`partners`] | whom we accept, and what each takes of this node |
//! | [`profile`] | all about one partner |
//! | [`feeds`] | what we expect of topics |
//! | [`declaration`] | the file of `waybill apply`, and the steps that make it true |
//! | [`missing_evidence`] | the warning that evidence may still be missing, for `http`, `remote` and the web page |
//! | [`telemetry`] | the metrics of the process |
//! | `topics`, `groups` | what `remote` and the web page show of them |
//! | `content` | the receipt of a file, for `remote` and the web page |
//! | `server` | what `http` and the web page share in setting up [`waybill_http`]'s server |
//! | `reply`, `wire` | responses, and values in JSON, for `http` and `remote` |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// `codec_struct!` names it.
extern crate alloc;

#[path = "dispatch/command.rs"]
pub mod commands;
pub mod content;
#[path = "operations/declaration/mod.rs"]
pub mod declaration;
pub mod feeds;
pub mod groups;
pub mod http;
pub mod missing_evidence;
pub mod partners;
pub mod profile;
#[path = "remote.rs"]
pub mod remote;
pub mod reply;
#[path = "../../web/src/server.rs"]
pub mod server;
pub mod status;
pub mod telemetry;
pub mod topics;
pub mod wire;
