//! Compares the ledgers on a node's disk with its partners' copies and with its backup.

use futures_util::{StreamExt, stream};
use waybill_consensus::node::Stretch;
use waybill_consensus::replica::ReplicaHandle;
use waybill_node::backup::describe;
use waybill_node::branches::{Branch, with_dependants};
use waybill_types::Height;

use super::examination::NodeCopy;
use super::facts::{self, Comparison, Copies};
use crate::Failure;
use crate::source::Source;

/// A peer answers only 16 of our calls at a time.
const LEDGERS_AT_ONCE: usize = 8;

/// Compares the ledgers that only our organisation sequences. With `with_backups_topics`, the backup decides which
/// private topics the organisation has. Also returns every branch that the comparison names, ready to be written.
pub(super) async fn compare(
    copy: &NodeCopy,
    backup: Option<&Source>,
    with_backups_topics: bool,
) -> Result<(Comparison, Vec<Branch>), Failure> {
    let node = &copy.node;
    let system = copy.node.global().system();
    let mut replicas = node.replicas();
    replicas.retain(|replica| replica.reader.membership().is_only_of(node.org()));
    replicas.sort_by_key(|replica| describe(&system, replica.ledger));
    let asked = stream::iter(&replicas).map(|replica| {
        stream::iter(copy.keepers_of(replica)).filter_map(|peer| copy.copy_at(peer, replica)).collect::<Vec<_>>()
    });
    let copies: Vec<_> = asked.buffered(LEDGERS_AT_ONCE).collect().await;

    debug_assert_eq!(copies.len(), replicas.len(), "every ledger must be compared with its copies");
    let mut comparison = Comparison::default();
    let mut branches = Vec::new();
    let mut note = |branch: Branch| {
        let ledger = facts::Ledger { id: branch.reader.ledger(), name: describe(&system, branch.reader.ledger()) };
        let noted = facts::Branch {
            ledger,
            shared: branch.shared,
            offsets: branch.offsets.clone(),
            summary: branch.to_string(),
        };
        branches.push(branch);
        noted
    };
    for (replica, theirs) in replicas.iter().zip(copies) {
        let backup_parts_after = parting_from_backup(replica, backup).await?;
        let shared = theirs.iter().filter_map(|theirs| theirs.diverges_after).chain(backup_parts_after).min();
        let contradicted = match shared {
            Some(shared) => with_dependants(node, Branch::after(node, &replica.reader, shared)?)?,
            None => Vec::new(),
        };
        let backed_up = backup.and_then(|backup| backup.index.ledgers.get(&replica.ledger)?.chain.as_ref());
        comparison.ledgers.push(Copies {
            ledger: copy.named(replica.ledger),
            height_on_disk: replica.reader.executed_height(),
            height_at_peers: theirs.iter().map(|theirs| theirs.last.height).max(),
            height_in_backup: backed_up.map_or(0, |chain| chain.height()),
            backup_parts_after,
            contradicted: contradicted.into_iter().map(&mut note).collect(),
        });
    }
    if let Some(backup) = backup.filter(|_| with_backups_topics) {
        node.organisation().install(&backup.state.organisation)?;
        let after = node.global().system_on_ledger().with_home(&node.organisation().home());
        for replica in replicas.iter().filter(|replica| system.is_at_home(replica.ledger.topic)) {
            if after.membership(replica.ledger).is_none() && !after.is_deleted(replica.ledger.topic) {
                comparison.unknown_to_backup.push(note(Branch::after(node, &replica.reader, 0)?));
            }
        }
    }
    Ok((comparison, branches))
}

/// The last block that the disk shares with the backup, if the two contradict each other.
async fn parting_from_backup(replica: &ReplicaHandle, backup: Option<&Source>) -> Result<Option<Height>, Failure> {
    let Some(backup) = backup else { return Ok(None) };
    let chain = backup.index.ledgers.get(&replica.ledger).and_then(|kept| kept.chain.as_ref());
    // The backup has no chain of a topic that was deleted after the disk's snapshot.
    let unchained = backup.index.evidence.get(&replica.ledger).and_then(|evidence| evidence.unchained.as_ref());
    for blocks in chain.iter().flat_map(|chain| &chain.blocks).chain(unchained.iter().flat_map(|it| &it.blocks)) {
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
