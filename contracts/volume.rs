//! Accepts batches during business hours, up to a daily volume for each sender in each partition.

mod waybill;

use waybill::{state, Batch, Verdict};

waybill::export!(on_produce);

const DAILY_RECORDS_MAX: u64 = 10_000;
const OPENING_HOUR: u64 = 8;
const CLOSING_HOUR: u64 = 18;

fn on_produce(batch: &Batch) -> Verdict {
    let hours = waybill::time_ms() / 3_600_000;
    let day = hours / 24;
    let hour = hours % 24;
    // Day 0 was a Thursday.
    let is_weekend = (day + 3) % 7 >= 5;
    if is_weekend || !(OPENING_HOUR..CLOSING_HOUR).contains(&hour) {
        return Verdict::Deny(format!(
            "business hours are Monday to Friday, {OPENING_HOUR}:00 to {CLOSING_HOUR}:00 UTC"
        ));
    }

    let sender = batch.sender();
    let before = sent_on(day, &sender).unwrap_or(0);
    let after = before + batch.record_count();
    if after > DAILY_RECORDS_MAX {
        return Verdict::Deny(format!(
            "the daily volume is {DAILY_RECORDS_MAX} records, and {sender} has sent {before}"
        ));
    }
    // One entry per sender, overwritten each day, so the state does not grow.
    state::set(sender.as_bytes(), &[day.to_le_bytes(), after.to_le_bytes()].concat());
    let warning = DAILY_RECORDS_MAX / 10 * 9;
    if before < warning && after >= warning {
        waybill::emit("volume-nearly-used", &sender);
    }
    Verdict::Allow
}

fn sent_on(day: u64, sender: &str) -> Option<u64> {
    let entry = state::get(sender.as_bytes())?;
    let count = entry.strip_prefix(&day.to_le_bytes())?;
    Some(u64::from_le_bytes(count.try_into().ok()?))
}
