//! Simulates load on four machines, each of which has one processor and one queue for the replicas of hundreds of
//! partitions.

use super::cluster::{NOW_MS, envelope};
use crate::failure_detector::{FailureDetector, PING_INTERVAL_MS};
use crate::message::Message;
use crate::simulator::Plan;
use crate::simulator::keys::Keys;
use crate::simulator::ledger::Ledger;
use crate::{Config, Input, Limits, Output, Replica, Restored, Timing, To};
use alloc::collections::{BTreeMap, VecDeque};
use core::cell::RefCell;
use waybill_types::{ClusterId, LedgerId, NodeId, Rules, TopicId};

pub(super) const MACHINES: usize = 4;
const STEP_MS: u64 = 10;

#[allow(clippy::large_enum_variant, reason = "nearly all work is an input")]
enum Work {
    Input(usize, Input),
    Probe,
}

struct Partition {
    replica: Replica<Keys>,
    ledger: Ledger,
    submitted: u64,
    tick_is_queued: bool,
}

pub(super) struct Machine {
    /// How many inputs it handles in a second. With none it is dead.
    pub speed: u64,
    partitions: Vec<Partition>,
    failure_detector: RefCell<FailureDetector>,
    queue: VecDeque<Work>,
    probe_at: Option<u64>,
    silent_peers: usize,
}

pub(super) struct Machines {
    pub machines: Vec<Machine>,
    /// For how long a machine holds back its proposals in a partition, in milliseconds.
    pub holds_back: BTreeMap<(usize, usize), u64>,
    /// Without it each partition has the fixed time-out of its configuration.
    pub are_patient: bool,
    /// By the time of arrival: sender, receiver, and what.
    links: BTreeMap<u64, Vec<(usize, usize, Work)>>,
    now: u64,
}

impl Machines {
    /// Fast machines whose partitions have begun.
    pub(super) fn new(partitions: usize) -> Self {
        let machine = |_| Machine {
            speed: 1_000_000,
            partitions: Vec::new(),
            failure_detector: FailureDetector::new(Timing::default().view_timeout_ms).into(),
            queue: VecDeque::new(),
            probe_at: Some(NOW_MS),
            silent_peers: 0,
        };
        let machines = (0..MACHINES).map(machine).collect();
        let mut world =
            Machines { machines, holds_back: BTreeMap::new(), are_patient: true, links: BTreeMap::new(), now: NOW_MS };
        for at in 0..MACHINES {
            let config = Plan::from_seed(0, MACHINES).config(at as u8);
            (0..partitions).for_each(|partition| world.start(at, partition, config.clone()));
        }
        world.pass(2_000);
        world
    }

    fn start(&mut self, at: usize, partition: usize, like: Config) {
        let ledger = LedgerId::new(TopicId([1; 16]), partition as u32);
        let cluster = ClusterId::new(like.network, ledger, like.first_digest());
        let config = Config {
            ledger,
            cluster,
            rules: Rules::NEWEST,
            checkpoint_interval: 128,
            limits: Limits::default(),
            ..like
        };
        let ledger = Ledger::new(config.membership.clone());
        let mut out = Vec::new();
        let mut replica =
            Replica::start(config, Keys::of(at as u8, false), Restored::default(), self.now, &mut out).unwrap();
        replica.set_lazy_checkpoints(partition.is_multiple_of(2));
        self.machines[at].partitions.push(Partition { replica, ledger, submitted: 0, tick_is_queued: false });
        self.perform(at, partition, out);
    }

    /// The first machine submits an envelope to each of these partitions.
    pub(super) fn submit(&mut self, partitions: impl IntoIterator<Item = usize>) {
        let machine = &mut self.machines[0];
        for index in partitions {
            let partition = &mut machine.partitions[index];
            let envelope = envelope(&partition.replica.config, &Keys::of(0, false), 0, partition.submitted);
            partition.submitted += 1;
            machine.queue.push_back(Work::Input(index, Input::Submit(envelope)));
        }
    }

    /// The partitions of whose replica at the first machine this is true.
    pub(super) fn partitions(&self, condition: impl Fn(&Replica<Keys>) -> bool) -> Vec<usize> {
        let all = self.machines[0].partitions.iter().enumerate();
        all.filter(|(_, partition)| condition(&partition.replica)).map(|(index, _)| index).collect()
    }

    /// Runs until all that was submitted is executed, and returns how long that took.
    pub(super) fn finish(&mut self) -> u64 {
        let since = self.now;
        let waits = |partition: &Partition| partition.ledger.origins().next_of(NodeId(0)).1 < partition.submitted;
        while self.machines[0].partitions.iter().any(waits) {
            assert!(self.now < since + 120_000, "envelopes are not executed");
            self.pass(STEP_MS);
        }
        self.now - since
    }

    pub(super) fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now += STEP_MS;
            for (from, to, work) in self.links.remove(&self.now).unwrap_or_default() {
                self.machines[to].failure_detector.get_mut().on_heard(NodeId(from as u32), self.now);
                self.machines[to].queue.push_back(work);
            }
            for at in 0..MACHINES {
                self.machines[at].fire_timers(self.now);
                for _ in 0..self.machines[at].speed * STEP_MS / 1_000 {
                    let Some(work) = self.machines[at].queue.pop_front() else { break };
                    self.work(at, work);
                }
            }
        }
    }

    fn work(&mut self, at: usize, work: Work) {
        let Work::Input(index, input) = work else { return self.probe_and_ping(at) };
        let Machine { partitions, failure_detector, .. } = &mut self.machines[at];
        let partition = &mut partitions[index];
        let mut out = Vec::new();
        partition.tick_is_queued &= !matches!(input, Input::Tick);
        if self.are_patient {
            partition.replica.handle_adaptively(|| failure_detector.borrow_mut(), self.now, input, &mut out);
        } else {
            partition.replica.handle(self.now, input, &mut out);
        }
        self.perform(at, index, out);
    }

    fn probe_and_ping(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let now = self.now;
        let failure_detector = machine.failure_detector.get_mut();
        failure_detector.on_probe(now, PING_INTERVAL_MS);
        machine.probe_at = Some(now + PING_INTERVAL_MS);
        let silent_peers = (0..MACHINES).filter(|peer| failure_detector.is_silent(NodeId(*peer as u32), now)).count();
        if core::mem::replace(&mut machine.silent_peers, silent_peers) < silent_peers && self.are_patient {
            machine.partitions.iter_mut().for_each(|partition| partition.replica.fit_timeout(failure_detector, now));
        }
        for peer in (0..MACHINES).filter(|peer| *peer != at) {
            let failure_detector = self.machines[peer].failure_detector.get_mut();
            failure_detector.expect(NodeId(at as u32), now);
            failure_detector.on_heard(NodeId(at as u32), now);
        }
    }

    fn perform(&mut self, at: usize, index: usize, outputs: Vec<Output>) {
        for output in outputs {
            let Machine { partitions, queue, .. } = &mut self.machines[at];
            match output {
                Output::Persist { id, .. } => queue.push_back(Work::Input(index, Input::Persisted(id))),
                Output::Send { to, message } => {
                    let proposes = matches!(Message::from_wire(&message), Ok((_, Message::PrePrepare(_))));
                    let held_ms = self.holds_back.get(&(at, index)).filter(|_| proposes).unwrap_or(&0);
                    let link = self.links.entry(self.now + STEP_MS + held_ms).or_default();
                    for peer in
                        (0..MACHINES).filter(|peer| *peer != at && [To::All, To::One(*peer as u8)].contains(&to))
                    {
                        link.push((
                            at,
                            peer,
                            Work::Input(index, Input::Message { from: at as u8, bytes: message.clone() }),
                        ));
                    }
                }
                Output::Execute { sequence, body, .. } => {
                    let Partition { replica, ledger, .. } = &mut partitions[index];
                    ledger.apply(body, replica.config.checkpoint_interval);
                    let is_due = ledger.block(sequence).unwrap().checkpoint;
                    let checkpoint = is_due.then(|| ledger.checkpoint(&replica.config, sequence).unwrap());
                    queue.push_back(Work::Input(index, Input::Executed { sequence, checkpoint, ends_epoch: false }));
                }
                _ => {}
            }
        }
    }
}

impl Machine {
    fn fire_timers(&mut self, now: u64) {
        if self.probe_at.take_if(|at| *at <= now).is_some() {
            self.queue.push_back(Work::Probe);
        }
        for (index, partition) in self.partitions.iter_mut().enumerate() {
            if !partition.tick_is_queued && partition.replica.next_timeout().is_some_and(|at| at <= now) {
                partition.tick_is_queued = true;
                self.queue.push_back(Work::Input(index, Input::Tick));
            }
        }
    }
}
