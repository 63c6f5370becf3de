//! Writes and reads batches of one uncompressed record, such as a file's chunks and its manifest.

use super::build::Builder;
use super::edit::parse;
use super::records::{put_varlong, read_varlong};
use super::thin::sealed;
use super::{BatchError, Canonical, Codec, Header};
use bytes::Bytes;

impl Canonical {
    /// A batch of this record. The value is followed by one zero byte, the number of its headers.
    pub fn single(timestamp_ms: i64, key: Option<&[u8]>, value: &[u8]) -> Result<Self, BatchError> {
        // Attributes, and the deltas of timestamp and offset.
        let mut head = vec![0; 3];
        put_varlong(&mut head, key.map_or(-1, |key| key.len() as i64));
        head.extend_from_slice(key.unwrap_or_default());
        put_varlong(&mut head, value.len() as i64);
        let mut length = Vec::new();
        put_varlong(&mut length, (head.len() + value.len() + 1) as i64);
        let empty = Builder::new(timestamp_ms).header;
        let header = Header { last_offset_delta: 0, record_count: 1, max_timestamp_ms: timestamp_ms, ..empty };
        sealed(header, [&length, &head, value, &[0]].concat().into())
    }

    /// The key and the value of such a batch, without copying them. A missing key is empty.
    pub fn as_single(&self) -> Option<(Bytes, Bytes)> {
        let mut rest = &self.records[..];
        let is_single = self.facts.codec == Codec::None
            && self.header.record_count == 1
            && read_varlong(&mut rest).ok()? == rest.len() as i64;
        let record = is_single.then(|| Some(parse(&self.records.slice_ref(rest)).ok()?.1))??;
        record.headers.is_empty().then_some((record.key.unwrap_or_default(), record.value?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::produced;

    #[test]
    fn a_single_record_is_what_a_producer_would_send() {
        for (key, size) in [(None, 0), (Some(&b"name"[..]), 63), (None, 64), (None, 1 << 20)] {
            let value = vec![7; size];
            let batch = Canonical::single(5, key, &value).unwrap();
            assert_eq!(batch, produced(Builder::new(5).record(5, key, Some(&value)).build()).unwrap());
            assert_eq!(batch.as_single(), Some((key.unwrap_or_default().into(), value.into())));
        }
    }

    #[test]
    fn other_batches_are_not_single() {
        let one = Builder::new(0).record(0, None, Some(b"a"));
        let two = one.clone().record(0, None, Some(b"b"));
        let tombstone = Builder::new(0).record(0, None, None);
        for batch in [two, tombstone, one.compress(Codec::Gzip, crate::batch::build::gzip)] {
            assert_eq!(produced(batch.build()).unwrap().as_single(), None);
        }
    }
}
