//! This module indexes the equivocations that have been proved on any ledger, for audits.

use super::keys::{EQUIVOCATION, Key};
use super::stage::{Stage, decode};
use super::{GlobalLedger, StoreError};
use waybill_types::{
    Equivocation, Height, Leaf, LedgerEntry, LedgerId, Member, Membership, NodeId, Outcome, codec_struct,
};

/// An equivocation that a ledger's state machine has recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedEquivocation {
    /// The ledger on which the replica voted, which also holds the proof.
    pub ledger: LedgerId,
    /// The leaf that records it.
    pub leaf_index: u64,
    /// The height of the block that contains the leaf.
    pub height: Height,
    /// The block's executed time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node that submitted the proof.
    pub reporter: NodeId,
    /// The replica that signed both votes. `None` only if that epoch's membership is not known here.
    pub accused: Option<Member>,
    /// The two signatures.
    pub proof: Equivocation,
}
codec_struct!(RecordedEquivocation { ledger, leaf_index, height, time_ms, reporter, accused, proof });

/// Indexes a leaf if it is a proof that the state machine accepted. `membership` gives the replicas of the proof's
/// epoch, if known.
pub(super) fn stage_equivocation<'m>(
    stage: &mut Stage<'_>,
    ledger: LedgerId,
    leaf_index: u64,
    leaf: &Leaf,
    membership: impl FnOnce(&Equivocation) -> Option<&'m Membership>,
) {
    let (Some((header, _)), LedgerEntry::Equivocation(proof), Outcome::Recorded) =
        (&leaf.origin, &leaf.entry, leaf.outcome)
    else {
        return;
    };
    let accused = membership(proof).and_then(|membership| membership.members.get(usize::from(proof.replica)));
    let row = RecordedEquivocation {
        ledger,
        leaf_index,
        height: leaf.height,
        time_ms: leaf.time_ms,
        reporter: header.origin,
        accused: accused.cloned(),
        proof: (**proof).clone(),
    };
    stage.put(&Key::Equivocation(ledger, leaf_index), &row);
}

impl GlobalLedger {
    /// Iterates lazily over all recorded equivocations, or those of one ledger, ordered by ledger and leaf.
    pub fn equivocations(
        &self,
        ledger: Option<LedgerId>,
    ) -> impl Iterator<Item = Result<RecordedEquivocation, StoreError>> + '_ {
        let prefix = ledger.map_or(vec![EQUIVOCATION], |ledger| Key::Equivocation(ledger, 0).prefix());
        let recorded = self.archive.scan(&prefix).map(|row| {
            let (key, row) = row?;
            decode(&key, &row)
        });
        // A row is written just before its block becomes visible. Hide it until then.
        recorded.filter(|row: &Result<RecordedEquivocation, _>| {
            row.as_ref().map_or(true, |row| row.height <= self.whole_height(row.ledger))
        })
    }
}
