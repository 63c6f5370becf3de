//! Reports of served batches that wait until their ledger's evidence is due.
//!
//! They are also noted on disk, since nothing else would tell of them after a crash.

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

/// Beyond so many, a ledger's further events are reported at once. A partner can pull the same batches again and again.
const EVENTS_PER_LEDGER_MAX: usize = 4096;

/// A ledger's note: the offsets that were served, each with their request.
type Served = Vec<((Offset, Offset), SignedPullRequest)>;

/// A ledger whose events are due, with what must be kept until they are reported.
pub(super) type Due = (LedgerId, Box<dyn Send>);

pub(super) struct Deferred {
    notes: Notes,
    events: BTreeMap<LedgerId, Vec<Event>>,
    /// One for each of those ledgers.
    waits: FuturesUnordered<BoxFuture<'static, Due>>,
    /// The ledgers whose notes are out of date.
    unnoted: BTreeSet<LedgerId>,
}

impl Deferred {
    /// What an earlier run has noted is due at once.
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

    /// Keeps an event, or returns it if it is due.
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

/// Adds served batches to those that the same receiver got just before them, if the later request covers all.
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
