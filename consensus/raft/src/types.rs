//! This module defines the types that openraft is configured with.

use std::sync::Arc;

use bytes::Bytes;
use waybill_types::ids::OrgId;

/// Identifies a Raft group between nodes, and also its stream in the journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug)]
#[debug("{}", _0.escape_ascii())]
pub struct GroupId(pub [u8; 16]);

impl GroupId {
    /// The group of the core's nodes, which carries the global ledger.
    pub const GLOBAL: GroupId = GroupId(*b"raft-global\0\0\0\0\0");

    /// The group of an organisation's own nodes. Only those nodes use the id, so a short digest of the name is distinct
    /// enough.
    pub fn organisation(org: &OrgId) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, format!("waybill/raft/{org}").as_bytes());
        let mut id = *b"raft-org\0\0\0\0\0\0\0\0";
        id[8..].copy_from_slice(&digest.as_ref()[..8]);
        GroupId(id)
    }
}

/// What one log entry carries: commands that were waiting at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Commands(pub Arc<[Bytes]>);

/// The answers to an entry's commands, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answers(pub Vec<Bytes>);

/// The number of a generation of a group's members, from 0 (see [`membership`](super::membership)).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Generation(pub u32);

openraft::declare_raft_types!(
    pub(super) TypeConfig:
        D = Commands,
        R = Answers,
        NodeId = u64,
        // Addresses come from the system ledger, so a node's id is enough here. We use openraft's per-node data to
        // store the generation that the membership targets, which is the same for all its nodes.
        Node = Generation,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = tokio::fs::File,
        AsyncRuntime = super::runtime::Runtime,
);

pub(super) type Entry = openraft::Entry<TypeConfig>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Vote = openraft::Vote<u64>;
pub(super) type Membership = openraft::Membership<u64, Generation>;
pub(super) type StoredMembership = openraft::StoredMembership<u64, Generation>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<u64, Generation>;
pub(super) type StorageError = openraft::StorageError<u64>;
pub(super) type StorageIOError = openraft::StorageIOError<u64>;
pub(super) type Raft = openraft::Raft<TypeConfig>;
pub(super) type Metrics = openraft::RaftMetrics<u64, Generation>;
