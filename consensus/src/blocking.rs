//! Work that blocks. A panic in it is logged and counted like that of a task.

use futures_util::FutureExt;
use waybill_tasks::{Failed, contain};

/// Runs `work` on a thread that may block. It goes on if the caller is cancelled.
pub(crate) async fn run<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failed> {
    tokio::task::spawn_blocking(move || contained(name, work)).await.unwrap_or(Err(Failed::Cancelled))
}

/// Runs `work` on this thread. After a panic, the caller must not go on using what it was changing.
pub(crate) fn contained<T>(name: &'static str, work: impl FnOnce() -> T) -> Result<T, Failed> {
    contain(name, async { work() }).now_or_never().unwrap_or(Err(Failed::Cancelled))
}
