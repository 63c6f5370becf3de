//! In a *takeover*, a successor node continues a ledger whose replicas are lost.
//!
//! This applies to a ledger that its owner sequenced alone, once the owner has lost too many of the replicas. The lost
//! replicas can neither vote for the next epoch nor certify their last block, so the organisation's root signs the step
//! instead. The old epoch ends with its last certified block. Any blocks that the successor has executed beyond that
//! belong to the new epoch, and are followed by a block with the [`Takeover`]:
//!
//! ```text
//! height   ... certified | ... last | last + 1: the takeover, and a gap of offsets | ...
//! epoch        lost      | the successor's
//! ```
//!
//! The system ledger is *re-created* in the same way, even if several organisations sequenced it. Their roots then
//! stand in for the lost replicas, and enough roots must sign that their replicas could have voted for another epoch.
//! The takeover's block may also contain the changes of the network that admit the successor.
//!
//! The same step can set back the time of a ledger whose time has run ahead. The ledger's only replica is then its own
//! successor.

use crate::codec::decode_items;
use crate::codec::{Codec, DecodeError, Reader};
use crate::codec_struct;
use crate::digest::{Digest, Hasher};
use crate::header::Header;
use crate::ids::{ClusterId, Epoch, Height, LedgerId, Offset, OrgId};
use crate::keys::{PublicKey, Signature};
use crate::membership::{Member, Membership};
use alloc::collections::BTreeSet;
use alloc::{vec, vec::Vec};
use core::ops::RangeInclusive;

/// How many offsets a takeover skips by default, so that none is used twice if the lost replicas had gone further.
pub const GAP: u32 = 2_000_000_000;
/// The largest gap. It is served as one empty Kafka batch, whose offset delta is an `i32`.
pub const GAP_MAX: u32 = 2_140_000_000;
/// A flag in the encoded length of `without`, which says that the fields of rules 0.4 follow that list.
const OPTIONS_FOLLOW: u32 = 0x8000_0000;

/// The step that a root signs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The ledger's cluster, which also names the network.
    pub cluster: ClusterId,
    /// The epoch that begins.
    pub epoch: Epoch,
    /// The node that continues the ledger, as the only replica of the new epoch.
    pub successor: Member,
    /// The last height that the lost replicas are known to have certified.
    pub certified: Height,
    /// The header of the last block before the takeover, from which the successor continues.
    pub last: Header,
    /// The organisations that were not waited for, in ascending order. They may know of later blocks.
    pub without: Vec<OrgId>,
    /// How many offsets are skipped, from 1 to [`GAP_MAX`]. Any number but [`GAP`] needs rules 0.4.
    pub skipped: u32,
    /// The earlier time from which the ledger goes on, in milliseconds since 1970. It needs rules 0.4.
    pub set_back_to_ms: Option<u64>,
    /// The root key of the successor's organisation. A partition's state machine cannot check whose key this is, so the
    /// ledger's readers must check it.
    pub root: PublicKey,
    /// The root's signature over [`Takeover::signed`].
    pub signature: Signature,
    /// The signatures of other organisations' roots. Only a takeover of the system ledger has or encodes any.
    pub consents: Vec<Consent>,
}

/// The signature of another organisation's root over [`Takeover::signed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consent {
    /// The organisation that consents to the takeover.
    pub org: OrgId,
    /// The public root key of the consenting organisation.
    pub root: PublicKey,
    /// The signature made with `root`.
    pub signature: Signature,
}
codec_struct!(Consent { org, root, signature });

impl Codec for Takeover {
    fn encode(&self, out: &mut Vec<u8>) {
        self.encode_step(out);
        self.signature.encode(out);
        if self.last.ledger == LedgerId::SYSTEM {
            self.consents.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        let ((cluster, epoch), (successor, certified)) = Codec::decode(input)?;
        let (last, count): (Header, u32) = Codec::decode(input)?;
        let without = decode_items(input, count & !OPTIONS_FOLLOW, OrgId::decode)?;
        let options = (count & OPTIONS_FOLLOW != 0).then(|| Codec::decode(input)).transpose()?;
        let (skipped, set_back_to_ms) = options.unwrap_or((GAP, None));
        if options == Some((GAP, None)) || !(1..=GAP_MAX).contains(&skipped) {
            return Err(DecodeError::Invalid("a takeover's gap is out of range, or its defaults are not left out"));
        }
        let (root, signature) = Codec::decode(input)?;
        let consents = if last.ledger == LedgerId::SYSTEM { Codec::decode(input)? } else { Vec::new() };
        Ok(Takeover {
            cluster,
            epoch,
            successor,
            certified,
            last,
            without,
            skipped,
            set_back_to_ms,
            root,
            signature,
            consents,
        })
    }
}

impl Takeover {
    /// Returns the digest that the root signs, which covers all fields before the signature.
    pub fn signed(&self) -> Digest {
        let mut step = Vec::new();
        self.encode_step(&mut step);
        Hasher::digest(b"waybill-takeover-v1", &step)
    }

    fn encode_step(&self, out: &mut Vec<u8>) {
        ((self.cluster, self.epoch), (self.successor.clone(), self.certified)).encode(out);
        self.last.encode(out);
        (self.without.len() as u32 | if self.has_options() { OPTIONS_FOLLOW } else { 0 }).encode(out);
        self.without.iter().for_each(|org| org.encode(out));
        if self.has_options() {
            (self.skipped, self.set_back_to_ms).encode(out);
        }
        self.root.encode(out);
    }

    /// Whether it has a non-default gap, or sets the time back.
    pub fn has_options(&self) -> bool {
        self.skipped != GAP || self.set_back_to_ms.is_some()
    }

    /// The organisations that have signed, with their roots.
    pub fn roots(&self) -> impl Iterator<Item = (&OrgId, PublicKey)> {
        self.consents.iter().map(|consent| (&consent.org, consent.root)).chain([(&self.successor.org, self.root)])
    }

    /// Returns the organisations of the lost replicas that have not signed. The result is empty if the signers'
    /// replicas already make a quorum.
    pub fn lacking_consent<'a>(&self, lost: &'a Membership) -> BTreeSet<&'a OrgId> {
        let has_signed = |member: &Member| self.roots().any(|(org, _)| *org == member.org);
        if lost.has_quorum(has_signed) {
            return BTreeSet::new();
        }
        lost.members.iter().filter(|member| !has_signed(member)).map(|member| &member.org).collect()
    }

    /// The offsets that are skipped.
    pub fn gap(&self) -> RangeInclusive<Offset> {
        self.last.next_offset..=self.last.next_offset.saturating_add(Offset::from(self.skipped) - 1)
    }

    /// The replicas of the epoch that begins.
    pub fn membership(&self) -> Membership {
        Membership { epoch: self.epoch, members: vec![self.successor.clone()] }
    }

    /// Whether this takeover can end the epoch of the `lost` replicas in this cluster, and its [roots](Self::roots)
    /// have signed it.
    pub fn follows(&self, cluster: ClusterId, lost: &Membership) -> bool {
        let is_entitled = match self.last.ledger {
            LedgerId::SYSTEM => self.lacking_consent(lost).is_empty() && self.consents.len() <= lost.size(),
            _ => lost.is_only_of(&self.successor.org),
        };
        let signed = self.signed();
        self.cluster == cluster
            && is_entitled
            // Receipts do not report a step that sets the time back as a takeover, so such a step must not replace any
            // replica.
            && self.set_back_to_ms.is_none_or(|time_ms| time_ms < self.last.time_ms && lost.members == [self.successor.clone()])
            && lost.epoch.checked_add(1) == Some(self.epoch)
            && (1..=self.last.height).contains(&self.certified)
            && self.root.verifies(&signed.0, &self.signature)
            && self.consents.iter().all(|consent| consent.root.verifies(&signed.0, &consent.signature))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::sample_takeover;

    #[test]
    fn options_are_signed_and_a_gap_out_of_range_does_not_decode() {
        let plain = sample_takeover();
        for (skipped, set_back_to_ms, decodes) in
            [(1, None, true), (GAP, Some(5), true), (0, None, false), (GAP_MAX, None, true), (GAP_MAX + 1, None, false)]
        {
            let step = Takeover { skipped, set_back_to_ms, ..plain.clone() };
            assert_ne!(step.signed(), plain.signed());
            assert_eq!(Takeover::from_bytes(&step.to_bytes()).ok(), decodes.then_some(step));
        }
    }
}
