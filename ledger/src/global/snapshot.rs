//! This module writes and installs snapshots of the global ledger's [shared](super::sharing) part.
//!
//! Snapshots are streamed in bounded memory, and are not trusted. A snapshot consists of blocks and their certificates,
//! and the receiver verifies each chain as if its blocks had arrived in commands. It replaces nothing: stored blocks
//! stay, and new ones are appended. If the stream breaks or the node crashes midway, everything appended so far is
//! still certified. Raft's log id is set last, and replayed commands or a resent snapshot skip what is already stored.
//!
//! # Stream
//! The stream consists of frames `kind: u8 | length: u32 | payload | CRC-32C: u32`. Integers are big-endian, and the
//! checksum covers the rest of the frame. It starts with a *begin* frame. Each ledger then has a *ledger* frame,
//! followed by *blocks* and *certificates* in height order. The *end* frame holds the SHA-256 of everything before it.
//!
//! The system ledger comes first, since it names the other ledgers' replicas. A parties-only ledger has *headers*
//! instead of blocks, and a *succession* before each certificate that ends an epoch or covers a takeover. Any other
//! ledger that has been cut starts with its *cut*.

use super::anchor::Change;
use super::command::{ANCHOR_BYTES_MAX, Anchor, Answer, BLOCKS_PER_ANCHOR_MAX, Command, Headers, Rejected, Succession};
use super::keys::Key;
use super::rows::LedgerRow;
use super::stage::{Stage, stored};
use super::{CutError, GlobalLedger, StoreError};
use crate::epochs::taken_over;
use crate::partition::Cut;
use crate::state_machine::Visibility;
use bytes::Bytes;
use std::io::{self, Read, Write};
use waybill_types::digest::Hasher;
use waybill_types::{
    Block, Certificate, Codec, DecodeError, Digest, Header, Height, LedgerId, NetworkId, codec_struct,
};

const MAGIC: [u8; 8] = *b"WB-GLOB\x01";
/// A frame's content is never larger than the command that delivered it.
const FRAME_BYTES_MAX: usize = ANCHOR_BYTES_MAX;

/// The first frame of a snapshot.
#[derive(Debug, PartialEq, Eq)]
struct Begin {
    magic: [u8; 8],
    network: NetworkId,
    /// Raft's log id at the time of the snapshot.
    applied: Option<Bytes>,
    rejected_elsewhere: u64,
    ledgers: u32,
}
codec_struct!(Begin { magic, network, applied, rejected_elsewhere, ledgers });

/// The frame that precedes a ledger's blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LedgerHeading {
    ledger: LedgerId,
    height: Height,
    rejected: u64,
}
codec_struct!(LedgerHeading { ledger, height, rejected });

/// A range of a ledger that ends with one certificate.
struct Range {
    /// A takeover within the range. It names the certificate's signer, so it is applied first.
    takeover: Option<Succession>,
    command: Command,
    succession: Option<Succession>,
    end: Height,
}

mod kind {
    pub const BEGIN: u8 = 1;
    pub const LEDGER: u8 = 2;
    pub const BLOCK: u8 = 3;
    pub const CERTIFICATE: u8 = 4;
    pub const END: u8 = 5;
    pub const HEADER: u8 = 6;
    pub const SUCCESSION: u8 = 7;
    pub const CUT: u8 = 8;
}

/// Why a snapshot cannot be written or installed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The stream failed.
    #[error("the snapshot's stream failed: {0}")]
    Io(#[from] io::Error),
    /// This node's own storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stream is not a snapshot, or is damaged or truncated.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    /// A part of the stream does not decode.
    #[error("the snapshot is damaged: {0}")]
    Undecodable(#[from] DecodeError),
    /// It belongs to a different network.
    #[error("the snapshot belongs to a different network")]
    OtherNetwork,
    /// A cut in it was rejected.
    #[error(transparent)]
    Cut(#[from] CutError),
    /// It has blocks that are not certified, or that contradict stored ones.
    #[error("the snapshot's blocks of {ledger} were rejected: {rejected}")]
    Refused {
        /// The ledger whose blocks were rejected.
        ledger: LedgerId,
        /// Why the blocks were rejected.
        rejected: Rejected,
    },
}

impl GlobalLedger {
    /// Writes a snapshot of the current state without blocking commands. Returns the Raft log id that it corresponds
    /// to.
    pub fn write_snapshot(&self, out: &mut dyn Write) -> Result<Option<Bytes>, SnapshotError> {
        let _no_cuts = self.cutting.lock();
        let (begin, parts) = self.outline()?;
        let applied = begin.applied.clone();
        let mut out = FrameWriter { out, hasher: snapshot_hasher() };
        out.frame(kind::BEGIN, &begin)?;
        for part in parts {
            out.frame(kind::LEDGER, &part)?;
            self.write_ledger(&part, &mut out)?;
        }
        let digest = out.hasher.clone().finish();
        out.frame(kind::END, &digest)?;
        out.out.flush()?;
        Ok(applied)
    }

    /// Installs a snapshot and returns its Raft log id. After an error the ledger is still usable, and may have gained
    /// some blocks.
    pub fn install_snapshot(&self, input: &mut dyn Read) -> Result<Option<Bytes>, SnapshotError> {
        let _one_at_a_time = self.writer.lock();
        let mut frames = FrameReader { input, hasher: snapshot_hasher() };
        let begin: Begin = frames.expect(kind::BEGIN)?;
        if begin.magic != MAGIC {
            return Err(SnapshotError::Damaged("it is not a snapshot, or has an unsupported version"));
        }
        if begin.network != self.network {
            return Err(SnapshotError::OtherNetwork);
        }
        let mut parts = Vec::new();
        for _ in 0..begin.ledgers {
            let part: LedgerHeading = frames.expect(kind::LEDGER)?;
            self.install_ledger(&part, &mut frames)?;
            parts.push(part);
        }
        let digest = frames.hasher.clone().finish();
        if frames.expect::<Digest>(kind::END)? != digest {
            return Err(SnapshotError::Damaged("its digest does not match its content"));
        }
        self.finish_install(begin, &parts)
    }

    /// Captures what the snapshot will contain. Blocks never change, so they can be read later.
    fn outline(&self) -> Result<(Begin, Vec<LedgerHeading>), StoreError> {
        let _between_commands = self.writer.lock();
        let rows = Stage::new(&self.archive).each(super::keys::LEDGER);
        let part = |row: LedgerRow| {
            let ledger = row.tip.ledger;
            let shared = row.shared().height;
            // A formerly private topic may have been cut here beyond the height up to which it is shared.
            let is_cut = shared > 0 && self.visibility(ledger) == Visibility::Network;
            LedgerHeading {
                ledger,
                height: if is_cut { shared.max(row.cut.height) } else { shared },
                rejected: row.rejected,
            }
        };
        let mut parts: Vec<LedgerHeading> = rows.map(|row| row.map(part)).collect::<Result<_, _>>()?;
        parts.retain(|part| self.is_known_to_all(part.ledger) && (part.height > 0 || part.rejected > 0));
        let memory = self.memory.read();
        parts.sort_by_key(|part| (part.ledger != LedgerId::SYSTEM, part.ledger));
        let begin = Begin {
            magic: MAGIC,
            network: self.network,
            applied: memory.applied.clone(),
            rejected_elsewhere: memory.rejected_elsewhere,
            ledgers: parts.len() as u32,
        };
        Ok((begin, parts))
    }

    fn write_ledger(&self, part: &LedgerHeading, out: &mut FrameWriter<'_>) -> Result<(), SnapshotError> {
        let stage = Stage::new(&self.archive);
        // As a party we may hold blocks that the receiver must not get.
        let is_for_all = self.visibility(part.ledger) == Visibility::Network;
        let mut next = 1;
        if is_for_all
            && part.height > 0
            && let Some(cut) = self.cut_of(part.ledger)?
        {
            out.frame(kind::CUT, &cut)?;
            next = cut.height() + 1;
        }
        while next <= part.height {
            let certificate = stage.at_or_after::<Certificate>(&Key::Certificate(part.ledger, next))?;
            let (height, certificate) = certificate.ok_or_else(|| StoreError::missing(part.ledger, next))?;
            for height in next..=height {
                let missing = || StoreError::missing(part.ledger, height);
                if is_for_all {
                    out.frame(kind::BLOCK, &self.block(part.ledger, height)?.ok_or_else(missing)?)?;
                } else {
                    out.frame(kind::HEADER, &self.header(part.ledger, height)?.ok_or_else(missing)?)?;
                }
            }
            let [first, last] = [next, height].map(|height| Key::Succession(part.ledger, height));
            for succession in stored::<Succession>(&self.archive, &first, &last) {
                out.frame(kind::SUCCESSION, &succession?.1)?;
            }
            out.frame(kind::CERTIFICATE, &certificate)?;
            next = height + 1;
        }
        Ok(())
    }

    fn install_ledger(&self, part: &LedgerHeading, frames: &mut FrameReader<'_>) -> Result<(), SnapshotError> {
        let mut height = 0;
        while height < part.height {
            let first = frames.take()?;
            if first.0 == kind::CUT && height == 0 && self.visibility(part.ledger) == Visibility::Network {
                let cut = Cut::from_bytes(&first.1)?;
                height = cut.height();
                let unknown = SnapshotError::Damaged("it has a cut of an unknown ledger");
                let (mut row, terms) = self.known_to_all(part.ledger).ok_or(unknown)?;
                let mut stage = Stage::new(&self.archive);
                let mut change = Change::default();
                self.share_cut(cut, &mut row, &terms, &mut stage, &mut change)?;
                self.commit_locally(row, stage, change);
                continue;
            }
            let range = self.read_range(part.ledger, first, frames)?;
            height = range.end;
            // Blocks that are already stored are still read, because the digest covers them.
            let wanted = (height > self.shared_height(part.ledger)).then_some(range.command);
            let [before, after] = [range.takeover, range.succession].map(|step| step.map(Command::Succession));
            for command in [before, wanted, after].into_iter().flatten() {
                if let Answer::Rejected(rejected) = self.apply_decoded(None, Some(command))? {
                    return Err(SnapshotError::Refused { ledger: part.ledger, rejected });
                }
            }
        }
        Ok(())
    }

    /// Reads frames up to the next certificate. A range is never larger than what one command can deliver.
    fn read_range(
        &self,
        ledger: LedgerId,
        first: (u8, Bytes),
        frames: &mut FrameReader<'_>,
    ) -> Result<Range, SnapshotError> {
        let mut blocks = Vec::new();
        let mut headers = Vec::new();
        let mut succession = None;
        let mut bytes = 0;
        let (mut kind, mut content) = first;
        let mut takeover = None;
        loop {
            let has_room = blocks.len() + headers.len() < BLOCKS_PER_ANCHOR_MAX && bytes <= ANCHOR_BYTES_MAX;
            bytes += content.len();
            match kind {
                kind::BLOCK if has_room => blocks.push(Block::from_bytes(&content)?),
                kind::HEADER if has_room => headers.push(Header::from_bytes(&content)?),
                kind::SUCCESSION if succession.is_none() => {
                    let step = Succession::from_bytes(&content)?;
                    let is_takeover = takeover.is_none() && taken_over(&step.leaf).is_some();
                    *if is_takeover { &mut takeover } else { &mut succession } = Some(step);
                }
                kind::CERTIFICATE => {
                    let certificate = Certificate::from_bytes(&content)?;
                    let end = certificate.checkpoint.height;
                    let command = if headers.is_empty() {
                        Command::Anchor(Anchor { ledger, blocks, certificate })
                    } else {
                        Command::Headers(Headers { ledger, headers, certificate })
                    };
                    return Ok(Range { takeover, command, succession, end });
                }
                _ => return Err(SnapshotError::Damaged("a certificate is missing")),
            }
            (kind, content) = frames.take()?;
        }
    }

    fn finish_install(&self, begin: Begin, parts: &[LedgerHeading]) -> Result<Option<Bytes>, SnapshotError> {
        let mut stage = Stage::new(&self.archive);
        let counted = parts
            .iter()
            .filter_map(|part| Some(LedgerRow { rejected: part.rejected, ..(*self.row(part.ledger)?).clone() }));
        let counted: Vec<_> = counted.collect();
        let mut memory = self.memory.write();
        for row in counted {
            stage.put(&Key::Ledger(row.tip.ledger), &row);
            memory.know_ledger(row);
        }
        if memory.rejected_elsewhere != begin.rejected_elsewhere {
            stage.put(&Key::RejectedElsewhere, &begin.rejected_elsewhere);
        }
        if let Some(applied) = &begin.applied {
            stage.put(&Key::Applied, applied);
        }
        stage.commit();
        memory.rejected_elsewhere = begin.rejected_elsewhere;
        memory.applied = begin.applied.clone();
        drop(memory);
        // Raft will purge the log entries that the snapshot replaces.
        self.flush()?;
        Ok(begin.applied)
    }
}

fn snapshot_hasher() -> Hasher {
    Hasher::new(b"waybill-global-snapshot-v1")
}

struct FrameWriter<'a> {
    out: &'a mut dyn Write,
    hasher: Hasher,
}

impl FrameWriter<'_> {
    fn frame(&mut self, kind: u8, content: &impl Codec) -> Result<(), SnapshotError> {
        let mut frame = vec![kind, 0, 0, 0, 0];
        content.encode(&mut frame);
        let length = frame.len() - 5;
        if length > FRAME_BYTES_MAX {
            return Err(SnapshotError::Damaged("a block is larger than a frame"));
        }
        frame[1..5].copy_from_slice(&(length as u32).to_be_bytes());
        frame.extend_from_slice(&crc32c::crc32c(&frame).to_be_bytes());
        self.hasher.update(&frame);
        self.out.write_all(&frame)?;
        Ok(())
    }
}

struct FrameReader<'a> {
    input: &'a mut dyn Read,
    hasher: Hasher,
}

impl FrameReader<'_> {
    fn take(&mut self) -> Result<(u8, Bytes), SnapshotError> {
        let mut head = [0; 5];
        self.input.read_exact(&mut head)?;
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(SnapshotError::Damaged("a frame is too long"));
        }
        // Grow the buffer as bytes arrive: a damaged length must not cause a large allocation.
        let mut frame = head.to_vec();
        Read::take(&mut *self.input, length as u64 + 4).read_to_end(&mut frame)?;
        if frame.len() != 5 + length + 4 {
            return Err(SnapshotError::Damaged("it is truncated"));
        }
        let (content, checksum) = frame.split_at(5 + length);
        if crc32c::crc32c(content).to_be_bytes() != checksum {
            return Err(SnapshotError::Damaged("a checksum does not match"));
        }
        self.hasher.update(&frame);
        Ok((head[0], Bytes::from(frame).slice(5..5 + length)))
    }

    fn expect<T: Codec>(&mut self, kind: u8) -> Result<T, SnapshotError> {
        match self.take()? {
            (found, content) if found == kind => Ok(T::from_bytes(&content)?),
            _ => Err(SnapshotError::Damaged("its parts are out of order")),
        }
    }
}
