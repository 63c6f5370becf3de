//! These errors say why storing, pulling or delivering a payload failed.

use waybill_types::{Commitment, NodeId};

/// Why a store operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The stored bytes are damaged. Other payloads are not affected.
    #[error("the payload is damaged in storage: {0}")]
    Corrupt(String),
    /// The payload exceeds the store's size limit.
    #[error("a payload of {size_bytes} bytes exceeds the store's limit")]
    TooLarge {
        /// The payload's size.
        size_bytes: usize,
    },
    /// The medium is unavailable, or the store is closed.
    #[error("the store is not available: {0}")]
    Unavailable(String),
}

/// Why a batch was not stored. No ledger refers to it in that case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeepError {
    /// The batch is empty or above the connector's limit.
    #[error("a batch must have 1 to {limit} bytes, but has {size_bytes}")]
    ClientSent {
        /// The batch's size.
        size_bytes: usize,
        /// The largest accepted size.
        limit: usize,
    },
    /// The system's random number generator failed, so there is no salt.
    #[error("the system's random number generator failed")]
    NoRandomness,
    /// Too few of the organisation's nodes have taken a copy.
    #[error("too few of the organisation's nodes are available to keep a copy")]
    TooFewCopies,
    /// The batch will never be on its ledger: the ledger is deleted, or the proposal's fate has been decided already.
    #[error("the batch arrived too late to be sequenced")]
    TooLate,
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why a batch of our own cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutboxError {
    /// It is damaged in the store, and is never served. Other payloads are not affected.
    #[error("the payload of {commitment} is damaged in the outbox")]
    Corrupt {
        /// The commitment of the damaged payload.
        commitment: Commitment,
    },
    /// This connector never stored it, or retention removed it.
    #[error("the outbox has no payload of {commitment}")]
    Missing {
        /// The commitment of the missing payload.
        commitment: Commitment,
    },
    /// The store is unavailable.
    #[error("the outbox is unavailable: {0}")]
    StoreUnavailable(StoreError),
}

/// Why a payload could not be pulled, and which side is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    /// The directory names no connector for the node.
    #[error("node {node} has no connector")]
    NoConnector {
        /// The sender's node.
        node: NodeId,
    },
    /// Neither node can dial the other.
    #[error("node {node} cannot be pulled from: neither it nor this node has an address that the other can dial")]
    NoAddress {
        /// The sender's node.
        node: NodeId,
    },
    /// The peer is unreachable or dropped the connection. A retry may help.
    #[error("the connector of node {node} is not available: {reason}")]
    PeerUnavailable {
        /// The sender's node.
        node: NodeId,
        /// The most recent failure.
        reason: String,
    },
    /// The peer's node is behind ours. A retry will help.
    #[error("node {node} has not reached the batch yet")]
    PeerBehind {
        /// The sender's node.
        node: NodeId,
    },
    /// The peer's node denies access.
    #[error("node {node} refuses: {reason}")]
    PeerRefused {
        /// The sender's node.
        node: NodeId,
        /// The reason it gives.
        reason: &'static str,
    },
    /// The peer's copy of the payload is missing or damaged.
    #[error("node {node} cannot serve what it sent: {reason}")]
    PeerLost {
        /// The sender's node.
        node: NodeId,
        /// The reason it gives.
        reason: &'static str,
    },
    /// The peer sent bytes that do not match the ledger.
    #[error("node {node} misbehaved: {reason}")]
    PeerMisbehaved {
        /// The sender's node.
        node: NodeId,
        /// What it did.
        reason: String,
    },
    /// The peer has no key that opens a sealed batch.
    #[error("KeyLost: node {node} has no key that opens the sealed batch")]
    KeyLost {
        /// The sender's node.
        node: NodeId,
    },
    /// The batch was rewritten since our ledger was read.
    #[error("node {node} has a newer payload of the batch")]
    Rewritten {
        /// The sender's node.
        node: NodeId,
    },
}

impl PullError {
    /// Whether the same pull may succeed later.
    pub fn is_retriable(&self) -> bool {
        matches!(self, PullError::PeerUnavailable { .. } | PullError::PeerBehind { .. } | PullError::Rewritten { .. })
    }

    /// The label in metrics.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            PullError::NoConnector { .. } => "no-connector",
            PullError::NoAddress { .. } => "no-address",
            PullError::PeerUnavailable { .. } => "unavailable",
            PullError::PeerBehind { .. } => "behind",
            PullError::PeerRefused { .. } => "refused",
            PullError::PeerLost { .. } => "lost",
            PullError::PeerMisbehaved { .. } => "misbehaved",
            PullError::KeyLost { .. } => "key-lost",
            PullError::Rewritten { .. } => "rewritten",
        }
    }
}

/// Why a batch cannot be delivered now, and which side is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliverError {
    /// Our own outbox failed.
    #[error(transparent)]
    Outbox(#[from] OutboxError),
    /// Our own inbox failed.
    #[error("the inbox is unavailable: {0}")]
    InboxUnavailable(StoreError),
    /// The sender's connector, or the connection to it, failed.
    #[error(transparent)]
    Pull(#[from] PullError),
    /// The deadline passed. The pull continues in the background.
    #[error("the payload has not arrived from node {node} yet")]
    Late {
        /// The sender's node.
        node: NodeId,
    },
    /// The ledger has erased, deleted or rewritten the batch while it was pulled.
    #[error("the batch has changed on its ledger while it was pulled")]
    Overtaken,
    /// The batch is above this connector's limit.
    #[error("a batch of {size_bytes} bytes is above this connector's limit")]
    TooLarge {
        /// The batch's size.
        size_bytes: u32,
    },
    /// We sealed the batch and lost its key, and no receiver has returned a copy.
    #[error(
        "KeyLost: this node has lost the key of a batch that it sealed; restore data-keys and sealing.key from a backup"
    )]
    KeyLost,
    /// This connector is shutting down.
    #[error("the connector is shutting down")]
    ShuttingDown,
}

impl DeliverError {
    /// Whether the key of a sealed batch is lost, here or at its sender.
    pub fn is_key_lost(&self) -> bool {
        matches!(self, DeliverError::KeyLost | DeliverError::Pull(PullError::KeyLost { .. }))
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            DeliverError::Outbox(error) => matches!(error, OutboxError::StoreUnavailable(_)),
            DeliverError::Pull(error) => error.is_retriable(),
            DeliverError::TooLarge { .. } | DeliverError::KeyLost => false,
            DeliverError::InboxUnavailable(_)
            | DeliverError::Late { .. }
            | DeliverError::Overtaken
            | DeliverError::ShuttingDown => true,
        }
    }
}
