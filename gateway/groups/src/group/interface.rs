//! This module defines the inputs and outputs of the classic group's state machine.

use bytes::Bytes;
pub use waybill_protocol::error::GroupError;

use super::metadata::GroupMetadata;

/// Identifies a request. The shell chooses it, and the reply carries the same token.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Token(pub u64);

/// Names one [`Output::Persist`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Ticket(pub u64);

/// What can happen to a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// JoinGroup.
    Join(Join),
    /// SyncGroup.
    Sync(SyncRequest),
    /// Heartbeat.
    Heartbeat(Heartbeat),
    /// LeaveGroup.
    Leave(Leave),
    /// An OffsetCommit asks for permission to store offsets.
    Commit(Commit),
    /// What [`Output::Persist`] asked for has been done, or has failed.
    Persisted {
        /// The ticket of the write.
        ticket: Ticket,
        /// Whether the write succeeded.
        stored: bool,
    },
    /// This node is no longer the group's coordinator.
    Unload,
}

/// What the shell has to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Answer a JoinGroup.
    Join {
        /// The token of the request.
        token: Token,
        /// The generation that the member has joined, or the refusal.
        reply: Result<Joined, JoinRefusal>,
    },
    /// Answer a SyncGroup.
    Sync {
        /// The token of the request.
        token: Token,
        /// The member's assignment, or the error.
        reply: Result<Synced, GroupError>,
    },
    /// Answer a Heartbeat.
    Heartbeat {
        /// The token of the request.
        token: Token,
        /// Success, or the error to return, such as a request to rejoin.
        reply: Result<(), GroupError>,
    },
    /// Answer a LeaveGroup. Before version 3 a request names a single member, whose error becomes the response's error.
    Leave {
        /// The token of the request.
        token: Token,
        /// The answer, one entry per member of the request.
        reply: Result<Vec<Left>, GroupError>,
    },
    /// Store the offsets of an OffsetCommit, or refuse them all.
    Commit {
        /// The token of the request.
        token: Token,
        /// `Ok` if the offsets may be stored.
        reply: Result<(), GroupError>,
    },
    /// Store this in place of what was stored before, then report [`Input::Persisted`].
    ///
    /// Writes must be applied in the order of output, since each replaces the one before.
    Persist {
        /// Identifies the write in `Input::Persisted`.
        ticket: Ticket,
        /// What to store.
        metadata: GroupMetadata,
    },
}

/// A JoinGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// Identifies the reply.
    pub token: Token,
    /// Empty on a first join.
    pub member_id: String,
    /// A static member's name (KIP-345).
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// How long a member may be silent.
    pub session_timeout_ms: i32,
    /// How long the group waits for the member to rejoin. It is negative in version 0, and the session time-out is then
    /// used.
    pub rebalance_timeout_ms: i32,
    /// The protocol type, such as "consumer" or "connect".
    pub protocol_type: String,
    /// The protocols that it supports, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a first join only hands out a member id (version 4 on, KIP-394).
    pub requires_member_id: bool,
    /// Whether the answer can tell a leader not to assign (version 9 on, KIP-814).
    pub can_skip_assignment: bool,
    /// Random bits for a new member id.
    pub fresh: u128,
}

/// An assignment protocol, and a member's metadata for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Protocol {
    /// The protocol's name, such as "range" or "cooperative-sticky".
    pub name: String,
    /// The member's metadata for this protocol, which the group treats as opaque.
    pub metadata: Bytes,
}

/// A SyncGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncRequest {
    /// Identifies the reply.
    pub token: Token,
    /// The requesting member.
    pub identity: Identity,
    /// The protocol type that the member expects (version 5 on).
    pub protocol_type: Option<String>,
    /// The protocol that the member expects (version 5 on).
    pub protocol: Option<String>,
    /// From the leader: opaque assignments by member id.
    pub assignments: Vec<(String, Bytes)>,
}

/// A Heartbeat request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// Identifies the reply.
    pub token: Token,
    /// The requesting member.
    pub identity: Identity,
}

/// A LeaveGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leave {
    /// Identifies the reply.
    pub token: Token,
    /// The member id and instance id of each member that leaves. Up to version 2 there is only one. An administrator
    /// removes a static member by its instance id alone.
    pub members: Vec<(String, Option<String>)>,
}

/// The identity part of an OffsetCommit request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Commit {
    /// Identifies the reply.
    pub token: Token,
    /// The committing member. Clients that use a group only for its offsets send generation -1 and an empty member id.
    pub identity: Identity,
}

/// The member and generation that a request refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The member's id.
    pub member_id: String,
    /// The member's `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// The generation that the member believes it is in.
    pub generation: i32,
}

impl Identity {
    /// Whether it names neither a member nor a generation.
    pub fn is_anonymous(&self) -> bool {
        self.generation < 0 && self.member_id.is_empty() && self.instance_id.is_none()
    }
}

/// A JoinGroup that succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joined {
    /// The member's id.
    pub member_id: String,
    /// The generation it is in now.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: String,
    /// The protocol chosen.
    pub protocol: String,
    /// The leader's member id.
    pub leader: String,
    /// Whether the leader must skip the assignment (KIP-814).
    pub skip_assignment: bool,
    /// All members of the group if the reply goes to the leader, and otherwise none.
    pub members: Vec<JoinedMember>,
}

/// A member as the leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    /// The member id that the group has issued.
    pub member_id: String,
    /// The member's `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// The member's metadata for the chosen protocol.
    pub metadata: Bytes,
}

/// A JoinGroup that did not succeed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinRefusal {
    /// The reason why the member could not join.
    pub error: GroupError,
    /// The id with which the member must join again if the error is [`GroupError::MemberIdRequired`]. Otherwise it is
    /// the id from the request.
    pub member_id: String,
}

/// A SyncGroup that succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Synced {
    /// The group's protocol type.
    pub protocol_type: String,
    /// The protocol chosen.
    pub protocol: String,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// A member of a LeaveGroup request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Left {
    /// The member id that the request named.
    pub member_id: String,
    /// The instance id that the request named.
    pub instance_id: Option<String>,
    /// Whether it was removed.
    pub result: Result<(), GroupError>,
}

/// A group as DescribeGroups shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Description {
    /// Kafka's name for the state.
    pub state: &'static str,
    /// The protocol type, which is empty if the group has never had a member.
    pub protocol_type: String,
    /// The chosen protocol, which is empty unless the group is stable.
    pub protocol: String,
    /// The members, in the order of their ids.
    pub members: Vec<MemberDescription>,
}

/// A member as DescribeGroups shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberDescription {
    /// The member id that the group has issued.
    pub member_id: String,
    /// The member's `group.instance.id`, if it is a static member.
    pub instance_id: Option<String>,
    /// The client id from the member's request header.
    pub client_id: String,
    /// The address from which the member connects.
    pub client_host: String,
    /// The member's metadata for the chosen protocol, which is empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's assignment, which is empty unless the group is stable.
    pub assignment: Bytes,
}

/// A group's size limits and time-outs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The limit on members and, separately, on ids that were issued but not yet used. Kafka's `group.max.size`.
    pub members_max: usize,
    /// The maximum total size of one member's protocol names and metadata, in bytes.
    pub member_bytes_max: usize,
    /// The maximum total size of a generation's assignments, in bytes.
    pub assignment_bytes_max: usize,
    /// How long an empty group waits for more members before its first generation, and again while they come.
    /// Kafka's `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u64,
    /// Kafka's `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: u64,
    /// Kafka's `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: u64,
    /// How long an unused group is kept, with its offsets. Kafka's `offsets.retention.minutes`.
    pub offsets_retention_ms: u64,
    /// For how long after a restore a group without offsets starts at the backup's end. `offsets.restore.minutes`.
    pub restore_window_ms: u64,
    /// Kafka's `group.consumer.session.timeout.ms`.
    pub consumer_session_timeout_ms: Bounded,
    /// Kafka's `group.consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval_ms: Bounded,
    /// Kafka's `group.share.max.size`.
    pub share_members_max: usize,
    /// The most share sessions at one gateway. Kafka's `group.share.max.share.sessions`.
    pub share_sessions_max: usize,
    /// Kafka's `group.share.session.timeout.ms`.
    pub share_session_timeout_ms: Bounded,
    /// Kafka's `group.share.heartbeat.interval.ms`.
    pub share_heartbeat_interval_ms: Bounded,
    /// Kafka's `group.share.record.lock.duration.ms`.
    pub share_lock_duration_ms: Bounded,
    /// Kafka's `group.share.delivery.count.limit`.
    pub share_deliveries_max: Bounded,
    /// Kafka's `group.share.partition.max.record.locks`.
    pub share_locks_max: Bounded,
}

/// A setting that single groups can override.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounded {
    /// The value for groups that do not override it.
    pub default: u64,
    /// The smallest allowed override.
    pub min: u64,
    /// The largest allowed override.
    pub max: u64,
}

impl Default for Limits {
    /// Kafka's defaults, except that a first member does not wait three seconds for others.
    fn default() -> Self {
        Self {
            members_max: 10_000,
            member_bytes_max: 1024 * 1024,
            assignment_bytes_max: 8 * 1024 * 1024,
            initial_rebalance_delay_ms: 0,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1000,
            restore_window_ms: 24 * 60 * 60 * 1000,
            consumer_session_timeout_ms: Bounded { default: 45_000, min: 45_000, max: 60_000 },
            consumer_heartbeat_interval_ms: Bounded { default: 5_000, min: 5_000, max: 15_000 },
            share_members_max: 200,
            share_sessions_max: 2_000,
            share_session_timeout_ms: Bounded { default: 45_000, min: 45_000, max: 60_000 },
            share_heartbeat_interval_ms: Bounded { default: 5_000, min: 5_000, max: 15_000 },
            share_lock_duration_ms: Bounded { default: 30_000, min: 15_000, max: 60_000 },
            share_deliveries_max: Bounded { default: 5, min: 2, max: 10 },
            share_locks_max: Bounded { default: 2_000, min: 100, max: 4_000 },
        }
    }
}
