//! Tests catching up (row 14 of the test plan in `mod.rs`): which peers the shell is asked to fetch blocks from, how
//! often, and how the replica handles the result. The ledger crate tests the verification of the blocks.

use super::cluster::{Cluster, Step};
use super::normal::signed;
use super::opening::view_change;
use super::votes::certificate as certified;
use crate::io::{Input, Output, Signatures};
use crate::message::{CheckpointVote, Message, NewView, NewViewContent, Proposal, ViewChangeContent};
use crate::simulator::keys::Keys;
use crate::vote::Kind;
use crate::{ReplicaIndex, Sequence};
use alloc::vec::Vec;
use waybill_types::{Certificate, Checkpoint, Codec};

/// A state that the others could have reached.
fn checkpoint(cluster: &Cluster, height: Sequence) -> Checkpoint {
    let node = &cluster.nodes[0];
    Checkpoint { height, ..node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap() }
}

fn vote(cluster: &Cluster, from: u8, height: Sequence) -> CheckpointVote {
    let checkpoint = checkpoint(cluster, height);
    let signature = Keys::of(from, false).sign(checkpoint.text().as_bytes());
    CheckpointVote { checkpoint, signature }
}

fn certificate(cluster: &Cluster, signers: &[u8], height: Sequence) -> Certificate {
    let signatures = signers.iter().map(|from| (*from, vote(cluster, *from, height).signature)).collect();
    Certificate { checkpoint: checkpoint(cluster, height), signatures }
}

/// Each request for blocks: up to which height, and whom to ask.
fn requests(cluster: &Cluster, index: usize) -> Vec<(Sequence, Vec<ReplicaIndex>)> {
    let request = |step: &Step| match step {
        Step::Performed(at, Output::NeedSync { certificate, candidates, .. }) if *at == index => {
            Some((certificate.checkpoint.height, candidates.clone()))
        }
        _ => None,
    };
    cluster.steps.iter().filter_map(request).collect()
}

/// A cluster in which blocks are withheld, and nothing arrives by itself.
fn withheld(n: usize) -> Cluster {
    let mut cluster = Cluster::new(n);
    cluster.fetches_blocks = false;
    cluster.pass_only(|_, _, _| false);
    cluster
}

#[test]
fn blocks_that_are_withheld_are_asked_for_again_and_first_of_those_who_signed_for_them() {
    let mut cluster = withheld(7);
    let me = 3;
    let known = certificate(&cluster, &[1, 2, 4, 5, 6], 1_000);
    cluster.inject(6, me, &Message::Stable(known));
    assert_eq!(requests(&cluster, me), [(1_000, alloc::vec![1, 2, 4, 5, 6, 0])]);
    cluster.pass(1_000);
    let asked = requests(&cluster, me);
    assert_eq!(asked.len(), 6, "every 200 ms");
    assert!(asked.iter().all(|request| *request == asked[0]));
}

#[test]
fn what_is_certified_ahead_only_grows_and_is_asked_for_at_a_limited_rate() {
    let mut cluster = withheld(4);
    let me = 3;
    for height in [1_000, 900, 2_000, 1_500, 2_000] {
        let known = certificate(&cluster, &[0, 1, 2], height);
        cluster.inject(0, me, &Message::Stable(known));
    }
    assert_eq!(requests(&cluster, me).len(), 1);
    cluster.pass(200);
    assert_eq!(requests(&cluster, me)[1].0, 2_000);
}

#[test]
fn a_certificate_within_the_reach_of_votes_is_not_fetched_at_once() {
    let mut cluster = withheld(4);
    let me = 3;
    let near = cluster.heights()[me] + 3;
    let known = certificate(&cluster, &[0, 1, 2], near);
    cluster.inject(0, me, &Message::Stable(known));
    assert!(requests(&cluster, me).is_empty(), "the votes under way may bring it");
    cluster.pass(200);
    assert_eq!(requests(&cluster, me).len(), 1, "they have not");
}

#[test]
fn votes_beyond_the_watermarks_tell_that_we_are_behind_each_replicas_newest() {
    let mut cluster = withheld(4);
    let me = 3;
    // Each of the others has gone on, at different times; a vote for less does not undo one for more.
    for (from, height) in [(0, 500), (0, 1_000), (0, 700), (1, 1_000), (2, 800)] {
        let said = vote(&cluster, from, height);
        cluster.inject(usize::from(from), me, &Message::Checkpoint(said));
    }
    assert!(requests(&cluster, me).is_empty(), "two at 1,000");
    let third = vote(&cluster, 2, 1_000);
    cluster.inject(2, me, &Message::Checkpoint(third));
    assert_eq!(requests(&cluster, me)[0].0, 1_000);
}

#[test]
fn votes_for_different_states_certify_nothing() {
    let mut cluster = withheld(4);
    let me = 3;
    for from in 0..3_u8 {
        let mut checkpoint = checkpoint(&cluster, 1_000);
        checkpoint.state_root.0[0] = from;
        let signature = Keys::of(from, false).sign(checkpoint.text().as_bytes());
        let vote = CheckpointVote { checkpoint, signature };
        cluster.inject(usize::from(from), me, &Message::Checkpoint(vote));
    }
    cluster.pass(1_000);
    assert!(requests(&cluster, me).is_empty());
}

#[test]
fn a_checkpoint_vote_that_another_has_signed_or_that_comes_twice_counts_for_nobody() {
    let mut cluster = withheld(4);
    let me = 3;
    for from in [0, 0, 1, 1] {
        let said = vote(&cluster, from, 1_000);
        cluster.inject(usize::from(from), me, &Message::Checkpoint(said));
    }
    let borrowed = vote(&cluster, 1, 1_000);
    cluster.inject(2, me, &Message::Checkpoint(borrowed));
    assert!(requests(&cluster, me).is_empty());
    assert!(cluster.nodes[me].events.iter().any(|event| matches!(event, crate::Event::PeerMisbehaved { peer: 2, .. })));
}

#[test]
fn a_replica_may_not_change_its_vote_at_a_height() {
    let mut cluster = Cluster::new(4);
    let me = 3;
    let bad = 2;
    cluster.pass_only(|_, _, message| !matches!(message, Message::Checkpoint(_) | Message::Stable(_)));
    cluster.submit(0);
    cluster.pass(50);
    let node = &cluster.nodes[me];
    let own = node.ledger.checkpoint(&node.config, node.ledger.height()).unwrap();
    assert!(cluster.replica(me).stable() < own.height);
    let sign = |from: u8, checkpoint: &Checkpoint| {
        let signature = Keys::of(from, false).sign(checkpoint.text().as_bytes());
        Message::Checkpoint(CheckpointVote { checkpoint: checkpoint.clone(), signature })
    };
    let mut other = own.clone();
    other.state_root.0[0] ^= 1;
    cluster.inject(bad, me, &sign(2, &other));
    cluster.inject(bad, me, &sign(2, &own));
    cluster.inject(0, me, &sign(0, &own));
    assert!(cluster.replica(me).stable() < own.height, "its first vote stands, so that two are not three");
    cluster.inject(1, me, &sign(1, &own));
    assert_eq!(cluster.replica(me).stable(), own.height);
}

#[test]
fn a_stable_checkpoint_is_announced_once_and_never_falls() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 2);
    let me = 3;
    let mut old = Vec::new();
    for _ in 0..6 {
        cluster.submit(0);
        cluster.pass(50);
        old.extend(cluster.nodes[0].stable.clone());
    }
    let stable = cluster.replica(me).stable();
    let steps = cluster.steps.len();
    for certificate in old {
        let executed = certificate.checkpoint.height;
        let origins = cluster.nodes[me].ledger.origins();
        cluster.inject(0, me, &Message::Stable(certificate.clone()));
        cluster.input(me, Input::Synced { certificate, origins, executed, ends_epoch: false });
    }
    assert_eq!(cluster.replica(me).stable(), stable);
    let said = |step: &Step| matches!(step, Step::Performed(_, Output::Stable(_) | Output::Persist { .. }));
    assert_eq!(cluster.steps[steps..].iter().filter(|step| said(step)).count(), 0);
}

#[test]
fn a_quorum_of_another_ledger_network_cluster_or_epoch_tells_us_nothing() {
    let changes: [fn(&mut Checkpoint); 4] = [
        |checkpoint| checkpoint.network.0.0[0] ^= 1,
        |checkpoint| checkpoint.ledger.partition += 1,
        |checkpoint| checkpoint.cluster.0.0[0] ^= 1,
        |checkpoint| checkpoint.epoch += 1,
    ];
    for change in changes {
        let mut cluster = withheld(4);
        let me = 3;
        let mut foreign = checkpoint(&cluster, 1_000);
        change(&mut foreign);
        for from in 0..3_u8 {
            let signature = Keys::of(from, false).sign(foreign.text().as_bytes());
            let vote = CheckpointVote { checkpoint: foreign.clone(), signature };
            cluster.inject(usize::from(from), me, &Message::Checkpoint(vote));
        }
        cluster.pass(1_000);
        assert!(requests(&cluster, me).is_empty());
    }
}

#[test]
fn a_quorum_of_votes_for_less_than_is_certified_changes_nothing() {
    let mut cluster = withheld(4);
    let me = 3;
    let known = certificate(&cluster, &[0, 1, 2], 2_000);
    cluster.inject(0, me, &Message::Stable(known));
    for from in 0..3 {
        let said = vote(&cluster, from, 1_000);
        cluster.inject(usize::from(from), me, &Message::Checkpoint(said));
    }
    cluster.pass(200);
    assert_eq!(requests(&cluster, me).last().map(|request| request.0), Some(2_000));
}

#[test]
fn fetched_blocks_move_the_window_and_with_it_what_the_view_proposes_above_it() {
    let mut cluster = Cluster::with(4, |config| config.checkpoint_interval = 8);
    cluster.pass_only(|_, _, _| false);
    cluster.fetches_blocks = false;
    let me = cluster.primary_of(3);
    let others: Vec<u8> = (0..4).filter(|index| usize::from(*index) != me).collect();
    // The view begins at 8, and proposes up to 24; our window ends at 2 + 16.
    let low = cluster.replica(me).stable();
    let min = low + 8;
    let stable = certificate(&cluster, &others, min);
    let next = cluster.primary_of(1);
    let backups = [cluster.primary_of(1), cluster.primary_of(2)];
    let digest = |sequence: u64| waybill_types::Digest([sequence as u8; 32]);
    let prepared = (min + 1..=min + 16).map(|at| certified(&cluster, backups, at, digest(at)));
    let content = ViewChangeContent { stable: Some(stable.clone()), prepared: prepared.collect() };
    let config = cluster.nodes[0].config.clone();
    let view_changes = others.iter().map(|index| view_change(&config, *index, 1, &content)).collect();
    let propose = |sequence: u64| {
        let digest = digest(sequence);
        Proposal { sequence, digest, signature: signed(&cluster, next, Kind::PrePrepare, 1, sequence, &digest) }
    };
    let proposals = (min + 1..=min + 16).map(propose).collect();
    let content = NewViewContent { view_changes, proposals }.to_bytes();
    let signature = signed(&cluster, next, Kind::NewView, 1, 0, &NewView::digest(&content));
    cluster.inject(next, me, &Message::NewView(NewView { view: 1, content, signature }));
    let wanted = |cluster: &Cluster| cluster.replica(me).wanted.iter().map(|(at, _)| *at).collect::<Vec<_>>();
    assert_eq!(wanted(&cluster), (min + 1..=low + 16).collect::<Vec<_>>(), "as far as the window goes");
    let origins = cluster.nodes[me].ledger.origins();
    cluster
        .input(me, Input::Synced { certificate: stable, origins: origins.clone(), executed: min, ends_epoch: false });
    assert_eq!(cluster.replica(me).stable(), min);
    assert_eq!(wanted(&cluster), (min + 1..=min + 16).collect::<Vec<_>>());
    // And what is stable is not wanted any more.
    let later = certificate(&cluster, &others, min + 8);
    cluster.input(me, Input::Synced { certificate: later, origins, executed: min + 8, ends_epoch: false });
    assert_eq!(wanted(&cluster), (min + 9..=min + 16).collect::<Vec<_>>());
}
