//! Checks that one record of a batch can be proved without its neighbours.

use super::answers::Story;
use super::{Node, Verdict, is_shared};
use crate::finding::{Finding, Kind};
use crate::history::{Log, marker};
use crate::lapses::Cause;

/// How many batches of a topic are tried for each reader. Each takes an export of its own.
const BATCHES_TRIED: usize = 4;

impl Verdict<'_> {
    /// For batches from all over each topic, the owner and each reader can export a receipt that shows one record with
    /// the reader's signature, and no other.
    pub(super) fn check_single_records(&mut self) -> Vec<Finding> {
        self.for_each_topic(
            // Retention may remove a batch between two exports.
            |log| is_shared(log) && !log.is_expiring(),
            |verdict, log| {
                let mut findings = Vec::new();
                for reader in log.readers.iter().filter(|reader| log.is_readable_by(reader)) {
                    for party in [log.owner, reader] {
                        findings.extend(verdict.prove_records(verdict.setup.first_node_of(party), log, reader)?);
                    }
                }
                Ok(findings)
            },
        )
    }

    fn prove_records(&mut self, node: Node, log: &Log, reader: &'static str) -> Result<Option<Finding>, Finding> {
        // An export with content fails if there is no record at all.
        if self.read.get(&(log.topic.name, log.owner)).is_none_or(Vec::is_empty) {
            return Ok(None);
        }
        let stories = self.export(node, log, &format!("--with-content --receiver {reader}"))?;
        let batches = stories.chunk_by(|left, right| left.batch() == right.batch());
        let candidates = Vec::from_iter(batches.filter_map(|batch| self.record_to_prove(log, reader, batch)));
        let mut failures = Vec::new();
        for (partition, offset, value) in
            candidates.iter().rev().step_by(candidates.len().div_ceil(BATCHES_TRIED).max(1))
        {
            let options = format!("--partition {partition} --offset {offset} --with-content --receiver {reader}");
            match self.export(node, log, &options) {
                Ok(stories) if shows_only(&stories, reader, value) => {}
                Ok(_) => {
                    failures.push(format!("the receipt of {partition}/{offset} does not show exactly that record"))
                }
                Err(refusal) => failures.push(refusal.detail),
            }
        }
        let place = format!("records of {} that {} cannot prove alone for {reader}", log.topic.name, node.name);
        Ok(Kind::Bundled.among(place, failures))
    }

    /// Picks the partition, offset and value of a record that will stay, from the stories of a batch that has further
    /// records and that the reader has signed for in this form.
    fn record_to_prove(&self, log: &Log, reader: &str, batch: &[Story]) -> Option<(i32, i64, String)> {
        let contents = || batch.iter().flat_map(|story| &story.content);
        let form = if contents().any(|content| content.rewritten) { "rewritten" } else { "sent" };
        let has_signed = batch[0].events.iter().any(|it| it.organisation == reader && it.details["signed_for"] == form);
        if !has_signed || contents().map(|content| content.records.len()).sum::<usize>() < 2 {
            return None;
        }
        let is_shown = |offset| contents().flat_map(|content| &content.records).any(|shown| shown.offset == offset);
        let record = log.acknowledged().find(|record| {
            record.partition == batch[0].partition
                && is_shown(record.offset)
                && log.is_lasting(record.number)
                && !log.writes[record.number].is_tombstone
        })?;
        // A root needs the party's own copy, which it may have lost before it had computed that.
        let may_lack_copy = log.precedes_lapse(record.number, reader, Cause::NoRoom);
        (!may_lack_copy).then(|| (record.partition, record.offset, marker(log.topic.name, record.number)))
    }
}

/// Whether a receipt has one story, in which the reader has signed for exactly one record with this value.
fn shows_only(stories: &[Story], reader: &str, value: &str) -> bool {
    let [story] = stories else { return false };
    let records = story.content.as_ref().map_or(&[][..], |content| &content.records);
    story.has("received", reader) && matches!(records, [only] if only.value.as_deref() == Some(value))
}
