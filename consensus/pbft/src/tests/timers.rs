//! Tests the timers (row 8 of the test plan in `mod.rs`). They start when something is received and double with each
//! failed view up to a limit, and only progress gives a primary more time.

use super::cluster::{Cluster, body, envelope};
use super::normal::{has_sent, pre_prepare, prepare};
use crate::io::{Event, Input, Reason};
use crate::message::{Commit, Fetch, Message, Status};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Digest};

fn wished(cluster: &Cluster, index: usize) -> Vec<(u64, Reason)> {
    let wish = |event: &Event| match event {
        Event::ViewWished { view, reason } => Some((*view, *reason)),
        _ => None,
    };
    cluster.nodes[index].events.iter().filter_map(wish).collect()
}

/// Everything that the primary says reaches the backups; they hear nothing of each other.
fn mute_backups() -> (Cluster, usize, usize) {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.pass_only(move |from, _, _| usize::from(from) == primary);
    (cluster, primary, me)
}

#[test]
fn the_time_of_a_proposal_runs_from_its_receipt() {
    let (mut cluster, primary, me) = mute_backups();
    cluster.pass(3_600_000);
    assert!(wished(&cluster, me).is_empty(), "nothing is awaited for an hour");
    cluster.submit(primary);
    cluster.pass(999);
    assert!(wished(&cluster, me).is_empty());
    cluster.pass(1);
    assert_eq!(wished(&cluster, me), [(1, Reason::Execution)]);
}

#[test]
fn nothing_but_progress_gives_a_primary_more_time() {
    let (mut cluster, primary, me) = mute_backups();
    let at = cluster.heights()[0] + 1;
    let other = cluster.primary_of(3);
    for step in 0..20 {
        // Further proposals, the same ones again, votes of one faulty backup, questions and complaints.
        let envelope = cluster.envelope(primary);
        let proposal = pre_prepare(&cluster, 0, at + step % 8, body(vec![envelope.clone()]));
        cluster.inject(primary, me, &proposal);
        cluster.inject(primary, me, &proposal);
        let vote = prepare(&cluster, other, 0, at, Digest([step as u8; 32]));
        cluster.inject(other, me, &vote);
        cluster.inject(other, me, &Message::Commit(Commit { view: step, sequence: at, digest: Digest::ZERO }));
        cluster.inject(other, me, &Message::Complain(envelope));
        let slots = Bytes::from_static(&[1, 1, 1]);
        let status = Status { view: 0, changing: false, wish: 0, stable: 0, executed: at, slots };
        cluster.inject(other, me, &Message::Status(status));
        assert!(wished(&cluster, me).is_empty(), "at {} ms", step * 50);
        cluster.pass(50);
    }
    assert_eq!(wished(&cluster, me), [(1, Reason::Execution)]);
}

#[test]
fn what_follows_progress_has_its_full_time() {
    let (mut cluster, primary, me) = mute_backups();
    let at = cluster.heights()[0] + 1;
    let bodies: Vec<Bytes> = (0..2).map(|_| body(vec![cluster.envelope(primary)])).collect();
    for (sequence, body) in (at..).zip(&bodies) {
        let proposal = pre_prepare(&cluster, 0, sequence, body.clone());
        cluster.inject(primary, me, &proposal);
    }
    cluster.pass(900);
    for from in (0..4).filter(|from| *from != me) {
        let digest = Body::digest(&bodies[0]);
        cluster.inject(from, me, &Message::Commit(Commit { view: 0, sequence: at, digest }));
    }
    assert_eq!(cluster.nodes[me].ledger.height(), at);
    cluster.pass(999);
    assert!(wished(&cluster, me).is_empty());
    cluster.pass(1);
    assert_eq!(wished(&cluster, me), [(1, Reason::Execution)]);
}

#[test]
fn an_executed_block_that_nobody_covers_ends_the_view() {
    let mut cluster = Cluster::new(4);
    let me = cluster.primary_of(2);
    cluster.pass_only(|_, _, message| !matches!(message, Message::Checkpoint(_) | Message::Stable(_)));
    cluster.submit(me);
    let executed = cluster.now;
    assert!(cluster.replica(me).stable() < cluster.nodes[me].ledger.height());
    cluster.pass(1_999);
    assert!(wished(&cluster, me).is_empty());
    cluster.pass(1);
    assert_eq!(wished(&cluster, me).first(), Some(&(1, Reason::Coverage)), "{} ms after", cluster.now - executed);
}

#[test]
fn a_censored_origins_time_runs_from_the_complaint_and_only_its_own_progress_stops_it() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let censored = cluster.primary_of(3);
    let is_its = move |message: &Message| match message {
        Message::Submit(envelope) | Message::Complain(envelope) => envelope.header.origin.0 as usize == censored,
        _ => false,
    };
    cluster.pass_only(move |_, to, message| usize::from(to) != primary || !is_its(message));
    cluster.pass(777);
    cluster.submit(censored);
    cluster.pass(400);
    assert!(has_sent(&cluster, censored, |message| matches!(message, Message::Complain(_))));
    for step in 0..10 {
        assert!(wished(&cluster, me).is_empty(), "{step}");
        cluster.submit(me);
        cluster.pass(if step < 9 { 100 } else { 99 });
    }
    assert!(wished(&cluster, me).is_empty());
    cluster.pass(1);
    assert_eq!(wished(&cluster, me)[0], (1, Reason::Submission));
}

#[test]
fn an_origin_whose_envelopes_execute_has_no_reason_to_complain() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let origin = cluster.primary_of(3);
    // The primary takes one of its envelopes every 300 ms; there is always another one waiting, told to all.
    let is_its = move |message: &Message| matches!(message, Message::Submit(_) | Message::Complain(_));
    cluster.pass_only(move |_, to, message| usize::from(to) != primary || !is_its(message));
    let mut waiting = Vec::new();
    for step in 0..20 {
        let envelope = cluster.envelope(origin);
        waiting.push(envelope.clone());
        cluster.input(origin, Input::Submit(envelope.clone()));
        for backup in [cluster.primary_of(1), me] {
            cluster.inject(origin, backup, &Message::Complain(envelope.clone()));
        }
        if step > 0 {
            let first = waiting.remove(0);
            cluster.inject(origin, primary, &Message::Submit(first));
        }
        cluster.run();
        cluster.pass(300);
    }
    assert_eq!(cluster.effective(me).len(), 19);
    assert!(wished(&cluster, me).is_empty());
    assert!(!has_sent(&cluster, origin, |message| matches!(message, Message::Complain(_))), "nothing waits 400 ms");
}

#[test]
fn envelopes_of_a_life_that_has_ended_make_nobody_wait() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    let origin = cluster.primary_of(3);
    cluster.pass_only(|_, _, message| !matches!(message, Message::Submit(_) | Message::Complain(_)));
    let old = cluster.envelope(origin);
    cluster.inject(origin, me, &Message::Complain(old));
    // The origin has started again, and its new life reaches only the primary.
    let node = &cluster.nodes[origin];
    let mut new = envelope(&node.config, &node.keys, origin as u32, 0);
    new.header.incarnation = 2;
    new.signature = crate::Signatures::sign(&node.keys, &new.header.preimage());
    cluster.inject(origin, primary, &Message::Submit(new));
    cluster.run();
    cluster.pass(5_000);
    assert_eq!(cluster.effective(me).len(), 1);
    assert!(wished(&cluster, me).is_empty());
    assert_eq!(cluster.replica(me).next_timeout(), None);
}

#[test]
fn a_body_that_a_peer_withholds_is_asked_of_the_next() {
    let mut cluster = Cluster::new(4);
    cluster.fetches_blocks = false;
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    cluster.pass_only(move |_, to, message| {
        let omitted = usize::from(to) == me && matches!(message, Message::PrePrepare(_) | Message::Body(_));
        !omitted && !matches!(message, Message::Status(_))
    });
    cluster.submit(primary);
    cluster.pass(390);
    let asked = cluster.nodes[me].sent.iter().filter_map(|(to, message)| match (to, message) {
        (crate::To::One(peer), Message::Fetch(Fetch { .. })) => Some(*peer),
        _ => None,
    });
    let asked: Vec<u8> = asked.collect();
    let peers: Vec<u8> = (0..4).filter(|index| usize::from(*index) != me).collect();
    assert_eq!(asked.len(), 4, "at once, and every 100 ms");
    assert!(peers.iter().all(|peer| asked.contains(peer)), "{asked:?}");
}

#[test]
fn a_replica_that_is_alone_for_hours_says_so_ever_more_rarely_and_comes_back() {
    let mut cluster = Cluster::new(4);
    let lonely = cluster.primary_of(0);
    cluster.cut_off(&[lonely]);
    cluster.submit(lonely);
    cluster.nodes[lonely].sent.clear();
    cluster.pass(2 * 3_600_000);
    let statuses = cluster.nodes[lonely].sent.iter().filter(|(_, message)| matches!(message, Message::Status(_)));
    let statuses = statuses.count();
    assert!((1_000..2_000).contains(&statuses), "{statuses}: one in four seconds");
    cluster.heal();
    cluster.pass(5_000);
    assert_eq!(cluster.effective(lonely).len(), 1);
    cluster.assert_agreement();
}

#[test]
fn a_clock_that_is_set_back_neither_hurries_nor_delays_anything() {
    let (mut cluster, primary, me) = mute_backups();
    cluster.submit(primary);
    cluster.pass(500);
    let now = cluster.now;
    let due = cluster.replica(me).next_timeout();
    cluster.now = now - 1_000_000;
    cluster.input(me, Input::Tick);
    let envelope = cluster.envelope(me);
    cluster.input(me, Input::Submit(envelope));
    assert!(cluster.replica(me).next_timeout() >= Some(now), "{due:?}");
    cluster.now = now;
    cluster.pass(499);
    assert!(wished(&cluster, me).is_empty());
    cluster.pass(1);
    assert_eq!(wished(&cluster, me), [(1, Reason::Execution)]);
}

#[test]
fn a_view_that_begins_has_its_full_time_whatever_ran_in_the_one_before() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(2);
    // A proposal is 900 ms old when the others give the view up.
    cluster.pass_only(move |from, to, message| {
        let from_primary = usize::from(from) == primary && matches!(message, Message::PrePrepare(_));
        from_primary && usize::from(to) == me
    });
    cluster.submit(primary);
    cluster.pass(900);
    cluster.pass_only(|_, _, message| !matches!(message, Message::PrePrepare(_) | Message::Prepare(_)));
    let wish =
        Message::Status(Status { view: 0, changing: false, wish: 1, stable: 0, executed: 0, slots: Bytes::new() });
    for to in 0..4 {
        for from in (0..4).filter(|from| *from != to) {
            cluster.inject(from, to, &wish);
        }
    }
    cluster.run();
    assert_eq!((cluster.replica(me).view(), cluster.replica(me).is_voting()), (1, true));
    cluster.pass(990);
    assert!(wished(&cluster, me).iter().all(|(view, _)| *view == 1), "{:?}", wished(&cluster, me));
}

#[test]
fn progress_of_a_view_that_is_over_does_not_shorten_the_time_of_the_next() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let me = cluster.primary_of(3);
    let at = cluster.heights()[0] + 1;
    cluster.pass_only(move |from, to, message| {
        usize::from(from) != primary && usize::from(to) != primary && !matches!(message, Message::NewView(_))
    });
    cluster.submit(me);
    cluster.pass(4_000);
    assert!(cluster.replica(me).failed_views >= 2, "two views have failed");
    let failed = cluster.replica(me).failed_views;
    // What the first view decided comes late.
    let late = body(vec![cluster.envelope(primary)]);
    let digest = Body::digest(&late);
    for from in (0..4).filter(|from| *from != me) {
        cluster.inject(from, me, &Message::Commit(Commit { view: 0, sequence: at, digest }));
    }
    let proposal = pre_prepare(&cluster, 0, at, late);
    cluster.inject(primary, me, &proposal);
    assert_eq!(cluster.nodes[me].ledger.height(), at);
    assert_eq!(cluster.replica(me).failed_views, failed, "no view has proved itself");
}
