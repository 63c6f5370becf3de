//! A hidden member keeps an *extract* of the system ledger instead of a copy.
//!
//! The extract consists of the leaves that concern the member, each with its proof. It is updated as follows:
//!
//! ```text
//! a node of the core lists those leaves, up to a checkpoint
//!     -> the member fetches those that it lacks, and checks their proofs
//!     -> it checks that the checkpoint extends its last
//!     -> f + 1 organisations of the core sign that the list is complete
//! ```
//! Inclusion proofs cannot reveal that a leaf, such as a revocation, was left out. The signatures can prove that later,
//! so the member keeps them.
//!
//! | module | job |
//! |---|---|
//! | `audience` | says which leaves concern a member |
//! | `serving` | at the core: lists and proves them |
//! | `checking` | at a member: verifies a list and its leaves |
//! | `keeping` | stores the extract, and reads it in place of the ledger |
//! | `left_out` | shows and verifies the leaves that a takeover has left out |

mod audience;
mod checking;
mod keeping;
mod left_out;
mod serving;
#[cfg(test)]
mod tests;

pub(super) use audience::Audience;
pub use audience::EARLIER_CONTRACTS;
pub use checking::{CheckedListing, ExtractError};
pub(super) use keeping::Extract;

use crate::witness::Extension;
use waybill_types::digest::Hasher;
use waybill_types::{Certificate, Codec, Digest, NetworkId, OrgId, codec_struct};

/// A member's request for the list of leaves that concern it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListingWanted {
    /// The [digest](Listing::digest) of the last list that the member has.
    pub known: Digest,
    /// The certificate of the member's last checkpoint, if it has one.
    pub last: Option<Certificate>,
}
codec_struct!(ListingWanted { known, last });

/// The leaves of the system ledger that concern a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The checkpoint up to which they are listed.
    pub certificate: Certificate,
    /// The proof that this checkpoint extends the member's last checkpoint, if it does.
    extension: Option<Extension>,
    /// A hash that identifies the list.
    pub digest: Digest,
    /// The leaves' indices and hashes, in ascending order. `None` if the member already has this list.
    leaves: Option<Vec<(u64, Digest)>>,
}
codec_struct!(Listing { certificate, extension, digest, leaves });

/// A statement, signed by a node of the core, that a list contains every leaf of a tree that concerns a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completeness {
    network: NetworkId,
    member: OrgId,
    tree_size: u64,
    tree_root: Digest,
    list: Digest,
}
codec_struct!(Completeness { network, member, tree_size, tree_root, list });

impl Completeness {
    /// The bytes that are signed.
    pub fn preimage(&self) -> Vec<u8> {
        [b"waybill-complete-v1\0".as_slice(), &self.to_bytes()].concat()
    }
}

impl Listing {
    /// The statement that this list is complete.
    pub fn completeness(&self, member: &OrgId) -> Completeness {
        let checkpoint = &self.certificate.checkpoint;
        Completeness {
            network: checkpoint.network,
            member: member.clone(),
            tree_size: checkpoint.tree_size,
            tree_root: checkpoint.tree_root,
            list: self.digest,
        }
    }

    /// Whether the member lacks this list.
    pub fn is_new(&self) -> bool {
        self.leaves.is_some()
    }
}

fn digest_of(leaves: &Vec<(u64, Digest)>) -> Digest {
    Hasher::digest(b"waybill-listing-v1", &leaves.to_bytes())
}
