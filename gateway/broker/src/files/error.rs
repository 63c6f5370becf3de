//! This module defines the errors of operations on files. No message contains a file's name, so every message can be
//! logged.

use waybill_ledger::global::StoreError;
use waybill_ledger::manifest::ManifestError;
use waybill_ledger::partition::ReadError;
use waybill_node::ledgers::unreadable;
use waybill_protocol::error::{Failure, Refusal};

/// Why an operation on files has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The topic does not exist, or is not shared with the organisation.
    #[error("there is no topic '{0}'")]
    NoTopic(String),
    /// The topic holds records.
    #[error("'{0}' is a topic of records: files need a topic that was created for them")]
    NotOfFiles(String),
    /// No file has this name, or the file was removed during the operation.
    #[error("there is no such file")]
    NoFile,
    /// The upload has ended.
    #[error("there is no such upload: it was completed, aborted or abandoned")]
    NoUpload,
    /// The user, or the organisation, may not do this.
    #[error("{0}")]
    Denied(String),
    /// The request is wrong, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// The state of the name does not meet the request's [`Condition`](super::Condition).
    #[error("the file does not meet the request's precondition")]
    ConditionFailed,
    /// A partner's file is not what its manifest says.
    #[error("the file does not match its manifest: ask its sender to send it again")]
    Mismatch,
    /// The file can be read again only if its original comes back.
    #[error("the file was sent in place, and its original has changed or gone: ask its sender to send it again")]
    OriginalGone,
    /// Trying again later may succeed. A write may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl From<Failure> for FileError {
    fn from(Failure { refusal, reason }: Failure) -> Self {
        use FileError::{Denied, Invalid, Unavailable};
        let (kind, usual): (fn(String) -> FileError, _) = match refusal {
            Refusal::OffsetOutOfRange => return FileError::NoFile,
            Refusal::OriginalGone => return FileError::OriginalGone,
            Refusal::TopicDenied | Refusal::ClusterDenied | Refusal::ContractRejected => {
                (Denied, "the topic's owner or its contract does not allow this")
            }
            Refusal::InvalidTopic
            | Refusal::InvalidConfig
            | Refusal::InvalidPartitions
            | Refusal::InvalidReplicationFactor
            | Refusal::InvalidRequest => (Invalid, "the topic cannot be created with these settings"),
            Refusal::BatchTooLarge => (Invalid, "the connector's store does not accept chunks of 1 MiB"),
            Refusal::PartnerHeld => (Unavailable, "the topic's owner has placed a hold: see `waybill hold`"),
            Refusal::NotRejoined => (Unavailable, waybill_node::ledgers::NOT_REJOINED),
            Refusal::PayloadUnreachable => (Unavailable, "the file's sender does not serve it now"),
            Refusal::PayloadDamaged | Refusal::KeyLost => (Unavailable, "a piece of the file, or its key, is damaged"),
            Refusal::StoreUnavailable => (Unavailable, "the connector's store is failing: see the node's log"),
            Refusal::QuorumUnavailable | Refusal::RequestTimedOut => {
                (Unavailable, "too few nodes answer: see `waybill status`")
            }
            _ => (Unavailable, "this node cannot serve the topic yet"),
        };
        kind(reason.unwrap_or_else(|| usual.to_owned()))
    }
}

impl From<Refusal> for FileError {
    fn from(refusal: Refusal) -> Self {
        Failure::from(refusal).into()
    }
}

impl From<ReadError> for FileError {
    fn from(error: ReadError) -> Self {
        FileError::Unavailable(unreadable(error))
    }
}

impl From<StoreError> for FileError {
    fn from(error: StoreError) -> Self {
        FileError::Unavailable(format!("the ledger cannot be read: {error}"))
    }
}

impl From<ManifestError> for FileError {
    fn from(error: ManifestError) -> Self {
        FileError::Invalid(error.to_string())
    }
}
