//! Defines what a ledger knows of files, which never includes their names.
//!
//! A file is a series of batches from one sender, interleaved with the batches of other files. Notes and chunks come
//! first, and then the manifest that commits them. Each batch has one record, and the offset of the first batch
//! identifies the file.

use crate::ids::{Height, Offset};
use crate::{codec_enum, codec_struct};
use alloc::vec::Vec;

/// The most bytes of a file in one chunk.
pub const CHUNK_BYTES: u32 = 1 << 20;
/// The largest batch of a chunk or a note. `max.message.bytes` does not apply to files.
pub const PIECE_BYTES_MAX: u32 = CHUNK_BYTES + 128;
/// The largest batch of a manifest.
pub const MANIFEST_BYTES_MAX: u32 = 8192 + 128;

/// The part that a batch plays in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The first offset of the file that the batch belongs to, or `None` if this batch begins a file.
    pub file: Option<Offset>,
    /// What it holds.
    pub kind: PieceKind,
}
codec_struct!(Piece { file, kind });

/// What a batch of a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum PieceKind {
    /// What gateways need to continue an upload, or to put its chunks in order.
    Note,
    /// Some of the file's bytes.
    Chunk(Chunk),
    /// The file's name, size and hashes. The manifest ends the upload.
    Manifest {
        /// The name's guard.
        guard: Guard,
        /// Whether the sender reads the file from an original. This is on the ledger because receipts must say so even
        /// after the manifest has been erased.
        in_place: bool,
    },
}
codec_enum!(PieceKind { 1 => Note, 2 => Chunk(chunk), 3 => Manifest { guard, in_place } });

impl PieceKind {
    /// Whether the sender has an original, which no erasure touches.
    pub fn is_in_place(self) -> bool {
        matches!(self, PieceKind::Chunk(Chunk { in_place: true, .. }) | PieceKind::Manifest { in_place: true, .. })
    }
}

/// Where a chunk belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Distinguishes the writers of one upload, which are its parts and repeated attempts. Writer 0 began the upload.
    pub writer: u64,
    /// The chunk's position among that writer's chunks.
    pub index: u32,
    /// How many bytes of the file it has.
    pub size_bytes: u32,
    /// Whether the sender keeps no copy of the chunk, and reads it from the original file.
    pub in_place: bool,
}
codec_struct!(Chunk { writer, index, size_bytes, in_place });

/// Makes a change to a file name conditional on the name not having changed since the gateway last saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard {
    /// A keyed hash of the name, below [`Guard::SLOTS`]. Names that share a slot only cost each other a retry.
    pub slot: u16,
    /// If set, the change is rejected if the slot has changed after this block.
    pub seen: Option<Height>,
}
codec_struct!(Guard { slot, seen });

impl Guard {
    /// How many slots a partition has.
    pub const SLOTS: u16 = 1024;
}

/// Drops files or unfinished uploads. The drop applies only to files that the origin's organisation has sent, or to all
/// listed files if that organisation owns the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropFiles {
    /// The first offsets of the files, in ascending order.
    pub files: Vec<Offset>,
    /// Why the files are dropped.
    pub reason: DropReason,
    /// Present if a user deletes a name.
    pub guard: Option<Guard>,
}
codec_struct!(DropFiles { files, reason, guard });

impl DropFiles {
    /// The most files in one entry.
    pub const FILES_MAX: usize = 1024;
}

/// Why a file was dropped. Its manifest stays for receipts, unless it is erased. The numbers are stored on ledgers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr, strum::Display)]
#[strum(serialize_all = "lowercase")]
#[repr(u8)]
pub enum DropReason {
    /// A user has deleted it.
    Deleted = 1,
    /// A newer version has replaced the file under the same name.
    Replaced = 2,
    /// Retention has ended.
    Expired = 3,
    /// The upload was never completed, or the contract has rejected the file.
    Abandoned = 4,
    /// The file was sent in place, and its original changed before every reader had received it.
    Withdrawn = 5,
    /// The file's name already belongs to another organisation's file.
    Refused = 6,
    /// The files with this name were erased.
    Erased = 7,
}
codec_enum!(DropReason as u8);

/// The origin's organisation has read each file whose manifest is at `first..=last`, and found the size and SHA-256
/// stated there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilesChecked {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
}
codec_struct!(FilesChecked { first, last });

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Codec, LedgerEntry, Rejection, hex};

    #[test]
    fn golden_encodings() {
        fn check<T: Codec + PartialEq + core::fmt::Debug>(value: T, expected: &str) {
            assert_eq!(hex::encode(&value.to_bytes()), expected.replace(' ', ""));
            assert_eq!(T::from_bytes(&value.to_bytes()), Ok(value));
        }
        let guard = Guard { slot: 5, seen: Some(6) };
        let chunk = Chunk { writer: 1, index: 2, size_bytes: 3, in_place: true };
        check(Piece { file: Some(9), kind: PieceKind::Note }, "01 0000000000000009 01");
        check(PieceKind::Chunk(chunk), "02 0000000000000001 00000002 00000003 01");
        check(PieceKind::Manifest { guard, in_place: false }, "03 0005 01 0000000000000006 00");
        let drop = DropFiles { files: alloc::vec![9], reason: DropReason::Erased, guard: None };
        check(LedgerEntry::DropFiles(drop), "29 00000001 0000000000000009 07 00");
        check(LedgerEntry::FilesChecked(FilesChecked { first: 1, last: 2 }), "2a 0000000000000001 0000000000000002");
        check((Rejection::UploadNotOpen, (Rejection::TooManyUploads, Rejection::NameChanged)), "0019 001a 001b");
    }
}
