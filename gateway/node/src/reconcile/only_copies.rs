//! Counts the batches that an organisation would lose with some of its nodes, before a change of the network dismisses them.
//!
//! Each of its nodes counts by what it knows. One that stays starts from the batches that it lacks, and one that leaves from those
//! that it has. Partners' copies do not count: partners may drop them at any time.

use super::fill::page;
use super::lane::{Attempt, Kind, Lane, Open};
use super::{Partition, Reconciler, Source, StepError};
use crate::siblings;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::Lack;
use waybill_consensus::node::Node;
use waybill_consensus::peers::Service;
use waybill_ledger::partition::BatchEntry;
use waybill_types::network::OrganisationNodes;
use waybill_types::{Codec, LedgerId, NodeId, Offset, codec_struct};

/// After this time a node answers with what it has counted so far.
const COUNT_FOR: Duration = Duration::from_secs(5);
const SIBLING_TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between noting where the logs end and counting, in which copies that are under way arrive.
const COPIED_AFTER: Duration = Duration::from_millis(500);

/// How many batches only the leaving nodes have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OnlyCopies {
    /// At least this many.
    pub batches: u64,
    /// Whether all partitions were gone through.
    pub is_exact: bool,
}
codec_struct!(OnlyCopies { batches, is_exact });

/// What a change of an organisation's nodes would cost.
#[derive(Debug, Default)]
pub struct Dismissal {
    /// The nodes that would no longer store payloads.
    pub leaving: Vec<NodeId>,
    /// Those that stay and did not answer.
    pub silent: Vec<NodeId>,
    /// What would be lost.
    pub count: OnlyCopies,
}

/// Asks an organisation's nodes what it would lose by changing them to `next`. `ours` is this node's reconciler.
///
/// Nodes that do not answer are left out. If none does, as after the loss of an organisation's only disk, the count is 0.
pub async fn count(node: &Node, ours: Option<&Reconciler>, next: &OrganisationNodes) -> Dismissal {
    let roster = node.roster();
    let connectors: Vec<_> =
        roster.nodes_of(&next.org.id).iter().filter(|it| it.connector_address.is_some()).map(|it| it.id).collect();
    let stays = |id: &NodeId| next.nodes.iter().any(|it| it.id == *id && it.connector_address.is_some());
    let leaving: Vec<_> = connectors.iter().copied().filter(|id| !stays(id)).collect();
    // An organisation that leaves takes its batches with it.
    if leaving.is_empty() || next.nodes.is_empty() {
        return Dismissal { leaving, ..Dismissal::default() };
    }
    let ask = async |id: NodeId| match ours.filter(|_| id == node.id()) {
        Some(ours) => ours.only_copies(&leaving).await.ok(),
        None => {
            OnlyCopies::from_bytes(&node.call(id, Service::OnlyCopies, leaving.to_bytes(), ANSWER_TIMEOUT).await.ok()?)
                .ok()
        }
    };
    let answers = join_all(connectors.iter().copied().map(ask)).await;
    let silent = connectors
        .iter()
        .zip(&answers)
        .filter(|(id, answer)| stays(id) && answer.is_none())
        .map(|(id, _)| *id)
        .collect();
    Dismissal { leaving, silent, count: answers.into_iter().flatten().max().unwrap_or_default() }
}

/// Any node may submit a change, so any may ask. One count at a time bounds what that costs.
pub(super) fn answer_others(reconciler: &Arc<Reconciler>) {
    let (services, ours, turn) = (reconciler.node.services(), reconciler.clone(), Arc::new(Semaphore::new(1)));
    services.register(Service::OnlyCopies, move |_, request| {
        let (ours, turn) = (ours.clone(), turn.clone());
        async move {
            let _turn = timeout(COUNT_FOR, turn.acquire()).await.ok()?;
            Some(ours.only_copies(&Vec::from_bytes(&request).ok()?).await.ok()?.to_bytes())
        }
    });
    let ours = reconciler.clone();
    services.register(Service::Holdings, move |_, request| {
        let ours = ours.clone();
        async move {
            let (ledger, offsets) = <(LedgerId, Vec<Offset>)>::from_bytes(&request).ok()?;
            let reader = ours.node.replica(ledger)?.reader;
            let entries: Vec<_> = offsets.into_iter().map_while(|offset| reader.entry_at(offset).ok()?).collect();
            Some(ours.has_each(&entries).await.ok()?.to_bytes())
        }
    });
}

impl Reconciler {
    async fn only_copies(&self, leaving: &[NodeId]) -> Result<OnlyCopies, StepError> {
        let (node, until, mut batches) = (&self.node, Instant::now() + COUNT_FOR, 0);
        let is_leaving = leaving.contains(&node.id());
        let mut others = siblings::connectors(node);
        others.retain(|other| !leaving.contains(other) && node.responds(*other));
        let with_end = |partition: Arc<Partition>| {
            let reader = Source::of(node, partition.ledger).replica()?.reader.clone();
            Some((partition, reader.log_end_offset(), reader))
        };
        let partitions: Vec<_> = self.partitions().into_iter().filter_map(with_end).collect();
        sleep(COPIED_AFTER).await;
        for (partition, log_end, reader) in partitions {
            let mut ranges = Vec::new();
            {
                let filling = partition.filling.lock();
                let lane = filling.lanes.get(node.org());
                let is_awaited = |open| matches!(open, Open::Arriving | Open::Lacking(Lack::Unavailable));
                ranges.extend(
                    lane.into_iter()
                        .flat_map(Lane::runs)
                        .filter(|run| is_awaited(run.open))
                        .map(|run| run.offsets.clone()),
                );
                let unseen =
                    if is_leaving { 0 } else { lane.and_then(Lane::fresh).map_or(filling.next, |fresh| fresh.start) };
                ranges.retain(|range| range.end <= unseen);
                ranges.push(unseen..log_end);
                ranges.retain(|range| range.start < log_end);
            }
            while let Some(next) = ranges.first().map(|range| range.start) {
                if Instant::now() >= until {
                    return Ok(OnlyCopies { batches, is_exact: false });
                }
                let (mut entries, end) =
                    page(&reader, &Attempt { ranges: ranges.clone(), kind: Kind::Repeated }, Offset::MAX)?;
                ranges.iter_mut().for_each(|range| range.start = range.start.max(end));
                ranges.retain(|range| !range.is_empty() && end > next);
                entries.retain(|entry| entry.sender == *node.org() && reader.is_live(entry) && !entry.is_in_place());
                let mut here = self.has_each(&entries).await?.into_iter();
                entries.retain(|_| here.next() == Some(is_leaving));
                for other in &others {
                    let mut there = self.held_by(*other, partition.ledger, &entries).await.into_iter();
                    entries.retain(|_| there.next() != Some(true));
                }
                batches += entries.len() as u64;
            }
        }
        Ok(OnlyCopies { batches, is_exact: true })
    }

    /// Whether each batch can be read here. An earlier payload has all the records of the current one.
    pub(super) async fn has_each(&self, entries: &[Arc<BatchEntry>]) -> Result<Vec<bool>, StepError> {
        Ok(self.connector.holdings(entries).await?.iter().map(|held| held.is_whole() || held.can_read_former).collect())
    }

    /// The same for another node, as far as it says. Releases up to 0.2 say nothing, and are taken to have their copies.
    pub(super) async fn held_by(&self, other: NodeId, ledger: LedgerId, entries: &[Arc<BatchEntry>]) -> Vec<bool> {
        if entries.is_empty() || siblings::is_outdated(&self.node, other) {
            return vec![true; entries.len()];
        }
        let request = (ledger, entries.iter().map(|entry| entry.base_offset).collect::<Vec<_>>()).to_bytes();
        let answer = self.node.call(other, Service::Holdings, request, SIBLING_TIMEOUT).await;
        answer.ok().and_then(|answer| Vec::from_bytes(&answer).ok()).unwrap_or_default()
    }
}
