//! This module lets the simulator replace the threads of journals and archives, and `/dev/shm`.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

static SCHEDULER: OnceLock<&'static dyn Scheduler> = OnceLock::new();

/// Runs threads in turns, on the thread of their callers.
pub trait Scheduler: Sync {
    /// Starts a thread, and returns its number.
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> u64;
    /// Lets a thread run until it waits. False if it cannot: it has ended, has crashed, or is the caller.
    fn run(&self, thread: u64) -> bool;
    /// Waits until the signal is given or the time-out has passed. It may also return early.
    fn wait(&self, signal: usize, timeout: Option<Duration>);
    /// Gives the signal to all who wait for it.
    fn notify(&self, signal: usize);
    /// A directory that is emptied when the caller's machine stops.
    fn memory_dir(&self) -> PathBuf;
}

/// Installs the simulator's scheduler. From then on, the journals and archives of this process start no real threads.
pub fn install(scheduler: &'static dyn Scheduler) {
    SCHEDULER.get_or_init(|| scheduler);
}

pub(crate) fn scheduler() -> Option<&'static dyn Scheduler> {
    SCHEDULER.get().copied()
}
