//! Builds record batches, for transactions' markers, tests and tools.

use bytes::{BufMut, Bytes, BytesMut};
use crc32c::crc32c;

use super::compress::compress;
use super::header::{CHECKED_FROM, Codec, HEADER_BYTES, Header, LENGTH_END};
use super::records::put_varlong;

/// A compression function.
pub type Compress = fn(&[u8]) -> Vec<u8>;

/// Collects records and writes them as one version 2 batch.
#[derive(Clone, Debug)]
pub struct Builder {
    pub(super) header: Header,
    records: BytesMut,
    compressed: Option<Bytes>,
}

impl Builder {
    /// A batch without records whose timestamps are relative to the given one.
    pub fn new(base_timestamp_ms: i64) -> Self {
        let header = Header {
            base_offset: 0,
            batch_length: 0,
            leader_epoch: -1,
            crc: 0,
            attributes: 0,
            last_offset_delta: -1,
            base_timestamp_ms,
            max_timestamp_ms: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        Self { header, records: BytesMut::new(), compressed: None }
    }

    /// Appends a record without headers.
    #[must_use]
    pub fn record(self, timestamp_ms: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        self.record_with_headers(timestamp_ms, key, value, &[])
    }

    /// Appends a record whose headers are text.
    #[must_use]
    pub fn record_with_headers(
        self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, String)],
    ) -> Self {
        let headers = headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
        self.record_with_any_headers(timestamp_ms, key, value, headers)
    }

    /// Appends a record whose headers may be binary, or have no value.
    #[must_use]
    pub fn record_with_any_headers<'a>(
        mut self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Self {
        let put_nullable = |body: &mut BytesMut, part: Option<&[u8]>| {
            put_varlong(body, part.map_or(-1, |bytes| bytes.len() as i64));
            body.put_slice(part.unwrap_or_default());
        };
        let mut body = BytesMut::new();
        body.put_u8(0);
        put_varlong(&mut body, timestamp_ms.wrapping_sub(self.header.base_timestamp_ms));
        put_varlong(&mut body, self.header.record_count.into());
        put_nullable(&mut body, key);
        put_nullable(&mut body, value);
        put_varlong(&mut body, headers.len() as i64);
        for (name, value) in headers {
            put_nullable(&mut body, Some(name));
            put_nullable(&mut body, value);
        }
        put_varlong(&mut self.records, body.len() as i64);
        self.records.put_slice(&body);
        self.header.max_timestamp_ms = self.header.max_timestamp_ms.max(timestamp_ms);
        self.header.last_offset_delta += 1;
        self.header.record_count += 1;
        self
    }

    /// Names the idempotent producer.
    #[must_use]
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Compresses the records with `compress`.
    #[must_use]
    pub fn compress(mut self, codec: Codec, compress: impl FnOnce(&[u8]) -> Vec<u8>) -> Self {
        self.header.attributes |= codec.id();
        self.compressed = Some(Bytes::from(compress(&self.records)));
        self
    }

    /// Changes any field of the header but the length and the checksum, which [`Builder::build`] sets.
    #[must_use]
    pub fn header(mut self, change: impl FnOnce(&mut Header)) -> Self {
        change(&mut self.header);
        self
    }

    /// The batch's bytes.
    pub fn build(mut self) -> Bytes {
        let records = self.compressed.unwrap_or_else(|| self.records.freeze());
        self.header.batch_length = i32::try_from(HEADER_BYTES - LENGTH_END + records.len()).unwrap_or(i32::MAX);
        let mut checked = self.header.write()[CHECKED_FROM..].to_vec();
        checked.extend_from_slice(&records);
        self.header.crc = crc32c(&checked);
        let mut bytes = BytesMut::from(&self.header.write()[..CHECKED_FROM]);
        bytes.extend_from_slice(&checked);
        bytes.freeze()
    }
}

/// Compresses the bytes in gzip's format.
pub fn gzip(plain: &[u8]) -> Vec<u8> {
    compress(Codec::Gzip, plain).expect("compresses")
}

/// Compresses the bytes as an LZ4 frame.
pub fn lz4(plain: &[u8]) -> Vec<u8> {
    compress(Codec::Lz4, plain).expect("compresses")
}

fn snappy_raw(plain: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(plain).expect("compresses")
}

fn snappy_java(plain: &[u8]) -> Vec<u8> {
    compress(Codec::Snappy, plain).expect("compresses")
}

fn zstd(plain: &[u8]) -> Vec<u8> {
    compress(Codec::Zstd, plain).expect("compresses")
}

/// Every codec with its compression function. Snappy appears twice, once per framing.
pub fn every_codec() -> [(Codec, Compress); 6] {
    [
        (Codec::None, <[u8]>::to_vec),
        (Codec::Gzip, gzip),
        (Codec::Snappy, snappy_raw),
        (Codec::Snappy, snappy_java),
        (Codec::Lz4, lz4),
        (Codec::Zstd, zstd),
    ]
}
