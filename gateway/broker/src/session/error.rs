//! This module defines why the gateway closes a connection, and logs the reason with a remedy where one is known.

use rustls::{AlertDescription, InvalidMessage};
use std::net::SocketAddr;
use waybill_auth::sasl::AuthenticationError;
use waybill_node::listener::Listener;
use waybill_protocol::wire::frame::FrameError;
use waybill_protocol::wire::request::DecodeError;
use waybill_protocol::wire::response::EncodeError;

/// Why the gateway closes a connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The client sent an invalid frame.
    #[error("malformed frame: {0}")]
    Frame(#[from] FrameError),
    /// The client sent an invalid request header.
    #[error("malformed request header: {0}")]
    Header(#[from] waybill_protocol::wire::frame::HeaderError),
    /// The client sent an undecodable request, for which Kafka's protocol has no error response.
    #[error("malformed request: {0}")]
    Request(#[from] DecodeError),
    /// The TLS handshake was invalid, or had no parameters in common with ours.
    #[error("TLS handshake: {0}")]
    Tls(std::io::Error),
    /// The client asked for something before it logged in.
    #[error("API key {0} was requested before the client logged in")]
    NotLoggedIn(i16),
    /// The client failed to log in.
    #[error("not authenticated: {0}")]
    Authentication(#[from] AuthenticationError),
    /// The client's certificate was refused, or it had none.
    #[error("not authenticated by a certificate")]
    Certificate,
    /// The client went on after the end of its session (KIP-368).
    #[error("the session has ended, and the client has not logged in again")]
    Expired,
    /// The client's certificate would no longer let it in.
    #[error("{reason}")]
    Withdrawn {
        /// Why not.
        reason: String,
        /// The certificate's subject, if it had one.
        subject: Option<String>,
    },
    /// The client took too long for the TLS handshake or to log in.
    #[error("the client did not log in in time")]
    TooSlow,
    /// The client was idle, or did not read a response, for too long. It may have vanished.
    #[error("the client was idle for too long")]
    Idle,
    /// The client stalled in the middle of a large request while others waited for the memory.
    #[error("the client did not finish its request, and others were waiting for memory")]
    Stalled,
    /// A Produce with acks=0 failed. Closing the connection is Kafka's only way to report that.
    #[error("a Produce request with acks=0 failed: {0}")]
    Unacknowledged(&'static str),
    /// We built a response that cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// The socket broke.
    #[error("{0}")]
    Socket(#[from] std::io::Error),
}

impl ConnectionError {
    /// Logs the error once, and counts it.
    pub fn report(&self, client: SocketAddr, listener: &Listener) {
        match self {
            Self::Socket(reason) => return tracing::debug!(%client, %reason, "connection broke"),
            // A failed login has already been logged, so it gets no second warning.
            Self::Idle | Self::Authentication(_) | Self::Certificate => {
                return tracing::debug!(%client, "connection closed: {self}");
            }
            // Probably just a port check.
            Self::Tls(reason) if reason.kind() == std::io::ErrorKind::UnexpectedEof => {
                return tracing::debug!(%client, "the client disconnected during the TLS handshake");
            }
            Self::Frame(_) | Self::Header(_) | Self::Request(_) => {
                metrics::counter!("waybill_kafka_malformed_frames_total").increment(1);
            }
            Self::Tls(_) => metrics::counter!("waybill_kafka_tls_failures_total").increment(1),
            Self::NotLoggedIn(_) | Self::TooSlow => {
                metrics::counter!("waybill_kafka_authentication_failures_total").increment(1);
            }
            Self::Expired => {
                metrics::counter!("waybill_kafka_expired_sessions_total").increment(1);
                return tracing::info!(%client, "connection closed: {self}");
            }
            Self::Withdrawn { .. } | Self::Stalled | Self::Unacknowledged(_) | Self::Encode(_) => {}
        }
        let user = if let Self::Withdrawn { subject, .. } = self { subject.as_deref() } else { None };
        let remedy = self.remedy(listener);
        let listener = format!("{}://{}", listener.protocol, listener.address);
        // As a string field, the user's name is quoted and escaped: it cannot forge a line.
        tracing::warn!(%client, %listener, user, reason = %self, remedy, "connection closed");
    }

    /// What to change in a client that is probably misconfigured.
    fn remedy(&self, listener: &Listener) -> Option<String> {
        let protocol =
            |fault: &str| Some(format!("the client {fault}: set its security.protocol to {}", listener.protocol));
        match self {
            Self::Tls(error) => match error.get_ref()?.downcast_ref()? {
                rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => protocol("does not use TLS"),
                rustls::Error::AlertReceived(
                    AlertDescription::UnknownCA
                    | AlertDescription::BadCertificate
                    | AlertDescription::CertificateUnknown,
                ) => Some(format!(
                    "the client rejects the certificate: it must trust its issuer, and the certificate must be valid for {}",
                    listener.address.host
                )),
                _ => None,
            },
            Self::Frame(error) if error.is_tls_handshake() => protocol("uses TLS"),
            Self::NotLoggedIn(_) => protocol("does not log in"),
            _ => None,
        }
    }
}
