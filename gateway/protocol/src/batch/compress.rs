//! Compresses records with each of Kafka's four codecs, in a form that Kafka's clients can read.

use super::decompress::SNAPPY_JAVA_MAGIC;
use super::header::Codec;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use std::io::{self, Read, Write};

/// How much snappy-java compresses at a time.
const SNAPPY_BLOCK_BYTES: u64 = 32 * 1024;

/// A codec and its compression level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compression {
    /// The codec to compress with.
    pub codec: Codec,
    /// From 1 to 9; `None` for the default. Our other encoders have one level each.
    pub gzip_level: Option<u32>,
}

/// Compresses at the default level.
pub(super) fn compress(codec: Codec, plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    Compression { codec, gzip_level: None }.write(plain, &mut out)?;
    Ok(out)
}

impl Compression {
    pub(super) fn write(self, mut plain: impl Read, mut out: impl Write) -> io::Result<()> {
        match self.codec {
            Codec::None => io::copy(&mut plain, &mut out).map(drop),
            Codec::Gzip => {
                let level = self.gzip_level.map_or_else(flate2::Compression::default, flate2::Compression::new);
                let mut encoder = flate2::write::GzEncoder::new(out, level);
                io::copy(&mut plain, &mut encoder)?;
                encoder.finish().map(drop)
            }
            Codec::Snappy => snappy_java(plain, out),
            Codec::Lz4 => {
                // Kafka's Java client cannot read a frame whose blocks depend on each other.
                let frame = FrameInfo::new().block_mode(BlockMode::Independent).block_size(BlockSize::Max64KB);
                let mut encoder = FrameEncoder::with_frame_info(frame, out);
                io::copy(&mut plain, &mut encoder)?;
                encoder.finish().map(drop).map_err(io::Error::other)
            }
            Codec::Zstd => {
                let mut plain = Unfailing::new(plain);
                let mut out = Unfailing::new(out);
                ruzstd::encoding::compress(&mut plain, &mut out, ruzstd::encoding::CompressionLevel::Fastest);
                plain.error.or(out.error).map_or(Ok(()), Err)
            }
        }
    }
}

/// Uses snappy-java's framing: a magic, two version numbers, then length-prefixed blocks.
fn snappy_java(mut plain: impl Read, mut out: impl Write) -> io::Result<()> {
    out.write_all(SNAPPY_JAVA_MAGIC)?;
    out.write_all(&[0, 0, 0, 1, 0, 0, 0, 1])?;
    let mut block = Vec::new();
    let mut encoder = snap::raw::Encoder::new();
    while plain.by_ref().take(SNAPPY_BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        let compressed = encoder.compress_vec(&block).map_err(io::Error::other)?;
        out.write_all(&(compressed.len() as u32).to_be_bytes())?;
        out.write_all(&compressed)?;
        block.clear();
    }
    Ok(())
}

/// Wraps a stream and stores its first error instead of returning it, because the zstd encoder panics on errors.
struct Unfailing<T> {
    inner: T,
    error: Option<io::Error>,
}

impl<T> Unfailing<T> {
    fn new(inner: T) -> Self {
        Unfailing { inner, error: None }
    }

    fn attempt(&mut self, step: impl FnOnce(&mut T) -> io::Result<usize>) -> Option<usize> {
        if self.error.is_some() {
            return None;
        }
        step(&mut self.inner).map_err(|error| self.error = Some(error)).ok()
    }
}

impl<T: Read> Read for Unfailing<T> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        Ok(self.attempt(|inner| inner.read(out)).unwrap_or(0))
    }
}

impl<T: Write> Write for Unfailing<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(self.attempt(|inner| inner.write(bytes)).unwrap_or(bytes.len()))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
