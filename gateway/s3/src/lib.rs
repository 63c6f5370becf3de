//! The S3 endpoint. A bucket is a topic of files, and an object is a file.
//!
//! ```text
//! connection -> front -> s3s (signature) -> door (user) -> s3s (route, XML) -> operation -> FileTopic
//! ```
//!
//! # Invariants
//! - **An operation acts for a user**, through a `Session`, so ACLs and quotas apply as they do to Kafka's clients.
//! - **A body is committed only after its last byte**, and after its length and every checksum were found right.
//! - **It stores nothing.** Uploads are on their topics, so a client may change nodes between any two requests.
//! - **No file's name is logged.** `s3s` would do that, so the process must turn its log off.
//!
//! # Layout
//! A module uses only those below it.
//!
//! | module | holds |
//! |---|---|
//! | `server` | the listener |
//! | `front` | what happens to every request and response; answers that take long |
//! | `operations` | buckets, listings, reading, writing, uploads in parts, copies |
//! | `door` | who asks, and what is refused whoever asks |
//! | `call` | what is known of the endpoint and of one request |
//! | `body`, `chunked` | a request's bytes, without their framing |
//! | `query` | headers that travel in a presigned URL |
//! | `claims` | the digests that a request claims, and their check |
//! | `checksum` | ETags and S3's checksums |
//! | `headers` | metadata and conditions |
//! | `xml` | well-formed answers, and the request's id in errors |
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
