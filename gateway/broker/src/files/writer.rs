//! This module cuts a file's bytes into chunks, and publishes the file's pieces.

use super::file::compute;
use super::layout::{Note, Run};
use super::{Commit, Description, File, FileError, FileTopic, PARTS_MAX, Part, Prepared, TIMEOUT};
use crate::exchange::publish::{Batch, acknowledge};
use crate::topics::install::check_for_files;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_connector::{Acks, Extent, InPlace};
use waybill_ledger::manifest::{self, Metadata};
use waybill_ledger::state_machine::UPLOADS_PER_ORGANISATION_MAX;
use waybill_node::contracts;
use waybill_node::ledgers::Partition;
use waybill_node::policy::ordering;
use waybill_node::policy::settings::min_insync;
use waybill_node::registry::member_limits;
use waybill_protocol::batch::Canonical;
use waybill_protocol::error::{Failure, Refusal};
use waybill_tasks::Job;
use waybill_types::access::PartnerOperation;
use waybill_types::digest::Hasher;
use waybill_types::files::{CHUNK_BYTES, Chunk, DropReason, Piece, PieceKind};
use waybill_types::{Offset, Outcome, Rejection};

/// How many of a writer's chunks may be stored but not yet sequenced. Such chunks take no memory, so the limit can be
/// high enough to cover a long round trip.
const ORDERING_MAX: usize = 256;
/// How long a piece waits for a partition that has yet to apply a permission, or to find its quorum.
const WRITABLE_WITHIN: Duration = Duration::from_secs(5);
const WRITABLE_POLL: Duration = Duration::from_millis(50);

/// Resolves to a piece's offset once this node has it on its ledger.
pub(super) struct PendingPieceOffset(Job<Result<Offset, FileError>>);

impl PendingPieceOffset {
    pub async fn offset(self) -> Result<Offset, FileError> {
        self.0.await.map_err(|_| Refusal::NotLeader)?
    }
}

/// Takes the bytes of a file, or of one part. After an error, or a call that was cancelled, it is of no further use.
pub struct Writer {
    pub(super) topic: FileTopic,
    pub(super) description: Description,
    /// `None` before the file's first batch.
    pub(super) file: Option<Offset>,
    /// Whether this is the upload's only writer, so that dropping it abandons the upload.
    pub(super) is_alone: bool,
    /// The chunks that earlier writers wrote, if this writer resumes an upload.
    pub(super) earlier: Vec<Run>,
    pub(super) run: Run,
    /// The hash of all bytes so far, or `None` if the writer writes a part.
    pub(super) hasher: Option<Hasher>,
    pub(super) position: u64,
    /// The chunk that is being filled. A full chunk is sent only when more bytes arrive, so that a file of one chunk
    /// needs no opening note.
    buffer: Bytes,
    ordering: VecDeque<PendingPieceOffset>,
}

impl Writer {
    pub(super) fn new(topic: FileTopic, description: Description, file: Option<Offset>) -> Self {
        let is_alone = file.is_none();
        let hasher = Some(Hasher::untagged());
        Writer {
            topic,
            description,
            file,
            is_alone,
            earlier: Vec::new(),
            run: Run::default(),
            hasher,
            position: 0,
            buffer: Bytes::default(),
            ordering: VecDeque::new(),
        }
    }

    /// Returns the number of bytes written, including those from before the upload was
    /// [resumed](super::Upload::resume).
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the upload's id, which is known once the file's first batch has been sequenced.
    pub fn id(&self) -> Option<Offset> {
        self.file
    }

    /// Appends bytes. It waits for memory and for the user's quota, but not until they are durable.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), FileError> {
        const FULL: usize = CHUNK_BYTES as usize;
        self.position += bytes.len() as u64;
        while !bytes.is_empty() {
            if self.buffer.len() == FULL {
                if self.file.is_none() {
                    self.file = Some(self.topic.note(None, &Note::Opening(self.description.clone())).await?);
                }
                Box::pin(self.send_chunk()).await?;
            }
            let more = bytes.split_to(bytes.len().min(FULL - self.buffer.len()));
            self.buffer = match std::mem::take(&mut self.buffer) {
                buffer if buffer.is_empty() => more,
                buffer => {
                    let mut buffer = BytesMut::from(buffer);
                    buffer.extend_from_slice(&more);
                    buffer.freeze()
                }
            };
        }
        Ok(())
    }

    /// Makes the file appear, unless the topic's contract [quarantines](File::entry) it.
    pub async fn commit(self, commit: Commit) -> Result<File, FileError> {
        self.prepare(commit).await?.submit().await?.file().await
    }

    /// Performs the first step of a [commit](Self::commit), for a caller that decides in which order files appear. When
    /// it returns, all chunks have been sequenced.
    ///
    /// A file of one chunk that was not [begun](FileTopic::begin) is abandoned unless it is submitted within two
    /// minutes.
    pub async fn prepare(mut self, commit: Commit) -> Result<Prepared, FileError> {
        Box::pin(self.flush()).await?;
        let runs: Vec<_> = self.earlier.iter().copied().chain([self.run]).filter(|run| run.count > 0).collect();
        let prepared =
            Box::pin(self.topic.prepare(self.file, &self.description, runs, self.hasher.take(), commit)).await?;
        Ok(Prepared { writer: Some(self), ..prepared })
    }

    /// Makes the bytes a part of their upload, in place of an earlier one with this number.
    pub async fn finish_part(mut self, number: u16, attributes: Metadata) -> Result<Part, FileError> {
        if !(1..=PARTS_MAX).contains(&number) {
            return Err(FileError::Invalid(format!("parts are numbered from 1 to {PARTS_MAX}")));
        }
        Box::pin(self.flush()).await?;
        let time_ms = self.topic.log.ledgers().now_ms();
        let part = Part { number, size: self.position, attributes, time_ms, run: self.run };
        self.topic.note(self.file, &Note::Part(part.clone())).await.map(|_| part)
    }

    async fn flush(&mut self) -> Result<(), FileError> {
        if !self.buffer.is_empty() {
            self.send_chunk().await?;
        }
        while let Some(ordering) = self.ordering.pop_front() {
            self.file.get_or_insert(ordering.offset().await?);
        }
        Ok(())
    }

    async fn send_chunk(&mut self) -> Result<(), FileError> {
        while (self.ordering.len() >= ORDERING_MAX || self.ordering.front().is_some_and(|first| first.0.is_finished()))
            && let Some(ordering) = self.ordering.pop_front()
        {
            ordering.offset().await?;
        }
        let bytes = std::mem::take(&mut self.buffer);
        let mut hasher = self.hasher.take();
        let now_ms = self.topic.now_ms();
        let Run { writer, first, count } = self.run;
        let in_place = self.topic.original.is_some();
        let chunk = Chunk { writer, index: first + count, size_bytes: bytes.len() as u32, in_place };
        let (batch, hasher) = compute(bytes.len(), move || {
            hasher.iter_mut().for_each(|hasher| hasher.update(&bytes));
            (Canonical::single(now_ms, None, &bytes), hasher)
        })
        .await?;
        let piece = Piece { file: self.file, kind: PieceKind::Chunk(chunk) };
        self.ordering.push_back(self.topic.publish(batch.map_err(Refusal::from)?, piece).await?);
        self.hasher = hasher;
        self.run.count = count + 1;
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(file) = self.file.filter(|_| self.is_alone) {
            let log = self.topic.log.clone();
            let abandoning = async move { log.drop_files(vec![file], DropReason::Abandoned, None).await };
            self.topic.log.exchange.tasks.job("file-abandon", abandoning);
        }
    }
}

impl FileTopic {
    pub(super) fn now_ms(&self) -> i64 {
        self.log.ledgers().now_ms() as i64
    }

    pub(super) async fn note(&self, file: Option<Offset>, note: &Note) -> Result<Offset, FileError> {
        let batch = Canonical::single(self.now_ms(), None, &manifest::padded(note, 0)).map_err(Refusal::from)?;
        Box::pin(self.publish(batch, Piece { file, kind: PieceKind::Note })).await?.offset().await
    }

    /// Queues a piece as a producer's batch with `acks=all`. A guard that has failed is [`FileError::ConditionFailed`].
    pub(super) async fn publish(
        &self,
        mut canonical: Canonical,
        piece: Piece,
    ) -> Result<PendingPieceOffset, FileError> {
        let exchange = self.log.exchange.clone();
        let size_bytes = canonical.facts().size_bytes;
        self.charge(PartnerOperation::Write, size_bytes as usize).await;
        let partition = self.writable().await?;
        let mut declaration = None;
        member_limits::check_room(&exchange.ledgers, &partition.topic)?;
        if let (PieceKind::Manifest { .. }, Some(module)) = (piece.kind, partition.replica.reader.contract()) {
            check_for_files(&module)?;
            let user = self.session.as_ref().and_then(|session| session.context.principal.logged_in());
            let count = |series, tally| _ = self.session.as_ref().map(|session| session.detection().add(series, tally));
            let prepared = contracts::payloads::prepare(
                &exchange.ledgers,
                &exchange.denials,
                &partition,
                module,
                user,
                canonical,
                &count,
            );
            (canonical, declaration) = Box::pin(prepared).await.map(|(batch, declared)| (batch, Some(declared)))?;
        }
        let room = self.files.room.clone().acquire_many_owned(size_bytes).await.map_err(|_| Refusal::Internal)?;
        let acks = Acks::All(min_insync(&partition.topic.policy.settings));
        let after = partition.replica.reader.executed_height();
        let in_place = match (piece.kind, self.original.clone()) {
            (PieceKind::Chunk(Chunk { index, size_bytes, .. }), Some(original)) => {
                let extent = Extent { original, position: u64::from(index) * u64::from(CHUNK_BYTES), size_bytes };
                // One byte follows the value, because a record ends with the number of its headers.
                Some(Box::new(InPlace { extent, tail_bytes: 1 }))
            }
            _ => None,
        };
        let batch = Batch { canonical, acks, txn_number: None, declaration, piece: Some(Box::new(piece)), in_place };
        let publication = exchange.publisher(&partition)?.publish(batch, room)?;
        metrics::counter!("waybill_produced_bytes_total").increment(size_bytes.into());
        // Await the outcome in a separate job. Erasures wait for undecided batches, and the client may pause for a long
        // time before it asks for the outcome.
        Ok(PendingPieceOffset(self.log.exchange.tasks.job("file-piece", async move {
            let since = Instant::now();
            let deadline = Instant::now() + TIMEOUT;
            let replica = &partition.replica;
            let executed = exchange.quorums.wait(&partition, since, deadline, publication.executed()).await;
            let (executed, commitment) = executed.map_err(|error| FileError::Unavailable(error.to_string()))??;
            let offset = match executed.outcome {
                Outcome::Rejected(Rejection::ContractDenied) => {
                    return Err(FileError::Denied(Box::pin(contracts::denial(&partition, after, commitment)).await));
                }
                Outcome::Rejected(rejection) => return Err(rejected(rejection)),
                outcome => acknowledge(outcome)?,
            };
            let node = &exchange.ledgers.consensus;
            if !ordering::is_in_force(node, replica) {
                Box::pin(ordering::await_in_force(node, replica, deadline))
                    .await
                    .map_err(|reason| FileError::Unavailable(reason.into()))?;
            }
            // A separate connector can know the outcome before our replica does.
            let mut progress = replica.progress();
            while replica.reader.log_end_offset() <= offset {
                timeout_at(deadline, progress.changed())
                    .await
                    .ok()
                    .and_then(Result::ok)
                    .ok_or(Refusal::RequestTimedOut)?;
            }
            Ok(offset)
        })))
    }

    pub(super) async fn writable(&self) -> Result<Partition, FileError> {
        let arrived_at = Instant::now();
        loop {
            let partition = self.allow(PartnerOperation::Write)?;
            let writable = self.log.exchange.check_writable(&partition, &*partition.config()?, arrived_at).await;
            // A new organisation must first agree on the secret from which names' slots are computed.
            match writable.and(self.log.ledgers().organisation().secret().ok_or(Refusal::NotLeader.into())) {
                Err(Failure { refusal: Refusal::NotLeader | Refusal::QuorumUnavailable, .. })
                    if arrived_at.elapsed() < WRITABLE_WITHIN =>
                {
                    sleep(WRITABLE_POLL).await
                }
                writable => return Ok(writable.map(|_| partition)?),
            }
        }
    }
}

pub(super) fn rejected(rejection: Rejection) -> FileError {
    match rejection {
        Rejection::UploadNotOpen => FileError::NoUpload,
        Rejection::NameChanged => FileError::ConditionFailed,
        Rejection::TooManyUploads => FileError::Invalid(format!(
            "the organisation has {UPLOADS_PER_ORGANISATION_MAX} open uploads on this topic: complete or abort some"
        )),
        _ => acknowledge(Outcome::Rejected(rejection)).err().unwrap_or(Refusal::Internal).into(),
    }
}
