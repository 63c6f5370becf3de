//! Writes one receipt, the files whose manifests it contains, and a CSV index by which a clerk can find it.

use super::days::Days;
use super::index::index;
use super::setbacks::{Place, Setback};
use super::{Archive, compacted, rewrites};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::exchange::disclose::own_openings;
use waybill_broker::files::OwnContent;
use waybill_broker::schemas::ForReading;
use waybill_ledger::evidence::Level;
use waybill_ledger::global::{GlobalLedger, SentBatch};
use waybill_ledger::manifest::Manifest;
use waybill_node::own_batches::Erased;
use waybill_node::siblings;
use waybill_node::whereabouts::Whereabouts;
use waybill_protocol::batch::read_for_receipt;
use waybill_receipts::archive_names::{file_name, short};
use waybill_receipts::archiving::{Cause, Cursor, Due};
use waybill_receipts::receipt::{
    ExportError, Exported, Extent, Selection, VerifyError, export_bundle, export_content_in_memory,
};
use waybill_receipts::statement::Direction;
use waybill_tasks::blocking;
use waybill_types::content::{Opening, Record};
use waybill_types::{LedgerId, Offset, TopicId};

pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the archive keeps asking for content that another of our nodes may be about to serve.
const ASKED_AGAIN_FOR: Duration = Duration::from_secs(5);

/// Batches of one ledger and direction that go into one receipt.
pub(super) struct Receipt<'a> {
    pub place: Place<'a>,
    pub direction: Direction,
    /// The batches, in the order of their offsets.
    pub due: Vec<Due>,
    /// Payloads before this offset were deleted before the archive could keep them.
    pub kept_from: Offset,
}

/// Batches by their first offsets.
pub(super) type Openings = BTreeMap<Offset, Opening>;

impl Receipt<'_> {
    /// Writes the receipt, and notes in the cursor which rewrites and countersignatures it still lacks.
    pub async fn write(&self, days: &mut Days, cursor: &mut Cursor) -> Result<(), Setback> {
        let node = &self.place.archive.broker.ledgers.consensus;
        let wanted = Vec::from_iter(self.due.iter().filter(|due| self.takes_content(due)));
        let offsets = Vec::from_iter(wanted.iter().map(|due| due.batch.base_offset));
        let may_be_erased = !offsets.is_empty() && !self.place.archive.absences.knows_erasures(self.place.ledger).await;
        let openings = match may_be_erased {
            false => self.read_content(&offsets).await?,
            true if self.can_learn_of_erasures() => {
                let reason = "this node has been away, and no node answers that knows what was erased meanwhile";
                return Err(Setback::Waiting(reason.into()));
            }
            true => Openings::new(),
        };
        let (receipt, exported, openings) = match self.export(openings).await {
            Ok(done) => done,
            Err(error) if self.place.is_patient() || matches!(error, ExportError::Source(_)) => {
                return Err(Setback::unavailable(error));
            }
            Err(error) => {
                self.alert(&format!("no receipt can be made: {error}"), &self.due.iter().collect::<Vec<_>>()).await;
                return Ok(());
            }
        };
        let mut absent = Vec::new();
        let mut lacking = Vec::new();
        for due in wanted.into_iter().filter(|due| !openings.contains_key(&due.batch.base_offset)) {
            let offset = due.batch.base_offset;
            if !self.has_had_content(due) && rewrites::is_expected(self.place.archive, self.place.ledger, offset)? {
                lacking.extend((!cursor.note_unrewritten(offset)).then_some(due));
            } else {
                absent.push(due);
            }
        }
        lacking.extend(self.missed(absent).await?);

        let stem = format!(
            "{}/{}",
            days.today(self.place.archive).await?,
            self.direction.file_stem(self.place.topic, self.place.ledger.partition)
        );
        let mut files = BTreeMap::new();
        for due in &self.due {
            let Some(manifest) = self.manifest_to_follow(due, &openings)? else { continue };
            let name = format!("{stem}-{}-{}.file", due.batch.base_offset, short(&manifest.sha256));
            if self.write_file(&due.batch, &manifest, &name).await? {
                files.insert(due.batch.base_offset, name);
            } else if !(manifest.in_place && self.direction == Direction::Sent) && due.cause != Cause::Stored {
                // We may never have had more than the manifest of a file that we have not checked.
                lacking.extend(self.missed(vec![due]).await?);
            }
        }
        let reason = match may_be_erased {
            true => "their content is left out, since nobody can say whether it was erased before the topic's deletion",
            false => "none of our nodes has their content, or it cannot be read",
        };
        self.alert(reason, &lacking).await;

        let ForReading { schemas, .. } = match openings.is_empty() {
            true => ForReading::default(),
            false => ForReading::load(&self.place.archive.broker.exchange, self.place.topic, false).await,
        };
        let due = self.due.clone();
        let (receipt, name, index) = blocking(move || {
            let name = file_name(&stem, &due, &receipt);
            let batches = Vec::from_iter(due.into_iter().map(|due| due.batch));
            (receipt, name, index(&batches, &openings, &files, &schemas))
        })
        .await;
        self.place.archive.destination.put(&format!("{name}.receipt"), receipt.into()).await?;
        self.place.archive.destination.put(&format!("{name}.csv"), index.into()).await?;
        metrics::counter!("waybill_receipt_archive_batches_total").increment(self.due.len() as u64);
        if exported.lacks_countersignature {
            cursor.note_unwitnessed(node.global(), self.place.ledger, &self.due);
        }
        Ok(())
    }

    /// The batches at these offsets, each with as many of its records as our nodes have.
    async fn read_content(&self, offsets: &[Offset]) -> Result<Openings, Setback> {
        let mut openings = read_own(self.place.archive, self.place.ledger, offsets).await?;
        compacted::take_earlier_forms(self.place, &mut openings).await?;
        Ok(openings)
    }

    fn takes_content(&self, due: &Due) -> bool {
        due.wants_content() && self.may_have_content(&due.batch)
    }

    /// Whether the archive's settings let it have this batch's content.
    pub fn may_have_content(&self, batch: &SentBatch) -> bool {
        let settings = &self.place.archive.settings;
        settings.has_content && (settings.has_sealed || batch.send.sealing().is_none())
    }

    /// Whether the batch's content belonged in an earlier receipt.
    fn has_had_content(&self, due: &Due) -> bool {
        due.cause == Cause::TxnEnded || due.cause == Cause::Signed && self.direction == Direction::Sent
    }

    /// Selects these batches, and of a partner's batches only our own deliveries.
    pub fn selection(&self, due: &[Due]) -> Selection {
        let partition = self.place.ledger.partition;
        Selection {
            topic: self.place.topic.id.to_string(),
            partition: Some(partition),
            offsets: 0..=Offset::MAX,
            receiver: (self.direction == Direction::Received).then(|| self.place.archive.broker.ledgers.org.clone()),
            only: Some(due.iter().map(|due| (partition, due.batch.offsets())).collect()),
        }
    }

    /// Builds the receipt, and returns it with the batches whose content it includes.
    async fn export(&self, openings: Openings) -> Result<(Vec<u8>, Exported, Openings), ExportError> {
        let ledgers = &self.place.archive.broker.ledgers;
        let selection = self.selection(&self.due);
        let extent = if self.place.topic.has_files() { Extent::File } else { Extent::Exact };
        let global = ledgers.consensus.global().clone();
        let id = self.place.topic.id;
        blocking(move || export(&global, id, &selection, extent, openings)).await
    }

    /// Whether to keep waiting for a node that knows what was erased. We wait without limit while the topic exists. The
    /// replicas of a deleted topic may no longer have a link to us.
    fn can_learn_of_erasures(&self) -> bool {
        self.place.is_patient() || !self.place.archive.broker.ledgers.system().is_deleted(self.place.ledger.topic)
    }

    /// Selects the batches whose missing content is a loss. Fails while the content of any of them may still come.
    async fn missed<'d>(&self, absent: Vec<&'d Due>) -> Result<Vec<&'d Due>, Setback> {
        let node = &self.place.archive.broker.ledgers.consensus;
        let mut missed = Vec::new();
        let reachable_from = node.global().out_of_reach_before(self.place.ledger, node.org());
        let is_back_in_reach = |due: &Due| due.cause == Cause::Stored && *due.batch.offsets().end() >= reachable_from;
        for due in absent.into_iter().filter(|due| !self.has_had_content(due) && !is_back_in_reach(due)) {
            let erased = Erased::within(node, self.place.ledger, due.batch.offsets()).map_err(Setback::unavailable)?;
            missed.extend(erased.is_empty().then_some(due));
        }
        let offsets = Vec::from_iter(missed.iter().map(|due| due.batch.base_offset));
        let Some(first) = offsets.first() else { return Ok(missed) };
        let siblings = siblings::connectors(node);
        if !siblings.is_empty() && self.place.waited < ASKED_AGAIN_FOR {
            return Err(Setback::Unavailable(format!("the content at offset {first} is not here yet")));
        }
        if self.place.is_patient() {
            if let Some(sibling) = siblings.into_iter().find(|sibling| !node.responds(*sibling)) {
                return Err(Setback::Unavailable(format!("offset {first} may be at node {sibling}, which is down")));
            }
            // A node that is up can still fail to serve its copy, for example when its store is down or its clock
            // differs from ours.
            for (offset, found) in
                offsets.iter().zip(self.place.archive.whereabouts(self.place.ledger, &offsets).await?)
            {
                if let Whereabouts::At(sibling) | Whereabouts::PerhapsAt(sibling) = found {
                    return Err(Setback::Unavailable(format!(
                        "node {sibling} does not serve its copy of offset {offset}"
                    )));
                }
            }
        }
        missed.retain(|due| due.batch.base_offset >= self.kept_from);
        Ok(missed)
    }

    /// Returns a batch's manifest if the file's bytes are to be archived with this receipt. Each file is archived once.
    /// A partner's file is due after we have checked it, or when it goes out of reach.
    fn manifest_to_follow(&self, Due { batch, cause }: &Due, openings: &Openings) -> Result<Option<Manifest>, Setback> {
        let ledgers = &self.place.archive.broker.ledgers;
        let opening = openings.get(&batch.base_offset).filter(|_| batch.send.is_manifest() && *cause >= Cause::Checked);
        let Some(opening) = opening else { return Ok(None) };
        let checked =
            ledgers.consensus.global().stated(self.place.ledger, Level::Checked, &ledgers.org, batch.base_offset);
        let is_unchecked = self.direction == Direction::Received && checked.map_err(Setback::unavailable)?.is_none();
        if is_unchecked && *cause != Cause::Stored {
            return Ok(None);
        }
        match &read_for_receipt(&opening.batch).map_err(Setback::Unavailable)?[..] {
            [Record { key: Some(name), value: Some(json), .. }] => {
                match Manifest::parse(name, json) {
                    // We have not checked the file because its manifest is invalid.
                    Err(_) if is_unchecked => Ok(None),
                    parsed => parsed.map(Some).map_err(Setback::unavailable),
                }
            }
            _ => Ok(None),
        }
    }

    /// Copies a file into the archive. Returns false if our nodes do not have all of it.
    async fn write_file(&self, batch: &SentBatch, manifest: &Manifest, name: &str) -> Result<bool, Setback> {
        let destination = &self.place.archive.destination;
        if destination.has(name).await? {
            return Ok(true);
        }
        let opening =
            Box::pin(OwnContent::open(&self.place.archive.broker.exchange, self.place.ledger, batch, manifest));
        let Some(mut content) = opening.await.map_err(Setback::unavailable)? else { return Ok(false) };
        let mut file = destination.create(name, manifest.size, manifest.sha256).await?;
        let copying = async {
            while !content.is_complete() {
                let Some(page) = Box::pin(content.next()).await.map_err(Setback::unavailable)? else {
                    return Ok(false);
                };
                file.write(page).await?;
            }
            Ok(true)
        };
        let copied: Result<bool, Setback> = copying.await;
        match copied {
            Ok(true) => file.finish().await?,
            _ => file.abandon().await,
        }
        copied
    }

    async fn alert(&self, reason: &str, lacking: &[&Due]) {
        let Some(first) = lacking.iter().map(|due| due.batch.base_offset).min() else { return };
        self.place.alert(reason, first, lacking.len()).await;
    }
}

/// Reads the batches at these ascending offsets from our nodes, leaving out batches that none of them has.
pub(super) async fn read_own(archive: &Archive, ledger: LedgerId, offsets: &[Offset]) -> Result<Openings, Setback> {
    let mut openings = Openings::new();
    let mut next = 0;
    while next < offsets.len() {
        for opening in read_first_own(archive, ledger, &offsets[next..]).await? {
            openings.extend(opening.map(|opening| (offsets[next], opening)));
            next += 1;
        }
    }
    Ok(openings)
}

/// Reads as many of the first batches at these ascending offsets as fit into memory together, and at least one. A batch
/// that our nodes do not have is `None`.
pub(super) async fn read_first_own(
    archive: &Archive,
    ledger: LedgerId,
    offsets: &[Offset],
) -> Result<Vec<Option<Opening>>, Setback> {
    let read = Box::pin(own_openings(&archive.broker.exchange, ledger, offsets, Instant::now() + READ_TIMEOUT));
    read.await.map_err(|refusal| Setback::Unavailable(format!("our store: {refusal:?}")))
}

/// Exports a receipt with as much content as possible. A batch that its sender has made unreadable is included with its
/// evidence only.
fn export(
    global: &GlobalLedger,
    id: TopicId,
    selection: &Selection,
    extent: Extent,
    mut openings: Openings,
) -> Result<(Vec<u8>, Exported, Openings), ExportError> {
    while !openings.is_empty() {
        match export_content_in_memory(global, id, selection, extent, read_for_receipt, &openings) {
            Ok((receipt, exported)) => return Ok((receipt, exported, openings)),
            // Compaction has left no record in these batches, so export only the evidence.
            Err(ExportError::NoContent) => break,
            Err(ExportError::DoesNotVerify(VerifyError::Content { offset, .. })) => {
                let unreadable = openings.range(..=offset).next_back().map(|(first, _)| *first);
                openings.retain(|first, _| unreadable.is_some_and(|unreadable| *first != unreadable));
            }
            Err(error) => return Err(error),
        }
    }
    let mut receipt = Vec::new();
    let exported = export_bundle(global, selection, |piece| {
        receipt.extend(piece);
        Ok(())
    })?;
    Ok((receipt, exported, openings))
}
