//! Keeps the result of the last run for each of a node's destinations, and raises the alerts about backups.
//!
//! The node learns of a failed run in one of three ways:
//!
//! | the run | the node |
//! |---|---|
//! | fails, wherever | is told by the command |
//! | fails while the node does not answer | finds the file that the command has left in the data directory |
//! | is killed, or the node is | has noted its beginning, and no result |

use super::last::{BACKUP_AGE_MS_MAX, Completed, LastBackup};
use super::schedule::{self, Due};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use waybill_consensus::node::{Node, SmallFile};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::global::StoreError;
use waybill_storage::files::{self, Readers};
use waybill_tasks::blocking;
use waybill_types::calendar::utc;
use waybill_types::{Codec, Height, codec_enum, codec_struct};

const FILE: &str = "backup-results";
const UNREPORTED_FILE: &str = "backup-failure";
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// How many destinations the node remembers. The one that was used longest ago makes room.
const DESTINATIONS_MAX: usize = 64;

/// What a run has come to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display, strum::FromRepr, strum::VariantArray)]
#[strum(serialize_all = "lowercase")]
#[repr(u8)]
pub enum Outcome {
    /// The destination has a new backup, which lacks nothing.
    Complete = 1,
    /// The destination has a new backup, which lacks something.
    Incomplete = 2,
    /// The destination has the backup that it had before, if any.
    Failed = 3,
}
codec_enum!(Outcome as u8);

/// A run that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The folder or bucket, as it is named on the machine that ran the command.
    pub destination: String,
    /// When the run ended, in milliseconds since 1970.
    pub time_ms: u64,
    /// What the run has come to.
    pub outcome: Outcome,
    /// Why the run has failed, or what the backup lacks. Empty for a complete one.
    pub reason: String,
}
codec_struct!(Ended { destination, time_ms, outcome, reason });

impl Ended {
    /// Leaves this run in the data directory of a node that does not answer. The node takes it from there.
    pub fn leave_in(&self, dir: &Path) -> io::Result<()> {
        // The command may run as another user than the node.
        files::replace(&dir.join(UNREPORTED_FILE), &files::with_checksum(&self.to_bytes()), Readers::All)
    }

    fn take_from(dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(UNREPORTED_FILE);
        let Some(bytes) = files::read_if_present(&path).transpose() else { return Ok(None) };
        std::fs::remove_file(&path)?;
        let content = files::checked(&bytes?).ok_or_else(|| io::Error::other("it is damaged"))?.to_vec();
        Self::from_bytes(&content.into()).map(Some).map_err(io::Error::other)
    }
}

/// The backup that a run has left in its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The moment that the backup shows, in milliseconds since 1970.
    pub time_ms: u64,
    /// Where the folder's file system was mounted. `None` for a bucket, and if release 0.4 wrote the backup.
    pub mount: Option<String>,
    /// How far the backup has the system ledger, or 0 if that is not known.
    pub system_height: Height,
}
codec_struct!(Written { time_ms, mount, system_height });

/// What the node knows of one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Destination {
    /// The folder or bucket.
    pub address: String,
    /// The last backup that was written there.
    pub written: Option<Written>,
    /// The last run that has ended.
    pub ended: Option<Ended>,
    /// How many runs in a row have not been complete.
    pub misses: u32,
    /// Whether a run has begun, and has not reported its result.
    pub has_open_run: bool,
}
codec_struct!(Destination { address, written, ended, misses, has_open_run });

/// The results of a node's backups.
pub struct Results {
    /// The last backup in any destination.
    pub last_backup: LastBackup,
    node: Node,
    dir: PathBuf,
    file: SmallFile,
    /// The destinations, ending with that of the run which ended last.
    destinations: Mutex<Vec<Destination>>,
    /// Held from a change of `destinations` until it is stored, so that the file ends up with the last one.
    storing: tokio::sync::Mutex<()>,
    /// Held by the run that is under way.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Results {
    pub(super) fn open(node: Node, dir: &Path) -> Self {
        let file = SmallFile::new(dir.join(FILE));
        Results {
            last_backup: LastBackup::open(dir),
            node,
            dir: dir.to_owned(),
            destinations: Mutex::new(file.load().unwrap_or_default()),
            file,
            storing: Default::default(),
            turn: Arc::default(),
        }
    }

    /// Returns the run that has ended last, whatever its destination.
    pub fn last_run(&self) -> Option<Ended> {
        self.destinations.lock().iter().rev().find_map(|known| known.ended.clone())
    }

    /// Returns what the node knows of a destination.
    pub fn of(&self, address: &str) -> Destination {
        let known = self.destinations.lock().iter().find(|known| known.address == address).cloned();
        let mut known = known.unwrap_or_else(|| Destination { address: address.to_owned(), ..Destination::default() });
        // Release 0.4 noted only the last backup, and so does a restore.
        let last = self.last_backup.get().filter(|last| last.destination == address);
        let noted = last.map(|last| Written { time_ms: last.time_ms, mount: None, system_height: 0 });
        known.written = known.written.or(noted);
        known
    }

    /// Says why a destination needs a run now, if it does.
    pub fn why_due(&self, address: &str) -> Result<Option<Due>, StoreError> {
        let known = self.of(address);
        if self.turn.try_lock().is_err() {
            return Ok(None);
        }
        let lacks_changes = schedule::lacks_system_changes(&self.node, known.written.as_ref())?;
        Ok(schedule::why_due(&known, lacks_changes, self.node.clock().now_ms()))
    }

    /// Notes a run that has written a backup, and resolves when that is durable. `lacking` says what the backup lacks.
    pub async fn note_backup(&self, destination: String, written: Written, lacking: Option<String>) -> io::Result<()> {
        let completed = Completed { time_ms: written.time_ms, destination: destination.clone() };
        let outcome = if lacking.is_some() { Outcome::Incomplete } else { Outcome::Complete };
        let time_ms = self.node.clock().now_ms();
        self.note(Ended { destination, time_ms, outcome, reason: lacking.unwrap_or_default() }, Some(written)).await?;
        self.last_backup.set(completed).await
    }

    /// Notes a run that has failed just now, and resolves when that is durable.
    pub async fn note_failure(&self, destination: String, reason: String) -> io::Result<()> {
        let time_ms = self.node.clock().now_ms();
        self.note(Ended { destination, time_ms, outcome: Outcome::Failed, reason }, None).await
    }

    /// Waits until no run is under way. No other begins until the guard is dropped.
    pub(super) async fn take_turn(&self) -> OwnedMutexGuard<()> {
        self.turn.clone().lock_owned().await
    }

    /// Notes that a run has begun. The caller has the turn.
    pub(super) async fn note_beginning(&self, address: String) {
        let begin = |all: &mut Vec<Destination>| match all.iter_mut().find(|known| known.address == address) {
            Some(known) => known.has_open_run = true,
            None => all.push(Destination { address: address.clone(), has_open_run: true, ..Destination::default() }),
        };
        // A node whose disk is full needs its backup all the more.
        if let Err(error) = self.change(begin).await {
            tracing::warn!(%error, "the beginning of a backup cannot be noted, so a crash would hide that it has failed");
        }
    }

    /// Looks for runs that have ended without a report, and for a backup that is too old, until the node stops.
    pub async fn run(self: Arc<Self>) {
        let results = self.clone();
        let _failures = self.node.findings().watch(&[Check::BackupFailed], move |it| results.is_made_up_for(it));
        let results = self.clone();
        let _age = self.node.findings().watch(&[Check::BackupOverdue], move |_| results.overdue().is_none());
        let mut was_overdue = false;
        loop {
            if let Err(error) = self.note_unreported().await {
                tracing::warn!(%error, "a failed backup cannot be noted");
            }
            let overdue = self.overdue();
            if let Some(last) = overdue.as_ref().filter(|_| !was_overdue) {
                let finding = self.finding(Check::BackupOverdue, &last.destination).with("time", utc(last.time_ms));
                self.node.findings().raise(finding);
            }
            was_overdue = overdue.is_some();
            waybill_tasks::tick(LOOK_EVERY).await;
        }
    }

    /// Returns the last backup if it is too old.
    fn overdue(&self) -> Option<Completed> {
        let now_ms = self.node.clock().now_ms();
        self.last_backup.get().filter(|last| now_ms.saturating_sub(last.time_ms) > BACKUP_AGE_MS_MAX)
    }

    /// Whether the last run to the destination of a failed one was complete.
    fn is_made_up_for(&self, failed: &Finding) -> bool {
        let all = self.destinations.lock();
        let known = all.iter().find(|known| failed.has("destination", &known.address));
        known.and_then(|known| known.ended.as_ref()).is_some_and(|ended| ended.outcome == Outcome::Complete)
    }

    async fn note_unreported(&self) -> io::Result<()> {
        let Ok(_no_run) = self.turn.try_lock() else { return Ok(()) };
        let open = Vec::from_iter(self.destinations.lock().iter().filter(|known| known.has_open_run).cloned());
        for Destination { address, .. } in open {
            self.note_failure(address, "the run was interrupted".into()).await?;
        }
        let dir = self.dir.clone();
        let Some(left) = blocking(move || Ended::take_from(&dir)).await? else { return Ok(()) };
        let is_made_up_for = self.of(&left.destination).written.is_some_and(|it| it.time_ms > left.time_ms);
        if is_made_up_for { Ok(()) } else { self.note(left, None).await }
    }

    async fn note(&self, ended: Ended, written: Option<Written>) -> io::Result<()> {
        if ended.outcome != Outcome::Complete {
            let finding = self.finding(Check::BackupFailed, &ended.destination);
            self.node.findings().raise(finding.with("result", ended.outcome).with("reason", &ended.reason));
        }
        let before = self.of(&ended.destination);
        let misses = if ended.outcome == Outcome::Complete { 0 } else { before.misses.saturating_add(1) };
        let written = written.or(before.written);
        let after = Destination { address: before.address, written, ended: Some(ended), misses, has_open_run: false };
        self.change(|all| {
            all.retain(|known| known.address != after.address);
            all.push(after);
        })
        .await
    }

    async fn change(&self, change: impl FnOnce(&mut Vec<Destination>)) -> io::Result<()> {
        let _in_order = self.storing.lock().await;
        let changed = {
            let mut all = self.destinations.lock();
            change(&mut all);
            let excess = all.len().saturating_sub(DESTINATIONS_MAX);
            all.drain(..excess);
            all.clone()
        };
        self.file.store(&changed).await
    }

    fn finding(&self, check: Check, destination: &str) -> Finding {
        Finding::failed(check, Subject::Node(self.node.id())).with("destination", destination)
    }
}
