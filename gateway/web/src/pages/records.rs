//! This page shows a partition's records to signed-in users with `Read`.

use super::{Page, Unavailable, Visit};
use crate::Site;
use crate::pages::lists::table;
use crate::pages::widgets::{count, folded, lines, offsets, receipt_link, size, text, topic_link};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use maud::{Markup, html};
use ring::hmac;
use std::ops::Range;
use subtle::ConstantTimeEq;
use waybill_admin::typed::{self, Zone};
use waybill_broker::exchange::browse::{Shown, Start, Window};
use waybill_kafka::api::direct::records::why_unread;
use waybill_protocol::error::Failure;
use waybill_types::Offset;
use waybill_types::calendar::{parse_utc, utc};
use waybill_types::content::Record;

pub(crate) const PATH: &str = "/ui/records";
const VALUE_BYTES_SHOWN: usize = 16 << 10;
/// For a record key, and for each name and value of a header.
const FIELD_BYTES_SHOWN: usize = 1 << 10;
const HEADERS_SHOWN: usize = 32;
/// Longer text is folded.
const PREVIEW_CHARACTERS: usize = 160;

pub(crate) struct Browsed {
    partition: u32,
    log: Range<Offset>,
    offsets: Range<Offset>,
    found: Found,
}

enum Found {
    /// Each record's offset, and its time, key, value and headers.
    Records(Vec<(Offset, [Markup; 4])>),
    /// Showing the records would pull this many batches. Following the link consents to that.
    Unpulled(usize, String),
}

pub(crate) async fn load(
    Site { broker, browsing, .. }: &Site,
    viewer: &Viewer,
    query: &Fields,
) -> Result<Browsed, String> {
    let session = viewer.session()?;
    let topic = query.text("topic");
    let from = typed::position(query.text("from"), Zone::Utc, broker.ledgers.now_ms());
    let from = &*from.map_err(|reason| reason + ".")?;
    let partition: u32 = query.optional("partition")?.unwrap_or(0);
    let start = match (from.parse(), parse_utc(from)) {
        _ if from.is_empty() => Start::Before(query.optional("before")?.unwrap_or(Offset::MAX)),
        (Ok(offset @ 0..), _) => Start::Offset(offset),
        (_, Some(time_ms)) => Start::Time(time_ms as i64),
        _ => return Err(format!("“{from}” is neither an offset, nor a time such as 2027-01-31T12:00Z.")),
    };
    let turn = browsing.acquire().await;
    let window = Window::plan(&broker.exchange, session, topic, partition as i32, start).map_err(in_words)?;
    let log = window.log.clone();
    let offsets = window.offsets.clone();
    // The consent is signed for this session and these offsets, so neither somebody else's link nor a reload can pull
    // more.
    let key = hmac::Key::new(hmac::HMAC_SHA256, viewer.token().as_bytes());
    let consent = URL_SAFE_NO_PAD.encode(hmac::sign(&key, format!("{topic} {partition} {offsets:?}").as_bytes()));
    if window.unpulled > 0 && bool::from(consent.as_bytes().ct_ne(query.text("pull").as_bytes())) {
        let from = if from.is_empty() { &offsets.start.to_string() } else { from };
        let found = Found::Unpulled(window.unpulled, query.link_with(PATH, &[("from", from), ("pull", &consent)]));
        return Ok(Browsed { partition, log, offsets, found });
    }
    let Shown { records, offsets, throttle_time } =
        window.read(&broker.exchange, &broker.quotas, session, cells).await.map_err(in_words)?;
    drop(turn);
    tokio::time::sleep(throttle_time).await;
    Ok(Browsed { partition, log, offsets, found: Found::Records(records) })
}

pub(super) fn page(visit: &Visit, browsed: Result<Browsed, String>) -> Result<Page, Unavailable> {
    let named = visit.viewer.topic(visit.query.text("topic")).map_err(Unavailable::NotFound)?;
    visit.viewer.may_read(&named).map_err(Unavailable::Forbidden)?;
    let partition = visit.query.number("partition").unwrap_or(0_u32);
    let last = named.topic.partitions.len().saturating_sub(1);
    let body = html! {
        form.card {
            input type="hidden" name="topic" value=(named.name);
            label { "Partition (" (offsets(0, last as i64)) ")" input name="partition" type="number" min="0" max=(last) value=(partition); }
            label { "From offset or time" input name="from" value=(visit.query.text("from")) placeholder="newest"; }
            button { "Show" }
        }
        @match browsed {
            Ok(browsed) => (list(&named.name, browsed)),
            Err(reason) => p.bad { (text(reason)) },
        }
        p.quiet {
            "This is what a " code { "read_committed" } " consumer gets of " (topic_link(&named.name))
            ", up to the first open transaction or quarantined batch. No offset is committed. The audit log records which offsets you view."
        }
    };
    Ok(Page::new(&format!("Records of {}", named.name), body))
}

fn list(topic: &str, Browsed { partition, log, offsets: shown, found }: Browsed) -> Markup {
    let newest = link(PATH, &[("topic", topic), ("partition", &partition.to_string())]);
    let from = |offset: Offset| format!("{newest}&from={}", offset.max(log.start));
    let row = |(offset, [time, key, value, headers]): (Offset, [Markup; 4])| {
        (offset.to_string(), [text(offset), time, key, value, headers, receipt_link(topic, partition, offset)])
    };
    let empty = if log.is_empty() { "The partition has no records." } else { "There are no records at these offsets." };
    html! {
        @match found {
            Found::Records(all) => (table(["Offset", "Time", "Key", "Value", "Headers", ""], all.into_iter().map(row), empty)),
            Found::Unpulled(batches, consent) => {
                p.warning {
                    "This topic is lazy. Showing these records pulls " (count(batches, "batch"))
                    " from a partner, and your organisation signs for the delivery. The sender sees that, and it cannot be undone."
                }
                a.button.primary href=(consent) { "Pull and show" }
            },
        }
        p.pager {
            @if !shown.is_empty() && shown != log { span { "Offsets " (offsets(shown.start, shown.end - 1)) " of " (offsets(log.start, log.end - 1)) } }
            @if shown.start > log.start {
                a href=(from(0)) { "Oldest" }
                a href={ (newest) "&before=" (shown.start) } { "Older" }
            }
            @if shown.end < log.end { a href=(from(shown.end)) { "Newer" } }
            a href=(newest) { "Newest" }
        }
    }
}

pub(super) fn cells(Record { offset, timestamp_ms, key, value, headers }: Record) -> (Offset, [Markup; 4]) {
    let each = headers.iter().take(HEADERS_SHOWN).map(|(name, value)| {
        let [name, value] = [Some(&**name), value.as_deref()].map(|bytes| content(bytes, FIELD_BYTES_SHOWN));
        html! { div.pair { div.quiet { (name) } div { (value) } } }
    });
    let more = (headers.len() > HEADERS_SHOWN).then(|| text(format!("and {} more", headers.len() - HEADERS_SHOWN)));
    let cells = [
        html! { @if let Ok(time_ms) = u64::try_from(timestamp_ms) { time { (utc(time_ms)) } } },
        content(key.as_deref(), FIELD_BYTES_SHOWN),
        content(value.as_deref(), VALUE_BYTES_SHOWN),
        folded(each.chain(more).collect(), count(headers.len(), "header")),
    ];
    (offset, cells)
}

/// Text as it is, and anything else in hexadecimal.
fn content(bytes: Option<&[u8]>, bytes_max: usize) -> Markup {
    let Some(bytes @ [_, ..]) = bytes else { return html! { span.quiet { (bytes.map_or("null", |_| "empty")) } } };
    let is_text = |text: &&str| !text.contains(|it: char| it.is_control() && !it.is_ascii_whitespace());
    let as_text = str::from_utf8(bytes).ok().map(|text| &text[..text.floor_char_boundary(bytes_max)]).filter(is_text);
    let in_hex = || Vec::from_iter(bytes.iter().take(bytes_max).map(|byte| format!("{byte:02x}"))).join(" ");
    let shown = as_text.map_or_else(in_hex, str::to_owned);
    html! {
        @if as_text.is_none() { small.quiet { "binary" } }
        @if shown.chars().count() <= PREVIEW_CHARACTERS {
            (lines(&shown))
        } @else {
            (lines(&format!("{shown:.PREVIEW_CHARACTERS$}…")))
            details {
                summary { @if bytes.len() > bytes_max { "First " (size(bytes_max as u64)) " of " } @else { "All " } (size(bytes.len() as u64)) }
                (lines(&shown))
            }
        }
    }
}

fn in_words(Failure { refusal, reason }: Failure) -> String {
    format!("The records cannot be shown: {}.", reason.as_deref().unwrap_or(why_unread(refusal)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_text_or_hexadecimal_and_bounded() {
        let shown = |bytes: &[u8]| content(Some(bytes), 1001).into_string();
        assert_eq!(shown("<b>\u{202e}\nü".as_bytes()), "<pre>&lt;b&gt; \nü</pre>");
        assert!(shown(b"\0\x01a").ends_with("<pre>00 01 61</pre>") && shown(b"\xff").contains("binary"));
        assert!(shown(b"").contains("empty") && content(None, 1).into_string().contains("null"));
        let long = shown("ü".repeat(1_000_000).as_bytes());
        assert!(long.len() < 2000 && long.contains("First 1.0 kB of 2.0 MB") && !long.contains("binary"), "{long}");
    }
}
