//! This module sets the limits and fuel prices of a running contract.
//!
//! An instruction costs about one unit of fuel.

use wasmi::ResourceLimiter;
use wasmi_core::{LimiterError, MemoryError, TableError};

/// The fuel for one hook on a ledger. Also the reserve of a pass over a batch.
pub const FUEL: u64 = 200_000;
pub const FUEL_PER_RECORD: u64 = 25_000;
pub const FUEL_PER_HEADER: u64 = 5_000;
pub const FUEL_PER_RECORD_BYTE: u64 = 500;
pub const FUEL_PER_HOST_CALL: u64 = 100;
/// The number of bytes that a host function copies for one unit of fuel.
pub const HOST_BYTES_PER_FUEL: usize = 4;

pub const CALL_DEPTH: usize = 256;
pub const STACK_BYTES: usize = 256 << 10;
pub const MEMORY_BYTES: usize = 1 << 20;
pub const TABLE_ELEMENTS: usize = 1024;
/// How much each byte of a record raises the limits on memory and on output, in bytes.
pub const BYTES_PER_RECORD_BYTE: usize = 4;
/// How many bytes `transform` may write for an empty record.
pub const OUTPUT_BYTES: usize = 64 << 10;

pub const EVENTS: usize = 4;
pub const EVENT_NAME_BYTES: usize = 64;
pub const EVENT_DATA_BYTES: usize = 256;

/// Makes a contract trap when its memory or table would grow beyond the limits.
#[derive(Default)]
pub struct Limiter {
    largest_record_bytes: usize,
}

impl Limiter {
    pub fn make_room_for(&mut self, record_bytes: usize) {
        self.largest_record_bytes = self.largest_record_bytes.max(record_bytes);
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> Result<bool, LimiterError> {
        within(desired, MEMORY_BYTES + BYTES_PER_RECORD_BYTE * self.largest_record_bytes)
    }

    fn table_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> Result<bool, LimiterError> {
        within(desired, TABLE_ELEMENTS)
    }

    fn memory_grow_failed(&mut self, error: &MemoryError) -> Result<(), LimiterError> {
        if matches!(error, MemoryError::OutOfSystemMemory) { out_of_memory() } else { Ok(()) }
    }

    fn table_grow_failed(&mut self, error: &TableError) -> Result<(), LimiterError> {
        if matches!(error, TableError::OutOfSystemMemory) { out_of_memory() } else { Ok(()) }
    }

    fn instances(&self) -> usize {
        1
    }

    fn tables(&self) -> usize {
        1
    }

    fn memories(&self) -> usize {
        1
    }
}

fn within(desired: usize, limit: usize) -> Result<bool, LimiterError> {
    if desired <= limit { Ok(true) } else { Err(LimiterError::ResourceLimiterDeniedAllocation) }
}

/// Panics. Other replicas may have enough memory, so returning any result here could fork the ledger.
pub fn out_of_memory() -> ! {
    panic!("the machine has no memory left to run a contract")
}
