//! This page shows what has happened to a topic's files, as `waybill file log` does.

use super::files::{download_button, receipt_link, unavailable};
use super::{Page, Unavailable, Visit};
use crate::actions::REWRITE_FILE;
use crate::pages::lists::{Row, search_form, table};
use crate::pages::widgets::{Tone, badge, confirmed, count, date, section, text, topic_link};
use crate::request::Fields;
use crate::viewer::Viewer;
use maud::{Markup, html};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;
use waybill_broker::broker::Broker;
use waybill_broker::files::{Activity, File, Search, Stage, Step};
use waybill_node::names::NamedTopic;
use waybill_types::Offset;

pub(crate) const PATH: &str = "/ui/file/log";
const FILES_PER_PAGE: usize = 50;
const LOAD_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct FileLog {
    unsent: Activity<String>,
    sent: Activity<Offset>,
}

pub(crate) async fn load(broker: &Broker, viewer: &Viewer, query: &Fields) -> Result<FileLog, String> {
    let named = viewer.topic(query.text("topic"))?;
    let session = viewer.may_see_file_log(&named)?;
    let prefix = query.text("prefix");
    let from = query.optional("from")?.unwrap_or(Offset::MAX);
    let loading = async {
        let topic = broker.files.look_at(Some(session), &named.name).await?;
        tokio::try_join!(
            topic.unsent(prefix, query.text("after"), FILES_PER_PAGE),
            topic.activity(Search { prefix, from, newest_first: true, limit: FILES_PER_PAGE }),
        )
    };
    let loaded = timeout(LOAD_WITHIN, loading).await.map_err(|_| "The node is still reading the files' names.")?;
    loaded.map(|(unsent, sent)| FileLog { unsent, sent }).map_err(unavailable)
}

pub(super) fn page(visit: &Visit, log: Result<FileLog, String>) -> Result<Page, Unavailable> {
    let named = visit.viewer.topic(visit.query.text("topic")).map_err(Unavailable::NotFound)?;
    visit.viewer.may_see_file_log(&named).map_err(Unavailable::Forbidden)?;
    let body = html! {
        p.links { "Back to" (topic_link(&named.name)) }
        (search_form(PATH, &[("topic", &named.name)], "prefix", visit.query.text("prefix"), "Name begins with"))
        @match &log {
            Ok(log) => (lists(visit, &named, log)),
            Err(reason) => p.empty { (text(reason)) },
        }
    };
    Ok(Page::new(&format!("File log of {}", named.name), body))
}

fn lists(visit: &Visit, named: &NamedTopic, FileLog { unsent, sent }: &FileLog) -> Markup {
    let list = |steps: &[Step], field: &str, next: Option<String>, more: &str| {
        let rows = steps.iter().map(|step| row(visit, named, step));
        let empty = if next.is_some() { "There are none in this part of the topic." } else { "There are none." };
        let to = |value: &str| visit.query.link_with(PATH, &[(field, value)]);
        html! {
            (table(["Name", "Version", "State", "Where", "Time", "Details", "Actions"], rows, empty))
            p.pager data-key="pager" {
                @if !visit.query.text(field).is_empty() { a href=(to("")) { "First page" } }
                @if let Some(next) = &next { a href=(to(next)) rel="next" { (more) } }
            }
        }
    };
    html! {
        @for node in BTreeSet::from_iter(unsent.silent.iter().chain(&sent.silent)) {
            p.warning { "Node " (node.0) " did not answer, so its sources and sinks are missing here." }
        }
        @if sent.unknown > 0 {
            p.warning { (count(sent.unknown, "file")) " cannot be shown now, being quarantined or at a sender that is offline." }
        }
        @if !unsent.steps.is_empty() || !visit.query.text("after").is_empty() {
            (section("Not sent", list(&unsent.steps, "after", unsent.next.clone(), "More names")))
        }
        (section("Versions", list(&sent.steps, "from", sent.next.map(|next| next.to_string()), "Earlier versions")))
    }
}

fn row(visit: &Visit, named: &NamedTopic, Step { name, file, path, event }: &Step) -> Row<7> {
    let tone = match event.stage {
        Stage::Sent | Stage::Written => Tone::Good,
        Stage::Waiting => Tone::Warning,
        Stage::Skipped => Tone::Neutral,
        Stage::Refused => Tone::Bad,
    };
    let version = file.as_ref().map(|file| file.entry.base_offset.to_string()).unwrap_or_default();
    let place = path.as_deref().unwrap_or("the topic");
    let cells = [
        text(name),
        text(&version),
        badge(tone, &event.stage.to_string()),
        text(place),
        date(event.time_ms),
        text(&event.reason),
        html! { @if let Some(file) = file { (actions(visit, named, file, path.as_deref())) } },
    ];
    (format!("{version} {place} {name}"), cells)
}

fn actions(visit: &Visit, named: &NamedTopic, file: &File, sink: Option<&str>) -> Markup {
    let offset = file.entry.base_offset.to_string();
    let has_bytes = file.check_has_bytes().is_ok();
    match sink {
        _ if visit.viewer.may_read(named).is_err() => Markup::default(),
        Some(sink) if has_bytes && visit.viewer.may_rewrite_files(named) => confirmed(
            visit,
            "Write again",
            REWRITE_FILE,
            &[("topic", &named.name), ("offset", &offset), ("sink", sink)],
        ),
        Some(_) => Markup::default(),
        None => html! {
            div.beside { (receipt_link(&named.name, &offset)) @if has_bytes { (download_button(visit, &named.name, &offset, "Download")) } }
        },
    }
}
