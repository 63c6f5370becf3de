//! This module reads the journal's records by their positions.
//!
//! It also lists, copies, blanks and trims the records of full segments.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::io::{pread, retry_on_intr};

use super::Visitor;
use super::error::ReadError;
use super::format::{FIRST_RECORD, Kind, Position, RECORD_HEADER_BYTES, RecordHeader, StreamId};
use super::scan::{SegmentReader, Visited};
use super::segments::{Segment, SegmentError, Segments};

/// The payload size in bytes that a read expects when the caller gives none. It covers most records other than stored
/// batches.
pub(super) const USUAL_BYTES: u32 = 1024;

/// Reads a record's whole payload and verifies its checksum. A payload that is longer than `expected_bytes` takes a
/// second read.
pub(super) fn read(segments: &Segments, position: Position, expected_bytes: u32) -> Result<Bytes, ReadError> {
    const HEADER: usize = RECORD_HEADER_BYTES as usize;
    let segment = open(segments, position)?;
    let mut record = Vec::new();
    let fill = |record: &mut Vec<u8>, length: u32| {
        extend_to(&segment.file, u64::from(position.offset), record, HEADER + length as usize)
            .map_err(io_error(&segment))
    };
    fill(&mut record, expected_bytes)?;
    let header = record_header(&segment, position, &record)?;
    fill(&mut record, header.length)?;
    let payload = Bytes::from(record).split_off(HEADER);
    if payload.len() < header.length as usize {
        return Err(io_error(&segment)(io::ErrorKind::UnexpectedEof.into()));
    }
    if crc32c::crc32c(&payload) != header.payload_crc {
        return Err(corrupt(&segment, position, "the payload fails its checksum"));
    }
    Ok(payload)
}

/// The whole records within `bytes` of a position, up to the first that fails its checksum.
pub(super) fn read_run(
    segments: &Segments,
    first: Position,
    bytes: usize,
) -> Result<Vec<(StreamId, Bytes)>, ReadError> {
    let segment = open(segments, first)?;
    let start = u64::from(first.offset);
    let mut run = Vec::new();
    extend_to(&segment.file, start, &mut run, bytes).map_err(io_error(&segment))?;
    let run = Bytes::from(run);
    let mut at = start;
    let mut records = Vec::new();
    while let Some(framed) = run.get((at - start) as usize..)
        && let Some(header) = RecordHeader::parse(framed, segment.nonce, at)
        && let Some(payload) = checked_payload(framed, &header)
    {
        if header.kind == Kind::Record {
            records.push((header.stream, run.slice_ref(payload)));
        }
        at = header.next_at();
    }
    Ok(records)
}

/// What follows a header, if it is whole and passes its checksum.
fn checked_payload<'a>(framed: &'a [u8], header: &RecordHeader) -> Option<&'a [u8]> {
    let payload = framed.get(RECORD_HEADER_BYTES as usize..)?.get(..header.length as usize)?;
    (crc32c::crc32c(payload) == header.payload_crc).then_some(payload)
}

/// Extends `buffer`, which holds the file's bytes from `offset` on, to `length` bytes or to the end of the file. The
/// new memory is not zeroed first.
fn extend_to(file: &File, offset: u64, buffer: &mut Vec<u8>, length: usize) -> io::Result<()> {
    buffer.reserve_exact(length.saturating_sub(buffer.len()));
    while buffer.len() < length {
        let at = offset + buffer.len() as u64;
        if retry_on_intr(|| pread(file, spare_capacity(buffer), at))? == 0 {
            break;
        }
    }
    buffer.truncate(length);
    Ok(())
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
    /// The record's position in the journal.
    pub position: Position,
    /// The stream that the record belongs to.
    pub stream: StreamId,
    /// The length of the record's payload, in bytes.
    pub length: u32,
}

impl Listed {
    const NO_STREAM: StreamId = StreamId([0; 16]);

    /// Whether these are the bytes between a damaged header and the next valid one, whose stream is unknown.
    pub fn is_unreadable(&self) -> bool {
        self.stream == Self::NO_STREAM
    }
}

/// A full segment as it is in its file.
#[derive(Clone, Debug)]
pub struct Image {
    /// The file's bytes from its beginning to the end mark, so that the offsets of [positions](Position) apply here
    /// too.
    pub bytes: Bytes,
    /// The segment's records, in order. Their payloads are not verified.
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
    checked_payload(framed, &header).filter(|_| header.kind == Kind::Record).map(|payload| framed.slice_ref(payload))
}

/// Every record of a full segment, in order.
pub(super) fn records(segments: &Segments, number: u64) -> Result<Vec<Listed>, ReadError> {
    list(segments, number).map(|(records, _)| records)
}

/// Returns a full segment's records and its length. The bytes between a damaged header and the next valid one count as
/// one record without a stream, so that they are [blanked](blank) like any other record.
fn list(segments: &Segments, number: u64) -> Result<(Vec<Listed>, u64), ReadError> {
    let first = Position { segment: number, offset: FIRST_RECORD as u32 };
    let segment = open(segments, first)?;
    let mut reader = SegmentReader::new(segment.clone(), false).map_err(io_error(&segment))?;
    let mut records = Vec::new();
    let mut at = FIRST_RECORD;
    while at < reader.file_bytes {
        let position = Position { offset: at as u32, ..first };
        match reader.header_at(at).map_err(io_error(&segment))? {
            Some(header) if header.kind == Kind::End => return Ok((records, header.next_at())),
            Some(header) => {
                records.extend((header.kind == Kind::Record).then_some(Listed {
                    position,
                    stream: header.stream,
                    length: header.length,
                }));
                at = header.next_at();
            }
            None if number == *segments.numbers_range().end() => {
                return Err(corrupt(&segment, position, "the segment has no end yet"));
            }
            None => {
                let next =
                    reader.headers_behind(at + 8).map_err(io_error(&segment))?.first.unwrap_or(reader.file_bytes);
                let length = next.saturating_sub(at + RECORD_HEADER_BYTES) as u32;
                records.push(Listed { position, stream: Listed::NO_STREAM, length });
                at = next;
            }
        }
    }
    Ok((records, at))
}

/// Visits every record of a full segment, in order.
pub(super) fn visit(
    segments: &Segments,
    number: u64,
    visit: &mut Visitor<'_>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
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
            Kind::End => return Ok(()),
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

/// Cuts a full segment's file off after its end mark.
pub(super) fn trim(segments: &Segments, number: u64) -> Result<(), ReadError> {
    let (_, end) = list(segments, number)?;
    let segment = open(segments, Position { segment: number, offset: FIRST_RECORD as u32 })?;
    segment.file.set_len(end).map_err(io_error(&segment))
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
