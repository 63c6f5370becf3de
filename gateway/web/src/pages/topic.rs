//! This page shows one topic, with its partitions, deliveries, partners and settings.

use super::files::{self, Files};
use super::{
    Page, Unavailable, Visit, backlogs, batches, deliveries, find, grants, holds, partitions, records, settings, topics,
};
use crate::pages::widgets::{date, facts, section, text};
use crate::request::link;
use maud::html;
use waybill_admin::topics::{Usage, ordering};
use waybill_types::access::PartnerOperation;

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
    let body = html! {
        (facts([
            ("Full name", text(topic.full_name())),
            ("Owner", text(&topic.owner)),
            ("Created", date(topic.created_ms)),
            ("Stored", text(usage.stored())),
            ("Throughput in the last minute", text(partitions::throughput(&usage))),
            ("Readers", partners(PartnerOperation::Read)),
            ("Writers", partners(PartnerOperation::Write)),
        ]))
        (facts([("Ordering", text(ordering(visit.ledgers(), topic)))].into_iter().chain(settings::facts(visit, &named))))
        div.tools {
            @if files.is_none() && visit.viewer.may_read(&named).is_ok() { a.button.primary href=(browse) { "Browse records" } }
            @if files.is_none() && visit.viewer.may_see_file_log(&named).is_ok() {
                a.button href=(link(find::PATH, &[("topic", &named.name)])) { "Find records" }
            }
            @if files.is_some() { (files::tools(visit, &named)) }
            @if is_ours { (grants::sharing(visit, Some(&topic.name))) }
            (settings::forms(visit, &named))
        }
        p.links {
            "Go to" a href="#deliveries" { "deliveries" }
            @if is_ours { a href="#partners" { "partners" } }
            a href="#settings" { "settings" }
        }
        @if !quarantined.is_empty() { (batches::list(visit, &quarantined)) }
        @if let Some(files) = &files { (files::list(visit, &named.name, files)) }
        (section("Partitions", partitions::list(visit, &named)))
        (section("Backlogs", backlogs::list(visit, "backlogs", &readers, "It has no reader that you may see.")))
        div #deliveries { (section(&format!("Deliveries in partition {}", shown.partition), deliveries::list(visit, &named, shown))) }
        @if is_ours { (section("Partners", holds::partners(visit, &named))) }
        @if is_ours && visit.viewer.sees_cluster().is_ok() { (grants::list(visit, |rule| rule.topics.matches(&topic.name))) }
        div #settings { (settings::list(visit, &named)) }
    };
    Ok(Page::new(&named.name, body))
}
