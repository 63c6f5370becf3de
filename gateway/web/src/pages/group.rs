//! This page shows one group's members, and its lag in each partition.

use super::groups::{behind, kind, state};
use super::{Page, Unavailable, Visit, backlogs};
use crate::actions::{DELETE_GROUP, PREVIEW_OFFSETS, RESET_OFFSETS};
use crate::pages::lists::{List, table};
use crate::pages::widgets::{count, facts, folded, form, panel, section, text, topic_link};
use maud::{Markup, html};
use std::collections::BTreeMap;
use waybill_admin::groups::{self, Group, States, lag_in_words};
use waybill_admin::operations::groups::PartitionOffsets;
use waybill_broker::groups::coordinator::SavedMember;
use waybill_ledger::organisation::AclOperation;
use waybill_observe::lag::Reader;

pub(super) fn page(visit: &Visit, states: &States) -> Result<Page, Unavailable> {
    let name = visit.query.text("name");
    let live_state = states.get(name).filter(|_| visit.viewer.sees_group(name));
    let live_state =
        *live_state.ok_or_else(|| Unavailable::NotFound(format!("There is no group “{name}” that you may see.")))?;
    let backlogs = backlogs::visible(visit, |it| matches!(&it.reader, Reader::Group(group) if group == name));
    let group = &Group { name, live_state, backlogs };
    let all = group.members(&visit.site.broker, |topic| visit.viewer.usual_name(topic));
    let lag = group.lag(&all);
    let body = html! {
        (facts([
            ("Type", text(kind(visit, group))),
            ("State", state(visit, group)),
            ("Lag", text(lag)),
            ("Behind by", behind(visit, group, lag)),
        ]))
        div.tools { (forms(visit, group)) }
        (reset_preview(visit, group))
        (section("Members", members(visit, &all)))
        (section("Partitions", partitions(visit, group, &all)))
    };
    Ok(Page::new(name, body))
}

fn members(visit: &Visit, all: &[SavedMember]) -> Markup {
    let list = List::new(visit, "members", all)
        .text("Member", |member| member.name.clone())
        .text("Client", |member| member.client_id.clone())
        .text("Host", |member| member.client_host.clone());
    list.table(["Member", "Client", "Host", "Assigned"], "No consumer is in the group now.", |member| {
        let each = member
            .assigned
            .iter()
            .map(|(topic, its)| html! { (count(its.len(), "partition")) " of " (topic_link(topic)) });
        let assigned = folded(each.collect(), count(member.assigned.len(), "topic"));
        let host = text(member.client_host.trim_start_matches('/'));
        (member.name.clone(), [text(&member.name), text(&member.client_id), host, assigned])
    })
}

fn partitions(visit: &Visit, group: &Group, members: &[SavedMember]) -> Markup {
    let places = Vec::from_iter(group.places(&visit.site.broker, members));
    let is_shared = visit.site.broker.groups.is_share_group(group.name);
    let list = List::new(visit, "partitions", &places)
        .alone()
        .text("Topic", |((topic, _), _)| topic.to_string())
        .number("Lag", |(_, place)| place.backlog.map_or(0, |it| it.records))
        .text("Member", |(_, place)| place.members.join(" "));
    let columns = ["Topic", "Partition", if is_shared { "Start" } else { "Committed" }, "End", "Lag", "Member"];
    list.table(columns, "The group has not committed an offset.", |((topic, index), place)| {
        let cells = [
            topic_link(topic),
            text(index),
            place.committed.map_or_else(|| text("no commit"), text),
            place.end().map(text).unwrap_or_default(),
            text(lag_in_words(place.backlog.map(|it| it.records), place.lag_max())),
            html! { @if !place.members.is_empty() { (folded(place.members.iter().map(text).collect(), count(place.members.len(), "member"))) } },
        ];
        (format!("{topic} {index}"), cells)
    })
}

/// Shows the offsets that a reset would save, with the button that saves exactly those.
fn reset_preview(visit: &Visit, group: &Group) -> Markup {
    let Ok(PartitionOffsets { topic, offsets }) = visit.query.text("reset").parse() else { return Markup::default() };
    let Ok(named) = visit.viewer.topic(&topic) else { return Markup::default() };
    let committed = visit.ledgers().organisation().committed_all(group.name).into_iter();
    let committed = committed.filter(|(id, _, it)| *id == named.topic.id && it.offset >= 0);
    let committed: BTreeMap<_, _> = committed.map(|(_, index, it)| (i64::from(index), it.offset)).collect();
    let rows = offsets.iter().map(|(index, offset)| {
        let old = committed.get(&i64::from(*index)).map_or_else(|| text("no commit"), text);
        (index.to_string(), [text(&topic), text(index), old, text(offset)])
    });
    let hidden = [("group", group.name), ("offsets", visit.query.text("reset"))];
    let body = html! {
        (table(["Topic", "Partition", "Old offset", "New offset"], rows, ""))
        (form(visit, RESET_OFFSETS, &hidden, html! { button.danger { "Save these offsets" } }))
    };
    section("Offsets to save", body)
}

fn forms(visit: &Visit, group: &Group) -> Markup {
    let may = |operation| visit.viewer.may_change_group(group.name, operation);
    let hidden = [("group", group.name)];
    let topics = groups::topics_with_offsets(&visit.site.broker, group.name).to_string();
    let only_topic = if let [only] = &group.backlogs[..] { Some(&only.topic_name) } else { None };
    html! {
        @if may(AclOperation::Read) {
            (panel("Reset offsets", form(visit, PREVIEW_OFFSETS, &hidden, html! {
                label { "Topic" input name="topic" value=[only_topic] autocapitalize="none" required; }
                label { "Partition" input name="partition" type="number" min="0" placeholder="all"; }
                label { "To earliest, latest, an offset or a time (UTC)" input name="to" placeholder="2027-01-31T12:00Z" required; }
                button.primary { "Show new offsets" }
                p.quiet { "Stop the group's consumers first. Receipts will show skipped records as committed." }
            })))
        }
        @if may(AclOperation::Delete) {
            (panel("Delete", form(visit, DELETE_GROUP, &[hidden[0], ("shown", &topics)], html! { button.danger { "Delete the group and its offsets" } })))
        }
    }
}
