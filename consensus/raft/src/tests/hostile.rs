//! A dishonest member's requests are refused, and the group keeps working.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest};
use openraft::{CommittedLeaderId, EntryPayload, LeaderId};

use super::super::membership::with_generation;
use super::super::message::{ChunkAnswer, Request, Response};
use super::super::snapshot::{Applied, Snapshots};
use super::super::types::{Entry, Generation, LogId, Membership, StoredMembership, TypeConfig, Vote};
use super::super::wire::Wire;
use super::harness::{Cluster, PATIENCE, Tally};

async fn ask(cluster: &Cluster, from: u64, to: u64, request: &Request) -> Response {
    let answer = cluster.group(to).handle(from, request.to_wire()).await;
    let Ok(response) = Response::from_wire(&answer) else { unreachable!("{answer:?}") };
    response
}

async fn assert_refused(cluster: &Cluster, from: u64, to: u64, request: Request) {
    let response = ask(cluster, from, to, &request).await;
    assert!(matches!(response, Response::Refused(_)), "{:?}", request.to_wire());
}

fn leader_vote(term: u64, node_id: u64) -> Vote {
    Vote { leader_id: LeaderId { term, node_id }, committed: true }
}

fn blank(term: u64, node: u64, index: u64) -> Entry {
    Entry { log_id: LogId::new(CommittedLeaderId::new(term, node), index), payload: EntryPayload::Blank }
}

fn append(vote: Vote, prev_log_id: Option<LogId>, entries: Vec<Entry>) -> Request {
    Request::Append(AppendEntriesRequest { vote, prev_log_id, leader_commit: None, entries })
}

#[tokio::test]
async fn garbage_strangers_and_impostors_are_refused() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let victim = cluster.followers(leader)[0];
    cluster.write_many(victim, "before", 3).await;
    cluster.converges(3).await;

    for garbage in [&b""[..], b"\x00", b"\xff\xff\xff\xff\xff", &[1; 40], &[4, 0xff, 0xff, 0xff, 0xff]] {
        let answer = cluster.group(victim).handle(leader, Bytes::copy_from_slice(garbage)).await;
        assert!(matches!(Response::from_wire(&answer), Ok(Response::Refused(_))), "{garbage:?}");
    }
    let liar = cluster.followers(leader)[1];
    let after = 1000;
    assert_refused(&cluster, 99, victim, Request::ReadIndex).await;
    for member in [victim, leader] {
        assert_refused(&cluster, 99, member, append(leader_vote(after, 99), None, vec![])).await;
    }
    assert_refused(&cluster, liar, victim, append(leader_vote(after, leader), None, vec![])).await;
    let vote = |vote| Request::Vote(VoteRequest { vote, last_log_id: None });
    assert_refused(&cluster, liar, victim, vote(Vote::new(after, leader))).await;
    assert_refused(&cluster, liar, victim, vote(leader_vote(after, liar))).await;
    assert_refused(&cluster, liar, victim, vote(Vote::new(u64::MAX, liar))).await;
    assert_refused(&cluster, liar, victim, append(leader_vote(u64::MAX, liar), None, vec![])).await;

    cluster.write_many(victim, "after", 3).await;
    cluster.converges(6).await;
    assert_eq!(cluster.leader().await, leader);
}

#[tokio::test]
async fn a_false_leader_cannot_break_the_log_or_change_the_membership() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [liar, victim] = cluster.followers(leader)[..] else { unreachable!() };
    cluster.write_many(victim, "before", 3).await;
    cluster.converges(3).await;
    cluster.group(victim).barrier(PATIENCE).await.unwrap();
    let term = cluster.group(victim).status().term + 1;
    let last = cluster.group(victim).status().last_index.unwrap();
    let vote = leader_vote(term, liar);
    let prev = Some(blank(term, liar, last).log_id);

    assert_refused(&cluster, liar, victim, append(vote, prev, vec![blank(term, liar, last + 2)])).await;
    assert_refused(&cluster, liar, victim, append(vote, None, vec![blank(term, liar, 1)])).await;
    assert_refused(&cluster, liar, victim, append(vote, prev, vec![blank(term + 1, liar, last + 1)])).await;
    assert_refused(&cluster, liar, victim, append(vote, prev, vec![blank(0, liar, last + 1)])).await;
    let mine = Membership::new(vec![BTreeSet::from([liar])], BTreeSet::from([liar]));
    let takeover = Entry { payload: EntryPayload::Membership(mine), ..blank(term, liar, last + 1) };
    assert_refused(&cluster, liar, victim, append(vote, prev, vec![takeover])).await;

    // In place of what is committed it can put nothing.
    assert_refused(&cluster, liar, victim, append(vote, None, vec![blank(term, liar, 0), blank(term, liar, 1)])).await;
    assert_refused(&cluster, liar, victim, append(vote, prev, vec![])).await;

    // It may win an election and be taken for a leader: then the others elect another one.
    ask(&cluster, liar, victim, &append(vote, None, vec![])).await;
    assert_eq!(cluster.status_of(victim, |status| status.term >= term).await.leader, Some(liar));
    cluster.write_many(leader, "after", 3).await;
    let commands = cluster.converges(6).await;
    assert_eq!(commands[..3], ["before0", "before1", "before2"]);
}

#[tokio::test]
async fn a_false_leader_can_only_go_on_to_the_members_that_are_to_be() {
    let mut cluster = Cluster::start(3).await;
    cluster.start_member(4).await;
    cluster.change_members(1, &[1, 2, 3, 4]).await;
    cluster.change_members(1, &[1, 2, 3]).await;
    cluster.stop_member(4).await;
    let leader = cluster.leader().await;
    let [liar, victim] = cluster.followers(leader)[..] else { unreachable!() };
    cluster.running[&victim].machine.hear([1, 2, 3, 5]);
    cluster.group(victim).barrier(PATIENCE).await.unwrap();
    // Whoever leads now must not do it first.
    cluster.net.set_cut_off(victim, &cluster.ids, true);
    let status = cluster.group(victim).status();
    let term = status.term;
    let last = status.last_index.unwrap();
    let prev = Some(blank(term, leader, last).log_id);
    let propose = |configs: &[&[u64]], nodes: &[u64], generation| {
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let nodes = with_generation(nodes.iter().copied().collect(), Generation(generation));
        let payload = EntryPayload::Membership(Membership::new(configs, nodes));
        append(leader_vote(term + 1, liar), prev, vec![Entry { payload, ..blank(term + 1, liar, last + 1) }])
    };
    // Back to a generation that is over; past those who stay; with strangers; without the steps between.
    assert_refused(&cluster, liar, victim, propose(&[&[1, 2, 3]], &[1, 2, 3, 4], 1)).await;
    assert_refused(&cluster, liar, victim, propose(&[&[1, 2, 3], &[liar]], &[1, 2, 3], 2)).await;
    assert_refused(&cluster, liar, victim, propose(&[&[1, 2, 3]], &[1, 2, 3, 5, 9], 3)).await;
    assert_refused(&cluster, liar, victim, propose(&[&[1, 2, 3, 5]], &[1, 2, 3, 5], 3)).await;
    // What nobody has heard of is not taken, but may come to be true.
    let unheard = ask(&cluster, liar, victim, &propose(&[&[1, 2, 3]], &[1, 2, 3, 9], 4)).await;
    assert!(matches!(unheard, Response::Append(AppendEntriesResponse::PartialSuccess(upto)) if upto == prev));
    let taken = ask(&cluster, liar, victim, &propose(&[&[1, 2, 3]], &[1, 2, 3, 5], 3)).await;
    assert!(matches!(taken, Response::Append(AppendEntriesResponse::Success)));
}

#[tokio::test]
async fn a_snapshot_cannot_shut_a_newcomer_in_with_its_sender() {
    let mut cluster = Cluster::off(3);
    cluster.start_member(3).await;
    let dir = tempfile::tempdir().unwrap();
    for (voters, is_taken) in [(&[1][..], false), (&[1, 2, 3], true)] {
        let voters: BTreeSet<u64> = voters.iter().copied().collect();
        let membership = Membership::new(vec![voters], cluster.ids.clone());
        let chunk = forged_snapshot(dir.path(), leader_vote(7, 1), membership);
        let answer = ask(&cluster, 1, 3, &Request::SnapshotChunk(chunk)).await;
        assert_eq!(matches!(answer, Response::SnapshotChunk(ChunkAnswer::Taken(_))), is_taken);
    }
}

/// A snapshot of nothing up to entry 1000, in one chunk.
fn forged_snapshot(dir: &Path, vote: Vote, membership: Membership) -> InstallSnapshotRequest<TypeConfig> {
    let log_id = Some(blank(vote.leader_id.term, vote.leader_id.node_id, 1000).log_id);
    let applied = Applied { log_id, partial: 0, membership: StoredMembership::new(None, membership) };
    let stored = Snapshots::open(dir).unwrap().make(|_| Ok(applied.to_wire())).unwrap();
    let mut data = Vec::new();
    std::io::Read::read_to_end(&mut stored.open().unwrap(), &mut data).unwrap();
    InstallSnapshotRequest { vote, meta: stored.meta, offset: 0, data, done: true }
}

#[tokio::test]
async fn a_snapshot_that_does_not_prove_itself_is_refused_and_the_member_lives_on() {
    let mut cluster = Cluster::off(3);
    cluster.start_member(1).await;
    cluster.start_member(2).await;
    cluster.start_member_with(3, Tally::distrustful()).await;
    cluster.write_many(1, "c", 3).await;
    cluster.converges(3).await;
    let leader = cluster.leader().await;
    let liar = if leader == 1 { 2 } else { 1 };
    let term = cluster.group(3).status().term + 1;

    let dir = tempfile::tempdir().unwrap();
    let own = Membership::new(vec![cluster.ids.clone()], cluster.ids.clone());
    let forged = |membership| forged_snapshot(dir.path(), leader_vote(term, liar), membership);
    assert_refused(&cluster, liar, 3, Request::SnapshotChunk(forged(own.clone()))).await;
    let other = Membership::new(vec![BTreeSet::from([liar])], BTreeSet::from([liar]));
    assert_refused(&cluster, liar, 3, Request::SnapshotChunk(forged(other))).await;
    let mut damaged = forged(own.clone());
    damaged.data[10] ^= 1;
    assert_refused(&cluster, liar, 3, Request::SnapshotChunk(damaged)).await;
    let mut in_the_middle = forged(own);
    in_the_middle.offset = 77;
    let answer = ask(&cluster, liar, 3, &Request::SnapshotChunk(in_the_middle)).await;
    assert!(matches!(answer, Response::SnapshotChunk(ChunkAnswer::Mismatch)));

    assert_eq!(std::fs::read_dir(cluster.snapshot_dir(3)).unwrap().count(), 0);
    cluster.write_many(3, "d", 3).await;
    cluster.converges(6).await;
}
