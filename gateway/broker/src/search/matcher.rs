//! This module tests records against a search's criteria, under every [reading](waybill_reading) of their bytes.

use super::{Criteria, Data, KeyComparison};
use crate::schemas::ForReading;
use crate::spelling;
use bytes::Bytes;
use waybill_reading::{Answer, KeyAnswer, KeyMatch, KeyMatcher, Part, Schemas, TextMatcher};
use waybill_types::content::Record;

/// Every criterion except the time, prepared for many records.
#[derive(Clone)]
pub struct Matcher {
    key: Option<(Bytes, KeyMatcher)>,
    /// Whether a key can match by what it says, so that a missing schema can hide a match.
    compares_readings: bool,
    headers: Vec<(String, Option<KeyMatcher>)>,
    pub(super) text: Option<TextMatcher>,
    loaded: ForReading,
    has_files: bool,
}

/// What a record is to a search.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It does not match.
    Other,
    /// It may match. For a file's manifest, that depends on the file's contents.
    InDoubt,
    /// It matches, and this says how its key does if the search has one.
    Match(Option<KeyMatch>),
}

impl Matcher {
    /// Prepares the criteria for a topic with these schemas, whose records may be the manifests of files.
    pub fn new(criteria: &Criteria, loaded: ForReading, has_files: bool) -> Self {
        let typed = |Data(bytes): &Data| match str::from_utf8(bytes) {
            Ok(text) => KeyMatcher::typed(text, criteria.ignore_case),
            Err(_) => KeyMatcher::exact(bytes),
        };
        // A file's name is text, and never stands for a number.
        let comparison =
            if has_files && !criteria.ignore_case { KeyComparison::Exact } else { criteria.key_comparison };
        let key = |key: &Data| match comparison {
            KeyComparison::Exact => KeyMatcher::exact(&key.0),
            KeyComparison::Typed if str::from_utf8(&key.0).is_ok() => typed(key),
            KeyComparison::Typed | KeyComparison::Alike => KeyMatcher::alike(&key.0, &loaded.schemas),
        };
        Matcher {
            key: criteria.key.as_ref().map(|wanted| (wanted.0.clone(), key(wanted))),
            compares_readings: comparison != KeyComparison::Exact,
            headers: criteria.headers.iter().map(|(name, value)| (name.clone(), value.as_ref().map(typed))).collect(),
            text: criteria.text.as_ref().map(|text| TextMatcher::new(&text.0, criteria.ignore_case)),
            loaded,
            has_files,
        }
    }

    /// The matcher for a manifest whose file is known to have the text.
    pub(super) fn without_text(&self) -> Self {
        Matcher { text: None, ..self.clone() }
    }

    /// The schemas by which records are read.
    pub fn schemas(&self) -> &Schemas {
        &self.loaded.schemas
    }

    /// A record matches if every criterion does. One that certainly fails settles any doubt about the others.
    pub fn judge(&self, record: &Record) -> Verdict {
        let key = self.compare_key(record);
        let mut answer = key.as_ref().map_or(Answer::Yes, KeyAnswer::answer).min(self.compare_headers(record));
        if let Some(text) = self.text.as_ref().filter(|_| answer != Answer::No) {
            let elsewhere = if self.has_files { Answer::NotUnderstood } else { Answer::No };
            answer = answer.min(text.in_record(record, self.schemas()).max(elsewhere));
        }
        match (answer, key) {
            (Answer::No, _) => Verdict::Other,
            (Answer::NotUnderstood, _) => Verdict::InDoubt,
            (Answer::Yes, Some(KeyAnswer::Yes(how))) => Verdict::Match(Some(how)),
            (Answer::Yes, _) => Verdict::Match(None),
        }
    }

    /// The key of a file is its name, which matches in any [`spelling`].
    fn compare_key(&self, record: &Record) -> Option<KeyAnswer> {
        let (wanted, matcher) = self.key.as_ref()?;
        let is_same_name = || {
            let name = record.key.as_ref().and_then(|key| str::from_utf8(key).ok());
            name.zip(str::from_utf8(wanted).ok()).is_some_and(|(name, wanted)| spelling::is_same(name, wanted))
        };
        let lacks_schema = || {
            let id = Part::key_of(record).and_then(Part::schema_id);
            self.loaded.are_some_missing && id.is_some_and(|id| self.schemas().needed_for(id).is_none())
        };
        Some(match matcher.in_record(record, self.schemas()) {
            _ if self.has_files && is_same_name() => KeyAnswer::Yes(KeyMatch { reading: None, is_whole: true }),
            KeyAnswer::No if self.compares_readings && lacks_schema() => KeyAnswer::NotUnderstood,
            answer => answer,
        })
    }

    fn compare_headers(&self, record: &Record) -> Answer {
        let compare = |wanted: &Option<KeyMatcher>, value: &Option<Bytes>| match (wanted, value) {
            (None, _) => Answer::Yes,
            (Some(_), None) => Answer::No,
            (Some(wanted), Some(value)) => match wanted.in_part(Part::header(value), self.schemas()) {
                KeyAnswer::Yes(how) if !how.is_whole => Answer::No,
                found => found.answer(),
            },
        };
        let has = |(name, wanted): &(String, Option<KeyMatcher>)| {
            let named = record.headers.iter().filter(|header| header.0 == name.as_bytes());
            named.map(|(_, value)| compare(wanted, value)).max().unwrap_or(Answer::No)
        };
        self.headers.iter().map(has).min().unwrap_or(Answer::Yes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(record: &Record, key: Option<&str>, headers: &[&str], text: Option<&str>) -> Verdict {
        let headers = headers.iter().map(|header| Criteria::parse_header(header)).collect();
        let criteria =
            Criteria { key: key.map(Data::from), headers, text: text.map(Data::from), ..Criteria::default() };
        Matcher::new(&criteria, ForReading::default(), false).judge(record)
    }

    #[test]
    fn a_record_must_meet_every_criterion() {
        let headers = vec![("kind".into(), Some("a=b".into())), ("flag".into(), None)];
        let record = Record { key: Some("4711".into()), value: Some("40 bolts".into()), headers, ..Record::default() };
        let matches = |key, headers, text| judge(&record, key, headers, text) != Verdict::Other;
        assert!(matches(Some("4711"), &["kind=a=b", "flag"], Some("bolt")));
        assert!(matches(None, &[], Some("71")) && matches(None, &[], Some("a=")));
        assert!(!matches(Some("471"), &[], None) && !matches(Some("4711"), &[], Some("Bolt")));
        assert!(!matches(None, &["kind=a"], None) && !matches(None, &["kind", "flag="], None));
        assert_eq!(judge(&Record::default(), Some(""), &[], None), Verdict::Other, "a null key is not an empty one");
    }

    #[test]
    fn a_record_is_in_doubt_only_if_no_other_criterion_rules_it_out() {
        let record = Record { key: Some("4711".into()), value: Some("%PDF-1.7".into()), ..Record::default() };
        assert_eq!(judge(&record, Some("4711"), &[], Some("bolts")), Verdict::InDoubt);
        assert_eq!(judge(&record, Some("4712"), &[], Some("bolts")), Verdict::Other);
    }

    #[test]
    fn a_key_whose_schema_could_not_be_loaded_may_be_alike() {
        let record = Record { key: Some("\0\0\0\0\x07abcde".into()), ..Record::default() };
        let criteria =
            Criteria { key: Some("4711".into()), key_comparison: KeyComparison::Alike, ..Criteria::default() };
        let judge = |are_some_missing| {
            Matcher::new(&criteria, ForReading { are_some_missing, ..ForReading::default() }, false).judge(&record)
        };
        assert_eq!([judge(true), judge(false)], [Verdict::InDoubt, Verdict::Other]);
    }
}
