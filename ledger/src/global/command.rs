//! This module defines the commands that Raft delivers to the global ledger, and the answers to them.

use crate::partition::Cut;
use waybill_types::{Block, Certificate, Digest, Header, Height, Leaf, LedgerId, codec_enum, codec_struct};

/// How many blocks one command can carry.
pub const BLOCKS_PER_ANCHOR_MAX: usize = 4096;

/// How many bytes one command can have.
pub const ANCHOR_BYTES_MAX: usize = 64 << 20;

/// One entry of the global ledger's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "commands are encoded or applied one at a time, and never kept in bulk")]
pub enum Command {
    /// Certified blocks of one ledger.
    Anchor(Anchor),
    /// Certified headers of a ledger whose blocks only its parties get.
    Headers(Headers),
    /// The new replicas of a parties-only ledger.
    Succession(Succession),
    /// The cut of a ledger whose first blocks were gone when its topic was published. Needs rules 0.3.
    Skip(Box<Skip>),
}
codec_enum!(Command { 1 => Anchor(it), 2 => Headers(it), 3 => Succession(it), 4 => Skip(it) });

impl Command {
    /// The ledger that it is about.
    pub fn ledger(&self) -> LedgerId {
        match self {
            Command::Anchor(anchor) => anchor.ledger,
            Command::Headers(headers) => headers.ledger,
            Command::Succession(succession) => succession.ledger,
            Command::Skip(skip) => skip.ledger,
        }
    }
}

/// Consecutive blocks, and a certificate for the last of them. Blocks that are already stored are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anchor {
    /// The ledger that the blocks belong to.
    pub ledger: LedgerId,
    /// The blocks, in order.
    pub blocks: Vec<Block>,
    /// Certifies the last block, and through the hash chain all earlier ones.
    pub certificate: Certificate,
}
codec_struct!(Anchor { ledger, blocks, certificate });

/// Consecutive headers, and a certificate for the last of them. Headers that are already stored are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Headers {
    /// The parties-only ledger that the headers belong to.
    pub ledger: LedgerId,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// Certifies the last header, and through the hash chain all earlier ones.
    pub certificate: Certificate,
}
codec_struct!(Headers { ledger, headers, certificate });

/// Proves the vote or takeover that ended an epoch at the last stored header, for nodes that do not have the block
/// containing it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Succession {
    /// The parties-only ledger whose epoch has ended.
    pub ledger: LedgerId,
    /// The leaf's index in the ledger's tree.
    pub leaf_index: u64,
    /// The vote, which names the next replicas.
    pub leaf: Leaf,
    /// The inclusion path from the leaf to the root in the last header. It is empty for a takeover, which is proved by
    /// the signature of the organisation's root instead.
    pub path: Vec<Digest>,
}
codec_struct!(Succession { ledger, leaf_index, leaf, path });

/// A command that stands in for a ledger's blocks up to a cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skip {
    /// The ledger whose first blocks are skipped.
    pub ledger: LedgerId,
    /// The cut from which the ledger continues, with its proofs.
    pub cut: Cut,
}
codec_struct!(Skip { ledger, cut });

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The ledger is stored up to this height, possibly from earlier commands.
    Anchored(Height),
    /// Nothing was stored.
    Rejected(Rejected),
}
codec_enum!(Answer { 1 => Anchored(it), 2 => Rejected(it) });

/// Why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{detail} (the ledger ends at height {height})")]
pub struct Rejected {
    /// The height of the ledger's last stored block.
    pub height: Height,
    /// The kind of reason.
    pub reason: Reason,
    /// A human-readable reason.
    pub detail: String,
}
codec_struct!(Rejected { height, reason, detail });

impl Rejected {
    pub(super) fn unknown(ledger: LedgerId) -> Self {
        Rejected { height: 0, reason: Reason::UnknownLedger, detail: format!("no ledger {ledger} is known here") }
    }
}

/// Kinds of reasons why a command is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum Reason {
    /// The bytes do not decode as a command, or exceed the size limit.
    Malformed = 1,
    /// The blocks are missing, too many, or not consecutive.
    NoRange = 2,
    /// The system ledger, as stored here, does not have this ledger yet. Retry later.
    UnknownLedger = 3,
    /// Blocks are missing between the chain's end and the first block given.
    Gap = 4,
    /// A different block is already stored at that height.
    Conflict = 5,
    /// The blocks or the certificate do not verify.
    Unproved = 6,
    /// Whole blocks were sent for a parties-only ledger, or only headers for a network-wide one.
    Visibility = 7,
}
codec_enum!(Reason as u8);

impl std::error::Error for Rejected {}
