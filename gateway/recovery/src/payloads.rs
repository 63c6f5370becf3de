//! Fills the successor's stores from the lost nodes' bucket or database and from the backup, and finds out which
//! payloads are still missing.

use super::Failure;
use super::directory::Directory;
use super::request::Say;
use super::source::Source;
use futures_util::future::try_join_all;
use std::ops::RangeInclusive;
use std::path::Path;
use waybill_connector::Stores;
use waybill_connector::backup::{Exported, Importer};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_identity::Identity;
use waybill_ledger::partition::BatchEntry;
use waybill_node::deletion::erasures_in_log;
use waybill_node::received;
use waybill_node::reconcile::adoption::Adoption;
use waybill_node::wanted::{self, Origin, Want, Wants};
use waybill_types::plural::count;
use waybill_types::{Commitment, LedgerId, Offset, OrgId};

const AT_ONCE: usize = 1024;

/// How many of the backup's batches were stored, and how many the ledgers no longer want.
#[derive(Clone, Copy, Default)]
pub(super) struct Imported {
    pub stored: u64,
    pub gone: u64,
    /// How many of the stored batches were not here before.
    pub added: u64,
    /// How many of the stored batches were received from partners.
    pub received: u64,
}

/// The sent or the received batches on one partition that the backup did not have.
#[derive(Default)]
pub(super) struct Missing {
    /// How many of them a partner has signed for, or still shares with us. The node fetches those back.
    pub at_partners: u64,
    /// How many of them nobody has. `offsets` is the range that contains them.
    pub lost: u64,
    pub offsets: Option<RangeInclusive<Offset>>,
}

/// Adopts what the dismissed nodes have left in the successor's bucket or database, if it has one. `data` is its data
/// directory.
///
/// Returns false if payloads may be left there, in which case no batch may be called lost. That does not stop the
/// restore, because the running node goes on adopting.
pub(super) async fn adopt(node: &Node, importer: &Importer, data: &Path, say: Say<'_>) -> bool {
    let Some(leftovers) = importer.leftovers() else { return true };
    say("Looking for payloads that the lost nodes have left in the bucket or database.".into());
    let adopted = Adoption::new(node.clone(), leftovers, data).pass().await;
    say(match &adopted {
        Ok(payloads) => format!("Adopted {} from there.", count(*payloads, "payload")),
        Err(error) => format!(
            "They are NOT all adopted yet: {error}. The node goes on with that, and confirms no erasure until then. \
             Afterwards `waybill payload lost` lists any batches that are missing."
        ),
    });
    adopted.is_ok()
}

/// Imports the backup's batches, or only counts them unless `writes` is set. Batches that the ledgers have erased or
/// deleted since the backup never reach the new disk.
pub(super) async fn import(
    source: &Source,
    node: &Node,
    importer: &Importer,
    writes: bool,
) -> Result<Imported, Failure> {
    let mut imported = Imported::default();
    for (ledger, origin, piece) in source.pieces_of_batches() {
        if node.global().system().is_deleted(ledger.topic) {
            continue;
        }
        let replica = node.replica(ledger);
        for batches in source.batches(origin, piece).await?.chunks(AT_ONCE) {
            let here = importer.has_intact(batches).await?;
            debug_assert_eq!(here.len(), batches.len(), "each batch must have an answer, or the import would skip it");
            let mut keeping = Vec::new();
            for ((sender, batch), is_here) in batches.iter().zip(here) {
                if is_gone(node, ledger, sender, batch)? {
                    imported.gone += 1;
                    continue;
                }
                imported.stored += 1;
                imported.received += u64::from(origin == Origin::Received);
                // A disk that was not lost may have a later version of the batch, without records that were erased
                // since. Keep that version.
                let entry = replica.as_ref().map(|replica| replica.reader.entry_at(batch.first)).transpose()?.flatten();
                let later = entry
                    .as_deref()
                    .map(|entry| (entry, entry.send.commitment))
                    .filter(|(_, current)| *current != batch.commitment);
                if is_here || later.is_some() && importer.has(later.as_slice()).await?.contains(&true) {
                    continue;
                }
                imported.added += 1;
                keeping.extend(writes.then(|| importer.keep(ledger, sender, batch.clone())));
            }
            try_join_all(keeping).await?;
        }
    }
    Ok(imported)
}

/// Whether the ledgers no longer want a batch from the backup. A batch that its ledger has not reached yet is kept. Our
/// own batch is kept even if its payload has been replaced, because the node rewrites it again if no partner has the
/// new payload. A partner's batch is left out if it contains erased records.
fn is_gone(node: &Node, ledger: LedgerId, sender: &OrgId, batch: &Exported) -> Result<bool, Failure> {
    let is_ours = sender == node.org();
    let Some(replica) = node.replica(ledger) else { return Ok(!is_ours && node.has_dropped(ledger.topic)) };
    let reader = &replica.reader;
    let Some(entry) = reader.entry_at(batch.first)? else { return Ok(batch.last < reader.log_start_offset()) };
    if entry.sender != *sender || !payloads(&entry).any(|payload| payload == batch.commitment) {
        return Ok(true);
    }
    if Wants::of(node, &replica, std::slice::from_ref(&entry))?.want(&entry) == Want::No {
        return Ok(true);
    }
    if is_ours {
        return Ok(false);
    }
    let replaced = entry.former().iter().find(|version| version.commitment == batch.commitment);
    let erasures = erasures_in_log(node, reader)?;
    Ok(replaced.is_some_and(|version| version.erased_through < erasures.newest_in(&entry)))
}

fn payloads(entry: &BatchEntry) -> impl Iterator<Item = Commitment> {
    entry.all_versions().map(|version| version.commitment)
}

pub(super) async fn missing(
    node: &Node,
    replica: &ReplicaHandle,
    origin: Origin,
    importer: &Importer,
) -> Result<Missing, Failure> {
    let reader = &replica.reader;
    let mut missing = Missing::default();
    for page in reader.pages(reader.log_start_offset()..) {
        let entries = wanted::required(node, replica, origin, page?)?;
        let versions = entries.iter().flat_map(|entry| payloads(entry).map(|payload| (&**entry, payload)));
        let mut here = importer.has(&Vec::from_iter(versions)).await?.into_iter();
        debug_assert_eq!(
            here.len(),
            entries.iter().map(|entry| payloads(entry).count()).sum::<usize>(),
            "each version of each batch must have an answer"
        );
        for entry in entries {
            if here.by_ref().take(payloads(&entry).count()).filter(|is_here| *is_here).count() > 0 {
                continue;
            }
            let is_at_partner = match origin {
                Origin::Sent => reader.receives(entry.base_offset)?.keys().any(|org| org != node.org()),
                Origin::Received => received::can_come_from(node, replica.ledger.topic, &entry.sender),
            };
            if is_at_partner {
                missing.at_partners += 1;
            } else {
                missing.lost += 1;
                missing.offsets =
                    Some(missing.offsets.map_or(entry.base_offset, |it| *it.start())..=entry.last_offset());
            }
        }
    }
    Ok(missing)
}

/// Opens a node's stores for as long as `work` takes.
pub(super) async fn with_stores<T>(
    directory: &Directory,
    node: &Node,
    identity: &Identity,
    work: impl AsyncFnOnce(&Importer) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let data = &directory.process().data_dir;
    let tasks = node.tasks().group();
    let stores = Stores::of_network(data, node.id(), &node.network(), &directory.settings().payloads, &tasks).await?;
    let done = async { work(&stores.importer(identity)?).await }.await;
    stores.close().await;
    done
}
