//! Renders the rows of records: a topic's newest, and those that a search has found.

use super::status::{self, Fate};
use crate::download::AS_CERTIFICATE;
use crate::pages::Visit;
use crate::pages::evidence::{ALONE, CONTENT, neighbours};
use crate::pages::lists::{Row, table};
use crate::pages::record_parts::Parts;
use crate::pages::widgets::{count, text};
use crate::request::link;
use maud::{Markup, html};
use waybill_broker::files::deliveries_of_record;
use waybill_broker::search::{Legible, NewestRecords, Recent, SearchError};
use waybill_node::names::NamedTopic;
use waybill_types::{LedgerId, Offset, OrgId};

pub(super) const COLUMNS: [&str; 5] = ["Reference", "Content", "Sent", "Status", "Download"];
/// How much of a record's key goes into the name of its certificate.
const TITLE_CHARACTERS: usize = 60;

/// A record to show.
pub(super) struct Shown<'a> {
    pub named: &'a NamedTopic,
    pub partition: u32,
    pub offset: Offset,
    pub sender: &'a OrgId,
    pub sent_ms: u64,
    /// The record's key and value, or else how many records we have no copy of.
    pub content: Result<[Option<Legible>; 2], u32>,
}

pub(super) fn newest(
    visit: &Visit,
    named: &NamedTopic,
    newest: &Result<NewestRecords, SearchError>,
    partner: &OrgId,
) -> Markup {
    let NewestRecords { records, has_earlier, is_partial } = match newest {
        Ok(newest) => newest,
        Err(error) => return html! { p.bad { "The records cannot be shown: " (text(explain(visit, error))) "." } },
    };
    let rows = records.iter().map(|Recent { batch, offset, content }| {
        let content = content.clone().ok_or(batch.send.record_count);
        let shown = Shown {
            named,
            partition: batch.ledger.partition,
            offset: *offset,
            sender: &batch.sender,
            sent_ms: batch.time_ms,
            content,
        };
        shown.row(visit, Some(partner))
    });
    let empty =
        if *has_earlier || *is_partial { "There are no recent records here." } else { "There are no records yet." };
    html! {
        @if *is_partial { p.warning { "Records may be missing, because not all of them are fetched here. Tell your administrator." } }
        div.documents data-key="records" { (table(COLUMNS, rows, empty)) }
        @if *has_earlier { p.quiet { "These are the newest. The search finds earlier ones." } }
    }
}

/// Says in a clause why records cannot be read.
pub(super) fn explain(visit: &Visit, error: &SearchError) -> String {
    let plain = match error {
        SearchError::Denied(_) => "you may not see them",
        _ => "they cannot be read at the moment. Try again later, or tell your administrator",
    };
    visit.viewer.explain(plain, error)
}

impl Shown<'_> {
    /// `partner` is the one whose pages these are, or `None` in a search across partners.
    pub fn row(self, visit: &Visit, partner: Option<&OrgId>) -> Row<5> {
        let Shown { named, partition, offset, sender, sent_ms, .. } = self;
        let ledgers = visit.ledgers();
        let fate = || {
            let deliveries =
                deliveries_of_record(ledgers, &ledgers.partition(&named.topic, partition as i32)?, offset, sender)?;
            Ok(Fate { topic: &named.topic, sender, withheld: None, dropped: None, deliveries })
        };
        let [key, value, certificate] = match &self.content {
            Ok([key, value]) => {
                let reference = key.as_ref().map_or("", |key| &key.text);
                let parts =
                    Parts { topic: &named.name, partition, offset, key: None, value: value.clone(), headers: &[] };
                let [_, value, _] = parts.cells();
                let shown = html! { @if reference.is_empty() { span.quiet { "none" } } @else { (text(reference)) } };
                [shown, value, self.certificate(visit, reference)]
            }
            Err(records) => {
                let absent = html! { span.quiet { (count(*records, "record")) " of which you have no copy" } };
                [Markup::default(), absent, Markup::default()]
            }
        };
        let cells = [key, value, status::time(visit, sent_ms), status::render(visit, fate(), partner), certificate];
        (format!("{} {partition} {offset}", named.name), cells)
    }

    /// Renders the link to the record's certificate, and says if that must disclose other records too.
    fn certificate(&self, visit: &Visit, key: &str) -> Markup {
        let Shown { named, partition, offset, .. } = *self;
        let (others, obstacle) =
            match neighbours(&visit.ledgers().consensus, LedgerId::new(named.topic.id, partition), offset) {
                Ok(Some(neighbours)) => neighbours,
                Ok(None) => return html! { span.quiet { "no certificate yet" } },
                Err(error) => {
                    return html! { span.quiet { (text(visit.viewer.explain("no certificate at the moment", error))) } };
                }
            };
        let title = if key.is_empty() { named.topic.name.clone() } else { format!("{key:.TITLE_CHARACTERS$}") };
        let [partition, offset] = [partition.to_string(), offset.to_string()];
        let mut query = vec![
            ("topic", &*named.name),
            ("partition", &partition),
            ("offset", &offset),
            ("title", &title),
            AS_CERTIFICATE,
        ];
        query.extend(obstacle.is_none().then_some(ALONE));
        html! {
            a href=(link(CONTENT, &query)) { "Certificate" }
            @if obstacle.is_some() && others > 0 { div.quiet { "also shows up to " (count(others, "other record")) } }
        }
    }
}
