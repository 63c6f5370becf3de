//! Tracks which erasures our organisation's nodes have carried out. One node confirms for all, once all have done so.

use super::{Node, Shared};
use crate::peers::Service;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::HashSet;
use std::time::Duration;
use waybill_ledger::contract::Erasure;
use waybill_types::{Codec, LedgerId};

/// How long another node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Records that these erasures of a ledger have been carried out in this node's stores.
    pub fn note_erased(&self, ledger: LedgerId, erasures: HashSet<Erasure>) {
        self.shared.erased.insert(ledger, erasures);
    }

    /// The erasures that all of our organisation's nodes with stores have carried out. `None` if one of them does not
    /// answer.
    pub async fn erased_everywhere(&self, ledger: LedgerId) -> Option<HashSet<Erasure>> {
        let mut everywhere = self.shared.erased.get(&ledger)?.clone();
        let (peers, roster) = (self.shared.peers.get()?, self.shared.roster());
        let others = roster.nodes_of(self.org()).iter().filter(|node| node.id != self.shared.me());
        let others = others.filter(|node| node.connector_address.is_some());
        let asked = others.map(|node| peers.call(node.id, Service::Erased, ledger.to_bytes(), ANSWER_TIMEOUT));
        for answer in join_all(asked).await {
            let there = Vec::<Erasure>::from_bytes(&answer.ok()?).ok()?;
            everywhere = there.into_iter().filter(|erasure| everywhere.contains(erasure)).collect();
        }
        Some(everywhere)
    }
}

impl Shared {
    /// Answers that question for another node of our organisation.
    pub(super) fn erased_here(&self, ledger: &Bytes) -> Option<Bytes> {
        let erasures = self.erased.get(&LedgerId::from_bytes(ledger).ok()?)?;
        Some(erasures.iter().cloned().collect::<Vec<_>>().to_bytes())
    }
}
