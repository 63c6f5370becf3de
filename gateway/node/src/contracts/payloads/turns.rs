//! Shares out the threads that run contracts on payloads, so that slow contracts leave room for the others.
//!
//! A partner chooses its own contracts, batches and number of topics, so it gets one share however many it has. All
//! partners together leave half of the threads to our own work.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use tokio::sync::Semaphore;
use waybill_protocol::error::Refusal;
use waybill_tasks::spawn_blocking;
use waybill_types::{OrgId, TopicId};

/// Half of the processors.
static THREADS_PER_SHARE: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2)));
/// Bounds the memory of all running hooks.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new((*THREADS_PER_SHARE * 4).max(8)));
static PARTNERS_THREADS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new((*THREADS_PER_SHARE * 2).max(4)));
static BUSY: Mutex<BTreeMap<Share, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

/// The share of threads against which some work counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    OwnTopic(TopicId),
    /// All topics of this owner.
    Partner(OrgId),
}

impl Share {
    /// Returns the share for a topic. Work counts against the topic's owner, because the owner has chosen the contract.
    pub fn of(topic: TopicId, owner: &OrgId, us: &OrgId) -> Self {
        if owner == us { Share::OwnTopic(topic) } else { Share::Partner(owner.clone()) }
    }
}

/// Runs `work` on a blocking thread when it is the share's turn. Once started, it finishes even if the caller gives up.
pub(super) async fn in_turn<T: Send + 'static>(
    share: Share,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let is_partners = matches!(share, Share::Partner(_));
    let of_share = {
        let mut busy = BUSY.lock();
        busy.retain(|_, threads| Arc::strong_count(threads) > 1);
        busy.entry(share).or_insert_with(|| Arc::new(Semaphore::new(*THREADS_PER_SHARE))).clone()
    };
    let of_share = of_share.acquire_owned().await;
    let of_partners = if is_partners { Some(PARTNERS_THREADS.acquire().await) } else { None };
    let permits = (of_share, of_partners, THREADS.acquire().await);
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
                let waiting = in_turn(share, move || stuck.blocking_recv());
                assert!(tokio::task::unconstrained(waiting).now_or_never().is_none());
            }
            let other = tokio::time::timeout(std::time::Duration::from_secs(60), in_turn(other, || 7));
            assert_eq!(other.await, Ok(Ok(7)));
        }
        drop(unstick);
    }
}
