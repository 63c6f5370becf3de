//! Defines [`Sim`], through which a scenario acts on the network. Each call lets virtual time pass until it is done,
//! and panics if it cannot be done.
//!
//! Machines have names such as `acme` and `acme-2`. The part before the hyphen names the organisation.
//!
//! | module | holds |
//! |---|---|
//! | `nodes` | starting and stopping nodes |
//! | `faults` | power, disks and links |
//! | `misdeeds` | dishonest nodes |
//! | `operator` | commands, and what a node tells its operator |
//! | `replacing` | replacing one of an organisation's nodes |
//! | `backups` | disturbing a backup, and what a successor can export |
//! | `roots` | changes that roots sign offline |
//! | `secrets` | what a member could find out about another |
//! | `clients` | topics and records |
//! | `groups`, `shares` | single members of consumer groups and share groups |
//! | `measuring` | what a record costs, and how long it takes |
//! | `traffic` | the workload in the background |
//! | `verdict` | [`Sim::settle`], which checks all promises |

mod accidents;
mod backups;
mod clients;
mod faults;
mod groups;
mod measuring;
mod misdeeds;
mod nodes;
mod operator;
mod replacing;
mod roots;
mod secrets;
mod shares;
mod traffic;
mod verdict;

pub use accidents::DAY_MS;
pub use groups::GroupMember;
pub use measuring::{Sending, Work};
pub use operator::Joining;
pub use shares::SharingMember;
pub(crate) use verdict::expect_none;

use crate::system::{self, Machine, TICK, trace};
use crate::workload::Workload;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Messages take a fifth of this on average.
const LATENCY_MAX: Duration = Duration::from_millis(60);
/// How long [`Sim::eventually`] waits.
const LIMIT: Duration = Duration::from_secs(180);
/// How long a client or a command may take. They give up earlier by themselves.
const TASK_LIMIT: Duration = Duration::from_secs(1200);
/// In segments. It is also a listener's backlog, which gets all attempts at once when a link is back.
const SOCKET_CAPACITY: usize = 4096;

/// A simulated network. It begins without any machine.
pub struct Sim {
    world: turmoil::Sim<'static>,
    hosts: Vec<Host>,
    /// Runs the Kafka clients of all organisations, and reaches every machine that has power.
    clients: &'static Machine,
    /// The pairs of machines between which nothing moves.
    held: BTreeSet<(&'static str, &'static str)>,
    /// The links that are [cut](Self::cut_link).
    cut_links: Vec<[&'static str; 2]>,
    /// Settings for `node.toml`, each for a machine, an organisation or `*`.
    settings: Vec<(String, String, String)>,
    workload: Arc<Workload>,
    /// The folders of the receipt archives that the verdict checks, by organisation.
    archives: BTreeMap<&'static str, PathBuf>,
    records_traffic: bool,
    /// Whether the network was founded with hidden members.
    hides_members: bool,
}

/// A machine of an organisation.
struct Host {
    machine: &'static Machine,
    node: Option<nodes::Process>,
    is_core: bool,
    /// Whether it runs `waybill connector`.
    is_connector: bool,
    has_address: bool,
    has_power: bool,
    /// Machines reach each other if they are on the same side of a partition.
    is_cut_off: bool,
    /// Since when its disk is full.
    full_since: Option<Duration>,
    /// A node that ends by itself does not take the command with it.
    runs_command: bool,
}

impl Sim {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(TICK)
            .min_message_latency(Duration::ZERO)
            .max_message_latency(LATENCY_MAX)
            .tcp_capacity(SOCKET_CAPACITY)
            .build();
        let clients = add_machine(&mut world, "clients");
        Sim {
            world,
            hosts: Vec::new(),
            clients,
            held: BTreeSet::new(),
            cut_links: Vec::new(),
            settings: Vec::new(),
            workload: Arc::default(),
            archives: BTreeMap::new(),
            records_traffic: false,
            hides_members: false,
        }
    }

    /// Lets virtual time pass.
    pub fn sleep(&mut self, time: Duration) {
        let end = self.world.elapsed() + time;
        while self.world.elapsed() < end {
            self.step();
        }
    }

    /// The virtual time since the run began.
    pub fn now(&self) -> Duration {
        self.world.elapsed()
    }

    /// Repeats a check until it succeeds. Its last error says why it has not, after three minutes.
    #[track_caller]
    pub fn eventually<T>(&mut self, what: &str, mut check: impl FnMut(&mut Sim) -> Result<T, String>) -> T {
        let deadline = self.now() + LIMIT;
        let mut pause = Duration::from_millis(100);
        loop {
            match check(self) {
                Ok(found) => return found,
                Err(reason) => assert!(self.now() < deadline, "waited in vain until {what}: {reason}"),
            }
            self.sleep(pause);
            pause = Duration::from_secs(3).min(pause * 3 / 2);
        }
    }

    /// Adds a line to the trace.
    pub fn note(&self, text: impl std::fmt::Display) {
        trace::note(format_args!("* {text}"));
    }

    /// The machines of an organisation.
    pub fn machines_of(&self, organisation: &str) -> Vec<&'static str> {
        self.machines().into_iter().filter(|name| organisation_of(name) == organisation).collect()
    }

    /// All machines, in the order in which they joined.
    pub fn machines(&self) -> Vec<&'static str> {
        self.hosts.iter().map(|host| host.machine.name).collect()
    }

    fn step(&mut self) {
        self.world.step().expect("no machine's software ends");
        system::set_elapsed(self.world.elapsed());
        self.reap_nodes();
        trace::flush();
    }

    /// Runs a task on the clients' machine.
    #[track_caller]
    fn run<T: Send + 'static>(&mut self, task: impl Future<Output = T> + Send + 'static) -> T {
        let task = self.clients.spawn(task);
        self.wait_for(task)
    }

    #[track_caller]
    fn wait_for<T>(&mut self, task: JoinHandle<T>) -> T {
        let deadline = self.now() + TASK_LIMIT;
        while !task.is_finished() {
            assert!(self.now() < deadline, "a client or a command never ends");
            self.step();
        }
        match std::pin::pin!(task).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(output)) => output,
            _ => panic!("the machine has crashed during a command"),
        }
    }

    #[track_caller]
    fn host(&mut self, name: &str) -> &mut Host {
        let found = self.hosts.iter_mut().find(|host| host.machine.name == name);
        found.unwrap_or_else(|| panic!("there is no machine {name}"))
    }

    #[track_caller]
    fn machine(&mut self, name: &str) -> &'static Machine {
        self.host(name).machine
    }
}

/// Its only software is its runtime, on which nodes, commands and clients are spawned.
fn add_machine(world: &mut turmoil::Sim<'static>, name: &'static str) -> &'static Machine {
    let machine = Machine::new(name);
    std::fs::create_dir(machine.memory_dir()).expect("each machine has a name of its own");
    world.host(name, move || {
        machine.boot();
        std::future::pending()
    });
    machine
}

pub(crate) fn organisation_of(machine: &str) -> &str {
    machine.split_once('-').map_or(machine, |(organisation, _)| organisation)
}
