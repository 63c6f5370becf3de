//! This module holds back the reports of served batches until their ledger's evidence is due.
//!
//! The reports are also noted on disk, because nothing else would show after a crash that the batches were served.

use super::Event;
use crate::model::NodeLedgers;
use crate::request::SignedPullRequest;
use crate::store::{Notes, StoreError};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use waybill_types::{LedgerId, Offset};

/// The most events that are deferred for one ledger. Further events are reported at once. The limit is needed because a
/// partner can pull the same batches again and again.
const EVENTS_PER_LEDGER_MAX: usize = 4096;

/// A ledger's note on disk: the ranges of offsets that were served, each with its pull request.
type Served = Vec<((Offset, Offset), SignedPullRequest)>;

/// A ledger whose events are due, with a guard that must be held until they are reported.
pub(super) type Due = (LedgerId, Box<dyn Send>);

pub(super) struct Deferred {
    notes: Notes,
    events: BTreeMap<LedgerId, Vec<Event>>,
    /// One future for each ledger in `events`, which resolves when that ledger's events are due.
    waits: FuturesUnordered<BoxFuture<'static, Due>>,
    /// The ledgers whose notes are out of date.
    unnoted: BTreeSet<LedgerId>,
}

impl Deferred {
    /// Loads the events that an earlier run has noted. They are due at once.
    pub fn open(notes: Notes) -> Self {
        let mut deferred =
            Deferred { notes, events: BTreeMap::new(), waits: FuturesUnordered::new(), unnoted: BTreeSet::new() };
        let noted = deferred.notes.all::<Served>().map(|noted| noted.rows).unwrap_or_else(|error| {
            tracing::error!(%error, "the notes of what was served cannot be read, so its evidence waits for the next start");
            Vec::new()
        });
        for (ledger, served) in noted {
            let event = |((first, last), request)| Event::Retrieved { first, last, request: Arc::new(request) };
            deferred.events.insert(ledger, served.into_iter().map(event).collect());
            deferred.waits.push(Box::pin(async move { (ledger, Box::new(()) as _) }));
        }
        deferred
    }

    /// Defers an event, or returns it if it must be reported now.
    pub fn offer(&mut self, event: Event, ledgers: &dyn NodeLedgers) -> Option<Event> {
        let Event::Retrieved { first, request, .. } = &event else { return Some(event) };
        let ledger = request.request.ledger;
        let has_room = self.events.get(&ledger).is_none_or(|events| events.len() < EVENTS_PER_LEDGER_MAX);
        let Some(wait) = ledgers.defer(ledger, *first).filter(|_| has_room) else { return Some(event) };
        let events = self.events.entry(ledger).or_insert_with(|| {
            self.waits.push(Box::pin(wait.map(move |kept| (ledger, kept))));
            Vec::new()
        });
        self.unnoted.insert(ledger);
        if !events.iter_mut().rev().any(|earlier| extend(earlier, &event)) {
            events.push(event);
        }
        None
    }

    /// Waits until some ledgers' events are due. Cancel-safe.
    pub async fn next_due(&mut self) -> Vec<Due> {
        debug_assert_eq!(self.waits.len(), self.events.len(), "each ledger with deferred events must have one wait");
        let Some(first) = self.waits.next().await else { return std::future::pending().await };
        std::iter::once(first).chain(std::iter::from_fn(|| self.waits.next().now_or_never().flatten())).collect()
    }

    /// Takes the events of one ledger.
    pub fn take(&mut self, ledger: LedgerId) -> Vec<Event> {
        let events = self.events.remove(&ledger).unwrap_or_default();
        if !events.is_empty() {
            self.unnoted.insert(ledger);
        }
        events
    }

    /// Brings the notes up to date, so that they survive the end of the process.
    pub async fn note(&mut self) {
        if !self.unnoted.is_empty()
            && let Err(error) = self.write_notes().await
        {
            tracing::warn!(%error, "cannot note what was served, so a crash may lose its evidence");
        }
    }

    async fn write_notes(&mut self) -> Result<(), StoreError> {
        for ledger in std::mem::take(&mut self.unnoted) {
            let served = self.events.get(&ledger).into_iter().flatten().filter_map(|event| match event {
                Event::Retrieved { first, last, request } => Some(((*first, *last), request.as_ref().clone())),
                Event::Refused { .. } => None,
            });
            let served: Served = served.collect();
            if served.is_empty() { self.notes.remove(ledger) } else { self.notes.write(ledger, &served) }?;
        }
        self.notes.flush().await
    }
}

/// Extends `earlier` by the batches of `later`, if they went to the same receiver, follow on directly, and the later
/// request covers the whole range. Returns whether it has done so.
fn extend(earlier: &mut Event, later: &Event) -> bool {
    let (Event::Retrieved { first, last, request }, Event::Retrieved { first: next, last: end, request: newer }) =
        (earlier, later)
    else {
        return false;
    };
    let asked = &newer.request;
    let follows = asked.receiver == request.request.receiver && last.checked_add(1) == Some(*next);
    let extends = follows && asked.first <= *first && *end <= asked.last;
    if extends {
        *last = *end;
        *request = newer.clone();
    }
    extends
}
