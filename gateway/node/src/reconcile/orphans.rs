//! Destroys *orphans*: payloads that were stored for a `Send` or a `Rewrite` that can never take effect.
//!
//! Such an entry was refused, was a duplicate, or was lost with a process. Its payload holds the same records as the
//! next attempt, which may be erased one day.
//!
//! Only the node that proposed a batch knows whether it is still under way, so the search asks that node: see
//! [`Proposals`]. The cursor has a height for each such node.
//!
//! A copy from that node can also arrive after its batch was sequenced and then dropped, rewritten or deleted. The
//! search first shuts out further copies, and then destroys those that are [stale](super::stale). A batch that is
//! removed after the search is left to the usual step.

use super::removal::LISTED_AT_ONCE;
use super::source::Source;
use super::{Reconciler, StepError, Work, adoption};
use crate::ledgers::no_op;
use crate::siblings;
use std::collections::{BTreeSet, HashMap};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use waybill_connector::store::{Disposal, Label, Labelled, Origin};
use waybill_connector::{Decided, Proposals};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::{BatchEntry, ReadError, Reader};
use waybill_ledger::state_machine::Erasure;
use waybill_links::Service;
use waybill_tasks::Tasks;
use waybill_types::{Codec, Commitment, Height, LedgerId, NodeId, Offset, codec_struct};

/// How often a partition that is written to is searched.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// How often a partition is searched while this node knows of unused payloads. Each destruction rewrites a segment, so
/// payloads are gathered for this long.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(3);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct State {
    /// The last search, and the height that the ledger had then.
    looked: Option<(Instant, Height)>,
    /// Whether the last search left something undecided, or more has been proposed or left unused since.
    has_undecided: bool,
    has_unused: bool,
}

/// What a node says of its proposals on one ledger.
#[derive(Clone, Copy)]
struct Verdict {
    /// Proposals that began below this height are on the ledger by the height `executed`, or never will be.
    decided_below: Height,
    executed: Height,
}
codec_struct!(Verdict { decided_below, executed });

/// Registers the service that tells our other nodes which of this node's proposals are decided.
///
/// A node without a connector answers too, since it may have had one before. It has no open proposals.
pub(super) fn answer_siblings(node: &Node, reconciler: Option<&Arc<Reconciler>>, tasks: &Tasks) {
    let proposals = reconciler.map(|it| it.connector.proposals().clone()).unwrap_or_default();
    let ours = node.clone();
    let reconciler = reconciler.cloned();
    let tasks = tasks.clone();
    let fence = Arc::new(Semaphore::new(1));
    node.services().register(Service::Proposals, move |_, request| {
        let answer = <(LedgerId, bool)>::from_bytes(&request).ok().and_then(|(ledger, insists)| {
            let fence = reconciler.as_ref().map_or(Some(fence.clone()), |it| Some(it.partition(ledger)?.fence.clone()));
            verdict(&ours.replica(ledger)?, &proposals, fence.filter(|_| insists), &tasks)
        });
        ready(answer.map(|verdict| verdict.to_bytes()))
    });
}

/// Says which of this node's proposals are decided, or returns `None` while abandoned proposals may still execute.
///
/// In that case, if a `fence` is given, it submits a ledger entry that changes nothing, after which they can no longer
/// execute.
fn verdict(
    replica: &ReplicaHandle,
    proposals: &Proposals,
    fence: Option<Arc<Semaphore>>,
    tasks: &Tasks,
) -> Option<Verdict> {
    let reader = &replica.reader;
    if let Some(decided_below) = proposals.decided_below(replica.ledger, || reader.executed_height()) {
        return Some(Verdict { decided_below, executed: reader.executed_height() });
    }
    let turn = fence?.try_acquire_owned().ok()?;
    let proposal = proposals.open(replica.ledger, || (reader.executed_height(), reader.log_end_offset()));
    let executed = match replica.submit(no_op()) {
        Ok(executed) => executed,
        Err(error) => {
            tracing::debug!(ledger = %replica.ledger, %error, "the fence for abandoned proposals was not submitted");
            return None;
        }
    };
    tasks.job("fence", async move {
        if executed.await.is_ok() {
            proposal.executed(true);
        }
        drop(turn);
    });
    None
}

impl Work<'_> {
    /// Searches for orphans if a search is due. Returns true if nothing is left to do until the ledger changes.
    pub(super) async fn look_for_orphans(self, source: &Source, state: &mut State) -> Result<bool, StepError> {
        let Some(replica) = source.replica() else { return Ok(true) };
        state.has_unused |= self.connector.proposals().take_unused(self.ledger);
        state.has_undecided |= self.partition.has_proposed.load(Ordering::Relaxed);
        if let Some((at, height)) = state.looked {
            if height == replica.reader.executed_height() && !state.has_undecided && !state.has_unused {
                return Ok(true);
            }
            if at.elapsed() < if state.has_unused { LOOK_AGAIN_AFTER } else { LOOK_EVERY } {
                return Ok(false);
            }
        }
        let _turn = self.take_turn().await;
        self.partition.has_proposed.store(false, Ordering::Relaxed);
        // The flag is set when a write begins, and the search must see its payload.
        self.connector.settle().await?;
        self.destroy_orphans(replica, state, None).await?;
        Ok(!state.has_undecided)
    }

    /// Runs one search from the cursor.
    ///
    /// With `all_below`, every node of ours is asked, so that none of its copies can arrive later. The result then says
    /// whether everything that was proposed below that height is decided.
    pub(super) async fn destroy_orphans(
        self,
        replica: &ReplicaHandle,
        state: &mut State,
        all_below: Option<Height>,
    ) -> Result<bool, StepError> {
        let notes = &self.connector.progress().decided;
        let height = replica.reader.executed_height();
        let mut decided: Decided = notes.read(self.ledger)?.unwrap_or_default();
        let mut origins = self.origins(&decided).await?;
        if all_below.is_some() {
            origins.extend(siblings::upgraded_connectors(self.node).chain([self.node.id()]));
        }
        let mut undecided = BTreeSet::new();
        for origin in &origins {
            let below = decided.entry(*origin).or_default();
            let (now_below, is_complete) = self.search(replica, *origin, *below, all_below.is_some()).await?;
            debug_assert!(now_below >= *below, "a node's cursor must not move back");
            undecided.extend((!is_complete).then_some(*origin));
            if std::mem::replace(below, now_below) != now_below {
                notes.write(self.ledger, &decided)?;
            }
        }
        // Under load the newest proposals are always undecided, which is no reason to search again soon.
        let is_idle = height == replica.reader.executed_height();
        let has_unused =
            state.has_unused && undecided.contains(&self.node.id()) && (is_idle || !self.has_verdict(replica));
        *state = State { looked: Some((Instant::now(), height)), has_undecided: !undecided.is_empty(), has_unused };
        Ok(all_below.is_none_or(|wanted| origins.iter().all(|origin| decided[origin] >= wanted.max(1))))
    }

    fn has_verdict(self, replica: &ReplicaHandle) -> bool {
        verdict(replica, self.connector.proposals(), None, &self.reconciler.tasks).is_some()
    }

    /// Returns the nodes that have proposed payloads here at or above their heights in `from`.
    pub(super) async fn origins(self, from: &Decided) -> Result<BTreeSet<NodeId>, StepError> {
        let mut origins = BTreeSet::new();
        let mut next = Some(NodeId(0));
        while let Some(node) = next {
            let first = self.connector.list(self.start(node, from.get(&node).copied().unwrap_or(0)), 1).await?.pop();
            let Some(Origin::Proposed { node: found, .. }) = first.map(|listed| listed.label.origin) else { break };
            origins.extend((found == node).then_some(node));
            next = if found == node { node.0.checked_add(1).map(NodeId) } else { Some(found) };
        }
        Ok(origins)
    }

    fn start(self, node: NodeId, after: Height) -> Labelled {
        Label { ledger: self.ledger, origin: Origin::Proposed { node, after, from: 0 } }.start()
    }

    /// Destroys one node's orphans from the height `from` on. Returns the height below which no orphan is left, and
    /// whether that covers all of the node's proposals.
    pub(super) async fn search(
        self,
        replica: &ReplicaHandle,
        origin: NodeId,
        from: Height,
        insists: bool,
    ) -> Result<(Height, bool), StepError> {
        let below = self.ask(replica, origin, insists).await;
        if let Some(below) = below {
            self.connector.close_proposals(self.ledger, origin, below)?;
            self.connector.settle().await?;
        }
        let mut at = self.start(origin, from);
        loop {
            let listed = self.connector.list(at, LISTED_AT_ONCE).await?;
            let mut page: Vec<_> = listed.iter().filter_map(|listed| Proposed::by(origin, listed)).collect();
            let has_later = page.extract_if(.., |it| below.is_some_and(|below| it.after >= below)).count() > 0;
            let is_last = page.len() < LISTED_AT_ONCE;
            let mut unnamed = self.compare_with_log(replica, page).await?;
            if !unnamed.is_empty() {
                // Ask again: only a verdict from after the listing is certain to cover these payloads, since a node
                // that restarts may go back a few blocks.
                let Some(now_below) = self.ask(replica, origin, true).await.filter(|_| below.is_some()) else {
                    return Ok((from, false));
                };
                unnamed = self.compare_with_log(replica, unnamed).await?;
                if unnamed.iter().any(|it| it.after >= now_below) {
                    return Ok((from, false));
                }
                let keys: Vec<_> = unnamed.iter().map(|it| it.key).collect();
                let removed = self.connector.dispose(&[], &keys, Disposal::Destroy).await?;
                metrics::counter!("waybill_connector_orphans_destroyed_total").increment(removed.payloads);
                tracing::debug!(ledger = %self.ledger, %origin, removed.payloads, "destroyed payloads that were never sequenced");
            }
            match listed.last() {
                Some(last) if !is_last => at = *last,
                _ => return Ok((below.unwrap_or(from).max(from), !has_later)),
            }
        }
    }

    /// The height below which a node's proposals are decided on our own replica. `None` if that is not known now.
    async fn ask(self, replica: &ReplicaHandle, origin: NodeId, insists: bool) -> Option<Height> {
        if adoption::can_never_submit(self.node, replica, origin) {
            return Some(Height::MAX);
        }
        // A node that has left can submit nothing. If it is admitted again, that is in a later block.
        let executed = replica.reader.executed_height();
        if replica.reader.submitters().has_left(origin) {
            return Some(executed + 1);
        }
        let Verdict { decided_below, executed } = if origin == self.node.id() {
            verdict(
                replica,
                self.connector.proposals(),
                insists.then(|| self.partition.fence.clone()),
                &self.reconciler.tasks,
            )?
        } else {
            let request = (self.ledger, insists).to_bytes();
            Verdict::from_bytes(&self.node.call(origin, Service::Proposals, request, ANSWER_TIMEOUT).await.ok()?)
                .ok()?
        };
        let mut progress = replica.progress();
        timeout(ANSWER_TIMEOUT, progress.wait_for(|progress| progress.executed >= executed)).await.ok()?.ok()?;
        Some(decided_below)
    }

    /// Destroys the stale payloads of a page. Returns the payloads that no entry names, from the log's cut to its end.
    async fn compare_with_log(self, replica: &ReplicaHandle, page: Vec<Proposed>) -> Result<Vec<Proposed>, StepError> {
        let reader = &replica.reader;
        let Some(lowest) = page.iter().map(|it| it.from).min() else { return Ok(page) };
        let mut unnamed: HashMap<_, _> = page.into_iter().map(|it| (it.key, it)).collect();
        let end = reader.log_end_offset();
        let mut pages = reader.pages(lowest..end);
        while !pages.is_finished() && !unnamed.is_empty() {
            let next = pages.position();
            let entries = pages.next_page()?;
            match entries.first() {
                // Only deleted entries may be missing from the log.
                Some(first) if first.base_offset <= next.max(reader.log_start_offset()) => {}
                None if reader.log_start_offset() >= end => break,
                _ => return Err(ReadError::Corrupt("a run of batches").into()),
            }
            let mut changed = Vec::new();
            for entry in entries.iter().filter(|entry| entry.sender == *self.node.org() && !entry.is_marker()) {
                let mut is_stale = false;
                for payload in entry.all_versions().map(|version| version.commitment) {
                    let listed = self.connector.keys_of(entry, payload).filter_map(|key| unnamed.remove(&key)).count();
                    is_stale |= listed > 0 && (payload != entry.send.commitment || !reader.is_live(entry));
                }
                changed.extend(is_stale.then(|| entry.clone()));
            }
            if !changed.is_empty() {
                let holdings = self.connector.holdings(&changed).await?;
                self.destroy_stale(replica, &Vec::from_iter(changed.into_iter().zip(holdings))).await?;
            }
            // A rewritten batch can lie far before the new ones, and the log in between need not be read.
            let lowest_left = unnamed.values().map(|proposed| proposed.from).min().unwrap_or(end);
            pages.skip_to(lowest_left);
            tokio::task::yield_now().await;
        }
        Ok(unnamed.into_values().collect())
    }

    /// Returns the payloads and data keys that were proposed as rewrites of the batches that these erasures touch, and
    /// that no search has passed yet. Each comes with its batch.
    ///
    /// An erasure cannot leave them all to the search for orphans. That search decides nothing on a ledger which takes
    /// no more entries, nor about a proposal from blocks that a takeover has left out.
    pub(super) async fn undecided_rewrites(
        self,
        reader: &Reader,
        erasures: &[Erasure],
    ) -> Result<Vec<(Arc<BatchEntry>, Commitment)>, StepError> {
        let mut touched = Vec::new();
        for erasure in erasures {
            touched.extend(reader.entry_at(erasure.first)?.map(|first| first.base_offset..=erasure.last));
        }
        let decided: Decided = self.connector.progress().decided.read(self.ledger)?.unwrap_or_default();
        let mut rewrites = Vec::new();
        for origin in self.origins(&decided).await? {
            let mut at = Some(self.start(origin, decided.get(&origin).copied().unwrap_or(0)));
            while let Some(after) = at {
                let listed = self.connector.list(after, LISTED_AT_ONCE).await?;
                let page: Vec<_> = listed.iter().filter_map(|listed| Proposed::by(origin, listed)).collect();
                at = listed.last().copied().filter(|_| page.len() == LISTED_AT_ONCE);
                for proposed in page.iter().filter(|it| touched.iter().any(|offsets| offsets.contains(&it.from))) {
                    let rewritten = reader.entry_at(proposed.from)?.filter(|entry| proposed.is_rewrite_of(entry));
                    rewrites.extend(rewritten.map(|entry| (entry, proposed.key)));
                }
            }
        }
        Ok(rewrites)
    }
}

/// A payload or data key that was stored before the ledger named it.
struct Proposed {
    key: Commitment,
    after: Height,
    from: Offset,
}

impl Proposed {
    fn by(origin: NodeId, listed: &Labelled) -> Option<Self> {
        let Origin::Proposed { node, after, from } = listed.label.origin else { return None };
        (node == origin).then_some(Proposed { key: listed.key, after, from })
    }

    /// Whether this proposal is a rewrite of `entry`. A new batch is proposed while the log ends at `from`, so in its
    /// case the entry at that offset is in a later block.
    fn is_rewrite_of(&self, entry: &BatchEntry) -> bool {
        entry.base_offset == self.from && entry.height <= self.after && !entry.is_marker()
    }
}
