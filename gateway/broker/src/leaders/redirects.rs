//! This module redirects clients after a partition has moved to another gateway.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::node::Node;
use waybill_ledger::organisation::Assignment;
use waybill_node::ledgers::{Ledgers, Partition};
use waybill_node::listener::Listener;
use waybill_protocol::error::Refusal;
use waybill_types::{LedgerId, Offset};

/// How long the old leader refuses requests, counted from the first one. A client that still comes after that evidently
/// cannot reach the new leader, and is served.
const REDIRECT_FOR: Duration = Duration::from_secs(5);
/// For how long after a move requests may be under way at both gateways.
const OVERLAP_MS: u64 = 15_000;
/// How long this node gets to reach an offset that a consumer may know from another gateway.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);
/// How long this node gets to reach such an offset if it [may trail](Redirects::may_trail). Refusing too early makes
/// the consumer repeat or skip records.
const TRAILING_CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// The most entries of each kind that are remembered. Forgetting one makes its wait begin again.
const REMEMBERED_MAX: usize = 65_536;

/// Producers and consumers are redirected independently: they may come at different times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Traffic {
    /// Produce requests.
    Produce,
    /// Fetch requests.
    Fetch,
}

/// One gateway's part in the moves of partitions.
pub struct Redirects {
    ledgers: Ledgers,
    /// When requests were first refused, keyed by the partition, the assignment's version and the kind of traffic.
    refused: FirstSeen<(LedgerId, u64, Traffic)>,
    beyond_end: FirstSeen<(LedgerId, Offset)>,
}

impl Redirects {
    /// Creates the redirects for this node.
    pub fn new(ledgers: Ledgers) -> Self {
        Redirects { ledgers, refused: FirstSeen(Mutex::default()), beyond_end: FirstSeen(Mutex::default()) }
    }

    /// Refuses a request if the partition has moved away from here, and the client can reach its new leader.
    pub fn check(&self, ledger: LedgerId, listener: &Listener, traffic: Traffic) -> Result<(), Refusal> {
        let me = self.ledgers.node;
        let Some(assignment) = last_move(&self.ledgers.consensus, ledger).filter(|moved| moved.leader != me) else {
            return Ok(());
        };
        let gateways = self.ledgers.gateways(listener);
        // Behind a load balancer all gateways have one address.
        let is_elsewhere =
            gateways.iter().any(|(node, address)| *node == assignment.leader && *address != listener.address);
        let redirects = is_elsewhere && self.refused.elapsed((ledger, assignment.version, traffic)) < REDIRECT_FOR;
        if redirects { Err(Refusal::NotLeader) } else { Ok(()) }
    }

    /// Whether clients may come from a gateway that is further ahead than this one. For a learner that remains true
    /// long after the move, because clients can arrive much later.
    pub fn may_trail(&self, partition: &Partition) -> bool {
        let node = &self.ledgers.consensus;
        let ledger = partition.replica.ledger;
        has_just_moved(node, ledger)
            || last_move(node, ledger).is_some() && !partition.replica.progress().borrow().member
    }

    /// Whether another gateway leads, as far as this one knows. Clients can hear of a move to this node before it does.
    pub fn is_led_elsewhere(&self, partition: &Partition) -> bool {
        self.ledgers
            .organisation()
            .assignment(partition.replica.ledger)
            .is_some_and(|it| it.leader != self.ledgers.node)
    }

    /// Whether an offset beyond the end has been asked for so long that no other gateway can have shown it.
    pub fn is_out_of_range(&self, partition: &Partition, offset: Offset) -> bool {
        let may_trail = self.may_trail(partition) || self.is_led_elsewhere(partition);
        let patience = if may_trail { TRAILING_CATCH_UP_WITHIN } else { CATCH_UP_WITHIN };
        self.ledgers.consensus.organisation_size() == 1
            || self.beyond_end.elapsed((partition.replica.ledger, offset)) > patience
    }
}

/// Whether the partition has moved so recently that a producer may have batches under way at two gateways. The later
/// batch could then be sequenced first.
pub fn has_just_moved(node: &Node, ledger: LedgerId) -> bool {
    last_move(node, ledger).is_some_and(|moved| node.clock().now_ms().abs_diff(moved.since_ms) < OVERLAP_MS)
}

fn last_move(node: &Node, ledger: LedgerId) -> Option<Assignment> {
    node.organisation().assignment(ledger).filter(|assignment| assignment.former.is_some())
}

struct FirstSeen<K>(Mutex<HashMap<K, Instant>>);

impl<K: Eq + Hash> FirstSeen<K> {
    /// The time since the first call with this key.
    fn elapsed(&self, key: K) -> Duration {
        let mut seen = self.0.lock();
        if seen.len() >= REMEMBERED_MAX && !seen.contains_key(&key) {
            seen.clear();
        }
        seen.entry(key).or_insert_with(Instant::now).elapsed()
    }
}
