//! This page searches across the viewer's partners: all files by any part of their names, and the records of a period.
//!
//! Names come from the catalogues. Records are searched as `waybill find` does, one topic after the other, and a link
//! leads on if that takes long.

use super::SEARCH;
use super::channels::Channel;
use super::files::{BEFORE, FileList};
use super::records::{self, Shown};
use crate::Site;
use crate::pages::find::{open_state, sign_state};
use crate::pages::lists::{search_form, table};
use crate::pages::widgets::{count, section, text};
use crate::pages::{Page, Unavailable, Visit};
use crate::request::{Fields, link};
use crate::viewer::Viewer;
use jiff::ToSpan;
use jiff::civil::Date;
use maud::{Markup, html};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::Instant;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::files::Selection;
use waybill_broker::search::{Criteria, Matched, Omission, Progress, Search, SearchError};
use waybill_node::names::NamedTopic;
use waybill_types::OrgId;

const LABEL: &str = "Search files and records";
const MATCHES_SHOWN: u64 = 50;
/// A page begins no further step after this time.
const SEARCH_FOR: Duration = Duration::from_secs(3);
const DAYS_BY_DEFAULT: i32 = 30;

pub(crate) struct Searched {
    /// Each part is `None` if the page does not search it: on a later page of the other part, or without such topics.
    files: Option<FileList>,
    records: Option<FoundRecords>,
    /// The first and the last day of the records that are searched.
    period: [Date; 2],
    has_records: bool,
}

#[derive(Default)]
struct FoundRecords {
    matches: Vec<(NamedTopic, Matched)>,
    /// The topics that were not searched in full.
    omissions: Vec<(NamedTopic, Omission)>,
    failures: Vec<(NamedTopic, SearchError)>,
    /// The address of the page that goes on, unless the search is finished.
    onward: Option<String>,
}

/// Where a later page goes on.
#[derive(Default, Serialize, Deserialize)]
struct State {
    /// The name of the first topic that is not finished.
    topic: String,
    progress: Option<Progress>,
}

/// Renders the one search field, for a user who has signed in.
pub(super) fn field(visit: &Visit) -> Markup {
    html! { @if visit.viewer.principal().is_some() { div.search-all { (search_form(SEARCH, &[], "q", "", LABEL)) } } }
}

pub(crate) async fn load(site: &Site, viewer: &Viewer, query: &Fields) -> Result<Searched, String> {
    let broker = &site.broker;
    let session = viewer.session()?;
    let topics = Channel::all(&broker.ledgers, viewer).into_iter().map(|channel| channel.named);
    let (of_files, of_records): (Vec<_>, Vec<_>) = topics.partition(|named| named.topic.has_files());
    let period = period(query, viewer.zone.at(broker.ledgers.now_ms()).date())?;
    let mut searched = Searched { files: None, records: None, period, has_records: !of_records.is_empty() };
    let text = query.text("q").trim();
    if text.is_empty() {
        return Ok(searched);
    }
    let _turn = site.browsing.acquire().await;
    if query.text("state").is_empty() && (!of_files.is_empty() || of_records.is_empty()) {
        let begun = session.begin(Change::export("file", "find", "*"));
        let list = FileList::load(broker, session, &of_files, Selection { text, ..Selection::default() }, query).await;
        begun.end_with(None);
        searched.files = Some(list);
    }
    if query.text(BEFORE).is_empty() && searched.has_records {
        let [since, until] = period;
        let criteria = Criteria {
            text: Some(text.into()),
            ignore_case: true,
            since_ms: Some(viewer.zone.start_of(since)),
            until_ms: Some(until.tomorrow().map_or(u64::MAX, |next| viewer.zone.start_of(next).saturating_sub(1))),
            ..Criteria::default()
        };
        // The link names the days, since the default period moves at midnight.
        let address = link(SEARCH, &[("q", text), ("since", &since.to_string()), ("until", &until.to_string())]);
        let state = open_state(viewer, &address, query.text("state")).unwrap_or_default();
        let (mut found, rest) = find_records(site, session, &of_records, criteria, state).await;
        found.onward = rest.map(|state| format!("{address}&state={}", sign_state(viewer, &address, &state)));
        searched.records = Some(found);
    }
    Ok(searched)
}

/// Searches the topics from `state` on, until the page is full or its time is up. Also returns where to go on.
async fn find_records(
    site: &Site,
    session: &Session,
    topics: &[NamedTopic],
    criteria: Criteria,
    State { topic: first, mut progress }: State,
) -> (FoundRecords, Option<State>) {
    let deadline = Instant::now() + SEARCH_FOR;
    let mut found = FoundRecords::default();
    let mut room = MATCHES_SHOWN;
    for named in topics.iter().filter(|named| named.name >= first) {
        let mut after = progress.take().filter(|_| named.name == first);
        while !after.as_ref().is_some_and(Progress::is_finished) {
            if room == 0 || Instant::now() >= deadline {
                return (found, Some(State { topic: named.name.clone(), progress: after }));
            }
            let search = Search {
                topic: named.name.clone(),
                criteria: criteria.clone(),
                after: after.take(),
                matches_max: Some(room),
                ..Search::default()
            };
            let step = match search.step(&site.broker, session).await {
                Ok(step) => step,
                Err(error) => {
                    found.failures.push((named.clone(), error));
                    break;
                }
            };
            tokio::time::sleep(step.throttle_time).await;
            room = room.saturating_sub(step.batches.iter().map(|batch| batch.records.len() as u64).sum());
            found.matches.extend(step.batches.into_iter().map(|batch| (named.clone(), batch)));
            after = Some(step.progress);
        }
        let omitted = after.into_iter().flat_map(|progress| progress.omitted).map(|omitted| omitted.reason);
        found
            .omissions
            .extend(omitted.filter(|reason| reason.may_hide_matches()).map(|reason| (named.clone(), reason)));
    }
    (found, None)
}

fn period(query: &Fields, today: Date) -> Result<[Date; 2], String> {
    let day = |name: &str, default: Date| match query.text(name).trim() {
        "" => Ok(default),
        typed => typed.parse().map_err(|_| format!("“{typed}” is not a day: write it like {today}.")),
    };
    let until = day("until", today)?;
    let since = day("since", until.saturating_sub(DAYS_BY_DEFAULT.days()))?;
    if since <= until { Ok([since, until]) } else { Err("The period ends before it begins.".into()) }
}

pub(in crate::pages) fn page(visit: &Visit, searched: Result<Searched, String>) -> Result<Page, Unavailable> {
    if visit.viewer.principal().is_none() {
        return Err(Unavailable::Forbidden("Records and files are shown only to users who have signed in.".into()));
    }
    let query = &visit.query;
    let [since, until] = match &searched {
        Ok(searched) => searched.period.map(|day| day.to_string()),
        Err(_) => ["since", "until"].map(|name| query.text(name).to_owned()),
    };
    let body = html! {
        form.card.search role="search" action=(SEARCH) {
            label.wide { (LABEL) input type="search" name="q" value=(query.text("q")) autocapitalize="none" required; }
            @if !searched.as_ref().is_ok_and(|searched| !searched.has_records) {
                label { "Records sent from" input type="date" name="since" value=(since); }
                label { "Records sent until" input type="date" name="until" value=(until); }
            }
            button.primary { "Search" }
        }
        @match searched {
            Err(reason) => p.bad { (text(reason)) },
            Ok(Searched { files: None, records: None, .. }) => {
                p.quiet { "Type any part of a file's name, or of a record's text. Capitals do not matter. Files are not opened." }
            },
            Ok(Searched { files, records, period, .. }) => {
                @if let Some(files) = files {
                    (section(&format!("{} with this in the name", count(files.total(), "file")), files.render(visit, None, "No file's name contains that.")))
                }
                @if let Some(found) = records { (found_records(visit, found, period)) }
            },
        }
    };
    Ok(Page::new("Search", body).without_refresh())
}

fn found_records(
    visit: &Visit,
    FoundRecords { mut matches, omissions, failures, onward }: FoundRecords,
    period: [Date; 2],
) -> Markup {
    // What a transaction has aborted, or a contract holds back, is not part of the exchange.
    matches.retain(|(_, batch)| batch.note.is_none());
    matches.sort_by_key(|(_, batch)| Reverse(batch.sent_ms));
    let mut rows = Vec::new();
    for (named, Matched { partition, sender, sent_ms, records, .. }) in &matches {
        let Ok(sender) = &OrgId::new(sender) else { continue };
        rows.extend(records.iter().rev().map(|record| {
            let content = Ok([record.key_reading.clone(), record.value_reading.clone()]);
            Shown { named, partition: *partition, offset: record.offset, sender, sent_ms: *sent_ms, content }
                .row(visit, None)
        }));
    }
    let is_whole =
        onward.is_none() && omissions.is_empty() && failures.is_empty() && visit.query.text("state").is_empty();
    let empty = if is_whole {
        "No record of this period contains that."
    } else {
        "This part of the search has found no record."
    };
    let body = html! {
        @for (named, error) in &failures {
            p.bad { "The records in " (text(&named.name)) " were not searched: " (text(records::explain(visit, error))) "." }
        }
        @for (named, reason) in &omissions {
            p.warning { "Some records in " (text(&named.name)) " were not searched, because " (why_omitted(*reason)) "." }
        }
        div.documents { (table(records::COLUMNS, rows.into_iter(), empty)) }
        @if let Some(onward) = onward { p { "The search is not finished. " a.button.primary href=(onward) { "Search further" } } }
    };
    let [since, until] = period.map(|day| day.strftime("%-d %B %Y").to_string());
    section(&format!("Records sent from {since} to {until}"), body)
}

fn why_omitted(reason: Omission) -> &'static str {
    match reason {
        Omission::NotPulled => "they are still at their sender",
        Omission::Unavailable | Omission::Behind => "they cannot be reached at the moment",
        Omission::Withheld => "they are held back",
        Omission::Unreadable | Omission::NoLedger => "they are lost or damaged",
        Omission::NotUnderstood | Omission::ContentsNotRead => "they are not text",
        Omission::Deleted => "they are deleted",
        Omission::NotOurs => "they were never delivered to you",
    }
}
