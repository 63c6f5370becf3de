//! Compares the ledgers on a node's disk with its partners' copies and with its backup.
//!
//! Where those copies contradict the disk, they win, because partners must not be rolled back. The disk's blocks from
//! that point on become a branch.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use waybill_consensus::node::{Rewinds, Stretch};
use waybill_consensus::replica::ReplicaHandle;
use waybill_node::backup::describe;
use waybill_node::branches::{Branch, with_dependants};
use waybill_types::{Height, LedgerId};

use super::Plan;
use super::examination::{NodeCopy, incomplete};
use crate::Failure;
use crate::source::Source;
use waybill_types::plural::count;

/// A peer answers only 16 of our calls at a time.
const LEDGERS_AT_ONCE: usize = 8;

#[derive(Default)]
pub(super) struct Comparison {
    /// The blocks that the disk has and that the successor will not continue from.
    pub branches: Vec<Branch>,
    pub rewinds: Rewinds,
    /// The ledgers in which the backup is on such a branch too, so that its copy cannot be used.
    pub unusable: BTreeSet<LedgerId>,
}

/// Compares the ledgers that only our organisation sequences, and adds the results to the plan. With
/// `takes_backups_state`, the backup decides which private topics the organisation has.
pub(super) async fn compare(
    copy: &NodeCopy,
    backup: Option<&Source>,
    takes_backups_state: bool,
    plan: &mut Plan,
) -> Result<Comparison, Failure> {
    let node = &copy.node;
    let system = copy.node.global().system();
    let mut replicas = node.replicas();
    replicas.retain(|replica| replica.reader.membership().is_only_of(node.org()));
    replicas.sort_by_key(|replica| describe(&system, replica.ledger));
    let asked = stream::iter(&replicas).map(|replica| {
        stream::iter(copy.keepers_of(replica)).filter_map(|peer| copy.survey.copy_at(peer, replica)).collect::<Vec<_>>()
    });
    let copies: Vec<_> = asked.buffered(LEDGERS_AT_ONCE).collect().await;

    debug_assert_eq!(copies.len(), replicas.len(), "every ledger must be compared with its copies");
    let mut comparison = Comparison::default();
    comparison
        .rewinds
        .extend(incomplete(node).iter().map(|replica| (replica.ledger, replica.reader.executed_height())));
    for (replica, theirs) in replicas.iter().zip(copies) {
        let ledger = replica.ledger;
        let name = describe(&system, replica.ledger);
        let from_backup = parting_from_backup(replica, backup).await?;
        let shared = theirs.iter().filter_map(|theirs| theirs.diverges_after).chain(from_backup).min();
        let backed_up =
            backup.and_then(|backup| Some(backup.index.ledgers.get(&ledger)?.chain.as_ref()?.height())).unwrap_or(0);
        if let Some(shared) = shared {
            let branches = with_dependants(node, Branch::after(node, &replica.reader, shared)?)?;
            comparison.rewinds.extend(branches.iter().map(|branch| (branch.reader.ledger(), branch.shared)));
            comparison.branches.extend(branches);
            comparison.unusable.extend((from_backup != Some(shared) && backed_up > shared).then_some(ledger));
        }
        let ours = shared.unwrap_or(replica.reader.executed_height());
        let (longest, keeper) = match theirs.iter().map(|theirs| theirs.last.height).max() {
            Some(height) if height >= backed_up || comparison.unusable.contains(&ledger) => (height, "other nodes"),
            _ => (backed_up, "the backup"),
        };
        plan.steps.extend(
            (longest > ours)
                .then(|| format!("{name}: gets {} back from {keeper}.", count(longest - ours, "later block"))),
        );
    }
    if let Some(backup) = backup.filter(|_| takes_backups_state) {
        node.organisation().install(&backup.state.organisation)?;
        let after = node.global().system_on_ledger().with_home(&node.organisation().home());
        for replica in replicas.iter().filter(|replica| system.is_at_home(replica.ledger.topic)) {
            if after.membership(replica.ledger).is_none() && !after.is_deleted(replica.ledger.topic) {
                comparison.branches.push(Branch::after(node, &replica.reader, 0)?);
                plan.lost.push(format!(
                    "{}: the backup does not know its topic. Create that again.",
                    describe(&system, replica.ledger)
                ));
            }
        }
    }
    Ok(comparison)
}

/// The last block that the disk shares with the backup, if the two contradict each other.
async fn parting_from_backup(replica: &ReplicaHandle, backup: Option<&Source>) -> Result<Option<Height>, Failure> {
    let Some(backup) = backup else { return Ok(None) };
    let chain = backup.index.ledgers.get(&replica.ledger).and_then(|kept| kept.chain.as_ref());
    for blocks in chain.iter().flat_map(|chain| &chain.blocks) {
        for stretch in backup.read::<Vec<Stretch>>(blocks.piece).await?.unwrap_or_default() {
            let Stretch::Blocks(range) = stretch else { continue };
            for block in &range.blocks {
                if replica.reader.header(block.header.height)?.is_some_and(|ours| ours != block.header) {
                    return Ok(Some(block.header.height - 1));
                }
            }
        }
    }
    Ok(None)
}
