//! What commands and the web page share of exporting receipts with content.

use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::openings;
use waybill_broker::files::{File, FileError};
use waybill_ledger::receipt::{
    ContentIo, ExportError, Exported, Extent, Opening, Selection, SourceError, export_content,
};
use waybill_protocol::batch::read_for_receipt;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::blocking;
use waybill_types::{Offset, OrgId};

/// How long reading a few batches may take, and how long a new file may take to be certified.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a file's receipt waits for a witness.
const COUNTERSIGNED_WITHIN: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// The receipt of a file. Finding the file has authorised the user.
pub async fn export_file(
    broker: &Broker,
    file: &File,
    receiver: Option<OrgId>,
) -> Result<(Vec<u8>, Exported), FileError> {
    let (begun, exported) = (file.begin_export(), Box::pin(prove_file(broker, file, receiver)).await);
    begun.into_iter().for_each(|begun| begun.end_with(exported.as_ref().err().map(ToString::to_string)));
    exported
}

async fn prove_file(broker: &Broker, file: &File, receiver: Option<OrgId>) -> Result<(Vec<u8>, Exported), FileError> {
    let (id, offset, began) = (file.entry.ledger.topic, file.entry.base_offset, Instant::now());
    let partition = broker.ledgers.partition(broker.ledgers.system().topic(id).ok_or(FileError::NoFile)?, 0)?;
    let selection =
        Selection { topic: partition.topic.name.clone(), partition: Some(0), offsets: offset..=offset, receiver };
    loop {
        let manifest =
            Box::pin(openings(&broker.exchange, &partition, &[offset], began + TIMEOUT)).await.map_err(unread)?;
        let (global, selection) = (broker.ledgers.consensus.global().clone(), selection.clone());
        let exporting = move || {
            let mut io = InMemory { manifest, receipt: Vec::new() };
            export_content(&global, (id, &selection), Extent::File, read_for_receipt, &mut io)
                .map(|it| (io.receipt, it))
        };
        match blocking(exporting).await.map_err(unexported) {
            Ok((_, it)) if it.checks > 0 && it.lacks_countersignature && began.elapsed() < COUNTERSIGNED_WITHIN => {}
            Err(FileError::Unavailable(_)) if began.elapsed() < TIMEOUT => {}
            done => return done,
        }
        sleep(PAUSE).await;
    }
}

struct InMemory {
    manifest: Vec<Option<Opening>>,
    receipt: Vec<u8>,
}

impl ContentIo for InMemory {
    fn open(&mut self, _: u32, _: &[Offset]) -> Result<Vec<Option<Opening>>, SourceError> {
        Ok(self.manifest.clone())
    }
    fn write(&mut self, bytes: Vec<u8>) -> Result<(), SourceError> {
        self.receipt.extend(bytes);
        Ok(())
    }
}

/// The errors of files fit records too, except for a few words.
pub fn unread(failure: impl Into<Failure>) -> FileError {
    let failure = failure.into();
    match failure.refusal {
        Refusal::PayloadUnreachable => FileError::Unavailable("a batch's sender does not serve it now".into()),
        Refusal::PayloadDamaged | Refusal::KeyLost | Refusal::BatchTooLarge => {
            FileError::Invalid("a batch or its key cannot be read: the node's log has its offset".into())
        }
        Refusal::UnknownTopicOrPartition | Refusal::PartnerHeld => {
            FileError::Denied(FileError::from(failure).to_string())
        }
        _ => failure.into(),
    }
}

pub fn unexported(error: ExportError) -> FileError {
    use ExportError::{Empty, NotCertified, Source, UnknownOffset, UnknownTopic};
    match &error {
        Source(source) => source.downcast_ref().cloned().unwrap_or_else(|| FileError::Invalid(error.to_string())),
        UnknownTopic(_) | UnknownOffset(_) | NotCertified(_) | Empty(_) => FileError::Unavailable(error.to_string()),
        _ => FileError::Invalid(error.to_string()),
    }
}
