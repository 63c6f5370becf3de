//! Moves or deletes the originals of files that every reader has received. In a folder, each original is first set
//! [aside](crate::medium::aside).

use super::Source;
use crate::medium::aside::{Aside, Cleared};
use crate::medium::folder::Folder;
use crate::medium::{Medium, Stamp, changed};
use crate::root::Root;
use crate::session::{ALERT_EVERY, Failure};
use crate::settings::AfterDelivery;
use crate::system::Writers;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use waybill_ledger::findings::Check;
use waybill_storage::mount_table;

const CLEARED_AT_ONCE: usize = 8;
/// The pause between two passes, each of which goes over all originals that are set aside.
const REST: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The originals that are set aside. After a restart, their watch periods start again.
#[derive(Default)]
pub(super) struct Asides {
    watched: Mutex<HashMap<Aside, Watched>>,
    added: Notify,
}

struct Watched {
    until: Instant,
    /// The time of the next attempt. A scan can bring it forward, but cannot shorten the watch.
    attempt_at: Instant,
    /// Set once an attempt has failed: when the next alert is due.
    alert_at: Option<Instant>,
}

impl Asides {
    /// Starts to watch an original for this long, unless it is watched already. If `is_due`, the next attempt to clear
    /// it is brought forward to now, unless an earlier attempt has failed.
    pub fn see(&self, aside: Aside, is_due: bool, watch: Duration) {
        let mut all = self.watched.lock();
        let now = Instant::now();
        let watched =
            all.entry(aside).or_insert(Watched { until: now + watch, attempt_at: now + watch, alert_at: None });
        if is_due && watched.alert_at.is_none() {
            watched.attempt_at = now;
        }
        self.added.notify_one();
    }

    /// Whether an attempt at one of the originals has failed.
    pub fn has_failed(&self) -> bool {
        self.watched.lock().values().any(|watched| watched.alert_at.is_some())
    }

    /// Postpones the next attempt at an original. Returns true if an alert is due.
    fn postpone(&self, aside: &Aside) -> bool {
        let mut all = self.watched.lock();
        let now = Instant::now();
        let Some(watched) = all.get_mut(aside) else { return false };
        watched.attempt_at = now + RETRY_PAUSE;
        let is_due = watched.alert_at.is_none_or(|at| at <= now);
        if is_due {
            watched.alert_at = Some(now + ALERT_EVERY);
        }
        is_due
    }
}

impl Source {
    /// Moves, deletes or sets aside an original, if it still has this stamp. That frees its name.
    pub(super) async fn clear(&self, name: &str, stamp: Stamp) -> io::Result<()> {
        let settings = &self.origin.settings;
        match (&settings.medium, &settings.after) {
            (Medium::Folder(folder), _) => return self.take_aside(folder, name.to_owned(), stamp).await,
            (Medium::Bucket(bucket), AfterDelivery::Move(Medium::Bucket(to))) => {
                bucket.move_to(name, stamp, to).await?
            }
            (Medium::Bucket(bucket), AfterDelivery::Delete) => bucket.delete(name, stamp).await?,
            _ => return Err(io::Error::other("originals cannot be moved from a bucket to a folder")),
        }
        self.count_cleared();
        Ok(())
    }

    pub(super) async fn run_asides(&self) -> Result<Infallible, Failure> {
        let Medium::Folder(folder) = &self.origin.settings.medium else { return std::future::pending().await };
        loop {
            let now = Instant::now();
            let next_at = self.asides.watched.lock().values().map(|watched| watched.attempt_at).min();
            tokio::select! {
                () = self.asides.added.notified() => {}
                () = sleep_until(next_at.unwrap_or(now)), if next_at.is_some() => {}
            }
            let now = Instant::now();
            let due = Vec::from_iter(
                self.asides.watched.lock().iter().filter(|(_, it)| it.attempt_at <= now).map(|it| it.0.clone()),
            );
            stream::iter(due).for_each_concurrent(CLEARED_AT_ONCE, |aside| self.clear_aside(folder, aside)).await;
            sleep(REST).await;
        }
    }

    async fn take_aside(&self, folder: &Arc<Folder>, name: String, stamp: Stamp) -> io::Result<()> {
        let aside = Aside::of(&name, stamp);
        let writers = match folder.with_root(move |root| Aside::take(root, &name, stamp)).await {
            // An earlier version with the same size and time is still set aside. Report the file as changed.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(changed()),
            taken => taken?,
        };
        self.asides.see(aside, writers == Writers::None, self.origin.settings.watch);
        Ok(())
    }

    async fn clear_aside(&self, folder: &Arc<Folder>, aside: Aside) {
        let after = self.origin.settings.after.clone();
        let cleared = aside.clone();
        let has_been_watched = self.asides.watched.lock().get(&aside).is_some_and(|it| it.until <= Instant::now());
        let clearing = folder.with_root(move |root| match after {
            AfterDelivery::Move(Medium::Folder(to)) => {
                cleared.clear(root, Some(&open_destination(&to)?), has_been_watched)
            }
            AfterDelivery::Delete => cleared.clear(root, None, has_been_watched),
            _ => Err(io::Error::other(
                "an earlier setting has left a delivered original in .waybill-aside-*: move or delete it",
            )),
        });
        let status = &self.session.status;
        match clearing.await {
            Ok(Cleared::Gone) => self.count_cleared(),
            Ok(Cleared::Absent) => {}
            Ok(Cleared::TooEarly) => {
                self.asides.watched.lock().entry(aside).and_modify(|watched| watched.attempt_at = watched.until);
                return;
            }
            Ok(Cleared::Changed) => {
                if self.asides.postpone(&aside) {
                    status
                        .record(
                            Check::FileGrew,
                            "it has changed while it lay aside, and is put back once its name is free",
                            None,
                            1,
                        )
                        .await;
                }
                let changed = aside.clone();
                if folder.with_root(move |root| changed.put_back(root)).await.is_err() {
                    return;
                }
                self.origin.changed.notify_one();
            }
            // This guard schedules the retry after every error. The arms below run only if an alert is due.
            Err(_) if !self.asides.postpone(&aside) => return,
            // `Interrupted` is not EINTR here: the original is still open for writing, or has just changed.
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                return status.alert(Check::FileOpen, &"it was delivered, and lies aside", None);
            }
            Err(error) => return status.alert(Check::SourceSkipped, &error, None),
        }
        self.asides.watched.lock().remove(&aside);
    }

    fn count_cleared(&self) {
        metrics::counter!("waybill_source_cleared_files_total", "topic" => self.origin.settings.topic.clone())
            .increment(1);
    }
}

/// Opens `move.to` and creates it if need be, but not below the mount point of a disk that is not mounted.
fn open_destination(folder: &Folder) -> io::Result<Root> {
    match mount_table::missing_mount_above(&folder.resolved()) {
        Some(point) => Err(io::Error::other(format!(
            "move.to is below {}, where nothing is mounted: mount it, or remove it from /etc/fstab",
            point.display()
        ))),
        None => folder.create(),
    }
}
