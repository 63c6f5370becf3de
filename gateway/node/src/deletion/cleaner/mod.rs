//! The cleaner removes records from batches: those that compaction does not keep, and those that their sender has
//! erased.
//!
//! ```text
//! sender     compact, erase -> rewrite: new payloads in the outbox, their commitments on the ledger
//! everyone   replace: pull the new payloads -> check -> remove the old copies
//! ```
//!
//! Each organisation rewrites only its own batches, so none waits for another. The cleaner runs wherever a connector
//! does.
//!
//! | module | does |
//! |---|---|
//! | [`schedule`] | says when a partition is compacted, and how far |
//! | [`batches`] | reads a partition's batches with their records |
//! | [`compact`] | finds our records that later ones have replaced |
//! | [`rewrite`] | rewrites our batches |
//! | [`replace`] | replaces copies of rewritten batches |
//! | [`check`] | decides whether a partner has removed only what it may |

mod batches;
mod check;
mod compact;
mod replace;
mod rewrite;
mod schedule;

use crate::policy::settings::{Compaction, compaction};
use schedule::{Compacted, Retry};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, KeepError};
use waybill_consensus::node::{Node, Selection};
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::ReadError;
use waybill_types::{Height, LedgerId, Offset, Outcome, codec_struct};

/// How often to check for erasures and other nodes' rewrites.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Why a partition is not cleaned now.
#[derive(Debug, thiserror::Error)]
enum CleanError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Ledger(#[from] ReadError),
    #[error(transparent)]
    Global(#[from] waybill_ledger::global::StoreError),
    #[error("a new payload cannot be stored: {0}")]
    Keep(#[from] KeepError),
    #[error("the partition's cluster does not answer")]
    NoQuorum,
    #[error("the partition's contract refuses a rewrite: {0:?}")]
    Refused(Outcome),
    #[error(transparent)]
    Interrupted(#[from] waybill_tasks::Failed),
}

/// Cleans the partitions of this node until it stops. `backoff` is `log.cleaner.backoff.ms`; with `keeps_erased`, copies that have erased
/// records stay in the stores.
pub async fn follow(node: Node, connector: Arc<Connector>, backoff: Duration, keeps_erased: bool) {
    let mut states: HashMap<LedgerId, State> = HashMap::new();
    let mut cleanable = Selection::new(&node, |_, replica| may_need_cleaning(replica));
    loop {
        tokio::time::sleep(LOOK_EVERY.min(backoff)).await;
        states.retain(|ledger, _| node.replica(*ledger).is_some());
        for replica in &cleanable.replicas() {
            let log = Log { node: &node, connector: &connector, replica, keeps_erased };
            log.clean(states.entry(replica.ledger).or_default(), backoff).await;
        }
    }
}

fn may_need_cleaning(ReplicaHandle { reader, .. }: &ReplicaHandle) -> bool {
    reader.is_rewritten() || !reader.erasures().is_empty() || reader.config().is_some_and(|config| config.compacted)
}

/// One partition, and everything needed to clean it.
#[derive(Clone, Copy)]
struct Log<'a> {
    node: &'a Node,
    connector: &'a Connector,
    replica: &'a ReplicaHandle,
    keeps_erased: bool,
}

/// The cleaner's in-memory state for a partition.
#[derive(Default)]
struct State {
    /// The newest erasure when our batches were last searched for erased records.
    erased_through: Height,
    next_compaction: Option<Instant>,
    failing: Retry,
    erasing: Retry,
    compacting: Retry,
    replacing: Retry,
}

/// The cleaner's persistent state for a partition. If it is lost, the work is repeated.
#[derive(Clone, Default, PartialEq)]
struct Progress {
    compacted: Compacted,
    /// Batches named by rewrites before this leaf are either replaced here or listed in `to_replace`.
    next_leaf: u64,
    to_replace: Vec<Offset>,
}
codec_struct!(Progress { compacted, next_leaf, to_replace });

impl Log<'_> {
    async fn clean(self, state: &mut State, backoff: Duration) {
        if state.failing.is_waiting() {
            return;
        }
        let began = Instant::now();
        let cleaned = self.try_clean(state, backoff).await;
        if let Err(error) = &cleaned {
            tracing::warn!(ledger = %self.replica.ledger, %error, "a partition cannot be cleaned now");
        }
        state.failing.note(cleaned.is_ok(), began);
    }

    async fn try_clean(self, state: &mut State, backoff: Duration) -> Result<(), CleanError> {
        let noted: Progress = self.connector.cleaned(self.replica.ledger)?.unwrap_or_default();
        let mut progress = noted.clone();
        // A failure to rewrite our batches, for example on a full disk, must not block the removal of old copies.
        let rewritten = self.rewrite_own(state, &mut progress.compacted, backoff).await;
        let (mut batches, next_leaf) = self.replica.reader.rewritten_since(progress.next_leaf)?;
        if !batches.is_empty() || !progress.to_replace.is_empty() && !state.replacing.is_waiting() {
            let began = Instant::now();
            batches.extend(progress.to_replace);
            progress.to_replace = self.replace(batches).await?;
            state.replacing.note(progress.to_replace.is_empty(), began);
        }
        progress.next_leaf = next_leaf;
        if progress != noted {
            self.connector.note_cleaned(self.replica.ledger, &progress)?;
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
        let (reader, began) = (&self.replica.reader, Instant::now());
        let newest = reader.erasures().newest();
        if newest > state.erased_through || state.erasing.is_due() {
            state.erasing.note(self.rewrite_erased().await?, began);
            state.erased_through = newest;
        }
        let Some(settings) = self.compaction().filter(|_| state.next_compaction <= Some(began)) else { return Ok(()) };
        let retries = !state.compacting.is_waiting();
        if let Some(pass) = compacted.due(reader, &settings, retries, self.node.clock().now_ms())? {
            let done = self.compact(pass).await?;
            compacted.note(pass, done, settings.delete_retention_ms, self.node.clock().now_ms());
            state.compacting.note(done.redo_from.is_none(), began);
        }
        state.next_compaction = Some(began + backoff);
        Ok(())
    }

    /// How the topic is compacted, once the partition's contract allows it.
    fn compaction(self) -> Option<Compaction> {
        self.replica.reader.config().filter(|config| config.compacted)?;
        compaction(&self.node.global().system().topic(self.replica.ledger.topic)?.policy.settings)
    }
}
