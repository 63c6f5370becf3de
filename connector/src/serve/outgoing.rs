//! This module splits a response into chunks for the socket, and tracks which batches have been written completely.

use super::body::{ChunkSender, ReceiverGone};
use super::gate::AccessCheck;
use crate::model::BatchRef;
use bytes::{Bytes, BytesMut};
use metrics::counter;
use waybill_types::Offset;

/// Pieces below this size are coalesced, so that many small batches take one write.
const COPY_BELOW_BYTES: usize = 16 << 10;

/// Outgoing chunks, and the batches that they complete.
pub(super) struct Outgoing {
    chunks: ChunkSender,
    chunk_bytes: usize,
    /// The permission check for the batch of the last piece. All batches are of one topic, so one check covers a chunk
    /// with several batches.
    question: Option<AccessCheck>,
    pending: BytesMut,
    sent_chunks: usize,
    /// Served offset ranges, each with the number of chunks after which its last byte is out.
    ends: Vec<(Offset, Offset, usize)>,
}

impl Outgoing {
    pub fn new(chunks: ChunkSender, chunk_bytes: usize, question: Option<AccessCheck>) -> Self {
        let chunk_bytes = chunk_bytes.max(1);
        Outgoing { chunks, chunk_bytes, question, pending: BytesMut::new(), sent_chunks: 0, ends: Vec::new() }
    }

    /// Sets the permission check for the bytes that follow, or `None` if they are not a payload. Earlier payloads must
    /// have been [served](Self::served) first.
    pub fn check_by(&mut self, question: Option<AccessCheck>) {
        self.question = question;
    }

    /// Queues a piece of the batch at this offset.
    pub async fn push(&mut self, mut piece: Bytes, offset: Offset) -> Result<(), ReceiverGone> {
        #[cfg(feature = "misbehave")]
        crate::misbehave::spoil(&mut piece);
        self.question.iter_mut().for_each(|question| question.offset = offset);
        if piece.len() < COPY_BELOW_BYTES.min(self.chunk_bytes) {
            self.pending.extend_from_slice(&piece);
            if self.pending.len() < self.chunk_bytes {
                return Ok(());
            }
            return self.flush().await;
        }
        self.flush().await?;
        while !piece.is_empty() {
            let chunk = piece.split_to(piece.len().min(self.chunk_bytes));
            self.send(chunk).await?;
        }
        Ok(())
    }

    pub async fn flush(&mut self) -> Result<(), ReceiverGone> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let chunk = self.pending.split().freeze();
        self.send(chunk).await
    }

    async fn send(&mut self, chunk: Bytes) -> Result<(), ReceiverGone> {
        let bytes = chunk.len() as u64;
        self.chunks.send(chunk, self.question.clone()).await?;
        self.sent_chunks += 1;
        counter!("waybill_connector_served_bytes_total").increment(bytes);
        Ok(())
    }

    /// Records that all of `batch` has been pushed.
    pub fn note_end(&mut self, batch: &BatchRef) {
        let unsent = usize::from(!self.pending.is_empty());
        self.ends.push((batch.first, batch.last, self.sent_chunks + unsent));
    }

    /// The ranges of offsets whose last bytes, the salts, went to the socket.
    pub async fn served(&mut self) -> Vec<(Offset, Offset)> {
        let written = self.chunks.written(self.sent_chunks).await;
        let mut ranges: Vec<(Offset, Offset)> = Vec::new();
        for (first, last, _) in self.ends.drain(..).filter(|(.., chunks)| *chunks <= written) {
            match ranges.last_mut() {
                Some(range) if range.1.checked_add(1) == Some(first) => range.1 = last,
                _ => ranges.push((first, last)),
            }
        }
        ranges
    }
}
