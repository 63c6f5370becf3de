//! Estimates how much this node stores of each organisation's ledgers, without reading their blocks.
//!
//! Nearly all entries are about the same size, so counting them is enough. The few blocks that are much larger, such as those that load
//! a contract, get a row of their own.

use super::keys::{self, Key};
use super::rows::LedgerRow;
use super::stage::Stage;
use super::{GlobalLedger, StoreError};
use std::collections::BTreeMap;
use waybill_types::{Block, LedgerId, OrgId};

/// What stays of every ledger, even after a cut.
const LEDGER_BYTES: u64 = 4096;
/// A header, and its share of certificates.
const BLOCK_BYTES: u64 = 400;
/// An entry, and its share of the indices.
const LEAF_BYTES: u64 = 300;
/// A block that is at least this much larger than its number of entries suggests is counted by its size.
const EXCESS_BYTES_MIN: u64 = 2048;

impl GlobalLedger {
    /// About how many bytes the ledgers of each organisation's topics take here, deleted ones included. Reads a row of every ledger.
    pub fn bytes_by_owner(&self) -> Result<BTreeMap<OrgId, u64>, StoreError> {
        let stage = Stage::new(&self.archive);
        let system = self.system();
        let usual = stage.each::<LedgerRow>(keys::LEDGER).map(|row| row.map(|row| (row.tip.ledger, usual_bytes(&row))));
        let mut by_owner = BTreeMap::<OrgId, u64>::new();
        for part in usual.chain(stage.each(keys::EXCESS)) {
            let (ledger, bytes) = part?;
            if let Some(owner) = system.on_ledger().owner_of(ledger.topic) {
                let sum = by_owner.entry(owner.clone()).or_default();
                *sum = sum.saturating_add(bytes);
            }
        }
        Ok(by_owner)
    }
}

fn usual_bytes(row: &LedgerRow) -> u64 {
    let blocks = row.height().saturating_sub(row.cut.height).saturating_mul(BLOCK_BYTES);
    let leaves = row.tip.tree.size().saturating_sub(row.cut.tree_size).saturating_mul(LEAF_BYTES);
    LEDGER_BYTES.saturating_add(blocks).saturating_add(leaves)
}

/// Notes a block with so many leaves, if it is unusually large.
pub(super) fn stage_excess(stage: &mut Stage<'_>, ledger: LedgerId, block: &Block, leaves: usize) {
    let excess = (block.body.len() as u64).saturating_sub(leaves as u64 * LEAF_BYTES);
    if excess >= EXCESS_BYTES_MIN && ledger != LedgerId::SYSTEM {
        stage.put(&Key::Excess(ledger, block.header.height), &(ledger, excess));
    }
}
