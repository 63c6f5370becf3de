//! Tests that a replica with an outdated journal is shown its own signatures, and halts.

use super::cluster::Cluster;
use super::silence::propose;
use crate::message::{Message, Prepare, Reminder};

/// A cluster whose node `victim` has been put back to what it had before some rounds, as from a backup.
fn restored_from_backup(victim: usize, hide: impl Fn(&Message) -> bool + 'static) -> Cluster {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 64);
    let node = &cluster.nodes[victim];
    let records = node.records.clone();
    let height = node.ledger.height();
    let stable = node.stable.clone();
    let origin = (victim + 1) % 4;
    cluster.pass_only(move |_, _, message| !hide(message));
    for _ in 0..3 {
        cluster.submit(origin);
    }
    cluster.pass(30);
    let node = &mut cluster.nodes[victim];
    node.records = records;
    node.ledger.truncate(height);
    node.stable = stable;
    cluster.fetches_blocks = false;
    cluster.start(victim);
    cluster
}

#[test]
fn a_replica_that_meets_its_own_checkpoint_signature_above_what_it_remembers_stops() {
    let mut cluster = restored_from_backup(1, |_| false);
    let others = cluster.nodes[0].stable.clone().unwrap();
    assert!(others.signatures.iter().any(|(index, _)| *index == 1), "it has signed it");
    cluster.inject(0, 1, &Message::Stable(others));
    assert_eq!(cluster.nodes[1].forgotten, Some("a checkpoint"));
    let said = cluster.nodes[1].sent.len();
    cluster.pass(5_000);
    assert_eq!(cluster.nodes[1].sent.len(), said, "it says nothing any more");
}

#[test]
fn a_primary_that_is_shown_its_own_forgotten_proposal_stops() {
    let primary = Cluster::new(4).primary_of(0);
    let mut cluster = restored_from_backup(primary, |message| matches!(message, Message::Stable(_)));
    let other = (primary + 2) % 4;
    let prepare = prepare_of(&cluster, other);
    cluster.inject(other, primary, &prepare);
    assert_eq!(cluster.nodes[primary].forgotten, Some("a proposal or a prepare"));
}

#[test]
fn a_backup_that_knows_nothing_where_it_has_agreed_is_shown_that_and_stops() {
    let backup = (Cluster::new(4).primary_of(0) + 1) % 4;
    let mut cluster =
        restored_from_backup(backup, |message| matches!(message, Message::Checkpoint(_) | Message::Stable(_)));
    cluster.heal();
    assert_eq!(cluster.nodes[backup].forgotten, Some("a proposal or a prepare"));
}

#[test]
fn a_backup_that_has_forgotten_its_prepare_and_agrees_to_another_body_is_shown_the_first_and_stops() {
    let backup = (Cluster::new(4).primary_of(0) + 1) % 4;
    // The primary is quicker than whoever would tell it.
    let mut cluster = restored_from_backup(backup, |message| {
        matches!(message, Message::Status(_) | Message::Checkpoint(_) | Message::Stable(_))
    });
    let next = cluster.nodes[backup].ledger.height() + 1;
    propose(&mut cluster, backup, next);
    cluster.run();
    assert_eq!(cluster.nodes[backup].forgotten, Some("two contents for one place"));
}

#[test]
fn a_reminder_that_got_lost_comes_again() {
    let backup = (Cluster::new(4).primary_of(0) + 1) % 4;
    let is_late = |message: &Message| matches!(message, Message::Checkpoint(_) | Message::Stable(_));
    let mut cluster = restored_from_backup(backup, move |message| {
        is_late(message) || matches!(message, Message::Status(_) | Message::Reminder(_))
    });
    let next = cluster.nodes[backup].ledger.height() + 1;
    propose(&mut cluster, backup, next);
    cluster.run();
    assert_eq!(cluster.nodes[backup].forgotten, None);
    cluster.pass_only(move |_, _, message| !is_late(message));
    cluster.pass(1_000);
    assert_eq!(cluster.nodes[backup].forgotten, Some("two contents for one place"));
}

#[test]
fn a_reminder_of_what_a_replica_has_not_signed_does_not_stop_it() {
    let mut cluster = Cluster::new(4);
    let Message::Prepare(prepare) = prepare_of(&cluster, 2) else { unreachable!("it is one") };
    let Prepare { view, sequence, digest, signature, .. } = prepare;
    for sequence in [sequence + 1, sequence + 2] {
        cluster.inject(2, 1, &Message::Reminder(Reminder { view, sequence, digest, signature }));
    }
    assert_eq!(cluster.nodes[1].forgotten, None);
}

/// The last prepare that a replica has sent.
fn prepare_of(cluster: &Cluster, index: usize) -> Message {
    let mut sent = cluster.nodes[index].sent.iter().rev().map(|(_, message)| message);
    sent.find(|message| matches!(message, Message::Prepare(_))).cloned().expect("it has sent one")
}

#[test]
fn a_replica_that_remembers_is_never_taken_for_one_that_has_forgotten() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 4);
    for round in 0..12 {
        cluster.submit(round % 4);
        cluster.start(round % 4);
        if round % 3 == 0 {
            cluster.cut_off(&[(round / 3) % 4]);
            cluster.submit((round + 1) % 4);
            cluster.pass(4_000);
            cluster.heal();
        }
        cluster.pass(2_000);
    }
    assert!(cluster.nodes.iter().all(|node| node.forgotten.is_none()));
    cluster.assert_agreement();
}
