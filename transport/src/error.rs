//! This module defines the reasons why a connection cannot be made.
//!
//! Operators read these messages, so each one says what to check.

use std::io;

/// Why [`dial`](crate::dial) failed. A proxy is named by its `host:port` alone.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "each message says it")]
pub enum DialError {
    #[error("{address} refuses the connection: the port is closed. Check that the node runs, and listens on that port")]
    ClosedPort { address: String },
    #[error(
        "{address} does not answer: its machine is off, or a firewall drops the connection. Have that port opened. If \
         this machine has to use a proxy, set HTTPS_PROXY, and for a node with an address peer.proxy.enable"
    )]
    NoAnswer { address: String },
    #[error(
        "the name in {address} is unknown here. Check its spelling and this machine's DNS, or set HTTPS_PROXY if only a \
         proxy can resolve it"
    )]
    UnknownName { address: String },
    #[error("{address} cannot be reached: {source}. Check this machine's routes and firewall")]
    Unreachable { address: String, source: io::Error },
    #[error("HTTPS_PROXY {reason}. Set it to http://HOST:PORT, or to http://USER:PASSWORD@HOST:PORT")]
    ProxySetting { reason: &'static str },
    #[error("the proxy {proxy} cannot be reached: {reason}. Check HTTPS_PROXY, and that the proxy runs")]
    ProxyUnreachable { proxy: String, reason: String },
    #[error("the proxy {proxy} requires a password (407). Set HTTPS_PROXY to http://USER:PASSWORD@{proxy}")]
    ProxyWantsPassword { proxy: String },
    #[error(
        "the proxy {proxy} refuses the user or the password in HTTPS_PROXY (407). Check both, and write a % in them as \
         %25. The proxy must accept Basic authentication"
    )]
    ProxyRefusesPassword { proxy: String },
    #[error(
        "the proxy {proxy} refuses to connect to {address} (403). Ask its administrator to allow CONNECT to that host \
         and port: many proxies allow only port 443"
    )]
    ProxyRefusesTarget { proxy: String, address: String },
    #[error(
        "the proxy {proxy} does not get through to {address}: {reason}. Check that the node runs there, that its port \
         is open, and that the proxy knows its name"
    )]
    ProxyFailed { proxy: String, address: String, reason: String },
}

impl DialError {
    /// Whether trying again is useless until somebody changes a setting. Proxies lock accounts after many wrong
    /// passwords.
    pub fn needs_operator(&self) -> bool {
        matches!(
            self,
            DialError::ProxySetting { .. }
                | DialError::ProxyWantsPassword { .. }
                | DialError::ProxyRefusesPassword { .. }
                | DialError::ProxyRefusesTarget { .. }
        )
    }
}
