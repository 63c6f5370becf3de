//! Keeps a source's files in order. They are read concurrently, but take turns to submit their manifests.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, watch};

/// The files that are being sent, by their places in the order.
#[derive(Default)]
pub(super) struct Turns {
    unsubmitted: Mutex<BTreeMap<u64, Arc<Notify>>>,
    /// The places of the unsubmitted files that are large, and so may take long.
    large: watch::Sender<BTreeSet<u64>>,
    /// The places of the files whose outcome is not known yet.
    undecided: watch::Sender<BTreeSet<u64>>,
    /// The last place whose file has been submitted.
    last_submitted: AtomicU64,
}

impl Turns {
    /// Adds a file to the queue. Must be called in the order of `place`. A file that has not been added waits for no
    /// other file.
    pub fn enter(&self, place: u64, is_large: bool) {
        self.unsubmitted.lock().insert(place, Arc::default());
        self.large.send_if_modified(|large| is_large && large.insert(place));
        self.undecided.send_if_modified(|undecided| undecided.insert(place));
    }

    /// Resolves when all earlier files are submitted. Returns false if this file is not in the queue.
    pub async fn wait(&self, place: u64) -> bool {
        loop {
            let woken = {
                let unsubmitted = self.unsubmitted.lock();
                match unsubmitted.get(&place) {
                    Some(woken) if unsubmitted.range(..place).next().is_some() => woken.clone(),
                    first => return first.is_some(),
                }
            };
            woken.notified().await;
        }
    }

    pub async fn wait_for_large(&self, place: u64) {
        none_before(&self.large, place).await;
    }

    pub async fn wait_for_outcomes(&self, place: u64) {
        self.wait(place).await;
        none_before(&self.undecided, place).await;
    }

    pub fn on_submitted(&self, place: u64) {
        self.last_submitted.fetch_max(place, Ordering::Relaxed);
        self.pass(place);
    }

    /// Whether a later file would appear first if this one had to be submitted again.
    pub fn is_followed(&self, place: u64) -> bool {
        self.undecided.borrow().contains(&place) && self.last_submitted.load(Ordering::Relaxed) > place
    }

    /// Gives the next file its turn.
    fn pass(&self, place: u64) {
        let mut unsubmitted = self.unsubmitted.lock();
        unsubmitted.remove(&place);
        unsubmitted.values().take(1).for_each(|first| first.notify_one());
        self.large.send_if_modified(|large| large.remove(&place));
    }

    /// Removes a file from the queue, so that no other file waits for it any more.
    pub fn leave(&self, place: u64) {
        self.pass(place);
        self.undecided.send_if_modified(|undecided| undecided.remove(&place));
    }
}

async fn none_before(places: &watch::Sender<BTreeSet<u64>>, place: u64) {
    let _ = places.subscribe().wait_for(|places| places.range(..place).next().is_none()).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_file_can_lose_its_place_only_to_one_that_is_submitted() {
        let turns = Turns::default();
        (0..3).for_each(|place| turns.enter(place, false));
        turns.on_submitted(0);
        turns.leave(1);
        assert!(!turns.is_followed(0));
        turns.on_submitted(2);
        assert_eq!([0, 2].map(|place| turns.is_followed(place)), [true, false]);
    }

    #[test]
    fn a_file_waits_for_earlier_submissions_and_a_trigger_for_their_outcomes() {
        let turns = Turns::default();
        (0..3).for_each(|place| turns.enter(place, place == 0));
        let ready = || [turns.wait(2).now_or_never().is_some(), turns.wait_for_outcomes(2).now_or_never().is_some()];
        turns.leave(1);
        assert_eq!((ready(), turns.wait_for_large(2).now_or_never()), ([false, false], None));
        turns.on_submitted(0);
        assert_eq!((ready(), turns.wait_for_large(2).now_or_never()), ([true, false], Some(())));
        turns.leave(0);
        assert_eq!(ready(), [true, true]);
    }
}
