//! Finds out what a source has. Only scans say that: the system's notifications, which miss other machines' writes, bring the
//! next one forward.

use super::Source;
use crate::medium::folder::{self, Folder, Met};
use crate::medium::{Medium, Stamp};
use crate::root::Root;
use crate::session::{ALERT_EVERY, Failure};
use crate::state::{Key, Row};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep};
use waybill_ledger::findings::Check;
use waybill_tasks::tick;
use waybill_types::codec_struct;

/// After a scan the source rests this many times as long, and much longer unless it hears of a change.
const REST: u32 = 4;
const IDLE_REST: u32 = 100;
const REST_MIN: Duration = Duration::from_millis(10);
const REST_MAX: Duration = Duration::from_secs(30);
const IDLE_REST_MAX: Duration = Duration::from_secs(300);

/// Which folder a path leads to. Device numbers would not do, since they change with a reboot.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Mount {
    path: Key,
    inode: u64,
    /// How many folders of the path are on its file system. That grows when it is unmounted.
    depth: u32,
}
codec_struct!(Mount { path, inode, depth });

impl Source {
    pub(super) async fn drive_scans(self: &Arc<Self>) -> Result<Infallible, Failure> {
        let (settings, status) = (&self.origin.settings, &self.session.status);
        let is_folder = matches!(settings.medium, Medium::Folder(_));
        let (watcher, mut alert_at) = (is_folder.then(Watcher::new).flatten(), Instant::now());
        loop {
            self.session.reader()?;
            let began = Instant::now();
            let took = match self.scan(watcher.clone()).await {
                Ok(skipped) => {
                    status.resume();
                    if let Some(error) = skipped.filter(|_| began >= alert_at) {
                        status.alert(
                            Check::SourceSkipped,
                            &format!("a folder cannot be read completely: {error}"),
                            None,
                        );
                        alert_at = began + ALERT_EVERY;
                    }
                    let took = began.elapsed();
                    self.abort_unclaimed().await;
                    took
                }
                Err(error) => {
                    status.pause(&error);
                    Duration::ZERO
                }
            };
            sleep((took * REST).clamp(REST_MIN, REST_MAX)).await;
            // A bucket's listing costs waiting, and little work.
            let idle = if is_folder { IDLE_REST_MAX.min(took * IDLE_REST) } else { Duration::ZERO };
            tokio::select! {
                Some(()) = async { watcher.as_ref()?.changed().await } => {}
                () = self.origin.changed.notified() => {}
                () = tick(idle.max(settings.scan_every)) => {}
            }
        }
    }

    /// Returns why something was skipped, if it was.
    async fn scan(self: &Arc<Self>, watcher: Option<Arc<Watcher>>) -> io::Result<Option<io::Error>> {
        for (name, stamp) in std::mem::take(&mut *self.origin.suspects.lock()) {
            self.tracker.lock().suspect(&self.session.state.key(name.as_bytes()), stamp);
        }
        self.tracker.lock().begin_scan();
        let skipped = match &self.origin.settings.medium {
            Medium::Bucket(bucket) => bucket.list(|name, stamp| self.see(name, stamp)).await.map(|()| None)?,
            Medium::Folder(folder) => {
                let (source, walked) = (self.clone(), folder.clone());
                folder.with_root(move |root| source.walk(&walked, root, watcher.as_deref())).await?
            }
        };
        self.tracker.lock().end_scan(!skipped.as_ref().is_some_and(may_hide_files), Instant::now());
        self.queued.notify_one();
        Ok(skipped)
    }

    fn see(&self, name: &str, stamp: Stamp) {
        let key = self.session.state.key(name.as_bytes());
        self.tracker.lock().see(key, name, stamp, Instant::now(), self.origin.settings.settle);
    }

    fn walk(&self, folder: &Folder, root: &Root, watcher: Option<&Watcher>) -> io::Result<Option<io::Error>> {
        self.check_mount(folder, root)?;
        let mut skipped = None;
        folder::walk(root, &mut |met| match met {
            Met::Folder(below) => watcher.into_iter().for_each(|watcher| watcher.add(&folder.path.join(below))),
            Met::File(name, stamp) => self.see(name, stamp),
            Met::Unreadable(error) => skipped = skipped.take().filter(may_hide_files).or(Some(error)),
        })?;
        Ok(skipped)
    }

    /// Fails if the root looks like the mount point of a disk that is not there. Its files would otherwise count as removed.
    fn check_mount(&self, folder: &Folder, root: &Root) -> io::Result<()> {
        let (state, metadata) = (&self.session.state, root.0.metadata()?);
        let is_alongside = |above: &&Path| above.metadata().is_ok_and(|above| above.dev() == metadata.dev());
        let depth = folder.resolved().ancestors().take_while(is_alongside).count() as u32;
        let now = Mount { path: state.key(folder.path.as_os_str().as_encoded_bytes()), inode: metadata.ino(), depth };
        let before: Option<Mount> = state.read(Row::Mount)?;
        if before == Some(now) {
            return Ok(());
        }
        if let Some(before) = before.filter(|_| self.tracker.lock().has_sent()) {
            let is_unmounted = now.path == before.path && now.depth > before.depth;
            let mut is_in_use = false;
            folder::walk(root, &mut |met| {
                if let Met::File(name, _) = met {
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

/// Nothing can have been sent under a name that is not valid.
fn may_hide_files(error: &io::Error) -> bool {
    error.kind() != ErrorKind::InvalidFilename
}

/// The system limits watchers and watched folders. Beyond those limits, changes wait for the next scan.
struct Watcher(pipe::Receiver);

impl Watcher {
    fn new() -> Option<Arc<Self>> {
        let descriptor = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok()?;
        // It is polled and read as a pipe is.
        Some(Arc::new(Watcher(pipe::Receiver::from_owned_fd_unchecked(descriptor).ok()?)))
    }

    fn add(&self, folder: &Path) {
        let entries = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::MOVE_SELF;
        let _ = inotify::add_watch(&self.0, folder, entries | WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB);
    }

    async fn changed(&self) -> Option<()> {
        self.0.readable().await.ok()?;
        let end = std::iter::repeat_with(|| self.0.try_read(&mut [0; 4096])).find_map(Result::err)?;
        (end.kind() == ErrorKind::WouldBlock).then_some(())
    }
}
