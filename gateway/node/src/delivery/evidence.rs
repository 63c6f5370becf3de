//! Gives the connector access to the node's ledgers, to record evidence and to look it up.

use super::denials::{self, Denial};
use super::{Deleted, awaiting, owed, retrieves};
use crate::backup::RestoreCatchUp;
use crate::budgets;
use crate::ledgers::{submit_when_ready, when_ready};
use crate::siblings::{self, CopyRule};
use crate::unarchived;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tracing::Span;
use waybill_connector::store::Pending;
use waybill_connector::{BatchCopy, Fate, NodeLedgers};
use waybill_consensus::node::Node;
use waybill_ledger::findings::Findings;
use waybill_ledger::partition::{ReadError, Reader};
use waybill_ledger::state_machine::RefuseReason;
use waybill_storage::hint::Hint;
use waybill_types::files::DropReason;
use waybill_types::sealing::SealingKey;
use waybill_types::{Commitment, Height, LedgerEntry, LedgerId, NodeId, Offset, OrgId, Rules};

/// By this age the other nodes of a sender that runs release 0.2 have pulled a batch.
const COPIED_AFTER_MS: u64 = 2_000;

/// Writes the connector's evidence to the node's ledgers, and looks it up there.
pub struct EvidenceLedgers(pub Node, pub CopyRule, pub RestoreCatchUp);

impl NodeLedgers for EvidenceLedgers {
    fn report(&self, entries: Vec<(LedgerId, LedgerEntry)>) -> Pending<'_, ()> {
        Box::pin(async move {
            let mut served = BTreeMap::<_, Vec<_>>::new();
            let mut denials = Vec::new();
            for (ledger, entry) in entries {
                if let LedgerEntry::Retrieve(retrieve) = entry {
                    served.entry(ledger).or_default().push(retrieve);
                    continue;
                }
                if let LedgerEntry::System(change) = entry {
                    let submitted = when_ready(|| self.0.submit_change(change.clone())).await;
                    let _ = submitted.inspect_err(|error| tracing::debug!(%error, "a sealing key was not submitted"));
                    continue;
                }
                let Some(replica) = self.0.replica(ledger) else { continue };
                // Only a denial waits for its outcome. The outcomes of the other entries show in receipts.
                let executed = match &entry {
                    // The ledger does not accept the name of an organisation that has never had anything to do with it.
                    LedgerEntry::Refuse(refuse) if !replica.reader.submitters().include(&refuse.to) => None,
                    _ => submit_when_ready(&replica, || entry.clone())
                        .await
                        .inspect_err(|error| tracing::debug!(%ledger, %error, "evidence was not submitted"))
                        .ok(),
                };
                if let LedgerEntry::Refuse(refuse) = entry
                    && refuse.reason == RefuseReason::NotAReader as u16
                {
                    denials.push(Denial { replica, refuse, executed });
                }
            }
            if !denials.is_empty() {
                self.0.tasks().job("denials", denials::raise(self.0.clone(), denials));
            }
            for (ledger, served) in served {
                let Some(replica) = self.0.replica(ledger) else { continue };
                retrieves::report(&self.0, replica, served).await;
            }
        })
    }

    fn submit_receipts(&self, ledger: LedgerId, entries: Vec<LedgerEntry>) -> Pending<'_, bool> {
        Box::pin(owed::submit(&self.0, ledger, entries))
    }

    fn sync_blocks(&self) -> Pending<'_, ()> {
        Box::pin(self.0.sync_journal())
    }

    fn defer(&self, ledger: LedgerId, offset: Offset) -> Option<Pending<'static, Box<dyn Send>>> {
        let deferral = self.0.replica(ledger)?.upkeep.defer(offset)?;
        Some(Box::pin(async { Box::new(deferral.due().await) as _ }))
    }

    fn span_of(&self, ledger: LedgerId) -> Span {
        self.0.span_of(ledger)
    }

    fn findings(&self) -> Findings {
        self.0.findings().clone()
    }

    fn better_source(&self, ledger: LedgerId, offset: Offset, holder: NodeId) -> Option<NodeId> {
        let load = self.0.load();
        let system = self.0.global().system();
        let connectors =
            system.roster().nodes_of(system.org_of(holder)?).iter().filter(|node| node.connector_address.is_some());
        let mut connectors = connectors.map(|node| node.id).filter(|node| self.0.responds(*node));
        if !self.0.responds(holder) {
            return connectors.next();
        }
        let better = load.better_than(holder, connectors)?;
        // Under these rules, the sender's other nodes get their copies when the batch arrives. The holder may not even
        // have executed its block yet.
        if system.rules().deliver_at_once() {
            return Some(better);
        }
        // A newer batch would come from the slow holder anyway, by a longer way.
        let sent_ms =
            self.0.replica(ledger)?.reader.entry_at(offset).or_log("a batch is pulled from its holder")??.time_ms;
        (load.is_away(holder) || self.0.clock().now_ms() >= sent_ms + COPIED_AFTER_MS).then_some(better)
    }

    fn is_reachable(&self, node: NodeId) -> bool {
        self.0.responds(node)
    }

    fn is_far(&self, node: NodeId) -> bool {
        self.0.round_trip(node).is_some_and(|round_trip| round_trip >= awaiting::FAR)
    }

    fn copy_takers(&self) -> Vec<NodeId> {
        let others = siblings::connectors(&self.0);
        if others.is_empty() || self.1.is_in_force() { others } else { Vec::new() }
    }

    fn counted_nodes(&self, takers: &[NodeId]) -> usize {
        self.1.counted_nodes(takers)
    }

    fn lacks_labels(&self, node: NodeId) -> bool {
        siblings::is_outdated(&self.0, node)
    }

    fn position(&self, ledger: LedgerId) -> (Height, Offset) {
        self.0.replica(ledger).map_or((0, 0), |it| (it.reader.executed_height(), it.reader.log_end_offset()))
    }

    fn config_version(&self, ledger: LedgerId) -> u32 {
        self.0.replica(ledger).and_then(|replica| replica.reader.config()).map_or(0, |config| config.version)
    }

    fn is_deleted(&self, ledger: LedgerId) -> bool {
        self.0.global().system().is_deleted(ledger.topic)
    }

    fn records_requests(&self, ledger: LedgerId) -> bool {
        self.0.replica(ledger).is_some_and(|replica| retrieves::records_requests(&replica.reader))
    }

    fn records_commitments(&self, ledger: LedgerId) -> bool {
        self.0.replica(ledger).and_then(|replica| replica.reader.rules()).is_some_and(Rules::receivers_sign_for_content)
    }

    fn truly_received(&self, ledger: LedgerId, offset: Offset, receiver: &OrgId) -> Option<RangeInclusive<Offset>> {
        let replica = self.0.replica(ledger)?;
        truly_received(&replica.reader, offset, receiver).unwrap_or_else(|error| {
            tracing::error!(parent: &replica.span(), %ledger, offset, %error, "the ledger cannot be read");
            None
        })
    }

    fn sent_under_first_rules(&self, ledger: LedgerId, offset: Offset) -> Option<Commitment> {
        let reader = self.0.replica(ledger)?.reader.clone();
        reader.config().filter(|config| config.rules == Rules::FIRST)?;
        let entry = reader.entry_at(offset).or_log("a copy of release 0.1 is not looked for")??;
        let sent = entry.former().first().map_or(entry.send.commitment, |version| version.commitment);
        (reader.terms().rules_at(entry.height, Rules::FIRST) == Rules::FIRST).then_some(sent)
    }

    fn received_by(&self, ledger: LedgerId, offset: Offset) -> Vec<OrgId> {
        let Some(replica) = self.0.replica(ledger) else { return Vec::new() };
        let receives = replica.reader.receives(offset).unwrap_or_else(|error| {
            tracing::error!(parent: &replica.span(), %ledger, offset, %error, "the ledger cannot be read");
            Default::default()
        });
        receives.into_keys().collect()
    }

    fn received(&self, ledger: LedgerId, offsets: RangeInclusive<Offset>) -> Vec<RangeInclusive<Offset>> {
        let receipts = self.0.global().received(ledger, self.0.org(), offsets).unwrap_or_else(|error| {
            tracing::error!(parent: &self.0.span_of(ledger), %ledger, %error, "the global ledger cannot be read");
            Vec::new()
        });
        receipts.into_iter().map(|receipt| receipt.first..=receipt.last).collect()
    }

    fn withholds_received(&self, ledger: LedgerId) -> bool {
        let may_read = self.2.alone().lets_clients_read(&self.0, ledger.topic);
        may_read.map_or_else(|| self.2.withholds_received(ledger), |may_read| !may_read)
    }

    fn withholds_sent(&self, ledger: LedgerId) -> bool {
        self.2.alone().lets_clients_read(&self.0, ledger.topic) == Some(false)
    }

    fn sealing_key(&self, node: NodeId) -> Option<SealingKey> {
        self.0.global().system().sealing_key(node)
    }

    fn trusts_unpublished_key(&self, ledger: LedgerId, node: NodeId) -> bool {
        let system = self.0.global().system();
        // A holder that has lost its keys asks the receivers.
        let asks_partners = node == self.0.id() && !system.is_at_home(ledger.topic);
        system.rules().know_owner_ordering() && system.org_of(node) == Some(self.0.org()) && !asks_partners
    }

    fn budget_bytes(&self, sender: &OrgId) -> u64 {
        budgets::bytes_max(&self.0, sender).unwrap_or(u64::MAX)
    }

    fn fate(&self, copy: BatchCopy) -> Fate {
        let fate = self.0.replica(copy.ledger).map_or(Fate::Kept, |replica| fate_on(&replica.reader, copy));
        match fate {
            Fate::Kept | Fate::Deleted if self.0.global().own_erasures().touch(copy.ledger, copy.first, copy.last) => {
                Fate::Erased
            }
            Fate::Kept if self.is_deleted(copy.ledger) => Fate::Deleted,
            Fate::Deleted if unarchived::awaits_deleted(&self.0, copy) && !self.0.has_dropped(copy.ledger.topic) => {
                Fate::Kept
            }
            Fate::Kept if self.0.has_dropped(copy.ledger.topic) => Fate::Declined,
            fate => fate,
        }
    }
}

/// Returns the offsets of a reader's `Receive` that covers `offset`, unless it signs for the wrong content.
///
/// A `Receive` that cannot be checked, because the ledger is cut there, counts as true.
fn truly_received(
    reader: &Reader,
    offset: Offset,
    receiver: &OrgId,
) -> Result<Option<RangeInclusive<Offset>>, ReadError> {
    let Some(index) = reader.receives(offset)?.remove(receiver) else { return Ok(None) };
    let Some(LedgerEntry::Receive(receive)) = reader.leaf(index)?.map(|leaf| leaf.entry) else {
        return Ok(Some(offset..=offset));
    };
    Ok((reader.signs_for_content(&receive)? != Some(false)).then_some(receive.first..=receive.last))
}

fn fate_on(reader: &Reader, copy: BatchCopy) -> Fate {
    let deleted = Deleted::of(reader);
    if deleted.has(copy.first, copy.last) {
        return if deleted.erasures.touch(copy.first, copy.last) { Fate::Erased } else { Fate::Deleted };
    }
    let may_differ = reader.is_rewritten() || reader.has_files() && reader.uploads().newest_drop() > 0;
    let entry = match may_differ.then(|| reader.entry_at(copy.first)).transpose() {
        Ok(entry) => entry.flatten(),
        Err(error) => {
            tracing::error!(ledger = %copy.ledger, offset = copy.first, %error, "the ledger cannot be read");
            // The copy may have erased records, so it is not stored. It is pulled again later.
            return Fate::Rewritten;
        }
    };
    let Some(entry) = entry else { return Fate::Kept };
    if entry.is_discarded() {
        let leaves_no_trace = matches!(entry.dropped, Some(DropReason::Erased | DropReason::Abandoned));
        return if leaves_no_trace { Fate::Erased } else { Fate::Deleted };
    }
    match entry.former().iter().find(|version| version.commitment == copy.commitment) {
        Some(version) if version.erased_through < deleted.erasures.newest_in(&entry) => Fate::Erased,
        Some(_) if entry.former().len() > copy.revision => Fate::Rewritten,
        _ => Fate::Kept,
    }
}
