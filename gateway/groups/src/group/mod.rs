//! This module is the state machine of a classic consumer group.
//!
//! It tracks the group's members, its generation and the members' assignments, with no I/O, clock or randomness. The
//! shell feeds it [`Input`]s with the time, performs the [`Output`]s, and calls [`Group::handle_timeout`] when
//! [`Group::next_timeout`] is reached. Every request carries a [`Token`] and gets exactly one reply with that token.
//! For JoinGroup and SyncGroup, the reply often comes much later.
//!
//! The states are Kafka's, and are named for what the group waits for:
//!
//! ```text
//!                 member joins                    all have joined, or time is up
//!      Empty ────────────────────▶ PreparingRebalance ──────────────▶ CompletingRebalance
//!        ▲                          ▲      │       ▲                        │      │
//!        └──────────────────────────│──────┘       └── member joins, ───────┘      │ the leader's assignments
//!                no one is left     │                  leaves, is lost             │ are persisted
//!                                   └─────────────────────────────────── Stable ◀──┘
//! ```
//!
//! The contract with the shell has two parts:
//! - The shell stores each [`Output::Persist`] on the organisation's ledger, and then reports [`Input::Persisted`].
//!   SyncGroup is answered only after that, so a generation that a member has seen survives a restart
//!   ([`Group::restore`]).
//! - Members' metadata and assignments are opaque. They are copied out of the request's frame, which may be far larger
//!   and would be kept alive by a slice of it.
//!
//! Committed offsets are deliberately absent: only the right to commit is checked here. The protocol of
//! [KIP-848](super::consumer) has its own module.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `interface` | inputs and outputs |
//! | `member` | one member, and the set of members |
//! | `join`, `sync`, `session` | the request handlers |
//! | `rebalance` | the transition from one generation to the next |
//! | `metadata` | the persistent form |

mod interface;
mod join;
mod member;
mod metadata;
mod rebalance;
mod session;
mod subscription;
mod sync;

use std::collections::BTreeMap;

use member::{Member, Members};
use rebalance::Preparing;
use sync::Persisting;

pub use interface::{
    Bounded, Commit, Description, GroupError, Heartbeat, Identity, Input, Join, JoinRefusal, Joined, JoinedMember,
    Leave, Left, Limits, MemberDescription, Output, Protocol, SyncRequest, Synced, Ticket, Token,
};
pub(super) use member::make_member_id;
pub use metadata::{GroupMetadata, MemberMetadata, MetadataError};
pub use subscription::{CONSUMER, Subscription};

/// One consumer group.
#[derive(Debug)]
pub struct Group {
    limits: Limits,
    state: State,
    generation: i32,
    /// The generation in which the group was converted from the consumer protocol, if it was. Its members may still use
    /// the individual epochs that they had there.
    downgraded_in: Option<i32>,
    /// The protocol type, such as "consumer" or "connect". It is remembered after the last member has left.
    protocol_type: Option<String>,
    /// The protocol chosen for this generation.
    protocol: Option<String>,
    leader: Option<String>,
    members: Members,
    /// Ids that were issued (KIP-394) and not used yet, with their expiry times.
    pending: BTreeMap<String, u64>,
    /// When members that have joined this generation and not asked for their assignment are dropped.
    sync_deadline_ms: Option<u64>,
    persisting: Vec<Persisting>,
    next_ticket: u64,
    outputs: Vec<Output>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Empty,
    PreparingRebalance(Preparing),
    CompletingRebalance,
    Stable,
    Dead,
}

impl Group {
    /// A group without members or history.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            state: State::Empty,
            generation: 0,
            downgraded_in: None,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: Members::default(),
            pending: BTreeMap::new(),
            sync_deadline_ms: None,
            persisting: Vec::new(),
            next_ticket: 0,
            outputs: Vec::new(),
        }
    }

    /// Restores the group from its persisted form, with fresh sessions for its members.
    pub fn restore(limits: Limits, now_ms: u64, metadata: GroupMetadata) -> Self {
        let mut group = Self::new(limits);
        group.generation = metadata.generation;
        group.protocol_type = metadata.protocol_type;
        group.protocol = metadata.protocol;
        group.leader = metadata.leader;
        for member in metadata.members {
            group.members.insert(Member::restore(member, now_ms));
        }
        if !group.members.is_empty() {
            group.state = State::Stable;
            group.elect_leader_if_gone();
        }
        group
    }

    /// Creates a classic group from one that used the consumer protocol. It rebalances at once, since none of its
    /// members knows yet that it is the leader.
    pub fn downgraded(limits: Limits, now_ms: u64, metadata: GroupMetadata) -> Self {
        let mut group = Self::restore(limits, now_ms, metadata);
        if !group.members.is_empty() {
            group.downgraded_in = Some(group.generation);
            group.rebalance(now_ms);
        }
        group
    }

    /// Handles one input. The outputs are in the order in which they were produced.
    pub fn handle(&mut self, now_ms: u64, input: Input) -> Vec<Output> {
        match input {
            Input::Join(join) => self.handle_join(now_ms, join),
            Input::Sync(sync) => self.handle_sync(now_ms, sync),
            Input::Heartbeat(heartbeat) => self.handle_heartbeat(now_ms, &heartbeat),
            Input::Leave(leave) => self.handle_leave(now_ms, leave),
            Input::Commit(commit) => self.handle_commit(now_ms, &commit),
            Input::Persisted { ticket, stored } => self.on_persisted(now_ms, ticket, stored),
            Input::Unload => self.unload(),
        }
        std::mem::take(&mut self.outputs)
    }

    /// When [`Group::handle_timeout`] is due, if nothing else happens before.
    pub fn next_timeout(&self) -> Option<u64> {
        let preparing = match self.state {
            State::PreparingRebalance(preparing) => Some(preparing.deadline_ms),
            _ => None,
        };
        let sessions = self.members.iter().filter_map(Member::expires_at_ms);
        self.pending.values().copied().chain(sessions).chain(self.sync_deadline_ms).chain(preparing).min()
    }

    /// Whether the group can be dropped without losing anything. Committed offsets are stored separately.
    pub fn is_vacant(&self) -> bool {
        matches!(self.state, State::Empty | State::Dead) && self.pending.is_empty()
    }

    /// The state's name in DescribeGroups and ListGroups.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance(_) => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
            State::Dead => "Dead",
        }
    }

    /// The current generation; 0 before the first.
    pub fn generation(&self) -> i32 {
        self.generation
    }

    /// What DescribeGroups and ListGroups show. Metadata and assignments are included only while the group is stable.
    pub fn describe(&self) -> Description {
        let settled = self.state == State::Stable;
        let protocol = self.protocol.as_deref().filter(|_| settled);
        Description {
            state: self.state_name(),
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: protocol.unwrap_or_default().to_owned(),
            members: self.members.iter().map(|member| member.describe(protocol)).collect(),
        }
    }

    /// DeleteGroups, which fails if the group has members. The shell must delete its persisted metadata and offsets.
    pub fn delete(&mut self) -> Result<(), GroupError> {
        match self.state {
            State::Empty => {
                self.pending.clear();
                self.state = State::Dead;
                Ok(())
            }
            State::Dead => Err(GroupError::Gone),
            _ => Err(GroupError::NotEmpty),
        }
    }

    /// This node no longer coordinates the group, so waiting members are told to look up the new coordinator.
    fn unload(&mut self) {
        for member in self.members.drain() {
            self.answer_waiting(member.waiting(), GroupError::NotCoordinator);
        }
        self.pending.clear();
        self.persisting.clear();
        self.sync_deadline_ms = None;
        self.state = State::Dead;
    }

    /// Checks that the member exists, and is not fenced by another instance (KIP-345).
    fn check_identity(&self, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance_id) = instance_id {
            let known_as = self.members.id_of_instance(instance_id).ok_or(GroupError::UnknownMember)?;
            if known_as != member_id {
                return Err(GroupError::FencedInstance);
            }
        }
        if self.members.contains(member_id) { Ok(()) } else { Err(GroupError::UnknownMember) }
    }

    /// Like `check_identity`, and also checks the generation.
    fn check_generation(&self, identity: &Identity) -> Result<(), GroupError> {
        self.check_identity(&identity.member_id, identity.instance_id.as_deref())?;
        // Just after a conversion from the consumer protocol, a member may still be in an earlier epoch. It still reads
        // its partitions, and commits before it joins again.
        let has_earlier_epoch =
            self.downgraded_in == Some(self.generation) && (1..self.generation).contains(&identity.generation);
        if identity.generation == self.generation || has_earlier_epoch {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }
}

#[cfg(test)]
mod tests;
