//! The intake stores our own clients' batches and our rewrites, and at the same time copies them to our other nodes.
//!
//! Every reachable node is sent a copy, but the intake waits only for as many as the producer needs. The quickest nodes
//! get their copies at once, and the others a little later, in fewer requests. A node that misses a copy pulls it
//! later.

use crate::deliver::Delivery;
use crate::in_place::Recipe;
use crate::model::{Acks, KeepError, Label, Verified};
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

/// Where the copies of a payload go.
#[derive(Debug)]
pub(crate) struct Takers {
    /// The other nodes that can take a copy now.
    others: Vec<NodeId>,
    /// How many nodes must have the payload, this one included.
    needed: usize,
    /// How many nodes are waited for, unless their copies fail. Never fewer than `needed`.
    awaited: usize,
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
        let takers = self.takers(acks, key.is_some())?;
        let proposal = self.propose(ledger);
        self.keep_on(&takers, payload, key, proposal.label(self.delivery.node)).await?;
        Ok(proposal)
    }

    /// Begins a proposal at our replica's present position.
    pub fn propose(&self, ledger: LedgerId) -> Proposal {
        self.proposals.open(ledger, || self.delivery.ledgers.position(ledger))
    }

    /// Resolves when a proposed payload and its key are durable here, and on enough of the `takers`.
    pub async fn keep_on(
        &self,
        takers: &Takers,
        payload: Verified,
        key: Option<DataKey>,
        label: Label,
    ) -> Result<(), KeepError> {
        let parcel = Parcel { payload: payload.clone(), key, label, acks: Acks::One };
        let replicators = self.replicators(&takers.others);
        // Even with `acks=1`, one other node is sent its copy at once.
        let urgencies = repeat_n(Urgency::Awaited, takers.awaited.max(2) - 1).chain(repeat(Urgency::Spare));
        let mut copies: FuturesUnordered<_> = replicators
            .iter()
            .zip(urgencies)
            .map(|(replicator, urgency)| replicator.carry(parcel.clone(), urgency))
            .collect();
        let mut here = pin!(self.delivery.storage.keep_proposed(payload, None, key, label));
        let mut is_here = false;
        let mut copied = 0;
        loop {
            let nodes_possible = 1 + copied + copies.len();
            if nodes_possible < takers.needed {
                return Err(KeepError::TooFewCopies);
            }
            if is_here && 1 + copied >= takers.awaited.min(nodes_possible) {
                return Ok(());
            }
            tokio::select! {
                biased;
                Some(outcome) = copies.next() => match outcome {
                    Ok(()) => copied += 1,
                    Err(error) => {
                        tracing::debug!(ledger = %label.ledger, %error, "a batch was not copied to another node");
                    }
                },
                kept = &mut here, if !is_here => is_here = kept.map(|()| true)?,
            }
        }
    }

    /// Stores a payload's recipe and its key, and resolves when they are durable here. They are not copied, because no
    /// other node could use them.
    pub async fn keep_in_place(
        &self,
        ledger: LedgerId,
        payload: Verified,
        recipe: Recipe,
        key: Option<DataKey>,
    ) -> Result<Proposal, KeepError> {
        let Delivery { storage, node, .. } = &*self.delivery;
        let proposal = self.propose(ledger);
        storage.keep_proposed(payload, Some(recipe), key, proposal.label(*node)).await.map(|()| proposal)
    }

    /// Chooses the nodes that get copies of a new batch. Fails if too few nodes are up.
    pub fn takers(&self, acks: Acks, is_sealed: bool) -> Result<Takers, KeepError> {
        // A store that outlives the disk makes copies unnecessary, except for a sealed batch, whose key is always on
        // the local disk.
        self.reachable_takers(if self.outlives_the_disk && !is_sealed { Acks::One } else { acks })
    }

    /// Chooses the nodes that get copies of a rewrite. Fails if too few nodes are up.
    ///
    /// Once a rewrite is sequenced, no node serves the earlier payload while the node with the new payload is
    /// down. A bucket or a database is therefore no substitute for copies, because no other node can read this node's
    /// part of it. For the same reason, in an organisation with two nodes the second copy is waited for, although it is
    /// not required.
    pub fn takers_of_rewrite(&self) -> Result<Takers, KeepError> {
        let takers = self.reachable_takers(Acks::All(1))?;
        Ok(Takers { awaited: takers.needed.max(2), ..takers })
    }

    fn reachable_takers(&self, acks: Acks) -> Result<Takers, KeepError> {
        let ledgers = &self.delivery.ledgers;
        let mut others = ledgers.copy_takers();
        let needed = acks.nodes_needed(ledgers.counted_nodes(&others));
        others.retain(|other| ledgers.is_reachable(*other));
        if others.len() + 1 < needed {
            return Err(KeepError::TooFewCopies);
        }
        Ok(Takers { others, needed, awaited: needed })
    }

    pub fn reaches_all_takers(&self) -> bool {
        let ledgers = &self.delivery.ledgers;
        ledgers.copy_takers().into_iter().all(|taker| ledgers.is_reachable(taker))
    }

    /// Returns the queues of copies to these nodes, the quickest first. The queues to all other nodes are closed.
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
