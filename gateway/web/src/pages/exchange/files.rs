//! Lists the files of several topics together, newest first.

use super::channels::label;
use super::status::{self, Fate};
use crate::download::AS_CERTIFICATE;
use crate::pages::Visit;
use crate::pages::files::{RECEIPT, download_button};
use crate::pages::lists::{Row, table};
use crate::pages::widgets::{count, size, text};
use crate::request::{Fields, link};
use maud::{Markup, html};
use std::cmp::Reverse;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::files::{FileError, Selection, Shelf, Shelved};
use waybill_node::names::NamedTopic;
use waybill_types::files::DropReason;
use waybill_types::{Offset, OrgId, TopicId, hex};

const ROWS_PER_PAGE: usize = 50;
/// The field of the query that says where a later page begins.
pub(super) const BEFORE: &str = "before";

/// What the list is sorted by: a file's time, its topic and its offset. Unlike a page's number, it stays valid while
/// files arrive.
type Position = (u64, TopicId, Offset);

/// One page of files.
#[derive(Default)]
pub(super) struct FileList {
    rows: Vec<Listed>,
    has_older: bool,
    /// How many files match, on all pages.
    total: usize,
    /// How many files a search has passed over, because their names have not arrived.
    unnamed: usize,
    /// The topics that could not be listed.
    failures: Vec<(NamedTopic, FileError)>,
    has_several_topics: bool,
}

struct Listed {
    on: Arc<(NamedTopic, Shelf)>,
    file: Shelved,
}

impl Listed {
    fn position(&self) -> Position {
        (self.file.time_ms, self.on.0.topic.id, self.file.offset)
    }
}

impl FileList {
    /// Loads the page that the query asks for.
    pub async fn load(
        broker: &Broker,
        session: &Session,
        topics: &[NamedTopic],
        selection: Selection<'_>,
        query: &Fields,
    ) -> Self {
        let before = parse_position(query.text(BEFORE));
        let mut list = FileList { has_several_topics: topics.len() > 1, ..FileList::default() };
        for named in topics {
            let shelf = match broker.files.shelf(session, &named.name).await {
                Ok(shelf) => shelf,
                Err(error) => {
                    list.failures.push((named.clone(), error));
                    continue;
                }
            };
            let before = before.map(|(time_ms, id, offset)| match named.topic.id.cmp(&id) {
                std::cmp::Ordering::Less => (time_ms, Offset::MAX),
                std::cmp::Ordering::Equal => (time_ms, offset),
                std::cmp::Ordering::Greater => (time_ms, 0),
            });
            let newest = shelf.newest(Selection { before, with_dropped: true, ..selection }, ROWS_PER_PAGE + 1).await;
            list.total += newest.total;
            list.unnamed += newest.unnamed;
            let on = Arc::new((named.clone(), shelf));
            list.rows.extend(newest.files.into_iter().map(|file| Listed { on: on.clone(), file }));
            list.rows.sort_by_key(|row| Reverse(row.position()));
            list.rows.truncate(ROWS_PER_PAGE + 1);
        }
        list.has_older = list.rows.len() > ROWS_PER_PAGE;
        list.rows.truncate(ROWS_PER_PAGE);
        list
    }

    pub fn total(&self) -> usize {
        self.total
    }

    /// Renders the page. `partner` is the one whose pages these are, or `None` in a search across partners.
    pub fn render(&self, visit: &Visit, partner: Option<&OrgId>, empty: &str) -> Markup {
        let rows = self.rows.iter().map(|listed| self.row(visit, listed, partner));
        let address = |before: &str| visit.query.link_with(visit.uri.path(), &[(BEFORE, before)]);
        let older = self.rows.last().filter(|_| self.has_older).map(|last| format_position(last.position()));
        html! {
            @for (named, error) in &self.failures {
                p.bad { "The files in " (text(&named.name)) " are missing from this list: " (text(visit.viewer.explain_file(error))) "." }
            }
            @if self.unnamed > 0 {
                p.warning { "This leaves out " (count(self.unnamed, "file")) " whose names have not arrived yet." }
            }
            @if !self.rows.is_empty() || self.failures.is_empty() {
                div.documents data-key="files" { (table(["Name", "Sent", "Status", "Download"], rows, empty)) }
            }
            p.pager data-key="files" {
                @if self.total > ROWS_PER_PAGE { span { (count(self.total, "file")) } }
                @if !visit.query.text(BEFORE).is_empty() { a href=(address("")) { "Newest" } }
                @if let Some(older) = older { a href=(address(&older)) rel="next" { "Older" } }
            }
        }
    }

    fn row(&self, visit: &Visit, Listed { on, file }: &Listed, partner: Option<&OrgId>) -> Row<4> {
        let (named, shelf) = &**on;
        let us = &visit.ledgers().org;
        let fate = || {
            Ok(Fate {
                topic: &named.topic,
                sender: &file.sender,
                withheld: shelf.withheld(file)?,
                dropped: file.dropped,
                deliveries: shelf.deliveries(file)?,
            })
        };
        let notes = [
            file.size.map(size),
            self.has_several_topics.then(|| label(named).to_owned()),
            match file.dropped {
                None | Some(DropReason::Replaced) => {
                    file.is_replaced.then(|| "replaced by another file of this name".into())
                }
                Some(_) => Some("no longer stored".into()),
            },
        ];
        let name = html! {
            @match &file.name { Some(name) => (text(name)), None => span.quiet { "A file whose name has not arrived yet" } }
            div.quiet { (text(Vec::from_iter(notes.into_iter().flatten()).join(" · "))) }
        };
        let offset = file.offset.to_string();
        let receiver = if file.sender == *us { partner } else { Some(us) };
        let query = [
            ("topic", &*named.name),
            ("offset", &offset),
            ("receiver", receiver.map_or("", OrgId::as_str)),
            AS_CERTIFICATE,
        ];
        let downloads = html! {
            div.row-links {
                @if file.dropped.is_none() && visit.viewer.may_read(named).is_ok() { (download_button(visit, &named.name, &offset, "File")) " " }
                a href=(link(RECEIPT, &query)) { "Certificate" }
            }
        };
        let cells = [name, status::time(visit, file.time_ms), status::render(visit, fate(), partner), downloads];
        (format!("{} {offset}", named.name), cells)
    }
}

fn format_position((time_ms, topic, offset): Position) -> String {
    format!("{time_ms}-{}-{offset}", hex::encode(&topic.0))
}

/// Returns `None`, which means the first page, for anything that [`format_position`] has not written.
fn parse_position(text: &str) -> Option<Position> {
    let (time_ms, rest) = text.split_once('-')?;
    let (topic, offset) = rest.split_once('-')?;
    Some((time_ms.parse().ok()?, TopicId(hex::decode_array(topic)?), offset.parse().ok()?))
}
