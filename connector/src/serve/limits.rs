//! This module limits the concurrent work that the server does for each organisation.

use crate::options::ServeOptions;
use crate::pull::allowance::ByteBudget;
use dashmap::DashMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use waybill_types::OrgId;

/// One organisation's share.
#[derive(Debug)]
pub(super) struct Share {
    pub connections: Arc<Semaphore>,
    pub pulls: Arc<Semaphore>,
    pub bytes: ByteBudget,
}

/// Shares by organisation. The map stays small, because only members of the network get this far.
#[derive(Debug)]
pub(super) struct Limits {
    pub handshakes: Arc<Semaphore>,
    pub connections: Arc<Semaphore>,
    /// Payload bytes in memory that our own gateways hand over.
    pub handed_over: ByteBudget,
    /// Payload bytes in memory that our other connectors send as copies. Handovers wait for copies, so with a shared
    /// budget two connectors could wait for each other.
    pub copies: ByteBudget,
    shares: DashMap<OrgId, Arc<Share>>,
    options: ServeOptions,
}

impl Limits {
    /// Creates the limits. `own` is the connector's organisation, whose gateways are not limited to a partner's share,
    /// but must leave half of all connections to partners.
    pub fn new(options: &ServeOptions, own: &OrgId) -> Self {
        let connections = options.connections_limit / 2;
        let share = Share {
            connections: semaphore(connections),
            pulls: semaphore(connections),
            bytes: ByteBudget::new(options.in_flight_bytes_per_org_limit),
        };
        Limits {
            handshakes: semaphore(options.handshakes_limit),
            connections: semaphore(options.connections_limit),
            handed_over: ByteBudget::new(options.handed_over_bytes_limit),
            copies: ByteBudget::new(options.handed_over_bytes_limit),
            shares: DashMap::from_iter([(own.clone(), Arc::new(share))]),
            options: options.clone(),
        }
    }

    pub fn of(&self, org: &OrgId) -> Arc<Share> {
        let share = || {
            Arc::new(Share {
                connections: semaphore(self.options.connections_per_org_limit),
                pulls: semaphore(self.options.pulls_per_org_limit),
                bytes: ByteBudget::new(self.options.in_flight_bytes_per_org_limit),
            })
        };
        self.shares.entry(org.clone()).or_insert_with(share).clone()
    }
}

/// A permit, if one is available now.
pub(super) fn try_take(semaphore: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    semaphore.clone().try_acquire_owned().ok()
}

fn semaphore(limit: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(limit.clamp(1, Semaphore::MAX_PERMITS)))
}
