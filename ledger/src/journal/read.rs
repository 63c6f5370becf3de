//! Reading a record whose position is known.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Mode, OFlags};

use super::Visitor;
use super::error::ReadError;
use super::format::{BLOCK_BYTES, FIRST_RECORD, Kind, Position, RECORD_HEADER_BYTES, RecordHeader, StreamId};
use super::scan::{SegmentReader, Visited};
use super::segments::{Segment, SegmentError, Segments};

/// The size of the first read. It covers the header, and all of most records other than stored payloads.
const FIRST_READ_BYTES: usize = 4096;

/// From this size on, a payload that has left the page cache is read past it. Smaller ones gain more from the kernel's read-ahead.
const DIRECT_BYTES_MIN: usize = 256 << 10;

/// The whole payload, its checksum verified.
pub(super) fn read(segments: &Segments, position: Position) -> Result<Bytes, ReadError> {
    let segment = open(segments, position)?;
    let mut first = [0; FIRST_READ_BYTES];
    let first = &mut first;
    let have = read_up_to(&segment.file, first, u64::from(position.offset)).map_err(io_error(&segment))?;
    let header = record_header(&segment, position, &first[..have])?;
    let length = header.length as usize;
    let begun = &first[RECORD_HEADER_BYTES as usize..have];
    let payload = if length <= begun.len() {
        Bytes::copy_from_slice(&begun[..length])
    } else if length >= DIRECT_BYTES_MIN
        && segments.is_cold(position.segment)
        && let Ok(payload) = read_directly(&segment.path, header.payload_at(), length)
    {
        payload
    } else {
        let mut payload = vec![0; length];
        payload[..begun.len()].copy_from_slice(begun);
        let rest_at = header.payload_at() + begun.len() as u64;
        segment.file.read_exact_at(&mut payload[begun.len()..], rest_at).map_err(io_error(&segment))?;
        Bytes::from(payload)
    };
    if crc32c::crc32c(&payload) != header.payload_crc {
        return Err(corrupt(&segment, position, "the payload fails its checksum"));
    }
    Ok(payload)
}

/// Reads with `O_DIRECT`, which saves a copy, and keeps a reader of old data from filling memory with pages that are used once.
/// Not every file system supports it.
fn read_directly(path: &Path, offset: u64, length: usize) -> io::Result<Bytes> {
    // File offset, length and memory must all be aligned.
    const BLOCK: usize = BLOCK_BYTES as usize;
    let file = File::from(rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())?);
    let skipped = (offset % BLOCK_BYTES) as usize;
    let blocks_bytes = (skipped + length).next_multiple_of(BLOCK);
    let mut buffer = vec![0; blocks_bytes + BLOCK];
    let start = buffer.as_ptr().addr().wrapping_neg() % BLOCK;
    file.read_exact_at(&mut buffer[start..][..blocks_bytes], offset - skipped as u64)?;
    Ok(Bytes::from(buffer).slice(start + skipped..start + skipped + length))
}

/// Up to `length` bytes of the payload, from its byte `from` on.
pub(super) fn read_range(
    segments: &Segments,
    position: Position,
    from: u64,
    length: usize,
) -> Result<Bytes, ReadError> {
    let segment = open(segments, position)?;
    let header = read_header(&segment, position)?;
    let from = from.min(u64::from(header.length));
    let mut bytes = vec![0; (u64::from(header.length) - from).min(length as u64) as usize];
    segment.file.read_exact_at(&mut bytes, header.payload_at() + from).map_err(io_error(&segment))?;
    Ok(Bytes::from(bytes))
}

/// The record's stream.
pub(super) fn stream(segments: &Segments, position: Position) -> Result<StreamId, ReadError> {
    let segment = open(segments, position)?;
    Ok(read_header(&segment, position)?.stream)
}

/// A record, without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Where it is.
    pub position: Position,
    /// Its stream.
    pub stream: StreamId,
    /// Its payload's length in bytes.
    pub length: u32,
}

/// A full segment as it is in its file.
#[derive(Clone, Debug)]
pub struct Image {
    /// From the file's beginning to the end mark, so that [positions](Position) are offsets here too.
    pub bytes: Bytes,
    /// Its records, in order. Their payloads are not verified.
    pub records: Vec<Listed>,
}

/// A full segment, read into memory.
pub(super) fn image(segments: &Segments, number: u64) -> Result<Image, ReadError> {
    let (records, end) = list(segments, number)?;
    let segment = open(segments, Position { segment: number, offset: FIRST_RECORD as u32 })?;
    let mut bytes = vec![0; end as usize];
    segment.file.read_exact_at(&mut bytes, 0).map_err(io_error(&segment))?;
    Ok(Image { bytes: Bytes::from(bytes), records })
}

/// Extracts the payload of the record at `position`. `framed` is the part of the segment's [image](Image) that starts
/// there. Returns `None` if the record is damaged.
pub fn payload_in(framed: &Bytes, position: Position) -> Option<Bytes> {
    // The caller knows which segment the bytes came from, so we can take the nonce from the record itself.
    let nonce = framed.get(8..16)?.try_into().map(u64::from_le_bytes).ok()?;
    let header = RecordHeader::parse(framed, nonce, u64::from(position.offset))?;
    let from = RECORD_HEADER_BYTES as usize;
    let to = from + header.length as usize;
    let payload = (framed.len() >= to).then(|| framed.slice(from..to))?;
    (header.kind == Kind::Record && crc32c::crc32c(&payload) == header.payload_crc).then_some(payload)
}

/// Every record of a full segment, in order.
pub(super) fn records(segments: &Segments, number: u64) -> Result<Vec<Listed>, ReadError> {
    list(segments, number).map(|(records, _)| records)
}

/// The records of a full segment, and where its end mark ends.
fn list(segments: &Segments, number: u64) -> Result<(Vec<Listed>, u64), ReadError> {
    let mut records = Vec::new();
    let end = walk(segments, number, &mut |record| {
        records.push(Listed { position: record.position, stream: record.stream, length: record.length });
        Ok::<_, ReadError>(())
    })?;
    Ok((records, end))
}

/// Visits every record of a full segment, in order.
pub(super) fn visit(
    segments: &Segments,
    number: u64,
    visit: &mut Visitor<'_>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    walk(segments, number, visit).map(drop)
}

/// Visits every record of a full segment, and returns the offset after its end mark.
fn walk<E: From<ReadError>>(
    segments: &Segments,
    number: u64,
    visit: &mut (dyn FnMut(Visited<'_>) -> Result<(), E> + '_),
) -> Result<u64, E> {
    let first = Position { segment: number, offset: FIRST_RECORD as u32 };
    let segment = open(segments, first)?;
    let mut reader = SegmentReader::new(segment.clone(), false).map_err(io_error(&segment))?;
    let mut at = FIRST_RECORD;
    loop {
        let header = reader.header_at(at).map_err(io_error(&segment))?;
        let position = Position { offset: at as u32, ..first };
        let header = header.ok_or_else(|| corrupt(&segment, position, "no valid record header is there"))?;
        at = header.next_at();
        match header.kind {
            Kind::End => return Ok(at),
            Kind::Mark => {}
            Kind::Record => visit(Visited::new(&mut reader, header, None))?,
        }
    }
}

/// Writes zeros over payloads of a full segment, and syncs them.
pub(super) fn blank(segments: &Segments, number: u64, records: &[Listed]) -> Result<(), ReadError> {
    static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
    let segment = open(segments, Position { segment: number, offset: FIRST_RECORD as u32 })?;
    let overwrite = || {
        for record in records {
            let mut at = u64::from(record.position.offset) + RECORD_HEADER_BYTES;
            let end = at + u64::from(record.length);
            while at < end {
                let zeros = &ZEROS[..ZEROS.len().min((end - at) as usize)];
                segment.file.write_all_at(zeros, at)?;
                at += zeros.len() as u64;
            }
        }
        segment.file.sync_data()
    };
    overwrite().map_err(io_error(&segment))
}

/// The payload's length.
pub(super) fn length(segments: &Segments, position: Position) -> Result<u32, ReadError> {
    let segment = open(segments, position)?;
    Ok(read_header(&segment, position)?.length)
}

fn read_header(segment: &Segment, position: Position) -> Result<RecordHeader, ReadError> {
    let mut bytes = [0; RECORD_HEADER_BYTES as usize];
    let have = read_up_to(&segment.file, &mut bytes, u64::from(position.offset)).map_err(io_error(segment))?;
    record_header(segment, position, &bytes[..have])
}

fn record_header(segment: &Segment, position: Position, bytes: &[u8]) -> Result<RecordHeader, ReadError> {
    RecordHeader::parse(bytes, segment.nonce, u64::from(position.offset))
        .filter(|header| header.kind == Kind::Record)
        .ok_or_else(|| corrupt(segment, position, "no valid record header is there"))
}

fn open(segments: &Segments, position: Position) -> Result<Arc<Segment>, ReadError> {
    segments.open(position.segment).map_err(|error| match error {
        SegmentError::Unknown => ReadError::UnknownSegment { position },
        SegmentError::Header { file, what } => ReadError::Corrupt { file, position, what },
        SegmentError::Io { file, source } => ReadError::Io { file, source },
    })
}

fn corrupt(segment: &Segment, position: Position, what: &'static str) -> ReadError {
    ReadError::Corrupt { file: segment.path.clone(), position, what }
}

fn io_error(segment: &Segment) -> impl FnOnce(io::Error) -> ReadError + '_ {
    |source| ReadError::Io { file: segment.path.clone(), source }
}

/// Fills `buffer`, or reads to the end of the file. Returns the number of bytes read.
pub(super) fn read_up_to(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut have = 0;
    while have < buffer.len() {
        match file.read_at(&mut buffer[have..], offset + have as u64) {
            Ok(0) => break,
            Ok(read) => have += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(have)
}
