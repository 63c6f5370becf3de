//! This module reads a segment sequentially, for recovery and for listing its records.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;

use super::format::{FIRST_RECORD, Position, RECORD_HEADER_BYTES, RecordHeader, StreamId};
use super::read::read_up_to;
use super::segments::Segment;

/// The read size in a full scan.
const WINDOW_BYTES_FULL: usize = 1 << 20;

/// The read size in a header scan, which skips large payloads.
const WINDOW_BYTES_HEADERS: usize = 16 << 10;

/// For skipping quickly over the zeros that make up most of the space after the last record.
const ZEROS: [u8; 512] = [0; 512];

/// A record that recovery found.
pub struct Visited<'a> {
    /// The record's position in the journal.
    pub position: Position,
    /// The stream that the record belongs to.
    pub stream: StreamId,
    /// The length of the record's payload, in bytes.
    pub length: u32,
    payload: Option<Bytes>,
    header: RecordHeader,
    reader: &'a mut SegmentReader,
}

impl<'a> Visited<'a> {
    pub(super) fn new(reader: &'a mut SegmentReader, header: RecordHeader, payload: Option<Bytes>) -> Self {
        let position = Position { segment: reader.segment.number, offset: header.offset };
        Self { position, stream: header.stream, length: header.length, payload, header, reader }
    }

    /// The whole payload. A [full scan](super::Scan::Full) has already read it; in a header scan this reads and
    /// verifies it.
    pub fn payload(&mut self) -> io::Result<Bytes> {
        if let Some(payload) = &self.payload {
            return Ok(payload.clone());
        }
        let payload = self.reader.payload(&self.header)?;
        let payload =
            payload.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the payload fails its checksum"))?;
        self.payload = Some(payload.clone());
        Ok(payload)
    }

    /// The first `length` bytes of the payload, or all of it if it is shorter. Not verified in a header scan.
    pub fn prefix(&mut self, length: usize) -> io::Result<Bytes> {
        let length = length.min(self.length as usize);
        match &self.payload {
            Some(payload) => Ok(payload.slice(..length)),
            None => self.reader.copy(self.header.payload_at(), length),
        }
    }
}

/// Reads one segment forward, through a window.
pub(super) struct SegmentReader {
    pub segment: Arc<Segment>,
    pub file_bytes: u64,
    window: Vec<u8>,
    /// The range of the file that the window holds.
    window_at: u64,
    window_filled: usize,
}

impl SegmentReader {
    pub fn new(segment: Arc<Segment>, full: bool) -> io::Result<Self> {
        let file_bytes = segment.file.metadata()?.len();
        let window_bytes = if full { WINDOW_BYTES_FULL } else { WINDOW_BYTES_HEADERS };
        Ok(Self { segment, file_bytes, window: vec![0; window_bytes], window_at: 0, window_filled: 0 })
    }

    /// The header at `offset`, if one is there and its record lies within the file. The payload is not looked at.
    pub fn header_at(&mut self, offset: u64) -> io::Result<Option<RecordHeader>> {
        let nonce = self.segment.nonce;
        let file_bytes = self.file_bytes;
        let bytes = self.bytes(offset, RECORD_HEADER_BYTES as usize)?;
        let header = RecordHeader::parse(bytes, nonce, offset);
        Ok(header.filter(|header| header.payload_at() + u64::from(header.length) <= file_bytes))
    }

    /// Whether `offset` holds a damaged header from this segment. Stale data in a reused file has a different nonce.
    pub fn damaged_header_at(&mut self, offset: u64) -> io::Result<bool> {
        let nonce = self.segment.nonce.to_le_bytes();
        Ok(self.bytes(offset, RECORD_HEADER_BYTES as usize)?.get(8..16) == Some(&nonce))
    }

    /// A copy of the record's payload, or `None` if its checksum is wrong. It is always copied, because a slice would
    /// keep the whole window alive.
    pub fn payload(&mut self, header: &RecordHeader) -> io::Result<Option<Bytes>> {
        let payload = self.copy(header.payload_at(), header.length as usize)?;
        let whole = payload.len() == header.length as usize && crc32c::crc32c(&payload) == header.payload_crc;
        Ok(whole.then_some(payload))
    }

    /// Whether the record's payload matches its checksum. Uses constant memory.
    pub fn verify(&mut self, header: &RecordHeader) -> io::Result<bool> {
        let mut crc = 0;
        let mut at = header.payload_at();
        let end = header.payload_at() + u64::from(header.length);
        while at < end {
            let wanted = (end - at).min(self.window.len() as u64) as usize;
            let bytes = self.bytes(at, wanted)?;
            if bytes.is_empty() {
                return Ok(false);
            }
            crc = crc32c::crc32c_append(crc, bytes);
            at += bytes.len() as u64;
        }
        Ok(crc == header.payload_crc)
    }

    /// Copies bytes from the file. Returns fewer than `length` at the end of the file.
    pub fn copy(&mut self, offset: u64, length: usize) -> io::Result<Bytes> {
        if length <= self.window.len() {
            return Ok(Bytes::copy_from_slice(self.bytes(offset, length)?));
        }
        let length = length.min(self.file_bytes.saturating_sub(offset) as usize);
        let mut bytes = vec![0; length];
        self.segment.file.read_exact_at(&mut bytes, offset)?;
        Ok(Bytes::from(bytes))
    }

    /// Reads bytes through the window. Returns fewer than `length` if the window is smaller or the file ends.
    fn bytes(&mut self, offset: u64, length: usize) -> io::Result<&[u8]> {
        let window_end = self.window_at + self.window_filled as u64;
        if offset < self.window_at || offset + length as u64 > window_end {
            // Leave the window empty if the read fails.
            self.window_filled = 0;
            self.window_filled = read_up_to(&self.segment.file, &mut self.window, offset)?;
            self.window_at = offset;
        }
        let from = (offset - self.window_at) as usize;
        let to = (from + length).min(self.window_filled);
        Ok(&self.window[from.min(to)..to])
    }

    /// Counts the valid headers at or after `from`, and finds their highest `synced`. This distinguishes a torn tail
    /// from corruption: see the parent module.
    pub fn headers_behind(&mut self, from: u64) -> io::Result<HeadersBehind> {
        let mut behind = HeadersBehind { count: 0, synced_max: 0, first: None };
        let mut at = from.max(FIRST_RECORD);
        let nonce = self.segment.nonce;
        while at + RECORD_HEADER_BYTES <= self.file_bytes {
            let wanted = self.window.len();
            let bytes = self.bytes(at, wanted)?;
            if bytes.len() < RECORD_HEADER_BYTES as usize {
                break;
            }
            let mut index = 0;
            while index + RECORD_HEADER_BYTES as usize <= bytes.len() {
                if bytes[index..].starts_with(&ZEROS) {
                    index += ZEROS.len();
                    continue;
                }
                // Nearly all of this is zeros or stale data, which one comparison rules out.
                if bytes[index..].starts_with(b"WBJ")
                    && let Some(header) = RecordHeader::parse(&bytes[index..], nonce, at + index as u64)
                {
                    behind.count += 1;
                    behind.first.get_or_insert(at + index as u64);
                    behind.synced_max = behind.synced_max.max(u64::from(header.synced));
                }
                index += 8;
            }
            at += index as u64;
        }
        Ok(behind)
    }
}

/// What [`SegmentReader::headers_behind`] found.
#[derive(Debug)]
pub(super) struct HeadersBehind {
    pub count: u64,
    pub synced_max: u64,
    /// The offset of the first valid header that was found.
    pub first: Option<u64>,
}
