//! Tests that the primary of view 0, and no other replica, can ask to become the primary again.

use super::cluster::Cluster;
use crate::io::Input;
use crate::{RECLAIM_PAUSE_MS, RECLAIM_PAUSE_MS_MAX, ReplicaIndex};

/// The first primary stalls until it is replaced.
fn depose(cluster: &mut Cluster) {
    let first = cluster.primary_of(0);
    let origin = cluster.primary_of(2);
    let view = cluster.replica(origin).view();
    cluster.cut_off(&[first]);
    cluster.submit(origin);
    while cluster.replica(origin).view() == view {
        cluster.pass(10);
    }
    cluster.heal();
}

/// Returns the view afterwards.
fn reclaim(cluster: &mut Cluster, from: usize, view: u64) -> u64 {
    for index in (0..4).filter(|index| *index != from) {
        cluster.input(index, Input::Reclaimed { from: from as ReplicaIndex, view });
    }
    cluster.run();
    cluster.replica(from).view()
}

#[test]
fn the_first_primary_gets_the_view_back_later_each_time_until_it_is_forgiven() {
    let mut cluster = Cluster::new(4);
    let first = cluster.primary_of(0);
    for (round, pauses) in (0..).zip([1, 2, 4, 8, 1]) {
        if round == 4 {
            cluster.pass(2 * RECLAIM_PAUSE_MS_MAX);
        }
        depose(&mut cluster);
        let view = 4 * round + 1;
        cluster.pass(pauses * RECLAIM_PAUSE_MS - 20);
        assert_eq!(reclaim(&mut cluster, first, view), view, "too early in round {round}");
        cluster.pass(20);
        assert_eq!(reclaim(&mut cluster, first, view), view + 3);
        cluster.submit(first);
        assert!(cluster.replica(first).leads());
        assert_eq!(cluster.effective(first).len() as u64, 2 * (round + 1));
    }
    cluster.pass(1_000);
    assert!((0..4).all(|index| cluster.replica(index).next_timeout().is_none()), "idle replicas have no timers");
}

#[test]
fn no_other_replica_gets_it_and_none_that_is_in_another_view() {
    let mut cluster = Cluster::new(4);
    let first = cluster.primary_of(0);
    let other = cluster.primary_of(3);
    assert_eq!(reclaim(&mut cluster, first, 0), 0, "it has the view");
    depose(&mut cluster);
    cluster.pass(RECLAIM_PAUSE_MS);
    assert_eq!((reclaim(&mut cluster, other, 1), reclaim(&mut cluster, first, 0)), (1, 1));
}
