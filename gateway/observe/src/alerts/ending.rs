//! This module marks an alert as over when its condition has ended.
//!
//! It starts from the alerts on the organisation's ledger, and asks this node's
//! [watches](waybill_ledger::findings::Watch) about each. So it makes no difference whether the alert was raised before
//! a restart, or by a former leader.

use super::{Alert, Subject, write};
use std::collections::BTreeSet;
use std::time::Duration;
use waybill_ledger::findings::Condition;
use waybill_ledger::organisation::alerts::{AlertCommand, Ending};
use waybill_node::health::Monitor;
use waybill_node::ledgers::{Changes, Ledgers};
use waybill_types::NodeId;

const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Runs until the node stops.
pub(super) async fn run(ledgers: Ledgers, health: Monitor) {
    let mut system_changed = ledgers.consensus.system_changed();
    if system_changed.wait_for(|_| ledgers.system().rules().end_alerts()).await.is_err() {
        return;
    }
    health.serves_reads().await;
    let mut changes = Changes::of(&ledgers);
    let mut earlier = Vec::new();
    loop {
        waybill_tasks::tick(LOOK_EVERY).await;
        let is_lasting = |alert: &&Alert| alert.course.over_ms.is_none() && alert.finding.condition().is_some();
        let lasting = ledgers.organisation().alerts(|all| Vec::from_iter(all.iter().filter(is_lasting).cloned()));
        if lasting.is_empty() {
            changes.next().await;
            continue;
        }
        let judge = Judge::of(&ledgers, &health);
        let findings = ledgers.consensus.findings();
        let ending = |alert: &Alert| judge.ending(alert, findings.has_ended(&alert.finding));
        let endings = Vec::from_iter(lasting.iter().filter_map(ending));
        // Two looks in a row must agree. A sink, for example, counts as running from its start until its first write.
        let confirmed = Vec::from_iter(endings.iter().filter(|ending| earlier.contains(*ending)).cloned());
        earlier = endings;
        if confirmed.is_empty() {
            continue;
        }
        match write(&ledgers, AlertCommand::End((ledgers.now_ms(), confirmed))).await {
            Ok(over) => over.iter().for_each(|alert| tracing::info!(alert, "an alert is over")),
            Err(refusal) => tracing::debug!(?refusal, "the end of a condition is noted at the next look"),
        }
    }
}

/// This node, and what it may decide.
struct Judge {
    node: NodeId,
    /// Whether it speaks for the organisation. That takes a leader which is not behind with the other ledgers.
    leads: bool,
    /// The nodes that the organisation has now.
    ours: BTreeSet<NodeId>,
}

impl Judge {
    fn of(ledgers: &Ledgers, health: &Monitor) -> Self {
        let roster = ledgers.consensus.roster();
        let listed = roster.nodes_of(&ledgers.org).iter().map(|node| node.id);
        Judge {
            node: ledgers.node,
            leads: ledgers.consensus.organisation_status().current().leads() && health.is_current(),
            ours: listed.chain([ledgers.node]).collect(),
        }
    }

    /// Says for which nodes this one can end an alert. `has_ended` is what its own watches say.
    fn ending(&self, alert: &Alert, has_ended: bool) -> Option<Ending> {
        let seen_by = &alert.course.seen_by;
        let ending = |nodes| Ending { alert: alert.id, count: alert.count, nodes };
        // The ledger does not know who raised an alert before rules 0.5, unless the alert is about one of our nodes.
        let finders = match (alert.finding.condition()?, &alert.finding.subject) {
            (Condition::OfNode, _) if !seen_by.is_empty() => seen_by.clone(),
            (Condition::OfNode, Subject::Node(node)) if self.ours.contains(node) => [*node].into(),
            _ => return (self.leads && has_ended).then(|| ending(seen_by.clone())),
        };
        let is_done = |node: &NodeId| match *node == self.node {
            true => has_ended,
            false => self.leads && !self.ours.contains(node),
        };
        let done = BTreeSet::from_iter(finders.into_iter().filter(is_done));
        (!done.is_empty()).then(|| ending(done))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::{Check, Finding};
    use waybill_ledger::organisation::alerts::Course;

    /// The nodes for which node 1 of the nodes 1 to 3 ends an alert about node 2.
    fn ended(check: Check, seen_by: &[u32], leads: bool, has_ended: bool) -> Option<Vec<u32>> {
        let finding = Finding::failed(check, Subject::Node(NodeId(2)));
        let course = Course { seen_by: seen_by.iter().copied().map(NodeId).collect(), over_ms: None };
        let alert = Alert { id: 1, finding, first_ms: 0, last_ms: 0, count: 1, expected: None, course };
        let judge = Judge { node: NodeId(1), leads, ours: [1, 2, 3].map(NodeId).into() };
        Some(judge.ending(&alert, has_ended)?.nodes.into_iter().map(|node| node.0).collect())
    }

    #[test]
    fn a_node_ends_only_what_it_has_seen_itself_and_the_leader_what_a_dismissed_node_has() {
        assert_eq!(ended(Check::SinkPaused, &[1, 2], false, true), Some(vec![1]));
        assert_eq!(ended(Check::SinkPaused, &[1], true, false), None);
        assert_eq!(ended(Check::SinkPaused, &[2], true, true), None);
        assert_eq!(ended(Check::SinkPaused, &[], true, true), None, "node 2 raised it before rules 0.5");
        assert_eq!(ended(Check::SinkPaused, &[2, 9], true, false), Some(vec![9]));
        assert_eq!(ended(Check::SinkPaused, &[9], false, true), None);
    }

    #[test]
    fn the_leader_ends_a_condition_of_the_organisation_whoever_has_seen_it() {
        assert_eq!(ended(Check::FeedSilent, &[2, 3], true, true), Some(vec![2, 3]));
        assert_eq!(ended(Check::FeedSilent, &[], true, true), Some(Vec::new()));
        assert_eq!(ended(Check::FeedSilent, &[1], false, true), None);
        assert_eq!(ended(Check::FeedSilent, &[9], true, false), None);
    }

    #[test]
    fn nobody_ends_a_past_event() {
        assert_eq!(ended(Check::Equivocation, &[1, 9], true, true), None);
    }
}
