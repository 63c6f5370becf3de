//! Defines what `waybill recover` decides: findings, steps, losses and refusals. `wording` has the words for each.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use waybill_consensus::node::{Obstacle, Rewinds};
use waybill_storage::fault::Fault;
use waybill_types::{Height, LedgerId, NodeId, Offset};

use super::facts::{Branch, Ledger, Peer};

/// What the operator reads before anything is done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub(super) found: Vec<Finding>,
    /// What `--yes` does, in this order.
    pub steps: Vec<Step>,
    pub(super) lost: Vec<Loss>,
    pub(super) advice: Vec<Advice>,
}

impl Plan {
    /// Whether a running node must be stopped before its recovery can be completed.
    pub fn needs_stop(&self) -> bool {
        self.found.contains(&Finding::NoSiblingConnected)
            || self.steps.iter().any(|step| matches!(step, Step::AfterStop(_)))
    }
}

/// Something that has happened to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// A problem of a running node, in its own words.
    Reported(String),
    /// A grant that a restored node holds back until its operator confirms.
    GrantToReopen(String),
    NoSiblingConnected,
    NoNode(PathBuf),
    Unfinished,
    Dismissed,
    NeverRun,
    NotRejoined,
    CertificateEnds {
        end_ms: u64,
    },
    Reset(Witness),
    JournalDamaged(String),
    Silent(Vec<Peer>),
    TwoSuccessors,
    BlocksMissing(Ledger, RangeInclusive<Height>),
    BlocksAtPartner(Ledger),
    BlocksInBackup(Ledger),
    BatchesInBackup(u64),
    SiblingsSilent,
    /// The number of ledgers that have lost their quorum.
    Quorumless(usize),
    TimeAhead {
        ledger: Ledger,
        time_ms: u64,
    },
    TimeStaysAhead(Ledger, Obstacle),
}

/// Who knows that the node was reset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Witness {
    Peer(Peer),
    Backup,
    /// The peer of this name has shown it to an earlier run of the node.
    Noted(String),
    Operator,
}

/// Something that `--yes` does. A step holds all that was decided about it, so carrying it out decides nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sends a request to the running node.
    Request(Request),
    /// Does nothing yet, since the repair needs a stopped node.
    AfterStop(Repair),
    /// Makes a successor from the backup at this address, in a directory without a node.
    Restore(String),
    /// Continues the succession that an earlier run has begun.
    Continue,
    /// Renews the certificate for links with the root.
    RenewCertificate,
    /// Begins anew with fresh facts, which the steps before have made available. It is the last step of its plan.
    ExamineAgain,
    /// Imports the batches that the stores lack.
    TakeBatchesFromBackup,
    /// Imports the blocks that these ledgers have lost.
    TakeBlocksFromBackup(Vec<Ledger>),
    /// Sets back the time of ledgers that have run ahead.
    SetTimeBack {
        /// The ledgers whose time is later than `now_ms`.
        ledgers: Vec<Ledger>,
        /// This machine's time when the plan was made.
        now_ms: u64,
    },
    /// Lets the node take over the ledgers that have lost their quorum.
    TakeOver {
        /// The organisation's other nodes that the root dismisses first.
        dismissed: BTreeSet<NodeId>,
        /// The organisation's other nodes that stay in the network.
        kept: BTreeSet<NodeId>,
        /// How many offsets are skipped.
        gap: u32,
    },
    /// Puts a successor in the node's directory. It is the last step of its plan, since an interrupted run continues
    /// with this one alone.
    Replace(Succession),
}

/// What a running node is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Take its clock to be right.
    TrustClock,
    /// Serve partners, although it has not caught up since its restore.
    Serve,
    /// Write its branches to files, and follow the takeovers that have left them out.
    LeaveBranches,
    /// Rejoin the network after a restore without the core, and take over its shared partitions. This needs the root.
    Rejoin,
}

/// A repair that a running node needs, and that has to wait until it is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    Time,
    Blocks,
    Takeover,
    Batches,
    Certificate,
    Examination,
}

/// How a successor takes a node's place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Succession {
    pub predecessor: NodeId,
    /// The organisation's other nodes that stay in the network.
    pub kept: BTreeSet<NodeId>,
    pub dismisses_others: bool,
    /// Where the successor gets the organisation's users, groups and private topics.
    pub state_from: Keeper,
    /// The address of the backup that supplies what the disk lacks.
    pub backup: Option<String>,
    /// How many offsets its takeovers skip.
    pub gap: u32,
    /// The blocks on the disk that it does not continue from, and that are written to files.
    pub branches: Vec<Branch>,
    pub rewinds: Rewinds,
    /// The ledgers in which the backup is on such a branch too, so that its copy cannot be used.
    pub unusable: BTreeSet<LedgerId>,
    /// How many later blocks ledgers get back, and from where.
    pub regained: Vec<(Ledger, Height, Keeper)>,
}

/// Who has something that a successor needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeper {
    Disk,
    Backup,
    OtherNodes,
}

/// Something that is gone, or will be once the steps are taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The records of the branches that a running node leaves.
    RecordsOfBranches,
    /// A partition of ours that a takeover of the system ledger has left out, under rules that cannot repeat it.
    UnpublishablePartition(String),
    /// What a node has done alone in so many topics that a lost node had shared.
    Conflicts(usize),
    SinceBackup,
    /// A loss in the words of an earlier run's plan.
    NamedEarlier(String),
    WholeLedger(Ledger),
    RecordsFrom(Ledger, Offset),
    WritesOfLostNodes,
    OnlyThisNodeKnew {
        has_backup: bool,
    },
    TopicUnknownToBackup(Ledger),
    Branch {
        branch: Branch,
        kept_in: PathBuf,
    },
}

/// What else the operator should know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Advice {
    RunAgainWhenConnected,
    BackupNotCompared,
    LeaveOutGrants,
    /// When a gap of this size is safe.
    Gap(u32),
}

/// Why there is no plan. Nothing is changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The node cannot be examined, and nothing shows that a recovery would help.
    Fault(Fault),
    /// The node's journal is there, and this file or directory is not.
    Remains {
        /// The journal's directory.
        journal: PathBuf,
        /// What is missing.
        missing: PathBuf,
    },
    /// The note of the last backup cannot be read, and the operator has not said which backup to use.
    LastBackupUnknown(Fault),
    /// Only lost blocks call for a successor, and this peer, which may have them, has stopped answering.
    PeerInterrupted(Peer),
    /// `--was-reset` was given for a running node.
    ResetOfRunningNode,
    /// This directory has no node, and no backup is named.
    NoNodeNorBackup(PathBuf),
    /// A backup has shown the reset, and that backup is not at hand.
    NewerBackupNotNamed,
    /// A takeover of this ledger with this gap would use lost offsets again.
    GapBelowLostBlocks(Ledger, u32),
    /// A takeover with this gap would use the offsets of this branch again.
    GapBelowBranch(Branch, u32),
    /// The network's rules do not let a takeover choose its gap.
    GapNeedsNewerRules,
    /// `--dismiss-all` would dismiss this node, which runs.
    SiblingRuns(NodeId),
    /// A successor needs this node, which does not answer.
    SiblingSilent(NodeId),
    /// Nobody has the organisation's users, groups and private topics.
    StateLost,
}
