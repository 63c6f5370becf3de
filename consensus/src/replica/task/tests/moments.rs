//! Defines the moments at which a test can stop a replica, and what its disk holds then.

use parking_lot::Mutex;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use waybill_storage::journal::{Probe, Step, Tail};

/// What a crash does to what was written and not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The machine stops: it is gone.
    Lost,
    /// The machine stops: the first half of it is on the disk.
    Torn,
    /// The process is killed: the system writes it.
    Kept,
}

/// How the replica comes to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The machine or the process stops.
    Crash(Fate),
    /// The disk refuses what the journal asks of it.
    DiskFails,
}

/// Between which two steps of the order contract, and of what.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    pub(super) what: &'static str,
    pub(super) step: &'static str,
}

pub(super) const BEFORE_WRITE: &str = "not written";
pub(super) const BEFORE_SYNC: &str = "written, not synced";
pub(super) const BEFORE_REPORT: &str = "on the disk, not reported";
pub(super) const BEFORE_SEND: &str = "reported, not sent";
pub(super) const SENT: &str = "sent";
pub(super) const BEFORE_APPLY: &str = "decided, not applied";
pub(super) const BEFORE_APPEND: &str = "certified, not appended";

/// When and how a replica is to be stopped: at the moment of this number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crash {
    pub(super) at: usize,
    pub(super) end: End,
}

/// Counts the moments of one life of a replica, and takes a picture of its journal at the one at which it is stopped.
#[derive(Debug)]
pub(super) struct Moments {
    dir: PathBuf,
    crash: Option<Crash>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    what: &'static str,
    passed: Vec<Moment>,
    reported_groups: usize,
    /// The segment being written: what of it is synced, and what written.
    tail: Option<(PathBuf, u64, u64)>,
    image: Option<TempDir>,
}

impl Moments {
    pub(super) fn new(dir: &Path, crash: Option<Crash>) -> Arc<Self> {
        Arc::new(Moments { dir: dir.to_path_buf(), crash, state: Mutex::default() })
    }

    /// What the next moments are about.
    pub(super) fn begin(&self, what: &'static str) {
        self.state.lock().what = what;
    }

    pub(super) fn pass(&self, step: &'static str) {
        let mut state = self.state.lock();
        let moment = Moment { what: state.what, step };
        if let Some(Crash { at, end: End::Crash(fate) }) = self.crash
            && at == state.passed.len()
        {
            state.image = Some(self.crashed_copy(&state.tail, fate).unwrap());
        }
        state.passed.push(moment);
    }

    /// From then on nothing of what the replica does may reach anybody.
    pub(super) fn has_crashed(&self) -> bool {
        self.state.lock().image.is_some()
    }

    pub(super) fn passed(&self) -> Vec<Moment> {
        self.state.lock().passed.clone()
    }

    /// Whether the planned crash is that of the machine.
    pub(super) fn machine_stopped(&self) -> bool {
        matches!(self.crash, Some(Crash { end: End::Crash(Fate::Lost | Fate::Torn), .. }))
    }

    /// What the disk holds after the crash.
    pub(super) fn take_image(&self) -> TempDir {
        self.state.lock().image.take().expect("it has crashed")
    }

    pub(super) fn reported_groups(&self) -> usize {
        self.state.lock().reported_groups
    }

    /// Waits for the writer's thread.
    pub(super) fn wait_for_report(&self, groups: usize) {
        wait_for("the journal's report", || (self.reported_groups() >= groups).then_some(()))
    }

    fn crashed_copy(&self, tail: &Option<(PathBuf, u64, u64)>, fate: Fate) -> io::Result<TempDir> {
        let image = directory()?;
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default();
            if name == "id" || path.extension().is_some_and(|extension| extension == "segment") {
                fs::copy(&path, image.path().join(name))?;
            }
        }
        if let Some((file, synced, written)) = tail {
            let kept = match fate {
                Fate::Lost => *synced,
                Fate::Torn => synced + (written - synced) / 2,
                Fate::Kept => *written,
            };
            let file = OpenOptions::new().write(true).open(image.path().join(file.file_name().unwrap_or_default()))?;
            let length = file.metadata()?.len();
            file.set_len(kept)?;
            file.set_len(length)?;
        }
        Ok(image)
    }
}

impl Probe for Moments {
    fn before(&self, step: Step, tail: Tail<'_>) -> io::Result<()> {
        self.state.lock().tail = Some((tail.file.to_path_buf(), tail.synced, tail.written));
        if let Some(Crash { at, end: End::DiskFails }) = self.crash
            && at == self.state.lock().passed.len()
        {
            const EIO: i32 = 5;
            return Err(io::Error::from_raw_os_error(EIO));
        }
        match step {
            Step::Write => self.pass(BEFORE_WRITE),
            Step::Sync => self.pass(BEFORE_SYNC),
            Step::Report => {
                self.pass(BEFORE_REPORT);
                self.state.lock().reported_groups += 1;
            }
        }
        Ok(())
    }
}

/// In memory where that can be had: hundreds of journals are written and synced.
pub(super) fn directory() -> io::Result<TempDir> {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new())
}

/// Waits for what another thread does.
pub(super) fn wait_for<T>(what: &str, mut come: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        if let Some(come) = come() {
            return come;
        }
        assert!(Instant::now() < deadline, "{what} did not come");
        std::thread::yield_now();
    }
}
