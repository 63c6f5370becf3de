//! Decides which calls may pass between two nodes of a network that hides its members.
//!
//! A refusal looks like the answer for an unknown ledger. The check applies in both directions, since a request names a
//! ledger just as an answer describes one.

use super::roster::Network;
use bytes::Bytes;
use waybill_links::{Disclosed, Service};
use waybill_types::codec::Reader;
use waybill_types::{Codec, LedgerId, NodeId};

/// Which end of a call the other node is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    Caller(NodeId),
    Called(NodeId),
}

pub(crate) fn allows(network: &Network, peer: Peer, service: Service, request: &Bytes) -> bool {
    let disclosed = service.discloses();
    if disclosed == Disclosed::Nothing {
        return true;
    }
    let system = network.system();
    if !system.hides_members() {
        return true;
    }
    let (Peer::Caller(node) | Peer::Called(node)) = peer;
    let roster = network.roster();
    let Some(org) = roster.owner(node) else { return false };
    let sees_all = org == network.org() || roster.is_core(org);
    match disclosed {
        Disclosed::Nothing => true,
        // A node that leaves the core must learn of that through Raft. A node that enters the core must know that it
        // has before it judges commands.
        Disclosed::GlobalLedger => {
            roster.was_in_core(node) && (!network.is_hidden() || system.roster().was_in_core(network.me()))
        }
        Disclosed::Volumes => sees_all || peer == Peer::Called(node),
        Disclosed::Ledger => match LedgerId::decode(&mut Reader::new(request.clone())) {
            _ if sees_all => true,
            Ok(LedgerId::SYSTEM) => service == Service::Height || has_ordered_system_ledger(network, node),
            Ok(ledger) => system.shows_topic(org, ledger.topic),
            Err(_) => false,
        },
    }
}

/// Whether the node has been a replica of the system ledger in any epoch. Such a node gets the blocks of its own
/// epochs, so that it can see how they ended.
fn has_ordered_system_ledger(network: &Network, node: NodeId) -> bool {
    let terms = network.global().terms_of(LedgerId::SYSTEM);
    terms.is_some_and(|terms| terms.iter().any(|term| term.membership.index_of(node).is_some()))
}
