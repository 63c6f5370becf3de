//! Destroys our copies of erased records and confirms that on the ledger, or states there why the organisation keeps
//! them.
//!
//! Whole batches are destroyed at once. A batch that loses single records is first replaced by the
//! [cleaner](crate::deletion::cleaner).

use crate::payloads::{canonical, with_records};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use waybill_connector::store::StoreError;
use waybill_connector::{Connector, Removal};
use waybill_consensus::node::{Node, Selection};
use waybill_consensus::peers::Service;
use waybill_consensus::replica::ReplicaHandle;
use waybill_ledger::audit::{self, Copies};
use waybill_ledger::contract::{Erasure, authorise_sender};
use waybill_ledger::partition::{Entry, ReadError, Reader};
use waybill_ledger::receipt::SourceError;
use waybill_protocol::batch::{Canonical, WholeRecords};
use waybill_types::transaction::Destroy;
use waybill_types::{Codec, LedgerId, Offset, Outcome, Transaction};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Batches that are destroyed together.
const AT_ONCE: Offset = 1024;
/// How long a store or the ledger may take to answer.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);
/// How long another node of our organisation may take to answer.
const SIBLING_TIMEOUT: Duration = Duration::from_secs(5);

/// Why an erasure is not carried out or answered now.
#[derive(Debug, thiserror::Error)]
enum EraseError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Partition(#[from] ReadError),
    #[error(transparent)]
    Evidence(#[from] SourceError),
}

/// Carries out erasures until the node stops. `keeps` is the organisation's reason for keeping erased records, if it
/// does.
pub async fn follow(node: Node, connector: Arc<Connector>, keeps: Option<String>) {
    let erasing = Erasing { node, connector, keeps, erased: Arc::default() };
    erasing.answer_siblings();
    // After a start every erasure is checked again. That is cheap, and needs no saved progress.
    let mut stages: HashMap<LedgerId, Stages> = HashMap::new();
    let mut with_erasures = Selection::new(&erasing.node, |_, replica| !replica.reader.erasures().is_empty());
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        for replica in &with_erasures.replicas() {
            if let Err(error) = erasing.look(replica, stages.entry(replica.ledger).or_default()).await {
                tracing::error!(ledger = %replica.ledger, %error, "erasures cannot be carried out and confirmed now");
            }
        }
    }
}

struct Erasing {
    node: Node,
    connector: Arc<Connector>,
    keeps: Option<String>,
    /// The erasures that this node has carried out in its stores.
    erased: Arc<Mutex<HashMap<LedgerId, Vec<Erasure>>>>,
}

/// The state of an erasure that needs no more local work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A sender has named records that are not its own. Confirming that would claim too much.
    Void,
    CarriedOut,
    /// Our organisation's answer is on the ledger.
    Answered,
}

type Stages = HashMap<Erasure, Stage>;

impl Erasing {
    /// Carries out a partition's erasures on this node, and answers for the organisation once all its nodes are done.
    async fn look(&self, replica: &ReplicaHandle, stages: &mut Stages) -> Result<(), EraseError> {
        let ReplicaHandle { ledger, reader, .. } = replica;
        stages.retain(|erasure, _| erasure.last >= reader.log_start_offset());
        for erasure in reader.erasures().iter() {
            if !stages.contains_key(erasure)
                && let Some(stage) = self.carry_out(reader, erasure).await?
            {
                stages.insert(erasure.clone(), stage);
            }
        }
        if !stages.values().any(|stage| *stage == Stage::CarriedOut) {
            return Ok(());
        }
        let here: HashSet<_> =
            stages.iter().filter(|(_, stage)| **stage != Stage::Void).map(|(it, _)| it.clone()).collect();
        if self.keeps.is_none() {
            self.erased.lock().insert(*ledger, here.iter().cloned().collect());
        }
        // Every node destroys its own copies, but only one submits the answer.
        if !self.node.looks_after(*ledger) {
            return Ok(());
        }
        // An organisation that keeps its copies has nothing to wait for on its other nodes.
        let everywhere =
            if self.keeps.is_some() { here } else { self.erased_everywhere(*ledger, here).await.unwrap_or_default() };
        for (erasure, stage) in stages.iter_mut() {
            if *stage == Stage::CarriedOut && everywhere.contains(erasure) {
                if !self.has_answered(*ledger, erasure)? && !self.submit_answer(replica, erasure).await {
                    break;
                }
                *stage = Stage::Answered;
            }
        }
        Ok(())
    }

    /// Tells the organisation's other nodes, when they ask, which of a ledger's erasures this one has carried out.
    fn answer_siblings(&self) {
        let erased = self.erased.clone();
        self.node.services().register(Service::Erased, move |_, ledger| {
            ready(LedgerId::from_bytes(&ledger).ok().and_then(|ledger| Some(erased.lock().get(&ledger)?.to_bytes())))
        });
    }

    /// Those of our `erasures` that all other nodes of the organisation with stores have carried out too. `None` if one
    /// of them does not answer.
    async fn erased_everywhere(&self, ledger: LedgerId, mut erasures: HashSet<Erasure>) -> Option<HashSet<Erasure>> {
        let roster = self.node.roster();
        let others = roster.nodes_of(self.node.org()).iter();
        let others = others.filter(|node| node.id != self.node.id() && node.connector_address.is_some());
        let asked = others.map(|node| self.node.call(node.id, Service::Erased, ledger.to_bytes(), SIBLING_TIMEOUT));
        for answer in join_all(asked).await {
            let there = Vec::<Erasure>::from_bytes(&answer.ok()?).ok()?;
            erasures = there.into_iter().filter(|erasure| erasures.contains(erasure)).collect();
        }
        Some(erasures)
    }

    /// `None` while the cleaner still has work to do.
    async fn carry_out(&self, reader: &Reader, erasure: &Erasure) -> Result<Option<Stage>, EraseError> {
        if let Some(sender) = &erasure.sender
            && !reader.are_sent_by(sender, erasure.first..=erasure.last)?
        {
            return Ok(Some(Stage::Void));
        }
        let mut rewriting =
            self.connector.pending_rewrite(reader.ledger())?.into_iter().flat_map(|pending| pending.batches);
        if rewriting.any(|batch| batch.first <= erasure.last && batch.last >= erasure.first) {
            return Ok(None);
        }
        let mut next = erasure.first;
        while self.keeps.is_none() && next <= erasure.last {
            let entries = reader.entries(next, AT_ONCE.min(erasure.last - next + 1) as usize)?;
            let Some(last) = entries.last() else { break };
            next = last.last_offset() + 1;
            let mut payloads = Vec::new();
            for entry in
                entries.iter().take_while(|entry| entry.base_offset <= erasure.last).filter(|entry| !entry.is_marker())
            {
                if reader.erasures().touch(entry.base_offset, entry.last_offset())
                    || entry.last_offset() < reader.log_start_offset()
                {
                    payloads.extend(Removal::all_of(entry));
                } else if self.is_replaced(reader, entry).await? {
                    payloads.extend(Removal::former_of(entry));
                } else {
                    return Ok(None);
                }
            }
            self.connector.erase(payloads).await?;
            tracing::info!(ledger = %reader.ledger(), first = erasure.first, last = erasure.last, "erased payloads are destroyed");
        }
        Ok(Some(Stage::CarriedOut))
    }

    /// Whether the only copy of a batch that is left here, if any, has no erased record.
    async fn is_replaced(&self, reader: &Reader, entry: &Arc<Entry>) -> Result<bool, EraseError> {
        let erasures = reader.erasures();
        if erasures.await_rewrite(entry) {
            return Ok(false);
        }
        for former in entry.former() {
            if self.connector.has(&entry.sender, former.commitment).await? {
                return Ok(false);
            }
        }
        if !self.connector.has(&entry.sender, entry.send.commitment).await? {
            return Ok(true);
        }
        // We sign the confirmation, so we check instead of trusting the sender.
        let Some(Ok(grant)) = reader.config().map(|config| authorise_sender(&config, self.node.org(), entry)) else {
            return Ok(false);
        };
        let payload = self.connector.payload(&grant, Instant::now() + ANSWERED_WITHIN).await;
        let Ok(Ok(batch)) = payload.map(|payload| canonical(&payload)) else { return Ok(false) };
        let is_clean = move |batch: &Canonical| {
            let Ok(mut records) = WholeRecords::of(batch) else { return false };
            records.all(|record| record.is_ok_and(|record| !erasures.covers_record(grant.entry(), record.offset_delta)))
        };
        Ok(with_records(&batch, is_clean).await.unwrap_or(false))
    }

    fn has_answered(&self, ledger: LedgerId, erasure: &Erasure) -> Result<bool, EraseError> {
        let said = audit::answers(self.node.global(), ledger, erasure.first..=erasure.last, 0)?;
        let ours = if self.keeps.is_some() { Copies::Kept } else { Copies::Destroyed };
        Ok(said.iter().any(|answer| answer.organisation == self.node.org().as_str() && answer.copies == ours))
    }

    /// Returns false if it may need to be resubmitted.
    async fn submit_answer(&self, replica: &ReplicaHandle, erasure: &Erasure) -> bool {
        let Erasure { first, last, .. } = *erasure;
        let destroy = Transaction::Destroy(Destroy { first, last, kept: self.keeps.clone() });
        let Ok(executed) = replica.submit(destroy) else { return false };
        match timeout(ANSWERED_WITHIN, executed).await {
            Ok(Ok(executed)) => {
                if executed.outcome != Outcome::Recorded {
                    tracing::debug!(ledger = %replica.ledger, first, outcome = ?executed.outcome, "nobody asks us about erased payloads");
                }
                true
            }
            _ => false,
        }
    }
}
