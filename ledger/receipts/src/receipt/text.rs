//! This module renders and parses receipt format 1.
//!
//! Each receipt has exactly one valid text.

use super::note::{Note, parse_countersignatures, render_countersignatures};
use super::step::Step;
use super::{Evidence, RECEIPT_BYTES_MAX, Receipt};
use base64::{Engine, engine::general_purpose::STANDARD};
use core::fmt::{self, Write};
use core::str::FromStr;
use waybill_ledger::evidence::{Level, Proof};
use waybill_types::digest::Hasher;
use waybill_types::{Codec, DecodeError, Digest, NetworkId, OrgId, TopicId, hex};

const TITLE: &str = "waybill-receipt@v1";
/// More than any honest receipt has. Bounds the work that a file can cause.
const EVIDENCE_MAX: usize = 1024;

/// Where and why a file is not a receipt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// More bytes than a receipt can have.
    #[error("the file is larger than any receipt")]
    TooLarge,
    /// A line has unexpected content.
    #[error("line {line}: expected {expected}")]
    Line {
        /// The line, from 1.
        line: usize,
        /// What was expected.
        expected: &'static str,
    },
    /// The digest in the last line does not match the preceding lines.
    #[error("the file was altered or damaged: its digest does not match its content")]
    Altered,
    /// The text is not the canonical form of its content.
    #[error("the file is not in the canonical form of a receipt")]
    NotCanonical,
    /// A format 2 file has an invalid encoding.
    #[error("{0}")]
    Encoding(#[from] DecodeError),
}

/// Returns advice to append to an error, if a file begins like a binary receipt whose line ends or encoding were
/// changed. Such a conversion cannot be undone.
pub fn remedy_if_converted(start: &[u8]) -> &'static str {
    const REMEDY: &str = ". Its line ends or its encoding were changed, perhaps by an editor or a mail program. A binary receipt must \
                          arrive byte for byte: have it sent again in an archive, or as a certificate";
    let ascii: Vec<u8> = start.iter().take(64).copied().filter(|byte| (1..0x80).contains(byte)).collect();
    let is_converted = |title: &[u8]| ascii.starts_with(title) && !start.starts_with(&[title, b"\n"].concat());
    if is_converted(b"waybill-receipt@v2") || is_converted(b"waybill-receipt@v3") { REMEDY } else { "" }
}

impl Receipt {
    /// The file's text.
    pub fn to_text(&self) -> String {
        let mut text = format!(
            "{TITLE}\nnetwork {} {}\ntopic {} {}\npartition {}\noffset {}\n\n",
            self.network_name, self.network.0, self.topic, self.topic_id, self.partition, self.offset
        );
        render_encoded(&mut text, "change", &self.changes);
        render_encoded(&mut text, "card", &self.cards);
        self.system_steps.iter().for_each(|step| step.render(&mut text));
        section(&mut text, "created", &self.owner, &self.created);
        self.system_note.render(&mut text);
        text.push('\n');
        self.partition_steps.iter().for_each(|step| step.render(&mut text));
        for evidence in &self.evidence {
            section(&mut text, evidence.level.into(), &evidence.org, &evidence.proof);
        }
        render_encoded(&mut text, "included", &self.inclusions);
        self.partition_note.render(&mut text);
        render_countersignatures(&self.countersignatures, &mut text);
        text.push('\n');
        let digest = digest(&text);
        line(&mut text, format_args!("digest {digest}"));
        text
    }

    /// Reads a file's text. Only what [`Receipt::to_text`] writes is accepted.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        if text.len() > RECEIPT_BYTES_MAX {
            return Err(ParseError::TooLarge);
        }
        let mut lines = Lines::new(text);
        let receipt = parse_lines(&mut lines)?;
        // Base64, numbers and labels can be spelled in several ways. Accept only the canonical one.
        if receipt.to_text() == text { Ok(receipt) } else { Err(ParseError::NotCanonical) }
    }
}

fn section(text: &mut String, label: &str, org: &OrgId, proof: &Proof) {
    line(text, format_args!("{label} {org}"));
    super::proof::render(proof, text);
    text.push('\n');
}

/// Writes each item as a line of Base64, followed by an empty line.
fn render_encoded(text: &mut String, name: &str, items: &[impl Codec]) {
    for item in items {
        line(text, format_args!("{name} {}\n", STANDARD.encode(item.to_bytes())));
    }
}

fn parse_encoded<T: Codec>(lines: &mut Lines<'_>, name: &str, expected: &'static str) -> Result<Vec<T>, ParseError> {
    let mut items = Vec::new();
    while lines.is_at(name)? {
        let bytes = STANDARD.decode(lines.field(name, expected)?).map_err(|_| lines.expected(expected))?;
        items.push(T::from_bytes(&bytes.into()).map_err(|_| lines.expected(expected))?);
        lines.empty()?;
    }
    Ok(items)
}

/// Appends a line; writing to a `String` cannot fail.
pub(super) fn line(text: &mut String, content: fmt::Arguments<'_>) {
    let _ = text.write_fmt(content);
    text.push('\n');
}

fn digest(before: &str) -> Digest {
    Hasher::digest(b"waybill-receipt-v1", before.as_bytes())
}

fn parse_lines(lines: &mut Lines<'_>) -> Result<Receipt, ParseError> {
    if lines.next()? != TITLE {
        return Err(lines.expected("waybill-receipt@v1"));
    }
    let (network_name, network) = lines.pair("network", "network, its name and its digest")?;
    let network = NetworkId(Digest(hex::decode_array(network).ok_or_else(|| lines.expected("64 hexadecimal digits"))?));
    let network_name = network_name.to_owned();
    let (topic, topic_id) = lines.pair("topic", "topic, its name and its id")?;
    let topic_id = TopicId(hex::decode_array(topic_id).ok_or_else(|| lines.expected("32 hexadecimal digits"))?);
    let topic = topic.to_owned();
    let partition = lines.number("partition", "partition and its index")?;
    let offset = lines.number("offset", "offset and its number")?;
    lines.empty()?;
    let changes = parse_encoded(lines, "change", "base64 of a change of the network")?;
    let cards = parse_encoded(lines, "card", "base64 of a card")?;
    let system_steps = Step::parse_all(lines)?;
    let (word, owner) = label(lines)?;
    if word != "created" {
        return Err(lines.expected("created and the topic's owner"));
    }
    let created = super::proof::parse(lines)?;
    let system_note = Note::parse(lines)?;
    lines.empty()?;
    let partition_steps = Step::parse_all(lines)?;
    let mut evidence = Vec::new();
    while !lines.peek()?.starts_with("waybill/") && !lines.is_at("included")? {
        let (word, org) = label(lines)?;
        let level = word.parse::<Level>().ok();
        let level = level.ok_or_else(|| lines.expected("a level, such as sent or received"))?;
        if evidence.len() == EVIDENCE_MAX {
            return Err(ParseError::TooLarge);
        }
        evidence.push(Evidence { level, org, proof: super::proof::parse(lines)? });
    }
    let inclusions = parse_encoded(lines, "included", "base64 of a path to a receiver's root")?;
    let partition_note = Note::parse(lines)?;
    let countersignatures = parse_countersignatures(lines)?;
    lines.empty()?;
    let before = lines.consumed();
    let expected = lines.field("digest", "digest")?;
    if hex::decode_array(expected) != Some(digest(before).0) {
        return Err(ParseError::Altered);
    }
    if !lines.rest.is_empty() {
        return Err(lines.expected("the end of the file"));
    }
    Ok(Receipt {
        network_name,
        network,
        topic,
        topic_id,
        partition,
        offset,
        owner,
        changes,
        cards,
        system_steps,
        created,
        system_note,
        partition_steps,
        evidence,
        inclusions,
        partition_note,
        countersignatures,
    })
}

fn label<'a>(lines: &mut Lines<'a>) -> Result<(&'a str, OrgId), ParseError> {
    let (word, org) = lines.next()?.split_once(' ').ok_or_else(|| lines.expected("a label and an organisation"))?;
    let org = OrgId::new(org).map_err(|_| lines.expected("an organisation's name"))?;
    Ok((word, org))
}

/// Base64 (RFC 4648, section 4) of exactly `N` bytes.
pub(super) fn base64<const N: usize>(text: &str) -> Option<[u8; N]> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

/// A text, line by line.
pub(super) struct Lines<'a> {
    all: &'a str,
    rest: &'a str,
    number: usize,
}

impl<'a> Lines<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Lines { all: text, rest: text, number: 0 }
    }

    /// An error saying that the line just read is not `expected`.
    pub(super) fn expected(&self, expected: &'static str) -> ParseError {
        ParseError::Line { line: self.number, expected }
    }

    /// The next line, without consuming it.
    pub(super) fn peek(&self) -> Result<&'a str, ParseError> {
        let end = self.rest.find('\n');
        let end = end.ok_or(ParseError::Line { line: self.number + 1, expected: "a line ended by a newline" })?;
        Ok(&self.rest[..end])
    }

    /// Whether the next line is a field of this name.
    fn is_at(&self, name: &str) -> Result<bool, ParseError> {
        Ok(self.peek()?.split_once(' ').is_some_and(|(first, _)| first == name))
    }

    /// Takes the next line.
    pub(super) fn next(&mut self) -> Result<&'a str, ParseError> {
        let line = self.peek()?;
        self.rest = &self.rest[line.len() + 1..];
        self.number += 1;
        Ok(line)
    }

    /// Takes an empty line.
    pub(super) fn empty(&mut self) -> Result<(), ParseError> {
        if self.next()?.is_empty() { Ok(()) } else { Err(self.expected("an empty line")) }
    }

    /// Takes a line `name value`.
    pub(super) fn field(&mut self, name: &str, expected: &'static str) -> Result<&'a str, ParseError> {
        let value = self.next()?.strip_prefix(name).and_then(|rest| rest.strip_prefix(' '));
        value.ok_or_else(|| self.expected(expected))
    }

    /// Takes a line `name number`.
    pub(super) fn number<T: FromStr>(&mut self, name: &str, expected: &'static str) -> Result<T, ParseError> {
        self.field(name, expected)?.parse().map_err(|_| self.expected(expected))
    }

    /// Takes a line `name first second`.
    pub(super) fn pair(&mut self, name: &str, expected: &'static str) -> Result<(&'a str, &'a str), ParseError> {
        let value = self.field(name, expected)?;
        value.split_once(' ').ok_or_else(|| self.expected(expected))
    }

    /// Everything before the next line.
    fn consumed(&self) -> &'a str {
        &self.all[..self.all.len() - self.rest.len()]
    }
}
