//! Fuzzes the messages and snapshots that members of a Raft group send each other.

use super::message::{ChunkAnswer, Request, Response};
use super::snapshot::{Applied, read_whole};
use super::types::{Commands, Entry, Generation, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use super::wire::Wire;
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest, VoteResponse};
use openraft::{CommittedLeaderId, EntryPayload};
use std::collections::BTreeSet;
use std::io::Cursor;
use std::sync::Arc;
use waybill_types::fuzzing::Target;

/// A byte that says of which type, then its encoding: requests, responses, and what a machine keeps as its `meta`.
pub const MESSAGES: Target =
    Target { name: "consensus_raft_messages", run: run_message, seeds: message_seeds, memory_bytes: (128 << 10, 64) };

/// A snapshot's file. Where the first byte is 1, the digest at its end is put right.
pub const SNAPSHOT: Target =
    Target { name: "consensus_raft_snapshot", run: run_snapshot, seeds: snapshot_seeds, memory_bytes: (1 << 20, 64) };

fn run_message(input: &[u8]) -> bool {
    let Some((kind, bytes)) = input.split_first() else { return false };
    match kind {
        0 => is_canonical::<Request>(bytes),
        1 => is_canonical::<Response>(bytes),
        2 => is_canonical::<Applied>(bytes),
        _ => false,
    }
}

fn is_canonical<T: Wire>(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    let Ok(message) = T::from_wire(&bytes) else { return false };
    assert_eq!(message.to_wire(), bytes, "one message has one encoding");
    true
}

fn run_snapshot(input: &[u8]) -> bool {
    let Some((repair, file)) = input.split_first() else { return false };
    let mut file = file.to_vec();
    if *repair == 1 {
        let digest = ring::digest::digest(&ring::digest::SHA256, &file);
        file.extend_from_slice(digest.as_ref());
    }
    let file_bytes = file.len() as u64;
    let Ok(verified) = read_whole(&mut Cursor::new(file), file_bytes) else { return false };
    assert_eq!(verified.applied.to_wire(), verified.applied_bytes, "one meta has one encoding");
    assert!(verified.body_bytes < file_bytes);
    true
}

fn message_seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = requests().iter().map(|request| tagged(0, request)).collect();
    seeds.extend(responses().iter().map(|response| tagged(1, response)));
    seeds.extend([tagged(2, &Applied::default()), tagged(2, &applied())]);
    seeds
}

fn snapshot_seeds() -> Vec<Vec<u8>> {
    let meta = applied().to_wire();
    let length = (meta.len() as u32).to_be_bytes();
    vec![[&[1], &b"WBRSNAP1"[..], b"what a machine wrote", &meta, &length].concat()]
}

fn tagged<T: Wire>(kind: u8, message: &T) -> Vec<u8> {
    let mut bytes = vec![kind];
    message.put(&mut bytes);
    bytes
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1, 2), index)
}

fn membership() -> Membership {
    Membership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])], BTreeSet::from([4]))
}

fn applied() -> Applied {
    Applied { log_id: Some(log_id(7)), partial: 1, membership: StoredMembership::new(Some(log_id(1)), membership()) }
}

fn requests() -> Vec<Request> {
    let vote = Vote::new(1, 2);
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Commands(Arc::from([Bytes::from_static(b"command"), Bytes::new()]))),
        EntryPayload::Membership(membership()),
    ];
    let entries = (4..).zip(payloads).map(|(index, payload)| Entry { log_id: log_id(index), payload }).collect();
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(3)),
        last_membership: StoredMembership::new(Some(log_id(1)), membership()),
        snapshot_id: "1-2-3".to_owned(),
    };
    let prev_log_id = Some(log_id(3));
    let leader_commit = None;
    let data = b"chunk".to_vec();
    vec![
        Request::Append(AppendEntriesRequest { vote, prev_log_id, leader_commit, entries }),
        Request::Vote(VoteRequest { vote, last_log_id: Some(log_id(2)) }),
        Request::SnapshotChunk(InstallSnapshotRequest { vote, meta, offset: 7, data, done: true }),
        Request::Write(Commands(Arc::from([Bytes::from_static(b"command")]))),
        Request::ReadIndex,
        Request::Poll(Some(log_id(9))),
        Request::Heard(Generation(3)),
        Request::IndexedWrite(Commands(Arc::from([Bytes::from_static(b"c")]))),
    ]
}

fn responses() -> Vec<Response> {
    vec![
        Response::Append(AppendEntriesResponse::Success),
        Response::Append(AppendEntriesResponse::PartialSuccess(Some(log_id(1)))),
        Response::Append(AppendEntriesResponse::Conflict),
        Response::Append(AppendEntriesResponse::HigherVote(Vote::new(3, 3))),
        Response::Vote(VoteResponse { vote: Vote::new(1, 1), vote_granted: true, last_log_id: Some(log_id(1)) }),
        Response::SnapshotChunk(ChunkAnswer::Taken(Vote::new(1, 1))),
        Response::SnapshotChunk(ChunkAnswer::Mismatch),
        Response::Write(vec![Bytes::from_static(b"answer"), Bytes::new()]),
        Response::ReadIndex(Some(5)),
        Response::Poll(true),
        Response::NotLeader(Some(2)),
        Response::Refused("why".to_owned()),
        Response::IndexedWrite(5, vec![Bytes::from_static(b"a"), Bytes::new()]),
    ]
}
