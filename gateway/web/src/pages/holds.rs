//! This page lists holds on partners, and the batches that contracts have quarantined.

use super::{Page, Visit, batches, topics};
use crate::actions::{HOLD, RELEASE, REVOKE};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, ago, badge, form, no_default_button, section, text, topic_link};
use maud::{Markup, html};
use waybill_node::holds::{self, Held, HoldScope};
use waybill_node::names::NamedTopic;
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, OrgId};

const REASON: &str = "Reason (other organisations see it)";

pub(super) fn page(visit: &Visit) -> Page {
    let search = search(visit, "Partner or topic");
    let all = visible(visit);
    let list = List::new(visit, "page", &all)
        .text("Partner", |(_, held)| held.partner.to_string())
        .text("Topic", |(named, _)| named.name.clone())
        .number("Time", |(_, held)| held.since_ms)
        .cards("No partner is on hold.", |(named, held)| {
            (format!("{} {}", named.name, held.partner), card(visit, named, held))
        });
    let quarantined = batches::list(visit, &batches::quarantined(visit, None));
    Page::new("Holds", html! { (search) (section("Partners on hold", list)) (quarantined) })
}

pub(super) fn count(visit: &Visit) -> usize {
    visible(visit).len()
        + batches::quarantined(visit, None).iter().map(|it| it.quarantine.iter().count()).sum::<usize>()
}

/// Returns the holds that we have placed on partners, and the holds that partners have placed on us.
fn visible(visit: &Visit) -> Vec<(NamedTopic, Held)> {
    let all = holds::list(visit.ledgers()).into_iter();
    all.filter_map(|held| Some((visit.viewer.topic_by_id(held.topic.id)?, held))).collect()
}

fn card(visit: &Visit, named: &NamedTopic, held: &Held) -> Markup {
    let is_ours = held.topic.owner == visit.ledgers().org;
    html! {
        header {
            h3 { (text(&held.partner)) " in " (topic_link(&named.name)) " " (scope(held.scope)) }
            span.quiet { "placed by " (text(&held.topic.owner)) ", " (ago(held.since_ms, visit.now_ms)) }
        }
        blockquote { (text(&held.reason)) }
        @if !is_ours {
            p.quiet { "Our clients retry until " (text(&held.topic.owner)) " ends the hold." }
        } @else {
            @if named.topic.grants(&held.partner, PartnerOperation::Read, visit.now_ms) {
                (reach(visit, named, &held.partner))
                p.quiet { "Neither a hold nor a revocation takes back data that was delivered." }
            }
            @if visit.viewer.may_decide_for_partners().is_ok() {
                (form(visit, RELEASE, &[("topic", &named.name), ("partner", held.partner.as_str())], html! {
                    label { (REASON) input name="reason"; }
                    (no_default_button())
                    button.primary { "Release" }
                    button.danger formaction=(REVOKE) { "Revoke access" }
                }))
            }
        }
    }
}

/// The partners of one of our topics: what each already has, and its hold or a form to place one.
pub(super) fn partners(visit: &Visit, named: &NamedTopic) -> Markup {
    let topic = &named.topic;
    let is_partner = |org: &&OrgId| **org != topic.owner && !scopes(visit, named, org).is_empty();
    let partners: Vec<_> = visit.system.roster().organisations().filter(is_partner).collect();
    let list = List::new(visit, "partners", &partners).text("Partner", ToString::to_string);
    let list = list.table(["Partner", "Data", "Hold"], "No partner has access.", |org| {
        (
            org.to_string(),
            [
                topics::partner(visit, topic, org),
                reach(visit, named, org),
                control(visit, named, org, HoldScope::Pulls),
            ],
        )
    });
    html! {
        (list)
        @if !topic.is_lazy() && !partners.is_empty() {
            p.quiet { "Partners pull every batch at once. To be able to put their pulls on hold, set " code { "waybill.pull=lazy" } "." }
        }
    }
}

/// Says that a partner is held, or offers to hold it if the viewer may.
pub(super) fn control(visit: &Visit, named: &NamedTopic, partner: &OrgId, preferred: HoldScope) -> Markup {
    let mut scopes = scopes(visit, named, partner);
    scopes.retain(|scope| named.topic.is_lazy() || !scope.pauses(PartnerOperation::Read));
    let may_hold = named.topic.owner == visit.ledgers().org && visit.viewer.may_decide_for_partners().is_ok();
    html! {
        @if let Some(hold) = named.topic.hold_on(partner) {
            p { (scope(hold.scope)) " " a href="/ui/holds" { "See the hold" } }
        } @else if may_hold && !scopes.is_empty() {
            (form(visit, HOLD, &[("topic", &named.name), ("partner", partner.as_str())], html! {
                label {
                    "Pause"
                    select name="scope" { @for scope in scopes { option selected[scope == preferred] { (scope) } } }
                }
                label { (REASON) input name="reason"; }
                button.primary { "Hold " (text(partner)) }
            }))
        }
    }
}

/// The holds that would pause something which the partner may do.
fn scopes(visit: &Visit, named: &NamedTopic, partner: &OrgId) -> Vec<HoldScope> {
    let may = |operation: &PartnerOperation| named.topic.grants(partner, *operation, visit.now_ms);
    let all = [HoldScope::Pulls, HoldScope::Writes, HoldScope::Both];
    all.into_iter().filter(|scope| scope.operations().iter().all(may)).collect()
}

fn scope(scope: HoldScope) -> Markup {
    badge(Tone::Warning, &format!("{} held", scope.in_words()))
}

/// Shows up to which offset a partner has each partition. It reads only the partitions that are shown, since a topic
/// may have thousands.
fn reach(visit: &Visit, named: &NamedTopic, partner: &OrgId) -> Markup {
    let ledgers: Vec<LedgerId> = named.topic.ledgers().collect();
    let line = |ledger: &&LedgerId| {
        html! {
            (text(partner))
            @match visit.ledgers().consensus.global().last_obtained(**ledger, partner) {
                Ok(Some(last)) => { " already has partition " (ledger.partition) " up to " strong { "offset " (last) } "." },
                Ok(None) => { " has no records of partition " (ledger.partition) "." },
                Err(error) => { ": the ledger cannot be read: " (text(error)) },
            }
        }
    };
    let name = format!("reach-{}-{partner}", named.name);
    let list =
        List::new(visit, &name, &ledgers).show("", |shown| html! { @for ledger in shown { div { (line(ledger)) } } });
    let is_paging = !visit.query.text(&name).is_empty();
    html! { @if ledgers.len() == 1 { (list) } @else { details open[is_paging] { summary { "What it already has" } (list) } } }
}
