//! Holds the envelopes that wait for execution: our own, those that others complained about, and those sent to us as
//! primary.

use crate::config::Limits;
use crate::pauses::Pauses;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;
use waybill_types::envelope::EnvelopeHeader;
use waybill_types::{Envelope, NodeId, Origins};

/// An upper bound on the size of an encoded body without its envelopes.
pub(crate) const BODY_FRAME_BYTES: usize = 32;

/// The unexecuted envelopes of each origin.
#[derive(Debug, Default)]
pub(crate) struct Submissions {
    queues: BTreeMap<NodeId, Queue>,
    /// The origin whose turn it is to come first in a body.
    turn: Option<NodeId>,
    /// The origins that are currently throttled.
    pub pauses: Pauses,
}

/// One origin's unexecuted envelopes, of one incarnation.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    incarnation: u64,
    waiting: BTreeMap<u64, PendingEnvelope>,
    bytes: usize,
    /// When to complain to all replicas about the envelopes that we are responsible for.
    pub complain_at: Option<u64>,
    /// When to wish for another view because the primary has not sequenced the next envelope.
    pub expire_at: Option<u64>,
    /// The last envelope that the primary owed when its view began.
    backlog: Option<u64>,
}

/// An unexecuted envelope, with its encoded size and how it reached us.
#[derive(Debug)]
pub(crate) struct PendingEnvelope {
    pub envelope: Envelope,
    pub bytes: usize,
    /// Whether our own shell submitted it, which makes us responsible for getting it executed.
    pub ours: bool,
    /// Whether it was sent to all replicas. If so, it must execute within the view timeout.
    pub complained: bool,
}

/// The result of receiving an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// It is new.
    New,
    /// We already hold it.
    Known,
    /// It was executed, or its incarnation has ended.
    Stale,
    /// It is refused, for this reason.
    Refused(&'static str),
}

impl Submissions {
    /// Checks whether an envelope would be accepted, before its signature is verified.
    pub(crate) fn judge(&self, header: &EnvelopeHeader, bytes: usize, done: &Origins, limits: &Limits) -> Taken {
        if bytes + BODY_FRAME_BYTES > limits.body_bytes {
            return Taken::Refused("larger than a body may be");
        }
        let (incarnation, next) = done.next_of(header.origin);
        if (header.incarnation, header.number) < (incarnation, next) {
            return Taken::Stale;
        }
        let first = if header.incarnation == incarnation { next } else { 0 };
        if header.number - first >= limits.origin_envelopes as u64 {
            return Taken::Refused("too far ahead of what is executed");
        }
        let queue = self.queues.get(&header.origin);
        if queue.is_some_and(|queue| header.incarnation < queue.incarnation) {
            return Taken::Stale;
        }
        let queue = queue.filter(|queue| queue.incarnation == header.incarnation);
        if let Some(known) = queue.and_then(|queue| queue.waiting.get(&header.number)) {
            let same = known.envelope.header == *header;
            return if same {
                Taken::Known
            } else {
                Taken::Refused("its origin has signed another one of this number")
            };
        }
        // Refuse gaps. Otherwise an origin could make a correct primary wait for a number that never comes, while the
        // backups wait for another incarnation that the origin has shown only to them.
        let follows = queue.is_some_and(|queue| queue.waiting.contains_key(&header.number.wrapping_sub(1)));
        if header.number != first && !follows {
            return Taken::Refused("its predecessor is not known");
        }
        if queue.is_some_and(|queue| queue.bytes + bytes > limits.origin_bytes) {
            return Taken::Refused("too many bytes of its origin wait");
        }
        Taken::New
    }

    /// Stores a verified envelope that [`Submissions::judge`] found to be new or known. A new incarnation replaces the
    /// previous one.
    pub(crate) fn insert(&mut self, envelope: Envelope, bytes: usize, ours: bool, complained: bool) {
        let header = envelope.header;
        let queue = self.queues.entry(header.origin).or_default();
        if header.incarnation > queue.incarnation {
            *queue = Queue { incarnation: header.incarnation, ..Queue::default() };
        }
        match queue.waiting.entry(header.number) {
            Entry::Occupied(mut known) => {
                known.get_mut().ours |= ours;
                known.get_mut().complained |= complained;
            }
            Entry::Vacant(place) => {
                queue.bytes += bytes;
                place.insert(PendingEnvelope { envelope, bytes, ours, complained });
            }
        }
    }

    /// Drops an origin's executed envelopes and those that can no longer execute, and restarts its timers.
    pub(crate) fn on_executed(&mut self, origin: NodeId, done: &Origins) {
        let Some(queue) = self.queues.get_mut(&origin) else { return };
        let (incarnation, next) = done.next_of(origin);
        if queue.incarnation < incarnation {
            self.queues.remove(&origin);
            return;
        }
        if queue.incarnation == incarnation {
            let rest = queue.waiting.split_off(&next);
            let progress = !queue.waiting.is_empty();
            queue.bytes -= queue.waiting.values().map(|waiting| waiting.bytes).sum::<usize>();
            queue.waiting = rest;
            if progress {
                queue.complain_at = None;
                queue.expire_at = None;
            }
        }
        if queue.waiting.is_empty() {
            self.queues.remove(&origin);
        }
    }

    /// Updates every origin after the ledger was synced.
    pub(crate) fn on_synced(&mut self, done: &Origins) {
        let origins: Vec<NodeId> = self.queues.keys().copied().collect();
        for origin in origins {
            self.on_executed(origin, done);
        }
    }

    /// Drops the envelopes of every origin for which `stays` returns false.
    pub(crate) fn retain(&mut self, stays: impl Fn(NodeId) -> bool) {
        self.queues.retain(|origin, _| stays(*origin));
    }

    /// Whether [`Submissions::next_batch`] would find nothing.
    pub(crate) fn is_empty_after(&self, tip: &Origins, now: u64) -> bool {
        let waits = |origin: &NodeId| self.pauses.until(*origin, now).is_some();
        !self.queues.iter().any(|(origin, queue)| !waits(origin) && queue.following(*origin, tip).next().is_some())
    }

    /// The envelopes that may follow `tip`, up to the limits, each origin's in order. Origins take turns to come first,
    /// so that a busy one cannot starve the others.
    pub(crate) fn next_batch(
        &mut self,
        tip: &Origins,
        now: u64,
        bytes_limit: usize,
        count_limit: usize,
    ) -> Vec<Envelope> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let turn = self.turn.unwrap_or(NodeId(0));
        let rotated = self.queues.range(turn..).chain(self.queues.range(..turn));
        for (origin, queue) in rotated.filter(|(origin, _)| self.pauses.until(**origin, now).is_none()) {
            for waiting in queue.following(*origin, tip) {
                if batch.len() >= count_limit || bytes + waiting.bytes > bytes_limit {
                    break;
                }
                bytes += waiting.bytes;
                batch.push(waiting.envelope.clone());
            }
        }
        let after = NodeId(turn.0.saturating_add(1));
        self.turn = self.queues.range(after..).next().map(|(origin, _)| *origin);
        batch
    }

    /// Records the backlog at the start of a view. Envelopes that only we may know of do not count, since the primary
    /// cannot sequence them.
    pub(crate) fn note_backlog(&mut self) {
        for queue in self.queues.values_mut() {
            let owed = queue.waiting.iter().rfind(|(_, waiting)| waiting.ours || waiting.complained);
            queue.backlog = owed.map(|(number, _)| *number);
        }
    }

    /// Whether an envelope from the start of the view is still waiting.
    pub(crate) fn has_backlog(&self) -> bool {
        self.queues.values().any(|queue| queue.backlog.is_some_and(|last| queue.waiting.contains_key(&last)))
    }

    /// Each origin's queue, to run its timers.
    pub(crate) fn queues_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut Queue)> {
        self.queues.iter_mut().map(|(origin, queue)| (*origin, queue))
    }

    /// Each origin's queue, and whether the origin is paused.
    pub(crate) fn queues_by_pause(&mut self, now: u64) -> impl Iterator<Item = (NodeId, &mut Queue, bool)> {
        let Submissions { queues, pauses, .. } = self;
        queues.iter_mut().map(move |(origin, queue)| (*origin, queue, pauses.until(*origin, now).is_some()))
    }

    /// The earliest timer of any origin, including the end of a pause.
    pub(crate) fn next_timeout(&self, now: u64) -> Option<u64> {
        let wanted =
            |(origin, queue): (&NodeId, &Queue)| [queue.complain_at, queue.expire_at, self.pauses.until(*origin, now)];
        self.queues.iter().flat_map(wanted).flatten().min()
    }

    /// Returns the unexecuted envelopes that our own shell submitted, of all origins.
    pub(crate) fn ours(&self) -> impl Iterator<Item = &Envelope> {
        self.queues.values().flat_map(Queue::ours)
    }

    /// How many envelopes of each origin wait, and their bytes.
    #[cfg(feature = "simulator")]
    pub(crate) fn held(&self) -> impl Iterator<Item = (usize, usize)> {
        self.queues.values().map(|queue| (queue.waiting.len(), queue.bytes))
    }

    /// How many envelopes of an origin wait.
    pub(crate) fn count(&self, origin: NodeId) -> usize {
        self.queues.get(&origin).map_or(0, |queue| queue.waiting.len())
    }
}

impl Queue {
    /// The consecutive envelopes that follow `tip` for this origin.
    fn following(&self, origin: NodeId, tip: &Origins) -> impl Iterator<Item = &PendingEnvelope> {
        let (incarnation, next) = tip.next_of(origin);
        let first = if self.incarnation == incarnation { next } else { 0 };
        let ended = self.incarnation < incarnation;
        let run = self.waiting.range(first..).zip(first..);
        run.take_while(move |((number, _), expected)| !ended && *number == expected).map(|((_, waiting), _)| waiting)
    }

    /// Returns the envelopes in this queue that our own shell submitted.
    pub(crate) fn ours(&self) -> impl Iterator<Item = &Envelope> {
        self.waiting.values().filter(|waiting| waiting.ours).map(|waiting| &waiting.envelope)
    }

    /// Whether the next envelope to execute was sent to all replicas.
    pub(crate) fn is_complained(&self, origin: NodeId, done: &Origins) -> bool {
        self.following(origin, done).next().is_some_and(|waiting| waiting.complained)
    }

    /// Marks up to `count_limit` of our envelopes as sent to all replicas, and returns them.
    pub(crate) fn complain(&mut self, count_limit: usize) -> Vec<Envelope> {
        let ours = self.waiting.values_mut().filter(|waiting| waiting.ours).take(count_limit);
        ours.map(|waiting| {
            waiting.complained = true;
            waiting.envelope.clone()
        })
        .collect()
    }
}
