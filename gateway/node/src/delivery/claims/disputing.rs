//! Checks each `Receive` for our batches, and tells the operator of claims against those batches.
//!
//! A receipt is disputed only if it is certainly false. It is checked by the node that holds the first of our batches
//! in its range.

use super::{Next, READING, Watch, WatchError};
use crate::ledgers::order;
use metrics::counter;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use waybill_connector::evidence::BATCHES_PER_RECEIVE_MAX;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::partition::{BatchEntry, ReadError};
use waybill_ledger::state_machine::authorise_sender;
use waybill_types::claims::{Dispute, NotServed};
use waybill_types::entry::Receive;
use waybill_types::{Height, Leaf, LedgerEntry, Offset, OrgId, Outcome};

/// Blocks that are read between two progress notes.
const BLOCKS_AT_ONCE: Height = 64;
const ENTRIES_PER_LOOKUP: usize = 64;
/// How long to wait for payloads that another of our nodes holds.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Watch {
    /// Checks the receipts and claims in the next unchecked blocks, and saves the progress.
    pub(super) async fn check_receipts(&self) -> Result<Next, WatchError> {
        let ledger = self.replica.ledger;
        let reader = &self.replica.reader;
        let checked = self.connector.progress().checked.read::<u64>(ledger)?.unwrap_or(0).max(reader.skipped_height());
        let executed = reader.executed_height();
        let Some(config) = reader.config().filter(|_| checked < executed) else { return Ok(Next::AfterABlock) };
        let terms = reader.terms();
        let submitters = reader.submitters();
        let last = executed.min(checked + BLOCKS_AT_ONCE);
        for height in (checked + 1..=last).filter(|height| terms.rules_at(*height, config.rules).evidence_is_checked())
        {
            let leaves = reader.leaves(height)?.unwrap_or_default();
            for Leaf { origin, entry, .. } in leaves.into_iter().filter(|leaf| leaf.outcome == Outcome::Recorded) {
                let Some((header, _)) = origin else { continue };
                // Find the organisation whose node signed the ledger entry. Only partners' ledger entries are checked.
                let Some(partner) = submitters.org_of(header.origin).filter(|org| *org != self.node.org()) else {
                    continue;
                };
                match entry {
                    LedgerEntry::Receive(receive) => self.check(partner, receive).await?,
                    LedgerEntry::NotServed(NotServed { first, last, .. })
                        if self.ours_among(first, last)?.is_some() =>
                    {
                        counter!("waybill_claims_against_total", "reader" => partner.to_string()).increment(1);
                        tracing::warn!(topic = config.topic, partition = ledger.partition, first, last, reader = %partner,
                            "a reader claims that our batches were not served: see `waybill delivery answer`");
                    }
                    _ => {}
                }
            }
        }
        self.connector.progress().checked.write(ledger, &last)?;
        Ok(if last < executed { Next::AtOnce } else { Next::AfterABlock })
    }

    async fn check(&self, receiver: &OrgId, receive: Receive) -> Result<(), WatchError> {
        let Receive { first, last, salts, .. } = receive;
        let Some(entries) = self.ours_among(first, last)? else { return Ok(()) };
        let is_true = match self.replica.reader.signs_for_content(&receive)? {
            Some(false) => Some(false),
            _ => self.is_true(receiver, &receive, &entries).await,
        };
        let result = match is_true {
            Some(true) => "true",
            None => "unknown",
            Some(false) => {
                order(&self.replica, LedgerEntry::Dispute(Dispute { receiver: receiver.clone(), first, last, salts }))
                    .await?;
                tracing::warn!(ledger = %self.replica.ledger, first, last, %receiver, "a partner has signed a false receipt");
                let finding = Finding::failed(Check::FalseReceipt, Subject::Partner(receiver.clone()));
                self.node.findings().raise(finding.on(self.replica.ledger).with("offsets", format!("{first}-{last}")));
                "false"
            }
        };
        counter!("waybill_receipts_checked_total", "result" => result).increment(1);
        Ok(())
    }

    /// Whether a receipt has the right offsets and salts. `None` if that can no longer be determined.
    async fn is_true(&self, receiver: &OrgId, receive: &Receive, entries: &[Arc<BatchEntry>]) -> Option<bool> {
        let reader = &self.replica.reader;
        let org = self.node.org();
        // Check this after the entries were read, since the batches may have been deleted in between.
        if receive.first < reader.log_start_offset() || reader.erasures().touch(receive.first, receive.last) {
            return None;
        }
        // Connectors of every release sign for whole, consecutive batches of one sender.
        let is_well_formed = (entries.first()?.base_offset, entries.last()?.last_offset())
            == (receive.first, receive.last)
            && entries.iter().all(|entry| entry.sender == *org && !entry.is_marker());
        if !is_well_formed {
            return Some(false);
        }
        if entries.iter().any(|entry| entry.is_discarded()) {
            return None;
        }
        let config = reader.config()?;
        let permits =
            entries.iter().map(|entry| authorise_sender(&config, org, entry).ok()).collect::<Option<Vec<_>>>()?;
        let _turn = READING.acquire().await;
        self.connector.check_receive(receiver, &permits, &receive.salts, Instant::now() + TIMEOUT).await
    }

    /// The entries in a range, up to as many as a receipt can cover, if this node holds the first of our batches among
    /// them.
    fn ours_among(&self, first: Offset, last: Offset) -> Result<Option<Vec<Arc<BatchEntry>>>, ReadError> {
        let mut entries = Vec::new();
        let mut pages = self.replica.reader.pages(first..=last).page_size(ENTRIES_PER_LOOKUP);
        while !pages.has_reached_end() && entries.len() < BATCHES_PER_RECEIVE_MAX {
            let Some(page) = pages.next() else { return Ok(None) };
            entries.extend(page?);
        }
        let ours = entries.iter().find(|entry| entry.sender == *self.node.org() && !entry.is_marker());
        Ok(ours.is_some_and(|entry| self.connector.holds(entry)).then_some(entries))
    }
}
