//! This module recovers an existing journal when it is opened.
//!
//! It visits every record, truncates a torn tail, and refuses a journal that is corrupt in the middle. The parent
//! module explains how a torn tail is told apart from corruption.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::error::OpenError;
use super::format::{BLOCK_BYTES, FIRST_RECORD, Kind, Position, RECORD_HEADER_BYTES, RecordHeader, StreamId};
use super::read::read_up_to;
use super::scan::{SegmentReader, Visited};
use super::segments::{Segment, SegmentError, Segments};
use super::writer::Tail;
use super::{Options, Scan, Visitor, directory};

/// How many bytes are copied at a time when the tail is rewritten.
const COPY_BYTES: u64 = 1 << 20;

/// How many damaged payloads are logged individually. The rest are only counted.
const DAMAGED_NAMED_MAX: u64 = 16;

pub(super) fn recover(segments: &Segments, options: &Options, visit: &mut Visitor<'_>) -> Result<Tail, OpenError> {
    let mut recovery = Recovery { segments, options, visit };
    let numbers = segments.numbers();
    let Some((last, sealed)) = numbers.split_last() else {
        let first = options.first_segment;
        recovery.check_scan_from(Position { segment: first, offset: FIRST_RECORD as u32 })?;
        return recovery.create(first);
    };
    let scan_from = options.scan_from.map_or(0, |position| position.segment);
    for number in sealed.iter().filter(|number| **number >= scan_from) {
        recovery.scan_sealed(*number).or_else(|error| recovery.pass_over(*number, error))?;
    }
    match recovery.scan_last(*last) {
        Err(error) => {
            recovery.pass_over(*last, error)?;
            recovery.create(last + 1)
        }
        tail => tail,
    }
}

struct Recovery<'a, 'v> {
    segments: &'a Segments,
    options: &'a Options,
    visit: &'a mut Visitor<'v>,
}

impl Recovery<'_, '_> {
    /// Logs damage and lets recovery skip it, if the journal's records are independent. Otherwise it returns the error.
    fn pass_over(&self, segment: u64, error: OpenError) -> Result<(), OpenError> {
        if !self.options.independent || !matches!(error, OpenError::Corrupt { .. }) {
            return Err(error);
        }
        let name = [metrics::Label::new("journal", self.options.name.clone())];
        metrics::counter!("waybill_journal_damaged_segments_total", name.iter()).increment(1);
        tracing::error!(journal = self.options.name, segment, %error, "a part of this segment cannot be read because of the damage");
        Ok(())
    }

    /// Returns the offset of the next valid header after a damaged one at `at`, so that recovery of independent records
    /// can continue there. Returns `None` if the records are not independent, or if no later header proves that `at`
    /// was synced.
    fn resume_behind(&self, reader: &mut SegmentReader, at: u64) -> Result<Option<u64>, OpenError> {
        if !self.options.independent {
            return Ok(None);
        }
        let path = reader.segment.path.clone();
        let behind = reader.headers_behind(at + 8).map_err(OpenError::io("read", &path))?;
        if behind.synced_max <= at {
            return Ok(None);
        }
        self.pass_over(reader.segment.number, corrupt(&path, at, "this record's header is damaged"))?;
        Ok(behind.first)
    }

    fn create(&self, number: u64) -> Result<Tail, OpenError> {
        let capacity = self.options.segment_bytes;
        let created = self.segments.create(number, capacity, true, self.options.preallocate);
        let segment = created.map_err(OpenError::io("create a segment in", self.segments.dir()))?;
        Ok(Tail { segment, end: FIRST_RECORD, capacity })
    }

    /// Scans a segment that has a successor. It was synced up to its end mark before the successor was created, so all
    /// of it must be valid.
    fn scan_sealed(&mut self, number: u64) -> Result<(), OpenError> {
        let mut reader = self.reader(number)?;
        let path = reader.segment.path.clone();
        let mut at = FIRST_RECORD;
        loop {
            let Some(header) = reader.header_at(at).map_err(OpenError::io("read", &path))? else {
                let what = "no valid record header is here, although the journal continues after it";
                self.pass_over(number, corrupt(&path, at, what))?;
                let Some(next) = reader.headers_behind(at + 8).map_err(OpenError::io("read", &path))?.first else {
                    return Ok(());
                };
                at = next;
                continue;
            };
            match header.kind {
                Kind::End => return Ok(()),
                Kind::Mark => {}
                Kind::Record if self.options.scan == Scan::Headers => self.show(&mut reader, header, None)?,
                Kind::Record => match reader.payload(&header).map_err(OpenError::io("read", &path))? {
                    Some(payload) => self.show(&mut reader, header, Some(payload))?,
                    None => return Err(corrupt(&path, at, "the payload of this record fails its checksum")),
                },
            }
            at = header.next_at();
        }
    }

    /// Scans the last segment. Every checksum is verified regardless of the scan mode, since the last writes may be
    /// torn.
    fn scan_last(&mut self, number: u64) -> Result<Tail, OpenError> {
        let mut reader = self.reader(number)?;
        let path = reader.segment.path.clone();
        let mut at = FIRST_RECORD;
        let mut synced = FIRST_RECORD;
        let mut sealed = false;
        let mut damaged = Damaged::default();
        while !sealed {
            let Some(header) = reader.header_at(at).map_err(OpenError::io("read", &path))? else {
                match self.resume_behind(&mut reader, at)? {
                    Some(next) => at = next,
                    None => break,
                }
                continue;
            };
            let valid = match self.options.scan {
                Scan::Headers => reader.verify(&header).map(|valid| valid.then_some(None)),
                Scan::Full => reader.payload(&header).map(|payload| payload.map(Some)),
            };
            let payload = match valid.map_err(OpenError::io("read", &path))? {
                Some(payload) => payload,
                None if self.options.scan == Scan::Full => break,
                None if damaged.note(&mut reader, &header).map_err(OpenError::io("read", &path))? => None,
                None => break,
            };
            match header.kind {
                Kind::Record => self.show(&mut reader, header, payload)?,
                Kind::Mark => {}
                Kind::End => sealed = true,
            }
            synced = synced.max(u64::from(header.synced));
            at = header.next_at();
        }
        let torn = !sealed && is_torn(&mut reader, at)?;
        self.check_scan_from(Position { segment: number, offset: at as u32 })?;
        damaged.report(&self.options.name, &path);
        write_again(&reader, synced, at).map_err(OpenError::io("write", &path))?;
        if sealed {
            reader.segment.file.sync_all().map_err(OpenError::io("sync", &path))?;
            return self.create(number + 1);
        }
        if damaged.last_end > synced {
            at = mark_again(&reader, at).map_err(OpenError::io("write", &path))?;
        }
        let capacity = make_room(&reader, at, torn, self.options);
        let capacity = capacity.map_err(OpenError::io("make room in", &path))?;
        Ok(Tail { segment: reader.segment, end: at, capacity })
    }

    /// Fails if the journal ends before the position from which the caller wants to scan. The caller's state would then
    /// be based on records that are gone.
    fn check_scan_from(&self, end: Position) -> Result<(), OpenError> {
        match self.options.scan_from {
            Some(scan_from) if scan_from >= end => {
                Err(OpenError::EndsBefore { dir: self.segments.dir().to_owned(), end, scan_from })
            }
            _ => Ok(()),
        }
    }

    fn show(
        &mut self,
        reader: &mut SegmentReader,
        header: RecordHeader,
        payload: Option<bytes::Bytes>,
    ) -> Result<(), OpenError> {
        let position = Position { segment: reader.segment.number, offset: header.offset };
        if self.options.scan_from.is_some_and(|from| position < from) {
            return Ok(());
        }
        let dir = self.segments.dir();
        (self.visit)(Visited::new(reader, header, payload)).map_err(|source| OpenError::Visitor {
            dir: dir.to_owned(),
            position,
            source,
        })
    }

    fn reader(&self, number: u64) -> Result<SegmentReader, OpenError> {
        let segment = self.segments.open(number).map_err(|error| match error {
            SegmentError::Unknown => OpenError::MissingSegment { dir: self.segments.dir().to_owned(), segment: number },
            SegmentError::Header { file, what } => corrupt(&file, 0, what),
            SegmentError::Io { file, source } => OpenError::io("open", &file)(source),
        })?;
        let path = segment.path.clone();
        SegmentReader::new(segment, self.options.scan == Scan::Full).map_err(OpenError::io("read", &path))
    }
}

fn corrupt(file: &Path, offset: u64, what: &'static str) -> OpenError {
    OpenError::Corrupt { file: file.to_owned(), offset, what }
}

/// Payloads in the last segment that were damaged after being synced. As in full segments, a header scan leaves them to
/// fail when read.
#[derive(Default)]
struct Damaged {
    count: u64,
    /// The offset at which the last damaged record ends.
    last_end: u64,
    /// The highest `synced` after the first damaged payload. It holds for the later ones too, because a header always
    /// lies after the offset in its `synced`.
    proven: Option<u64>,
}

impl Damaged {
    /// Records a payload that fails its checksum, if a later header proves that it was synced. Otherwise returns false:
    /// it may be torn.
    fn note(&mut self, reader: &mut SegmentReader, header: &RecordHeader) -> io::Result<bool> {
        let proven = match self.proven {
            Some(proven) => proven,
            None => *self.proven.insert(reader.headers_behind(header.next_at())?.synced_max),
        };
        if proven < header.next_at() {
            return Ok(false);
        }
        self.count += 1;
        self.last_end = header.next_at();
        if self.count <= DAMAGED_NAMED_MAX {
            let file = reader.segment.path.display();
            let offset = header.offset;
            let stream = header.stream;
            tracing::error!(%file, offset, ?stream, "the payload of this record was damaged after it had been synced");
        }
        Ok(true)
    }

    fn report(&self, journal: &str, path: &Path) {
        let name = [metrics::Label::new("journal", journal.to_owned())];
        metrics::counter!("waybill_journal_damaged_payloads_total", name.iter()).increment(self.count);
        if self.count > DAMAGED_NAMED_MAX {
            let file = path.display();
            let count = self.count;
            tracing::error!(%file, count, "total number of payloads that were damaged after they had been synced");
        }
    }
}

/// Whether the invalid data at `at` is left from an unfinished write. Fails if it had been synced.
fn is_torn(reader: &mut SegmentReader, at: u64) -> Result<bool, OpenError> {
    let path = reader.segment.path.clone();
    let behind = reader.headers_behind(at).map_err(OpenError::io("read", &path))?;
    if behind.synced_max > at {
        return Err(corrupt(
            &path,
            at,
            "this is not a valid record, although later records prove that it had been synced",
        ));
    }
    let torn = behind.count > 0 || reader.damaged_header_at(at).map_err(OpenError::io("read", &path))?;
    if torn {
        let file = path.display();
        let headers = behind.count;
        tracing::warn!(%file, offset = at, headers, "the end of the journal is torn: truncating the records that are not known to have been synced");
    }
    Ok(torn)
}

/// Rewrites the records that are not known to be synced. They may exist only in the page cache: if a failed sync
/// aborted the previous process, the kernel considers those pages clean, and another sync would skip them.
fn write_again(reader: &SegmentReader, synced: u64, end: u64) -> io::Result<()> {
    let mut at = synced;
    while at < end {
        let mut bytes = vec![0; (end - at).min(COPY_BYTES) as usize];
        let have = read_up_to(&reader.segment.file, &mut bytes, at)?;
        reader.segment.file.write_all_at(&bytes[..have], at)?;
        at += bytes.len() as u64;
    }
    Ok(())
}

/// Writes a mark at `at` and returns its end. Needed when the header that proved a damaged payload to be synced is in
/// the torn tail, which is about to be truncated. Without the mark, the next opening would take the damage for a torn
/// write and truncate the valid records after it.
fn mark_again(reader: &SegmentReader, at: u64) -> io::Result<u64> {
    let Segment { nonce, file, .. } = reader.segment.as_ref();
    file.sync_all()?;
    let stream = StreamId([0; 16]);
    let offset = at as u32;
    let mark =
        RecordHeader { kind: Kind::Mark, nonce: *nonce, stream, length: 0, payload_crc: 0, offset, synced: offset };
    // A torn record started here, so even a partly written mark overwrites no header that proves anything.
    file.write_all_at(&mark.to_bytes(), at)?;
    file.sync_all()?;
    Ok(mark.next_at())
}

/// Truncates a torn tail, restores the file's full length, and syncs. Returns the length.
fn make_room(reader: &SegmentReader, end: u64, torn: bool, options: &Options) -> io::Result<u64> {
    let file = &reader.segment.file;
    if torn {
        // Cut off the torn tail, so that it reads as zeros once the file is extended again. Otherwise a leftover record
        // would count as valid if a new record happened to end exactly at its start.
        file.set_len(end)?;
    }
    let needed = (end + RECORD_HEADER_BYTES).next_multiple_of(BLOCK_BYTES);
    let capacity = reader.file_bytes.max(options.segment_bytes).max(needed);
    directory::extend(file, capacity, options.preallocate)?;
    file.sync_all()?;
    Ok(capacity)
}
