//! Tests individual votes: which of a replica's two votes counts, what a certificate and a decision need, and what is
//! requested when a vote cannot be used.

use super::cluster::{Cluster, body};
use super::normal::{has_sent, pre_prepare, prepare, signed};
use super::opening::view_change;
use crate::Sequence;
use crate::io::{Event, Evidence, Input, To};
use crate::message::{
    Commit, FetchedBody, Message, NewView, NewViewContent, Prepare, Prepared, Proposal, Status, ViewChange,
    ViewChangeContent,
};
use crate::record::Record;
use crate::vote::Kind;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest};

/// A cluster in which nothing arrives by itself: the primary, three backups, and the next sequence.
pub(super) fn still() -> (Cluster, usize, [usize; 3], Sequence) {
    let mut cluster = Cluster::new(4);
    cluster.pass_only(|_, _, _| false);
    cluster.fetches_blocks = false;
    cluster.nodes.iter_mut().for_each(|node| node.sent.clear());
    let at = cluster.heights()[0] + 1;
    let backups = [cluster.primary_of(1), cluster.primary_of(2), cluster.primary_of(3)];
    let primary = cluster.primary_of(0);
    (cluster, primary, backups, at)
}

pub(super) fn commit(view: u64, sequence: Sequence, digest: Digest) -> Message {
    Message::Commit(Commit { view, sequence, digest })
}

/// Everybody but `me` opens a view with what is given as prepared.
pub(super) fn open(cluster: &mut Cluster, me: usize, view: u64, prepared: Vec<Prepared>) {
    let config = cluster.nodes[0].config.clone();
    let others = (0..4_u8).filter(|index| usize::from(*index) != me);
    let content = ViewChangeContent { stable: None, prepared: prepared.clone() };
    let view_changes = others.map(|index| view_change(&config, index, view, &content)).collect();
    let next = cluster.primary_of(view);
    let null = Body::digest(&Body::default().to_bytes());
    let last = prepared.last().map_or(0, |prepared| prepared.sequence);
    let proposals = (1..=last).map(|sequence| {
        let gap = if sequence == 1 { config.first_digest() } else { null };
        let digest = prepared.iter().find(|it| it.sequence == sequence).map_or(gap, |it| it.digest);
        Proposal { sequence, digest, signature: signed(cluster, next, Kind::PrePrepare, view, sequence, &digest) }
    });
    let content = NewViewContent { view_changes, proposals: proposals.collect() }.to_bytes();
    let signature = signed(cluster, next, Kind::NewView, view, 0, &NewView::digest(&content));
    cluster.inject(next, me, &Message::NewView(NewView { view, content, signature }));
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (view, true));
}

/// What the two backups that are not `me` have prepared in view 0.
pub(super) fn certificate(cluster: &Cluster, backups: [usize; 2], sequence: Sequence, digest: Digest) -> Prepared {
    let proposal = signed(cluster, cluster.primary_of(0), Kind::PrePrepare, 0, sequence, &digest);
    let mut prepares: Vec<_> =
        backups.iter().map(|from| (*from as u8, signed(cluster, *from, Kind::Prepare, 0, sequence, &digest))).collect();
    prepares.sort_by_key(|prepare| prepare.0);
    Prepared { view: 0, sequence, digest, proposal, prepares }
}

#[test]
fn a_vote_that_nobody_needs_is_still_proof_against_whoever_has_voted_otherwise() {
    let (mut cluster, primary, [bad, other, me], at) = still();
    let lie = prepare(&cluster, bad, 0, at, Digest([1; 32]));
    cluster.inject(bad, me, &lie);
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    for from in [other, bad] {
        let vote = prepare(&cluster, from, 0, at, digest);
        cluster.inject(from, me, &vote);
    }
    assert_eq!(cluster.nodes[me].evidence.len(), 1);
}

#[test]
fn a_backup_that_prepares_two_bodies_in_a_view_is_proved_to_and_its_first_vote_stands() {
    let (mut cluster, primary, [bad, other, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let votes = [prepare(&cluster, bad, 0, at, Digest([1; 32])), prepare(&cluster, bad, 0, at, digest)];
    votes.iter().for_each(|vote| cluster.inject(bad, me, vote));
    let evidence = &cluster.nodes[me].evidence;
    assert_eq!((evidence.len(), usize::from(evidence[0].replica), evidence[0].kind), (1, bad, Kind::Prepare));
    for (digest, signature) in [evidence[0].first, evidence[0].second] {
        assert_eq!(signed(&cluster, bad, Kind::Prepare, 0, at, &digest), signature);
    }
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Commit(_))), "its second vote does not count");
    let vote = prepare(&cluster, other, 0, at, digest);
    cluster.inject(other, me, &vote);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Commit(_))));
}

#[test]
fn an_old_vote_that_comes_late_displaces_no_newer_one() {
    let (mut cluster, _, [_, other, me], at) = still();
    let digest = Digest([1; 32]);
    for view in [5, 0, 4] {
        let vote = prepare(&cluster, other, view, at, digest);
        cluster.inject(other, me, &vote);
        cluster.inject(other, me, &commit(view, at, digest));
    }
    let slot = cluster.replica(me).log.get(at).unwrap();
    assert_eq!(slot.prepares.get(&(other as u8)).map(|vote| vote.view), Some(5));
    assert_eq!(slot.commits.get(&(other as u8)), Some(&(5, digest)));
    assert!(cluster.nodes[me].evidence.is_empty(), "votes in different views contradict nothing");
}

#[test]
fn commits_decide_when_a_quorum_of_them_is_equal() {
    let (mut cluster, primary, [bad, other, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    cluster.inject(primary, me, &commit(0, at, digest));
    cluster.inject(bad, me, &commit(0, at, Digest([1; 32])));
    cluster.inject(other, me, &commit(0, at, digest));
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1, "one of three is for another body");
    cluster.inject(bad, me, &commit(0, at, digest));
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1, "and cannot be taken back in the same view");
}

#[test]
fn a_body_is_executed_when_it_is_durable_and_not_before() {
    let (mut cluster, primary, [one, other, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    for from in [primary, one, other] {
        cluster.inject(from, me, &commit(0, at, digest));
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1);
    cluster.sync_disk(me);
    assert_eq!(cluster.nodes[me].ledger.height(), at);
}

#[test]
fn a_certificate_has_exactly_as_many_prepares_as_it_needs() {
    let (mut cluster, primary, [one, other, me], at) = still();
    cluster.nodes[me].slow_disk = true;
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    for from in [one, other] {
        let vote = prepare(&cluster, from, 0, at, digest);
        cluster.inject(from, me, &vote);
    }
    // Its own prepare is the third, and all three count when it is durable.
    let records = cluster.nodes[me].records.len();
    cluster.sync_disk(me);
    let certificates = cluster.nodes[me].records[records..].iter().filter_map(|record| match Record::parse(record) {
        Ok((_, Record::Prepared(prepared))) => Some(prepared.prepares.len()),
        _ => None,
    });
    assert_eq!(certificates.collect::<Vec<_>>(), [2]);
}

#[test]
fn a_certificate_rests_on_a_proposal_of_its_own_view() {
    let (mut cluster, primary, [one, other, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&batch);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    open(&mut cluster, me, 1, vec![]);
    for from in [primary, other] {
        let vote = prepare(&cluster, from, 1, at, digest);
        cluster.inject(from, me, &vote);
    }
    assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Commit(_))), "the view's primary is {one}");
}

#[test]
fn a_body_decided_otherwise_than_accepted_is_what_the_next_proposals_follow() {
    let (mut cluster, primary, [one, other, me], at) = still();
    let mine = cluster.envelope(one);
    let theirs = cluster.envelope(other);
    let accepted = body(vec![mine.clone()]);
    let decided = body(vec![theirs]);
    let proposal = pre_prepare(&cluster, 0, at, accepted);
    cluster.inject(primary, me, &proposal);
    let digest = Body::digest(&decided);
    for from in [primary, one, other] {
        cluster.inject(from, me, &commit(0, at, digest));
    }
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Fetch(_))));
    // Another body in its place, and one that nobody asked for, are no help.
    for wrong in [body(vec![mine.clone()]), Bytes::from_static(b"nothing")] {
        cluster.inject(one, me, &Message::Body(FetchedBody { sequence: at, body: wrong }));
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at - 1);
    cluster.inject(one, me, &Message::Body(FetchedBody { sequence: at, body: decided.clone() }));
    assert_eq!(cluster.nodes[me].ledger.height(), at);
    assert!(cluster.replica(me).wanted.is_empty());
    let next = pre_prepare(&cluster, 0, at + 1, body(vec![mine]));
    cluster.inject(primary, me, &next);
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Prepare(it) if it.sequence == at + 1)));
    // The primary has signed both.
    let before = cluster.nodes[me].evidence.len();
    let other_proposal = pre_prepare(&cluster, 0, at, decided);
    cluster.inject(primary, me, &other_proposal);
    assert_eq!((before, cluster.nodes[me].evidence.len()), (0, 1));
}

#[test]
fn a_proposal_that_the_opening_has_announced_is_its_body_and_no_second_proposal() {
    let (mut cluster, _, [next, other, me], at) = still();
    let batch = body(vec![cluster.envelope(other)]);
    let digest = Body::digest(&batch);
    let prepared = (2..at).map(|sequence| certificate(&cluster, [next, other], sequence, Digest([sequence as u8; 32])));
    let mut prepared: Vec<_> = prepared.collect();
    prepared.push(certificate(&cluster, [next, other], at, digest));
    open(&mut cluster, me, 1, prepared);
    assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Prepare(_))), "the body is not known");
    let proposal = pre_prepare(&cluster, 1, at, batch);
    for _ in 0..2 {
        cluster.inject(next, me, &proposal);
    }
    assert!(cluster.nodes[me].evidence.is_empty());
    let prepares = cluster.nodes[me]
        .sent
        .iter()
        .filter(|(_, message)| matches!(message, Message::Prepare(it) if it.sequence == at));
    assert_eq!(prepares.count(), 1, "one vote");
}

#[test]
fn bodies_of_earlier_views_are_held_when_more_than_f_have_committed_to_them() {
    let (mut cluster, primary, [next, other, me], at) = still();
    open(&mut cluster, me, 1, vec![]);
    let old = body(vec![cluster.envelope(other)]);
    let digest = Body::digest(&old);
    let current = pre_prepare(&cluster, 1, at + 1, body(vec![]));
    cluster.inject(next, me, &current);
    for (commits, held) in [(0, false), (1, false), (2, true)] {
        for from in [primary, other].into_iter().take(commits) {
            cluster.inject(from, me, &commit(0, at + 1, digest));
        }
        let proposal = pre_prepare(&cluster, 0, at + 1, old.clone());
        cluster.inject(primary, me, &proposal);
        let slot = cluster.replica(me).log.get(at + 1).unwrap();
        assert_eq!(slot.body(&digest).is_some(), held, "{commits} commits");
        assert_eq!(slot.offer.as_ref().map(|offer| offer.view), Some(1), "this view's proposal still waits");
    }
}

#[test]
fn votes_that_cannot_be_taken_make_us_ask_their_sender() {
    let (cluster, _, [next, other, _], at) = still();
    let far = at + 1_000;
    let empty = Body { checkpoint: true, ..Body::default() }.to_bytes();
    let digest = Body::digest(&empty);
    let cases: Vec<(&str, usize, Message)> = vec![
        ("a proposal of a later view", next, pre_prepare(&cluster, 1, at, empty.clone())),
        ("a proposal beyond the watermarks", next, pre_prepare(&cluster, 0, far, empty)),
        ("a prepare of a later view", other, prepare(&cluster, other, 1, at, digest)),
        ("a prepare beyond the watermarks", other, prepare(&cluster, other, 0, far, digest)),
        ("a commit of a later view", other, commit(1, at, digest)),
        ("a commit beyond the watermarks", other, commit(0, far, digest)),
        ("the status of one that is ahead", other, status(0, at + 5)),
    ];
    for (what, from, message) in cases {
        let (mut cluster, _, [_, _, me], _) = still();
        cluster.inject(from, me, &message);
        let asked = |(to, message): &(To, Message)| *to == To::One(from as u8) && matches!(message, Message::Status(_));
        assert!(cluster.nodes[me].sent.iter().any(asked), "{what}");
        // It is not asked again for each such vote; what is not asked now is asked a little later.
        cluster.nodes[me].sent.clear();
        for _ in 0..50 {
            cluster.inject(from, me, &message);
        }
        assert!(!has_sent(&cluster, me, |message| matches!(message, Message::Status(_))), "{what}");
        cluster.pass(300);
        assert!(has_sent(&cluster, me, |message| matches!(message, Message::Status(_))), "{what}");
    }
}

fn status(view: u64, executed: Sequence) -> Message {
    Message::Status(Status { view, changing: false, wish: view, stable: 0, executed, slots: Bytes::new() })
}

#[test]
fn a_replica_that_has_asked_for_a_view_and_missed_its_opening_asks_those_who_vote_in_it() {
    let (mut cluster, primary, [next, other, me], at) = still();
    let content = ViewChangeContent { stable: None, prepared: vec![] };
    let config = cluster.nodes[0].config.clone();
    for from in [primary, next, other] {
        let asks = view_change(&config, from as u8, 1, &content);
        cluster.inject(from, me, &Message::ViewChange(asks));
    }
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (1, false));
    cluster.nodes[me].sent.clear();
    cluster.now += 100;
    cluster.inject(other, me, &commit(1, at, Digest([1; 32])));
    let asked = |(to, message): &(To, Message)| *to == To::One(other as u8) && matches!(message, Message::Status(_));
    assert!(cluster.nodes[me].sent.iter().any(asked));
    // It votes on nothing meanwhile, of whatever view.
    let batch = body(vec![cluster.envelope(primary)]);
    for view in [0, 1] {
        let proposal = pre_prepare(&cluster, view, at, batch.clone());
        cluster.inject(cluster.primary_of(view), me, &proposal);
        for from in [primary, next, other] {
            let vote = prepare(&cluster, from, view, at, Body::digest(&batch));
            cluster.inject(from, me, &vote);
        }
    }
    let votes = |message: &Message| matches!(message, Message::Prepare(_) | Message::Commit(_));
    assert!(!has_sent(&cluster, me, votes));
}

#[test]
fn a_proposal_that_another_shows_is_proof_only_with_the_primarys_signature() {
    let (mut cluster, primary, [one, other, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let proposal = pre_prepare(&cluster, 0, at, batch);
    cluster.inject(primary, me, &proposal);
    let Message::Prepare(shown) = prepare(&cluster, one, 0, at, Digest([1; 32])) else { unreachable!() };
    let forged = signed(&cluster, one, Kind::PrePrepare, 0, at, &shown.digest);
    cluster.inject(one, me, &Message::Prepare(Prepare { proposal: forged, ..shown.clone() }));
    assert!(cluster.nodes[me].evidence.is_empty(), "whoever lies cannot accuse a correct primary");
    let true_one = prepare(&cluster, other, 0, at, shown.digest);
    cluster.inject(other, me, &true_one);
    assert_eq!(cluster.nodes[me].evidence.len(), 1);
    assert_eq!(usize::from(cluster.nodes[me].evidence[0].replica), primary);
}

#[test]
fn a_view_is_given_up_when_a_quorum_wishes_so_and_not_before() {
    let (mut cluster, primary, [one, other, me], _) = still();
    let wish = |view| {
        Message::Status(Status { view: 0, changing: false, wish: view, stable: 0, executed: 0, slots: Bytes::new() })
    };
    cluster.inject(primary, me, &wish(1));
    assert_eq!(cluster.replica(me).view(), 0);
    // Two of four: we join them, and with us they are three.
    cluster.inject(one, me, &wish(1));
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (1, false));
    let started = |cluster: &Cluster| {
        cluster.nodes[me].events.iter().filter(|event| matches!(event, Event::ViewChangeStarted { .. })).count()
    };
    for from in [primary, one, other] {
        cluster.inject(from, me, &wish(1));
    }
    assert_eq!(started(&cluster), 1, "it is asked for once");
    // In a cluster of seven, three wish and we join: four of seven are no quorum.
    let mut seven = Cluster::new(7);
    seven.pass_only(|_, _, _| false);
    for from in 0..3 {
        seven.inject(from, 6, &wish(1));
    }
    assert!(seven.nodes[6].events.iter().any(|event| matches!(event, Event::ViewWished { view: 1, .. })));
    assert_eq!((seven.replica(6).view(), seven.replica(6).is_voting()), (0, true), "a wish is not a view change");
    seven.inject(3, 6, &wish(1));
    assert_eq!(seven.replica(6).view(), 1);
    // Time alone makes nobody ask twice.
    cluster.input(me, Input::Tick);
    assert_eq!(started(&cluster), 1);
}

#[test]
fn bodies_of_a_view_that_is_over_are_not_asked_for_any_more() {
    let (mut cluster, _, [next, other, me], at) = still();
    let prepared: Vec<_> =
        (2..=at + 3).map(|at| certificate(&cluster, [next, other], at, Digest([at as u8; 32]))).collect();
    open(&mut cluster, me, 1, prepared);
    assert_eq!(cluster.replica(me).wanted.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [at, at + 1, at + 2, at + 3]);
    // One of them is decided meanwhile: that one is still needed.
    for from in [cluster.primary_of(0), next, other] {
        cluster.inject(from, me, &commit(1, at, Digest([at as u8; 32])));
    }
    open(&mut cluster, me, 2, vec![]);
    assert_eq!(cluster.replica(me).wanted.iter().map(|(at, _)| *at).collect::<Vec<_>>(), [at]);
    open(&mut cluster, me, 5, vec![]);
    assert_eq!(cluster.replica(me).wanted.len(), 1);
}

#[test]
fn what_an_opening_brings_back_and_what_was_complained_about_have_their_full_time_in_the_new_view() {
    let (_, primary, [next, other, me], at) = still();
    let wishes = |cluster: &Cluster, wanted: u64| {
        let events = cluster.nodes[me].events.iter();
        events.filter(|event| matches!(event, Event::ViewWished { view, .. } if *view == wanted)).count()
    };
    for complained in [false, true] {
        let mut cluster = still().0;
        let envelope = cluster.envelope(other);
        let batch = body(vec![envelope.clone()]);
        let mut prepared = Vec::new();
        if complained {
            cluster.inject(other, me, &Message::Complain(envelope));
        } else {
            let proposal = pre_prepare(&cluster, 0, at, batch.clone());
            cluster.inject(primary, me, &proposal);
            prepared.push(certificate(&cluster, [next, other], at, Body::digest(&batch)));
            for gap in 2..at {
                prepared.insert(gap as usize - 2, certificate(&cluster, [next, other], gap, Digest([gap as u8; 32])));
            }
        }
        cluster.pass(900);
        open(&mut cluster, me, 1, prepared);
        cluster.pass(999);
        assert_eq!(wishes(&cluster, 2), 0, "complained: {complained}");
        cluster.pass(1);
        assert_eq!(wishes(&cluster, 2), 1, "complained: {complained}");
    }
}

#[test]
fn a_primary_that_may_not_propose_does_not_wake_for_it() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 1);
    let primary = cluster.primary_of(0);
    cluster.pass_only(|_, _, message| !matches!(message, Message::Checkpoint(_) | Message::Stable(_)));
    for _ in 0..3 {
        cluster.submit(primary);
    }
    let replica = cluster.replica(primary);
    assert_eq!(replica.executed(), replica.stable() + 2, "the log is full");
    cluster.pass(600);
    assert!(cluster.replica(primary).next_timeout().unwrap() > cluster.now);
}

#[test]
fn whoever_says_two_things_about_one_view_is_proved_to() {
    let (mut cluster, _, [next, bad, me], at) = still();
    let config = cluster.nodes[0].config.clone();
    let asks = |prepared| view_change(&config, bad as u8, 1, &ViewChangeContent { stable: None, prepared });
    let first = asks(vec![]);
    let second = asks(vec![certificate(&cluster, [next, bad], at, Digest([1; 32]))]);
    let forged = ViewChange { signature: first.signature, ..second.clone() };
    for asked in [&first, &first, &forged] {
        cluster.inject(bad, me, &Message::ViewChange(asked.clone()));
    }
    assert!(cluster.nodes[me].evidence.is_empty());
    (0..2).for_each(|_| cluster.inject(bad, me, &Message::ViewChange(second.clone())));
    open(&mut cluster, me, 1, vec![]);
    let content = Bytes::from_static(b"another");
    let signature = signed(&cluster, next, Kind::NewView, 1, 0, &NewView::digest(&content));
    let opening = Message::NewView(NewView { view: 1, content, signature });
    // Anybody may hand it on.
    cluster.inject(bad, me, &opening);
    let evidence = &cluster.nodes[me].evidence;
    let accused: Vec<_> = evidence.iter().map(|it| (usize::from(it.replica), it.kind, it.view, it.sequence)).collect();
    assert_eq!(accused, [(bad, Kind::ViewChange, 1, 0), (next, Kind::NewView, 1, 0)]);
    for Evidence { replica, kind, first, second, .. } in evidence {
        let signs = |digest| signed(&cluster, usize::from(*replica), *kind, 1, 0, digest);
        assert_eq!((signs(&first.0), signs(&second.0)), (first.1, second.1));
    }
}
