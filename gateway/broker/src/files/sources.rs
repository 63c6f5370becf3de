//! This module has the operations that a source needs from its topic. None of them needs `Read`, because a partner that
//! only sends lacks that permission.

use super::layout::Note;
use super::{Delivery, FileError, FileTopic, Outlook, delivery};
use bytes::Bytes;
use std::collections::BTreeMap;
use waybill_ledger::state_machine::Unaccepted;
use waybill_types::{Offset, OrgId};

impl FileTopic {
    /// Returns the topic set up to send one file in place, from its beginning and without parts. The connector stores
    /// none of the file's bytes. It asks its [`Originals`](waybill_connector::Originals) for them, under the key
    /// `original`.
    pub fn in_place(&self, original: Bytes) -> FileTopic {
        FileTopic { original: Some(original), ..self.copying() }
    }

    /// Returns the topic set up to send files that have originals, but whose bytes the connector still stores.
    pub fn copying(&self) -> FileTopic {
        FileTopic { has_originals: true, ..self.clone() }
    }

    /// Waits until every batch that this node has published, even before a restart, is either on the ledger or certain
    /// never to get there.
    pub async fn await_published(&self) -> Result<(), FileError> {
        // A node's batches execute in order, so this note acts as a barrier. It belongs to no upload, so it is rejected
        // and takes no offset.
        match self.note(Some(Offset::MAX), &Note::Layout(Vec::new())).await {
            Ok(_) | Err(FileError::NoUpload) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns who would get a file that the organisation sent now.
    pub fn outlook(&self) -> Result<Outlook, FileError> {
        Ok(Outlook::of(self.log.ledgers(), &self.log.partition()?))
    }

    /// Whether every reader has signed for one of our files, and at least one can be expected to still have it. A
    /// reader that has since declined the topic may have dropped its copy.
    pub fn is_delivered(&self, manifest: Offset) -> Result<bool, FileError> {
        let deliveries = self.deliveries_of_own(manifest)?;
        Ok(deliveries.values().all(|delivery| matches!(delivery, Delivery::Checked(_)))
            && deliveries.keys().any(|org| !self.is_declined_by(org)))
    }

    /// Whether a reader declines the topic now.
    pub fn is_declined_by(&self, org: &OrgId) -> bool {
        let system = self.log.ledgers().system();
        system
            .topic(self.ledger().topic)
            .is_some_and(|topic| system.why_unaccepted(topic, org) == Some(Unaccepted::Declined))
    }

    /// Who has the organisation's file whose manifest is at this offset. Reads no payload.
    pub fn deliveries_of_own(&self, manifest: Offset) -> Result<BTreeMap<OrgId, Delivery>, FileError> {
        delivery::deliveries(self.log.ledgers(), &self.log.partition()?, manifest, self.log.org())
    }
}
