//! Lists a partition's newest batches, with the state of their delivery to each organisation.

use super::Visit;
use crate::pages::lists::table;
use crate::pages::widgets::{Tone, ago, badge, count, folded, offsets, receipt_link, text};
use crate::request::link;
use maud::{Markup, html};
use std::error::Error;
use waybill_node::names::NamedTopic;
use waybill_receipts::audit;
use waybill_receipts::audit::{Delivery, Query, Row};
use waybill_types::access::PartnerOperation;
use waybill_types::{LedgerId, Offset};

const BATCHES_PER_PAGE: usize = 10;

pub(super) fn list(visit: &Visit, named: &NamedTopic, ledger: LedgerId) -> Markup {
    let before = visit.query.number::<Offset>("before").ok();
    let (batches, older) = match newest(visit, ledger, before) {
        Ok(found) => found,
        Err(error) => return html! { p.bad { "The ledger cannot be read: " (text(error)) } },
    };
    let partition = ledger.partition.to_string();
    let here = [("name", named.name.as_str()), ("partition", &partition)];
    let rows = batches.iter().rev().map(|batch| {
        let first = batch.first_offset.to_string();
        let cells = [
            html! { (offsets(batch.first_offset, batch.last_offset)) },
            html! { (ago(batch.sent_ms, visit.now_ms)) " by " (text(&batch.sender)) },
            html! { (count(batch.record_count, "record")) ", " (count(batch.size_bytes, "byte")) },
            receivers(visit, named, batch),
            receipt_link(&named.name, ledger.partition, batch.first_offset),
        ];
        (first, cells)
    });
    html! {
        (table(["Offsets", "Sent", "Size", "Delivery", "Evidence"], rows, "No certified batches here."))
        p.pager {
            @if before.is_some() { a href=(link("/ui/topic", &here)) { "Newest" } }
            @if let Some(older) = older {
                a href=(visit.query.link_with("/ui/topic", &[("before", &older.to_string())])) { "Older" }
            }
        }
    }
}

/// Returns the last batches before an offset, oldest first. If there are older ones, it also returns the offset at
/// which the next page ends.
fn newest(
    visit: &Visit,
    ledger: LedgerId,
    before: Option<Offset>,
) -> Result<(Vec<Row>, Option<Offset>), Box<dyn Error>> {
    let consensus = &visit.ledgers().consensus;
    let reader = consensus.replica(ledger).ok_or("this node has no replica of the partition")?.reader.clone();
    let start = reader.log_start_offset();
    let end = reader.log_end_offset();
    let end = before.map_or(end, |before| before.min(end).max(0));
    let mut first = end;
    for entry in reader.pages_backwards(start..end).batches().take(BATCHES_PER_PAGE) {
        first = entry?.base_offset;
    }
    if first == end {
        return Ok((Vec::new(), None));
    }
    let topic = Query::topic(&ledger.topic.to_string());
    let query = Query { partition: Some(ledger.partition), offsets: first..=end - 1, ..topic };
    let rows = audit::query(consensus.global(), &query)?.take(BATCHES_PER_PAGE).collect::<Result<_, _>>()?;
    Ok((rows, (first > start).then_some(first)))
}

/// Renders a line for each organisation that may read the batch, or for which the ledger has evidence about it.
fn receivers(visit: &Visit, named: &NamedTopic, batch: &Row) -> Markup {
    let lines = visit.system.roster().organisations_ever().filter_map(|org| {
        let reads = org.as_str() != batch.sender && named.topic.allows(org, PartnerOperation::Read, visit.now_ms);
        match batch.organisations.get(org.as_str()) {
            Some(delivery) => Some(html! { (text(org)) (steps(delivery)) }),
            None => reads.then(|| html! { (text(org)) " " (badge(Tone::Neutral, "not pulled")) }),
        }
    });
    let lines = Vec::from_iter(lines);
    let received = batch.organisations.values().filter(|it| it.received.is_some());
    let summary = format!("{} of {} received", received.count(), lines.len());
    folded(lines, summary)
}

/// The furthest step of a normal delivery, and everything out of the ordinary.
fn steps(delivery: &Delivery) -> Markup {
    let normal =
        [(&delivery.committed, "committed"), (&delivery.received, "received"), (&delivery.retrieved, "retrieved")];
    let furthest = normal.into_iter().find(|(event, _)| event.is_some()).map(|(event, word)| (event, word, Tone::Good));
    let others = [
        (&delivery.refused, "refused", Tone::Bad),
        (&delivery.failed_check, "failed the check", Tone::Bad),
        (&delivery.disputed, "disputed", Tone::Bad),
        (&delivery.not_served, "claims it was not served", Tone::Bad),
        (&delivery.answered, "claim answered", Tone::Warning),
        (&delivery.released, "released", Tone::Neutral),
        (&delivery.rejected, "rejected", Tone::Warning),
        (&delivery.rewritten, "rewritten", Tone::Neutral),
        (&delivery.erased, "erased", Tone::Neutral),
        (&delivery.destroyed, "destroyed", Tone::Neutral),
        (&delivery.kept, "kept after erasure", Tone::Warning),
    ];
    html! {
        @for (event, word, tone) in furthest.into_iter().chain(others) {
            @if let Some(event) = event {
                " " span title=(event.time) { (badge(tone, &format!("{}{word}", if event.complete { "" } else { "partly " }))) }
            }
        }
    }
}
