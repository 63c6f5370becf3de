//! This module defines what a search looks for, and tests records against it.

use crate::spelling;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use waybill_types::calendar::parse_utc;
use waybill_types::content::Record;
use waybill_types::hex;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A record matches if all of these hold. Bytes are compared exactly.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Criteria {
    /// The record's whole key. A file's key is its name.
    pub key: Option<Data>,
    /// The headers that the record must have. Each has a name, and the whole value or `None` for any value.
    pub headers: Vec<(String, Option<Data>)>,
    /// Bytes that must occur in the record's key, in its value, or in a header's value.
    pub text: Option<Data>,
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

    /// Returns a function that tests a record against every criterion except the time. The key of a file is its name,
    /// which matches in any [`spelling`].
    pub(super) fn matcher(&self, is_file: bool) -> impl Fn(&Record) -> bool {
        let finder = self.text.as_ref().map(|text| Finder::new(&text.0));
        move |record| {
            let is_same = |wanted: &Option<Data>, found: &Option<Bytes>| {
                wanted.as_ref().is_none_or(|wanted| found.as_ref() == Some(&wanted.0))
            };
            let has_header = |(name, value): &(String, Option<Data>)| {
                record.headers.iter().any(|found| found.0 == name.as_bytes() && is_same(value, &found.1))
            };
            let header_values = record.headers.iter().map(|(_, value)| value);
            let mut parts = [&record.key, &record.value].into_iter().chain(header_values).flatten();
            let is_same_name = || {
                let wanted = self.key.as_ref().and_then(|key| str::from_utf8(&key.0).ok());
                let name = record.key.as_ref().and_then(|key| str::from_utf8(key).ok());
                name.zip(wanted).is_some_and(|(name, wanted)| spelling::is_same(name, wanted))
            };
            (is_same(&self.key, &record.key) || is_file && is_same_name())
                && self.headers.iter().all(has_header)
                && finder.as_ref().is_none_or(|finder| parts.any(|part| finder.find(part).is_some()))
        }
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
    fn a_record_must_meet_every_criterion() {
        let headers = vec![("kind".into(), Some("a=b".into())), ("flag".into(), None)];
        let record = Record { key: Some("4711".into()), value: Some("40 bolts".into()), headers, ..Record::default() };
        let matches = |key: Option<&str>, headers: &[&str], text: Option<&str>| {
            let headers = headers.iter().map(|header| Criteria::parse_header(header)).collect();
            let criteria =
                Criteria { key: key.map(Data::from), headers, text: text.map(Data::from), ..Criteria::default() };
            criteria.matcher(false)(&record)
        };
        assert!(matches(Some("4711"), &["kind=a=b", "flag"], Some("bolt")));
        assert!(matches(None, &[], Some("71")) && matches(None, &[], Some("a=")));
        assert!(!matches(Some("471"), &[], None) && !matches(Some("4711"), &[], Some("Bolt")));
        assert!(!matches(None, &["kind=a"], None) && !matches(None, &["kind", "flag="], None));
        let empty_key = Criteria { key: Some("".into()), ..Criteria::default() };
        assert!(!empty_key.matcher(false)(&Record::default()), "a null key is not an empty one");
    }

    #[test]
    fn a_period_includes_the_whole_of_its_last_day() {
        assert_eq!(Criteria::parse_since("1970-01-02"), Ok(DAY_MS));
        assert_eq!(Criteria::parse_until("1970-01-02"), Ok(2 * DAY_MS - 1));
        assert_eq!(Criteria::parse_until("1970-01-02T00:00Z"), Ok(DAY_MS));
        assert!(Criteria::parse_until("yesterday").is_err());
    }
}
