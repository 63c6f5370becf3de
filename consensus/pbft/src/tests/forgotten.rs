//! Tests that a replica halts when shown a signature of its own that it has no record of, unless it need not remember
//! it. The file also covers messages that cross the end of an epoch.

use super::cluster::{Cluster, body};
use super::normal::{has_sent, pre_prepare, prepare, signed};
use super::opening::view_change;
use super::votes::{open, still};
use crate::io::Restored;
use crate::message::{Commit, Message, NewView, NewViewContent, Prepared, Proposal, Status, ViewChangeContent};
use crate::record::{Learned, Record};
use crate::simulator::keys::Keys;
use crate::vote::Kind;
use crate::{Replica, StartError, answer_straggler};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use waybill_types::{Body, Codec, Digest};

/// A certificate of a view, with prepares of two backups.
fn certified(cluster: &Cluster, view: u64, at: u64, backups: [usize; 2], digest: Digest) -> Prepared {
    let proposal = signed(cluster, cluster.primary_of(view), Kind::PrePrepare, view, at, &digest);
    let mut prepares: Vec<_> =
        backups.map(|from| (from as u8, signed(cluster, from, Kind::Prepare, view, at, &digest))).to_vec();
    prepares.sort_by_key(|(index, _)| *index);
    Prepared { view, sequence: at, digest, proposal, prepares }
}

/// Shows `me` the opening of a view by these replicas with one certificate and null requests below it.
fn show(cluster: &mut Cluster, me: usize, view: u64, by: [usize; 3], certificate: Option<Prepared>) {
    let config = cluster.nodes[0].config.clone();
    let content = ViewChangeContent { stable: None, prepared: certificate.iter().cloned().collect() };
    let mut view_changes: Vec<_> = by.map(|from| view_change(&config, from as u8, view, &content)).to_vec();
    view_changes.sort_by_key(|view_change| view_change.replica);
    let next = cluster.primary_of(view);
    let null = Body::digest(&Body::default().to_bytes());
    let proposals = (1..=certificate.as_ref().map_or(0, |it| it.sequence)).map(|sequence| {
        let gap = if sequence == 1 { config.first_digest() } else { null };
        let digest = certificate.as_ref().filter(|it| it.sequence == sequence).map_or(gap, |it| it.digest);
        Proposal { sequence, digest, signature: signed(cluster, next, Kind::PrePrepare, view, sequence, &digest) }
    });
    let content = NewViewContent { view_changes, proposals: proposals.collect() }.to_bytes();
    let signature = signed(cluster, next, Kind::NewView, view, 0, &NewView::digest(&content));
    cluster.inject(next, me, &Message::NewView(NewView { view, content, signature }));
}

#[test]
fn an_own_view_change_that_is_not_remembered_ends_a_replica() {
    let (mut cluster, primary, [next, _, me], _) = still();
    show(&mut cluster, me, 1, [primary, next, me], None);
    assert_eq!(cluster.nodes[me].forgotten, Some("a view change"));
    assert!(!cluster.replica(me).is_voting());
}

#[test]
fn an_own_prepare_in_a_certificate_is_remembered_or_ends_a_replica() {
    let digest = Digest([5; 32]);
    let (mut cluster, primary, [next, other, me], at) = still();
    let unknown = certified(&cluster, 0, at, [other, me], digest);
    show(&mut cluster, me, 1, [primary, next, other], Some(unknown));
    assert_eq!(cluster.nodes[me].forgotten, Some("a proposal or a prepare"));
    // Below the watermarks, or of a view that is over, nobody has to remember it.
    let (mut cluster, ..) = still();
    let stable = cluster.replica(me).stable();
    let old = certified(&cluster, 0, stable, [other, me], digest);
    show(&mut cluster, me, 1, [primary, next, other], Some(old));
    assert_eq!((cluster.nodes[me].forgotten, cluster.replica(me).view()), (None, 1));
    let earlier = certified(&cluster, 0, at, [other, me], digest);
    show(&mut cluster, me, 2, [primary, next, other], Some(earlier));
    assert_eq!((cluster.nodes[me].forgotten, cluster.replica(me).view()), (None, 2));
}

#[test]
fn a_vote_of_an_earlier_view_is_no_memory_of_a_later_one() {
    let (mut cluster, primary, [next, other, me], at) = still();
    let batch = body(vec![cluster.envelope(primary)]);
    let proposal = pre_prepare(&cluster, 0, at, batch.clone());
    cluster.inject(primary, me, &proposal);
    open(&mut cluster, me, 1, vec![]);
    let later = certified(&cluster, 1, at, [other, me], Body::digest(&batch));
    show(&mut cluster, me, 2, [primary, next, other], Some(later));
    assert_eq!(cluster.nodes[me].forgotten, Some("a proposal or a prepare"));
}

#[test]
fn a_primary_that_is_shown_a_proposal_that_it_has_no_memory_of_stops() {
    let (mut cluster, me, [_, other, third], at) = still();
    let batch = body(vec![cluster.envelope(other)]);
    let own = pre_prepare(&cluster, 0, at, batch.clone());
    cluster.inject(other, me, &own);
    assert_eq!(cluster.nodes[me].forgotten, Some("a proposal or a prepare"));
    // One that it remembers, with another content beside it, ends it too, and is no evidence that it would bring.
    let (mut cluster, ..) = still();
    let envelope = cluster.envelope(me);
    cluster.input(me, crate::Input::Submit(envelope));
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::PrePrepare(it) if it.sequence == at)));
    let answer = prepare(&cluster, third, 0, at, Body::digest(&batch));
    cluster.inject(third, me, &answer);
    assert_eq!(cluster.nodes[me].forgotten, Some("two contents for one place"));
    assert!(cluster.nodes[me].evidence.is_empty());
}

#[test]
fn a_straggler_that_asks_is_told_how_its_epoch_ended_and_no_other_message_is_answered() {
    let cluster = Cluster::new(4);
    let last = cluster.nodes[0].stable.clone().unwrap();
    let slots = Bytes::new();
    let status = Message::Status(Status { view: 0, changing: false, wish: 0, stable: 0, executed: 0, slots });
    let stable = Message::Stable(last.clone());
    assert_eq!(answer_straggler(&status.to_wire(1), &last), Some(stable.to_wire(1)));
    assert_eq!(answer_straggler(&status.to_wire(2), &last), None, "of an epoch that it is not the end of");
    let commit = Message::Commit(Commit { view: 0, sequence: 1, digest: Digest::ZERO });
    for other in [stable, commit] {
        assert_eq!(answer_straggler(&other.to_wire(1), &last), None, "else answers are answered without end");
    }
    assert_eq!(answer_straggler(&Bytes::from_static(b"garbage"), &last), None);
}

#[test]
fn a_message_of_a_later_epoch_makes_us_say_where_we_are() {
    let (mut cluster, _, [_, other, me], at) = still();
    let commit = Message::Commit(Commit { view: 0, sequence: at, digest: Digest::ZERO });
    cluster.input(me, crate::Input::Message { from: other as u8, bytes: commit.to_wire(2) });
    assert!(has_sent(&cluster, me, |message| matches!(message, Message::Status(_))));
    assert!(cluster.replica(me).log.get(at).is_none());
}

#[test]
fn records_of_a_later_epoch_refuse_to_start_and_those_of_an_earlier_one_bind_to_nothing() {
    let (cluster, _, [.., me], at) = still();
    let node = &cluster.nodes[me];
    let start = |epoch| {
        let body = Body { proposed_time_ms: 4, ..Body::default() }.to_bytes();
        let record = Record::Learned(Learned { view: 0, sequence: at, body }).to_journal(epoch);
        let restored = Restored {
            stable: node.stable.clone(),
            executed: node.ledger.height(),
            ends_epoch: false,
            origins: node.ledger.origins(),
            records: vec![record],
            ..Restored::default()
        };
        Replica::start(node.config.clone(), Keys::of(me as u8, false), restored, 0, &mut vec![])
    };
    assert!(matches!(start(2), Err(StartError::Record(_))));
    assert!(start(0).is_ok_and(|replica| replica.log.get(at).is_none()));
    assert!(start(1).is_ok_and(|replica| replica.log.get(at).is_some()));
}
