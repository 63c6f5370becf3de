//! Takes in our own clients' batches: stores each here while it is copied to the organisation's other nodes.
//!
//! Every reachable node is sent a copy, but only as many are waited for as the producer needs. The quickest get theirs at once,
//! and the others a little later, in fewer requests. A node that misses one pulls it later.

use crate::deliver::Delivery;
use crate::in_place::Recipe;
use crate::model::{Acks, KeepError, Verified};
use crate::proposals::{Proposal, Proposals};
use crate::pull::replicator::{Replicator, Urgency};
use crate::sealing::cipher::DataKey;
use crate::wire::{Parcel, Route};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::iter::{repeat, repeat_n};
use std::pin::pin;
use std::sync::Arc;
use waybill_types::{LedgerId, NodeId};

#[derive(Debug)]
pub(crate) struct Intake {
    delivery: Arc<Delivery>,
    pub proposals: Proposals,
    /// Whether the outbox survives the loss of this machine.
    outlives_the_disk: bool,
    replicators: Mutex<BTreeMap<NodeId, Arc<Replicator>>>,
}

impl Intake {
    pub fn new(delivery: Arc<Delivery>, outlives_the_disk: bool) -> Self {
        Intake { delivery, proposals: Proposals::default(), outlives_the_disk, replicators: Mutex::default() }
    }

    /// Resolves when the payload and its key are durable here, and on as many other nodes as `acks` asks for.
    pub async fn keep(
        &self,
        ledger: LedgerId,
        payload: Verified,
        key: Option<DataKey>,
        acks: Acks,
    ) -> Result<Proposal, KeepError> {
        let Delivery { ledgers, storage, node, .. } = &*self.delivery;
        let (others, needed) = self.takers(acks, key.is_some())?;
        let proposal = self.proposals.open(ledger, || ledgers.position(ledger));
        let label = proposal.label(*node);
        let parcel = Parcel { payload: payload.clone(), key, label, acks: Acks::One };
        let replicators = self.replicators(&others);
        // With `acks=1` too, one other node gets it at once.
        let urgencies = repeat_n(Urgency::Awaited, needed.max(2) - 1).chain(repeat(Urgency::Spare));
        let mut copies: FuturesUnordered<_> = replicators
            .iter()
            .zip(urgencies)
            .map(|(replicator, urgency)| replicator.carry(parcel.clone(), urgency))
            .collect();
        let (mut here, mut is_here, mut missing) =
            (pin!(storage.keep_proposed(payload, None, key, label)), false, needed - 1);
        while !is_here || missing > 0 {
            if copies.len() < missing {
                return Err(KeepError::TooFewCopies);
            }
            tokio::select! {
                biased;
                Some(copied) = copies.next() => match copied {
                    Ok(()) => missing = missing.saturating_sub(1),
                    Err(error) => tracing::debug!(%ledger, %error, "a batch was not copied to another node"),
                },
                kept = &mut here, if !is_here => is_here = kept.map(|()| true)?,
            }
        }
        Ok(proposal)
    }

    /// Resolves when a payload's recipe and its key are durable here. No other node could use them.
    pub async fn keep_in_place(
        &self,
        ledger: LedgerId,
        payload: Verified,
        recipe: Recipe,
        key: Option<DataKey>,
    ) -> Result<Proposal, KeepError> {
        let Delivery { ledgers, storage, node, .. } = &*self.delivery;
        let proposal = self.proposals.open(ledger, || ledgers.position(ledger));
        storage.keep_proposed(payload, Some(recipe), key, proposal.label(*node)).await.map(|()| proposal)
    }

    /// The other nodes that can take a copy now, and how many nodes must have one.
    pub fn takers(&self, acks: Acks, is_sealed: bool) -> Result<(Vec<NodeId>, usize), KeepError> {
        let ledgers = &self.delivery.ledgers;
        let mut others = ledgers.copy_takers();
        // Keys are always on the local disk.
        let needed = if self.outlives_the_disk && !is_sealed { 1 } else { acks.nodes_needed(others.len() + 1) };
        others.retain(|other| ledgers.is_reachable(*other));
        if others.len() + 1 < needed { Err(KeepError::TooFewCopies) } else { Ok((others, needed)) }
    }

    pub fn reaches_all_takers(&self) -> bool {
        let ledgers = &self.delivery.ledgers;
        ledgers.copy_takers().into_iter().all(|taker| ledgers.is_reachable(taker))
    }

    /// The queues to these nodes, the quickest first. Those to all others end.
    fn replicators(&self, nodes: &[NodeId]) -> Vec<Arc<Replicator>> {
        let mut replicators = self.replicators.lock();
        replicators.retain(|node, _| nodes.contains(node));
        let start = |node| Arc::new(Replicator::start(self.delivery.puller.clone(), node, || Route::Copies));
        let mut chosen: Vec<_> =
            nodes.iter().map(|node| replicators.entry(*node).or_insert_with(|| start(*node)).clone()).collect();
        chosen.sort_by_cached_key(|replicator| replicator.latency());
        chosen
    }
}
