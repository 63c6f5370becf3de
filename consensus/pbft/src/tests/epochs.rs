//! Tests that the ledger's own entries change its replicas, and that no vote crosses an epoch.

use super::cluster::{Cluster, NOW_MS};
use super::normal::{prepare, signed};
use crate::io::{Event, Input, Signatures};
use crate::message::{CheckpointVote, Message, PrePrepare};
use crate::vote::Kind;
use alloc::vec;
use alloc::vec::Vec;
use waybill_types::membership::Member;
use waybill_types::{Body, Codec, Envelope, LedgerEntry, Membership, NodeId};

/// The membership of the next epoch, with these nodes of the present one and these others.
fn next(cluster: &Cluster, stay: &[usize], newcomers: Vec<Member>) -> Membership {
    let now = cluster.nodes[stay[0]].ledger.membership();
    let of = |index: &usize| now.members[now.index_of(NodeId(*index as u32)).unwrap()].clone();
    let members = stay.iter().map(of).chain(newcomers).collect();
    Membership { epoch: now.epoch + 1, members }
}

/// A node's vote for a membership.
fn vote(cluster: &mut Cluster, index: usize, membership: &Membership) -> Envelope {
    let node = &mut cluster.nodes[index];
    let entries = vec![LedgerEntry::Reconfigure(membership.clone().into())];
    let sign = |preimage: &[u8]| node.keys.sign(preimage);
    let number = node.submitted;
    node.submitted += 1;
    Envelope::new(node.config.cluster, NodeId(index as u32), 1, number, entries, sign)
}

fn submit_vote(cluster: &mut Cluster, index: usize, membership: &Membership) {
    let envelope = vote(cluster, index, membership);
    cluster.input(index, Input::Submit(envelope));
    cluster.run();
}

/// The members of a quorum vote for the next membership.
fn reconfigure(cluster: &mut Cluster, membership: &Membership) {
    let now = cluster.nodes[0].ledger.membership().clone();
    for member in now.members.iter().take(now.quorum()) {
        submit_vote(cluster, member.node.0 as usize, membership);
    }
    cluster.pass(50);
}

fn epochs(cluster: &Cluster) -> Vec<u32> {
    cluster.nodes.iter().filter(|node| node.replica.is_some()).map(|node| node.config.membership.epoch).collect()
}

#[test]
fn votes_below_a_quorum_change_nothing_and_the_epoch_goes_on() {
    let mut cluster = Cluster::new(4);
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    submit_vote(&mut cluster, 0, &wanted);
    submit_vote(&mut cluster, 1, &wanted);
    submit_vote(&mut cluster, 1, &wanted);
    cluster.submit(2);
    cluster.pass(100);
    assert_eq!(epochs(&cluster), [1, 1, 1, 1]);
    assert_eq!(cluster.effective(3).len(), 4);
    assert!((0..4).all(|index| cluster.replica(index).next_timeout().is_none()), "and nobody waits");
}

#[test]
fn the_old_epoch_certifies_the_height_that_ends_it() {
    let mut cluster = Cluster::new(4);
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    reconfigure(&mut cluster, &wanted);
    assert_eq!(epochs(&cluster), [2, 2, 2, 2]);
    for node in &cluster.nodes {
        let last = &node.ended[&1];
        assert_eq!((last.checkpoint.epoch, last.checkpoint.height), (1, node.ledger.base()));
        assert_eq!(node.ledger.block(node.ledger.base()).unwrap().next, Some(wanted.clone().into()));
    }
    cluster.submit(1);
    cluster.pass(100);
    cluster.assert_agreement();
    assert_eq!(cluster.nodes[0].stable.as_ref().unwrap().checkpoint.epoch, 2);
}

#[test]
fn nothing_is_proposed_after_a_closing_body_before_it_is_executed() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    // Nobody commits, so that nothing executes.
    cluster.pass_only(|_, _, message| !matches!(message, Message::Commit(_)));
    let at = cluster.heights()[primary] + 1;
    submit_vote(&mut cluster, primary, &wanted);
    cluster.submit(primary);
    cluster.submit(primary);
    let proposed = |cluster: &Cluster| {
        let sent = cluster.nodes[primary].sent.iter();
        sent.filter_map(|(_, message)| match message {
            Message::PrePrepare(proposal) if proposal.sequence >= at => Some(proposal.sequence),
            _ => None,
        })
        .max()
    };
    assert_eq!(proposed(&cluster), Some(at), "the pipeline drains");
    cluster.heal();
    cluster.pass(300);
    assert!(proposed(&cluster) > Some(at), "and goes on");
    assert_eq!(cluster.effective(0).len(), 3);
}

#[test]
fn a_backup_refuses_a_proposal_that_follows_a_closing_body_which_it_has_not_executed() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let backup = (primary + 1) % 4;
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    cluster.pass_only(|_, _, _| false);
    let at = cluster.heights()[backup] + 1;
    let closing = vote(&mut cluster, primary, &wanted);
    let after = cluster.envelope(primary);
    for (sequence, envelope) in [(at, closing), (at + 1, after)] {
        let body = Body { proposed_time_ms: NOW_MS, envelopes: vec![envelope], ..Body::default() }.to_bytes();
        let digest = Body::digest(&body);
        let signature = signed(&cluster, primary, Kind::PrePrepare, 0, sequence, &digest);
        let proposal = Message::PrePrepare(PrePrepare { view: 0, sequence, digest, signature, body });
        cluster.inject(primary, backup, &proposal);
    }
    let events = &cluster.nodes[backup].events;
    let refused = |event: &Event| matches!(event, Event::ProposalRefused { sequence, .. } if *sequence == at + 1);
    assert!(events.iter().any(refused), "{events:?}");
    let voted = |message: &Message| matches!(message, Message::Prepare(prepare) if prepare.sequence == at + 1);
    assert!(!cluster.nodes[backup].sent.iter().any(|(_, message)| voted(message)));
}

#[test]
fn a_replica_is_replaced_and_the_new_one_votes() {
    let mut cluster = Cluster::new(4);
    cluster.submit(0);
    let newcomer = cluster.newcomer(40);
    let wanted = next(&cluster, &[0, 1, 2], vec![newcomer]);
    reconfigure(&mut cluster, &wanted);
    assert!(cluster.nodes[3].replica.is_none(), "it is no member any more");
    cluster.join(4);
    // Without node 2 the newcomer's votes are needed.
    cluster.cut_off(&[2]);
    let before = cluster.effective(0).len();
    cluster.submit(0);
    cluster.submit(4);
    cluster.pass(5_000);
    assert_eq!(cluster.effective(0).len(), before + 2);
    assert_eq!(cluster.nodes[0].ledger.block(5).unwrap().head, cluster.nodes[4].ledger.block(5).unwrap().head);
}

#[test]
fn four_become_seven_and_seven_become_four() {
    let mut cluster = Cluster::new(4);
    let newcomers: Vec<Member> = [40, 50, 60].map(|key| cluster.newcomer(key)).into();
    let seven = next(&cluster, &[0, 1, 2, 3], newcomers);
    reconfigure(&mut cluster, &seven);
    (4..7).for_each(|index| cluster.join(index));
    cluster.run();
    // Five of seven decide: two are cut off, and of the first four only three are left.
    cluster.cut_off(&[0, 5]);
    cluster.submit(1);
    cluster.submit(6);
    cluster.pass(10_000);
    cluster.heal();
    cluster.pass(3_000);
    assert_eq!(epochs(&cluster), [2; 7]);
    cluster.assert_agreement();
    let four = next(&cluster, &[1, 3, 4, 6], vec![]);
    reconfigure(&mut cluster, &four);
    assert_eq!(epochs(&cluster), [3; 4]);
    for index in [1, 3, 4, 6] {
        cluster.submit(index);
    }
    cluster.pass(100);
    assert_eq!(cluster.effective(1), cluster.effective(6));
    assert_eq!(cluster.effective(1).len(), 3 + 2 + 5 + 4);
}

#[test]
fn what_the_old_epoch_has_left_waiting_is_submitted_again_in_the_next_and_executes_once() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    submit_vote(&mut cluster, 0, &wanted);
    submit_vote(&mut cluster, 1, &wanted);
    cluster.pass(50);
    // Of the primary's vote and what follows it only the vote fits into the epoch.
    cluster.pass_only(|_, _, message| !matches!(message, Message::Commit(_)));
    submit_vote(&mut cluster, primary.max(2), &wanted);
    for index in 0..4 {
        cluster.submit(index);
    }
    cluster.heal();
    cluster.pass(2_000);
    assert_eq!(epochs(&cluster), [2; 4]);
    let mut effective = cluster.effective(0);
    assert_eq!(effective.len(), 7, "{effective:?}");
    effective.sort_unstable();
    effective.dedup();
    assert_eq!(effective.len(), 7);
}

#[test]
fn a_straggler_of_the_old_epoch_is_told_how_it_ended_and_follows() {
    let mut cluster = Cluster::new(4);
    let straggler = (cluster.primary_of(0) + 1) % 4;
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    cluster.cut_off(&[straggler]);
    for index in (0..4).filter(|index| *index != straggler) {
        submit_vote(&mut cluster, index, &wanted);
    }
    cluster.pass(50);
    assert_eq!(cluster.nodes[straggler].config.membership.epoch, 1);
    cluster.heal();
    cluster.pass(1_000);
    assert_eq!(epochs(&cluster), [2; 4]);
    cluster.submit(straggler);
    cluster.pass(1_000);
    cluster.assert_agreement();
    assert_eq!(cluster.heights()[straggler], cluster.heights()[(straggler + 1) % 4]);
}

#[test]
fn a_restart_between_the_last_execution_and_its_certificate_ends_the_epoch_all_the_same() {
    let mut cluster = Cluster::new(4);
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    submit_vote(&mut cluster, 0, &wanted);
    submit_vote(&mut cluster, 1, &wanted);
    cluster.pass(50);
    cluster.pass_only(|_, _, message| !matches!(message, Message::Checkpoint(_)));
    submit_vote(&mut cluster, 2, &wanted);
    assert!(cluster.nodes.iter().all(|node| node.ledger.ends_epoch() && node.ended.is_empty()));
    for index in 0..4 {
        cluster.start(index);
        assert_eq!(cluster.nodes[index].config.membership.epoch, 1, "without the certificate it is not over");
    }
    cluster.heal();
    cluster.pass(1_000);
    assert_eq!(epochs(&cluster), [2; 4]);
}

#[test]
fn the_epoch_ends_through_a_view_change() {
    let mut cluster = Cluster::new(4);
    let primary = cluster.primary_of(0);
    let others: Vec<usize> = (0..4).filter(|index| *index != primary).collect();
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    submit_vote(&mut cluster, others[0], &wanted);
    submit_vote(&mut cluster, others[1], &wanted);
    cluster.pass(50);
    // The third vote is proposed and prepared, and then its primary falls silent.
    cluster.pass_only(move |from, _, message| {
        !matches!(message, Message::Commit(_)) && (from as usize != primary || !matches!(message, Message::Status(_)))
    });
    submit_vote(&mut cluster, others[2], &wanted);
    cluster.cut_off(&[primary]);
    cluster.pass(10_000);
    assert!(others.iter().all(|index| cluster.nodes[*index].config.membership.epoch == 2));
    cluster.heal();
    cluster.pass(3_000);
    assert_eq!(epochs(&cluster), [2; 4]);
}

#[test]
fn no_vote_crosses_an_epoch() {
    let mut cluster = Cluster::new(4);
    let wanted = next(&cluster, &[0, 1, 2, 3], vec![]);
    reconfigure(&mut cluster, &wanted);
    cluster.pass_only(|_, _, _| false);
    let from = 1;
    let to = 2;
    let at = cluster.heights()[to] + 1;
    let digest = waybill_types::Digest([1; 32]);
    // Signed in the second epoch and sent as of the first, and the other way round.
    let vote = prepare(&cluster, from, 0, at, digest);
    let blamed = |cluster: &Cluster| {
        cluster.nodes[to].events.iter().filter(|event| matches!(event, Event::PeerMisbehaved { .. })).count()
    };
    let before = blamed(&cluster);
    cluster.input(to, Input::Message { from: from as u8, bytes: vote.to_wire(1) });
    assert_eq!(blamed(&cluster), before, "of an epoch that is over: no fault, no effect");
    let stable = cluster.nodes[from].ended[&1].clone();
    let old = Message::Checkpoint(CheckpointVote {
        checkpoint: waybill_types::Checkpoint { height: at, ..stable.checkpoint },
        signature: stable.signatures[0].1,
    });
    cluster.inject(from, to, &old);
    assert_eq!(blamed(&cluster), before + 1, "a checkpoint of the old epoch in the new one");
}

#[test]
fn a_former_member_that_only_complains_of_its_own_submission_is_told_that_its_epoch_is_over() {
    let mut cluster = Cluster::new(4);
    let newcomer = cluster.newcomer(40);
    let former = (cluster.primary_of(0) + 1) % 4;
    let stay: Vec<usize> = (0..4).filter(|index| *index != former).collect();
    let wanted = next(&cluster, &stay, vec![newcomer]);
    cluster.cut_off(&[former]);
    for index in &stay {
        submit_vote(&mut cluster, *index, &wanted);
    }
    cluster.pass(50);
    // Nobody in the new epoch has a reason to speak to it, and its links tell it nothing.
    cluster.pass_only(|_, _, _| true);
    cluster.submit(former);
    cluster.pass(2_000);
    assert!(cluster.nodes[former].replica.is_none(), "it has followed to where it is no member any more");
    assert_eq!(cluster.heights()[former], cluster.nodes[former].ledger.base());
}
