//! This page shows one topic, with a tab each for its files, partitions, deliveries, partners, feed and settings.

use super::files::{self, Files};
use super::{
    Page, Unavailable, Visit, backlogs, batches, deliveries, feeds, find, grants, holds, partitions, records, settings,
    topics,
};
use crate::pages::widgets::{date, facts, section, tabs, text};
use crate::request::{Fields, link};
use maud::html;
use waybill_admin::topics::{Usage, ordering};
use waybill_types::access::PartnerOperation;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tab {
    Files,
    Partitions,
    Deliveries,
    Partners,
    Feed,
    Settings,
}

impl Tab {
    /// Each tab with its label. In an address, the label is written in small letters.
    const ALL: [(Tab, &str); 6] = [
        (Tab::Files, "Files"),
        (Tab::Partitions, "Partitions"),
        (Tab::Deliveries, "Deliveries"),
        (Tab::Partners, "Partners"),
        (Tab::Feed, "Feed"),
        (Tab::Settings, "Settings"),
    ];

    /// Returns the tab that an address asks for, or `None` for the topic's first. An address that names a partition
    /// means that partition's deliveries.
    pub fn asked(query: &Fields) -> Option<Tab> {
        let named = Tab::ALL.into_iter().find(|(_, label)| label.eq_ignore_ascii_case(query.text("tab")));
        named.map(|(tab, _)| tab).or((!query.text("partition").is_empty()).then_some(Tab::Deliveries))
    }
}

pub(super) fn page(visit: &Visit, files: Option<Files>) -> Result<Page, Unavailable> {
    let named = visit.viewer.topic(visit.query.text("name")).map_err(Unavailable::NotFound)?;
    let topic = &named.topic;
    let shown = named.ledger(visit.query.number("partition").unwrap_or(0));
    let shown = shown.map_err(|_| Unavailable::NotFound(format!("{} has no such partition.", named.name)))?;
    let quarantined = batches::quarantined(visit, Some(topic.id));
    let readers = backlogs::visible(visit, |backlog| backlog.topic == topic.id);
    let usage = Usage::of(visit.ledgers(), topic.ledgers());
    let is_ours = topic.owner == visit.ledgers().org;
    let partners = |operation| topics::partners(visit, topic, operation).unwrap_or_else(|| text("only the owner"));
    let browse = link(records::PATH, &[("topic", &named.name), ("partition", &shown.partition.to_string())]);
    let has_files = topic.has_files();
    let sees_cluster = visit.viewer.sees_cluster().is_ok();
    let mut offered = Tab::ALL.to_vec();
    offered.retain(|(tab, _)| match tab {
        Tab::Files => has_files,
        Tab::Partners => is_ours,
        Tab::Feed => sees_cluster,
        _ => true,
    });
    let current = Tab::asked(&visit.query).unwrap_or(offered[0].0);
    if offered.iter().all(|(tab, _)| *tab != current) {
        return Err(Unavailable::NotFound(format!("{} has no such tab that you may see.", named.name)));
    }
    let links = offered.iter().map(|(tab, label)| {
        (link("/ui/topic", &[("name", &named.name), ("tab", &label.to_lowercase())]), *label, *tab == current)
    });
    let has_grants = || visit.system.grants_of(&topic.owner).iter().any(|rule| rule.topics.matches(&topic.name));
    let body = html! {
        (facts([
            ("Full name", text(topic.full_name())),
            ("Owner", text(&topic.owner)),
            ("Stored", text(usage.stored())),
            ("Throughput in the last minute", text(partitions::throughput(&usage))),
            ("Readers", partners(PartnerOperation::Read)),
            ("Writers", partners(PartnerOperation::Write)),
        ]))
        div.tools {
            @if !has_files && visit.viewer.may_read(&named).is_ok() { a.button.primary href=(browse) { "Browse records" } }
            @if !has_files && visit.viewer.may_see_file_log(&named).is_ok() {
                a.button href=(link(find::PATH, &[("topic", &named.name)])) { "Find records" }
            }
            @if has_files { (files::tools(visit, &named)) }
            @if is_ours { (grants::sharing(visit, Some(&topic.name), None)) }
            (settings::forms(visit, &named))
        }
        @if !quarantined.is_empty() { (batches::list(visit, &quarantined)) }
        (tabs("Parts of the topic", links))
        @match current {
            Tab::Files => { @if let Some(files) = &files { (files::list(visit, &named.name, files)) } },
            Tab::Partitions => {
                (partitions::list(visit, &named))
                @if !readers.is_empty() { (section("Backlogs", backlogs::list(visit, "backlogs", &readers, ""))) }
            },
            Tab::Deliveries => (section(&format!("Deliveries in partition {}", shown.partition), deliveries::list(visit, &named, shown))),
            Tab::Partners => {
                (holds::partners(visit, &named))
                @if sees_cluster && has_grants() { (grants::list(visit, |rule| rule.topics.matches(&topic.name))) }
            },
            Tab::Feed => (feeds::of_topic(visit, topic)),
            Tab::Settings => {
                @let always = [("Created", date(topic.created_ms)), ("Ordering", text(ordering(visit.ledgers(), topic)))];
                (facts(always.into_iter().chain(settings::facts(visit, &named))))
                (settings::list(visit, &named))
            },
        }
    };
    Ok(Page::new(&named.name, body))
}
