//! Batches that a topic's contract has quarantined.

use super::Visit;
use crate::web::actions::{REJECT_BATCH, RELEASE_BATCH};
use crate::web::lists::List;
use crate::web::widgets::{date, form, no_default_button, offsets, section, text, topic_link};
use maud::{Markup, html};
use waybill_ledger::contract::{Hold, Holds};
use waybill_node::names::NamedTopic;
use waybill_types::{Offset, TopicId};

/// A partition with quarantined batches.
pub(super) struct Held {
    named: NamedTopic,
    partition: u32,
    pub holds: Holds,
}

/// Those of one topic, or of all that the viewer may see.
pub(super) fn held(visit: &Visit, only: Option<TopicId>) -> Vec<Held> {
    let replicas = visit.ledgers().consensus.replicas().into_iter();
    let asked = replicas.filter(|replica| only.is_none_or(|only| only == replica.ledger.topic));
    let held = asked.filter_map(|replica| {
        let holds = replica.reader.holds();
        holds.first()?;
        let named = visit.viewer.topic_by_id(replica.ledger.topic)?;
        Some(Held { named, partition: replica.ledger.partition, holds })
    });
    let mut held: Vec<_> = held.collect();
    held.sort_by(|left, right| (&left.named.name, left.partition).cmp(&(&right.named.name, right.partition)));
    held
}

pub(super) fn list(visit: &Visit, held: &[Held]) -> Markup {
    let batches: Vec<_> = held.iter().flat_map(|held| held.holds.iter().map(move |batch| (held, batch))).collect();
    let list = List::new(visit, "batches", &batches)
        .text("Topic", |(held, _)| held.named.name.clone())
        .text("Sender", |(_, (_, hold))| hold.sender.to_string())
        .number("Deadline", |(_, (_, hold))| hold.deadline_ms)
        .cards("No contract has quarantined a batch.", |(held, (first, hold))| {
            (format!("{} {} {first}", held.named.name, held.partition), card(visit, held, *first, hold))
        });
    section("Quarantined batches", list)
}

fn card(visit: &Visit, Held { named, partition, .. }: &Held, first: Offset, hold: &Hold) -> Markup {
    let (partition, offset) = (partition.to_string(), first.to_string());
    html! {
        header {
            h3 { (topic_link(&named.name)) ", partition " (partition) ", offsets " (offsets(first, hold.last)) }
            span.quiet { "sent by " (text(&hold.sender)) }
        }
        blockquote { (text(&hold.reason)) }
        p.quiet { "Consumers wait at this batch. Unless it is released, it is rejected at " (date(hold.deadline_ms)) "." }
        @if visit.viewer.may_decide_batches(named) {
            (form(visit, RELEASE_BATCH, &[("topic", &named.name), ("partition", &partition), ("offset", &offset)], html! {
                label { "Reason (partners see it)" input name="reason"; }
                (no_default_button())
                button.primary { "Release" }
                button.danger formaction=(REJECT_BATCH) { "Reject" }
            }))
        }
    }
}
