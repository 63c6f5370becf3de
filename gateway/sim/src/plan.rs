//! Turns a seed into a network and a list of faults, and inflicts those faults. A plan has only faults after which the
//! manual promises to keep every record.

mod accidents;
mod groups;
mod removal;
mod restores;
mod supplier;

use self::accidents::Accident;
use self::restores::{Members, restore_without_core};
use crate::sim::{expect_none, organisation_of};
use crate::workload::{Activity, one_in};
use crate::{Joining, Sim};
use std::time::Duration;
use waybill_checker::Random;
use waybill_checker::files::Folder;
use waybill_checker::groups::GroupType;
use waybill_checker::topics::{self, ACME, BRIEF, Topic, Writer};

/// Those that own topics, in the order of [`Topic::site`].
const TRADERS: [&str; 2] = ["acme", "globex"];
/// How many of the checker's topics with a writer a run has besides its trickles and files, and how many faults.
const TOPICS: usize = 3;
const FAULTS: usize = 6;
/// One version of a file in so many has several chunks. Those cost an unoptimised node as much as a hundred batches.
const LARGE_FILE_EVERY: usize = 8;

/// A network, a workload and faults.
#[derive(Debug)]
pub struct Plan {
    network: Network,
    /// Whether acme has founded it with `--hide-members`. In a hub, umbrella then reads nothing, and must learn
    /// nothing.
    hides_members: bool,
    /// Whether each trader has three nodes.
    has_three_nodes: [bool; 2],
    /// Whether the traders have receipt archives.
    has_archives: bool,
    /// Whether they also have `evidence.retention`, after which only their archives have the receipts of deleted
    /// batches.
    forgets_evidence: bool,
    topics: Vec<Topic>,
    /// One poll of a task in so many may be paused.
    preemption: usize,
    /// Each with the quiet time before it.
    faults: Vec<(Duration, Fault)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Network {
    /// acme, and globex as its member.
    TwoCompanies,
    /// The same with two further members, initech and umbrella. They read acme's topics too.
    Hub,
    /// acme, globex, notary and observer.
    CoreOfFour,
}

#[derive(Clone, Debug)]
enum Fault {
    /// Every message takes up to the first time, for the second.
    Delays(Duration, Duration),
    /// These machines reach no others.
    Partition(Vec<&'static str>, Duration),
    /// These two machines reach all others, and not each other.
    CutLink([&'static str; 2], Duration),
    /// SIGKILL, and a start after this time.
    Kill(Vec<&'static str>, Duration),
    /// The same, and unsynced writes are lost.
    PowerCut(Vec<&'static str>, Duration),
    /// A disk is full for this time.
    FullDisk(&'static str, Duration),
    /// Each sync takes the first time longer, for the second.
    SlowDisk(&'static str, Duration, Duration),
    /// An orderly stop, until tombstones and retention have expired. A topic is erased from and deleted meanwhile.
    Absence(Vec<&'static str>, Duration),
    /// One of three nodes is replaced by an empty one, with `waybill invite --replace`. Writes must go on meanwhile.
    LostDisk(&'static str),
    /// An organisation's only node is replaced from a backup. Acts, erasures and compaction have gone on since that was
    /// taken. If it is a member's, the core may be off.
    Restore(&'static str),
    /// globex declines acme for a while.
    Decline(Duration),
    /// Each plan has one.
    Accident(Accident),
}

impl Plan {
    /// Twelve consecutive seeds have every network with every number of nodes.
    pub fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let network = [Network::TwoCompanies, Network::Hub, Network::CoreOfFour][(seed % 3) as usize];
        let has_three_nodes = [seed / 3 % 2 == 1, seed / 6 % 2 == 1];
        let (mut topics, brief): (Vec<_>, Vec<_>) =
            topics::all(seed / 12, &mut random).into_iter().partition(|topic| topic.writer != Writer::Once);
        random.shuffle(&mut topics);
        topics.truncate(TOPICS);
        topics.extend(brief.into_iter().filter(|topic| topic.name == BRIEF[0]));
        topics.push(Topic::plain("readings", ACME, Writer::Trickle));
        topics.iter_mut().for_each(|topic| topic.is_ordered_by_owner = random.below(3) == 0);
        let preemption = [64, 32, 16, 8, 2][(seed % 5) as usize];
        let has_archives = seed % 4 >= 2;
        let forgets_evidence = seed % 4 == 3;
        let hides_members = network != Network::CoreOfFour && seed % 11 % 2 == 1;
        let mut plan = Plan {
            network,
            hides_members,
            has_three_nodes,
            has_archives,
            forgets_evidence,
            topics,
            preemption,
            faults: Vec::new(),
        };
        for _ in 0..FAULTS {
            let pause = random.millis(0, 4_000);
            let fault = plan.draw_fault(&mut random);
            plan.faults.push((pause, fault));
        }
        let accident = Accident::draw(&plan, seed, &mut random);
        plan.faults.insert(random.below(FAULTS + 1), (random.millis(0, 4_000), Fault::Accident(accident)));
        plan
    }

    /// Makes the network, inflicts the faults under the workload, and checks the promises.
    pub fn run(&self, sim: &mut Sim) {
        sim.note(format_args!("{:?}, with three nodes at {:?}", self.network, self.organisations_of_three()));
        sim.note(format_args!("members are hidden: {}", self.hides_members));
        sim.preempt(self.preemption);
        self.make_network(sim);
        for topic in &self.topics {
            let owner = TRADERS[topic.site];
            let readers = self.readers_of(topic);
            let mut settings = topic.settings();
            settings.extend((self.hides_members && readers.len() > 1).then_some(("waybill.members", "together")));
            sim.create_with_partitions(owner, topic.name, topic.partitions(), &settings);
            readers.iter().for_each(|reader| sim.grant(owner, reader, topic.name));
        }
        if self.grows_late() {
            self.grow(sim);
        }
        self.begin_workload(sim);
        let mut doomed = Some(BRIEF[0]);
        for (pause, fault) in &self.faults {
            sim.sleep(*pause);
            sim.note(format_args!("FAULT {fault:?}"));
            self.inflict(sim, fault, &mut doomed);
        }
        self.finish_restores(sim);
        sim.settle();
        // No fault of a plan takes a key away, so nobody may ever be told that one is lost.
        for name in sim.machines() {
            assert!(!sim.log(name).contains("KeyLost"), "{name} has logged KeyLost");
        }
        self.check_umbrella_is_ignorant(sim);
        supplier::take_on(sim);
        self.remove_globex(sim);
    }

    fn begin_workload(&self, sim: &mut Sim) {
        for topic in &self.topics {
            if self.grows_late() && self.has_three_nodes[topic.site] {
                sim.wait_for_spare_replicas(TRADERS[topic.site], topic.name);
            }
            sim.add_flow(TRADERS[topic.site], topic.clone(), &self.readers_of(topic));
        }
        // The second topic has no group, since fetches could make up for what a node has not pulled by itself.
        for (place, topic) in self.topics.iter().enumerate().filter(|(place, _)| *place != 1) {
            let readers = self.readers_of(topic);
            let organisation = readers.get(place % readers.len().max(1)).unwrap_or(&TRADERS[topic.site]);
            match place {
                0 => sim.add_group(organisation, topic.name, GroupType::Share, 2),
                _ if topic.writer == Writer::Once => {}
                2 => sim.add_group(organisation, topic.name, GroupType::Consumer, 2),
                _ => sim.add_group(organisation, topic.name, GroupType::Consumer, 1),
            }
        }
        let like = self.topics.iter().find(|topic| !topic.is_private()).expect("only one topic is private");
        let reader = TRADERS[1 - like.site];
        sim.add_folder(Folder::new("scans", like, TRADERS[like.site], vec![reader], LARGE_FILE_EVERY));
        sim.keep_erasing();
        for organisation in self.organisations() {
            // acme owns most topics, and the other organisations share theirs only with it.
            match organisation {
                "acme" => sim.add_operator(organisation, self.partners_of_acme(), 7_000),
                _ => sim.add_operator(organisation, vec!["acme"], 20_000),
            }
        }
    }

    fn check_umbrella_is_ignorant(&self, sim: &mut Sim) {
        if self.hides_members && self.network == Network::Hub {
            let secrets = [sim.identifiers("globex"), sim.identifiers("initech")].concat();
            assert_eq!(sim.finds("umbrella", &secrets, &[]), Vec::<String>::new());
        }
    }

    fn make_network(&self, sim: &mut Sim) {
        sim.configure("*", "log.cleaner.backoff.ms", "1000");
        sim.configure("*", "log.retention.check.interval.ms", "2000");
        for (trader, has_three) in TRADERS.into_iter().zip(self.has_three_nodes).filter(|_| self.has_archives) {
            sim.add_archive(nodes_of(trader)[if has_three { 2 } else { 0 }]);
            if self.forgets_evidence {
                sim.configure(trader, "evidence.retention", "10s");
            }
        }
        if self.network == Network::CoreOfFour {
            sim.core_of_four();
        } else {
            if self.hides_members {
                sim.found_hidden("acme")
            } else {
                sim.found("acme")
            }
            sim.join("globex", if self.has_three_nodes[1] { Joining::AsMember } else { Joining::BehindFirewall });
        }
        if self.network == Network::Hub {
            sim.join("initech", Joining::BehindFirewall);
            if self.hides_members {
                sim.record_traffic();
            }
            sim.join("umbrella", Joining::AsMember);
        }
        if !self.grows_late() {
            self.grow(sim);
        }
    }

    fn grow(&self, sim: &mut Sim) {
        self.organisations_of_three().into_iter().for_each(|organisation| sim.grow_to_three(organisation));
    }

    /// Whether the topics are older than the second and third nodes.
    fn grows_late(&self) -> bool {
        self.faults.iter().any(|(_, fault)| matches!(fault, Fault::Accident(Accident::FirstNodeLost(_))))
    }

    fn inflict(&self, sim: &mut Sim, fault: &Fault, doomed: &mut Option<&'static str>) {
        let restart_after = |sim: &mut Sim, machines: &[&str], time: Duration| {
            sim.sleep(time);
            machines.iter().for_each(|name| sim.spawn(name));
        };
        match *fault {
            Fault::Delays(latency_max, time) => {
                sim.slow_down(latency_max);
                sim.sleep(time);
                sim.heal();
            }
            Fault::Partition(ref machines, time) => {
                sim.cut_off(machines);
                sim.sleep(time);
                sim.heal();
            }
            Fault::CutLink(ends, time) => {
                sim.cut_link(ends);
                sim.sleep(time);
                sim.heal();
            }
            Fault::Kill(ref machines, time) => {
                machines.iter().for_each(|name| sim.kill(name));
                restart_after(sim, machines, time);
            }
            Fault::PowerCut(ref machines, time) => {
                machines.iter().for_each(|name| sim.power_cut(name));
                restart_after(sim, machines, time);
            }
            Fault::FullDisk(name, time) => {
                // A reader says so when it has no room for a partner's batches.
                sim.allow_alert("over-budget");
                expect_none(&sim.judge_possession(organisation_of(name), |sim| {
                    sim.set_disk_full(name, true);
                    sim.sleep(time);
                }));
                sim.set_disk_full(name, false);
                // A node that has aborted is started again, as by systemd.
                restart_after(sim, &[name], Duration::from_secs(1));
            }
            Fault::SlowDisk(name, delay, time) => {
                sim.slow_down_disk(name, delay);
                sim.sleep(time);
                sim.slow_down_disk(name, Duration::ZERO);
            }
            Fault::Absence(ref machines, time) => {
                wait_until_all_are_ready(sim);
                machines.iter().for_each(|name| sim.stop(name));
                doomed.take().into_iter().for_each(|topic| sim.doom(topic));
                restart_after(sim, machines, time);
            }
            Fault::LostDisk(name) => {
                wait_until_all_are_ready(sim);
                // `apply --prune` would withdraw the invitation of the new node.
                let _acts = sim.pause(Activity::Operating, &[organisation_of(name)]);
                // A partition that was made while a node was down may have its only replica on the disk that is lost.
                wait_for_spare_replicas(sim, name);
                sim.replace(name);
                wait_for_spare_replicas(sim, name);
            }
            Fault::Restore(name) => self.after_a_backup(sim, name, Members::On, |sim, options| {
                if self.is_member(name) && one_in(2) {
                    restore_without_core(sim, name);
                } else {
                    sim.restore_with(name, &format!("{options} {}", groups::any_gap()));
                }
            }),
            Fault::Accident(accident) => accident.inflict(self, sim),
            Fault::Decline(time) => self.decline(sim, time),
        }
    }

    /// globex declines each of acme's first topics, and accepts them again after a while.
    fn decline(&self, sim: &mut Sim, time: Duration) {
        wait_until_all_are_ready(sim);
        // The manual announces this alert for a pull that is under way when access ends.
        sim.allow_alert("denied-pull");
        let is_meant = |topic: &&Topic| topic.site == ACME && ![Writer::Once, Writer::Trickle].contains(&topic.writer);
        for (verb, pause) in [("decline", time), ("accept", Duration::ZERO)] {
            for topic in self.topics.iter().filter(is_meant) {
                sim.note_decline("globex", topic.name);
                let line = format!("partner {verb} acme --topic {}", topic.name);
                sim.eventually(&line, |sim| sim.try_waybill("globex", &line).result());
            }
            sim.sleep(pause);
        }
    }

    fn draw_fault(&self, random: &mut Random) -> Fault {
        let machines = self.machines();
        let trader = random.below(TRADERS.len());
        let some = |random: &mut Random| {
            let mut chosen = machines.clone();
            random.shuffle(&mut chosen);
            let count = if random.below(2) == 0 { 1 } else { 1 + random.below(machines.len()) };
            chosen.truncate(count);
            chosen
        };
        match random.below(13) {
            0 => Fault::Delays(random.millis(200, 2_000), random.millis(3_000, 12_000)),
            2 if self.has_three_nodes[trader] => {
                let mut nodes = nodes_of(TRADERS[trader]);
                random.shuffle(&mut nodes);
                Fault::CutLink([nodes[0], nodes[1]], random.millis(1_000, 12_000))
            }
            1 | 2 => Fault::Partition(some(random), random.millis(1_000, 20_000)),
            3 => Fault::Kill(some(random), random.millis(0, 3_000)),
            4 | 5 => Fault::PowerCut(some(random), random.millis(0, 5_000)),
            6 => Fault::FullDisk(machines[random.below(machines.len())], random.millis(2_000, 12_000)),
            7 => Fault::Absence(some(random), random.millis(10_000, 45_000)),
            9 if self.network != Network::TwoCompanies => {
                Fault::Restore(self.organisations()[TRADERS.len() + random.below(2)])
            }
            8 | 9 if self.has_three_nodes[trader] => Fault::LostDisk(nodes_of(TRADERS[trader])[random.below(3)]),
            8 | 9 => Fault::Restore(TRADERS[trader]),
            // Long enough for a partner to revoke, erase or delete what the nodes had not yet signed for.
            10 => Fault::Kill(some(random), random.millis(8_000, 20_000)),
            11 => Fault::Decline(random.millis(2_000, 8_000)),
            _ => Fault::SlowDisk(
                machines[random.below(machines.len())],
                random.millis(50, 1_500),
                random.millis(3_000, 12_000),
            ),
        }
    }

    fn organisations_of_three(&self) -> Vec<&'static str> {
        TRADERS
            .into_iter()
            .zip(self.has_three_nodes)
            .filter_map(|(name, has_three)| has_three.then_some(name))
            .collect()
    }

    fn organisations(&self) -> Vec<&'static str> {
        let others: &[&str] = match self.network {
            Network::TwoCompanies => &[],
            Network::Hub => &["initech", "umbrella"],
            Network::CoreOfFour => &["notary", "observer"],
        };
        [&TRADERS, others].concat()
    }

    fn is_member(&self, organisation: &str) -> bool {
        self.network != Network::CoreOfFour && organisation != "acme"
    }

    fn machines(&self) -> Vec<&'static str> {
        let further = self.organisations_of_three().into_iter().flat_map(|name| nodes_of(name).into_iter().skip(1));
        self.organisations().into_iter().chain(further).collect()
    }

    fn partners_of_acme(&self) -> Vec<&'static str> {
        match self.network {
            Network::Hub if self.hides_members => vec!["globex", "initech"],
            Network::Hub => vec!["globex", "initech", "umbrella"],
            _ => vec!["globex"],
        }
    }

    fn readers_of(&self, topic: &Topic) -> Vec<&'static str> {
        match topic.site {
            _ if topic.is_private() => Vec::new(),
            ACME => self.partners_of_acme(),
            _ => vec!["acme"],
        }
    }
}

/// Waits until each topic of a machine's organisation can lose a replica.
fn wait_for_spare_replicas(sim: &mut Sim, name: &str) {
    let history = sim.history();
    let logs = history.logs.iter().map(|log| (log.owner, log.topic.name));
    let folders = history.folders.iter().map(|folder| (folder.owner, folder.topic));
    for (_, topic) in logs.chain(folders).filter(|(owner, _)| *owner == organisation_of(name)) {
        sim.wait_for_spare_replicas(name, topic);
    }
}

fn wait_until_all_are_ready(sim: &mut Sim) {
    sim.start(&sim.machines());
}

fn nodes_of(trader: &str) -> [&'static str; 3] {
    if trader == "acme" { ["acme", "acme-2", "acme-3"] } else { ["globex", "globex-2", "globex-3"] }
}
