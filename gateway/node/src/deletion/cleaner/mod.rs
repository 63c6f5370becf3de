//! The cleaner removes records from batches when compaction drops them or their sender erases them.
//!
//! ```text
//! sender     compact, erase -> rewrite: new payloads in our nodes' outboxes, their commitments on the ledger
//! everyone   replace: pull the new payloads -> check -> remove the old copies
//! ```
//!
//! Each organisation rewrites only its own batches, so no organisation waits for another. The cleaner runs on every
//! node that has a connector, and the [reconciler](crate::reconcile) calls `replace`.
//!
//! | module | does |
//! |---|---|
//! | [`schedule`] | says when a partition is compacted, and how far |
//! | [`batches`] | reads a partition's batches with their records |
//! | [`compact`] | finds our records that later records have superseded |
//! | [`rewrite`] | rewrites our batches |
//! | [`replace`] | replaces copies of rewritten batches |
//! | [`check`] | decides whether a partner has removed only records that it may remove |

mod batches;
mod check;
mod compact;
mod replace;
mod rewrite;
mod schedule;

use super::in_log::{deleted_of_first_batch, erasures_in_log};
use crate::policy::settings::{Compaction, compaction};
use crate::policy::sparing::is_spared;
use crate::retry::Retry;
use crate::{siblings, unarchived};
use parking_lot::Mutex;
pub(crate) use replace::Replacements;
use schedule::Compacted;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, KeepError};
use waybill_consensus::node::{Node, Selection};
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::evidence::SourceError;
use waybill_ledger::partition::ReadError;
use waybill_ledger::state_machine::Erasures;
use waybill_storage::hint::Hint;
use waybill_types::{Height, LedgerId, NodeId, Offset, Outcome, codec_struct};

/// How often to check for erasures.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The longest pauses before the cleaner retries the removal of erased records, and a pass of compaction.
const ERASING_RETRY_MAX: Duration = Duration::from_secs(10);
const COMPACTING_RETRY_MAX: Duration = Duration::from_secs(300);

/// Why a partition is not cleaned now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CleanError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Ledger(#[from] ReadError),
    #[error(transparent)]
    Global(#[from] waybill_ledger::global::StoreError),
    #[error(transparent)]
    Evidence(#[from] SourceError),
    #[error("a new payload cannot be stored: {0}")]
    Keep(#[from] KeepError),
    #[error("records were erased during the pass")]
    Erased,
    #[error(transparent)]
    NotOrdered(SubmitError),
    #[error("the partition's ledger refuses a rewrite: {0:?}")]
    Refused(Outcome),
    #[error(transparent)]
    Interrupted(#[from] waybill_tasks::Failed),
}

/// Our batches whose current payloads are lost, but of which this node has an earlier payload.
///
/// The cleaner puts the earlier payloads on the ledger in place of the lost ones. Clones share the set.
#[derive(Clone, Default)]
pub struct Outdated(Arc<Mutex<HashMap<LedgerId, BTreeSet<Offset>>>>);

impl Outdated {
    /// Adds batches, each identified by its first offset.
    pub(crate) fn add(&self, ledger: LedgerId, batches: impl Iterator<Item = Offset>) {
        batches.for_each(|batch| _ = self.0.lock().entry(ledger).or_default().insert(batch));
    }
}

/// Cleans the partitions of this node until it stops. `backoff` is `log.cleaner.backoff.ms`.
pub async fn run(node: Node, connector: Arc<Connector>, backoff: Duration, outdated: Outdated) {
    let mut states: HashMap<LedgerId, State> = HashMap::new();
    let mut cleanable = Selection::new(&node, {
        let connector = connector.clone();
        move |_, replica| may_need_cleaning(&connector, replica)
    });
    loop {
        waybill_tasks::tick(LOOK_EVERY.min(backoff)).await;
        states.retain(|ledger, _| node.replica(*ledger).is_some());
        for replica in &cleanable.replicas() {
            let log = Log { node: &node, connector: &connector, replica, outdated: &outdated };
            log.clean(states.entry(replica.ledger).or_default(), backoff).await;
        }
    }
}

fn may_need_cleaning(connector: &Connector, replica: &ReplicaHandle) -> bool {
    let reader = &replica.reader;
    reader.is_rewritten()
        || !reader.erasures().is_empty()
        || reader.config().is_some_and(|config| config.compacted)
        || deleted_of_first_batch(reader).or_log("the cleaner looks at the partition") != Some(None)
        // A pending rewrite blocks an erasure's confirmation, even after the log start has passed its batch.
        || connector.pending_rewrite(replica.ledger).is_some()
}

/// One partition, and everything needed to clean it.
#[derive(Clone, Copy)]
pub(crate) struct Log<'a> {
    pub node: &'a Node,
    pub connector: &'a Connector,
    pub replica: &'a ReplicaHandle,
    pub outdated: &'a Outdated,
}

/// The cleaner's in-memory state for a partition.
#[derive(Default)]
struct State {
    /// The height of the newest erasure at the time when our batches were last searched for erased records.
    erased_through: Height,
    next_compaction: Option<Instant>,
    failing: Retry,
    erasing: Retry,
    compacting: Retry,
}

/// The cleaner's persistent state for a partition. If it is lost, the work is repeated.
#[derive(Clone, Default, PartialEq)]
struct Progress {
    compacted: Compacted,
    /// Our other nodes with connectors. If one leaves, this node may inherit its batches.
    siblings: Vec<NodeId>,
}
codec_struct!(Progress { compacted, siblings });

impl Log<'_> {
    async fn clean(self, state: &mut State, backoff: Duration) {
        if state.failing.is_waiting() {
            return;
        }
        let began = Instant::now();
        let cleaned = self.try_clean(state, backoff).await;
        if let Err(error) = &cleaned
            && !matches!(error, CleanError::Erased)
        {
            tracing::warn!(parent: &self.replica.span(), ledger = %self.replica.ledger, %error, "a partition cannot be cleaned now");
        }
        state.failing.note(cleaned.is_ok(), began, ERASING_RETRY_MAX);
    }

    async fn try_clean(self, state: &mut State, backoff: Duration) -> Result<(), CleanError> {
        let notes = &self.connector.progress().cleaned;
        let noted: Progress = notes.read(self.replica.ledger)?.unwrap_or_default();
        let mut progress = Progress { compacted: noted.compacted.clone(), siblings: siblings::connectors(self.node) };
        if noted.siblings.iter().any(|sibling| !progress.siblings.contains(sibling)) {
            progress.compacted.begin_anew();
        }
        let rewritten = self.rewrite_own(state, &mut progress.compacted, backoff).await;
        if progress != noted {
            notes.write(self.replica.ledger, &progress)?;
        }
        rewritten
    }

    async fn rewrite_own(
        self,
        state: &mut State,
        compacted: &mut Compacted,
        backoff: Duration,
    ) -> Result<(), CleanError> {
        self.finish_rewrite().await?;
        let outdated = self.outdated.0.lock().remove(&self.replica.ledger);
        if let Some(outdated) = outdated {
            // Compact everything again, because earlier payloads have records that compaction had removed.
            compacted.begin_anew();
            self.rewrite_outdated(outdated).await?;
        }
        let reader = &self.replica.reader;
        let began = Instant::now();
        let newest = self.erasures()?.newest();
        if newest != state.erased_through || state.erasing.is_due() {
            state.erasing.note(self.rewrite_erased().await?, began, ERASING_RETRY_MAX);
            state.erased_through = newest;
        }
        let Some(settings) = self.own_compaction().filter(|_| state.next_compaction <= Some(began)) else {
            return Ok(());
        };
        // Compaction depends on the age of batches and tombstones, so it waits until the time is certain.
        let Some(now_ms) = self.node.time().certain_ms() else { return Ok(()) };
        let retries = !state.compacting.is_waiting();
        let archived = unarchived::content_mark(self.node, self.replica.ledger);
        let archived_before = archived.map_or(Offset::MAX, |mark| mark.next_offset);
        if let Some(pass) = compacted.due(reader, &settings, retries, now_ms, archived_before)? {
            let done = self.compact(pass).await?;
            compacted.note(pass, done, settings.delete_retention_ms, self.node.clock().now_ms());
            state.compacting.note(done.redo_from.is_none(), began, COMPACTING_RETRY_MAX);
        }
        state.next_compaction = Some(began + backoff);
        Ok(())
    }

    pub(crate) fn erasures(self) -> Result<Erasures, CleanError> {
        Ok(erasures_in_log(self.node, &self.replica.reader)?)
    }

    /// How the topic is compacted, once the partition's state machine allows it.
    fn compaction(self) -> Option<Compaction> {
        self.replica.reader.config().filter(|config| config.compacted)?;
        compaction(&self.node.global().system().topic(self.replica.ledger.topic)?.policy.settings)
    }

    /// How our own batches are compacted now.
    fn own_compaction(self) -> Option<Compaction> {
        let system = self.node.global().system();
        let topic = system.topic(self.replica.ledger.topic)?;
        self.compaction().filter(|_| topic.owner != *self.node.org() || !is_spared(&system, topic))
    }
}
