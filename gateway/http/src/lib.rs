//! The HTTP/1.1 server behind the HTTP port, the web page, the S3 endpoint, the schema registry, and the connections that commands
//! hand over after a Kafka login. Each brings its handler and its limits.
//!
//! # Invariants
//! - **Connections are limited**, in total and for each host. A further one is closed without an answer, before any TLS.
//! - **A client that sends no request loses its connection**, also in the middle of a handshake or of a request's head.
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
//! Routes and logins, which are the handlers'. The connector's listener: it serves with the same [`Protocol`], but gets its connections from the
//! peer port and by dialling back, and limits them by the organisation in the client's certificate.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod browsers;
mod request;
mod server;

pub use browsers::may_be_rebound;
pub use request::{FIELDS_MAX, Host, host, read_body};
pub use server::{Admission, Connection, Handler, Server};
pub use waybill_transport::http::{Closing, Protocol, ResponseBody};
