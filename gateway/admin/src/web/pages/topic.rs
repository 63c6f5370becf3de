//! One topic.

use super::files::{self, Files};
use super::{Page, Unavailable, Visit, access, backlogs, batches, deliveries, holds, topics};
use crate::web::lists::{paged, table};
use crate::web::request::link;
use crate::web::widgets::{Tone, badge, date, facts, section, text};
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_ledger::contract::{Ordering, Topic};
use waybill_node::names::NamedTopic;
use waybill_types::LedgerId;
use waybill_types::access::PartnerOperation;

pub(super) fn page(visit: &Visit, files: Option<Files>) -> Result<Page, Unavailable> {
    let named = visit.viewer.topic(visit.query.text("name")).map_err(Unavailable::NotFound)?;
    let topic = &named.topic;
    let shown = named.ledger(visit.query.number("partition").unwrap_or(0));
    let shown = shown.map_err(|_| Unavailable::NotFound(format!("{} has no such partition.", named.name)))?;
    let held = batches::held(visit, Some(topic.id));
    let readers = backlogs::visible(visit, |backlog| backlog.topic == topic.id);
    let body = html! {
        (facts([
            ("Owner", text(&topic.owner)),
            ("Created", date(topic.created_ms)),
            ("Ordering", text(ordering(visit, topic))),
            ("Readers", topics::partners(visit, topic, PartnerOperation::Read)),
            ("Writers", topics::partners(visit, topic, PartnerOperation::Write)),
        ]))
        @if !held.is_empty() { (batches::list(visit, &held)) }
        @if let Some(files) = &files { (files::list(visit, &named.name, files)) }
        (section("Backlogs", paged(visit, "backlogs", &readers, |shown| backlogs::list(visit, shown, "Nobody reads it yet."))))
        @if topic.owner == visit.ledgers().org { (section("Partners", holds::partners(visit, &named))) }
        (section(&format!("Deliveries in partition {}", shown.partition), deliveries::list(visit, &named, shown)))
        (section("Partitions", partitions(visit, &named)))
        @if topic.owner == visit.ledgers().org && visit.viewer.sees_cluster().is_ok() {
            (section("Rules for partners", access::partner_rules(visit, |rule| rule.topics.matches(&topic.name))))
        }
    };
    Ok(Page::new(&named.name, body))
}

/// The setting, and who really orders.
fn ordering(visit: &Visit, topic: &Topic) -> String {
    let global = visit.ledgers().consensus.global();
    let replicas: Vec<_> = topic.ledgers().filter_map(|ledger| global.membership_of(ledger)).collect();
    let alone = replicas.iter().filter(|replicas| replicas.is_of_one_organisation()).count();
    let setting = Ordering::of(&topic.policy.settings).unwrap_or_default();
    match replicas.first().and_then(|replicas| replicas.members.first()) {
        None => setting.to_string(),
        Some(_) if alone == 0 => {
            let agreed = topic.parties().filter(|org| visit.system.has_consented(topic.id, org));
            let agreed: BTreeSet<_> =
                agreed.map(|org| format!("; {org} has agreed that its owner may do so alone")).collect();
            format!("{setting}: several organisations order it{}", String::from_iter(agreed))
        }
        Some(_) if alone < replicas.len() => {
            format!("{setting}: one organisation alone orders {alone} of its partitions")
        }
        Some(member) if topic.is_at_home() => {
            format!("{setting}: {} orders it, and nobody else knows of it", member.org)
        }
        Some(member) if setting != Ordering::Owner && visit.system.orderers(topic).nth(3).is_none() => {
            format!("{setting}: {} orders it alone, since fewer than four organisations can order it", member.org)
        }
        Some(member) => format!("{setting}: {} orders it alone", member.org),
    }
}

fn partitions(visit: &Visit, named: &NamedTopic) -> Markup {
    let ledgers: Vec<LedgerId> = named.topic.ledgers().collect();
    let in_sync = visit.site.broker.health.in_sync();
    paged(visit, "partitions", &ledgers, |ledgers| {
        let rows = ledgers.iter().map(|ledger| {
            let index = ledger.partition.to_string();
            let to = link("/ui/topic", &[("name", &named.name), ("partition", &index)]);
            let name = html! { a href=(to) { "Partition " (index) } };
            let Some(replica) = visit.ledgers().consensus.replica(*ledger) else {
                return (index, [name, html! {}, html! {}, badge(Tone::Warning, "not on this node")]);
            };
            let membership = replica.membership();
            let orderers: Vec<_> = membership.members.iter().map(|member| member.org.as_str()).collect();
            let cells = [
                name,
                html! { (replica.reader.log_start_offset()) },
                html! { (replica.reader.high_watermark()) },
                html! {
                    (text(orderers.join(", ")))
                    @if replica.progress().borrow().halted { " " (badge(Tone::Bad, "halted here")) }
                    @if let Some(stall) = in_sync.stall(&replica) {
                        " " (badge(Tone::Bad, "cannot be written")) " waits for " (text(&stall.waits_for))
                    }
                },
            ];
            (index, cells)
        });
        table(["Partition", "First offset", "Next offset", "Ordered by"], rows, "There are no partitions.")
    })
}
