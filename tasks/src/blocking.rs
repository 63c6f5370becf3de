//! Waiting for the disk in the middle of a task.

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

/// Runs `work`, which may block. If this thread is an async worker, another thread takes over its other tasks meanwhile.
///
/// That costs a few microseconds, so work that is known to be long is better started with [`blocking`].
pub fn off_worker(work: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs `work` on a thread that may block. A panic in it continues in the calling task, whose kind decides what follows.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is ending, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
