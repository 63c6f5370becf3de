//! This crate is the HTTP/1.1 server that a node's HTTP interfaces share.
//!
//! It serves the HTTP port, the web page, the S3 endpoint, the schema registry, and the connections that commands hand
//! over after a Kafka login. Each of these supplies its own handler and limits.
//!
//! # Invariants
//! - **Connections are limited**, in total and for each host. A connection beyond a limit is closed without an answer,
//!   before the TLS handshake.
//! - **A client that sends no request loses its connection**, even in the middle of a handshake or of a request's head.
//! - **A panic in a request closes only its connection.**
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `server` | a listener's sockets: accepting, the limits on connections, TLS |
//! | `request` | the `Host` header, and the limits on bodies and fields |
//! | `browsers` | the guard against DNS rebinding |
//!
//! # Deliberately absent
//! Routes and logins belong to the handlers. The connector's listener is elsewhere too. It serves with the same
//! [`Protocol`], but it gets its connections from the peer port and by dialling back, and limits them by the
//! organisation in the client's certificate.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod browsers;
mod request;
mod server;

pub use browsers::may_be_rebound;
pub use request::{FIELDS_MAX, Host, host, read_body};
pub use server::{Admission, Connection, Handler, Server};
pub use waybill_transport::http::{Closing, Protocol, ResponseBody};
