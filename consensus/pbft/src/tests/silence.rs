//! Tests that votes are sent before they are durable, and that a replica stays silent on them after a machine crash.

use super::cluster::{Cluster, body};
use super::normal::{has_sent, pre_prepare, prepare};
use super::opening::view_change;
use super::votes::{certificate, commit, open, still};
use crate::Sequence;
use crate::io::{Event, Output, Reason};
use crate::message::{FetchedBody, Message, NewViewContent, Prepared, ViewChangeContent};
use crate::record;
use crate::replica::silence::Silence;
use crate::tests::cluster::Step;
use alloc::vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest};

fn prepares(message: &Message) -> bool {
    matches!(message, Message::Prepare(_))
}

fn commits(message: &Message) -> bool {
    matches!(message, Message::Commit(_))
}

/// Shows a proposal of view 0 to a backup.
pub(super) fn propose(cluster: &mut Cluster, me: usize, at: Sequence) -> Bytes {
    let primary = cluster.primary_of(0);
    let batch = body(vec![cluster.envelope(primary)]);
    let proposal = pre_prepare(cluster, 0, at, batch.clone());
    cluster.inject(primary, me, &proposal);
    batch
}

/// A backup that has said a prepare at `at`, and whose machine has stopped then.
fn forgetful() -> (Cluster, usize, Sequence, Bytes) {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 64);
    cluster.pass_only(|_, _, _| false);
    let me = cluster.primary_of(3);
    let at = cluster.heights()[0] + 1;
    cluster.nodes[me].sent.clear();
    cluster.nodes[me].slow_disk = true;
    let batch = propose(&mut cluster, me, at);
    cluster.write_disk(me);
    assert!(has_sent(&cluster, me, prepares));
    cluster.stop_machine(me);
    cluster.nodes[me].slow_disk = false;
    cluster.nodes[me].sent.clear();
    cluster.start(me);
    (cluster, me, at, batch)
}

#[test]
fn a_prepare_is_said_when_it_is_written_and_a_commit_when_it_is_durable() {
    let (mut cluster, primary, [one, other, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    let digest = Body::digest(&propose(&mut cluster, me, at));
    assert!(!has_sent(&cluster, me, prepares));
    cluster.write_disk(me);
    assert!(has_sent(&cluster, me, prepares));
    let vote = prepare(&cluster, one, 0, at, digest);
    cluster.inject(one, me, &vote);
    cluster.write_disk(me);
    assert!(!has_sent(&cluster, me, commits));
    for from in [primary, one, other] {
        cluster.inject(from, me, &commit(0, at, digest));
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1, "nor does a body execute that is only written");
    cluster.sync_disk(me);
    assert!(has_sent(&cluster, me, commits));
    assert_eq!(cluster.nodes[me].ledger.height(), at);
}

#[test]
fn a_round_costs_each_replica_one_sync_before_its_commit() {
    let mut cluster = Cluster::new(4);
    cluster.steps.clear();
    cluster.submit(0);
    for node in 0..4 {
        let own = cluster.steps.iter().filter_map(|step| match step {
            Step::Performed(at, output) if *at == node => Some(output),
            _ => None,
        });
        let before = own.take_while(|output| !matches!(output, Output::Execute { .. }));
        let syncs = before.filter(|output| matches!(output, Output::Persist { sync: true, .. } | Output::Sync(_)));
        assert_eq!(syncs.count(), 1, "{node}");
    }
}

#[test]
fn a_decided_body_that_is_only_written_is_synced_once() {
    let (mut cluster, primary, [one, other, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    let digests = [at, at + 1].map(|at| Body::digest(&propose(&mut cluster, me, at)));
    cluster.write_disk(me);
    cluster.steps.clear();
    for (digest, at) in digests.into_iter().zip(at..) {
        for from in [primary, one, other] {
            cluster.inject(from, me, &commit(0, at, digest));
        }
    }
    let syncs = cluster.steps.iter().filter(|step| matches!(step, Step::Performed(_, Output::Sync(_))));
    assert_eq!(syncs.count(), 1, "no certificate of its own will do that");
}

#[test]
fn a_replica_whose_machine_has_stopped_says_nothing_new_where_it_can_have_spoken() {
    let (mut cluster, me, at, mut batch) = forgetful();
    let window = cluster.nodes[me].config.limits.window;
    let last = at - 1 + 4 * window;
    let again = pre_prepare(&cluster, 0, at, batch.clone());
    cluster.inject(cluster.primary_of(0), me, &again);
    for sequence in at..=last + 1 {
        if sequence > at {
            batch = propose(&mut cluster, me, sequence);
        }
        assert_eq!(has_sent(&cluster, me, prepares), sequence > last, "{sequence} of {last}");
        let digest = Body::digest(&batch);
        for from in (0..4).filter(|from| *from != me) {
            cluster.inject(from, me, &commit(0, sequence, digest));
        }
        assert_eq!(cluster.nodes[me].ledger.height(), sequence, "it executes what the others decide");
    }
}

#[test]
fn its_silence_outlasts_a_crash_of_the_process_and_ends_with_the_view() {
    let (mut cluster, me, at, batch) = forgetful();
    cluster.crash(me, true);
    cluster.start(me);
    let again = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(cluster.primary_of(0), me, &again);
    assert!(!has_sent(&cluster, me, prepares));
    open(&mut cluster, me, 1, vec![]);
    let next = cluster.primary_of(1);
    let batch = body(vec![cluster.envelope(next)]);
    let proposal = pre_prepare(&cluster, 1, at, batch);
    cluster.inject(next, me, &proposal);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Prepare(it) if it.view == 1)));
}

#[test]
fn a_crash_of_the_process_alone_or_an_orderly_end_silences_nobody() {
    for orderly in [false, true] {
        let (mut cluster, _, [.., me], at) = still();
        if orderly {
            let mut out = vec![];
            cluster.nodes[me].replica.take().unwrap().close(&mut out);
            let Some(Output::Persist { record, .. }) = out.pop() else { panic!("it notes its end") };
            cluster.nodes[me].records.push(record);
            cluster.nodes[me].boots += 1;
        } else {
            cluster.crash(me, true);
        }
        cluster.start(me);
        propose(&mut cluster, me, at);
        assert!(has_sent(&cluster, me, prepares), "orderly: {orderly}");
    }
}

#[test]
fn its_own_lost_vote_shown_to_it_is_no_reason_to_stop() {
    let (mut cluster, me, at, batch) = forgetful();
    let digest = Body::digest(&batch);
    let vote = prepare(&cluster, me, 0, at, digest);
    assert!(matches!(vote, Message::Prepare(_)));
    assert!(cluster.nodes[me].replica.as_mut().unwrap().remembers_vote(0, at, &mut vec![]));
    let window = cluster.nodes[me].config.limits.window;
    let beyond = at + 4 * window;
    assert!(!cluster.nodes[me].replica.as_mut().unwrap().remembers_vote(0, beyond, &mut vec![]));
}

#[test]
fn a_primary_whose_machine_has_stopped_leads_its_view_no_more_and_wishes_for_the_next() {
    let (mut cluster, me, _, _) = still();
    cluster.nodes[me].slow_disk = true;
    let envelope = cluster.envelope(me);
    cluster.input(me, crate::Input::Submit(envelope.clone()));
    cluster.write_disk(me);
    let proposes = |message: &Message| matches!(message, Message::PrePrepare(_));
    assert!(has_sent(&cluster, me, proposes));
    cluster.stop_machine(me);
    cluster.nodes[me].slow_disk = false;
    cluster.nodes[me].sent.clear();
    cluster.start(me);
    assert!(cluster.nodes[me].events.contains(&Event::ViewWished { view: 1, reason: Reason::Loss }));
    cluster.input(me, crate::Input::Submit(envelope));
    assert!(!has_sent(&cluster, me, proposes));
}

#[test]
fn when_all_machines_have_stopped_the_next_view_begins_without_a_timeout() {
    let mut cluster = Cluster::new(4);
    cluster.submit(1);
    (0..4).for_each(|node| cluster.stop_machine(node));
    (0..4).for_each(|node| cluster.start(node));
    cluster.heal();
    assert!((0..4).all(|node| cluster.replica(node).view() == 1 && cluster.replica(node).is_voting()));
    let height = cluster.heights()[0];
    cluster.submit(2);
    assert!(cluster.heights().iter().all(|now| *now > height));
}

#[test]
fn nothing_is_said_early_in_a_view_whose_opening_is_not_durable() {
    let (mut cluster, _, [next, _, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    open(&mut cluster, me, 1, vec![]);
    let batch = body(vec![cluster.envelope(next)]);
    let proposal = pre_prepare(&cluster, 1, at, batch);
    cluster.inject(next, me, &proposal);
    cluster.write_disk(me);
    assert!(!has_sent(&cluster, me, prepares));
    cluster.sync_disk(me);
    assert!(has_sent(&cluster, me, prepares));
}

#[test]
fn nothing_is_said_early_before_the_run_of_the_machine_is_noted() {
    let (mut cluster, _, [.., me], at) = still();
    cluster.crash(me, true);
    cluster.nodes[me].boots += 1;
    cluster.nodes[me].slow_disk = true;
    // It was stopped in order, so that it may speak.
    let boot = record::Boot { boot: [0; 16], view: 0, silent_until: 0 };
    cluster.nodes[me].records.push(record::Record::Boot(boot).to_journal(1));
    cluster.start(me);
    propose(&mut cluster, me, at);
    cluster.write_disk(me);
    assert!(!has_sent(&cluster, me, prepares));
    cluster.sync_disk(me);
    assert!(has_sent(&cluster, me, prepares));
}

#[test]
fn the_first_body_of_an_epoch_is_durable_before_it_is_spoken_of() {
    let (mut cluster, _, [.., me], at) = still();
    cluster.nodes[me].slow_disk = true;
    cluster.nodes[me].replica.as_mut().unwrap().silence = Silence::default();
    propose(&mut cluster, me, at);
    cluster.write_disk(me);
    assert!(!has_sent(&cluster, me, prepares), "a loss would leave no trace of it");
    cluster.sync_disk(me);
    assert!(has_sent(&cluster, me, prepares));
}

#[test]
fn what_was_executed_and_not_signed_before_a_restart_is_signed_after_it() {
    let (cluster, _, [.., me], _) = still();
    let node = &cluster.nodes[me];
    let height = node.ledger.height();
    let checkpoint = node.ledger.checkpoint(&node.config, height).unwrap();
    let restored = |checkpoints| crate::Restored {
        executed: height,
        origins: node.ledger.origins(),
        checkpoints,
        ..crate::Restored::default()
    };
    let signs = |restored| {
        let mut out = vec![];
        let keys = crate::simulator::keys::Keys::of(me as u8, false);
        crate::Replica::start(node.config.clone(), keys, restored, 0, &mut out).unwrap();
        let records = out.iter().filter_map(|output| match output {
            Output::Persist { record, .. } => crate::record::checkpointed(record),
            _ => None,
        });
        records.collect::<alloc::vec::Vec<_>>()
    };
    assert_eq!(signs(restored(vec![checkpoint.clone()])), [height]);
    assert!(signs(restored(vec![])).is_empty());
    let foreign = waybill_types::Checkpoint { epoch: 9, head: Digest::ZERO, ..checkpoint };
    assert!(signs(restored(vec![foreign])).is_empty(), "an earlier epoch's is not ours to sign");
}

/// A replica asks for view 1, and shows what it has prepared.
fn asks(cluster: &Cluster, from: usize, prepared: Vec<Prepared>) -> Message {
    let content = ViewChangeContent { stable: cluster.nodes[0].stable.clone(), prepared };
    Message::ViewChange(view_change(&cluster.nodes[0].config, from as u8, 1, &content))
}

fn opens(message: &Message) -> bool {
    matches!(message, Message::NewView(_))
}

#[test]
fn a_view_does_not_depend_on_a_body_that_only_a_faulty_replica_can_have() {
    let (mut cluster, primary, [next, bad, other], at) = still();
    let lost = certificate(&cluster, [other, bad], at, Digest([7; 32]));
    for (from, prepared) in [(bad, vec![lost]), (primary, vec![])] {
        let asked = asks(&cluster, from, prepared);
        cluster.inject(from, next, &asked);
    }
    assert!(has_sent(&cluster, next, |message| matches!(message, Message::Fetch(it) if it.sequence == at)));
    assert!(!has_sent(&cluster, next, opens), "two of three that it can use");
    let asked = asks(&cluster, other, vec![]);
    cluster.inject(other, next, &asked);
    assert!(has_sent(&cluster, next, opens));
}

#[test]
fn a_new_primary_fetches_what_it_is_to_bring_back_and_then_opens_its_view() {
    let (mut cluster, primary, [next, one, other], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    for from in [one, other] {
        let prepared = vec![certificate(&cluster, [one, other], at, Body::digest(&batch))];
        let asked = asks(&cluster, from, prepared);
        cluster.inject(from, next, &asked);
    }
    assert!(!has_sent(&cluster, next, opens));
    cluster.inject(one, next, &Message::Body(FetchedBody { sequence: at, body: batch }));
    assert!(has_sent(&cluster, next, opens));
}

#[test]
fn a_new_primary_that_crashes_before_it_keeps_a_body_proposes_nothing_else_in_its_place() {
    let mut without_body = 0;
    for output in 0..8 {
        let (mut cluster, primary, [next, one, other], at) = still();
        let batch = body(vec![cluster.envelope(primary)]);
        let digest = Body::digest(&batch);
        for from in [one, other] {
            let asked = asks(&cluster, from, vec![certificate(&cluster, [one, other], at, digest)]);
            cluster.inject(from, next, &asked);
        }
        cluster.crash_keeps_all = true;
        cluster.nodes[next].crash_after = Some(output);
        let fetched = Message::Body(FetchedBody { sequence: at, body: batch });
        cluster.inject(one, next, &fetched);
        cluster.crash(next, true);
        cluster.start(next);
        let replica = cluster.replica(next);
        let lacks_body = replica.log.get(at).is_some_and(|slot| slot.body(&digest).is_none());
        without_body += usize::from((replica.view(), replica.is_voting(), lacks_body) == (1, true, true));
        let envelope = cluster.envelope(next);
        cluster.input(next, crate::Input::Submit(envelope));
        let proposes_another = |message: &Message| matches!(message, Message::PrePrepare(it) if it.sequence == at);
        assert!(!has_sent(&cluster, next, proposes_another), "before output {output}");
    }
    assert!(without_body > 0, "it has opened the view, and lacks the body");
}

#[test]
fn a_body_that_makes_several_view_changes_usable_at_once_opens_the_view_with_a_quorum_of_them() {
    let (mut cluster, primary, [next, one, other], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    for (from, is_shown) in [(one, true), (other, true), (primary, false)] {
        let prepared = is_shown.then(|| certificate(&cluster, [one, other], at, Body::digest(&batch)));
        let asked = asks(&cluster, from, prepared.into_iter().collect());
        cluster.inject(from, next, &asked);
    }
    assert!(!has_sent(&cluster, next, opens), "its own and one other");
    cluster.inject(one, next, &Message::Body(FetchedBody { sequence: at, body: batch }));
    let opening = cluster.nodes[next].sent.iter().find_map(|(_, message)| match message {
        Message::NewView(opening) => Some(NewViewContent::from_bytes(&opening.content).unwrap()),
        _ => None,
    });
    assert_eq!(opening.unwrap().view_changes.len(), 3, "the others refuse a longer one");
}

#[test]
fn a_new_primary_that_is_shown_two_bodies_for_one_place_fetches_both() {
    let (mut cluster, primary, [next, one, other], at) = still();
    let batches = [body(vec![cluster.envelope(primary)]), body(vec![])];
    for (from, batch) in [one, other].into_iter().zip(&batches) {
        let prepared = vec![certificate(&cluster, [one, other], at, Body::digest(batch))];
        let asked = asks(&cluster, from, prepared);
        cluster.inject(from, next, &asked);
    }
    for (from, body) in [one, other].into_iter().zip(batches) {
        assert!(!has_sent(&cluster, next, opens));
        cluster.inject(from, next, &Message::Body(FetchedBody { sequence: at, body }));
    }
    assert!(has_sent(&cluster, next, opens));
}
