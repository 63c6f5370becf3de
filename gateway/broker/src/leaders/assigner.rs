//! This module assigns leaders. It runs on the node that coordinates the organisation's groups.
//!
//! None of its state needs to survive a restart: assignments are on the ledger, and a new coordinator has fresh
//! measurements within a second.

use super::cost::Signals;
use super::judge::{self, Candidate, Judge, Reason, Situation};
use super::{Policy, eligible, write};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use waybill_consensus::load::{Report, Usage, milliseconds};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::organisation::{Assignment, LeaderChange, Registration};
use waybill_node::coordination::CoordinatorState;
use waybill_node::ledgers::Ledgers;
use waybill_storage::hint::Hint;
use waybill_types::{LedgerId, NodeId};

/// How often busy partitions are looked at.
const ROUND: Duration = Duration::from_millis(500);
/// How often all partitions are looked at. That also happens whenever a gateway comes or goes.
const ALL_EVERY: Duration = Duration::from_secs(10);
/// How long a partition counts as busy after the last report that lists it.
const BUSY_FOR: Duration = Duration::from_secs(10);
/// The maximum number of moves for load in one round. The first few moves may already relieve the gateway enough.
const LOAD_MOVES_MAX: usize = 32;

/// Assigns leaders whenever this node is the coordinator and its organisation has several nodes. It runs until the node
/// stops.
pub async fn run(ledgers: Ledgers, policy: Policy, mut coordinator: watch::Receiver<CoordinatorState>) {
    let mut system = ledgers.consensus.system_changed();
    loop {
        let now = *coordinator.borrow_and_update();
        let assign = async {
            let CoordinatorState::Active(epoch) = now else { return std::future::pending().await };
            // An organisation that has left the network has no nodes.
            while ledgers.consensus.organisation_size() <= 1 || !ledgers.system().rules().balance_load() {
                if system.changed().await.is_err() {
                    return std::future::pending().await;
                }
            }
            Assigner::new(&ledgers, policy, epoch).run().await;
        };
        tokio::select! {
            () = assign => {}
            changed = coordinator.changed() => if changed.is_err() { return },
        }
    }
}

struct Assigner<'a> {
    ledgers: &'a Ledgers,
    policy: Policy,
    epoch: u64,
    judge: Judge,
    /// When each busy partition was last used, and its primary as last reported.
    busy: BTreeMap<LedgerId, (Instant, Option<NodeId>)>,
    all_at: Instant,
    registered: Vec<Registration>,
    serving: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, Arc<Report>>,
    /// How many busy partitions each gateway leads.
    led: BTreeMap<NodeId, usize>,
}

impl<'a> Assigner<'a> {
    fn new(ledgers: &'a Ledgers, policy: Policy, epoch: u64) -> Self {
        let judge = Judge::new(policy);
        let all_at = Instant::now();
        Assigner {
            ledgers,
            policy,
            epoch,
            judge,
            busy: BTreeMap::new(),
            all_at,
            registered: Vec::new(),
            serving: BTreeSet::new(),
            reports: BTreeMap::new(),
            led: BTreeMap::new(),
        }
    }

    async fn run(mut self) {
        while self.ledgers.consensus.organisation_size() > 1 {
            tokio::time::sleep(ROUND).await;
            // A change that fails to be written is decided again in a later round.
            write(self.ledgers, Some(self.epoch), self.round()).await;
        }
    }

    /// The changes to write, each with its reason if it is a move.
    fn round(&mut self) -> Vec<(LeaderChange, Option<Reason>)> {
        let ledgers = self.ledgers;
        let now_ms = self.ledgers.now_ms();
        let organisation = ledgers.organisation();
        let system = ledgers.system();
        let remove = |ledger| (LeaderChange { ledger, assignment: None }, None);
        if self.policy == Policy::Fixed {
            return organisation.assigned().into_iter().map(remove).collect();
        }
        let mut serving = ledgers.consensus.siblings().borrow().serving.clone();
        if !ledgers.consensus.serves_clients() {
            serving.remove(&ledgers.node);
        }
        let looks_at_all = serving != self.serving || self.all_at <= Instant::now();
        self.serving = serving;
        self.registered = organisation.gateways();
        self.take_reports(now_ms);
        let reassigned = system.moves().map(|(ledger, _)| ledger);
        let mut looked_at: BTreeSet<_> =
            self.busy.keys().copied().chain(self.judge.pending()).chain(reassigned).collect();
        let mut changes = Vec::new();
        if looks_at_all {
            self.all_at = Instant::now() + ALL_EVERY;
            looked_at.extend(ledgers.consensus.replicas().iter().map(|replica| replica.ledger));
            looked_at.remove(&LedgerId::SYSTEM);
            let deleted = organisation.assigned().into_iter().filter(|ledger| system.is_deleted(ledger.topic));
            changes.extend(deleted.map(remove));
        }
        let mut load_moves = 0;
        for ledger in looked_at {
            let Some(situation) = self.situation(ledger) else {
                self.judge.forget(ledger);
                continue;
            };
            let Situation { assignment: before, preferred, .. } = situation;
            let (after, reason) = match self.judge.decide(&situation, now_ms) {
                Some((_, Reason::Load)) if load_moves == LOAD_MOVES_MAX => continue,
                Some((leader, reason)) => {
                    load_moves += usize::from(reason == Reason::Load);
                    if situation.is_busy {
                        *self.led.entry(leader).or_default() += 1;
                        self.led.entry(before.leader).and_modify(|count| *count = count.saturating_sub(1));
                    }
                    (judge::moved(before, leader, preferred, reason, now_ms), Some(reason))
                }
                None if before.version == 0 || before.leader == preferred && before.preferred != preferred => {
                    (Assignment { preferred, version: before.version + 1, ..before }, None)
                }
                None => continue,
            };
            changes.push((LeaderChange { ledger, assignment: Some(after) }, reason));
        }
        changes
    }

    /// Notes which partitions are busy, and tells the judge what producers have seen.
    fn take_reports(&mut self, now_ms: u64) {
        let before = std::mem::replace(&mut self.reports, self.ledgers.consensus.load().reports());
        let mut new = self.reports.clone();
        new.retain(|node, report| before.get(node).is_none_or(|before| before.number != report.number));
        for (node, report) in new {
            for &Usage { ledger, primary, batches, latency_sum_us } in &report.used {
                let known = self.busy.get(&ledger).and_then(|(_, primary)| *primary);
                self.busy.insert(ledger, (Instant::now(), primary.or(known)));
                if batches > 0 {
                    self.judge.observe(node, latency_sum_us as f64 / 1000.0 / f64::from(batches), now_ms);
                }
            }
        }
        self.busy.retain(|_, (used, _)| used.elapsed() < BUSY_FOR);
        self.led.clear();
        for assignment in self.busy.keys().filter_map(|ledger| self.ledgers.organisation().assignment(*ledger)) {
            *self.led.entry(assignment.leader).or_default() += 1;
        }
    }

    /// Gathers the facts that the judge needs about a partition. Returns `None` if our clients cannot use the
    /// partition.
    fn situation(&self, ledger: LedgerId) -> Option<Situation> {
        let ledgers = self.ledgers;
        let replica = ledgers.system().topic(ledger.topic).and(ledgers.consensus.replica(ledger))?;
        let mut gateways = eligible(ledgers, ledger, &self.registered);
        let preferred = *gateways.first()?;
        gateways.retain(|node| self.serving.contains(node));
        let assignment = ledgers.organisation().assignment(ledger).unwrap_or(judge::unassigned(preferred));
        let busy = self.busy.get(&ledger);
        let places = Places {
            replicas: replica.membership().members.iter().map(|member| member.node).collect(),
            primary: replica.primary().or(busy.and_then(|(_, primary)| *primary)),
            payload: busy.and_then(|_| self.partners_connector(&replica)),
            leader: assignment.leader,
        };
        let candidate = |node| {
            let is_counted = busy.is_some() && node == assignment.leader;
            let others_led = self.led.get(&node).map_or(0, |led| led.saturating_sub(usize::from(is_counted)));
            Candidate { node, signals: self.reports.get(&node).map(|report| places.signals(node, report)), others_led }
        };
        let candidates = gateways.into_iter().map(candidate).collect();
        Some(Situation { ledger, assignment, preferred, candidates, is_busy: busy.is_some() })
    }

    /// Returns the connector that holds the newest batch, if a partner sent that batch. Our own batches do not matter
    /// here, because each of our nodes has a copy.
    fn partners_connector(&self, replica: &ReplicaHandle) -> Option<NodeId> {
        let last = Some(replica.reader.high_watermark() - 1).filter(|last| *last >= 0)?;
        let newest = replica.reader.entry_at(last).or_log("a leader is chosen without regard to the sender")??;
        (newest.sender != self.ledgers.org).then_some(newest.origin)
    }
}

/// The nodes that a partition's requests depend on.
struct Places {
    replicas: Vec<NodeId>,
    primary: Option<NodeId>,
    payload: Option<NodeId>,
    leader: NodeId,
}

impl Places {
    fn signals(&self, node: NodeId, report: &Report) -> Signals {
        let round_trip_ms = |to: NodeId| report.round_trips_us.get(&to).copied().map(milliseconds);
        let mut to_replicas: Vec<f64> = self.replicas.iter().copied().filter_map(round_trip_ms).collect();
        to_replicas.sort_by(f64::total_cmp);
        let to_replicas_ms = to_replicas.get(to_replicas.len().saturating_sub(1) / 2).copied().unwrap_or(0.0);
        let to_primary_ms = if self.primary == Some(node) { Some(0.0) } else { self.primary.and_then(round_trip_ms) };
        Signals {
            processor_ms: milliseconds(report.waits.processor_us),
            disk_ms: milliseconds(report.waits.disk_us),
            to_primary_ms: to_primary_ms.unwrap_or(to_replicas_ms),
            to_replicas_ms,
            is_learner: !self.replicas.contains(&node),
            to_payload_ms: self.payload.and_then(round_trip_ms).unwrap_or(0.0),
            lacks_payload: self.payload.is_some() && node != self.leader,
        }
    }
}
