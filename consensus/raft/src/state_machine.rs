//! Adapts a [`Machine`] to openraft's state machine interface.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};
use tokio::fs::File;
use tokio::sync::watch;

use super::machine::Machine;
use super::snapshot::{Applied, Snapshots, Stored};
use super::types::{Answers, Entry, LogId, SnapshotMeta, StorageError, StorageIOError, StoredMembership, TypeConfig};
use super::wire::Wire;
use waybill_storage::fault::{Cause, Diagnose};
use waybill_tasks::spawn_blocking;

/// A machine with its snapshots.
pub(super) struct StateMachine {
    shared: Arc<Shared>,
    applied: Applied,
}

struct Shared {
    machine: Arc<dyn Machine>,
    snapshots: Arc<Snapshots>,
    /// Index of the last entry applied.
    progress: watch::Sender<Option<u64>>,
    first_failure: Arc<OnceLock<Cause>>,
}

impl StateMachine {
    /// Restores the machine from the newest snapshot in `dir` if it is behind that. Its own storage may have lost
    /// unsynced data, which a snapshot never does.
    pub fn open(machine: Arc<dyn Machine>, dir: &Path) -> io::Result<Self> {
        let snapshots = Arc::new(Snapshots::open(dir)?);
        let mut applied = applied_of(&*machine)?;
        let is_ahead = snapshots.newest().is_some_and(|stored| applied.log_id < stored.applied.log_id);
        if is_ahead && let Some(stored) = snapshots.newest_intact()? {
            machine.install_snapshot(stored.applied_bytes.clone(), &mut stored.body()?)?;
            applied = stored.applied;
        }
        let (progress, _) = watch::channel(applied.log_id.map(|log_id| log_id.index));
        Ok(Self { shared: Arc::new(Shared { machine, snapshots, progress, first_failure: Arc::default() }), applied })
    }

    pub fn snapshots(&self) -> Arc<Snapshots> {
        Arc::clone(&self.shared.snapshots)
    }

    /// Where the machine notes why the first entry that it could not apply has failed.
    pub fn first_failure(&self) -> Arc<OnceLock<Cause>> {
        Arc::clone(&self.shared.first_failure)
    }

    /// Index of the last entry applied, as it changes.
    pub fn progress(&self) -> watch::Receiver<Option<u64>> {
        self.shared.progress.subscribe()
    }
}

fn applied_of(machine: &dyn Machine) -> io::Result<Applied> {
    match machine.applied() {
        Some(meta) => Applied::from_wire(&meta).map_err(io::Error::other),
        None => Ok(Applied::default()),
    }
}

impl Shared {
    fn apply_all(&self, mut applied: Applied, entries: Vec<Entry>) -> Result<(Applied, Vec<Answers>), StorageError> {
        let mut answers = Vec::with_capacity(entries.len());
        for entry in entries {
            let log_id = entry.log_id;
            let answered = self.apply(&mut applied, entry);
            if let Err(error) = &answered {
                self.first_failure.get_or_init(|| error.diagnose());
            }
            answers.push(answered.map_err(|error| StorageIOError::apply(log_id, AnyError::new(&error)))?);
        }
        self.machine.end_batch();
        self.progress.send_replace(applied.log_id.map(|log_id| log_id.index));
        Ok((applied, answers))
    }

    /// Applies one entry. Commands in it that were applied before a crash are skipped: nobody is waiting for their
    /// answers.
    fn apply(&self, applied: &mut Applied, entry: Entry) -> io::Result<Answers> {
        let commands = match entry.payload {
            EntryPayload::Normal(commands) => commands.0,
            EntryPayload::Blank => Arc::from([]),
            EntryPayload::Membership(membership) => {
                applied.membership = StoredMembership::new(Some(entry.log_id), membership);
                Arc::from([])
            }
        };
        let done = Applied { log_id: Some(entry.log_id), partial: 0, membership: applied.membership.clone() };
        let Some(last) = commands.len().checked_sub(1) else {
            self.machine.apply(done.to_wire(), None)?;
            *applied = done;
            return Ok(Answers(Vec::new()));
        };
        let mut answers = vec![Bytes::new(); commands.len().min(applied.partial as usize)];
        for (at, command) in commands.iter().enumerate().skip(applied.partial as usize) {
            let next = if at == last { done.clone() } else { Applied { partial: at as u32 + 1, ..applied.clone() } };
            answers.push(self.machine.apply(next.to_wire(), Some(command))?);
            *applied = next;
        }
        Ok(Answers(answers))
    }

    /// Installs a snapshot in the machine. It is normally our newest file already, since it was stored before openraft
    /// was told of it.
    fn install(&self, meta: &SnapshotMeta, mut file: std::fs::File) -> io::Result<Applied> {
        let stored = match self.snapshots.newest().filter(|newest| newest.meta == *meta) {
            Some(stored) => stored,
            None => self.snapshots.copy(&mut file)?,
        };
        if stored.meta != *meta {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot is not the one that was announced"));
        }
        self.machine.install_snapshot(stored.applied_bytes.clone(), &mut stored.body()?)?;
        let index = stored.applied.log_id.map(|log_id| log_id.index);
        tracing::info!(
            index,
            bytes = stored.file_bytes(),
            "the log was purged in the meantime: continuing from a snapshot"
        );
        self.progress.send_replace(index);
        Ok(stored.applied)
    }
}

/// Runs blocking work on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, StorageError> {
    let done = spawn_blocking("raft-storage", work).await;
    done.map_err(|error| StorageIOError::write_state_machine(AnyError::new(&error)).into())
}

fn opened(stored: Stored) -> io::Result<Snapshot<TypeConfig>> {
    let file = File::from_std(stored.open()?);
    Ok(Snapshot { meta: stored.meta, snapshot: Box::new(file) })
}

fn read_snapshot(error: io::Error) -> StorageError {
    StorageIOError::read_snapshot(None, AnyError::new(&error)).into()
}

fn write_snapshot(error: io::Error) -> StorageError {
    StorageIOError::write_snapshot(None, AnyError::new(&error)).into()
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied.log_id, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Answers>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let shared = Arc::clone(&self.shared);
        let applied = self.applied.clone();
        let (applied, answers) = blocking(move || shared.apply_all(applied, entries)).await??;
        self.applied = applied;
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { shared: Arc::clone(&self.shared) }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<File>, StorageError> {
        // Snapshots from peers arrive through `incoming`, not here. The file is unlinked, so it disappears when closed.
        let (path, file) = self.shared.snapshots.create().map_err(write_snapshot)?;
        std::fs::remove_file(path).map_err(write_snapshot)?;
        Ok(Box::new(File::from_std(file)))
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Box<File>) -> Result<(), StorageError> {
        let shared = Arc::clone(&self.shared);
        let meta = meta.clone();
        let file = snapshot.into_std().await;
        self.applied = blocking(move || shared.install(&meta, file)).await?.map_err(write_snapshot)?;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        let shared = Arc::clone(&self.shared);
        let stored = blocking(move || shared.snapshots.newest_verified()).await?;
        stored.map(opened).transpose().map_err(read_snapshot)
    }
}

/// Builds a snapshot concurrently with the state machine's work.
pub(super) struct SnapshotBuilder {
    shared: Arc<Shared>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        let shared = Arc::clone(&self.shared);
        let made = blocking(move || shared.snapshots.make(|out| shared.machine.write_snapshot(out))).await?;
        made.and_then(opened).map_err(write_snapshot)
    }
}
