//! What a source needs of its topic. None of it needs `Read`, which a partner that only sends lacks.

use super::layout::Note;
use super::{Delivery, FileError, FileTopic, file};
use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_types::{Offset, OrgId};

impl FileTopic {
    /// The topic for writing one file from its beginning, without parts. The connector stores none of its bytes, and asks its
    /// [`Originals`](waybill_connector::Originals) for them by `original`.
    pub fn in_place(&self, original: Bytes) -> FileTopic {
        FileTopic { original: Some(original), ..self.clone() }
    }

    /// Resolves when all that this node has published, also before a restart, is on its ledger or never will be.
    pub async fn await_published(&self) -> Result<(), FileError> {
        // A node's batches execute in order. This one belongs to no upload, so it is rejected and takes no offset.
        match self.note(Some(Offset::MAX), &Note::Layout(Vec::new())).await {
            Ok(_) | Err(FileError::NoUpload) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Who has the organisation's file whose manifest is at this offset. Reads no payload.
    pub fn deliveries_of_own(&self, manifest: Offset) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
        file::deliveries(&self.log, &self.log.partition()?, manifest, self.log.org())
    }
}
