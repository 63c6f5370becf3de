//! Decides which shortcomings of a file's delivery an alert can account for.
//!
//! Alerts name no files, and a repeated alert is only counted. So each count excuses one version of a file. The alert
//! must be able to refer to that version, and it excuses only the kind of lapse that it reports.

use std::collections::BTreeMap;

use super::{OnExisting, Sender, Transfer};

/// These report a delay. They excuse nothing, since every fault is over before the verdict.
const DELAYS: [&str; 4] = ["file-open", "source-paused", "source-skipped", "sink-paused"];

/// How a version falls short of the promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lapse {
    /// It has not arrived.
    Missing,
    /// Its beginning has arrived as a file of its own.
    Partial,
    /// A later version has arrived before it.
    Late,
}

/// A topic's alerts, and the versions for which they have been used.
pub(super) struct Excuses<'a> {
    transfer: &'a Transfer,
    used: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> Excuses<'a> {
    pub fn new(transfer: &'a Transfer) -> Self {
        Excuses { transfer, used: BTreeMap::new() }
    }

    /// Uses an alert for this lapse of a version, if one is left.
    pub fn claim(&mut self, lapse: Lapse, index: usize) -> bool {
        for (kind, count) in &self.transfer.alerts {
            if !self.reports(kind, lapse, index) {
                continue;
            }
            let used = self.used.entry(kind).or_default();
            if used.contains(&index) {
                return true;
            }
            if used.len() < *count {
                used.push(index);
                return true;
            }
        }
        false
    }

    /// Whether the workload can have given cause for an alert. Its names are safe, and it stays within retention and
    /// budgets, so there is none for `sink-refused`, `file-expired` or `file-missed`.
    pub fn has_cause(&self, kind: &str) -> bool {
        let lapses = [Lapse::Missing, Lapse::Partial, Lapse::Late];
        let concerns = |index| lapses.iter().any(|lapse| self.reports(kind, *lapse, index));
        DELAYS.contains(&kind) || (0..self.transfer.versions.len()).any(concerns)
    }

    fn reports(&self, kind: &str, lapse: Lapse, index: usize) -> bool {
        let transfer = self.transfer;
        let is_superseded = transfer.is_superseded(index);
        let is_in_place = matches!(transfer.sender, Sender::Keep | Sender::Move | Sender::Delete);
        let has_grown = transfer.versions[index].unseen_pause_bytes.is_some();
        match (kind, lapse) {
            ("file-replaced", Lapse::Missing) => is_superseded && transfer.on_existing == OnExisting::Unset,
            ("file-withdrawn", Lapse::Missing) => is_superseded && is_in_place,
            // The source withdraws a grown file if the partner's signature for its beginning is still on the way.
            ("file-grew" | "file-withdrawn", Lapse::Partial | Lapse::Late) => has_grown,
            ("file-stuck", Lapse::Late) => true,
            _ => false,
        }
    }
}
