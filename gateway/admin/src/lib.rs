//! What operators use over HTTP. No Kafka request depends on it.
//!
//! | module | holds |
//! |---|---|
//! | [`http`] | the HTTP port: health, metrics, receipts, audits, and commands from this machine |
//! | [`web`] | the web page, read-only on the HTTP port and with a sign-in on `web.listener` |
//! | [`commands`] | operators' commands, which these two and `remote` take |
//! | [`remote`] | what the command line asks as a user, after a login on a Kafka listener |
//! | [`certificate`] | a receipt as one HTML page, and the checker that runs in a browser |
//! | [`status`] | who is connected, and what waits for whom |
//! | [`partners`] | whom we accept, and what each takes of this node |
//! | [`profile`] | all about one partner |
//! | [`feeds`] | what we expect of topics |
//! | [`declaration`] | the file of `waybill apply`, and the steps that make it true |
//! | [`missing_evidence`] | the warning that evidence may still be missing, for `http`, `remote` and `web` |
//! | [`telemetry`] | the metrics of the process |
//! | `topics`, `groups` | what `remote` and `web` show of them |
//! | `content` | the receipt of a file, for `remote` and `web` |
//! | `server` | what `http` and `web` share in setting up [`waybill_http`]'s server |
//! | `reply`, `wire` | responses, and values in JSON, for `http` and `remote` |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

// `codec_struct!` names it.
extern crate alloc;

#[path = "../../web/src/certificate/mod.rs"]
pub mod certificate;
pub mod commands;
mod content;
pub mod declaration;
pub mod feeds;
mod groups;
pub mod http;
pub mod missing_evidence;
pub mod partners;
pub mod profile;
pub mod remote;
mod reply;
mod server;
pub mod status;
pub mod telemetry;
mod topics;
#[path = "../../web/src/lib.rs"]
pub mod web;
mod wire;
