//! A successor continues a ledger whose owner ordered it alone, and has lost too many of the nodes that did.
//!
//! The lost replicas can neither vote for the next epoch nor certify their last block, so the organisation's root signs the step
//! instead. The old epoch ends with its last certified block. What the successor has executed beyond that belongs to the new epoch,
//! and is followed by a block with the [`Takeover`]:
//!
//! ```text
//! height   ... certified | ... last | last + 1: the takeover, and a gap of offsets | ...
//! epoch        lost      | the successor's
//! ```

use crate::codec::Codec;
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::header::Header;
use crate::ids::{ClusterId, Epoch, Height, LedgerId, Offset, OrgId};
use crate::keys::{PublicKey, Signature};
use crate::membership::{Member, Membership};
use alloc::{vec, vec::Vec};
use core::ops::RangeInclusive;

/// How many offsets a takeover skips, so that none is used twice if the lost replicas had gone further. One empty batch of Kafka can
/// span them.
pub const GAP: u32 = 2_000_000_000;

/// The step that a root signs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The ledger's cluster, which also names the network.
    pub cluster: ClusterId,
    /// The epoch that begins.
    pub epoch: Epoch,
    /// Its only replica.
    pub successor: Member,
    /// The last height that the lost replicas are known to have certified.
    pub certified: Height,
    /// The last block that is continued.
    pub last: Header,
    /// The organisations that were not waited for, in ascending order. They may know of later blocks.
    pub without: Vec<OrgId>,
    /// The root of the successor's organisation. No ledger of a partition can check that it is, so its readers do.
    pub root: PublicKey,
    /// The root's signature over [`Takeover::signed`].
    pub signature: Signature,
}
codec_struct!(Takeover { cluster, epoch, successor, certified, last, without, root, signature });

impl Takeover {
    /// The digest that the root signs: that of all fields before the signature.
    pub fn signed(&self) -> Digest {
        let encoded = self.to_bytes();
        Hasher::digest(b"waybill-takeover-v1", &encoded[..encoded.len() - self.signature.0.len()])
    }

    /// The offsets that are skipped.
    pub fn gap(&self) -> RangeInclusive<Offset> {
        self.last.next_offset..=self.last.next_offset.saturating_add(Offset::from(GAP) - 1)
    }

    /// The replicas of the epoch that begins.
    pub fn membership(&self) -> Membership {
        Membership { epoch: self.epoch, members: vec![self.successor.clone()] }
    }

    /// Whether it can end the epoch of these replicas of this cluster, and [`root`](Self::root) has signed it.
    pub fn follows(&self, cluster: ClusterId, lost: &Membership) -> bool {
        self.cluster == cluster
            && self.last.ledger != LedgerId::SYSTEM
            && lost.epoch.checked_add(1) == Some(self.epoch)
            && lost.members.iter().all(|member| member.org == self.successor.org)
            && (1..=self.last.height).contains(&self.certified)
            && self.root.verifies(&self.signed().0, &self.signature)
    }
}
