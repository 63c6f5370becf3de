//! This module lets tests inspect and damage the global ledger's rows. No release build has it.
//!
//! The tests also export receipts, so they are outside this crate and cannot reach its private items.

use super::keys::{self, Key};
use super::stage::Stage;
use super::{GlobalLedger, RecordedEquivocation};
use waybill_storage::archive::Archive;
use waybill_types::{Certificate, Codec, LedgerId};

#[doc(hidden)]
impl GlobalLedger {
    pub fn archive_for_tests(&self) -> &Archive {
        &self.archive
    }

    /// Whether memory holds the ledger or its topic.
    pub fn keeps_in_memory(&self, ledger: LedgerId) -> bool {
        let memory = self.memory.read();
        memory.topics.contains_key(&ledger.topic) || memory.ledgers.contains_key(&ledger)
    }

    pub fn has_row(&self, ledger: LedgerId) -> bool {
        self.row(ledger).is_some()
    }

    pub fn keeps_txn_ends(&self, ledger: LedgerId) -> bool {
        self.archive.scan(&keys::txn_ends_prefix(ledger)).next().is_some()
    }

    /// Overwrites the ledger's row with bytes that do not decode.
    pub fn damage_row(&self, ledger: LedgerId) {
        self.archive.write([(Key::Ledger(ledger).encode(), Some(vec![0xff]))]);
    }

    /// Replaces the ledger's certificate of that height, without verifying the new one.
    pub fn put_certificate(&self, ledger: LedgerId, certificate: &Certificate) {
        let key = Key::Certificate(ledger, certificate.checkpoint.height).encode();
        self.archive.write([(key, Some(certificate.to_bytes().into()))]);
    }

    /// Stores the row of an equivocation without the block that contains it.
    pub fn put_equivocation(&self, leaf_index: u64, equivocation: &RecordedEquivocation) {
        let mut stage = Stage::new(&self.archive);
        stage.put(&Key::Equivocation(equivocation.ledger, leaf_index), equivocation);
        stage.commit();
    }
}
