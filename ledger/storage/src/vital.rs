//! This module runs the threads that a node cannot do without, and aborts the process if one panics.
//!
//! Callers that wait for the journal or the archive would otherwise wait forever.

#[cfg(feature = "simulation")]
use crate::simulation::{Scheduler, scheduler};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, RecvError};
use std::thread::{self, JoinHandle, ThreadId};
use std::time::Instant;
use std::{io, process};

/// A thread whose panic aborts the process.
#[derive(derive_more::Debug)]
pub(crate) enum Thread {
    Real(ThreadId, Mutex<Option<JoinHandle<()>>>),
    #[cfg(feature = "simulation")]
    Simulated(u64, #[debug(skip)] &'static dyn Scheduler),
}

impl Thread {
    /// Starts a thread, which runs in the caller's tracing span.
    pub fn spawn(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        #[cfg(feature = "simulation")]
        if let Some(scheduler) = scheduler() {
            return Ok(Thread::Simulated(scheduler.spawn(Box::new(work)), scheduler));
        }
        let span = tracing::Span::current();
        let handle = thread::Builder::new().name(name).spawn(move || span.in_scope(|| run(work)))?;
        Ok(Thread::Real(handle.thread().id(), Mutex::new(Some(handle))))
    }

    /// Waits until it has ended, unless it is the caller.
    pub fn join(&self) {
        match self {
            Thread::Real(id, _) if *id == thread::current().id() => {}
            Thread::Real(_, handle) => {
                // The lock is held while waiting, so that a second caller waits as well.
                if let Some(handle) = handle.lock().take() {
                    // The result can be ignored, because a panic in the thread would have aborted the process.
                    let _ = handle.join();
                }
            }
            #[cfg(feature = "simulation")]
            Thread::Simulated(number, scheduler) => while scheduler.run(*number) {},
        }
    }

    /// Waits for a message that this thread is going to send.
    pub fn receive<T>(&self, messages: &Receiver<T>) -> Result<T, RecvError> {
        match self {
            Thread::Real(..) => messages.recv(),
            #[cfg(feature = "simulation")]
            Thread::Simulated(number, scheduler) => loop {
                match messages.try_recv() {
                    Err(std::sync::mpsc::TryRecvError::Empty) if scheduler.run(*number) => {}
                    received => return received.map_err(|_| RecvError),
                }
            },
        }
    }
}

/// A condition variable for these threads that also works in the simulator. As with any condition variable, a wait may
/// end spuriously.
#[derive(Debug, Default)]
pub(crate) struct Signal(Condvar);

impl Signal {
    /// Releases the lock until the signal is given, or the deadline has come.
    pub fn wait<T>(&self, lock: &mut MutexGuard<'_, T>, deadline: Option<Instant>) {
        #[cfg(feature = "simulation")]
        if let Some(scheduler) = scheduler() {
            let timeout = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            return MutexGuard::unlocked(lock, || scheduler.wait(std::ptr::from_ref(self).addr(), timeout));
        }
        match deadline {
            Some(deadline) => _ = self.0.wait_until(lock, deadline),
            None => self.0.wait(lock),
        }
    }

    /// Wakes all who wait.
    pub fn notify(&self) {
        #[cfg(feature = "simulation")]
        if let Some(scheduler) = scheduler() {
            return scheduler.notify(std::ptr::from_ref(self).addr());
        }
        self.0.notify_all();
    }
}

/// Runs `work` on this thread. If it panics, logs the thread's name and aborts the process, as a failed sync does.
pub(crate) fn run(work: impl FnOnce()) {
    let Err(panic) = catch_unwind(AssertUnwindSafe(work)) else { return };
    let reason = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    tracing::error!(thread = thread::current().name(), reason, "a panic while writing the ledgers, aborting");
    process::abort()
}

/// For tests that end their process: each runs itself again, as a child.
#[cfg(test)]
pub(crate) mod child {
    use std::os::unix::process::ExitStatusExt;
    use std::path::{Path, PathBuf};
    use std::process::Command;
    use std::{env, thread};

    const CASE: &str = "WAYBILL_TEST_CASE";
    const DIR: &str = "WAYBILL_TEST_DIR";

    /// In a child, starts logging and returns what [`aborts`] was given. In the parent, returns `None`.
    pub(crate) fn case() -> Option<(String, PathBuf)> {
        let case = (env::var(CASE).ok()?, env::var_os(DIR)?.into());
        tracing_subscriber::fmt().with_ansi(false).init();
        Some(case)
    }

    /// Runs the calling test as a child, which must abort. Returns what it has printed and logged.
    pub(crate) fn aborts(case: &str, dir: &Path) -> String {
        // The harness names each thread after its test.
        let test = thread::current();
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", test.name().unwrap(), "--nocapture"]).env(CASE, case).env(DIR, dir);
        let output = command.output().unwrap();
        assert_eq!(output.status.signal(), Some(6), "{case}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}
