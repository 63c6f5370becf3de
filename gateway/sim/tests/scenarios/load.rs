//! Compares `load.policy = "cost"` with `fixed`.
//!
//! Acme uses `cost` and globex uses `fixed`, and the same node of each suffers the same fault.

use std::time::Duration;
use waybill_sim::{Sending, Sim, scenario};

const ORGANISATIONS: [&str; 2] = ["acme", "globex"];
const FAULTY: [&str; 2] = ["acme-2", "globex-2"];
const SHORT: Duration = Duration::from_secs(10);
/// By then a fault is a lasting one, and the primary and then the leader have moved.
const REACTION: Duration = Duration::from_secs(40);
/// What chance and the simulator's steps can add to a p99.
const TIE: (f64, Duration) = (1.1, Duration::from_millis(30));

#[test]
#[ignore = "slow: a benchmark of the load policies"]
fn cost_ties_while_a_disk_is_briefly_slow_and_wins_once_that_lasts() {
    compare(|sim, name, is_on| sim.slow_down_disk(name, Duration::from_millis(if is_on { 300 } else { 0 })));
}

#[test]
#[ignore = "slow: a benchmark of the load policies"]
fn cost_ties_while_a_node_is_briefly_far_away_and_wins_once_that_lasts() {
    compare(|sim, name, is_on| sim.move_away(name, Duration::from_millis(if is_on { 150 } else { 0 })));
}

#[test]
#[ignore = "slow: a benchmark of the load policies"]
fn cost_ties_while_a_node_restarts() {
    scenario(|sim| {
        let producers = make_network(sim);
        FAULTY.iter().for_each(|name| sim.kill(name));
        sim.sleep(SHORT / 4);
        sim.start(&FAULTY);
        assert_ties(p99(sim, &producers, 4 * SHORT));
    });
}

fn compare(set_fault: fn(&mut Sim, &str, bool)) {
    scenario(move |sim| {
        let producers = make_network(sim);
        FAULTY.iter().for_each(|name| set_fault(sim, name, true));
        sim.sleep(SHORT);
        FAULTY.iter().for_each(|name| set_fault(sim, name, false));
        assert_ties(p99(sim, &producers, SHORT));
        assert_eq!(moves(sim), 0.0);

        FAULTY.iter().for_each(|name| set_fault(sim, name, true));
        p99(sim, &producers, REACTION);
        let [cost, fixed] = p99(sim, &producers, SHORT);
        assert!(cost < fixed / 2, "{cost:?} against {fixed:?}");
    });
}

/// Each organisation has three nodes, and a producer for each node's partition.
fn make_network(sim: &mut Sim) -> [Vec<Sending>; 2] {
    sim.configure("globex", "load.policy", "fixed");
    sim.core(&ORGANISATIONS);
    ORGANISATIONS.iter().for_each(|name| sim.grow_to_three(name));
    sim.slow_down(Duration::from_millis(1));
    let producers = ORGANISATIONS.map(|name| {
        sim.create_with_partitions(name, "orders", 3, &[]);
        (0..3).map(|partition| sim.keep_sending(name, "orders", partition, Duration::from_millis(100))).collect()
    });
    p99(sim, &producers, SHORT);
    producers
}

/// Lets time pass, and returns each organisation's p99 since the last call.
fn p99(sim: &mut Sim, producers: &[Vec<Sending>; 2], time: Duration) -> [Duration; 2] {
    sim.sleep(time);
    let both = producers.each_ref().map(|producers| {
        let mut times: Vec<_> = producers.iter().flat_map(Sending::take_times).collect();
        times.sort();
        times[times.len() * 99 / 100]
    });
    sim.note(format_args!("the p99 of cost and of fixed: {both:?}"));
    both
}

fn moves(sim: &mut Sim) -> f64 {
    sim.machines().iter().map(|name| sim.metric(name, "waybill_leader_moves_total")).sum()
}

#[track_caller]
fn assert_ties([cost, fixed]: [Duration; 2]) {
    assert!(cost <= fixed.mul_f64(TIE.0) + TIE.1, "{cost:?} against {fixed:?}");
}
