//! This module renders the part of a certificate that states offsets, times and witnesses.
//!
//! These facts rest on the ledger, so only `waybill receipt verify` checks them. A browser does not.

use super::batches::Batch;
use super::signed::visible;
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_ledger::evidence::Level;
use waybill_receipts::receipt::{Event, Story, in_order, offsets};
use waybill_types::OrgId;
use waybill_types::calendar::utc;

pub(super) fn part(batches: &[Batch]) -> Markup {
    let warnings: BTreeSet<_> = batches.iter().flat_map(|batch| batch.story.history_warnings()).collect();
    html! {
        @for batch in batches {
            p { (position(batch)) " " (witnesses(&batch.story)) }
            table.times { tbody {
                @for (time_ms, sentence) in timeline(&batch.story) { tr { th { "By " (time(time_ms)) } td { (visible(&sentence)) } } }
            } }
        }
        @if batches.iter().any(|batch| batch.story.trust_warnings().next().is_some()) {
            p.note { "Too few independent organisations keep these records to outvote one that lies about positions or times." }
        }
        @for warning in warnings { p.note { (warning) } }
    }
}

fn position(batch: &Batch) -> String {
    let (first, last) = batch.story.batch().into_inner();
    let start = format!("Network {}, partition {}", batch.story.network, batch.story.partition);
    match batch.marked[..] {
        [marked] if first != last => format!("{start}, offset {marked}, in the batch of {}.", offsets(first, last)),
        _ => format!("{start}, {}.", offsets(first, last)),
    }
}

fn witnesses(story: &Story) -> String {
    let ordered: Vec<_> = story.orderers.iter().map(ToString::to_string).collect();
    let ordered = format!("Sequenced by {}", ordered.join(", then by "));
    if story.lacks_countersignature() {
        return format!("{ordered}, and NOT WITNESSED by another organisation: order and times are its word.");
    }
    let signers = story.witnesses.organisations.iter().chain(story.countersignatures.iter().map(|signed| &signed.org));
    format!("{ordered}. Confirmed by {}.", signers.map(OrgId::as_str).collect::<Vec<_>>().join(", "))
}

fn timeline(story: &Story) -> Vec<(u64, String)> {
    let countersigned = story.countersignatures.iter();
    let countersigned =
        countersigned.map(|it| (it.time_ms(), format!("{} had witnessed this, by its own clock.", it.org)));
    let mut all: Vec<_> = in_order(&story.events).into_iter().map(|event| (event.time_ms, sentence(event))).collect();
    all.extend(countersigned);
    all
}

fn sentence(event: &Event) -> String {
    let org = &event.org;
    match event.level {
        Level::Sent => format!("{org} had sent it."),
        Level::Received => format!("{org} had received it."),
        Level::Checked => format!("{org} had checked the whole file."),
        _ => event.sentence(),
    }
}

/// Formats a time, rounded up to the second because it follows the word "By".
fn time(time_ms: u64) -> String {
    let exact = utc(time_ms.saturating_add(999));
    format!("{} UTC", exact.split('.').next().unwrap_or_default().replace('T', " "))
}

#[cfg(test)]
mod tests {
    use super::time;

    #[test]
    fn a_time_after_by_is_never_too_early() {
        assert_eq!(time(1_000), "1970-01-01 00:00:01 UTC");
        assert_eq!(time(1_001), "1970-01-01 00:00:02 UTC");
    }
}
