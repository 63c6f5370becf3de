//! Scans a source to find out which files it has.
//!
//! Only scans are trusted for that. The operating system's notifications miss other machines' writes, so they only
//! bring the next scan forward.

use super::Source;
use super::attempt::OVERWRITTEN;
use super::unsent::Seen;
use crate::medium::folder::{self, Folder};
use crate::medium::{ListedEntry, Medium, Stamp};
use crate::mounts;
use crate::root::{Root, check_name};
use crate::session::{ALERT_EVERY, Failure};
use crate::state::{Key, Row};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::fmt::Display;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use waybill_broker::files::{Event, Stage};
use waybill_ledger::findings::{Check, Finding, Watch};
use waybill_ledger::manifest;
use waybill_tasks::tick;
use waybill_types::codec_struct;

/// After a scan, the source rests at least this many times as long as the scan took. It rests much longer unless it is
/// notified of a change.
const REST: u32 = 4;
const IDLE_REST: u32 = 100;
const REST_MIN: Duration = Duration::from_millis(10);
const REST_MAX: Duration = Duration::from_secs(30);
const IDLE_REST_MAX: Duration = Duration::from_secs(300);

/// The default of `settle.ms` for a local disk or a bucket.
const SETTLE: Duration = Duration::from_secs(5);
/// The default for any other file system. Linux's NFS client holds a program's writes back for up to 35 s
/// (`dirty_expire_centisecs` plus `dirty_writeback_centisecs`), and meanwhile the file looks finished from elsewhere.
const SETTLE_ON_NETWORK: Duration = Duration::from_secs(60);

/// How many left-out names are remembered, so that users can look up the reason.
const EVENTS_MAX: usize = 10_000;

/// The entries that a scan has left out.
#[derive(Default)]
pub(super) struct LeftOut {
    pub events: Vec<(String, Event)>,
    /// The paths that could not be read, and that may be files or contain files.
    pub unreadable: Vec<String>,
    /// The reason why the first of these entries cannot be sent, although the settings include it.
    complaint: Option<String>,
}

/// Identifies the folder that a source's path leads to. Device numbers would not do, since they change with a reboot.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mount {
    path: Key,
    inode: u64,
    /// How many folders of the path are on the same file system as the folder itself. The number grows when its disk is
    /// unmounted.
    depth: u32,
}
codec_struct!(Mount { path, inode, depth });

impl Source {
    pub(super) async fn run_scans(self: &Arc<Self>) -> Result<Infallible, Failure> {
        let settings = &self.origin.settings;
        let status = &self.session.status;
        let mut alert_at = Instant::now();
        let mut watches = None;
        loop {
            self.session.reader()?;
            let began = Instant::now();
            let scanned = self.scan(began).await;
            self.origin.is_readable.store(scanned.is_ok(), Ordering::Relaxed);
            let (took, settled_at) = match scanned {
                Ok(settled_at) => {
                    let took = began.elapsed();
                    status.resume();
                    self.raise_alerts(&mut alert_at);
                    watches.get_or_insert_with(|| self.watch_files());
                    self.abort_unclaimed().await;
                    (took, settled_at)
                }
                Err(error) => {
                    status.pause(&error);
                    (Duration::ZERO, None)
                }
            };
            sleep((took * REST).clamp(REST_MIN, REST_MAX)).await;
            let idle = match settings.medium {
                Medium::Folder(_) => IDLE_REST_MAX.min(took * IDLE_REST),
                // A bucket needs no extra rest, because listing it is mostly waiting and takes little work.
                Medium::Bucket(_) => Duration::ZERO,
            };
            tokio::select! {
                () = sleep_until(settled_at.unwrap_or(began)), if settled_at.is_some() => {}
                () = self.origin.changed.notified() => {}
                () = tick(idle.max(settings.scan_every)) => {}
            }
        }
    }

    pub(super) async fn run_watcher(&self) -> Result<Infallible, Failure> {
        if let Some(watcher) = &self.watcher {
            watcher.run(&self.origin.changed).await;
        }
        std::future::pending().await
    }

    /// Scans the source once. Returns the time at which the next file will have settled.
    async fn scan(self: &Arc<Self>, began: Instant) -> io::Result<Option<Instant>> {
        for (name, stamp) in std::mem::take(&mut *self.origin.suspects.lock()) {
            self.tracker.lock().suspect(&self.session.state.key(name.as_bytes()), stamp);
        }
        self.tracker.lock().begin_scan();
        self.unsent.lock().begin_scan();
        let scan = Scan { source: self.clone(), left_out: Mutex::default(), is_on_network: AtomicBool::new(false) };
        let scan = match &self.origin.settings.medium {
            Medium::Bucket(bucket) => {
                bucket.list(|met| scan.meet(met)).await?;
                scan
            }
            Medium::Folder(folder) => {
                let walked = folder.clone();
                folder.with_root(move |root| scan.walk(&walked, root).map(|()| scan)).await?
            }
        };

        let by_default = if scan.is_on_network.into_inner() { SETTLE_ON_NETWORK } else { SETTLE };
        let left_out = scan.left_out.into_inner();
        let now = Instant::now();
        self.tracker.lock().end_scan(left_out.unreadable.is_empty(), now);
        *self.left_out.lock() = left_out;
        let settled_at = self.unsent.lock().end_scan(began, now + self.origin.settings.settle.unwrap_or(by_default));
        self.queued.notify_one();
        Ok(settled_at)
    }

    fn raise_alerts(&self, skipped_at: &mut Instant) {
        let status = &self.session.status;
        let now = Instant::now();
        match &self.left_out.lock().complaint {
            Some(complaint) if now >= *skipped_at => {
                status.alert(Check::SourceSkipped, complaint, None);
                *skipped_at = now + ALERT_EVERY;
            }
            Some(_) => {}
            None => *skipped_at = now,
        }
        for size in self.unsent.lock().poll_unfinished(now, self.origin.settings.open_alert_after) {
            status.alert(Check::FileOpen, &"`waybill file log` shows which", Some(("size", size)));
        }
    }

    /// Ends the alerts about open and skipped files once the source has none left. It needs a first scan for that.
    fn watch_files(self: &Arc<Self>) -> [Watch; 2] {
        let source = self.clone();
        let are_finished =
            move |_: &Finding| !source.unsent.lock().may_have_unfinished() && !source.asides.has_failed();
        let source = self.clone();
        let are_handled = move |finding: &Finding| {
            // A version that was overwritten is gone, whatever becomes of the other files.
            !finding.has("reason", OVERWRITTEN)
                && source.left_out.lock().complaint.is_none()
                && !source.unsent.lock().may_have_failing()
                && !source.tracker.lock().has_postponed()
                && !source.asides.has_failed()
        };
        let status = &self.session.status;
        [status.watch(Check::FileOpen, are_finished), status.watch(Check::SourceSkipped, are_handled)]
    }

    /// Fails if the root looks like the mount point of a disk that is not there. Its files would otherwise count as
    /// removed.
    fn check_mount(&self, folder: &Folder, root: &Root) -> io::Result<()> {
        self.origin.settings.mount.as_deref().map_or(Ok(()), mounts::require)?;
        let state = &self.session.state;
        let metadata = root.0.metadata()?;
        let is_alongside = |above: &&Path| above.metadata().is_ok_and(|above| above.dev() == metadata.dev());
        let path = folder.resolved();
        mounts::require_shared(&path)?;
        let depth = path.ancestors().take_while(is_alongside).count() as u32;
        let now = Mount { path: state.key(folder.path.as_os_str().as_encoded_bytes()), inode: metadata.ino(), depth };
        let before: Option<Mount> = state.read(Row::Mount)?;
        if before == Some(now) {
            return Ok(());
        }
        if let Some(before) = before.filter(|_| self.tracker.lock().has_sent()) {
            let is_unmounted = now.path == before.path && now.depth > before.depth;
            let mut is_in_use = false;
            folder::walk(root, &|_| true, &mut |met| {
                if let ListedEntry::File(name, _) = met {
                    is_in_use |= !is_unmounted || self.tracker.lock().sent(&state.key(name.as_bytes())).is_some();
                }
            })?;
            if !is_in_use {
                return Err(io::Error::other(
                    "the folder was replaced, and has none of its files: is its disk mounted?",
                ));
            }
        }
        state.write([Row::Mount.set(&now)]);
        Ok(())
    }
}

/// One pass over a source.
struct Scan {
    source: Arc<Source>,
    left_out: Mutex<LeftOut>,
    is_on_network: AtomicBool,
}

impl Scan {
    fn walk(&self, folder: &Folder, root: &Root) -> io::Result<()> {
        self.source.check_mount(folder, root)?;
        let enters = |below: &str| {
            let is_excluded = !below.is_empty() && self.excludes(below);
            if let Some(watcher) = self.source.watcher.as_ref().filter(|_| !is_excluded) {
                watcher.add(&folder.path, below);
            }
            !is_excluded
        };
        folder::walk(root, &enters, &mut |met| self.meet(met))
    }

    fn meet(&self, met: ListedEntry) {
        match met {
            ListedEntry::File(name, stamp) => self.see(name, stamp),
            ListedEntry::Aside(aside, is_due) => {
                self.source.asides.see(aside, is_due, self.source.origin.settings.watch)
            }
            ListedEntry::NetworkFolder => self.is_on_network.store(true, Ordering::Relaxed),
            ListedEntry::Special(name) => self.leave_out(name, Stage::Skipped, &"it is a link or a special file"),
            ListedEntry::Odd(name, _) | ListedEntry::Unreadable(name, _) if self.excludes(name) => {}
            ListedEntry::Odd(name, reason) => self.leave_out(name, Stage::Refused, &reason),
            ListedEntry::Unreadable(name, error) => {
                self.leave_out(name, Stage::Refused, &format!("a folder cannot be read completely: {error}"));
                self.left_out.lock().unreadable.push(name.to_owned());
            }
        }
    }

    fn see(&self, name: &str, stamp: Stamp) {
        let Source { session, origin, tracker, unsent, .. } = &*self.source;
        let key = session.state.key(name.as_bytes());
        let is_trigger = origin.settings.trigger.matches(name);
        let sent = tracker.lock().see(&key);
        if is_trigger && sent.is_some() {
            tracker.lock().note_trigger(key, name);
        }
        if sent.is_some_and(|sent| sent.stamp == Some(stamp)) {
            return;
        }
        let is_known = unsent.lock().contains(&key);
        if !is_known && !self.takes(name, is_trigger) {
            return;
        }

        let finished_ns = match sent {
            // The trigger may have been withdrawn with its data. Date it now, so that it follows that data again.
            Some(sent) if is_trigger && sent.stamp.is_none() => {
                session.status.broker.ledgers.now_ms() as i64 * 1_000_000
            }
            _ => origin.settings.medium.finished_ns(stamp),
        };
        if unsent.lock().see(key, Seen { name: name.into(), stamp, finished_ns, is_trigger }, Instant::now()) {
            session.status.alert(Check::SourceSkipped, &OVERWRITTEN, None);
        }
    }

    /// Whether a file of this name is to be sent. If not, records the reason.
    fn takes(&self, name: &str, is_trigger: bool) -> bool {
        let include = &self.source.origin.settings.include;
        if self.excludes(name) {
            return false;
        }
        if !include.is_empty() && !include.matches(name) && !is_trigger {
            self.leave_out(name, Stage::Skipped, &"it does not match `include`");
            return false;
        }
        let checked = check_name(name).and(manifest::check(name, &Default::default()).map_err(io::Error::other));
        checked.inspect_err(|error| self.leave_out(name, Stage::Refused, error)).is_ok()
    }

    /// Whether the settings leave out a file or a folder. If so, records the reason.
    fn excludes(&self, name: &str) -> bool {
        let settings = &self.source.origin.settings;
        let reason = if settings.exclude.covers(name) {
            "it matches `exclude`"
        } else if settings.well_known.covers(name) {
            "its name is that of a temporary or system file: see `default.excludes`"
        } else {
            return false;
        };
        self.leave_out(name, Stage::Skipped, &reason);
        true
    }

    fn leave_out(&self, name: &str, stage: Stage, reason: &dyn Display) {
        let mut left_out = self.left_out.lock();
        let is_first_complaint = stage == Stage::Refused && left_out.complaint.is_none();
        if is_first_complaint {
            left_out.complaint = Some(reason.to_string());
        }
        if left_out.events.len() < EVENTS_MAX || is_first_complaint {
            left_out
                .events
                .push((name.replace(char::is_control, "\u{fffd}"), self.source.session.event(stage, reason)));
        }
    }
}
