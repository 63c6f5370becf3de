//! Sends the files of a folder or a bucket to a topic.
//!
//! | module | holds |
//! |---|---|
//! | `scanning`, `watcher` | finding out which files exist |
//! | `unsent`, `turns` | which files are finished, and their order |
//! | `attempt` | deciding whether a finished file is sent |
//! | `sending` | the upload of one file |
//! | `tracker` | the files that were sent, and the work that each still needs |
//! | `tending` | withdrawing files, and noticing their delivery |
//! | `clearing` | moving or deleting originals |
//! | `recovery` | learning from the ledger what the state lacks |

mod attempt;
mod clearing;
mod recovery;
mod scanning;
mod sending;
mod tending;
mod tracker;
mod turns;
mod unsent;
mod watcher;

use crate::medium::Medium;
use crate::originals::Origin;
use crate::session::{Failure, Session, Status};
use crate::settings::AfterDelivery;
use crate::state::{Key, Row};
use attempt::Attempt;
use clearing::Asides;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use scanning::LeftOut;
use sending::Room;
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracker::{Outcome, Task, Tracker};
use turns::Turns;
use unsent::Unsent;
use watcher::Watcher;
use waybill_broker::broker::Broker;
use waybill_broker::files::{Event, FileError, FileTopic, SourceView, Upload};
use waybill_broker::spelling;
use waybill_ledger::findings::Check;
use waybill_tasks::Tasks;
use waybill_types::Offset;

/// The most files that a source works on at once. Even a small file waits twice for the ledger, so many must be in
/// flight.
const TASKS_MAX: usize = 1000;
const SYNC_EVERY: Duration = Duration::from_millis(250);

struct Source {
    session: Session,
    origin: Arc<Origin>,
    watcher: Option<Watcher>,
    /// What the last scan has left out.
    left_out: Mutex<LeftOut>,
    unsent: Mutex<Unsent>,
    turns: Turns,
    tracker: Mutex<Tracker>,
    asides: Asides,
    room: Room,
    /// The uploads that an earlier session left unfinished.
    uploads: Mutex<HashMap<Key, Upload>>,
    /// For each manifest that may be on the ledger but is not in the state yet: the log end offset before it was
    /// submitted.
    committing: Mutex<HashMap<Key, Offset>>,
    queued: Notify,
    noted: Notify,
}

/// Runs a source, and starts a new session after each failure. Never returns.
pub(crate) async fn run(broker: Arc<Broker>, origin: Arc<Origin>, tasks: Tasks) {
    let status = Status::new(broker, Check::SourcePaused, &origin.settings.topic, &origin.settings.medium);
    let sessions = async {
        loop {
            let jobs = tasks.group();
            let Err(failure) = run_session(&status, &origin, &jobs).await;
            jobs.shutdown().await;
            status.end(failure).await;
        }
    };
    status.watching(&origin.settings.medium, sessions).await
}

async fn run_session(status: &Arc<Status>, origin: &Arc<Origin>, jobs: &Tasks) -> Result<Infallible, Failure> {
    let topic = open(&status.broker, &origin.settings.topic).await?;
    *origin.topic.lock() = Some(topic.ledger().topic);
    let source = Arc::new(Source {
        session: status.begin(topic, "source").await?,
        origin: origin.clone(),
        tracker: Tracker::new(!matches!(origin.settings.after, AfterDelivery::Keep)).into(),
        watcher: matches!(origin.settings.medium, Medium::Folder(_)).then(Watcher::new).flatten(),
        left_out: Mutex::default(),
        unsent: Mutex::default(),
        turns: Turns::default(),
        asides: Asides::default(),
        room: Room::new(),
        uploads: Mutex::default(),
        committing: Mutex::default(),
        queued: Notify::new(),
        noted: Notify::new(),
    });
    status.broker.health.serves_reads().await;
    source.recover().await?;
    source.session.topic.attach_source(source.clone());
    tokio::select! {
        failed = source.run_scans() => failed,
        failed = source.run_watcher() => failed,
        failed = source.run_asides() => failed,
        failed = source.run_tasks(jobs) => failed,
        failed = source.run_deliveries() => failed,
        failed = source.run_readers() => failed,
        failed = source.run_syncs() => failed,
    }
}

/// Creates the topic if there is none, unless the name says that it is a partner's.
async fn open(broker: &Broker, name: &str) -> Result<FileTopic, FileError> {
    if !broker.naming.names().find(name).is_ok_and(|found| found.has_ledgers() && !found.is_unbound()) {
        // A node that has just started may not know yet what the name means.
        broker.health.serves_reads().await;
    }
    broker.files.prepare_writing(None, name, &[]).await?;
    broker.files.open(None, name).await
}

impl Source {
    async fn run_tasks(self: &Arc<Self>, jobs: &Tasks) -> Result<Infallible, Failure> {
        let waiting = metrics::gauge!("waybill_source_waiting_files", "topic" => self.origin.settings.topic.clone());
        let mut running = FuturesUnordered::new();
        loop {
            while running.len() < TASKS_MAX
                && let Some((key, task)) = self.tracker.lock().poll_task()
            {
                running.push(jobs.job("source-file", self.clone().carry_out(key, task)));
            }
            while running.len() < TASKS_MAX
                && let Some(queued) = self.unsent.lock().poll()
            {
                running.push(jobs.job("source-file", Attempt::new(self.clone(), queued).run()));
            }
            if self.unsent.lock().poll_room() {
                self.origin.changed.notify_one();
            }
            waiting.set(self.unsent.lock().len() as f64);
            tokio::select! {
                Some(done) = running.next() => done.map_err(io::Error::other)??,
                () = self.queued.notified() => {}
            }
        }
    }

    async fn carry_out(self: Arc<Self>, key: Key, task: Task) -> Result<(), Failure> {
        let done = match task {
            Task::Miss(sent, is_certain) => Box::pin(self.miss(sent, is_certain)).await,
            Task::TakeAway(sent) => Box::pin(self.take_away(sent)).await,
        };
        match &done {
            Ok(_) | Err(Failure::Topic(FileError::Unavailable(_) | FileError::NoTopic(_))) => {}
            Err(Failure::Storage(error)) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Interrupted) => {
                self.origin.changed.notify_one();
            }
            Err(failure) => {
                self.session.status.alert(Check::SourceSkipped, failure, task.stamp().map(|stamp| ("size", stamp.size)))
            }
        }
        self.note(key, done.unwrap_or(Outcome::Postpone(task.stamp())));
        self.tracker.lock().release(&key);
        Ok(())
    }

    fn note(&self, key: Key, outcome: Outcome) {
        match outcome {
            Outcome::Remember(sent) => self.session.state.write([Row::Name(key).set(&sent)]),
            Outcome::Forget => self.session.state.write([Row::Name(key).unset(), Row::Attributes(key).unset()]),
            Outcome::Leave | Outcome::Postpone(_) | Outcome::AwaitReader(_) => {}
        }
        self.committing.lock().remove(&key);
        self.tracker.lock().on_outcome(key, outcome, Instant::now());
        self.noted.notify_one();
    }

    /// Syncs the state periodically. No file waits for a sync, since recovery finds on the ledger whatever the state
    /// has lost.
    async fn run_syncs(&self) -> Result<Infallible, Failure> {
        loop {
            let end = self.session.reader()?.log_end_offset();
            let next = self.committing.lock().values().copied().fold(end, Offset::min);
            self.session.state.write([Row::Next.set(&next)]);
            self.session.state.sync().await?;
            sleep(SYNC_EVERY).await;
            while !self.session.state.has_changed() {
                self.noted.notified().await;
            }
        }
    }
}

impl SourceView for Source {
    fn path(&self) -> String {
        self.origin.settings.medium.to_string()
    }

    fn unsent(&self, prefix: &str, after: &str, limit: usize) -> Vec<(String, Event)> {
        let is_wanted = |name: &str| spelling::begins_with(name, prefix) && name > after;
        let mut events: BTreeMap<_, _> = self.unsent.lock().events(is_wanted).collect();
        events.extend(self.left_out.lock().events.iter().filter(|(name, _)| is_wanted(name)).cloned());
        events.into_iter().take(limit).collect()
    }
}
