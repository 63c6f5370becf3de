//! Tests that answers to a peer contain what it lacks and nothing that it has, and that they are rate-limited.

use super::cluster::{Cluster, body};
use super::normal::{has_sent, pre_prepare, prepare};
use super::opening::view_change;
use super::votes::{certificate, commit, open, still};
use crate::io::{Input, To};
use crate::message::{Fetch, FetchedBody, Message, Status, ViewChangeContent};
use crate::simulator::ledger::newer_entry;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest, Rules};

fn sent(cluster: &Cluster, from: usize, to: usize) -> impl Iterator<Item = &Message> {
    let sent = cluster.nodes[from].sent.iter();
    sent.filter(move |(receiver, _)| *receiver == To::One(to as u8)).map(|(_, message)| message)
}

#[test]
fn a_peer_that_has_everything_is_told_nothing() {
    let mut cluster = Cluster::new(4);
    cluster.submit(2);
    cluster.pass(100);
    cluster.pass_only(|_, _, _| false);
    let height = cluster.heights()[1];
    let stable = cluster.replica(1).stable();
    cluster.nodes[1].sent.clear();
    let slots = Bytes::new();
    let status = Status { view: 0, changing: false, wish: 0, stable, executed: height, slots };
    cluster.inject(2, 1, &Message::Status(status.clone()));
    assert!(cluster.nodes[1].sent.is_empty(), "{:?}", cluster.nodes[1].sent);
    cluster.inject(2, 1, &Message::Status(Status { stable: 0, ..status }));
    assert_eq!(sent(&cluster, 1, 2).filter(|message| matches!(message, Message::Stable(_))).count(), 1);
}

#[test]
fn a_peer_is_shown_the_votes_that_it_lacks_and_can_take() {
    // Three proposals are under way, prepared here, and undecided.
    let (mut cluster, primary, [one, other, me], at) = still();
    let bodies: Vec<Bytes> = (0..3).map(|_| body(vec![cluster.envelope(primary)])).collect();
    for (sequence, body) in (at..).zip(&bodies) {
        let proposal = pre_prepare(&cluster, 0, sequence, body.clone());
        cluster.inject(primary, me, &proposal);
        let vote = prepare(&cluster, one, 0, sequence, Body::digest(body));
        cluster.inject(one, me, &vote);
    }
    let slots = |slots: &'static [u8]| Bytes::from_static(slots);
    let mut shown = |peer: usize, slots: Bytes, stable: u64| {
        cluster.now += 1_000;
        cluster.nodes[me].sent.clear();
        let status = Status { view: 0, changing: false, wish: 0, stable, executed: at - 1, slots };
        cluster.inject(peer, me, &Message::Status(status));
        let prepares = sent(&cluster, me, peer).filter(|message| matches!(message, Message::Prepare(_))).count();
        let commits = sent(&cluster, me, peer).filter(|message| matches!(message, Message::Commit(_))).count();
        (prepares, commits)
    };
    const MIXED: &[u8] = &[Status::ACCEPTED, Status::PREPARED, Status::DECIDED];
    assert_eq!(shown(other, slots(&[]), at - 1), (3, 3));
    assert_eq!(shown(other, slots(MIXED), at - 1), (1, 2));
    assert_eq!(shown(other, slots(&[Status::DECIDED; 3]), at - 1), (0, 0));
}

#[test]
fn a_peer_is_shown_nothing_above_its_high_watermark() {
    let (mut cluster, primary, [_, other, me], at) = still();
    // It has no checkpoint at all, and we are a whole log ahead of it.
    for sequence in at..at + 4 {
        let batch = body(vec![cluster.envelope(primary)]);
        let proposal = pre_prepare(&cluster, 0, sequence, batch);
        cluster.inject(primary, me, &proposal);
    }
    let far = Status { view: 0, changing: false, wish: 0, stable: 0, executed: at - 1, slots: Bytes::new() };
    cluster.inject(other, me, &Message::Status(far.clone()));
    let prepares = |cluster: &Cluster| sent(cluster, me, other).filter(|it| matches!(it, Message::Prepare(_))).count();
    assert_eq!(prepares(&cluster), 4, "within 32 of nothing");
    // What it could not take comes when its checkpoint has moved.
    let mut low = Cluster::with(4, |config| config.checkpoint_interval = 2);
    low.cut_off(&[other]);
    for _ in 0..2 {
        low.submit(primary);
        low.pass(100);
    }
    low.pass_only(|_, _, _| false);
    low.submit(primary);
    low.nodes[primary].sent.clear();
    low.inject(other, primary, &Message::Status(Status { executed: 2, ..far }));
    let beyond = |message: &Message| match message {
        Message::PrePrepare(it) => it.sequence > 4,
        Message::Prepare(it) => it.sequence > 4,
        Message::Commit(it) => it.sequence > 4,
        _ => false,
    };
    assert!(!sent(&low, primary, other).any(beyond));
    assert!(sent(&low, primary, other).any(|message| matches!(message, Message::Stable(_))), "that comes first");
}

#[test]
fn a_vote_is_shown_when_it_is_durable_and_not_before() {
    let (mut cluster, primary, [one, other, me], at) = still();
    cluster.nodes[primary].slow_disk = true;
    let batch = cluster.envelope(primary);
    cluster.input(primary, Input::Submit(batch));
    cluster.nodes[me].slow_disk = true;
    let batch = body(vec![cluster.envelope(one)]);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    let status = Status { view: 0, changing: false, wish: 0, stable: 0, executed: at - 1, slots: Bytes::new() };
    for asked in [primary, me] {
        cluster.inject(other, asked, &Message::Status(status.clone()));
        let votes = |message: &Message| matches!(message, Message::PrePrepare(_) | Message::Prepare(_));
        assert!(!has_sent(&cluster, asked, votes));
    }
}

#[test]
fn one_status_brings_no_more_bodies_than_a_window() {
    let mut cluster = Cluster::with(4, |config| config.limits.window = 2);
    let primary = cluster.primary_of(0);
    let other = cluster.primary_of(2);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[0] + 1;
    // The primary has entered a view with five proposals; it has all their bodies.
    let null = Body::digest(&Body::default().to_bytes());
    let mut prepared: Vec<_> = (2..at).map(|sequence| certified(&cluster, sequence, Digest([3; 32]))).collect();
    prepared.extend((at..at + 5).map(|sequence| certified(&cluster, sequence, null)));
    let next = cluster.primary_of(1);
    open_as_primary(&mut cluster, next, &prepared);
    cluster.nodes[next].sent.clear();
    let status = Status { view: 1, changing: false, wish: 1, stable: 0, executed: at - 1, slots: Bytes::new() };
    cluster.inject(other, next, &Message::Status(status));
    let bodies = sent(&cluster, next, other).filter(|message| matches!(message, Message::PrePrepare(_))).count();
    assert_eq!(bodies, 2, "of {primary} and its successor");
}

fn certified(cluster: &Cluster, sequence: u64, digest: Digest) -> crate::message::Prepared {
    certificate(cluster, [cluster.primary_of(2), cluster.primary_of(3)], sequence, digest)
}

/// The others ask the primary of view 1 to open it, and show it these certificates.
fn open_as_primary(cluster: &mut Cluster, next: usize, prepared: &[crate::message::Prepared]) {
    let config = cluster.nodes[0].config.clone();
    let content = ViewChangeContent { stable: None, prepared: prepared.to_vec() };
    for from in (0..4).filter(|from| *from != next) {
        let asks = view_change(&config, from as u8, 1, &content);
        cluster.inject(from, next, &Message::ViewChange(asks));
    }
    assert_eq!((cluster.replica(next).view(), cluster.replica(next).is_voting()), (1, true));
}

#[test]
fn bodies_are_fetched_once_each_sixteen_at_a_time_and_only_those_that_are_wanted_are_taken() {
    let (mut cluster, _, [next, other, me], at) = still();
    let digest = |sequence: u64| Digest([sequence as u8; 32]);
    let prepared = (2..=at + 20).map(|sequence| certificate(&cluster, [next, other], sequence, digest(sequence)));
    let prepared: Vec<_> = prepared.collect();
    open(&mut cluster, me, 1, prepared);
    let fetches = |cluster: &Cluster| -> Vec<u64> {
        let fetch = |message: &(To, Message)| match message {
            (_, Message::Fetch(Fetch { sequence, .. })) => Some(*sequence),
            _ => None,
        };
        cluster.nodes[me].sent.iter().filter_map(fetch).collect()
    };
    let first = fetches(&cluster);
    assert_eq!(first.iter().filter(|sequence| **sequence == at).count(), 1);
    for from in [next, other] {
        for sequence in at..at + 20 {
            let vote = prepare(&cluster, from, 1, sequence, digest(sequence));
            cluster.inject(from, me, &vote);
            cluster.inject(from, me, &commit(1, sequence, digest(sequence)));
        }
    }
    assert_eq!(fetches(&cluster).len(), first.len(), "once each, however many votes there are");
    cluster.nodes[me].sent.clear();
    cluster.pass(100);
    assert_eq!(fetches(&cluster).len(), 16);
    let unwanted = body(vec![]);
    for sequence in [at, at + 30] {
        cluster.inject(next, me, &Message::Body(FetchedBody { sequence, body: unwanted.clone() }));
        let slot = cluster.replica(me).log.get(sequence);
        assert!(slot.is_none_or(|slot| slot.body(&Body::digest(&unwanted)).is_none()));
    }
}

#[test]
fn a_body_that_nobody_asked_for_is_not_held_although_something_is_known_of_its_place() {
    let (mut cluster, _, [_, other, me], at) = still();
    let unasked = body(vec![cluster.envelope(other)]);
    cluster.inject(other, me, &commit(0, at, Body::digest(&unasked)));
    cluster.inject(other, me, &Message::Body(FetchedBody { sequence: at, body: unasked.clone() }));
    assert!(cluster.replica(me).log.get(at).unwrap().body(&Body::digest(&unasked)).is_none());
}

#[test]
fn whoever_asks_for_a_body_below_the_watermark_is_shown_the_checkpoint() {
    let mut cluster = Cluster::new(4);
    cluster.submit(2);
    cluster.pass(100);
    cluster.pass_only(|_, _, _| false);
    let stable = cluster.replica(1).stable();
    cluster.nodes[1].sent.clear();
    cluster.inject(2, 1, &Message::Fetch(Fetch { sequence: stable, digest: Digest([1; 32]) }));
    assert!(sent(&cluster, 1, 2).any(|message| matches!(message, Message::Stable(_))));
}

#[test]
fn a_proposal_that_only_others_have_received_is_asked_of_the_primary() {
    let (mut cluster, primary, [_, other, me], at) = still();
    let slots = Bytes::from_static(&[Status::ACCEPTED]);
    let status = Status { view: 0, changing: false, wish: 0, stable: at - 1, executed: at - 1, slots };
    cluster.inject(other, me, &Message::Status(status));
    assert!(sent(&cluster, me, primary).any(|message| matches!(message, Message::Status(_))));
}

#[test]
fn a_view_change_for_a_view_that_has_begun_is_answered_with_its_opening_at_a_limited_rate() {
    let mut cluster = Cluster::new(4);
    let stopped = cluster.primary_of(0);
    let me = cluster.primary_of(3);
    let late = cluster.primary_of(2);
    cluster.cut_off(&[stopped]);
    cluster.submit(me);
    cluster.pass(1_500);
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (1, true));
    cluster.pass_only(|_, _, _| false);
    cluster.nodes[me].sent.clear();
    let config = cluster.nodes[0].config.clone();
    for round in 0..100 {
        let prepared = vec![certificate(&cluster, [me, late], 2, Digest([round; 32]))];
        let old = view_change(&config, late as u8, 1, &ViewChangeContent { stable: None, prepared });
        cluster.inject(late, me, &Message::ViewChange(old));
    }
    assert!(!cluster.replica(me).view_changes.contains_key(&(late as u8)), "it is not held");
    let openings = sent(&cluster, me, late).filter(|message| matches!(message, Message::NewView(_))).count();
    assert!((1..=4).contains(&openings), "{openings} openings");
}

#[test]
fn a_complaint_between_views_is_held_and_not_passed_on() {
    let (mut cluster, primary, [next, other, me], _) = still();
    let config = cluster.nodes[0].config.clone();
    for from in [primary, next, other] {
        let asks = view_change(&config, from as u8, 1, &ViewChangeContent { stable: None, prepared: vec![] });
        cluster.inject(from, me, &Message::ViewChange(asks));
    }
    assert!(!cluster.replica(me).is_voting());
    let envelope = cluster.envelope(other);
    cluster.inject(other, me, &Message::Complain(envelope.clone()));
    assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Submit(_))));
    assert_eq!(cluster.replica(me).submissions.count(envelope.header.origin), 1);
}

#[test]
fn a_complaint_reaches_the_primary_through_whoever_heard_it() {
    let (mut cluster, primary, [_, other, me], _) = still();
    let envelope = cluster.envelope(other);
    cluster.inject(other, me, &Message::Complain(envelope.clone()));
    assert!(sent(&cluster, me, primary).any(|message| *message == Message::Submit(envelope.clone())));
    cluster.inject(other, primary, &Message::Complain(envelope));
    assert!(!has_sent(&cluster, primary, |message| matches!(message, Message::Submit(_))), "it does not tell itself");
}

#[test]
fn an_envelope_in_anothers_name_or_without_a_signature_is_not_held() {
    let (mut cluster, _, [one, other, me], _) = still();
    let good = cluster.envelope(other);
    let mut unsigned = good.clone();
    unsigned.signature = waybill_types::Signature([0; 64]);
    let mut in_anothers_name = good.clone();
    in_anothers_name.signature = crate::Signatures::sign(&cluster.nodes[one].keys, &good.header.preimage());
    let held = |cluster: &Cluster| cluster.replica(me).submissions.count(good.header.origin);
    for forged in [unsigned, in_anothers_name] {
        cluster.inject(one, me, &Message::Submit(forged.clone()));
        cluster.inject(one, me, &Message::Complain(forged.clone()));
        cluster.input(me, Input::Submit(forged));
        assert_eq!(held(&cluster), 0);
    }
    assert_eq!(cluster.replica(me).next_timeout(), None, "nobody waits for it");
    cluster.inject(one, me, &Message::Submit(good.clone()));
    assert_eq!(held(&cluster), 1);
}

#[test]
fn an_envelope_that_the_rules_do_not_know_is_not_held() {
    for rules in [Rules::FIRST, Rules::NEWEST] {
        let mut cluster = Cluster::with(4, |config| config.rules = rules);
        let origin = cluster.primary_of(1);
        let me = cluster.primary_of(2);
        let newer = cluster.envelope_of(origin, newer_entry());
        for message in [Message::Submit(newer.clone()), Message::Complain(newer.clone())] {
            cluster.inject(origin, me, &message);
        }
        let held = cluster.replica(me).submissions.count(newer.header.origin);
        assert_eq!(held, usize::from(rules == Rules::NEWEST), "by the rules {rules}");
    }
}

#[test]
fn a_certificate_is_shown_to_whoever_lacks_it_although_we_have_not_executed_so_far() {
    let (mut cluster, primary, [one, other, me], _) = still();
    let node = &cluster.nodes[0];
    let mut checkpoint = node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap();
    checkpoint.height = 1_000;
    let mut signers = [primary, one, other];
    signers.sort_unstable();
    let sign = |index: usize| crate::Signatures::sign(&cluster.nodes[index].keys, checkpoint.text().as_bytes());
    let signatures = signers.iter().map(|index| (*index as u8, sign(*index))).collect();
    let ahead = waybill_types::Certificate { checkpoint: checkpoint.clone(), signatures };
    cluster.inject(one, me, &Message::Stable(ahead.clone()));
    cluster.now += 1_000;
    let slots = Bytes::new();
    let status = Status { view: 0, changing: false, wish: 0, stable: 0, executed: 0, slots };
    cluster.inject(other, me, &Message::Status(status));
    assert!(sent(&cluster, me, other).any(|message| *message == Message::Stable(ahead.clone())));
}
