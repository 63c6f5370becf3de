//! This page shows one group's members, and its lag in each partition.

use super::groups::{kind, state};
use super::{Page, Unavailable, Visit, backlogs};
use crate::actions::{DELETE_GROUP, RESET_OFFSETS};
use crate::pages::lists::List;
use crate::pages::widgets::{count, facts, folded, form, number, panel, section, span, text, topic_link};
use maud::{Markup, html};
use waybill_admin::groups::{Group, States};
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
    let body = html! {
        (facts([
            ("Type", text(kind(visit, group))),
            ("State", state(visit, group)),
            ("Lag", text(count(group.lag(), "record"))),
            ("Behind by", text(span(group.age_ms(visit.now_ms)))),
        ]))
        div.tools { (forms(visit, group)) }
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
            place.backlog.map(|it| text(it.end)).unwrap_or_default(),
            place.backlog.map(|it| text(number(it.records))).unwrap_or_default(),
            html! { @if !place.members.is_empty() { (folded(place.members.iter().map(text).collect(), count(place.members.len(), "member"))) } },
        ];
        (format!("{topic} {index}"), cells)
    })
}

fn forms(visit: &Visit, group: &Group) -> Markup {
    let may = |operation| visit.viewer.may_change_group(group.name, operation);
    let hidden = [("group", group.name)];
    let only_topic = if let [only] = &group.backlogs[..] { Some(&only.topic_name) } else { None };
    html! {
        @if may(AclOperation::Read) {
            (panel("Reset offsets", form(visit, RESET_OFFSETS, &hidden, html! {
                label { "Topic" input name="topic" value=[only_topic] autocapitalize="none" required; }
                label { "Partition" input name="partition" type="number" min="0" placeholder="all"; }
                label { "To earliest, latest, an offset or a time" input name="to" placeholder="2027-01-31T12:00Z" required; }
                button.primary { "Save offsets" }
                p.quiet { "Stop the group's consumers first. Receipts will show skipped records as committed." }
            })))
        }
        @if may(AclOperation::Delete) {
            (panel("Delete", form(visit, DELETE_GROUP, &hidden, html! { button.danger { "Delete the group and its offsets" } })))
        }
    }
}
