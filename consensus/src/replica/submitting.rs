//! Our node's own transactions: groups them into signed envelopes, paces these, and answers the submitters.

use super::waiters::Waiters;
use super::{Executed, Submission, bytes_if_large};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_ledger::identity::Identity;
use waybill_ledger::partition::Applied;
use waybill_types::{Envelope, PublicKey, Rules};

/// While fewer envelopes than this are outstanding, the next one leaves without waiting to fill up. Each costs every replica
/// signatures and syncs, so envelopes must grow with the load.
const ENVELOPES_AT_ONCE: usize = 2;
/// Beyond that, an envelope leaves when it is full, or this long after the one before.
const ENVELOPE_INTERVAL: Duration = Duration::from_millis(3);
/// An envelope takes nothing more when its large transactions have so many bytes: with another one of the largest, and as many small ones
/// as there can be, it still fits into a block.
const LARGE_BYTES_MAX: usize = 64 << 10;
/// At this many outstanding envelopes, submissions wait in their queue.
const ENVELOPES_OUTSTANDING_MAX: usize = 8;

/// Makes envelopes, and knows who waits for the outcomes.
pub(super) struct Submitting {
    identity: Arc<Identity>,
    /// The key with which the ledger verifies our envelopes.
    known_as: PublicKey,
    envelope_transactions_max: usize,
    last_envelope: Instant,
    waiters: Waiters,
}

impl Submitting {
    pub(super) fn new(
        identity: Arc<Identity>,
        known_as: PublicKey,
        envelope_transactions_max: usize,
        waiters: Waiters,
    ) -> Self {
        Submitting { identity, known_as, envelope_transactions_max, last_envelope: Instant::now(), waiters }
    }

    /// Whether the next envelope may leave, given how many transactions wait.
    pub(super) fn is_due(&self, waiting: usize) -> bool {
        let outstanding = self.waiters.outstanding();
        let is_full = waiting >= self.envelope_transactions_max;
        let due = outstanding < ENVELOPES_AT_ONCE || is_full || self.last_envelope.elapsed() >= ENVELOPE_INTERVAL;
        due && outstanding < ENVELOPES_OUTSTANDING_MAX
    }

    /// When the next envelope may leave, if it only has to wait for the interval to pass.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let held_back = ENVELOPES_AT_ONCE..ENVELOPES_OUTSTANDING_MAX;
        let due = self.last_envelope + ENVELOPE_INTERVAL;
        (held_back.contains(&self.waiters.outstanding()) && Instant::now() < due).then_some(due)
    }

    /// Makes an envelope of the transactions that wait, up to its limit. Those that the ledger's rules do not know yet are dropped, which
    /// tells their submitters: once an envelope has its number, all later ones wait for it.
    pub(super) fn envelope(
        &mut self,
        first: Submission,
        more: &mut mpsc::Receiver<Submission>,
        rules: Rules,
    ) -> Option<Envelope> {
        let mut bytes = bytes_if_large(&first.transaction);
        let mut submissions = vec![first];
        while submissions.len() < self.envelope_transactions_max && bytes < LARGE_BYTES_MAX {
            let Ok(submission) = more.try_recv() else { break };
            bytes += bytes_if_large(&submission.transaction);
            submissions.push(submission);
        }
        submissions.retain(|submission| rules.allow(&submission.transaction));
        if submissions.is_empty() {
            return None;
        }
        let envelope = self.waiters.envelope(submissions, |preimage| self.identity.sign_as(&self.known_as, preimage));
        self.last_envelope = Instant::now();
        Some(envelope)
    }

    /// Tells submitters the outcomes of their transactions in a block.
    pub(super) fn on_applied(&mut self, applied: &Applied) {
        for (header, index, outcome) in applied.answers() {
            self.waiters.resolve(header, index, Executed { outcome, time_ms: applied.header.time_ms });
        }
    }

    /// Blocks were skipped, after which the ledger expects this incarnation and number from us. Earlier outcomes will never be known.
    pub(super) fn on_skipped(&mut self, next: (u64, u64)) {
        self.waiters.give_up_before(next);
    }

    /// This node can no longer have anything executed: tells all submitters that no outcome will come.
    pub(super) fn give_up(&mut self) {
        self.waiters.give_up();
    }

    /// The ledger verifies our envelopes with this key from now on. If it has changed, signs those under way again.
    pub(super) fn sign_as<'a>(&mut self, known_as: PublicKey, underway: impl Iterator<Item = &'a mut Envelope>) {
        if known_as == self.known_as || !self.identity.has(&known_as) {
            return;
        }
        self.known_as = known_as;
        for envelope in underway.filter(|envelope| envelope.header.origin == self.identity.node) {
            envelope.signature = self.identity.sign_as(&known_as, &envelope.header.preimage());
        }
    }
}
