//! Reads and writes the files of a backup in its folder or bucket.
//!
//! ```text
//! waybill-backup               the index. Replacing it is what completes a run
//! waybill-backup.unfinished    how far an interrupted run has come
//! waybill-backup.successors    the root's changes of its nodes, if a successor was made since the backup's last run
//! predecessors/node-N          the index of a predecessor, until a run of its successor is complete and verified
//! pieces/HASH                  written before an index names them, and removed after none does
//! ```
//!
//! A restore reads a predecessor's backup if it is given the path of that index, in place of the folder or bucket.

use super::backup_place::{self, Changed, Found, Remembered};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fmt;
use waybill_connector::backup::{Destination, DestinationError};
use waybill_node::backup::{BackupRequest, Chain, Index, IndexError, Piece, Signed};
use waybill_types::{Codec, Height, LedgerId, NetworkChange, NodeId, hex};

const INDEX: &str = "waybill-backup";
const UNFINISHED: &str = "waybill-backup.unfinished";
const SUCCESSORS: &str = "waybill-backup.successors";
const PREDECESSORS: &str = "predecessors";
const PIECES: &str = "pieces";
/// How many bytes of the earlier pieces each run reads back to check them, starting at a random piece.
const SAMPLED_BYTES: u64 = 64 << 20;

/// A place for the backup of one node.
#[derive(Clone, Debug)]
pub struct BackupFiles {
    destination: Destination,
    /// The predecessor whose backup is meant, instead of the destination's current one.
    predecessor: Option<NodeId>,
}

impl fmt::Display for BackupFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.destination, self.suffix())
    }
}

/// The state of a backup as a run found it before starting.
pub struct Checked {
    /// What to ask of the node.
    pub request: BackupRequest,
    /// The contents of the index and of the unfinished index, as they were found.
    found: [Option<Bytes>; 2],
    /// Where the folder's file system is mounted. `None` for a bucket.
    pub mount: Option<String>,
}

/// The result of a completed run.
#[derive(Clone, Debug)]
pub struct Updated {
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// The total size of the backup's pieces.
    pub size_bytes: u64,
    /// The size of the pieces that were removed.
    pub removed_bytes: u64,
    /// How far the backup has the system ledger.
    pub system_height: Height,
    /// The addresses of the predecessors' backups that stay, because this one lacks something.
    pub predecessors: Vec<String>,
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
    /// The note of earlier restores from this backup cannot be read.
    #[error(
        "{0} is damaged. It names the successors of earlier restores, whose offsets this one must skip. Use another copy \
         of it, or add --skip-damaged if no such successor has taken records"
    )]
    SuccessorsDamaged(String),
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
    /// A piece has come back damaged while a predecessor's backup was about to be replaced.
    #[error("{0} was not stored as it was written, so the predecessor's backup stays: check the disk, and try again")]
    NotVerified(String),
    /// The destination is not the one that the node remembers.
    #[error("{0} {1}")]
    Changed(String, Changed),
    /// The folder's file system cannot be examined.
    #[error("{0} cannot be examined: {1}")]
    Unexamined(String, std::io::Error),
    /// The operator has named a predecessor's backup as a destination.
    #[error("{0} is a predecessor's backup, which can only be restored: name the folder or bucket above it")]
    OfPredecessor(String),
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
        let named = address.rsplit_once(&format!("/{PREDECESSORS}/"));
        let named = named.and_then(|(destination, name)| Some((destination, Some(predecessor_in(name)?))));
        let (address, predecessor) = named.unwrap_or((address, None));
        Ok(BackupFiles { destination: Destination::new(address, &|name| std::env::var(name).ok())?, predecessor })
    }

    /// Whether a write has shown that the bucket keeps old versions, and thus erased records.
    pub fn keeps_versions(&self) -> bool {
        self.destination.keeps_versions()
    }

    /// Returns the folder, or `None` for a bucket.
    pub fn folder(&self) -> Option<&std::path::Path> {
        self.destination.folder()
    }

    /// Returns the backup's address, in a form that depends neither on the working directory nor on whether the folder
    /// exists.
    pub fn absolute_address(&self) -> String {
        let resolved = self.folder().and_then(|folder| backup_place::resolve(folder).ok());
        resolved.map_or_else(|| self.to_string(), |folder| format!("{}{}", folder.display(), self.suffix()))
    }

    /// The index of the last whole backup.
    pub(super) async fn index(&self) -> Result<Signed, BackupError> {
        let name = self.predecessor.map_or(INDEX.to_owned(), index_of);
        let Some(file) = self.destination.read(&name).await? else {
            return Err(match self.destination.read(UNFINISHED).await? {
                Some(_) if self.predecessor.is_none() => BackupError::Unfinished(self.to_string()),
                _ => BackupError::NoBackup(self.to_string()),
            });
        };
        Signed::open(&file).map_err(|error| BackupError::IndexUnreadable(self.path(&name), error))
    }

    /// Returns the addresses of the predecessors' backups in this destination, other than that of `node`.
    pub(super) async fn predecessors_besides(&self, node: NodeId) -> Result<Vec<String>, BackupError> {
        let others = self.predecessors().await?.into_iter().filter(|other| *other != node);
        Ok(others.map(|other| self.path(&index_of(other))).collect())
    }

    /// Returns the changes that [`note_successor`](Self::note_successor) has stored, without verifying them. A damaged
    /// file counts as empty only with `skips_damaged`.
    pub(super) async fn successors(&self, skips_damaged: bool) -> Result<Vec<NetworkChange>, BackupError> {
        let Some(file) = self.destination.read(SUCCESSORS).await? else { return Ok(Vec::new()) };
        match Codec::from_bytes(&file) {
            Err(_) if skips_damaged => Ok(Vec::new()),
            decoded => decoded.map_err(|_| BackupError::SuccessorsDamaged(self.path(SUCCESSORS))),
        }
    }

    /// Stores the organisation's changes up to a successor's admission, for another restore from the same backup.
    pub(super) async fn note_successor(&self, changes: Vec<NetworkChange>) -> Result<(), BackupError> {
        Ok(self.destination.write(SUCCESSORS, changes.to_bytes()).await?)
    }

    /// Reads a piece. The inner error says that it is missing or damaged.
    pub(super) async fn piece(&self, piece: Piece) -> Result<Result<Bytes, BackupError>, BackupError> {
        Ok(match self.destination.read(&name(piece)).await? {
            Some(bytes) if Piece::of(&bytes) == piece => Ok(bytes),
            Some(_) => Err(BackupError::PieceDamaged(self.path(&name(piece)))),
            None => Err(BackupError::PieceMissing(self.path(&name(piece)))),
        })
    }

    /// Finds out which pieces are missing or damaged. It reads a sample of the pieces, or all of them with `verifies`.
    /// With `starts_anew`, a damaged index is ignored. Fails if the destination is not as the node has `remembered` it.
    pub async fn check(
        &self,
        verifies: bool,
        starts_anew: bool,
        remembered: Option<&Remembered>,
    ) -> Result<Checked, BackupError> {
        if self.predecessor.is_some() {
            return Err(BackupError::OfPredecessor(self.to_string()));
        }
        let found = self.indexes().await?;
        // Look at the mount only now, since reading may have made an automounter bring it.
        let mount = self.mount()?;
        if let Some(remembered) = remembered {
            let [index, _] = &found;
            let time_ms = index.as_ref().and_then(|file| Signed::open(file).ok()).map(|signed| signed.index.time_ms);
            let now = Found { has_backup: index.is_some(), time_ms, mount: mount.clone() };
            backup_place::compare(remembered, &now)
                .map_err(|changed| BackupError::Changed(self.to_string(), changed))?;
        }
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
        let sizes = self.destination.list(PIECES).await?;
        let mut read_bytes = 0;
        for piece in pieces {
            let mut is_usable = sizes.get(&piece.digest.to_string()) == Some(&piece.size_bytes);
            if is_usable && (verifies || read_bytes < SAMPLED_BYTES) {
                read_bytes += piece.size_bytes;
                is_usable = self.piece(piece).await?.is_ok();
            }
            request.unusable.extend((!is_usable).then_some(piece.digest));
        }
        Ok(Checked { request, found, mount })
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
        Ok(self.destination.write(&name(Piece::of(&piece)), piece).await?)
    }

    /// Stores the index of an unfinished run.
    pub async fn note_progress(&self, index: Bytes) -> Result<(), BackupError> {
        Ok(self.destination.write(UNFINISHED, index).await?)
    }

    /// Makes this index the backup's, and removes the pieces that it does not name.
    ///
    /// The backup of a predecessor stays, with its pieces, unless the new one `is_whole` and every piece of it has been
    /// read back. A run that is killed at any step leaves both.
    pub async fn complete(&self, checked: &Checked, file: Bytes, is_whole: bool) -> Result<Updated, BackupError> {
        let index: Index = Signed::open(&file).map_err(BackupError::NodeSent)?.index;
        // The disk may have been unmounted during the run.
        if let Some((before, now)) = checked.mount.clone().zip(self.mount()?).filter(|(before, now)| before != now) {
            return Err(BackupError::Changed(self.to_string(), Changed::FileSystem { before, now }));
        }
        let sizes = self.destination.list(PIECES).await?;
        if let Some(piece) =
            index.pieces().find(|piece| sizes.get(&piece.digest.to_string()) != Some(&piece.size_bytes))
        {
            return Err(BackupError::PieceVanished(self.path(&name(piece))));
        }
        if let [Some(replaced), _] = &checked.found
            && let Ok(Signed { index: Index { node, .. }, .. }) = Signed::open(replaced)
            && node != index.node
        {
            self.destination.write(&index_of(node), replaced.clone()).await?;
        }
        let mut predecessors = self.predecessors().await?;
        if is_whole && !predecessors.is_empty() {
            self.verify(&index).await?;
        }
        self.destination.write(INDEX, file).await?;
        self.destination.remove(UNFINISHED).await?;
        if is_whole {
            for predecessor in std::mem::take(&mut predecessors) {
                self.destination.remove(&index_of(predecessor)).await?;
            }
        }
        if predecessors.is_empty() {
            self.destination.remove(SUCCESSORS).await?;
        }
        let mut named: BTreeSet<_> = index.pieces().map(|piece| piece.digest.to_string()).collect();
        for predecessor in &predecessors {
            let Some(file) = self.destination.read(&index_of(*predecessor)).await? else { continue };
            // Nothing can be restored from a damaged index, so it keeps no pieces.
            if let Ok(Signed { index, .. }) = Signed::open(&file) {
                named.extend(index.pieces().map(|piece| piece.digest.to_string()));
            }
        }
        // A write that was interrupted leaves `HASH.new`. Files with other names are not ours.
        let is_piece = |name: &str| hex::decode_array::<32>(name.strip_suffix(".new").unwrap_or(name)).is_some();
        let mut removed_bytes = 0;
        for (name, size_bytes) in sizes.iter().filter(|(name, _)| is_piece(name) && !named.contains(*name)) {
            self.destination.remove(&format!("{PIECES}/{name}")).await?;
            removed_bytes += size_bytes;
        }
        Ok(Updated {
            time_ms: index.time_ms,
            size_bytes: index.pieces().map(|it| it.size_bytes).sum(),
            removed_bytes,
            system_height: index.chain(LedgerId::SYSTEM).map_or(0, Chain::height),
            predecessors: predecessors.into_iter().map(|predecessor| self.path(&index_of(predecessor))).collect(),
        })
    }

    /// Reads every piece of an index back. A damaged one is removed, so that the next run writes it again.
    async fn verify(&self, index: &Index) -> Result<(), BackupError> {
        let mut first_damaged = None;
        for piece in index.pieces() {
            if self.piece(piece).await?.is_err() {
                self.destination.remove(&name(piece)).await?;
                first_damaged.get_or_insert(piece);
            }
        }
        first_damaged.map_or(Ok(()), |piece| Err(BackupError::NotVerified(self.path(&name(piece)))))
    }

    async fn predecessors(&self) -> Result<Vec<NodeId>, BackupError> {
        Ok(self.destination.list(PREDECESSORS).await?.keys().filter_map(|name| predecessor_in(name)).collect())
    }

    fn mount(&self) -> Result<Option<String>, BackupError> {
        let mount = self.folder().map(backup_place::mount_of).transpose();
        mount.map_err(|error| BackupError::Unexamined(self.to_string(), error))
    }

    /// What follows the destination in this backup's address.
    fn suffix(&self) -> String {
        self.predecessor.map(|predecessor| format!("/{}", index_of(predecessor))).unwrap_or_default()
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.destination)
    }

    async fn indexes(&self) -> Result<[Option<Bytes>; 2], BackupError> {
        Ok([self.destination.read(INDEX).await?, self.destination.read(UNFINISHED).await?])
    }
}

fn name(piece: Piece) -> String {
    format!("{PIECES}/{}", piece.digest)
}

/// The name of a predecessor's index.
fn index_of(predecessor: NodeId) -> String {
    format!("{PREDECESSORS}/node-{}", predecessor.0)
}

/// The node that a file in the directory of predecessors is named after.
fn predecessor_in(file: &str) -> Option<NodeId> {
    file.strip_prefix("node-")?.parse().ok().map(NodeId)
}
