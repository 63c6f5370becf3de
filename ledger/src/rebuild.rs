//! Rebuilds ledgers in the archive of a node that has not started yet.
//!
//! Blocks, certificates and cuts are a ledger's primary data, and all its other rows are derived from them. [`reset`]
//! deletes the derived rows. When the ledger's replica starts, [`open_replayed`] executes the blocks again, and the
//! global ledger gets them from the replica or from Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::Range;

use bytes::Bytes;
use waybill_storage::archive::Archive;
use waybill_storage::table::TableError;
use waybill_types::{Certificate, Codec, Height, LedgerId, Offset};

use crate::global::keys as global;
use crate::keys::{self, Key};
use crate::partition::{self, BlockRow, Cut, Partition, Reader};

/// Copies every readable row of a damaged archive to a new one. Resets the ledgers that may have lost a row, and
/// returns their ids.
pub fn salvage(damaged: &Archive, new: &Archive) -> Result<BTreeSet<LedgerId>, TableError> {
    let mut ledgers = BTreeSet::from([LedgerId::SYSTEM]);
    let holes = damaged.readable_rows(&mut |key, value| {
        ledgers.extend(ledger_of(key));
        new.write([(key.to_vec(), Some(value.to_vec()))]);
    });
    let has_hole = |rows: Range<Vec<u8>>| holes.iter().any(|hole| hole.start < rows.end && rows.start < hole.end);
    ledgers.retain(|ledger| {
        (0..keys::ORGANISATION).filter(|kind| is_per_ledger(*kind)).any(|kind| has_hole(rows_of(kind, *ledger)))
            || *ledger == LedgerId::SYSTEM && has_hole(topic_rows())
    });
    ledgers.iter().try_for_each(|ledger| reset(new, *ledger, Height::MAX))?;
    Ok(ledgers)
}

/// Deletes a ledger's derived rows, and keeps only its blocks, certificates and cut up to the height `last`. The call
/// can safely be repeated after a crash.
pub fn reset(archive: &Archive, ledger: LedgerId, last: Height) -> Result<(), TableError> {
    reset_replica(archive, ledger, last)?;
    // Deleting this row makes Raft apply its snapshot and its log again. Anything that is already stored is then
    // skipped.
    archive.write([(vec![global::APPLIED], None)]);
    for kind in (keys::GLOBAL..keys::ORGANISATION).filter(|kind| is_per_ledger(*kind)) {
        // Keep the extract and its attestations, which a hidden member has in place of the system ledger's blocks.
        if [global::EXTRACT_LEAF, global::ATTESTATION].contains(&kind) && last > 0 {
            continue;
        }
        let mut rows = rows_of(kind, ledger);
        if [keys::BLOCK, global::COUNTERSIGNED].contains(&kind) {
            last.saturating_add(1).encode(&mut rows.start);
        }
        archive.remove(rows)?;
    }
    if ledger == LedgerId::SYSTEM {
        archive.remove(topic_rows())?;
    }
    Ok(())
}

/// Resets only the rows of the ledger's replica, and sets aside its certificates and cut up to `last` for the replay.
/// The global ledger's rows are untouched, so the global ledger may be open during the call.
pub fn reset_replica(archive: &Archive, ledger: LedgerId, last: Height) -> Result<(), TableError> {
    let own = Key::Certificate(ledger, 0).encode()..Key::Certificate(ledger, Height::MAX).encode();
    for row in archive.range(own).chain(archive.range(rows_of(global::CERTIFICATE, ledger))) {
        let (key, certificate) = row?;
        let key = keys::trailing_number(&key).map(|height| Key::Replay(ledger, height).encode());
        archive.write(key.map(|key| (key, Some(certificate.to_vec()))));
    }
    let mut cuts = Vec::new();
    for key in [Key::Cut(ledger).encode(), rows_of(global::CUT, ledger).start, Key::Replay(ledger, 0).encode()] {
        cuts.extend(archive.get(key)?.and_then(|row| decode::<Cut>(&row)));
    }
    let cut = cuts.into_iter().filter(|cut| cut.height() <= last).max_by_key(Cut::height);
    archive.write([(Key::Replay(ledger, 0).encode(), cut.map(|cut| cut.to_bytes().into()))]);
    let next = last.saturating_add(1);
    archive.remove(Key::Replay(ledger, next).encode()..Key::Replay(ledger, Height::MAX).encode())?;
    partition::forget(archive, ledger)
}

/// Queues for replay the blocks that the global ledger has beyond each replica's archived height. This recovers blocks
/// that the journal has lost.
pub fn adopt_global_blocks(archive: &Archive) -> Result<(), TableError> {
    let applied: BTreeMap<_, _> = partition::applied_heights(archive)?.into_iter().collect();
    for row in archive.scan(&[global::CERTIFICATE]) {
        let (key, certificate) = row?;
        let place = ledger_of(&key)
            .zip(keys::trailing_number(&key))
            .filter(|(ledger, height)| applied.get(ledger) < Some(height));
        archive.write(place.map(|(ledger, height)| (Key::Replay(ledger, height).encode(), Some(certificate.to_vec()))));
    }
    Ok(())
}

/// Opens a partition with `open`, and executes the blocks that a [`reset`] has kept. If that fails, the partition is
/// opened again in the state of its last flush.
pub fn open_replayed<E: From<TableError>>(
    archive: &Archive,
    open: impl Fn() -> Result<(Partition, Reader), E>,
) -> Result<(Partition, Reader), E> {
    let (mut partition, reader) = open()?;
    if let Err(error) = replay(archive, &mut partition, &reader) {
        // A failing system call says nothing about the blocks, so they must not count as lost.
        let error: Box<dyn Error + Send + Sync> = match error.downcast::<TableError>() {
            Ok(error) if matches!(*error, TableError::Damaged { .. }) => error,
            Ok(error) => return Err((*error).into()),
            Err(other) => other,
        };
        tracing::error!(ledger = %reader.ledger(), %error, "the stored blocks cannot all be executed again");
        return open();
    }
    Ok((partition, reader))
}

/// Executes the blocks that a [`reset`] has kept, up to the first missing one. The remaining blocks wait for a later
/// start, since a backup may have supplied the missing block by then. After an error, the partition must be opened
/// again.
fn replay(archive: &Archive, partition: &mut Partition, reader: &Reader) -> Result<(), Box<dyn Error + Send + Sync>> {
    let ledger = reader.ledger();
    let up_to =
        |height: Height| Key::Replay(ledger, 0).encode()..Key::Replay(ledger, height.saturating_add(1)).encode();
    let mut rows = archive.range(up_to(Height::MAX)).peekable();
    if rows.peek().is_none() {
        return Ok(());
    }
    for row in rows {
        let (key, row) = row?;
        let row = Bytes::copy_from_slice(&row);
        let height = keys::trailing_number(&key).unwrap_or(0);
        if height == 0 {
            partition.skip_to(reader.verify_cut(&row)?)?;
        } else if height > partition.executed_height() {
            let Some(blocks) = blocks(archive, ledger, partition.executed_height() + 1..height + 1)? else { break };
            for BlockRow { block, .. } in blocks {
                partition.apply(block.header.height, block.body)?;
            }
            if let Err(error) = partition.certified(&Certificate::from_bytes(&row)?) {
                // The last certificate of an epoch may have been lost. Flush, so that the blocks certified before it
                // are kept.
                partition.flush_now()?;
                return Err(error.into());
            }
        }
        if partition.should_flush() {
            partition.flush_now()?;
        }
    }
    partition.flush_now()?;
    Ok(archive.remove(up_to(partition.flushed_height()))?)
}

/// Returns the offset after the last block that the archive has of a ledger, even if earlier blocks are missing.
pub fn known_end(archive: &Archive, ledger: LedgerId) -> Result<Offset, TableError> {
    let last = archive.range(rows_of(keys::BLOCK, ledger)).next_back().transpose()?;
    Ok(last.and_then(|(_, row)| decode::<BlockRow>(&row)).map_or(0, |row| row.block.header.next_offset))
}

/// Reads the blocks at these heights. Returns `None` if any of them is missing or does not decode.
fn blocks(archive: &Archive, ledger: LedgerId, heights: Range<Height>) -> Result<Option<Vec<BlockRow>>, TableError> {
    heights.map(|height| Ok(archive.get(Key::Block(ledger, height).encode())?.and_then(|row| decode(&row)))).collect()
}

fn decode<T: Codec>(row: &[u8]) -> Option<T> {
    T::from_bytes(&Bytes::copy_from_slice(row)).ok()
}

/// Whether keys that begin with the byte `kind` continue with a ledger's id.
fn is_per_ledger(kind: u8) -> bool {
    !(keys::GLOBAL..global::LEDGER).contains(&kind)
        && ![global::TOPIC, global::HOME_TOPIC, global::DECISIONS].contains(&kind)
}

fn ledger_of(key: &[u8]) -> Option<LedgerId> {
    let (_, rest) = key.split_first().filter(|(kind, _)| is_per_ledger(**kind))?;
    decode(rest.get(..size_of::<LedgerId>())?)
}

fn rows_of(kind: u8, ledger: LedgerId) -> Range<Vec<u8>> {
    let prefix = (kind, ledger).to_bytes();
    prefix.to_vec()..[&prefix[..], &[u8::MAX; 9]].concat()
}

fn topic_rows() -> Range<Vec<u8>> {
    vec![global::TOPIC]..vec![global::TOPIC + 1]
}
