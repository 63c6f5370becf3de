//! What the two ends of a link understand: nodes of different releases run side by side, as each organisation upgrades on a
//! day of its own.

use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;

/// A version of what links carry. The TLS handshake agrees on it by ALPN (RFC 7301).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    /// Release 0.1, which knows no ALPN. It closes a link on which a call for an unknown service arrives.
    First,
    /// A call for an unknown service gets an empty answer, which refuses it, and the link stays. So services that are added later
    /// may be called on such links, too.
    Second,
}

/// What a node offers and accepts, the preferred one first. A later release adds names and keeps these: TLS fails between nodes
/// that have ALPN and no name in common.
const ALPN: [&[u8]; 1] = [b"waybill/2"];

impl Protocol {
    /// Offers what we know to the node that is dialled.
    pub(super) fn offer(tls: &Arc<ClientConfig>) -> Arc<ClientConfig> {
        let mut config = ClientConfig::clone(tls);
        config.alpn_protocols = ALPN.map(Vec::from).into();
        Arc::new(config)
    }

    /// Accepts what we know from a node that dials; one that offers nothing gets in as well.
    pub(super) fn accept(tls: &Arc<ServerConfig>) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(tls);
        config.alpn_protocols = ALPN.map(Vec::from).into();
        Arc::new(config)
    }

    /// What a handshake has agreed on. TLS has seen to it that the name was among those offered.
    pub(super) fn agreed(alpn: Option<&[u8]>) -> Self {
        if alpn.is_some() { Protocol::Second } else { Protocol::First }
    }
}

/// What a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A Raft request for the global ledger.
    GlobalRaft,
    /// A Raft request for the callers' organisation ledger.
    OrganisationRaft,
    /// Certified blocks of a partition, to catch up.
    Blocks,
    /// A partition's newest certified state, to vote again before all blocks are here.
    Snapshot,
    /// Whether the node serves clients, for others of its organisation.
    Presence,
    /// How far a partition's ledger is at a node.
    Height,
    /// Which release the node runs: an [`About`](super::About). Links answer it themselves.
    About,
    /// Which of a ledger's erasures the node has carried out, for others of its organisation.
    Erased,
    /// A ledger's cut, to go on where nobody has the blocks before it.
    Cut,
    /// Amounts and state of the detector of unusual behaviour, for others of the organisation.
    Detector,
    /// How long work waits in the node.
    Load,
    /// The caller gives up its view of a ledger.
    HandOver,
}

impl Service {
    pub(super) const ALL: [Service; 12] = [
        Service::GlobalRaft,
        Service::OrganisationRaft,
        Service::Blocks,
        Service::Snapshot,
        Service::Presence,
        Service::Height,
        Service::About,
        Service::Erased,
        Service::Cut,
        Service::Detector,
        Service::Load,
        Service::HandOver,
    ];

    /// The oldest protocol whose nodes know the service: on older links it is not called.
    pub(super) fn since(self) -> Protocol {
        match self {
            Service::GlobalRaft
            | Service::OrganisationRaft
            | Service::Blocks
            | Service::Snapshot
            | Service::Presence
            | Service::Height => Protocol::First,
            Service::About | Service::Erased | Service::Cut | Service::Detector | Service::Load | Service::HandOver => {
                Protocol::Second
            }
        }
    }

    /// The number that stands for it on the wire.
    pub(super) fn number(self) -> u8 {
        match self {
            Service::GlobalRaft => 1,
            Service::OrganisationRaft => 2,
            Service::Blocks => 3,
            Service::Snapshot => 4,
            Service::Presence => 5,
            Service::Height => 6,
            Service::About => 7,
            Service::Erased => 8,
            Service::Cut => 9,
            Service::Detector => 12,
            Service::Load => 14,
            Service::HandOver => 15,
        }
    }

    /// None for a service of a later release.
    pub(super) fn from_number(number: u8) -> Option<Self> {
        Service::ALL.into_iter().find(|service| service.number() == number)
    }
}
