//! This module defines `Tasks`, a set of tasks that stop together.

use crate::backoff::Backoff;
use crate::failure::{self, FAILURES, Failed, Failures, contain};
use futures_util::future::BoxFuture;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, Span};

const RESTART_FIRST: Duration = Duration::from_millis(200);
const RESTART_MAX: Duration = Duration::from_secs(30);
/// How long a failure is reported. Longer than [`RESTART_MAX`], so a task that keeps failing stays listed.
const RECOVERED_AFTER: Duration = Duration::from_secs(60);
/// How long to wait for the stop signal before a task that has ended counts as failed. A task may see a channel close
/// just before it sees the stop, or before the runtime drops it, and that is not a failure.
const STOP_GRACE: Duration = Duration::from_millis(500);

/// A set of tasks that stop together. Clones are the same set; dropping them stops nothing.
#[derive(Clone)]
pub struct Tasks(Arc<Set>);

struct Set {
    stop: CancellationToken,
    /// This set's tracker, followed by the trackers of all sets that contain it.
    trackers: Vec<TaskTracker>,
    /// Shared by a set and all its groups.
    failures: Failures,
    span: Span,
}

impl Default for Tasks {
    /// A set in the current span.
    fn default() -> Self {
        Tasks::in_span(Span::current())
    }
}

impl Tasks {
    /// A set whose tasks run in this span.
    pub fn in_span(span: Span) -> Tasks {
        let stop = CancellationToken::new();
        Tasks(Arc::new(Set { stop, trackers: vec![closed()], failures: Arc::default(), span }))
    }

    /// A set within this one. It can be stopped alone, and stops with this one at the latest.
    pub fn group(&self) -> Tasks {
        self.group_in_span(self.0.span.clone())
    }

    /// Like [`group`](Self::group), for tasks that run in another span.
    pub fn group_in_span(&self, span: Span) -> Tasks {
        let trackers = std::iter::once(closed()).chain(self.0.trackers.iter().cloned()).collect();
        Tasks(Arc::new(Set { stop: self.0.stop.child_token(), trackers, failures: self.0.failures.clone(), span }))
    }

    /// The span in which the tasks run.
    pub fn span(&self) -> &Span {
        &self.0.span
    }

    /// Starts a task that the process cannot do without. It is cancelled when the set stops.
    pub fn essential(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.start_essential(name, self.cancellable(Box::pin(task)));
    }

    /// Like [`essential`](Self::essential), for a task that is not cancelled, but returns of its own accord after
    /// [`stopping`](Self::stopping).
    pub fn graceful(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.start_essential(name, Box::pin(task));
    }

    /// Starts a task that can begin anew. Whenever it panics or ends, `start` gets another clone of `state`, after a
    /// growing pause.
    pub fn restarting<S, F>(&self, name: &'static str, state: S, start: impl Fn(S) -> F + Send + 'static)
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.start_restarting(name, false, Box::new(move || Box::pin(start(state.clone()))));
    }

    /// Like [`restarting`](Self::restarting), for a task that may end, such as one that follows a partition.
    pub fn restarting_job<S, F>(&self, name: &'static str, state: S, start: impl Fn(S) -> F + Send + 'static) -> Job<()>
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.start_restarting(name, true, Box::new(move || Box::pin(start(state.clone()))))
    }

    /// Starts a piece of work that ends: one connection, pull or request. It is cancelled when the set stops.
    pub fn job<T: Send + 'static>(&self, name: &'static str, work: impl Future<Output = T> + Send + 'static) -> Job<T> {
        let (done, result) = oneshot::channel();
        let work = Box::pin(async move { drop(done.send(work.await)) });
        Job { task: self.start_job(name, self.cancellable(work)), result }
    }

    /// Like [`job`](Self::job), but a stop waits for the work to end. It also starts in a set that is stopping.
    pub fn graceful_job<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Job<T> {
        let (done, result) = oneshot::channel();
        Job { task: self.start_job(name, Box::pin(async move { drop(done.send(work.await)) })), result }
    }

    /// Tells the tasks to stop, and does not wait for them.
    pub fn stop(&self) {
        self.0.stop.cancel();
    }

    /// Whether the set has been told to stop.
    pub fn is_stopping(&self) -> bool {
        self.0.stop.is_cancelled()
    }

    /// Resolves when the set is told to stop.
    pub async fn stopping(&self) {
        self.0.stop.cancelled().await;
    }

    /// Stops the tasks, and resolves when all have ended and dropped what they held. No task of the set may await this.
    pub async fn shutdown(&self) {
        self.stop();
        self.idle().await;
    }

    /// Resolves when no task of the set runs.
    pub async fn idle(&self) {
        self.0.trackers[0].wait().await;
    }

    /// How many tasks of the set run.
    pub fn running(&self) -> usize {
        self.0.trackers[0].len()
    }

    /// The names of the tasks that have failed within the last minute, in the outermost set or any of its groups.
    pub fn failed(&self) -> Vec<&'static str> {
        let failures = self.0.failures.lock();
        failures.iter().filter(|(_, at)| at.elapsed() < RECOVERED_AFTER).map(|(name, _)| *name).collect()
    }

    fn start_essential(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let set = self.clone();
        self.spawn(Box::pin(async move {
            if set.fails(name, task).await {
                failure::exit(name);
            }
            Failed::Cancelled
        }));
    }

    fn start_restarting(
        &self,
        name: &'static str,
        may_end: bool,
        mut start: Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>,
    ) -> Job<()> {
        let set = self.clone();
        let (done, result) = oneshot::channel();
        let restarting = Box::pin(async move {
            let mut backoff = Backoff::new(RESTART_FIRST, RESTART_MAX);
            loop {
                let began = Instant::now();
                let task = Box::pin(async { start().await });
                let has_failed = if may_end { contain(name, task).await.is_err() } else { set.fails(name, task).await };
                if !has_failed {
                    return done.send(()).unwrap_or_default();
                }
                if began.elapsed() >= RECOVERED_AFTER {
                    backoff.reset();
                }
                sleep(backoff.pause()).await;
                tracing::warn!(task = name, "restarting a task");
            }
        });
        let restarting = self.cancellable(restarting);
        let task = self.spawn(Box::pin(async move {
            restarting.await;
            Failed::Cancelled
        }));
        Job { task, result }
    }

    fn start_job(&self, name: &'static str, work: BoxFuture<'static, ()>) -> JoinHandle<Failed> {
        self.spawn(Box::pin(async move { contain(name, work).await.err().unwrap_or(Failed::Cancelled) }))
    }

    /// Runs a task that should last until the set stops. Returns true if it panicked or ended before then.
    async fn fails(&self, name: &'static str, task: BoxFuture<'_, ()>) -> bool {
        if contain(name, task).await.is_ok() && timeout(STOP_GRACE, self.stopping()).await.is_err() {
            failure::report(name, "it ended before the node was told to stop");
        }
        !self.is_stopping()
    }

    fn cancellable(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let stop = self.0.stop.clone();
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        })
    }

    /// Spawns a task in this set. If the task belongs to a job that ends without a result, its output gives the reason.
    fn spawn(&self, task: BoxFuture<'static, Failed>) -> JoinHandle<Failed> {
        let running: Vec<_> = self.0.trackers.iter().map(TaskTracker::token).collect();
        #[cfg(feature = "simulation")]
        let task = crate::simulation::preemptible(task);
        let task = task.instrument(self.0.span.clone().or_current());
        tokio::spawn(FAILURES.scope(self.0.failures.clone(), async move {
            let _running = running;
            task.await
        }))
    }
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tasks").field("running", &self.running()).finish_non_exhaustive()
    }
}

/// A closed tracker still takes tasks, and its `wait` resolves whenever it is empty.
fn closed() -> TaskTracker {
    let tracker = TaskTracker::new();
    tracker.close();
    tracker
}

/// The result of a job, to be awaited. The job goes on if this is dropped.
#[derive(Debug)]
pub struct Job<T> {
    pub(crate) task: JoinHandle<Failed>,
    pub(crate) result: oneshot::Receiver<T>,
}

impl<T> Job<T> {
    /// Cancels the job.
    pub fn cancel(&self) {
        self.task.abort();
    }

    /// Returns a handle with which code that does not own the job can cancel it.
    pub fn abort_handle(&self) -> AbortHandle {
        self.task.abort_handle()
    }

    /// Whether the job has ended, in whatever way.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

impl<T> Future for Job<T> {
    type Output = Result<T, Failed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let ended = std::task::ready!(Pin::new(&mut self.task).poll(context));
        Poll::Ready(self.result.try_recv().map_err(|_| ended.unwrap_or(Failed::Cancelled)))
    }
}
