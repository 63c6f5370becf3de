//! Keeps the connector's [`Tally`] of partners' payloads accurate.
//!
//! It also raises an alert when a partner runs out of room, and resumes pulling when there is room again.

use super::source::Source;
use super::{Partition, Reconciler, StepError, Work};
use crate::budgets;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use waybill_connector::{BySender, Removal, Tally};
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::organisation::partners::PartnerChange;
use waybill_types::{LedgerId, Offset, OrgId};

/// How long pulling ahead waits for fresh counts after a start, because a crash loses the last seconds of the saved
/// counts.
///
/// A node that needs longer to count holds so much that those seconds do not matter.
pub(super) const FIRST_COUNT_AWAITED: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const LOADING_TIMEOUT: Duration = Duration::from_secs(10);
/// After each ledger the count rests this many times as long, so it takes at most 5 % of the stores' time.
const REST: u32 = 19;
/// The shortest interval between alerts about a partner that stays without room.
const ALERT_EVERY: Duration = Duration::from_secs(600);

/// Counts every ledger after a start, and then those that have lost payloads.
pub(super) async fn run_counts(reconciler: Arc<Reconciler>) {
    let node = &reconciler.node;
    let tally = reconciler.connector.tally();
    let mut due: BTreeSet<_> = node.global().ledgers().into_iter().map(|(ledger, _)| ledger).collect();
    due.extend(node.replicas().iter().map(|replica| replica.ledger));
    due.retain(|ledger| *ledger != LedgerId::SYSTEM && !node.global().system().is_at_home(ledger.topic));
    loop {
        due.extend(tally.take_outdated());
        for ledger in std::mem::take(&mut due) {
            let began = Instant::now();
            if let Err(error) = reconciler.work(&Partition::new(ledger)).count().await {
                tracing::debug!(%ledger, %error, "partners' payloads cannot be counted now");
                due.insert(ledger);
            } else if began >= reconciler.counted_by {
                sleep(began.elapsed() * REST).await;
            }
        }
        reconciler.is_counted.send_replace(true);
        if due.is_empty()
            && budgets::owes_measurement(node)
            && node.global().system().rules().know_acceptance()
            && let Err(error) = budgets::change(node, PartnerChange::Measured((node.id(), tally.totals()))).await
        {
            tracing::debug!(%error, "what partners have at the upgrade is not recorded yet");
        }
        waybill_tasks::tick(LOOK_EVERY).await;
    }
}

/// Raises the alerts, resumes pulling when there is room again, and saves the counts.
pub(super) async fn run_alerts(reconciler: Arc<Reconciler>) {
    let tally = reconciler.connector.tally();
    let mut stopped = BTreeMap::new();
    let mut unstored = HashMap::<OrgId, u64>::new();
    let mut alerted = HashMap::<OrgId, Instant>::new();
    // Load the organisation ledger first, or we may not see a raised budget. A node that cannot reach the others goes
    // on without it.
    let _ = reconciler.node.organisation_barrier(LOADING_TIMEOUT).await;
    let watched = reconciler.clone();
    let _watch = reconciler.node.findings().watch(&[Check::OverBudget], move |finding| {
        let Subject::Partner(sender) = &finding.subject else { return false };
        !finding.has("limit", "partitions")
            && *watched.is_counted.borrow()
            && watched.connector.tally().room(sender) > 0
    });
    loop {
        waybill_tasks::tick(LOOK_EVERY).await;
        stopped.extend(tally.take_stopped());
        // An alert is over when its partner has room, so it must be raised again as soon as that is used up.
        alerted.retain(|sender, at| at.elapsed() < ALERT_EVERY && tally.room(sender) == 0);
        for (sender, ledger) in &stopped {
            // Even if there is room again, a consumer may have got a batch that is not signed for.
            let count = tally.unstored(sender);
            let has_unstored = unstored.insert(sender.clone(), count).unwrap_or(0) < count;
            if (has_unstored || tally.room(sender) == 0) && !alerted.contains_key(sender) {
                reconciler.node.findings().raise(reconciler.finding(sender, *ledger));
                alerted.insert(sender.clone(), Instant::now());
            }
        }
        if stopped.extract_if(.., |sender, _| tally.room(sender) > 0).count() > 0 {
            reconciler.hurry.send_replace(());
        }
        if let Err(error) = tally.save() {
            tracing::warn!(%error, "the counts of partners' payloads cannot be saved");
        }
    }
}

impl Reconciler {
    /// See [`FIRST_COUNT_AWAITED`].
    pub(super) async fn await_first_count(&self) {
        let mut is_counted = self.is_counted.subscribe();
        let _ = timeout_at(self.counted_by, is_counted.wait_for(|is_counted| *is_counted)).await;
    }

    fn finding(&self, sender: &OrgId, ledger: LedgerId) -> Finding {
        let stored = self.connector.tally().totals().get(sender).copied().unwrap_or(0);
        let (limit, remedy) = match budgets::bytes_max(&self.node, sender) {
            Some(budget) if stored >= budget => ("bytes", format!("waybill partner limit {sender} --bytes SIZE")),
            _ => ("disk", "add disk space".to_owned()),
        };
        Finding::failed(Check::OverBudget, Subject::Partner(sender.clone()))
            .on(ledger)
            .with("limit", limit)
            .with("stored_bytes", stored)
            .with("node", self.node.id())
            .with("remedy", format!("{remedy}, or waybill partner decline --drop"))
    }
}

impl Work<'_> {
    /// Counts the ledger's payloads that are in the inbox, without reading any, and corrects the tally.
    pub(super) async fn count(self) -> Result<(), StepError> {
        let before = self.connector.tally().of(self.ledger);
        if before.is_empty() && !self.may_have_copies()? {
            return Ok(());
        }
        let source = Source::of(self.node, self.ledger);
        let end = source.replica().map_or(Offset::MAX, |replica| replica.reader.log_end_offset());
        let first = self.connector.progress().removed.read(self.ledger)?.unwrap_or(0);
        let mut counted = BySender::new();
        for page in source.pages(first..end) {
            let page = page?;
            let sized = page.payloads.into_iter().zip(page.sizes_bytes);
            let (payloads, sizes): (Vec<Removal>, Vec<_>) =
                sized.filter(|(it, _)| it.sender != *self.node.org()).unzip();
            let found = self.connector.in_inbox(&payloads).await?;
            for ((payload, size_bytes), _) in payloads.into_iter().zip(sizes).zip(found).filter(|(_, found)| *found) {
                *counted.entry(payload.sender).or_default() += Tally::cost(size_bytes);
            }
        }
        self.connector.tally().correct(self.ledger, &before, counted);
        Ok(())
    }
}
