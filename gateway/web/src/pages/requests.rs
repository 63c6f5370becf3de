//! Lists requests for access and offers, with the forms that approve or decline a request.

use super::Visit;
use crate::actions::{APPROVE, DECLINE};
use crate::pages::lists::List;
use crate::pages::widgets::{Tone, ago, badge, end_date, form, section, text};
use maud::{Markup, html};
use waybill_admin::partners::verb;
use waybill_ledger::state_machine::{Offer, Request};
use waybill_types::OrgId;
use waybill_types::access::AccessRequest;

/// Who asks, for what, and why.
type Asked<'a> = (&'a OrgId, &'a AccessRequest, &'a Request);

/// The requests that wait for our answer.
pub(super) fn open<'a>(visit: &'a Visit) -> Vec<Asked<'a>> {
    if visit.viewer.sees_cluster().is_err() {
        return Vec::new();
    }
    let to_us = visit.system.access_requests().filter(|(_, request, _)| request.owner == visit.ledgers().org);
    to_us.filter(|(.., made)| made.declined.is_none()).collect()
}

pub(super) fn incoming(visit: &Visit) -> Markup {
    let mut open = open(visit);
    // New requests come last, so that no button moves away from under the pointer.
    open.sort_by_key(|(.., made)| made.asked_ms);
    let empty = "No partner is waiting for an answer.";
    let list = list(visit, "requests", &open).cards(empty, |asked| (key(asked), card(visit, asked)));
    section("Requests for access", list)
}

fn card(visit: &Visit, (partner, request, made): &Asked) -> Markup {
    let topics = request.topics.to_string();
    let access = verb(request.operation);
    let hidden = [("partner", partner.as_str()), ("topics", &topics), ("access", access)];
    html! {
        header {
            h3 { (text(partner)) " asks to " (access) " " (text(&topics)) }
            span.quiet { (ago(made.asked_ms, visit.now_ms)) }
        }
        blockquote { (text(&made.purpose)) }
        @match visit.viewer.may_decide_for_partners() {
            Ok(_) => div.actions {
                (form(visit, APPROVE, &hidden, html! {
                    (end_date(visit.now_ms))
                    button.primary { "Approve" }
                }))
                (form(visit, DECLINE, &hidden, html! {
                    label { "Reason (other organisations see it)" input name="reason" required; }
                    button { "Decline" }
                }))
            },
            Err(reason) => p.quiet { (text(reason)) },
        }
    }
}

/// Our own requests, those that we declined, and what is offered in the network.
pub(super) fn others(visit: &Visit) -> Markup {
    let org = &visit.ledgers().org;
    let is_listed =
        |(partner, request, made): &Asked| *partner == org || request.owner == *org && made.declined.is_some();
    let listed: Vec<_> = visit.system.access_requests().filter(is_listed).collect();
    let columns = ["Asked by", "Topics", "Purpose", "Answer"];
    let requests = list(visit, "asked", &listed).table(columns, "", |asked @ (partner, request, made)| {
        let answer = match &made.declined {
            Some(reason) => html! { (badge(Tone::Bad, "declined")) " " (text(reason)) },
            None => badge(Tone::Warning, "waiting"),
        };
        let what = html! { (verb(request.operation)) " " (text(&request.owner)) "." (text(&request.topics)) };
        (key(asked), [text(partner), what, text(&made.purpose), answer])
    });
    let offers: Vec<_> = visit.system.offers_for(org).collect();
    let offered = List::new(visit, "offers", &offers)
        .text("Topics", |offer| offer.topics.to_string())
        .text("Offered by", |offer| offer.owner.to_string())
        .table(["Topics", "Offered by", "Description"], "", |Offer { owner, topics, description, to }| {
            let to = to.map(|to| format!(" to {to}")).unwrap_or_default();
            (format!("{owner}.{topics}{to}"), [text(topics), text(format!("{owner}{to}")), text(description)])
        });
    html! {
        @if !listed.is_empty() { (section("Our requests, and declined ones", requests)) }
        @if !offers.is_empty() { (section("Offers", offered)) }
    }
}

fn list<'a>(visit: &'a Visit, name: &'a str, all: &'a [Asked<'a>]) -> List<'a, Asked<'a>> {
    List::new(visit, name, all)
        .text("Asked by", |(partner, ..)| partner.to_string())
        .text("Topics", |(_, request, _)| format!("{}.{}", request.owner, request.topics))
}

fn key((partner, request, _): &Asked) -> String {
    format!("{partner} {} {}.{}", verb(request.operation), request.owner, request.topics)
}
