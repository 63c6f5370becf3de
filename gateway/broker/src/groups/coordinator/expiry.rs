//! This module deletes unused groups and their offsets, as Kafka's `offsets.retention.minutes` does (KIP-211).
//!
//! A group's retention period starts when its last member leaves, or at its last commit if that is later.

use super::{Coordinator, Request};
use std::sync::Arc;
use std::time::Duration;
use waybill_groups::group::GroupMetadata;
use waybill_groups::share::Members;
use waybill_ledger::organisation::Organisation;

/// Kafka's `offsets.retention.check.interval.ms`.
const LOOK_EVERY: Duration = Duration::from_secs(600);

/// What to do with a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Stays,
    /// The group was saved with members. Its task must be started, so that their sessions expire if they are gone.
    Wakes,
    /// We do not know since when the group has been unused, so its retention period starts now. Release 0.1 did not
    /// save that time, and for clients that assign partitions themselves only commits are known.
    Begins,
    Expires,
}

pub(super) fn fate(organisation: &Organisation, group: &str, now_ms: u64, retention_ms: u64) -> Fate {
    let saved = organisation.group(group);
    if let Some(members) = saved.as_ref().and_then(Members::from_saved) {
        // As in Kafka, a share group stays until it is deleted.
        return if members.is_empty() { Fate::Stays } else { Fate::Wakes };
    }
    let saved = match saved.map(|saved| super::as_classic(&saved)).transpose() {
        Ok(saved) => saved,
        // A later release has saved the group in a form that we cannot read.
        Err(_) => return Fate::Stays,
    };
    let last_commit_ms = organisation.committed_all(group).iter().map(|(.., committed)| committed.time_ms).max();
    decide(saved.as_ref(), last_commit_ms.map_or(0, i64::unsigned_abs), now_ms, retention_ms)
}

fn decide(saved: Option<&GroupMetadata>, last_commit_ms: u64, now_ms: u64, retention_ms: u64) -> Fate {
    let is_over = |since_ms: u64| since_ms.max(last_commit_ms).saturating_add(retention_ms) <= now_ms;
    match saved {
        Some(saved) if !saved.members.is_empty() => Fate::Wakes,
        Some(GroupMetadata { saved_ms: Some(saved_ms), .. }) if is_over(*saved_ms) => Fate::Expires,
        Some(GroupMetadata { saved_ms: Some(_), .. }) => Fate::Stays,
        _ if is_over(0) => Fate::Begins,
        _ => Fate::Stays,
    }
}

impl Coordinator {
    /// Expires groups while this node is the coordinator, until it stops.
    pub async fn run_expiry(self: Arc<Self>) {
        let retention = Duration::from_millis(self.limits.offsets_retention_ms);
        let mut look = tokio::time::interval(LOOK_EVERY.min(retention / 2).max(Duration::from_millis(100)));
        loop {
            look.tick().await;
            // Release 0.1 could not read the timestamps that expiry saves.
            if self.node.global().system().rules().groups_expire() && self.loaded().await.is_ok() {
                for name in self.node.organisation().groups() {
                    self.look_after(&name).await;
                }
            }
        }
    }

    /// Expires one group if it is due. A failure is retried at the next check.
    async fn look_after(&self, name: &str) {
        match fate(self.node.organisation(), name, self.node.time().removal_ms(), self.limits.offsets_retention_ms) {
            Fate::Stays => {}
            Fate::Wakes => drop(self.ask(name, Request::Describe).await),
            // The group's task decides again, in order with the group's other requests.
            Fate::Begins | Fate::Expires => {
                if let Ok(Ok(Ok(true))) = self.ask(name, Request::Expire).await {
                    tracing::info!(group = name, "a consumer group has expired, with its offsets");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_time_begins_when_nobody_uses_it_any_more() {
        let saved = |saved_ms| GroupMetadata { saved_ms, ..GroupMetadata::default() };
        let fate = |saved: Option<GroupMetadata>, commit| decide(saved.as_ref(), commit, 1_000, 100);
        assert_eq!(fate(Some(saved(Some(901))), 0), Fate::Stays);
        assert_eq!(fate(Some(saved(Some(900))), 0), Fate::Expires);
        assert_eq!(fate(Some(saved(Some(10))), 950), Fate::Stays);
        assert_eq!([fate(Some(saved(None)), 901), fate(Some(saved(None)), 900)], [Fate::Stays, Fate::Begins]);
        assert_eq!([fate(None, 901), fate(None, 900)], [Fate::Stays, Fate::Begins]);
    }
}
