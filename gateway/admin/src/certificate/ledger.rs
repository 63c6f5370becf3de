//! Offsets, times and witnesses. They rest on the ledger, which only the command checks.

use super::batches::Batch;
use super::signed::visible;
use maud::{Markup, html};
use std::collections::BTreeSet;
use waybill_ledger::receipt::{Event, Level, Story, utc};
use waybill_types::OrgId;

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
    let (first, last) = batch.offsets().into_inner();
    let start = format!("Network {}, partition {}", batch.story.network, batch.story.partition);
    match batch.marked[..] {
        _ if first == last => format!("{start}, offset {first}."),
        [marked] => format!("{start}, offset {marked}, in the batch of offsets {first} to {last}."),
        _ => format!("{start}, offsets {first} to {last}."),
    }
}

fn witnesses(story: &Story) -> String {
    let ordered: Vec<_> = story.orderers.iter().map(ToString::to_string).collect();
    let ordered = format!("Put in order by {}", ordered.join(", then by "));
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
    let mut all: Vec<_> = story.events.iter().map(|event| (event.time_ms, sentence(event))).collect();
    all.sort_by_key(|(time_ms, _)| *time_ms);
    all.extend(countersigned);
    all
}

fn sentence(event: &Event) -> String {
    match event.level {
        Level::Sent => format!("{} had sent it.", event.org),
        Level::Received => format!("{} had received it.", event.org),
        Level::Checked => format!("{} had checked the whole file.", event.org),
        _ => event.sentence(),
    }
}

/// To the second.
fn time(time_ms: u64) -> String {
    let exact = utc(time_ms);
    format!("{} UTC", exact.split('.').next().unwrap_or_default().replace('T', " "))
}
