//! Work that the node cannot go on without. Whoever waits for the journal or the archive would otherwise wait forever.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{self, JoinHandle};
use std::{io, process};

/// Starts a thread whose panic aborts the process. It runs in the caller's span.
pub(crate) fn spawn(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let span = tracing::Span::current();
    thread::Builder::new().name(name).spawn(move || span.in_scope(|| run(work)))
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
