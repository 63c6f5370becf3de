//! Tells the node's operators of the checks that fail on one ledger.

use waybill_ledger::findings::{Check, Finding, Findings, Subject};
use waybill_ledger::partition::Applied;
use waybill_pbft::Evidence;
use waybill_types::{LedgerId, NodeId, Outcome, Rejection};

/// For this long after a partition's configuration or epoch has changed, honest nodes may still submit what the old one
/// allowed.
const SETTLING_MS: u64 = 30_000;

/// Turns what a replica sees into findings.
#[derive(Debug)]
pub(super) struct Checks {
    ledger: LedgerId,
    node: NodeId,
    findings: Findings,
    /// When the last change of the configuration has settled, in the ledger's time.
    settled_at_ms: u64,
    /// When the last change of epoch has settled. Until then, honest reports may be rejected, because the new epoch may
    /// lack their request's signer or have other rules. A former replica's vote may be rejected too.
    epoch_settled_at_ms: u64,
}

impl Checks {
    pub(super) fn new(ledger: LedgerId, node: NodeId, findings: Findings) -> Self {
        Checks { ledger, node, findings, settled_at_ms: 0, epoch_settled_at_ms: 0 }
    }

    /// Restarts the settling periods at `time_ms`, after a start or a cut: any block up to that time may have changed
    /// the configuration or the epoch.
    pub(super) fn on_unseen_blocks(&mut self, time_ms: u64) {
        self.epoch_settled_at_ms = time_ms + SETTLING_MS;
        if self.ledger != LedgerId::SYSTEM {
            self.settled_at_ms = time_ms + SETTLING_MS;
        }
    }

    pub(super) fn on_block(&mut self, applied: &Applied) {
        let height = applied.header.height;
        let time_ms = applied.header.time_ms;
        for txn in &applied.contradicted {
            let finding = self.failed(Check::TxnContradicted, Subject::Topic).with("block", height);
            self.findings.raise(finding.with("organisation", &txn.org).with("producer id", txn.producer_id));
        }
        if applied.config_changed && self.ledger != LedgerId::SYSTEM {
            self.settled_at_ms = time_ms + SETTLING_MS;
        }
        let is_settled = time_ms >= self.settled_at_ms;
        let is_epoch_settled = time_ms >= self.epoch_settled_at_ms;
        for (envelope, _, outcome) in applied.answers() {
            let Outcome::Rejected(rejection) = outcome else { continue };
            let check = match rejection {
                Rejection::NotAuthorised if is_settled && is_epoch_settled => Check::DeniedEntry,
                Rejection::ContractChanged | Rejection::NotSealed if is_settled => Check::WrongContract,
                Rejection::NotRequested if is_epoch_settled => Check::UnrequestedDelivery,
                _ => continue,
            };
            self.findings.raise(self.failed(check, Subject::Node(envelope.origin)).with("block", height));
        }
        if applied.next_membership.is_some() {
            self.epoch_settled_at_ms = time_ms + SETTLING_MS;
        }
    }

    pub(super) fn on_equivocation(&self, accused: NodeId, evidence: &Evidence) {
        let finding = self.failed(Check::Equivocation, Subject::Node(accused)).with("vote", evidence.kind);
        let finding = finding.with("view", evidence.view).with("sequence", evidence.sequence);
        self.findings.raise(finding.with("first digest", evidence.first.0).with("second digest", evidence.second.0));
    }

    pub(super) fn on_invalid_message(&self, sender: NodeId, what: &str) {
        self.findings.raise(self.failed(Check::InvalidMessage, Subject::Node(sender)).with("message", what));
    }

    pub(super) fn on_halt(&self, reason: &str) {
        self.findings.raise(self.failed(Check::ReplicaHalted, Subject::Node(self.node)).with("reason", reason));
    }

    fn failed(&self, check: Check, subject: Subject) -> Finding {
        Finding::failed(check, subject).on(self.ledger)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waybill_ledger::partition::ExecutedEnvelope;
    use waybill_types::envelope::EnvelopeHeader;
    use waybill_types::{ClusterId, Digest, Header, Membership, TopicId};

    const LEDGER: LedgerId = LedgerId { topic: TopicId([7; 16]), partition: 0 };

    /// A block with one rejected entry of node 3.
    fn block(time_ms: u64, config_changed: bool, rejection: Rejection) -> Applied {
        let zero = Digest::ZERO;
        let envelope = EnvelopeHeader {
            cluster: ClusterId(zero),
            origin: NodeId(3),
            incarnation: 1,
            number: 0,
            count: 1,
            root: zero,
        };
        Applied {
            header: Header {
                ledger: LEDGER,
                height: 2,
                previous: zero,
                body: zero,
                time_ms,
                next_offset: 0,
                tree_size: 1,
                tree_root: zero,
            },
            outcomes: vec![Outcome::Rejected(rejection)],
            envelopes: vec![ExecutedEnvelope { header: envelope, outcomes: 0..1, wasted_bytes: 0, overhead_bytes: 0 }],
            skipped: Vec::new(),
            entries: Vec::new(),
            contradicted: Vec::new(),
            config_changed,
            system: Vec::new(),
            checkpoint: None,
            next_membership: None,
        }
    }

    #[test]
    fn what_an_old_configuration_allowed_is_no_finding_just_after_a_change() {
        let findings = Findings::default();
        let mut checks = Checks::new(LEDGER, NodeId(1), findings.clone());
        for (block, expected) in [
            (block(0, true, Rejection::NotAuthorised), None),
            (block(1, false, Rejection::NotRequested), Some(Check::UnrequestedDelivery)),
            (block(SETTLING_MS - 1, false, Rejection::ContractChanged), None),
            (block(SETTLING_MS, false, Rejection::ContractChanged), Some(Check::WrongContract)),
            (block(SETTLING_MS, false, Rejection::NotAuthorised), Some(Check::DeniedEntry)),
            (block(SETTLING_MS, false, Rejection::OutOfOrderSequence), None),
        ] {
            checks.on_block(&block);
            let expected =
                expected.map(|check| Finding::failed(check, Subject::Node(NodeId(3))).on(LEDGER).with("block", 2));
            assert_eq!(findings.take().pop().map(|(finding, _)| finding), expected);
        }
    }

    #[test]
    fn a_restart_does_not_shorten_the_time_after_a_change() {
        let findings = Findings::default();
        let mut checks = Checks::new(LEDGER, NodeId(1), findings.clone());
        checks.on_unseen_blocks(5);
        for (time_ms, count) in [(SETTLING_MS + 4, 0), (SETTLING_MS + 5, 1)] {
            for rejection in [Rejection::NotAuthorised, Rejection::ContractChanged, Rejection::NotRequested] {
                checks.on_block(&block(time_ms, false, rejection));
                assert_eq!(findings.take().len(), count, "{rejection:?} at {time_ms} ms");
            }
        }
    }

    #[test]
    fn a_report_or_vote_that_was_under_way_when_an_epoch_ended_is_no_finding() {
        let findings = Findings::default();
        let mut checks = Checks::new(LEDGER, NodeId(1), findings.clone());
        let next_membership = Some(Membership { epoch: 2, members: Vec::new() }.into());
        checks.on_block(&Applied { next_membership, ..block(0, false, Rejection::OutOfOrderSequence) });
        for (time_ms, count) in [(SETTLING_MS - 1, 0), (SETTLING_MS, 1)] {
            for rejection in [Rejection::NotRequested, Rejection::NotAuthorised] {
                checks.on_block(&block(time_ms, false, rejection));
                assert_eq!(findings.take().len(), count, "{rejection:?} at {time_ms} ms");
            }
        }
    }
}
