//! This crate provides Waybill's sockets and HTTP.
//!
//! It makes and accepts the connections between nodes up to the point where TLS begins, serves HTTP on an established
//! connection, and builds all HTTP clients.
//!
//! # Invariants
//! - **A proxy's password goes only to the proxy.** It appears in no error or log line.
//! - **Unauthenticated connections are few and short.** A [`Port`] holds at most 256 for all its services, each for a
//!   limited time. When all places are taken the oldest is dropped, so slow clients cannot lock others out.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `error` | the reasons why a connection fails, and what to do about each |
//! | `socket` | the sockets of all listeners and connections of a node |
//! | `simulation` | the hooks by which the simulator replaces those sockets |
//! | `proxy` | `HTTPS_PROXY` and `NO_PROXY`, and the tunnel through a proxy |
//! | `dial` | a connection to `host:port` |
//! | `arrival` | an accepted connection, until its handshake is over |
//! | [`descriptors`], `host` | how many clients the process can accept, and which addresses count as one host |
//! | `port` | one listener for several services |
//! | [`http`] | HTTP on one connection: its time-outs, and how it ends |
//! | [`http::client`] | every HTTP client, and the choice of its proxy |
//!
//! # Deliberately absent
//! There are no certificates here: each service brings its own TLS configuration. SOCKS, NTLM and Kerberos are not
//! supported, and connections between nodes cannot use TLS to the proxy itself.
#![deny(clippy::unwrap_used, clippy::panic)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic))]

mod arrival;
pub mod descriptors;
mod dial;
mod error;
mod host;
pub mod http;
mod port;
mod proxy;
#[cfg(feature = "simulation")]
pub mod simulation;
mod socket;

pub use arrival::{Arrival, linger};
pub use dial::{Route, dial};
pub use error::DialError;
pub use host::host_of;
pub use port::{AlpnMatch, Arrivals, Port};
pub use proxy::is_loopback;
pub use socket::{ReadHalf, Socket, TcpListener, TcpStream, WriteHalf};
