//! This page shows a partition's records to signed-in users with `Read`.

use super::record_parts::{FIELD_BYTES_SHOWN, Parts};
use super::{Page, Unavailable, Visit};
use crate::Site;
use crate::pages::lists::table;
use crate::pages::widgets::{count, offsets, receipt_link, text, topic_link};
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
use waybill_broker::schemas::ForReading;
use waybill_broker::search::Legible;
use waybill_kafka::api::direct::records::why_unread;
use waybill_protocol::error::Failure;
use waybill_reading::{Part, Schemas};
use waybill_types::Offset;
use waybill_types::calendar::{parse_utc, utc};
use waybill_types::content::Record;

pub(crate) const PATH: &str = "/ui/records";
const VALUE_BYTES_SHOWN: usize = 16 << 10;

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
    // The user has just agreed to pull a lazy topic's records if any are unpulled, and their schemas come with them.
    let ForReading { schemas, .. } = ForReading::load(&broker.exchange, window.topic(), window.unpulled > 0).await;
    let topic = topic.to_owned();
    let cells = move |record| cells(&topic, partition, &record, &schemas);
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

/// A record's offset, and the cells of its time, key, value and headers.
fn cells(topic: &str, partition: u32, record: &Record, schemas: &Schemas) -> (Offset, [Markup; 4]) {
    let key = Part::key_of(record).map(|key| Legible::of(key, schemas, FIELD_BYTES_SHOWN));
    let value = Part::value_of(record).map(|value| Legible::of(value, schemas, VALUE_BYTES_SHOWN));
    let [key, value, headers] =
        Parts { topic, partition, offset: record.offset, key, value, headers: &record.headers }.cells();
    let time = html! { @if let Ok(time_ms) = u64::try_from(record.timestamp_ms) { time { (utc(time_ms)) } } };
    (record.offset, [time, key, value, headers])
}

fn in_words(Failure { refusal, reason }: Failure) -> String {
    format!("The records cannot be shown: {}.", reason.as_deref().unwrap_or(why_unread(refusal)))
}
