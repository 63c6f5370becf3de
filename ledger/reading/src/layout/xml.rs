//! This module lays out XML token by token. It resolves nothing, so entities and namespaces stay as they are written.

use super::{SPACE, begin_line};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Start,
    End,
    Empty,
    /// A comment, a processing instruction, or a document type.
    Note,
    /// Characters, or a CDATA section.
    Content,
    /// Only white space, up to the next `<`.
    Space,
}

/// Whether the text has an element, all its tags are closed in order, and no content is outside them.
pub(super) fn is_document(text: &str) -> bool {
    let mut rest = text;
    let mut open = Vec::new();
    let mut has_element = false;
    if !text.trim_start_matches(SPACE).starts_with('<') {
        return false;
    }
    while let Some((kind, token)) = take_token(&mut rest) {
        match kind {
            Kind::Start => open.push(name(token)),
            Kind::End if open.pop() != Some(name(token)) => return false,
            Kind::Content if open.is_empty() => return false,
            _ => {}
        }
        has_element |= matches!(kind, Kind::Start | Kind::Empty);
    }
    has_element && rest.is_empty() && open.is_empty()
}

/// Begins a line between two pieces of markup that only white space separates. Content stays attached to the markup on
/// both of its sides, and so does the white space of an element that has nothing else.
pub(super) fn lay_out(mut rest: &str) -> String {
    let mut lines = String::with_capacity(rest.len());
    let mut level = 0_usize;
    let mut previous = None;
    let mut space = "";
    while let Some((kind, token)) = take_token(&mut rest) {
        level = level.saturating_sub((kind == Kind::End).into());
        match (previous, kind) {
            (_, Kind::Space) => {
                space = token;
                continue;
            }
            (None, _) => {}
            (Some(Kind::Content), _) | (_, Kind::Content) | (Some(Kind::Start), Kind::End) => lines.push_str(space),
            _ => begin_line(&mut lines, level),
        }
        lines.push_str(token);
        level += usize::from(kind == Kind::Start);
        previous = Some(kind);
        space = "";
    }
    lines
}

/// Returns `None` at the end, and before markup that is not closed.
fn take_token<'a>(rest: &mut &'a str) -> Option<(Kind, &'a str)> {
    let text = *rest;
    let through = |start: &str, end: &str| Some(start.len() + text[start.len()..].find(end)? + end.len());
    let (kind, length) = match text.as_bytes() {
        [] => return None,
        _ if text.starts_with("<!--") => (Kind::Note, through("<!--", "-->")?),
        _ if text.starts_with("<![CDATA[") => (Kind::Content, through("<![CDATA[", "]]>")?),
        [b'<', b'?', ..] => (Kind::Note, through("<?", "?>")?),
        [b'<', b'!', ..] => (Kind::Note, tag_length(text)?),
        [b'<', b'/', ..] => (Kind::End, tag_length(text)?),
        [b'<', ..] => {
            let length = tag_length(text).filter(|length| !name(&text[..*length]).is_empty())?;
            (if text[..length].ends_with("/>") { Kind::Empty } else { Kind::Start }, length)
        }
        _ => {
            let length = text.find('<').unwrap_or(text.len());
            (if text[..length].trim_start_matches(SPACE).is_empty() { Kind::Space } else { Kind::Content }, length)
        }
    };
    *rest = &text[length..];
    Some((kind, &text[..length]))
}

/// Finds the first `>` outside quotes. Another `<` before it fails, so a document type that defines entities is not
/// taken for XML.
fn tag_length(text: &str) -> Option<usize> {
    let mut quote = None;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match (quote, byte) {
            (None, b'>') => return Some(at + 1),
            (None, b'<') => return None,
            (None, b'"' | b'\'') => quote = Some(byte),
            (Some(open), _) if open == byte => quote = None,
            _ => {}
        }
    }
    None
}

fn name(tag: &str) -> &str {
    let inner = tag.strip_prefix("</").unwrap_or(&tag[1..]);
    inner.split(|it| SPACE.contains(&it) || it == '/' || it == '>').next().unwrap_or_default()
}
