//! Keeps the Raft log short, and exports the group's metrics.
//!
//! openraft makes a snapshot after a fixed number of entries. The global ledger's entries range from a hundred bytes to
//! a megabyte, and its snapshot is the whole ledger, so that rule would either pin gigabytes of journal or rewrite the
//! ledger constantly. We make a snapshot when the log since the last one is large, **and** not small compared to that
//! snapshot. All snapshots together then write a small multiple of the log's size, however large the state grows.

use std::sync::Arc;

use openraft::LogIdOptionExt;

use super::election::leader_of;
use super::log::LogStore;
use super::options::Options;
use super::snapshot::Snapshots;
use super::types::{Metrics, Raft};

/// The log since the last snapshot must reach that snapshot's size divided by this number.
const SNAPSHOT_FRACTION: u64 = 4;

/// Decides when to make snapshots and to purge the log.
#[derive(Clone)]
pub(super) struct Housekeeping {
    pub raft: Raft,
    pub log: LogStore,
    pub snapshots: Arc<Snapshots>,
    pub options: Options,
}

impl Housekeeping {
    /// Runs until the group stops.
    pub async fn run(self) {
        let gauges = Gauges::new(&self.options.name);
        let mut metrics = self.raft.metrics();
        // The newest snapshot at the time of our last request. We make no further request until it has been replaced.
        let mut asked_after = None;
        // openraft postpones a purge while it sends those entries to a follower, so an unreachable follower delays it
        // indefinitely. Each request changes the metrics and wakes this loop, so each index is requested only once.
        let mut purge_asked = None;
        loop {
            let (applied, snapshot) = {
                let metrics = metrics.borrow_and_update();
                gauges.set(&metrics, &self.log);
                (metrics.last_applied, metrics.snapshot)
            };
            let Some(applied) = applied else {
                if metrics.changed().await.is_err() {
                    return;
                }
                continue;
            };
            if asked_after != Some(snapshot) && self.is_due(snapshot.index(), applied.index) {
                asked_after = Some(snapshot);
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let (Some(snapshot), Some(excess)) = (snapshot, self.log.last_beyond(self.options.kept_bytes)) {
                // Never purge beyond the snapshot.
                let upto = excess.min(snapshot.index);
                if self.log.purged_index().max(purge_asked) < Some(upto) {
                    purge_asked = Some(upto);
                    if self.raft.trigger().purge_log(upto).await.is_err() {
                        return;
                    }
                }
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn is_due(&self, snapshot: Option<u64>, applied: u64) -> bool {
        let entries = applied.saturating_sub(snapshot.unwrap_or(0));
        let bytes = self.log.bytes_between(snapshot, applied);
        let long = entries >= self.options.snapshot_after_entries.max(1) || bytes >= self.options.snapshot_after_bytes;
        let last_bytes = self.snapshots.newest().map_or(0, |newest| newest.file_bytes());
        long && bytes >= last_bytes / SNAPSHOT_FRACTION
    }
}

/// A group's metrics.
struct Gauges {
    leads: metrics::Gauge,
    term: metrics::Gauge,
    last_index: metrics::Gauge,
    applied_index: metrics::Gauge,
    snapshot_index: metrics::Gauge,
    purged_index: metrics::Gauge,
    log_bytes: metrics::Gauge,
}

impl Gauges {
    fn new(name: &str) -> Self {
        let group = || name.to_owned();
        Self {
            leads: metrics::gauge!("waybill_raft_leads", "group" => group()),
            term: metrics::gauge!("waybill_raft_term", "group" => group()),
            last_index: metrics::gauge!("waybill_raft_last_index", "group" => group()),
            applied_index: metrics::gauge!("waybill_raft_applied_index", "group" => group()),
            snapshot_index: metrics::gauge!("waybill_raft_snapshot_index", "group" => group()),
            purged_index: metrics::gauge!("waybill_raft_purged_index", "group" => group()),
            log_bytes: metrics::gauge!("waybill_raft_log_bytes", "group" => group()),
        }
    }

    fn set(&self, metrics: &Metrics, log: &LogStore) {
        let float = |index: Option<u64>| index.unwrap_or(0) as f64;
        self.leads.set(if leader_of(metrics) == Some(metrics.id) { 1.0 } else { 0.0 });
        self.term.set(metrics.current_term as f64);
        self.last_index.set(float(metrics.last_log_index));
        self.applied_index.set(float(metrics.last_applied.index()));
        self.snapshot_index.set(float(metrics.snapshot.index()));
        self.purged_index.set(float(log.purged_index()));
        self.log_bytes.set(log.bytes_between(None, u64::MAX) as f64);
    }
}
