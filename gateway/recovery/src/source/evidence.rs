//! Builds a successor's global ledger from the backup, so that it can export what its predecessor could.
//!
//! That is done before the successor meets any other node. A partner that has cut a ledger sends its cut, and no blocks
//! can be added before a cut afterwards.

use super::Source;
use crate::Failure;
use std::collections::BTreeMap;
use waybill_consensus::node::{Seeding, Stretch};
use waybill_ledger::global::GlobalLedger;
use waybill_node::backup::{BeforeCut, EXTRACT_FILE, Unchained};
use waybill_types::{Height, LedgerId};

/// Gives the global ledger all that the backup has of the `wanted` ledgers, whose chains must be seeded already.
/// Returns the ledgers of which it has not got everything.
pub(super) async fn seed(
    source: &Source,
    seeding: &Seeding,
    wanted: &impl Fn(LedgerId) -> bool,
) -> Result<Vec<LedgerId>, Failure> {
    let index = &source.index;
    let genesis = &source.agreement.genesis;
    let seeded = |ledger| {
        let chain = index.chain(ledger).filter(|_| wanted(ledger));
        chain.map(|chain| seeding.ledger(ledger, chain.cluster, chain.first.clone())).transpose()
    };
    let mut ledgers = Vec::from_iter(index.ledgers.keys().chain(index.evidence.keys()).copied());
    ledgers.sort();
    ledgers.dedup();
    ledgers.retain(|ledger| wanted(*ledger));
    if ledgers.is_empty() {
        return Ok(Vec::new());
    }
    ledgers.retain(|ledger| *ledger != LedgerId::SYSTEM);

    let global = seeding.global(genesis)?;
    // The backup of a hidden member may still have a chain from before it was hidden.
    let is_hidden = global.has_extract() || source.state.files.contains_key(EXTRACT_FILE);
    if let Some(system) = seeded(LedgerId::SYSTEM)?.filter(|_| !is_hidden) {
        system.feed(&global)?;
    }
    // The successor takes our own ledgers over where its replicas end, so the global ledger must not be ahead of them.
    let mut limits = BTreeMap::new();
    for &ledger in &ledgers {
        let is_ours = !global.system().is_deleted(ledger.topic)
            && global.membership_of(ledger).is_none_or(|replicas| replicas.is_only_of(&index.org));
        let replica_height = || Ok::<_, Failure>(seeded(ledger)?.map_or(0, |it| it.reader().executed_height()));
        limits.insert(ledger, if is_ours { replica_height()? } else { Height::MAX });
    }
    drop(global);

    let mut shortened = Vec::new();
    for (&ledger, &limit) in &limits {
        let before_cut = index.evidence.get(&ledger).and_then(|it| it.before_cut.as_ref());
        if let Some(before_cut) = before_cut.filter(|it| it.height <= limit)
            && !import_before_cut(source, seeding, ledger, before_cut).await?
        {
            shortened.push(ledger);
        }
    }
    let global = seeding.global(genesis)?;
    for (&ledger, &limit) in &limits {
        if let Some(seeded) = seeded(ledger)? {
            seeded.feed(&global)?;
        }
        let unchained = index.evidence.get(&ledger).and_then(|it| it.unchained.as_ref());
        if let Some(unchained) = unchained.filter(|it| it.height() <= limit) {
            feed_unchained(source, &global, ledger, unchained).await?;
            // A disk that was not lost may have left these blocks as a branch since.
            let is_short = global.whole_height(ledger) < unchained.height() && !source.has_own_disk;
            shortened.extend(is_short.then_some(ledger));
        }
    }
    source.restore_countersignatures_of(&global, wanted).await?;
    Ok(shortened)
}

/// Returns false if a damaged piece was skipped. The other rows prove nothing without it, so none of them stays.
async fn import_before_cut(
    source: &Source,
    seeding: &Seeding,
    ledger: LedgerId,
    before_cut: &BeforeCut,
) -> Result<bool, Failure> {
    let Some(import) = seeding.import_before_cut(ledger, before_cut.height)? else { return Ok(true) };
    for rows in &before_cut.rows {
        let Some(rows) = source.read(rows.piece).await? else {
            import.clear()?;
            return Ok(false);
        };
        import.add(rows)?;
    }
    Ok(true)
}

/// Feeds the blocks up to the first that is damaged or rejected.
async fn feed_unchained(
    source: &Source,
    global: &GlobalLedger,
    ledger: LedgerId,
    unchained: &Unchained,
) -> Result<(), Failure> {
    for blocks in unchained.blocks.iter().filter(|blocks| blocks.last > global.whole_height(ledger)) {
        let Some(stretches) = source.read::<Vec<Stretch>>(blocks.piece).await? else { break };
        for stretch in stretches {
            if let Stretch::Blocks(range) = stretch
                && let Err(rejected) = global.feed(&range)?
            {
                tracing::warn!(%ledger, %rejected, "the global ledger does not accept blocks from the backup");
                return Ok(());
            }
        }
    }
    Ok(())
}
