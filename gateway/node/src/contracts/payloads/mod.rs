//! The hooks that see payloads. A sender runs `transform` and `check` before it commits to a batch; receivers run `check` again.

mod ahead;
mod receiving;
mod sending;

pub use ahead::follow;
pub use receiving::Checker;
pub use sending::{Declared, prepare};

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use tokio::sync::Semaphore;
use waybill_protocol::batch::{self, Canonical, RecordsError};
use waybill_protocol::error::Refusal;
use waybill_sandbox::{Fault, Module, Pass, Permission, Record};
use waybill_tasks::spawn_blocking;
use waybill_types::TopicId;

/// One topic's contract gets at most half of the processors, so that a slow one leaves room for the others.
static THREADS_PER_TOPIC: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2)));
/// Bounds the memory of all running hooks.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new((*THREADS_PER_TOPIC * 4).max(8)));
static BUSY_TOPICS: Mutex<BTreeMap<TopicId, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Why a batch does not pass.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("record {0} of the batch: {1}")]
    Denied(usize, String),
    #[error("record {0} of the batch: {1}")]
    Fault(usize, Fault),
    #[error("the topic's contract cannot read the {0}")]
    Unreadable(#[from] RecordsError),
}

impl Violation {
    /// The message without the contract's own words, which may quote the payload.
    fn redacted(&self) -> String {
        match self {
            Violation::Denied(index, _) => format!("record {index} of the batch is denied"),
            other => other.to_string(),
        }
    }
}

/// Adds what it uses to `fuel`.
fn check(module: &Module, batch: &Canonical, fuel: &mut u64) -> Result<(), Violation> {
    let mut pass = module.check();
    batch::inspect(batch, |index, mut record| step(&mut pass, index, &mut record, fuel))
}

fn step(pass: &mut Pass, index: usize, record: &mut Record, fuel: &mut u64) -> Result<(), Violation> {
    let run = pass.run(record);
    *fuel += run.fuel;
    match run.result {
        Ok(Permission::Allow) => Ok(()),
        Ok(Permission::Deny(reason)) => Err(Violation::Denied(index, reason)),
        Err(fault) => Err(Violation::Fault(index, fault)),
    }
}

/// Runs `work` on a blocking thread when it is the topic's turn. Once started, it finishes even if the caller gives up.
async fn in_turn<T: Send + 'static>(topic: TopicId, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
    let of_topic = {
        let mut busy = BUSY_TOPICS.lock();
        busy.retain(|_, threads| Arc::strong_count(threads) > 1);
        busy.entry(topic).or_insert_with(|| Arc::new(Semaphore::new(*THREADS_PER_TOPIC))).clone()
    };
    let permits = (of_topic.acquire_owned().await, THREADS.acquire().await);
    let working = spawn_blocking("contracts", move || {
        let _permits = permits;
        work()
    });
    working.await.map_err(|error| {
        tracing::error!(%error, "a contract could not be run");
        Refusal::Internal
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(flavor = "current_thread")]
    async fn a_topic_whose_contract_is_stuck_leaves_threads_for_others() {
        let (unstick, stuck) = tokio::sync::broadcast::channel::<()>(1);
        for _ in 0..1000 {
            let mut stuck = stuck.resubscribe();
            let waiting = in_turn(TopicId([1; 16]), move || stuck.blocking_recv());
            assert!(tokio::task::unconstrained(waiting).now_or_never().is_none());
        }
        let other = tokio::time::timeout(std::time::Duration::from_secs(60), in_turn(TopicId([2; 16]), || 7));
        assert_eq!(other.await, Ok(Ok(7)));
        drop(unstick);
    }
}
