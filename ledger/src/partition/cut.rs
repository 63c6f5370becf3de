//! A *cut* replaces a ledger's blocks up to some height, so that nodes can drop them.
//!
//! A node can verify a cut even if it knows only the ledger's first replicas:
//!
//! ```text
//! first replicas -> the vote that ended each epoch -> the replicas at the cut -> certificate -> state machine, end of
//! chain and tree
//!                                                  -> the replicas at an `Advance` -> all batches before the cut are
//!                                                  deleted
//! ```
//!
//! A dishonest node therefore cannot make another node skip a batch that is still in the log. Cuts are created by the
//! [global ledger](crate::global).

use super::head::{Head, Snapshot, SnapshotError};
use super::{SignedLeaf, Tip};
use crate::epochs::{Terms, taken_over};
use crate::evidence::Proof;
use crate::state_machine::Cluster;
use bytes::Bytes;
use waybill_types::merkle::verify_inclusion;
use waybill_types::{
    Certificate, Codec, Digest, Header, Height, LedgerId, Membership, Offset, Outcome, Takeover, codec_struct,
};

/// A ledger's certified state at a height before which all batches are deleted. Untrusted until it is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub(crate) certificate: Certificate,
    header: Header,
    /// The end of the chain at the cut.
    pub tip: Tip,
    /// The state machine's state. Kept encoded, since most users do not need it.
    state_machine: Bytes,
    /// The votes and takeovers that ended epochs, in order, each under the certificate of its block.
    pub epoch_ends: Vec<ProvedLeaf>,
    /// The `Advance` that moved the log start to the cut or beyond. `None` if the whole topic is deleted.
    pub advance: Option<ProvedLeaf>,
}
codec_struct!(Cut { certificate, header, tip, state_machine, epoch_ends, advance });

/// A leaf, and the path from it to the root that a certificate names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvedLeaf {
    /// The leaf's position in the ledger's Merkle tree.
    pub index: u64,
    /// The leaf, with the signature of the envelope that brought its entry.
    pub signed: SignedLeaf,
    /// The inclusion proof of the leaf.
    pub path: Vec<Digest>,
    /// The certificate of the root at which the path ends.
    pub certificate: Certificate,
}
codec_struct!(ProvedLeaf { index, signed, path, certificate });

/// A cut that has been verified.
#[derive(Debug)]
pub struct VerifiedCut {
    pub(crate) cut: Cut,
    pub(crate) head: Head,
}

/// The position just after a block, as a height, an offset and a leaf index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Boundary {
    /// The block's height, or 0 at the beginning of the ledger.
    pub height: Height,
    /// The first offset after the block.
    pub next_offset: Offset,
    /// The index of the first leaf after the block.
    pub tree_size: u64,
}
codec_struct!(Boundary { height, next_offset, tree_size });

impl Tip {
    /// The position after the last block.
    pub fn boundary(&self) -> Boundary {
        Boundary { height: self.height, next_offset: self.next_offset, tree_size: self.tree.size() }
    }
}

impl Cut {
    /// Creates the cut after the last block that `head` has executed.
    pub(crate) fn new(
        head: Head,
        header: Header,
        certificate: Certificate,
        epoch_ends: Vec<ProvedLeaf>,
        advance: Option<ProvedLeaf>,
    ) -> Self {
        Cut {
            certificate,
            header,
            state_machine: head.state_machine.snapshot().to_bytes(),
            tip: head.tip,
            epoch_ends,
            advance,
        }
    }

    /// Returns the height of the last block that the cut replaces.
    pub fn height(&self) -> Height {
        self.tip.height
    }

    /// Returns the header of the last block that the cut replaces.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The first offset after the cut.
    pub fn next_offset(&self) -> Offset {
        self.tip.next_offset
    }

    /// Returns the time of the last block that the cut replaces, in milliseconds since 1970.
    pub fn time_ms(&self) -> u64 {
        self.tip.time_ms
    }

    /// Verifies the cut against the ledger's identity and first replicas.
    pub(crate) fn verify(
        self,
        ledger: LedgerId,
        ordered_by: Cluster,
        is_deleted: bool,
    ) -> Result<VerifiedCut, SnapshotError> {
        if ledger == LedgerId::SYSTEM {
            return Err(SnapshotError::OtherLedger);
        }
        let terms = ProvedLeaf::follow_epochs(&self.epoch_ends, ledger, &ordered_by)?;
        let reaches = |advance: &ProvedLeaf| {
            advance.log_start() >= Some(self.tip.next_offset) && advance.holds(ledger, &ordered_by, &terms)
        };
        if !self.advance.as_ref().map_or(is_deleted, reaches) {
            return Err(SnapshotError::Unproved("that its batches are deleted"));
        }
        let state_machine = Codec::from_bytes(&self.state_machine).map_err(|_| SnapshotError::Garbled)?;
        let snapshot = Snapshot {
            certificate: self.certificate.clone(),
            header: self.header.clone(),
            tip: self.tip.clone(),
            state_machine,
        };
        let (head, _) = snapshot.verify(ledger, ordered_by, &terms.at(self.height()).membership, u64::MAX)?;
        if !terms.later().starts_with(head.state_machine.terms().later()) {
            return Err(SnapshotError::Unproved("the end of an epoch"));
        }
        Ok(VerifiedCut { cut: self, head })
    }

    /// The votes of the epochs that had ended by the cut. Later ones are only needed to verify the `Advance`.
    pub(crate) fn ended(&self) -> impl Iterator<Item = &ProvedLeaf> {
        self.epoch_ends.iter().take_while(|end| end.signed.leaf.height <= self.height())
    }
}

impl VerifiedCut {
    /// The certificate of the last block that the cut replaces.
    pub fn certificate(&self) -> &Certificate {
        &self.cut.certificate
    }
}

impl ProvedLeaf {
    /// The new log start, if this leaf is an accepted `Advance`.
    pub fn log_start(&self) -> Option<Offset> {
        match (&self.signed.leaf.entry, self.signed.leaf.outcome) {
            (entry, Outcome::Recorded) => entry.log_start(),
            _ => None,
        }
    }

    /// Verifies the leaves that ended each epoch, starting with the first epoch, and returns the ledger's epochs.
    pub(crate) fn follow_epochs(
        ends: &[ProvedLeaf],
        ledger: LedgerId,
        ordered_by: &Cluster,
    ) -> Result<Terms, SnapshotError> {
        let mut terms = Terms::new(ordered_by.membership.clone());
        for end in ends {
            let leaf = &end.signed.leaf;
            let takeover = taken_over(leaf);
            let signers = takeover.map_or_else(|| terms.current().membership.as_ref().clone(), Takeover::membership);
            let is_proved = terms.follow(leaf, end.certificate.checkpoint.height, ordered_by.id)
                && end.is_signed_by(&signers)
                && end.holds(ledger, ordered_by, &terms);
            if !is_proved {
                return Err(SnapshotError::Unproved(takeover.map_or("the end of an epoch", |_| "a takeover")));
            }
        }
        Ok(terms)
    }

    /// Checks the origin's signature. Receipts include it, but the leaf's hash does not cover it.
    pub(crate) fn is_signed_by(&self, replicas: &Membership) -> bool {
        let Some((signature, branch)) = self.signed.signed.clone() else { return false };
        let proof =
            Proof { leaf: self.signed.leaf.to_bytes(), signature, branch, index: self.index, path: self.path.clone() };
        proof.verify(&self.certificate, &replicas.members).is_ok()
    }

    /// Whether the leaf is under a valid certificate of this ledger, signed by the replicas of the certificate's
    /// height.
    pub(crate) fn holds(&self, ledger: LedgerId, ordered_by: &Cluster, terms: &Terms) -> bool {
        let checkpoint = &self.certificate.checkpoint;
        (checkpoint.network, checkpoint.ledger, checkpoint.cluster) == (ordered_by.network, ledger, ordered_by.id)
            && verify_inclusion(
                &self.signed.leaf.hash(),
                self.index,
                checkpoint.tree_size,
                &self.path,
                &checkpoint.tree_root,
            )
            && self.certificate.verify(&terms.at(checkpoint.height).membership).is_ok()
    }
}
