//! This module reads a file that the organisation has sent or signed for. It uses only our own nodes, so it still works
//! after a revocation or a deletion.

use super::FileError;
use super::file::hash;
use super::layout::{Note, Places, Run};
use crate::exchange::Exchange;
use crate::exchange::disclose::own_pieces;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::global::SentBatch;
use waybill_ledger::manifest::Manifest;
use waybill_node::own_batches;
use waybill_types::digest::Hasher;
use waybill_types::files::PieceKind;
use waybill_types::{Digest, LedgerId, Offset};

const TIMEOUT: Duration = Duration::from_secs(30);
const CHUNKS_AT_ONCE: usize = 4;

/// The bytes of a file, in order. The caller decides who may have them.
pub struct OwnContent<'a> {
    exchange: &'a Exchange,
    ledger: LedgerId,
    /// The offsets of the chunks that are left, the last one first.
    chunks: Vec<Offset>,
    /// The position in the file and the offset of every chunk, in order.
    starts: Vec<(u64, Offset)>,
    sha256: Digest,
    /// `None` once the whole file has matched its manifest.
    hasher: Option<Hasher>,
}

impl<'a> OwnContent<'a> {
    /// Opens the file whose manifest is in `batch`. Returns `None` if our nodes no longer know which chunks make up the
    /// file.
    pub async fn open(
        exchange: &'a Exchange,
        ledger: LedgerId,
        batch: &SentBatch,
        manifest: &Manifest,
    ) -> Result<Option<Self>, FileError> {
        let hasher = Some(Hasher::untagged());
        let mut content =
            OwnContent { exchange, ledger, chunks: Vec::new(), starts: Vec::new(), sha256: manifest.sha256, hasher };
        let runs = match manifest.layout {
            None => vec![Run { count: manifest.chunks.try_into().unwrap_or(u32::MAX), ..Run::default() }],
            Some(offset) => match content.read(&[offset]).await?.map(|note| serde_json::from_slice(&note.concat())) {
                Some(Ok(Note::Layout(runs))) => runs,
                _ => return Ok(None),
            },
        };
        let places = Places::new(&runs);
        let mut found = BTreeMap::new();
        for piece in exchange.ledgers.consensus.global().pieces_of(ledger, batch)? {
            if let Some(PieceKind::Chunk(chunk)) = piece.send.piece.map(|it| it.kind)
                && let Some(place) = places.of(chunk).filter(|place| !found.contains_key(place))
            {
                found.insert(place, (piece.base_offset, chunk.size_bytes));
            }
        }
        let mut size = 0;
        for (offset, size_bytes) in found.into_values() {
            content.starts.push((size, offset));
            size += u64::from(size_bytes);
        }
        content.chunks = content.starts.iter().rev().map(|(_, offset)| *offset).collect();
        Ok((size == manifest.size).then_some(content))
    }

    /// Whether all bytes have been read, and match the manifest.
    pub fn is_complete(&self) -> bool {
        self.hasher.is_none()
    }

    /// Returns the next bytes, or `None` if they are gone or erased, or if the file does not match its manifest.
    pub async fn next(&mut self) -> Result<Option<Vec<Bytes>>, FileError> {
        let mut offsets = self.chunks.split_off(self.chunks.len().saturating_sub(CHUNKS_AT_ONCE));
        offsets.reverse();
        let (Some(page), Some(hasher)) = (self.read(&offsets).await?, self.hasher.clone()) else { return Ok(None) };
        let hasher = hash(hasher, page.clone()).await?;
        if self.chunks.is_empty() && hasher.clone().finish() != self.sha256 {
            return Ok(None);
        }
        self.hasher = (!self.chunks.is_empty()).then_some(hasher);
        Ok(Some(page))
    }

    /// Returns the bytes from `position` to the end of their chunk, or `None` if there are none, or they are gone or
    /// erased. The chunk is verified against the ledger, but not against the manifest's SHA-256.
    pub async fn read_at(&self, position: u64) -> Result<Option<Bytes>, FileError> {
        let before = &self.starts[..self.starts.partition_point(|(start, _)| *start <= position)];
        let Some((start, offset)) = before.last() else { return Ok(None) };
        let skipped = (position - start) as usize;
        let chunk = self.read(&[*offset]).await?.and_then(|mut chunks| chunks.pop());
        Ok(chunk.filter(|chunk| skipped < chunk.len()).map(|chunk| chunk.slice(skipped..)))
    }

    /// The values of these pieces, in this order, if all are here.
    async fn read(&self, offsets: &[Offset]) -> Result<Option<Vec<Bytes>>, FileError> {
        let mut entries = Vec::new();
        for offset in offsets {
            let entry = own_batches::entry_at(&self.exchange.ledgers.consensus, self.ledger, *offset);
            entries.extend(entry.map_err(crate::exchange::deliver::internal)?);
        }
        entries.sort_by_key(|entry| entry.base_offset);
        let copies = own_pieces(self.exchange, &entries, Instant::now() + TIMEOUT).await?;
        let values: BTreeMap<_, _> = entries
            .iter()
            .zip(copies)
            .filter_map(|(entry, copy)| Some((entry.base_offset, copy?.batch.as_single()?.1)))
            .collect();
        Ok(offsets.iter().map(|offset| values.get(offset).cloned()).collect())
    }
}
