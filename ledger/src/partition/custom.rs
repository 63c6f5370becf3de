//! Reads the state of a topic's WebAssembly contract, and its rulings on batches.
//!
//! Stored batch entries never change, so a batch's status is looked up when it is read. Quarantined batches are listed
//! in the state machine's state, each rejected batch has a row in the archive, and all other batches are readable.

use super::{BatchEntry, ReadError, Reader, Withheld};
use crate::keys::{Key, trailing_number};
use crate::state_machine::{FetchDenied, Fuel, Notice, Quarantine};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_sandbox::Module;
use waybill_types::{Codec, Height, Offset, OrgId};

impl Reader {
    /// The module that the configuration names, once it is loaded.
    pub fn contract(&self) -> Option<Module> {
        self.shared.overlay.read().custom.module.clone()
    }

    /// Whether the configuration names a module that is not loaded yet.
    pub fn awaits_contract(&self) -> bool {
        let overlay = self.shared.overlay.read();
        overlay.custom.module.is_none()
            && overlay.config.as_ref().is_some_and(|config| config.conditions.contract.is_some())
    }

    /// Returns the fuel that this node has spent on the contract's hooks while executing blocks.
    pub fn contract_fuel(&self) -> Fuel {
        self.shared.overlay.read().custom.fuel
    }

    /// The batches that are quarantined.
    pub fn quarantine(&self) -> Quarantine {
        self.shared.overlay.read().custom.quarantine.clone()
    }

    /// Runs the contract's `on_fetch`. Fetches are not sequenced on the ledger, so the hook uses this node's clock.
    pub fn may_fetch(&self, org: &OrgId, entry: &BatchEntry, now_ms: u64) -> Result<(), FetchDenied> {
        let bound = {
            let overlay = self.shared.overlay.read();
            let config = overlay.config.as_ref().filter(|config| config.conditions.contract.is_some());
            config.map(|config| (config.clone(), overlay.custom.clone()))
        };
        bound.map_or(Ok(()), |(config, custom)| custom.may_fetch(&config, org, entry, now_ms))
    }

    /// The contract's notices in these blocks, in order.
    pub fn notices(&self, heights: RangeInclusive<Height>) -> Result<Vec<Notice>, ReadError> {
        let (recent, first_in_memory): (Vec<_>, _) = {
            let overlay = self.shared.overlay.read();
            let recent = overlay.notices.iter().filter(|notice| heights.contains(&notice.height)).cloned().collect();
            (recent, overlay.blocks.front().map_or(overlay.height + 1, |row| row.block.header.height))
        };
        let stored = *heights.start()..heights.end().saturating_add(1).min(first_in_memory);
        if stored.is_empty() {
            return Ok(recent);
        }
        let key = |height| Key::Notices(self.ledger(), height).encode();
        let mut notices = Vec::new();
        for row in self.shared.archive.range(key(stored.start)..key(stored.end)) {
            let of_block = Vec::<Notice>::from_bytes(&Bytes::copy_from_slice(&row?.1));
            notices.extend(of_block.map_err(|_| ReadError::Corrupt("a contract's notices"))?);
        }
        notices.extend(recent);
        Ok(notices)
    }

    /// Fills in which of these ascending entries are quarantined or rejected.
    pub(super) fn with_quarantine(&self, mut entries: Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, ReadError> {
        let mut judged = entries.iter().filter(|entry| entry.send.declaration.is_some()).map(|entry| entry.base_offset);
        let Some(first) = judged.next() else { return Ok(entries) };
        let last = judged.next_back().unwrap_or(first);
        // Read memory first, so that a row moving to the archive is not missed.
        let (quarantine, mut rejected): (_, BTreeSet<_>) = {
            let overlay = self.shared.overlay.read();
            (overlay.custom.quarantine.clone(), overlay.notices.iter().filter_map(Notice::rejected).collect())
        };
        let key = |offset| Key::Rejected(self.ledger(), offset).encode();
        for row in self.shared.archive.range(key(first)..=key(last)) {
            rejected.extend(trailing_number(&row?.0).map(|offset| offset as Offset));
        }
        for entry in &mut entries {
            if rejected.contains(&entry.base_offset) {
                Arc::make_mut(entry).withheld = Some(Withheld::Rejected);
            } else if quarantine.get(entry.base_offset).is_some() {
                Arc::make_mut(entry).withheld = Some(Withheld::Quarantined);
            }
        }
        Ok(entries)
    }
}
