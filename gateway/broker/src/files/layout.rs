//! This module defines the notes of an upload, and works out the order of a file's chunks. Notes are payloads, so the
//! topic's readers can see them.

use super::FileError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use waybill_ledger::manifest::Metadata;
use waybill_ledger::partition::Reader;
use waybill_types::files::Chunk;
use waybill_types::merkle::{Frontier, leaf_hash};
use waybill_types::{Digest, Height, Offset};

/// The most parts of one upload, as in S3.
pub const PARTS_MAX: u16 = 10_000;

/// The facts about a file that are known before its bytes are written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// The file's name within its topic.
    pub name: String,
    /// The metadata that goes into the file's manifest.
    pub metadata: Metadata,
    /// Attributes that only the upload keeps, such as a token by which its client finds it again.
    pub attributes: Metadata,
}

/// A finished part of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// From 1 to [`PARTS_MAX`].
    pub number: u16,
    /// In bytes.
    pub size: u64,
    /// Whatever its writer has noted, such as checksums.
    pub attributes: Metadata,
    /// When it was finished, in milliseconds since 1970.
    pub time_ms: u64,
    pub(super) run: Run,
}

/// Consecutive chunks of one writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    pub writer: u64,
    pub first: u32,
    pub count: u32,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Note {
    /// The first batch of a file. A file with at most one chunk has no such note.
    Opening(Description),
    Part(Part),
    /// The file's runs of chunks, in order. No writer appears twice.
    Layout(Vec<Run>),
}

/// The runs of a file by their writers, each with its place among them.
pub(super) struct Places(HashMap<u64, (usize, Run)>);

impl Places {
    pub fn new(runs: &[Run]) -> Self {
        Places(runs.iter().enumerate().map(|(place, run)| (run.writer, (place, *run))).collect())
    }

    /// Returns the key by which a chunk is sorted within the file, or `None` if the chunk does not belong to the file.
    pub fn of(&self, chunk: Chunk) -> Option<(usize, u32)> {
        let (place, run) = self.0.get(&chunk.writer)?;
        (chunk.index.checked_sub(run.first)? < run.count).then_some((*place, chunk.index))
    }
}

/// Where a file's bytes are.
#[derive(Debug)]
pub(super) struct Layout {
    /// The offset of each chunk, and the position in the file after its last byte.
    pub chunks: Vec<(Offset, u64)>,
    pub root: Digest,
    pub in_place: bool,
}

impl Layout {
    /// Looks up the file's chunks on the ledger. If two chunks claim the same position, the first counts, so a later
    /// chunk cannot change the file.
    pub async fn find(reader: &Reader, file: Offset, runs: &[Run]) -> Result<Self, FileError> {
        let places = Places::new(runs);
        let count: u64 = runs.iter().map(|run| u64::from(run.count)).sum();
        let mut found = BTreeMap::new();
        let mut pieces = reader.pieces([file], Height::MAX);
        while (found.len() as u64) < count {
            for entry in pieces.next().ok_or(FileError::Mismatch)?? {
                if let Some(chunk) = entry.chunk()
                    && let Some(place) = places.of(chunk)
                {
                    found.entry(place).or_insert((entry.base_offset, chunk, entry.send.commitment));
                }
            }
            tokio::task::coop::consume_budget().await;
        }
        let mut chunks = Vec::new();
        let mut tree = Frontier::default();
        let mut end = 0;
        let mut in_place = false;
        for (offset, chunk, commitment) in found.into_values() {
            end += u64::from(chunk.size_bytes);
            in_place |= chunk.in_place;
            chunks.push((offset, end));
            tree.push(leaf_hash(&commitment.0.0));
        }
        Ok(Layout { chunks, root: tree.root(), in_place })
    }

    pub fn size(&self) -> u64 {
        self.chunks.last().map_or(0, |(_, end)| *end)
    }
}
