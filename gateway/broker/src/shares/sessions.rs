//! This module keeps share sessions, which record the partitions that a member fetches from at this gateway. Each
//! request then names only the changes.
//!
//! A session ends when its member closes it, or when the connection that opened it ends. The session's records are then
//! released.

use super::{Member, Shares};
use crate::session::Lifetime;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::oneshot;
use uuid::Uuid;
use waybill_protocol::error::Refusal;

/// The epoch of a request that opens a session.
pub const OPENING: i32 = 0;
/// The epoch of one that closes it.
pub const CLOSING: i32 = -1;
/// The most partitions of one session.
pub const PARTITIONS_MAX: usize = 10_000;

/// A topic's id as the client knows it, and a partition.
pub type Key = (Uuid, i32);

/// The sessions at one gateway, by group and member.
pub(super) struct Sessions {
    open: Mutex<HashMap<(String, Arc<String>), ShareSession>>,
    max: usize,
}

struct ShareSession {
    /// The epoch that the next request must have.
    epoch: i32,
    partitions: BTreeSet<Key>,
    /// Dropped with the session, which ends the wait for its connection.
    _is_open: oneshot::Sender<()>,
}

impl Sessions {
    pub fn new(max: usize) -> Self {
        Sessions { open: Mutex::default(), max }
    }
}

impl Shares {
    /// Opens a session without partitions. If it replaces the member's earlier one, it takes over that one's locks.
    pub fn open_session(self: &Arc<Self>, member: &Member, connection: &Lifetime) -> Result<(), Refusal> {
        let (is_open, mut ended) = oneshot::channel();
        let mut open = self.sessions.open.lock();
        if open.len() >= self.sessions.max && !open.contains_key(&key(member)) {
            return Err(Refusal::TooManyShareSessions);
        }
        open.insert(key(member), ShareSession { epoch: OPENING, partitions: BTreeSet::new(), _is_open: is_open });
        let shares = self.clone();
        let member = member.clone();
        let closed = connection.ended();
        self.tasks.job("share-session", async move {
            tokio::select! {
                _ = &mut ended => return,
                () = closed => {}
            }
            let session = {
                let mut open = shares.sessions.open.lock();
                let is_ours = ended.try_recv() == Err(oneshot::error::TryRecvError::Empty);
                is_ours.then(|| open.remove(&key(&member)))
            };
            if session.is_some() {
                shares.release(&member).await;
            }
        });
        Ok(())
    }

    /// Checks a request's epoch, and applies its changes. Returns the session's partitions.
    pub fn continue_session(
        &self,
        member: &Member,
        epoch: i32,
        added: impl Iterator<Item = Key>,
        forgotten: impl Iterator<Item = Key>,
    ) -> Result<Vec<Key>, Refusal> {
        let mut open = self.sessions.open.lock();
        let session = open.get_mut(&key(member)).ok_or(Refusal::UnknownShareSession)?;
        if epoch == CLOSING {
            return Ok(Vec::new());
        }
        if epoch != session.epoch {
            return Err(Refusal::ShareSessionEpoch);
        }
        session.epoch = epoch.checked_add(1).unwrap_or(1);
        session.partitions.extend(added);
        forgotten.for_each(|key| _ = session.partitions.remove(&key));
        if session.partitions.len() > PARTITIONS_MAX {
            open.remove(&key(member));
            return Err(Refusal::InvalidRequest);
        }
        Ok(session.partitions.iter().copied().collect())
    }

    /// Ends a session, and releases its records.
    pub async fn close_session(&self, member: &Member) {
        self.sessions.open.lock().remove(&key(member));
        self.release(member).await;
    }
}

fn key(member: &Member) -> (String, Arc<String>) {
    (member.group.to_string(), member.id.clone())
}
