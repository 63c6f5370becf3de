//! Defines the timeouts and limits of a Raft group.

use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;

/// How a group behaves. [`Options::new`] has the defaults, which suit links between companies.
#[derive(Clone, Debug)]
pub struct Options {
    /// Names the group in log lines.
    pub name: String,
    /// A leader sends a heartbeat every 1.5 times this.
    pub heartbeat: Duration,
    /// How long a leader waits for the answer to a heartbeat. Over a longer round trip it could never confirm that it
    /// leads. Must be below `election_min`.
    pub answer_timeout: Duration,
    /// A follower campaigns if it has not heard from its leader for a random time between this and `election_max`. For
    /// this long after hearing from a leader, it votes for nobody else.
    pub election_min: Duration,
    /// The upper bound of the election timeout.
    pub election_max: Duration,
    /// A snapshot is made after this many entries have been applied since the last one.
    pub snapshot_after_entries: u64,
    /// A snapshot is also made after this many bytes of entries. Neither applies while the entries are small compared
    /// to the last snapshot.
    pub snapshot_after_bytes: u64,
    /// How many entries stay in the log after a snapshot covers them, so that a member that was briefly away needs no
    /// snapshot.
    pub kept_entries: u64,
    /// The size limit for those entries.
    pub kept_bytes: u64,
    /// The size limit for the entries in one append. A larger entry is sent alone.
    pub append_bytes_limit: u64,
    /// The timeout for an append with entries. It must allow for slow links.
    pub append_timeout: Duration,
    /// The size of the cache of recent entries. Older ones are read back from the journal.
    pub cache_bytes_limit: u64,
    /// The size limit for committed entries that wait to be applied. Beyond it, the leader's appends have to wait.
    pub backlog_bytes_limit: u64,
    /// The size of a snapshot chunk.
    pub snapshot_chunk_bytes: u64,
    /// The timeout for a chunk. For the last one, it includes installing the whole snapshot.
    pub snapshot_timeout: Duration,
    /// How many commands can wait to be proposed.
    pub waiting_commands_limit: usize,
    /// The size limit for those commands.
    pub waiting_bytes_limit: usize,
}

impl Options {
    /// Creates the default options. The heartbeat is 250 ms, with 750 ms for the answer, and elections start after 1 to
    /// 2 s. A snapshot is made every 10,000 entries or 256 MiB, and 1,000 entries or 64 MiB are kept. Appends carry up
    /// to 1 MiB.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            heartbeat: Duration::from_millis(250),
            answer_timeout: Duration::from_millis(750),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_secs(2),
            snapshot_after_entries: 10_000,
            snapshot_after_bytes: 256 << 20,
            kept_entries: 1_000,
            kept_bytes: 64 << 20,
            append_bytes_limit: 1 << 20,
            append_timeout: Duration::from_secs(10),
            cache_bytes_limit: 8 << 20,
            backlog_bytes_limit: 32 << 20,
            snapshot_chunk_bytes: 1 << 20,
            snapshot_timeout: Duration::from_secs(60),
            waiting_commands_limit: 4096,
            waiting_bytes_limit: 64 << 20,
        }
    }

    pub(super) fn to_openraft(&self) -> Result<Arc<openraft::Config>, String> {
        let election_ms = millis(self.election_min);
        let config = openraft::Config {
            cluster_name: self.name.clone(),
            // openraft has one value for the interval and the timeout, so we send heartbeats ourselves.
            enable_heartbeat: false,
            heartbeat_interval: millis(self.answer_timeout),
            // We run elections ourselves. openraft only uses these two values for the timeout of a vote request, and
            // for the lease during which a follower votes only for its leader. That is just above the shortest election
            // timeout.
            enable_elect: false,
            election_timeout_min: election_ms,
            election_timeout_max: election_ms.saturating_add(1),
            install_snapshot_timeout: millis(self.snapshot_timeout),
            snapshot_max_chunk_size: self.snapshot_chunk_bytes,
            // We also trigger snapshots ourselves: see `housekeeping`.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: self.kept_entries,
            replication_lag_threshold: self.snapshot_after_entries.saturating_add(self.kept_entries),
            ..openraft::Config::default()
        };
        config.validate().map(Arc::new).map_err(|error| error.to_string())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
