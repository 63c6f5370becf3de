//! Tests that a write returns only once the member that asked has applied it, whichever release the leader runs.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::super::WriteError;
use super::harness::{Cluster, PATIENCE, soon};

/// Many times what the leader's answer takes.
const A_WHILE: Duration = Duration::from_millis(500);

/// Three members, their leader and a follower.
async fn started(is_old: bool) -> (Cluster, u64, u64) {
    let cluster = Cluster::start(3).await;
    cluster.net.is_old.store(is_old, Ordering::Relaxed);
    let leader = cluster.leader().await;
    let follower = cluster.followers(leader)[0];
    (cluster, leader, follower)
}

async fn waits_for_a_follower_that_is_held_back(is_old: bool) {
    let (cluster, leader, follower) = started(is_old).await;
    let group = cluster.group(follower);
    let machine = &cluster.running[&follower].machine;
    machine.hold(true);
    let mut write = pin!(group.write(Bytes::from_static(b"first"), PATIENCE));
    tokio::select! {
        written = &mut write => panic!("{written:?} before it was committed"),
        () = cluster.running[&leader].machine.reaches(1) => {}
    }
    assert!(timeout(A_WHILE, &mut write).await.is_err(), "answered before it was applied here");
    assert_eq!(group.write(Bytes::from_static(b"late"), A_WHILE).await, Err(WriteError::NoAnswer));
    assert!(machine.commands().is_empty());

    machine.hold(false);
    assert_eq!(soon(write).await.unwrap(), "0:first");
    assert_eq!(machine.commands()[0], "first");
}

#[tokio::test]
async fn a_write_waits_for_its_own_member() {
    waits_for_a_follower_that_is_held_back(false).await;
}

#[tokio::test]
async fn a_write_waits_for_its_own_member_under_a_leader_of_an_earlier_release() {
    waits_for_a_follower_that_is_held_back(true).await;
}

#[tokio::test]
async fn the_wait_costs_no_request() {
    let (cluster, _, follower) = started(false).await;
    for number in 0..20 {
        let command = format!("c{number}");
        cluster.write(follower, &command).await;
        assert_eq!(cluster.running[&follower].machine.commands().last().unwrap(), &command);
    }
    assert_eq!(cluster.net.read_indexes.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn under_an_earlier_release_commands_share_a_read_index_and_its_refusal_is_remembered() {
    let (cluster, _, follower) = started(true).await;
    cluster.write_many(follower, "alone", 20).await;
    let refused = cluster.net.indexed_writes.load(Ordering::Relaxed);
    assert!((1..10).contains(&refused), "once in a term, not {refused} times");

    cluster.net.read_indexes.store(0, Ordering::Relaxed);
    join_all((0..1000).map(|_| cluster.write(follower, "together"))).await;
    assert!(cluster.running[&follower].machine.commands().len() >= 1020);
    let asked = cluster.net.read_indexes.load(Ordering::Relaxed);
    assert!((1..250).contains(&asked), "1000 commands took {asked} read indexes");
}
