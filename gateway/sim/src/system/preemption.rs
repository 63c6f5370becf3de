//! Pauses a task in the middle of a poll while others go on, as happens to a thread.
//!
//! The seed chooses some polls. Each of those runs as a coroutine, and is suspended at one of the product's
//! [preemption points](waybill_tasks::preemption_point).
//!
//! # Invariants
//! - **A pause ends within its step.** So a crash, and another machine, never meet a paused task.
//! - **Whoever wants a lock that is taken resumes the paused tasks**, since one of them holds it.

use super::coroutine::{self, Coroutine, Kind};
use super::{random, rest_of_step};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::oneshot;
use waybill_tasks::BoxFuture;

type Task = BoxFuture<'static, ()>;

/// A task is paused at one of the first so many points of a poll.
const POINTS_MAX: usize = 24;
/// The resolution of tokio's timers.
const PAUSE_MIN: Duration = Duration::from_millis(1);

thread_local! {
    /// One poll in so many may be paused.
    static ONE_IN: Cell<usize> = const { Cell::new(16) };
    /// How many points the running poll passes before it is paused.
    static POINTS_LEFT: Cell<Option<usize>> = const { Cell::new(None) };
    static PAUSED: RefCell<Vec<Coroutine>> = const { RefCell::new(Vec::new()) };
    /// Whether paused tasks are being resumed for somebody who waits for a lock.
    static IS_LOCK_AWAITED: Cell<bool> = const { Cell::new(false) };
}

/// From now on, one poll in so many may be paused.
pub fn set_rate(one_in: usize) {
    ONE_IN.set(one_in);
}

/// Whether any task is in the middle of a poll.
pub(super) fn is_any_paused() -> bool {
    PAUSED.with_borrow(|paused| !paused.is_empty())
}

/// Runs a task, and pauses some of its polls.
pub(super) async fn run(mut task: Task) {
    let mut may_be_chosen = true;
    loop {
        let until_chosen = poll_fn(|context| match std::mem::replace(&mut may_be_chosen, true) && is_chosen() {
            true => Poll::Ready(Some(context.waker().clone())),
            false => task.as_mut().poll(context).map(|()| None),
        });
        let Some(waker) = until_chosen.await else { return };
        let Some(unfinished) = poll_with_pause(task, waker).await else { return };
        task = unfinished;
        // The pause may have taken a wake-up, so an ordinary poll follows.
        may_be_chosen = false;
    }
}

/// Suspends the running poll if this is its point.
pub(super) fn on_point() {
    match POINTS_LEFT.get().filter(|_| coroutine::current_kind() == Some(Kind::Poll)) {
        Some(0) => coroutine::suspend(),
        Some(left) => POINTS_LEFT.set(Some(left - 1)),
        None => {}
    }
}

/// To be called in place of waiting for a lock. False if no task is paused.
pub(super) fn on_contention() -> bool {
    if IS_LOCK_AWAITED.replace(true) {
        // A resumed task wants a lock in turn, which its resumer or another paused task holds.
        coroutine::suspend();
        return true;
    }
    let paused = PAUSED.with_borrow(Vec::clone);
    let own_points = POINTS_LEFT.take();
    paused.iter().for_each(|poll| poll.resume());
    POINTS_LEFT.set(own_points);
    IS_LOCK_AWAITED.set(false);
    !paused.is_empty()
}

fn is_chosen() -> bool {
    random(|random| random.below(ONE_IN.get())) == 0 && rest_of_step() > PAUSE_MIN
}

/// Returns the task unless it has ended.
async fn poll_with_pause(mut task: Task, waker: Waker) -> Option<Task> {
    let (done, mut result) = oneshot::channel();
    let poll = Coroutine::new(Kind::Poll, move || {
        let polled = task.as_mut().poll(&mut Context::from_waker(&waker));
        drop(done.send(polled.is_pending().then_some(task)));
    });
    POINTS_LEFT.set(Some(random(|random| random.below(POINTS_MAX))));
    poll.resume();
    POINTS_LEFT.set(None);
    if poll.is_suspended() {
        let _paused = Paused::new(poll);
        tokio::time::sleep(rest_of_step().saturating_sub(PAUSE_MIN)).await;
    }
    result.try_recv().expect("the poll has ended")
}

/// Finishes a poll when it is dropped. A task that is aborted on a real thread finishes its poll too.
struct Paused(Coroutine);

impl Paused {
    fn new(poll: Coroutine) -> Self {
        PAUSED.with_borrow_mut(|paused| paused.push(poll));
        Paused(poll)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        PAUSED.with_borrow_mut(|paused| paused.retain(|poll| *poll != self.0));
        self.0.resume();
    }
}
