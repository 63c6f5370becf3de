//! Holds the event heap, and drives a run from its start to its end.

use super::Counts;
use super::byzantine::{Behaviour, Mind};
use super::describe::describe;
use super::node::Node;
use super::oracle::Oracle;
use super::plan::Plan;
use super::random::{Random, mix};
use crate::Sequence;
use crate::io::{Input, PersistId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use waybill_types::Epoch;

/// How long the healed network may take to converge.
const HEALING_MS_MAX: u64 = 300_000;
/// How long it must stay converged.
const SETTLING_US: u64 = 5_000_000;
/// How long a request waits for a node that takes it.
const RETRY_US: u64 = 100_000;

/// A scheduled event. `node` is an index into [`World::nodes`]. `from` and `to` are node numbers, which both halves of
/// a twin share.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Deliver { from: u8, to: u8, bytes: Bytes },
    Written { node: usize, life: u64, id: PersistId },
    Persisted { node: usize, life: u64, id: PersistId },
    Execute { node: usize, life: u64 },
    Tick { node: usize, life: u64 },
    Reconnect { one: u8, other: u8 },
    Sync { node: usize, life: u64, from: u8, height: Sequence },
    Submit,
    SubmitAt { number: u8 },
    Vote { epoch: Epoch },
    Backup { node: usize },
    Crash { node: usize },
    Restart { node: usize },
    Part { cut: u64 },
    Join,
    Heal,
}

/// A run that ended well.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The ledger's height.
    pub height: Sequence,
    /// The highest view that a correct replica has seen.
    pub view: u64,
    /// How many events there were.
    pub events: u64,
    /// What was exercised, and how often.
    pub counts: Counts,
    /// How long the healed network took to converge.
    pub healing_ms: u64,
    /// One line per transition, if asked for.
    pub trace: Vec<String>,
}

/// A run that violated an oracle.
#[derive(Clone, Debug, derive_more::Display)]
#[display("seed {seed} n {n}: {what}")]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// How many replicas.
    pub n: usize,
    /// What went wrong.
    pub what: String,
    /// One line per transition, if asked for.
    pub trace: Vec<String>,
}

/// All nodes and what is under way between them.
pub struct World {
    pub(super) plan: Plan,
    pub(super) random: Random,
    pub(super) now_us: u64,
    /// Ordered by time, then by a seeded tie-break, then by insertion.
    heap: BTreeMap<(u64, u64, u64), Event>,
    born: u64,
    /// One per number, and after them the second halves of twins.
    pub(super) nodes: Vec<Node>,
    /// When each node's next tick is due, so that none is scheduled twice.
    pub(super) ticks: Vec<Option<u64>>,
    /// What each faulty node thinks; accomplices share the first.
    pub(super) minds: Vec<Mind>,
    /// Old copies of amnesiacs' machines.
    pub(super) backups: BTreeMap<usize, Node>,
    /// Nodes on one side of the cut, as a bit set; 0 when there is no cut.
    pub(super) cut: u64,
    /// Whether the nodes in that set can still send.
    pub(super) cut_is_one_way: bool,
    /// Requests that no node has taken yet.
    pub(super) waiting_requests: u64,
    /// Links that owe a reconnection.
    pub(super) broken: BTreeSet<(u8, u8)>,
    pub(super) healed_at_us: Option<u64>,
    /// The highest epoch that a correct replica has seen begin.
    pub(super) epoch: Epoch,
    pub(super) oracle: Oracle,
    events: u64,
    pub(super) counts: Counts,
    trace: Option<Vec<String>>,
}

impl World {
    /// Sets up a run.
    pub fn new(plan: Plan, trace: bool) -> World {
        let numbers = 0..plan.nodes.len() as u8;
        let twins = numbers.clone().filter(|number| plan.behaves(*number, Behaviour::Twin)).map(|number| (number, 1));
        let nodes: Vec<Node> = numbers
            .clone()
            .map(|number| (number, 0))
            .chain(twins)
            .map(|(number, half)| Node::new(&plan, number, half))
            .collect();
        let mut counts = Counts::new();
        for behaviour in plan.nodes.iter().flat_map(|node| &node.behaviours) {
            *counts.entry(behaviour.into()).or_default() += 1;
        }
        World {
            random: Random::new(plan.seed),
            now_us: 0,
            heap: BTreeMap::new(),
            born: 0,
            ticks: vec![None; nodes.len()],
            minds: numbers.map(|number| Mind::new(mix(plan.seed ^ u64::from(number)))).collect(),
            backups: BTreeMap::new(),
            cut: 0,
            cut_is_one_way: false,
            waiting_requests: 0,
            broken: BTreeSet::new(),
            healed_at_us: None,
            epoch: 1,
            oracle: Oracle::new(&plan),
            events: 0,
            counts,
            trace: trace.then(Vec::new),
            nodes,
            plan,
        }
    }

    /// Runs to the end.
    pub fn run(mut self) -> Result<Report, Failure> {
        match self.simulate() {
            Ok(healing_ms) => Ok(Report {
                height: self.oracle.height(),
                view: self.nodes.iter().filter_map(|node| Some(node.replica.as_ref()?.view())).max().unwrap_or(0),
                events: self.events,
                counts: self.counts,
                healing_ms,
                trace: self.trace.unwrap_or_default(),
            }),
            Err(what) => Err(Failure {
                seed: self.plan.seed,
                n: self.plan.n,
                what: format!("at {} ms: {what}", self.now_us / 1000),
                trace: self.trace.unwrap_or_default(),
            }),
        }
    }

    fn simulate(&mut self) -> Result<u64, String> {
        self.schedule_faults();
        for node in 0..self.nodes.len() {
            self.restart(node)?;
        }
        let mut converged_at = None;
        while let Some(((at, _, _), event)) = self.heap.pop_first() {
            self.now_us = at;
            self.events += 1;
            self.step(event)?;
            let Some(healed_at) = self.healed_at_us else { continue };
            let settled = converged_at.is_none_or(|converged_at| at > converged_at + SETTLING_US);
            if settled && self.oracle.converged(self).is_ok() {
                if converged_at.is_some() {
                    break;
                }
                converged_at = Some(at);
            }
            if (at - healed_at) / 1000 > HEALING_MS_MAX {
                break;
            }
        }
        self.oracle.converged(self)?;
        self.oracle.nothing_lost(&self.nodes)?;
        self.at_rest()?;
        let healed_at = self.healed_at_us.ok_or("the heap ran empty before the network healed")?;
        Ok(converged_at.map_or(0, |at| (at - healed_at) / 1000))
    }

    /// Checks that idle replicas have no timers: if all nodes are correct and all work is done, no voting replica waits
    /// for anything.
    fn at_rest(&self) -> Result<(), String> {
        let all_correct = self.nodes.iter().all(|node| node.correct && !node.refused);
        let replicas = self.nodes.iter().filter_map(|node| node.replica.as_ref());
        let waiting = replicas.filter(|replica| replica.is_voting() && replica.next_timeout().is_some()).count();
        if all_correct && waiting > 0 { Err(format!("all is done, and yet {waiting} replicas wait")) } else { Ok(()) }
    }

    pub(super) fn at(&mut self, at_us: u64, event: Event) {
        self.born += 1;
        let tie = self.random.next();
        self.heap.insert((at_us.max(self.now_us), tie, self.born), event);
    }

    pub(super) fn after(&mut self, delay_us: u64, event: Event) {
        self.at(self.now_us + delay_us, event);
    }

    /// Drops the messages under way from and to a node, as its connections would.
    pub(super) fn disconnect(&mut self, number: u8) {
        self.heap
            .retain(|_, event| !matches!(event, Event::Deliver { from, to, .. } if [*from, *to].contains(&number)));
    }

    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>10} {}", self.now_us, line()));
        }
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn is_alive(&self, node: usize, life: u64) -> bool {
        let node = &self.nodes[node];
        node.up && node.life == life
    }

    /// The nodes behind a number: two, if it is a twin.
    pub(super) fn behind(&self, number: u8) -> impl Iterator<Item = usize> + use<> {
        let count = self.plan.nodes.len();
        let twin = self.nodes.iter().skip(count).position(|node| node.number == number);
        core::iter::once(usize::from(number)).chain(twin.map(|at| count + at))
    }

    fn step(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Deliver { from, to, bytes } => self.deliver(from, to, bytes),
            Event::Written { node, life, id } if self.is_alive(node, life) => {
                self.nodes[node].disk.written_to(id);
                self.input(node, Input::Written(id))
            }
            Event::Persisted { node, life, id } if self.is_alive(node, life) => {
                self.nodes[node].disk.synced_to(id);
                self.input(node, Input::Persisted(id))
            }
            Event::Execute { node, life } if self.is_alive(node, life) => self.execute(node),
            Event::Tick { node, life } if self.is_alive(node, life) => {
                self.ticks[node] = None;
                self.input(node, Input::Tick)
            }
            Event::Reconnect { one, other } => self.reconnect(one, other),
            Event::Sync { node, life, from, height } if self.is_alive(node, life) => self.sync(node, from, height),
            Event::Submit => {
                let number = self.random.index(self.plan.nodes.len()) as u8;
                self.submit_or_wait(number)
            }
            Event::SubmitAt { number } => self.submit_or_wait(number),
            Event::Vote { epoch } => self.vote(epoch),
            Event::Backup { node } => {
                self.backups.insert(node, self.nodes[node].copy());
                Ok(())
            }
            Event::Crash { node } if self.healed_at_us.is_none() => {
                // At once, or between two of its next outputs.
                let after = self.random.between(0, 7);
                if after < 4 {
                    self.nodes[node].crash_after = Some(after);
                } else {
                    self.crash(node);
                }
                Ok(())
            }
            Event::Restart { node } => self.restart(node),
            Event::Part { cut } if self.healed_at_us.is_none() => {
                self.note(|| format!("the network parts: {cut:b}"));
                self.cut_is_one_way = self.plan.has_three() && self.random.permille(500);
                self.count(if self.cut_is_one_way { "fault: one-way links" } else { "fault: partitions" });
                self.cut = cut;
                Ok(())
            }
            Event::Join => self.join(),
            Event::Heal => self.heal(),
            _ => Ok(()),
        }
    }

    fn submit_or_wait(&mut self, number: u8) -> Result<(), String> {
        for node in self.behind(number) {
            if self.submit(node, None)? {
                self.waiting_requests -= 1;
                return Ok(());
            }
        }
        // Somebody else may have more luck.
        self.after(RETRY_US, Event::Submit);
        Ok(())
    }

    pub(super) fn input(&mut self, node: usize, input: Input) -> Result<(), String> {
        self.note(|| format!("{node} <- {}", describe(&input)));
        let outputs = self.nodes[node].handle(self.now_us, input);
        self.perform(node, outputs)
    }
}
