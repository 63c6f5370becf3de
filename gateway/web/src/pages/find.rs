//! This page searches all partitions of a topic, for signed-in users with `Read`.
//!
//! Each request runs one step of the search, and links to the next.

use super::record_parts::Parts;
use super::{Page, Unavailable, Visit};
use crate::Site;
use crate::pages::lists::table;
use crate::pages::widgets::{Tone, badge, date, receipt_link, text};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use maud::{Markup, html};
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use waybill_admin::typed::{self, Counted, Zone};
use waybill_broker::search::{Criteria, Data, KeyComparison, Matched, Omission, Progress, Search, Step};
use waybill_types::content::Record;
use waybill_types::hex;

pub(crate) const PATH: &str = "/ui/find";
const MATCHES_SHOWN: u64 = 50;
/// The fields of the form that say what is searched.
const FIELDS: [&str; 9] = ["topic", "key", "key-is", "header", "text", "any-case", "contents", "since", "until"];

pub(crate) struct Searched {
    step: Step,
    /// The end of the period that is searched, if it has one.
    until_ms: Option<u64>,
    /// How many matches were on earlier pages.
    earlier: u64,
    /// The link to the next step.
    onward: String,
    /// The link that restarts the search with permission to pull a lazy topic's batches.
    pulling: String,
}

/// The state that a link carries from one step to the next. It is signed for one session and one search, so a link from
/// somebody else can neither trigger pulls nor make a search look complete.
#[derive(Default, Serialize, Deserialize)]
struct State {
    after: Option<Progress>,
    pull_until_ms: Option<u64>,
}

/// Runs one step of the search, or returns `None` if the form has no criteria yet.
pub(crate) async fn load(
    Site { broker, browsing, .. }: &Site,
    viewer: &Viewer,
    query: &Fields,
) -> Result<Option<Searched>, String> {
    let criteria = criteria(query, broker.ledgers.now_ms())?;
    if criteria.is_empty() {
        return Ok(None);
    }
    let session = viewer.session()?;
    let searched_for = link("", &FIELDS.map(|name| (name, query.text(name))));
    let State { after, pull_until_ms } = open_state(viewer, &searched_for, query.text("state")).unwrap_or_default();
    let earlier = after.as_ref().map_or(0, |progress| progress.matches);
    let until_ms = criteria.until_ms;
    let search = Search {
        topic: query.text("topic").trim().to_owned(),
        criteria,
        pull_until_ms,
        after,
        matches_max: Some(MATCHES_SHOWN),
        ..Search::default()
    };
    let step = {
        let _turn = browsing.acquire().await;
        search.step(broker, session).await.map_err(|error| format!("There is no result: {error}."))?
    };
    tokio::time::sleep(step.throttle_time).await;
    let link = |state: State| query.link_with(PATH, &[("state", &sign_state(viewer, &searched_for, &state))]);
    let onward = link(State { after: Some(step.progress.clone()), pull_until_ms });
    let pulling = link(State { after: None, pull_until_ms: Some(broker.ledgers.now_ms()) });
    Ok(Some(Searched { step, until_ms, earlier, onward, pulling }))
}

pub(super) fn page(visit: &Visit, searched: Result<Option<Searched>, String>) -> Result<Page, Unavailable> {
    if visit.viewer.principal().is_none() {
        return Err(Unavailable::Forbidden("Records are searched only for users who have signed in.".into()));
    }
    let query = &visit.query;
    let topic = query.text("topic").trim();
    let field = |label: &str, name: &str, example: &str| {
        html! { label { (label) input name=(name) value=(query.text(name)) placeholder=(example) autocapitalize="none"; } }
    };
    let choice = |label: &str, name: &str, usual: &str, other: &str| {
        html! {
            label {
                (label)
                select name=(name) { option value="" { (usual) } option value="yes" selected[query.text(name) == "yes"] { (other) } }
            }
        }
    };
    let body = html! {
        form.card action=(PATH) {
            label { "Topic" input name="topic" value=(topic) autocapitalize="none" required; }
            (field("Key, or a file's name", "key", ""))
            label {
                "The key is"
                select name="key-is" {
                    option value="" { "text, a number or a UUID" }
                    option value="hex" selected[query.text("key-is") == "hex"] { "hexadecimal" }
                }
            }
            (field("Header", "header", "name=value"))
            (field("Contains the text", "text", ""))
            (choice("Capitals", "any-case", "matter", "are ignored"))
            (choice("The contents of files", "contents", "are not read", "are searched too"))
            (field("Sent since (UTC)", "since", "2027-01-01"))
            (field("Sent until (UTC)", "until", "2027-01-31"))
            button.primary { "Find" }
        }
        @match searched {
            Ok(Some(searched)) => (result(topic, searched)),
            Ok(None) => {},
            Err(reason) => p.bad { (text(reason)) },
        }
        p.quiet {
            "This searches all partitions. It also finds what your organisation has sent or signed for in a topic that it can no \
             longer read. The audit log records that you searched, but not for what."
        }
    };
    Ok(Page::new("Find records", body))
}

fn result(topic: &str, Searched { step, until_ms, earlier, onward, pulling }: Searched) -> Markup {
    let Step { batches, progress, .. } = step;
    let goes_on_alone = batches.is_empty() && !progress.is_finished();
    let (tone, verdict) = match (progress.is_complete(), progress.is_finished()) {
        (true, _) => (Tone::Good, "Complete"),
        (false, true) => (Tone::Warning, "Incomplete"),
        (false, false) => (Tone::Neutral, "Not finished"),
    };
    let columns = ["Partition", "Offset", "Sent", "Key", "Value", "Headers", ""];
    html! {
        article.card {
            header { h2 { "The search" } (badge(tone, verdict)) }
            @if !progress.is_finished() { progress max="100" value=(progress.percent()) aria-label="Searched so far" {} }
            @for line in progress.describe(until_ms) { p { (text(line)) } }
            @if earlier > 0 { p { (earlier) " of the matches were on earlier pages." } }
            @if goes_on_alone { meta http-equiv="refresh" content={ "0; url=" (onward) }; }
            @if !progress.is_finished() { a.button.primary href=(onward) { "Search further" } }
        }
        @if progress.has_omitted(Omission::NotPulled) {
            p.warning {
                "This topic is lazy. Searching the rest pulls all that was sent so far in this period, and your organisation signs \
                 for the delivery. The sender sees that, and it cannot be undone."
            }
            p { a.button href=(pulling) { "Pull and search" } }
        }
        @if !batches.is_empty() { (table(columns, batches.iter().flat_map(|batch| rows(topic, batch)), "")) }
    }
}

fn rows(topic: &str, batch: &Matched) -> impl Iterator<Item = (String, [Markup; 7])> {
    batch.records.iter().map(move |record| {
        let Record { offset, headers, .. } = record.clone().into();
        let key = record.key_reading.clone();
        let value = record.value_reading.clone();
        let [key, value, headers] =
            Parts { topic, partition: batch.partition, offset, key, value, headers: &headers }.cells();
        let sent = html! {
            (date(batch.sent_ms)) " by " (text(&batch.sender))
            @if let Some(note) = &batch.note { " " (badge(Tone::Warning, note)) }
        };
        let headers = html! { (headers) @if record.shortened { small.quiet { "Further headers may be left out." } } };
        let receipt = receipt_link(topic, batch.partition, offset);
        (
            format!("{} {offset}", batch.partition),
            [text(batch.partition), text(offset), sent, key, value, headers, receipt],
        )
    })
}

fn criteria(query: &Fields, now_ms: u64) -> Result<Criteria, String> {
    let given = |name| Some(query.text(name)).filter(|value| !value.is_empty());
    let key = match given("key") {
        Some(digits) if query.text("key-is") == "hex" => {
            Some(Data::from_hex(digits).map_err(|advice| format!("For the key, {advice}."))?)
        }
        key => key.map(Data::from),
    };
    let time = |name, counted, parse: fn(&str) -> Result<u64, String>| {
        let read = given(name).map(|text| parse(&typed::time(text, counted, Zone::Utc, now_ms)?));
        read.transpose().map_err(|advice| format!("For the period, {advice}."))
    };
    Ok(Criteria {
        key,
        headers: given("header").map(Criteria::parse_header).into_iter().collect(),
        text: given("text").map(Data::from),
        key_comparison: if query.text("key-is") == "hex" { KeyComparison::Exact } else { KeyComparison::Typed },
        ignore_case: query.text("any-case") == "yes",
        contents: query.text("contents") == "yes" && given("text").is_some(),
        since_ms: time("since", Counted::Back, Criteria::parse_since)?,
        until_ms: time("until", Counted::OnlyWithAgo, Criteria::parse_until)?,
    })
}

/// Encodes the state of a search for a link, and signs it for this session and what is searched for.
pub(super) fn sign_state(viewer: &Viewer, searched_for: &str, state: &impl Serialize) -> String {
    let json = serde_json::to_vec(state).unwrap_or_default();
    format!("{}.{}", URL_SAFE_NO_PAD.encode(&json), hex::encode(hmac::sign(&key(viewer, searched_for), &json).as_ref()))
}

/// Verifies and decodes a state. It returns `None` for anything that this session has not signed, and the search then
/// starts again.
pub(super) fn open_state<T: DeserializeOwned>(viewer: &Viewer, searched_for: &str, signed: &str) -> Option<T> {
    let (json, tag) = signed.split_once('.')?;
    let json = URL_SAFE_NO_PAD.decode(json).ok()?;
    hmac::verify(&key(viewer, searched_for), &json, &hex::decode(tag)?).ok()?;
    serde_json::from_slice(&json).ok()
}

fn key(viewer: &Viewer, searched_for: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, format!("{} {searched_for}", viewer.token()).as_bytes())
}
