//! Compares what an importer has taken with what the writer has finished.

use std::collections::BTreeSet;

use super::excuses::{Excuses, Lapse};
use super::{Import, OnExisting, Sender, Transfer, Version};
use crate::finding::{Finding, Kind};

impl Transfer {
    /// Every way in which the promise is broken, if nothing more arrives.
    pub fn judge(&self) -> Vec<Finding> {
        let mut judge =
            Judge { transfer: self, excuses: Excuses::new(self), arrived: Vec::new(), findings: Vec::new() };
        judge.check_whole_and_once();
        judge.check_all_arrived();
        judge.check_order();
        judge.check_originals();
        judge.check_alerts();
        judge.findings
    }
}

struct Judge<'a> {
    transfer: &'a Transfer,
    excuses: Excuses<'a>,
    /// The indexes of the versions that have arrived whole, in the order of their arrival.
    arrived: Vec<usize>,
    findings: Vec<Finding>,
}

impl Judge<'_> {
    fn check_whole_and_once(&mut self) {
        let Transfer { topic, versions, imports, on_existing, .. } = self.transfer;
        let mut begun = BTreeSet::new();
        for import in imports {
            let named = (0..versions.len()).filter(|index| has_name_of(import, &versions[*index], *on_existing));
            let (equal, others): (Vec<_>, Vec<_>) = named.partition(|index| versions[*index].content == import.content);

            if let Some(&index) = equal.iter().find(|index| !self.arrived.contains(index)) {
                self.arrived.push(index);
            } else if let Some(&index) = equal.last() {
                self.report(Kind::Misplaced, index, &format!("has arrived once more, as {}", import.name));
            } else if let Some(&index) = others.iter().find(|index| is_unseen_part_of(import, &versions[**index])) {
                if !begun.insert(index) || self.arrived.contains(&index) {
                    self.report(Kind::Misplaced, index, "has arrived in part, after an earlier delivery");
                } else if !self.excuses.claim(Lapse::Partial, index) {
                    self.report(Kind::Incomplete, index, "has arrived in part, and no alert says so");
                }
            } else {
                let Import { name, content } = import;
                let detail =
                    format!("{topic}: {name} has arrived with {} bytes, and is no finished file", content.len());
                self.findings.push(Kind::Incomplete.at(detail));
            }
        }
    }

    fn check_all_arrived(&mut self) {
        for index in 0..self.transfer.versions.len() {
            let may_be_skipped = self.transfer.on_existing == OnExisting::Replace && self.transfer.is_superseded(index);
            if !self.arrived.contains(&index) && !may_be_skipped && !self.excuses.claim(Lapse::Missing, index) {
                self.report(Kind::Lost, index, "has not arrived, and no alert says so");
            }
        }
    }

    fn check_order(&mut self) {
        let versions = &self.transfer.versions;
        for position in 0..self.arrived.len() {
            let index = self.arrived[position];
            let ahead: Vec<usize> = self.arrived[..position].iter().copied().filter(|other| *other > index).collect();
            let Some(&first) = ahead.first() else { continue };

            if ahead.contains(&(index + 1)) && versions[index + 1].is_trigger {
                self.report(Kind::Misplaced, index, "has arrived after its trigger");
            } else if ahead.iter().any(|other| versions[*other].name == versions[index].name) {
                self.report(Kind::Misplaced, index, "has arrived after a newer version");
            } else if !self.excuses.claim(Lapse::Late, index) {
                let lapse = format!("has arrived after {}, and no alert says so", versions[first].name);
                self.report(Kind::Misplaced, index, &lapse);
            }
        }
    }

    /// No alert excuses a deletion.
    fn check_originals(&mut self) {
        let transfer = self.transfer;
        for (index, version) in transfer.versions.iter().enumerate() {
            let must_be_left = match transfer.sender {
                Sender::Keep | Sender::Copy => !transfer.is_superseded(index),
                Sender::Move => true,
                Sender::Delete => !self.arrived.contains(&index),
                Sender::Command => false,
            };
            if version.is_removed_early {
                self.report(Kind::Destroyed, index, "was removed from the source before the partner could have it");
            } else if must_be_left && !transfer.originals.contains(&version.content) {
                self.report(Kind::Destroyed, index, "is no longer at the sender");
            }
        }
    }

    fn check_alerts(&mut self) {
        let Transfer { topic, alerts, .. } = self.transfer;
        for kind in alerts.keys().filter(|kind| !self.excuses.has_cause(kind)) {
            self.findings.push(Kind::Accused.at(format!("{topic}: nothing has given cause for the alert {kind}")));
        }
    }

    fn report(&mut self, kind: Kind, index: usize, lapse: &str) {
        let topic = &self.transfer.topic;
        let Version { name, content, .. } = &self.transfer.versions[index];
        self.findings.push(kind.at(format!("{topic}: {name} (file {index}, {} bytes) {lapse}", content.len())));
    }
}

fn has_name_of(import: &Import, version: &Version, on_existing: OnExisting) -> bool {
    let (stem, extension) = version.name.split_at(version.name.rfind('.').unwrap_or(version.name.len()));
    let inserted = import.name.strip_prefix(stem).and_then(|rest| rest.strip_suffix(extension)?.strip_prefix('.'));
    let is_numbered = inserted.is_some_and(|number| number.parse::<u64>().is_ok());
    import.name == version.name || (on_existing == OnExisting::Number && is_numbered)
}

fn is_unseen_part_of(import: &Import, version: &Version) -> bool {
    version.unseen_pause_bytes.is_some_and(|length| import.content == version.content[..length])
}
