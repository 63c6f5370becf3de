//! Decides for a whole node whether upkeep follows each block, or is deferred.
//!
//! Evidence, countersignatures and the copy in the global ledger cost several times as much as the batch that they are
//! about. While batches keep coming, each partition therefore has one *moment* in every [`DEFERRED_MAX`], at which this
//! upkeep is done for all its new batches together. The moment depends only on the ledger and the time of day, so the
//! evidence of all parties shares blocks too.

use super::inbox::Inbox;
use crate::clock::Clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use waybill_types::LedgerId;

/// The longest that a partition's upkeep is deferred. It is shorter than the delays that the detector of unusual
/// behaviour reports.
pub const DEFERRED_MAX: Duration = Duration::from_secs(25);
/// A pause of this length ends a flow, and makes all upkeep due.
const PAUSE: Duration = Duration::from_secs(2);
/// A flow is steady once it has more than this many blocks.
const STEADY_BLOCKS: u32 = 32;
/// A slower flow is steady once it has this many blocks and has lasted this long.
const STEADY_SLOWLY: (u32, Duration) = (4, Duration::from_secs(3));
/// Moments are whole seconds apart, so that partitions share syncs and calls.
const STEP_MS: u64 = 1000;

/// Tracks a node's flow of batches, and tells its replicas when their deferred upkeep is due.
#[derive(Debug)]
pub(crate) struct Pacer {
    clock: Clock,
    state: Mutex<State>,
    has_waiting: Notify,
}

#[derive(Debug, Default)]
struct State {
    flow: Option<Flow>,
    /// The replicas that defer their upkeep, by their moments in milliseconds since 1970.
    waiting: BTreeMap<(u64, LedgerId), Weak<Inbox>>,
}

/// Blocks with batches, on any partitions, without a pause between them.
#[derive(Clone, Copy, Debug)]
struct Flow {
    first: Instant,
    last: Instant,
    blocks: u32,
}

impl Flow {
    /// The flow that includes a block at this time.
    fn with_block(before: Option<Flow>, now: Instant) -> Flow {
        match before.filter(|flow| now < flow.end()) {
            Some(flow) => Flow { last: now, blocks: flow.blocks.saturating_add(1), ..flow },
            None => Flow { first: now, last: now, blocks: 1 },
        }
    }

    fn is_steady(self) -> bool {
        let (blocks, lasted) = STEADY_SLOWLY;
        self.blocks > STEADY_BLOCKS || self.blocks >= blocks && self.last - self.first >= lasted
    }

    fn end(self) -> Instant {
        self.last + PAUSE
    }
}

impl Pacer {
    pub(crate) fn new(clock: Clock) -> Arc<Self> {
        Arc::new(Pacer { clock, state: Mutex::default(), has_waiting: Notify::new() })
    }

    /// Counts a block with batches, and returns whether the flow is steady.
    pub(super) fn note_block(&self) -> bool {
        let flow = &mut self.state.lock().flow;
        let now = Flow::with_block(*flow, Instant::now());
        flow.insert(now).is_steady()
    }

    /// Registers a replica to be told when its upkeep is due, and returns the latest time at which that will happen.
    pub(super) fn defer(&self, ledger: LedgerId, inbox: &Arc<Inbox>) -> Instant {
        let moment_ms = next_moment_ms(ledger, self.clock.now_ms());
        let mut state = self.state.lock();
        if state.waiting.is_empty() {
            self.has_waiting.notify_one();
        }
        state.waiting.insert((moment_ms, ledger), Arc::downgrade(inbox));
        self.clock.instant(moment_ms)
    }

    /// Tells each waiting replica when its upkeep is due. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let now_ms = self.clock.now_ms();
            match self.tell_due(now_ms) {
                Some(end) => {
                    tokio::time::sleep_until(end.min(self.clock.instant((now_ms + 1).next_multiple_of(STEP_MS)))).await
                }
                None => self.has_waiting.notified().await,
            }
        }
    }

    /// Notifies the replicas whose upkeep is due. If any are left waiting, returns when the flow will end unless more
    /// blocks come.
    fn tell_due(&self, now_ms: u64) -> Option<Instant> {
        let mut state = self.state.lock();
        let end = state.flow.map(Flow::end).filter(|end| Instant::now() < *end);
        while let Some(next) = state.waiting.first_entry().filter(|next| end.is_none() || next.key().0 <= now_ms) {
            next.remove().upgrade().inspect(|inbox| inbox.upkeep_is_due());
        }
        end.filter(|_| !state.waiting.is_empty())
    }
}

/// A ledger's first moment after this time. The partitions of a topic have consecutive moments.
fn next_moment_ms(ledger: LedgerId, now_ms: u64) -> u64 {
    let period_ms = DEFERRED_MAX.as_millis() as u64;
    let step = u64::from(u16::from_be_bytes([ledger.topic.0[0], ledger.topic.0[1]])) + u64::from(ledger.partition);
    let into_period_ms = (now_ms + period_ms - step * STEP_MS % period_ms) % period_ms;
    now_ms + period_ms - into_period_ms
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_types::TopicId;

    /// Whether the flow is steady at each of these blocks.
    fn steadiness(times_ms: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let start = Instant::now();
        let mut flow = None;
        let at = |time_ms| {
            flow = Some(Flow::with_block(flow, start + Duration::from_millis(time_ms)));
            flow.is_some_and(Flow::is_steady)
        };
        times_ms.into_iter().map(at).collect()
    }

    #[test]
    fn a_short_burst_is_not_steady_and_a_long_one_is() {
        assert_eq!(steadiness(0..40).iter().position(|is_steady| *is_steady), Some(32));
    }

    #[test]
    fn a_block_a_second_is_steady_from_the_fourth_until_a_pause() {
        let times_ms = [0, 1000, 2000, 3000, 4900, 6900, 7000];
        assert_eq!(steadiness(times_ms), [false, false, false, true, true, false, false]);
    }

    #[test]
    fn nodes_agree_on_a_ledgers_moment_whenever_they_ask() {
        let ledger = LedgerId::new(TopicId([7; 16]), 3);
        let moment_ms = next_moment_ms(ledger, 1_800_000_000_123);
        assert_eq!(moment_ms % STEP_MS, 0);
        for before_ms in [1, 999, 25_000] {
            assert_eq!(next_moment_ms(ledger, moment_ms - before_ms), moment_ms);
        }
        assert_eq!(next_moment_ms(ledger, moment_ms), moment_ms + 25_000);
        assert_eq!(next_moment_ms(LedgerId::new(ledger.topic, 4), moment_ms), moment_ms + STEP_MS);
    }
}
