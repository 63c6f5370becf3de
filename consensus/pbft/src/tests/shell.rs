//! Tests a shell that breaks its contract. The replica must report it, and still never contradict its own votes.

use super::cluster::{Cluster, body};
use super::normal::{has_sent, pre_prepare};
use crate::io::{Event, Input, PersistId, Restored};
use crate::journal::{DeferredAction, Journal};
use crate::message::{Commit, Message};
use crate::record::{Learned, Record};
use crate::simulator::keys::Keys;
use crate::{Config, ConfigError, Replica, StartError};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Checkpoint, Digest};

fn complaints(cluster: &Cluster, index: usize) -> usize {
    let complaint = |event: &&Event| matches!(event, Event::ShellMisbehaved(_));
    cluster.nodes[index].events.iter().filter(complaint).count()
}

fn executed(cluster: &mut Cluster, index: usize, sequence: u64, checkpoint: Option<Checkpoint>) {
    cluster.input(index, Input::Executed { sequence, checkpoint, ends_epoch: false });
}

#[test]
fn our_own_messages_and_those_of_strangers_count_for_nobody() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[0] + 1;
    let body = body(vec![cluster.envelope(primary)]);
    let commit = Message::Commit(Commit { view: 0, sequence: at, digest: Body::digest(&body) });
    let proposal = pre_prepare(&cluster, 0, at, body);
    cluster.inject(primary, me, &proposal);
    for from in [primary, cluster.primary_of(1), me, 4, 255] {
        cluster.inject(from, me, &commit);
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1, "two commits of four");
    assert_eq!(complaints(&cluster, me), 3);
    let reported = complaints(&cluster, me);
    for peer in [me, 4, 255] {
        cluster.nodes[me].sent.clear();
        cluster.input(me, Input::Reconnected { peer: peer as u8 });
        assert!(cluster.nodes[me].sent.is_empty());
    }
    assert_eq!(complaints(&cluster, me), reported);
}

#[test]
fn a_record_that_was_never_asked_for_makes_none_to_come_durable() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.nodes[me].slow_disk = true;
    cluster.pass_only(|_, _, _| false);
    cluster.input(me, Input::Persisted(PersistId(1_000_000)));
    assert_eq!(complaints(&cluster, me), 1);
    let at = cluster.heights()[0] + 1;
    let body = body(vec![cluster.envelope(primary)]);
    let proposal = pre_prepare(&cluster, 0, at, body);
    cluster.nodes[me].sent.clear();
    cluster.inject(primary, me, &proposal);
    assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Prepare(_))));
    cluster.sync_disk(me);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Prepare(_))));
}

#[test]
fn reports_of_the_disk_that_come_out_of_order_undo_nothing() {
    let mut journal = Journal::new(1);
    let mut out = Vec::new();
    let record = Record::Learned(Learned { view: 0, sequence: 1, body: Bytes::new() });
    let then = || DeferredAction::Stored { sequence: 1, digest: Digest::ZERO };
    journal.persist(&record, then(), &mut out);
    journal.record(&record, true, &mut out);
    assert!(journal.pop().is_none(), "nothing is durable yet");
    journal.on_persisted(PersistId(2));
    journal.on_persisted(PersistId(1));
    journal.when_durable(then());
    journal.when_written(then());
    assert_eq!(core::iter::from_fn(|| journal.pop()).count(), 3, "all of it still is");
}

#[test]
fn executions_count_once_in_order_and_only_those_that_were_asked_for() {
    let mut cluster = Cluster::new(4);
    let me = cluster.primary_of(2);
    cluster.submit(me);
    cluster.pass(100);
    let height = cluster.nodes[me].ledger.height();
    let stable = cluster.replica(me).stable();
    let sent = cluster.nodes[me].sent.len();
    executed(&mut cluster, me, height, None);
    assert_eq!((complaints(&cluster, me), cluster.replica(me).executed()), (0, height), "once more");
    for wrong in [height + 1, height + 2, u64::MAX] {
        executed(&mut cluster, me, wrong, None);
    }
    assert_eq!((complaints(&cluster, me), cluster.replica(me).executed()), (3, height));
    assert_eq!((cluster.replica(me).stable(), cluster.nodes[me].sent.len()), (stable, sent));
}

#[test]
fn a_state_of_another_ledger_or_height_is_not_signed() {
    for wrong in [
        |checkpoint: &mut Checkpoint| checkpoint.height += 1,
        |checkpoint: &mut Checkpoint| checkpoint.epoch += 1,
        |checkpoint: &mut Checkpoint| checkpoint.cluster = waybill_types::ClusterId(Digest::ZERO),
    ] {
        let (mut replica, height) = lone_replica();
        let config = replica.config.clone();
        let mut out = Vec::new();
        let mut checkpoint = Checkpoint {
            network: config.network,
            ledger: config.ledger,
            cluster: config.cluster,
            epoch: 1,
            height,
            head: Digest::ZERO,
            time_ms: 0,
            tree_size: 0,
            tree_root: Digest::ZERO,
            state_root: Digest::ZERO,
        };
        wrong(&mut checkpoint);
        let input = Input::Executed { sequence: height, checkpoint: Some(checkpoint), ends_epoch: false };
        replica.handle(1, input, &mut out);
        let signed = out.iter().filter(|output| matches!(output, crate::Output::Persist { .. })).count();
        let named = out.iter().filter(|output| matches!(output, crate::Output::Event(Event::ShellMisbehaved(_))));
        assert_eq!((signed, named.count()), (0, 1));
    }
}

/// A replica alone that has been told to execute the first body.
fn lone_replica() -> (Replica<Keys>, u64) {
    let config = Cluster::stopped(1, |_| {}).nodes[0].config.clone();
    let mut out = Vec::new();
    let mut replica = Replica::start(config, Keys::of(0, false), Restored::default(), 0, &mut out).unwrap();
    let records = |out: &[crate::Output]| out.iter().filter(|it| matches!(it, crate::Output::Persist { .. })).count();
    for _ in 0..4 {
        let id = PersistId(records(&out) as u64);
        replica.handle(0, Input::Persisted(id), &mut out);
    }
    assert!(out.iter().any(|output| matches!(output, crate::Output::Execute { sequence: 1, .. })));
    assert!(!out.iter().any(|output| matches!(output, crate::Output::Send { .. })), "there is nobody to tell");
    (replica, 1)
}

#[test]
fn blocks_that_were_fetched_late_set_nothing_back() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 2);
    let me = cluster.primary_of(2);
    cluster.submit(me);
    cluster.pass(100);
    let (old, height, origins) = {
        let node = &cluster.nodes[me];
        (node.stable.clone().unwrap(), node.ledger.height(), node.ledger.origins())
    };
    for _ in 0..5 {
        cluster.submit(me);
    }
    cluster.pass(100);
    let before = (cluster.nodes[me].ledger.height(), cluster.replica(me).stable(), cluster.replica(me).executed());
    let late = Input::Synced { certificate: old, origins, executed: height, ends_epoch: false };
    cluster.input(me, late);
    cluster.run();
    let after = (cluster.nodes[me].ledger.height(), cluster.replica(me).stable(), cluster.replica(me).executed());
    assert_eq!(after, before);
    assert_eq!(cluster.replica(me).delivered.sequence, before.0);
    cluster.submit(me);
    cluster.pass(100);
    assert_eq!(cluster.effective(me).len(), 7);
    cluster.assert_agreement();
}

#[test]
fn a_configuration_that_makes_no_sense_starts_nothing() {
    let good = Cluster::stopped(4, |_| {}).nodes[0].config.clone();
    let error = |change: &dyn Fn(&mut Config)| {
        let mut config = good.clone();
        change(&mut config);
        Replica::start(config, Keys::of(0, false), Restored::default(), 0, &mut vec![]).err()
    };
    assert_eq!(error(&|_| {}), None);
    let of = |error: ConfigError| Some(StartError::Config(error));
    assert_eq!(error(&|config| config.me = 4), of(ConfigError::Membership));
    assert_eq!(error(&|config| config.first_body = Bytes::from_static(b"x")), of(ConfigError::FirstBody));
    assert_eq!(error(&|config| config.network.0 = Digest::ZERO), of(ConfigError::Cluster));
    assert_eq!(error(&|config| config.ledger.partition += 1), of(ConfigError::Cluster));
    let other = Body { proposed_time_ms: 99, ..Body::default() };
    let other = waybill_types::Codec::to_bytes(&other);
    assert_eq!(error(&|config| config.first_body = other.clone()), of(ConfigError::Cluster));
    assert_eq!(error(&|config| config.checkpoint_interval = 0), of(ConfigError::Range));
    assert_eq!(error(&|config| config.limits.window = 0), of(ConfigError::Range));
    assert_eq!(error(&|config| config.limits.slot_bodies = 1), of(ConfigError::Range));
    assert_eq!(error(&|config| config.timing.view_timeout_ms = 0), of(ConfigError::Range));
    assert_eq!(error(&|config| config.timing.status_interval_ms = u64::MAX), of(ConfigError::Range));
    assert_eq!(error(&|config| config.timing.view_timeout_doublings_max = 64), of(ConfigError::Range));
}

#[test]
fn a_replica_that_has_diverged_says_nothing_in_that_very_step() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let odd = cluster.primary_of(2);
    cluster.pass_only(move |_, to, message| usize::from(to) != odd || !matches!(message, Message::Checkpoint(_)));
    cluster.submit(primary);
    cluster.pass(100);
    let node = &cluster.nodes[odd];
    let mut checkpoint = node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap();
    checkpoint.state_root = Digest([0xbb; 32]);
    let mut votes = Vec::new();
    for from in (0..4).filter(|from| *from != odd) {
        let signature = crate::Signatures::sign(&cluster.nodes[from].keys, checkpoint.text().as_bytes());
        votes.push((from, crate::message::CheckpointVote { checkpoint: checkpoint.clone(), signature }));
    }
    for (from, vote) in &votes[..2] {
        cluster.inject(*from, odd, &Message::Checkpoint(vote.clone()));
    }
    // A timer runs out in the moment in which the last vote arrives.
    cluster.pass_only(|_, _, _| false);
    cluster.nodes[odd].sent.clear();
    cluster.now += 10_000;
    let (from, vote) = votes[2].clone();
    cluster.inject(from, odd, &Message::Checkpoint(vote));
    assert!(cluster.nodes[odd].diverged);
    assert!(cluster.nodes[odd].sent.is_empty(), "{:?}", cluster.nodes[odd].sent);
    assert_eq!(cluster.replica(odd).next_timeout(), None);
    assert!(!cluster.replica(odd).is_voting());
}

/// Gives a replica an input, and keeps what comes out from the shell.
fn withhold(cluster: &mut Cluster, index: usize, input: Input) -> Vec<crate::Output> {
    let mut out = Vec::new();
    cluster.nodes[index].replica.as_mut().unwrap().handle(cluster.now, input, &mut out);
    out
}

#[test]
fn a_ledger_that_is_slow_is_not_run_away_from_and_reports_in_order() {
    let mut cluster = Cluster::with(4, |config| config.limits.window = 1);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[0] + 1;
    let bodies: Vec<Bytes> = (0..6).map(|_| body(vec![cluster.envelope(primary)])).collect();
    // Two are decided, and the ledger has not said that it has executed them.
    let mut told = Vec::new();
    for (sequence, body) in (at..).zip(&bodies).take(2) {
        let proposal = pre_prepare(&cluster, 0, sequence, body.clone());
        cluster.inject(primary, me, &proposal);
        for from in (0..4).filter(|from| *from != me) {
            let commit = Message::Commit(Commit { view: 0, sequence, digest: Body::digest(body) });
            let input = Input::Message { from: from as u8, bytes: commit.to_wire(1) };
            told.extend(withhold(&mut cluster, me, input));
        }
    }
    let executions = told.iter().filter(|output| matches!(output, crate::Output::Execute { .. }));
    assert_eq!(executions.count(), 2);
    // What follows is agreed to up to four windows above what is executed, not above what is decided.
    for (sequence, body) in (at..).zip(&bodies).skip(2) {
        let proposal = pre_prepare(&cluster, 0, sequence, body.clone());
        cluster.inject(primary, me, &proposal);
    }
    let agreed =
        |sequence: u64| move |message: &Message| matches!(message, Message::Prepare(it) if it.sequence == sequence);
    assert!(has_sent(&cluster, me, agreed(at + 3)));
    assert!(!has_sent(&cluster, me, agreed(at + 4)));
    let named = |outputs: &[crate::Output]| {
        outputs.iter().filter(|output| matches!(output, crate::Output::Event(Event::ShellMisbehaved(_)))).count()
    };
    let report = |sequence| Input::Executed { sequence, checkpoint: None, ends_epoch: false };
    assert_eq!(named(&withhold(&mut cluster, me, report(at + 1))), 1, "the first one is missing");
    assert_eq!(cluster.replica(me).executed(), at - 1);
    assert_eq!(named(&withhold(&mut cluster, me, report(at))), 0);
    assert_eq!(cluster.replica(me).executed(), at);
}

#[test]
fn an_epoch_that_ends_below_what_was_handed_out_stops_the_replica() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[0] + 1;
    for sequence in [at, at + 1] {
        let body = body(vec![cluster.envelope(primary)]);
        let proposal = pre_prepare(&cluster, 0, sequence, body.clone());
        cluster.inject(primary, me, &proposal);
        for from in (0..4).filter(|from| *from != me) {
            let commit = Message::Commit(Commit { view: 0, sequence, digest: Body::digest(&body) });
            withhold(&mut cluster, me, Input::Message { from: from as u8, bytes: commit.to_wire(1) });
        }
    }
    // Neither body closes: no state machine can have ended the epoch with the first of them.
    let out = withhold(&mut cluster, me, Input::Executed { sequence: at, checkpoint: None, ends_epoch: true });
    assert!(out.iter().any(|output| matches!(output, crate::Output::Event(Event::ShellMisbehaved(_)))));
    assert!(!cluster.replica(me).is_voting());
    assert_eq!(cluster.replica(me).next_timeout(), None);
}

#[test]
fn nothing_is_handed_out_after_a_closing_body_before_the_ledger_has_executed_it() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[0] + 1;
    let config = cluster.nodes[primary].config.clone();
    let next = waybill_types::Membership { epoch: 2, ..config.membership.clone() };
    let entries = vec![waybill_types::LedgerEntry::Reconfigure(next.into())];
    let origin = waybill_types::NodeId(primary as u32);
    let keys = Keys::of(primary as u8, false);
    let sign = |preimage: &[u8]| crate::Signatures::sign(&keys, preimage);
    let closing = waybill_types::Envelope::new(config.cluster, origin, 1, 0, entries, sign);
    let other = cluster.primary_of(1);
    let bodies = [body(vec![closing]), body(vec![cluster.envelope(other)])];
    // Both are committed, the second one in a later view perhaps; both bodies are here.
    let mut told = Vec::new();
    for (sequence, body) in (at..).zip(&bodies) {
        let proposal = pre_prepare(&cluster, 0, sequence, body.clone());
        cluster.inject(primary, me, &proposal);
        for from in (0..4).filter(|from| *from != me) {
            let commit = Message::Commit(Commit { view: 0, sequence, digest: Body::digest(body) });
            let input = Input::Message { from: from as u8, bytes: commit.to_wire(1) };
            told.extend(withhold(&mut cluster, me, input));
        }
    }
    // The second body is on no disk yet; let it be.
    let issued = told.iter().filter_map(|output| match output {
        crate::Output::Persist { id, .. } => Some(*id),
        _ => None,
    });
    if let Some(id) = issued.last() {
        told.extend(withhold(&mut cluster, me, Input::Persisted(id)));
    }
    let handed_out = |outputs: &[crate::Output]| {
        outputs.iter().filter(|output| matches!(output, crate::Output::Execute { .. })).count()
    };
    assert_eq!(handed_out(&told), 1);
    let mut after = withhold(&mut cluster, me, Input::Executed { sequence: at, checkpoint: None, ends_epoch: false });
    let issued = after.iter().filter_map(|output| match output {
        crate::Output::Persist { id, .. } => Some(*id),
        _ => None,
    });
    if let Some(id) = issued.last() {
        after.extend(withhold(&mut cluster, me, Input::Persisted(id)));
    }
    assert_eq!(handed_out(&after), 1, "the epoch goes on");
}
