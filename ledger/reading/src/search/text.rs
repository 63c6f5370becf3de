//! This module looks for a text in keys, values and headers.

use super::escapes::{has_unknown_entity, unescape};
use super::{Answer, comparable};
use crate::layout::Syntax;
use crate::reading::{Decoded, Part};
use crate::schemas::Schemas;
use crate::text::{Encoding, Text, is_western};
use memchr::memmem::Finder;
use std::borrow::Cow;
use waybill_types::content::Record;

/// How many levels of escapes are undone. XML within a JSON string has two, and an Avro field around that a third.
const ESCAPE_LEVELS_MAX: usize = 3;
/// Tracing and serialisers put binary ids into the headers of every record. Up to this size, a header that is not
/// understood is taken for such an id.
const BINARY_HEADER_BYTES_MAX: usize = 64;
/// How a PDF, a ZIP file and a gzip file begin in Base64, in which electronic invoices carry their attachments.
const EMBEDDED_FILES: [&str; 3] = ["JVBERi0", "UEsDBBQA", "H4sIAAAA"];

/// Finds a text in any encoding, escaped or not, and with its accents composed or not.
#[derive(Clone, Debug)]
pub struct TextMatcher {
    pub(super) exact: Finder<'static>,
    /// `None` if what is wanted is not UTF-8. It is then only compared byte by byte, and every answer is certain.
    comparable: Option<Finder<'static>>,
    ignores_case: bool,
    /// Whether Windows-1252 has all of its characters.
    is_western: bool,
}

impl TextMatcher {
    /// Prepares a search for `wanted`. Bytes that contain exactly these always match.
    pub fn new(wanted: &[u8], ignores_case: bool) -> Self {
        let text = str::from_utf8(wanted).ok();
        TextMatcher {
            exact: Finder::new(wanted).into_owned(),
            comparable: text.map(|text| Finder::new(comparable(text, ignores_case).as_bytes()).into_owned()),
            ignores_case,
            is_western: text.is_some_and(|text| is_western(&comparable(text, false))),
        }
    }

    /// Looks in a record's key, its value and its headers' values.
    pub fn in_record(&self, record: &Record, schemas: &Schemas) -> Answer {
        let mut answer = Answer::No;
        for part in Part::key_of(record).into_iter().chain(Part::value_of(record)) {
            answer = answer.max(self.in_part(part, schemas));
        }
        for bytes in record.headers.iter().filter_map(|(_, value)| value.as_deref()) {
            match self.in_part(Part::header(bytes), schemas) {
                Answer::NotUnderstood if bytes.len() <= BINARY_HEADER_BYTES_MAX => {}
                found => answer = answer.max(found),
            }
        }
        answer
    }

    /// Looks in one key, value or header.
    pub fn in_part(&self, part: Part<'_>, schemas: &Schemas) -> Answer {
        if self.exact.find(part.bytes).is_some() {
            return Answer::Yes;
        }
        if self.comparable.is_none() {
            return Answer::No;
        }
        match part.decode(schemas).1 {
            Decoded::Text(text) => self.in_text(&text, Syntax::of_edi(&text.chars)),
            // A short text can pass for a number.
            Decoded::Id(id) if self.is_in(&id, None) || self.is_in(&Text::decode(part.bytes).chars, None) => {
                Answer::Yes
            }
            Decoded::Id(_) => Answer::No,
            Decoded::Document(document) if self.is_in(&document.json, None) => Answer::Yes,
            Decoded::Document(document) if document.has_opaque_field || embeds_file(&document.json) => {
                Answer::NotUnderstood
            }
            Decoded::Document(_) => Answer::No,
            Decoded::NotUnderstood => self.in_binary(part.bytes),
        }
    }

    pub(super) fn in_text(&self, text: &Text<'_>, edi: Option<Syntax>) -> Answer {
        if self.is_in(&text.chars, edi) {
            return Answer::Yes;
        }
        // Windows-1252 is only a guess. Polish in Latin-2 passes for it, and then has other letters than were meant.
        let may_be_misread = text.encoding == Encoding::Windows1252 && !self.is_western;
        let may_be_hidden = has_unknown_entity(&text.chars) || embeds_file(&text.chars);
        let is_in_doubt = self.comparable.is_some() && (may_be_misread || may_be_hidden);
        if is_in_doubt { Answer::NotUnderstood } else { Answer::No }
    }

    /// Binary formats often have their strings in the clear, so the text may still be found.
    pub(super) fn in_binary(&self, bytes: &[u8]) -> Answer {
        let Some(finder) = &self.comparable else { return Answer::No };
        let has = |text: &str| finder.find(comparable(text, self.ignores_case).as_bytes()).is_some();
        let is_found =
            has(&Text::decode_narrow(bytes, None).chars) || self.ignores_case && has(&String::from_utf8_lossy(bytes));
        if is_found { Answer::Yes } else { Answer::NotUnderstood }
    }

    fn is_in(&self, text: &str, mut edi: Option<Syntax>) -> bool {
        let Some(finder) = &self.comparable else { return false };
        let mut text = Cow::from(text);
        for level in 0..=ESCAPE_LEVELS_MAX {
            if finder.find(comparable(&text, self.ignores_case).as_bytes()).is_some() {
                return true;
            }
            match (level < ESCAPE_LEVELS_MAX).then(|| unescape(&text, edi.take())).flatten() {
                Some(plain) => text = plain.into(),
                None => break,
            }
        }
        false
    }
}

fn embeds_file(text: &str) -> bool {
    EMBEDDED_FILES.iter().any(|start| text.contains(start))
}
