//! Writes each file of a topic into a folder or a bucket.
//!
//! A manifest has a [`Row::Pending`] from its arrival until its file is written and signed for.
//!
//! | module | holds |
//! |---|---|
//! | `page` | a page of manifests, in groups that share their syncs |
//! | `names` | who may write under a name |
//! | `folder`, `bucket` | writing a group |

mod bucket;
mod folder;
mod names;
mod page;

use crate::medium::Medium;
use crate::session::{Failure, Session, Status};
use crate::settings::SinkSettings;
use crate::state::{Key, Row};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use waybill_broker::broker::Broker;
use waybill_broker::files::{Backlog, FileError};
use waybill_ledger::evidence::Level;
use waybill_ledger::findings::Check;
use waybill_ledger::partition::BatchEntry;
use waybill_node::health::Waiter;
use waybill_storage::table::Change;
use waybill_tasks::{Backoff, tick};
use waybill_types::digest::Hasher;
use waybill_types::{Offset, OrgId, codec_struct, hex};

const PAGE_MAX: usize = 512;
const TIDY_EVERY: Duration = Duration::from_secs(1);
/// A signature that takes longer is looked for at the next start.
const SIGNED_WITHIN: Duration = Duration::from_secs(60);

struct Sink {
    session: Session,
    settings: SinkSettings,
    /// The topic's.
    owner: OrgId,
    backlog: Backlog,
    /// The names that a group is writing.
    claimed: Mutex<HashSet<Key>>,
    /// Tells it from the topic's other sinks.
    id: u64,
    /// The files that have failed, and when they are tried again.
    retries: Mutex<HashMap<Offset, (Instant, Backoff)>>,
    /// Those of them that the folder or bucket has not taken.
    stalled: Mutex<BTreeSet<Offset>>,
    /// The files that were read whole, and when.
    unsigned: Mutex<BTreeMap<Offset, Instant>>,
}

struct Pending {
    sender: OrgId,
    /// Whether only the signature is missing.
    is_written: bool,
}
codec_struct!(Pending { sender, is_written });

/// Never returns.
pub(crate) async fn drive(broker: Arc<Broker>, settings: SinkSettings) {
    let status = Status::new(broker, Check::SinkPaused, &settings.topic, &settings.medium);
    // Before that, the node may not know that a file was erased.
    status.broker.health.serves_reads().await;
    loop {
        let Err(failure) = run(&status, &settings).await;
        status.end(failure).await;
    }
}

async fn run(status: &Arc<Status>, settings: &SinkSettings) -> Result<Infallible, Failure> {
    let topic = status.broker.files.open(None, &settings.topic).await?;
    let owner = status.broker.ledgers.system().topic(topic.ledger().topic).map(|topic| topic.owner.clone());
    let path = Hasher::digest(b"waybill-sink-v1", settings.path.trim_end_matches('/').as_bytes());
    // Fails unless the organisation may read.
    topic.files_at(&[]).await?;
    let sink = Sink {
        session: status.begin(topic, &format!("sink-{}", hex::encode(&path.0[..8]))).await?,
        settings: settings.clone(),
        id: u64::from_be_bytes(std::array::from_fn(|index| path.0[index])),
        owner: owner.ok_or_else(|| FileError::NoTopic(settings.topic.clone()))?,
        backlog: Backlog::default(),
        claimed: Mutex::default(),
        retries: Mutex::default(),
        stalled: Mutex::default(),
        unsigned: Mutex::default(),
    };
    if let Medium::Folder(folder) = &settings.medium {
        sink.recover(folder).await?;
    }
    for row in sink.session.state.all::<Offset, Pending>(Row::Pending(0)) {
        let (offset, pending) = row?;
        sink.backlog.add(&pending.sender, offset);
    }

    status.resume();
    tokio::select! {
        failed = sink.drive_arrivals() => failed,
        failed = sink.drive_pages() => failed,
        failed = sink.drive_tidying() => failed,
    }
}

impl Sink {
    async fn drive_arrivals(&self) -> Result<Infallible, Failure> {
        let state = &self.session.state;
        let mut next = state.read(Row::Next)?.unwrap_or(0);
        loop {
            let (manifests, end) = self.session.topic.arrivals(next).await?;
            next = end.max(next);
            if !manifests.is_empty() {
                let rows = manifests.iter().map(|entry| Pending::row(entry, false));
                state.write(rows.chain([Row::Next.set(&next)]));
                manifests.iter().for_each(|entry| self.backlog.add(&entry.sender, entry.base_offset));
            }
            tokio::task::yield_now().await;
        }
    }

    async fn drive_pages(&self) -> Result<Infallible, Failure> {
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
                () = self.backlog.drive(PAGE_MAX, work) => {}
            }
        }
    }

    /// Forgets the files that are signed for.
    async fn drive_tidying(&self) -> Result<Infallible, Failure> {
        let state = &self.session.state;
        loop {
            tick(TIDY_EVERY).await;
            self.note_oldest_unwritten()?;
            self.unsigned.lock().retain(|offset, since| {
                let is_signed = self.is_signed(*offset);
                state.write(is_signed.then(|| Row::Pending(*offset).unset()));
                !is_signed && since.elapsed() < SIGNED_WITHIN
            });
            if state.has_changed() {
                state.sync().await?;
            }
        }
    }

    fn note_oldest_unwritten(&self) -> Result<(), Failure> {
        let mut pending = self.session.state.all::<Offset, Pending>(Row::Pending(0));
        let oldest = pending.find(|row| !row.as_ref().is_ok_and(|(_, pending)| pending.is_written)).transpose()?;
        let wait = oldest.map(|(offset, Pending { sender, .. })| {
            let cause = if self.stalled.lock().contains(&offset) {
                "its folder or bucket refuses it"
            } else {
                "it has not arrived whole"
            };
            (
                offset.unsigned_abs(),
                format!("the sink {} waits for the file of {sender} at offset {offset}: {cause}", self.settings.medium),
            )
        });
        self.session.status.broker.ledgers.consensus.waits().set(
            self.session.topic.ledger(),
            Waiter::Sink(self.id),
            wait,
        );
        Ok(())
    }

    fn is_signed(&self, manifest: Offset) -> bool {
        let (ledgers, ledger) = (&self.session.status.broker.ledgers, self.session.topic.ledger());
        matches!(ledgers.consensus.global().stated(ledger, Level::Checked, &ledgers.org, manifest), Ok(Some(_)))
    }
}

impl Pending {
    fn row(manifest: &BatchEntry, is_written: bool) -> Change {
        Row::Pending(manifest.base_offset).set(&Pending { sender: manifest.sender.clone(), is_written })
    }
}
