//! Checks that every node of an owner goes by what its operator has decided, whoever was restored meanwhile.
//!
//! What partners know of those decisions shows when the verdict reads their topics.

use super::Verdict;
use super::answers::Declaration;
use crate::finding::{Finding, Kind};
use crate::history::Log;

impl Verdict<'_> {
    /// No confirmed creation, deletion, new partition, retention or revocation is undone.
    pub(super) fn check_decisions(&mut self) -> Vec<Finding> {
        let history = self.network.history();
        let mut findings = Vec::new();
        for node in &self.setup.nodes {
            // An operator that has given up does not know whether its last act has taken effect.
            let own = Vec::from_iter(history.logs.iter().filter(|log| log.owner == node.organisation && !log.is_stuck));
            if own.is_empty() {
                continue;
            }
            findings.extend(match self.declaration(*node) {
                Ok(declared) => {
                    let undone = own.into_iter().filter_map(|log| what_is_undone(log, &declared));
                    Kind::Undone.among(format!("decisions at {}", node.name), undone)
                }
                Err(finding) => Some(finding),
            });
        }
        findings
    }
}

/// Describes the first way in which a node's view of its own topic differs from the topic's history.
fn what_is_undone(log: &Log, declared: &Declaration) -> Option<String> {
    let name = log.topic.name;
    let topic = match declared.topic.iter().find(|topic| topic.name == name) {
        Some(_) if log.is_deleted => return Some(format!("{name} is there again")),
        Some(topic) => topic,
        None => return (!log.is_deleted).then(|| format!("{name} is gone")),
    };
    if topic.partitions != log.partitions {
        return Some(format!("{name} has {} of {} partitions", topic.partitions, log.partitions));
    }
    let retention = topic.settings.get("retention.ms");
    if let Some(decided_ms) = log.retention_ms.filter(|decided_ms| retention != Some(&decided_ms.to_string())) {
        return Some(format!("{name} has the retention {retention:?}, and not {decided_ms}"));
    }
    let mut granted = declared.partner.iter().filter(|partner| partner.grant.iter().any(|grant| grant.topics == name));
    let revoked = granted.find(|partner| log.is_revoked(&partner.name))?;
    Some(format!("{} may read {name} again", revoked.name))
}
