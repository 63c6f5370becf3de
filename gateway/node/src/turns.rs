//! Shares out the threads for work on payloads, so that slow contracts or hostile batches leave room for the others.
//!
//! A partner chooses its own contracts, batches and number of topics, so it gets one share however many it has. All
//! partners together leave half of the threads to our own work.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use waybill_protocol::error::Refusal;
use waybill_tasks::spawn_blocking;
use waybill_types::{OrgId, TopicId};

/// The threads that run contracts. Work counts against the topic's owner, because the owner has chosen the contract.
pub(crate) static CONTRACTS: LazyLock<Turns> = LazyLock::new(|| Turns::new("contracts"));
/// The threads that compute roots over records. Work counts against the batch's sender. They are apart from those of
/// contracts, for which consumers wait.
pub(crate) static RECORD_ROOTS: LazyLock<Turns> = LazyLock::new(|| Turns::new("record-roots"));

/// The threads for one kind of work.
pub(crate) struct Turns {
    /// The name of the work in the log and the metrics.
    task: &'static str,
    /// Half of the processors.
    threads_per_share: usize,
    /// Bounds the memory of all running work.
    threads: Semaphore,
    partners_threads: Semaphore,
    busy: Mutex<BTreeMap<Share, Arc<Semaphore>>>,
}

/// The share of threads against which some work counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Share {
    OwnTopic(TopicId),
    /// All work that this partner causes.
    Partner(OrgId),
}

impl Share {
    /// Returns the share for work on a topic that `cause` has brought about.
    pub fn of(topic: TopicId, cause: &OrgId, us: &OrgId) -> Self {
        if cause == us { Share::OwnTopic(topic) } else { Share::Partner(cause.clone()) }
    }
}

impl Turns {
    fn new(task: &'static str) -> Self {
        let threads_per_share = std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2));
        let threads = Semaphore::new((threads_per_share * 4).max(8));
        let partners_threads = Semaphore::new((threads_per_share * 2).max(4));
        Turns { task, threads_per_share, threads, partners_threads, busy: Mutex::default() }
    }

    /// Runs `work` on a blocking thread when it is the share's turn.
    pub async fn run<T: Send + 'static>(
        &'static self,
        share: Share,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        self.wait(share).await?.run(work).await
    }

    /// Waits for the share's turn. Payloads that are read only after this take no memory while they wait.
    pub async fn wait(&'static self, share: Share) -> Result<Turn, Refusal> {
        let is_partners = matches!(share, Share::Partner(_));
        let of_share = {
            let mut busy = self.busy.lock();
            busy.retain(|_, threads| Arc::strong_count(threads) > 1);
            busy.entry(share).or_insert_with(|| Arc::new(Semaphore::new(self.threads_per_share))).clone()
        };
        let closed = |_| Refusal::Internal;
        let _of_share = of_share.acquire_owned().await.map_err(closed)?;
        let _of_partners =
            if is_partners { Some(self.partners_threads.acquire().await.map_err(closed)?) } else { None };
        let _thread = self.threads.acquire().await.map_err(closed)?;
        Ok(Turn { task: self.task, _of_share, _of_partners, _thread })
    }
}

/// The right to one thread.
pub(crate) struct Turn {
    task: &'static str,
    _of_share: OwnedSemaphorePermit,
    _of_partners: Option<SemaphorePermit<'static>>,
    _thread: SemaphorePermit<'static>,
}

impl Turn {
    /// Runs `work` on a blocking thread. Once started, it finishes even if the caller gives up.
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
        let task = self.task;
        let working = spawn_blocking(task, move || {
            let _turn = self;
            work()
        });
        working.await.map_err(|error| {
            tracing::error!(task, %error, "work on a payload could not be run");
            Refusal::Internal
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test(flavor = "current_thread")]
    async fn stuck_contracts_of_a_topic_a_partner_or_all_partners_leave_threads_for_others() {
        let org = |number: u8| OrgId::new(&format!("org-{number}")).unwrap();
        let share = |topic: u8, owner: u8| Share::of(TopicId([topic; 16]), &org(owner), &org(0));
        let (unstick, stuck) = tokio::sync::broadcast::channel::<()>(1);
        for (slow, other) in [
            (vec![share(1, 0); 250], share(2, 0)),
            ((3..250).map(|topic| share(topic, 1)).collect(), share(250, 2)),
            ((3..250).map(|owner| share(owner, owner)).collect(), share(2, 0)),
        ] {
            for share in slow {
                let mut stuck = stuck.resubscribe();
                let waiting = CONTRACTS.run(share, move || stuck.blocking_recv());
                assert!(tokio::task::unconstrained(waiting).now_or_never().is_none());
            }
            let other = tokio::time::timeout(std::time::Duration::from_secs(60), CONTRACTS.run(other, || 7));
            assert_eq!(other.await, Ok(Ok(7)));
        }
        drop(unstick);
    }
}
