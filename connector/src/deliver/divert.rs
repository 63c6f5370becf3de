//! This module diverts a pull to another node of the sender when the batch's holder is slow or unreachable.
//!
//! That works because each of an organisation's nodes keeps a copy of the batches that the organisation sends.

use super::Delivery;
use crate::model::{BatchRef, PullError};
use crate::pull::Pulled;
use metrics::counter;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_types::NodeId;

/// How often a pull in progress looks for a better source. The holder may turn out to be unreachable only after the
/// pull has begun.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Delivery {
    /// Works like [`Puller::pull`](crate::pull::Puller::pull), but switches to another node of the sender if that is a
    /// better source. Any batch that the other node does not deliver in half of the remaining time is pulled from the
    /// holder after all. Only the holder's failures are passed to `hand_over`.
    pub(crate) async fn pull_from_best(
        &self,
        wanted: &[BatchRef],
        deadline: Instant,
        mut hand_over: impl FnMut(usize, Result<Pulled, PullError>),
    ) {
        if wanted.iter().any(|batch| batch.is_dropped) {
            return Box::pin(self.pull_dropped(wanted, deadline, hand_over)).await;
        }
        if wanted.iter().any(|batch| batch.in_place) {
            return Box::pin(self.pull_in_place(wanted, deadline, hand_over)).await;
        }
        let mut done = 0;
        let from_holder = self.puller.pull(wanted, deadline, |index, pulled| {
            done = index + 1;
            hand_over(index, pulled);
        });
        let connector = tokio::select! {
            biased;
            connector = self.better_source(wanted) => connector,
            () = from_holder => return,
        };
        counter!("waybill_connector_pulls_diverted_total").increment(1);
        let diverted: Vec<_> = wanted[done..].iter().map(|batch| BatchRef { connector, ..batch.clone() }).collect();
        let now = Instant::now();
        let mut missing = Vec::new();
        let take = |index, pulled| match pulled {
            Ok(pulled) => hand_over(done + index, Ok(pulled)),
            Err(_) => missing.push(done + index),
        };
        self.puller.pull(&diverted, now + deadline.saturating_duration_since(now) / 2, take).await;
        let rest: Vec<_> = missing.iter().map(|index| wanted[*index].clone()).collect();
        self.puller.pull(&rest, deadline, |index, pulled| hand_over(missing[index], pulled)).await;
    }

    /// Pulls batches in place, which no node of the sender has except the holder. The holder may delete an original
    /// once one of our nodes has signed for it, so our other nodes are asked for any batch that the holder no longer
    /// has.
    async fn pull_in_place(
        &self,
        wanted: &[BatchRef],
        deadline: Instant,
        mut hand_over: impl FnMut(usize, Result<Pulled, PullError>),
    ) {
        let mut gone = BTreeMap::new();
        let take = |index: usize, pulled| match pulled {
            Err(error @ PullError::PeerLost { .. }) if wanted[index].in_place => _ = gone.insert(index, error),
            pulled => hand_over(index, pulled),
        };
        self.puller.pull(wanted, deadline, take).await;
        let left = self.pull_from_siblings(wanted, gone.keys().copied().collect(), deadline, &mut hand_over).await;
        gone.retain(|index, _| left.contains(index));
        gone.into_iter().for_each(|(index, error)| hand_over(index, Err(error)));
    }

    /// Pulls batches of dropped files. Our other nodes are asked first, because the sender serves at most the manifest
    /// of such a file.
    async fn pull_dropped(
        &self,
        wanted: &[BatchRef],
        deadline: Instant,
        mut hand_over: impl FnMut(usize, Result<Pulled, PullError>),
    ) {
        let (dropped, mut left): (BTreeSet<_>, _) = (0..wanted.len()).partition(|index| wanted[*index].is_dropped);
        left.extend(self.pull_from_siblings(wanted, dropped, deadline, &mut hand_over).await);
        let (places, asked): (Vec<_>, Vec<_>) = left.into_iter().map(|index| (index, wanted[index].clone())).unzip();
        if !asked.is_empty() {
            self.pull_in_place(&asked, deadline, |index, pulled| hand_over(places[index], pulled)).await;
        }
    }

    /// Asks our other nodes for the batches of `wanted` whose indices are in `left`. Returns the indices of the batches
    /// that no node has delivered.
    async fn pull_from_siblings(
        &self,
        wanted: &[BatchRef],
        mut left: BTreeSet<usize>,
        deadline: Instant,
        hand_over: &mut impl FnMut(usize, Result<Pulled, PullError>),
    ) -> BTreeSet<usize> {
        for connector in self.siblings(&wanted[0]).into_iter().filter(|node| self.ledgers.is_reachable(*node)) {
            let (places, asked): (Vec<_>, Vec<_>) =
                left.iter().map(|index| (*index, BatchRef { connector, ..wanted[*index].clone() })).unzip();
            let take = |index: usize, pulled: Result<_, _>| {
                if pulled.is_ok() && left.remove(&places[index]) {
                    hand_over(places[index], pulled);
                }
            };
            self.puller.pull(&asked, deadline, take).await;
        }
        left
    }

    /// Waits until another node of the sender is a better source than the holder. Never resolves for our own batches,
    /// because a gateway asks only its own connector for those.
    async fn better_source(&self, wanted: &[BatchRef]) -> NodeId {
        let may_divert = wanted.iter().all(|batch| batch.sender != self.org);
        let Some(newest) = wanted.last().filter(|_| may_divert) else { return std::future::pending().await };
        loop {
            if let Some(node) = self.ledgers.better_source(newest.ledger, newest.first, newest.connector) {
                return node;
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
