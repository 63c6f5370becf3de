//! This page shows what partners have not pulled yet, and what our groups have not read yet.

use super::{Page, Visit};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, group_link, section, span, text, topic_link};
use maud::{Markup, html};
use std::cmp::Reverse;
use std::sync::Arc;
use waybill_admin::groups::TotalLag;
use waybill_node::health;
use waybill_observe::lag::{Backlog, Reader, Sample, Trend};

const CHART_MS: u64 = 10 * 60 * 1000;
const CHART_WIDTH: u64 = 90;
const CHART_HEIGHT: u64 = 20;

pub(super) fn page(visit: &Visit) -> Page {
    let (partners, groups): (Vec<_>, Vec<_>) =
        visible(visit, |_| true).into_iter().partition(|backlog| matches!(backlog.reader, Reader::Partner(_)));
    let body = html! {
        (search(visit, "Partner, group or topic"))
        (section("Not pulled by partners", list(visit, "partners", &partners, "No partner reads a topic that you may see.")))
        (section("Not read by our groups", list(visit, "groups", &groups, "No group reads a topic that you may see.")))
    };
    Page::new("Backlogs", body)
}

/// Returns the backlogs that pass the filter and that the viewer may see. The reader that is furthest behind in time
/// comes first.
pub(super) fn visible(visit: &Visit, filter: impl Fn(&Backlog) -> bool) -> Vec<Arc<Backlog>> {
    let snapshot = visit.site.broker.lag.snapshot();
    let is_visible = |backlog: &Backlog| {
        !matches!(&backlog.reader, Reader::Group(group) if !visit.viewer.sees_group(group))
            && visit.viewer.topic_by_id(backlog.topic).is_some()
    };
    let mut found: Vec<_> = snapshot.backlogs.iter().filter(|one| filter(one) && is_visible(one)).cloned().collect();
    // Sort by whole minutes. Otherwise the rows of readers that keep up would swap places at every refresh.
    found.sort_by_key(|backlog| Reverse(backlog.age(visit.now_ms).as_secs() / 60));
    found
}

pub(super) fn list(visit: &Visit, id: &str, backlogs: &[Arc<Backlog>], empty: &str) -> Markup {
    let peers = health::peers(&visit.ledgers().consensus);
    let is_offline = |reader: &Reader| {
        let its = peers.iter().filter(|peer| matches!(reader, Reader::Partner(org) if *org == peer.org));
        its.map(|peer| peer.connected).max() == Some(false)
    };
    let list = List::new(visit, id, backlogs)
        .text("Reader", |backlog| name(&backlog.reader).to_owned())
        .text("Topic", |backlog| backlog.topic_name.clone())
        .number("Unread", |backlog| backlog.records)
        .number("Behind by", |backlog| backlog.age(visit.now_ms).as_secs());
    list.table(["Reader", "Topic", "Unread", "Behind by", "Trend"], empty, |backlog| {
        let is_offline = is_offline(&backlog.reader);
        let trend = match backlog.trend(visit.now_ms) {
            _ if backlog.is_unknown() => badge(Tone::Warning, "unknown"),
            _ if backlog.records == 0 => badge(Tone::Good, "up to date"),
            Trend::Growing => badge(Tone::Warning, "growing"),
            // An offline partner counts as stalled even if its backlog is not growing, because retention advances the
            // position of a partner that reads nothing.
            Trend::Steady if !is_offline => badge(Tone::Neutral, "steady"),
            Trend::Shrinking if !is_offline => badge(Tone::Good, "shrinking"),
            _ => badge(Tone::Warning, "stalled"),
        };
        let cells = [
            html! {
                @match &backlog.reader {
                    Reader::Partner(org) => { (text(org)) " " small.quiet { "partner" } },
                    Reader::Group(group) => { (group_link(group)) " " small.quiet { "group" } },
                }
                @if is_offline { " " (badge(Tone::Bad, "offline")) }
            },
            topic_link(&backlog.topic_name),
            html! { (TotalLag::of(backlog)) },
            html! { @if backlog.is_unknown() { "unknown" } @else { (span(backlog.age(visit.now_ms).as_millis() as u64)) } },
            html! {
                svg.trend width=(CHART_WIDTH) height=(CHART_HEIGHT) aria-hidden="true" {
                    path d=(chart(&backlog.history, visit.now_ms)) {}
                }
                (trend)
            },
        ];
        (format!("{:?} {}", backlog.reader, backlog.topic), cells)
    })
}

pub(super) fn name(reader: &Reader) -> &str {
    match reader {
        Reader::Partner(org) => org.as_str(),
        Reader::Group(group) => group,
    }
}

/// An SVG path of the last ten minutes, or of the whole history if that is shorter. Each sample holds until the next.
fn chart(history: &[Sample], now_ms: u64) -> String {
    let Some(first) = history.first() else { return String::new() };
    let start_ms = first.at_ms.max(now_ms.saturating_sub(CHART_MS));
    let shown = &history[history.iter().rposition(|sample| sample.at_ms <= start_ms).unwrap_or(0)..];
    let top = shown.iter().map(|sample| sample.records).max().unwrap_or(0).max(1);
    let x =
        |at_ms: u64| at_ms.min(now_ms).saturating_sub(start_ms) * CHART_WIDTH / now_ms.saturating_sub(start_ms).max(1);
    let y = |records: u64| CHART_HEIGHT - records.saturating_mul(CHART_HEIGHT) / top;
    let steps: String = shown[1..].iter().map(|sample| format!("H{}V{}", x(sample.at_ms), y(sample.records))).collect();
    format!("M0 {}{steps}H{CHART_WIDTH}", y(shown[0].records))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_is_scaled_to_the_last_ten_minutes() {
        let samples = [(0, 9_000), (100_000, 0), (700_000, 50), (900_000, 100)];
        let history = samples.map(|(at_ms, records)| Sample { at_ms, records, position: 0 });
        assert_eq!(chart(&history, 1_000_000), "M0 20H45V10H75V0H90");
        assert_eq!(chart(&history[1..2], 100_000), "M0 20H90");
        assert_eq!(chart(&[], 0), "");
    }
}
