//! This module undoes the escapes of JSON, XML, EDIFACT, HL7, CSV, URLs and mail.
//!
//! All but those of EDI are undone in any text, because logs and lines of JSON have them too. The text is also
//! searched as it is written, so undoing too much loses nothing.

use crate::layout::Syntax;

/// The longest name or number of an entity, with its semicolon.
const ENTITY_BYTES_MAX: usize = 12;

/// Undoes one level of escapes. Returns `None` if the text has none.
pub(super) fn unescape(text: &str, edi: Option<Syntax>) -> Option<String> {
    let release = match edi {
        Some(Syntax::Edifact(separators)) => separators.release,
        _ => None,
    };
    let mut plain = String::new();
    let mut copied = 0;
    for (at, mark) in text.match_indices(['\\', '&', '"', '%', '=', '\r', '\n', release.unwrap_or('\\')]) {
        if at < copied {
            continue;
        }
        let rest = &text[at + mark.len()..];
        let escape = match mark {
            _ if release.is_some_and(|release| mark.starts_with(release)) => {
                rest.chars().next().map(|it| (it.into(), it.len_utf8()))
            }
            "\\" if edi == Some(Syntax::Hl7) => hl7(rest),
            "\\" => json(rest).map(|(it, length)| (it.into(), length)),
            "&" => entity(rest).and_then(|name| Some((character_of(name)?.into(), name.len() + 1))),
            // Senders wrap EDI at a fixed width, also within a word.
            "\r" | "\n" => matches!(edi, Some(Syntax::Edifact(_) | Syntax::X12(_))).then(|| (String::new(), 0)),
            "%" | "=" => hexadecimal_run(&text[at..], mark).map(|(it, length)| (it, length - mark.len())),
            _ => rest.starts_with('"').then(|| (mark.to_owned(), 1)),
        };
        if let Some((meaning, length)) = escape {
            plain.push_str(&text[copied..at]);
            plain.push_str(&meaning);
            copied = at + mark.len() + length;
        }
    }
    (copied > 0).then(|| plain + &text[copied..])
}

/// Whether markup uses an entity that only a document type defines, such as HTML's `&uuml;`.
pub(super) fn has_unknown_entity(text: &str) -> bool {
    let is_unknown = |(at, _)| entity(&text[at + 1..]).is_some_and(|name| character_of(name).is_none());
    text.trim_start().starts_with('<') && (text.contains("<!ENTITY") || text.match_indices('&').any(is_unknown))
}

/// Reads what follows a backslash, and returns its meaning and its length.
fn json(rest: &str) -> Option<(char, usize)> {
    let unit = |at: usize| u16::from_str_radix(rest.get(at..at + 4)?, 16).ok();
    let meaning = match rest.chars().next()? {
        'u' => {
            let second = unit(7).filter(|_| rest.get(5..7) == Some("\\u"));
            let meaning = char::decode_utf16([unit(1)?].into_iter().chain(second)).next()?.ok()?;
            return Some((meaning, meaning.len_utf16() * 6 - 1));
        }
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        itself @ ('"' | '\\' | '/') => itself,
        _ => return None,
    };
    Some((meaning, 1))
}

/// Reads bytes that are each written as `mark` and two hexadecimal digits, and returns their meaning and their length.
/// After `=` the first must be beyond ASCII, since `amount=41` is no letter.
fn hexadecimal_run(text: &str, mark: &str) -> Option<(String, usize)> {
    let byte = |index: usize| {
        let digits = text.get(3 * index..3 * index + 3)?.strip_prefix(mark)?;
        u8::from_str_radix(digits, 16).ok()
    };
    byte(0).filter(|first| mark == "%" || !first.is_ascii())?;
    let bytes = Vec::from_iter((0..).map_while(byte));
    Some((crate::text::Text::decode_narrow(&bytes, None).chars.into_owned(), 3 * bytes.len()))
}

/// Reads what follows a backslash in HL7, up to the next one. `X` is followed by bytes in hexadecimal.
fn hl7(rest: &str) -> Option<(String, usize)> {
    let (name, _) = rest.split_once('\\')?;
    let meaning = match name {
        "F" => "|".to_owned(),
        "S" => "^".to_owned(),
        "T" => "&".to_owned(),
        "R" => "~".to_owned(),
        "E" => "\\".to_owned(),
        ".br" => "\n".to_owned(),
        _ => {
            let bytes = waybill_types::hex::decode(name.strip_prefix('X')?.to_ascii_lowercase())?;
            crate::text::Text::decode_narrow(&bytes, None).chars.into_owned()
        }
    };
    Some((meaning, name.len() + 1))
}

/// Returns the name between an ampersand and its semicolon.
fn entity(rest: &str) -> Option<&str> {
    let end = rest.bytes().take(ENTITY_BYTES_MAX).position(|byte| !byte.is_ascii_alphanumeric() && byte != b'#')?;
    (end > 0 && rest[end..].starts_with(';')).then(|| &rest[..end])
}

fn character_of(entity: &str) -> Option<char> {
    match entity {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => {
            let number = entity.strip_prefix('#')?;
            let code =
                number.strip_prefix(['x', 'X']).map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16));
            char::from_u32(code.ok()?)
        }
    }
}
