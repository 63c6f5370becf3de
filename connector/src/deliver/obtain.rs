//! This module makes batches durable here, with their keys, without waiting for a consumer to ask for them.

use super::{Cause, Delivery, KeyLoss, Seal};
use crate::model::{BatchRef, DeliverError, Verified};
use futures_util::future::join_all;
use std::sync::Arc;
use tokio::time::Instant;
use waybill_storage::hint::Hint;

/// Why a batch is not here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// A store or a node that should have it is unavailable. Trying again soon may help.
    Unavailable,
    /// A partner does not serve its batch.
    Refused,
    /// None of our nodes has this batch of ours, and a partner that has signed for it does not answer.
    AtPartners,
    /// Nobody has the current payload of this batch of ours, or its key, but this node has an earlier one.
    Outdated,
    /// Nobody has this batch of ours, or its key.
    Lost,
}

impl Delivery {
    /// Makes batches of one ledger and one sender durable here, with their keys. Batches that are already here are
    /// read, which verifies them. A partner's batches are signed for.
    pub async fn obtain(self: &Arc<Self>, batches: Vec<BatchRef>) -> Vec<Result<(), Lack>> {
        let deadline = Instant::now() + self.pull_deadline;
        let seal =
            |batch: &BatchRef, payload: Verified| batch.sealing.map(|_| Seal::new(&batch.sender, batch, &payload));
        let mut obtained: Vec<Result<Option<Seal>, DeliverError>> = if batches.iter().all(|batch| self.is_ours(batch)) {
            let payloads = self.read_own(batches.iter().collect(), deadline).await;
            batches.iter().zip(payloads).map(|(batch, payload)| Ok(seal(batch, payload?))).collect()
        } else {
            let flights = batches.iter().zip(self.fetch(batches.clone(), deadline, Cause::Ahead));
            join_all(flights.map(|(batch, flight)| async move { Ok(seal(batch, flight.end().await?)) })).await
        };
        for (batch, seal) in batches.iter().zip(&mut obtained) {
            // Skip the key of a batch that did not fit into the budget, because asking for the key would sign for the
            // batch.
            if seal.is_ok() && batch.sealing.is_some() && self.storage.unstored(batch).is_some() {
                *seal = Ok(None);
            }
        }
        let seals: Vec<_> = obtained.iter().flatten().flatten().cloned().collect();
        let mut keys = self.keys(&seals, Instant::now() + self.pull_deadline).await.into_iter();
        let mut with_key = |seal: Option<Seal>| seal.and_then(|_| keys.next()).transpose();
        let errors: Vec<_> = obtained.into_iter().map(|seal| seal.and_then(&mut with_key).err()).collect();
        let Some(holdings) = self.storage.holdings(&batches).await.or_log("batches count as unavailable") else {
            return vec![Err(Lack::Unavailable); batches.len()];
        };
        let outcome =
            |((batch, error), holding): ((&BatchRef, Option<DeliverError>), crate::storage::Holding)| match error {
                None if holding.is_whole() => Ok(()),
                None => Err(Lack::Unavailable),
                Some(error) if !self.is_ours(batch) => {
                    Err(if error.is_retriable() { Lack::Unavailable } else { Lack::Refused })
                }
                Some(error) if self.awaits_sibling(&error) => Err(Lack::Unavailable),
                Some(DeliverError::Pull(_)) => Err(Lack::AtPartners),
                Some(DeliverError::KeyLost) if self.has_absent_receiver(batch) => Err(Lack::AtPartners),
                Some(DeliverError::KeyLost) => match self.key_loss_with(batch, Some(holding)) {
                    KeyLoss::RewrittenHere => Err(Lack::Outdated),
                    // The connector cannot ask our other nodes what they hold, so the caller does that.
                    KeyLoss::LeftToSiblings | KeyLoss::Final => Err(Lack::Lost),
                },
                Some(DeliverError::Outbox(_)) if holding.former.is_some() => Err(Lack::Outdated),
                Some(_) => Err(Lack::Lost),
            };
        batches.iter().zip(errors).zip(holdings).map(outcome).collect()
    }
}
