//! Decides when each connection of `send` may submit its files, so that they appear in the order in which they were named.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The files, or groups of small files, that are under way.
pub(super) struct Order {
    /// How long one that makes no progress holds up those after it.
    patience: Duration,
    turns: RefCell<BTreeMap<u64, State>>,
    changed: Notify,
}

#[derive(Clone, Copy)]
enum State {
    /// With the time of its last progress.
    Sending(Instant),
    /// It is ready, and waits for an earlier one or for the node.
    Staged,
    /// The node with this id orders it before whatever it gets later. Other nodes may not.
    Submitted(u64),
    /// It was stuck, and nobody waits for it until it moves again.
    Overtaken,
}

/// One place in the order. Dropping it lets later ones go on.
pub(super) struct Turn<'a> {
    order: &'a Order,
    number: u64,
}

impl Order {
    pub fn new(patience: Duration) -> Self {
        Order { patience, turns: RefCell::default(), changed: Notify::new() }
    }

    /// The place after all that are under way.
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

    /// Waits until files may be submitted at this node. Returns whether it has given up on earlier ones.
    pub async fn wait(&self, node: u64) -> bool {
        self.set(State::Staged);
        // Counted from now at the earliest, so that an outage of the node makes nobody look stuck.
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
