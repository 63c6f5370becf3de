//! Checks that all parties have the same audit, and that receipts prove offline what the audit says.

use std::collections::BTreeSet;

use super::answers::{Audit, Event, Row, Story};
use super::{Node, Verdict, is_shared};
use crate::finding::{Finding, Kind};
use crate::history::{Erasure, Log, Seen};
use crate::lapses::Cause;

/// Where a receipt is exported to, in the directory of commands.
const EXPORTED: &str = "verdict.receipt";
/// The levels that a delivery rests on. Audit and receipt must agree on them for every batch and organisation.
const COMPARED_LEVELS: [&str; 2] = ["retrieved", "received"];

impl Verdict<'_> {
    /// All nodes of a topic's parties have a complete audit, and the same one.
    pub(super) fn check_audits(&mut self) -> Vec<Finding> {
        self.for_each_topic(is_shared, |verdict, log| {
            let nodes = verdict.setup.parties_of(log);
            let audits = nodes.iter().map(|node| verdict.audit(*node, log)).collect::<Result<Vec<_>, _>>()?;
            let compare = |(node, audit): (&Node, &Audit)| {
                let place = format!("the audits of {} at {} and {}", log.topic.name, nodes[0].name, node.name);
                Kind::Diverged.among(place, differences(&audits[0], audit, verdict.setup.forgets_evidence))
            };
            Ok(nodes.iter().zip(&audits).skip(1).filter_map(compare).collect())
        })
    }

    /// At the owner and at one reader, the receipt of a whole topic verifies and says what the audit there says.
    pub(super) fn check_receipts(&mut self) -> Vec<Finding> {
        self.for_each_topic(is_shared, |verdict, log| {
            if verdict.has_stayed_private(log) {
                return Ok(Vec::new());
            }
            let mut nodes = verdict.setup.parties_of(log);
            if nodes.len() > 2 {
                nodes.drain(1..nodes.len() - 1);
            }
            let mut findings = Vec::new();
            for node in &nodes {
                findings.extend(verdict.compare_with_audit(*node, log)?);
            }
            findings.extend(verdict.check_signed_content(nodes[0], log)?);
            Ok(findings)
        })
    }

    /// Whether a topic's only grants were revoked before its owner's nodes had published it.
    fn has_stayed_private(&mut self, log: &Log) -> bool {
        if !log.readers.is_empty() || log.has_reached_a_partner() {
            return false;
        }
        let node = self.setup.first_node_of(log.owner);
        let said = self.network.waybill(Some(node.name), &format!("receipt export {} -o {EXPORTED}", log.topic.name));
        said.is_err_and(|said| said.contains("has never been shared"))
    }

    fn compare_with_audit(&mut self, node: Node, log: &Log) -> Result<Option<Finding>, Finding> {
        let audit = self.audit(node, log)?;
        // A complete audit is empty only if nothing was acknowledged, or the node has confirmed that all is removed.
        if audit.0.is_empty() {
            return Ok(None);
        }
        let stories = self.export(node, log, "")?;
        // A reader that was away continues from the owner's cut. Another reader may have signed for batches on both
        // sides of it at once, and only a node that knows them all can prove that.
        let may_have_gap = self.setup.forgets_evidence && log.may_expire(0) && node.organisation != log.owner;
        let may_omit = |level: &str, signer: &str| may_have_gap && level == "received" && signer != node.organisation;
        let unproved = audit.0.values().filter(|row| !proves(&stories, row, may_omit));
        Ok(Kind::Unproved.among(format!("batches of {} in its receipt at {}", log.topic.name, node.name), unproved))
    }

    /// Each reader has signed for the records in the form in which a receipt shows them. After compaction or the
    /// erasure of a neighbour, that is the rewritten batch, for which a reader signs only if it has compared it with
    /// its copy.
    fn check_signed_content(&mut self, node: Node, log: &Log) -> Result<Option<Finding>, Finding> {
        let read = self.read.get(&(log.topic.name, log.owner)).into_iter().flatten();
        let is_value = |number: usize| log.writes.get(number).is_some_and(|write| !write.is_tombstone);
        let values = Vec::from_iter(read.map(|delivery| delivery.record).filter(|record| is_value(record.number)));
        // An export fails if it has no record at all, and retention may remove the last ones at any moment.
        if values.is_empty() || log.is_expiring() {
            return Ok(None);
        }
        let stories = self.export(node, log, "--with-content")?;
        let is_proved = |record| {
            let Some(story) = stories.iter().find(|story| story.covers(record)) else { return false };
            let Some(content) = &story.content else { return false };
            let form = if content.rewritten { "rewritten" } else { "sent" };
            let has_signed = |reader: &&str| {
                let signs = |event: &Event| event.organisation == *reader && event.details["signed_for"] == form;
                story.events.iter().any(signs)
                    || content.rewritten && self.may_miss_rewrite(log, reader, &stories, story, record)
            };
            content.records.iter().any(|shown| shown.offset == record.offset) && log.readers.iter().all(has_signed)
        };
        let unproved = values.into_iter().filter(|record| !log.is_replaced(record.number) && !is_proved(*record));
        let place = format!("records of {} whose content lacks a reader's signature", log.topic.name);
        Ok(Kind::Unproved.among(place, BTreeSet::from_iter(unproved)))
    }

    /// Whether the manual excuses a reader from signing for the rewritten batch of a record's story.
    fn may_miss_rewrite(&self, log: &Log, reader: &str, stories: &[Story], story: &Story, record: Seen) -> bool {
        let batch = Vec::from_iter(stories.iter().filter(|other| other.batch() == story.batch()));
        let is_in_batch = |record: &Seen| batch.iter().any(|other| other.covers(*record));
        let is_erased = |record: Seen| log.writes[record.number].erasure != Erasure::None;
        let has_erasure = log.acknowledged().filter(is_in_batch).any(is_erased);

        let shown = Vec::from_iter(batch.iter().flat_map(|other| &other.content).flat_map(|content| &content.records));
        let groups = log.groups.iter().filter(|group| group.organisation == reader);
        let mut got = groups.flat_map(|group| &group.deliveries).map(|delivery| delivery.record).filter(is_in_batch);
        let has_read_earlier_form = got.any(|record| shown.iter().all(|shown| shown.offset != record.offset));

        let had_no_room = log.precedes_lapse(record.number, reader, Cause::NoRoom);
        // A restore or a full disk can cost the copy or the signature.
        had_no_room || self.was_restored(reader) || self.was_restored(log.owner)
            // An erasure takes the copy of a reader that has no access.
            || has_erasure && log.has_lost_access(reader)
            // The reader signs before it gets the key, and the rewrite destroys that.
            || log.topic.sealing == "key-on-receipt" && !has_read_earlier_form
    }

    pub(super) fn export(&mut self, node: Node, log: &Log, options: &str) -> Result<Vec<Story>, Finding> {
        let words = format!("receipt export {} {options} -o {EXPORTED}", log.name_at(node.organisation));
        let exported = self.network.waybill(Some(node.name), &words);
        exported.map_err(|said| Kind::Unproved.at(format!("{words} at {}: {said}", node.name)))?;
        self.verify(EXPORTED)
    }
}

/// The batches on which two complete audits differ. Under `evidence.retention` each node removes the oldest ones in its
/// own time, so a partition is compared from where both audits have it.
fn differences<'a>(one: &'a Audit, other: &'a Audit, may_begin_later: bool) -> Vec<[Option<&'a Row>; 2]> {
    let has_begun = |audit: &Audit, &(partition, offset): &(i32, i64)| {
        !may_begin_later || audit.0.range((partition, 0)..=(partition, offset)).next().is_some()
    };
    let batches = BTreeSet::from_iter(one.0.keys().chain(other.0.keys()));
    let compared = batches.into_iter().filter(|batch| has_begun(one, batch) && has_begun(other, batch));
    compared.map(|batch| [one.0.get(batch), other.0.get(batch)]).filter(|[one, other]| one != other).collect()
}

/// Whether a receipt has all offsets of a batch, with its sender and with exactly the deliveries that the audit has.
fn proves(stories: &[Story], row: &Row, may_omit: impl Fn(&str, &str) -> bool) -> bool {
    let of_batch = |story: &&Story| story.partition == row.partition && row.offsets().contains(&story.first_offset);
    let stories = Vec::from_iter(stories.iter().filter(of_batch));
    let all_have = |level, organisation: &str| stories.iter().all(|story| story.has(level, organisation));
    let agrees = |level, organisation: &str| match all_have(level, organisation) {
        true => row.has(level, organisation),
        false => !row.has(level, organisation) || may_omit(level, organisation),
    };
    let in_receipt = stories.iter().flat_map(|story| &story.events).map(|event| &event.organisation);
    let mut organisations = in_receipt.chain(row.organisations.keys());
    stories.iter().flat_map(|story| story.offsets()).eq(row.offsets())
        && all_have("sent", &row.sender)
        && organisations.all(|it| COMPARED_LEVELS.iter().all(|level| agrees(level, it)))
}
