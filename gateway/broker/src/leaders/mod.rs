//! This module decides which of an organisation's gateways leads each partition for its clients.
//!
//! ```text
//! each node measures and reports -> the groups' coordinator decides -> the organisation's ledger -> Metadata at every
//! gateway
//!                                                                                                -> the old leader
//!                                                                                                redirects its clients
//! ```
//!
//! A leader is only the place to which clients are sent. The partition's ledger sequences the batches, and any gateway
//! serves any partition correctly, so nothing is lost if two gateways disagree for a moment. For the same reason a move
//! does not change the leader epoch, which is stamped into batches and must be the same at all organisations. Java's
//! clients and librdkafka accept a new leader with an unchanged epoch.
//!
//! | module | holds |
//! |---|---|
//! | `assigner` | the task that gathers measurements, and writes decisions to the ledger |
//! | `judge` | when a partition moves and where to, without I/O |
//! | `cost` | what a partition costs at a node |
//! | `baselines` | round robin, and the better of two random nodes |
//! | `redirects` | what clients are told after a move |

mod assigner;
mod baselines;
mod cost;
mod judge;
mod redirects;

pub use assigner::run;
pub use redirects::{Redirects, Traffic, has_just_moved};

use judge::Reason;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use waybill_ledger::organisation::{Answer, AsCoordinator, Command, LeaderChange, Registration};
use waybill_node::ledgers::{Ledgers, turn};
use waybill_types::{Codec, LedgerId, NodeId};

/// The most changes in one command of the organisation's ledger.
const CHANGES_MAX: usize = 1000;

/// How leaders are chosen: `load.policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Nothing is measured: the preferred gateway leads whenever it is there.
    Fixed,
    /// Partitions go to the gateways in turn. A baseline for benchmarks.
    RoundRobin,
    /// The better of two random gateways, by peak-EWMA latency. A baseline for benchmarks.
    TwoChoices,
    /// The gateway with the lowest cost.
    #[default]
    Cost,
}

impl FromStr for Policy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "fixed" => Ok(Policy::Fixed),
            "round-robin" => Ok(Policy::RoundRobin),
            "two-choices" => Ok(Policy::TwoChoices),
            "cost" => Ok(Policy::Cost),
            _ => Err("must be cost or fixed".into()),
        }
    }
}

/// The gateways that can lead a partition, the preferred one first. `registered` are the organisation's nodes.
pub fn eligible(ledgers: &Ledgers, ledger: LedgerId, registered: &[Registration]) -> Vec<NodeId> {
    let mut gateways: Vec<_> =
        registered.iter().filter(|gateway| !gateway.listeners.is_empty()).map(|gateway| gateway.node).collect();
    let mut preferred = ledgers.consensus.gateways(ledger);
    preferred.retain(|node| gateways.contains(node));
    if !preferred.is_empty() {
        return preferred;
    }
    // The connector runs as a separate process that accepts no clients, so the partitions are spread over its gateways
    // in turn.
    let system = ledgers.system();
    gateways.retain(|node| system.node(*node).is_some());
    let start = turn(ledger) % gateways.len().max(1);
    gateways.rotate_left(start);
    gateways
}

/// Moves partitions to their preferred gateways, as an operator asks. Returns those that have moved.
pub async fn elect(ledgers: &Ledgers, preferred: BTreeMap<LedgerId, NodeId>) -> BTreeSet<LedgerId> {
    let change = |(ledger, node)| {
        let before = ledgers.organisation().assignment(ledger)?;
        let assignment = Some(judge::moved(before, node, node, Reason::Elected, ledgers.now_ms()));
        Some((LeaderChange { ledger, assignment }, Some(Reason::Elected)))
    };
    let changes = preferred.into_iter().filter_map(change).collect();
    write(ledgers, None, changes).await
}

/// Writes leader changes to the organisation's ledger, and returns the partitions whose change was applied. A change
/// that is a move comes with its reason. If `epoch` is given, the write has no effect once another node has become the
/// coordinator.
async fn write(
    ledgers: &Ledgers,
    epoch: Option<u64>,
    changes: Vec<(LeaderChange, Option<Reason>)>,
) -> BTreeSet<LedgerId> {
    let mut written = BTreeSet::new();
    for some in changes.chunks(CHANGES_MAX) {
        let command = Command::Leaders(some.iter().map(|(change, _)| *change).collect());
        let command = match epoch {
            Some(epoch) => Command::AsCoordinator(AsCoordinator { epoch, command: command.to_bytes() }),
            None => command,
        };
        let Ok(Answer::Leaders(done)) = ledgers.write_organisation(command).await else { break };
        for ((LeaderChange { ledger, assignment }, reason), _) in some.iter().zip(done).filter(|(_, done)| *done) {
            written.insert(*ledger);
            if let Some((assignment, reason)) = assignment.zip(reason.map(<&str>::from)) {
                metrics::counter!("waybill_leader_moves_total", "reason" => reason).increment(1);
                tracing::info!(parent: &ledgers.consensus.span_of(*ledger), %ledger, leader = %assignment.leader, reason, "the partition has a new leader");
            }
        }
    }
    written
}
