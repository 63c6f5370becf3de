//! This module gives out ids for idempotent producers. A node reserves them from the organisation's ledger in ranges.

use std::ops::Range;
use tokio::sync::Mutex;
use waybill_consensus::wall_ms;
use waybill_ledger::organisation::{Answer, Command};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

/// How many ids are reserved from the organisation's ledger at a time.
const AT_ONCE: u32 = 100;

/// The ids that this node may give out.
pub struct ProducerIds {
    ledgers: Ledgers,
    left: Mutex<Range<i64>>,
    /// The run of the node's history in which ids were last skipped.
    skipped_in: Mutex<Option<u64>>,
}

impl ProducerIds {
    /// Starts without any reserved ids.
    pub fn new(ledgers: Ledgers) -> Self {
        ProducerIds { ledgers, left: Mutex::new(0..0), skipped_in: Mutex::new(None) }
    }

    /// Skips the ids that may have been given out before a reset, and must be called before any id is given out. A node
    /// that was reset has forgotten those ids, and partitions would mistake the batches of a new producer with such an
    /// id for retries.
    pub async fn skip_forgotten(&self) -> Result<(), Refusal> {
        let mut skipped_in = self.skipped_in.lock().await;
        let run = Some(self.ledgers.consensus.history().run());
        if *skipped_in != run && self.ledgers.system().rules().producer_ids_can_be_skipped() {
            self.ledgers.write_organisation(Command::SkipProducerIds(wall_ms())).await?;
            *self.left.lock().await = 0..0;
            *skipped_in = run;
        }
        Ok(())
    }

    /// Returns an unused id.
    pub async fn next(&self) -> Result<i64, Refusal> {
        self.skip_forgotten().await?;
        let mut left = self.left.lock().await;
        if let Some(id) = left.next() {
            return Ok(id);
        }
        match self.ledgers.write_organisation(Command::AllocateProducerIds(AT_ONCE)).await? {
            Answer::ProducerIds(range) => {
                *left = range.first..range.first + i64::from(range.count);
                left.next().ok_or(Refusal::Internal)
            }
            other => {
                tracing::error!(answer = ?other, "the organisation's ledger did not allocate producer ids");
                Err(Refusal::CoordinatorUnavailable)
            }
        }
    }
}
