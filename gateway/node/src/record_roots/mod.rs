//! Signs for each record of the batches that our organisation sends to partners or receives from them, so that a
//! receipt can prove one record and disclose no other.
//!
//! ```text
//! new blocks -> the batches that they make due -> our copies -> a root for each -> RecordRoots entries -> the cursor
//! ```
//!
//! # Invariants
//! - **Nothing waits for this work.** A batch without a root is delivered and signed for as any other. It can only be
//!   proved whole.
//! - **It pulls nothing,** and signs only for payloads that our nodes store and can decrypt.
//! - **The cursor passes a block only once its batches are signed for or noted as missed,** so a crash repeats work and
//!   skips none.
//!
//! # Layout
//! | module | holds |
//! |---|---|
//! | `due` | which batches a block makes due, and which of them we have signed for already |
//! | `signing` | reading batches, computing their digests, and putting those into entries |
//! | `cursor` | what is remembered between rounds and across restarts |

mod cursor;
mod due;
mod signing;

use crate::policy::settings::{RECORD_PROOFS, has_record_proofs};
use cursor::Cursor;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use waybill_connector::Connector;
use waybill_connector::store::StoreError;
use waybill_consensus::node::Node;
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::partition::ReadError;
use waybill_types::{LedgerId, Offset, Rules};

/// The pause after a round that has signed. It lets the next entry cover more batches where evidence is not deferred.
const PAUSE_AFTER_SIGNING: Duration = Duration::from_millis(500);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Notes(#[from] StoreError),
    #[error(transparent)]
    Ledger(#[from] ReadError),
    #[error(transparent)]
    GlobalLedger(#[from] waybill_ledger::global::StoreError),
    #[error(transparent)]
    NotOrdered(#[from] SubmitError),
    #[error("the roots could not be computed")]
    NotComputed,
}

/// When the next round begins.
enum Next {
    AtOnce,
    AfterAPause,
    /// When upkeep is due again, or at the given time for retrying a missed batch. A round that cannot retry gives no
    /// time, because a time in the past would make the task spin.
    WhenDue(Option<Instant>),
}

/// The worker of one partition.
struct Signer {
    node: Node,
    connector: Arc<Connector>,
    replica: ReplicaHandle,
}

/// Signs for the records of one partition until its replica stops or halts.
pub(crate) async fn run(node: Node, connector: Arc<Connector>, replica: ReplicaHandle) {
    let mut progress = replica.upkeep.progress();
    let mut siblings = node.siblings();
    let signer = Signer { node, connector, replica };
    let mut cursor = None;
    while progress.has_changed().is_ok() && !progress.borrow_and_update().halted {
        let due_before = progress.borrow().high_watermark;
        // The round is boxed, since a node has thousands of idle partitions.
        match Box::pin(signer.round(&mut cursor, due_before)).await {
            Ok(Next::AtOnce) => tokio::task::yield_now().await,
            Ok(Next::AfterAPause) => sleep(PAUSE_AFTER_SIGNING).await,
            Ok(Next::WhenDue(retry_at)) => {
                tokio::select! {
                    _ = progress.changed() => {}
                    Ok(()) = siblings.changed() => {}
                    () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => {}
                }
            }
            Err(error) => {
                tracing::warn!(ledger = %signer.replica.ledger, %error, "single records cannot be signed for now");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Says why no party is going to sign for the single records of the batch at this offset, if that is certain.
pub fn why_never_signed(node: &Node, ledger: LedgerId, offset: Offset) -> Result<Option<String>, ReadError> {
    let system = node.global().system();
    let Some(topic) = system.topic(ledger.topic) else { return Ok(Some("the topic is deleted".into())) };
    if !has_record_proofs(&topic.policy.settings) {
        return Ok(Some(format!("the topic has {RECORD_PROOFS}=false")));
    }
    let Some(replica) = node.replica(ledger) else { return Ok(None) };
    let Some((config, entry)) = replica.reader.config().zip(replica.reader.entry_at(offset)?) else { return Ok(None) };
    let is_for_sender_alone = config.owner == entry.sender && config.readers.iter().all(|it| *it == entry.sender);
    if is_for_sender_alone && replica.reader.involved().former_readers.is_empty() {
        return Ok(Some("no partner may read the topic".into()));
    }
    let is_older = !replica.reader.terms().rules_at(entry.height, config.rules).know_record_roots();
    Ok(is_older.then(|| "the batch was sent before rules 0.5".into()))
}

impl Signer {
    /// Signs for the next batches. Those from `due_before` on wait, because their evidence is deferred.
    async fn round(&self, cursor: &mut Option<Box<Cursor>>, due_before: Offset) -> Result<Next, RoundError> {
        let reader = &self.replica.reader;
        if reader.is_empty() || reader.has_files() || !reader.rules().is_some_and(Rules::know_record_roots) {
            return Ok(Next::WhenDue(None));
        }
        let notes = &self.connector.progress().itemised;
        let cursor = match cursor {
            Some(cursor) => cursor,
            none => none.insert(Box::new(Cursor::load(notes, reader.ledger())?)),
        };
        cursor.follow(reader);
        let executed = reader.executed_height();
        // A replica can be ahead of our copy of the system ledger, which alone says whether roots are wanted.
        if self.node.global().system().topic(reader.ledger().topic).is_none() {
            return Ok(Next::WhenDue(None));
        }
        if !self.is_wanted() {
            cursor.skip_to(executed);
            cursor.save(notes, reader.ledger())?;
            return Ok(Next::WhenDue(None));
        }
        // After a revocation the cursor waits, so that a new grant lets us sign for what we had received before.
        if !self.node.follows(&self.replica) || self.node.global().is_closed_to(reader.ledger(), self.node.org()) {
            return Ok(Next::WhenDue(None));
        }
        let looks_after = self.node.looks_after(reader.ledger());
        if !looks_after {
            cursor.stand_by(executed);
        }
        let due = self.due(cursor, if looks_after { executed } else { 0 }, due_before)?;
        cursor.report_backlog(if looks_after { executed } else { 0 });
        let signed = self.sign(&due.batches).await?;
        let has_signed = !signed.entries.is_empty();
        cursor.pass(&due, signed);
        cursor.report_backlog(if due.has_more { executed } else { 0 });
        cursor.save(notes, reader.ledger())?;
        Ok(match (due.has_more, has_signed) {
            (true, _) => Next::AtOnce,
            (false, true) => Next::AfterAPause,
            (false, false) => Next::WhenDue(cursor.next_retry()),
        })
    }

    /// Whether the topic asks for proofs of single records, and we exchange batches with a partner on it or have done
    /// so.
    fn is_wanted(&self) -> bool {
        let system = self.node.global().system();
        let Some(topic) = system.topic(self.replica.ledger.topic) else { return false };
        let org = self.node.org();
        let involved = self.replica.reader.involved();
        let config = self.replica.reader.config();
        let readers = config.iter().flat_map(|config| &config.readers).chain(involved.former_readers.keys());
        let parties: Vec<_> = topic.parties().chain(&involved.senders).chain(readers).collect();
        has_record_proofs(&topic.policy.settings) && parties.contains(&org) && parties.iter().any(|party| *party != org)
    }
}
