//! A deleted row stays in the table's files until a `VACUUM` that begins when no snapshot can see it any more. A destruction is
//! complete only after one.

use super::link::Link;
use super::sql;
use crate::store::StoreError;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::time::Duration;
use tokio_postgres::types::Type;
use waybill_types::Commitment;

/// It reads the table's indexes whole.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// Deleted keys that are told apart, in about 10 MB.
const KEYS_MAX: usize = 1 << 20;
/// How often, and with which pause, a destruction looks whether older snapshots have ended.
const LOOKS: usize = 20;
const LOOK_EVERY: Duration = Duration::from_millis(100);

const NOT_ALLOWED: &str = "destroyed payloads stay in the database's files until a VACUUM, which this user may not run, and \
    erasures are not confirmed until then: run `VACUUM waybill_payloads`, or make the user the table's owner";
const STILL_SEEN: &str = "destroyed payloads stay in the database's files while an older transaction, a dump or a standby can see \
    them, and erasures are not confirmed until then: look at backend_xmin in pg_stat_activity, and at xmin in pg_replication_slots";

#[derive(Debug)]
pub(super) struct Vacuum {
    link: Link,
    /// What was deleted since the wait, or else the last `VACUUM`, began.
    deleted: Mutex<Deleted>,
    wait: tokio::sync::Mutex<Option<Wait>>,
}

/// Keys whose rows may be in the files. `None` stands for any.
#[derive(Debug)]
struct Deleted(Option<HashSet<[u8; 8]>>);

/// Deletions that wait for the same `VACUUM`.
#[derive(Debug)]
struct Wait {
    deleted: Deleted,
    /// All of them were before this transaction.
    before: i64,
    /// Once no snapshot sees them: how many vacuums there had been then.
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
    /// An earlier process may have deleted anything.
    pub fn new(link: Link) -> Self {
        Vacuum { link, deleted: Mutex::new(Deleted(None)), wait: Default::default() }
    }

    pub fn on_deleted(&self, keys: &[Commitment]) {
        let Deleted(deleted) = &mut *self.deleted.lock();
        deleted.iter_mut().for_each(|deleted| deleted.extend(keys.iter().map(short)));
        deleted.take_if(|deleted| deleted.len() > KEYS_MAX);
    }

    /// Succeeds once the deleted rows with these keys are vacuumed. A failed call may be repeated, and then waits for the same `VACUUM`.
    pub async fn run(&self, keys: &[Commitment]) -> Result<(), StoreError> {
        let mut wait = self.wait.lock().await;
        if self.deleted.lock().has_any(keys) && wait.as_ref().is_none_or(|wait| wait.vacuums.is_none()) {
            // Taken first, so that all of them are before the transaction.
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

    /// Fails while a destruction waits for something that an operator has to see to.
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

    /// Succeeds if only our own `VACUUM` is missing, and then says so, or if nothing is.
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
