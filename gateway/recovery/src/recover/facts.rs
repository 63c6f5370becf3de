//! Defines what `waybill recover` knows when it decides. These are plain values, which say what was seen, and never
//! what to do about it.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;

use waybill_consensus::node::{Obstacle, Superseded};
use waybill_node::branches::BranchCost;
use waybill_node::health::Kind;
use waybill_storage::fault::Fault;
use waybill_types::{Height, LedgerId, NodeId, Offset, OrgId};

/// Everything that the decision may depend on. A field is `None` until the decision has [asked](Enquiry) for it.
#[derive(Clone, Debug)]
pub struct Facts {
    /// What the operator has asked for.
    pub options: Options,
    /// What the command is run against.
    pub subject: Subject,
    /// What a running node says of itself.
    pub status: Option<Status>,
    /// The error with which an enquiry has failed.
    pub(super) fault: Option<Fault>,
    pub(super) standing: Option<Standing>,
    pub(super) certificate: Option<Certificate>,
    pub(super) examination: Option<Examination>,
    pub(super) upkeep: Option<Upkeep>,
    /// The organisation's other nodes, by the newest list that a successor would have.
    pub(super) siblings: Option<BTreeSet<NodeId>>,
    pub(super) comparison: Option<Comparison>,
}

impl Facts {
    /// Returns what is known before any enquiry.
    pub fn new(options: Options, subject: Subject) -> Self {
        Facts {
            options,
            subject,
            status: None,
            fault: None,
            standing: None,
            certificate: None,
            examination: None,
            upkeep: None,
            siblings: None,
            comparison: None,
        }
    }
}

/// Names a field of [`Facts`] that the decision needs. Facts are gathered on demand, because some take minutes, and
/// some cannot be had from a node that is damaged or was dismissed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Enquiry {
    /// Ask the running node.
    Status,
    /// Read the small files of the stopped node.
    Standing,
    /// Read its certificate for links.
    Certificate,
    /// Start a copy of its ledgers, and ask its peers and its backup about it.
    Examination {
        /// The address of the backup, if one is to be used.
        backup: Option<String>,
    },
    /// Look for what a node that keeps its key may need.
    Upkeep,
    /// List the organisation's other nodes.
    Siblings {
        /// Whether the backup's list counts too.
        with_backup: bool,
    },
    /// Compare the copy's ledgers with those of its peers and its backup.
    Comparison {
        /// Whether the backup decides which private topics the organisation has.
        with_backups_topics: bool,
    },
}

/// The operator's options, as far as they bear on the decision.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `--backup`.
    pub backup: Option<String>,
    /// `--no-backup`.
    pub ignores_backup: bool,
    /// `--was-reset`.
    pub was_reset: bool,
    /// `--trust-clock`.
    pub trusts_clock: bool,
    /// `--dismiss-all`.
    pub dismisses_all: bool,
    /// `--without`.
    pub without: BTreeSet<OrgId>,
    /// `--gap`.
    pub gap: Option<u32>,
}

/// What the command is run against.
#[derive(Clone, Debug)]
pub enum Subject {
    /// A node that runs, here or elsewhere.
    Running,
    /// This directory has no node, or only the beginning of a restore from a backup.
    NoNode(PathBuf),
    /// A directory that has a node's journal, but lacks its configuration or its keys.
    Remains {
        /// The journal's directory.
        journal: PathBuf,
        /// The missing file or directory.
        missing: PathBuf,
    },
    /// A directory in which an earlier run has begun to replace the node.
    HalfReplaced {
        /// What the plan of that run has named as lost.
        lost: Vec<String>,
    },
    /// The directory of a node that does not run.
    Stopped,
}

/// What a running node says of itself.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The node's problems, as `/readyz` lists them.
    pub problems: Vec<Problem>,
    /// How many other nodes its organisation has.
    pub siblings: usize,
    /// How many of those are connected.
    pub connected_siblings: usize,
    /// Whether it knows of a backup.
    pub has_backup: bool,
    /// The grants that it would put into effect if it were told to serve partners.
    pub reopened_grants: Vec<String>,
    /// What it would lose by leaving its branches.
    pub branches: BranchCost,
    /// If it runs alone: how many topics it has used as private ones, although a lost node had shared them.
    pub conflicts: usize,
}

/// A problem of a running node.
#[derive(Clone, Debug)]
pub struct Problem {
    /// The name of its [`Kind`]. A node of another release may have kinds that this program does not know.
    pub kind: String,
    /// The node's words for it.
    pub text: String,
}

impl Status {
    /// Whether the node has a problem of this kind.
    pub fn has(&self, kind: Kind) -> bool {
        self.problems.iter().any(|problem| problem.kind == <&str>::from(kind))
    }
}

/// What the small files of a stopped node say.
#[derive(Clone, Debug)]
pub(super) struct Standing {
    pub node: NodeId,
    pub data_dir: PathBuf,
    /// Whether the node's own list of the network's nodes still has it.
    pub is_listed: bool,
    pub has_run: bool,
    /// Why an earlier run of the node has stopped for good.
    pub superseded: Option<Superseded>,
    /// The address of the last backup that the node knows of, or why the note of it cannot be read.
    pub last_backup: Result<Option<String>, Fault>,
}

/// A node's certificate for links.
#[derive(Clone, Copy, Debug)]
pub(super) struct Certificate {
    pub end_ms: u64,
    pub validity: Validity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Validity {
    Good,
    /// It ends soon, or lasts too long because the clock was ahead when it was issued.
    Due,
    /// Peers refuse it at this machine's time.
    Invalid,
}

/// What came of starting a copy of the node's ledgers.
#[derive(Clone, Debug)]
pub(super) enum Examination {
    /// The copy runs.
    Started(Examined),
    /// The journal is damaged in this way, and no part of it can be used.
    JournalLost(String),
}

/// What the running copy, its peers and the backup show.
#[derive(Clone, Debug, Default)]
pub(super) struct Examined {
    /// The damage at which the copy's journal had to be truncated.
    pub journal_damage: Option<String>,
    pub peers: Vec<(Peer, Answer)>,
    /// A peer with blocks that this node has certified alone, and no longer knows.
    pub keeper_of_forgotten_blocks: Option<Peer>,
    /// Whether the backup has a statement of a history that the disk lacks.
    pub backup_shows_reset: bool,
    /// Whether the disk is known to have a later state of the organisation than the backup.
    pub is_beyond_backup: bool,
    /// Whether the node has noted a second successor of the system ledger, and no choice of its root.
    pub has_rival: bool,
    /// The ledgers that have lost blocks, all of which the backup has.
    pub completed_by_backup: Vec<Ledger>,
    /// The other ledgers that the node sequences alone, and that have lost blocks.
    pub incomplete: Vec<LostBlocks>,
    /// The peers that have answered at first, and then left a question about a ledger unanswered.
    pub interrupted: BTreeSet<NodeId>,
}

impl Examined {
    pub fn has_answered(&self, node: NodeId) -> bool {
        self.peers.iter().any(|(peer, answer)| peer.node == node && *answer != Answer::Silent)
    }
}

/// Another node, of any organisation.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("node {node} of {org}")]
pub struct Peer {
    pub node: NodeId,
    pub org: OrgId,
}

/// What a peer has said when it was asked for this node's newest statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Silent,
    /// It keeps no statement, or one that the disk knows.
    Agrees,
    /// It keeps a statement of a history that the disk lacks.
    ShowsReset,
}

/// A ledger, with its name for the operator.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{name}")]
pub struct Ledger {
    pub id: LedgerId,
    pub name: String,
}

/// Blocks that are missing from the archive.
#[derive(Clone, Debug)]
pub(super) struct LostBlocks {
    pub ledger: Ledger,
    pub heights: RangeInclusive<Height>,
    /// The height of the longest copy at a peer, or 0.
    pub height_at_peers: Height,
    /// The last block that is left.
    pub kept_height: Height,
    /// The end of the offsets in the blocks that are left.
    pub kept_end: Offset,
    /// The end of the offsets that the ledger is known to have used.
    pub known_end: Offset,
}

/// What bears on a node that keeps its key.
#[derive(Clone, Debug, Default)]
pub(super) struct Upkeep {
    /// The organisation's other nodes.
    pub siblings: BTreeSet<NodeId>,
    /// How many ledgers that only our organisation sequences have no quorum among its present nodes.
    pub quorumless: usize,
    /// How many would have none without the other nodes.
    pub quorumless_alone: usize,
    /// Whether the node was restored while the core was off, and has yet to finish rejoining.
    pub is_alone: bool,
    /// Whether the network's rules let a takeover choose its gap.
    pub allows_gap: bool,
    /// This machine's time.
    pub now_ms: u64,
    /// The ledgers whose time is ahead of it, each with that time, or with the reason why it cannot be set back.
    pub ahead: Vec<(Ledger, Result<u64, Obstacle>)>,
    /// How many batches the backup has that are missing from the stores, or damaged there.
    pub missing_batches: u64,
}

/// How the ledgers that only our organisation sequences compare with their other copies.
#[derive(Clone, Debug, Default)]
pub(super) struct Comparison {
    pub ledgers: Vec<Copies>,
    /// The partitions of private topics that the backup does not know, each as a branch from its first block.
    pub unknown_to_backup: Vec<Branch>,
}

/// The copies of one ledger.
#[derive(Clone, Debug)]
pub(super) struct Copies {
    pub ledger: Ledger,
    pub height_on_disk: Height,
    /// The height of the longest copy at a peer, if any has one.
    pub height_at_peers: Option<Height>,
    pub height_in_backup: Height,
    /// The last block that the disk shares with the backup, if the two contradict each other.
    pub backup_parts_after: Option<Height>,
    /// The disk's blocks from the first one that any other copy contradicts, followed by the ledgers that exist only
    /// because of those blocks. It is empty if no copy contradicts the disk.
    pub contradicted: Vec<Branch>,
}

/// The blocks of a ledger on the disk after some height.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Branch {
    pub ledger: Ledger,
    /// The last block before the branch.
    pub shared: Height,
    pub offsets: Range<Offset>,
    /// What it contains, in words.
    pub summary: String,
}
