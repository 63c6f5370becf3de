//! A deleted row stays in the table's files until a `VACUUM`, so a destruction is complete only after one.

use super::link::Link;
use super::sql;
use crate::store::StoreError;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// It reads the table's indexes whole.
const TIMEOUT: Duration = Duration::from_secs(3600);

const NOT_ALLOWED: &str = "destroyed payloads stay in the database's files until a VACUUM, which this user may not run, and \
    erasures are not confirmed before: run `VACUUM waybill_payloads`, or make the user the table's owner";

#[derive(Debug)]
pub(super) struct Vacuum {
    link: Link,
    /// Whether rows may have been deleted since the last one began. An earlier process may have.
    is_due: AtomicBool,
    /// While we wait for somebody else's: how many there had been when the wait began.
    awaited: Mutex<Option<i64>>,
}

impl Vacuum {
    pub fn new(link: Link) -> Self {
        Vacuum { link, is_due: AtomicBool::new(true), awaited: Mutex::default() }
    }

    pub fn on_deleted(&self) {
        self.is_due.store(true, Ordering::Release);
    }

    /// Succeeds once all rows that were deleted before the call are vacuumed. A caller that repeats a failed call passes
    /// `has_deleted = false`, and then waits for the same `VACUUM` as before, whatever retention has deleted meanwhile.
    pub async fn run(&self, has_deleted: bool) -> Result<(), StoreError> {
        let mut awaited = self.awaited.lock().await;
        if awaited.is_none() && !self.is_due.load(Ordering::Acquire) {
            return Ok(());
        }
        let (is_allowed, count) = self.state().await?;
        if is_allowed {
            self.is_due.store(false, Ordering::Release);
            self.link.run(sql::VACUUM, TIMEOUT).await.inspect_err(|_| self.on_deleted())?;
        } else if has_deleted || awaited.is_none() {
            self.is_due.store(false, Ordering::Release);
            *awaited = Some(count);
        }
        if !is_allowed && *awaited == Some(count) {
            return Err(StoreError::Unavailable(NOT_ALLOWED.into()));
        }
        *awaited = None;
        Ok(())
    }

    /// Fails while a destruction waits for somebody else's `VACUUM`.
    pub async fn check(&self) -> Result<(), StoreError> {
        let Some(awaited) = self.awaited.try_lock().ok().and_then(|awaited| *awaited) else { return Ok(()) };
        match self.state().await? {
            (false, count) if count == awaited => Err(StoreError::Unavailable(NOT_ALLOWED.into())),
            _ => Ok(()),
        }
    }

    async fn state(&self) -> Result<(bool, i64), StoreError> {
        let rows = self.link.ask(sql::VACUUMS, &[]).await?;
        Ok(rows.first().map_or((false, 0), |row| (row.get(0), row.get(1))))
    }
}
