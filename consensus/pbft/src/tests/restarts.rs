//! Tests restarts record by record: why each kind of record is needed, and what replaying it must not cause.

use super::cluster::{Cluster, body};
use super::normal::{has_sent, pre_prepare, prepare};
use super::opening::view_change;
use super::votes::{certificate, commit, open, still};
use crate::Sequence;
use crate::io::{Event, Input};
use crate::message::{CheckpointVote, Message, Status, ViewChangeContent};
use crate::record::{self, Record, StableMark};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Certificate, Codec, Digest, Signature};

fn status(view: u64, executed: Sequence) -> Message {
    Message::Status(Status { view, changing: false, wish: view, stable: 0, executed, slots: Bytes::new() })
}

fn votes(message: &Message) -> bool {
    matches!(message, Message::Prepare(_) | Message::Commit(_) | Message::PrePrepare(_))
}

#[test]
fn an_own_commit_decides_nothing_by_itself_after_a_restart() {
    let (mut cluster, primary, [one, _, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    let vote = prepare(&cluster, one, 0, at, digest);
    cluster.inject(one, me, &vote);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Commit(_))));
    cluster.start(me);
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1);
    for from in [primary, one] {
        cluster.inject(from, me, &commit(0, at, digest));
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at, "with two others it does");
}

#[test]
fn a_stored_body_is_not_written_again_by_a_restart() {
    let (mut cluster, primary, [one, other, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    cluster.start(me);
    for from in [primary, one, other] {
        cluster.inject(from, me, &commit(0, at, digest));
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at);
    let stored = cluster.nodes[me].records.iter().filter_map(record::accepted);
    assert_eq!(stored.filter(|stored| stored.digest == digest).count(), 1);
}

#[test]
fn an_opening_binds_a_restarted_replica_although_no_record_of_its_own_names_the_proposal() {
    let (mut cluster, primary, [next, other, me], at) = still();
    let envelope = cluster.envelope(other);
    let batch = body(vec![envelope.clone()]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    let mut prepared: Vec<_> =
        (2..at).map(|at| certificate(&cluster, [next, other], at, Digest([at as u8; 32]))).collect();
    prepared.push(certificate(&cluster, [next, other], at, digest));
    open(&mut cluster, me, 1, prepared);
    let voted = |message: &Message| matches!(message, Message::Prepare(it) if it.view == 1 && it.sequence == at);
    assert!(has_sent(&cluster, me, voted), "the body is stored since view 0");
    cluster.start(me);
    cluster.nodes[me].sent.clear();
    let second = pre_prepare(&cluster, 1, at, Body { envelopes: vec![envelope], ..flagged() }.to_bytes());
    cluster.inject(next, me, &second);
    assert!(!has_sent(&cluster, me, votes));
    assert_eq!(cluster.nodes[me].evidence.len(), 1);
    // It says its vote again when it is asked, in the view that it is in.
    cluster.inject(other, me, &status(1, at - 1));
    assert!(has_sent(&cluster, me, voted));
}

fn flagged() -> Body {
    Body { proposed_time_ms: super::cluster::NOW_MS, checkpoint: true, ..Body::default() }
}

#[test]
fn a_restarted_replica_has_voted_on_no_body_that_it_has_not_stored() {
    let (mut cluster, _, [next, other, me], at) = still();
    let batch = body(vec![cluster.envelope(other)]);
    let digest = Body::digest(&batch);
    let mut prepared: Vec<_> =
        (2..at).map(|at| certificate(&cluster, [next, other], at, Digest([at as u8; 32]))).collect();
    prepared.push(certificate(&cluster, [next, other], at, digest));
    open(&mut cluster, me, 1, prepared);
    cluster.nodes[me].sent.clear();
    cluster.start(me);
    cluster.inject(other, me, &status(1, at - 1));
    for from in [cluster.primary_of(0), other] {
        let vote = prepare(&cluster, from, 1, at, digest);
        cluster.inject(from, me, &vote);
    }
    assert!(!has_sent(&cluster, me, votes), "it asks for the body first");
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Fetch(it) if it.sequence == at)));
    // When it comes, it is stored before the vote on it is said.
    cluster.nodes[me].slow_disk = true;
    let proposal = pre_prepare(&cluster, 1, at, batch);
    cluster.inject(next, me, &proposal);
    assert!(!has_sent(&cluster, me, votes));
    let stored = cluster.nodes[me].records.iter().filter_map(record::accepted);
    assert_eq!(stored.filter(|stored| stored.digest == digest).count(), 1);
    cluster.sync_disk(me);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Prepare(it) if it.sequence == at)));
}

#[test]
fn a_vote_of_an_earlier_view_that_becomes_durable_late_is_no_vote_of_this_one() {
    let (mut cluster, primary, [next, other, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    let batch = body(vec![cluster.envelope(other)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch.clone());
    cluster.inject(primary, me, &proposal);
    let first = issued(&cluster, me);
    let mut prepared: Vec<_> =
        (2..at).map(|at| certificate(&cluster, [next, other], at, Digest([at as u8; 32]))).collect();
    prepared.push(certificate(&cluster, [next, other], at, digest));
    open(&mut cluster, me, 1, prepared);
    for from in [primary, other] {
        let vote = prepare(&cluster, from, 1, at, digest);
        cluster.inject(from, me, &vote);
    }
    // The acceptance in view 0 is durable now, and the opening of view 1 is not.
    cluster.input(me, Input::Persisted(crate::PersistId(first)));
    let in_view_one = |message: &Message| match message {
        Message::Prepare(it) => it.view == 1,
        Message::Commit(it) => it.view == 1,
        _ => false,
    };
    assert!(!has_sent(&cluster, me, in_view_one));
    let certified = |cluster: &Cluster| {
        let records = cluster.nodes[me].records.iter().filter_map(|record| Record::parse(record).ok());
        records.filter(|(_, record)| matches!(record, Record::Prepared(it) if it.view == 1)).count()
    };
    assert_eq!(certified(&cluster), 0, "nor is there a certificate of view 1");
    cluster.sync_disk(me);
    assert_eq!(certified(&cluster), 1);
}

/// The id of the last record that a node's replica asked for in this life.
fn issued(cluster: &Cluster, index: usize) -> u64 {
    let id = |step: &super::cluster::Step| match step {
        super::cluster::Step::Performed(at, crate::Output::Persist { id, .. }) if *at == index => Some(id.0),
        _ => None,
    };
    cluster.steps.iter().rev().find_map(id).unwrap()
}

#[test]
fn a_view_of_which_only_the_mark_is_left_is_not_voted_in() {
    let (mut cluster, primary, [.., me], at) = still();
    let node = &mut cluster.nodes[me];
    let certificate = node.stable.clone().unwrap();
    let mark = |changing| Record::Stable(StableMark { view: 3, changing, certificate: certificate.clone() });
    for changing in [false, true] {
        cluster.nodes[me].records = vec![mark(changing).to_journal(1)];
        cluster.nodes[me].sent.clear();
        cluster.start(me);
        assert_eq!(
            (cluster.replica(me).view(), cluster.replica(me).is_voting()),
            (4, false),
            "only a later one is safe"
        );
        let batch = body(vec![cluster.envelope(primary)]);
        for view in [0, 3] {
            let proposal = pre_prepare(&cluster, view, at, batch.clone());
            cluster.inject(cluster.primary_of(view), me, &proposal);
        }
        assert!(!has_sent(&cluster, me, votes));
    }
}

#[test]
fn a_stable_checkpoint_is_recorded_with_the_view() {
    let mut cluster = Cluster::new(4);
    let stopped = cluster.primary_of(0);
    let me = cluster.primary_of(3);
    cluster.cut_off(&[stopped]);
    cluster.submit(me);
    cluster.pass(1_700);
    let marks = cluster.nodes[me].records.iter().filter_map(|record| match Record::parse(record) {
        Ok((_, Record::Stable(mark))) => Some((mark.view, mark.changing, mark.certificate.checkpoint.height)),
        _ => None,
    });
    assert_eq!(marks.last(), Some((1, false, cluster.replica(me).stable())));
}

#[test]
fn a_signature_under_a_state_that_the_ledger_has_lost_is_not_shown() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 2);
    let me = 1;
    let other = 2;
    cluster.pass_only(|_, _, message| !matches!(message, Message::Checkpoint(_) | Message::Stable(_)));
    for _ in 0..3 {
        cluster.submit(other);
    }
    cluster.pass_only(|_, _, _| false);
    let height = cluster.nodes[me].ledger.height();
    let lost = cluster.replica(me).stable();
    assert!(height > lost + 1);
    cluster.nodes[me].ledger.truncate(lost);
    cluster.fetches_blocks = false;
    let shown = |cluster: &Cluster| cluster.nodes[me].sent.iter().any(|(_, it)| matches!(it, Message::Checkpoint(_)));
    // It executes nothing again: the bodies' records are gone too.
    cluster.nodes[me].records.retain(|record| record::accepted(record).is_none());
    cluster.nodes[me].sent.clear();
    cluster.start(me);
    assert_eq!(cluster.nodes[me].ledger.height(), lost);
    cluster.inject(other, me, &status(0, lost));
    assert!(!shown(&cluster));
}

#[test]
fn each_record_is_needed_as_long_as_its_height_is_not_stable() {
    let checkpoint = {
        let cluster = Cluster::new(4);
        let node = &cluster.nodes[0];
        node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap()
    };
    let signature = Signature([0; 64]);
    let at = |height| {
        let checkpoint = waybill_types::Checkpoint { height, ..checkpoint.clone() };
        let certificate = Certificate { checkpoint: checkpoint.clone(), signatures: vec![] };
        let body = Bytes::new();
        let digest = Digest::ZERO;
        let prepared =
            crate::message::Prepared { view: 0, sequence: height, digest, proposal: signature, prepares: vec![] };
        [
            Record::Accepted(record::Accepted { view: 0, sequence: height, proposal: signature, body: body.clone() }),
            Record::Learned(record::Learned { view: 0, sequence: height, body }),
            Record::Prepared(prepared),
            Record::Checkpoint(CheckpointVote { checkpoint, signature }),
            Record::Stable(StableMark { view: 0, changing: false, certificate }),
        ]
    };
    let needed = |height| at(height).map(|record| record::needed(&record.to_journal(1), 10));
    assert_eq!(needed(9), [false; 5]);
    assert_eq!(needed(10), [false, false, false, false, true], "the newest mark stays");
    assert_eq!(needed(11), [true; 5]);
    assert!(record::needed(&Bytes::from_static(b"damaged"), 10), "it is for the start to complain about");
}

#[test]
fn a_replica_below_its_views_beginning_votes_on_nothing_there_restarted_or_not() {
    let (mut cluster, primary, [next, other, me], at) = still();
    // The others have a checkpoint above what we have executed.
    let min = at + 2;
    let mut checkpoint = {
        let node = &cluster.nodes[0];
        node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap()
    };
    checkpoint.height = min;
    let others = [primary, next, other];
    let sign = |index: usize| crate::Signatures::sign(&cluster.nodes[index].keys, checkpoint.text().as_bytes());
    let mut signatures: Vec<_> = others.iter().map(|index| (*index as u8, sign(*index))).collect();
    signatures.sort_by_key(|(index, _)| *index);
    let stable = Some(Certificate { checkpoint: checkpoint.clone(), signatures });
    let config = cluster.nodes[0].config.clone();
    let content = ViewChangeContent { stable, prepared: vec![] };
    let mut view_changes: Vec<_> = others.iter().map(|index| view_change(&config, *index as u8, 1, &content)).collect();
    view_changes.sort_by_key(|view_change| view_change.replica);
    let content = crate::message::NewViewContent { view_changes, proposals: vec![] }.to_bytes();
    let digest = crate::message::NewView::digest(&content);
    let signature = super::normal::signed(&cluster, next, crate::vote::Kind::NewView, 1, 0, &digest);
    cluster.inject(next, me, &Message::NewView(crate::message::NewView { view: 1, content, signature }));
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (1, true));
    for restarted in [false, true] {
        if restarted {
            cluster.start(me);
        }
        let batch = body(vec![cluster.envelope(primary)]);
        let proposal = pre_prepare(&cluster, 1, at, batch);
        cluster.inject(next, me, &proposal);
        assert!(!has_sent(&cluster, me, votes), "restarted: {restarted}");
        let refused = Event::ProposalRefused { sequence: at, why: "below where its view begins" };
        assert!(cluster.nodes[me].events.contains(&refused));
        cluster.nodes[me].events.clear();
    }
}

#[test]
fn a_proposal_of_the_view_before_gets_no_vote_in_this_one() {
    let (mut cluster, primary, [next, other, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    let old = body(vec![cluster.envelope(other)]);
    let proposal = pre_prepare(&cluster, 0, at, old.clone());
    cluster.inject(primary, me, &proposal);
    open(&mut cluster, me, 1, vec![]);
    let new = body(vec![cluster.envelope(primary)]);
    let proposal = pre_prepare(&cluster, 1, at, new.clone());
    cluster.inject(next, me, &proposal);
    cluster.sync_disk(me);
    let prepares = cluster.nodes[me].sent.iter().filter_map(|(_, message)| match message {
        Message::Prepare(it) if it.view == 1 => Some(it.digest),
        _ => None,
    });
    assert_eq!(prepares.collect::<Vec<_>>(), [Body::digest(&new)]);
}

#[test]
fn blocks_that_were_fetched_are_what_the_next_proposals_follow() {
    let (mut cluster, primary, [one, other, me], at) = still();
    let mine = cluster.envelope(one);
    let theirs = cluster.envelope(other);
    let accepted = pre_prepare(&cluster, 0, at, body(vec![mine.clone()]));
    cluster.inject(primary, me, &accepted);
    // Another body was decided and certified: its block comes from a peer.
    let node = &mut cluster.nodes[me];
    node.ledger.apply(body(vec![theirs]), 16);
    let checkpoint = node.ledger.checkpoint(&node.config, at).unwrap();
    let origins = node.ledger.origins();
    let others = [primary, one, other];
    let sign = |index: usize| crate::Signatures::sign(&cluster.nodes[index].keys, checkpoint.text().as_bytes());
    let mut signatures: Vec<_> = others.iter().map(|index| (*index as u8, sign(*index))).collect();
    signatures.sort_by_key(|(index, _)| *index);
    let certificate = Certificate { checkpoint, signatures };
    cluster.input(me, Input::Synced { certificate, origins, executed: at, ends_epoch: false });
    assert_eq!(cluster.replica(me).stable(), at);
    let next = pre_prepare(&cluster, 0, at + 1, body(vec![mine]));
    cluster.inject(primary, me, &next);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Prepare(it) if it.sequence == at + 1)));
}

#[test]
fn what_a_view_proposes_above_the_window_is_voted_on_when_the_window_has_moved_and_once() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 4);
    let stopped = cluster.primary_of(0);
    let me = cluster.primary_of(3);
    cluster.pass_only(|_, _, message| !matches!(message, Message::Commit(it) if it.view == 0));
    for _ in 0..4 {
        cluster.submit(me);
    }
    cluster.pass_only(move |from, to, message| {
        let stale = matches!(message, Message::Commit(it) if it.view == 0);
        usize::from(from) != stopped && usize::from(to) != stopped && !stale
    });
    cluster.pass(3_000);
    assert!(cluster.replica(me).view() >= 1);
    let mut said = alloc::collections::BTreeMap::new();
    for (to, message) in &cluster.nodes[me].sent {
        if let (crate::To::All, Message::Prepare(it)) = (to, message) {
            *said.entry((it.view, it.sequence)).or_insert(0) += 1;
        }
    }
    assert!(said.values().all(|times| *times == 1), "{said:?}");
    assert!(cluster.replica(me).stable() > 4, "several checkpoints lie within");
}

#[test]
fn a_new_primary_is_told_at_once_of_what_waits() {
    let mut cluster = Cluster::new(4);
    let stopped = cluster.primary_of(0);
    let next = cluster.primary_of(1);
    let me = cluster.primary_of(3);
    cluster.cut_off(&[stopped]);
    let envelope = cluster.envelope(me);
    cluster.input(me, Input::Submit(envelope.clone()));
    cluster.pass_only(move |from, to, message| {
        usize::from(from) != stopped && usize::from(to) != stopped && !matches!(message, Message::Complain(_))
    });
    let wish =
        Message::Status(Status { view: 0, changing: false, wish: 1, stable: 0, executed: 0, slots: Bytes::new() });
    for to in 0..4 {
        for from in (0..4).filter(|from| *from != to) {
            cluster.inject(from, to, &wish);
        }
    }
    cluster.run();
    assert_eq!(cluster.replica(me).view(), 1);
    let told = cluster.nodes[me]
        .sent
        .iter()
        .any(|(to, message)| *to == crate::To::One(next as u8) && *message == Message::Submit(envelope.clone()));
    assert!(told, "without a millisecond's delay");
    assert_eq!(cluster.effective(me).len(), 1);
}

#[test]
fn nobody_has_to_fetch_the_first_body() {
    let mut cluster = Cluster::stopped(4, |_| {});
    let primary = cluster.primary_of(0);
    let late = cluster.primary_of(3);
    cluster.pass_only(move |_, to, message| {
        let hidden = matches!(message, Message::PrePrepare(_)) && usize::from(to) == late;
        !hidden && !matches!(message, Message::Commit(_))
    });
    (0..4).for_each(|index| cluster.start(index));
    cluster.run();
    cluster.pass_only(move |from, to, message| {
        let hidden = matches!(message, Message::Body(_)) || matches!(message, Message::Commit(it) if it.view == 0);
        usize::from(from) != primary && usize::from(to) != primary && !hidden
    });
    cluster.pass(2_000);
    assert_eq!(cluster.nodes[late].ledger.block(1).unwrap().body, cluster.nodes[late].config.first_body);
    assert!(!has_sent(&cluster, late, |message| matches!(message, Message::Fetch(_))));
}

#[test]
fn a_replica_that_runs_for_long_holds_no_more_than_one_that_has_just_begun() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 2);
    let weight = |cluster: &mut Cluster| {
        for _ in 0..40 {
            (0..4).for_each(|index| cluster.submit(index));
            cluster.pass(30);
        }
        let replica = cluster.replica(1);
        alloc::format!("{:?}{:?}{:?}", replica.log, replica.checkpoints, replica.submissions).len()
    };
    let before = weight(&mut cluster);
    let after = (0..3).map(|_| weight(&mut cluster)).max().unwrap();
    assert!(after < before + 1_000, "{before} grew to {after}");
}

#[test]
fn under_load_without_an_end_a_checkpoint_comes_before_the_backups_lose_patience() {
    let mut cluster = Cluster::with(4, |config| {
        config.checkpoint_interval = 1_000_000;
        config.limits.window = 1;
        config.limits.body_envelopes = 1;
    });
    let primary = cluster.primary_of(0);
    let stable = cluster.replica(primary).stable();
    cluster.nodes.iter_mut().for_each(|node| node.slow_disk = true);
    // A block in ten milliseconds, and two envelopes that want to be in it: the queue never runs empty.
    for _ in 0..100 {
        for _ in 0..2 {
            let envelope = cluster.envelope(primary);
            cluster.input(primary, Input::Submit(envelope));
        }
        for _ in 0..4 {
            (0..4).for_each(|index| cluster.sync_disk(index));
            cluster.run();
        }
        cluster.pass(10);
    }
    assert!(cluster.heights()[primary] > 50);
    assert!(cluster.replica(primary).submissions.count(waybill_types::NodeId(primary as u32)) > 50);
    assert!(cluster.replica(primary).stable() > stable, "within a second");
    assert_eq!(cluster.replica(primary).view(), 0);
}
