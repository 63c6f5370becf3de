//! Tests that a faulty primary gains nothing from the attacks that it can try (rows 7, 9 and 10 of the test plan in
//! `mod.rs`).

use super::cluster::{Cluster, NOW_MS, body};
use super::normal::{has_sent, pre_prepare, prepare, signed};
use crate::Limits;
use crate::io::{Event, Input};
use crate::message::{Commit, Message, NewView, NewViewContent, PrePrepare};
use crate::simulator::ledger::newer_entry;
use crate::vote::Kind;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest, Envelope, LedgerEntry, Rules};

/// Two bodies with the same envelope that differ in their flag.
fn two_bodies(envelope: &Envelope) -> [Bytes; 2] {
    let with =
        |checkpoint| Body { proposed_time_ms: NOW_MS, checkpoint, config: None, envelopes: vec![envelope.clone()] };
    [with(false).to_bytes(), with(true).to_bytes()]
}

#[test]
fn an_equivocation_to_any_two_way_split_of_the_backups_divides_nobody_and_is_proved() {
    for n in [4, 7] {
        for split in 0..1_u32 << (n - 1) {
            equivocate(n, split);
        }
    }
}

/// The primary proposes, prepares and commits one thing to the backups in the split, and another to the rest.
fn equivocate(n: usize, split: u32) {
    let mut cluster = Cluster::new(n);
    let primary = cluster.primary_of(0);
    let backups: Vec<usize> = (0..n).filter(|index| *index != primary).collect();
    let at = cluster.heights()[0] + 1;
    let envelope = cluster.envelope(backups[0]);
    let bodies = two_bodies(&envelope);
    cluster.pass_only(move |from, to, _| usize::from(from) != primary && usize::from(to) != primary);
    cluster.input(backups[0], Input::Submit(envelope));
    for (place, backup) in backups.iter().enumerate() {
        let body = bodies[(split >> place) as usize & 1].clone();
        let digest = Body::digest(&body);
        let proposal = pre_prepare(&cluster, 0, at, body);
        cluster.inject(primary, *backup, &proposal);
        let own = prepare(&cluster, primary, 0, at, digest);
        cluster.inject(primary, *backup, &own);
        cluster.inject(primary, *backup, &Message::Commit(Commit { view: 0, sequence: at, digest }));
    }
    cluster.run();
    cluster.pass(4_000);
    let lowest = backups.iter().map(|backup| cluster.nodes[*backup].ledger.height()).min().unwrap();
    assert!(lowest >= at, "n = {n}, split {split:b}: the others go on");
    for height in at..=lowest {
        let head = |backup: &usize| cluster.nodes[*backup].ledger.block(height).unwrap().head;
        assert!(backups.iter().all(|backup| head(backup) == head(&backups[0])), "n = {n}, split {split:b}");
    }
    assert!(backups.iter().all(|backup| cluster.effective(*backup).len() == 1), "n = {n}, split {split:b}: once");
    let divided = split != 0 && split != (1 << (n - 1)) - 1;
    let accused = backups.iter().flat_map(|backup| &cluster.nodes[*backup].evidence);
    let mut proofs = 0;
    for evidence in accused {
        assert_eq!((usize::from(evidence.replica), evidence.view, evidence.sequence), (primary, 0, at));
        assert_ne!(evidence.first.0, evidence.second.0);
        for (digest, signature) in [evidence.first, evidence.second] {
            assert_eq!(signed(&cluster, primary, evidence.kind, 0, at, &digest), signature, "it convinces others");
        }
        proofs += 1;
    }
    assert_eq!(proofs > 0, divided, "n = {n}, split {split:b}: {proofs} proofs");
}

/// A cluster whose primary proposes only every so often; for ten seconds the origin submits ten envelopes a second.
fn slow_primary(period_ms: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let origin = cluster.primary_of(2);
    // What is for the primary waits outside of it.
    let unheard = move |message: &Message| matches!(message, Message::Submit(_) | Message::Complain(_));
    cluster.pass_only(move |_, to, message| usize::from(to) != primary || !unheard(message));
    let mut waiting: Vec<Envelope> = Vec::new();
    for ms in 0..10_000_u64 {
        if ms % 100 == 0 {
            let envelope = cluster.envelope(origin);
            waiting.push(envelope.clone());
            cluster.input(origin, Input::Submit(envelope));
            cluster.run();
        }
        if ms % period_ms == period_ms - 1 {
            for envelope in waiting.drain(..) {
                cluster.inject(origin, primary, &Message::Submit(envelope));
            }
            cluster.run();
        }
        cluster.pass(1);
    }
    (cluster, origin)
}

#[test]
fn a_primary_just_quicker_than_the_timeout_cannot_bring_throughput_below_a_floor() {
    let timing = crate::Timing::default();
    let patience = timing.complaint_timeout_ms + timing.view_timeout_ms;
    let (cluster, origin) = slow_primary(patience - 50);
    assert_eq!(cluster.replica(origin).view(), 0, "it is slow, and keeps within the time");
    let executed = cluster.effective(origin).len() as u64;
    // Whatever was submitted before the last period has been executed: the batches are the larger.
    assert!(executed >= (10_000 - patience) / 100 - 1, "{executed} of 100 within ten seconds");
    let (cluster, origin) = slow_primary(3 * patience);
    assert!(cluster.replica(origin).view() > 0, "slower than that, and it loses its view");
    assert!(cluster.effective(origin).len() >= 80);
}

#[test]
fn a_body_beyond_the_limit_is_not_held_and_its_primary_is_named() {
    let mut cluster = Cluster::with(4, |config| config.limits.body_bytes = 2_000);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let at = cluster.heights()[0] + 1;
    let envelopes = (0..40).map(|_| cluster.envelope(primary)).collect();
    let large = body(envelopes);
    assert!(large.len() > 2_000);
    let digest = Body::digest(&large);
    let proposal = pre_prepare(&cluster, 0, at, large);
    cluster.inject(primary, me, &proposal);
    assert!(cluster.replica(me).log.get(at).is_none_or(|slot| slot.body(&digest).is_none()));
    let named = |event: &Event| matches!(event, Event::PeerMisbehaved { peer, .. } if usize::from(*peer) == primary);
    assert!(cluster.nodes[me].events.iter().any(named));
    // An oversized frame is not even decoded.
    let limit = cluster.nodes[me].config.message_bytes_limit();
    let frame = Message::Body(crate::message::FetchedBody { sequence: at, body: vec![0; limit].into() });
    let before = cluster.nodes[me].events.len();
    cluster.inject(primary, me, &frame);
    let beyond = Event::PeerMisbehaved { peer: primary as u8, what: "a message that exceeds the size limit" };
    assert_eq!(cluster.nodes[me].events[before..], [beyond]);
}

#[test]
fn a_proposal_is_its_primarys_and_its_digest_is_its_bodys() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let other = cluster.primary_of(3);
    let at = cluster.heights()[0] + 1;
    let envelope = cluster.envelope(primary);
    let [first, second] = two_bodies(&envelope);
    let digest = Body::digest(&first);
    let by = |from: usize, body: &Bytes| {
        let signature = signed(&cluster, from, Kind::PrePrepare, 0, at, &digest);
        Message::PrePrepare(PrePrepare { view: 0, sequence: at, digest, signature, body: body.clone() })
    };
    let cases = [("signed by a backup", by(other, &first)), ("another body", by(primary, &second))];
    for (what, proposal) in cases {
        cluster.inject(primary, me, &proposal);
        assert!(
            !has_sent(&cluster, me, |message| matches!(message, Message::Prepare(it) if it.sequence == at)),
            "{what}"
        );
        assert!(cluster.replica(me).log.get(at).is_none_or(|slot| slot.offer.is_none()), "{what}");
    }
    let undecodable = Bytes::from_static(b"no body");
    let garbage = pre_prepare(&cluster, 0, at, undecodable);
    cluster.inject(primary, me, &garbage);
    let named = Event::PeerMisbehaved { peer: primary as u8, what: "a body that does not decode" };
    assert!(cluster.nodes[me].events.contains(&named));
}

#[test]
fn an_envelope_that_was_executed_is_not_agreed_to_again() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.submit(primary);
    cluster.pass(100);
    let executed = cluster.nodes[me].ledger.height();
    let bytes = cluster.nodes[me].ledger.blocks().iter().rev().find(|block| !block.effective.is_empty()).unwrap();
    let envelopes = Body::from_bytes(&bytes.body).unwrap().envelopes;
    let again = pre_prepare(&cluster, 0, executed + 1, body(envelopes));
    cluster.inject(primary, me, &again);
    let why = "an envelope that is not the next of its origin";
    let refused = Event::ProposalRefused { sequence: executed + 1, why };
    assert!(cluster.nodes[me].events.contains(&refused));
    assert_eq!(cluster.effective(me).len(), 1);
}

#[test]
fn what_the_rules_do_not_know_is_agreed_to_when_they_do() {
    for rules in [Rules::FIRST, Rules::NEWEST] {
        let mut cluster = Cluster::with(4, |config| config.rules = rules);
        let primary = cluster.primary_of(0);
        let me = cluster.primary_of(2);
        let at = cluster.heights()[0] + 1;
        let newer = cluster.envelope_of(primary, newer_entry());
        let proposal = pre_prepare(&cluster, 0, at, body(vec![newer]));
        cluster.inject(primary, me, &proposal);
        let refused = Event::ProposalRefused { sequence: at, why: "a transaction that the rules in force do not know" };
        assert_eq!(cluster.nodes[me].events.contains(&refused), rules == Rules::FIRST, "by the rules {rules}");
        let blamed = cluster.nodes[me].events.iter().any(|event| matches!(event, Event::PeerMisbehaved { .. }));
        assert!(!blamed, "a primary may know more than its backups");
    }
}

#[test]
fn a_configuration_outside_an_envelope_is_refused_after_the_first_body() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let at = cluster.heights()[0] + 1;
    let LedgerEntry::Config(config) = newer_entry() else { panic!("a configuration") };
    let config = waybill_types::entry::Config { rules: Rules::FIRST, ..config };
    let smuggled = Body { proposed_time_ms: NOW_MS, checkpoint: true, config: Some(config), envelopes: vec![] };
    let smuggled = smuggled.to_bytes();
    let proposal = pre_prepare(&cluster, 0, at, smuggled);
    cluster.inject(primary, me, &proposal);
    let why = "a configuration outside an envelope, after the first body";
    assert!(cluster.nodes[me].events.contains(&Event::ProposalRefused { sequence: at, why }));
}

#[test]
fn a_primary_that_leaves_a_hole_loses_its_view_and_the_hole_becomes_null() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let origin = cluster.primary_of(2);
    let at = cluster.heights()[0] + 1;
    let envelope = cluster.envelope(origin);
    let after_the_hole = pre_prepare(&cluster, 0, at + 1, body(vec![envelope.clone()]));
    cluster.pass_only(move |from, to, _| usize::from(from) != primary && usize::from(to) != primary);
    for backup in (0..4).filter(|index| *index != primary) {
        cluster.inject(primary, backup, &after_the_hole);
    }
    let before = cluster.now;
    cluster.pass(999);
    assert!(!cluster.nodes[origin].events.iter().any(|event| matches!(event, Event::ViewWished { .. })));
    cluster.pass(1);
    assert_eq!(cluster.replica(origin).view(), 1, "its proposal was not executed {} ms after", cluster.now - before);
    cluster.input(origin, Input::Submit(envelope));
    cluster.pass(500);
    assert_eq!(cluster.effective(origin).len(), 1);
}

#[test]
fn proposals_for_what_is_stable_or_beyond_the_watermarks_count_for_nothing() {
    let mut cluster = Cluster::with(4, |config| {
        config.checkpoint_interval = 4;
        config.limits = Limits { window: 64, ..Limits::default() };
    });
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    for _ in 0..6 {
        cluster.submit(primary);
    }
    cluster.pass(100);
    let stable = cluster.replica(me).stable();
    assert!(stable > 4);
    let envelope = cluster.envelope(primary);
    cluster.nodes[me].sent.clear();
    for sequence in [1, stable - 1, stable, stable + 9, stable + 100, u64::MAX] {
        let proposal = pre_prepare(&cluster, 0, sequence, body(vec![envelope.clone()]));
        cluster.inject(primary, me, &proposal);
        let digest = Digest([7; 32]);
        cluster.inject(primary, me, &Message::Commit(Commit { view: 0, sequence, digest }));
        let vote = prepare(&cluster, cluster.primary_of(3), 0, sequence, digest);
        cluster.inject(cluster.primary_of(3), me, &vote);
        assert!(cluster.replica(me).log.get(sequence).is_none(), "{sequence} is not held");
    }
    assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Prepare(_) | Message::Commit(_))));
    let within = pre_prepare(&cluster, 0, stable + 8, body(vec![envelope]));
    cluster.inject(primary, me, &within);
    assert!(cluster.replica(me).log.get(stable + 8).is_some(), "the last one between the watermarks is");
}

#[test]
fn an_invalid_new_primary_is_named_and_replaced() {
    let mut cluster = Cluster::new(4);
    let stopped = cluster.primary_of(0);
    let next = cluster.primary_of(1);
    let origin = cluster.primary_of(3);
    // Something is prepared everywhere, so that the new view has something to bring back.
    cluster.pass_only(|_, _, message| !matches!(message, Message::Commit(_)));
    cluster.submit(origin);
    cluster.pass_only(move |from, to, message| {
        let lost = matches!(message, Message::NewView(it) if it.view == 1) || matches!(message, Message::Commit(_));
        usize::from(from) != stopped && usize::from(to) != stopped && !lost
    });
    cluster.pass(1_500);
    let opening = cluster.nodes[next].sent.iter().find_map(|(_, message)| match message {
        Message::NewView(opening) => Some(opening.clone()),
        _ => None,
    });
    let opening = opening.expect("it opens the view");
    let NewViewContent { view_changes, proposals } = NewViewContent::from_bytes(&opening.content).unwrap();
    assert!(!proposals.is_empty());
    let null = Body::digest(&Body::default().to_bytes());
    let nulls = proposals.iter().map(|proposal| {
        let signature = signed(&cluster, next, Kind::PrePrepare, 1, proposal.sequence, &null);
        crate::message::Proposal { sequence: proposal.sequence, digest: null, signature }
    });
    let contents = [
        ("null for everything", NewViewContent { view_changes: view_changes.clone(), proposals: nulls.collect() }),
        ("nothing", NewViewContent { view_changes: view_changes.clone(), proposals: vec![] }),
        ("fewer than a quorum", NewViewContent { view_changes: view_changes[..2].to_vec(), proposals }),
    ];
    for (what, content) in contents {
        let content = content.to_bytes();
        let signature = signed(&cluster, next, Kind::NewView, 1, 0, &NewView::digest(&content));
        let before = cluster.nodes[origin].events.len();
        cluster.inject(next, origin, &Message::NewView(NewView { view: 1, content, signature }));
        let named = |event: &Event| matches!(event, Event::PeerMisbehaved { peer, .. } if usize::from(*peer) == next);
        assert!(cluster.nodes[origin].events[before..].iter().any(named), "{what}");
        assert!(!cluster.replica(origin).is_voting(), "{what}");
    }
    cluster.pass_only(move |from, to, _| ![from, to].contains(&(stopped as u8)));
    cluster.nodes[next].replica = None;
    cluster.start(stopped);
    cluster.heal();
    cluster.pass(6_000);
    assert!(cluster.replica(origin).view() >= 2);
    assert_eq!(cluster.effective(origin).len(), 1, "what was prepared comes back in the view after");
}

#[test]
fn an_opening_counts_once_and_none_of_an_earlier_view_counts() {
    let mut cluster = Cluster::new(4);
    let stopped = cluster.primary_of(0);
    let next = cluster.primary_of(1);
    let me = cluster.primary_of(3);
    cluster.cut_off(&[stopped]);
    cluster.submit(me);
    cluster.pass(1_500);
    assert_eq!(cluster.replica(me).view(), 1);
    let openings = cluster.nodes[next].sent.iter().filter(|(_, message)| matches!(message, Message::NewView(_)));
    let opening = openings.map(|(_, message)| message.clone()).next().unwrap();
    let others = (0..4).filter(|index| *index != next);
    let handed_on = others.filter(|index| {
        cluster.nodes[*index]
            .sent
            .iter()
            .any(|(to, message)| *to == crate::To::All && matches!(message, Message::NewView(_)))
    });
    assert_eq!(handed_on.count(), 0, "its primary sends it to all, the others on request");
    let entered = |cluster: &Cluster| {
        cluster.nodes[me].events.iter().filter(|event| matches!(event, Event::ViewEntered { .. })).count()
    };
    assert_eq!(entered(&cluster), 1);
    let records = cluster.nodes[me].records.len();
    cluster.inject(next, me, &opening);
    assert_eq!((entered(&cluster), cluster.nodes[me].records.len()), (1, records), "it is known");
    // We have asked for view 2 meanwhile: the opening of view 1 comes too late.
    cluster.pass_only(|_, _, _| false);
    let content = crate::message::ViewChangeContent { stable: None, prepared: vec![] }.to_bytes();
    for from in [stopped, next] {
        let digest = crate::message::ViewChange::digest(&content);
        let signature = signed(&cluster, from, Kind::ViewChange, 2, 0, &digest);
        let asks = crate::message::ViewChange { replica: from as u8, view: 2, content: content.clone(), signature };
        cluster.inject(from, me, &Message::ViewChange(asks));
    }
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (2, false));
    cluster.inject(next, me, &opening);
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (2, false), "there is no way back");
}
