//! Lists a topic's files on the topic's page.
//!
//! Files' names count as content, so only a signed-in user with `Read` sees them.

use super::topic::Tab;
use super::{Visit, exchange, file_log};
use crate::download::{AS_CERTIFICATE, Download, stem_after};
use crate::pages::lists::{Row, search_form, table};
use crate::pages::widgets::{Tone, badge, date, folded, number, panel, text};
use crate::request::{Fields, link};
use crate::transfers;
use crate::viewer::Viewer;
use axum::response::Response;
use maud::{Markup, html};
use std::time::Duration;
use tokio::time::timeout;
use waybill_admin::content::{FileReceipt, WhichFile, export_file};
use waybill_broker::broker::Broker;
use waybill_broker::files::{Delivery, FileError, FileTopic, Listed, Listing, Page};
use waybill_node::names::NamedTopic;
use waybill_types::OrgId;

pub(crate) const RECEIPT: &str = "/ui/file/receipt";
const ROWS_PER_PAGE: usize = 50;
/// After this the rest of the topic's page is shown without its files.
const LIST_WITHIN: Duration = Duration::from_secs(4);

/// A page of files, or why there is none. It may wait for other nodes, so it is fetched before the page is rendered.
pub(crate) type Files = Result<(FileTopic, Page), String>;

/// Loads a page of files, or returns `None` if the topic holds records or another tab is shown.
pub(crate) async fn load(broker: &Broker, viewer: &Viewer, query: &Fields) -> Option<Files> {
    let named = viewer.topic(query.text("name")).ok().filter(|named| named.topic.has_files())?;
    if Tab::asked(query).is_some_and(|tab| tab != Tab::Files) {
        return None;
    }
    let listing =
        Listing { prefix: query.text("prefix"), delimiter: "/", after: query.text("after"), limit: ROWS_PER_PAGE };
    let loading = async {
        let topic = open(broker, viewer, &named).await?;
        let page = topic.list_as_typed(listing).await.map_err(unavailable)?;
        Ok((topic, page))
    };
    Some(timeout(LIST_WITHIN, loading).await.unwrap_or_else(|_| Err("The node is still reading their names.".into())))
}

pub(super) fn list(visit: &Visit, name: &str, files: &Files) -> Markup {
    let (topic, page) = match files {
        Ok(files) => files,
        Err(reason) => return html! { p.empty { (text(reason)) } },
    };
    let prefix = visit.query.text("prefix");
    let is_first = visit.query.text("after").is_empty();
    let to = |prefix: &str, after: &str| link("/ui/topic", &[("name", name), ("prefix", prefix), ("after", after)]);
    let folders = page.folders.iter().map(|folder| {
        let mut cells: [Markup; 7] = Default::default();
        cells[0] = html! { a href=(to(folder, "")) { (text(folder)) } };
        (format!("folder {folder}"), cells)
    });
    let rows = folders.chain(page.files.iter().map(|file| row(visit, name, topic, file)));
    let empty = if prefix.is_empty() { "There are no files." } else { "No file's name begins with that." };
    html! {
        (search_form("/ui/topic", &[("name", name)], "prefix", prefix, "Name begins with"))
        (table(["Name", "Bytes", "Sender", "Sent", "Partners", "Proof", "Content"], rows, empty))
        p.pager data-key="files" {
            @if !prefix.is_empty() { a href=(to("", "")) { "All files" } }
            @if !is_first { a href=(to(prefix, "")) { "First files" } }
            @if let Some(next) = &page.next { a href=(to(prefix, next)) rel="next" { "More files" } }
        }
    }
}

/// The link to the log, and the form for uploads, which the script sends.
pub(super) fn tools(visit: &Visit, named: &NamedTopic) -> Markup {
    let prefix = visit.query.text("prefix");
    let log = link(file_log::PATH, &[("topic", &named.name), ("prefix", prefix)]);
    let more = html! {
        label { "Folder (optional)" input name="folder" value=[prefix.rsplit_once('/').map(|(folder, _)| folder)]; }
        p.quiet { "A file replaces one of the same name." }
    };
    let upload = exchange::sending::form(visit, &[named], more);
    html! {
        @if visit.viewer.may_see_file_log(named).is_ok() { a.button href=(log) { "File log" } }
        @if let Some(upload) = upload { (panel("Upload files", upload)) }
    }
}

/// Renders a download button. The script does not intercept this form, so the browser saves the response.
pub(super) fn download_button(visit: &Visit, topic: &str, offset: &str, label: &str) -> Markup {
    let fields = [("token", visit.viewer.token()), ("next", visit.here()), ("topic", topic), ("offset", offset)];
    html! {
        form method="post" action=(transfers::DOWNLOAD) {
            @for (name, value) in fields { input type="hidden" name=(name) value=(value); }
            button.link { (label) }
        }
    }
}

pub(super) fn receipt_link(topic: &str, offset: &str) -> Markup {
    let query = [("topic", topic), ("offset", offset), AS_CERTIFICATE];
    html! { a href=(link(RECEIPT, &query[..2])) { "Receipt" } " · " a href=(link(RECEIPT, &query)) { "Certificate" } }
}

/// The receipt of one version, or of the last file with a name, as a download.
pub(crate) async fn receipt(broker: &Broker, viewer: &Viewer, query: &Fields) -> Result<Response, String> {
    let topic = query.text("topic").trim();
    let named = viewer.evidence_topic(topic)?;
    let session =
        viewer.may_read_evidence(&named).inspect_err(|reason| viewer.note_refusal("topic", &named.name, reason))?;
    let which = match query.text("name") {
        "" => WhichFile::Version(None, query.number("offset")?),
        name => WhichFile::Latest(name),
    };
    let receiver = Some(query.text("receiver")).filter(|name| !name.is_empty());
    let receiver = receiver.map(OrgId::new).transpose().map_err(|_| "The receiver is not an organisation's name.")?;
    let exported = Box::pin(export_file(broker, session, topic, which, receiver)).await;
    let FileReceipt { receipt: bytes, name, missing, .. } = exported.map_err(unavailable)?;
    let download = Download { receipt: bytes, stem: stem_after(&name, query), mark: None, schemas: Vec::new() };
    Ok(missing.attach(download.answer(broker, query).await?))
}

fn row(visit: &Visit, name: &str, topic: &FileTopic, file: &Listed) -> Row<7> {
    let offset = file.offset.to_string();
    let partners = match topic.deliveries(file) {
        Ok(deliveries) => receivers(&Vec::from_iter(deliveries)),
        Err(error) => html! { (badge(Tone::Bad, "unknown")) " " (text(error)) },
    };
    let cells = [
        text(&file.name),
        html! { (number(file.size)) },
        text(&file.sender),
        date(file.time_ms),
        partners,
        receipt_link(name, &offset),
        download_button(visit, name, &offset, "Download"),
    ];
    (offset, cells)
}

/// What each reader has said of a file.
fn receivers(deliveries: &[(OrgId, Delivery)]) -> Markup {
    if deliveries.is_empty() {
        return badge(Tone::Warning, "no partner gets it");
    }
    let received = deliveries.iter().filter(|(_, delivery)| matches!(delivery, Delivery::Checked(_))).count();
    let lines = deliveries.iter().map(|(org, delivery)| {
        let state = match delivery {
            Delivery::Checked(_) => badge(Tone::Good, "received"),
            Delivery::Refused => badge(Tone::Bad, "refused"),
            Delivery::Declined => badge(Tone::Bad, "declined"),
            Delivery::Unanswered => badge(Tone::Warning, "unanswered"),
            Delivery::Due => badge(Tone::Warning, "not yet"),
            Delivery::Unread => badge(Tone::Neutral, "not read"),
        };
        html! { (text(org)) " " (state) }
    });
    folded(lines.collect(), format!("{received} of {} received", deliveries.len()))
}

async fn open(broker: &Broker, viewer: &Viewer, named: &NamedTopic) -> Result<FileTopic, String> {
    broker.files.look_at(Some(viewer.may_read(named)?), &named.name).await.map_err(unavailable)
}

pub(super) fn unavailable(error: FileError) -> String {
    format!("Not available: {error}.")
}
