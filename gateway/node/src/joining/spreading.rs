//! Passes proposals on to the nodes that must sign them, and submits signed ones to the system ledger.
//!
//! Every node that has a proposal does both, so neither step needs the sponsor or any one approver to stay up. While
//! there are no proposals, this module does nothing.

use super::Proposals;
use crate::ledgers::Ledgers;
use crate::registry;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_identity::proposal::{Filed, Proposal, ProposalStatus};
use waybill_links::Service;
use waybill_types::entry::SystemChange;
use waybill_types::{Codec, Digest, NetworkChange, NodeId, Outcome, Rejection};

/// How often to look for nodes that have come back, while there are proposals.
const LOOK_EVERY: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a node has not taken a proposal, which means that it is behind or runs an earlier release.
const OFFER_AGAIN_AFTER: Duration = Duration::from_secs(10);
const ORDER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long others leave a signed change to the node that has added the last signature.
const STEP_IN_AFTER: Duration = Duration::from_secs(5);
/// The pause after a rejection. It is long, because each rejected attempt stays on the ledger.
const AFTER_REJECTION: Duration = Duration::from_secs(600);

/// Why a fully signed change is not in force.
#[derive(Debug, thiserror::Error)]
pub enum OrderError {
    /// The system ledger does not answer. It may still take the change.
    #[error("{0}")]
    Unavailable(String),
    /// Another change came first.
    #[error("the network has changed at the same time: sync again")]
    Overtaken,
    /// The state machine refuses it.
    #[error("too few replicas of the system ledger would be left: let others join first")]
    Rejected,
    /// The state machine refuses the change of a hidden member, which does not know all node numbers and may have
    /// chosen one that is in use.
    #[error(
        "the core refuses it, probably since a hidden member's node has the new node's number: decline it, and create the node again"
    )]
    NumberTaken,
}

/// Sequences a change that the roster accepts, and waits until it is in force at this node.
pub async fn order(ledgers: &Ledgers, change: NetworkChange) -> Result<(), OrderError> {
    let before = ledgers.system().roster().revision();
    let deadline = Instant::now() + ORDER_TIMEOUT;
    let outcome = registry::order(ledgers, SystemChange::ChangeNetwork(change), deadline).await;
    match outcome.map_err(|failure| OrderError::Unavailable(failure.into_parts().1))? {
        Outcome::Recorded => {
            let in_force = || (ledgers.system().roster().revision() > before).then_some(());
            let late = |_| OrderError::Unavailable("the system ledger did not accept it in time: try again".into());
            ledgers.wait_for(deadline, in_force).await.map_err(late)
        }
        Outcome::Rejected(Rejection::StaleVersion) => Err(OrderError::Overtaken),
        _ if ledgers.consensus.is_hidden() => Err(OrderError::NumberTaken),
        _ => Err(OrderError::Rejected),
    }
}

/// Runs until the node stops.
pub async fn run(proposals: Arc<Proposals>) {
    tokio::join!(spread(&proposals), submit(&proposals));
}

/// What another node has of the proposals.
#[derive(Default)]
struct PeerProposals {
    taken: BTreeMap<Digest, Proposal>,
    /// The end of the pause that follows when the node has not taken a proposal.
    pause_until: Option<Instant>,
}

async fn spread(proposals: &Proposals) {
    let node = &proposals.ledgers.consensus;
    let mut changed = proposals.changed.subscribe();
    let mut told = BTreeMap::<NodeId, PeerProposals>::new();
    loop {
        changed.borrow_and_update();
        let all = proposals.all();
        let roster = node.roster();
        let connected: BTreeSet<_> = node.connected().into_iter().collect();
        // A node that comes back is told everything again, since it may have lost its file.
        told.retain(|peer, _| connected.contains(peer));
        for peer in connected {
            told.entry(peer).or_default();
        }
        let offers = told.iter_mut().filter_map(|(peer, told)| {
            let org = roster.owner(*peer)?;
            let concerns = |filed: &&Filed| {
                let is_party = org == filed.proposal.subject() || roster.owner(filed.proposal.sponsor) == Some(org);
                // A past proposal matters only for its certificate, which the sponsor's node hands over.
                if filed.status == ProposalStatus::Past {
                    *peer == filed.proposal.sponsor
                } else {
                    is_party || roster.is_core(org)
                }
            };
            Some(offer(&proposals.ledgers, *peer, told, all.iter().filter(concerns).collect()))
        });
        join_all(offers).await;
        tokio::select! {
            _ = changed.changed() => {}
            () = sleep(LOOK_EVERY), if !all.is_empty() => {}
        }
    }
}

async fn offer(ledgers: &Ledgers, peer: NodeId, told: &mut PeerProposals, all: Vec<&Filed>) {
    told.taken.retain(|id, _| all.iter().any(|filed| filed.id == *id));
    if told.pause_until.is_some_and(|until| Instant::now() < until) {
        return;
    }
    let began = Instant::now();
    for Filed { id, proposal, .. } in all {
        // A slow node must not delay the next round for the others.
        if told.taken.get(id) == Some(proposal) || began.elapsed() >= CALL_TIMEOUT {
            continue;
        }
        match ledgers.consensus.call(peer, Service::NetworkChange, proposal.to_bytes(), CALL_TIMEOUT).await {
            Ok(answer) if !answer.is_empty() => drop(told.taken.insert(*id, proposal.clone())),
            _ => told.pause_until = Some(Instant::now() + OFFER_AGAIN_AFTER),
        }
    }
}

async fn submit(proposals: &Proposals) {
    let mut changed = proposals.changed.subscribe();
    let mut due = BTreeMap::<Digest, Instant>::new();
    loop {
        let ours = *changed.borrow_and_update();
        let signed: Vec<_> =
            proposals.all().into_iter().filter(|filed| filed.status == ProposalStatus::Signed).collect();
        let is_signed = |id: &Digest| signed.iter().any(|filed| filed.id == *id);
        due.retain(|id, _| is_signed(id));
        proposals.obstacles.lock().retain(|id, _| is_signed(id));
        for Filed { id, .. } in &signed {
            due.entry(*id).or_insert(Instant::now() + if ours == Some(*id) { Duration::ZERO } else { STEP_IN_AFTER });
        }
        // One at a time, since each may make others outdated.
        let next = signed.iter().filter_map(|filed| Some((*due.get(&filed.id)?, filed))).min_by_key(|(due, _)| *due);
        let Some((_, filed)) = next.filter(|(due, _)| *due <= Instant::now()) else {
            tokio::select! {
                _ = changed.changed() => {}
                () = sleep(LOOK_EVERY), if next.is_some() => {}
            }
            continue;
        };
        let ordered = order(&proposals.ledgers, filed.proposal.change.clone()).await;
        let pause = if matches!(ordered, Err(OrderError::Rejected | OrderError::NumberTaken)) {
            AFTER_REJECTION
        } else {
            STEP_IN_AFTER
        };
        due.insert(filed.id, Instant::now() + pause);
        if let Err(error @ (OrderError::Rejected | OrderError::NumberTaken | OrderError::Unavailable(_))) = ordered {
            proposals.obstacles.lock().insert(filed.id, error.to_string());
        }
    }
}
