//! Sends the files of a folder or a bucket in place.
//!
//! | module | holds |
//! |---|---|
//! | `scanning` | finding out what is there |
//! | `tracker` | which file needs what |
//! | `sending` | the upload of one file |
//! | `tending` | withdrawing files, and moving or deleting their originals |
//! | `recovery` | learning from the ledger what the state lacks |

mod recovery;
mod scanning;
mod sending;
mod tending;
mod tracker;

use crate::originals::Origin;
use crate::session::{Failure, Session, Status};
use crate::settings::AfterDelivery;
use crate::state::{Key, Row};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use sending::Room;
use std::collections::HashMap;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tracker::{Outcome, Task, Tracker};
use waybill_broker::broker::Broker;
use waybill_broker::files::{FileError, FileTopic, Upload};
use waybill_ledger::findings::Check;
use waybill_tasks::Tasks;
use waybill_types::Offset;

/// A small file waits twice for the ledger, so many must be under way.
const TASKS_MAX: usize = 1000;
const SYNC_EVERY: Duration = Duration::from_millis(250);

struct Source {
    session: Session,
    origin: Arc<Origin>,
    tracker: Mutex<Tracker>,
    room: Room,
    /// What an earlier session has left unfinished.
    uploads: Mutex<HashMap<Key, Upload>>,
    /// For each manifest that may be on the ledger and is not in the state: where the log ended before it.
    committing: Mutex<HashMap<Key, Offset>>,
    queued: Notify,
    noted: Notify,
}

/// Never returns.
pub(crate) async fn drive(broker: Arc<Broker>, origin: Arc<Origin>, tasks: Tasks) {
    let status = Status::new(broker, Check::SourcePaused, &origin.settings.topic, &origin.settings.medium);
    loop {
        let jobs = tasks.group();
        let Err(failure) = run(&status, &origin, &jobs).await;
        jobs.shutdown().await;
        status.end(failure).await;
    }
}

async fn run(status: &Arc<Status>, origin: &Arc<Origin>, jobs: &Tasks) -> Result<Infallible, Failure> {
    let topic = open(&status.broker, &origin.settings.topic).await?;
    *origin.topic.lock() = Some(topic.ledger().topic);
    let source = Arc::new(Source {
        session: status.begin(topic, "source").await?,
        origin: origin.clone(),
        tracker: Tracker::new(!matches!(origin.settings.after, AfterDelivery::Keep)).into(),
        room: Room::new(),
        uploads: Mutex::default(),
        committing: Mutex::default(),
        queued: Notify::new(),
        noted: Notify::new(),
    });
    status.broker.health.serves_reads().await;
    source.recover().await?;
    status.resume();
    tokio::select! {
        failed = source.drive_scans() => failed,
        failed = source.drive_tasks(jobs) => failed,
        failed = source.drive_deliveries() => failed,
        failed = source.drive_declines() => failed,
        failed = source.drive_syncs() => failed,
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
    async fn drive_tasks(self: &Arc<Self>, jobs: &Tasks) -> Result<Infallible, Failure> {
        let waiting = metrics::gauge!("waybill_source_waiting_files", "topic" => self.origin.settings.topic.clone());
        let mut running = FuturesUnordered::new();
        loop {
            let now = Instant::now();
            let due_at = {
                let mut tracker = self.tracker.lock();
                while running.len() < TASKS_MAX
                    && let Some((key, task)) = tracker.poll_task(now)
                {
                    running.push(jobs.job("source-file", self.clone().carry_out(key, task)));
                }
                if tracker.poll_room() {
                    self.origin.changed.notify_one();
                }
                waiting.set(tracker.task_count() as f64);
                tracker.next_due().filter(|_| running.len() < TASKS_MAX)
            };
            tokio::select! {
                Some(done) = running.next() => done.map_err(io::Error::other)??,
                () = self.queued.notified() => {}
                () = sleep_until(due_at.unwrap_or(now)), if due_at.is_some() => {}
            }
        }
    }

    async fn carry_out(self: Arc<Self>, key: Key, task: Task) -> Result<(), Failure> {
        let done = match &task {
            Task::Send(seen) => Box::pin(self.send(key, seen)).await,
            Task::Compare(sent, seen) => Box::pin(self.compare(*sent, seen)).await,
            Task::Miss(sent, is_certain) => Box::pin(self.miss(*sent, *is_certain)).await,
            Task::TakeAway(sent) => Box::pin(self.take_away(*sent)).await,
        };
        let is_send = matches!(task, Task::Send(_));
        let outcome = match done {
            Ok(outcome) => outcome,
            // A manifest may still reach the ledger, which only a recovery finds out.
            Err(failure @ Failure::Topic(FileError::Unavailable(_) | FileError::NoTopic(_))) if is_send => {
                return Err(failure);
            }
            Err(Failure::Topic(FileError::Unavailable(_) | FileError::NoTopic(_))) => Outcome::Postpone(task.stamp()),
            Err(Failure::Storage(error)) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Interrupted) => {
                self.origin.changed.notify_one();
                Outcome::Postpone(task.stamp())
            }
            Err(failure) => {
                let size = task.stamp().map(|stamp| ("size", stamp.size));
                self.session.status.alert(Check::SourceSkipped, &failure, size);
                Outcome::Postpone(task.stamp())
            }
        };
        self.note(key, outcome);
        if let (Task::Compare(..), Outcome::Forget) = (task, outcome) {
            self.origin.changed.notify_one();
        }
        Ok(())
    }

    fn note(&self, key: Key, outcome: Outcome) {
        self.session.state.write(match outcome {
            Outcome::Remember(sent) => Some(Row::Name(key).set(&sent)),
            Outcome::Forget => Some(Row::Name(key).unset()),
            Outcome::Leave | Outcome::Postpone(_) => None,
        });
        self.committing.lock().remove(&key);
        self.tracker.lock().on_outcome(key, outcome, Instant::now());
        self.noted.notify_one();
    }

    /// No file waits for a sync, since the ledger has what the state lacks.
    async fn drive_syncs(&self) -> Result<Infallible, Failure> {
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
