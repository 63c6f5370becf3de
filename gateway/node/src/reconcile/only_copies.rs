//! Counts the sent and received batches that an organisation would lose by dismissing some of its nodes.
//!
//! The count is made before a change of the network dismisses them. Each of the organisation's nodes counts by what it
//! knows: a node that stays starts from the batches that it lacks, and a node that leaves from the batches that it has.
//! Partners' copies do not count, because partners may drop them at any time.

use super::fill::page;
use super::lane::{Attempt, Kind, Lane, OpenReason};
use super::{Partition, Reconciler, Source, StepError};
use crate::wanted::{self, Origin, Want};
use crate::{siblings, whereabouts};
use futures_util::future::join_all;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use waybill_connector::{Holding, Lack};
use waybill_consensus::node::Node;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::partition::{BatchEntry, Reader};
use waybill_links::Service;
use waybill_storage::hint::Hint;
use waybill_types::network::OrganisationNodes;
use waybill_types::{Codec, LedgerId, NodeId, Offset, codec_struct};

/// After this time a node answers with what it has counted so far.
const COUNT_FOR: Duration = Duration::from_secs(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between noting where the logs end and counting, in which copies that are under way arrive.
const COPIED_AFTER: Duration = Duration::from_millis(500);
/// Our other nodes copy received batches within about this time of learning of the receipt.
const RECEIVED_COPIED_AFTER: Duration = Duration::from_secs(2);

/// How many batches only the leaving nodes have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OnlyCopies {
    /// A lower bound on the number of batches.
    pub batches: u64,
    /// Whether the count has covered all partitions within its time.
    pub is_exact: bool,
}
codec_struct!(OnlyCopies { batches, is_exact });

/// What a change of an organisation's nodes would cost.
#[derive(Debug, Default)]
pub struct Dismissal {
    /// The nodes that would no longer store payloads.
    pub leaving: Vec<NodeId>,
    /// The nodes that stay and did not answer.
    pub silent: Vec<NodeId>,
    /// What would be lost.
    pub count: OnlyCopies,
}

/// Asks an organisation's nodes what it would lose by changing them to `next`. `ours` is this node's reconciler.
///
/// Nodes that do not answer are left out. If none does, as after the loss of an organisation's only disk, the count
/// is 0. Fails, with the reason, if this node cannot read its own ledgers or stores.
pub async fn count(node: &Node, ours: Option<&Reconciler>, next: &OrganisationNodes) -> Result<Dismissal, String> {
    let roster = node.roster();
    let connectors: Vec<_> =
        roster.nodes_of(&next.org.id).iter().filter(|it| it.connector_address.is_some()).map(|it| it.id).collect();
    let stays = |id: &NodeId| next.nodes.iter().any(|it| it.id == *id && it.connector_address.is_some());
    let leaving: Vec<_> = connectors.iter().copied().filter(|id| !stays(id)).collect();
    // An organisation that leaves takes its batches with it.
    if leaving.is_empty() || next.nodes.is_empty() {
        return Ok(Dismissal { leaving, ..Dismissal::default() });
    }
    let ask = async |id: NodeId| match ours.filter(|_| id == node.id()) {
        Some(ours) => ours.only_copies(&leaving).await.map(Some).map_err(|error| error.to_string()),
        None => {
            let answer = node.call(id, Service::OnlyCopies, leaving.to_bytes(), ANSWER_TIMEOUT).await;
            Ok(answer.ok().and_then(|answer| OnlyCopies::from_bytes(&answer).ok()))
        }
    };
    let answers = join_all(connectors.iter().copied().map(ask)).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let silent = connectors
        .iter()
        .zip(&answers)
        .filter(|(id, answer)| stays(id) && answer.is_none())
        .map(|(id, _)| *id)
        .collect();
    Ok(Dismissal { leaving, silent, count: answers.into_iter().flatten().max().unwrap_or_default() })
}

/// Registers the services that count copies and say which batches are here.
///
/// Any node may submit a change of the network, so any node may ask for a count. Running one count at a time bounds the
/// cost.
pub(super) fn answer_others(reconciler: &Arc<Reconciler>) {
    let services = reconciler.node.services();
    let ours = reconciler.clone();
    let turn = Arc::new(Semaphore::new(1));
    services.register(Service::OnlyCopies, move |_, request| {
        let ours = ours.clone();
        let turn = turn.clone();
        async move {
            let _turn = timeout(COUNT_FOR, turn.acquire()).await.ok()?;
            let count = ours.only_copies(&Vec::from_bytes(&request).ok()?).await;
            Some(count.or_log("a request to count copies is refused")?.to_bytes())
        }
    });
    let ours = reconciler.clone();
    services.register(Service::Holdings, move |_, request| {
        let ours = ours.clone();
        async move {
            let (ledger, offsets) = <(LedgerId, Vec<Offset>)>::from_bytes(&request).ok()?;
            let stored = whereabouts::stored_here(&ours.node, &ours.connector, ledger, &offsets).await;
            Some(stored.or_log("another of our nodes is not told which batches are here")?.to_bytes())
        }
    });
}

/// One node's count.
struct Counting<'a> {
    reconciler: &'a Reconciler,
    /// The other nodes that stay, and respond.
    others: Vec<NodeId>,
    is_leaving: bool,
    until: Instant,
}

impl Counting<'_> {
    /// Counts the batches within the ranges that `select` keeps, and that none of the staying nodes has.
    async fn add(
        &self,
        count: &mut OnlyCopies,
        reader: &Reader,
        mut ranges: Vec<Range<Offset>>,
        select: impl Fn(Vec<Arc<BatchEntry>>) -> Result<Vec<Arc<BatchEntry>>, StepError>,
    ) -> Result<(), StepError> {
        while let Some(next) = ranges.first().map(|range| range.start) {
            if Instant::now() >= self.until {
                count.is_exact = false;
                break;
            }
            let (entries, end) = page(reader, &Attempt { ranges: ranges.clone(), kind: Kind::Repeated }, Offset::MAX)?;
            ranges.iter_mut().for_each(|range| range.start = range.start.max(end));
            ranges.retain(|range| !range.is_empty() && end > next);
            let mut entries = select(entries)?;
            let mut here = self.reconciler.has_each(&entries).await?.into_iter();
            entries.retain(|_| here.next() == Some(self.is_leaving));
            for other in &self.others {
                let mut there =
                    whereabouts::held_by(&self.reconciler.node, *other, reader.ledger(), &entries).await.into_iter();
                entries.retain(|_| there.next() != Some(true));
            }
            count.batches += entries.len() as u64;
        }
        Ok(())
    }
}

impl Reconciler {
    async fn only_copies(&self, leaving: &[NodeId]) -> Result<OnlyCopies, StepError> {
        let node = &self.node;
        let until = Instant::now() + COUNT_FOR;
        let mut count = OnlyCopies { batches: 0, is_exact: true };
        let is_leaving = leaving.contains(&node.id());
        let mut others = siblings::connectors(node);
        others.retain(|other| !leaving.contains(other) && node.responds(*other));
        let with_end = |partition: Arc<Partition>| {
            let replica = Source::of(node, partition.ledger).replica()?.clone();
            Some((partition, replica.reader.log_end_offset(), replica))
        };
        let partitions: Vec<_> = self.partitions().into_iter().filter_map(with_end).collect();
        let mut received = Vec::new();
        for partition in self.partitions() {
            let last = node.global().last_received(partition.ledger, node.org())?;
            received
                .extend(node.replica(partition.ledger).zip(last).map(|(replica, last)| (partition, replica, last + 1)));
        }
        sleep(if is_leaving && !received.is_empty() { RECEIVED_COPIED_AFTER } else { COPIED_AFTER }).await;
        let counting = Counting { reconciler: self, others, is_leaving, until };
        for (partition, log_end, replica) in partitions {
            let mut ranges = Vec::new();
            {
                let filling = partition.filling.lock();
                let lane = filling.lanes.get(node.org());
                let is_awaited = |open| matches!(open, OpenReason::Arriving | OpenReason::Lacking(Lack::Unavailable));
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
            let sent = |entries| Ok(wanted::required(node, &replica, Origin::Sent, entries)?);
            counting.add(&mut count, &replica.reader, ranges, sent).await?;
        }
        for (partition, replica, end) in received {
            let ranges = match is_leaving {
                true => std::iter::once(0..end).collect(),
                false => {
                    let copies = partition.copies.lock();
                    let awaited = copies.lane.runs().filter(|run| run.open == OpenReason::Lacking(Lack::Unavailable));
                    awaited.map(|run| run.offsets.clone()).collect()
                }
            };
            counting
                .add(&mut count, &replica.reader, ranges, |entries| self.signed(&partition, &replica, entries))
                .await?;
        }
        Ok(count)
    }

    /// Filters entries down to the batches that we have signed for and still want.
    fn signed(
        &self,
        partition: &Partition,
        replica: &ReplicaHandle,
        entries: Vec<Arc<BatchEntry>>,
    ) -> Result<Vec<Arc<BatchEntry>>, StepError> {
        let wanted = self.work(partition).wanted_copies(replica, entries)?;
        Ok(wanted.into_iter().filter(|(_, want)| *want > Want::Unsigned).map(|(entry, _)| entry).collect())
    }

    /// Whether each batch can be read here.
    pub(super) async fn has_each(&self, entries: &[Arc<BatchEntry>]) -> Result<Vec<bool>, StepError> {
        Ok(self.connector.holdings(entries).await?.iter().map(Holding::is_readable).collect())
    }
}
