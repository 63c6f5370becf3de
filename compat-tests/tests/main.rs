//! The end-to-end tests, called stories, run real nodes and real clients.
//!
//! They are all in one binary, since each binary links librdkafka and builds `waybill`. A story that needs more than
//! Rust and a C compiler, or that takes long, is ignored with the reason. `-- --ignored` runs those stories.

mod builds;
mod checker;
mod clients;
mod failures;
mod files;
mod invitations;
mod logins;
mod manual;
mod matrix;
mod schemas;
mod statements;
mod suites;
