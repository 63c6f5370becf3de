//! Lets the partitions that destroy payloads at about the same time share the cost.
//!
//! A bucket rewrites every segment that has a destroyed payload, and a database vacuums its table. All partitions share
//! both. So each partition first removes its payloads, which is cheap, and waits until no further partition follows.
//! The first destruction then takes the bytes of all of them along, and the others find nothing left to do.

use super::{StepError, Work};
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep_until};
use waybill_connector::store::Disposal;

/// How long the partitions wait for a further one. Each looks at its ledger only about once a second.
const LULL: Duration = Duration::from_secs(3);
/// The longest wait, so that a steady flow of erasures cannot put off their confirmations.
const WAIT_MAX: Duration = Duration::from_secs(60);

impl<'a> Work<'a> {
    /// Whether any of our stores destroys many payloads for the price of one.
    pub(super) fn destroys_in_bulk(self) -> bool {
        self.connector.stores().any(|(_, store)| store.destroys_in_bulk())
    }

    /// Destroys payloads that are too many to name at once. `pass` disposes of all of them, a page at a time, and
    /// returns how many were stored. This takes the partition's `turn`, and returns it or a new one.
    pub(super) async fn destroy_in_passes<Pass: Future<Output = Result<u64, StepError>>>(
        self,
        turn: SemaphorePermit<'a>,
        pass: impl Fn(Disposal) -> Pass,
    ) -> Result<SemaphorePermit<'a>, StepError> {
        // Destroying a page at a time would make a bucket copy the later pages again and again.
        let has_removed = self.destroys_in_bulk() && pass(Disposal::RemoveAhead).await? > 0;
        let turn = if has_removed { self.await_other_removals(turn).await } else { turn };
        if let Err(error) = pass(Disposal::Destroy).await {
            // The destruction may have lacked room on the disk, which only a removal can make.
            pass(Disposal::Remove).await?;
            return Err(error);
        }
        Ok(turn)
    }

    /// Waits for other partitions between removing payloads and destroying them, so that one rewrite serves all. It
    /// gives up this partition's `turn` meanwhile, and returns a new one.
    pub(super) async fn await_other_removals(self, turn: SemaphorePermit<'a>) -> SemaphorePermit<'a> {
        drop(turn);
        let began = Instant::now();
        *self.reconciler.last_removal.lock() = began;
        let end = || (*self.reconciler.last_removal.lock() + LULL).min(began + WAIT_MAX);
        while Instant::now() < end() {
            sleep_until(end()).await;
        }
        self.take_turn().await
    }

    /// Waits until this partition may work on the stores.
    pub(super) async fn take_turn(self) -> SemaphorePermit<'a> {
        self.reconciler.disposing.acquire().await.expect("the semaphore is never closed")
    }
}
