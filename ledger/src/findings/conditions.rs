//! This module says which findings are about a condition, and lets their sources say when one has ended.
//!
//! The code that raises such a finding also keeps a [`Watch`], which the gateway asks about each alert that is not
//! over. A watch answers from the present state, and not from what it has raised, so it also ends the alerts from
//! before a restart. While nobody watches, or the watcher cannot tell, an alert stays as it is.

use super::{Check, Finding, Findings};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

/// Whose condition a finding is about, which decides who may say that it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The condition has ended once every node that found it says so, or has left the organisation.
    OfNode,
    /// The condition is the same at all nodes, so the leader of the organisation's ledger decides.
    OfOrganisation,
}

impl Check {
    /// Says whose condition this check is about. `None` means that it is about a past event, which nothing ends.
    pub fn condition(self) -> Option<Condition> {
        match self {
            Check::BackupFailed
            | Check::BackupOverdue
            | Check::CertificateExpires
            | Check::ClockDiffers
            | Check::DeadLettersWait
            | Check::FileOpen
            | Check::LostPayload
            | Check::NotStored
            | Check::OverBudget
            | Check::ReceiptArchivePaused
            | Check::ReloadRefused
            | Check::ReplicaHalted
            | Check::SinkPaused
            | Check::SourceDeclined
            | Check::SourcePaused
            | Check::SourceSkipped
            | Check::SourceUnread
            | Check::TimeStampDelayed
            | Check::TwoSuccessors
            | Check::Unordered => Some(Condition::OfNode),
            Check::FeedLow
            | Check::FeedSilent
            | Check::ForgottenMember
            | Check::MemberNearLimit
            | Check::MemberOverLimit
            | Check::NameHidden
            | Check::NameSuspended => Some(Condition::OfOrganisation),
            _ => None,
        }
    }
}

impl Finding {
    /// Says whose condition this finding is about. `None` means that it is about a past event.
    pub fn condition(&self) -> Option<Condition> {
        Check::ALL.iter().find(|check| check.kind() == self.kind)?.condition()
    }
}

type HasEnded = dyn Fn(&Finding) -> bool + Send + Sync;

/// Answers for the conditions of some checks, until it is dropped.
#[derive(derive_more::Debug)]
#[debug("Watch(..)")]
#[must_use = "a watch ends when it is dropped"]
pub struct Watch {
    _has_ended: Arc<HasEnded>,
}

/// The references are weak, since a watcher often holds the node that owns these findings.
#[derive(Default)]
pub(super) struct Watches(Mutex<Vec<(Check, Weak<HasEnded>)>>);

impl Findings {
    /// Starts to answer for the findings of these checks. `has_ended` must read only memory, and must return false if
    /// it cannot tell yet, or if the finding is another watcher's.
    pub fn watch(&self, checks: &[Check], has_ended: impl Fn(&Finding) -> bool + Send + Sync + 'static) -> Watch {
        debug_assert!(checks.iter().all(|check| check.condition().is_some()), "a past event cannot end");
        let has_ended: Arc<HasEnded> = Arc::new(has_ended);
        let mut watches = self.0.watches.0.lock();
        watches.retain(|(_, watch)| watch.strong_count() > 0);
        watches.extend(checks.iter().map(|check| (*check, Arc::downgrade(&has_ended))));
        Watch { _has_ended: has_ended }
    }

    /// Whether a watcher on this node knows that a finding's condition has ended.
    pub fn has_ended(&self, finding: &Finding) -> bool {
        let watches = self.0.watches.0.lock();
        let of_kind = watches.iter().filter(|(check, _)| check.kind() == finding.kind);
        let watchers = Vec::from_iter(of_kind.filter_map(|(_, watch)| watch.upgrade()));
        // A watcher takes locks of its own, under which other tasks may start a watch.
        drop(watches);
        watchers.iter().any(|has_ended| has_ended(finding))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::Subject;

    #[test]
    fn a_condition_has_ended_only_while_a_watcher_of_its_kind_says_so() {
        let findings = Findings::default();
        let paused = |check, path| Finding::failed(check, Subject::Topic).with("path", path);
        assert!(!findings.has_ended(&paused(Check::SinkPaused, "/in")));
        let watch = findings.watch(&[Check::SinkPaused], |finding| finding.has("path", "/in"));
        assert!(findings.has_ended(&paused(Check::SinkPaused, "/in")));
        assert!(!findings.has_ended(&paused(Check::SinkPaused, "/copy")));
        assert!(!findings.has_ended(&paused(Check::SourcePaused, "/in")));
        drop(watch);
        assert!(!findings.has_ended(&paused(Check::SinkPaused, "/in")));
    }

    #[test]
    fn the_manual_marks_exactly_the_conditions() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/alerts.md")).unwrap();
        for check in Check::ALL {
            let is_marked = manual.contains(&format!("| `{}`\u{2020} |", check.kind()));
            assert_eq!(is_marked, check.condition().is_some(), "{check:?}");
        }
    }
}
