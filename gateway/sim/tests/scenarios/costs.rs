//! Tests how much work a record costs its sender and its reader, beyond their work when idle.
//!
//! The bounds leave room for other seeds. The count of syncs includes two for each flush of a connector's notes, which
//! the simulator's stand-in for sled makes and sled itself does not.

use std::time::Duration;
use waybill_sim::{Sim, Work, scenario};

const NODES: [&str; 2] = ["acme", "globex"];
const PARTITIONS: i32 = 20;
/// Twice the time for which evidence is deferred.
const LENGTH: Duration = Duration::from_secs(50);

#[test]
fn a_lone_record_costs_no_more_than_this() {
    scenario(|sim| {
        let idle = make_network(sim);
        let mut producer = Some(sim.producer("acme", None));
        let work = during(sim, |sim| {
            for _ in 0..5 {
                producer = producer.take().map(|producer| sim.send_with(producer, "orders", "a=1"));
                sim.sleep(LENGTH / 6);
            }
        });
        let sender = Work { blocks: 3.0, signatures: 7.0, messages: 13.0, syncs: 24.0, wake_ups: 220.0 };
        let reader = Work { blocks: 3.0, signatures: 5.0, messages: 10.0, syncs: 25.0, wake_ups: 150.0 };
        assert_within(work, idle, 5, [sender, reader]);
    });
}

#[test]
fn a_record_in_a_steady_flow_costs_no_more_than_this() {
    scenario(|sim| {
        let idle = make_network(sim);
        let every = Duration::from_secs(2);
        let start = |partition| {
            sim.sleep(every / PARTITIONS as u32);
            sim.keep_sending("acme", "orders", partition, every)
        };
        let producers: Vec<_> = (0..PARTITIONS).map(start).collect();
        sim.sleep(LENGTH / 2);
        let count = || producers.iter().map(|producer| producer.take_times().len()).sum();
        count();
        let work = during(sim, |_| {});
        let sender = Work { blocks: 1.3, signatures: 2.5, messages: 5.0, syncs: 4.5, wake_ups: 42.0 };
        let reader = Work { blocks: 1.3, signatures: 1.5, messages: 1.8, syncs: 4.6, wake_ups: 38.0 };
        assert_within(work, idle, count(), [sender, reader]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_deleted_topic_costs_a_start_nothing_once_its_payloads_are_removed() {
    scenario(|sim| {
        sim.two_companies();
        sim.create_with_partitions("acme", "orders", 5 * PARTITIONS, &[]);
        sim.grant("acme", "globex", "orders");
        sim.send("acme", "orders", "a=1");
        sim.reads("globex", "orders", "0:a=1");
        sim.delete_topic("acme", "orders");
        sim.kill_and_restart(&NODES);
        NODES.iter().for_each(|name| sim.counts(name, "waybill_connector_removed_payloads_total"));
        let idle = during(sim, |_| {});

        sim.stop_all();
        sim.start(&NODES);
        for (started, idle) in during(sim, |_| {}).iter().zip(idle) {
            // A partition's worker would wake each second.
            assert!(started.wake_ups < idle.wake_ups + 2_000.0, "{started:?} against {idle:?}");
        }
    });
}

/// Returns what the nodes do while idle.
fn make_network(sim: &mut Sim) -> [Work; 2] {
    sim.two_companies();
    sim.create_with_partitions("acme", "orders", PARTITIONS, &[]);
    sim.grant("acme", "globex", "orders");
    sim.sleep(LENGTH);
    during(sim, |_| {})
}

/// The nodes' work in [`LENGTH`], which begins with these steps.
fn during(sim: &mut Sim, steps: impl FnOnce(&mut Sim)) -> [Work; 2] {
    let before = NODES.map(|name| sim.work(name));
    let end = sim.now() + LENGTH;
    steps(sim);
    sim.sleep(end - sim.now());
    [0, 1].map(|node| sim.work(NODES[node]).zip(before[node], |after, before| after - before))
}

#[track_caller]
fn assert_within(work: [Work; 2], idle: [Work; 2], records: usize, bounds: [Work; 2]) {
    let each = [0, 1].map(|node| work[node].zip(idle[node], |work, idle| (work - idle) / records as f64));
    println!("each of {records} records costs {each:.2?}");
    let is_within = each.iter().zip(bounds).all(|(each, bound)| each.zip(bound, f64::max) == bound);
    assert!(is_within && each[1].blocks > 0.9, "{each:.2?}");
}
