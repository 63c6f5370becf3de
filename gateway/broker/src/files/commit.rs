//! This module completes a file by publishing its manifest. Files that are submitted at one node appear in the order of
//! their submission.

use super::writer::PendingPieceOffset;
use super::{Condition, File, FileError, FileTopic, TIMEOUT, Writer};
use tokio::time::Instant;
use waybill_ledger::manifest::Manifest;
use waybill_protocol::batch::Canonical;
use waybill_protocol::error::Refusal;
use waybill_types::Offset;
use waybill_types::files::{Guard, Piece, PieceKind};

/// A file that lacks only its manifest.
pub struct Prepared {
    pub(super) topic: FileTopic,
    pub(super) file: Option<Offset>,
    pub(super) manifest: Manifest,
    pub(super) condition: Condition,
    pub(super) guard: Guard,
    /// The writer, kept here because dropping it abandons the upload unless the upload can be resumed.
    pub(super) writer: Option<Writer>,
}

/// A file whose manifest is on its way to the ledger.
pub struct Submitted {
    prepared: Prepared,
    ordering: PendingPieceOffset,
}

impl Prepared {
    /// Queues the manifest, and does not wait for the ledger. Fails with [`FileError::NoUpload`] if the upload has been
    /// abandoned.
    pub async fn submit(self) -> Result<Submitted, FileError> {
        let Prepared { topic, file, manifest, guard, .. } = &self;
        let reader = topic.log.reader()?;
        if file.is_some_and(|file| reader.uploads().get(file).is_none()) {
            return Err(FileError::NoUpload);
        }
        let batch = Canonical::single(topic.now_ms(), Some(manifest.name.as_bytes()), &manifest.padded());
        let piece = Piece { file: *file, kind: PieceKind::Manifest { guard: *guard, in_place: manifest.in_place } };
        let ordering = Box::pin(topic.publish(batch.map_err(Refusal::from)?, piece)).await?;
        Ok(Submitted { prepared: self, ordering })
    }
}

impl Submitted {
    /// Waits until the file has appeared. A file with a [`Condition`] may have to be submitted again, and then loses
    /// its place in the order.
    pub async fn file(self) -> Result<File, FileError> {
        let Submitted { mut prepared, mut ordering } = self;
        let deadline = Instant::now() + TIMEOUT;
        let offset = loop {
            match ordering.offset().await {
                Err(FileError::ConditionFailed) if Instant::now() < deadline => {}
                Err(FileError::ConditionFailed) => {
                    return Err(FileError::Unavailable("too many concurrent changes to the topic's files".into()));
                }
                offset => break offset?,
            }
            prepared.guard = Box::pin(prepared.topic.guard(&prepared.manifest.name, &prepared.condition)).await?;
            Submitted { prepared, ordering } = prepared.submit().await?;
        };

        if let Some(writer) = &mut prepared.writer {
            writer.is_alone = false;
        }
        let entry = prepared.topic.log.entries(&[offset])?.pop().ok_or(FileError::NoFile)?;
        metrics::counter!("waybill_files_sent_total").increment(1);
        Ok(File::new(prepared.topic, entry, prepared.manifest))
    }
}
