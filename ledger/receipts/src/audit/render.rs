//! This module streams audit rows as a table or as JSON.

use super::{AuditError, Delivery, Event, Row, Rows};
use serde::Serialize;
use std::io::{self, Write};
use waybill_types::columns::{Column, Columns};
use waybill_types::plural::count;

const COLUMNS: Columns<4> = Columns([
    Column::left("TOPIC-PARTITION", 24).close(),
    Column::right("OFFSETS", 17),
    Column::left("TIME (UTC)", 24),
    Column::rest("STORY"),
]);

/// What an audit says if a cut has removed some of the rows that it asks for.
pub const IS_CUT: &str =
    "the ledger is cut at this node (ledger.retention or evidence.retention): deleted batches may be missing";

/// Writes rows as a table: one line per batch, followed by its events for each organisation. Returns the number of
/// batches.
pub fn write_table(rows: Rows<'_>, out: &mut dyn Write) -> Result<u64, io::Error> {
    let mut count = 0;
    let is_cut = rows.is_cut();
    let is_of_group = rows.asked.passed.is_some();
    for row in rows {
        let row = row.map_err(io::Error::other)?;
        if count == 0 {
            writeln!(out, "{}", COLUMNS.heading())?;
        }
        count += 1;
        write_row(&row, out)?;
    }
    if is_cut {
        writeln!(out, "{IS_CUT}")?;
    } else if count == 0 && is_of_group {
        writeln!(out, "no batch matches")?;
    } else if count == 0 {
        writeln!(out, "nothing was sent")?;
    }
    Ok(count)
}

/// Writes rows of any kind as JSON, one object per line. Returns how many there were.
pub fn write_json<R: Serialize>(
    rows: impl Iterator<Item = Result<R, AuditError>>,
    out: &mut dyn Write,
) -> Result<u64, io::Error> {
    let mut count = 0;
    for row in rows {
        let row = row.map_err(io::Error::other)?;
        serde_json::to_writer(&mut *out, &row)?;
        out.write_all(b"\n")?;
        count += 1;
    }
    Ok(count)
}

fn write_row(row: &Row, out: &mut dyn Write) -> io::Result<()> {
    let place = match row.is_ambiguous {
        true => format!("{}.{}-{}", row.owner, row.topic, row.partition),
        false => format!("{}-{}", row.topic, row.partition),
    };
    let offsets = format!("{}-{}", row.first_offset, row.last_offset);
    // Enough digits to tell batches apart. JSON has all of them.
    let commitment = row.commitment.get(..16).unwrap_or(&row.commitment);
    let what = match row.piece.as_ref().zip(row.file) {
        Some((piece, file)) => format!("{piece} of file {file}"),
        None => count(row.record_count, "record"),
    };
    let story = format!("sent by {}: {what}, {} bytes, commitment {commitment}", row.sender, row.size_bytes);
    writeln!(out, "{}", COLUMNS.row([&place, &offsets, &row.sent, &story]))?;
    for (org, delivery) in &row.organisations {
        for (verb, event) in told(delivery) {
            write!(out, "{}", COLUMNS.row([&"", &"", &event.time, &format!("{verb} {org}")]))?;
            if !event.complete {
                write!(out, ", partly: {} of {} records", event.records, row.record_count)?;
            }
            match &event.reason {
                Some(reason) => writeln!(out, ": {reason}")?,
                None => writeln!(out)?,
            }
        }
    }
    Ok(())
}

fn told(delivery: &Delivery) -> impl Iterator<Item = (&'static str, &Event)> {
    let events = [
        ("retrieved by", &delivery.retrieved),
        ("received by", &delivery.received),
        ("checked whole by", &delivery.checked),
        ("committed by", &delivery.committed),
        ("refused to", &delivery.refused),
        ("erased by", &delivery.erased),
        ("destroyed by", &delivery.destroyed),
        ("kept by", &delivery.kept),
        ("rewritten by", &delivery.rewritten),
        ("disputed: the sender denies that it was received by", &delivery.disputed),
        ("not served in time, claims", &delivery.not_served),
        ("answered: the sender has replied to the claim of", &delivery.answered),
        ("failed the contract's check, and refused by", &delivery.failed_check),
        ("released by", &delivery.released),
        ("rejected, as reported by", &delivery.rejected),
        ("dropped by", &delivery.dropped),
    ];
    events.into_iter().filter_map(|(verb, event)| Some((verb, event.as_ref()?)))
}
