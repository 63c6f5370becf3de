use super::*;

const ME: NodeId = NodeId(1);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Node 1's view of nodes 2, 3 and so on, each with its round trip and its wait in milliseconds.
fn measured(own_wait_ms: u64, peers: &[(u64, u32)]) -> Load {
    let load = Load::default();
    load.set_measuring(true);
    for _ in 0..12 {
        load.on_own_probe(ms(own_wait_ms), Duration::ZERO);
        for (id, (round_trip_ms, wait_ms)) in (2..).zip(peers) {
            load.on_answer(NodeId(id), ms(*round_trip_ms), wait_ms * 1000, None);
        }
    }
    load.report(ME, |_| None);
    load
}

fn order(load: &Load, ids: &[u32]) -> Vec<u32> {
    let mut nodes: Vec<_> = ids.iter().copied().map(NodeId).collect();
    load.slow_last(&mut nodes);
    nodes.into_iter().map(|node| node.0).collect()
}

#[test]
fn far_busy_and_absent_nodes_come_last_and_others_keep_their_order() {
    let load = measured(1, &[(90, 1), (2, 70), (9, 6), (1, 1), (1, 1)]);
    (0..MISSED_MAX).for_each(|_| load.on_no_answer(NodeId(5), Duration::ZERO));
    assert_eq!(order(&load, &[5, 2, 4, 3, 9, 6, 1]), [4, 9, 6, 1, 5, 2, 3], "nothing is known of node 9");
    load.set_measuring(false);
    assert_eq!(order(&load, &[5, 2, 4]), [5, 2, 4]);
}

#[test]
fn one_stall_makes_no_node_slow() {
    let load = measured(1, &[(1, 1), (1, 1)]);
    load.on_answer(NodeId(2), ms(1400), 1000, None);
    load.on_own_probe(ms(3000), ms(3000));
    load.report(ME, |_| None);
    assert_eq!(order(&load, &[1, 2, 3]), [1, 2, 3]);
    assert!(!load.is_busier_than(NodeId(3)));
}

#[test]
fn a_node_that_is_far_from_all_does_not_take_itself_for_the_quickest() {
    assert_eq!(order(&measured(1, &[(90, 1), (92, 1)]), &[2, 3, 1]), [2, 3, 1]);
}

#[test]
fn a_node_is_farther_only_than_one_that_reports_being_nearer_to_the_rest() {
    let load = measured(1, &[(90, 1), (92, 1)]);
    let all = [1, 2, 3].map(NodeId);
    assert!(load.may_be_slow() && !load.is_farther_than(ME, all[1], &all));
    for (to_third_us, is_farther) in [(80_000, false), (1_000, true)] {
        let round_trips_us = [(ME, 90_000), (all[2], to_third_us)].into();
        load.on_answer(all[1], ms(90), 1000, Some(Report { round_trips_us, ..Report::default() }));
        assert_eq!(load.is_farther_than(ME, all[1], &all), is_farther);
    }
}

#[test]
fn a_node_is_busier_only_than_peers_that_answer_and_wait_much_less() {
    let load = measured(80, &[(1, 2), (1, 60), (1, 2)]);
    load.on_no_answer(NodeId(4), ms(1500));
    assert_eq!([2, 3, 4, 9].map(|id| load.is_busier_than(NodeId(id))), [true, false, false, false]);
}

#[test]
fn one_use_stays_in_several_reports_and_its_batch_counts_once() {
    let load = measured(0, &[]);
    load.note_use(LedgerId::SYSTEM, Some(Instant::now()));
    let batches_in_next_report = || {
        load.report(ME, |_| None);
        load.reports()[&ME].used.first().map(|usage| usage.batches)
    };
    assert_eq!(Vec::from_iter(std::iter::from_fn(batches_in_next_report).take(20)), [1, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
}
