//! Defines a backup's index, and the messages between `waybill backup` and the node.
//!
//! The index is not encrypted. It shows ids, offsets, heights and sizes, but no name of a topic, group or user.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use waybill_consensus::node::Statement;
use waybill_identity::Identity;
use waybill_types::codec::{DecodeError, Reader};
use waybill_types::digest::Hasher;
use waybill_types::{
    ClusterId, Codec, Digest, Epoch, Height, LedgerId, Member, Membership, NetworkChange, NetworkId, NodeId, Offset,
    OrgId, PublicKey, Signature, codec_enum, codec_struct,
};

/// The largest [`BackupRequest`]: two indexes of a million pieces each.
pub const REQUEST_BYTES_MAX: usize = 256 << 20;

const MAGIC: &[u8] = b"waybill-backup\n";
/// The version of the index format. Version 1, which release 0.3 wrote, ends before [`Index::statement`]. In version 2,
/// which release 0.4 wrote, each [`Evidence`] ends after its countersignatures.
const VERSION: u8 = 3;

/// An encrypted file of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The hash of its bytes, which is also its name.
    pub digest: Digest,
    /// The size of the encrypted file.
    pub size_bytes: u64,
}
codec_struct!(Piece { digest, size_bytes });

impl Piece {
    /// Computes the digest and size of an encrypted file.
    pub fn of(bytes: &[u8]) -> Self {
        Piece { digest: Hasher::digest(b"waybill-backup-piece-v1", bytes), size_bytes: bytes.len() as u64 }
    }
}

/// The table of contents of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index {
    /// The network to which the node belongs.
    pub network: NetworkId,
    /// The organisation that runs the node.
    pub org: OrgId,
    /// The node that was backed up.
    pub node: NodeId,
    /// The root to which the pieces are encrypted.
    pub root: PublicKey,
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// The piece that holds the [`State`]. `None` while the run is unfinished.
    pub state: Option<Piece>,
    /// Our own batches and the blocks, for each ledger of which the backup has anything.
    pub ledgers: BTreeMap<LedgerId, Kept>,
    /// The node's signed statement of its history at the time of the backup.
    pub statement: Option<Statement>,
    /// An upper bound on the number of entries of the organisation ledger that the snapshot reflects. 0 in version 1.
    pub organisation_entries: u64,
    /// The partners' batches that the organisation has signed for. The chains of their ledgers are in `ledgers`. Empty
    /// in version 1.
    pub received: BTreeMap<LedgerId, Kept>,
    /// What receipts, audits and statements need besides the chains. Empty in version 1.
    pub evidence: BTreeMap<LedgerId, Evidence>,
}
codec_struct!(Index {
    network,
    org,
    node,
    root,
    time_ms,
    state,
    ledgers,
    statement,
    organisation_entries,
    received,
    evidence
});

/// What a backup has of one ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The pieces that hold batches, in the order of their offsets.
    pub batches: Vec<Batches>,
    /// The offset up to which `batches` is complete. Beyond it, received batches may be added or replaced without any
    /// change of the ledger.
    pub end: Offset,
    /// The height up to which the pieces reflect the ledger's erasures.
    pub erased_through: Height,
    /// The leaf below which the pieces reflect the ledger's rewrites.
    pub rewritten_below: u64,
    /// The ledger's blocks. A backup has them for the system ledger, and for ledgers that our organisation sequences
    /// alone or has sent or received on.
    pub chain: Option<Chain>,
}
codec_struct!(Kept { batches, end, erased_through, rewritten_below, chain });

/// A piece that holds the batches within a range of offsets, as a list of
/// [`Exported`](waybill_connector::backup::Exported). In a piece of received batches, each batch is preceded by its
/// sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batches {
    /// The file that holds the batches.
    pub piece: Piece,
    /// The first offset of the range.
    pub first: Offset,
    /// The offset after the end of the range.
    pub end: Offset,
    /// The hash of the commitments of the batches in the piece. The piece is out of date once the ledger yields a
    /// different hash.
    pub fingerprint: Digest,
    /// The number of batches within the range that the piece should have, but lacks.
    pub lacking: u64,
}
codec_struct!(Batches { piece, first, end, fingerprint, lacking });

impl Batches {
    pub(super) fn offsets(&self) -> Range<Offset> {
        self.first..self.end
    }
}

/// The certified blocks of one ledger in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The cluster that sequences the ledger.
    pub cluster: ClusterId,
    /// The replicas of its first epoch.
    pub first: Membership,
    /// The piece that replaces the oldest blocks, if the ledger has been cut.
    pub cut: Option<Blocks>,
    /// The pieces with the blocks after the cut, or with all blocks if there is no cut.
    pub blocks: Vec<Blocks>,
}
codec_struct!(Chain { cluster, first, cut, blocks });

impl Chain {
    /// Returns the chain's pieces, in the order in which a restore executes them.
    pub fn pieces(&self) -> impl Iterator<Item = &Blocks> {
        self.cut.iter().chain(&self.blocks)
    }

    /// Returns the height of the chain's last block, or 0 if it has none.
    pub fn height(&self) -> Height {
        self.pieces().map(|blocks| blocks.last).max().unwrap_or(0)
    }
}

/// What a backup has of the node's global ledger about one ledger, apart from what follows from its [`Chain`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The chain's last block, unless that block has been cut off.
    pub last: Option<LastBlock>,
    /// Pieces that each hold a list of [`Countersigned`](waybill_ledger::witness::Countersigned) checkpoints, in order.
    pub countersignatures: Vec<Blocks>,
    /// The hash of the checkpoints in the last of those pieces, which further witnesses may still countersign.
    pub last_countersigned: Option<Digest>,
    /// What the node has kept of the blocks that it has cut off.
    pub before_cut: Option<BeforeCut>,
    /// The blocks that the chain lacks. Without a chain, those are all blocks after the cut.
    pub unchained: Option<Unchained>,
}
codec_struct!(Evidence { last, countersignatures, last_countersigned, before_cut, unchained });

impl Evidence {
    fn pieces(&self) -> impl Iterator<Item = Piece> {
        let blocks = self.countersignatures.iter().chain(self.unchained.iter().flat_map(|it| &it.blocks));
        let rows = self.before_cut.iter().flat_map(|it| &it.rows);
        blocks.map(|blocks| blocks.piece).chain(rows.map(|rows| rows.piece))
    }
}

/// The rows that the global ledger has of a ledger before its cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BeforeCut {
    /// The height of the last block that the cut replaces.
    pub height: Height,
    /// See [`RowsBeforeCut::version`](waybill_ledger::global::RowsBeforeCut::version).
    pub version: Digest,
    /// The pieces with the rows, in the order in which a restore writes them.
    pub rows: Vec<Rows>,
}
codec_struct!(BeforeCut { height, version, rows });

/// A piece that holds a list of [`CopiedRow`](waybill_ledger::global::CopiedRow)s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rows {
    /// The file that holds the list.
    pub piece: Piece,
    /// The hash of the list, by which a later run finds out that it need not write the same rows again.
    pub fingerprint: Digest,
}
codec_struct!(Rows { piece, fingerprint });

/// Consecutive blocks from the global ledger. A restore gives them to no replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unchained {
    /// The height before the first block.
    pub after: Height,
    /// The pieces with the blocks, in order.
    pub blocks: Vec<Blocks>,
    /// The hash of the last block's header.
    pub head: Digest,
}
codec_struct!(Unchained { after, blocks, head });

impl Unchained {
    /// Returns the height of the last block.
    pub fn height(&self) -> Height {
        self.blocks.last().map_or(self.after, |blocks| blocks.last)
    }
}

/// Identifies the end of a chain, so that a later run can tell whether the ledger still continues it. That fails once
/// the node has left a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastBlock {
    /// The block's position in its ledger.
    pub height: Height,
    /// The epoch in which the block was sequenced.
    pub epoch: Epoch,
    /// The hash of its header.
    pub head: Digest,
}
codec_struct!(LastBlock { height, epoch, head });

/// A piece that holds a list of [`Stretch`](waybill_consensus::node::Stretch)es, or of their countersignatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blocks {
    /// The file that holds the list.
    pub piece: Piece,
    /// The height of the last block that the piece covers.
    pub last: Height,
}
codec_struct!(Blocks { piece, last });

/// The part of a backup that every run copies in full.
#[derive(Clone, Debug)]
pub struct State {
    /// A snapshot of the organisation ledger.
    pub organisation: Bytes,
    /// Every change of the network.
    pub changes: Vec<NetworkChange>,
    /// The content of each [`OwnFile`](super::OwnFile), by its name.
    pub files: BTreeMap<String, Bytes>,
}
codec_struct!(State { organisation, changes, files });

impl Index {
    /// Returns every piece that the index names.
    pub fn pieces(&self) -> impl Iterator<Item = Piece> {
        let of_ledgers = self.ledgers.values().chain(self.received.values()).flat_map(|kept| {
            let blocks = kept.chain.iter().flat_map(Chain::pieces).map(|blocks| blocks.piece);
            kept.batches.iter().map(|batches| batches.piece).chain(blocks)
        });
        self.state.into_iter().chain(of_ledgers).chain(self.evidence.values().flat_map(Evidence::pieces))
    }

    /// Returns the chain of a ledger, if the backup has one.
    pub fn chain(&self, ledger: LedgerId) -> Option<&Chain> {
        self.ledgers.get(&ledger)?.chain.as_ref()
    }

    /// Decodes an index of version 2.
    fn from_version_2(bytes: Bytes) -> Result<Self, DecodeError> {
        let input = &mut Reader::new(bytes);
        let evidence =
            |(ledger, (last, countersignatures))| (ledger, Evidence { last, countersignatures, ..Evidence::default() });
        let index = Index {
            network: Codec::decode(input)?,
            org: Codec::decode(input)?,
            node: Codec::decode(input)?,
            root: Codec::decode(input)?,
            time_ms: Codec::decode(input)?,
            state: Codec::decode(input)?,
            ledgers: Codec::decode(input)?,
            statement: Codec::decode(input)?,
            organisation_entries: Codec::decode(input)?,
            received: Codec::decode(input)?,
            evidence: EvidenceOfVersion2::decode(input)?.into_iter().map(evidence).collect(),
        };
        input.finish().map(|()| index)
    }

    /// Removes from the index every ledger for which `is_kept` is false.
    pub(super) fn retain(&mut self, is_kept: impl Fn(LedgerId) -> bool) {
        self.ledgers.retain(|ledger, _| is_kept(*ledger));
        self.received.retain(|ledger, _| is_kept(*ledger));
        self.evidence.retain(|ledger, _| is_kept(*ledger));
    }

    /// Signs the index, and returns its file: `magic | version | key | index | signature`.
    pub(super) fn sign(&self, identity: &Identity) -> Bytes {
        let key = identity.public_key();
        self.file(key, |digest| identity.sign_as(&key, digest))
    }

    fn file(&self, key: PublicKey, sign: impl FnOnce(&[u8]) -> Signature) -> Bytes {
        let mut file = [MAGIC, &[VERSION]].concat();
        key.encode(&mut file);
        self.encode(&mut file);
        sign(&preimage(&file)).encode(&mut file);
        file.into()
    }
}

type EvidenceOfVersion2 = BTreeMap<LedgerId, (Option<LastBlock>, Vec<Blocks>)>;

fn preimage(content: &[u8]) -> Vec<u8> {
    [&b"waybill-backup-index-v1\0"[..], &Hasher::digest(b"waybill-backup-index-v1", content).0].concat()
}

/// The encoding of the fields that version 1 lacks, all empty.
fn later_fields() -> Bytes {
    let received = BTreeMap::<LedgerId, Kept>::new();
    let evidence = BTreeMap::<LedgerId, Evidence>::new();
    ((None::<Statement>, 0_u64), (received, evidence)).to_bytes()
}

/// An index, and the key that has signed it. The reader must check that the root has certified that key for this node.
#[derive(Clone, Debug)]
pub struct Signed {
    /// The decoded index.
    pub index: Index,
    /// The node that the index names, with the key that signed the file.
    pub signer: Member,
}

/// Why a file cannot be read as an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The file is malformed, or has changed since it was signed.
    #[error("is damaged")]
    Damaged,
    /// The file is intact, but has a version that this release does not know.
    #[error("was written by a later release of Waybill")]
    Later,
}

impl Signed {
    /// Decodes the file of an index, and verifies its signature.
    pub fn open(file: &Bytes) -> Result<Self, IndexError> {
        let (content, signature) = file.split_last_chunk().ok_or(IndexError::Damaged)?;
        let head = content.strip_prefix(MAGIC).and_then(<[u8]>::split_first);
        let (version, rest) = head.ok_or(IndexError::Damaged)?;
        let (key, index) = rest.split_first_chunk().ok_or(IndexError::Damaged)?;
        let key = PublicKey(*key);
        if !key.verifies(&preimage(content), &Signature(*signature)) {
            return Err(IndexError::Damaged);
        }
        let index = match *version {
            1 => Index::from_version_2([index, &later_fields()].concat().into()),
            2 => Index::from_version_2(file.slice_ref(index)),
            VERSION => Index::from_bytes(&file.slice_ref(index)),
            _ => return Err(IndexError::Later),
        };
        let index = index.map_err(|_| IndexError::Damaged)?;
        Ok(Signed { signer: Member { node: index.node, org: index.org.clone(), key }, index })
    }
}

/// What the command asks of the node.
#[derive(Clone, Debug, Default)]
pub struct BackupRequest {
    /// The files of the indexes that the destination has: the last whole backup's, and then an unfinished one's.
    pub indexes: Vec<Bytes>,
    /// The pieces of those indexes that are missing or damaged at the destination.
    pub unusable: BTreeSet<Digest>,
}
codec_struct!(BackupRequest { indexes, unusable });

/// A part of the node's answer. On the wire, each frame is preceded by its length in four bytes.
#[derive(Clone, Debug)]
pub enum Frame {
    /// A new piece.
    Piece(Bytes),
    /// An unfinished index of the pieces so far, from which a later run can go on.
    Progress(Bytes),
    /// The backup is complete. No other run begins until the command hangs up.
    Done {
        /// The file of its index.
        index: Bytes,
        /// The partitions of which the backup lacks something.
        lacking: Vec<Lacking>,
    },
    /// The run has failed for this reason.
    Failed(String),
}
codec_enum!(Frame { 1 => Piece(it), 2 => Progress(it), 3 => Done { index, lacking }, 4 => Failed(it) });

/// A partition of which a backup lacks something.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{partition}: {what}")]
pub struct Lacking {
    /// The partition's topic and number, as text for the operator.
    pub partition: String,
    /// What the backup lacks, and why.
    pub what: String,
}
codec_struct!(Lacking { partition, what });

impl Frame {
    /// Encodes the frame, preceded by its length.
    pub fn to_wire(&self) -> Bytes {
        let mut wire = vec![0; 4];
        self.encode(&mut wire);
        let length = (wire.len() - 4) as u32;
        wire[..4].copy_from_slice(&length.to_be_bytes());
        wire.into()
    }

    /// Removes the first frame from the buffer. Returns `None` until the whole frame has arrived.
    pub fn take(received: &mut bytes::BytesMut) -> Result<Option<Self>, DecodeError> {
        let Some(length) = received.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) else {
            return Ok(None);
        };
        let is_whole = received.len() - 4 >= length;
        is_whole.then(|| Frame::from_bytes(&received.split_to(4 + length).freeze().slice(4..))).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ring::signature::{Ed25519KeyPair, KeyPair};

    fn signed() -> (Index, Bytes) {
        let piece = Piece::of(b"piece");
        let batches = vec![Batches { piece, first: 3, end: 9, fingerprint: Digest::ZERO, lacking: 0 }];
        let index = Index {
            network: NetworkId(Digest([1; 32])),
            org: OrgId::new("acme").unwrap(),
            node: NodeId(1),
            root: PublicKey([2; 32]),
            time_ms: 1_700_000_000_000,
            state: Some(piece),
            ledgers: [(LedgerId::SYSTEM, Kept { batches, end: 9, ..Kept::default() })].into(),
            statement: None,
            organisation_entries: 0,
            received: BTreeMap::new(),
            evidence: BTreeMap::new(),
        };
        let pair = Ed25519KeyPair::from_seed_unchecked(&[3; 32]).unwrap();
        let key = PublicKey(pair.public_key().as_ref().try_into().unwrap());
        let file = index.file(key, |preimage| Signature(pair.sign(preimage).as_ref().try_into().unwrap()));
        (index, file)
    }

    #[test]
    fn an_index_of_version_1_lacks_only_the_last_fields() {
        let (index, _) = signed();
        let pair = Ed25519KeyPair::from_seed_unchecked(&[3; 32]).unwrap();
        let encoded = index.to_bytes();
        let content =
            [MAGIC, &[1], pair.public_key().as_ref(), &encoded[..encoded.len() - later_fields().len()]].concat();
        let file = Bytes::from([&content, pair.sign(&preimage(&content)).as_ref()].concat());
        assert_eq!(
            Piece::of(&file).digest.to_string(),
            "393d2b7fa7ab14d6a959b4dd1f333f73a6c2cb5524fc5dfe90b5d29a9de8fe88"
        );
        assert_eq!(Signed::open(&file).unwrap().index, index);
    }

    #[test]
    fn an_index_of_version_2_has_only_the_first_fields_of_its_evidence() {
        let (mut index, _) = signed();
        let countersignatures = vec![Blocks { piece: Piece::of(b"countersigned"), last: 7 }];
        let last = Some(LastBlock { height: 7, epoch: 1, head: Digest([4; 32]) });
        let evidence: EvidenceOfVersion2 = [(LedgerId::SYSTEM, (last, countersignatures.clone()))].into();
        let encoded = index.to_bytes();
        let others = &encoded[..encoded.len() - index.evidence.to_bytes().len()];
        let pair = Ed25519KeyPair::from_seed_unchecked(&[3; 32]).unwrap();
        let content = [MAGIC, &[2], pair.public_key().as_ref(), others, &evidence.to_bytes()].concat();
        let file = Bytes::from([&content, pair.sign(&preimage(&content)).as_ref()].concat());
        index.evidence.insert(LedgerId::SYSTEM, Evidence { last, countersignatures, ..Evidence::default() });
        assert_eq!(Signed::open(&file).unwrap().index, index);
    }

    #[test]
    fn no_byte_of_an_index_can_change() {
        let (index, file) = signed();
        assert_eq!(Signed::open(&file).unwrap().index, index);

        for at in 0..file.len() {
            let mut changed = file.to_vec();
            changed[at] ^= 0x10;
            assert_eq!(Signed::open(&changed.into()).err(), Some(IndexError::Damaged), "byte {at}");
            assert_eq!(Signed::open(&file.slice(..at)).err(), Some(IndexError::Damaged), "{at} bytes");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(29), ..ProptestConfig::default() })]

        #[test]
        fn frames_come_out_whole_however_they_are_cut(
            pieces in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 0..6),
            step in 1_usize..30,
        ) {
            let wire: Vec<u8> = pieces.iter().flat_map(|piece| Frame::Piece(piece.clone().into()).to_wire()).collect();
            let mut received = bytes::BytesMut::new();
            let mut taken = Vec::new();
            for chunk in wire.chunks(step) {
                received.extend_from_slice(chunk);
                while let Some(Frame::Piece(piece)) = Frame::take(&mut received).unwrap() {
                    taken.push(piece.to_vec());
                }
            }
            prop_assert_eq!((taken, received.len()), (pieces, 0));
        }
    }
}
