//! Holds what sources and sinks have in common: opening their topic and their state, and telling operators when they
//! pause.

use crate::medium::Medium;
use crate::state::State;
use metrics::{Gauge, gauge};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_broker::broker::Broker;
use waybill_broker::files::{Event, FileError, FileTopic, Stage};
use waybill_ledger::findings::{Check, Finding, Subject, Watch};
use waybill_ledger::partition::{BatchEntry, ReadError, Reader};
use waybill_observe::alerts;
use waybill_storage::mount_table::is_on_share;
use waybill_storage::table::Table;
use waybill_tasks::{blocking, tick};
use waybill_types::{LedgerId, Offset};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const CLOSED_POLL: Duration = Duration::from_millis(50);
/// How long a topic may be unavailable before an alert. Short outages are common, for example when its leader changes.
const ALERT_AFTER: Duration = Duration::from_secs(15);
/// The interval at which an alert is repeated. Each repeat costs the organisation's nodes a sync.
pub(crate) const ALERT_EVERY: Duration = Duration::from_secs(60);

/// How often a folder is asked whether it still answers.
const PROBE_EVERY: Duration = Duration::from_secs(10);
const SILENT_SHARE: &str = "its file server does not answer. If the share has been replaced since, restart the node";

/// Why some work has failed. No message contains a file's name.
#[derive(Debug, derive_more::Display)]
pub(crate) enum Failure {
    Topic(FileError),
    /// The folder, the bucket or the state has failed.
    Storage(io::Error),
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        Failure::Topic(error)
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Failure::Topic(error.into())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure::Storage(error)
    }
}

/// Tracks and reports whether one source, sink or receipt archive is paused. It outlives their sessions.
pub(crate) struct Status {
    pub broker: Arc<Broker>,
    /// Which alert a pause raises.
    paused: Check,
    topic: String,
    path: String,
    gauge: Gauge,
    /// While it is paused: when the next alert is due.
    alert_at: Mutex<Option<Instant>>,
    /// Ends the alert about a pause. There is none while it is paused, or before it has first worked.
    working: Mutex<Option<Watch>>,
    /// The topic of the last session, and the directory of its state.
    opened: Mutex<Option<(LedgerId, PathBuf)>>,
}

impl Status {
    pub fn new(broker: Arc<Broker>, paused: Check, topic: &str, medium: &Medium) -> Arc<Self> {
        let topic = topic.to_owned();
        let path = medium.to_string();
        let kind = match paused {
            Check::SinkPaused => "sink",
            Check::ReceiptArchivePaused => "receipt-archive",
            _ => "source",
        };
        let gauge = gauge!("waybill_folder_paused", "kind" => kind, "topic" => topic.clone(), "path" => path.clone());
        gauge.set(1.0);
        Arc::new(Status {
            broker,
            paused,
            topic,
            path,
            gauge,
            alert_at: Mutex::default(),
            working: Mutex::default(),
            opened: Mutex::default(),
        })
    }

    /// Begins a session with a topic, and opens its state. `name` distinguishes that state from others of the same
    /// topic.
    pub async fn begin(self: &Arc<Self>, topic: FileTopic, name: &str) -> Result<Session, Failure> {
        let id = waybill_types::hex::encode(&topic.ledger().topic.0);
        let dir = self.broker.dir.join("folders").join(format!("{id}-{name}"));
        *self.opened.lock() = Some((topic.ledger(), dir.clone()));
        Ok(Session { status: self.clone(), topic, state: open_state(dir).await? })
    }

    /// Reports why a session has ended or could not begin, and waits until the next attempt is due. Removes the state
    /// if the topic was deleted.
    pub async fn end(&self, failure: Failure) {
        match failure {
            Failure::Storage(_) | Failure::Topic(FileError::NotOfFiles(_)) => self.pause(&failure),
            // A missing topic raises no alert for a sink, since the sender may create it at any time.
            Failure::Topic(FileError::NoTopic(_)) if self.paused == Check::SinkPaused => {
                *self.wait(&failure, ALERT_AFTER) = Instant::now() + ALERT_AFTER;
            }
            Failure::Topic(_) if self.is_alert_due(&failure, ALERT_AFTER) => self.alert(self.paused, &failure, None),
            Failure::Topic(_) => {}
        }
        tick(RETRY_PAUSE).await;
        let deleted = self.opened.lock().take_if(|(ledger, _)| self.broker.ledgers.system().is_deleted(ledger.topic));
        if let Some((_, dir)) = deleted
            && let Err(error) = blocking(move || std::fs::remove_dir_all(dir)).await
        {
            tracing::warn!(topic = self.topic, %error, "the state of a deleted topic stays in data.dir");
        }
    }

    /// Runs `sessions`, and reports a pause while the medium is on a share whose server does not answer. NFS gives no
    /// error then, so the sessions themselves only block.
    pub async fn watching(&self, medium: &Medium, sessions: impl Future<Output = ()>) {
        let Medium::Folder(folder) = medium else { return sessions.await };
        let probing = async {
            loop {
                tick(PROBE_EVERY).await;
                self.probe(&folder.path).await;
            }
        };
        tokio::select! {
            biased;
            () = sessions => {}
            () = probing => {}
        }
    }

    async fn probe(&self, path: &Path) {
        let asked = path.to_owned();
        // Unlike `stat`, this call is never answered from a cache. Its errors are for the sessions to report.
        let mut answer = pin!(blocking(move || _ = rustix::fs::statfs(&asked)));
        let mut was_silent = false;
        while timeout(ALERT_AFTER, &mut answer).await.is_err() {
            if is_on_share(path) {
                self.pause(&SILENT_SHARE);
                was_silent = true;
            }
        }
        if was_silent {
            self.resume();
        }
    }

    pub fn is_paused(&self) -> bool {
        self.alert_at.lock().is_some()
    }

    /// Whether there has been a session with a topic that is not known to be deleted.
    pub fn has_opened(&self) -> bool {
        self.opened.lock().is_some()
    }

    pub fn pause(&self, reason: &dyn Display) {
        if self.is_alert_due(reason, Duration::ZERO) {
            self.alert(self.paused, reason, None);
        }
    }

    pub fn resume(&self) {
        self.gauge.set(0.0);
        self.working.lock().get_or_insert_with(|| self.watch(self.paused, |_| true));
        if self.alert_at.lock().take().is_some() {
            tracing::info!(topic = self.topic, path = self.path, "files go on");
        }
    }

    /// Ends the alerts of this check about this source, sink or archive, whenever `has_ended` says so.
    pub fn watch(&self, check: Check, has_ended: impl Fn(&Finding) -> bool + Send + Sync + 'static) -> Watch {
        let topic = self.topic.clone();
        let path = self.path.clone();
        let findings = self.broker.ledgers.consensus.findings();
        findings.watch(&[check], move |finding| is_about(finding, &topic, &path) && has_ended(finding))
    }

    /// Raises an alert. `file` is a labelled number, such as an offset or a size, by which operators can find the file.
    pub fn alert(&self, check: Check, reason: &dyn Display, file: Option<(&str, u64)>) {
        self.broker.alerts.raise(self.finding(check, reason, file));
    }

    /// Raises an alert about `count` files, which survives a crash. Call this before the step that loses a version or
    /// gives up the order.
    pub async fn record(&self, check: Check, reason: &str, file: Option<(&str, u64)>, count: u64) {
        let finding = self.finding(check, &reason, file);
        alerts::record(&self.broker.naming, finding, count).await;
    }

    fn finding(&self, check: Check, reason: &dyn Display, file: Option<(&str, u64)>) -> Finding {
        let mut finding = Finding::failed(check, Subject::Node(self.broker.ledgers.node));
        finding.topic = self.opened.lock().as_ref().map(|(ledger, _)| ledger.topic);
        let finding = file.into_iter().fold(finding, |finding, (name, number)| finding.with(name, number));
        // Sinks of several topics may share a folder, and a topic's id is unknown until a session has opened it.
        let finding = if self.topic.is_empty() { finding } else { finding.with("topic name", &self.topic) };
        finding.with("path", &self.path).with("reason", reason)
    }

    fn is_alert_due(&self, reason: &dyn Display, patience: Duration) -> bool {
        let mut alert_at = self.wait(reason, patience);
        let now = Instant::now();
        let is_due = now >= *alert_at;
        if is_due {
            *alert_at = now + ALERT_EVERY;
        }
        is_due
    }

    /// Begins a pause unless there is one, and returns when its next alert is due.
    fn wait(&self, reason: &dyn Display, patience: Duration) -> MappedMutexGuard<'_, Instant> {
        self.gauge.set(1.0);
        *self.working.lock() = None;
        MutexGuard::map(self.alert_at.lock(), |alert_at| {
            alert_at.get_or_insert_with(|| {
                tracing::info!(topic = self.topic, path = self.path, %reason, "files wait");
                Instant::now() + patience
            })
        })
    }
}

impl Drop for Status {
    /// Clears the gauge, so that a source or sink that a reload has removed does not show as paused.
    fn drop(&mut self) {
        self.gauge.set(0.0);
    }
}

/// Whether a finding is about the source, sink or archive with this topic and path. The findings of release 0.4 have
/// only the path.
pub(crate) fn is_about(finding: &Finding, topic: &str, path: &str) -> bool {
    finding.has("path", path) && (finding.value_of("topic name").is_none() || finding.has("topic name", topic))
}

/// Opens the state in a directory. It first waits for the last session to close it, since one of that session's threads
/// may still be working, for example after a reload.
pub(crate) async fn open_state(dir: PathBuf) -> io::Result<Arc<State>> {
    let began = Instant::now();
    while Table::is_open(&dir) && began.elapsed() < ALERT_AFTER {
        sleep(CLOSED_POLL).await;
    }
    blocking(move || State::open(&dir)).await
}

/// One session of a source or sink, which lasts from opening the topic until the first failure that leaves the state in
/// doubt.
pub(crate) struct Session {
    pub status: Arc<Status>,
    pub topic: FileTopic,
    pub state: Arc<State>,
}

impl Session {
    /// Creates an event for a file's log, with the current time.
    pub fn event(&self, stage: Stage, reason: impl Display) -> Event {
        Event { time_ms: self.status.broker.ledgers.now_ms(), stage, reason: reason.to_string() }
    }

    /// Returns the entry that begins at this offset, or `None` if the ledger has been cut there.
    pub fn manifest(&self, offset: Offset) -> Result<Option<Arc<BatchEntry>>, Failure> {
        Ok(self.reader()?.entry_at(offset)?.filter(|entry| entry.base_offset == offset))
    }

    pub fn reader(&self) -> Result<Reader, FileError> {
        let replica = self.status.broker.ledgers.consensus.replica(self.topic.ledger());
        let replica = replica.filter(|_| !self.topic.is_closed());
        replica.map(|replica| replica.reader.clone()).ok_or_else(|| FileError::NoTopic(self.status.topic.clone()))
    }
}
