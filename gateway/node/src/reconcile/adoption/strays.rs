//! Destroys *strays*: adopted payloads that no partition's steps would ever come to.
//!
//! A restore loses blocks and topics, and the bucket or database still has their payloads.
//!
//! | payloads of | are destroyed |
//! |---|---|
//! | a deleted topic | by the partition's worker, which is started again for them |
//! | batches that a takeover has left out | once the log has passed their offsets |
//! | a partition that the ledgers do not know | once this node has caught up, or after [`RETURN_PERIOD_MS`] |
//!
//! Payloads that were stored before their batches were sequenced are left to the search for
//! [orphans](crate::reconcile::orphans).

use super::Adoption;
use crate::newest;
use crate::reconcile::removal::LISTED_AT_ONCE;
use crate::reconcile::source::Source;
use crate::reconcile::{Partition, PartitionWorker, Reconciler, StepError, TASK, Work};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use waybill_connector::store::{Disposal, Label, Labelled, Origin};
use waybill_consensus::node::Node;
use waybill_ledger::partition::Reader;
use waybill_types::LedgerId;

/// How long the payloads of an unknown partition stay if the system ledger may have lost its topic. The topic's owner
/// can publish it again, and may be off for days.
const RETURN_PERIOD_MS: u64 = 7 * 24 * 3_600_000;
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Destroys the strays that can be told by now, and forgets the ledgers that can have no more. Returns true if no
/// ledger is left.
pub(super) async fn destroy(reconciler: &Arc<Reconciler>, adoption: &Adoption) -> Result<bool, StepError> {
    let node = &reconciler.node;
    let before = adoption.record.lock().clone();
    if before.is_adopting || before.ledgers.is_empty() {
        return Ok(before.ledgers.is_empty());
    }
    let is_current = before.ledgers.keys().any(|ledger| is_unknown(node, *ledger))
        && newest::await_global(node, LEADER_TIMEOUT).await.is_some()
        && node.organisation_barrier(LEADER_TIMEOUT).await.is_ok();
    let mut finished = BTreeSet::new();
    for (ledger, adopted_ms) in before.ledgers.clone() {
        let partition = Partition::new(ledger);
        let work = reconciler.work(&partition);
        let source = Source::of(node, ledger);
        let is_finished = if source.is_deleted {
            let is_empty = work.connector.list(Labelled::start_of(ledger), 1).await?.is_empty();
            if !is_empty && let Some(worker) = reconciler.wake(ledger) {
                let tasks = reconciler.tasks.group_in_span(node.span_of(ledger));
                tasks.restarting_job(TASK, worker, PartitionWorker::run);
            }
            is_empty
        } else if let Some(replica) = source.replica() {
            work.destroy_left_out(&replica.reader).await?
        } else if is_unknown(node, ledger) {
            is_current
                && (!may_have_lost_topics(node)? || node.time().removal_ms() > adopted_ms + RETURN_PERIOD_MS)
                && work.destroy_unknown().await?
        } else {
            // The replica may not have started yet.
            false
        };
        finished.extend(is_finished.then_some(ledger));
    }
    // A pass that has run meanwhile may have adopted further payloads of these ledgers.
    adoption
        .change(|record| {
            if record.round == before.round && !record.is_adopting {
                record.ledgers.retain(|ledger, _| !finished.contains(ledger));
            }
        })
        .await?;
    Ok(adoption.record.lock().ledgers.is_empty())
}

/// Whether this node knows of no such partition, past or present.
fn is_unknown(node: &Node, ledger: LedgerId) -> bool {
    let global = node.global();
    let system = global.system();
    let exists = match system.topic(ledger.topic) {
        Some(topic) => topic.ledgers().any(|known| known == ledger),
        None => system.is_deleted(ledger.topic) || global.topic_by_id(ledger.topic).is_some(),
    };
    !exists && node.replica(ledger).is_none()
}

/// Whether the system ledger may have been continued from a copy that lacked its newest topics.
fn may_have_lost_topics(node: &Node) -> Result<bool, StepError> {
    let Some(replica) = node.replica(LedgerId::SYSTEM).filter(|_| !node.is_hidden()) else { return Ok(true) };
    let hides_members = node.global().system().hides_members();
    for takeover in replica.reader.takeovers() {
        let (_, takeover) = takeover?;
        if hides_members || !takeover.without.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Work<'_> {
    /// Destroys all that is listed for a partition that does not exist. Returns false if it has been created meanwhile.
    async fn destroy_unknown(self) -> Result<bool, StepError> {
        loop {
            let listed = self.connector.list(Labelled::start_of(self.ledger), LISTED_AT_ONCE).await?;
            // Check after listing, because a partition that is added again has the same ledger id.
            if listed.is_empty() || !is_unknown(self.node, self.ledger) {
                return Ok(listed.is_empty());
            }
            self.discard(&[], &Vec::from_iter(listed.iter().map(|it| it.key)), Disposal::Destroy).await?;
        }
    }

    /// Destroys the payloads whose labels name offsets at which the log has no such batch. Returns false if there are
    /// payloads beyond the log's end, of which that is not known yet.
    async fn destroy_left_out(self, reader: &Reader) -> Result<bool, StepError> {
        let end = reader.log_end_offset();
        let start = if reader.takeovers().next().is_some() { reader.log_start_offset() } else { end };
        let mut at = Label { ledger: self.ledger, origin: Origin::Ordered { first: start, last: 0 } }.start();
        loop {
            let listed = self.connector.list(at, LISTED_AT_ONCE).await?;
            let mut strays = BTreeSet::new();
            let mut is_finished = (listed.len() < LISTED_AT_ONCE).then_some(true);
            for Labelled { label, key } in listed.iter().copied() {
                match label.origin {
                    Origin::Ordered { first, last } if first < end => {
                        let entry = reader.entry_at(first)?;
                        let is_there = entry.is_some_and(|it| it.base_offset == first && it.last_offset() == last);
                        // The log may have been cut since, and deleted payloads are left to their own step.
                        strays.extend((!is_there && first >= reader.log_start_offset()).then_some(key));
                    }
                    origin => {
                        is_finished = Some(matches!(origin, Origin::Proposed { .. }));
                        break;
                    }
                }
                tokio::task::coop::consume_budget().await;
            }
            if !strays.is_empty() {
                // A batch that a takeover has left out may have been sequenced again at other offsets.
                for page in reader.pages(reader.log_start_offset()..) {
                    for entry in page? {
                        let payloads = entry.all_versions().map(|version| version.commitment);
                        payloads
                            .flat_map(|it| self.connector.keys_of(&entry, it))
                            .for_each(|it| _ = strays.remove(&it));
                    }
                    tokio::task::yield_now().await;
                }
                self.discard(&[], &Vec::from_iter(strays), Disposal::Destroy).await?;
            }
            match (is_finished, listed.last()) {
                (None, Some(last)) => at = *last,
                _ => return Ok(is_finished == Some(true)),
            }
        }
    }
}
