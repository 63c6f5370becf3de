//! This module validates a producer's batch and converts it to the form that the topic stores.
//!
//! It does the work of Kafka's `LogValidator`. Each batch is decompressed once to check that its records are readable,
//! since consumers would otherwise get stuck on it. If a record breaks one of the topic's rules, the whole batch is
//! refused and the response names the record. Most batches are then stored unchanged, but some are renumbered or
//! recompressed with the topic's codec.

use super::answer::Refused;
use std::sync::Arc;
use waybill_ledger::state_machine::TIMESTAMP_AFTER_MAX_MS;
use waybill_node::ledgers::{Ledgers, Partition};
use waybill_node::payloads::{with_records, with_records_at_length};
use waybill_node::policy::settings::{self, NEEDS_THIRD_RULES};
use waybill_protocol::batch::{self, Canonical, Checked, Compression, HELD_BYTES_MAX, RecordRules, RecordsError};
use waybill_protocol::error::Refusal;
use waybill_types::Rules;
use waybill_types::entry::Config;
use waybill_types::sealing::SEAL_BYTES;

/// The largest zstd window, in bytes, that a node of release 0.2 can read.
const OLD_WINDOW_BYTES_MAX: u64 = 32 << 20;

/// The requirements that a batch must meet to be written to a partition at this moment.
pub(super) struct Admission {
    config: Arc<Config>,
    network_rules: Rules,
    record_rules: RecordRules,
    compression: Option<Compression>,
    now_ms: i64,
}

impl Admission {
    pub fn of(ledgers: &Ledgers, partition: &Partition) -> Result<Self, Refusal> {
        let config = partition.config()?;
        let network_rules = ledgers.system().rules();
        let now_ms = ledgers.now_ms() as i64;
        let given = &partition.topic.policy.settings;
        let record_rules = settings::record_rules(given, config.log_append_time, now_ms);
        let compression = settings::compression(given).filter(|_| network_rules.know_large_batches());
        Ok(Admission { config, network_rules, record_rules, compression, now_ms })
    }

    pub fn check_size(&self, bytes: u32) -> Result<(), Refused> {
        if bytes <= self.bytes_max() { Ok(()) } else { Err(self.too_large(&format!("a batch of {bytes} bytes"))) }
    }

    /// Checks the batch's records, and returns the batch to store.
    ///
    /// The records are renumbered if their offsets are not consecutive, and recompressed if the topic's
    /// `compression.type` names another codec.
    pub async fn admit(self, mut batch: Canonical) -> Result<Canonical, Refused> {
        if batch.header().is_log_append_time() {
            if self.config.log_append_time {
                return Err(Refused::because(Refusal::InvalidTimestamp, "only brokers set LogAppendTime"));
            }
            batch = batch.with_create_time()?;
        }
        let rules = self.record_rules.clone();
        let checked = with_records(&batch, move |batch| rules.check(batch)).await?.map_err(unreadable)?;
        if !checked.faults.is_empty() {
            return Err(Refused::for_records(checked.faults));
        }
        self.check_network_rules(&batch, &checked)?;
        if !checked.is_numbered {
            batch = with_records(&batch, batch::renumbered).await?.map_err(unreadable)?;
        }
        if let Some(to) = self.compression.filter(|to| to.codec != batch.facts().codec) {
            let bytes_max = self.bytes_max() as usize;
            let recompressing = with_records_at_length(&batch, move |batch| batch::recompressed(batch, to, bytes_max));
            let recompressed = Box::pin(recompressing).await?.map_err(unreadable)?;
            batch =
                recompressed.ok_or_else(|| self.too_large("the batch is too large in the topic's compression.type"))?;
        }
        self.check_size(batch.facts().size_bytes)?;
        // The ledger gets the records' true maximum timestamp. The batch's own header stays as it is.
        Ok(batch.dated(checked.max_timestamp_ms))
    }

    /// Refuses two kinds of batch early. One is a batch that the partition's state machine would reject, since that
    /// could not tell the producer why. The other is a batch that a partner's node could not read.
    fn check_network_rules(&self, batch: &Canonical, checked: &Checked) -> Result<(), Refused> {
        let ahead_ms = checked.max_timestamp_ms.saturating_sub(self.now_ms);
        let is_bound = !self.config.log_append_time && self.config.timestamp_after_ms_max.is_none();
        if is_bound && ahead_ms > TIMESTAMP_AFTER_MAX_MS as i64 {
            let reason = format!("a timestamp is {ahead_ms} ms ahead; more than an hour {NEEDS_THIRD_RULES}");
            return Err(Refused::because(Refusal::InvalidTimestamp, reason));
        }
        // The remaining limits apply only to compacted topics and topics with a contract, whose records nodes must
        // read.
        if !self.record_rules.keyed && self.config.conditions.contract.is_none() {
            return Ok(());
        }
        if checked.plain_bytes > HELD_BYTES_MAX {
            let bytes = checked.plain_bytes;
            let reason =
                format!("a batch of {bytes} bytes without compression; a compacted topic takes {HELD_BYTES_MAX}");
            return Err(Refused::because(Refusal::BatchTooLarge, reason));
        }
        if batch.window_bytes() > OLD_WINDOW_BYTES_MAX && !self.network_rules.know_large_batches() {
            let reason = format!("on this topic a zstd window above {OLD_WINDOW_BYTES_MAX} bytes {NEEDS_THIRD_RULES}");
            return Err(Refused::because(Refusal::InvalidRecord, reason));
        }
        Ok(())
    }

    fn bytes_max(&self) -> u32 {
        // Release 0.2 counts the bytes that sealing adds towards its limit, so leave room for them while the network's
        // rules are that old.
        let is_counted = self.config.conditions.sealing.is_some() && !self.network_rules.know_large_batches();
        let carried = settings::batch_bytes_max(self.network_rules) - if is_counted { SEAL_BYTES } else { 0 };
        self.config.batch_bytes_limit.min(carried)
    }

    fn too_large(&self, what: &str) -> Refused {
        let reason = match (self.config.batch_bytes_limit, self.bytes_max()) {
            (set, carried) if set == carried => format!("{what}, max.message.bytes is {set}"),
            (_, carried) if self.network_rules.know_large_batches() => {
                format!("{what}; the limit is {carried}, whatever max.message.bytes says")
            }
            (_, carried) => format!("{what}; more than {carried} {NEEDS_THIRD_RULES}"),
        };
        Refused::because(Refusal::BatchTooLarge, reason)
    }
}

fn unreadable(error: RecordsError) -> Refused {
    Refused::because(Refusal::InvalidRecord, error.to_string())
}
