//! Checks every pull against the sender's own copies of the ledgers.

use super::Deleted;
use crate::holds;
use crate::kept_files;
use crate::own_batches::{self, Erased};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::{Permissions, Refusal, Submitted};
use waybill_consensus::node::Node;
use waybill_consensus::replica::{ReplicaHandle, SubmitError, executed_by};
use waybill_ledger::partition::{BatchEntry, Withheld};
use waybill_ledger::state_machine::{Denied, FetchDenied, ReadPermit, authorise_sender, may_read};
use waybill_storage::hint::Hint;
use waybill_tasks::BoxFuture;
use waybill_types::access::PartnerOperation;
use waybill_types::entry::{Config, SendEntry};
use waybill_types::{Height, LedgerEntry, LedgerId, Offset, OrgId, Rules};

/// How long a gateway waits for the outcome of its batches.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);

/// Answers the connector's permission checks from the node's own copies of the ledgers.
pub struct OwnLedgers {
    node: Node,
    is_behind: Box<dyn Fn(LedgerId) -> bool + Send + Sync>,
}

impl OwnLedgers {
    /// Treats every ledger as up to date.
    pub fn new(node: Node) -> Self {
        OwnLedgers { node, is_behind: Box::new(|_| false) }
    }

    /// Refuses partners while `is_behind` says that a ledger may lack erasures or revocations.
    pub fn unless_behind(self, is_behind: impl Fn(LedgerId) -> bool + Send + Sync + 'static) -> Self {
        OwnLedgers { is_behind: Box::new(is_behind), ..self }
    }

    /// Returns the entry of a dropped file that is kept for a sink. Only our own nodes get such a file.
    fn kept_for(&self, org: &OrgId, replica: &ReplicaHandle, entry: &BatchEntry) -> Option<Arc<BatchEntry>> {
        kept_files::readable(&self.node, &replica.reader, entry).filter(|_| org == self.node.org())
    }

    /// Checks that `org` may have the batch at this offset, and returns the ledger's replica and configuration.
    fn readable(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<(ReplicaHandle, Arc<Config>), Refusal> {
        let system = self.node.global().system();
        let is_shown = org == self.node.org() || system.shows_topic(org, ledger.topic);
        let replica = self.node.replica(ledger).filter(|_| is_shown).ok_or(Refusal::UnknownLedger)?;
        let config = replica.reader.config().ok_or(Refusal::NotReached)?;
        if org != self.node.org() && ((self.is_behind)(ledger) || system.awaits_word_from(org)) {
            return Err(Refusal::NotReached);
        }
        // The owner's revocation applies at once, even before the partition has sequenced it.
        let now_ms = self.node.time().latest_ms();
        let topic = system.topic(ledger.topic);
        let is_revoked = topic.is_some_and(|topic| !topic.allows(org, PartnerOperation::Read, now_ms));
        let is_held = topic.is_some_and(|topic| holds::pauses(topic, &config, org, PartnerOperation::Read));
        let is_reader = !is_revoked && may_read(&config, org);
        let deleted = Deleted::of(&replica.reader);
        // This function runs before every write, so the usual case avoids looking the batch up.
        if is_reader && !is_held && offset >= deleted.before && deleted.erasures.is_empty() {
            return Ok((replica, config));
        }
        // If the ledger cannot be read, answer `NotReached`. Any other refusal would be final, and some are recorded on
        // the ledger.
        let entry = replica.reader.entry_at(offset).or_log("a pull must be repeated").ok_or(Refusal::NotReached)?;
        let entry = entry.filter(|entry| entry.base_offset <= offset);
        // A sender may get its own batches back, even from a topic that it may not read.
        let is_sender = entry.as_ref().is_some_and(|entry| entry.sender == *org);
        // A partner that declines or accepts may have pulls under way before we know, or before it has seen the
        // partition's configuration.
        let is_granted = || {
            let topic = topic.map(|topic| system.described_topic(topic).unwrap_or(topic));
            topic.is_some_and(|topic| topic.grants(org, PartnerOperation::Read, now_ms))
        };
        match entry {
            _ if !is_reader && !is_sender && is_granted() => Err(Refusal::NotReached),
            _ if !is_reader && !is_sender => Err(Refusal::Denied),
            _ if is_held && !is_sender => Err(Refusal::PartnerHeld),
            None if offset < deleted.before => Err(Refusal::Gone),
            Some(entry) if self.kept_for(org, &replica, &entry).is_some() => Ok((replica, config)),
            Some(entry) if deleted.has(entry.base_offset, entry.last_offset()) || entry.is_discarded() => {
                Err(Refusal::Gone)
            }
            // Our own gateways filter out erased records, and the sender needs the batch to rewrite it. Other partners
            // wait for the rewrite.
            Some(entry) if deleted.erasures.await_rewrite(&entry) && !is_sender && org != self.node.org() => {
                Err(Refusal::NotReached)
            }
            _ => Ok((replica, config)),
        }
    }

    /// Returns a permit for the batch at this offset, if the grant, the holds and the contract all allow it.
    fn granted(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<ReadPermit, Refusal> {
        let (replica, config) = self.readable(org, ledger, offset)?;
        let entry = replica.reader.entry_at(offset).map_err(|error| {
            tracing::error!(%ledger, offset, %error, "the ledger cannot be read");
            Refusal::NotReached
        })?;
        let entry = entry.ok_or(Refusal::NotReached)?;
        if entry.base_offset != offset {
            return Err(Refusal::NoBatch);
        }
        let entry = match self.kept_for(org, &replica, &entry) {
            Some(kept) => kept,
            None if entry.is_discarded() => return Err(Refusal::Gone),
            None => entry,
        };
        let permit = authorise_sender(&config, org, &entry).map_err(|denied| match denied {
            Denied::NotAReader => Refusal::Denied,
            Denied::OtherLedger => Refusal::UnknownLedger,
            Denied::Marker => Refusal::NoBatch,
            // The caller's node may know of a release that ours has yet to execute.
            Denied::Withheld(Withheld::Quarantined) => Refusal::NotReached,
            Denied::Withheld(Withheld::Rejected) => Refusal::Gone,
        })?;
        if entry.sender != *org {
            replica.reader.may_fetch(org, &entry, self.node.time().latest_ms()).map_err(|denied| match denied {
                FetchDenied::NotLoaded => Refusal::NotReached,
                FetchDenied::Because(_) => Refusal::ContractDenied,
            })?;
        }
        Ok(permit)
    }

    /// Returns a permit for a batch that we have sent or signed for, if the caller is one of our own nodes. They need
    /// no grant for it.
    fn own_copy(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Option<ReadPermit> {
        let node = Some(&self.node).filter(|node| node.org() == org)?;
        let permit = || {
            let Some(entry) = own_batches::entry_at(node, ledger, offset)? else { return Ok(None) };
            own_batches::permit(node, &entry, &Erased::within(node, ledger, offset..=entry.last_offset())?)
        };
        permit().unwrap_or_else(|error| {
            tracing::error!(%ledger, offset, %error, "the ledger cannot be read");
            None
        })
    }
}

impl Permissions for OwnLedgers {
    fn authorise(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> Result<ReadPermit, Refusal> {
        self.granted(org, ledger, offset).or_else(|refusal| self.own_copy(org, ledger, offset).ok_or(refusal))
    }

    fn still_allows(&self, org: &OrgId, ledger: LedgerId, offset: Offset) -> bool {
        self.readable(org, ledger, offset).is_ok() || self.own_copy(org, ledger, offset).is_some()
    }

    fn await_entries<'a>(
        &'a self,
        org: &'a OrgId,
        ledger: LedgerId,
        from: Offset,
        limit: usize,
    ) -> BoxFuture<'a, Option<Vec<Arc<BatchEntry>>>> {
        Box::pin(async move {
            let mut progress = self.node.replica(ledger)?.progress();
            loop {
                let reader = self.readable(org, ledger, from).ok()?.0.reader.clone();
                if !reader.rules().is_some_and(Rules::deliver_at_once) {
                    return None;
                }
                let entries = reader.pages(from..).page_size(limit).next_page().or_log("an open pull ends")?;
                if !entries.is_empty() {
                    return Some(entries);
                }
                progress.changed().await.ok()?;
            }
        })
    }

    fn newest_erasure(&self, ledger: LedgerId) -> Height {
        self.node.replica(ledger).map_or(0, |replica| replica.reader.erasures().newest())
    }

    fn order(&self, ledger: LedgerId, sends: Vec<SendEntry>) -> Result<Submitted, Refusal> {
        let replica = self.node.replica(ledger).ok_or(Refusal::UnknownLedger)?;

        // The gateway that has handed the batches over is not told the cause, so it is logged here.
        let log = move |error: &SubmitError| tracing::debug!(%ledger, %error, "a gateway's batch has no outcome");
        // Stop at the first batch that cannot be submitted, to keep the batches in order.
        let submitted =
            sends.into_iter().map_while(|send| replica.submit(LedgerEntry::Send(send)).inspect_err(log).ok());
        let submitted: Vec<_> = submitted.collect();
        let count = submitted.len();
        let deadline = Instant::now() + ORDER_TIMEOUT;
        let outcomes = Box::pin(async move {
            let mut ordered = Vec::with_capacity(count);
            for executed in submitted {
                let executed = executed_by(deadline, executed).await.inspect_err(log).ok();
                ordered.push(executed.map(|executed| (executed.outcome, executed.time_ms)));
            }
            ordered
        });
        Ok(Submitted { count, outcomes })
    }
}
