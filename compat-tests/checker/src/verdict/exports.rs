//! Checks that a successor can export whatever its predecessor could when it was backed up.

use std::collections::BTreeMap;

use super::answers::{Audit, GONE, Story};
use super::{Node, Verdict};
use crate::finding::{Finding, Kind};
use crate::history::{Log, Seen};

/// What a successor says while it waits for its operator's confirmation, and so shows no received content.
const WITHHELD: &str = "restored from a backup";

/// What a node could export at one moment.
pub struct Exports {
    node: Node,
    topics: BTreeMap<&'static str, OfTopic>,
}

/// The exports of one topic. One that the node refuses counts as empty.
#[derive(Default)]
struct OfTopic {
    audit: Audit,
    receipt: Vec<Story>,
    with_content: Vec<Story>,
    /// Why exports were refused.
    refusals: Vec<String>,
}

impl Verdict<'_> {
    /// Exports topics at a node, deleted and revoked ones too.
    pub(super) fn note_exports(&mut self, node: Node, is_asked_for: impl Fn(&Log) -> bool) -> Exports {
        let mut logs = self.network.history().logs;
        logs.retain(is_asked_for);
        Exports { node, topics: logs.iter().map(|log| (log.topic.name, self.export_all(node, log))).collect() }
    }

    /// The node on the same machine can still export all of that, except what retention or an erasure has removed.
    pub(super) fn check_exports(&mut self, before: &Exports) -> Vec<Finding> {
        let node = before.node;
        self.for_each_topic(
            |log| before.topics.contains_key(log.topic.name),
            |verdict, log| {
                let now = verdict.export_all(node, log);
                let mut lost = before.topics[log.topic.name].lost_in(&now, log, node.organisation);
                lost.retain(|(partition, offset, _)| !verdict.has_removed(node, log, *partition, *offset));
                let place = format!("exports of {} that the successor at {} lacks", log.topic.name, node.name);
                Ok(Vec::from_iter(Kind::Unrestored.among(format!("{place} (refusals: {:?})", now.refusals), lost)))
            },
        )
    }

    fn export_all(&mut self, node: Node, log: &Log) -> OfTopic {
        let mut all = OfTopic::default();
        match self.partial_audit(node, log) {
            Ok(audit) => all.audit = audit,
            Err(refusal) => all.refusals.push(refusal.detail),
        }
        for (options, stories) in [("", &mut all.receipt), ("--with-content", &mut all.with_content)] {
            match self.export(node, log, options) {
                Ok(exported) => *stories = exported,
                Err(refusal) => all.refusals.push(refusal.detail),
            }
        }
        all
    }

    /// Whether a node says that its retention has removed the evidence of an offset.
    fn has_removed(&mut self, node: Node, log: &Log, partition: i32, offset: i64) -> bool {
        let path = format!("/v1/receipts/{}/{partition}/{offset}", log.name_at(node.organisation));
        self.setup.forgets_evidence && matches!(self.network.get(node.name, &path), Some((GONE, _)))
    }
}

impl OfTopic {
    /// Lists what these exports show and later ones do not, each with its partition and offset.
    fn lost_in(&self, later: &OfTopic, log: &Log, organisation: &str) -> Vec<(i32, i64, String)> {
        let mut lost = Vec::new();
        for (&(partition, offset), row) in &self.audit.0 {
            let Some(now) = later.audit.0.get(&(partition, offset)) else {
                lost.push((partition, offset, "the audit's row".to_owned()));
                continue;
            };
            for (party, levels) in &row.organisations {
                let missing = levels.keys().filter(|level| row.has(level, party) && !now.has(level, party));
                lost.extend(missing.map(|level| (partition, offset, format!("{level} {party} in the audit"))));
            }
        }
        // All stories of a partition share one checkpoint. A further event in any of them needs a later checkpoint,
        // which may have no witness.
        let events = |stories: &[Story], partition| -> usize {
            stories.iter().filter(|story| story.partition == partition).map(|story| story.events.len()).sum()
        };
        for story in &self.receipt {
            let mut note = |what: String| lost.push((story.partition, story.first_offset, what));
            let first = Seen { partition: story.partition, offset: story.first_offset, number: 0 };
            let Some(now) = later.receipt.iter().find(|now| now.covers(first)) else {
                note("the receipt".to_owned());
                continue;
            };
            for event in story.events.iter().filter(|event| !now.has(&event.level, &event.organisation)) {
                note(format!("{} {} in the receipt", event.level, event.organisation));
            }
            if events(&later.receipt, story.partition) == events(&self.receipt, story.partition)
                && now.countersigned_by.is_empty()
                && !story.countersigned_by.is_empty()
            {
                note("the countersignature".to_owned());
            }
        }
        if !later.refusals.iter().any(|refusal| refusal.contains(WITHHELD)) {
            let lasting = log.acknowledged().filter(|record| log.is_lasting(record.number));
            let had = lasting.filter(|record| self.shows_own(*record, organisation));
            let missing = had.filter(|record| !later.shows_own(*record, organisation));
            lost.extend(missing.map(|record| (record.partition, record.offset, "the content".to_owned())));
        }
        lost
    }

    /// Whether the receipt with content shows a record that an organisation has sent or signed for. An export also
    /// pulls other records, which the node need not keep.
    fn shows_own(&self, record: Seen, organisation: &str) -> bool {
        self.with_content.iter().filter(|story| story.covers(record)).any(|story| {
            let mut shown = story.content.iter().flat_map(|content| &content.records);
            (story.has("sent", organisation) || story.has("received", organisation))
                && shown.any(|shown| shown.offset == record.offset)
        })
    }
}
