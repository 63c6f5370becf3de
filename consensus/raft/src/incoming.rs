//! Receives a snapshot from the leader.
//!
//! openraft could do this itself, but it purges the log before the snapshot is installed, so a crash in between would
//! lose both. We receive the snapshot, verify it and make it durable, and only then tell openraft. After a later crash,
//! the machine is restored from the snapshot at the next start.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;

use openraft::Snapshot;
use openraft::raft::InstallSnapshotRequest;
use tokio::sync::Mutex;
use waybill_tasks::{Tasks, spawn_blocking};

use super::machine::Machine;
use super::membership::{Generations, Verdict, judge_leap, settled_membership};
use super::message::ChunkAnswer;
use super::snapshot::{Snapshots, Stored};
use super::types::{Membership, Raft, SnapshotMeta, TypeConfig, Vote};

/// Receives one snapshot at a time. A chunk of a different snapshot replaces the partial one.
pub(super) struct Incoming {
    raft: Raft,
    machine: Arc<dyn Machine>,
    snapshots: Arc<Snapshots>,
    generations: Generations,
    partial: Arc<Mutex<Option<Partial>>>,
    tasks: Tasks,
}

struct Partial {
    meta: SnapshotMeta,
    path: PathBuf,
    file: File,
    next_offset: u64,
}

impl Drop for Partial {
    fn drop(&mut self) {
        // The file is already gone if it was adopted.
        let _may_be_gone = std::fs::remove_file(&self.path);
    }
}

/// Why a chunk is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum ChunkError {
    #[error("the snapshot is refused: {0}")]
    Snapshot(#[from] io::Error),
    #[error("this member has stopped")]
    Stopped,
}

impl Incoming {
    pub fn new(
        raft: Raft,
        machine: Arc<dyn Machine>,
        snapshots: Arc<Snapshots>,
        generations: Generations,
        tasks: Tasks,
    ) -> Self {
        Self { raft, machine, snapshots, generations, partial: Arc::default(), tasks }
    }

    pub async fn handle_chunk(
        self: Arc<Self>,
        chunk: InstallSnapshotRequest<TypeConfig>,
    ) -> Result<ChunkAnswer, ChunkError> {
        let state = self.raft.with_raft_state(|state| {
            (*state.vote_ref(), state.committed, settled_membership(&state.membership_state).clone())
        });
        let (my_vote, committed, membership) = state.await.map_err(|_| ChunkError::Stopped)?;
        if chunk.vote < my_vote {
            return Ok(ChunkAnswer::Taken(my_vote));
        }
        if chunk.meta.last_log_id <= committed {
            // The snapshot has nothing new for us, so the leader can continue after it.
            return Ok(ChunkAnswer::Taken(my_vote));
        }
        let known = Arc::clone(&self.generations.borrow());
        if judge_leap(&known, &membership, chunk.meta.last_membership.membership()) == Verdict::Wrong {
            return Err(refused("its membership does not match").into());
        }
        let vote = chunk.vote;
        let done = chunk.done;
        let mut partial = Arc::clone(&self.partial).lock_owned().await;
        let Some(received) = self.receive(partial.take(), chunk).await? else { return Ok(ChunkAnswer::Mismatch) };
        if !done {
            *partial = Some(received);
            return Ok(ChunkAnswer::Taken(my_vote));
        }
        // This may outlast the leader's timeout, and must not be restarted if it does. Further chunks wait for it.
        let installed = self.tasks.clone().job("raft-snapshot", async move {
            let _one_at_a_time = partial;
            self.install(vote, received, membership).await
        });
        Ok(ChunkAnswer::Taken(installed.await.map_err(io::Error::other)??))
    }

    async fn install(&self, vote: Vote, received: Partial, membership: Membership) -> Result<Vote, ChunkError> {
        let stored = self.store(received, membership).await?;
        let file = Box::new(tokio::fs::File::from_std(stored.open()?));
        let snapshot = Snapshot { meta: stored.meta, snapshot: file };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        installed.map(|installed| installed.vote).map_err(|_| ChunkError::Stopped)
    }

    /// Adds a chunk to the partial snapshot. Returns `None` if it does not continue it.
    async fn receive(
        &self,
        partial: Option<Partial>,
        chunk: InstallSnapshotRequest<TypeConfig>,
    ) -> io::Result<Option<Partial>> {
        let continued = partial.filter(|partial| partial.meta == chunk.meta && chunk.offset <= partial.next_offset);
        let snapshots = Arc::clone(&self.snapshots);
        blocking(move || {
            let mut partial = match continued {
                Some(partial) => partial,
                None if chunk.offset == 0 => {
                    let (path, file) = snapshots.create()?;
                    Partial { meta: chunk.meta, path, file, next_offset: 0 }
                }
                None => return Ok(None),
            };
            // A chunk that is resent because its answer was lost overwrites itself.
            partial.file.seek(SeekFrom::Start(chunk.offset))?;
            partial.file.write_all(&chunk.data)?;
            partial.next_offset = chunk.offset + chunk.data.len() as u64;
            Ok(Some(partial))
        })
        .await
    }

    /// Makes the received file the newest snapshot, if it verifies and its membership can follow `membership`.
    async fn store(&self, received: Partial, membership: Membership) -> io::Result<Stored> {
        let snapshots = Arc::clone(&self.snapshots);
        let machine = Arc::clone(&self.machine);
        let generations = self.generations.clone();
        blocking(move || {
            received.file.set_len(received.next_offset)?;
            snapshots.adopt(&received.path, |stored| {
                if stored.meta != received.meta {
                    return Err(refused("it is not the one that was announced"));
                }
                let proved = machine.verify_snapshot(&stored.applied_bytes, &mut stored.body()?)?;
                let known = Arc::clone(&generations.borrow());
                let known = if proved.len() > known.len() { &proved } else { &*known };
                match judge_leap(known, &membership, stored.applied.membership.membership()) {
                    Verdict::Sound => Ok(()),
                    Verdict::Unheard => Err(refused("its members are not known here yet")),
                    Verdict::Wrong => Err(refused("its membership does not match")),
                }
            })
        })
        .await
    }
}

fn refused(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking("raft-storage", work).await.map_err(io::Error::other)?
}
