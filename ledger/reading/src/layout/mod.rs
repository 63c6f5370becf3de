//! This module recognises a text's syntax, and lays the text out. It only adds or changes white space between tokens.

mod edi;
pub(crate) mod json;
mod xml;

use edi::Separators;
use std::borrow::Cow;

/// Deeper levels are not indented further, so that nesting cannot multiply a text's size without limit.
const INDENT_LEVELS_MAX: usize = 16;
/// The white space of JSON and of XML.
const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// The syntax of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Syntax {
    Edifact(Separators),
    X12(Separators),
    Hl7,
    Json,
    Xml,
}

impl Syntax {
    /// Recognises the syntax of a whole text.
    pub fn of(text: &str) -> Option<Syntax> {
        let json = || json::is_document(text).then_some(Syntax::Json);
        let xml = || xml::is_document(text).then_some(Syntax::Xml);
        Self::of_edi(text).or_else(json).or_else(xml)
    }

    /// Recognises the formats that declare themselves in their first segment.
    pub fn of_edi(text: &str) -> Option<Syntax> {
        let x12 = || Separators::of_x12(text).map(Syntax::X12);
        let hl7 = || edi::is_hl7(text).then_some(Syntax::Hl7);
        Separators::of_edifact(text).map(Syntax::Edifact).or_else(x12).or_else(hl7)
    }

    pub fn name(self) -> &'static str {
        match self {
            Syntax::Edifact(_) => "EDIFACT",
            Syntax::X12(_) => "X12",
            Syntax::Hl7 => "HL7",
            Syntax::Json => "JSON",
            Syntax::Xml => "XML",
        }
    }

    pub fn lay_out(self, text: &str) -> Cow<'_, str> {
        match self {
            Syntax::Edifact(separators) | Syntax::X12(separators) => separators.lay_out(text).into(),
            // HL7 ends its segments with CR, which is shown as a line end in any text.
            Syntax::Hl7 => text.into(),
            Syntax::Json => json::lay_out(text).into(),
            Syntax::Xml => xml::lay_out(text).into(),
        }
    }
}

fn begin_line(text: &mut String, level: usize) {
    text.push('\n');
    text.extend(std::iter::repeat_n("  ", level.min(INDENT_LEVELS_MAX)));
}
