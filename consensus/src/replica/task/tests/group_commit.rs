//! Records that many partitions append at the same time share one sync of their node's journal.

use super::super::*;
use super::cluster::{Stage, batch};
use super::moments::directory;
use crate::replica::start::{ReplicaParts, prepare};
use crate::replica::{Executed, Recovered, ReplicaHandle};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;
use waybill_links::unlinked::Unlinked;
use waybill_pbft::Timing;
use waybill_pbft::failure_detector::FailureDetector;
use waybill_storage::archive::Archive;
use waybill_storage::journal::{Journal, Options, Probe, Step, Tail};
use waybill_types::{Commitment, Digest, Height, LedgerId, Outcome, TopicId};

const PARTITIONS: u32 = 50;

#[derive(Debug, Default)]
struct Syncs(AtomicUsize);

impl Probe for Syncs {
    fn before(&self, step: Step, _: Tail<'_>) -> io::Result<()> {
        self.0.fetch_add(usize::from(step == Step::Sync), Ordering::Relaxed);
        Ok(())
    }
}

/// Keeps the journal's writer in a callback until the sender is dropped: what comes meanwhile comes at one moment.
fn hold_writer(journal: &Journal) -> std::sync::mpsc::Sender<()> {
    let (release, wait) = std::sync::mpsc::channel::<()>();
    let (entered, started) = std::sync::mpsc::channel();
    journal
        .sync(move || {
            entered.send(()).unwrap();
            // An error is the release.
            let _ = wait.recv();
        })
        .unwrap();
    started.recv().unwrap();
    release
}

/// A partition whose cluster is this node alone.
struct Partition {
    task: Task,
    channels: Channels,
    handle: ReplicaHandle,
    _links: Unlinked,
}

impl Partition {
    fn start(stage: &Stage, journal: &Arc<Journal>, number: u32) -> Self {
        let ledger = LedgerId::new(TopicId([9; 16]), number);
        let identity = stage.identities[0].clone();
        let links = Unlinked::new(identity.node, []);
        let parts = ReplicaParts {
            config: stage.config_alone(ledger),
            learners: Arc::default(),
            findings: Default::default(),
            scrutiny: Default::default(),
            load: Arc::default(),
            recovered: Recovered::new(0),
            identity,
            journal: journal.clone(),
            archive: Archive::temporary(),
            peers: links.peers(),
            clock: Clock::start(),
            boot: [1; 16],
            outdated_until_ms: 0,
            failure_detector: Arc::new(FailureDetector::new(Timing::default().view_timeout_ms).into()),
            events: Default::default(),
            turns: Default::default(),
            busy_partitions: Default::default(),
            pacer: crate::replica::Pacer::new(Clock::start()),
            stable: mpsc::unbounded_channel().0,
            tasks: Default::default(),
        };
        let (mut task, channels, handle) = prepare(parts).unwrap();
        for output in std::mem::take(&mut task.outputs) {
            task.perform(output);
        }
        task.voting.tell(Input::Tick);
        Partition { task, channels, handle, _links: links }
    }

    fn submit(&mut self) -> oneshot::Receiver<Executed> {
        let executed = self.handle.submit(batch(self.task.participants.me(), Commitment(Digest([1; 32])))).unwrap();
        let first = self.channels.submissions.try_recv().unwrap();
        self.task.submitting.gather(first, &mut self.channels.submissions);
        self.task.submit_gathered();
        executed
    }

    fn has_executed(&self, height: Height) -> bool {
        self.task.execution.height() >= height
    }
}

/// Lets every partition do what it can, then the journal what they all ask for, until the goal is reached. Returns how
/// often it was asked, and how often it synced.
fn rounds(
    partitions: &mut [Partition],
    journal: &Journal,
    syncs: &Syncs,
    goal: impl Fn(&Partition) -> bool,
) -> (usize, usize) {
    let mut rounds = 0;
    let mut synced = 0;
    loop {
        let held = hold_writer(journal);
        let before = syncs.0.load(Ordering::Relaxed);
        partitions.iter_mut().for_each(|partition| partition.task.turn());
        if partitions.iter().all(&goal) {
            return (rounds, synced);
        }
        drop(held);
        // It is told after all of them.
        drop(hold_writer(journal));
        synced += syncs.0.load(Ordering::Relaxed) - before;
        rounds += 1;
        for partition in partitions.iter_mut() {
            while let Ok(wake) = partition.channels.wake.try_recv() {
                partition.task.on_wake(wake);
            }
        }
    }
}

#[test]
fn records_of_fifty_partitions_share_each_sync() {
    let stage = Stage::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _runtime = runtime.enter();
    let dir = directory().unwrap();
    let syncs = Arc::new(Syncs::default());
    let options = Options { probe: Some(syncs.clone()), ..Options::new("shared") };
    let journal = Arc::new(Journal::open(dir.path(), options, &mut |_| Ok(())).unwrap());
    let mut partitions: Vec<_> = (0..PARTITIONS).map(|number| Partition::start(&stage, &journal, number)).collect();
    rounds(&mut partitions, &journal, &syncs, |partition| partition.has_executed(1));
    let mut executed: Vec<_> = partitions.iter_mut().map(Partition::submit).collect();
    let (rounds, synced) = rounds(&mut partitions, &journal, &syncs, |partition| partition.has_executed(2));
    for executed in &mut executed {
        assert!(matches!(executed.try_recv().unwrap().outcome, Outcome::Appended { .. }));
    }
    assert!(rounds >= 2, "the proposal, then the prepared certificate");
    assert_eq!(synced, rounds, "each of {PARTITIONS} partitions had a record in every round");
}
