//! Computes the digests of batches from our copies, and puts them on the ledger.

use super::{RoundError, Signer};
use crate::ledgers::submit_when_ready;
use crate::turns::{RECORD_ROOTS, Share};
use metrics::counter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::Verified;
use waybill_consensus::replica::SubmitError;
use waybill_ledger::evidence::RecordTree;
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::authorise_sender;
use waybill_protocol::batch::read_within;
use waybill_types::entry::RecordRoots;
use waybill_types::receive::ReceivedBatch;
use waybill_types::{Digest, LedgerEntry, Offset, Outcome};

/// One turn takes batches of up to this many stored bytes, unless the first alone is larger.
const TURN_BYTES_MAX: u64 = 4 << 20;
/// How long to wait for payloads that another of our nodes holds.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// What has become of the batches of one round.
#[derive(Default)]
pub(super) struct Signed {
    /// The entries, which the ledger has executed.
    pub entries: Vec<RecordRoots>,
    /// The first offsets of the batches of which our nodes have no readable copy now, such as a sealed batch whose key
    /// is yet to come.
    pub missed: Vec<Offset>,
}

/// What we can sign for one payload.
struct Computed {
    batch: ReceivedBatch,
    revision: u32,
    /// `None` if the records cannot be read, or are beyond the limits of a tree.
    digest: Option<Digest>,
}

impl Signer {
    /// Signs for these batches, which ascend, and waits until the ledger has executed the entries.
    pub(super) async fn sign(&self, mut batches: &[Arc<BatchEntry>]) -> Result<Signed, RoundError> {
        let mut signed = Signed::default();
        while let Some(of_turn) = batches.split_off(..in_one_turn(batches)).filter(|of_turn| !of_turn.is_empty()) {
            for (entry, computed) in of_turn.iter().zip(self.compute(of_turn).await?) {
                match computed {
                    Some(computed) => self.add_to(&mut signed.entries, computed)?,
                    None => signed.missed.push(entry.base_offset),
                }
            }
        }
        let mut outcomes = Vec::new();
        for roots in &signed.entries {
            outcomes.push(submit_when_ready(&self.replica, || LedgerEntry::RecordRoots(roots.clone())).await?);
        }
        // No time limit is needed, because the replica resends its envelopes until it stops.
        for (roots, outcome) in signed.entries.iter().zip(outcomes) {
            let outcome = outcome.await.map_err(|_| SubmitError::Stopped)?.outcome;
            if outcome != Outcome::Recorded {
                tracing::info!(roots.first, roots.last, ?outcome, "the ledger has refused our roots over records");
            }
        }
        Ok(signed)
    }

    /// Adds a batch to the last of these entries, or to a new one.
    fn add_to(
        &self,
        entries: &mut Vec<RecordRoots>,
        Computed { batch, revision, digest }: Computed,
    ) -> Result<(), RoundError> {
        let result = if digest.is_some() { "signed" } else { "unreadable" };
        counter!("waybill_record_roots_total", "result" => result).increment(1);
        match entries.last_mut() {
            Some(roots) if revision == 0 && self.can_extend(roots, batch.first)? => {
                roots.last = batch.last;
                roots.digests.extend(digest);
            }
            _ => entries.push(RecordRoots {
                first: batch.first,
                last: batch.last,
                revision,
                digests: Vec::from_iter(digest),
            }),
        }
        Ok(())
    }

    /// Whether an entry can go on with the batch at `next`. The index keeps only the first entry that covers an offset,
    /// so an entry must not span a batch for which we may sign later.
    fn can_extend(&self, roots: &RecordRoots, next: Offset) -> Result<bool, RoundError> {
        let between = roots.last + 1..next;
        if roots.revision > 0 || roots.digests.len() == RecordRoots::DIGESTS_MAX {
            return Ok(false);
        }
        if between.is_empty() {
            return Ok(true);
        }
        // Markers and batches of one record never get a root. Looking through a long run of them would cost more than a
        // new entry does.
        if between.end - between.start > RecordRoots::DIGESTS_MAX as Offset {
            return Ok(false);
        }
        for page in self.replica.reader.pages(between) {
            if page?.iter().any(|entry| entry.send.record_count > 1) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads and hashes batches of one sender in that sender's turn. An item is `None` if we have no readable copy now.
    async fn compute(&self, batches: &[Arc<BatchEntry>]) -> Result<Vec<Option<Computed>>, RoundError> {
        let org = self.node.org();
        let share = Share::of(self.replica.ledger.topic, &batches[0].sender, org);
        let turn = RECORD_ROOTS.wait(share).await.map_err(|_| RoundError::NotComputed)?;
        let config = self.replica.reader.config().ok_or(RoundError::NotComputed)?;
        // A batch that we may not read now counts as missed, since a hold or a quarantine can end.
        let permits: Vec<_> = batches.iter().filter_map(|entry| authorise_sender(&config, org, entry).ok()).collect();
        let copies = self.connector.own_copies(&permits, None, Instant::now() + READ_TIMEOUT).await;
        let mut payloads = BTreeMap::new();
        for (permit, copy) in permits.iter().zip(copies) {
            let offset = permit.entry().base_offset;
            match copy {
                Ok(payload) => payloads.extend(payload.map(|payload| (offset, payload))),
                Err(error) => tracing::debug!(offset, %error, "our copy cannot be read now, so its root waits"),
            }
        }
        let batches = batches.to_vec();
        let hashing = move || batches.iter().map(|entry| computed(entry, payloads.get(&entry.base_offset)?)).collect();
        turn.run(hashing).await.map_err(|_| RoundError::NotComputed)
    }
}

/// Returns how many of these batches one turn takes. They are of one sender.
fn in_one_turn(batches: &[Arc<BatchEntry>]) -> usize {
    let mut bytes = 0;
    let fitting = batches.iter().take(RecordRoots::DIGESTS_MAX).take_while(|entry| {
        let is_first = bytes == 0;
        bytes += u64::from(entry.size_bytes_max());
        is_first || bytes <= TURN_BYTES_MAX && entry.sender == batches[0].sender
    });
    fitting.count()
}

/// Hashes our copy of a batch, which may be an earlier form than the ledger's. Returns `None` if it is a later one,
/// because the batch has been rewritten since its entry was read.
fn computed(entry: &BatchEntry, payload: &Verified) -> Option<Computed> {
    let revision = entry.all_versions().position(|version| version.commitment == payload.commitment())?;
    let batch = entry.received(revision)?;
    let opening = payload.opening();
    // A batch that no receipt could show whole gets no root, so that both kinds of receipt always agree.
    let records = read_within(&opening.batch, RecordTree::ITEMS_MAX, RecordTree::BYTES_MAX).ok().filter(|records| {
        records.is_sorted_by(|left, right| left.offset < right.offset)
            && records.iter().all(|record| (0..=batch.last - batch.first).contains(&record.offset))
    });
    let digest = records.map(|records| RecordTree::new(&opening, &records).digest(&batch));
    Some(Computed { batch, revision: revision as u32, digest })
}
