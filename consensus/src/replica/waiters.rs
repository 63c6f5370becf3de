//! Tracks our envelopes in flight, and the callers that wait for their entries.

use super::{Deferral, Executed, Submission};
use std::collections::VecDeque;
use tokio::sync::oneshot;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::{ClusterId, Envelope, NodeId, Signature};

/// Numbers our envelopes, and tracks the callers that wait for each entry.
#[derive(Debug)]
pub(super) struct Waiters {
    cluster: ClusterId,
    me: NodeId,
    incarnation: u64,
    next_number: u64,
    outstanding: VecDeque<Outstanding>,
}

#[derive(Debug)]
struct Outstanding {
    number: u64,
    waiting: Vec<Option<oneshot::Sender<Executed>>>,
    _deferrals: Vec<Deferral>,
}

impl Waiters {
    pub(super) fn new(cluster: ClusterId, me: NodeId, incarnation: u64) -> Self {
        Waiters { cluster, me, incarnation, next_number: 0, outstanding: VecDeque::new() }
    }

    /// How many envelopes are in flight.
    pub(super) fn outstanding(&self) -> usize {
        self.outstanding.len()
    }

    /// The number of the oldest envelope in flight.
    pub(super) fn oldest(&self) -> Option<u64> {
        debug_assert!(
            self.outstanding
                .front()
                .is_none_or(|first| first.number + self.outstanding.len() as u64 == self.next_number),
            "the envelopes in flight must be the newest ones, without gaps"
        );
        (!self.outstanding.is_empty()).then(|| self.next_number.saturating_sub(self.outstanding.len() as u64))
    }

    /// Abandons all envelopes in flight, and tells their callers that no outcome will come. Later envelopes use a new
    /// incarnation, since their numbers would otherwise follow a gap.
    pub(super) fn give_up(&mut self) {
        self.outstanding.clear();
        self.incarnation += 1;
        self.next_number = 0;
    }

    /// Follows the incarnation of our last executed envelope if it lies in the future. An earlier run whose clock was
    /// ahead has then left it behind, and replicas would ignore all of this run's envelopes, so we continue after it.
    /// Any other later incarnation is a clone's, and must not be overtaken.
    pub(super) fn follow_incarnation(&mut self, executed: u64, now_ms: u64) {
        if self.incarnation <= now_ms && now_ms < executed {
            self.continue_after(executed);
        }
    }

    /// Abandons all envelopes in flight, and gives the next ones a later incarnation than this.
    pub(super) fn continue_after(&mut self, incarnation: u64) {
        self.incarnation = self.incarnation.max(incarnation);
        self.give_up();
    }

    /// Tells those who wait for envelopes before this incarnation and number that no outcome will come.
    pub(super) fn give_up_before(&mut self, next: (u64, u64)) {
        self.outstanding.retain(|envelope| (self.incarnation, envelope.number) >= next);
    }

    /// Makes the next envelope of these submissions.
    pub(super) fn envelope(
        &mut self,
        mut submissions: Vec<Submission>,
        sign: impl FnOnce(&[u8]) -> Signature,
    ) -> Envelope {
        debug_assert!(!submissions.is_empty(), "an empty envelope has no outcome, and would stay outstanding");
        let _deferrals = submissions.iter_mut().filter_map(|submission| submission.deferral.take()).collect();
        let (entries, waiting) =
            submissions.into_iter().map(|submission| (submission.entry, Some(submission.outcome))).unzip();
        let number = self.next_number;
        self.next_number += 1;
        self.outstanding.push_back(Outstanding { number, waiting, _deferrals });
        Envelope::new(self.cluster, self.me, self.incarnation, number, entries, sign)
    }

    /// Sends an entry's outcome to its caller. Envelopes of one origin execute in the order of their numbers.
    pub(super) fn resolve(&mut self, header: &EnvelopeHeader, index: u32, executed: Executed) {
        if header.origin != self.me || header.incarnation != self.incarnation {
            return;
        }
        while self.outstanding.front().is_some_and(|first| first.number < header.number) {
            self.outstanding.pop_front();
        }
        let Some(first) = self.outstanding.front_mut().filter(|first| first.number == header.number) else { return };
        if let Some(waiting) = first.waiting.get_mut(index as usize).and_then(Option::take) {
            // The caller may have given up.
            let _ = waiting.send(executed);
        }
        if index as usize + 1 == first.waiting.len() {
            self.outstanding.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::entry::Commit;
    use waybill_types::{Digest, LedgerEntry, Outcome};

    fn submission() -> (Submission, oneshot::Receiver<Executed>) {
        Submission::new(LedgerEntry::Commit(Commit { group: Digest::ZERO, offset: 1 }))
    }

    #[test]
    fn each_waiter_hears_of_its_own_entry_and_the_envelope_is_then_forgotten() {
        let mut waiters = Waiters::new(ClusterId(Digest::ZERO), NodeId(1), 7);
        let (first, mut first_executed) = submission();
        let (second, mut second_executed) = submission();
        let envelope = waiters.envelope(vec![first, second], |_| Signature([0; 64]));
        let at = |time_ms| Executed { outcome: Outcome::Recorded, time_ms };
        waiters.resolve(&envelope.header, 0, at(1));
        assert_eq!(waiters.outstanding(), 1);
        waiters.resolve(&envelope.header, 1, at(2));
        assert_eq!(waiters.outstanding(), 0);
        assert_eq!(first_executed.try_recv(), Ok(at(1)));
        assert_eq!(second_executed.try_recv(), Ok(at(2)));
    }

    #[test]
    fn what_was_given_up_is_told_and_what_follows_begins_anew() {
        let mut waiters = Waiters::new(ClusterId(Digest::ZERO), NodeId(1), 7);
        let (one, mut executed) = submission();
        waiters.envelope(vec![one], |_| Signature([0; 64]));
        waiters.give_up();
        assert_eq!(executed.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        let next = waiters.envelope(vec![submission().0], |_| Signature([0; 64])).header;
        assert_eq!((next.incarnation, next.number, waiters.outstanding()), (8, 0, 1));
    }

    #[test]
    fn an_incarnation_from_the_future_is_overtaken_and_a_clones_is_not() {
        let mut waiters = Waiters::new(ClusterId(Digest::ZERO), NodeId(1), 7);
        let mut next_after = |executed, now_ms| {
            waiters.follow_incarnation(executed, now_ms);
            let header = waiters.envelope(vec![submission().0], |_| Signature([0; 64])).header;
            (header.incarnation, header.number, waiters.outstanding())
        };
        assert_eq!(next_after(9, 10), (7, 0, 1));
        assert_eq!(next_after(1000, 10), (1001, 0, 1));
        assert_eq!(next_after(1001, 11), (1001, 1, 2));
        assert_eq!(next_after(1002, 12), (1001, 2, 3));
    }

    #[test]
    fn another_nodes_envelope_and_an_earlier_incarnation_resolve_nothing() {
        let mut waiters = Waiters::new(ClusterId(Digest::ZERO), NodeId(1), 7);
        let (one, mut executed) = submission();
        let mut header = waiters.envelope(vec![one], |_| Signature([0; 64])).header;
        header.incarnation = 6;
        waiters.resolve(&header, 0, Executed { outcome: Outcome::Recorded, time_ms: 0 });
        assert!(executed.try_recv().is_err());
        assert_eq!(waiters.outstanding(), 1);
    }
}
