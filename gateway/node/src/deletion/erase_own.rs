//! Erases our own copies of batches when the removal of an organisation has put their ledger out of reach.
//!
//! Such an erasure is recorded on the organisation ledger, so all our nodes and backups carry it out, and no partner
//! hears of it. Batches are erased whole, because a rewritten batch would need a new commitment on the partition's
//! ledger.

use super::erase::{EraseError, check_reason};
use crate::ledgers::Ledgers;
use crate::own_batches;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use waybill_ledger::organisation::own_erasures::OwnErasure;
use waybill_ledger::organisation::{Answer, Command};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::Topic;
use waybill_types::{LedgerId, Offset, OrgId};

/// Whether erasing our own copies is the only way to erase these offsets.
///
/// That is so if the ledger would not take the erasure from us because of a removal: of our organisation, of the
/// topic's owner, of all the senders, or of too many replicas.
pub async fn is_the_only_way(
    ledgers: &Ledgers,
    topic: &Topic,
    ledger: LedgerId,
    offsets: &RangeInclusive<Offset>,
) -> Result<bool, EraseError> {
    let node = &ledgers.consensus;
    let system = ledgers.system();
    let roster = system.roster();
    if system.is_at_home(topic.id) || roster.organisations_ever().all(|org| !roster.has_left(org)) {
        return Ok(system.is_left_behind(topic.id));
    }
    let mut senders = BTreeSet::<OrgId>::new();
    visit(ledgers, ledger, offsets.clone(), |entry| _ = senders.insert(entry.sender.clone())).await?;
    let replicas = node.global().membership_of(ledger);
    let has_lost_orderers = replicas.is_some_and(|it| !it.has_quorum(|member| !roster.has_left(&member.org)));
    let has_lost_senders = !senders.is_empty() && senders.iter().all(|sender| roster.has_left(sender));

    let is_entitled = topic.owner == ledgers.org || senders.iter().all(|sender| *sender == ledgers.org);
    let is_followed = system.topic(topic.id).is_some() && node.replica(ledger).is_some_and(|it| node.follows(&it));
    let has_lost_partner = roster.has_left(&topic.owner) || has_lost_senders;
    Ok(roster.are_we_removed() || has_lost_orderers || has_lost_partner && !(is_entitled && is_followed))
}

/// Erases our copies of the batches or files that have these offsets. Returns the range from the first to the last
/// erased offset.
pub async fn erase(
    ledgers: &Ledgers,
    ledger: LedgerId,
    offsets: RangeInclusive<Offset>,
    reason: &str,
) -> Result<RangeInclusive<Offset>, EraseError> {
    check_reason(reason)?;
    // A removed organisation stays under the rules that it had, so the releases of its own nodes decide instead.
    let node = &ledgers.consensus;
    let system = ledgers.system();
    let all_know =
        || node.rules().nodes.iter().all(|it| it.about.as_ref().is_some_and(|it| it.rules.know_own_erasures()));
    let is_known = system.rules().know_own_erasures() || system.roster().are_we_removed() && all_know();
    if !is_known {
        return Err(EraseError::RulesTooOld);
    }
    let ranges = whole_batches(ledgers, ledger, &offsets).await?;
    let (Some((first, _)), Some((_, last))) = (ranges.first().copied(), ranges.last().copied()) else {
        return Err(EraseError::NoBatch);
    };
    let erasure = OwnErasure { ledger, ranges, time_ms: ledgers.now_ms(), reason: reason.to_owned() };
    match ledgers.write_organisation(Command::EraseOwn(erasure)).await {
        Ok(Answer::ErasedOwn(true)) => Ok(first..=last),
        Ok(_) => Err(EraseError::TooManyErasures),
        Err(_) => Err(EraseError::NotRecorded),
    }
}

/// The batches with these offsets, and all other pieces of their files, as ascending ranges.
async fn whole_batches(
    ledgers: &Ledgers,
    ledger: LedgerId,
    offsets: &RangeInclusive<Offset>,
) -> Result<Vec<(Offset, Offset)>, EraseError> {
    let mut ranges = Vec::new();
    let mut files = BTreeSet::new();
    let mut splits_ours = false;
    visit(ledgers, ledger, offsets.clone(), |entry| {
        let is_split = !offsets.contains(&entry.base_offset) || !offsets.contains(&entry.last_offset());
        splits_ours |= is_split && entry.sender == ledgers.org;
        files.extend(entry.file());
        add(&mut ranges, entry);
    })
    .await?;
    // An ordinary erasure takes our own records one by one, so an operator would not expect to lose their neighbours.
    if let Some((first, last)) = ranges.first().zip(ranges.last()).filter(|_| splits_ours) {
        return Err(EraseError::OnlyWhole(first.0..=last.1));
    }
    if let Some(first) = files.first().copied() {
        ranges.clear();
        let is_piece = |entry: &BatchEntry| entry.file().is_some_and(|file| files.contains(&file));
        visit(ledgers, ledger, first..=Offset::MAX, |entry| {
            if is_piece(entry) {
                add(&mut ranges, entry);
            }
        })
        .await?;
    }
    Ok(ranges)
}

fn add(ranges: &mut Vec<(Offset, Offset)>, entry: &BatchEntry) {
    match ranges.last_mut() {
        Some((_, last)) if *last + 1 == entry.base_offset => *last = entry.last_offset(),
        _ => ranges.push((entry.base_offset, entry.last_offset())),
    }
}

/// Calls `see` for each batch that has any of these offsets, in order.
async fn visit(
    ledgers: &Ledgers,
    ledger: LedgerId,
    offsets: RangeInclusive<Offset>,
    mut see: impl FnMut(&Arc<BatchEntry>),
) -> Result<(), EraseError> {
    for page in own_batches::pages(&ledgers.consensus, ledger, offsets) {
        page?.iter().filter(|entry| !entry.is_marker()).for_each(&mut see);
        tokio::task::yield_now().await;
    }
    Ok(())
}
