//! This module lets async tasks run blocking work, such as waiting for the disk.

use crate::failure::{FAILURES, Failed, contain_now};
use crate::set::Job;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};
use tracing::Span;

/// Runs `work`, which may block. If this thread is an async worker, another thread takes over its other tasks until
/// `work` returns.
///
/// The calling task is blocked too, so work that is known to be long is better started with [`spawn_blocking`].
pub fn off_worker(work: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Starts `work` on a thread that may block. A panic in it is reported under `name`. Once begun, it cannot be
/// cancelled.
pub fn spawn_blocking<T: Send + 'static>(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> Job<T> {
    fn start(name: &'static str, work: Box<dyn FnOnce() + Send>) -> JoinHandle<Failed> {
        let failures = FAILURES.try_with(Clone::clone).unwrap_or_default();
        let span = Span::current();
        start_thread(move || {
            let _entered = span.enter();
            FAILURES.sync_scope(failures, || contain_now(name, work)).err().unwrap_or(Failed::Cancelled)
        })
    }
    let (done, result) = oneshot::channel();
    Job { task: start(name, Box::new(move || drop(done.send(work())))), result }
}

/// Runs `work` on a thread that may block, and waits for its result. A panic is resumed in the calling task, and is
/// handled like any other panic of that task.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let span = Span::current();
    match start_thread(move || span.in_scope(work)).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is ending, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Waits for a future from within a blocking job. A job must not wait for a task in any other way, because the
/// simulator supports no other kind of wait.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    #[cfg(feature = "simulation")]
    if let Some(scheduler) = crate::simulation::scheduler() {
        return crate::simulation::block_on(scheduler, std::pin::pin!(future));
    }
    Handle::current().block_on(future)
}

fn start_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    #[cfg(feature = "simulation")]
    if let Some(scheduler) = crate::simulation::scheduler() {
        return crate::simulation::spawn_blocking(scheduler, work);
    }
    tokio::task::spawn_blocking(work)
}
