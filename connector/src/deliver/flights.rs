//! This module deduplicates pulls: concurrent requests for a batch share one fetch, which is called a flight.

use crate::model::{DeliverError, Verified};
use dashmap::DashMap;
use dashmap::mapref::entry::Entry;
use std::sync::Arc;
use tokio::sync::watch;
use waybill_types::{LedgerId, Offset};

type Outcome = Result<Verified, DeliverError>;
/// A batch's ledger, first offset and revision. A caller that knows of a rewrite must not get the payload from before
/// it.
type Key = (LedgerId, Offset, usize);

/// The batches that are being fetched.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flights(Arc<DashMap<Key, watch::Receiver<Option<Outcome>>>>);

/// The handle of the task that does the fetch. Dropping it ends the flight, so a later request starts a new one.
#[derive(Debug)]
pub(crate) struct FlightGuard {
    flights: Flights,
    key: Key,
    outcome: watch::Sender<Option<Outcome>>,
}

/// The handle with which a caller waits for a flight's outcome.
#[derive(Debug)]
pub(crate) struct FlightWaiter(watch::Receiver<Option<Outcome>>);

impl Flights {
    /// Joins the batch's flight. The first caller also gets the guard, and must do the fetch.
    pub fn join(&self, ledger: LedgerId, offset: Offset, revision: usize) -> (FlightWaiter, Option<FlightGuard>) {
        let key = (ledger, offset, revision);
        match self.0.entry(key) {
            Entry::Occupied(flight) => (FlightWaiter(flight.get().clone()), None),
            Entry::Vacant(place) => {
                let (outcome, waiting) = watch::channel(None);
                place.insert(waiting.clone());
                (FlightWaiter(waiting), Some(FlightGuard { flights: self.clone(), key, outcome }))
            }
        }
    }
}

impl FlightGuard {
    /// Publishes the outcome to current waiters, and to any that join before the guard is dropped.
    pub fn resolve(&self, outcome: Outcome) {
        self.outcome.send_replace(Some(outcome));
    }
}

impl Drop for FlightGuard {
    fn drop(&mut self) {
        self.flights.0.remove(&self.key);
    }
}

impl FlightWaiter {
    /// Like `outcome`, but waits until the flight has ended. By then the attempt to store a pulled payload is over.
    pub async fn end(mut self) -> Outcome {
        while self.0.changed().await.is_ok() {}
        self.0.borrow().clone().unwrap_or(Err(DeliverError::ShuttingDown))
    }

    /// Waits for the outcome. Returns an error if the flight was abandoned.
    pub async fn outcome(mut self) -> Outcome {
        match self.0.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or(Err(DeliverError::ShuttingDown)),
            Err(_) => Err(DeliverError::ShuttingDown),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Payload;
    use bytes::Bytes;
    use waybill_types::Salt;

    #[tokio::test]
    async fn many_wait_for_one_and_a_flight_that_is_given_up_leaves_nobody_waiting() {
        let flights = Flights::default();
        let (first, landing) = flights.join(LedgerId::SYSTEM, 1, 0);
        let (second, none) = flights.join(LedgerId::SYSTEM, 1, 0);
        assert!(none.is_none());
        assert!(flights.join(LedgerId::SYSTEM, 2, 0).1.is_some(), "another batch");
        assert!(flights.join(LedgerId::SYSTEM, 1, 1).1.is_some(), "the same batch after a rewrite");
        let payload = Payload::hash(vec![Bytes::from_static(b"x")], Salt([0; 32])).await.into_own();
        let landing = landing.unwrap();
        landing.resolve(Ok(payload));
        let (late, none) = flights.join(LedgerId::SYSTEM, 1, 0);
        assert!(none.is_none(), "not landed yet");
        drop(landing);
        for waiting in [first, second, late] {
            assert!(waiting.outcome().await.is_ok());
        }
        let (waiting, landing) = flights.join(LedgerId::SYSTEM, 1, 0);
        drop(landing.unwrap());
        assert_eq!(waiting.outcome().await.unwrap_err(), DeliverError::ShuttingDown);
        assert!(flights.0.is_empty());
    }
}
