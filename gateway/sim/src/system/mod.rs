//! Simulates the machines of a run, and so everything that the product gets from its operating system.
//!
//! turmoil gives each machine a paused runtime, and carries its connections. The rest is replaced at two levels.
//! Clocks, random numbers and file operations are replaced in the C library, which also covers the product's
//! dependencies. Threads, sockets and sled are replaced behind the product's features `simulation`.
//!
//! | module | holds |
//! |---|---|
//! | `c_library` | the functions that are replaced |
//! | `coroutine` | code that may block, without a thread |
//! | `threads` | blocking jobs, and the threads of journals and archives |
//! | `preemption` | tasks that are paused in the middle of their work |
//! | `disk` | unsynced writes, and a full disk |
//! | `network` | sockets |
//! | `plaintext` | what TLS decrypts |
//! | `notes` | what stands in for sled |
//! | `recorder` | each machine's metrics |
//! | `trace` | the log of a run |

mod c_library;
pub mod coroutine;
pub mod disk;
pub mod network;
mod notes;
mod plaintext;
pub mod preemption;
mod recorder;
mod threads;
pub mod trace;

pub use c_library::exit_at_once as exit;

use disk::Disk;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, Id};
use tokio::task::JoinHandle;
use tracing_subscriber::filter::Targets;
use waybill_checker::Random;

/// One step of all machines, and the shortest time that a message takes.
pub const TICK: Duration = Duration::from_millis(10);
/// Every run begins on 1 January 2027.
const WALL_CLOCK_START: Duration = Duration::from_secs(1_798_761_600);
/// Far enough from zero for code that subtracts from an `Instant`.
const MONOTONIC_START: Duration = Duration::from_secs(100_000_000);

/// The virtual time at which the current step began.
static ELAPSED_NANOS: AtomicU64 = AtomicU64::new(0);
static START: OnceLock<Instant> = OnceLock::new();

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
    static RANDOM_STATE: Cell<u64> = const { Cell::new(0) };
    static RUNTIMES: RefCell<Vec<(Id, &'static Machine)>> = const { RefCell::new(Vec::new()) };
    static CRASHING: Cell<Option<&'static Machine>> = const { Cell::new(None) };
}

/// Implements the product's seams, for whichever machine is running.
struct System;

/// To be called before [`install`], on another thread: the first recorder of metrics calibrates its clock, for which
/// time must pass.
pub fn prepare() {
    drop(PrometheusBuilder::new().build_recorder());
}

/// From now on, this thread's clocks and random numbers are the simulator's. It must not have made a hash map yet: the
/// standard library draws a thread's hash keys only once.
pub fn install(seed: u64, levels: Targets) {
    RANDOM_STATE.set(seed ^ 0x5eed << 48);
    IS_SIMULATED.set(true);
    START.get_or_init(Instant::now);
    waybill_tasks::simulation::install(&System);
    waybill_storage::simulation::install(&System);
    waybill_transport::simulation::install(&System);
    waybill_connector::store::simulation::install(&System);
    metrics::set_global_recorder(System).expect("no other recorder");
    plaintext::install();
    trace::install(levels);
}

/// Gives this thread the real system back.
pub fn uninstall() {
    IS_SIMULATED.set(false);
}

/// Draws from the run's one stream of random numbers.
pub fn random<T>(draw: impl FnOnce(&mut Random) -> T) -> T {
    let mut random = Random(RANDOM_STATE.get());
    let drawn = draw(&mut random);
    RANDOM_STATE.set(random.0);
    drawn
}

/// The virtual time since the run began. On a machine it agrees with tokio's clock, which also moves within a step.
pub fn elapsed() -> Duration {
    match START.get().filter(|_| Handle::try_current().is_ok()) {
        Some(start) => tokio::time::Instant::now().into_std().saturating_duration_since(*start),
        None => Duration::from_nanos(ELAPSED_NANOS.load(Ordering::Relaxed)),
    }
}

/// To be called after each step.
pub fn set_elapsed(elapsed: Duration) {
    assert!(!preemption::is_any_paused(), "a pause has outlasted its step");
    ELAPSED_NANOS.store(elapsed.as_nanos() as u64, Ordering::Relaxed);
}

/// One computer. It runs at most one node, and the commands of its operator.
pub struct Machine {
    /// Its host name, and the name of its node's directory.
    pub name: &'static str,
    pub disk: Mutex<Disk>,
    /// How far its wall clock is ahead.
    pub clock_offset_ms: AtomicI64,
    /// Set when a journal has given up, as it does after a failed write.
    pub has_aborted: AtomicBool,
    /// All that it has received over TLS, if that is being recorded.
    pub decrypted: Mutex<Option<Vec<u8>>>,
    pub counts: Counts,
    process: Mutex<Option<Process>>,
}

/// What the operating system has done for a machine, in all its processes.
#[derive(Default)]
pub struct Counts {
    /// Writes to sockets.
    pub messages: AtomicU64,
    pub syncs: AtomicU64,
    /// Polls of tasks, blocking jobs, and waits of threads.
    pub wake_ups: AtomicU64,
}

/// What a machine loses in a crash.
struct Process {
    runtime: Handle,
    recorder: PrometheusRecorder,
    threads: threads::Threads,
    sockets: network::Sockets,
}

impl Machine {
    pub fn new(name: &'static str) -> &'static Machine {
        Box::leak(Box::new(Machine {
            name,
            disk: Mutex::default(),
            clock_offset_ms: AtomicI64::default(),
            has_aborted: AtomicBool::default(),
            decrypted: Mutex::default(),
            counts: Counts::default(),
            process: Mutex::default(),
        }))
    }

    /// The machine whose code is running. `None` in the scenario itself.
    pub fn current() -> Option<&'static Machine> {
        CRASHING.get().or_else(|| {
            let id = Handle::try_current().ok()?.id();
            RUNTIMES.with_borrow(|all| all.iter().find(|(known, _)| *known == id).map(|(_, machine)| *machine))
        })
    }

    /// Makes the current runtime this machine's.
    pub fn boot(&'static self) {
        let runtime = Handle::current();
        RUNTIMES.with_borrow_mut(|all| {
            all.retain(|(_, machine)| machine.name != self.name);
            all.push((runtime.id(), self));
        });
        let recorder = PrometheusBuilder::new().build_recorder();
        let process = Process { runtime, recorder, threads: Default::default(), sockets: Default::default() };
        if let Some(crashed) = self.process.lock().replace(process) {
            crashed.sockets.close();
        }
        self.has_aborted.store(false, Ordering::Relaxed);
        self.disk.lock().release_locks();
    }

    /// Runs `drop_tasks` so that no destructor can write or wait: a killed process runs none.
    pub fn crash(&'static self, drop_tasks: impl FnOnce()) {
        CRASHING.set(Some(self));
        drop_tasks();
        CRASHING.set(None);
    }

    /// Starts a task here. A crash cancels it.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.with_process(|process| process.runtime.clone()).spawn(task)
    }

    /// The metrics of its process.
    pub fn metrics(&self) -> PrometheusHandle {
        self.with_process(|process| process.recorder.handle())
    }

    /// Stands in for its `/dev/shm`.
    pub fn memory_dir(&self) -> PathBuf {
        format!("{}.memory", self.name).into()
    }

    fn with_process<T>(&self, work: impl FnOnce(&mut Process) -> T) -> T {
        work(self.process.lock().as_mut().expect("a machine boots when it is added"))
    }
}

/// The machine of code that can run nowhere else.
fn this_machine() -> &'static Machine {
    Machine::current().expect("the product's code runs on a machine")
}

/// Adds one to a count of the running machine.
fn count(which: fn(&Counts) -> &AtomicU64) {
    Machine::current().inspect(|machine| _ = which(&machine.counts).fetch_add(1, Ordering::Relaxed));
}

/// Whether the running machine's process has aborted in this step. Its tasks go on until the step ends, as if the abort
/// took that long.
fn has_aborted() -> bool {
    Machine::current().is_some_and(|machine| machine.has_aborted.load(Ordering::Relaxed))
}

fn rest_of_step() -> Duration {
    (Duration::from_nanos(ELAPSED_NANOS.load(Ordering::Relaxed)) + TICK).saturating_sub(elapsed())
}

fn is_crashing() -> bool {
    CRASHING.get().is_some()
}

fn wall_clock() -> Duration {
    let offset_ms = Machine::current().map_or(0, |machine| machine.clock_offset_ms.load(Ordering::Relaxed));
    let now = WALL_CLOCK_START + elapsed();
    let offset = Duration::from_millis(offset_ms.unsigned_abs());
    if offset_ms < 0 { now - offset } else { now + offset }
}
