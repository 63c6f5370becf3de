//! Handles failed deliveries.
//!
//! As a reader, a node demands missing batches and claims that they were not served. As a sender, it disputes false
//! receipts. Both run in the connector's process, because the connector can tell a partner's fault from our own.

pub mod answer;
mod asked;
mod demanding;
mod disputing;
pub mod skip;

pub use asked::Unserved;

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, DeliverError};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::partition::ReadError;
use waybill_types::Rules;

/// The minimum interval between checks of a partition. An idle partition with nothing missing is not checked at all.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Bounds the partitions that have payloads in memory for this work.
static READING: Semaphore = Semaphore::const_new(32);

#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Ledger(#[from] ReadError),
    #[error(transparent)]
    NotOrdered(#[from] SubmitError),
}

/// When to look at a partition again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    AtOnce,
    Soon,
    AfterABlock,
}

struct Watch {
    node: Node,
    connector: Arc<Connector>,
    replica: ReplicaHandle,
    settled: asked::Settled,
}

/// Watches the deliveries on one partition until its replica stops or halts.
pub(crate) async fn run(node: Node, connector: Arc<Connector>, replica: ReplicaHandle) {
    let watch = Watch { node, connector, replica, settled: asked::Settled::default() };
    tokio::join!(watch.repeat(|| watch.check_receipts()), watch.repeat(|| watch.await_batches()));
}

impl Watch {
    async fn repeat<Look: Future<Output = Result<Next, WatchError>>>(&self, look: impl Fn() -> Look) {
        let reader = &self.replica.reader;
        let mut progress = self.replica.upkeep.progress();
        let mut siblings = self.node.siblings();
        while progress.has_changed().is_ok() && !progress.borrow_and_update().halted {
            let applies = !reader.is_empty() && reader.rules().is_some_and(Rules::evidence_is_checked);
            // Boxed, since a node has thousands of idle partitions.
            match if applies { Box::pin(look()).await } else { Ok(Next::AfterABlock) } {
                Ok(Next::AtOnce) => tokio::task::yield_now().await,
                Ok(Next::Soon) => sleep(LOOK_EVERY).await,
                Ok(Next::AfterABlock) => {
                    tokio::select! {
                        _ = progress.changed() => {}
                        Ok(()) = siblings.changed() => {}
                    }
                    sleep(LOOK_EVERY).await;
                }
                Err(error) => {
                    tracing::warn!(ledger = %self.replica.ledger, %error, "deliveries cannot be checked now");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }
}

/// Whether a failed pull is the sender's fault. That includes a sender which only claims a rewrite, since a real
/// rewrite reaches our ledger within moments.
fn is_senders_fault(error: &DeliverError) -> bool {
    matches!(error, DeliverError::Pull(_) | DeliverError::Late { .. })
}
