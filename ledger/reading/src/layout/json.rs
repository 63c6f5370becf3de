//! This module lays out JSON token by token. A parser's tree would round numbers and drop repeated fields.

use super::{SPACE, begin_line};
use serde::de::IgnoredAny;

/// Whether the text is one JSON object or array. A lone number or string is plain text.
pub(crate) fn is_document(text: &str) -> bool {
    text.trim_start_matches(SPACE).starts_with(['{', '[']) && is_value(text)
}

/// Whether the text is one JSON value. The check does not recurse, so any depth is safe.
pub(crate) fn is_value(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Gives each member and item a line. An empty object or array stays on its line.
pub(crate) fn lay_out(text: &str) -> String {
    let mut lines = String::with_capacity(text.len());
    let mut level = 0_usize;
    let mut previous = "";
    for token in tokens(text) {
        let follows_opening = matches!(previous, "{" | "[");
        let is_closing = matches!(token, "}" | "]");
        level = (level + usize::from(follows_opening)).saturating_sub(is_closing.into());
        if follows_opening != is_closing || previous == "," {
            begin_line(&mut lines, level);
        } else if previous == ":" {
            lines.push(' ');
        }
        lines.push_str(token);
        previous = token;
    }
    lines
}

/// Splits JSON into punctuation, strings with their quotes, and other words, all as they are written.
pub(crate) fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(SPACE);
        let end = match rest.chars().next()? {
            '"' => string_end(rest.as_bytes()),
            first if PUNCTUATION.contains(&first) => Some(1),
            _ => rest.find(|it| PUNCTUATION.contains(&it) || SPACE.contains(&it)),
        };
        let token;
        (token, rest) = rest.split_at(end.unwrap_or(rest.len()));
        Some(token)
    })
}

fn string_end(bytes: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        at += memchr::memchr2(b'"', b'\\', bytes.get(at..)?)?;
        if bytes[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}
