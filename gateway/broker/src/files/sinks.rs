//! This module has the operations that a sink needs from its topic.

use super::{Delivery, File, FileError, FileTopic, checking, delivery};
use waybill_ledger::partition::BatchEntry;
use waybill_storage::hint::Hint;
use waybill_types::Offset;

impl FileTopic {
    /// Returns the topic as a sink sees it, which includes the dropped files that are [kept](waybill_node::kept_files).
    /// Reading a file through it does not [sign](File::sign) for the file.
    pub fn for_sink(self) -> FileTopic {
        FileTopic { is_for_sink: true, ..self }
    }

    /// Whether the organisation's signature for a file is certified.
    pub fn is_signed(&self, manifest: Offset) -> bool {
        checking::is_signed(&self.log, manifest)
    }

    /// Whether another attempt to check a file would fail as this one has.
    pub fn is_final(&self, error: &FileError, manifest: Offset) -> bool {
        match error {
            FileError::NoFile | FileError::Mismatch => true,
            FileError::OriginalGone => {
                let found = self.log.entries(&[manifest]).or_log("the file is checked again");
                found.is_some_and(|found| found.iter().all(|it| self.has_reached_a_reader(it)))
            }
            _ => false,
        }
    }

    /// Whether any reader has signed for a file. If its original is gone after that, it is not expected back.
    pub fn has_reached_a_reader(&self, manifest: &BatchEntry) -> bool {
        let Ok(partition) = self.log.partition() else { return false };
        delivery::deliveries(self.log.ledgers(), &partition, manifest.base_offset, &manifest.sender)
            .or_log("the file's original is still expected back")
            .is_some_and(|all| all.values().any(|delivery| matches!(delivery, Delivery::Checked(_))))
    }
}

impl File {
    /// Signs for a file that a sink has read whole and written.
    pub fn sign(&self) {
        checking::pass(self);
    }
}
