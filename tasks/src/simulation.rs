//! This module lets the simulator replace the threads that run tasks and blocking work.

use futures_util::future::BoxFuture;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

static SCHEDULER: OnceLock<&'static dyn Scheduler> = OnceLock::new();

/// Runs code that may block, on the thread of the async tasks.
pub trait Scheduler: Sync {
    /// Starts `work`. A panic in it ends the simulation.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);
    /// Lets other tasks run until the future is ready.
    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>);
    /// Wraps a task so that it can be paused in the middle of a poll.
    fn preemptible(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;
    /// May pause the running task, and run others.
    fn on_preemption_point(&self);
    /// The name of the machine whose code is running.
    fn machine(&self) -> &'static str;
}

/// Installs the simulator's scheduler. From then on, this process starts no runtime, and no thread for blocking work.
pub fn install(scheduler: &'static dyn Scheduler) {
    SCHEDULER.get_or_init(|| scheduler);
}

pub(crate) fn scheduler() -> Option<&'static dyn Scheduler> {
    SCHEDULER.get().copied()
}

/// Outside the simulator this is the task itself.
pub(crate) fn preemptible<T: Send + 'static>(task: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let Some(scheduler) = scheduler() else { return task };
    let (done, mut result) = oneshot::channel();
    let running = scheduler.preemptible(Box::pin(async move { drop(done.send(task.await)) }));
    Box::pin(async move {
        running.await;
        result.try_recv().unwrap_or_else(|_| unreachable!("a scheduler runs a task to its end"))
    })
}

pub(crate) fn spawn_blocking<T: Send + 'static>(
    scheduler: &dyn Scheduler,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let (done, result) = oneshot::channel();
    scheduler.spawn_blocking(Box::new(move || drop(done.send(work()))));
    tokio::spawn(async {
        match result.await {
            Ok(output) => output,
            // The machine has crashed, and drops the caller too.
            Err(_) => std::future::pending().await,
        }
    })
}

pub(crate) fn block_on<T>(scheduler: &dyn Scheduler, future: Pin<&mut dyn Future<Output = T>>) -> T {
    let mut output = None;
    scheduler.block_on(pin!(async { output = Some(future.await) }));
    output.unwrap_or_else(|| unreachable!("a scheduler returns only when the future is ready"))
}
