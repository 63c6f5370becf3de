//! Puts a former reader's signatures on a ledger that it no longer follows.
//!
//! The ledger accepts them for the offsets that the reader was allowed to read. However, replicas accept envelopes only
//! from their learners, and a learner sees the outcome only in blocks. A former reader therefore makes a call for each
//! entry, and the answer says whether the entry is recorded.
//!
//! ```text
//! former reader -> a replica                  the replica sequences the envelope, and answers once it is certified
//! former reader -> the core -> a replica      between two members, which have no link after a revocation
//! ```

use super::replicas::Replicas;
use crate::node::Node;
use crate::node::accidents::stranded;
use crate::node::network::roster::Network;
use crate::node::network::services::Services;
use crate::replica::ReplicaHandle;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_identity::{Identity, Peer};
use waybill_ledger::evidence::Level;
use waybill_ledger::global::{Covered, GlobalLedger, StoreError};
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::may_read;
use waybill_links::{Peers, Service};
use waybill_storage::hint::Hint;
use waybill_tasks::BoxFuture;
use waybill_types::receive::BatchesRoot;
use waybill_types::{Codec, Envelope, Height, LedgerEntry, LedgerId, NodeId, Offset, OrgId, codec_enum};

/// How long a replica waits for an envelope to be certified. A busy node delays a certificate by up to four seconds.
const CERTIFIED_WITHIN: Duration = Duration::from_secs(5);
/// The time that each node on the way adds to a call's timeout.
const HOP_TIMEOUT: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What has become of a former reader's signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateReceipt {
    /// It is on the ledger.
    Recorded,
    /// The ledger would reject it.
    Refused,
    /// No replica has sequenced it in time.
    Pending,
}

/// A replica's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// The signature is on the ledger. The caller may fetch the blocks up to this height, which is 0 if it may fetch
    /// none.
    Recorded(Height),
    Refused,
    /// The ledger has executed an envelope of the caller with this incarnation, so the next attempt needs a later one.
    Pending(u64),
}
codec_enum!(Answer { 1 => Recorded(height), 2 => Refused, 3 => Pending(incarnation) });

/// The state that a former reader needs to submit late receipts.
pub(crate) struct Sender {
    identity: Arc<Identity>,
    /// For each ledger with a pending signature, the highest incarnation that is known to be used.
    used: Mutex<HashMap<LedgerId, u64>>,
}

impl Sender {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Sender { identity, used: Mutex::default() }
    }
}

impl Node {
    /// Submits a `Receive` or a `ReceiveAgain` to a ledger that this node no longer follows. Calls for one ledger must
    /// not overlap.
    pub fn submit_late_receipt(&self, ledger: LedgerId, entry: LedgerEntry) -> BoxFuture<'_, LateReceipt> {
        Box::pin(async move {
            #[cfg(feature = "misbehave")]
            if crate::misbehave::withholds(&entry) {
                return LateReceipt::Pending;
            }
            let Some(members) = self.global().membership_of(ledger) else { return LateReceipt::Pending };
            // Where several organisations sequence, one of them must not be able to make us drop the signature.
            let is_of_one_organisation = members.members.first().is_none_or(|first| members.is_only_of(&first.org));
            let needed = if is_of_one_organisation { 1 } else { members.size() - members.quorum() + 1 };
            let mut candidates = Vec::from_iter(self.sources(ledger).into_iter().filter(|node| self.responds(*node)));
            candidates.sort_by_key(|node| members.index_of(*node).is_none());
            let mut verdicts = Vec::new();
            for candidate in candidates {
                let verdict = self.offer_late_receipt(candidate, ledger, entry.clone()).await;
                verdicts.push(verdict);
                if verdict != LateReceipt::Pending && verdicts.iter().filter(|it| **it == verdict).count() >= needed {
                    self.0.late_receipts.used.lock().remove(&ledger);
                    return verdict;
                }
            }
            LateReceipt::Pending
        })
    }

    /// Offers the entry to one node. If the node records it, this also fetches the blocks that show the signature, as
    /// far as the node allows.
    async fn offer_late_receipt(&self, to: NodeId, ledger: LedgerId, entry: LedgerEntry) -> LateReceipt {
        let Some(envelope) = self.late_envelope(ledger, entry) else { return LateReceipt::Pending };
        let request = (ledger, envelope).to_bytes();
        let answer = self.call(to, Service::LateReceipt, request, CERTIFIED_WITHIN + 2 * HOP_TIMEOUT).await;
        match answer.ok().and_then(|answer| Answer::from_bytes(&answer).ok()) {
            Some(Answer::Recorded(height)) => {
                if let Some(replica) = self.replica(ledger) {
                    stranded::fetch(&replica, to, height).await;
                }
                LateReceipt::Recorded
            }
            Some(Answer::Refused) => LateReceipt::Refused,
            Some(Answer::Pending(incarnation)) => {
                self.0.late_receipts.used.lock().entry(ledger).and_modify(|used| *used = incarnation.max(*used));
                LateReceipt::Pending
            }
            None => LateReceipt::Pending,
        }
    }

    /// Wraps the entry in an envelope with a new incarnation, which needs no envelope number from the ledger. Returns
    /// `None` if the topic or this node is gone.
    fn late_envelope(&self, ledger: LedgerId, entry: LedgerEntry) -> Option<Envelope> {
        let Sender { identity, used } = &self.0.late_receipts;
        let system = self.global().system();
        let cluster = system.cluster(self.network(), ledger)?;
        let key = system.node(self.id())?.key;
        let incarnation = {
            let mut used = used.lock();
            let last = used.entry(ledger).or_default();
            // Cap the incarnation at half of its range, so that a replica's false answer cannot make it overflow.
            *last = self.clock().now_ms().max((*last).min(u64::MAX / 2) + 1);
            *last
        };
        if let Some(replica) = self.replica(ledger) {
            replica.inbox.overtaken(incarnation);
        }
        let sign = |preimage: &[u8]| identity.sign_as(&key, preimage);
        Some(Envelope::new(cluster, self.id(), incarnation, 0, vec![entry], sign))
    }
}

/// Whether our copy of the global ledger has all that an organisation's `Receive` or `ReceiveAgain` would add to it.
pub fn has_receipt(
    global: &GlobalLedger,
    ledger: LedgerId,
    org: &OrgId,
    entry: &LedgerEntry,
) -> Result<bool, StoreError> {
    match entry {
        LedgerEntry::Receive(receive) => {
            let mut next = receive.first;
            for range in global.received(ledger, org, receive.first..=receive.last)? {
                if range.first > next {
                    return Ok(false);
                }
                next = range.last.saturating_add(1);
            }
            Ok(next > receive.last)
        }
        LedgerEntry::ReceiveAgain(again) => {
            let rechecked = global.stated(ledger, Level::Rechecked, org, again.first)?;
            let revision = Covered::revision(again.batches.revision);
            Ok(rechecked.is_some_and(|rechecked| rechecked.reason >= revision))
        }
        _ => Ok(false),
    }
}

/// The height up to which a former reader may have a ledger's blocks, so that its own receipts show its last signature.
/// `None` if it may have none, as on a topic whose blocks are only for its parties.
pub(crate) fn shown_through(global: &GlobalLedger, reader: &Reader, org: &OrgId) -> Option<Height> {
    let ledger = reader.ledger();
    global.system().topic(ledger.topic).filter(|topic| topic.is_open_to(org) && !topic.is_at_home())?;
    let find = || -> Result<_, Box<dyn Error>> {
        let Some(last) = global.last_received(ledger, org)? else { return Ok(None) };
        let Some(signed) = global.stated(ledger, Level::Received, org, last)? else { return Ok(None) };
        Ok(reader.certificate_covering_leaf(signed.leaf_index)?.map(|certificate| certificate.checkpoint.height))
    };
    find().or_log("a former reader gets no blocks")?
}

pub(crate) fn register(services: &Services, network: &Arc<Network>, replicas: &Arc<Replicas>, peers: &Peers) {
    let taker = LateReceiptServer { network: network.clone(), replicas: replicas.clone(), peers: peers.clone() };
    services.register(Service::LateReceipt, move |from, request| taker.clone().answer(from, request));
}

/// Accepts late receipts at a replica, or forwards them at a node of the core.
#[derive(Clone)]
struct LateReceiptServer {
    network: Arc<Network>,
    replicas: Arc<Replicas>,
    peers: Peers,
}

impl LateReceiptServer {
    async fn answer(self, from: Peer, request: Bytes) -> Option<Bytes> {
        let (ledger, envelope) = <(LedgerId, Envelope)>::from_bytes(&request).ok()?;
        let roster = self.network.roster();
        let is_origin = envelope.header.origin == from.node;
        if ledger == LedgerId::SYSTEM || !is_origin && !roster.is_core(&from.org) {
            return None;
        }
        match self.replicas.get(ledger).filter(|replica| replica.progress.borrow().member) {
            Some(replica) => {
                let reader = roster.owner(envelope.header.origin)?;
                let answer = self.order(&replica, reader, envelope).await;
                answer.or_log("a former reader's signature waits")?.map(|answer| answer.to_bytes())
            }
            None if is_origin && !self.network.is_member() => self.pass_on(ledger, request).await,
            None => None,
        }
    }

    async fn pass_on(&self, ledger: LedgerId, request: Bytes) -> Option<Bytes> {
        let members = self.network.global().membership_of(ledger)?;
        let replica = members.members.iter().find(|member| self.peers.is_connected(member.node))?;
        self.peers.call(replica.node, Service::LateReceipt, request, CERTIFIED_WITHIN + HOP_TIMEOUT).await.ok()
    }

    /// Sequences a late receipt only if the ledger would accept it and does not have it yet, so that a revocation still
    /// limits what a former reader can add.
    async fn order(
        &self,
        replica: &ReplicaHandle,
        org: &OrgId,
        envelope: Envelope,
    ) -> Result<Option<Answer>, Box<dyn Error + Send + Sync>> {
        let global = self.network.global();
        let reader = &replica.reader;
        let Some(end) = readable_end(reader, org) else { return Ok(None) };
        let [entry] = &envelope.entries[..] else { return Ok(None) };
        let Some((first, last)) = received_offsets(entry) else { return Ok(None) };
        if last >= reader.log_end_offset() {
            // Our replica may be behind.
            return Ok(None);
        }
        if !(0..=last).contains(&first) || last >= end || !is_of_a_batch(reader, entry)? {
            return Ok(Some(Answer::Refused));
        }
        let deadline = Instant::now() + CERTIFIED_WITHIN;
        if !has_receipt(global, replica.ledger, org, entry)? {
            replica.inbox.late_receipt(envelope.clone());
        }
        while !has_receipt(global, replica.ledger, org, entry)? {
            if Instant::now() >= deadline {
                let executed = global.head(replica.ledger).map(|tip| tip.origins.next_of(envelope.header.origin).0);
                return Ok(Some(Answer::Pending(executed.unwrap_or(0))));
            }
            sleep(LOOK_EVERY).await;
        }
        Ok(Some(Answer::Recorded(shown_through(global, reader, org).unwrap_or(0))))
    }
}

/// The offset before which an organisation may sign for batches. `None` if it could never read.
fn readable_end(reader: &Reader, org: &OrgId) -> Option<Offset> {
    match reader.config() {
        // The partition's configuration follows a revocation only after a moment.
        Some(config) if may_read(&config, org) => Some(reader.log_end_offset()),
        _ => reader.involved().former_readers.get(org).copied(),
    }
}

/// The first and the last offset for which a `Receive` or a `ReceiveAgain` signs. `None` for any other entry.
pub fn received_offsets(entry: &LedgerEntry) -> Option<(Offset, Offset)> {
    match entry {
        LedgerEntry::Receive(receive) => Some((receive.first, receive.last)),
        LedgerEntry::ReceiveAgain(again) => Some((again.first, again.last)),
        _ => None,
    }
}

/// Whether an entry would count once it is sequenced. An entry that never counts could be submitted again and again.
fn is_of_a_batch(reader: &Reader, entry: &LedgerEntry) -> Result<bool, ReadError> {
    Ok(match entry {
        LedgerEntry::Receive(receive) => {
            let counts = 1..=BatchesRoot::COUNT_MAX;
            receive.batches.is_none_or(|batches| counts.contains(&(batches.count as usize)))
                && reader.signs_for_content(receive)? != Some(false)
        }
        LedgerEntry::ReceiveAgain(again) => reader.entry_at(again.first)?.is_some_and(|batch| {
            (batch.base_offset, batch.last_offset()) == (again.first, again.last)
                && again.batches.count == 1
                && (1..=batch.former().len()).contains(&(again.batches.revision as usize))
        }),
        _ => false,
    })
}
