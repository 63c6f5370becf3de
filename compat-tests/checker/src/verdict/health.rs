//! Checks that no honest node is accused, panics or stays stuck.

use super::answers::Alert;
use super::signatures::{ARCHIVE_INCOMPLETE, RECEIPT_LOST};
use super::{Node, Verdict};
use crate::finding::{Finding, Kind};
use crate::history::History;
use crate::lapses::{Cause, NO_ROOM_ALERTS};

const HALTED_REPLICAS: &str = "waybill_replicas_halted_total";

impl Verdict<'_> {
    /// Every node is ready.
    pub(super) fn check_readiness(&mut self) -> Vec<Finding> {
        let unready = self.setup.nodes.iter().filter_map(|node| self.page(*node, "/readyz").err());
        unready.map(|finding| Kind::Stuck.at(finding.detail)).collect()
    }

    /// The workload has got on, no replica has halted, and no node has panicked or raised an alert without cause.
    pub(super) fn check_health(&mut self) -> Vec<Finding> {
        let history = self.network.history();
        let stuck_logs = history.logs.iter().filter(|log| log.is_stuck).map(|log| log.topic.name);
        let stuck_folders = history.folders.iter().filter(|folder| folder.sent() == 0).map(|folder| folder.topic);
        let mut findings =
            Vec::from_iter(Kind::Stuck.among("topics that take no changes", stuck_logs.chain(stuck_folders)));
        for node in &self.setup.nodes {
            findings.extend(self.check_node(*node, &history).unwrap_or_else(|finding| vec![finding]));
        }
        for (node, log) in self.network.logs() {
            let panics = log.lines().filter(|line| line.contains("panicked"));
            findings.extend(Kind::Panic.among(format!("in the log of {node}"), panics));
        }
        findings
    }

    fn check_node(&mut self, node: Node, history: &History) -> Result<Vec<Finding>, Finding> {
        let mut alerts = self.alerts(node)?;
        alerts.retain(|alert| !has_cause(alert, node.organisation, history));
        // All nodes of an organisation list the same alerts, and equal findings are noted once.
        let accusation = |Alert { kind, topic, rest }: &Alert| {
            Kind::Accused.at(format!("{kind} about {topic:?} at {}: {}", node.organisation, serde_json::json!(rest)))
        };
        let mut findings = Vec::from_iter(alerts.iter().map(accusation));
        let metrics = self.page(node, "/metrics")?;
        let halted = metrics.lines().filter(|line| line.starts_with(HALTED_REPLICAS) && !line.ends_with(" 0"));
        findings.extend(Kind::Stuck.among(format!("replicas have halted at {}", node.name), halted));
        Ok(findings)
    }
}

/// Whether the manual announces an alert for something that the run has done.
fn has_cause(alert: &Alert, organisation: &str, history: &History) -> bool {
    let mut topics = history.logs.iter().filter(|log| alert.is_about(log));
    let mut lapses = history.lapses.iter().filter(|lapse| lapse.organisation == organisation);
    match alert.kind.as_str() {
        kind if history.expected_alerts.contains(&kind) => true,
        kind if NO_ROOM_ALERTS.contains(&kind) => lapses.any(|lapse| lapse.cause == Cause::NoRoom),
        // A node cannot store a renewed certificate on a full disk.
        "certificate-expires" => lapses.any(|lapse| lapse.cause == Cause::NoRoom),
        // The lost disk may have had the only copy of what the archive had yet to write.
        ARCHIVE_INCOMPLETE => lapses.any(|lapse| lapse.cause == Cause::LostDisk),
        // A reader without access cannot pull again what it has signed for since its backup.
        "lost-payload" => {
            lapses.any(|lapse| lapse.cause == Cause::LostDisk) && topics.any(|log| log.has_lost_access(organisation))
        }
        // A run repeats a backup that is incomplete while batches are rewritten, and takes none while years pass.
        "backup-failed" | "backup-overdue" => true,
        // An owner admits a restored core's node only once its operator has let it follow the takeover.
        "unordered" => history.expected_alerts.contains(&"longer-history") && !alert.blames_somebody(),
        // A pull may be under way when access ends.
        "denied-pull" => topics.any(|log| log.has_revocations()),
        RECEIPT_LOST => topics.any(|log| log.is_deleted),
        _ => false,
    }
}
