//! This module implements topics of files. Commands, the S3 endpoint, sources, sinks and the web page all use them
//! through a [`FileTopic`].
//!
//! Files have no data path of their own. Each piece of a file is a batch that goes through
//! [`publish`](crate::exchange::publish) and [`deliver`](crate::exchange::deliver):
//!
//! ```text
//! in:   bytes -> Writer -> note with the name -> chunks -> manifest
//! out:  name -> catalogue -> manifest -> layout, checked against its root -> chunks -> SHA-256 -> FilesChecked
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `topic` | authorisation; finding and listing files |
//! | `shelf` | listing the newest files without pulling or signing |
//! | `writer`, `upload`, `commit` | cutting bytes into chunks; parts, resuming, and the manifest |
//! | `file`, `delivery` | reading a file; which readers it is meant for, and which have it |
//! | `versions`, `activity` | earlier versions; the state of each name at sources, on the ledger and at sinks |
//! | `rewriting`, `siblings` | writing a file to a sink again; asking the sources and sinks of all our nodes |
//! | `removal` | deleting, erasing and withdrawing |
//! | `sources` | sending in place, and finding out what was sent |
//! | `folders` | what the node's sources and sinks report about their files |
//! | `follower`, `catalogue` | which file each name stands for |
//! | `checking` | reading partners' files whole, and signing for them |
//! | `sinks` | reading dropped files, and signing for the files that a sink has written |
//! | `own_content` | reading a file that we have sent or signed for, without its topic |
//! | `expiry` | alerts for files that expire undelivered |
//! | `upkeep` | dropping replaced, expired and abandoned files |
//! | `log` | one topic's state at this node, and reading its batches |
//! | `layout` | notes, and the order of a file's chunks |
//! | `backlog` | a queue of work in which an unreachable sender does not hold up the others |

mod activity;
mod backlog;
mod catalogue;
mod checking;
mod commit;
mod delivery;
mod error;
mod expiry;
mod file;
mod folders;
mod follower;
mod layout;
mod log;
mod own_content;
mod removal;
mod rewriting;
mod shelf;
mod siblings;
mod sinks;
mod sources;
mod topic;
mod upkeep;
mod upload;
mod versions;
mod writer;

pub use activity::{Activity, Step};
pub use backlog::Backlog;
pub use catalogue::{FILES_MAX, Listed, Listing, Page};
pub use commit::{Prepared, Submitted};
pub use delivery::{Delivery, Outlook, deliveries_of_record};
pub use error::FileError;
pub use file::{Content, File};
pub use folders::{Event, SinkView, SourceView, Stage};
pub use layout::{Description, PARTS_MAX, Part};
pub use own_content::OwnContent;
pub use removal::Erased;
pub use shelf::{Newest, Selection, Shelf, Shelved};
pub use topic::{Condition, FileTopic};
pub use upload::{Commit, Upload};
pub use versions::{Search, Versions};
pub use writer::Writer;

use crate::access::Session;
use crate::exchange::Exchange;
use crate::quotas::Quotas;
use crate::topics::Topics;
use log::FileTopicState;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use waybill_ledger::organisation::AclOperation;
use waybill_ledger::state_machine::CONTENT;
use waybill_node::acceptance;
use waybill_node::names::{NamedTopic, UnresolvedName, Use};
use waybill_node::policy::{NewTopic, settings};
use waybill_protocol::error::{Failure, Refusal};
use waybill_types::TopicId;

/// The memory budget for the chunks, across all uploads, that have not been stored yet.
const ROOM_BYTES: usize = 24 << 20;
/// How long one step may take: sequencing a batch, pulling a few batches, or catching up with the ledger.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A node's topics of files.
pub struct Files {
    exchange: Arc<Exchange>,
    topics: Arc<Topics>,
    quotas: Arc<Quotas>,
    room: Arc<Semaphore>,
    logs: Mutex<HashMap<TopicId, Arc<FileTopicState>>>,
}

impl Files {
    pub(crate) fn new(exchange: Arc<Exchange>, topics: Arc<Topics>, quotas: Arc<Quotas>) -> Arc<Self> {
        Arc::new(Files { exchange, topics, quotas, room: Arc::new(Semaphore::new(ROOM_BYTES)), logs: Mutex::default() })
    }

    /// Retries the manifests that could not be read, and makes requests wait for the retry. Call this when the cause of
    /// the failures has just ended.
    pub fn read_names_again(&self) {
        self.logs.lock().values().for_each(|log| log.unread.renew());
    }

    /// Opens a topic on behalf of a user or, without a session, of the organisation. Each later operation is authorised
    /// separately.
    pub async fn open(self: &Arc<Self>, session: Option<&Session>, name: &str) -> Result<FileTopic, FileError> {
        self.accept_by_use(session, name).await?;
        let topic = self.look_at(session, name).await?;
        let named = self.find(session, name, AclOperation::Describe)?;
        self.topics.naming.bind_names(std::iter::once(&named)).await;
        Ok(topic)
    }

    /// Like [`open`](Self::open), but does not bind the name of a partner's topic: a visit to the web page changes
    /// nothing.
    pub async fn look_at(self: &Arc<Self>, session: Option<&Session>, name: &str) -> Result<FileTopic, FileError> {
        let ledgers = &self.exchange.ledgers;
        let named = self.find(session, name, AclOperation::Describe)?;
        if !ledgers.trades {
            return Err(FileError::Denied(format!("{} has no connector: it only witnesses", ledgers.org)));
        }
        if named.topic.has_files() {
            self.exchange.uses.note(ledgers, &named.topic);
        }
        let started = || ledgers.partition(&named.topic, 0).ok();
        let partition = match started() {
            _ if !named.topic.has_files() => None,
            Some(partition) => Some(partition),
            None => Some(ledgers.wait_for(Instant::now() + TIMEOUT, started).await?),
        };
        if !partition.is_some_and(|partition| partition.replica.reader.has_files()) {
            return Err(FileError::NotOfFiles(name.to_owned()));
        }
        let log = self.log(named.topic.id);
        log.is_wanted.send_replace(true);
        Ok(FileTopic::new(self.clone(), log, session.cloned(), name))
    }

    /// Makes sure that the topic can be written to, and creates it with `settings` if it does not exist. Returns
    /// whether it was created.
    pub async fn prepare_writing(
        &self,
        session: Option<&Session>,
        name: &str,
        settings: &[(String, String)],
    ) -> Result<bool, FileError> {
        self.accept_by_use(session, name).await?;
        match self.find(session, name, AclOperation::Write) {
            Err(FileError::NoTopic(_)) => self.create(session, name, settings).await,
            found => found.map(|_| false),
        }
    }

    async fn accept_by_use(&self, session: Option<&Session>, name: &str) -> Result<(), Failure> {
        match session {
            Some(session) => session.accept_by_use(name).await,
            None => Box::pin(acceptance::on_use(&self.topics.naming, name)).await,
        }
    }

    /// Creates a topic of files with the `given` settings. Returns `false` if a topic of this name already exists.
    pub async fn create(
        &self,
        session: Option<&Session>,
        name: &str,
        given: &[(String, String)],
    ) -> Result<bool, FileError> {
        let given = given.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        let settings = settings::check(given.chain([(CONTENT, Some("files"))]), self.exchange.ledgers.system().rules());
        let new = NewTopic { settings: settings.map_err(FileError::Invalid)?, ..NewTopic::named(name) };
        if self.topics.naming.names().check_free(name, Use::Write).is_err() {
            return self.find(session, name, AclOperation::Describe).map(|_| false);
        }
        let created = match session {
            Some(session) => Box::pin(self.topics.create_for(session, &*session.new_topic(new)?, TIMEOUT)).await,
            None => Box::pin(self.topics.create(&new, TIMEOUT)).await,
        };
        match created {
            Ok(_) => Ok(true),
            Err(Failure { refusal: Refusal::TopicExists, .. }) => {
                let is_known = || self.find(None, name, AclOperation::Describe).ok();
                Ok(self.exchange.ledgers.wait_for(Instant::now() + TIMEOUT, is_known).await.map(|_| false)?)
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Starts following each topic of files to which the organisation is a party.
    pub(crate) async fn run(self: Arc<Self>) {
        let ledgers = &self.exchange.ledgers;
        let mut events = ledgers.consensus.topic_events();
        loop {
            for replica in events.next().await.replicas(&ledgers.consensus) {
                if ledgers.trades && replica.reader.has_files() && log::concerns(ledgers, replica.ledger.topic) {
                    self.log(replica.ledger.topic);
                }
            }
        }
    }

    fn find(&self, session: Option<&Session>, name: &str, operation: AclOperation) -> Result<NamedTopic, FileError> {
        let naming = &self.topics.naming;
        let found = match session {
            Some(session) => session.topic(name, operation).map(|named| NamedTopic::clone(&named)),
            None => naming.names().find_for(name, operation.into()).map_err(|unresolved| match unresolved {
                // Report the topic as unknown, so that a sink waits for it without raising an alert.
                UnresolvedName::Withdrawn(_) | UnresolvedName::Declined(_) if operation != AclOperation::Write => {
                    Refusal::UnknownTopicOrPartition.into()
                }
                unresolved => naming.refuse(name, unresolved),
            }),
        };
        match found {
            Ok(named) if !named.is_awaited() => Ok(named),
            Ok(_) | Err(Failure { refusal: Refusal::UnknownTopicOrPartition, .. }) => {
                Err(FileError::NoTopic(name.to_owned()))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    fn log(self: &Arc<Self>, id: TopicId) -> Arc<FileTopicState> {
        let start = || {
            let log = Arc::new(FileTopicState::new(self.exchange.clone(), id));
            self.exchange.tasks.restarting_job("files", (self.clone(), log.clone()), move |(files, log)| async move {
                let tasks = files.exchange.tasks.group();
                let _stopping = StopOnDrop(tasks.clone());
                let check_every = files.topics.settings.retention_check_interval;
                tasks.restarting("file-checks", FileTopic::new(files.clone(), log.clone(), None, ""), checking::run);
                let state = (log.clone(), files.topics.naming.clone());
                tasks.restarting("file-upkeep", state, move |(log, naming)| upkeep::run(log, naming, check_every));
                follower::run(&log).await;
                files.logs.lock().remove(&id);
            });
            log
        };
        self.logs.lock().entry(id).or_insert_with(start).clone()
    }
}

struct StopOnDrop(waybill_tasks::Tasks);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}
