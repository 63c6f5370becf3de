//! Submits our node's own entries.
//!
//! It groups them into signed envelopes, paces the envelopes, and tells the submitters the outcomes.

use super::refill::{self, Refill};
use super::turns::Turn;
use super::waiters::Waiters;
use super::{Executed, Submission, bytes_if_large};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_identity::Identity;
use waybill_ledger::partition::Applied;
use waybill_types::entry::SystemChange;
use waybill_types::{Envelope, LedgerEntry, NetworkChange, Origins, PublicKey, Rules, Takeover};

/// The longest turn on an idle machine. A turn normally ends when our envelopes are executed, while the next envelope
/// fills up. The limit lets envelopes overlap when rounds are slow, as between continents, and keeps a partition
/// without a quorum from blocking others.
const TURN: Duration = Duration::from_millis(10);
/// On a busy machine more blocks only slow each other down, so a turn may last this many times the node's own delay.
const TURN_DELAYS: u32 = 8;
/// The longest turn on a busy machine.
const TURN_MAX: Duration = Duration::from_millis(40);
/// The most entries in one envelope.
const ENTRIES_MAX: usize = 1024;
/// An envelope is full once its large entries reach this size. It then still fits in a block with one more
/// entry of the maximum size and the maximum number of small ones.
const LARGE_BYTES_MAX: usize = 64 << 10;
/// At this many outstanding envelopes, submissions wait in their queue.
const ENVELOPES_OUTSTANDING_MAX: usize = 8;
/// When the replicas are far away, the outstanding envelopes are spread over this many round trips, which is how long
/// one envelope takes to execute. If they were sent as they came, all would go out early in that time, and later
/// entries would wait until its end.
const ROUND_TRIPS: u32 = 2;
/// Up to this many outstanding envelopes are not spread, so that a batch does not wait behind a report of the
/// connector.
const UNSPREAD_MAX: usize = 2;

/// Builds envelopes, and tracks the callers that wait for outcomes.
pub(super) struct Submitting {
    identity: Arc<Identity>,
    /// The key with which the ledger verifies our envelopes.
    known_as: PublicKey,
    /// The entries for the next envelope.
    gathered: Vec<Submission>,
    large_bytes: usize,
    /// The current turn and its deadline.
    turn: Option<(Turn, Instant)>,
    /// When the next envelope is due, if they are spread.
    spread_to: Instant,
    /// How many entries the next envelope waits for if none is outstanding, and until when.
    expected: (usize, Instant),
    refill: Refill,
    waiters: Waiters,
}

impl Submitting {
    pub(super) fn new(identity: Arc<Identity>, known_as: PublicKey, waiters: Waiters, refill: Refill) -> Self {
        Submitting {
            identity,
            known_as,
            gathered: Vec::new(),
            large_bytes: 0,
            turn: None,
            spread_to: Instant::now(),
            expected: (0, Instant::now()),
            refill,
            waiters,
        }
    }

    /// Whether the next envelope is full.
    pub(super) fn is_full(&self) -> bool {
        self.gathered.len() >= ENTRIES_MAX || self.large_bytes >= LARGE_BYTES_MAX
    }

    pub(super) fn oldest_unanswered(&self) -> Option<u64> {
        self.waiters.oldest()
    }

    /// Adds the entries that wait to the next envelope, up to its limit.
    pub(super) fn gather(&mut self, first: Submission, more: &mut mpsc::Receiver<Submission>) {
        for submission in std::iter::once(first).chain(std::iter::from_fn(|| more.try_recv().ok())) {
            self.large_bytes += bytes_if_large(&submission.entry);
            self.gathered.push(submission);
            if self.is_full() {
                break;
            }
        }
    }

    /// When the next envelope should ask for a turn, unless something happens first.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        let (expected, expected_by) = self.expected;
        match self.waiters.outstanding() {
            _ if self.gathered.is_empty() => None,
            ENVELOPES_OUTSTANDING_MAX.. => None,
            _ if self.is_full() => Some(now),
            0 if self.gathered.len() < expected => Some(expected_by),
            ..UNSPREAD_MAX => self.turn_ends_at().or(Some(now)),
            _ => Some(self.turn_ends_at().unwrap_or(now).max(self.spread_to)),
        }
    }

    /// Starts a turn, in which the next envelope may be sent. `own_delay` is how long work waits in this node, and
    /// `round_trip` is the round trip to a quorum of the replicas.
    pub(super) fn begin_turn(&mut self, turn: Turn, own_delay: Duration, round_trip: Duration) {
        self.spread_to = Instant::now() + round_trip * ROUND_TRIPS / ENVELOPES_OUTSTANDING_MAX as u32;
        self.turn = Some((turn, Instant::now() + (own_delay * TURN_DELAYS).clamp(TURN, TURN_MAX)));
    }

    pub(super) fn turn_ends_at(&self) -> Option<Instant> {
        self.turn.as_ref().map(|(_, ends_at)| *ends_at)
    }

    pub(super) fn end_turn_if_over(&mut self, now: Instant) {
        self.turn.take_if(|(_, ends_at)| *ends_at <= now || self.waiters.outstanding() == 0);
    }

    /// Empties the next envelope.
    pub(super) fn take_gathered(&mut self) -> Vec<Submission> {
        self.large_bytes = 0;
        std::mem::take(&mut self.gathered)
    }

    /// Builds an envelope from the collected entries. Those that the ledger's rules do not allow yet are dropped,
    /// which notifies their submitters. They must not be numbered, because a refused envelope would block all later
    /// ones.
    pub(super) fn envelope(&mut self, rules: Rules) -> Option<Envelope> {
        let mut submissions = self.take_gathered();
        submissions.retain(|submission| rules.allow(&submission.entry));
        if submissions.is_empty() {
            return None;
        }
        Some(self.waiters.envelope(submissions, |preimage| self.identity.sign_as(&self.known_as, preimage)))
    }

    /// Abandons the entries that the lost replicas have not sequenced, and returns the envelope of the takeover.
    pub(super) fn begin_anew(&mut self, takeover: Box<Takeover>, changes: Vec<NetworkChange>) -> Envelope {
        self.waiters.give_up();
        self.known_as = takeover.successor.key;
        let changes = changes.into_iter().map(|change| LedgerEntry::System(SystemChange::ChangeNetwork(change)));
        let entries = std::iter::once(LedgerEntry::TakeOver(takeover)).chain(changes);
        let submissions = entries.map(|entry| Submission::new(entry).0);
        self.waiters.envelope(submissions.collect(), |preimage| self.identity.sign_as(&self.known_as, preimage))
    }

    /// Tells submitters the outcomes of their entries in a block.
    pub(super) fn on_applied(&mut self, applied: &Applied) {
        let ours = applied.entries.iter().filter(|entry| entry.origin == self.identity.node);
        if let Some((answered, until)) = self.refill.expect(ours.map(|entry| entry.send.size_bytes)) {
            self.expected = ((answered + self.gathered.len()).min(refill::BATCHES_MAX), until);
        }
        for (header, index, outcome) in applied.answers() {
            self.waiters.resolve(header, index, Executed { outcome, time_ms: applied.header.time_ms });
        }
    }

    /// Abandons the envelopes that were in skipped blocks, since their outcomes will never be known. `next` is the
    /// incarnation and number that the ledger now expects from us.
    pub(super) fn on_skipped(&mut self, next: (u64, u64)) {
        self.waiters.give_up_before(next);
    }

    /// See [`Waiters::follow_incarnation`].
    pub(super) fn follow_incarnation(&mut self, origins: &Origins, now_ms: u64) {
        self.waiters.follow_incarnation(origins.next_of(self.identity.node).0, now_ms);
    }

    /// See [`Waiters::continue_after`].
    pub(super) fn continue_after(&mut self, incarnation: u64) {
        self.waiters.continue_after(incarnation);
    }

    /// Tells all submitters that no outcome will come, because this node can no longer get anything executed.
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
