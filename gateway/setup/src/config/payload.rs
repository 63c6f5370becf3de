//! Reads the settings that choose where payloads are stored: on disk, in a bucket or in a database.

use super::values::{Values, flag, number};
use waybill_connector::store::choice::Choice;
use waybill_ledger::state_machine::ERASE_REASON_BYTES_MAX;

/// `None` if a setting is invalid. `values` records which.
pub(super) fn read(values: &mut Values) -> Option<Choice> {
    let environment = values.environment();
    let store = values.read("payload.store", "disk", |text| Choice::parse(text, environment.as_ref()));
    let wait = values.read("payload.bucket.wait", "false", flag);
    let backlog =
        values.read("payload.bucket.max.backlog.bytes", "10737418240", |text| number(text, 1 << 28..=1 << 50));
    let mut store = store?;
    let wait = wait?;
    let backlog = backlog?;
    match &mut store {
        Choice::Bucket(options) => {
            options.wait_for_bucket = wait;
            options.local_bytes_limit = backlog.unsigned_abs();
        }
        Choice::Disk | Choice::Database(_) if wait => {
            values.mistaken(
                "payload.bucket.wait",
                "payload.store",
                "is true, but payload.store is not a bucket".into(),
            );
            return None;
        }
        Choice::Disk | Choice::Database(_) => {}
    }
    Some(store)
}

/// The reason for keeping copies of erased records. `None` if the text is empty.
pub(super) fn reason(text: &str) -> Result<Option<String>, String> {
    match text.trim() {
        "" => Ok(None),
        reason if reason.len() <= ERASE_REASON_BYTES_MAX => Ok(Some(reason.to_owned())),
        _ => Err(format!("a reason has at most {ERASE_REASON_BYTES_MAX} bytes")),
    }
}
