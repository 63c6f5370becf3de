//! This module queues the offsets that still need some work, and retries that work until it succeeds.
//!
//! Each sender has its own lane, so an unreachable sender does not hold up the others. Within a lane, failed offsets
//! are retried alongside new ones.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use waybill_types::{Offset, OrgId};

/// The pause after a retry in which every offset of the page failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A queue of offsets, each of which stays until its work has succeeded.
#[derive(Default)]
pub struct Backlog {
    lanes: Mutex<BTreeMap<OrgId, Lane>>,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Lane {
    fresh: BTreeSet<Offset>,
    failed: BTreeSet<Offset>,
    /// The offset at which the next retried page begins, so that every failed offset gets its turn.
    retry_from: Offset,
    retry_at: Option<Instant>,
    /// Whether every offset of the last fresh page failed, and no retry has succeeded since.
    is_failing: bool,
}

impl Backlog {
    /// Adds an offset, unless it is there.
    pub fn add(&self, sender: &OrgId, offset: Offset) {
        let mut lanes = self.lanes.lock();
        let lane = lanes.entry(sender.clone()).or_default();
        if !lane.failed.contains(&offset) && lane.fresh.insert(offset) && lane.fresh.len() == 1 {
            self.changed.send_replace(());
        }
    }

    /// Treats the failed offsets as new, so that [`tried`](Self::tried) waits for another attempt at them.
    pub(super) fn renew(&self) {
        for lane in self.lanes.lock().values_mut() {
            lane.fresh.append(&mut lane.failed);
            lane.is_failing = false;
        }
        self.changed.send_replace(());
    }

    /// The lowest offset that is not done.
    pub fn first(&self) -> Option<Offset> {
        self.lanes.lock().values().flat_map(|lane| [lane.fresh.first(), lane.failed.first()]).flatten().min().copied()
    }

    /// A sender's offsets whose last attempt has failed.
    pub(super) fn failed(&self, sender: &OrgId) -> Vec<Offset> {
        self.lanes.lock().get(sender).map(|lane| lane.failed.iter().copied().collect()).unwrap_or_default()
    }

    /// The offsets that [`tried`](Self::tried) does not wait for, although they are not done.
    pub(super) fn given_up_on(&self) -> Vec<Offset> {
        let lanes = self.lanes.lock();
        let of_lanes =
            lanes.values().flat_map(|lane| lane.failed.iter().chain(lane.fresh.iter().filter(|_| lane.is_failing)));
        Vec::from_iter(of_lanes.copied().collect::<BTreeSet<_>>())
    }

    /// Waits until every offset before `end` has been attempted. It does not wait for a sender whose attempts are
    /// failing, unless that sender is `own`.
    pub(super) async fn tried(&self, end: Offset, own: &OrgId) {
        let is_tried = |(sender, lane): (&OrgId, &Lane)| {
            lane.fresh.first().is_none_or(|first| *first >= end) || lane.is_failing && sender != own
        };
        let mut changed = self.changed.subscribe();
        while !self.lanes.lock().iter().all(is_tried) && changed.changed().await.is_ok() {}
    }

    /// Calls `work` with pages of ascending offsets, each page from one sender. `work` returns the offsets that have
    /// failed, which are retried. This function never returns.
    pub async fn run<F: Future<Output = Vec<Offset>>>(&self, page_max: usize, work: impl Fn(Vec<Offset>) -> F) {
        let mut changed = self.changed.subscribe();
        let mut running = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        loop {
            let now = Instant::now();
            let mut due_at = None;
            let mut pages = Vec::new();
            for (sender, lane) in self.lanes.lock().iter() {
                if !lane.fresh.is_empty() && busy.insert((sender.clone(), false)) {
                    pages.push(((sender.clone(), false), Vec::from_iter(lane.fresh.iter().take(page_max).copied())));
                }
                let Some(last) = lane.failed.last() else { continue };
                if lane.retry_at > Some(now) {
                    due_at = due_at.into_iter().chain(lane.retry_at).min();
                } else if busy.insert((sender.clone(), true)) {
                    let from = if lane.retry_from > *last { 0 } else { lane.retry_from };
                    pages.push(((sender.clone(), true), lane.failed.range(from..).take(page_max).copied().collect()));
                }
            }
            for (key, page) in pages {
                let working = work(page.clone());
                running.push(async move { (key, page, working.await) });
            }
            tokio::select! {
                Some((key, page, failed)) = running.next() => {
                    busy.remove(&key);
                    self.lanes.lock().entry(key.0).or_default().note(key.1, &page, failed);
                    self.changed.send_replace(());
                    tokio::task::yield_now().await;
                }
                _ = changed.changed() => {}
                () = sleep_until(due_at.unwrap_or(now)), if due_at.is_some() => {}
            }
        }
    }
}

impl Lane {
    fn note(&mut self, is_repeated: bool, page: &[Offset], failed: Vec<Offset>) {
        let has_failed = failed.len() == page.len();
        let from = if is_repeated { &mut self.failed } else { &mut self.fresh };
        page.iter().for_each(|offset| _ = from.remove(offset));
        self.failed.extend(failed);
        self.is_failing = has_failed && (self.is_failing || !is_repeated);
        if is_repeated {
            self.retry_from = page.last().map_or(0, |last| last + 1);
            self.retry_at = has_failed.then(|| Instant::now() + RETRY_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_fails_or_hangs_holds_up_nothing_else_and_stays() {
        let backlog = Backlog::default();
        let [away, here] = ["away", "here"].map(|org| OrgId::new(org).unwrap());
        backlog.add(&away, 9);
        (1..6).for_each(|offset| backlog.add(&here, offset));
        let work = |page: Vec<Offset>| async move {
            if page == [9] { std::future::pending().await } else { page.into_iter().filter(|it| *it == 2).collect() }
        };
        tokio::select! {
            () = backlog.run(2, work) => unreachable!(),
            () = backlog.tried(9, &here) => {}
        }
        assert_eq!((backlog.first(), backlog.failed(&here), backlog.failed(&away)), (Some(2), vec![2], vec![]));

        backlog.renew();
        tokio::select! {
            () = backlog.run(2, |_| std::future::ready(Vec::new())) => unreachable!(),
            () = backlog.tried(10, &here) => {}
        }
        assert_eq!(backlog.first(), None);
    }
}
