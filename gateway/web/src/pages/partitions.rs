//! Lists a topic's partitions with their size, their throughput, and whether they can be written.

use super::Visit;
use crate::pages::lists::List;
use crate::pages::widgets::{Tone, badge, number, size, text};
use crate::request::link;
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_admin::topics::{RECENT_SECONDS, Usage, Writability};
use waybill_node::names::NamedTopic;

pub(super) fn throughput(usage: &Usage) -> String {
    let records = match usage.recent_records {
        0 => return rate(0),
        few @ ..600 => format!("{:.2}", few as f64 / RECENT_SECONDS as f64),
        many => number(many / RECENT_SECONDS),
    };
    format!("{}, {records} records/s", rate(usage.recent_bytes))
}

pub(super) fn rate(recent_bytes: u64) -> String {
    if recent_bytes == 0 { "idle".into() } else { size(recent_bytes.div_ceil(RECENT_SECONDS)) + "/s" }
}

/// Renders the table of partitions. Partitions that cannot be written come first.
pub(super) fn list(visit: &Visit, named: &NamedTopic) -> Markup {
    let in_sync = visit.site.broker.health.in_sync();
    let state = |ledger| Writability::of(&visit.site.broker, &named.topic, ledger, &in_sync);
    let mut all: Vec<_> = named.topic.ledgers().map(|ledger| (ledger, state(ledger))).collect();
    all.sort_by_key(|(_, state)| state.obstacle().is_none());
    let list = List::new(visit, "partitions", &all)
        .number("Partition", |(ledger, _)| ledger.partition.into())
        .text("State", |(ledger, state)| {
            format!("{} {} {:>9}", state.name(), state.obstacle().unwrap_or_default(), ledger.partition)
        })
        .number("Stored", |(ledger, _)| Usage::of(visit.ledgers(), [*ledger]).stored_bytes)
        .number("Throughput", |(ledger, _)| Usage::of(visit.ledgers(), [*ledger]).recent_bytes);
    let columns = ["Partition", "State", "First offset", "Next offset", "Stored", "Throughput", "Sequenced by"];
    list.table(columns, "There are no partitions.", |(ledger, state)| {
        let index = ledger.partition.to_string();
        let usage = Usage::of(visit.ledgers(), [*ledger]);
        let mut cells: [Markup; 7] = Default::default();
        cells[0] = html! { a href=(link("/ui/topic", &[("name", &named.name), ("partition", &index)])) { "Partition " (index) } };
        cells[1] = html! { (badge(tone(state), state.name())) " " (text(state.obstacle().unwrap_or_default())) };
        if let Some(replica) = visit.ledgers().consensus.replica(*ledger) {
            let membership = replica.membership();
            let orderers: BTreeSet<_> = membership.members.iter().map(|member| member.org.as_str()).collect();
            cells[2..].clone_from_slice(&[
                text(replica.reader.log_start_offset()),
                text(replica.reader.high_watermark()),
                text(usage.stored()),
                text(rate(usage.recent_bytes)),
                text(Vec::from_iter(orderers).join(", ")),
            ]);
        }
        (index, cells)
    })
}

fn tone(state: &Writability) -> Tone {
    match state {
        Writability::Writable => Tone::Good,
        Writability::ReadOnly => Tone::Neutral,
        Writability::NotHere => Tone::Warning,
        Writability::Blocked(_) => Tone::Bad,
    }
}
