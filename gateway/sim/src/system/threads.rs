//! Runs blocking jobs, and the threads of journals and archives, as coroutines. The seed decides how long each job
//! takes.

use super::coroutine::{self, Coroutine, Kind};
use super::{System, has_aborted, is_crashing, preemption, random, this_machine};
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::time::sleep;
use waybill_tasks::BoxFuture;

/// The threads of one process.
#[derive(Default)]
pub(super) struct Threads {
    all: Vec<Coroutine>,
    /// Those that wait, each with its signal.
    waiting: Vec<(usize, Waker)>,
}

impl waybill_tasks::simulation::Scheduler for System {
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        super::count(|counts| &counts.wake_ups);
        let delay = delay();
        tokio::spawn(async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            // Until the job begins, a crash drops it with this task. A coroutine would keep what it holds for ever, such
            // as a permit of a static semaphore, which a real process loses when it dies.
            Coroutine::new(Kind::Job, work).run().await;
        });
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        coroutine::block_on(future);
    }

    fn preemptible(&self, mut task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let counted = std::future::poll_fn(move |context| {
            super::count(|counts| &counts.wake_ups);
            task.as_mut().poll(context)
        });
        Box::pin(preemption::run(Box::pin(counted)))
    }

    fn on_preemption_point(&self) {
        preemption::on_point();
    }

    fn machine(&self) -> &'static str {
        this_machine().name
    }
}

impl waybill_storage::simulation::Scheduler for System {
    fn spawn(&self, work: Box<dyn FnOnce() + Send>) -> u64 {
        let thread = Coroutine::new(Kind::Thread, work);
        this_machine().with_process(|process| process.threads.all.push(thread));
        tokio::spawn(thread.run());
        thread.0
    }

    fn run(&self, thread: u64) -> bool {
        if is_crashing() {
            return false;
        }
        // The caller waits for a thread that may never go on, and must not see that as an error.
        if has_aborted() && coroutine::current_kind().is_some_and(|kind| kind != Kind::Poll) {
            coroutine::halt();
        }
        let can_run = !has_aborted() && Coroutine(thread).is_suspended();
        if can_run {
            Coroutine(thread).resume();
        }
        can_run
    }

    fn wait(&self, signal: usize, timeout: Option<Duration>) {
        if coroutine::current_kind() != Some(Kind::Thread) {
            // The caller cannot be suspended, so the threads work at once.
            let threads = this_machine().with_process(|process| process.threads.all.clone());
            return threads.into_iter().for_each(Coroutine::resume);
        }
        super::count(|counts| &counts.wake_ups);
        let waker = coroutine::waker();
        this_machine().with_process(|process| {
            process.threads.waiting.retain(|(_, known)| !known.will_wake(&waker));
            process.threads.waiting.push((signal, waker));
        });
        match timeout {
            Some(timeout) => suspend_for(timeout),
            None => coroutine::suspend(),
        }
    }

    fn notify(&self, signal: usize) {
        this_machine().with_process(|process| {
            process
                .threads
                .waiting
                .extract_if(.., |(awaited, _)| *awaited == signal)
                .for_each(|(_, waker)| waker.wake());
        });
    }

    fn memory_dir(&self) -> PathBuf {
        this_machine().memory_dir()
    }
}

/// Suspends the running thread for the time of a sync.
pub(super) fn wait_for_disk() {
    let slowness = this_machine().disk.lock().sync_delay;
    suspend_for(Duration::from_millis(1) + delay() + slowness);
}

/// Anything that resumes the thread ends this early.
fn suspend_for(time: Duration) {
    let mut timer = pin!(sleep(time));
    if timer.as_mut().poll(&mut Context::from_waker(&coroutine::waker())).is_pending() {
        coroutine::suspend();
    }
}

/// Mostly none, and now and then long enough for messages to overtake the work.
fn delay() -> Duration {
    random(|random| match random.below(100) {
        0 => random.millis(10, 80),
        1..20 => random.millis(1, 5),
        _ => Duration::ZERO,
    })
}
