//! This module finds deliveries that only one of their two parties has reported.
//!
//! In such a case, the other party may be holding its evidence back.

use super::keys::{Key, Track};
use super::stage::Stage;
use super::{Covered, GlobalLedger, StoreError};
use crate::evidence::Level;
use waybill_types::{LedgerId, Offset, OrgId};

/// How many of a party's last reports are compared with the other's. This bounds what each absent party costs an
/// export.
const REPORTS_COMPARED: usize = 32;

impl GlobalLedger {
    /// Whether `sender` has served batches to `reader` that `reader` has not signed for.
    pub fn lacks_received(&self, ledger: LedgerId, sender: &OrgId, reader: &OrgId) -> Result<bool, StoreError> {
        let [retrieved, received] = tracks(sender, reader);
        self.is_one_sided(ledger, sender, retrieved, received)
    }

    /// Whether `reader` has signed for batches of `sender` that `sender` has not reported as served.
    pub fn lacks_retrieved(&self, ledger: LedgerId, sender: &OrgId, reader: &OrgId) -> Result<bool, StoreError> {
        let [retrieved, received] = tracks(sender, reader);
        self.is_one_sided(ledger, sender, received, retrieved)
    }

    /// Whether the ledger's last batch is from `sender`, and `reader` has not signed for it.
    pub fn ends_unsigned(&self, ledger: LedgerId, sender: &OrgId, reader: &OrgId) -> Result<bool, StoreError> {
        let last = self.certified_end(ledger) - 1;
        let is_senders = self.sent_at(ledger, last)?.is_some_and(|batch| batch.sender == *sender);
        Ok(is_senders && !self.has_received(ledger, reader, last..=last)?)
    }

    /// Whether one of the last ranges of `reported` begins or ends with a batch of `sender` that `expected` lacks. Only
    /// the ends are compared, because a range can span markers and other senders' batches.
    fn is_one_sided(
        &self,
        ledger: LedgerId,
        sender: &OrgId,
        reported: Track<'_>,
        expected: Track<'_>,
    ) -> Result<bool, StoreError> {
        let stage = Stage::new(&self.archive);
        let forgotten_before = self.forgotten(ledger)?.map_or(0, |forgotten| forgotten.next_offset);
        let mut last = Offset::MAX;
        for _ in 0..REPORTS_COMPARED {
            let Some((_, range)) = stage.at_or_before::<Covered>(&Key::Delivered(ledger, reported, last))? else {
                break;
            };
            for offset in [range.last, range.first].into_iter().filter(|offset| *offset >= forgotten_before) {
                if self.ranges(ledger, expected, offset..=offset, 1)?.is_empty()
                    && self.sent_at(ledger, offset)?.is_some_and(|batch| batch.sender == *sender)
                {
                    return Ok(true);
                }
            }
            if range.first <= forgotten_before {
                break;
            }
            last = range.first - 1;
        }
        Ok(false)
    }
}

/// The sender's track of what it has served, and the reader's of what it has signed for.
fn tracks<'a>(sender: &'a OrgId, reader: &'a OrgId) -> [Track<'a>; 2] {
    [
        Track { level: Level::Retrieved, org: reader, by: Some(sender) },
        Track { level: Level::Received, org: reader, by: None },
    ]
}
