//! Decompresses Kafka's four codecs as streams, within limits on memory and size.
//!
//! Sizes that a compressed batch declares (a zstd frame's window, a snappy block's length) are checked before any
//! allocation. [`Limited`] ends a stream that expands too far.

use ruzstd::decoding::{FrameDecoder, StreamingDecoder};
use std::io::{self, BufReader, Read};

use super::Canonical;
use super::header::Codec;
use super::records::HELD_BYTES_MAX;
use crate::wire::frame::ReadError;
use crate::wire::frame::reader::Reader;

/// The magic that snappy-java writes before its blocks. Eight bytes of version numbers follow.
pub(super) const SNAPPY_JAVA_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_JAVA_HEADER_BYTES: usize = 16;

/// The largest zstd window, which level 22 uses. Kafka's decoder has the same limit.
pub const ZSTD_WINDOW_BYTES_MAX: u64 = 128 << 20;

/// What each zstd frame begins with.
const ZSTD_MAGIC: [u8; 4] = 0xFD2F_B528_u32.to_le_bytes();
/// The lowest of the sixteen magic numbers of zstd frames that hold no data (RFC 8878, 3.1.2).
const ZSTD_SKIPPABLE: u32 = 0x184D_2A50;

/// What each LZ4 frame begins with, and the flag after it that says that its blocks are independent.
const LZ4_MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
const LZ4_INDEPENDENT: u8 = 0x20;

/// No snappy block expands more than this: its densest element makes 64 bytes out of 3.
const SNAPPY_RATIO_MAX: u64 = 22;

/// A batch's decompressed records.
pub(super) type Plain<'a> = BufReader<Limited<Box<dyn Read + 'a>>>;

/// Returns a reader of the decompressed bytes, which fails beyond `bytes_max` of them.
pub(super) fn reader(codec: Codec, compressed: &[u8], bytes_max: u64) -> Plain<'_> {
    let inner: Box<dyn Read> = match codec {
        Codec::None => Box::new(compressed),
        Codec::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(compressed)),
        Codec::Snappy => Box::new(SnappyBlocks::new(compressed)),
        Codec::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(compressed)),
        Codec::Zstd => Box::new(ZstdFrames { frame: None, rest: compressed }),
    };
    BufReader::new(Limited { inner, bytes: 0, bytes_max })
}

/// Refuses a framing that we could decompress but Kafka's Java consumer could not.
pub(super) fn check_framing(codec: Codec, compressed: &[u8]) -> io::Result<()> {
    let flags = compressed.strip_prefix(&LZ4_MAGIC).and_then(<[u8]>::first);
    if codec == Codec::Lz4 && flags.is_none_or(|flags| flags & LZ4_INDEPENDENT == 0) {
        return Err(io::Error::other("not an LZ4 frame of independent blocks"));
    }
    Ok(())
}

impl Canonical {
    /// Returns the window size of the batch's first zstd frame, which a reader keeps in memory. Returns 0 for other
    /// codecs.
    pub fn window_bytes(&self) -> u64 {
        if self.facts.codec == Codec::Zstd { zstd_window(&mut Reader::new(&self.records)).unwrap_or(0) } else { 0 }
    }
}

/// A reader that fails beyond its limit. With `Read::take` that would look like the end of the stream.
pub(super) struct Limited<R> {
    inner: R,
    /// The number of bytes read so far.
    pub bytes: u64,
    bytes_max: u64,
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(out)?;
        self.bytes += read as u64;
        if self.bytes > self.bytes_max { Err(beyond_limit(self.bytes_max)) } else { Ok(read) }
    }
}

/// A batch needs more memory or time than we allow for one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum BeyondLimit {
    /// The decompressed records are too large.
    #[error("decompresses beyond the limit of {0} bytes")]
    Bytes(u64),
    /// A zstd frame's window is too large.
    #[error("zstd window of {0} bytes, the limit is {ZSTD_WINDOW_BYTES_MAX}")]
    Window(u64),
}

pub(super) fn beyond_limit(bytes_max: u64) -> io::Error {
    io::Error::other(BeyondLimit::Bytes(bytes_max))
}

/// One raw snappy block, or the blocks of snappy-java, decompressed one at a time.
struct SnappyBlocks<'a> {
    blocks: Reader<'a>,
    framed: bool,
    plain: io::Cursor<Vec<u8>>,
}

impl<'a> SnappyBlocks<'a> {
    fn new(compressed: &'a [u8]) -> Self {
        let framed = compressed.starts_with(SNAPPY_JAVA_MAGIC);
        let blocks = if framed { compressed.get(SNAPPY_JAVA_HEADER_BYTES..).unwrap_or_default() } else { compressed };
        Self { blocks: Reader::new(blocks), framed, plain: io::Cursor::default() }
    }

    fn next_block(&mut self) -> io::Result<Vec<u8>> {
        let bytes = if self.framed {
            let length = self.blocks.int32().map_err(io::Error::other)?;
            usize::try_from(length).map_err(io::Error::other)?
        } else {
            self.blocks.remaining()
        };
        let block = self.blocks.take(bytes).map_err(io::Error::other)?;
        let claimed = snap::raw::decompress_len(block).map_err(io::Error::other)? as u64;
        if claimed > SNAPPY_RATIO_MAX * block.len() as u64 {
            return Err(io::Error::other("a snappy block claims more than it can hold"));
        }
        if claimed > HELD_BYTES_MAX {
            return Err(beyond_limit(HELD_BYTES_MAX));
        }
        snap::raw::Decoder::new().decompress_vec(block).map_err(io::Error::other)
    }
}

impl Read for SnappyBlocks<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.plain.read(out)?;
            if read > 0 || out.is_empty() || self.blocks.remaining() == 0 {
                return Ok(read);
            }
            self.plain = io::Cursor::new(self.next_block()?);
        }
    }
}

/// Reads consecutive zstd frames. A producer that flushes periodically may write several.
struct ZstdFrames<'a> {
    frame: Option<StreamingDecoder<&'a [u8], FrameDecoder>>,
    /// What is left, while no frame is being read.
    rest: &'a [u8],
}

impl Read for ZstdFrames<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(frame) = &mut self.frame {
                let read = frame.read(out)?;
                if read > 0 || out.is_empty() {
                    return Ok(read);
                }
                let stated = frame.decoder.get_checksum_from_data();
                if stated.is_some() && stated != frame.decoder.get_calculated_checksum() {
                    return Err(io::Error::other("a zstd frame's checksum is wrong"));
                }
                self.rest = frame.get_ref();
                self.frame = None;
            }
            if self.rest.is_empty() {
                return Ok(0);
            }
            if let Some(rest) = behind_skippable(self.rest) {
                self.rest = rest;
                continue;
            }
            check_zstd_window(self.rest)?;
            self.frame = Some(StreamingDecoder::new(self.rest).map_err(io::Error::other)?);
        }
    }
}

/// What follows a skippable zstd frame. `None` if the bytes begin with anything else.
fn behind_skippable(frames: &[u8]) -> Option<&[u8]> {
    let (magic, rest) = frames.split_first_chunk()?;
    let (size, rest) = rest.split_first_chunk().filter(|_| u32::from_le_bytes(*magic) & !0xf == ZSTD_SKIPPABLE)?;
    rest.get(u32::from_le_bytes(*size) as usize..)
}

/// Limits the frame's window, because the decoder keeps that much output in memory.
fn check_zstd_window(frame: &[u8]) -> io::Result<()> {
    if !frame.starts_with(&ZSTD_MAGIC) {
        return Err(io::Error::other("not a zstd frame"));
    }
    let window = zstd_window(&mut Reader::new(frame)).map_err(io::Error::other)?;
    if window > ZSTD_WINDOW_BYTES_MAX {
        return Err(io::Error::other(BeyondLimit::Window(window)));
    }
    Ok(())
}

/// The window size in a frame header (RFC 8878, 3.1.1.1).
fn zstd_window(header: &mut Reader<'_>) -> Result<u64, ReadError> {
    let _magic: [u8; 4] = header.array()?;
    let [descriptor] = header.array()?;
    let single_segment = descriptor & 0x20 != 0;
    if !single_segment {
        let [window] = header.array()?;
        let base = 1_u64 << (10 + (window >> 3));
        return Ok(base + (base / 8) * u64::from(window & 7));
    }
    let dictionary_id_bytes = [0, 1, 2, 4][usize::from(descriptor & 3)];
    header.take(dictionary_id_bytes)?;
    let mut size = [0; 8];
    let size_bytes = 1 << (descriptor >> 6);
    size[..size_bytes].copy_from_slice(header.take(size_bytes)?);
    Ok(u64::from_le_bytes(size).saturating_add(if size_bytes == 2 { 256 } else { 0 }))
}
