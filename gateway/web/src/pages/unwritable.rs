//! Lists the partitions that cannot be written, in the topics that the viewer may see.

use super::Visit;
use crate::pages::lists::List;
use crate::pages::widgets::{text, topic_link};
use maud::{Markup, html};
use waybill_node::health::Unwritable;

/// Returns the unwritable partitions, each group with the name by which our clients know its topic.
pub(super) fn visible(visit: &Visit) -> Vec<(String, Unwritable)> {
    let named = |stalled: Unwritable| Some((visit.viewer.topic_by_id(stalled.topic.id)?.name, stalled));
    visit.site.broker.health.quorums.unwritable().into_iter().filter_map(named).collect()
}

pub(super) fn list(visit: &Visit, all: &[(String, Unwritable)]) -> Markup {
    List::new(visit, "stalled", all)
        .text("Topic", |(name, _)| name.clone())
        .text("Waiting for", |(_, stalled)| stalled.waits_for.to_string())
        .table(["Topic", "Partitions", "Waiting for"], "Every partition can be written.", |(name, stalled)| {
            let cells = [topic_link(name), html! { (stalled.ranges()) }, text(&stalled.waits_for)];
            (format!("{name} {}", stalled.waits_for), cells)
        })
}
