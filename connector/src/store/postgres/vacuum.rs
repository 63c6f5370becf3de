//! This module completes a destruction by vacuuming the table.
//!
//! A deleted row stays in the table's files until a `VACUUM` runs that began after the last snapshot that could see the
//! row had ended. A destruction is complete only after such a `VACUUM`.

use super::link::Link;
use super::sql;
use crate::store::StoreError;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::time::Duration;
use tokio_postgres::types::Type;
use waybill_types::Commitment;

/// The timeout for `VACUUM`. It is long because `VACUUM` reads all of the table's indexes.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// The most deleted keys that are tracked individually, which takes about 10 MB. Beyond that, every key counts as
/// deleted.
const KEYS_MAX: usize = 1 << 20;
/// How many times a destruction checks whether older snapshots have ended, with a pause of `LOOK_EVERY` after each
/// check.
const LOOKS: usize = 20;
const LOOK_EVERY: Duration = Duration::from_millis(100);

const NOT_ALLOWED: &str = "destroyed payloads stay in the database's files until a VACUUM, which this user may not run, and \
    erasures are not confirmed until then: run `VACUUM waybill_payloads`, or make the user the table's owner";
const STILL_SEEN: &str = "destroyed payloads stay in the database's files while an older transaction, a dump or a standby can see \
    them, and erasures are not confirmed until then: look at backend_xmin in pg_stat_activity, and at xmin in pg_replication_slots";

#[derive(Debug)]
pub(super) struct Vacuum {
    link: Link,
    /// The keys deleted since the current wait began or, if there is none, since the last `VACUUM` began.
    deleted: Mutex<Deleted>,
    wait: tokio::sync::Mutex<Option<Wait>>,
}

/// The keys whose deleted rows may still be in the table's files. `None` means that any key's rows may be.
#[derive(Debug)]
struct Deleted(Option<HashSet<[u8; 8]>>);

/// Deletions that wait for the same `VACUUM`.
#[derive(Debug)]
struct Wait {
    deleted: Deleted,
    /// The id of a transaction that came after all these deletions, or 0 if it has not been read yet.
    before: i64,
    /// The vacuum counts of the table and its TOAST table, taken once no snapshot could see the deleted rows any more.
    vacuums: Option<[i64; 2]>,
}

struct State {
    is_allowed: bool,
    vacuums: [i64; 2],
    next_transaction: i64,
}

impl Deleted {
    fn has_any(&self, keys: &[Commitment]) -> bool {
        keys.iter().any(|key| self.0.as_ref().is_none_or(|deleted| deleted.contains(&short(key))))
    }
}

fn short(key: &Commitment) -> [u8; 8] {
    std::array::from_fn(|at| key.0.0[at])
}

impl Vacuum {
    /// Starts by treating every key as deleted, because an earlier process may have deleted any of them.
    pub fn new(link: Link) -> Self {
        Vacuum { link, deleted: Mutex::new(Deleted(None)), wait: Default::default() }
    }

    pub fn on_deleted(&self, keys: &[Commitment]) {
        let Deleted(deleted) = &mut *self.deleted.lock();
        deleted.iter_mut().for_each(|deleted| deleted.extend(keys.iter().map(short)));
        deleted.take_if(|deleted| deleted.len() > KEYS_MAX);
    }

    /// Treats every key as deleted, as after a start.
    pub fn on_any_deleted(&self) {
        *self.deleted.lock() = Deleted(None);
    }

    /// Succeeds once the deleted rows with these keys are vacuumed. A failed call may be repeated, and then waits for
    /// the same `VACUUM`.
    pub async fn run(&self, keys: &[Commitment]) -> Result<(), StoreError> {
        let mut wait = self.wait.lock().await;
        if self.deleted.lock().has_any(keys) && wait.as_ref().is_none_or(|wait| wait.vacuums.is_none()) {
            // Take the keys before the transaction id is read, so that all these deletions precede that transaction.
            let deleted = std::mem::replace(&mut *self.deleted.lock(), Deleted(Some(HashSet::new())));
            let earlier = wait.take().map_or(Some(HashSet::new()), |wait| wait.deleted.0);
            let joined = deleted.0.zip(earlier).map(|(deleted, earlier)| &deleted | &earlier);
            *wait =
                Some(Wait { deleted: Deleted(joined.filter(|all| all.len() <= KEYS_MAX)), before: 0, vacuums: None });
        }
        let is_later = self.deleted.lock().has_any(keys);
        if is_later || wait.as_ref().is_some_and(|wait| wait.deleted.has_any(keys)) {
            self.finish(&mut wait).await?;
        }
        drop(wait);
        if is_later { Box::pin(self.run(keys)).await } else { Ok(()) }
    }

    /// Fails while a destruction is blocked by something that an operator must fix.
    pub async fn check(&self) -> Result<(), StoreError> {
        match self.wait.try_lock() {
            Ok(mut wait) => self.is_ready(&mut wait).await.map(drop),
            Err(_) => Ok(()),
        }
    }

    async fn finish(&self, wait: &mut Option<Wait>) -> Result<(), StoreError> {
        if self.is_ready(wait).await? {
            self.link.run(sql::VACUUM, TIMEOUT).await?;
        }
        *wait = None;
        Ok(())
    }

    /// Returns true if only our own `VACUUM` remains to be run, and false if nothing remains. Fails while an older
    /// snapshot exists, or while another user's `VACUUM` is still needed.
    async fn is_ready(&self, wait: &mut Option<Wait>) -> Result<bool, StoreError> {
        let Some(wait) = wait else { return Ok(false) };
        let mut state = self.state().await?;
        if wait.before == 0 {
            wait.before = state.next_transaction;
        }
        if wait.vacuums.is_none() {
            self.await_snapshots(wait.before, !state.is_allowed).await?;
            state = self.state().await?;
        }
        let before = *wait.vacuums.get_or_insert(state.vacuums);
        if !state.is_allowed && before.iter().zip(state.vacuums).any(|(before, now)| *before == now) {
            return Err(StoreError::Unavailable(NOT_ALLOWED.into()));
        }
        Ok(state.is_allowed)
    }

    async fn await_snapshots(&self, before: i64, vacuums_count: bool) -> Result<(), StoreError> {
        for _ in 0..LOOKS {
            let rows =
                self.link.ask(sql::HAS_OLDER_SNAPSHOTS, &[(&before, Type::INT8), (&vacuums_count, Type::BOOL)]).await?;
            if !rows.iter().any(|row| row.get(0)) {
                return Ok(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(StoreError::Unavailable(STILL_SEEN.into()))
    }

    async fn state(&self) -> Result<State, StoreError> {
        let rows = self.link.ask(sql::VACUUMS, &[]).await?;
        let row = rows.first().ok_or_else(|| StoreError::Unavailable("the table is gone".into()))?;
        Ok(State { is_allowed: row.get(0), vacuums: [row.get(1), row.get(2)], next_transaction: row.get(3) })
    }
}
