//! This module finds and checks proofs that a ledger's replicas have signed two histories.
//!
//! Two checkpoints of one epoch conflict if they differ at the same height, or if the headers below the later one do
//! not lead back to the earlier one. A proof needs only headers, which every node has of every ledger, even where it
//! may not see the blocks.

use crate::partition::Reader;
use waybill_storage::hint::Hint;
use waybill_types::checkpoint::CertificateError;
use waybill_types::{Certificate, Checkpoint, Header, Height, Membership, codec_struct};

/// How many headers a proof can have. Certificates are far closer together than this.
pub const HEADERS_MAX: usize = 16 << 10;

/// Two certificates that cannot both be true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The certificate with the lower height, or either one if the heights are equal.
    pub earlier: Certificate,
    /// The headers of the history of `later`, above the height of `earlier`.
    pub headers: Vec<Header>,
    /// The certificate that contradicts `earlier`.
    pub later: Certificate,
}
codec_struct!(Fork { earlier, headers, later });

/// A node's certified copy of one ledger. What cannot be read counts as missing.
pub trait History {
    /// The header of a block.
    fn header_at(&self, height: Height) -> Option<Header>;
    /// The first certificate of this height or above.
    fn certificate_from(&self, height: Height) -> Option<Certificate>;
    /// The last certificate.
    fn newest_certificate(&self) -> Option<Certificate>;
}

impl Fork {
    /// The fork between two certificates, if `headers` show one. Signatures are not checked.
    pub fn between(
        earlier: Certificate,
        headers: impl IntoIterator<Item = Header>,
        later: Certificate,
    ) -> Option<Self> {
        let above = headers.into_iter().filter(|header| header.height > earlier.checkpoint.height);
        let headers = above.take(HEADERS_MAX).collect();
        Some(Fork { earlier, headers, later }).filter(Fork::conflicts)
    }

    /// The fork between our history and a certificate, which may come with the headers that lead to it.
    pub fn find(ours: &dyn History, theirs: &Certificate, their_headers: &[Header]) -> Option<Self> {
        let Checkpoint { height, head, .. } = theirs.checkpoint;
        let Some(later) = ours.certificate_from(height) else {
            return Fork::between(ours.newest_certificate()?, their_headers.iter().cloned(), theirs.clone());
        };
        if later.checkpoint.height > height && ours.header_at(height)?.hash() == head {
            return None;
        }
        let headers = (height..later.checkpoint.height).map_while(|below| ours.header_at(below + 1));
        Fork::between(theirs.clone(), headers, later)
    }

    /// Whether the two checkpoints are of one ledger and epoch, and contradict each other.
    pub fn conflicts(&self) -> bool {
        let earlier = &self.earlier.checkpoint;
        let later = &self.later.checkpoint;
        let place =
            |checkpoint: &Checkpoint| (checkpoint.network, checkpoint.ledger, checkpoint.cluster, checkpoint.epoch);
        if place(earlier) != place(later) {
            return false;
        }
        let mut height = later.height;
        let mut head = later.head;
        for header in self.headers.iter().rev() {
            if (header.height, header.hash()) != (height, head) || height == 0 {
                return false;
            }
            height -= 1;
            head = header.previous;
        }
        height == earlier.height && if self.headers.is_empty() { earlier != later } else { head != earlier.head }
    }

    /// Checks that these replicas have signed both certificates.
    pub fn verify_signatures(&self, replicas: &Membership) -> Result<(), CertificateError> {
        self.earlier.verify(replicas).and_then(|()| self.later.verify(replicas))
    }
}

/// The consequence that is logged if a [`History`] cannot be read. Leaving it out is safe, because nobody is accused
/// without a proof and a witness needs no blocks.
pub(crate) const LEFT_OUT: &str = "this copy of the ledger is left out of the search for forks";

impl History for Reader {
    fn header_at(&self, height: Height) -> Option<Header> {
        self.header(height).or_log(LEFT_OUT)?
    }

    fn certificate_from(&self, height: Height) -> Option<Certificate> {
        Some(self.certificate_covering(height).or_log(LEFT_OUT)??.as_ref().clone())
    }

    fn newest_certificate(&self) -> Option<Certificate> {
        Some(self.latest_certificate()?.as_ref().clone())
    }
}
