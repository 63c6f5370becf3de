//! Connects the node's ledgers to its connector: permission checks, announcements of new batches, and evidence.

use super::{claims, retrieves};
use crate::holds;
use crate::server::stopped;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use waybill_connector::store::Pending;
use waybill_connector::{BatchCopy, Connector, Fate, NodeLedgers, Permissions, Refusal, Submitted};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{ReplicaHandle, SubmitError};
use waybill_ledger::contract::{Denied, Erasures, FetchDenied, Grant, RefuseReason, authorise_sender, may_read};
use waybill_ledger::findings::{Check, Finding, Findings, Subject};
use waybill_ledger::partition::{Entry, Reader, Withheld};
use waybill_types::access::PartnerOperation;
use waybill_types::sealing::SealingKey;
use waybill_types::transaction::{Config, Send};
use waybill_types::{Commitment, Height, LedgerId, NodeId, Offset, OrgId, Rules, Transaction};

/// The pause before retrying a report whose partition's queue was full.
pub(super) const BUSY_PAUSE: Duration = Duration::from_millis(50);
/// How long a gateway waits for the outcome of its batches.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
/// How far back a restarted node looks for batches that it has not acknowledged.
const UNACKNOWLEDGED_ENTRIES_MAX: usize = 10_000;
/// By this age a batch has been copied to the other nodes of its sender.
const COPIED_AFTER_MS: u64 = 2_000;
const ENTRIES_PER_LOOKUP: usize = 256;

/// What a partition has deleted or erased, at one moment.
struct Deleted {
    before: Offset,
    erasures: Erasures,
}

impl Deleted {
    fn of(reader: &Reader) -> Self {
        Deleted { before: reader.log_start_offset(), erasures: reader.erasures() }
    }

    /// Whether a batch is gone: all its records are deleted, or it is erased as a whole.
    fn has(&self, first: Offset, last: Offset) -> bool {
        last < self.before || self.erasures.touch(first, last)
    }
}

/// Answers the connector's permission checks from the node's own copies of the ledgers.
pub struct OwnLedgers(pub Node);

impl OwnLedgers {
    /// The replica of a ledger whose batch at this offset `org` may have.
    fn readable(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<(ReplicaHandle, Arc<Config>), Refusal> {
        let replica = self.0.replica(ledger).ok_or(Refusal::UnknownLedger)?;
        let config = replica.reader.config().ok_or(Refusal::NotReached)?;
        // The owner's revocation applies at once, even before the partition has ordered it.
        let (system, now_ms) = (self.0.global().system(), self.0.clock().now_ms());
        let topic = system.topic(ledger.topic);
        let is_revoked = topic.is_some_and(|topic| !topic.allows(org, PartnerOperation::Read, now_ms));
        let is_held = topic.is_some_and(|topic| holds::pauses(topic, &config, org, PartnerOperation::Read));
        let (is_reader, deleted) = (!is_revoked && may_read(&config, org), Deleted::of(&replica.reader));
        // This runs before every write, and usually needs no lookup of the batch.
        if is_reader && !is_held && offset >= deleted.before && deleted.erasures.is_empty() {
            return Ok((replica, config));
        }
        let entry = replica.reader.entry_at(offset).ok().flatten().filter(|entry| entry.base_offset <= offset);
        // A sender may get its own batches back, even from a topic that it may not read.
        let is_sender = entry.as_ref().is_some_and(|entry| entry.sender == *org);
        match entry {
            _ if !is_reader && !is_sender => Err(Refusal::Denied),
            _ if is_held && !is_sender => Err(Refusal::PartnerHeld),
            None if offset < deleted.before => Err(Refusal::Gone),
            Some(entry) if deleted.has(entry.base_offset, entry.last_offset()) => Err(Refusal::Gone),
            // Our own gateways filter out erased records, and the sender needs the batch to rewrite it. Other partners
            // wait for the rewrite.
            Some(entry) if deleted.erasures.await_rewrite(&entry) && !is_sender && org != self.0.org() => {
                Err(Refusal::NotReached)
            }
            _ => Ok((replica, config)),
        }
    }
}

impl Permissions for OwnLedgers {
    fn authorise(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<Grant, Refusal> {
        let (replica, config) = self.readable(org, ledger, offset)?;
        let entry = replica.reader.entry_at(offset).map_err(|error| {
            tracing::error!(%ledger, offset, %error, "the ledger cannot be read");
            Refusal::NotReached
        })?;
        let entry = entry.ok_or(Refusal::NotReached)?;
        if entry.base_offset != offset {
            return Err(Refusal::NoBatch);
        }
        let grant = authorise_sender(&config, org, &entry).map_err(|denied| match denied {
            Denied::NotAReader => Refusal::Denied,
            Denied::OtherLedger => Refusal::UnknownLedger,
            Denied::Marker => Refusal::NoBatch,
            // The caller's node may know of a release that ours has yet to execute.
            Denied::Withheld(Withheld::Held) => Refusal::NotReached,
            Denied::Withheld(Withheld::Rejected) => Refusal::Gone,
        })?;
        if entry.sender != *org {
            replica.reader.may_fetch(org, &entry, self.0.clock().now_ms()).map_err(|denied| match denied {
                FetchDenied::NotLoaded => Refusal::NotReached,
                FetchDenied::Because(_) => Refusal::ContractDenied,
            })?;
        }
        Ok(grant)
    }

    fn still_allows(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> bool {
        self.readable(org, ledger, offset).is_ok()
    }

    fn newest_erasure(&self, ledger: LedgerId) -> Height {
        self.0.replica(ledger).map_or(0, |replica| replica.reader.erasures().newest())
    }

    fn order(&self, ledger: LedgerId, sends: Vec<Send>) -> Result<Submitted, Refusal> {
        let replica = self.0.replica(ledger).ok_or(Refusal::UnknownLedger)?;
        // Stop at the first one that does not fit, to keep their order.
        let submitted = sends.into_iter().map_while(|send| replica.submit(Transaction::Send(send)).ok());
        let submitted: Vec<_> = submitted.collect();
        let (count, deadline) = (submitted.len(), Instant::now() + ORDER_TIMEOUT);
        let outcomes = Box::pin(async move {
            let mut ordered = Vec::with_capacity(count);
            for executed in submitted {
                let executed = timeout_at(deadline, executed).await.ok().and_then(Result::ok);
                ordered.push(executed.map(|executed| (executed.outcome, executed.time_ms)));
            }
            ordered
        });
        Ok(Submitted { count, outcomes })
    }
}

/// Writes the connector's evidence to the node's ledgers, and looks it up there.
pub struct EvidenceLedgers(pub Node);

impl NodeLedgers for EvidenceLedgers {
    fn report(&self, transactions: Vec<(LedgerId, Transaction)>) -> Pending<'_, ()> {
        Box::pin(async move {
            let mut served = BTreeMap::<_, Vec<_>>::new();
            for (ledger, transaction) in transactions {
                if let Transaction::Retrieve(retrieve) = transaction {
                    served.entry(ledger).or_default().push(retrieve);
                    continue;
                }
                if let Transaction::Refuse(refuse) = &transaction
                    && refuse.reason == RefuseReason::NotAReader as u16
                {
                    let finding = Finding::failed(Check::DeniedPull, Subject::Partner(refuse.to.clone()));
                    self.0.findings().raise(finding.on(ledger).with("offset", refuse.offset));
                }
                let Some(replica) = self.0.replica(ledger) else { continue };
                // The outcome is not awaited. The receipt will show it.
                while let Err(SubmitError::Busy) = replica.submit(transaction.clone()) {
                    tokio::time::sleep(BUSY_PAUSE).await;
                }
            }
            for (ledger, served) in served {
                let Some(replica) = self.0.replica(ledger) else { continue };
                retrieves::report(&self.0, replica, served).await;
            }
        })
    }

    fn findings(&self) -> Findings {
        self.0.findings().clone()
    }

    fn better_source(&self, ledger: LedgerId, offset: Offset, holder: NodeId) -> Option<NodeId> {
        let (load, system) = (self.0.load(), self.0.global().system());
        let connectors =
            system.roster().nodes_of(system.org_of(holder)?).iter().filter(|node| node.connector_address.is_some());
        let better = load.better_than(holder, connectors.map(|node| node.id))?;
        // A newer batch would come from the slow holder anyway, by a longer way.
        let sent_ms = self.0.replica(ledger)?.reader.entry_at(offset).ok()??.time_ms;
        (load.is_away(holder) || self.0.clock().now_ms() >= sent_ms + COPIED_AFTER_MS).then_some(better)
    }

    fn records_requests(&self, ledger: LedgerId) -> bool {
        self.0.replica(ledger).is_some_and(|replica| retrieves::records_requests(&replica.reader))
    }

    fn sent_under_first_rules(&self, ledger: LedgerId, offset: Offset) -> Option<Commitment> {
        let reader = self.0.replica(ledger)?.reader;
        reader.config().filter(|config| config.rules == Rules::FIRST)?;
        let entry = reader.entry_at(offset).ok()??;
        let sent = entry.former().first().map_or(entry.send.commitment, |version| version.commitment);
        (reader.terms().rules_at(entry.height, Rules::FIRST) == Rules::FIRST).then_some(sent)
    }

    fn received_by(&self, ledger: LedgerId, offset: Offset) -> Vec<OrgId> {
        let Some(replica) = self.0.replica(ledger) else { return Vec::new() };
        let receives = replica.reader.receives(offset).unwrap_or_else(|error| {
            tracing::error!(%ledger, offset, %error, "the ledger cannot be read");
            Default::default()
        });
        receives.into_keys().collect()
    }

    fn sealing_key(&self, node: NodeId) -> Option<SealingKey> {
        self.0.global().system().sealing_key(node)
    }

    fn fate(&self, copy: BatchCopy) -> Fate {
        let fate = self.0.replica(copy.ledger).map_or(Fate::Kept, |replica| fate_on(&replica.reader, copy));
        if fate == Fate::Kept && self.0.global().system().is_deleted(copy.ledger.topic) { Fate::Deleted } else { fate }
    }
}

fn fate_on(reader: &Reader, copy: BatchCopy) -> Fate {
    let deleted = Deleted::of(reader);
    if deleted.has(copy.first, copy.last) {
        return if deleted.erasures.touch(copy.first, copy.last) { Fate::Erased } else { Fate::Deleted };
    }
    let Some(Ok(Some(entry))) = reader.is_rewritten().then(|| reader.entry_at(copy.first)) else { return Fate::Kept };
    match entry.former().iter().find(|version| version.commitment == copy.commitment) {
        Some(version) if version.erased_through < deleted.erasures.newest_in(&entry) => Fate::Erased,
        Some(_) if entry.former().len() > copy.revision => Fate::Rewritten,
        _ => Fate::Kept,
    }
}

/// Announces new batches to the connector and monitors deliveries, on every partition of this node, until the node
/// stops.
pub async fn announce_all(node: Node, connector: std::sync::Arc<Connector>, mut stop: watch::Receiver<bool>) {
    let mut followed = std::collections::HashSet::new();
    let mut events = node.topic_events();
    let mut tasks = tokio::task::JoinSet::new();
    loop {
        let changed = tokio::select! {
            changed = events.next() => changed,
            Some(_) = tasks.join_next() => continue,
            () = stopped(&mut stop) => return,
        };
        for replica in changed.replicas(&node) {
            if replica.ledger != LedgerId::SYSTEM && followed.insert(replica.cluster) {
                tasks.spawn(claims::follow(node.clone(), connector.clone(), replica.clone()));
                tasks.spawn(announce(node.clone(), connector.clone(), replica));
            }
        }
    }
}

async fn announce(node: Node, connector: std::sync::Arc<Connector>, replica: ReplicaHandle) {
    let (mut progress, mut siblings) = (replica.progress(), node.siblings());
    let (reader, org) = (&replica.reader, node.org());
    // Each of our nodes keeps a copy of our own batches, including held ones. One node pulls partners' batches, up to
    // the high watermark.
    let mut next_own = first_unacknowledged(&node, &replica);
    let mut next_foreign = None;
    let mut system = node.system_changed();
    if !holds::pulls_ahead(&node, &replica) {
        Box::pin(acknowledge_stored(&node, &connector, &replica, next_own)).await;
    }
    loop {
        if progress.borrow_and_update().halted {
            return;
        }
        siblings.mark_unchanged();
        system.mark_unchanged();
        let pulls_ahead = holds::pulls_ahead(&node, &replica);
        let pulls = pulls_ahead && node.looks_after(replica.ledger);
        // The node that pulled before us may have stopped before it had everything.
        let first = pulls.then(|| next_foreign.unwrap_or_else(|| first_unacknowledged(&node, &replica)));
        let foreign = first.map(|first| first..if reader.awaits_contract() { first } else { reader.high_watermark() });
        let own = next_own..reader.log_end_offset();
        (next_own, next_foreign) = (own.end, foreign.as_ref().map(|foreign| foreign.end));
        let announce = |entry: Arc<Entry>| {
            if let Some(Ok(grant)) = reader.config().map(|config| authorise_sender(&config, org, &entry)) {
                connector.announce(&grant);
            }
        };
        kept(reader, own).filter(|entry| entry.sender == *org).for_each(announce);
        let may_pull =
            |entry: &Arc<Entry>| entry.sender != *org && reader.may_fetch(org, entry, node.clock().now_ms()).is_ok();
        kept(reader, foreign.unwrap_or_default()).filter(may_pull).for_each(announce);
        tokio::select! {
            changed = progress.changed() => if changed.is_err() { return },
            Ok(()) = siblings.changed() => {}
            Ok(()) = system.changed(), if !pulls_ahead => {}
        }
    }
}

/// Has the connector sign for what it stored just before a crash, without pulling anything. Where consumers decide what is pulled, that
/// is among the newest batches, from `recent` on, or directly behind our highest receipt.
async fn acknowledge_stored(node: &Node, connector: &Connector, replica: &ReplicaHandle, recent: Offset) {
    let (reader, org) = (&replica.reader, node.org());
    let Some(config) = reader.config() else { return };
    let behind = node.global().last_received(replica.ledger, org).ok().flatten().map_or(0, |last| last + 1);
    for (offsets, is_run) in [(behind..recent, true), (recent..reader.high_watermark(), false)] {
        for entry in kept(reader, offsets).take(UNACKNOWLEDGED_ENTRIES_MAX) {
            let Some(grant) = authorise_sender(&config, org, &entry).ok().filter(|_| entry.sender != *org) else {
                continue;
            };
            if connector.has(&entry.sender, entry.send.commitment).await == Ok(true) {
                connector.announce(&grant);
            } else if is_run {
                break;
            }
        }
    }
}

/// The entries with these offsets that are neither deleted nor erased, as far as they can be read.
fn kept(reader: &Reader, mut offsets: Range<Offset>) -> impl Iterator<Item = Arc<Entry>> {
    let lookup = move || {
        let deleted = (!offsets.is_empty()).then(|| Deleted::of(reader))?;
        let mut entries = reader.entries(offsets.start.max(deleted.before), ENTRIES_PER_LOOKUP).ok()?;
        offsets.start = entries.last()?.last_offset() + 1;
        entries.retain(|entry| entry.base_offset < offsets.end && !deleted.has(entry.base_offset, entry.last_offset()));
        Some(entries)
    };
    std::iter::from_fn(lookup).flatten()
}

/// The offset after this organisation's last receipt, searching back from the newest batch. Later batches may have been
/// stored just before a crash, so they are announced again and then acknowledged.
pub(crate) fn first_unacknowledged(node: &Node, replica: &ReplicaHandle) -> Offset {
    let reader = &replica.reader;
    let mut offset = reader.high_watermark();
    for _ in 0..UNACKNOWLEDGED_ENTRIES_MAX {
        let Some(before) = (offset > reader.log_start_offset()).then_some(offset - 1) else { break };
        let Ok(Some(entry)) = reader.entry_at(before) else { break };
        // Our own batches need no receipt, and looking for one is expensive.
        let is_acknowledged = || reader.receives(before).is_ok_and(|orgs| orgs.contains_key(node.org()));
        if entry.sender != *node.org() && is_acknowledged() {
            break;
        }
        offset = entry.base_offset;
    }
    offset
}
