//! Requests for access, and offers.

use super::Visit;
use super::access::verb;
use crate::web::actions::{APPROVE, DECLINE};
use crate::web::lists::{Search, cards, paged, table};
use crate::web::widgets::{Tone, ago, badge, form, section, text};
use maud::{Markup, html};
use waybill_ledger::contract::Request;
use waybill_ledger::receipt::utc;
use waybill_types::OrgId;
use waybill_types::access::AccessRequest;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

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

pub(super) fn incoming(visit: &Visit, search: &Search) -> Markup {
    let mut open = open(visit);
    open.retain(|asked| is_found(search, asked));
    // New ones come last, so that no button moves away under the pointer.
    open.sort_by_key(|(.., made)| made.asked_ms);
    let list = paged(visit, "requests", &open, |open| {
        let empty = search.or_nothing("No partner is waiting for an answer.");
        cards(open.iter().map(|asked| (key(asked), card(visit, asked))), empty)
    });
    section("Requests for access", list)
}

fn card(visit: &Visit, (partner, request, made): &Asked) -> Markup {
    let (topics, access) = (request.topics.to_string(), verb(request.operation));
    let hidden = [("partner", partner.as_str()), ("topics", &topics), ("access", access)];
    let tomorrow = utc(visit.now_ms + DAY_MS);
    html! {
        header {
            h3 { (text(partner)) " asks to " (access) " " (text(&topics)) }
            span.quiet { (ago(made.asked_ms, visit.now_ms)) }
        }
        blockquote { (text(&made.purpose)) }
        @match visit.viewer.may_decide_for_partners() {
            Ok(_) => div.actions {
                (form(visit, APPROVE, &hidden, html! {
                    label {
                        "End date (00:00 UTC; empty for none)"
                        input type="date" name="until" min=[tomorrow.split('T').next()] max="9999-12-31";
                    }
                    button.primary { "Approve" }
                }))
                (form(visit, DECLINE, &hidden, html! {
                    label { "Reason (every organisation sees it)" input name="reason" required; }
                    button { "Decline" }
                }))
            },
            Err(reason) => p.quiet { (text(reason)) },
        }
    }
}

/// Our own requests, those that we declined, and what is offered in the network.
pub(super) fn others(visit: &Visit, search: &Search) -> Markup {
    let org = &visit.ledgers().org;
    let is_listed =
        |(partner, request, made): &Asked| *partner == org || request.owner == *org && made.declined.is_some();
    let listed: Vec<_> =
        visit.system.access_requests().filter(is_listed).filter(|asked| is_found(search, asked)).collect();
    let requests = paged(visit, "asked", &listed, |listed| {
        let rows = listed.iter().map(|asked @ (partner, request, made)| {
            let answer = match &made.declined {
                Some(reason) => html! { (badge(Tone::Bad, "declined")) " " (text(reason)) },
                None => badge(Tone::Warning, "waiting"),
            };
            let what = html! { (verb(request.operation)) " " (text(&request.owner)) "." (text(&request.topics)) };
            (key(asked), [text(partner), what, text(&made.purpose), answer])
        });
        table(["Asked by", "To", "Purpose", "Answer"], rows, "")
    });
    let offers = visit.system.offers().filter(|(owner, topics, _)| search.finds(&[owner.as_str(), topics.text()]));
    let offers: Vec<_> = offers.collect();
    let offered = paged(visit, "offers", &offers, |offers| {
        let rows = offers.iter().map(|(owner, topics, description)| {
            (format!("{owner}.{topics}"), [text(topics), text(owner), text(description)])
        });
        table(["Topics", "Offered by", "Description"], rows, "")
    });
    html! {
        @if !listed.is_empty() { (section("Our requests, and declined ones", requests)) }
        @if !offers.is_empty() { (section("Offers", offered)) }
    }
}

fn is_found(search: &Search, (partner, request, _): &Asked) -> bool {
    search.finds(&[partner.as_str(), request.owner.as_str(), request.topics.text()])
}

fn key((partner, request, _): &Asked) -> String {
    format!("{partner} {} {}.{}", verb(request.operation), request.owner, request.topics)
}
