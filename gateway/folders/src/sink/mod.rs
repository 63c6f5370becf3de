//! Writes each file of a topic into a folder or a bucket.
//!
//! Each sender's files are written in the order of their manifests. A manifest has a [`Row::Pending`] from its arrival
//! until its file is written and signed for. A file that keeps failing *steps aside*, which lets later files go ahead
//! of it.
//!
//! | module | holds |
//! |---|---|
//! | `pattern` | one sink for each partner that shares a topic of the same name |
//! | `began` | which files a new sink takes |
//! | `branches` | going back after the node has left a branch of the topic |
//! | `unwritten` | the files that are not written yet |
//! | `order` | how long a failing file holds up later files |
//! | `group` | consecutive files that share their syncs |
//! | `gone` | files that their senders no longer have |
//! | `names` | which sender may write under a name, and when |
//! | `folder`, `bucket` | writing a group |
//! | `disk`, `permissions` | whether a folder is mounted or is a home directory; modes and groups |
//! | `upkeep` | signing for files that wait, and asking the nodes to keep them |

mod began;
mod branches;
mod bucket;
mod disk;
mod folder;
mod gone;
mod group;
mod names;
mod order;
mod pattern;
mod permissions;
mod unwritten;
mod upkeep;

pub(crate) use pattern::Pattern;

use crate::medium::Medium;
use crate::medium::bucket::Bucket;
use crate::session::{Failure, Session, Status};
use crate::settings::SinkSettings;
use crate::state::{Key, Row};
use began::Began;
use disk::Disk;
use parking_lot::Mutex;
use pattern::OfPattern;
use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use unwritten::Unwritten;
use waybill_broker::broker::Broker;
use waybill_broker::files::{Backlog, Event, FileError, SinkView, Stage};
use waybill_ledger::findings::Check;
use waybill_ledger::partition::BatchEntry;
use waybill_node::kept_files;
use waybill_storage::hint::Hint;
use waybill_storage::table::Change;
use waybill_tasks::{BoxFuture, tick};
use waybill_types::{Offset, OrgId, codec_struct, hex};

const PAGE_MAX: usize = 512;
const RECOVER_EVERY: Duration = Duration::from_secs(1);
const IS_PAUSED: &str = "the sink is paused: see `waybill alerts`";

struct Sink {
    session: Session,
    settings: SinkSettings,
    target: Target,
    /// The organisation that owns the topic.
    owner: OrgId,
    began: Began,
    /// Whether recovery has finished. Until then, a file that counts as written may still have its temporary name.
    is_recovered: AtomicBool,
    unwritten: Mutex<Unwritten>,
    /// The queue of files to write. A file that has stepped aside is retried alongside the others.
    backlog: Backlog,
    /// The names that a group is writing.
    claimed: Mutex<HashSet<Key>>,
    /// The files that must be read only so that we can sign for them.
    unchecked: Backlog,
    /// The files that were read whole and await our signature on the ledger, with the time of the read.
    unsigned: Mutex<BTreeMap<Offset, Instant>>,
}

#[derive(Clone)]
enum Target {
    Disk(Arc<Disk>),
    Bucket(Arc<Bucket>),
}

struct Pending {
    sender: OrgId,
    /// Whether only the signature is missing.
    is_written: bool,
}
codec_struct!(Pending { sender, is_written });

/// Runs a sink, and starts a new session after each failure. Never returns.
pub(crate) async fn run(broker: Arc<Broker>, settings: SinkSettings) {
    let status = Status::new(broker, Check::SinkPaused, &settings.topic, &settings.medium);
    let configured_ms = status.broker.ledgers.now_ms();
    status.watching(&settings.medium, run_sessions(&status, &settings, configured_ms, None)).await
}

async fn run_sessions(
    status: &Arc<Status>,
    settings: &SinkSettings,
    configured_ms: u64,
    of_pattern: Option<OfPattern>,
) {
    let partner = of_pattern.as_ref().map(|it| it.partner.clone());
    let target = match &settings.medium {
        Medium::Folder(folder) => Target::Disk(Arc::new(Disk::new(folder.clone(), settings, of_pattern))),
        Medium::Bucket(bucket) => Target::Bucket(bucket.clone()),
    };
    // Wait until the node serves reads. Before that, it may not know that a file was erased.
    status.broker.health.serves_reads().await;
    let mut system = status.broker.ledgers.consensus.system_changed();
    loop {
        system.mark_unchanged();
        let failure = match Sink::open(status, settings, target.clone(), configured_ms, partner.as_ref()).await {
            Ok(sink) => sink.run_session().await,
            Err(failure) => failure,
        };
        let awaits_topic = matches!(failure, Failure::Topic(FileError::NoTopic(_)));
        tokio::select! {
            biased;
            () = status.end(failure) => {}
            // Retry as soon as the system ledger changes, because no node keeps a new topic's files for the sink until
            // the sink has opened the topic.
            Ok(()) = system.changed(), if awaits_topic && !status.has_opened() => {}
        }
    }
}

impl Sink {
    async fn open(
        status: &Arc<Status>,
        settings: &SinkSettings,
        target: Target,
        configured_ms: u64,
        partner: Option<&OrgId>,
    ) -> Result<Arc<Self>, Failure> {
        let topic = status.broker.files.open(None, &settings.topic).await?.for_sink();
        let owner = status.broker.ledgers.system().topic(topic.ledger().topic).map(|topic| topic.owner.clone());
        if let Some(partner) = partner.filter(|partner| owner.as_ref().is_some_and(|owner| owner != *partner)) {
            return Err(FileError::Unavailable(format!("a topic of your own hides the topic of {partner}")).into());
        }
        // This empty lookup fails unless the organisation may read the topic.
        topic.files_at(&[]).await?;
        let session = status.begin(topic, &format!("sink-{}", hex::encode(&settings.path_hash()))).await?;
        let state = &session.state;
        let reader = session.reader()?;
        let ledgers = &status.broker.ledgers;
        let began = state.read(Row::Began)?.unwrap_or_else(|| Began {
            configured_ms,
            opened_ms: ledgers.now_ms(),
            inherited: kept_files::left_by_predecessor(&ledgers.consensus, settings.id(), reader.ledger().topic),
        });
        branches::go_back(&session)?;
        let next = state.read(Row::Next)?.map_or_else(|| began.first_offset(&reader), Ok)?;
        if reader.log_end_offset() < next {
            return Err(FileError::Unavailable("this node is still catching up with the topic".into()).into());
        }
        state.write([Row::Began.set(&began), Row::Next.set(&next)]);

        let sink = Sink {
            session,
            settings: settings.clone(),
            target,
            owner: owner.ok_or_else(|| FileError::NoTopic(settings.topic.clone()))?,
            began,
            is_recovered: AtomicBool::new(false),
            unwritten: Mutex::default(),
            backlog: Backlog::default(),
            claimed: Mutex::default(),
            unchecked: Backlog::default(),
            unsigned: Mutex::default(),
        };
        sink.load()?;
        Ok(Arc::new(sink))
    }

    fn load(&self) -> Result<(), Failure> {
        for row in self.session.state.all::<Offset, Pending>(Row::Pending(0)) {
            let (offset, Pending { sender, is_written }) = row?;
            if is_written {
                self.unchecked.add(&sender, offset);
                continue;
            }
            let file = self.session.manifest(offset)?.and_then(|entry| entry.file()).unwrap_or(offset);
            self.unwritten.lock().add(offset, &sender, file, self.session.status.broker.ledgers.now_ms());
            self.backlog.add(&sender, offset);
        }
        Ok(())
    }

    async fn run_session(self: Arc<Self>) -> Failure {
        self.session.topic.attach_sink(self.clone());
        let Err(failure) = tokio::select! {
            failed = self.run_arrivals() => failed,
            failed = self.run_pages() => failed,
            failed = self.run_checks() => failed,
            failed = self.run_tidying() => failed,
            failed = self.run_reports() => failed,
        };
        let oldest = self.unwritten.lock().iter().next().map(|(offset, waiting)| (offset, waiting.sender.clone()));
        if matches!(failure, Failure::Topic(FileError::NoTopic(_) | FileError::Denied(_)))
            && let Some((offset, sender)) = oldest
        {
            self.alert(Check::FileMissed, &[offset], &sender, "its topic is deleted, or no longer shared").await;
        }
        failure
    }

    async fn run_arrivals(&self) -> Result<Infallible, Failure> {
        let state = &self.session.state;
        let mut next = state.read(Row::Next)?.unwrap_or(0);
        loop {
            let (mut manifests, end) = self.session.topic.arrivals(next).await?;
            manifests.retain(|entry| self.began.concerns(entry));
            if end > next {
                next = end;
                manifests.iter().for_each(|entry| self.queue(entry));
                state.write([Row::Next.set(&next)]);
            }
            tokio::task::yield_now().await;
        }
    }

    async fn run_pages(&self) -> Result<Infallible, Failure> {
        while let Err(failure) = self.recover().await {
            let Failure::Storage(error) = failure else { return Err(failure) };
            self.session.status.pause(&error);
            self.check_waiting(None);
            tick(RECOVER_EVERY).await;
        }
        self.is_recovered.store(true, Ordering::Relaxed);
        self.session.status.resume();

        let (fail, mut failed) = mpsc::channel(1);
        let fail = &fail;
        let work = |page| async move {
            match self.write_page(page).await {
                Ok(left) => left,
                Err(failure) => {
                    let _ = fail.try_send(failure);
                    std::future::pending().await
                }
            }
        };
        loop {
            tokio::select! {
                Some(failure) = failed.recv() => return Err(failure),
                () = self.backlog.run(PAGE_MAX, work) => {}
            }
        }
    }

    fn queue(&self, manifest: &BatchEntry) {
        let offset = manifest.base_offset;
        // Write the row under the lock. Otherwise the clean-up after an earlier write of this file could remove the new
        // row.
        let mut unwritten = self.unwritten.lock();
        unwritten.add(offset, &manifest.sender, manifest.file().unwrap_or(offset), manifest.time_ms);
        self.session.state.write([Pending::row(offset, &manifest.sender, false)]);
        self.backlog.add(&manifest.sender, offset);
    }

    /// Returns the state's rows for a file that needs no further attempt.
    fn rows_of_end(&self, offset: Offset, sender: &OrgId, stage: Stage, reason: &str) -> [Change; 2] {
        [Pending::row(offset, sender, true), Row::Event(offset).set(&self.session.event(stage, reason))]
    }

    fn is_asked_again(&self, offset: Offset) -> io::Result<bool> {
        Ok(self.session.state.read::<bool>(Row::Again(offset))?.is_some())
    }

    fn is_us(&self, sender: &OrgId) -> bool {
        *sender == self.session.status.broker.ledgers.org
    }

    /// Raises an alert about these files of one sender, and resolves once the alert would survive a crash.
    async fn alert(&self, check: Check, offsets: &[Offset], sender: &OrgId, reason: &str) {
        let Some(last) = offsets.last() else { return };
        let reason = format!("a file from {sender}: {reason}");
        self.session.status.record(check, &reason, Some(("offset", *last as u64)), offsets.len() as u64).await;
    }

    fn count(&self, result: &'static str) {
        metrics::counter!("waybill_sink_files_total", "topic" => self.settings.topic.clone(), "result" => result)
            .increment(1);
    }
}

impl SinkView for Sink {
    fn path(&self) -> String {
        self.settings.medium.to_string()
    }

    fn event(&self, manifest: Offset) -> Option<Event> {
        let mut unwritten = self.unwritten.lock();
        let Some(waiting) = unwritten.get(manifest) else {
            return self
                .session
                .state
                .read(Row::Event(manifest))
                .or_log("a file's log lacks what its sink has done")?;
        };
        let reason = match self.is_recovered.load(Ordering::Relaxed) {
            true => "it is being written, or waits for an earlier file",
            false => IS_PAUSED,
        };
        let queued = || Event { time_ms: waiting.time_ms, stage: Stage::Waiting, reason: reason.into() };
        Some(waiting.event.clone().unwrap_or_else(queued))
    }

    fn write_again<'a>(&'a self, manifest: &'a BatchEntry) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let state = &self.session.state;
            let offset = manifest.base_offset;
            let has_arrived = state.read(Row::Next).map_err(|error| error.to_string())? > Some(offset);
            if !has_arrived || self.unwritten.lock().get(offset).is_some() {
                return Ok(());
            }
            state.write([Row::Again(offset).set(&true)]);
            self.queue(manifest);
            state.sync().await.map_err(|error| error.to_string())
        })
    }
}

impl Pending {
    fn row(manifest: Offset, sender: &OrgId, is_written: bool) -> Change {
        Row::Pending(manifest).set(&Pending { sender: sender.clone(), is_written })
    }
}
