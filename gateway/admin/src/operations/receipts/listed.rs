//! Exports one receipt for all the offsets that a search has found.

use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use waybill_ledger::global::GlobalLedger;
use waybill_receipts::receipt::{ContentIo, ExportError, Exported, Selection, export_bundle};
use waybill_types::{Offset, TopicId};

/// The offsets that a receipt must cover.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The ranges, each as a partition, a first offset and a last offset.
    pub ranges: Vec<(u32, Offset, Offset)>,
    /// Whether the receipt contains the records at these offsets. Otherwise it has only their evidence.
    pub with_content: bool,
}

impl Listed {
    /// Enough for 10,000 ranges.
    pub(super) const REQUEST_BYTES_MAX: usize = 1 << 20;

    /// Returns the ranges as a [`Selection`](waybill_receipts::receipt::Selection) has them.
    pub(super) fn only(&self) -> Vec<(u32, RangeInclusive<Offset>)> {
        self.ranges.iter().map(|&(partition, first, last)| (partition, first..=last)).collect()
    }
}

/// Exports only the evidence of a selection.
pub(super) fn export_evidence(
    global: &GlobalLedger,
    topic: TopicId,
    selection: Selection,
    io: &mut dyn ContentIo,
) -> Result<Exported, ExportError> {
    // Select the topic by its id, since the user's name for it may mean another topic on the ledger.
    let name = selection.topic.clone();
    let selection = Selection { topic: topic.to_string(), ..selection };
    match export_bundle(global, &selection, |bytes| io.write(bytes)) {
        Ok(_) => Ok(Exported::default()),
        Err(ExportError::AtHome(_)) => Err(ExportError::AtHome(name)),
        Err(error) => Err(error),
    }
}
