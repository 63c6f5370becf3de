//! Negotiates the version of a link, and lists the services that nodes can call.
//!
//! Organisations upgrade independently, so nodes of different releases run side by side.

use rustls::{ClientConfig, ServerConfig};
use std::sync::Arc;

/// A version of the link protocol, negotiated with ALPN (RFC 7301) in the TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    /// Release 0.1, which does not use ALPN. It closes the link if it receives a call for an unknown service.
    First,
    /// A call for an unknown service is refused with an empty answer, and the link stays up. So services added later
    /// can be called on these links too.
    Second,
}

/// The ALPN names that we offer and accept, most preferred first. Later releases must keep these when adding names: the
/// handshake fails if both nodes use ALPN and have no name in common.
const ALPN: [&[u8]; 1] = [b"waybill/2"];
/// [`Protocol::Second`] on a connection that carries both directions. A node that the peer cannot dial offers only
/// this.
pub(super) const TWO_WAY: &[u8] = b"waybill-two-way/2";

impl Protocol {
    /// Adds our ALPN names to a client configuration.
    pub(super) fn offer(tls: &Arc<ClientConfig>, is_two_way: bool) -> Arc<ClientConfig> {
        let mut config = ClientConfig::clone(tls);
        config.alpn_protocols = if is_two_way { vec![TWO_WAY.into()] } else { ALPN.map(Vec::from).into() };
        Arc::new(config)
    }

    /// Adds our ALPN names to a server configuration. A client without ALPN is accepted too.
    pub(super) fn accept(tls: &Arc<ServerConfig>) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(tls);
        config.alpn_protocols = ALPN.into_iter().chain([TWO_WAY]).map(Vec::from).collect();
        Arc::new(config)
    }

    /// The protocol that a handshake negotiated. TLS guarantees that the name was one of those offered.
    pub(super) fn agreed(alpn: Option<&[u8]>) -> Self {
        if alpn.is_some() { Protocol::Second } else { Protocol::First }
    }
}

/// The kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::FromRepr)]
#[repr(u8)]
pub enum Service {
    /// A Raft request for the global ledger.
    GlobalRaft = 1,
    /// A Raft request for the callers' organisation ledger.
    OrganisationRaft = 2,
    /// Certified blocks of a partition, to catch up.
    Blocks = 3,
    /// A partition's newest certified state, to vote again before all blocks are here.
    Snapshot = 4,
    /// Whether the node serves clients, for others of its organisation.
    Presence = 5,
    /// A node's height of a partition's ledger.
    Height = 6,
    /// Which release the node runs: an [`About`](super::About). Links answer it themselves.
    About = 7,
    /// Which of a ledger's erasures the node has carried out, for others of its organisation.
    Erased = 8,
    /// A ledger's cut, for continuing when no node has the earlier blocks.
    Cut = 9,
    /// The amounts and state of the detector of unusual behaviour, for other nodes of the same organisation.
    Detector = 12,
    /// How long work waits in the node.
    Load = 14,
    /// The caller gives up its view of a ledger.
    HandOver = 15,
    /// Which of the node's proposed batches are decided on a ledger, for others of its organisation.
    Proposals = 16,
    /// Which of the listed batches the node holds, for other nodes of its organisation.
    Holdings = 17,
    /// How many batches the node's organisation would lose if it lost certain nodes.
    OnlyCopies = 18,
    /// The caller's checkpoints, to be countersigned.
    Countersign = 24,
    /// The countersignatures that the caller has collected, to be kept for receipts.
    Countersigned = 25,
    /// The highest checkpoint of a ledger that the node has countersigned.
    Witnessed = 26,
    /// A ledger's headers around a height, to find where two histories part.
    Headers = 27,
    /// The proof of a fork.
    Fork = 28,
    /// The caller, a node of the partitions' owner, asks to be their primary again.
    Reclaim = 29,
    /// How far the node has a ledger whose replicas are lost, and who has taken that ledger over.
    Standing = 30,
    /// The caller wants to pull from a node that it cannot dial, and asks it for a connection.
    DialBack = 31,
    /// A change of the network that waits for signatures.
    NetworkChange = 35,
    /// The caller, a member, has a command for the global ledger.
    Share = 45,
    /// What has been erased or deleted on a ledger that the caller no longer follows.
    Deletions = 46,
    /// The caller gives the node its newest history statement, and learns which statement the node keeps.
    History = 47,
    /// Blocks that the node's takeover has left out, and in which its organisation has restricted or erased something.
    Branch = 48,
    /// What the node's sources and sinks have done with files, or a request to write a file again, for other nodes of
    /// its organisation.
    Folders = 49,
    /// How far the node has the ledgers whose replicas give it no blocks, for others of its organisation.
    Stranded = 53,
    /// The leaves of the system ledger that concern the caller, a hidden member.
    Listing = 54,
    /// Selected leaves of a hidden member's listing, with their proofs.
    Leaves = 55,
    /// The node's signature that a hidden member's listing is complete.
    Complete = 56,
    /// The caller asks the node to flush its deferred evidence on some ledgers, and waits for it.
    Hurry = 57,
    /// Members of share groups acquire and acknowledge records, at the coordinator of their organisation.
    ShareGroups = 58,
    /// A former reader's signature for batches that it got while it could read.
    LateReceipt = 64,
    /// The node number under which the node stores its payloads, for others of its organisation.
    StorePart = 74,
    /// Whether the node has caught up since it joined, for others of its organisation.
    CaughtUp = 77,
    /// The caller's own restrictions that its takeover has left out of the node's copy of the system ledger.
    LeftOut = 70,
    /// A fresh statement of the node's history, because a second instance of the node has dialled the caller.
    Restate = 80,
    /// The changes of the network that a second successor of the system ledger has, and the caller's ledger lacks.
    Rivals = 81,
}

/// What a call can tell a hidden member about others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disclosed {
    /// Nothing, or only what its handler allows.
    Nothing,
    /// Facts about the ledger whose id the request begins with.
    Ledger,
    /// How much the called organisation exchanges with all its partners.
    Volumes,
    /// The blocks of all shared topics.
    GlobalLedger,
}

impl Service {
    /// Whether only nodes of the same organisation may call each other for it.
    pub fn is_internal(self) -> bool {
        match self {
            Service::OrganisationRaft
            | Service::Presence
            | Service::Erased
            | Service::Detector
            | Service::Proposals
            | Service::CaughtUp
            | Service::Folders
            | Service::ShareGroups
            | Service::Stranded
            | Service::StorePart
            | Service::Holdings => true,
            Service::GlobalRaft
            | Service::Blocks
            | Service::Snapshot
            | Service::Height
            | Service::Countersign
            | Service::Countersigned
            | Service::Witnessed
            | Service::Headers
            | Service::Fork
            | Service::About
            | Service::Cut
            | Service::Load
            | Service::HandOver
            | Service::Standing
            | Service::DialBack
            | Service::Share
            | Service::Deletions
            | Service::History
            | Service::Restate
            | Service::Rivals
            | Service::Branch
            | Service::LeftOut
            | Service::Reclaim
            | Service::NetworkChange
            | Service::Listing
            | Service::Leaves
            | Service::Complete
            | Service::Hurry
            | Service::LateReceipt
            | Service::OnlyCopies => false,
        }
    }

    /// What the request or its answer tells of other organisations.
    pub fn discloses(self) -> Disclosed {
        match self {
            Service::GlobalRaft => Disclosed::GlobalLedger,
            Service::OnlyCopies => Disclosed::Volumes,
            Service::Blocks
            | Service::Snapshot
            | Service::Height
            | Service::Cut
            | Service::HandOver
            | Service::Witnessed
            | Service::Headers
            | Service::LateReceipt
            | Service::Standing => Disclosed::Ledger,
            // These are for the organisation's own nodes.
            Service::OrganisationRaft
            | Service::Presence
            | Service::Erased
            | Service::Detector
            | Service::Proposals
            | Service::CaughtUp
            | Service::Folders
            | Service::ShareGroups
            | Service::Stranded
            | Service::StorePart
            | Service::Holdings => Disclosed::Nothing,
            // These concern only the two nodes, or require a certificate or a role in the topic.
            Service::About
            | Service::Load
            | Service::History
            | Service::Restate
            | Service::Rivals
            | Service::DialBack
            | Service::Countersign
            | Service::Countersigned
            | Service::Fork
            | Service::Reclaim
            | Service::Share
            | Service::Branch
            | Service::LeftOut
            | Service::Deletions
            | Service::NetworkChange
            | Service::Listing
            | Service::Leaves
            | Service::Complete
            | Service::Hurry => Disclosed::Nothing,
        }
    }

    /// The oldest protocol that supports the service. It is never called on older links.
    pub(super) fn since(self) -> Protocol {
        match self {
            Service::GlobalRaft
            | Service::OrganisationRaft
            | Service::Blocks
            | Service::Snapshot
            | Service::Presence
            | Service::Height => Protocol::First,
            Service::About
            | Service::Countersign
            | Service::Countersigned
            | Service::Witnessed
            | Service::Headers
            | Service::Fork
            | Service::Erased
            | Service::Cut
            | Service::Detector
            | Service::Load
            | Service::HandOver
            | Service::Standing
            | Service::DialBack
            | Service::Share
            | Service::Deletions
            | Service::History
            | Service::Restate
            | Service::Rivals
            | Service::Branch
            | Service::LeftOut
            | Service::Reclaim
            | Service::Proposals
            | Service::CaughtUp
            | Service::NetworkChange
            | Service::StorePart
            | Service::Holdings
            | Service::Folders
            | Service::ShareGroups
            | Service::Stranded
            | Service::Listing
            | Service::Leaves
            | Service::Complete
            | Service::Hurry
            | Service::LateReceipt
            | Service::OnlyCopies => Protocol::Second,
        }
    }
}
