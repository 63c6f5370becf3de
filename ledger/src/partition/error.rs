//! Defines the errors of a partition, with one enum for each operation.

use crate::state_machine::BeginError;
use waybill_storage::fault::{Cause, Diagnose};
use waybill_storage::table::TableError;
use waybill_types::checkpoint::CertificateError;
use waybill_types::{DecodeError, Height, Rules};

/// Why a partition's derived state cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The archive cannot be read.
    #[error(transparent)]
    Archive(#[from] TableError),
    /// The stored data is inconsistent: [`forget`](super::forget) the ledger and rebuild it from the journal.
    #[error("the derived state is damaged: {0}")]
    Corrupt(&'static str),
    /// The stored state belongs to a different network or cluster.
    #[error("the derived state belongs to a different cluster")]
    OtherCluster,
}

impl Diagnose for OpenError {
    fn diagnose(&self) -> Cause {
        match self {
            OpenError::Archive(error) => error.diagnose(),
            OpenError::Corrupt(_) => Cause::ArchiveDamaged,
            OpenError::OtherCluster => Cause::Unknown,
        }
    }
}

/// Why a body cannot be applied. Nothing has changed, and no later body can be applied either.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// Bodies must be applied in order, without gaps.
    #[error("sequence {got} cannot follow height {height}")]
    OutOfOrder {
        /// The height of the last executed block.
        height: Height,
        /// The sequence that was given.
        got: Height,
    },
    /// The ledger follows rules that this build does not support.
    #[error("{}", .0.needed_by("the ledger"))]
    NewerRules(Rules),
    /// PBFT decided on bytes that do not decode as a body.
    #[error("the body does not decode: {0}")]
    Body(#[from] DecodeError),
    /// The first body is not the one that the cluster id derives from.
    #[error("the first body belongs to a different cluster")]
    OtherBeginning,
    /// The first body's configuration is invalid.
    #[error(transparent)]
    Begin(#[from] BeginError),
}

/// Why a certificate cannot be applied to this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertifiedError {
    /// The certificate belongs to a different network, ledger, cluster or epoch.
    #[error("the certificate belongs to a different cluster or epoch")]
    OtherCluster,
    /// The certificate belongs to a later epoch, but the previous epoch's last block, at this height, is not certified
    /// yet.
    #[error(
        "the certificate belongs to a later epoch, but the previous epoch's last height, {0}, is not certified yet"
    )]
    EpochNotCertified(Height),
    /// The certified block has not been executed here yet.
    #[error("the certificate is for height {0}, which has not been executed")]
    NotExecuted(Height),
    /// This replica has no checkpoint at the certificate's height.
    #[error("the certificate is for height {0}, where no checkpoint was made")]
    NoCheckpoint(Height),
    /// A quorum certified a different state than this replica computed. The replica must stop and report it.
    #[error("what was executed differs from what a quorum has certified at height {0}")]
    Diverged(Height),
}

/// Why blocks and a certificate do not continue a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// There is no block.
    #[error("no blocks were given")]
    Empty,
    /// The certificate belongs to a different network, ledger or cluster.
    #[error("the certificate belongs to a different cluster")]
    OtherCluster,
    /// The certificate is invalid.
    #[error("invalid certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// The last block is not the certified one.
    #[error("the last block, of height {0}, is not the certified one")]
    NotCertified(Height),
    /// The blocks span two epochs: the first one ends at this height.
    #[error("the epoch ends at height {0}, but more blocks follow")]
    CrossesEpoch(Height),
    /// The blocks contain a takeover that does not match them, or that no known root has signed.
    #[error("the takeover around height {0} is not what the root of the lost replicas has signed")]
    NotTakenOver(Height),
    /// The heights are not consecutive.
    #[error("height {got} does not follow height {height}")]
    NotContiguous {
        /// The chain's height.
        height: Height,
        /// The height that was given.
        got: Height,
    },
    /// A block of another ledger.
    #[error("the block at height {0} belongs to a different ledger")]
    OtherLedger(Height),
    /// A block's `previous` hash does not match the preceding block.
    #[error("the block at height {0} does not link to the preceding block")]
    WrongPrevious(Height),
    /// A body is not the one that its header names.
    #[error("the body at height {0} does not match its header")]
    WrongBody(Height),
    /// The first body is not the one that the cluster id derives from.
    #[error("the first body belongs to a different cluster")]
    OtherBeginning,
    /// A body does not decode.
    #[error("the body at height {0} does not decode")]
    Undecodable(Height),
    /// There are too few or too many outcomes, or one is impossible for its ledger entry.
    #[error("the outcomes at height {0} do not match its entries")]
    WrongOutcomes(Height),
    /// The ledger entries and outcomes do not produce the header's tree root.
    #[error("the entries and outcomes at height {0} do not match its tree root")]
    WrongTree(Height),
    /// The header's time or offset is not what execution derives.
    #[error("the header at height {0} does not match the result of executing its body")]
    WrongHeader(Height),
    /// The blocks do not pass [scrutiny](crate::scrutiny).
    #[error("the blocks up to height {0} have a key or a signature that is not known to be its organisation's")]
    Forged(Height),
}
