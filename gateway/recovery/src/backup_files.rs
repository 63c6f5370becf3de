//! Reads and writes the files of a backup in its folder or bucket.
//!
//! ```text
//! waybill-backup               the index. Replacing it is what completes a run
//! waybill-backup.unfinished    how far an interrupted run has come
//! waybill-backup.successors    the root's changes of its nodes, if a successor was made since the backup's last run
//! pieces/HASH                  written before an index names them, and removed after none does
//! ```

use bytes::Bytes;
use std::collections::BTreeSet;
use waybill_connector::backup::{Destination, DestinationError};
use waybill_node::backup::{BackupRequest, Index, IndexError, Piece, Signed};
use waybill_storage::hint::Hint;
use waybill_types::{Codec, NetworkChange, hex};

const INDEX: &str = "waybill-backup";
const UNFINISHED: &str = "waybill-backup.unfinished";
const SUCCESSORS: &str = "waybill-backup.successors";
const PIECES: &str = "pieces";
/// How many bytes of the earlier pieces each run reads back to check them, starting at a random piece.
const SAMPLED_BYTES: u64 = 64 << 20;

/// A place for the backup of one node.
#[derive(Clone, Debug, derive_more::Display)]
pub struct BackupFiles(Destination);

/// The state of a backup as a run found it before starting.
pub struct Checked {
    /// What to ask of the node.
    pub request: BackupRequest,
    /// The contents of the index and of the unfinished index, as they were found.
    found: [Option<Bytes>; 2],
}

/// The result of a completed run.
#[derive(Clone, Copy, Debug)]
pub struct Updated {
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// The total size of the backup's pieces.
    pub size_bytes: u64,
    /// The size of the pieces that were removed.
    pub removed_bytes: u64,
}

/// Why a backup cannot be written or read. Its text is for the operator.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The address is invalid, or the storage has failed.
    #[error(transparent)]
    Storage(#[from] DestinationError),
    /// The operator has named the wrong place.
    #[error("{0} has no backup: name the folder or bucket that `waybill backup` was given")]
    NoBackup(String),
    /// No run has been completed there.
    #[error("{0} has no complete backup: the first `waybill backup` to it did not finish")]
    Unfinished(String),
    /// A restore cannot read the index.
    #[error("{0} {1}: use another copy of the backup")]
    IndexUnreadable(String, IndexError),
    /// The index is damaged, so a run cannot tell whose backup it would replace.
    #[error(
        "{0} is damaged, so the backup there cannot be restored. If it was this node's, `--anew` replaces it with a complete new one"
    )]
    IndexDamaged(String),
    /// A later release has written the index.
    #[error("{0} {reason}: use that release", reason = IndexError::Later)]
    LaterRelease(String),
    /// The node has sent an index that this program cannot read.
    #[error("the index from the node {0}")]
    NodeSent(IndexError),
    /// A piece does not match its hash.
    #[error("{0} is damaged")]
    PieceDamaged(String),
    /// The index names a piece that is not there.
    #[error("{0} is missing")]
    PieceMissing(String),
    /// Something else has removed a piece.
    #[error("{0} has vanished during the run: try again")]
    PieceVanished(String),
    /// Two runs have overlapped.
    #[error("another backup has written to {0} meanwhile: try again")]
    Overtaken(String),
}

impl BackupFiles {
    /// Whether a folder has a finished backup.
    pub fn are_in(folder: &std::path::Path) -> bool {
        folder.join(INDEX).exists()
    }

    /// Opens a path, or the address of a bucket whose credentials are in the environment.
    pub fn new(address: &str) -> Result<Self, BackupError> {
        Ok(Destination::new(address, &|name| std::env::var(name).ok()).map(BackupFiles)?)
    }

    /// Returns the backup's address, in a form that does not depend on the working directory.
    pub fn absolute_address(&self) -> String {
        let address = self.to_string();
        std::fs::canonicalize(&address).map_or(address, |path| path.display().to_string())
    }

    /// The index of the last whole backup.
    pub(super) async fn index(&self) -> Result<Signed, BackupError> {
        let Some(file) = self.0.read(INDEX).await? else {
            return Err(match self.0.read(UNFINISHED).await? {
                Some(_) => BackupError::Unfinished(self.to_string()),
                None => BackupError::NoBackup(self.to_string()),
            });
        };
        Signed::open(&file).map_err(|error| BackupError::IndexUnreadable(self.path(INDEX), error))
    }

    /// Returns the changes that [`note_successor`](Self::note_successor) has stored, without verifying them. A damaged
    /// file counts as empty.
    pub(super) async fn successors(&self) -> Result<Vec<NetworkChange>, BackupError> {
        let Some(file) = self.0.read(SUCCESSORS).await? else { return Ok(Vec::new()) };
        Ok(Codec::from_bytes(&file).or_log("earlier restores from this backup are not allowed for").unwrap_or_default())
    }

    /// Stores the organisation's changes up to a successor's admission, for another restore from the same backup.
    pub(super) async fn note_successor(&self, changes: Vec<NetworkChange>) -> Result<(), BackupError> {
        Ok(self.0.write(SUCCESSORS, changes.to_bytes()).await?)
    }

    /// Reads a piece. The inner error says that it is missing or damaged.
    pub(super) async fn piece(&self, piece: Piece) -> Result<Result<Bytes, BackupError>, BackupError> {
        Ok(match self.0.read(&name(piece)).await? {
            Some(bytes) if Piece::of(&bytes) == piece => Ok(bytes),
            Some(_) => Err(BackupError::PieceDamaged(self.path(&name(piece)))),
            None => Err(BackupError::PieceMissing(self.path(&name(piece)))),
        })
    }

    /// Finds out which pieces are missing or damaged. It reads a sample of the pieces, or all of them with `verifies`.
    /// With `starts_anew`, a damaged index is ignored.
    pub async fn check(&self, verifies: bool, starts_anew: bool) -> Result<Checked, BackupError> {
        let found = self.indexes().await?;
        let mut request = BackupRequest::default();
        let mut pieces = Vec::new();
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
                    return Err(BackupError::IndexDamaged(self.path(name)));
                }
                Err(IndexError::Later) => return Err(BackupError::LaterRelease(self.path(name))),
            }
        }
        pieces.sort_by_key(|piece| piece.digest);
        pieces.dedup();
        let random = ring::rand::generate(&ring::rand::SystemRandom::new()).map(|it| u32::from_be_bytes(it.expose()));
        let first = random.unwrap_or_default() as usize % pieces.len().max(1);
        pieces.rotate_left(first);
        let sizes = self.0.list(PIECES).await?;
        let mut read_bytes = 0;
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

    /// Fails if the indexes have changed since `check`. Call this once the node has given this run its turn, since
    /// until then another run may have changed everything.
    pub async fn check_unchanged(&self, checked: &Checked) -> Result<(), BackupError> {
        match self.indexes().await? == checked.found {
            true => Ok(()),
            false => Err(BackupError::Overtaken(self.to_string())),
        }
    }

    /// Stores a new piece.
    pub async fn add(&self, piece: Bytes) -> Result<(), BackupError> {
        Ok(self.0.write(&name(Piece::of(&piece)), piece).await?)
    }

    /// Stores the index of an unfinished run.
    pub async fn note_progress(&self, index: Bytes) -> Result<(), BackupError> {
        Ok(self.0.write(UNFINISHED, index).await?)
    }

    /// Makes this index the backup's, and removes the pieces that it does not name.
    pub async fn complete(&self, file: Bytes) -> Result<Updated, BackupError> {
        let index: Index = Signed::open(&file).map_err(BackupError::NodeSent)?.index;
        let sizes = self.0.list(PIECES).await?;
        if let Some(piece) =
            index.pieces().find(|piece| sizes.get(&piece.digest.to_string()) != Some(&piece.size_bytes))
        {
            return Err(BackupError::PieceVanished(self.path(&name(piece))));
        }
        self.0.write(INDEX, file).await?;
        self.0.remove(UNFINISHED).await?;
        self.0.remove(SUCCESSORS).await?;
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

    fn path(&self, name: &str) -> String {
        format!("{self}/{name}")
    }

    async fn indexes(&self) -> Result<[Option<Bytes>; 2], BackupError> {
        Ok([self.0.read(INDEX).await?, self.0.read(UNFINISHED).await?])
    }
}

fn name(piece: Piece) -> String {
    format!("{PIECES}/{}", piece.digest)
}
