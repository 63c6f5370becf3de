//! Tests clusters of three replicas, of which one may be down and none may lie.

use super::cluster::Cluster;
use crate::Timing;
use crate::io::Event;
use crate::message::Message;

/// A cluster at rest, and the primaries of its first three views.
fn three() -> (Cluster, [usize; 3]) {
    let cluster = Cluster::new(3);
    let primaries = [0, 1, 2].map(|view| cluster.primary_of(view));
    (cluster, primaries)
}

/// Runs `meanwhile`, and then restarts a node from a copy that was made before it.
fn roll_back(cluster: &mut Cluster, index: usize, meanwhile: impl FnOnce(&mut Cluster)) {
    let node = &cluster.nodes[index];
    let copy = (node.records.clone(), node.ledger.clone(), node.stable.clone());
    meanwhile(cluster);
    cluster.crash(index, true);
    let node = &mut cluster.nodes[index];
    (node.records, node.ledger, node.stable) = copy;
    cluster.start(index);
}

#[test]
fn any_one_may_be_killed() {
    for place in 0..3 {
        let (mut cluster, nodes) = three();
        let origin = nodes[(place + 1) % 3];
        cluster.crash(nodes[place], true);
        cluster.submit(origin);
        cluster.pass(2_000);
        assert_eq!(cluster.effective(origin), [(origin as u32, 0)]);
        assert_eq!(cluster.replica(origin).stable(), cluster.replica(origin).executed());
        assert_eq!(cluster.replica(origin).view(), u64::from(place == 0));
    }
}

#[test]
fn one_that_hears_nothing_does_not_depose_the_primary() {
    let (mut cluster, [primary, other, deaf]) = three();
    cluster.pass_only(move |_, to, _| usize::from(to) != deaf);
    cluster.submit(deaf);
    cluster.pass(10_000);
    assert!(cluster.nodes[deaf].events.iter().any(|event| matches!(event, Event::ViewWished { .. })));
    cluster.heal();
    cluster.pass(1_000);
    for index in [primary, other, deaf] {
        assert_eq!((cluster.replica(index).view(), cluster.effective(index).len()), (0, 1));
    }
}

#[test]
fn one_that_was_left_out_of_the_last_round_helps_to_end_the_view() {
    let (mut cluster, [primary, other, left_out]) = three();
    cluster.pass_only(move |from, to, message| {
        usize::from(from) != primary || (usize::from(to) != left_out && !matches!(message, Message::Checkpoint(_)))
    });
    cluster.submit(primary);
    cluster.crash(primary, true);
    assert_eq!((cluster.effective(other).len(), cluster.effective(left_out).len()), (1, 0));
    cluster.pass(5_000);
    assert_eq!(cluster.effective(left_out), [(primary as u32, 0)]);
    assert_eq!(cluster.replica(other).stable(), cluster.replica(other).executed());
}

#[test]
fn a_backup_that_was_rolled_back_decides_nothing_anew_with_the_one_that_missed_it() {
    let (mut cluster, [primary, forgetful, ignorant]) = three();
    roll_back(&mut cluster, forgetful, |cluster| {
        cluster
            .pass_only(move |_, to, message| usize::from(to) != ignorant && !matches!(message, Message::Checkpoint(_)));
        cluster.submit(primary);
        assert_eq!(cluster.effective(primary).len(), 1);
        cluster.cut_off(&[primary]);
    });
    cluster.submit(ignorant);
    cluster.pass(10_000);
    assert!(cluster.replica(forgetful).is_recalling() && cluster.effective(ignorant).is_empty());
    // The primary says what it knows, and is then heard only when it is asked for the body.
    cluster.pass_only(move |from, _, message| {
        usize::from(from) != primary || matches!(message, Message::Recollection(_) | Message::Body(_))
    });
    cluster.pass(10_000);
    assert_eq!(cluster.effective(ignorant), [(primary as u32, 0), (ignorant as u32, 0)]);
    cluster.assert_agreement();
}

#[test]
fn a_primary_that_was_rolled_back_halts_before_it_proposes() {
    let (mut cluster, [primary, other, ignorant]) = three();
    roll_back(&mut cluster, primary, |cluster| {
        cluster
            .pass_only(move |_, to, message| usize::from(to) != ignorant && !matches!(message, Message::Checkpoint(_)));
        cluster.submit(other);
        cluster.pass_only(|_, _, _| true);
    });
    cluster.submit(ignorant);
    assert_eq!(cluster.nodes[primary].forgotten, Some("a proposal or a prepare"));
    cluster.pass(5_000);
    assert_eq!(cluster.effective(ignorant), [(other as u32, 0), (ignorant as u32, 0)]);
}

#[test]
fn a_restart_waits_for_a_missing_peer_only_for_a_while() {
    let (mut cluster, [primary, restarted, gone]) = three();
    cluster.crash(restarted, true);
    cluster.start(restarted);
    cluster.run();
    assert!(cluster.replica(restarted).is_voting(), "both have answered");
    cluster.crash(gone, true);
    cluster.crash(restarted, true);
    cluster.pass(1);
    cluster.start(restarted);
    cluster.submit(primary);
    cluster.pass(Timing::default().recall_wait_ms - 1);
    assert!(cluster.effective(primary).is_empty());
    cluster.pass(5_000);
    assert_eq!(cluster.effective(primary).len(), 1);
    assert!(cluster.nodes[restarted].events.contains(&Event::RecalledWithout { peer: gone as u8 }));
}
