//! A topic's partitions: their size, their throughput, and whether they can be written.

use super::Visit;
use crate::web::lists::List;
use crate::web::request::link;
use crate::web::widgets::{Tone, badge, number, size, text};
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_node::health::InSync;
use waybill_node::names::NamedTopic;
use waybill_types::LedgerId;
use waybill_types::access::PartnerOperation;

/// Throughput is the mean over this many seconds.
const RECENT_SECONDS: u64 = 60;

/// From the ledgers, so it covers all writers, and is the same at every node.
#[derive(Default)]
pub(super) struct Usage {
    /// Of the batches that are retained, wherever they are.
    pub stored_bytes: u64,
    pub recent_bytes: u64,
    recent_records: u64,
}

impl Usage {
    pub fn of(visit: &Visit, ledgers: impl IntoIterator<Item = LedgerId>) -> Self {
        let (mut sum, since_ms) = (Usage::default(), visit.now_ms.saturating_sub(RECENT_SECONDS * 1000));
        for replica in ledgers.into_iter().filter_map(|ledger| visit.ledgers().consensus.replica(ledger)) {
            match replica.reader.log_bytes().and_then(|stored| Ok((stored, replica.reader.sent_since(since_ms)?))) {
                Ok((stored, (records, bytes))) => {
                    sum.stored_bytes += stored;
                    sum.recent_records += records;
                    sum.recent_bytes += bytes;
                }
                Err(error) => {
                    tracing::error!(ledger = %replica.ledger, %error, "the size of a partition cannot be read")
                }
            }
        }
        sum
    }

    pub fn throughput(&self) -> String {
        let records = match self.recent_records {
            0 => return rate(0),
            few @ ..600 => format!("{:.2}", few as f64 / RECENT_SECONDS as f64),
            many => number(many / RECENT_SECONDS),
        };
        format!("{}, {records} records/s", rate(self.recent_bytes))
    }
}

pub(super) fn rate(recent_bytes: u64) -> String {
    if recent_bytes == 0 { "idle".into() } else { size(recent_bytes.div_ceil(RECENT_SECONDS)) + "/s" }
}

/// Those that cannot be written come first.
pub(super) fn list(visit: &Visit, named: &NamedTopic) -> Markup {
    let in_sync = visit.site.broker.health.in_sync();
    let mut all: Vec<_> = named.topic.ledgers().map(|it| (it, writability(visit, named, it, &in_sync))).collect();
    all.sort_by_key(|(_, (tone, ..))| *tone != Tone::Bad);
    let list = List::new(visit, "partitions", &all)
        .number("Partition", |(ledger, _)| ledger.partition.into())
        .text("State", |(ledger, (_, state, why))| format!("{state} {why} {:>9}", ledger.partition))
        .number("Stored", |(ledger, _)| Usage::of(visit, [*ledger]).stored_bytes)
        .number("Throughput", |(ledger, _)| Usage::of(visit, [*ledger]).recent_bytes);
    let columns = ["Partition", "State", "First offset", "Next offset", "Stored", "Throughput", "Sequenced by"];
    list.table(columns, "There are no partitions.", |(ledger, (tone, state, why))| {
        let (index, usage) = (ledger.partition.to_string(), Usage::of(visit, [*ledger]));
        let mut cells: [Markup; 7] = Default::default();
        cells[0] = html! { a href=(link("/ui/topic", &[("name", &named.name), ("partition", &index)])) { "Partition " (index) } };
        cells[1] = html! { (badge(*tone, state)) " " (text(why)) };
        if let Some(replica) = visit.ledgers().consensus.replica(*ledger) {
            let membership = replica.membership();
            let orderers: BTreeSet<_> = membership.members.iter().map(|member| member.org.as_str()).collect();
            cells[2..].clone_from_slice(&[
                text(replica.reader.log_start_offset()),
                text(replica.reader.high_watermark()),
                text(size(usage.stored_bytes)),
                text(rate(usage.recent_bytes)),
                text(Vec::from_iter(orderers).join(", ")),
            ]);
        }
        (index, cells)
    })
}

/// What a producer of our organisation with `acks=all` would meet at this node, and why.
fn writability(visit: &Visit, named: &NamedTopic, ledger: LedgerId, in_sync: &InSync) -> (Tone, &'static str, String) {
    let (topic, org, reconciler) = (&named.topic, &visit.ledgers().org, &visit.site.broker.reconciler);
    let Some(replica) = visit.ledgers().consensus.replica(ledger) else {
        return (Tone::Warning, "not on this node", String::new());
    };
    let obstacle = if replica.progress().borrow().halted {
        "this node's replica has halted".to_owned()
    } else if let Some(stall) = in_sync.stall(&replica) {
        format!("waits for {}", stall.waits_for)
    } else if !topic.allows(org, PartnerOperation::Write, visit.now_ms) {
        return (Tone::Neutral, "read-only for us", String::new());
    } else if topic.is_held(org, PartnerOperation::Write) {
        format!("{} has put our writes on hold", topic.owner)
    } else if reconciler.as_ref().is_some_and(|it| it.lacks_copies(&topic.policy.settings)) {
        "too few of our nodes are up for acks=all".to_owned()
    } else {
        return (Tone::Good, "writable", String::new());
    };
    (Tone::Bad, "cannot be written", obstacle)
}
