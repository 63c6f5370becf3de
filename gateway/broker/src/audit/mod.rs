//! The audit log records what the organisation's own users have done at this node, as JSON lines. [`crate::access`]
//! writes it.
//!
//! # Invariants
//! - **A line is handed to the kernel before its request is answered**, so it survives a crash of the process. It is
//!   synced within a second.
//! - **Requests are still served when the log cannot be written.** Lost lines are counted, and the next line says how
//!   many were lost.
//! - **No line contains a secret, a payload or a file's name**, because an erasure could not remove them from the log.
//!
//! | module | holds |
//! |---|---|
//! | `line` | the format |
//! | `change` | changes and exports, with their outcomes |
//! | `folding` | counting repeats instead of writing them |
//! | `file`, `journal` | where lines go |

mod change;
mod file;
mod folding;
mod journal;
mod line;
#[cfg(test)]
mod tests;

pub use change::{Change, ChangeInProgress, Explain};
pub use line::Door;
pub(crate) use line::{Entry, Event, Outcome, Who};

use file::RotatedFile;
use folding::Folds;
use journal::Journal;
use line::{Line, Stamp};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use waybill_consensus::wall_ms;
use waybill_node::log_limiter::LogLimiter;
use waybill_tasks::{spawn_blocking, tick};
use waybill_types::{NodeId, OrgId};

const SYNC_EVERY: Duration = Duration::from_secs(1);
const LOST_LINES: &str = "waybill_audit_lines_lost_total";

/// The settings `audit.log.*`.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Where lines go.
    pub destination: Destination,
    /// What is written.
    pub level: Level,
    /// Where the files are, if not in `audit` in the data directory.
    pub dir: Option<PathBuf>,
    /// The size at which a new file is begun.
    pub segment_bytes: u64,
    /// The limit on the total size of the rotated files.
    pub retention_bytes: u64,
    /// How long repeats are counted before they get a line.
    pub fold_interval: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            destination: Destination::File,
            level: Level::Changes,
            dir: None,
            segment_bytes: 100 << 20,
            retention_bytes: 1 << 30,
            fold_interval: Duration::from_secs(60),
        }
    }
}

impl Settings {
    /// Fails if lines could not be written. Nothing is changed.
    pub fn check(&self) -> Result<(), String> {
        match (self.destination, &self.dir) {
            (Destination::File, Some(dir)) => waybill_node::data_dir::check_writable(dir),
            (Destination::Journal, _) => {
                Journal::open(journal::SOCKET.as_ref()).map(drop).map_err(|error| error.to_string())
            }
            _ => Ok(()),
        }
    }
}

/// Where lines go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Destination {
    /// Into files that the node rotates.
    File,
    /// To systemd's journal.
    Journal,
    /// Nowhere.
    Off,
}

/// What is written. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Level {
    /// Logins, denials, changes and exports.
    Changes,
    /// Who reads and writes which topic.
    Access,
    /// Every kind of request.
    Requests,
}

/// The hashes of the entries that one request has logged. A request may ask the gate the same thing several times, but
/// must be counted once.
pub(crate) type Noted = Mutex<HashSet<u64>>;

/// A node's audit log.
pub struct Audit {
    settings: Settings,
    organisation: OrgId,
    node: NodeId,
    /// The hasher has a random key, so that nobody can craft a line that is mistaken for a repeat of another.
    hasher: RandomState,
    folds: Mutex<Folds>,
    output: Option<Mutex<Output>>,
    /// Whether the last line was lost.
    pub(crate) fails: Arc<AtomicBool>,
}

struct Output {
    sink: Sink,
    /// How many lines were lost since the last one that was written.
    lost: u64,
    complaints: LogLimiter<()>,
}

enum Sink {
    File(RotatedFile),
    Journal(Journal),
}

impl Audit {
    /// Opens the log of the node with this data directory, and notes the start.
    pub fn open(settings: Settings, data_dir: &Path, organisation: OrgId, node: NodeId) -> io::Result<Arc<Self>> {
        let dir = settings.dir.clone().unwrap_or_else(|| data_dir.join("audit"));
        let sink = match settings.destination {
            Destination::File => Some(Sink::File(RotatedFile::open(dir, settings.segment_bytes)?)),
            Destination::Journal => Some(Sink::Journal(Journal::open(journal::SOCKET.as_ref())?)),
            Destination::Off => None,
        };
        // Prometheus sees no increase in a counter that first appears with a 1.
        metrics::counter!(LOST_LINES).increment(0);
        let output = sink.map(|sink| Mutex::new(Output { sink, lost: 0, complaints: LogLimiter::default() }));
        let audit = Audit {
            settings,
            organisation,
            node,
            hasher: RandomState::new(),
            folds: Mutex::default(),
            fails: Arc::default(),
            output,
        };
        audit.write(&Line::of_log("start"));
        Ok(Arc::new(audit))
    }

    /// Whether lines of this level are written.
    pub(crate) fn has(&self, level: Level) -> bool {
        self.output.is_some() && level <= self.settings.level
    }

    /// Writes a line, unless it repeats a recent one.
    pub(crate) fn fold(&self, entry: &Entry<'_>, noted: Option<&Noted>) {
        let key = self.hasher.hash_one(entry);
        if self.output.is_none() || noted.is_some_and(|noted| !noted.lock().insert(key)) {
            return;
        }
        let first = self.folds.lock().add(&self.hasher, key, entry);
        first.iter().for_each(|line| self.write(line));
    }

    /// Syncs the files, and writes the counts of repeats.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut counted_at = Instant::now();
        loop {
            tick(SYNC_EVERY).await;
            if counted_at.elapsed() >= self.settings.fold_interval {
                counted_at = Instant::now();
                self.write_repeats();
            }
            self.sync().await;
        }
    }

    /// Writes the pending counts of repeats, logs the stop, and syncs.
    pub(crate) async fn close(&self) {
        self.write_repeats();
        self.write(&Line::of_log("stop"));
        self.sync().await;
    }

    fn write_repeats(&self) {
        let repeated = self.folds.lock().take_repeats();
        repeated.iter().for_each(|line| self.write(line));
    }

    fn write(&self, line: &Line) {
        let Some(mut output) = self.output.as_ref().map(Mutex::lock) else { return };
        let stamp = Stamp {
            time_ms: wall_ms(),
            organisation: self.organisation.as_str(),
            node: self.node.0,
            lost: output.lost,
        };
        let text = line.to_json(&stamp);
        let written = match &mut output.sink {
            Sink::File(file) => file.append(&text, stamp.time_ms),
            Sink::Journal(journal) => journal.send(&text),
        };
        self.fails.store(written.is_err(), Ordering::Relaxed);
        let Err(error) = written else { return output.lost = 0 };
        output.lost += 1;
        metrics::counter!(LOST_LINES).increment(1);
        if output.complaints.due((), Instant::now()).is_some() {
            tracing::error!(%error, lost = output.lost, "the audit log cannot be written");
        }
    }

    async fn sync(&self) {
        let upkeep = self.output.as_ref().and_then(|output| match &mut output.lock().sink {
            Sink::File(file) => file.take_upkeep(self.settings.retention_bytes),
            Sink::Journal(_) => None,
        });
        if let Some(upkeep) = upkeep
            && let Ok(Err(error)) = spawn_blocking("audit-log", move || upkeep.run()).await
        {
            tracing::error!(%error, "the audit log cannot be synced, or its old files cannot be removed");
        }
    }
}
