//! Makes the changes that a broker may make to a producer's batch before storing it: to its timestamps, offset deltas
//! and codec. Keys, values and headers stay as they are.

use std::io::{self, Write};

use super::compress::{Compression, compress};
use super::decompress::reader;
use super::header::HEADER_BYTES;
use super::records::{DECOMPRESSED_BYTES_MAX, RecordsError, put_varlong, read_varlong};
use super::thin::{WholeRecords, sealed};
use super::{BatchError, Canonical};

impl Canonical {
    /// Sets the latest timestamp in the batch's [`Facts`](super::Facts). The batch's bytes stay the same, since no
    /// consumer uses the maximum timestamp in the header.
    #[must_use]
    pub fn dated(mut self, max_timestamp_ms: i64) -> Self {
        self.facts.max_timestamp_ms = max_timestamp_ms;
        self
    }

    /// Returns the batch with its log-append-time flag cleared, so that the records' own timestamps apply.
    pub fn with_create_time(&self) -> Result<Self, BatchError> {
        sealed(self.header.with_create_time(), self.records.clone())
    }
}

/// Returns the batch with each record's offset delta set to its index.
pub fn renumbered(batch: &Canonical) -> Result<Canonical, RecordsError> {
    let codec = batch.facts.codec;
    let unreadable = |reason| RecordsError::Unreadable { codec, reason };
    let mut plain = Vec::new();
    for (index, record) in (0..).zip(WholeRecords::of(batch)?) {
        let bytes = record?.bytes;
        let mut head = bytes[..1].to_vec();
        let mut rest = &bytes[1..];
        put_varlong(&mut head, read_varlong(&mut rest).map_err(unreadable)?);
        read_varlong(&mut rest).map_err(unreadable)?;
        put_varlong(&mut head, index);
        put_varlong(&mut plain, (head.len() + rest.len()) as i64);
        plain.extend_from_slice(&head);
        plain.extend_from_slice(rest);
    }
    Ok(sealed(batch.header, compress(codec, &plain).map_err(unreadable)?.into())?)
}

/// Returns the batch in another codec, or `None` if the result would exceed `bytes_max`.
pub fn recompressed(batch: &Canonical, to: Compression, bytes_max: usize) -> Result<Option<Canonical>, RecordsError> {
    let codec = batch.facts.codec;
    let mut out = Bounded { bytes: Vec::new(), bytes_max: bytes_max.saturating_sub(HEADER_BYTES), is_exceeded: false };
    match to.write(reader(codec, &batch.records, DECOMPRESSED_BYTES_MAX), &mut out) {
        _ if out.is_exceeded => Ok(None),
        Ok(()) => Ok(Some(sealed(batch.header.with_codec(to.codec), out.bytes.into())?)),
        Err(reason) => Err(RecordsError::Unreadable { codec, reason }),
    }
}

struct Bounded {
    bytes: Vec<u8>,
    bytes_max: usize,
    is_exceeded: bool,
}

impl Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.is_exceeded |= self.bytes.len() + bytes.len() > self.bytes_max;
        if self.is_exceeded { Err(io::ErrorKind::FileTooLarge.into()) } else { self.bytes.write(bytes) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::build::{Builder, every_codec};
    use super::super::{Codec, produced};
    use super::*;

    fn builder() -> Builder {
        let record = |builder: Builder, n: i64| builder.record(n, Some(b"key"), Some(&vec![n as u8; 50_000]));
        (0..3).fold(Builder::new(0), record).producer(7, 1, 40)
    }

    #[test]
    fn every_codec_becomes_every_other_and_nothing_else_changes() {
        let plain = produced(builder().build()).unwrap();
        let to = |codec| Compression { codec, gzip_level: Some(1) };
        for (source, compress) in every_codec() {
            let sent = produced(builder().compress(source, compress).build()).unwrap();
            for (target, _) in every_codec() {
                let stored = recompressed(&sent, to(target), 1 << 20).unwrap().unwrap();
                assert_eq!((stored.facts().codec, stored.check_crc()), (target, Ok(())));
                assert_eq!(recompressed(&stored, to(Codec::None), 1 << 20).unwrap().as_ref(), Some(&plain));
                let size = stored.facts().size_bytes as usize;
                assert!(recompressed(&sent, to(target), size).unwrap().is_some());
                assert_eq!(recompressed(&sent, to(target), size - 1).unwrap(), None, "{source:?} to {target:?}");
            }
        }
    }

    #[test]
    fn records_that_all_claim_one_offset_get_their_own() {
        let two = || Builder::new(0).record(0, None, None).record(1, None, None);
        let both_first = two().compress(Codec::None, |plain| [&plain[..10], &[0], &plain[11..]].concat());
        let sent = produced(both_first.build()).unwrap();
        let right = produced(two().build()).unwrap();
        assert_ne!(sent, right);
        assert_eq!(renumbered(&sent).unwrap(), right);
    }
}
