//! This page lists consumer groups and share groups.

use super::{Page, Visit, backlogs};
use crate::pages::lists::{List, search};
use crate::pages::widgets::{Tone, badge, count, folded, group_link, number, span, text, topic_link};
use maud::{Markup, html};
use waybill_admin::groups::{self, Group, States, TotalLag};
use waybill_observe::lag::Reader;

pub(super) fn page(visit: &Visit, states: &States) -> Page {
    let backlogs = backlogs::visible(visit, |backlog| matches!(backlog.reader, Reader::Group(_)));
    let broker = &visit.site.broker;
    let groups = groups::all(states, |name| visit.viewer.sees_group(name), backlogs);
    let search = search(visit, "Group, type, state or topic");
    let lag = |group: &Group| group.lag(&group.members(broker, |topic| visit.viewer.usual_name(topic)));
    let list = List::new(visit, "page", &groups)
        .alone()
        .text("Group", |group| group.name.to_owned())
        .text("Type", |group| kind(visit, group).to_owned())
        .text("State", |group| group.state(broker).to_owned())
        .number("Members", |group| group.member_count(broker))
        .text("Topics", |group| group.backlogs.iter().flat_map(|backlog| [&backlog.topic_name, " "]).collect())
        .number("Lag", |group| lag(group).records.unwrap_or(0))
        .number("Behind by", |group| group.age_ms(visit.now_ms));
    let list = list.table(
        ["Group", "Type", "State", "Members", "Topics", "Lag", "Behind by"],
        "There are no groups that you may see.",
        |group| {
            let topics = group.backlogs.iter().map(|backlog| topic_link(&backlog.topic_name));
            let cells = [
                group_link(group.name),
                text(kind(visit, group)),
                state(visit, group),
                text(number(group.member_count(broker))),
                folded(topics.collect(), count(group.backlogs.len(), "topic")),
                text(lag(group)),
                behind(visit, group, lag(group)),
            ];
            (group.name.to_owned(), cells)
        },
    );
    Page::new("Groups", html! { (search) (list) })
}

/// How long the oldest record has waited, which is known only if the lag is.
pub(super) fn behind(visit: &Visit, group: &Group, lag: TotalLag) -> Markup {
    lag.records.map_or_else(|| text("unknown"), |_| text(span(group.age_ms(visit.now_ms))))
}

pub(super) fn kind(visit: &Visit, group: &Group) -> &'static str {
    if visit.site.broker.groups.is_share_group(group.name) { "Share group" } else { "Consumer group" }
}

pub(super) fn state(visit: &Visit, group: &Group) -> Markup {
    match group.state(&visit.site.broker) {
        state @ ("Stable" | "Active") => badge(Tone::Good, state),
        state @ "Empty" => badge(Tone::Neutral, state),
        state => badge(Tone::Warning, state),
    }
}
