//! Erases the organisation's own copies of batches, where a removal has made an erasure on their ledger impossible.
//!
//! It is recorded on the organisation's ledger, so all its nodes and backups follow, and no partner hears of it. A rewritten batch needs
//! a new commitment on its ledger, so batches go whole.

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

/// Whether these offsets can only be erased here: we have been removed, or their owner or all their senders have, and the ledger
/// would not take the erasure from us.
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
        return Ok(system.is_frozen(topic.id));
    }
    let mut senders = BTreeSet::<OrgId>::new();
    visit(ledgers, ledger, offsets.clone(), |entry| _ = senders.insert(entry.sender.clone())).await?;
    let replicas = node.global().membership_of(ledger);
    let has_lost_orderers = replicas.is_some_and(|it| !it.has_quorum(|member| !roster.has_left(&member.org)));
    let has_lost_senders = !senders.is_empty() && senders.iter().all(|sender| roster.has_left(sender));

    let is_entitled = topic.owner == ledgers.org || senders.iter().all(|sender| *sender == ledgers.org);
    let is_followed = system.topic(topic.id).is_some() && node.replica(ledger).is_some_and(|it| node.follows(&it));
    let has_lost_partner = roster.has_left(&topic.owner) || has_lost_senders;
    Ok(roster.is_alone() || has_lost_orderers || has_lost_partner && !(is_entitled && is_followed))
}

/// Erases our copies of the batches or files that have these offsets. Returns the first and the last offset of those.
pub async fn erase(
    ledgers: &Ledgers,
    ledger: LedgerId,
    offsets: RangeInclusive<Offset>,
    reason: &str,
) -> Result<RangeInclusive<Offset>, EraseError> {
    check_reason(reason)?;
    // A removed organisation stays under the rules that it had, so there its own nodes' releases decide.
    let node = &ledgers.consensus;
    let system = ledgers.system();
    let all_know =
        || node.rules().nodes.iter().all(|it| it.about.as_ref().is_some_and(|it| it.rules.know_own_erasures()));
    let is_known = system.rules().know_own_erasures() || system.roster().is_alone() && all_know();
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
    // On a ledger our own records go one by one, so an operator does not expect to lose their neighbours.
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

/// Shows each batch that has any of these offsets, in order.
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
