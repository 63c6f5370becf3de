//! Adopts the payloads that our organisation's dismissed nodes have left in this node's bucket or database.
//!
//! Every node does this for every node that its organisation has ever dismissed, so it does not matter which release
//! or command dismissed one, or who was running then. A restore makes the first [pass](Adoption::pass) for its
//! successor.
//!
//! A dismissed node had not carried out the latest erasures and deletions, so its payloads are like those of a store
//! that was rolled back. Each pass that has changed anything therefore ends a *round*, and in a new round every
//! partition's steps start again from the beginning.
//!
//! | until | this waits |
//! |---|---|
//! | a pass has emptied the dismissed nodes' parts | calling a batch lost |
//! | they have stayed empty for `QUIET_PERIOD`, and the erasure is carried out in that round | confirming an erasure |
//!
//! | module | holds |
//! |---|---|
//! | this one | the passes, and what waits for them |
//! | `dismissed` | which nodes are dismissed, and who may still use their parts |
//! | `strays` | adopted payloads that belong to no batch, or to no ledger |
//! | `task` | when passes are made |

mod dismissed;
mod strays;
mod task;

pub(super) use dismissed::{answer_siblings, can_never_submit};
pub(super) use task::run;

use super::StepError;
use super::source::Source;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::Leftovers;
use waybill_connector::store::{Heir, Pending, StoreError};
use waybill_consensus::node::{Node, SmallFile};
use waybill_types::{LedgerId, NodeId, Offset, codec_struct};

/// The file in the data directory that holds the [`Record`].
const FILE: &str = "adopted";
/// How long the dismissed nodes' parts must stay empty. A node learns of its dismissal within seconds, and a bucket may
/// complete an upload this long after its client has gone.
const QUIET_PERIOD: Duration = Duration::from_secs(15);

/// One node's adoption of what its organisation's dismissed nodes have left.
pub struct Adoption {
    node: Node,
    leftovers: Leftovers,
    file: SmallFile,
    /// The record as the file has it.
    record: Mutex<Record>,
    /// Held while the record is changed and stored.
    recording: tokio::sync::Mutex<()>,
    known: Mutex<Known>,
    /// Held during a pass. It has the time at which the last pass began, if that pass succeeded.
    passing: tokio::sync::Mutex<Option<Instant>>,
}

/// What must outlast the process.
#[derive(Clone, Default, PartialEq, Eq)]
struct Record {
    /// The current round, or 0 before anything was adopted. It is a time in milliseconds since 1970, so that no number
    /// is used again if the file is lost.
    round: u64,
    /// Whether the stores may have changed since the round began.
    is_adopting: bool,
    /// The ledgers that may have strays, each with the time of its first adopted payload.
    ledgers: BTreeMap<LedgerId, u64>,
}
codec_struct!(Record { round, is_adopting, ledgers });

/// What this process has found out.
#[derive(Default)]
struct Known {
    emptied: Option<Emptied>,
    /// Why the last pass has failed, if it has.
    obstacle: Option<String>,
    /// The number under which each of our other nodes stores its payloads, as far as they were asked.
    parts: BTreeMap<NodeId, NodeId>,
}

/// The finding that nothing of ours is in the parts of these dismissed nodes.
struct Emptied {
    dismissed: Vec<NodeId>,
    since: Instant,
    /// Whether a pass has found them still empty after the quiet period.
    is_final: bool,
}

/// Why a pass has left payloads in a dismissed node's part.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    /// A later node may be storing its own payloads under the dismissed node's number.
    #[error("node {sibling} must be up and run release 0.5, to say whether it uses the payloads of node {dismissed}")]
    SiblingSilent {
        /// The node that has not answered.
        sibling: NodeId,
        /// The node whose part it may use.
        dismissed: NodeId,
    },
    /// The bucket, the database or our own disk has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The search for payloads that the ledgers name has failed.
    #[error(transparent)]
    SearchFailed(Box<dyn std::error::Error + Send + Sync>),
}

impl Adoption {
    /// Continues from the record in the node's data directory `dir`.
    pub fn new(node: Node, leftovers: Leftovers, dir: &Path) -> Self {
        let file = SmallFile::new(dir.join(FILE));
        // An unreadable record may have said that a round is due.
        let unreadable = Record { is_adopting: true, ..Record::default() };
        let record = file.try_load().map_or(unreadable, Option::unwrap_or_default);
        Adoption {
            node,
            leftovers,
            file,
            record: Mutex::new(record),
            recording: Default::default(),
            known: Mutex::default(),
            passing: Default::default(),
        }
    }

    /// Adopts all that the dismissed nodes' parts have now. Returns how many payloads were new here.
    pub fn pass(&self) -> Pending<'_, Result<u64, AdoptionError>> {
        Box::pin(async move {
            let asked = Instant::now();
            let mut last_began = self.passing.lock().await;
            // Callers that have waited together share one pass.
            if last_began.is_some_and(|began| began > asked) {
                return Ok(0);
            }
            let began = Instant::now();
            let adopted = self.adopt_all(began).await;
            self.known.lock().obstacle = adopted.as_ref().err().map(ToString::to_string);
            *last_began = adopted.is_ok().then_some(began);
            adopted
        })
    }

    /// The current round.
    pub(super) fn round(&self) -> u64 {
        self.record.lock().round
    }

    /// Whether every payload that dismissed nodes have left is now with one of our nodes.
    pub(super) fn has_all(&self) -> bool {
        self.is_emptied(|_| true)
    }

    /// Whether no payload is left or expected in a dismissed node's part, and none was adopted after this round began.
    pub(super) fn is_complete_in(&self, round: u64) -> bool {
        self.is_emptied(|emptied| emptied.is_final) && self.round() == round
    }

    /// Says what adoption waits for, or returns `None` if it is complete or is only making sure of that.
    pub(super) fn wait(&self) -> Option<String> {
        if self.is_complete_in(self.round()) {
            return None;
        }
        let obstacle = self.known.lock().obstacle.clone();
        obstacle.or_else(|| self.record.lock().is_adopting.then(|| "this node is moving them".to_owned()))
    }

    fn is_emptied(&self, suffices: impl Fn(&Emptied) -> bool) -> bool {
        let dismissed = self.dismissed();
        let is_empty = |emptied: &Emptied| emptied.dismissed == dismissed && suffices(emptied);
        // A pass notes its finding before it ends the round, so the record must be read first.
        let is_adopting = self.record.lock().is_adopting;
        !is_adopting && (dismissed.is_empty() || self.known.lock().emptied.as_ref().is_some_and(is_empty))
    }

    fn dismissed(&self) -> Vec<NodeId> {
        dismissed::with_later_nodes(&self.node).into_keys().collect()
    }

    async fn adopt_all(&self, began: Instant) -> Result<u64, AdoptionError> {
        let dismissed = dismissed::with_later_nodes(&self.node);
        let mut payloads = 0;
        let mut failures = Vec::new();
        for (part, later_nodes) in &dismissed {
            match self.adopt_part(*part, later_nodes).await {
                Ok(adopted) => payloads += adopted,
                Err(error) => failures.push(error),
            }
        }
        let has_changed = self.record.lock().is_adopting;
        {
            let dismissed = Vec::from_iter(dismissed.into_keys());
            let emptied = &mut self.known.lock().emptied;
            emptied.take_if(|emptied| has_changed || emptied.dismissed != dismissed);
            if failures.is_empty() {
                let emptied = emptied.get_or_insert(Emptied { dismissed, since: Instant::now(), is_final: false });
                emptied.is_final |= began >= emptied.since + QUIET_PERIOD;
            }
        }
        // A failing store ends no round, because each of its attempts would make all partitions start again.
        if has_changed && failures.iter().all(|error| matches!(error, AdoptionError::SiblingSilent { .. })) {
            let now_ms = self.node.clock().now_ms();
            self.change(|record| {
                record.round = now_ms.max(record.round + 1);
                record.is_adopting = false;
            })
            .await?;
        }
        failures.into_iter().next().map_or(Ok(payloads), Err)
    }

    async fn adopt_part(&self, part: NodeId, later_nodes: &[NodeId]) -> Result<u64, AdoptionError> {
        if part == self.leftovers.own_part()
            || !self.leftovers.exist(part).await?
            || self.is_in_use(part, later_nodes).await?
        {
            return Ok(0);
        }
        let adopted = self.leftovers.adopt(part, self).await?;
        let mut payloads = adopted.payloads;
        if adopted.has_doubtful {
            payloads += self.adopt_named(part).await.map_err(|error| AdoptionError::SearchFailed(error.into()))?;
        }
        if payloads > 0 {
            tracing::info!(node = %part, payloads, "adopted the payloads that a dismissed node had left");
        }
        Ok(payloads)
    }

    /// Adopts the payloads in a part that any of our ledgers names.
    async fn adopt_named(&self, part: NodeId) -> Result<u64, StepError> {
        let global = self.node.global();
        let mut ledgers = BTreeSet::from_iter(global.deleted_ledgers(None));
        ledgers.extend(global.ledgers().into_iter().map(|(ledger, _)| ledger));
        ledgers.extend(self.node.replicas().iter().map(|replica| replica.ledger));
        ledgers.remove(&LedgerId::SYSTEM);
        let mut payloads = 0;
        for ledger in ledgers {
            let source = Source::of(&self.node, ledger);
            for page in source.pages(0..Offset::MAX) {
                let page = page?;
                payloads += self.leftovers.adopt_named(part, &page.payloads, self).await?;
            }
        }
        Ok(payloads)
    }

    /// Changes the record, and resolves when the change is durable.
    async fn change(&self, change: impl FnOnce(&mut Record)) -> Result<(), StoreError> {
        let _alone = self.recording.lock().await;
        let before = self.record.lock().clone();
        let mut record = before.clone();
        change(&mut record);
        if record != before {
            let stored = self.file.store(&record).await;
            stored.map_err(|error| StoreError::Unavailable(format!("the file `{FILE}` cannot be written: {error}")))?;
            *self.record.lock() = record;
        }
        Ok(())
    }
}

impl Heir for Adoption {
    fn knows(&self, ledger: LedgerId) -> bool {
        let global = self.node.global();
        let system = global.system();
        system.topic(ledger.topic).is_some()
            || system.is_deleted(ledger.topic)
            || global.topic_by_id(ledger.topic).is_some()
    }

    fn prepare(&self, ledgers: BTreeSet<LedgerId>) -> Pending<'_, Result<(), StoreError>> {
        let now_ms = self.node.clock().now_ms();
        Box::pin(self.change(move |record| {
            record.is_adopting = true;
            for ledger in ledgers {
                record.ledgers.entry(ledger).or_insert(now_ms);
            }
        }))
    }
}
