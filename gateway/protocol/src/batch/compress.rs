//! Compresses the records of a rewritten batch, with each of Kafka's four codecs.

use super::decompress::SNAPPY_JAVA_MAGIC;
use super::header::Codec;
use std::io::{self, Write};

/// How much snappy-java compresses at a time.
const SNAPPY_BLOCK_BYTES: usize = 32 * 1024;

/// Compresses records as Kafka's clients can read them.
pub(super) fn compress(codec: Codec, plain: &[u8]) -> io::Result<Vec<u8>> {
    match codec {
        Codec::None => Ok(plain.to_vec()),
        Codec::Gzip => gzip(plain),
        Codec::Snappy => snappy_java(plain),
        Codec::Lz4 => lz4(plain),
        Codec::Zstd => Ok(zstd(plain)),
    }
}

pub(super) fn gzip(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(plain)?;
    encoder.finish()
}

/// Kafka's Java client reads no frame whose blocks depend on each other.
pub(super) fn lz4(plain: &[u8]) -> io::Result<Vec<u8>> {
    let frame = lz4_flex::frame::FrameInfo::new().block_mode(lz4_flex::frame::BlockMode::Independent);
    let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(plain)?;
    encoder.finish().map_err(io::Error::other)
}

pub(super) fn zstd(plain: &[u8]) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(plain, ruzstd::encoding::CompressionLevel::Fastest)
}

/// Uses snappy-java's framing: a magic, two version numbers, then length-prefixed blocks.
pub(super) fn snappy_java(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut framed = SNAPPY_JAVA_MAGIC.to_vec();
    framed.extend([0, 0, 0, 1, 0, 0, 0, 1]);
    for block in plain.chunks(SNAPPY_BLOCK_BYTES) {
        let block = snap::raw::Encoder::new().compress_vec(block).map_err(io::Error::other)?;
        framed.extend((block.len() as u32).to_be_bytes());
        framed.extend(block);
    }
    Ok(framed)
}
