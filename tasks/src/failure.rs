//! This module catches a task's panic, and reports the failure in the log and the metrics.

use futures_util::FutureExt;
use parking_lot::Mutex;
use std::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use tokio::time::Instant;

/// The exit code of a process that has lost an essential task: `EX_SOFTWARE` of `sysexits.h`.
pub const EXIT_CODE: i32 = 70;

/// When each task last failed.
pub(crate) type Failures = Arc<Mutex<BTreeMap<&'static str, Instant>>>;

tokio::task_local! {
    /// The failures of the running task's set. Not a global, because one process can run several nodes.
    pub(crate) static FAILURES: Failures;
}

/// Why a task has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failed {
    /// It panicked. That has been logged.
    #[error("the task panicked")]
    Panicked,
    /// It was cancelled, or its set had stopped before it started.
    #[error("the task was cancelled")]
    Cancelled,
}

/// Runs `work` in the calling task. A panic in it is reported under `name`, and goes no further.
///
/// The caller must not go on using what `work` was changing.
pub async fn contain<T>(name: &'static str, work: impl Future<Output = T>) -> Result<T, Failed> {
    #[cfg(feature = "misbehave")]
    let work = crate::misbehave::panicking_on_demand(name, work);
    AssertUnwindSafe(work).catch_unwind().await.map_err(|panic| {
        report(name, message(&*panic));
        Failed::Panicked
    })
}

/// Like [`contain`], for synchronous work.
pub fn contain_now<T>(name: &'static str, work: impl FnOnce() -> T) -> Result<T, Failed> {
    contain(name, async { work() }).now_or_never().unwrap_or(Err(Failed::Cancelled))
}

pub(crate) fn report(task: &'static str, reason: &str) {
    tracing::error!(task, reason, "a task has failed");
    metrics::counter!("waybill_task_failures_total", "task" => task).increment(1);
    let _ = FAILURES.try_with(|failures| failures.lock().insert(task, Instant::now()));
}

pub(crate) fn exit(task: &'static str) -> ! {
    tracing::error!(task, "the node cannot work without this task, and exits. Start it again");
    std::process::exit(EXIT_CODE)
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let literal = panic.downcast_ref::<&str>().copied();
    literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("a panic")
}
