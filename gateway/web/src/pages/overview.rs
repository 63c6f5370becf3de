//! The start page shows with whom we exchange data, and what needs attention.

use super::{OpenDecisionCounts, Page, Visit, alerts, backlogs, exchange, joining, partners, requests, unwritable};
use crate::pages::widgets::{Tone, ago, number, section, text};
use maud::{Markup, html};
use waybill_node::backup::{BACKUP_AGE_MS_MAX, Outcome};
use waybill_node::health::Kind;

const ALERTS_SHOWN: usize = 3;

pub(super) fn page(visit: &Visit) -> Page {
    let OpenDecisionCounts { alerts, requests, holds } = visit.open_decisions();
    let topics = visit.viewer.topics();
    let sees_cluster = visit.viewer.sees_cluster().is_ok();
    let mut health = visit.site.broker.health.check();
    // That warning may name topics that the viewer must not see.
    health.warnings.retain(|warning| warning.kind != Kind::Unwritable);
    let mut open = alerts::open(visit);
    let behind = backlogs::visible(visit, |backlog| backlog.records > 0);
    open.truncate(ALERTS_SHOWN);
    let body = html! {
        @if sees_cluster {
            @for fault in &health.faults { p.bad { "This node is not ready: " (text(fault)) } }
            @for warning in &health.warnings { p.warning { "Warning: " (text(warning)) } }
            @if requests > 0 { (requests::incoming(visit)) }
        }
        (section("Partners", exchange::partners::list(visit)))
        div.tiles {
            @if sees_cluster {
                (tile("/ui/alerts", "Open alerts", alerts, Tone::Bad))
                (tile("/ui/access", "Requests for access", requests, Tone::Warning))
            }
            (tile("/ui/holds", "On hold or quarantined", holds, Tone::Warning))
            (tile("/ui/topics", "Topics", topics.len(), Tone::Neutral))
        }
        @if sees_cluster { (joining::pending(visit, true)) (partners::unanswered(visit)) }
        @if !visit.unwritable().is_empty() { (section("Cannot be written", unwritable::list(visit, visit.unwritable()))) }
        @if !open.is_empty() { (section("Newest alerts", alerts::few(visit, &open))) }
        @if !behind.is_empty() { (section("Furthest behind", backlogs::list(visit, "behind", &behind, ""))) }
        @if sees_cluster { (backup(visit)) }
    };
    Page::new("Overview", body)
}

/// A line with the age of this node's last backup, and the result of the last run.
fn backup(visit: &Visit) -> Markup {
    let results = &visit.site.broker.backups.results;
    let last = results.last_backup.get();
    let run = results.last_run();
    let is_overdue = last.as_ref().is_some_and(|last| visit.now_ms.saturating_sub(last.time_ms) > BACKUP_AGE_MS_MAX);
    let has_missed = run.as_ref().is_some_and(|run| run.outcome != Outcome::Complete);
    html! {
        p class=(if is_overdue || has_missed { "warning" } else { "quiet" }) {
            @match &last {
                Some(last) => { "The last backup of this node is from " (ago(last.time_ms, visit.now_ms)) "." }
                None => { "This node knows of no backup." }
            }
            @match run.as_ref().map(|run| run.outcome) {
                Some(Outcome::Complete) => { " The last run was complete." }
                Some(Outcome::Incomplete) => { " The last run was incomplete: see the alerts." }
                Some(Outcome::Failed) => { " The last run has failed: see the alerts." }
                None => {}
            }
        }
    }
}

/// A figure that links to its page. It has a colour unless it is zero.
fn tile(path: &str, label: &str, value: usize, tone: Tone) -> Markup {
    let tone = if value == 0 { Tone::Neutral } else { tone };
    html! { a class={ "tile " (tone.class()) } href=(path) { strong { (number(value)) } " " span { (label) } } }
}
