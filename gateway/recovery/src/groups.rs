//! Makes groups without offsets start early enough once the organisation's ledger has gone back.
//!
//! [`waybill_node::backup_ends`] explains why, and keeps the record.

use waybill_consensus::node::Node;
use waybill_node::backup_ends::{self, Ends};
use waybill_types::Codec;

use super::source::Source;
use super::{Failure, Say};

/// For a successor that has inherited the organisation's ledger from a backup or a disk.
pub(super) async fn start_at_backups_end(node: &Node, source: &Source, say: Say<'_>) -> Result<(), Failure> {
    let ends = match source.state.files.get(backup_ends::FILE) {
        Some(measured) => Ends::from_bytes(measured)?,
        // Release 0.4 did not measure the ends, so take how far the backup has the batches. Without a backup, the
        // disk's own ledgers would not do, since the node may have fetched blocks after it was reset.
        None => {
            let mut ends = Ends::new();
            for (ledger, kept) in source.index.ledgers.iter().chain(&source.index.received) {
                let end = ends.entry(*ledger).or_default();
                *end = kept.end.max(*end);
            }
            ends
        }
    };
    let place = if source.pieces.is_some() { "the backup's end" } else { "the start of each partition" };
    record(node, ends, place, say).await
}

/// For the last of several nodes, whose copy of the organisation's ledger may be older than the lost ones.
pub(super) async fn start_at_last_commits(node: &Node, say: Say<'_>) -> Result<(), Failure> {
    let ends = backup_ends::from_commits(node.organisation());
    record(node, ends, "the highest offset that this node knows of any group", say).await
}

async fn record(node: &Node, ends: Ends, place: &str, say: Say<'_>) -> Result<(), Failure> {
    match backup_ends::record(node, ends).await? {
        Ok(()) => say(format!(
            "For `offsets.restore.minutes` after the node's start (a day by default), a group without offsets starts no later than {place}."
        )),
        // The organisation has reached its limit of settings, and running this again would not help.
        Err(refusal) => {
            say(format!("A group without offsets may SKIP records, so reset it before it starts: {refusal}."))
        }
    }
    Ok(())
}
