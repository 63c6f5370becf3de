//! Finds the schemas that records name, in the wire formats of Confluent's serialisers.
//!
//! | where | bytes |
//! |---|---|
//! | the start of a key or value | 0, then an id of four bytes, most significant first |
//! | the header `__key_schema_id` or `__value_schema_id` | the same, or 1 and a GUID of 16 bytes |
//!
//! Deserialisers ignore the start of a key or value that has such a header, and so do we.

use super::edit::parse_up_to;
use super::thin::WholeRecords;
use super::{Canonical, RecordsError};
use bytes::Bytes;
use std::collections::BTreeSet;
use uuid::Uuid;
use waybill_types::content::Record;

/// The maximum number of headers in one record, since they are all held in memory.
const HEADERS_MAX: usize = 1 << 16;

/// The part of a record that a schema describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub enum RecordPart {
    /// The record's key.
    #[display("key")]
    Key,
    /// The record's value.
    #[display("value")]
    Value,
}

/// How a record names a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub enum SchemaId {
    /// A number, which means something only in one registry.
    Number(u32),
    /// A GUID, which only a header can carry.
    Guid(Uuid),
}

/// Returns the schemas that these parts of a batch's records name. At most `limit` distinct schemas are returned for
/// each part.
pub fn schema_ids(
    batch: &Canonical,
    parts: &[RecordPart],
    limit: usize,
) -> Result<BTreeSet<(RecordPart, SchemaId)>, RecordsError> {
    let mut found = [BTreeSet::new(), BTreeSet::new()];
    for whole in WholeRecords::of(batch)? {
        let bytes = Bytes::from(whole?.bytes);
        let (_, record) = parse_up_to(&bytes, HEADERS_MAX, "topics with schemas")
            .map_err(|reason| RecordsError::Unreadable { codec: batch.facts.codec, reason })?;
        for part in parts {
            let (header, content) = match part {
                RecordPart::Key => ("__key_schema_id", &record.key),
                RecordPart::Value => ("__value_schema_id", &record.value),
            };
            let found = &mut found[*part as usize];
            for id in named(header, &record.headers, content.as_deref()) {
                if found.len() < limit {
                    found.insert((*part, id));
                }
            }
        }
    }
    Ok(found.into_iter().flatten().collect())
}

/// Returns the schemas that one record names. A key that is a small number looks like schema 0, which no registry gives
/// out, so that is left out.
pub fn schemas_named_by(record: &Record) -> impl Iterator<Item = (RecordPart, SchemaId)> {
    let parts =
        [(RecordPart::Key, "__key_schema_id", &record.key), (RecordPart::Value, "__value_schema_id", &record.value)];
    let all = parts.into_iter().flat_map(|(part, header, content)| {
        named(header, &record.headers, content.as_deref()).map(move |id| (part, id))
    });
    all.filter(|(_, id)| *id != SchemaId::Number(0))
}

/// Returns the schemas that one key or value names. If the header is repeated, some clients use the first and some the
/// last, so all of them count.
fn named<'a>(
    header: &'a str,
    headers: &'a [(Bytes, Option<Bytes>)],
    content: Option<&[u8]>,
) -> impl Iterator<Item = SchemaId> + 'a {
    let values = headers.iter().filter(move |(name, _)| name == header).filter_map(|(_, value)| value.as_deref());
    let at_start = content.filter(|_| values.clone().next().is_none()).and_then(number);
    values.filter_map(|value| number(value).or_else(|| guid(value))).chain(at_start)
}

fn number(bytes: &[u8]) -> Option<SchemaId> {
    Some(SchemaId::Number(u32::from_be_bytes(*bytes.strip_prefix(&[0])?.first_chunk()?)))
}

fn guid(bytes: &[u8]) -> Option<SchemaId> {
    Some(SchemaId::Guid(Uuid::from_bytes(*bytes.strip_prefix(&[1])?.first_chunk()?)))
}

#[cfg(test)]
mod tests {
    use super::RecordPart::{Key, Value};
    use super::SchemaId::{Guid, Number};
    use super::*;
    use crate::batch::build::{Builder, every_codec};
    use crate::batch::produced;
    use proptest::prelude::*;

    #[test]
    fn each_id_is_found_once_in_every_codec() {
        let records = Builder::new(0)
            .record(0, Some(b"\0\0\0\0\x07k"), Some(b"\0\0\0\x01\0v"))
            .record(0, Some(b"\0\0\0\x07"), Some(b"\0\0\0\x01\0"))
            .record(0, None, Some(b"\0\0\0\0\x07"))
            .record(0, Some(b"plain text"), None);
        for (codec, compress) in every_codec() {
            let batch = produced(records.clone().compress(codec, compress).build()).unwrap();
            let found = |parts, limit| Vec::from_iter(schema_ids(&batch, parts, limit).unwrap());
            assert_eq!(found(&[Key, Value], 9), [(Key, Number(7)), (Value, Number(7)), (Value, Number(256))]);
            assert_eq!(found(&[Value], 1), [(Value, Number(256))]);
        }
    }

    #[test]
    fn a_header_counts_instead_of_the_first_bytes() {
        let header = |value: &[u8]| (Bytes::from("id"), Some(Bytes::copy_from_slice(value)));
        let found = |headers: &[_]| Vec::from_iter(named("id", headers, Some(b"\0\0\0\0\x01")));
        assert_eq!(found(&[header(&[1; 17]), header(b"\0\0\0\0\x02")]), [Guid(Uuid::from_bytes([1; 16])), Number(2)]);
        assert_eq!(found(&[header(&[1; 16])]), []);
        assert_eq!(found(&[("id".into(), None), ("other".into(), Some(vec![1; 17].into()))]), [Number(1)]);
    }

    proptest! {
        #[test]
        fn a_value_names_a_schema_if_it_has_five_bytes_and_begins_with_zero(value in proptest::collection::vec(0..3_u8, 0..8)) {
            let batch = produced(Builder::new(0).record(0, None, Some(&value)).build()).unwrap();
            let found = schema_ids(&batch, &[Key, Value], 9).unwrap();
            prop_assert_eq!(found.len(), usize::from(value.len() >= 5 && value[0] == 0));
        }
    }
}
