//! This module shows a record's key, value and headers under their readings, and serves their original bytes.

use crate::pages::widgets::{count, folded, lines, size, text};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use crate::{Site, response};
use axum::response::Response;
use bytes::Bytes;
use maud::{Markup, html};
use waybill_broker::search::{Legible, record_at};
use waybill_reading::{Part, Schemas};
use waybill_types::digest::Hasher;
use waybill_types::{Digest, Offset};

pub(crate) const BYTES: &str = "/ui/records/bytes";
/// For a record key, and for each name and value of a header.
pub(super) const FIELD_BYTES_SHOWN: usize = 1 << 10;
const HEADERS_SHOWN: usize = 32;
/// Longer text is folded.
const PREVIEW_CHARACTERS: usize = 160;

/// A record to show.
pub(super) struct Parts<'a> {
    pub topic: &'a str,
    pub partition: u32,
    pub offset: Offset,
    pub key: Option<Legible>,
    pub value: Option<Legible>,
    pub headers: &'a [(Bytes, Option<Bytes>)],
}

impl Parts<'_> {
    /// The cells of the key, the value and the headers.
    pub fn cells(self) -> [Markup; 3] {
        let Parts { topic, partition, offset, key, value, headers } = self;
        let record =
            link(BYTES, &[("topic", topic), ("partition", &partition.to_string()), ("offset", &offset.to_string())]);
        let part = |legible: Option<Legible>, name: &str| content(legible, &format!("{record}&part={name}"));
        let each = headers.iter().take(HEADERS_SHOWN).map(|(name, value)| {
            let legible = value.as_deref().map(|value| Legible::of(Part::header(value), &Schemas::default(), FIELD_BYTES_SHOWN));
            let value = part(legible, &format!("header&digest={}", digest(value.as_deref().unwrap_or_default())));
            html! { div.pair { div.quiet { (lines(&String::from_utf8_lossy(&name[..name.len().min(FIELD_BYTES_SHOWN)]))) } div { (value) } } }
        });
        let more = (headers.len() > HEADERS_SHOWN).then(|| text(format!("and {} more", headers.len() - HEADERS_SHOWN)));
        [part(key, "key"), part(value, "value"), folded(each.chain(more).collect(), count(headers.len(), "header"))]
    }
}

/// Serves a key, a value or a header's value as it was sent.
pub(crate) async fn download(site: &Site, viewer: &Viewer, query: &Fields) -> Result<Response, String> {
    let partition: u32 = query.number("partition")?;
    let offset: Offset = query.number("offset")?;
    let session = viewer.session()?;
    let _turn = site.browsing.acquire().await;
    let record = record_at(&site.broker, session, query.text("topic"), partition, offset).await;
    let record = record.map_err(|error| format!("The record cannot be saved: {error}."))?;
    let record = record.ok_or("Your organisation has no record at this offset.")?;
    let (name, bytes) = match query.text("part") {
        "key" => ("key", record.key),
        "value" => ("value", record.value),
        _ => {
            let mut values = record.headers.into_iter().filter_map(|(_, value)| value);
            ("header", values.find(|value| digest(value).to_string() == query.text("digest")))
        }
    };
    let bytes = bytes.ok_or_else(|| format!("The record was sent without this {name}."))?;
    Ok(response::attachment(&format!("{partition}-{offset}.{name}"), bytes.into()))
}

/// Identifies a header's value in a link. Its position would not, because the gateway can add and remove headers.
fn digest(value: &[u8]) -> Digest {
    Hasher::digest(b"waybill-header", value)
}

/// A part's text, with the name of its reading and the link that saves it.
fn content(legible: Option<Legible>, href: &str) -> Markup {
    let Some(Legible { name, text: shown, is_cut, bytes }) = legible else { return html! { span.quiet { "null" } } };
    if bytes == 0 && shown.is_empty() {
        return html! { span.quiet { "empty" } };
    }
    html! {
        @if shown.chars().count() <= PREVIEW_CHARACTERS {
            (lines(&shown))
        } @else {
            (lines(&format!("{shown:.PREVIEW_CHARACTERS$}…")))
            details {
                summary { @if is_cut { "First " (size(shown.len() as u64)) " of " } @else { "All " } (size(bytes)) }
                (lines(&shown))
            }
        }
        small.quiet { (text(name)) " · " a href=(href) download { "Save" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_named_harmless_and_bounded() {
        let shown =
            |bytes: &[u8]| content(Some(Legible::of(Part::value(bytes), &Schemas::default(), 1001)), "").into_string();
        assert!(shown("<b>\u{202e}\nü".as_bytes()).starts_with("<pre>&lt;b&gt;[U+202E]\nü</pre>"));
        assert!(shown(b"\0\x01a").contains("<pre>00 01 61</pre>") && shown(b"\0").contains("not understood: binary"));
        assert!(shown(b"").contains("empty") && content(None, "").into_string().contains("null"));
        let long = shown("ü".repeat(1_000_000).as_bytes());
        assert!(long.len() < 2000 && long.contains("First 1.0 kB of 2.0 MB") && long.contains("UTF-8 text"), "{long}");
    }
}
