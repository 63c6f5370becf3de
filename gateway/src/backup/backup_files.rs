//! The files of a backup in its folder or bucket.
//!
//! ```text
//! waybill-backup               the index. Replacing it is what completes a run
//! waybill-backup.unfinished    how far an interrupted run has come
//! pieces/HASH                  written before an index names them, and removed after none does
//! ```

use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_connector::backup::Destination;
use waybill_node::backup::{BackupRequest, Index, IndexError, Piece, Signed};
use waybill_types::hex;

const INDEX: &str = "waybill-backup";
const UNFINISHED: &str = "waybill-backup.unfinished";
const PIECES: &str = "pieces";
/// How much of the earlier pieces each run reads back, from a random one on.
const SAMPLED_BYTES: u64 = 64 << 20;

/// A place for the backup of one node. Errors are messages for the operator.
#[derive(Clone, Debug, derive_more::Display)]
pub struct BackupFiles(Destination);

/// What a run has found before it begins.
pub struct Checked {
    /// What to ask of the node.
    pub request: BackupRequest,
    /// The files of the index and of the unfinished one, as they were.
    found: [Option<Bytes>; 2],
}

/// What a run has left.
#[derive(Clone, Copy, Debug)]
pub struct Updated {
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// Its size.
    pub size_bytes: u64,
    /// The size of the pieces that were removed.
    pub removed_bytes: u64,
}

impl BackupFiles {
    /// A path, or the address of a bucket whose credentials are in the environment.
    pub fn new(address: &str) -> Result<Self, String> {
        Destination::new(address, &|name| std::env::var(name).ok()).map(BackupFiles)
    }

    /// The index of the last whole backup.
    pub(super) async fn index(&self) -> Result<Signed, String> {
        let Some(file) = self.0.read(INDEX).await? else {
            return Err(match self.0.read(UNFINISHED).await? {
                Some(_) => format!("{self} has no complete backup: the first `waybill backup` to it did not finish"),
                None => format!("{self} has no backup: name the folder or bucket that `waybill backup` was given"),
            });
        };
        Signed::open(&file).map_err(|error| format!("{self}/{INDEX} {error}: use another copy of the backup"))
    }

    /// Reads a piece. The inner error says that it is missing or damaged.
    pub(super) async fn piece(&self, piece: Piece) -> Result<Result<Bytes, String>, String> {
        Ok(match self.0.read(&name(piece)).await? {
            Some(bytes) if Piece::of(&bytes) == piece => Ok(bytes),
            Some(_) => Err(format!("{self}/{} is damaged", name(piece))),
            None => Err(format!("{self}/{} is missing", name(piece))),
        })
    }

    /// Finds out which pieces are missing or damaged. It reads a sample of them, or with `verifies` all. With `starts_anew`, a damaged
    /// index is passed over.
    pub async fn check(&self, verifies: bool, starts_anew: bool) -> Result<Checked, String> {
        let (found, mut request, mut pieces) = (self.indexes().await?, BackupRequest::default(), Vec::new());
        for (file, name) in
            found.iter().zip([INDEX, UNFINISHED]).filter_map(|(file, name)| Some((file.as_ref()?, name)))
        {
            match Signed::open(file) {
                Ok(Signed { index, .. }) => {
                    pieces.extend(index.pieces());
                    request.indexes.push(file.clone());
                }
                Err(IndexError::Damaged) if starts_anew || name == UNFINISHED => {}
                Err(IndexError::Damaged) => {
                    let remedy = "If it was this node's, `--anew` replaces it with a complete new one";
                    return Err(format!("{self}/{name} is damaged, so the backup there cannot be restored. {remedy}"));
                }
                Err(error @ IndexError::Later) => return Err(format!("{self}/{name} {error}: use that release")),
            }
        }
        pieces.sort_by_key(|piece| piece.digest);
        pieces.dedup();
        let random = ring::rand::generate(&ring::rand::SystemRandom::new()).map(|it| u32::from_be_bytes(it.expose()));
        let first = random.unwrap_or_default() as usize % pieces.len().max(1);
        pieces.rotate_left(first);
        let (sizes, mut read_bytes) = (self.0.list(PIECES).await?, 0);
        for piece in pieces {
            let mut is_usable = sizes.get(&piece.digest.to_string()) == Some(&piece.size_bytes);
            if is_usable && (verifies || read_bytes < SAMPLED_BYTES) {
                read_bytes += piece.size_bytes;
                is_usable = self.piece(piece).await?.is_ok();
            }
            request.unusable.extend((!is_usable).then_some(piece.digest));
        }
        Ok(Checked { request, found })
    }

    /// To be called once the node has given this run its turn: until then another one may have changed everything.
    pub async fn check_unchanged(&self, checked: &Checked) -> Result<(), String> {
        match self.indexes().await? == checked.found {
            true => Ok(()),
            false => Err(format!("another backup has written to {self} meanwhile: try again")),
        }
    }

    /// Stores a new piece.
    pub async fn add(&self, piece: Bytes) -> Result<(), String> {
        self.0.write(&name(Piece::of(&piece)), piece).await
    }

    /// Stores the index of an unfinished run.
    pub async fn note_progress(&self, index: Bytes) -> Result<(), String> {
        self.0.write(UNFINISHED, index).await
    }

    /// Makes this index the backup's, and removes the pieces that it does not name.
    pub async fn complete(&self, file: Bytes) -> Result<Updated, String> {
        let index: Index = Signed::open(&file).map_err(|error| format!("the index from the node {error}"))?.index;
        let sizes = self.0.list(PIECES).await?;
        if let Some(piece) =
            index.pieces().find(|piece| sizes.get(&piece.digest.to_string()) != Some(&piece.size_bytes))
        {
            return Err(format!("{self}/{} has vanished during the run: try again", name(piece)));
        }
        self.0.write(INDEX, file).await?;
        self.0.remove(UNFINISHED).await?;
        let named: BTreeSet<_> = index.pieces().map(|piece| piece.digest.to_string()).collect();
        // A write that was interrupted leaves `HASH.new`. Files with other names are not ours.
        let is_piece = |name: &str| hex::decode_array::<32>(name.strip_suffix(".new").unwrap_or(name)).is_some();
        let mut removed_bytes = 0;
        for (name, size_bytes) in sizes.iter().filter(|(name, _)| is_piece(name) && !named.contains(*name)) {
            self.0.remove(&format!("{PIECES}/{name}")).await?;
            removed_bytes += size_bytes;
        }
        Ok(Updated { time_ms: index.time_ms, size_bytes: index.pieces().map(|it| it.size_bytes).sum(), removed_bytes })
    }

    async fn indexes(&self) -> Result<[Option<Bytes>; 2], String> {
        Ok([self.0.read(INDEX).await?, self.0.read(UNFINISHED).await?])
    }
}

fn name(piece: Piece) -> String {
    format!("{PIECES}/{}", piece.digest)
}
