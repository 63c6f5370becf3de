//! Who may read and write what, and who decided that.

use super::{Page, Unavailable, Visit, requests};
use crate::web::decisions::Decision;
use crate::web::lists::{Search, paged, table};
use crate::web::widgets::{Tone, badge, date, section, text, topic_link};
use maud::{Markup, html};
use waybill_ledger::organisation::PatternKind;
use waybill_node::registry::forwarding::{self, Pending};
use waybill_types::access::{PartnerOperation, PartnerRule};

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    visit.viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let search = Search::of(visit);
    let is_found = |rule: &PartnerRule| {
        search.finds(&[&rule.topics.to_string(), rule.partner.as_ref().map_or("every partner", |org| org.as_str())])
    };
    let body = html! {
        (search.form("Topic, organisation or user"))
        (pending(visit))
        (requests::incoming(visit, &search))
        (section("Rules for partners", partner_rules(visit, is_found)))
        (section("What partners allow us", granted(visit, &search)))
        (section("Rules for our users", user_rules(visit, &search)))
        (requests::others(visit, &search))
    };
    Ok(Page::new("Access", body))
}

/// Our changes that are not in force everywhere, if there are any.
fn pending(visit: &Visit) -> Markup {
    let pending = forwarding::pending(&visit.system);
    let list = |shown: &[Pending]| {
        let rows = shown.iter().map(|it| {
            let here = if it.is_in_force_here { "in force" } else { "not yet" };
            let waits_for = if it.is_forwarded { "other writers" } else { "the network" };
            let cells = [text(&it.change), date(it.time_ms), text(here), badge(Tone::Warning, waits_for)];
            (format!("{} {}", it.time_ms, it.change), cells)
        });
        table(["Change", "Made", "At our nodes", "Waits for"], rows, "")
    };
    html! { @if !pending.is_empty() { (section("Pending", paged(visit, "pending", &pending, list))) } }
}

pub(super) fn verb(operation: PartnerOperation) -> &'static str {
    match operation {
        PartnerOperation::Read => "read",
        PartnerOperation::Write => "write",
    }
}

/// Our rules that are in force and pass the filter.
pub(super) fn partner_rules(visit: &Visit, filter: impl Fn(&PartnerRule) -> bool) -> Markup {
    let ledgers = visit.ledgers();
    let mut decisions = visit.site.decisions.lock();
    if let Err(error) = decisions.catch_up(ledgers.consensus.global(), &ledgers.org) {
        return html! { p.bad { "The system ledger cannot be read: " (text(error)) } };
    }
    let rules = visit.system.partner_rules(&ledgers.org).into_iter();
    let in_force = rules.filter(|rule| rule.until_ms.is_none_or(|until| visit.now_ms < until));
    paged(visit, "rules", &in_force.filter(filter).collect::<Vec<_>>(), |rules| {
        let rows = rules.iter().map(|rule| {
            let cells = [
                text(rule.partner.as_ref().map_or("every partner", |org| org.as_str())),
                permission(rule.allow, verb(rule.operation)),
                text(&rule.topics),
                end(rule.until_ms),
                decided_by(visit, decisions.of(&visit.system, &ledgers.org, rule)),
            ];
            (format!("{rule:?}"), cells)
        });
        table(["Partner", "Permission", "Topics", "Until", "Decided by"], rows, "No rule lets a partner in.")
    })
}

fn decided_by(visit: &Visit, decision: Option<Decision>) -> Markup {
    html! {
        (text(&visit.ledgers().org))
        @if let Some(Decision { node, time_ms, height, at_creation }) = decision {
            @if at_creation { ", when it created the topic" }
            div.quiet { (date(time_ms)) ", signed by node " (node.0) " in block " (height) }
        }
    }
}

fn granted(visit: &Visit, search: &Search) -> Markup {
    let org = &visit.ledgers().org;
    let mut topics = visit.viewer.topics();
    topics.retain(|named| named.topic.owner != *org && search.finds(&[&named.name, named.topic.owner.as_str()]));
    topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
    paged(visit, "granted", &topics, |topics| {
        let rows = topics.iter().flat_map(|named| {
            let operations = [PartnerOperation::Read, PartnerOperation::Write].into_iter();
            operations.filter(|operation| named.topic.allows(org, *operation, visit.now_ms)).map(|operation| {
                let cells = [
                    topic_link(&named.name),
                    permission(true, verb(operation)),
                    end(named.topic.end(org, operation)),
                    text(&named.topic.owner),
                ];
                (format!("{} {operation:?}", named.name), cells)
            })
        });
        table(
            ["Topic", "Permission", "Until", "Decided by"],
            rows,
            search.or_nothing("No partner shares a topic with us."),
        )
    })
}

fn user_rules(visit: &Visit, search: &Search) -> Markup {
    let mut acls = visit.ledgers().organisation().acls();
    acls.retain(|acl| search.finds(&[&acl.principal, &acl.name]));
    let list = paged(visit, "acls", &acls, |acls| {
        let rows = acls.iter().map(|acl| {
            let star = if acl.pattern == PatternKind::Prefixed { "*" } else { "" };
            let cells = [
                text(&acl.principal),
                permission(acl.allow, &format!("{:?}", acl.operation)),
                html! { span.quiet { (format!("{:?} ", acl.resource)) } (text(&acl.name)) (star) },
                text(&acl.host),
            ];
            (format!("{acl:?}"), cells)
        });
        table(["User", "Permission", "Resource", "From host"], rows, search.or_nothing("There are no ACLs for users."))
    });
    let is_open = visit.site.broker.settings.permissions.allow_without_acl;
    html! { p.quiet { "Whatever has no ACL is open to " (if is_open { "every user." } else { "super users only." }) } (list) }
}

fn permission(allow: bool, what: &str) -> Markup {
    if allow { badge(Tone::Good, &format!("may {what}")) } else { badge(Tone::Bad, &format!("may not {what}")) }
}

fn end(until_ms: Option<u64>) -> Markup {
    until_ms.map_or_else(|| html! { span.quiet { "no end" } }, date)
}
