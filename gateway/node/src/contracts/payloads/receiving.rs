//! Runs the `check` that a partner has declared for a batch, and records a refusal on the ledger if the batch fails.

use super::{Violation, check};
use crate::log_limiter::LogLimiter;
use crate::turns::{CONTRACTS, Share};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_consensus::node::Node;
use waybill_consensus::replica::SubmitError;
use waybill_ledger::findings::{Check, Finding, Subject};
use waybill_ledger::partition::BatchEntry;
use waybill_ledger::state_machine::RefuseReason;
use waybill_protocol::batch::Canonical;
use waybill_protocol::error::Refusal;
use waybill_sandbox::{Hook, Module};
use waybill_storage::hint::Hint;
use waybill_types::entry::Refuse;
use waybill_types::{Commitment, LedgerEntry, LedgerId, Offset, OrgId, Outcome};

/// Verdicts that are remembered, so that several consumers cost one check.
const VERDICTS_MAX: usize = 28_000;
/// Modules that stay compiled for the batches of replaced contracts.
const MODULES_MAX: usize = 16;
/// Refusals being submitted to ledgers. Any beyond this limit are submitted when their batch is read again.
const REFUSING_MAX: usize = 4096;
/// The head start of the node that looks after a partition, so that our other nodes do not submit the same refusal.
const HEAD_START: Duration = Duration::from_secs(3);
const BUSY_PAUSE: Duration = Duration::from_millis(200);

/// Checks the batches that a node receives.
pub struct Checker {
    node: Node,
    /// A rewrite gives a batch another payload, so that is part of the key.
    verdicts: Mutex<HashMap<(LedgerId, Offset, Commitment), bool>>,
    modules: Mutex<VecDeque<Module>>,
    refusing: Mutex<HashSet<(LedgerId, Offset)>>,
    logged: LogLimiter<OrgId>,
}

impl Checker {
    /// Creates the checker, of which a node has only one.
    pub fn new(node: Node) -> Arc<Self> {
        Arc::new(Checker {
            node,
            verdicts: Mutex::default(),
            modules: Mutex::default(),
            refusing: Mutex::default(),
            logged: LogLimiter::default(),
        })
    }

    /// Whether consumers may have `batch`, the copy of `entry` that was verified against `payload`.
    pub async fn passes(
        self: &Arc<Self>,
        entry: &Arc<BatchEntry>,
        payload: Commitment,
        batch: &Canonical,
    ) -> Result<bool, Refusal> {
        let Some(module) = self.module_for(entry).await? else { return Ok(true) };
        let known = self.verdicts.lock().get(&(entry.ledger, entry.base_offset, payload)).copied();
        let passes = match known {
            Some(passes) => passes,
            None => {
                let this = self.clone();
                let entry = entry.clone();
                let batch = batch.clone();
                CONTRACTS.run(self.share(&entry), move || this.judge(&module, &entry, payload, &batch)).await?
            }
        };
        if !passes {
            self.refuse(entry.ledger, entry.base_offset);
        }
        Ok(passes)
    }

    /// Returns the module whose `check` the batch has to pass, if any. Our own batches need none, because our gateways
    /// have checked them.
    pub(super) async fn module_for(self: &Arc<Self>, entry: &BatchEntry) -> Result<Option<Module>, Refusal> {
        let declared = entry.send.declaration.as_ref().filter(|_| entry.sender != *self.node.org());
        let Some((runtime, hash)) = declared.map(|declared| (declared.runtime, declared.module)) else {
            return Ok(None);
        };
        let module = match Module::in_use(runtime, hash) {
            Some(module) => module,
            None => {
                // Our copy of the system ledger may be behind the partition.
                let bytes =
                    self.node.global().system().modules().get(&hash).cloned().ok_or(Refusal::PayloadUnreachable)?;
                let this = self.clone();
                let load = move || Module::load(runtime, &bytes).inspect(|module| this.keep(module));
                CONTRACTS.run(self.share(entry), load).await?.map_err(|error| {
                    tracing::error!(%hash, %error, "an installed contract does not load");
                    Refusal::Internal
                })?
            }
        };
        Ok(module.has(Hook::Check).then_some(module))
    }

    fn share(&self, entry: &BatchEntry) -> Share {
        let system = self.node.global().system();
        Share::of(entry.ledger.topic, system.owner_of(entry.ledger.topic).unwrap_or(&entry.sender), self.node.org())
    }

    fn keep(&self, module: &Module) {
        let mut modules = self.modules.lock();
        modules.push_front(module.clone());
        modules.truncate(MODULES_MAX);
    }

    /// Runs the check, and caches the verdict. Caching happens here so that a check which outlasts one fetch still
    /// serves the next.
    fn judge(&self, module: &Module, entry: &BatchEntry, payload: Commitment, batch: &Canonical) -> bool {
        let key = (entry.ledger, entry.base_offset, payload);
        if let Some(passes) = self.verdicts.lock().get(&key) {
            return *passes;
        }
        let passes = check(module, batch, &mut 0).map_err(|violation| self.report(entry, violation)).is_ok();
        let mut verdicts = self.verdicts.lock();
        if verdicts.len() == VERDICTS_MAX {
            verdicts.clear();
        }
        verdicts.insert(key, passes);
        passes
    }

    fn report(&self, entry: &BatchEntry, violation: Violation) {
        // A contract's reason may quote the payload, which neither sealing nor erasure protects in a log.
        let reason = violation.redacted();
        let finding = Finding::failed(Check::FailedCheck, Subject::Partner(entry.sender.clone())).on(entry.ledger);
        self.node.findings().raise(finding.with("offset", entry.base_offset).with("reason", &reason));
        let Some(count) = self.logged.due(entry.sender.clone(), Instant::now()) else { return };
        tracing::warn!(ledger = %entry.ledger, offset = entry.base_offset, sender = %entry.sender, reason, count,
            "a partner's batch fails the contract's check, and is not delivered");
    }

    /// Records on the ledger that the organisation refuses a batch, unless the ledger already says so.
    pub fn refuse(self: &Arc<Self>, ledger: LedgerId, offset: Offset) {
        let mut refusing = self.refusing.lock();
        if refusing.len() < REFUSING_MAX && refusing.insert((ledger, offset)) {
            let this = self.clone();
            self.node.tasks().job("refusal", async move {
                this.ledger_refusal(ledger, offset).await;
                this.refusing.lock().remove(&(ledger, offset));
            });
        }
    }

    async fn ledger_refusal(&self, ledger: LedgerId, offset: Offset) {
        if !self.node.looks_after(ledger) {
            sleep(HEAD_START).await;
        }
        let org = self.node.org();
        while let Some(replica) = self.node.replica(ledger)
            && let refusers = replica.reader.failed_checks(offset).or_log("a refusal may be submitted twice")
            && refusers.is_none_or(|refusers| !refusers.contains_key(org))
        {
            let refuse = Refuse { to: org.clone(), offset, reason: RefuseReason::FailedCheck as u16 };
            match replica.submit(LedgerEntry::Refuse(refuse)) {
                Ok(executed) => {
                    if executed.await.is_ok_and(|executed| executed.outcome == Outcome::Recorded) {
                        metrics::counter!("waybill_contract_failed_checks_total").increment(1);
                    }
                    return;
                }
                Err(SubmitError::Busy) => sleep(BUSY_PAUSE).await,
                Err(error) => return tracing::debug!(%ledger, offset, %error, "a failed check was not submitted"),
            }
        }
    }
}
