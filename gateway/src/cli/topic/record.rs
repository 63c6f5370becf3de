//! Defines a record that `waybill topic produce` is about to send, and reads one from a line of JSON.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use waybill_admin::operations::search::Data;

/// The most bytes that a record's lengths and deltas take. The next constant is the same bound for each header.
const RECORD_OVERHEAD_BYTES: usize = 36;
const HEADER_OVERHEAD_BYTES: usize = 10;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct NewRecord {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// The timestamp of the record that this one copies, if it had one.
    pub timestamp_ms: Option<i64>,
    /// The partition of the record that this one copies.
    pub partition: Option<i32>,
}

/// A line as `waybill topic consume --json` prints it. Unknown fields are refused, because JSON of another shape would
/// otherwise lose them without a word.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: Option<Data>,
    /// This field must be there, since a null value deletes its key from a compacted topic.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Data>,
    #[serde(default)]
    headers: Vec<(Data, Option<Data>)>,
    timestamp_ms: Option<i64>,
    partition: Option<i32>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    #[serde(rename = "full_name")]
    _full_name: Option<IgnoredAny>,
}

impl NewRecord {
    /// Reads a line that `waybill topic consume --json` has printed.
    pub fn from_json(line: &[u8]) -> serde_json::Result<Self> {
        let Line { key, value, headers, timestamp_ms, partition, .. } = serde_json::from_slice(line)?;
        let bytes = |data: Option<Data>| data.map(|Data(bytes)| bytes);
        Ok(NewRecord {
            key: bytes(key),
            value: bytes(value),
            headers: headers.into_iter().map(|(Data(name), value)| (name, bytes(value))).collect(),
            timestamp_ms: timestamp_ms.filter(|time_ms| *time_ms >= 0),
            partition,
        })
    }

    /// The most bytes that the record takes in a batch.
    pub fn bytes_max(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter().map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + length(value));
        RECORD_OVERHEAD_BYTES + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_keeps_null_apart_from_empty_and_is_refused_in_any_other_shape() {
        let line = br#"{"offset":7,"key":null,"value":"","headers":[["h",null],["b",{"base64":"/w=="}]]}"#;
        let headers = vec![("h".into(), None), ("b".into(), Some(Bytes::from_static(b"\xff")))];
        let expected = NewRecord { value: Some(Bytes::new()), headers, ..NewRecord::default() };
        assert_eq!(NewRecord::from_json(line).unwrap(), expected);
        for other in [r#"{"key":"a"}"#, r#"{"value":"a","payload":"b"}"#, r#"{"value":{"id":1}}"#, "a", ""] {
            assert!(NewRecord::from_json(other.as_bytes()).is_err(), "{other}");
        }
    }
}
