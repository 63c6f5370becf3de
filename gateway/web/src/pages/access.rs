//! This page shows what partners may do with our topics, and what we may do with theirs.

use super::grants::{self, end};
use super::users::permission;
use super::{Page, Unavailable, Visit, partners, requests};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, count, date, folded, reported_date, section, text, topic_link};
use maud::{Markup, html};
use waybill_admin::partners::verb;
use waybill_admin::terms::Promised;
use waybill_node::registry::forwarding;
use waybill_types::access::PartnerOperation;

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    visit.viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let body = html! {
        div.tools { (search(visit, "Topic or organisation")) (grants::sharing(visit, None, None)) }
        (pending(visit))
        @if visit.open_decisions().requests > 0 { (requests::incoming(visit)) }
        (partners::unanswered(visit))
        (grants::list(visit, |_| true))
        (promised(visit))
        (section("Grants from partners", granted(visit)))
        (requests::others(visit))
        (partners::list(visit))
    };
    Ok(Page::new("Access", body))
}

/// Our changes that are not in force everywhere, if there are any.
fn pending(visit: &Visit) -> Markup {
    let pending = forwarding::pending(&visit.system);
    let list = List::new(visit, "pending", &pending)
        .text("Change", |it| it.change.to_string())
        .number("Made", |it| it.time_ms);
    let list = list.table(["Change", "Made", "At our nodes", "Waits for"], "", |it| {
        let here = if it.is_in_force_here { "in force" } else { "not yet" };
        let waits_for = if it.is_forwarded { "other writers" } else { "the network" };
        let cells = [text(&it.change), date(it.time_ms), text(here), badge(Tone::Warning, waits_for)];
        (format!("{} {}", it.time_ms, it.change), cells)
    });
    html! { @if !pending.is_empty() { (section("Pending", list)) } }
}

/// What invited partners get when they join, if anything.
fn promised(visit: &Visit) -> Markup {
    let all = Promised::all(&visit.site.broker);
    let list = List::new(visit, "promised", &all).text("Partner", |it| it.partner.clone());
    let list = list.table(["Partner", "Code expires", "Gets"], "", |Promised { partner, expires, terms }| {
        let terms = folded(terms.iter().map(text).collect(), count(terms.len(), "term"));
        (partner.clone(), [text(partner), reported_date(expires), terms])
    });
    html! { @if !all.is_empty() { (section("When invited partners join", list)) } }
}

fn granted(visit: &Visit) -> Markup {
    let org = &visit.ledgers().org;
    let topics = visit.viewer.topics();
    let theirs = topics.iter().filter(|named| named.topic.owner != *org);
    let mut all: Vec<_> = theirs.flat_map(|it| [(it, PartnerOperation::Read), (it, PartnerOperation::Write)]).collect();
    all.retain(|(named, operation)| named.topic.allows(org, *operation, visit.now_ms));
    all.sort_by_key(|(named, _)| &named.name);
    List::new(visit, "granted", &all)
        .text("Topic", |(named, _)| named.name.clone())
        .text("Owner", |(named, _)| named.topic.owner.to_string())
        .number("Until", |(named, operation)| named.topic.end(org, *operation).unwrap_or(u64::MAX))
        .table(["Topic", "Permission", "Until", "Owner"], "No partner shares a topic with us.", |(named, operation)| {
            let until = end(named.topic.end(org, *operation));
            let cells = [topic_link(&named.name), permission(true, verb(*operation)), until, text(&named.topic.owner)];
            (format!("{} {operation:?}", named.name), cells)
        })
}
