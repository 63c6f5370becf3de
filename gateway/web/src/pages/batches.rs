//! Lists the batches that contracts have quarantined, with the forms that release or reject them.

use super::Visit;
use crate::actions::{REJECT_BATCH, RELEASE_BATCH};
use crate::pages::lists::List;
use crate::pages::widgets::{date, form, no_default_button, offsets, section, text, topic_link};
use maud::{Markup, html};
use waybill_ledger::state_machine::{Quarantine, QuarantinedBatch};
use waybill_node::names::NamedTopic;
use waybill_types::{Offset, TopicId};

/// A partition with quarantined batches.
pub(super) struct Quarantined {
    named: NamedTopic,
    partition: u32,
    pub quarantine: Quarantine,
}

/// Returns the partitions with quarantined batches that the viewer may see, in one topic or in all.
pub(super) fn quarantined(visit: &Visit, only: Option<TopicId>) -> Vec<Quarantined> {
    let replicas = visit.ledgers().consensus.replicas().into_iter();
    let asked = replicas.filter(|replica| only.is_none_or(|only| only == replica.ledger.topic));
    let quarantined = asked.filter_map(|replica| {
        let quarantine = replica.reader.quarantine();
        quarantine.first()?;
        let named = visit.viewer.topic_by_id(replica.ledger.topic)?;
        Some(Quarantined { named, partition: replica.ledger.partition, quarantine })
    });
    let mut quarantined: Vec<_> = quarantined.collect();
    quarantined.sort_by(|left, right| (&left.named.name, left.partition).cmp(&(&right.named.name, right.partition)));
    quarantined
}

pub(super) fn list(visit: &Visit, quarantined: &[Quarantined]) -> Markup {
    let batches: Vec<_> = quarantined
        .iter()
        .flat_map(|quarantined| quarantined.quarantine.iter().map(move |batch| (quarantined, batch)))
        .collect();
    let list = List::new(visit, "batches", &batches)
        .text("Topic", |(quarantined, _)| quarantined.named.name.clone())
        .text("Sender", |(_, (_, batch))| batch.sender.to_string())
        .number("Deadline", |(_, (_, batch))| batch.deadline_ms)
        .cards("No contract has quarantined a batch.", |(quarantined, (first, batch))| {
            (
                format!("{} {} {first}", quarantined.named.name, quarantined.partition),
                card(visit, quarantined, *first, batch),
            )
        });
    section("Quarantined batches", list)
}

fn card(
    visit: &Visit,
    Quarantined { named, partition, .. }: &Quarantined,
    first: Offset,
    batch: &QuarantinedBatch,
) -> Markup {
    let partition = partition.to_string();
    let offset = first.to_string();
    html! {
        header {
            h3 { (topic_link(&named.name)) ", partition " (partition) ", offsets " (offsets(first, batch.last)) }
            span.quiet { "sent by " (text(&batch.sender)) }
        }
        blockquote { (text(&batch.reason)) }
        p.quiet { "Consumers wait at this batch. Unless it is released, it is rejected at " (date(batch.deadline_ms)) "." }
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
