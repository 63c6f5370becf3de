//! Fetches the blocks of *stranded* ledgers, whose replicas give us none.
//!
//! Those replicas are down, have left the network, or no longer share their topic with us. A new or restored node needs
//! such a ledger to serve what its organisation has received. Our other nodes may have the blocks, and so may the core.
//! Each range comes with its certificate, so it does not matter who supplies it.

use crate::node::Node;
use crate::node::ledgers::placement::Placer;
use crate::node::ledgers::replicas::Replicas;
use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use crate::replica::ReplicaHandle;
use crate::replica::catch_up::deleted::{self, Rest};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_ledger::global::CutError;
use waybill_ledger::state_machine::{SystemState, Visibility};
use waybill_links::{Peers, Service};
use waybill_storage::hint::Hint;
use waybill_tasks::{BoxFuture, blocking};
use waybill_types::{Codec, Height, LedgerId, NodeId};

const LOOK_EVERY: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// A node that supplies no blocks for this long is not asked again until the next round.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct StrandedLedgerFetcher {
    pub network: Arc<Network>,
    pub replicas: Arc<Replicas>,
    pub peers: Peers,
    pub placer: Arc<Placer>,
}

impl StrandedLedgerFetcher {
    pub fn register(&self, services: &Services) {
        let this = self.clone();
        services.register_blocking(Service::Stranded, move |_, _| {
            let height = |replica: ReplicaHandle| (replica.ledger, replica.progress.borrow().stable);
            Some(Vec::from_iter(this.all().into_iter().map(height)).to_bytes())
        });
    }

    pub async fn run(self) {
        for turn in 0.. {
            waybill_tasks::tick(LOOK_EVERY).await;
            let roster = self.network.roster();
            self.network.stranded.lock().retain(|node, _| roster.member(*node).is_some());
            let connected = self.peers.connected();
            for sibling in connected.iter().filter(|node| roster.owner(**node) == Some(self.network.org())) {
                self.follow_sibling(*sibling).await;
            }

            let is_core = |node: &NodeId| roster.owner(*node).is_some_and(|org| roster.is_core(org));
            let core: Vec<_> = connected.into_iter().filter(is_core).collect();
            let Some(source) = core.get(turn % core.len().max(1)) else { continue };
            // Raft has told us that these blocks exist. Once prompted, a learner keeps fetching on its own.
            for replica in self.all() {
                let progress = *replica.progress.borrow();
                if progress.learner && progress.executed < self.network.global().whole_height(replica.ledger) {
                    replica.inbox.fetch_from(*source);
                }
            }
        }
    }

    /// Our replicas of stranded ledgers. If a topic is no longer shared with us, only its ledgers with batches that we
    /// have sent or signed for are included.
    fn all(&self) -> Vec<ReplicaHandle> {
        let system = self.network.system();
        let connected = self.peers.connected();
        let has_evidence = |ledger| {
            let has_evidence = self.network.global().has_evidence_of(ledger, self.network.org());
            has_evidence.or_log("the ledger counts as one with our evidence") != Some(false)
        };
        let mut replicas = Vec::new();
        self.replicas.for_each(|replica| {
            let Some(is_party) = self.is_party(&system, replica.ledger) else { return };
            let has_source = || {
                let members = replica.members.borrow();
                members.current.members.iter().any(|member| connected.contains(&member.node))
            };
            let progress = *replica.progress.borrow();
            if !progress.halted && !(is_party && (progress.member || has_source())) {
                replicas.push((replica.clone(), is_party));
            }
        });
        replicas.retain(|(replica, is_party)| *is_party || has_evidence(replica.ledger));
        replicas.into_iter().map(|(replica, _)| replica).collect()
    }

    /// Whether we are a party to the ledger's topic. `None` unless that topic belongs to a partner.
    fn is_party(&self, system: &SystemState, ledger: LedgerId) -> Option<bool> {
        let org = self.network.org();
        let topic = system.topic(ledger.topic).filter(|topic| topic.owner != *org)?;
        Some(topic.parties().any(|party| party == org))
    }

    async fn follow_sibling(&self, sibling: NodeId) {
        if !self.network.system().rules().know_stranded_ledgers() {
            return;
        }
        let Ok(answer) = self.peers.call(sibling, Service::Stranded, true.to_bytes(), ANSWER_TIMEOUT).await else {
            return;
        };
        let heights = Vec::<(LedgerId, Height)>::from_bytes(&answer).unwrap_or_default();
        self.network.stranded.lock().insert(sibling, heights.iter().copied().collect());
        for (ledger, height) in heights {
            match self.replicas.get(ledger) {
                Some(replica) => fetch(&replica, sibling, height).await,
                None => self.placer.keep(ledger),
            }
        }
    }
}

impl Node {
    /// Whether another of our nodes has blocks of a stranded ledger that the global ledger here still lacks.
    pub fn lacks_stranded_blocks(&self, ledger: LedgerId) -> bool {
        let reported = self.0.network.stranded.lock().values().filter_map(|it| it.get(&ledger)).max().copied();
        reported.is_some_and(|height| height > self.global().whole_height(ledger))
    }

    /// Copies the blocks of a deleted topic's ledger that another of our nodes has and this node has missed. No replica
    /// supplies them any more. Returns false if the other node may have more than it has supplied.
    pub fn copy_deleted_ledger(&self, sibling: NodeId, ledger: LedgerId) -> BoxFuture<'_, Result<bool, CutError>> {
        Box::pin(async move {
            let comes_by_raft = !self.is_member() && self.global().visibility(ledger) == Visibility::Network;
            loop {
                let global = self.global().clone();
                let height = global.whole_height(ledger);
                match deleted::ask(self.links(), sibling, ledger, height + 1).await {
                    None => return Ok(false),
                    Some(Rest::Nothing) => return Ok(true),
                    // A cut would skip blocks that Raft has yet to bring.
                    Some(Rest::CutOff) if comes_by_raft => return Ok(true),
                    Some(Rest::CutOff) => {
                        let Some(cut) = deleted::ask_for_cut(self.links(), sibling, ledger).await else {
                            return Ok(false);
                        };
                        match blocking(move || global.feed_cut(ledger, cut)).await {
                            Err(CutError::Refused(reason)) => {
                                tracing::warn!(%ledger, %sibling, %reason, "a deleted topic's cut is rejected");
                            }
                            fed => fed?,
                        }
                    }
                    Some(Rest::Blocks(anchor)) => {
                        if let Err(reason) = blocking(move || global.feed(&anchor)).await? {
                            tracing::warn!(%ledger, %sibling, ?reason, "a deleted topic's blocks are rejected");
                        }
                    }
                }
                if self.global().whole_height(ledger) <= height {
                    return Ok(false);
                }
            }
        })
    }
}

/// Returns when a replica without a vote has the blocks up to a height, or the source supplies no more.
pub(crate) async fn fetch(replica: &ReplicaHandle, source: NodeId, height: Height) {
    let mut progress = replica.progress();
    loop {
        let before = *progress.borrow();
        if before.executed >= height || before.member || before.halted {
            return;
        }
        replica.inbox.fetch_from(source);
        let advanced = progress.wait_for(|now| now.executed > before.executed);
        if !matches!(timeout(PATIENCE, advanced).await, Ok(Ok(_))) {
            return;
        }
    }
}
