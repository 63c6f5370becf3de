//! The partitions that cannot be written, of the topics that the viewer may see.

use super::Visit;
use crate::web::lists::{paged, table};
use crate::web::widgets::{text, topic_link};
use maud::{Markup, html};
use waybill_node::health::Unwritable;

/// Each comes with the name that its topic has here.
pub(super) fn visible(visit: &Visit) -> Vec<(String, Unwritable)> {
    let named = |stalled: Unwritable| Some((visit.viewer.topic_by_id(stalled.topic.id)?.name, stalled));
    visit.site.broker.health.quorums.unwritable().into_iter().filter_map(named).collect()
}

pub(super) fn list(visit: &Visit, all: &[(String, Unwritable)]) -> Markup {
    paged(visit, "unwritable", all, |shown| {
        let rows = shown.iter().map(|(name, stalled)| {
            let cells = [topic_link(name), html! { (stalled.ranges()) }, text(&stalled.waits_for)];
            (format!("{name} {}", stalled.waits_for), cells)
        });
        table(["Topic", "Partitions", "Waiting for"], rows, "Every partition can be written.")
    })
}
