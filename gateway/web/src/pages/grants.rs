//! Lists our grants to partners and who decided them, with the forms that share and revoke.

use super::Visit;
use super::users::{permission, removal};
use crate::actions::{SHARE, UNSHARE};
use crate::decisions::Decision;
use crate::pages::lists::List;
use crate::pages::widgets::{choice, confirmed, date, end_date, form, panel, section, text};
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_admin::partners::verb;
use waybill_broker::access::rules::Rule;
use waybill_types::access::{Grant, TopicPattern};

/// Lists our grants that are in force and pass the filter.
pub(super) fn list(visit: &Visit, filter: impl Fn(&Grant) -> bool) -> Markup {
    let ledgers = visit.ledgers();
    let mut decisions = visit.site.decisions.lock();
    if let Err(error) = decisions.catch_up(ledgers.consensus.global(), &ledgers.org) {
        return html! { p.bad { "The system ledger cannot be read: " (text(error)) } };
    }
    let grants = visit.system.grants_of(&ledgers.org).into_iter();
    let grants: Vec<_> =
        grants.filter(|grant| grant.until_ms.is_none_or(|until| visit.now_ms < until) && filter(grant)).collect();
    let decision = |grant: &Grant| decisions.of(&visit.system, &ledgers.org, grant);
    let list = List::new(visit, "rules", &grants)
        .text("Partner", |grant| partner(grant).to_owned())
        .text("Topics", |grant| grant.topics.to_string())
        .number("Until", |grant| grant.until_ms.unwrap_or(u64::MAX))
        .number("Decided", |grant| decision(grant).map_or(0, |decision| decision.time_ms))
        .table(
            ["Partner", "Permission", "Topics", "Until", "Decided", ""],
            "Nothing is shared with any partner.",
            |grant| {
                let cells = [
                    text(partner(grant)),
                    permission(grant.allow, verb(grant.operation)),
                    text(&grant.topics),
                    end(grant.until_ms),
                    decision(grant).map(decided).unwrap_or_default(),
                    revocation(visit, grant),
                ];
                (format!("{grant:?}"), cells)
            },
        );
    section("Grants to partners", list)
}

/// Renders the form that shares a topic with a partner, if the viewer may grant access. It asks for whichever is
/// `None`.
pub(super) fn sharing(visit: &Visit, topic: Option<&str>, partner: Option<&str>) -> Markup {
    let ledgers = visit.ledgers();
    let roster = visit.system.roster();
    if visit.viewer.may_decide_for_partners().is_err() || !ledgers.trades {
        return html! {};
    }
    let traders =
        roster.organisations().filter(|org| roster.nodes_of(org).iter().any(|it| it.connector_address.is_some()));
    let partners: BTreeSet<_> = traders.filter(|org| **org != ledgers.org).collect();
    if partners.is_empty() {
        return panel("Share", html! { "There is no partner yet. " a href="/ui/network" { "Invite one." } });
    }
    let controls = html! {
        @if partner.is_none() {
            label {
                "Partner"
                select name="partner" required { option {} @for org in partners { option data-key=(org) { (org) } } }
            }
        }
        (choice("May", "access", &[("read", "read"), ("write", "write")]))
        @if topic.is_none() { label { "Topic, or a prefix such as lab-*" input name="topics" autocapitalize="none" required; } }
        (end_date(visit.now_ms))
        button.primary { "Grant access" }
        p.quiet { "A reader also gets the records that exist already, and keeps them after a revocation." }
    };
    let hidden = Vec::from_iter(topic.map(|it| ("topics", it)).into_iter().chain(partner.map(|it| ("partner", it))));
    panel("Share", form(visit, SHARE, &hidden, controls))
}

pub(super) fn end(until_ms: Option<u64>) -> Markup {
    until_ms.map_or_else(|| html! { span.quiet { "no end" } }, date)
}

fn partner(grant: &Grant) -> &str {
    grant.partner.as_ref().map_or("every partner", |org| org.as_str())
}

fn decided(Decision { node, time_ms, height, at_creation }: Decision) -> Markup {
    html! {
        details {
            summary { (date(time_ms)) }
            div.quiet { "Signed by node " (node.0) " in block " (height) @if at_creation { ", when it created the topic" } }
        }
    }
}

fn revocation(visit: &Visit, grant: &Grant) -> Markup {
    if visit.viewer.may_decide_for_partners().is_err() {
        return html! {};
    }
    // Remove these rules as ACLs instead. A revocation applies to a single partner, and revoking a prefix would also
    // end the narrower grants in other rows.
    if !grant.allow
        || grant.partner.is_none()
        || matches!(grant.topics, TopicPattern::Prefixed(_))
        || grant.topics.text() == "*"
    {
        return removal(visit, &Rule::Partner(grant.clone()).to_acl());
    }
    let topics = grant.topics.to_string();
    confirmed(
        visit,
        "Revoke",
        UNSHARE,
        &[("partner", partner(grant)), ("topics", &topics), ("access", verb(grant.operation))],
    )
}
