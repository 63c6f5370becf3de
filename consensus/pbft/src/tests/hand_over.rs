//! Tests that a primary can give up its view, and that no other replica can do so for it.

use super::cluster::Cluster;
use crate::ReplicaIndex;
use crate::io::{Event, Input, Reason};
use crate::message::Message;
use alloc::vec::Vec;

fn views(cluster: &Cluster) -> Vec<u64> {
    (0..4).map(|index| cluster.replica(index).view()).collect()
}

fn hand_over(cluster: &mut Cluster, from: usize, view: u64, hearing: &[usize]) {
    for index in hearing {
        cluster.input(*index, Input::HandedOver { from: from as ReplicaIndex, view });
    }
    cluster.run();
}

#[test]
fn the_next_primary_takes_over_at_once_with_what_was_under_way() {
    let holds: [fn(&Message) -> bool; 4] = [
        |message| matches!(message, Message::Submit(_)),
        |message| matches!(message, Message::PrePrepare(proposal) if proposal.view == 0),
        |message| matches!(message, Message::Prepare(prepare) if prepare.view == 0),
        |message| matches!(message, Message::Commit(commit) if commit.view == 0),
    ];
    for is_held in holds {
        let mut cluster = Cluster::new(4);
        let primary = cluster.primary_of(0);
        let origin = cluster.primary_of(1);
        cluster.pass_only(move |_, _, message| !is_held(message));
        cluster.submit(origin);
        assert!(cluster.effective(origin).is_empty());
        hand_over(&mut cluster, primary, 0, &[0, 1, 2, 3]);
        assert_eq!(views(&cluster), [1; 4], "no time has passed");
        assert!(cluster.nodes[primary].events.contains(&Event::ViewWished { view: 1, reason: Reason::HandOver }));
        cluster.heal();
        cluster.pass(600);
        (0..4).for_each(|index| assert_eq!(cluster.effective(index), [(origin as u32, 0)]));
        assert_eq!(views(&cluster), [1; 4]);
        cluster.assert_agreement();
    }
}

#[test]
fn only_the_primary_can_give_up_a_view_and_only_the_present_one() {
    let mut cluster = Cluster::new(4);
    let first = cluster.primary_of(0);
    let second = cluster.primary_of(1);
    hand_over(&mut cluster, second, 0, &[0, 1, 2, 3]);
    hand_over(&mut cluster, first, 4, &[0, 1, 2, 3]);
    assert_eq!(views(&cluster), [0; 4]);
    hand_over(&mut cluster, first, 0, &[0, 1, 2, 3]);
    hand_over(&mut cluster, first, 0, &[0, 1, 2, 3]);
    assert_eq!(views(&cluster), [1; 4], "said twice, it ends one view");
}

#[test]
fn a_backup_that_alone_is_told_goes_on_voting() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let told = cluster.primary_of(1);
    let away = cluster.primary_of(2);
    hand_over(&mut cluster, primary, 0, &[told]);
    cluster.cut_off(&[away]);
    cluster.submit(told);
    assert_eq!((cluster.effective(told).len(), cluster.replica(told).view()), (1, 0));
}
