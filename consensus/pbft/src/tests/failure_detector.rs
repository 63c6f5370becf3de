//! Tests adaptive timeouts: load alone never ends a view, and never protects a faulty leader.

use super::cluster::Cluster;
use super::machines::Machines;
use crate::failure_detector::{FailureDetector, TIMEOUT_MS_MAX};
use crate::message::Message;
use waybill_types::{NodeId, Rules};

const PARTITIONS: usize = 300;
/// The machine that fails.
const FAULTY: usize = 2;
/// Inputs a second with which a block in each partition takes several seconds.
const SLOW: u64 = 1_000;

fn slow(speeds: [u64; 4]) -> Machines {
    let mut world = Machines::new(PARTITIONS);
    world.machines.iter_mut().zip(speeds).for_each(|(machine, speed)| machine.speed = speed);
    world
}

fn changed(world: &Machines) -> Vec<usize> {
    world.partitions(|replica| replica.view() > 0)
}

fn led_by_faulty(world: &Machines) -> Vec<usize> {
    let led = world.partitions(|replica| usize::from(replica.primary()) == FAULTY);
    assert!(led.len() > PARTITIONS / 8);
    led
}

#[test]
fn slow_machines_change_no_view_and_come_to_rest() {
    for speeds in [[SLOW; 4], [SLOW / 2; 4], [2 * SLOW, SLOW, 3 * SLOW / 2, SLOW]] {
        let mut world = slow(speeds);
        for _ in 0..3 {
            world.submit(0..PARTITIONS);
            assert!(world.finish() > 1_500, "longer than the time-out of a quiet machine");
        }
        world.pass(30_000);
        assert_eq!(changed(&world), [], "{speeds:?}");
        assert_eq!(world.partitions(|replica| replica.next_timeout().is_some()), []);
    }
}

#[test]
fn with_fixed_timeouts_the_same_load_ends_views() {
    let mut world = slow([SLOW; 4]);
    world.are_patient = false;
    world.submit(0..PARTITIONS);
    world.pass(30_000);
    assert!(changed(&world).len() > PARTITIONS / 2);
}

#[test]
fn a_dead_leader_loses_busy_partitions_at_once_and_idle_ones_when_they_have_work() {
    // The load before has raised the time-outs to seconds.
    let mut world = slow([SLOW; 4]);
    world.submit(0..PARTITIONS);
    world.finish();
    world.machines.iter_mut().for_each(|machine| machine.speed = 1_000 * SLOW);
    world.pass(5_000);
    let led = led_by_faulty(&world);
    let (busy, idle) = led.split_at(led.len() / 2);
    world.machines[FAULTY].speed = 0;
    world.submit(busy.iter().copied());
    assert!((750..=1_500).contains(&world.finish()));
    world.pass(5_000);
    assert_eq!(changed(&world), busy);
    world.submit(idle.iter().copied());
    assert!(world.finish() <= 300);
    assert_eq!(changed(&world), led);
}

#[test]
fn a_leader_that_starves_one_partition_loses_that_one() {
    for (speed, within_ms) in [(1_000 * SLOW, 1_600), (SLOW, 2 * TIMEOUT_MS_MAX)] {
        let mut world = slow([speed; 4]);
        let starved = led_by_faulty(&world)[0];
        world.holds_back.insert((FAULTY, starved), 1_000_000);
        world.submit(0..PARTITIONS);
        assert!(world.finish() <= within_ms);
        assert_eq!(changed(&world), [starved]);
    }
}

#[test]
fn a_leader_that_slows_down_step_by_step_gains_no_time() {
    let mut world = Machines::new(PARTITIONS);
    let led = led_by_faulty(&world);
    for held_ms in (100..=1_600).step_by(100) {
        world.holds_back.extend(led.iter().map(|partition| ((FAULTY, *partition), held_ms)));
        world.submit(0..PARTITIONS);
        assert!(world.finish() <= 1_600);
        assert!(held_ms > 500 || changed(&world).is_empty());
    }
    assert_eq!(changed(&world), led);
}

#[test]
fn a_timeout_follows_the_other_leaders_up_to_a_limit_and_for_a_while() {
    let mut failure_detector = FailureDetector::new(1_000);
    let [slow, usual, judged] = [1, 2, 3].map(NodeId);
    (0..100).for_each(|_| failure_detector.on_executed(slow, 5_000, 0));
    assert_eq!((failure_detector.timeout_ms(slow, 0), failure_detector.timeout_ms(judged, 0)), (1_000, TIMEOUT_MS_MAX));
    failure_detector.on_executed(usual, 500, 0);
    assert_eq!(failure_detector.timeout_ms(judged, 0), 2_000);
    assert_eq!(failure_detector.timeout_ms(judged, TIMEOUT_MS_MAX), 1_000);
}

#[test]
fn the_distance_to_a_quorum_counts_and_that_to_one_replica_does_not() {
    let replicas = Cluster::with(4, |_| ()).nodes[0].config.membership.clone();
    let [_, near, far, liar] = [0, 1, 2, 3].map(|index| replicas.members[index].node);
    let mut failure_detector = FailureDetector::new(1_000);
    failure_detector.on_round_trip(liar, 1_000);
    assert_eq!(failure_detector.distant_timeout_ms(liar, &replicas, 0), 1_000);
    failure_detector.on_round_trip(near, 80);
    failure_detector.on_round_trip(far, 300);
    assert_eq!(failure_detector.distant_timeout_ms(liar, &replicas, 0), 1_900);
    failure_detector.expect(far, 0);
    assert_eq!(failure_detector.distant_timeout_ms(far, &replicas, 1_000), 0, "a silent leader gains nothing");
}

#[test]
fn back_off_ends_when_all_is_executed_that_waited_at_the_start_of_the_view() {
    let mut cluster = Cluster::with(4, |config| config.limits.body_envelopes = 1);
    let dead = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let first = cluster.heights()[0] + 1;
    cluster.pass_only(move |from, _, message| {
        usize::from(from) != dead && !matches!(message, Message::PrePrepare(proposal) if proposal.sequence > first)
    });
    (0..2).for_each(|_| cluster.submit(me));
    cluster.pass(1_500);
    assert_eq!((cluster.effective(me).len(), cluster.replica(me).failed_views), (1, 1));
    cluster.heal();
    cluster.pass(500);
    assert_eq!((cluster.effective(me).len(), cluster.replica(me).failed_views), (2, 0));
}

#[test]
fn lazy_checkpoints_come_within_a_second_unasked_and_only_under_newer_rules() {
    for (rules, expected) in [(Rules::NEWEST, 4..=7), (Rules::FIRST, 30..=30)] {
        let mut cluster = Cluster::with(4, |config| (config.rules, config.checkpoint_interval) = (rules, 128));
        cluster.pass(1_000);
        for node in &mut cluster.nodes {
            node.replica.as_mut().unwrap().set_lazy_checkpoints(true);
            node.sent.clear();
        }
        let mut heights = Vec::new();
        for step in 0..40 {
            if step < 30 {
                cluster.submit(0);
            }
            heights.push(cluster.heights()[0]);
            cluster.pass(100);
            assert!(step < 9 || cluster.replica(0).stable() >= heights[step - 9]);
        }
        let sent =
            |is_it: fn(&Message) -> bool| cluster.nodes[1].sent.iter().filter(|(_, message)| is_it(message)).count();
        assert!(expected.contains(&sent(|message| matches!(message, Message::Checkpoint(_)))));
        assert_eq!(sent(|message| matches!(message, Message::Status(_))), 0);
    }
}

/// Four replicas with lazy checkpoints, whose primary is busy.
fn busy(rules: Rules) -> Cluster {
    let mut cluster = Cluster::with(4, |config| (config.rules, config.checkpoint_interval) = (rules, 128));
    cluster.pass(5_000);
    for node in &mut cluster.nodes {
        let replica = node.replica.as_mut().unwrap();
        replica.set_lazy_checkpoints(true);
        replica.set_busy(replica.leads());
        node.sent.clear();
    }
    cluster
}

#[test]
fn a_busy_primary_delays_checkpoints_by_four_seconds_and_no_backup_misses_them() {
    for (rules, expected) in [(Rules::NEWEST, 4..=4), (Rules::SECOND, 12..=12)] {
        let mut cluster = busy(rules);
        let mut heights = Vec::new();
        for second in 0..18 {
            if second < 12 {
                cluster.submit(0);
            }
            heights.push(cluster.heights()[0]);
            cluster.pass(1_001);
            assert!(second < 3 || cluster.replica(0).stable() >= heights[second - 3]);
        }
        let sent = || cluster.nodes.iter().flat_map(|node| &node.sent).map(|(_, message)| message);
        let checkpoints = sent().filter(|message| matches!(message, Message::Checkpoint(_))).count() / 4;
        assert!(expected.contains(&checkpoints), "{checkpoints}");
        assert!(!sent().any(|message| matches!(message, Message::Status(_))));
    }
}

#[test]
fn a_primary_that_never_asks_for_a_lazy_checkpoint_loses_its_view_and_a_silent_one_sooner() {
    for (timeout_ms, within_ms) in [(1_000, 7_600), (crate::failure_detector::SILENT_MS, 1_800)] {
        let mut cluster = busy(Rules::NEWEST);
        let primary = usize::from(cluster.replica(0).primary());
        let backup = (primary + 1) % 4;
        (0..2).for_each(|_| cluster.submit(backup));
        let height = cluster.heights()[backup];
        assert!(cluster.replica(backup).stable() < height);
        cluster.nodes[primary].replica = None;
        for replica in cluster.nodes.iter_mut().filter_map(|node| node.replica.as_mut()) {
            replica.set_view_timeout(timeout_ms);
            replica.rearm();
        }
        cluster.pass(within_ms);
        assert!(cluster.replica(backup).stable() >= height, "{timeout_ms}");
    }
}
