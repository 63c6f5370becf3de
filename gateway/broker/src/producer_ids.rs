//! Ids for idempotent producers, which the organisation's ledger gives out in ranges.

use std::ops::Range;
use tokio::sync::Mutex;
use waybill_ledger::organisation::{Answer, Command};
use waybill_node::ledgers::Ledgers;
use waybill_protocol::error::Refusal;

/// How many ids are reserved from the organisation's ledger at a time.
const AT_ONCE: u32 = 100;

/// The ids that this node may give out.
pub struct ProducerIds {
    ledgers: Ledgers,
    left: Mutex<Range<i64>>,
}

impl ProducerIds {
    /// Starts without any reserved ids.
    pub fn new(ledgers: Ledgers) -> Self {
        ProducerIds { ledgers, left: Mutex::new(0..0) }
    }

    /// Returns an unused id.
    pub async fn next(&self) -> Result<i64, Refusal> {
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
