//! Shows the key, value and headers of each record to a contract, and rebuilds the batch if it changes any.
//!
//! Parsing is strict: a byte that a contract has not seen must not reach a consumer.

use std::io::{self, Read};

use bytes::Bytes;
use waybill_sandbox::{HEADERS_MAX, Record};

use super::compress::compress;
use super::decompress::beyond_limit;
use super::records::{HELD_BYTES_MAX, RecordsError, put_varlong, read_varlong};
use super::thin::{WholeRecords, sealed};
use super::{Canonical, Header};

/// Visits each record with its index, until `visit` fails.
pub fn inspect<E: From<RecordsError>>(
    batch: &Canonical,
    mut visit: impl FnMut(usize, Record) -> Result<(), E>,
) -> Result<(), E> {
    walk(batch, |index, _, record| visit(index, record))
}

/// Applies `edit` to each record. Offsets, timestamps, codec and producer are preserved. If no record changes, the
/// batch keeps its exact bytes.
pub fn edited<E: From<RecordsError>>(
    batch: &Canonical,
    mut edit: impl FnMut(usize, &mut Record) -> Result<(), E>,
) -> Result<Canonical, E> {
    let mut plain = Vec::new();
    let mut is_changed = false;
    walk::<E>(batch, |index, head, original| {
        let mut record = original.clone();
        edit(index, &mut record)?;
        is_changed |= record != original;
        write(&mut plain, head, &record);
        if plain.len() as u64 > HELD_BYTES_MAX {
            return Err(unreadable(batch, beyond_limit(HELD_BYTES_MAX)).into());
        }
        Ok(())
    })?;
    if !is_changed {
        return Ok(batch.clone());
    }
    let records = compress(batch.facts.codec, &plain).map_err(|reason| unreadable(batch, reason))?;
    Ok(sealed(batch.header, records.into()).map_err(RecordsError::from)?)
}

impl Canonical {
    /// The batch without any of its records, which need not be readable.
    #[must_use]
    pub fn emptied(&self) -> Self {
        sealed(Header { record_count: 0, ..self.header }, Bytes::new()).expect("the header was valid with records")
    }
}

fn walk<E: From<RecordsError>>(
    batch: &Canonical,
    mut visit: impl FnMut(usize, &[u8], Record) -> Result<(), E>,
) -> Result<(), E> {
    let mut records = WholeRecords::of(batch)?;
    for (index, whole) in (&mut records).enumerate() {
        let bytes = Bytes::from(whole?.bytes);
        let (head, record) = parse(&bytes).map_err(|reason| unreadable(batch, reason))?;
        visit(index, head, record)?;
    }
    if records.is_at_end() {
        Ok(())
    } else {
        Err(unreadable(batch, io::Error::other("bytes after the last record")).into())
    }
}

/// Splits a record into its head (attributes, timestamp and offset) and its content.
pub(super) fn parse(bytes: &Bytes) -> io::Result<(&[u8], Record)> {
    parse_up_to(bytes, HEADERS_MAX, "contracts")
}

/// Like `parse`, with a different limit on the number of headers. The error message names `readers` as those to whom
/// the limit applies.
pub(super) fn parse_up_to<'a>(bytes: &'a Bytes, headers_max: usize, readers: &str) -> io::Result<(&'a [u8], Record)> {
    let rest = &mut &bytes[..];
    rest.read_exact(&mut [0])?;
    read_varlong(rest)?;
    read_varlong(rest)?;
    let head = &bytes[..bytes.len() - rest.len()];
    let mut record = Record { key: part(bytes, rest)?, value: part(bytes, rest)?, headers: Vec::new() };
    let count = read_varlong(rest)?;
    if !(0..=headers_max as i64).contains(&count) {
        return Err(io::Error::other(format!("a record with {count} headers; {readers} take up to {headers_max}")));
    }
    for _ in 0..count {
        let name = part(bytes, rest)?.ok_or_else(|| io::Error::other("a header without a name"))?;
        record.headers.push((name, part(bytes, rest)?));
    }
    if rest.is_empty() { Ok((head, record)) } else { Err(io::Error::other("bytes after a record's headers")) }
}

fn part(record: &Bytes, rest: &mut &[u8]) -> io::Result<Option<Bytes>> {
    let length = match read_varlong(rest)? {
        -1 => return Ok(None),
        length => usize::try_from(length).map_err(io::Error::other)?,
    };
    Ok(Some(record.slice_ref(rest.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?)))
}

fn write(out: &mut Vec<u8>, head: &[u8], record: &Record) {
    let put = |body: &mut Vec<u8>, part: Option<&[u8]>| {
        put_varlong(body, part.map_or(-1, |part| part.len() as i64));
        body.extend_from_slice(part.unwrap_or_default());
    };
    let mut body = head.to_vec();
    put(&mut body, record.key.as_deref());
    put(&mut body, record.value.as_deref());
    put_varlong(&mut body, record.headers.len() as i64);
    for (name, value) in &record.headers {
        put(&mut body, Some(name));
        put(&mut body, value.as_deref());
    }
    put(out, Some(&body));
}

fn unreadable(batch: &Canonical, reason: io::Error) -> RecordsError {
    RecordsError::Unreadable { codec: batch.facts.codec, reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build::{Builder, every_codec};
    use crate::batch::records::Records;
    use crate::batch::{Codec, Facts, produced};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn contents(batch: &Canonical) -> Result<Vec<Record>, RecordsError> {
        let mut records = Vec::new();
        inspect::<RecordsError>(batch, |_, record| {
            records.push(record);
            Ok(())
        })?;
        Ok(records)
    }

    fn any_record() -> impl Strategy<Value = Record> {
        let bytes = || any::<Vec<u8>>().prop_map(Bytes::from);
        let part = move || prop::option::of(bytes());
        let headers = prop::collection::vec((bytes(), part()), 0..3);
        (part(), part(), headers).prop_map(|(key, value, headers)| Record { key, value, headers })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 16, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn editing_changes_the_content_and_nothing_else(wanted in [any_record(), any_record()]) {
            for (codec, compress) in every_codec() {
                let two = Builder::new(50).record(50, None, Some(b"a")).record(7, Some(b"k"), None).producer(7, 1, 40);
                let batch = produced(two.compress(codec, compress).build()).unwrap();
                prop_assert_eq!(&edited::<RecordsError>(&batch, |_, _| Ok(())).unwrap(), &batch);
                let changed = edited::<RecordsError>(&batch, |index, record| {
                    record.clone_from(&wanted[index]);
                    Ok(())
                });
                let changed = produced(changed.unwrap().to_bytes()).unwrap();
                prop_assert_eq!(&contents(&changed).unwrap(), &wanted);
                prop_assert_eq!(Facts { size_bytes: batch.facts.size_bytes, ..changed.facts }, batch.facts);
                let places = Records::of(&changed).unwrap().flatten().map(|at| (at.offset_delta, at.timestamp_ms));
                prop_assert!(places.eq([(0, 50), (1, 7)]));
            }
        }
    }

    #[test]
    fn nothing_can_hide_from_a_contract() {
        for (records, words) in [
            (&[12, 0, 0, 0, 1, 1, 0, 12, 0, 0, 0, 1, 1, 0][..], "after the last record"),
            (&[14, 0, 0, 0, 1, 1, 0, 9], "after a record's headers"),
            (&[16, 0, 0, 0, 1, 1, 2, 1, 1], "without a name"),
            (&[14, 0, 0, 0, 1, 1, 0x82, 0x10], "1025 headers"),
            (&[12, 0, 0, 0, 1, 8, 0], "end of file"),
        ] {
            let batch = Builder::new(0).record(0, None, None).compress(Codec::None, |_| records.to_vec());
            let batch = produced(batch.build()).unwrap();
            let error = contents(&batch).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
            assert_eq!(contents(&batch.emptied()).unwrap(), []);
        }
    }
}
