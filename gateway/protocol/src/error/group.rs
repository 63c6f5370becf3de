//! Lists the reasons for which a consumer group refuses a request, and maps them to Kafka's codes.

use kafka_protocol::ResponseError;
use thiserror::Error;

/// Why a group refuses a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum GroupError {
    /// The member id (or static name) is not in the group: join again.
    #[error("unknown member")]
    UnknownMember,
    /// Another process has taken over the static name: shut down.
    #[error("another member has this instance id")]
    FencedInstance,
    /// The request is of another generation.
    #[error("illegal generation")]
    IllegalGeneration,
    /// No protocol that all members share, or another protocol type.
    #[error("inconsistent group protocol")]
    InconsistentProtocol,
    /// Join again.
    #[error("rebalance in progress")]
    RebalanceInProgress,
    /// Join again with the id handed out (KIP-394).
    #[error("member id required")]
    MemberIdRequired,
    /// The group is full (KIP-389).
    #[error("group is full")]
    Full,
    /// The session timeout is out of bounds.
    #[error("invalid session timeout")]
    InvalidSessionTimeout,
    /// Metadata or assignments beyond the limits.
    #[error("metadata or assignments too large")]
    TooLarge,
    /// The generation could not be persisted.
    #[error("coordinator unavailable")]
    Unavailable,
    /// The group was unloaded while the request waited.
    #[error("not the coordinator")]
    NotCoordinator,
    /// The group was deleted or unloaded.
    #[error("the group is gone")]
    Gone,
    /// A group with members cannot be deleted.
    #[error("the group has members")]
    NotEmpty,
    /// The heartbeat is of another epoch: give up all partitions and join again.
    #[error("fenced member epoch")]
    FencedEpoch,
    /// The commit is of another epoch: try again after the next heartbeat.
    #[error("stale member epoch")]
    StaleEpoch,
    /// The member with this static name has not left.
    #[error("the instance id is in use")]
    UnreleasedInstance,
    /// A share group has no offsets to commit.
    #[error("the group is a share group")]
    IsShareGroup,
}

pub(super) const fn of_group(error: GroupError) -> ResponseError {
    use ResponseError as Kafka;
    match error {
        GroupError::UnknownMember => Kafka::UnknownMemberId,
        GroupError::FencedInstance => Kafka::FencedInstanceId,
        GroupError::IllegalGeneration => Kafka::IllegalGeneration,
        GroupError::InconsistentProtocol => Kafka::InconsistentGroupProtocol,
        GroupError::RebalanceInProgress => Kafka::RebalanceInProgress,
        GroupError::MemberIdRequired => Kafka::MemberIdRequired,
        GroupError::Full => Kafka::GroupMaxSizeReached,
        GroupError::InvalidSessionTimeout => Kafka::InvalidSessionTimeout,
        GroupError::TooLarge => Kafka::InvalidRequest,
        // Clients look up the coordinator again, and find the group's current state there.
        GroupError::Unavailable | GroupError::Gone => Kafka::CoordinatorNotAvailable,
        GroupError::NotCoordinator => Kafka::NotCoordinator,
        GroupError::NotEmpty => Kafka::NonEmptyGroup,
        GroupError::FencedEpoch => Kafka::FencedMemberEpoch,
        GroupError::StaleEpoch => Kafka::StaleMemberEpoch,
        GroupError::UnreleasedInstance => Kafka::UnreleasedInstanceId,
        GroupError::IsShareGroup => Kafka::GroupIdNotFound,
    }
}
