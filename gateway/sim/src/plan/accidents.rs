//! Causes the accidents of ordinary operation, and then does what the manual tells the operator to do.

use std::time::Duration;

use super::groups::any_gap;
use super::restores::Members;
use super::{Fault, Network, Plan, Random, TRADERS, nodes_of, wait_until_all_are_ready};
use crate::sim::{DAY_MS, Sim, organisation_of};
use crate::workload::Activity;

/// Long enough for writes, erasures and retention to go on.
const A_WHILE: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug)]
pub(super) enum Accident {
    /// A machine is reset to a snapshot of its running node.
    Snapshot(&'static str),
    /// A snapshot of a running node boots on another machine, at once or after this time.
    Clone(&'static str, Duration),
    /// A node boots once with its clock a year ahead.
    ClockAhead(&'static str),
    /// One bit of a node's archive flips. The number chooses which.
    FlippedBit(&'static str, u64),
    /// A trader has grown to three nodes after it made its topics, and loses the first.
    FirstNodeLost(&'static str),
    /// A trader's only node is restored, and the old machine boots again.
    OldMachine(&'static str),
    /// The founder is restored while its members are off, and know more than its backup.
    MembersOff,
    /// All nodes are off until their certificates have expired.
    YearsPass,
}

impl Accident {
    /// Seven consecutive seeds have each one that their networks allow. Snapshots and clones take turns.
    pub fn draw(plan: &Plan, seed: u64, random: &mut Random) -> Self {
        let of_three = plan.organisations_of_three();
        let alone = TRADERS.into_iter().find(|name| !of_three.contains(name));
        let site = random.below(TRADERS.len());
        let node = nodes_of(TRADERS[site])[if plan.has_three_nodes[site] { random.below(3) } else { 0 }];
        match (seed % 7, of_three.first(), alone) {
            (1, _, Some("acme")) if plan.network != Network::CoreOfFour => Accident::MembersOff,
            (2, ..) => Accident::ClockAhead(node),
            (3, Some(trader), _) => Accident::FirstNodeLost(trader),
            (4, _, Some(trader)) => Accident::OldMachine(trader),
            (5, ..) => Accident::YearsPass,
            (6, ..) => Accident::FlippedBit(node, random.below(1 << 30) as u64),
            _ if seed / 7 % 2 == 1 => Accident::Clone(node, A_WHILE * random.below(2) as u32),
            _ => Accident::Snapshot(node),
        }
    }

    pub fn inflict(self, plan: &Plan, sim: &mut Sim) {
        wait_until_all_are_ready(sim);
        match self {
            Accident::Snapshot(name) => reset(plan, sim, name),
            Accident::Clone(name, age) => boot_clone(sim, name, age),
            Accident::ClockAhead(name) => boot_ahead(sim, name),
            Accident::FlippedBit(name, choice) => {
                sim.allow_alert("damaged-archive");
                sim.stop(name);
                sim.flip_bit(name, "data/archive", choice);
                sim.spawn(name);
            }
            Accident::FirstNodeLost(name) => plan.inflict(sim, &Fault::LostDisk(name), &mut None),
            Accident::OldMachine(name) => plan.after_a_backup(sim, name, Members::On, |sim, options| {
                sim.snapshot(name);
                sim.restore_with(name, options);
                let old = sim.boot_snapshot_elsewhere(name, "was dismissed");
                sim.retire(old);
            }),
            Accident::MembersOff => plan.after_a_backup(sim, "acme", Members::Off, restore_without_members),
            Accident::YearsPass => {
                // Partitions forget idle producers and open transactions, as Kafka's do.
                let _writes = sim.pause(Activity::Writing, &plan.organisations());
                sim.sleep(A_WHILE);
                sim.stop_all_for(800);
                wait_until_all_are_ready(sim);
            }
        }
    }
}

fn reset(plan: &Plan, sim: &mut Sim, name: &'static str) {
    sim.snapshot(name);
    sim.sleep(A_WHILE);
    let reset_and_recover = |sim: &mut Sim, options: &str| {
        sim.roll_back(name);
        sim.fails_to_start(name, "was reset");
        sim.recover(name, options);
    };
    match sim.machines_of(organisation_of(name)).len() {
        1 => plan.after_a_backup(sim, name, Members::On, |sim, options| {
            reset_and_recover(sim, &format!("--backup {name}.backup {options}"));
        }),
        _ => reset_and_recover(sim, ""),
    }
}

fn boot_clone(sim: &mut Sim, name: &'static str, age: Duration) {
    // The promise is for a node that is connected, and the links may still be down after the last fault.
    sim.sleep(A_WHILE);
    sim.snapshot(name);
    sim.sleep(age);
    let clone = sim.boot_snapshot_elsewhere(name, "runs twice");
    sim.retire(clone);
    sim.sleep(A_WHILE);
    assert!(sim.is_running(name), "{name} has stopped for its clone");
}

fn boot_ahead(sim: &mut Sim, name: &'static str) {
    sim.allow_alert("clock-differs");
    // A ledger that runs ahead forgets its producers, and aborts their transactions.
    let _writes = sim.pause(Activity::Writing, &[organisation_of(name)]);
    sim.stop(name);
    sim.set_clock(name, 365 * DAY_MS);
    sim.spawn(name);
    sim.shows(name, "/readyz", "doubts its clock");
    sim.sleep(A_WHILE);
    sim.stop(name);
    sim.set_clock(name, 0);
    sim.recover(name, "--no-backup");
}

fn restore_without_members(sim: &mut Sim, options: &str) {
    let members = Vec::from_iter(sim.machines().into_iter().filter(|name| *name != "acme"));
    members.iter().for_each(|name| sim.stop(name));
    sim.lose_disk("acme");
    sim.recover("acme", &format!("--backup acme.backup {options} {}", any_gap()));
    members.iter().for_each(|name| sim.spawn(name));
}
