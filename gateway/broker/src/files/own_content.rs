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
        let mut content = OwnContent { exchange, ledger, chunks: Vec::new(), sha256: manifest.sha256, hasher };
        let runs = match manifest.layout {
            None => vec![Run { count: manifest.chunks.try_into().unwrap_or(u32::MAX), ..Run::default() }],
            Some(offset) => match content.read(&[offset]).await?.map(|note| serde_json::from_slice(&note.concat())) {
                Some(Ok(Note::Layout(runs))) => runs,
                _ => return Ok(None),
            },
        };
        let places = Places::new(&runs);
        let mut found = BTreeMap::new();
        let mut size = 0;
        for piece in exchange.ledgers.consensus.global().pieces_of(ledger, batch)? {
            if let Some(PieceKind::Chunk(chunk)) = piece.send.piece.map(|it| it.kind)
                && let Some(place) = places.of(chunk).filter(|place| !found.contains_key(place))
            {
                found.insert(place, piece.base_offset);
                size += u64::from(chunk.size_bytes);
            }
        }
        content.chunks = found.into_values().rev().collect();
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
