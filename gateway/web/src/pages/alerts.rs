//! This page lists alerts with their evidence.

use super::{Page, Unavailable, Visit, holds};
use crate::actions::EXPECT;
use crate::pages::lists::{List, cards, search};
use crate::pages::widgets::{Tone, ago, badge, date, facts, form, number, section, text, topic_link};
use maud::{Markup, html};
use waybill_ledger::findings::Subject;
use waybill_ledger::organisation::alerts::Alert;
use waybill_node::holds::HoldScope;
use waybill_observe::alerts::{AlertView, rounded};

pub(super) fn page(visit: &Visit) -> Result<Page, Unavailable> {
    visit.viewer.sees_cluster().map_err(Unavailable::Forbidden)?;
    let (open, closed): (Vec<_>, Vec<_>) = visible(visit).into_iter().partition(Alert::is_open);
    let (expected, over): (Vec<_>, Vec<_>) = closed.into_iter().partition(|alert| alert.course.over_ms.is_none());
    let body = html! {
        (search(visit, "Kind, partner, user or topic"))
        (list(visit, "page", &open))
        @if !expected.is_empty() {
            (section("Marked as expected", list(visit, "expected", &expected)))
        }
        @if !over.is_empty() {
            (section("Over", list(visit, "over", &over)))
        }
    };
    Ok(Page::new("Alerts", body))
}

/// Returns the alerts that the viewer may see, newest first.
fn visible(visit: &Visit) -> Vec<Alert> {
    let mut alerts = visit.site.broker.alerts.list();
    alerts.retain(|alert| visit.viewer.sees_alert(alert));
    alerts
}

/// Returns the visible alerts that are neither over nor marked as expected.
pub(super) fn open(visit: &Visit) -> Vec<Alert> {
    visible(visit).into_iter().filter(Alert::is_open).collect()
}

pub(super) fn few(visit: &Visit, alerts: &[Alert]) -> Markup {
    cards(alerts.iter().map(|alert| (alert.id.to_string(), card(visit, alert))))
}

fn list(visit: &Visit, name: &str, alerts: &[Alert]) -> Markup {
    List::new(visit, name, alerts)
        .number("Time", |alert| alert.last_ms)
        .text("Kind", |alert| format!("{} {}", alert.finding.kind, alert.finding.summary))
        .text("Subject", |alert| view(visit, alert).subject().to_string())
        .text("Topic", |alert| view(visit, alert).topic.unwrap_or_default())
        .cards("There are no open alerts.", |alert| (alert.id.to_string(), card(visit, alert)))
}

fn view<'a>(visit: &Visit, alert: &'a Alert) -> AlertView<'a> {
    AlertView::of(alert, &visit.ledgers().consensus, &visit.site.broker.naming.names())
}

fn card(visit: &Visit, alert: &Alert) -> Markup {
    let finding = &alert.finding;
    let id = alert.id.to_string();
    let view = view(visit, alert);
    let named = finding.topic.and_then(|topic| visit.viewer.topic_by_id(topic));
    let tone = match (alert.is_open(), &finding.unusual) {
        (false, _) => Tone::Neutral,
        (true, Some(_)) => Tone::Warning,
        (true, None) => Tone::Bad,
    };
    let mut known = vec![("About", text(view.subject()))];
    known.extend(view.topic.iter().map(|name| ("Topic", if named.is_some() { topic_link(name) } else { text(name) })));
    if let Some(unusual) = &finding.unusual {
        known.push((&unusual.feature, html! { strong { (figure(unusual.value)) } }));
        known.push(("Usual range", html! { (figure(unusual.usual_low)) " to " (figure(unusual.usual_high)) }));
    }
    let times =
        [("First seen", date(alert.first_ms)), ("Last seen", date(alert.last_ms)), ("Times", text(alert.count))];
    let evidence = finding.evidence.iter().map(|(name, value)| (name.as_str(), text(value)));
    let is_about_writes = finding.unusual.as_ref().is_some_and(|unusual| unusual.feature == "sent_bytes");
    html! {
        header {
            h3 { (badge(tone, &finding.kind)) " " (text(&finding.summary)) }
            span.quiet { "Alert " (id) ", " (ago(alert.last_ms, visit.now_ms)) }
        }
        (facts(known))
        details { summary { "Evidence" } (facts(evidence.chain(times))) }
        @if let Some(over_ms) = alert.course.over_ms {
            p.quiet { "Over since " (date(over_ms)) "." }
        }
        @if let Some(expected) = &alert.expected {
            p.quiet { "Marked as expected by " (text(&expected.by)) ", " (date(expected.at_ms)) "." }
        } @else if alert.is_open() {
            div.actions {
                @if let (Subject::Partner(partner), Some(named)) = (&finding.subject, &named) {
                    (holds::control(visit, named, partner, if is_about_writes { HoldScope::Writes } else { HoldScope::Pulls }))
                }
                @if visit.viewer.may_mark_expected(alert) {
                    (form(visit, EXPECT, &[("alert", &id)], html! { button { "Mark as expected" } }))
                }
            }
        }
    }
}

fn figure(value: f64) -> String {
    if value >= 100.0 { number(value.round() as u64) } else { rounded(value).to_string() }
}
