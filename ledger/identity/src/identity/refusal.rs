//! These errors describe a failed handshake, as seen from either end.
//!
//! The side that refuses a certificate knows the exact reason ([`Refusal`]). The refused side has to fix the problem,
//! but only gets a less specific TLS alert ([`Complaint`]).

use super::Peer;
use rustls::{AlertDescription, CertificateError};
use std::error::Error;
use std::io;
use waybill_types::{NodeId, OrgId};

/// Why we refuse a peer's certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Refusal {
    /// No CA of this network issued it.
    #[error("its certificate was issued by no organisation of this network")]
    UnknownIssuer,
    /// The certificate does not name a node of the organisation that issued it.
    #[error("its certificate was issued by {org} but does not name one of its nodes")]
    UnknownNode {
        /// The organisation whose CA issued the certificate.
        org: OrgId,
    },
    /// A different node answered than the one we dialled.
    #[error("its certificate is that of {found}, not of node {dialled}")]
    AnotherNode {
        /// The node that answered.
        found: Peer,
        /// The node that we dialled.
        dialled: NodeId,
    },
    /// The peer's certificate has expired.
    #[error("the certificate of {0} has expired")]
    Expired(Peer),
    /// The peer's certificate is not valid yet.
    #[error("the certificate of {0} is not valid yet: is a clock wrong?")]
    NotValidYet(Peer),
    /// The node's signing key was replaced.
    #[error("its certificate was issued for a key that {0} no longer has")]
    Revoked(Peer),
}

/// Chooses the alert that the peer gets.
impl From<&Refusal> for CertificateError {
    fn from(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::UnknownIssuer => CertificateError::UnknownIssuer,
            Refusal::UnknownNode { .. } | Refusal::AnotherNode { .. } => CertificateError::NotValidForName,
            Refusal::Expired(_) => CertificateError::Expired,
            Refusal::NotValidYet(_) => CertificateError::NotValidYet,
            Refusal::Revoked(_) => CertificateError::Revoked,
        }
    }
}

/// Why a peer refused our certificate, and how to fix it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Complaint {
    /// The peer does not know our CA: it is in another network, or has a different view of this one.
    #[error(
        "no organisation in its network has issued it; check that our organisation is in that network, and if it has \
         a new CA, get a certificate from that CA with `waybill org admit`"
    )]
    UnknownIssuer,
    /// The peer does not know our node, or dialled a different one.
    #[error(
        "it names a different node than the peer expects, or one that is not in the network; check that this node is \
         in the network, and at which address"
    )]
    AnotherNode,
    /// Our certificate has expired, or is not valid yet.
    #[error("it has expired, or a clock is wrong; renew it with `waybill org admit`")]
    Expired,
    /// The network has another signing key for the node.
    #[error("it was issued for a signing key that was replaced; get one for the new key with `waybill org admit`")]
    Revoked,
}

impl Complaint {
    fn of(alert: AlertDescription) -> Option<Self> {
        match alert {
            AlertDescription::UnknownCA => Some(Complaint::UnknownIssuer),
            AlertDescription::BadCertificate => Some(Complaint::AnotherNode),
            AlertDescription::CertificateExpired => Some(Complaint::Expired),
            AlertDescription::CertificateRevoked => Some(Complaint::Revoked),
            _ => None,
        }
    }
}

/// Searches an error and its sources for a TLS alert about our certificate. In TLS 1.3 the dialling side only sees the
/// alert on its first read after the handshake.
pub fn complaint(error: &(dyn Error + 'static)) -> Option<Complaint> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(rustls::Error::AlertReceived(alert)) = error.downcast_ref() {
            return Complaint::of(*alert);
        }
        // `io::Error::source` skips the wrapped error, so look at that directly.
        let content = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = content.map(|content| content as &(dyn Error + 'static)).or_else(|| error.source());
    }
    None
}

/// Why there is no link with a peer.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// We refused the peer's certificate.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The peer refused our certificate.
    #[error("it refuses our certificate: {0}")]
    RefusedByPeer(Complaint),
    /// The failure had nothing to do with certificates.
    #[error(transparent)]
    Broken(io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        complaint(&error).map_or(HandshakeError::Broken(error), HandshakeError::RefusedByPeer)
    }
}
