//! Runs four replicas on real journals, step by step. The test delivers their messages, controls the clock, and sees
//! each output before it is performed.

use super::super::*;
use super::moments::{BEFORE_APPEND, BEFORE_APPLY, BEFORE_SEND, Crash, Moment, Moments, SENT, directory, wait_for};
use crate::replica::records::stream_of;
use crate::replica::start::{ReplicaParts, prepare};
use crate::replica::{Executed, Recovered, ReplicaHandle, catch_up};
use bytes::Bytes;
use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tempfile::TempDir;
use tokio::sync::oneshot;
use waybill_identity::Identity;
use waybill_links::Service;
use waybill_links::unlinked::{Sent, Unlinked};
use waybill_pbft::failure_detector::FailureDetector;
use waybill_pbft::message::{Message, Status};
use waybill_pbft::{self as pbft, ReplicaIndex, Timing};
use waybill_storage::archive::Archive;
use waybill_storage::journal::{Journal, Options};
use waybill_types::entry::{Config, SendEntry};
use waybill_types::{
    Body, ClusterId, Codec, Commitment, Digest, Height, LedgerEntry, LedgerId, Member, Membership, NetworkId, NodeId,
    OrgId, Outcome, Rules, TopicId,
};

pub(super) const SITES: usize = 4;
const LEDGER: LedgerId = LedgerId::new(TopicId([7; 16]), 0);
const NETWORK: NetworkId = NetworkId(Digest([1; 32]));
const BEGINNING_MS: u64 = 1_700_000_000_000;

/// What all runs share.
pub(super) struct Stage {
    pub(super) identities: Vec<Arc<Identity>>,
}

impl Stage {
    pub(super) fn new() -> Self {
        let identities = (1..=SITES as u32).map(|node| Arc::new(identity(NodeId(node)))).collect();
        Stage { identities }
    }

    fn membership(&self) -> Membership {
        let member = |identity: &Arc<Identity>| Member {
            node: identity.node,
            org: identity.org.clone(),
            key: identity.public_key(),
        };
        Membership { epoch: 1, members: self.identities.iter().map(member).collect() }
    }

    fn first_body(&self, ledger: LedgerId) -> Bytes {
        let members = self.membership().members;
        let orgs: Vec<OrgId> = members.iter().map(|member| member.org.clone()).collect();
        let config = Config {
            version: 1,
            ledger,
            topic: "orders".into(),
            owner: orgs[0].clone(),
            readers: orgs.clone(),
            writers: orgs,
            origins: members,
            rules: Rules::NEWEST,
            batch_bytes_limit: 1 << 20,
            log_append_time: false,
            retention: None,
            compacted: false,
            has_files: false,
            conditions: Default::default(),
            held_partners: Default::default(),
            timestamp_after_ms_max: None,
            founding: None,
        };
        let body =
            Body { proposed_time_ms: BEGINNING_MS, checkpoint: true, config: Some(config), envelopes: Vec::new() };
        body.to_bytes()
    }

    pub(super) fn config(&self, site: usize) -> pbft::Config {
        self.config_of(LEDGER, self.membership(), site)
    }

    /// Of a cluster that is the first node alone.
    pub(super) fn config_alone(&self, ledger: LedgerId) -> pbft::Config {
        let mut membership = self.membership();
        membership.members.truncate(1);
        self.config_of(ledger, membership, 0)
    }

    fn config_of(&self, ledger: LedgerId, membership: Membership, site: usize) -> pbft::Config {
        let first_body = self.first_body(ledger);
        pbft::Config {
            rules: Rules::NEWEST,
            network: NETWORK,
            ledger,
            cluster: ClusterId::new(NETWORK, ledger, Body::digest(&first_body)),
            me: site as ReplicaIndex,
            base: 0,
            origins: membership.members.iter().map(|member| (member.node, member.key)).collect(),
            membership,
            first_body,
            checkpoint_interval: 8,
            limits: pbft::Limits::default(),
            timing: Timing::default(),
        }
    }
}

/// A batch's metadata.
pub(super) fn batch(connector: NodeId, commitment: Commitment) -> LedgerEntry {
    LedgerEntry::Send(SendEntry {
        connector,
        commitment,
        size_bytes: 100,
        record_count: 1,
        attributes: 0,
        base_timestamp_ms: 1,
        max_timestamp_ms: 1,
        producer: None,
        declaration: None,
        piece: None,
    })
}

fn identity(node: NodeId) -> Identity {
    let signing = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
    let tls_key = rcgen::KeyPair::generate().unwrap().serialize_der();
    let org = OrgId::new(&format!("org-{node}")).unwrap();
    Identity::new(org, node, signing.as_ref(), Vec::new(), tls_key).unwrap()
}

/// One node's place: it may be up or down.
struct Site {
    dir: TempDir,
    archive: Archive,
    moments: Arc<Moments>,
    /// How often its machine has stopped.
    boots: u8,
    running: Option<SteppedReplica>,
}

struct SteppedReplica {
    task: Task,
    channels: Channels,
    handle: ReplicaHandle,
    links: Unlinked,
    journal: Arc<Journal>,
    wakes: VecDeque<Wake>,
}

/// Identifies a signed or link-authenticated statement: sender, kind, view and sequence. It must always be sent with
/// the same bytes.
type Place = (ReplicaIndex, &'static str, u64, u64);

pub(super) struct Cluster<'a> {
    stage: &'a Stage,
    runtime: tokio::runtime::Runtime,
    sites: Vec<Site>,
    /// Sent and not yet arrived, in order.
    flights: VecDeque<(usize, usize, Bytes)>,
    /// Nothing comes to this one, and nothing from it.
    isolated: Option<usize>,
    /// Nobody answers who asks for blocks.
    withholds_blocks: bool,
    /// What everybody gives who is asked for a snapshot, instead of the newest.
    old_snapshot: Option<Bytes>,
    now_ms: u64,
    said: BTreeMap<Place, Bytes>,
    waiting: Vec<(usize, Commitment, oneshot::Receiver<Executed>)>,
    acknowledged: Vec<(Commitment, i64)>,
    submitted: u8,
}

impl<'a> Cluster<'a> {
    /// Starts all four; one of them is to be stopped some time.
    pub(super) fn start(stage: &'a Stage, victim: usize, crash: Option<Crash>) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let site = |index| {
            let dir = directory().unwrap();
            let moments = Moments::new(dir.path(), crash.filter(|_| index == victim));
            Site { dir, archive: Archive::temporary(), moments, boots: 1, running: None }
        };
        let mut cluster = Cluster {
            stage,
            runtime,
            sites: (0..SITES).map(site).collect(),
            flights: VecDeque::new(),
            isolated: None,
            withholds_blocks: false,
            old_snapshot: None,
            now_ms: BEGINNING_MS,
            said: BTreeMap::new(),
            waiting: Vec::new(),
            acknowledged: Vec::new(),
            submitted: 0,
        };
        (0..SITES).for_each(|site| cluster.start_site(site));
        cluster
    }

    /// Starts a replica from what is in its directory.
    fn start_site(&mut self, at: usize) {
        let _runtime = self.runtime.enter();
        let site = &mut self.sites[at];
        let stream = stream_of(LEDGER);
        let mut recovered = Recovered::new(0);
        let options = Options {
            segment_bytes: 64 << 10,
            probe: Some(site.moments.clone()),
            ..Options::new(format!("site-{at}"))
        };
        let journal = Journal::open(site.dir.path(), options, &mut |mut visited| {
            assert_eq!(visited.stream, stream);
            assert!(recovered.visit(visited.position, visited.payload()?), "a replica's own record");
            Ok(())
        });
        let journal = Arc::new(journal.unwrap());
        let config = self.stage.config(at);
        let me = self.stage.identities[at].clone();
        let others = config.peers().map(|peer| NodeId(u32::from(peer) + 1));
        let links = Unlinked::new(me.node, others);
        let parts = ReplicaParts {
            config,
            learners: Arc::default(),
            findings: Default::default(),
            scrutiny: Default::default(),
            load: Arc::default(),
            recovered,
            identity: me,
            journal: journal.clone(),
            archive: site.archive.clone(),
            peers: links.peers(),
            clock: Clock::start_at(self.now_ms),
            boot: [site.boots; 16],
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
        let begun = std::mem::take(&mut task.outputs);
        task.voting.reconnect_all();
        site.running = Some(SteppedReplica { task, channels, handle, links, journal, wakes: VecDeque::new() });
        if begun.into_iter().all(|output| self.perform(at, output)) {
            self.pump(at);
        }
    }

    /// Starts the stopped one from what its disk held at the moment.
    pub(super) fn restart(&mut self, victim: usize) {
        let image = self.sites[victim].moments.take_image();
        let moments = Moments::new(image.path(), None);
        let boots = if self.sites[victim].moments.machine_stopped() { 2 } else { 1 };
        self.sites[victim] = Site { dir: image, archive: Archive::temporary(), moments, boots, running: None };
        self.start_site(victim);
        self.check_memory(victim);
        for other in (0..SITES).filter(|other| *other != victim) {
            self.reconnect(other, victim);
        }
    }

    /// Ends a site's process between two inputs.
    pub(super) fn end(&mut self, site: usize) {
        self.sites[site].running = None;
    }

    /// Ends a site's process, if it runs, and starts it again from its disk.
    pub(super) fn reopen(&mut self, site: usize) {
        self.end(site);
        self.start_site(site);
        for other in (0..SITES).filter(|other| *other != site) {
            self.reconnect(other, site);
        }
    }

    pub(super) fn handle(&self, site: usize) -> ReplicaHandle {
        self.sites[site].running.as_ref().unwrap().handle.clone()
    }

    /// Ends a site's task, as the stop of its node does.
    pub(super) fn end_task(&mut self, site: usize) {
        let _runtime = self.runtime.enter();
        self.sites[site].running = None;
    }

    /// No replica takes a step meanwhile.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub(super) fn close_journal(&mut self, site: usize) {
        self.sites[site].running.as_ref().unwrap().journal.close();
    }

    /// Lets a site whose journal is closed take what waits, as its task does, until it halts. What it sends meanwhile.
    pub(super) fn last_words(&mut self, site: usize) -> Vec<&'static str> {
        let _runtime = self.runtime.enter();
        let running = self.sites[site].running.as_mut().unwrap();
        let first = running.channels.submissions.try_recv().unwrap();
        running.task.submitting.gather(first, &mut running.channels.submissions);
        running.task.submit_gathered();
        running.task.turn();
        assert!(running.handle.progress().borrow().halted, "it goes on without a journal");
        let sent = running.links.take_sent().into_iter();
        sent.filter_map(|(_, sent)| match sent {
            Sent::Message(bytes) => Some(message_kind(&bytes)),
            Sent::Call(..) => None,
        })
        .collect()
    }

    pub(super) fn withhold_blocks(&mut self, withhold: bool) {
        self.withholds_blocks = withhold;
    }

    /// From now on snapshots are as old as a site's is now.
    pub(super) fn keep_snapshot(&mut self, site: usize) {
        self.old_snapshot = self.sites[site].running.as_ref().unwrap().handle.reader.snapshot();
        assert!(self.old_snapshot.is_some());
    }

    /// Whether everybody who submitted something has an answer.
    pub(super) fn answered(&self) -> bool {
        self.waiting.is_empty()
    }

    /// How far a site's ledger has come.
    pub(super) fn height(&self, site: usize) -> Height {
        self.sites[site].running.as_ref().unwrap().task.execution.height()
    }

    /// Whether all of a site's ledger is under a certificate.
    pub(super) fn is_certified(&self, site: usize) -> bool {
        let partition = self.sites[site].running.as_ref().unwrap().task.execution.ledger();
        partition.stable_height() == partition.executed_height()
    }

    /// Whether a site votes ahead of its ledger.
    pub(super) fn is_ahead(&self, site: usize) -> bool {
        self.sites[site].running.as_ref().unwrap().task.ahead.is_some()
    }

    /// Whether a site has decided something that its ledger lacks.
    pub(super) fn owes(&self, site: usize) -> bool {
        !self.sites[site].running.as_ref().unwrap().task.recorder.decided().is_empty()
    }

    /// The epoch of a site's core is over. Whether it asks for blocks then.
    pub(super) fn end_epoch(&mut self, site: usize) -> bool {
        let _runtime = self.runtime.enter();
        let task = &mut self.sites[site].running.as_mut().unwrap().task;
        assert!(!task.fetching.is_underway());
        task.next_epoch();
        task.fetching.is_underway()
    }

    pub(super) fn isolate(&mut self, site: usize) {
        self.isolated = Some(site);
    }

    pub(super) fn heal(&mut self) {
        let Some(isolated) = self.isolated.take() else { return };
        for other in (0..SITES).filter(|other| *other != isolated) {
            self.reconnect(other, isolated);
            self.reconnect(isolated, other);
        }
    }

    /// Ends a site's isolation without anybody's noticing, and tells it how far the global ledger is.
    pub(super) fn heal_silently(&mut self, anchored: Height) {
        let _runtime = self.runtime.enter();
        let site = self.isolated.take().unwrap();
        let running = self.sites[site].running.as_mut().unwrap();
        running.handle.catch_up_to(anchored);
        running.task.on_arrivals(&running.channels.inbox);
    }

    fn reconnect(&mut self, at: usize, peer: usize) {
        if let Some(running) = &mut self.sites[at].running {
            running.task.voting.tell(Input::Reconnected { peer: peer as ReplicaIndex });
        }
    }

    pub(super) fn is_up(&self, site: usize) -> bool {
        self.sites[site].running.is_some()
    }

    pub(super) fn moments(&self, site: usize) -> Vec<Moment> {
        self.sites[site].moments.passed()
    }

    /// Submits a batch's metadata at a node, if it is up.
    pub(super) fn submit(&mut self, at: usize) {
        let Some(running) = &mut self.sites[at].running else { return };
        self.submitted += 1;
        let commitment = Commitment(Digest([self.submitted; 32]));
        let executed = running.handle.submit(batch(NodeId(at as u32 + 1), commitment)).unwrap();
        self.waiting.push((at, commitment, executed));
    }

    /// Submits a configuration of so many bytes, about, which only the ledger's owner may change, and drops the
    /// outcome.
    pub(super) fn submit_what_it_may_not(&mut self, at: usize, bytes: usize) {
        let running = self.sites[at].running.as_ref().unwrap();
        let config = running.handle.reader.config().unwrap();
        let config = Config { topic: "x".repeat(bytes), version: config.version + 1, ..config.as_ref().clone() };
        running.handle.submit(LedgerEntry::Config(config)).unwrap();
    }

    /// Submits a configuration of about 64 KB that the owner may set, and drops the outcome.
    pub(super) fn submit_many_writers(&mut self, at: usize) {
        let running = self.sites[at].running.as_ref().unwrap();
        let mut config = running.handle.reader.config().unwrap().as_ref().clone();
        config.version += 1;
        config.writers.truncate(SITES);
        config.writers.extend((0..1_000).map(|number| OrgId::new(&format!("z{number:059}")).unwrap()));
        running.handle.submit(LedgerEntry::Config(config)).unwrap();
    }

    /// The replicas' time.
    pub(super) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Lets time pass until it is so.
    pub(super) fn run_until(&mut self, what: &str, goal: impl Fn(&Self) -> bool) {
        // In the replicas' time.
        let deadline_ms = self.now_ms + 120_000;
        loop {
            self.settle();
            if goal(self) {
                return;
            }
            let ups = self.sites.iter_mut().filter_map(|site| site.running.as_mut());
            let mut timeouts = Vec::new();
            let mut fetching = false;
            let _runtime = self.runtime.enter();
            for running in ups {
                // Its time is the machine's, and would not come here.
                if running.task.fetching.retry_at().is_some() && !self.withholds_blocks {
                    running.task.catch_up();
                }
                fetching |= running.task.fetching.is_underway();
                fetching |= running.task.ahead.as_ref().is_some_and(Ahead::ledger_fetches);
                timeouts.extend(running.task.voting.core().next_timeout());
            }
            if fetching {
                // Another thread is still fetching blocks.
                continue;
            }
            let next_ms = timeouts.into_iter().min().unwrap_or_else(|| panic!("{what}: nobody waits for anything"));
            self.now_ms = next_ms.max(self.now_ms + 1);
            assert!(self.now_ms < deadline_ms, "{what}: not in two minutes; {}", self.describe());
            for site in &mut self.sites {
                if let Some(running) = &mut site.running {
                    running.task.voting.tell(Input::Tick);
                }
            }
        }
    }

    /// Whether all that are up have the same ledger, all of it under a certificate, and everybody got an answer.
    pub(super) fn agrees(&self) -> bool {
        let mut tips = self.sites.iter().filter_map(|site| site.running.as_ref()).map(|running| {
            let partition = running.task.execution.ledger();
            let covered = partition.stable_height() == partition.executed_height();
            (covered && partition.executed_height() > 0).then(|| partition.tip().clone())
        });
        let first = tips.next().flatten();
        first.is_some() && self.waiting.is_empty() && tips.all(|tip| tip == first)
    }

    pub(super) fn view(&self, site: usize) -> u64 {
        self.sites[site].running.as_ref().map_or(0, |running| running.task.voting.core().view())
    }

    /// Everything acknowledged is in everybody's ledger, where it was said to be, and nothing is there twice.
    pub(super) fn check_ledgers(&self) {
        for site in &self.sites {
            let reader = &site.running.as_ref().expect("all are up").handle.reader;
            for (commitment, offset) in &self.acknowledged {
                let entry = reader.entry_at(*offset).unwrap().expect("an acknowledged batch");
                assert_eq!(entry.send.commitment, *commitment);
            }
            let entries = reader.pages(..).next_page().unwrap();
            let mut commitments: Vec<_> = entries.iter().map(|entry| entry.send.commitment.0.0).collect();
            commitments.sort_unstable();
            commitments.dedup();
            assert_eq!(commitments.len(), entries.len(), "a batch is in the ledger twice");
        }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    fn describe(&self) -> String {
        let state = |site: &Site| {
            site.running.as_ref().map(|running| {
                let task = &running.task;
                let partition = task.execution.ledger();
                (
                    partition.executed_height(),
                    partition.stable_height(),
                    task.voting.core().view(),
                    task.voting.core().is_voting(),
                    task.ahead.as_ref().map(Ahead::height),
                )
            })
        };
        let states: Vec<_> = self.sites.iter().map(state).collect();
        format!("executed, stable, view, voting, ahead: {states:?}; {} wait", self.waiting.len())
    }

    /// Until nothing moves without time passing.
    fn settle(&mut self) {
        let mut idle = false;
        while !idle {
            // Fetching blocks is a task of its own.
            self.runtime.block_on(tokio::task::yield_now());
            (0..SITES).for_each(|site| self.pump(site));
            idle = self.flights.is_empty();
            while let Some((from, to, bytes)) = self.flights.pop_front() {
                let cut_off = [from, to].map(Some).contains(&self.isolated);
                if let Some(running) = self.sites[to].running.as_mut().filter(|_| !cut_off) {
                    running.task.voting.tell(Input::Message { from: from as ReplicaIndex, bytes });
                    self.pump(to);
                }
            }
        }
        self.take_answers();
    }

    fn take_answers(&mut self) {
        let acknowledged = &mut self.acknowledged;
        let sites = &self.sites;
        self.waiting.retain_mut(|(at, commitment, executed)| match executed.try_recv() {
            Ok(Executed { outcome: Outcome::Appended { base_offset }, .. }) => {
                acknowledged.push((*commitment, base_offset));
                false
            }
            Ok(Executed { outcome, .. }) => panic!("a batch came to {outcome:?}"),
            Err(_) => sites[*at].running.is_some(),
        });
    }

    /// Feeds the core all that waits at a site, like `Task::turn`, with a look at each output.
    fn pump(&mut self, at: usize) {
        let _runtime = self.runtime.enter();
        loop {
            let now_ms = self.now_ms;
            let Some(running) = &mut self.sites[at].running else { return };
            let SteppedReplica { task, channels, wakes, .. } = running;
            while let Some(wake) = wakes.pop_front().or_else(|| channels.wake.try_recv().ok()) {
                let fetched = matches!(wake, Wake::Fetched(_) | Wake::FetchedBehind(_));
                task.on_wake(wake);
                if fetched {
                    // Else the writer's thread could pass a moment while the replica speaks.
                    wait_until_synced(&running.journal);
                }
            }
            if task.may_submit()
                && let Ok(first) = channels.submissions.try_recv()
            {
                task.submitting.gather(first, &mut channels.submissions);
                task.submit_gathered();
            }
            let mut outputs = Vec::new();
            if !task.voting.handle_next(now_ms, &mut outputs) {
                break;
            }
            if !outputs.into_iter().all(|output| self.perform(at, output)) {
                return;
            }
        }
        self.carry(at);
    }

    /// Performs an output as the task does, and stops the replica if it is the moment. False if it is down then.
    fn perform(&mut self, at: usize, output: Output) -> bool {
        let Site { moments, running, .. } = &mut self.sites[at];
        let Some(SteppedReplica { task, channels, wakes, .. }) = running else { return false };
        let sends = matches!(output, Output::Send { .. });
        let mut groups = 0;
        let mut waits = false;
        match &output {
            Output::Persist { record, .. } => {
                moments.begin(record_kind(record));
                groups = 1;
                waits = true;
            }
            Output::Sync(_) => {
                moments.begin("what is written");
                groups = 1;
                waits = true;
            }
            Output::Send { message, .. } => {
                moments.begin(message_kind(message));
                moments.pass(BEFORE_SEND);
            }
            Output::Execute { sequence, .. } => {
                moments.begin("a decided body");
                moments.pass(BEFORE_APPLY);
                let by_ledger = task.ahead.is_none() && *sequence > task.execution.height();
                groups = usize::from(by_ledger);
            }
            Output::Stable(_) => {
                moments.begin("a certificate");
                moments.pass(BEFORE_APPEND);
                groups = 1;
            }
            Output::Diverged { .. } | Output::Forgotten { .. } | Output::Evidence(_) => {
                panic!("a correct replica came to {output:?}")
            }
            _ => {}
        }
        if !moments.has_crashed() {
            let reported = moments.reported_groups();
            task.perform(output);
            // What was appended is one group of the journal: each record has moments of its own.
            moments.wait_for_report(reported + groups);
            if waits {
                wakes.push_back(wait_for("a callback", || channels.wake.try_recv().ok()));
            }
            assert!(!task.progress.borrow().halted, "the replica has stopped");
        }
        self.carry(at);
        if sends && self.is_up(at) {
            self.sites[at].moments.pass(SENT);
        }
        self.stop_if_crashed(at);
        self.is_up(at)
    }

    fn stop_if_crashed(&mut self, at: usize) {
        let site = &mut self.sites[at];
        if site.moments.has_crashed() {
            site.running = None;
        }
    }

    /// Takes what a site has sent to the others, and answers its calls.
    fn carry(&mut self, at: usize) {
        self.stop_if_crashed(at);
        let Some(running) = &mut self.sites[at].running else { return };
        for (node, sent) in running.links.take_sent() {
            let to = node.0 as usize - 1;
            match sent {
                Sent::Message(bytes) => {
                    self.check_statement(at, &bytes);
                    self.flights.push_back((at, to, bytes));
                }
                Sent::Call(call, service, request) => {
                    let reachable = self.isolated != Some(at) && self.isolated != Some(to);
                    let peer = self.sites[to].running.as_ref().filter(|_| reachable);
                    let answer = match service {
                        Service::Snapshot => {
                            let old = self.old_snapshot.clone();
                            peer.and_then(|peer| old.or_else(|| peer.handle.reader.snapshot()))
                        }
                        _ => {
                            let request = catch_up::Request::from_bytes(&request).unwrap();
                            assert_eq!(request.ledger, LEDGER);
                            let peer = peer.filter(|_| !self.withholds_blocks);
                            peer.and_then(|peer| catch_up::serve(&request, &peer.handle.reader))
                        }
                    };
                    if let Some(running) = &self.sites[at].running {
                        running.links.answer(call, answer);
                    }
                }
            }
        }
    }

    /// Votes are said again in the same bytes, or not at all.
    fn check_statement(&mut self, at: usize, bytes: &Bytes) {
        let Some(place) = self.place_of(at, bytes) else { return };
        let said = self.said.entry(place).or_insert_with(|| bytes.clone());
        assert_eq!(said, bytes, "{place:?} was said in two ways");
    }

    fn place_of(&self, at: usize, bytes: &Bytes) -> Option<Place> {
        let me = at as ReplicaIndex;
        let config = self.stage.config(at);
        Some(match Message::from_wire(bytes).unwrap().1 {
            Message::PrePrepare(vote) => (config.primary(vote.view), "pre-prepare", vote.view, vote.sequence),
            Message::Prepare(vote) => (me, "prepare", vote.view, vote.sequence),
            Message::Commit(vote) => (me, "commit", vote.view, vote.sequence),
            Message::Checkpoint(vote) => (me, "checkpoint", 0, vote.checkpoint.height),
            Message::ViewChange(vote) => (vote.replica, "view change", vote.view, 0),
            Message::NewView(vote) => (config.primary(vote.view), "new view", vote.view, 0),
            _ => return None,
        })
    }

    /// Asks a freshly restarted replica for its votes, as a peer that has nothing. The answer must include every vote
    /// that it ever sent and that still matters, since no other replica could remind it.
    fn check_memory(&mut self, at: usize) {
        let me = at as ReplicaIndex;
        // If its machine has stopped, it may have forgotten what binds for one view, and says nothing instead.
        let is_silent = self.sites[at].boots > 1;
        let Some(running) = &mut self.sites[at].running else { return };
        let core = running.task.voting.core();
        let view = core.view();
        let stable = core.stable();
        let is_voting = core.is_voting();
        let nothing = Status { view, changing: false, wish: view, stable, executed: stable, slots: Bytes::new() };
        let bytes = Message::Status(nothing).to_wire(running.task.voting.config().membership.epoch);
        let from = running.task.voting.config().peers().next().unwrap();
        running.task.voting.tell(Input::Message { from, bytes });
        let before = self.flights.len();
        self.pump(at);
        let told: BTreeSet<Place> =
            self.flights.iter().skip(before).filter_map(|(from, _, bytes)| self.place_of(*from, bytes)).collect();
        for place in self.said.keys().filter(|place| place.0 == me) {
            let (_, kind, said_in, sequence) = *place;
            assert!(said_in <= view, "it has forgotten view {said_in}: {place:?}");
            let matters = match kind {
                "pre-prepare" | "prepare" if is_silent => false,
                "pre-prepare" | "prepare" | "commit" => is_voting && said_in == view && sequence > stable,
                "checkpoint" => sequence > stable,
                _ => false,
            };
            assert!(!matters || told.contains(place), "it has forgotten {place:?}, and told {told:?}");
        }
    }
}

fn wait_until_synced(journal: &Journal) {
    let (send, receive) = std::sync::mpsc::channel();
    journal.sync(move || send.send(()).unwrap()).unwrap();
    receive.recv_timeout(Duration::from_secs(30)).unwrap();
}

/// An epoch stands before a record's number.
fn record_kind(record: &Bytes) -> &'static str {
    match record[size_of::<waybill_types::Epoch>()] {
        1 => "an accepted proposal",
        2 => "a learned body",
        3 => "a prepared certificate",
        4 => "a view change",
        5 => "a new view",
        6 => "an own checkpoint",
        7 => "a stable mark",
        8 => "a run of the machine",
        other => panic!("a record of kind {other}"),
    }
}

fn message_kind(message: &Bytes) -> &'static str {
    match Message::from_wire(message).unwrap().1 {
        Message::Submit(_) | Message::Complain(_) => "an envelope",
        Message::PrePrepare(_) => "a pre-prepare",
        Message::Prepare(_) => "a prepare",
        Message::Commit(_) => "a commit",
        Message::Checkpoint(_) => "a checkpoint vote",
        Message::ViewChange(_) => "a view change",
        Message::NewView(_) => "a new view",
        Message::Status(_)
        | Message::Stable(_)
        | Message::Reminder(_)
        | Message::Recall(_)
        | Message::Recollection(_) => "a status",
        Message::Fetch(_) | Message::Body(_) => "a body",
    }
}
