//! Connects the node's ledgers to its connector.
//!
//! | module | does |
//! |---|---|
//! | [`permissions`] | decides who may pull |
//! | [`evidence`], `retrieves`, `owed` | record on the ledgers which batches were served and received |
//! | [`awaiting`] | decides which pulls are kept open for a consumer |
//! | `unsigned` | finds stored batches that have no note of their receipt |
//! | [`unpulled`] | counts the batches that would never arrive if a partner were removed |
//! | `denials` | raises alerts about pulls that were not allowed |
//! | [`claims`] | demands missing batches, and disputes false receipts |

pub mod awaiting;
pub mod claims;
mod denials;
pub mod dial_back;
pub mod evidence;
pub(crate) mod owed;
pub mod permissions;
mod retrieves;
pub mod unpulled;
pub(crate) mod unsigned;

use waybill_ledger::partition::Reader;
use waybill_ledger::state_machine::Erasures;
use waybill_types::Offset;

/// What a partition has deleted or erased, at one moment.
struct Deleted {
    before: Offset,
    erasures: Erasures,
}

impl Deleted {
    fn of(reader: &Reader) -> Self {
        Deleted { before: reader.log_start_offset(), erasures: reader.erasures() }
    }

    /// Whether a batch is gone: all its records are deleted, or it is erased as a whole.
    fn has(&self, first: Offset, last: Offset) -> bool {
        last < self.before || self.erasures.touch(first, last)
    }
}
