//! Tests the supervisor with stand-ins for replicas, under a paused clock.

use super::*;
use parking_lot::Mutex;
use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use waybill_types::TopicId;

const TOPIC: TopicId = TopicId([7; 16]);
/// Longer than the pause before any restart, and shorter than the time for which a failure is reported.
const SETTLED_AFTER: Duration = Duration::from_secs(40);

#[tokio::test(start_paused = true)]
async fn a_worker_starts_once_however_many_events_name_its_replica() {
    let (mut supervisor, tasks) = supervisor();
    let replicas = [Stub::new(0, State::Wanted), Stub::new(1, State::Wanted)];
    for replica in replicas.iter().cycle().take(6) {
        supervisor.start_wanted(replica);
    }
    assert_eq!(ended(&mut supervisor).await, None);
    assert_eq!(replicas.each_ref().map(Stub::starts), [1, 1]);
    assert_eq!(tasks.running(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_worker_runs_only_while_it_is_wanted_and_leaves_nothing_behind() {
    let (mut supervisor, tasks) = supervisor();
    let replica = Stub::new(0, State::Unwanted);
    for starts in [1, 2] {
        supervisor.start_wanted(&replica);
        assert_eq!(tasks.running(), 0);

        replica.set(State::Wanted);
        supervisor.start_wanted(&replica);
        assert_eq!(ended(&mut supervisor).await, None);
        assert_eq!(replica.starts(), starts);

        replica.set(State::Unwanted);
        assert_eq!(ended(&mut supervisor).await, Some(replica.ledger));
        assert!(supervisor.running.is_empty() && supervisor.endings.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_worker_has_its_own_condition_and_task() {
    let tasks = new_tasks();
    let worker = |name, is_wanted| Worker::new(name, is_wanted, |is_wanted, _| *is_wanted, |_, stub| Stub::work(stub));
    let workers = vec![worker("first", true), worker("second", false), worker("third", true)];
    let mut supervisor = Supervisor::new(workers, tasks.clone());
    let replica = Stub::new(0, State::Wanted);
    supervisor.start_wanted(&replica);
    assert_eq!(ended(&mut supervisor).await, None);
    assert_eq!((replica.starts(), tasks.running()), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn a_successor_gets_one_worker_while_that_of_the_retired_replica_is_still_ending() {
    let (mut supervisor, tasks) = supervisor();
    let [retired, successor] = [0, 0].map(|partition| Stub::new(partition, State::Wanted));
    supervisor.start_wanted(&retired);
    supervisor.start_wanted(&successor);
    assert_eq!(tasks.running(), 2);

    retired.set(State::Unwanted);
    assert_eq!(ended(&mut supervisor).await, Some(retired.ledger));
    supervisor.start_wanted(&successor);
    assert_eq!(ended(&mut supervisor).await, None);
    assert_eq!((successor.starts(), tasks.running()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_panic_restarts_the_worker_of_one_partition() {
    let (mut supervisor, tasks) = supervisor();
    let [faulty, healthy] = [0, 1].map(|partition| Stub::new(partition, State::Wanted));
    supervisor.start_wanted(&faulty);
    supervisor.start_wanted(&healthy);
    faulty.set(State::PanicsOnce);
    assert_eq!(ended(&mut supervisor).await, None);
    supervisor.start_wanted(&faulty);
    assert_eq!((faulty.starts(), healthy.starts(), tasks.running()), (2, 1, 2));
    assert_eq!(tasks.failed(), ["stub"]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_condition_spares_the_supervisor_and_the_other_workers() {
    let tasks = new_tasks();
    let faulty = Worker::new("faulty", (), |(), _| panic!("on purpose"), |(), stub| Stub::work(stub));
    let mut supervisor = Supervisor::new(vec![faulty, stub_worker()], tasks.clone());
    let replica = Stub::new(0, State::Wanted);
    let for_job = replica.clone();
    assert_eq!(tasks.job("controller", async move { supervisor.start_wanted(&for_job) }).await, Ok(()));
    sleep(SETTLED_AFTER).await;
    assert_eq!(replica.starts(), 1);
    assert_eq!(tasks.failed(), ["faulty"]);
}

#[tokio::test(start_paused = true)]
async fn the_system_ledger_gets_no_worker() {
    let (mut supervisor, tasks) = supervisor();
    supervisor.start_wanted(&Stub { ledger: LedgerId::SYSTEM, ..Stub::new(0, State::Wanted) });
    assert_eq!(tasks.running(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_the_stop_cancels_does_not_ask_for_a_successor() {
    let (mut supervisor, tasks) = supervisor();
    supervisor.start_wanted(&Stub::new(0, State::Wanted));
    tasks.shutdown().await;
    assert_eq!(ended(&mut supervisor).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_report_of_a_panic_names_the_topic_and_partition() {
    let (mut supervisor, _) = supervisor();
    supervisor.start_wanted(&Stub::new(42, State::PanicsOnce));
    assert_eq!(ended(&mut supervisor).await, None);
    let text = String::from_utf8(LOG.0.lock().clone()).unwrap();
    let is_report = |line: &str| line.contains("topic=acme.orders partition=42") && line.contains("a task has failed");
    assert!(text.lines().any(is_report), "{text}");
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Wanted,
    Unwanted,
    PanicsOnce,
}

#[derive(Clone)]
struct Stub {
    ledger: LedgerId,
    state: watch::Sender<State>,
    starts: Arc<AtomicUsize>,
}

impl Stub {
    fn new(partition: u32, state: State) -> Self {
        Stub { ledger: LedgerId::new(TOPIC, partition), state: watch::Sender::new(state), starts: Arc::default() }
    }

    fn set(&self, state: State) {
        self.state.send_replace(state);
    }

    fn starts(&self) -> usize {
        self.starts.load(Ordering::Relaxed)
    }

    async fn work(self) {
        self.starts.fetch_add(1, Ordering::Relaxed);
        let state = *self.state.subscribe().wait_for(|state| *state != State::Wanted).await.unwrap();
        if state == State::PanicsOnce {
            self.set(State::Wanted);
            panic!("on purpose");
        }
    }
}

impl Replica for Stub {
    fn ledger(&self) -> LedgerId {
        self.ledger
    }

    fn span(&self) -> Span {
        waybill_tasks::span::partition(&Span::none(), "acme.orders", self.ledger.partition)
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.starts, &other.starts)
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// What the tests of this process have logged.
static LOG: LazyLock<Log> = LazyLock::new(|| {
    let log = Log::default();
    let for_writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || for_writer.clone()).finish();
    tracing::subscriber::set_global_default(subscriber).unwrap();
    log
});

/// Installs the subscriber first: `tracing` remembers whether anybody wanted a span when it was first made, by
/// whichever test.
fn new_tasks() -> Tasks {
    LazyLock::force(&LOG);
    Tasks::default()
}

fn stub_worker() -> Worker<Stub> {
    Worker::new("stub", (), |(), stub: &Stub| *stub.state.borrow() != State::Unwanted, |(), stub| stub.work())
}

fn supervisor() -> (Supervisor<Stub>, Tasks) {
    let tasks = new_tasks();
    (Supervisor::new(vec![stub_worker()], tasks.clone()), tasks)
}

/// Lets the workers run until one ends, or until all have settled.
async fn ended(supervisor: &mut Supervisor<Stub>) -> Option<LedgerId> {
    timeout(SETTLED_AFTER, supervisor.next_ended()).await.ok()
}
