//! Exports one receipt for all the offsets that a search has found.

use serde::{Deserialize, Serialize};
use waybill_ledger::evidence::SourceError;
use waybill_ledger::global::GlobalLedger;
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::receipt::{ContentIo, ExportError, Exported, Extent, Selection, export_bundle, export_content};
use waybill_types::{LedgerId, Offset, TopicId};

/// The offsets that a receipt must cover.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The ranges, each as a partition, a first offset and a last offset.
    pub ranges: Vec<(u32, Offset, Offset)>,
    /// Whether the receipt contains the whole batches of these offsets. Otherwise it has only the evidence, for exactly
    /// these offsets.
    pub with_content: bool,
}

impl Listed {
    /// Enough for 10,000 ranges.
    pub(super) const REQUEST_BYTES_MAX: usize = 1 << 20;

    pub(super) fn export(
        self,
        global: &GlobalLedger,
        topic: TopicId,
        selection: Selection,
        io: &mut dyn ContentIo,
    ) -> Result<Exported, ExportError> {
        let mut only = Vec::with_capacity(self.ranges.len());
        for (partition, mut first, mut last) in self.ranges {
            if self.with_content {
                let batch = |offset| global.sent_at(LedgerId::new(topic, partition), offset).map_err(SourceError::from);
                first = batch(first)?.map_or(first, |batch| batch.base_offset);
                last = batch(last)?.map_or(last, |batch| *batch.offsets().end());
            }
            only.push((partition, first..=last));
        }
        let selection = Selection { only: Some(only), ..selection };
        if self.with_content {
            return export_content(global, topic, &selection, Extent::WholeBatches, read_for_receipt, io);
        }
        // Select the topic by its id, since the user's name for it may mean another topic on the ledger.
        let name = selection.topic.clone();
        let selection = Selection { topic: topic.to_string(), ..selection };
        match export_bundle(global, &selection, |bytes| io.write(bytes)) {
            Ok(_) => Ok(Exported::default()),
            Err(ExportError::AtHome(_)) => Err(ExportError::AtHome(name)),
            Err(error) => Err(error),
        }
    }
}
