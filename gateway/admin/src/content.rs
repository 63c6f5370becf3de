//! This module exports receipts with content, for the command line's requests and for the web page.

use crate::missing_evidence::MissingEvidence;
use crate::record_roots::{await_roots, with_reason};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_broker::exchange::disclose::{self, openings, own_openings};
use waybill_broker::files::FileError;
use waybill_consensus::node::Awaited;
use waybill_ledger::organisation::{AclOperation, QuotaKey};
use waybill_ledger::partition::BatchEntry;
use waybill_node::lookup::Meant;
use waybill_observe::detector::Signal;
use waybill_protocol::batch::read_for_receipt;
use waybill_protocol::error::{Failure, Refusal};
use waybill_receipts::receipt::{ExportError, Exported, Extent, Selection, export_content_in_memory};
use waybill_tasks::blocking;
use waybill_types::content::Opening;
use waybill_types::plural::count;
use waybill_types::{LedgerId, Offset, OrgId, TopicId};

/// How long reading a few batches may take, and how long a new file may take to be certified.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a file's receipt waits for a witness's countersignature.
const COUNTERSIGNED_WITHIN: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// Which file of a topic a user means.
#[derive(Clone, Copy)]
pub enum WhichFile<'a> {
    /// The newest file with this name.
    Latest(&'a str),
    /// The file whose manifest is at this offset. If a name is given, the file must have that name.
    Version(Option<&'a str>, Offset),
}

/// The receipt of a file.
pub struct FileReceipt {
    /// The encoded receipt.
    pub receipt: Vec<u8>,
    /// A summary of what the receipt contains.
    pub exported: Exported,
    /// The file's manifest.
    pub entry: Arc<BatchEntry>,
    /// The file's name.
    pub name: String,
    /// The evidence that may still be missing from the receipt.
    pub missing: MissingEvidence,
}

/// Exports the receipt of a file that the organisation may read, has sent or has signed for. The user needs `Read`, or
/// `Write` for the organisation's own files.
pub async fn export_file(
    broker: &Broker,
    session: &Session,
    topic: &str,
    which: WhichFile<'_>,
    receiver: Option<OrgId>,
) -> Result<FileReceipt, FileError> {
    let (entry, name, unread_later) = Box::pin(find_file(broker, session, topic, which)).await?;
    // Wait only for evidence here, since `prove_file` waits for the file's own countersignature.
    let mut missing =
        MissingEvidence::await_topic(&broker.ledgers.consensus, entry.ledger.topic, Awaited::Evidence).await;
    if unread_later > 0 {
        missing.0.push(may_be_outdated(unread_later));
    }
    let begun = session.begin(Change::export("file", "receipt", topic).with("offset", entry.base_offset));
    let proved = Box::pin(prove_file(broker, &entry, topic, receiver)).await;
    begun.end_with(proved.as_ref().err().map(ToString::to_string));
    proved.map(|(receipt, exported)| FileReceipt { receipt, exported, entry, name, missing })
}

/// Words the warning that a file may have been replaced by one whose name cannot be read now.
pub fn may_be_outdated(unread_later: usize) -> String {
    format!(
        "this may not be the newest version: {} cannot be read now, since a sender is offline",
        count(unread_later, "later file")
    )
}

/// Finds a file's manifest. A topic that is in use knows its newest files and can pull their manifests, so it is tried
/// first. Otherwise only our own copies are searched. Also returns the file's name, and how many unread files could be
/// newer versions.
async fn find_file(
    broker: &Broker,
    session: &Session,
    topic: &str,
    which: WhichFile<'_>,
) -> Result<(Arc<BatchEntry>, String, usize), FileError> {
    let (name, version) = match which {
        WhichFile::Latest(name) => (Some(name), None),
        WhichFile::Version(name, offset) => (name, Some(offset)),
    };
    let in_use = async {
        let files = broker.files.look_at(Some(session), topic).await?;
        let file = match (name, version) {
            (Some(name), Some(offset)) => Box::pin(files.version_of(name, offset)).await,
            (None, Some(offset)) => Box::pin(files.version(offset)).await,
            (name, None) => Box::pin(files.latest(&files.name_as_stored(name.unwrap_or_default()).await?)).await,
        }?;
        let unread_later = if version.is_none() { files.count_unread(Some(&file.entry))? } else { 0 };
        Ok((file.entry, file.manifest.name.clone(), unread_later))
    };
    session.check_unambiguous(topic)?;
    let meant = session.look_up(topic).ok();
    let may = |operation| meant.as_ref().is_some_and(|meant| session.may_on_known(meant.topic(), operation));
    // Skip the attempt if the user may only read and the organisation may only write. It would fail, and count as a
    // denial against the user.
    let is_tried = |named| {
        !may(AclOperation::Read)
            || [AclOperation::Read, AclOperation::Write].iter().any(|it| session.may_use(&named, *it))
    };
    let failure = match meant.clone().and_then(Meant::current).is_some_and(is_tried) {
        true => match in_use.await {
            Ok(found) => return Ok(found),
            Err(failure) => failure,
        },
        false => FileError::NoFile,
    };

    let is_senders = !may(AclOperation::Read) && may(AclOperation::Write);
    if !may(AclOperation::Read) && !is_senders && failure != FileError::NoFile {
        return Err(failure);
    }
    let operation = if is_senders { AclOperation::Write } else { AclOperation::Read };
    let found = session.evidence_topic(topic, operation).map_err(|failure| match failure.refusal {
        Refusal::UnknownTopicOrPartition => FileError::NoTopic(topic.to_owned()),
        _ => failure.into(),
    })?;
    if !found.topic.has_files() {
        return Err(FileError::NotOfFiles(topic.to_owned()));
    }
    let ledger = LedgerId::new(found.topic.id, 0);
    let own = disclose::own_file(&broker.exchange, ledger, name, version, is_senders, TIMEOUT).await;
    own.map_err(|refusal| unread_in(broker, ledger, refusal))?
        .map(|(entry, manifest)| (entry, manifest.name, 0))
        .ok_or(failure)
}

async fn prove_file(
    broker: &Broker,
    entry: &BatchEntry,
    topic: &str,
    receiver: Option<OrgId>,
) -> Result<(Vec<u8>, Exported), FileError> {
    let id = entry.ledger.topic;
    let offset = entry.base_offset;
    let began = Instant::now();
    let selection =
        Selection { topic: topic.to_owned(), partition: Some(0), offsets: offset..=offset, receiver, only: None };
    loop {
        let manifest = Box::pin(openings(&broker.exchange, entry.ledger, &[offset], began + TIMEOUT)).await;
        let manifest = manifest.map_err(|refusal| unread_in(broker, entry.ledger, refusal))?;
        let global = broker.ledgers.consensus.global().clone();
        let selection = selection.clone();
        let exporting = move || {
            let manifest = one_batch(offset, manifest);
            export_content_in_memory(&global, id, &selection, Extent::File, read_for_receipt, &manifest)
        };
        match blocking(exporting).await.map_err(unexported) {
            Ok((_, it)) if it.checks > 0 && it.lacks_countersignature && began.elapsed() < COUNTERSIGNED_WITHIN => {}
            Err(FileError::Unavailable(_)) if began.elapsed() < TIMEOUT => {}
            done => return done,
        }
        sleep(PAUSE).await;
    }
}

/// Counts exported bytes as a fetch would, and waits for as long as the user's quota demands.
pub(crate) async fn charge_read(broker: &Broker, session: &Session, topic: TopicId, bytes: usize) {
    session.count(Some(topic), Signal::ReadBytes, bytes as u64);
    sleep(broker.quotas.charge(&session.context, QuotaKey::ConsumerByteRate, bytes)).await;
}

/// Exports the receipt of the record at an offset, alone or with its whole batch, if the organisation has sent or
/// signed for that batch. Nothing is pulled from partners.
pub async fn export_own_record(
    broker: &Broker,
    session: &Session,
    topic: &str,
    partition: u32,
    offset: Offset,
    extent: Extent,
) -> Result<Vec<u8>, FileError> {
    let found = session.evidence_topic(topic, AclOperation::Read).map_err(unread)?;
    let global = broker.ledgers.consensus.global().clone();
    let ledger = LedgerId::new(found.topic.id, partition);
    let batch = global.sent_at(ledger, offset).map_err(|error| FileError::Unavailable(error.to_string()))?;
    let batch = batch.ok_or_else(|| unexported(ExportError::UnknownOffset(offset)))?;
    let first = [batch.base_offset];
    let openings = Box::pin(own_openings(&broker.exchange, ledger, &first, Instant::now() + TIMEOUT)).await;
    let openings = openings.map_err(|refusal| unread_in(broker, ledger, refusal))?;
    let Some(bytes) = openings.iter().flatten().map(|opening| opening.batch.len()).next() else {
        let org = &broker.ledgers.org;
        return Err(FileError::Invalid(format!(
            "{org} has neither sent nor signed for this batch, or it is deleted or erased"
        )));
    };
    let change = Change::export("topic", "receipt", &found.name).with("partition", partition).with("first", offset);
    session.begin(change.with("last", offset).with("whole_batches", extent == Extent::WholeBatches)).end_with(None);
    charge_read(broker, session, ledger.topic, bytes).await;

    let selection = Selection {
        topic: found.name.clone(),
        partition: Some(partition),
        offsets: offset..=offset,
        receiver: None,
        only: None,
    };
    let node = &broker.ledgers.consensus;
    if extent == Extent::Exact {
        await_roots(node, ledger.topic, &selection).await;
    }
    let exporting = move || {
        let openings = one_batch(batch.base_offset, openings);
        export_content_in_memory(&global, ledger.topic, &selection, extent, read_for_receipt, &openings)
            .map(|(receipt, _)| receipt)
    };
    blocking(exporting).await.map_err(|error| unexported(with_reason(node, ledger.topic, error)))
}

/// Keys the result of reading one batch by the batch's first offset. The map is empty if the batch cannot be shown.
fn one_batch(base_offset: Offset, read: Vec<Option<Opening>>) -> BTreeMap<Offset, Opening> {
    read.into_iter().flatten().map(|opening| (base_offset, opening)).collect()
}

/// Converts a failure to read a batch into a `FileError`. The errors of files also serve for records, with a few texts
/// changed.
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

/// Like [`unread`], but explains when a restored node is withholding the batches that it has received on this ledger.
pub fn unread_in(broker: &Broker, ledger: LedgerId, failure: impl Into<Failure>) -> FileError {
    let failure = failure.into();
    if failure.refusal == Refusal::StoreUnavailable && broker.restore_catch_up.withholds_received(ledger) {
        let reason = "this node was restored from a backup, and may have missed erasures since: see `waybill status`";
        return FileError::Denied(reason.into());
    }
    unread(failure)
}

/// Turns a failed export of a receipt into a file's error. `Unavailable` means that a later attempt may succeed.
pub fn unexported(error: ExportError) -> FileError {
    use ExportError::{Empty, NotCertified, Source, UnknownOffset, UnknownTopic};
    match &error {
        Source(source) => source.downcast_ref().cloned().unwrap_or_else(|| FileError::Invalid(error.to_string())),
        UnknownTopic(_) | UnknownOffset(_) | NotCertified(_) | Empty(_) => FileError::Unavailable(error.to_string()),
        _ => FileError::Invalid(error.to_string()),
    }
}
