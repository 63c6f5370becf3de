//! This module [adopts](crate::store::Adopter) a dismissed node's outbox and inbox together.
//!
//! Data keys are never in a bucket or a database. An adopted sealed payload is therefore readable only once its key has
//! come from a backup, another of our nodes or a partner.

use crate::inbox;
use crate::model::Removal;
use crate::store::{Adopted, Adopter, Heir, Pending, Store, StoreError};
use std::sync::Arc;
use waybill_types::{NodeId, OrgId};

/// Gives access to what dismissed nodes have left in this node's bucket or database.
#[derive(Clone, Debug)]
pub struct Leftovers {
    org: OrgId,
    outbox: Arc<dyn Store>,
    inbox: Arc<dyn Store>,
    part: NodeId,
}

impl Leftovers {
    /// Returns `None` if the stores are on the local disk, where no other node leaves anything.
    pub(crate) fn new(org: &OrgId, outbox: &Arc<dyn Store>, inbox: &Arc<dyn Store>) -> Option<Self> {
        let part = outbox.adopter()?.part();
        Some(Leftovers { org: org.clone(), outbox: outbox.clone(), inbox: inbox.clone(), part })
    }

    /// The node number under which this node's own payloads are stored. A successor that release 0.4 has made on its
    /// predecessor's disk uses the predecessor's number.
    pub fn own_part(&self) -> NodeId {
        self.part
    }

    /// See [`Adopter::has_leftovers`].
    pub fn exist(&self, node: NodeId) -> Pending<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            for adopter in self.adopters() {
                if adopter.has_leftovers(node).await? {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// See [`Adopter::adopt`].
    pub fn adopt<'a>(&'a self, node: NodeId, heir: &'a dyn Heir) -> Pending<'a, Result<Adopted, StoreError>> {
        debug_assert_ne!(node, self.part, "a store must not adopt its own payloads");
        Box::pin(async move {
            // Try both stores, so that a bucket which refuses writes still gives up all that can be read.
            let mut outcomes = Vec::new();
            for adopter in self.adopters() {
                outcomes.push(adopter.adopt(node, heir).await);
            }
            outcomes.into_iter().try_fold(Adopted::default(), |sum, adopted| Ok(sum + adopted?))
        })
    }

    /// See [`Adopter::adopt_named`].
    pub fn adopt_named<'a>(
        &'a self,
        node: NodeId,
        payloads: &'a [Removal],
        heir: &'a dyn Heir,
    ) -> Pending<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let sent = payloads.iter().filter(|payload| payload.sender == self.org).map(|payload| payload.commitment);
            let sent = Vec::from_iter(sent);
            let received = Vec::from_iter(payloads.iter().flat_map(|it| inbox::keys(&it.sender, it.commitment, true)));
            let mut adopted = 0;
            for (store, keys) in [(&self.outbox, sent), (&self.inbox, received)] {
                if let Some(adopter) = store.adopter() {
                    adopted += adopter.adopt_named(node, keys, heir).await?;
                }
            }
            Ok(adopted)
        })
    }

    fn adopters(&self) -> Vec<&dyn Adopter> {
        self.outbox.adopter().into_iter().chain(self.inbox.adopter()).collect()
    }
}
