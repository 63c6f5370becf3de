//! This crate serves the S3 endpoint, on which a bucket is a topic of files and an object is a file.
//!
//! ```text
//! connection -> front -> s3s (signature) -> door (user) -> s3s (route, XML) -> operation -> FileTopic
//! ```
//!
//! # Invariants
//! - **An operation acts for a user**, through a `Session`, so ACLs and quotas apply as they do to Kafka's clients.
//! - **A body is committed only after its last byte**, and after its length and every checksum have been verified.
//! - **The endpoint stores nothing.** Uploads are kept on their topics, so a client may change nodes between any two
//!   requests.
//! - **No file's name is logged.** `s3s` would log names, so the process must turn that crate's log off.
//!
//! # Layout
//! A module uses only the modules below it in this table.
//!
//! | module | holds |
//! |---|---|
//! | `server` | the listener |
//! | `front` | the handling common to all requests and responses; keeping slow responses alive |
//! | `operations` | buckets, listings, reading, writing, multipart uploads, copies |
//! | `door` | identifying a request's user, and refusing unsupported features |
//! | `call` | the context of the endpoint and of one request |
//! | `body`, `chunked` | a request's bytes, without their framing |
//! | `query` | headers that are passed in a presigned URL |
//! | `claims` | the digests that a request claims, and their check |
//! | `checksum` | ETags and S3's checksums |
//! | `headers` | metadata and conditions |
//! | `xml` | well-formed responses, and the request's id in errors |
//! | `error` | S3's codes for our errors |
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod body;
mod call;
mod checksum;
mod chunked;
mod claims;
mod door;
mod error;
mod front;
mod headers;
mod operations;
mod query;
mod server;
mod xml;

pub use call::Settings;
pub use door::ANONYMOUS_KEY;
pub use server::{S3Listener, serve};
