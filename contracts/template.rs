//! This is a Waybill contract. `waybill.rs` lists all hooks and what they can see.

mod waybill;

use waybill::{Batch, Record, Verdict};

waybill::export!(on_produce, check);

const BATCH_RECORDS_MAX: u64 = 10_000;

/// Runs on every replica before the producer is acknowledged. Sees no payload.
fn on_produce(batch: &Batch) -> Verdict {
    if batch.record_count() > BATCH_RECORDS_MAX {
        return Verdict::Deny(format!("a batch may have at most {BATCH_RECORDS_MAX} records"));
    }
    Verdict::Allow
}

/// Runs on each record, at the sender and again at each receiver.
fn check(record: &Record) -> Result<(), String> {
    match record.key() {
        Some(_) => Ok(()),
        None => Err("every record needs a key".into()),
    }
}
