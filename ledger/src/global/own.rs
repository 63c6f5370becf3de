//! This module gives an organisation access to the batches that it has sent or signed for.
//!
//! They remain its own, whatever becomes of grants and partners. A node's copy of the global ledger keeps their
//! evidence after its replicas have stopped, so nothing here needs a replica.

use super::keys::Key;
use super::stage::{Stage, stored};
use super::{GlobalLedger, StoreError};
use crate::evidence::Level;
use crate::organisation::own_erasures::OwnErasures;
use crate::pages::Pages;
use crate::partition::{BatchEntry, InTxn};
use crate::roster::{Roster, Standing};
use crate::scrutiny::Scrutiny;
use crate::state_machine::ReadPermit;
use crate::versions::Claims;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use waybill_types::files::DropReason;
use waybill_types::txn::TxnOutcome;
use waybill_types::{LedgerId, NodeId, Offset, OrgId};

/// How many of a ledger's first batches are searched for one of ours.
const FIRST_BATCHES: usize = 256;

/// The organisation and node that own this copy of the global ledger.
#[derive(Debug)]
pub(super) struct Standpoint {
    org: OrgId,
    node: NodeId,
    /// The roster from the node's files, which may be newer than the system ledger's.
    told: Arc<Roster>,
}

impl Standpoint {
    /// Tells `scrutiny` to accept the keys that our root has certified while our organisation was alone.
    pub fn teach(&self, scrutiny: &Scrutiny) {
        self.told.unrecorded_parts().for_each(|part| scrutiny.learn_own(part));
    }

    /// Returns the roster to use in place of the system ledger's, if the organisation was removed while this node
    /// belonged to it, or if this node has run alone and the ledger does not know it yet.
    pub fn alone(&self, ledgered: &Roster) -> Option<Arc<Roster>> {
        let is_unknown = self.told.standing() == Standing::Admitted && ledgered.owner(self.node).is_none();
        if self.told.are_we_alone() || is_unknown {
            return Some(self.told.clone());
        }
        let newest = if ledgered.is_behind(&self.told) { &self.told } else { ledgered };
        newest.alone(&self.org).filter(|alone| alone.member(self.node).is_some()).map(Arc::new)
    }
}

impl GlobalLedger {
    /// Sets which node owns this copy, and the roster that the node knows from its own files. If that roster or the
    /// system ledger shows that the organisation has been removed, [`system`](Self::system) becomes the state of the
    /// organisation [alone](crate::state_machine::SystemState::alone).
    pub fn stand_for(&self, org: OrgId, node: NodeId, told: Arc<Roster>) {
        let standpoint = Standpoint { org, node, told };
        standpoint.teach(&self.scrutiny);
        let mut memory = self.memory.write();
        memory.standpoint = Some(standpoint);
        memory.renew_directory();
        drop(memory);
        self.notify(None);
    }

    /// Takes the organisation's own erasures from its ledger, and tells the watchers if they have changed.
    pub fn follow_own_erasures(&self, erasures: Arc<OwnErasures>) {
        if !erasures.is_empty() && !Arc::ptr_eq(&self.own_erasures(), &erasures) {
            self.memory.write().own_erasures = erasures;
            self.notify(None);
        }
    }

    /// The batches of which the organisation has erased its own copies.
    pub fn own_erasures(&self) -> Arc<OwnErasures> {
        self.memory.read().own_erasures.clone()
    }

    /// Walks a ledger's batches within these offsets, and describes them as a replica would.
    ///
    /// The indices have no markers, and do not say in which block a batch is, whether it is quarantined, or where its
    /// transaction began.
    pub fn pages(&self, ledger: LedgerId, offsets: impl RangeBounds<Offset>) -> Pages<'_, Arc<BatchEntry>, StoreError> {
        Pages::new(offsets, move |from, count| self.entries(ledger, from, count))
    }

    fn entries(&self, ledger: LedgerId, from: Offset, count: usize) -> Result<Vec<Arc<BatchEntry>>, StoreError> {
        let mut batches = self.row_sent_from(ledger, from, count)?;
        batches.truncate(count);
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(Vec::new()) };
        let claims = Claims::stored(&self.archive, ledger, &(first.base_offset..=last.base_offset), u64::MAX)?;
        let mut entries = Vec::with_capacity(batches.len());
        for batch in batches {
            let drops = self.drops(ledger, &batch)?;
            let reasons = drops.values().filter_map(|drop| DropReason::from_repr(drop.reason.try_into().ok()?));
            let dropped = reasons.min_by_key(|reason| *reason != DropReason::Erased);
            let ending = self.txn_end(ledger, &batch)?.first().map(|(level, _)| match level {
                Level::TxnCommitted => TxnOutcome::Commit,
                _ => TxnOutcome::Abort,
            });
            let txn = batch.send.txn(&batch.sender).map(|_| InTxn { first_offset: batch.base_offset, ending });
            entries.push(claims.apply(Arc::new(BatchEntry {
                ledger,
                base_offset: batch.base_offset,
                height: 0,
                leaf_index: batch.leaf_index,
                time_ms: batch.time_ms,
                log_append_time: false,
                sender: batch.sender,
                origin: batch.node,
                send: batch.send,
                versions: None,
                txn,
                withheld: None,
                dropped,
            })));
        }
        Ok(entries)
    }

    /// Lets an organisation read its own copy of a batch that it has sent or signed for. The caller must rule out an
    /// erasure.
    pub fn authorise_own_copy(&self, org: &OrgId, entry: &Arc<BatchEntry>) -> Result<Option<ReadPermit>, StoreError> {
        let is_own =
            entry.sender == *org || self.has_received(entry.ledger, org, entry.base_offset..=entry.last_offset())?;
        Ok((is_own && !entry.is_marker()).then(|| ReadPermit::for_own_copy(org.clone(), entry.clone())))
    }

    /// Lets an organisation read its own copy of a batch that it can no longer pull, although its signature is not in
    /// our copy of the ledger. The signature may have come too late for the ledger, or be in a block that a former
    /// reader does not get. The caller must rule out an erasure.
    pub fn authorise_unsigned_copy(&self, org: &OrgId, entry: &Arc<BatchEntry>) -> Option<ReadPermit> {
        let is_out_of_reach = entry.last_offset() < self.out_of_reach_before(entry.ledger, org);
        let is_shown = !entry.is_marker() && entry.withheld.is_none();
        (is_out_of_reach && is_shown).then(|| ReadPermit::for_own_copy(org.clone(), entry.clone()))
    }

    /// The offset before which an organisation can no longer pull a ledger's batches: they are deleted, or it has no
    /// part in the topic.
    pub fn out_of_reach_before(&self, ledger: LedgerId, org: &OrgId) -> Offset {
        if self.system().is_deleted(ledger.topic) {
            Offset::MAX
        } else if self.is_closed_to(ledger, org) {
            self.row(ledger).map_or(0, |row| row.tip.next_offset)
        } else {
            self.deleted_before(ledger)
        }
    }

    /// Whether a ledger's topic exists, and an organisation has no part in it.
    pub fn is_closed_to(&self, ledger: LedgerId, org: &OrgId) -> bool {
        self.system().topic(ledger.topic).is_some_and(|topic| topic.parties().all(|party| party != org))
    }

    /// Whether our organisation has sent or signed for any batch of a ledger.
    pub fn has_evidence_of(&self, ledger: LedgerId, org: &OrgId) -> Result<bool, StoreError> {
        let kept = Stage::new(&self.archive).at_or_before::<Offset>(&Key::Own(ledger, Offset::MAX))?;
        if kept.is_some() || self.last_received(ledger, org)?.is_some() {
            return Ok(true);
        }
        for row in stored::<(LedgerId, BTreeMap<OrgId, u64>)>(
            &self.archive,
            &Key::Writers(ledger, 0),
            &Key::Writers(ledger, u64::MAX),
        ) {
            if row?.1.1.contains_key(org) {
                return Ok(true);
            }
        }
        // The `Writers` rows omit the owner's batches and those that earlier releases stored, so search the first
        // batches too.
        Ok(self.row_sent_from(ledger, 0, FIRST_BATCHES)?.iter().any(|batch| batch.sender == *org))
    }
}
