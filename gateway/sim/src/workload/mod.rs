//! Runs the clients and operators that keep working while faults happen, and records their history. All of them run on
//! the clients' machine, except for commands.
//!
//! | module | holds |
//! |---|---|
//! | `writers` | the producer of each topic |
//! | [`groups`] | consumer groups and share groups |
//! | [`files`] | users of `waybill file` |
//! | [`erasers`] | operators who erase records |
//! | [`operators`] | operators who grant, revoke, create, delete and alter topics |

pub mod erasers;
pub mod files;
pub mod groups;
pub mod operators;
pub mod writers;

use crate::kafka::Client;
use crate::sim::organisation_of;
use crate::system::{Machine, random};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, RwLockReadGuard};
use tokio::task::JoinHandle;
use waybill_checker::files::Folder;
use waybill_checker::history::{History, Log};
use waybill_checker::lapses::Lapse;
use waybill_checker::topics::{Topic, Writer};

/// How long an operator keeps trying. Longer than any fault.
const RETRY_FOR: Duration = Duration::from_secs(300);

/// An activity holds this for reading, and whoever pauses the activity holds it for writing.
type Gate = Arc<RwLock<()>>;

#[derive(Default)]
pub struct Workload {
    flows: Mutex<Vec<Arc<Flow>>>,
    folders: Mutex<Vec<Folder>>,
    /// The tasks that [`finish`](Self::finish) waits for. Groups are not among them: they read on during the verdict.
    tasks: Mutex<Vec<JoinHandle<()>>>,
    is_over: AtomicBool,
    /// Each is held for reading while an organisation has such an activity under way, and for writing by a [`Pause`].
    gates: Mutex<BTreeMap<(Activity, &'static str), Gate>>,
    /// Ends the groups.
    pub is_judged: AtomicBool,
    pub backed_up: Mutex<Option<BackedUp>>,
    pub lapses: Mutex<Vec<Lapse>>,
    /// The kinds of alert that the faults justify.
    pub expected_alerts: Mutex<Vec<&'static str>>,
}

/// An organisation whose only node has been backed up, and is about to be lost.
#[derive(Clone, Copy)]
pub struct BackedUp {
    pub organisation: &'static str,
    /// Whether the system ledger goes back to that backup too.
    pub loses_system_ledger: bool,
}

/// What a [`Pause`] can hold up at an organisation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Sending records, and all changes of files.
    Writing,
    Erasing,
    /// The [acts](operators::Act) of its operator.
    Operating,
}

/// One topic with its owner's machines, and its history.
pub struct Flow {
    pub topic: Topic,
    pub log: Mutex<Log>,
    owners: Vec<&'static Machine>,
    /// The partners that could read it at first. Its owner revokes and grants only their access.
    partners: Vec<&'static str>,
    acknowledged_batches: AtomicUsize,
    /// Held for reading during a write or an erasure, so that an operator can wait until none is under way.
    changing: RwLock<()>,
}

/// Holds up an activity until it is dropped.
#[must_use]
pub struct Pause {
    _guards: Vec<OwnedRwLockWriteGuard<()>>,
}

impl Workload {
    pub fn flows(&self) -> Vec<Arc<Flow>> {
        self.flows.lock().clone()
    }

    #[track_caller]
    pub fn flow(&self, topic: &str) -> Arc<Flow> {
        self.flows().into_iter().find(|flow| flow.topic.name == topic).expect("a topic of the workload")
    }

    pub fn history(&self) -> History {
        History {
            logs: self.flows().iter().map(|flow| flow.log.lock().clone()).collect(),
            folders: self.folders.lock().clone(),
            lapses: self.lapses.lock().clone(),
            expected_alerts: self.expected_alerts.lock().clone(),
        }
    }

    /// Starts a topic's writer. One that writes only once is awaited.
    pub async fn begin(self: Arc<Self>, flow: Arc<Flow>) {
        self.flows.lock().push(flow.clone());
        let writer = writers::write(self.clone(), flow.clone());
        if flow.topic.writer == Writer::Once { writer.await } else { self.spawn(writer) }
    }

    /// Waits until these organisations have no such activity under way, and holds further ones up.
    pub async fn pause(self: Arc<Self>, activity: Activity, organisations: Vec<&'static str>) -> Pause {
        let mut guards = Vec::new();
        for organisation in organisations {
            guards.push(self.gate(activity, organisation).write_owned().await);
        }
        Pause { _guards: guards }
    }

    /// Waits until all that is under way has ended. A scenario may begin further writers afterwards.
    pub async fn finish(self: Arc<Self>) {
        self.is_over.store(true, Ordering::Relaxed);
        // An operator's last act may start another writer.
        while let Some(task) = { self.tasks.lock().pop() } {
            task.await.expect("the clients' machine does not crash");
        }
        self.is_over.store(false, Ordering::Relaxed);
    }

    /// Waits until an activity is not paused, and keeps it from being paused while the result is held.
    async fn enter(&self, activity: Activity, organisation: &'static str) -> OwnedRwLockReadGuard<()> {
        self.gate(activity, organisation).read_owned().await
    }

    fn gate(&self, activity: Activity, organisation: &'static str) -> Arc<RwLock<()>> {
        self.gates.lock().entry((activity, organisation)).or_default().clone()
    }

    /// Whether a change of a topic would be lost with its owner's node: the backup is made, and no partner follows it.
    fn would_lose_changes(&self, flow: &Flow) -> bool {
        self.is_backed_up(flow.owner()) && flow.log.lock().readers.is_empty()
    }

    /// Whether an organisation's new topics, partitions, settings and deletions would be lost with its node, even those
    /// of shared topics.
    fn would_lose_topics(&self, organisation: &str) -> bool {
        self.backed_up.lock().is_some_and(|it| it.organisation == organisation && it.loses_system_ledger)
    }

    fn is_backed_up(&self, organisation: &str) -> bool {
        self.backed_up.lock().is_some_and(|it| it.organisation == organisation)
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().push(tokio::spawn(task));
    }
}

impl Flow {
    pub fn new(topic: Topic, owners: Vec<&'static Machine>, readers: Vec<&'static str>) -> Self {
        let log = Log::new(topic.clone(), organisation_of(owners[0].name), readers.iter().copied());
        Flow {
            topic,
            log: Mutex::new(log),
            owners,
            partners: readers,
            acknowledged_batches: AtomicUsize::new(0),
            changing: RwLock::new(()),
        }
    }

    pub fn owner(&self) -> &'static str {
        organisation_of(self.owners[0].name)
    }

    pub fn acknowledged_batches(&self) -> usize {
        self.acknowledged_batches.load(Ordering::Relaxed)
    }

    pub fn is_deleted(&self) -> bool {
        self.log.lock().is_deleted
    }

    /// Keeps the topic from being deleted while the result is held. `None` if that has begun.
    async fn begin_change(&self) -> Option<RwLockReadGuard<'_, ()>> {
        let changing = self.changing.read().await;
        (!self.is_deleted()).then_some(changing)
    }

    fn client(&self) -> Client {
        Client::new(self.owners.iter().map(|machine| machine.name))
    }
}

/// Any one of these items. `None` if there are none.
pub fn any_of<T>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut items = Vec::from_iter(items);
    (!items.is_empty()).then(|| items.swap_remove(random(|random| random.below(items.len()))))
}

/// True one time in so many.
pub(crate) fn one_in(times: usize) -> bool {
    random(|random| random.below(times) == 0)
}
