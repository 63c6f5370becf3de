//! This is Waybill's contract interface. Write any of these functions and name them in `waybill::export!`:
//!
//! ```text
//! fn transform(record: &mut Record) -> Result<(), String>
//! fn check(record: &Record) -> Result<(), String>
//! fn on_produce(batch: &Batch) -> Verdict
//! fn on_decide(decision: &Decision) -> Result<(), String>
//! fn on_fetch(batch: &Batch) -> Result<(), String>
//! fn on_deliver(delivery: &Delivery)
//! ```
//!
//! `transform` and `check` see only their record. The free functions and `state` are for the other hooks.
#![allow(dead_code)] // No contract uses all of it.

/// Exports hooks: `waybill::export!(on_produce, check);`
macro_rules! export {
    ($($hook:ident),+ $(,)?) => {
        mod exports {
            $(#[no_mangle]
            extern "C" fn $hook() {
                crate::waybill::entry::$hook(super::$hook)
            })+
        }
    };
}
pub(crate) use export;

/// The answer of `on_produce`.
pub enum Verdict {
    /// Append the batch.
    Allow,
    /// Refuse it. The producer gets the reason.
    Deny(String),
    /// Append it, but deliver it only once it is released. It is rejected after the timeout.
    Hold { reason: String, timeout_ms: u64 },
}

/// The topic's name.
pub fn topic() -> String {
    text(0)
}

/// The partition's index.
pub fn partition() -> u32 {
    number(0) as u32
}

/// The organisation that owns the topic.
pub fn owner() -> String {
    text(1)
}

/// The organisation that produces, decides, fetches or has received.
pub fn org() -> String {
    text(2)
}

/// The ledger's time, since the Unix epoch.
pub fn time_ms() -> u64 {
    number(1) as u64
}

/// Emits an event. At most four per call, and none in `on_fetch`.
pub fn emit(name: &str, data: &str) {
    unsafe { host::emit(name.as_ptr(), name.len(), data.as_ptr(), data.len()) }
}

/// A user's pseudonym. Compare only those of the same organisation.
pub type Principal = [u8; 32];

/// A batch's metadata.
pub struct Batch(());

impl Batch {
    /// The offset of the batch's first record.
    pub fn offset(&self) -> i64 {
        number(2)
    }

    /// The number of records in the batch.
    pub fn record_count(&self) -> u64 {
        number(3) as u64
    }

    /// The batch's size after compression.
    pub fn size_bytes(&self) -> u64 {
        number(4) as u64
    }

    /// The batch's latest timestamp, which the producer chose.
    pub fn max_timestamp_ms(&self) -> i64 {
        number(5)
    }

    /// The organisation that sent it.
    pub fn sender(&self) -> String {
        text(3)
    }

    /// Who produced it, unless anonymous.
    pub fn principal(&self) -> Option<Principal> {
        principal(4)
    }
}

/// A request to release or reject a held batch.
pub struct Decision(());

impl Decision {
    /// The offset of the batch.
    pub fn offset(&self) -> i64 {
        number(2)
    }

    /// Whether it is a release rather than a rejection.
    pub fn is_release(&self) -> bool {
        number(6) != 0
    }

    /// The organisation that sent the batch.
    pub fn sender(&self) -> String {
        text(3)
    }

    /// Who decides, unless anonymous.
    pub fn principal(&self) -> Option<Principal> {
        principal(4)
    }

    /// Who produced the batch, unless anonymous.
    pub fn producer(&self) -> Option<Principal> {
        principal(5)
    }
}

/// What `org()` has received.
pub struct Delivery(());

impl Delivery {
    /// The first and the last offset that were received.
    pub fn offsets(&self) -> std::ops::RangeInclusive<i64> {
        number(2)..=number(7)
    }
}

/// A Kafka record. `None` is Kafka's null.
pub struct Record(());

impl Record {
    /// A copy of the key.
    pub fn key(&self) -> Option<Vec<u8>> {
        bytes(6)
    }

    /// A copy of the value.
    pub fn value(&self) -> Option<Vec<u8>> {
        bytes(7)
    }

    /// Copies of the headers' names and values.
    pub fn headers(&self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        header_fields().step_by(2).filter_map(|field| Some((bytes(field)?, bytes(field + 1))))
    }

    /// Replaces the key. The record stays in its partition.
    pub fn set_key(&mut self, key: Option<&[u8]>) {
        set(6, key);
    }

    /// Replaces the value.
    pub fn set_value(&mut self, value: Option<&[u8]>) {
        set(7, value);
    }

    /// Appends a header.
    pub fn add_header(&mut self, name: &str, value: Option<&[u8]>) {
        let field = header_fields().end;
        set(field, Some(name.as_bytes()));
        set(field + 1, value);
    }

    /// Removes every header of this name.
    pub fn remove_header(&mut self, name: &str) {
        for field in header_fields().step_by(2) {
            if bytes(field).as_deref() == Some(name.as_bytes()) {
                set(field, None);
            }
        }
    }
}

/// The contract's memory in this partition. Every replica can read it; `on_fetch` cannot write it.
pub mod state {
    use super::{fetch, host};

    /// The value of `key`.
    pub fn get(key: &[u8]) -> Option<Vec<u8>> {
        fetch(|out, capacity| unsafe { host::state_get(key.as_ptr(), key.len(), out, capacity) })
    }

    /// Sets `key`. An empty value deletes it.
    pub fn set(key: &[u8], value: &[u8]) {
        unsafe { host::state_set(key.as_ptr(), key.len(), value.as_ptr(), value.len()) }
    }
}

/// Used by `export!`.
#[doc(hidden)]
pub mod entry {
    use super::{host, Batch, Decision, Delivery, Record, Verdict};

    pub fn transform(hook: fn(&mut Record) -> Result<(), String>) {
        hook(&mut Record(())).unwrap_or_else(deny);
    }

    pub fn check(hook: fn(&Record) -> Result<(), String>) {
        hook(&Record(())).unwrap_or_else(deny);
    }

    pub fn on_produce(hook: fn(&Batch) -> Verdict) {
        match hook(&Batch(())) {
            Verdict::Allow => {}
            Verdict::Deny(reason) => deny(reason),
            Verdict::Hold { reason, timeout_ms } => unsafe { host::hold(reason.as_ptr(), reason.len(), timeout_ms) },
        }
    }

    pub fn on_decide(hook: fn(&Decision) -> Result<(), String>) {
        hook(&Decision(())).unwrap_or_else(deny);
    }

    pub fn on_fetch(hook: fn(&Batch) -> Result<(), String>) {
        hook(&Batch(())).unwrap_or_else(deny);
    }

    pub fn on_deliver(hook: fn(&Delivery)) {
        hook(&Delivery(()));
    }

    fn deny(reason: String) {
        unsafe { host::deny(reason.as_ptr(), reason.len()) }
    }
}

/// Safety: these touch only the ranges they are given, and keep no pointer. A length of -1 is null.
mod host {
    #[link(wasm_import_module = "waybill")]
    extern "C" {
        pub fn number(field: u32) -> i64;
        pub fn bytes(field: u32, out: *mut u8, capacity: usize) -> isize;
        pub fn set(field: u32, content: *const u8, length: isize);
        pub fn deny(reason: *const u8, length: usize);
        pub fn hold(reason: *const u8, length: usize, timeout_ms: u64);
        pub fn state_get(key: *const u8, key_length: usize, out: *mut u8, capacity: usize) -> isize;
        pub fn state_set(key: *const u8, key_length: usize, value: *const u8, value_length: usize);
        pub fn emit(name: *const u8, name_length: usize, data: *const u8, data_length: usize);
    }
}

fn number(field: u32) -> i64 {
    unsafe { host::number(field) }
}

fn bytes(field: u32) -> Option<Vec<u8>> {
    fetch(|out, capacity| unsafe { host::bytes(field, out, capacity) })
}

fn text(field: u32) -> String {
    bytes(field).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default()
}

fn principal(field: u32) -> Option<Principal> {
    bytes(field)?.try_into().ok().filter(|principal| *principal != [0; 32])
}

fn set(field: u32, content: Option<&[u8]>) {
    let length = content.map_or(-1, |content| content.len() as isize);
    unsafe { host::set(field, content.unwrap_or_default().as_ptr(), length) }
}

/// Each header has two fields: its name, then its value.
fn header_fields() -> std::ops::Range<u32> {
    8..8 + 2 * number(8) as u32
}

/// Asks for the length, then for the content.
fn fetch(copy: impl Fn(*mut u8, usize) -> isize) -> Option<Vec<u8>> {
    let mut content = vec![0; usize::try_from(copy(std::ptr::null_mut(), 0)).ok()?];
    copy(content.as_mut_ptr(), content.len());
    Some(content)
}
