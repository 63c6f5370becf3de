//! This module recognises EDIFACT (ISO 9735), X12 and HL7 version 2, and gives each segment a line.

/// The characters that decide where a segment ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Separators {
    terminator: char,
    /// EDIFACT's character that makes the next one plain data.
    pub release: Option<char>,
    /// The number of characters before the first one that can be a terminator. The separators are declared there.
    declaration_chars: usize,
}

impl Separators {
    /// Reads the service string `UNA`. Without one, the separators are the defaults of level A, or those of level B,
    /// which are control characters.
    pub(super) fn of_edifact(text: &str) -> Option<Self> {
        if !text.starts_with("UN") {
            return None;
        }
        match Vec::from_iter(text.chars().take(9))[2..] {
            ['A', component, element, _, release, _, terminator] => {
                let release = Some(release).filter(|it| is_separator(*it));
                let separators = Separators { terminator, release, declaration_chars: 8 };
                [component, element, terminator].into_iter().all(is_separator).then_some(separators)
            }
            ['B' | 'H', '+', ..] => Some(Separators { terminator: '\'', release: Some('?'), declaration_chars: 0 }),
            ['B' | 'H', '\u{1d}', ..] => Some(Separators { terminator: '\u{1c}', release: None, declaration_chars: 0 }),
            _ => None,
        }
    }

    /// Reads the segment `ISA`, whose sixteenth element is one character and is followed by the terminator. Elements
    /// are counted, because not every sender pads them to their fixed widths.
    pub(super) fn of_x12(text: &str) -> Option<Self> {
        let element = text.strip_prefix("ISA")?.chars().next().filter(|it| is_separator(*it))?;
        let (last, _) = text.chars().take(128).enumerate().filter(|(_, it)| *it == element).nth(15)?;
        let terminator = text.chars().nth(last + 2).filter(|it| is_separator(*it))?;
        Some(Separators { terminator, release: None, declaration_chars: last + 2 })
    }

    /// Adds a line end after each terminator, unless the text ends or has one there.
    pub(super) fn lay_out(self, text: &str) -> String {
        let is_line_end = |it: char| matches!(it, '\r' | '\n');
        let mut lines = String::with_capacity(text.len());
        let mut chars = text.chars().peekable();
        lines.extend(chars.by_ref().take(self.declaration_chars));
        while let Some(next) = chars.next() {
            lines.push(next);
            if next == self.terminator {
                if !is_line_end(next) && chars.peek().is_some_and(|it| !is_line_end(*it)) {
                    lines.push('\n');
                }
            } else if Some(next) == self.release {
                lines.extend(chars.next());
            }
        }
        lines
    }
}

/// Whether the text begins with the header of a message, a batch or a file, perhaps still in its MLLP frame.
pub(super) fn is_hl7(text: &str) -> bool {
    let text = text.strip_prefix('\u{b}').unwrap_or(text);
    ["MSH|^", "BHS|^", "FHS|^"].iter().any(|header| text.starts_with(header))
}

fn is_separator(it: char) -> bool {
    !it.is_ascii_alphanumeric() && it != ' '
}
