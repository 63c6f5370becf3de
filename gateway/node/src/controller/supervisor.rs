//! The supervisor keeps one task running for each worker that a replica needs.

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::collections::HashMap;
use std::future::pending;
use std::sync::Arc;
use tracing::Span;
use waybill_tasks::{BoxFuture, Tasks, contain_now};
use waybill_types::LedgerId;

/// What the supervisor knows of a replica.
pub(super) trait Replica: Clone + Send + 'static {
    fn ledger(&self) -> LedgerId;

    /// Names the topic and the partition in the log.
    fn span(&self) -> Span;

    /// Whether both handles refer to the same replica. A replica that replaces a retired one differs from it, although
    /// the ledger is the same.
    fn is_same(&self, other: &Self) -> bool;
}

/// One kind of work that is done for a replica.
pub(super) struct Worker<R> {
    /// The name of the worker's tasks in the log, the metrics and `/readyz`.
    name: &'static str,
    is_wanted: Box<dyn Fn(&R) -> bool + Send>,
    run: Arc<dyn Fn(R) -> BoxFuture<'static, ()> + Send + Sync>,
}

impl<R: Replica> Worker<R> {
    /// `run` must end when its replica stops. It must not end while `is_wanted` holds, or it would start again without
    /// a pause.
    pub fn new<S, F>(name: &'static str, state: S, is_wanted: fn(&S, &R) -> bool, run: fn(S, R) -> F) -> Self
    where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let for_runs = state.clone();
        Worker {
            name,
            is_wanted: Box::new(move |replica| is_wanted(&state, replica)),
            run: Arc::new(move |replica| run(for_runs.clone(), replica).boxed()),
        }
    }
}

/// A partition, and the name of a worker.
type Key = (LedgerId, &'static str);

pub(super) struct Supervisor<R> {
    workers: Vec<Worker<R>>,
    tasks: Tasks,
    /// The newest replica for which each worker runs. A task for an earlier replica may still be ending.
    running: HashMap<Key, R>,
    /// One future for each task, which resolves when the task ends. It yields `None` if the task was cancelled because
    /// the node stops.
    endings: FuturesUnordered<BoxFuture<'static, Option<(Key, R)>>>,
}

impl<R: Replica> Supervisor<R> {
    pub fn new(workers: Vec<Worker<R>>, tasks: Tasks) -> Self {
        Supervisor { workers, tasks, running: HashMap::new(), endings: FuturesUnordered::new() }
    }

    /// Starts the workers that this replica wants and lacks. The system ledger is no partition, and gets none.
    pub fn start_wanted(&mut self, replica: &R) {
        let ledger = replica.ledger();
        if ledger == LedgerId::SYSTEM {
            return;
        }
        for worker in &self.workers {
            let key = (ledger, worker.name);
            if self.running.get(&key).is_some_and(|running| running.is_same(replica)) {
                continue;
            }
            // The condition reads what other organisations have sequenced, so a panic in it must not end the process.
            if contain_now(worker.name, || (worker.is_wanted)(replica)) != Ok(true) {
                continue;
            }
            let run = worker.run.clone();
            let tasks = self.tasks.group_in_span(replica.span());
            let job = tasks.restarting_job(worker.name, replica.clone(), move |replica| run(replica));
            let ended = (key, replica.clone());
            self.endings.push(job.map(move |result| result.is_ok().then_some(ended)).boxed());
            self.running.insert(key, replica.clone());
        }
    }

    /// Waits until a worker has ended, and returns its partition. Cancel-safe.
    pub async fn next_ended(&mut self) -> LedgerId {
        while let Some(ending) = self.endings.next().await {
            let Some((key, replica)) = ending else { continue };
            if self.running.get(&key).is_some_and(|running| running.is_same(&replica)) {
                self.running.remove(&key);
            }
            return key.0;
        }
        pending().await
    }
}

#[cfg(test)]
mod tests;
