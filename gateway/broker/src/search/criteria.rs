//! This module defines what a search looks for.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waybill_types::calendar::parse_utc;
use waybill_types::hex;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A record matches if all of these hold. Options are sent only if they are set, because earlier releases
/// refuse fields that they do not know.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Criteria {
    /// The record's whole key. A file's key is its name.
    pub key: Option<Data>,
    /// How the key is compared.
    #[serde(skip_serializing_if = "KeyComparison::is_exact")]
    pub key_comparison: KeyComparison,
    /// The headers that the record must have. Each has a name, and the whole value or `None` for any value.
    pub headers: Vec<(String, Option<Data>)>,
    /// A text that must occur in the record's key, in its value, or in a header's value, in any encoding.
    pub text: Option<Data>,
    /// Whether capitals are ignored in the text, in headers' values and in a typed key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
    /// Whether the text is also looked for in the contents of files. Otherwise they count as not searched.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub contents: bool,
    /// The earliest time at which the record's batch was sequenced, in milliseconds since 1970. The records' own
    /// timestamps are not used, because producers choose them.
    pub since_ms: Option<u64>,
    /// The latest time at which the record's batch was sequenced, in milliseconds since 1970.
    pub until_ms: Option<u64>,
}

/// Any bytes. In JSON they are as in receipts: a string if they are UTF-8, and otherwise `{"base64": ...}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Encoded", into = "Encoded")]
pub struct Data(pub Bytes);

/// How a search compares keys. The default is exact, because earlier releases erase whatever a search finds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyComparison {
    /// Only the same bytes match.
    #[default]
    Exact,
    /// A person has typed the key, and it matches any key that says so: as text, a number or a field.
    Typed,
    /// The key is another record's, and it also matches keys that say the same, for example under another schema id.
    Alike,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = r#"expected a string, or bytes as in {"base64": "AAE="}"#)]
enum Encoded {
    Text(String),
    Binary { base64: String },
}

impl Criteria {
    /// Reads `NAME` or `NAME=VALUE`.
    pub fn parse_header(text: &str) -> (String, Option<Data>) {
        match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.into())),
            None => (text.to_owned(), None),
        }
    }

    /// Reads a time, or a date that means its start in UTC.
    pub fn parse_since(text: &str) -> Result<u64, String> {
        parse_utc(text.trim())
            .ok_or_else(|| "write a date such as 2027-01-31, or a time such as 2027-01-31T12:00Z".into())
    }

    /// Reads a time, or a date that means its end in UTC.
    pub fn parse_until(text: &str) -> Result<u64, String> {
        let time_ms = Self::parse_since(text)?;
        Ok(if text.contains(':') { time_ms } else { time_ms + DAY_MS - 1 })
    }

    /// Whether no criterion is given.
    pub fn is_empty(&self) -> bool {
        self.kinds().is_empty()
    }

    /// Checks that these criteria make a valid search, and says why if they do not.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.is_empty() {
            return Err("say what to look for: a key, a header, a text or a time");
        }
        if self.text.as_ref().is_some_and(|text| text.0.is_empty()) {
            return Err("the text to look for is empty");
        }
        if self.contents && self.text.is_none() {
            return Err("say which text to look for in the files' contents");
        }
        if self.since_ms.zip(self.until_ms).is_some_and(|(since, until)| since > until) {
            return Err("the period ends before it begins");
        }
        Ok(())
    }

    /// Returns the kinds of criteria that are given. The audit log gets only the kinds and not the values, because
    /// erasure does not reach that log.
    pub(super) fn kinds(&self) -> Vec<&'static str> {
        let all = [
            ("key", self.key.is_some()),
            ("header", !self.headers.is_empty()),
            ("text", self.text.is_some()),
            ("time", self.since_ms.or(self.until_ms).is_some()),
        ];
        all.into_iter().filter(|(_, is_given)| *is_given).map(|(kind, _)| kind).collect()
    }

    pub(super) fn includes_time(&self, time_ms: u64) -> bool {
        (self.since_ms.unwrap_or(0)..=self.until_ms.unwrap_or(u64::MAX)).contains(&time_ms)
    }
}

impl KeyComparison {
    fn is_exact(&self) -> bool {
        *self == KeyComparison::Exact
    }
}

impl Data {
    /// Parses hexadecimal bytes. Spaces are allowed, because the web page shows bytes with spaces between them.
    pub fn from_hex(text: &str) -> Result<Self, &'static str> {
        let digits = text.split_whitespace().collect::<String>().to_ascii_lowercase();
        let bytes = hex::decode(digits.strip_prefix("0x").unwrap_or(&digits));
        bytes.map(|bytes| Data(bytes.into())).ok_or("write two hexadecimal digits for each byte, such as 00001267")
    }
}

impl From<&str> for Data {
    fn from(text: &str) -> Self {
        Data(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<Data> for Encoded {
    fn from(Data(bytes): Data) -> Self {
        match str::from_utf8(&bytes) {
            Ok(text) => Encoded::Text(text.to_owned()),
            Err(_) => Encoded::Binary { base64: STANDARD.encode(&bytes) },
        }
    }
}

impl TryFrom<Encoded> for Data {
    type Error = base64::DecodeError;

    fn try_from(encoded: Encoded) -> Result<Self, Self::Error> {
        Ok(Data(match encoded {
            Encoded::Text(text) => text.into(),
            Encoded::Binary { base64 } => STANDARD.decode(base64)?.into(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_includes_the_whole_of_its_last_day() {
        assert_eq!(Criteria::parse_since("1970-01-02"), Ok(DAY_MS));
        assert_eq!(Criteria::parse_until("1970-01-02"), Ok(2 * DAY_MS - 1));
        assert_eq!(Criteria::parse_until("1970-01-02T00:00Z"), Ok(DAY_MS));
        assert!(Criteria::parse_until("yesterday").is_err());
    }
}
