//! Decides when each connection of `send` may submit its files, so that they appear in the topic in the order in which
//! they were named.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The queue of uploads in progress. An upload is one large file, or a group of small files.
pub(super) struct Order {
    /// How long an upload that makes no progress may hold up later ones.
    patience: Duration,
    turns: RefCell<BTreeMap<u64, State>>,
    changed: Notify,
}

#[derive(Clone, Copy)]
enum State {
    /// The bytes are being sent. The field is the time of the last progress.
    Sending(Instant),
    /// The bytes are at the node, and the upload waits for an earlier upload or for the node to accept its submission.
    Staged,
    /// The upload was submitted at the node with this id. That node sequences it before anything that it gets later,
    /// but other nodes give no such guarantee.
    Submitted(u64),
    /// The upload was stuck, so later uploads do not wait for it until it makes progress again.
    Overtaken,
}

/// One upload's place in the queue. Dropping it lets later uploads proceed.
pub(super) struct Turn<'a> {
    order: &'a Order,
    number: u64,
}

impl Order {
    pub fn new(patience: Duration) -> Self {
        Order { patience, turns: RefCell::default(), changed: Notify::new() }
    }

    /// Takes a place at the end of the queue.
    pub fn join(&self) -> Turn<'_> {
        let number = self.turns.borrow().last_key_value().map_or(0, |(last, _)| last + 1);
        let turn = Turn { order: self, number };
        turn.note_progress();
        turn
    }
}

impl Turn<'_> {
    pub fn note_progress(&self) {
        self.set(State::Sending(Instant::now()));
    }

    pub fn note_submitted(&self, node: u64) {
        self.set(State::Submitted(node));
    }

    /// Waits until this upload may be submitted at `node`. Returns whether it has overtaken an earlier upload that was
    /// stuck.
    pub async fn wait(&self, node: u64) -> bool {
        self.set(State::Staged);
        // Count the patience from now at the earliest, so that an outage of the node does not make earlier uploads look
        // stuck.
        let began = Instant::now();
        let mut overtakes = false;
        loop {
            let changed = self.order.changed.notified();
            match self.first_in_the_way(node) {
                None => return overtakes,
                Some((number, State::Sending(moved))) => {
                    if timeout_at(moved.max(began) + self.order.patience, changed).await.is_err() {
                        self.order.turns.borrow_mut().insert(number, State::Overtaken);
                        self.order.changed.notify_waiters();
                        overtakes = true;
                    }
                }
                Some(_) => changed.await,
            }
        }
    }

    fn first_in_the_way(&self, node: u64) -> Option<(u64, State)> {
        let turns = self.order.turns.borrow();
        turns.range(..self.number).map(|(number, state)| (*number, *state)).find(|(_, state)| match state {
            State::Sending(_) | State::Staged => true,
            State::Submitted(at) => *at != node,
            State::Overtaken => false,
        })
    }

    fn set(&self, state: State) {
        self.order.turns.borrow_mut().insert(self.number, state);
        self.order.changed.notify_waiters();
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.order.turns.borrow_mut().remove(&self.number);
        self.order.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::time::sleep;

    const PATIENCE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_submitted_file_holds_up_only_those_at_other_nodes() {
        let order = Order::new(PATIENCE);
        let [first, second] = [order.join(), order.join()];
        assert_eq!(second.wait(1).now_or_never(), None);
        first.note_submitted(1);
        assert_eq!(second.wait(1).now_or_never(), Some(false));
        assert_eq!(second.wait(2).now_or_never(), None);
        drop(first);
        assert_eq!(second.wait(2).now_or_never(), Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_file_keeps_its_place_and_a_stuck_one_is_waited_for_once() {
        let order = Order::new(PATIENCE);
        let [first, second] = [order.join(), order.join()];
        let began = Instant::now();
        let slow = async {
            for _ in 0..4 {
                sleep(PATIENCE / 2).await;
                first.note_progress();
            }
        };
        assert!(tokio::join!(slow, second.wait(1)).1);
        assert_eq!(began.elapsed().as_secs(), 180);
        drop(second);
        assert_eq!(order.join().wait(1).now_or_never(), Some(false));
    }
}
