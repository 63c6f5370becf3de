//! This module reports the status of an erasure.
//!
//! It lists who has destroyed their copies, who keeps them and why, and who has not responded.

use serde::Serialize;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use waybill_ledger::evidence::{LedgerSource, Level, SourceError};
use waybill_ledger::global::{GlobalLedger, StoreError};
use waybill_types::calendar::utc;
use waybill_types::{LedgerEntry, LedgerId, Offset, OrgId};

/// How many batches of an erasure are examined to find its senders.
const BATCHES_MAX: usize = 1000;

/// What an organisation has done with its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Copies {
    /// It has confirmed that it has no copies left.
    Destroyed,
    /// It has declared that it keeps them.
    Kept,
    /// It had copies and has not responded.
    Silent,
}

/// One organisation's response to an erasure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Answer {
    /// The name of the organisation that responded, or owes a response.
    pub organisation: String,
    /// What it has done.
    pub copies: Copies,
    /// When it responded, or since when a response has been due, in ISO 8601, UTC.
    pub since: String,
    /// The organisation's reason for keeping its copies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The responses to one erasure, which happened at the given time. Lists every organisation that has responded, or that
/// had copies according to the ledger.
pub fn answers(
    global: &GlobalLedger,
    ledger: LedgerId,
    offsets: RangeInclusive<Offset>,
    erased_ms: u64,
) -> Result<Vec<Answer>, SourceError> {
    let first = *offsets.start();
    let last = *offsets.end();
    let Some(mut all) = global.sent_from(ledger, first)? else { return Ok(Vec::new()) };
    all.base_offset = first;
    all.send.record_count = u32::try_from(last - first + 1).unwrap_or(u32::MAX);
    let senders = senders(global, ledger, first, last)?;
    let mut answers = Vec::new();
    for org in global.system().roster().organisations_ever() {
        let said = |level| -> Result<_, StoreError> {
            // Records in this range that were erased earlier have their own responses.
            let answers = global.covered(ledger, &all, level, org, usize::MAX)?;
            let covered: Offset = answers.iter().map(|said| said.last.min(last) - said.first.max(first) + 1).sum();
            Ok(answers.into_iter().max_by_key(|said| said.leaf_index).filter(|_| covered == last - first + 1))
        };
        // An organisation that first kept its copies may have destroyed them since.
        let (copies, since_ms, reason) = if let Some(said) = said(Level::Destroyed)? {
            (Copies::Destroyed, said.time_ms, None)
        } else if let Some(said) = said(Level::Kept)? {
            let leaf = global.view(ledger).signed_leaf(said.leaf_index)?.map(|signed| signed.leaf.entry);
            let reason = leaf.and_then(|said| if let LedgerEntry::Destroy(said) = said { said.kept } else { None });
            (Copies::Kept, said.time_ms, reason)
        } else if senders.contains(org) || !global.covered(ledger, &all, Level::Received, org, 1)?.is_empty() {
            (Copies::Silent, erased_ms, None)
        } else {
            continue;
        };
        answers.push(Answer { organisation: org.to_string(), copies, since: utc(since_ms), reason });
    }
    Ok(answers)
}

fn senders(
    global: &GlobalLedger,
    ledger: LedgerId,
    first: Offset,
    last: Offset,
) -> Result<BTreeSet<OrgId>, StoreError> {
    let erased = global.sent_pages(ledger, first..=last).page_size(BATCHES_MAX).next_page()?;
    Ok(erased.into_iter().map(|batch| batch.sender).collect())
}
