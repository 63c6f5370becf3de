//! This module estimates how much this node stores for each organisation, without reading any block.
//!
//! Nearly all entries are about the same size, so counting them is enough. The few blocks that are much larger, such as
//! those that load a contract, get a row of their own. A batch in another organisation's topic counts for both its
//! sender and the owner.

use super::keys::{self, Key};
use super::rows::LedgerRow;
use super::stage::Stage;
use super::{GlobalLedger, StoreError};
use crate::partition::VerifiedBlock;
use crate::state_machine::SystemState;
use crate::tuning::Size;
use std::collections::BTreeMap;
use waybill_types::{Block, LedgerEntry, LedgerId, OrgId};

/// The estimated bytes that remain of every ledger, even after a cut.
const LEDGER_BYTES: u64 = 4096;
/// The estimated size of a block's header and its share of certificates.
const BLOCK_BYTES: u64 = 400;
/// The estimated size of an entry and its share of the indices.
const LEAF_BYTES: u64 = 300;
/// A block that is at least this much larger than its number of entries suggests is counted by its size.
const EXCESS_BYTES_MIN: u64 = 2048;
/// The overhead of a writer's batches in one block, besides their own entries: that block, and two more with the
/// evidence of their delivery.
const DELIVERY_BYTES: u64 = 3 * BLOCK_BYTES + 2 * LEAF_BYTES;
/// The number of leaves over which one row sums the writers' bytes. They amount to a few megabytes, which a cut frees
/// together.
const LEAVES_PER_ROW: Size<u64> = Size { real: 4096, in_tests: 64 };

type BytesByOrg = BTreeMap<OrgId, u64>;

impl GlobalLedger {
    /// Estimates how many bytes each organisation occupies here, with the ledgers of its topics and with its batches in
    /// others' topics. Deleted topics count too. This reads a row of every ledger.
    pub fn bytes_by_organisation(&self) -> Result<BTreeMap<OrgId, u64>, StoreError> {
        let stage = Stage::new(&self.archive);
        let usual = stage.each::<LedgerRow>(keys::LEDGER).map(|row| row.map(|row| (row.tip.ledger, usual_bytes(&row))));
        let mut by_ledger = BTreeMap::new();
        for part in usual.chain(stage.each(keys::EXCESS)) {
            let (ledger, bytes) = part?;
            add(&mut by_ledger, ledger, bytes);
        }
        let mut writers = BTreeMap::<LedgerId, BytesByOrg>::new();
        for row in stage.each::<(LedgerId, BytesByOrg)>(keys::WRITERS) {
            let (ledger, written) = row?;
            written.into_iter().for_each(|(writer, bytes)| add(writers.entry(ledger).or_default(), writer, bytes));
        }

        let system = self.system();
        let mut by_organisation = BTreeMap::new();
        for (ledger, ledger_bytes) in by_ledger {
            let Some(owner) = system.on_ledger().owner_of(ledger.topic) else { continue };
            add(&mut by_organisation, owner.clone(), ledger_bytes);
            for (writer, bytes) in writers.remove(&ledger).unwrap_or_default() {
                // Cap the estimate at the ledger's size. It can be too high, because a cut keeps the row in which it
                // ends, and deliveries can share blocks.
                add(&mut by_organisation, writer, bytes.min(ledger_bytes));
            }
        }
        Ok(by_organisation)
    }
}

fn add<K: Ord>(sums: &mut BTreeMap<K, u64>, key: K, bytes: u64) {
    let sum = sums.entry(key).or_default();
    *sum = sum.saturating_add(bytes);
}

fn usual_bytes(row: &LedgerRow) -> u64 {
    let blocks = row.height().saturating_sub(row.cut.height).saturating_mul(BLOCK_BYTES);
    let leaves = row.tip.tree.size().saturating_sub(row.cut.tree_size).saturating_mul(LEAF_BYTES);
    LEDGER_BYTES.saturating_add(blocks).saturating_add(leaves)
}

/// Stages a block's excess size, if the block is unusually large for its number of leaves.
pub(super) fn stage_excess(stage: &mut Stage<'_>, ledger: LedgerId, block: &Block, leaves: usize) {
    let excess = (block.body.len() as u64).saturating_sub(leaves as u64 * LEAF_BYTES);
    if excess >= EXCESS_BYTES_MIN && ledger != LedgerId::SYSTEM {
        stage.put(&Key::Excess(ledger, block.header.height), &(ledger, excess));
    }
}

/// Counts a block's batches from organisations other than the owner, including rejected batches. Readers' entries are
/// not counted, because an owner could then use up its readers' limits.
pub(super) fn stage_writers(
    stage: &mut Stage<'_>,
    ledger: LedgerId,
    system: &SystemState,
    block: &VerifiedBlock,
) -> Result<(), StoreError> {
    let Some(owner) = system.owner_of(ledger.topic) else { return Ok(()) };
    let batches = block.leaves.iter().filter(|leaf| matches!(leaf.entry, LedgerEntry::Send(_)));
    let senders = batches.filter_map(|leaf| system.org_of(leaf.origin.as_ref()?.0.origin));
    let mut in_block = BTreeMap::new();
    for writer in senders.filter(|sender| *sender != owner) {
        *in_block.entry(writer).or_insert(DELIVERY_BYTES) += LEAF_BYTES;
    }
    if in_block.is_empty() {
        return Ok(());
    }

    let key = writers_key(ledger, block.header.tree_size);
    let mut written = stage.get::<(LedgerId, BytesByOrg)>(&key)?.map(|(_, written)| written).unwrap_or_default();
    in_block.into_iter().for_each(|(writer, bytes)| add(&mut written, writer.clone(), bytes));
    stage.put(&key, &(ledger, written));
    Ok(())
}

/// Returns the key of the row that counts the block after which the ledger has `tree_size` leaves.
pub(super) fn writers_key(ledger: LedgerId, tree_size: u64) -> Key<'static> {
    Key::Writers(ledger, tree_size / LEAVES_PER_ROW.value())
}
