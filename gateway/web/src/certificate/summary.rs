//! This module words the sentence with which a certificate begins: who received what from whom, and on which day.
//!
//! Each sender has its own clause. That says "received" only of an organisation that has signed for exactly the content
//! of all that sender's batches.
//! `assets/summary.js` words the same, so change both together.

use super::batches::{Batch, Excerpt};
use super::signed::{has_signed_for_all, is_aborted, visible};
use maud::{Markup, html};
use waybill_ledger::evidence::Level;
use waybill_receipts::receipt::Party;
use waybill_types::OrgId;
use waybill_types::calendar::utc;
use waybill_types::plural::count;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
/// A longer key would hide the rest of the sentence.
const KEY_CHARS_MAX: usize = 64;

pub(super) fn part(batches: &[Batch], parties: &[&Party]) -> Markup {
    let is_unsigned = batches.iter().all(|batch| batch.receivers().is_empty());
    html! {
        p.sentence {
            @if is_unsigned { strong { "Nobody has signed for receipt here" } ": this shows only that " }
            @for (index, sender) in distinct(batches.iter().map(|batch| &batch.sent().org)).into_iter().enumerate() {
                @let own = Vec::from_iter(batches.iter().filter(|batch| batch.sent().org == *sender));
                @if index > 0 { ", and " }
                (clause(&own, parties, own.len() == batches.len()))
                @if !is_unsigned && own.iter().all(|batch| batch.receivers().is_empty()) { ", for which nobody has signed" }
            }
            "."
        }
        p.note { "The day is in UTC and comes from the ledger, which no browser checks." }
    }
}

/// Says what became of one sender's batches. `is_all` says that the certificate has no others.
fn clause(batches: &[&Batch], parties: &[&Party], is_all: bool) -> Markup {
    let named = |orgs: &[&OrgId]| {
        let card = |org: &OrgId| parties.iter().find(|party| party.org == *org)?.card.as_ref();
        let name =
            |org: &&OrgId| html! { strong { (visible(card(org).map_or(org.as_str(), |card| &card.legal_name))) } };
        listed(orgs.iter().map(name).collect())
    };
    let sender = named(&[&batches[0].sent().org]);
    let signers = distinct(batches.iter().flat_map(|batch| batch.receivers()));
    let mut receivers = signers.clone();
    receivers.retain(|org| batches.iter().all(|batch| has_signed_for_all(batch, org)));
    let signed_ms = receivers.iter().flat_map(|org| batches.iter().map(|batch| first_signed_ms(batch, org)));
    let when = days(batches.iter().map(|batch| batch.sent().leaf.time_ms).chain(signed_ms).collect());
    let aborted = match batches.iter().filter(|batch| is_aborted(batch)).count() {
        0 => "",
        all if all == batches.len() => ", in a transaction that was ABORTED",
        _ => ", partly in a transaction that was ABORTED",
    };
    let is_encrypted = batches.iter().any(|batch| receivers.iter().any(|org| batch.is_ciphertext_to(org)));
    let what = subject(batches, is_all);
    html! {
        @if receivers.is_empty() {
            (sender) " sent " (what) " " (when) (aborted)
            @if !signers.is_empty() {
                ", but the signatures of " (named(&signers)) " do not prove that all of exactly this arrived"
            }
        } @else {
            (named(&receivers)) " received " (what) @if is_encrypted { " in encrypted form" } " from " (sender) " " (when) (aborted)
        }
    }
}

/// Returns when the ledger recorded an organisation's first signature for a batch, or for the whole of a file.
fn first_signed_ms(batch: &Batch, org: &OrgId) -> u64 {
    let levels: &[Level] =
        if batch.story.file().is_some() { &[Level::Checked] } else { &[Level::Received, Level::Rechecked] };
    let signed = batch.story.events.iter().filter(|event| event.org == *org && levels.contains(&event.level));
    signed.map(|event| event.leaf.time_ms).min().unwrap_or(batch.sent().leaf.time_ms)
}

/// Says what the batches hold.
fn subject(batches: &[&Batch], is_all: bool) -> Markup {
    let the = if is_all { "the " } else { "" };
    let files = Vec::from_iter(batches.iter().filter_map(|batch| batch.story.file()));
    let unseen = batches.iter().filter(|batch| batch.story.file().is_none() && batch.marked.is_empty()).count();
    let is_short = |key: &&Excerpt| {
        key.is_understood && (1..=KEY_CHARS_MAX).contains(&key.start.chars().count()) && !key.start.contains('\n')
    };
    let key = batches.iter().find_map(|batch| batch.rows.first()).and_then(|row| row.key.as_ref()).filter(is_short);
    let mut parts = Vec::new();
    match (batches.iter().map(|batch| batch.marked.len()).sum::<usize>(), key) {
        (0, _) => {}
        (1, Some(key)) => parts.push(html! { "the record with the key " strong { (visible(&key.start)) } }),
        (1, None) if is_all => parts.push(html! { "the record below" }),
        (records, _) => parts.push(html! { (the) (count(records, "record")) " below" }),
    }
    match files[..] {
        [] => {}
        [file] => parts.push(html! { "the file " strong { (visible(&file.name)) } }),
        _ => parts.push(html! { (the) (count(files.len(), "file")) " below" }),
    }
    parts.extend((unseen > 0).then(|| html! { (count(unseen, "batch")) " whose content is not shown" }));
    listed(parts)
}

/// Keeps the first of each organisation, in order.
fn distinct<'a>(all: impl Iterator<Item = &'a OrgId>) -> Vec<&'a OrgId> {
    let mut seen = std::collections::BTreeSet::new();
    all.filter(|org| seen.insert(*org)).collect()
}

/// Joins items as `A`, `A and B`, or `A, B and C`.
fn listed(items: Vec<Markup>) -> Markup {
    html! {
        @for (index, item) in items.iter().enumerate() {
            @if index > 0 { @if index == items.len() - 1 { " and " } @else { ", " } }
            (item)
        }
    }
}

/// A batch arrives after its sending is recorded and before its receipt is, so these times enclose the delivery.
fn days(times_ms: Vec<u64>) -> String {
    let [first, last] = [times_ms.iter().min(), times_ms.iter().max()]
        .map(|time_ms| time_ms.and_then(|time_ms| day(*time_ms)).unwrap_or_else(|| "an impossible day".to_owned()));
    if first == last { format!("on {first}") } else { format!("between {first} and {last}") }
}

/// Returns `None` after the year 9999.
fn day(time_ms: u64) -> Option<String> {
    const YEAR_10000_MS: u64 = 253_402_300_800_000;
    let time = (time_ms < YEAR_10000_MS).then(|| utc(time_ms))?;
    let mut numbers = time.split(['-', 'T']).map_while(|digits| digits.parse::<usize>().ok());
    let [year, month, day] = [numbers.next()?, numbers.next()?, numbers.next()?];
    Some(format!("{day} {} {year}", MONTHS.get(month.checked_sub(1)?)?))
}

#[cfg(test)]
mod tests {
    use super::days;

    #[test]
    fn a_delivery_that_was_recorded_across_midnight_names_both_days() {
        assert_eq!(days(vec![0, 86_399_999]), "on 1 January 1970");
        assert_eq!(days(vec![86_400_000, 86_399_999]), "between 1 January 1970 and 2 January 1970");
        assert_eq!(days(vec![u64::MAX]), "on an impossible day");
    }
}
