//! Replaces our copies of rewritten batches. A copy of a partner's batch is removed only if the new payload passes the
//! [check](super::check). Otherwise our consumers keep getting the old copy.
//!
//! On a lazy topic the new payload is not pulled, so there is nothing to check. The copy is removed, as if we had never
//! pulled it.

use super::batches::{ENTRIES_AT_ONCE, TIMEOUT};
use super::check::{Check, Verdict};
use super::{CleanError, Log};
use crate::holds;
use crate::payloads::{at_once, canonical};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tokio::time::Instant;
use waybill_connector::DeliverError;
use waybill_ledger::contract::Grant;
use waybill_ledger::findings::{self, Finding, Subject};
use waybill_ledger::partition::Entry;
use waybill_tasks::spawn_blocking;
use waybill_types::{NodeId, Offset};

/// One walk over rewritten batches, in the order of their offsets.
struct Replacing<'a> {
    log: Log<'a>,
    check: Check,
    /// Connectors that did not answer in time: they are not asked again.
    away: HashSet<NodeId>,
    postponed: Vec<Offset>,
}

impl Log<'_> {
    /// Replaces the batches that begin at these offsets. Returns those that have to be tried again.
    pub(super) async fn replace(self, batches: BTreeSet<Offset>) -> Result<Vec<Offset>, CleanError> {
        let mut replacing = Replacing { log: self, check: self.check(), away: HashSet::new(), postponed: Vec::new() };
        for offsets in Vec::from_iter(batches).chunks(ENTRIES_AT_ONCE) {
            let mut entries = Vec::new();
            for offset in offsets {
                let is_rewritten = |entry: &Arc<Entry>| entry.base_offset == *offset && !entry.former().is_empty();
                entries.extend(
                    self.replica.reader.entry_at(*offset)?.filter(is_rewritten).filter(|entry| self.is_live(entry)),
                );
            }
            while !entries.is_empty() {
                let rest = entries.split_off(at_once(&entries));
                replacing.take(std::mem::replace(&mut entries, rest)).await?;
                if replacing.check.is_full() {
                    replacing.decide().await?;
                }
            }
        }
        replacing.decide().await?;
        Ok(replacing.postponed)
    }

    /// Removes the replaced payloads of these batches, but not those that the organisation has to keep.
    pub(super) async fn remove_former(self, mut batches: Vec<Arc<Entry>>) -> Result<(), CleanError> {
        let erasures = self.replica.reader.erasures();
        batches.retain(|entry| !self.keeps_erased || erasures.newest_in(entry) == 0);
        self.connector.remove_former(&batches).await?;
        Ok(())
    }

    fn check(self) -> Check {
        let now_ms = self.node.clock().now_ms();
        let expired_ms = self.compaction().map(|settings| now_ms.saturating_sub(settings.delete_retention_ms));
        Check::new(self.replica.reader.erasures(), expired_ms)
    }
}

impl Replacing<'_> {
    async fn take(&mut self, entries: Vec<Arc<Entry>>) -> Result<(), CleanError> {
        let log = self.log;
        let (mut own, mut unreadable, mut grants) = (Vec::new(), Vec::new(), Vec::new());
        let pulls_ahead = holds::pulls_ahead(log.node, log.replica);
        let is_lazy = holds::pulls_lazily(log.node, log.replica.ledger);
        for entry in entries {
            match log.grant(&entry).filter(|_| pulls_ahead || entry.sender == *log.node.org()) {
                Some(grant) if entry.sender == *log.node.org() => {
                    // Each of our nodes keeps a copy of the batches that our other nodes accepted.
                    log.connector.announce(&grant);
                    own.push(entry);
                }
                Some(_) if self.away.contains(&entry.send.connector) => self.postponed.push(entry.base_offset),
                Some(grant) => grants.push(grant),
                // We get no replacement, or do not pull one, but erased records must still be removed.
                None if is_lazy || log.replica.reader.erasures().newest_in(&entry) > 0 => unreadable.push(entry),
                None => self.postponed.push(entry.base_offset),
            }
        }
        log.remove_former(unreadable).await?;
        self.accept(own).await?;
        self.compare(grants).await
    }

    /// Pulls the new payloads of partners' batches, and passes them to the check with our copies.
    async fn compare(&mut self, grants: Vec<Grant>) -> Result<(), CleanError> {
        let Log { node, connector, replica, .. } = self.log;
        let mut pairs = Vec::new();
        for (grant, replacement) in grants.iter().zip(connector.replacements(&grants, Instant::now() + TIMEOUT).await) {
            let entry = grant.entry();
            match replacement {
                Ok(Some(pair)) if pair.current.commitment() == entry.send.commitment => {
                    pairs.push((entry.clone(), pair))
                }
                // The rewrite may have overtaken our first pull.
                Ok(None) if node.looks_after(replica.ledger) => _ = connector.announce(grant),
                Ok(None) => {}
                failed => {
                    if matches!(failed, Err(DeliverError::Late { .. })) {
                        self.away.insert(entry.send.connector);
                    }
                    self.postponed.push(entry.base_offset);
                }
            }
        }
        let mut check = std::mem::take(&mut self.check);
        // Read after the entries: it has every erasure that their rewrites follow.
        check.erasures = replica.reader.erasures();
        let comparing = spawn_blocking("cleaner", move || {
            for (entry, pair) in pairs {
                check.compare(entry, canonical(&pair.former).ok().zip(canonical(&pair.current).ok()));
            }
            check
        });
        self.check = comparing.await?;
        Ok(())
    }

    /// Ends the check of the batches that were compared so far.
    async fn decide(&mut self) -> Result<(), CleanError> {
        let log = self.log;
        let mut check = std::mem::replace(&mut self.check, log.check());
        if let Some(from) = check.needs_log_from() {
            check = log.all_batches(from..log.replica.reader.high_watermark()).fold(check, Check::read).await?;
        }
        let mut accepted = Vec::new();
        for (entry, verdict) in check.verdicts(!self.postponed.is_empty()) {
            match verdict {
                Verdict::Accept => accepted.push(entry),
                Verdict::Postpone => self.postponed.push(entry.base_offset),
                Verdict::Refuse if !log.is_live(&entry) => {}
                Verdict::Refuse => {
                    metrics::counter!("waybill_cleaner_refused_batches_total", "sender" => entry.sender.to_string())
                        .increment(1);
                    tracing::error!(ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender,
                        "a rewritten batch differs in more than replaced or erased records; our earlier copy stays, and is served here");
                    let finding = Finding::failed(findings::Check::BadRewrite, Subject::Partner(entry.sender.clone()));
                    log.node.findings().raise(finding.on(entry.ledger).with("offset", entry.base_offset));
                }
            }
        }
        self.accept(accepted).await
    }

    /// Removes our earlier copies of these batches, each once its new payload is durable here.
    async fn accept(&mut self, entries: Vec<Arc<Entry>>) -> Result<(), CleanError> {
        let mut stored = Vec::new();
        let mut is_stored = true;
        for entry in entries {
            // In order, so that a tombstone is not removed before the value that it deletes. Earlier copies of our own
            // batches are never served.
            is_stored = (is_stored || entry.sender == *self.log.node.org())
                && self.log.connector.has(&entry.sender, entry.send.commitment).await?;
            if is_stored {
                stored.push(entry);
            } else {
                self.postponed.push(entry.base_offset);
            }
        }
        self.log.remove_former(stored).await
    }
}
