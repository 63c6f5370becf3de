//! Checks that each record that a consumer has received is signed for by its sender and its receiver, and is in the
//! receiver's archive.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::answers::{Audit, Story};
use super::{Verdict, is_shared};
use crate::finding::{Finding, Kind};
use crate::groups::Delivery;
use crate::history::{Erasure, Log, Seen, marker};
use crate::lapses::{Cause, Lapse, NO_ROOM_ALERTS};

/// The alert with which a receipt ends that its ledger can no longer take.
pub(super) const RECEIPT_LOST: &str = "receipt-lost";
/// The alert with which an archive goes on without some content.
pub(super) const ARCHIVE_INCOMPLETE: &str = "receipt-archive-incomplete";
const NO_CONTENT: &str = "no content";

impl Verdict<'_> {
    /// Some party can show both signatures for each record that a partner's consumer got.
    pub(super) fn check_signatures(&mut self) -> Vec<Finding> {
        let lapses = self.network.history().lapses;
        self.for_each_topic(
            |log| log.is_deleted || is_shared(log),
            |verdict, log| {
                let mut findings = Vec::new();
                for (reader, records) in verdict.owed(log, &lapses)? {
                    let unsigned = verdict.unsigned(log, reader, records)?;
                    let place = format!("records of {} that consumers at {reader} got", log.topic.name);
                    findings.extend(Kind::Unsigned.among(place, unsigned));
                }
                Ok(findings)
            },
        )
    }

    /// Each archive has what its organisation's consumers got from partners, and the lasting records that it has sent.
    pub(super) fn check_archives(&mut self) -> Vec<Finding> {
        let lapses = self.network.history().lapses;
        self.for_each_topic(
            |log| log.is_deleted || is_shared(log),
            |verdict, log| {
                let mut due = verdict.owed(log, &lapses)?;
                due.insert(log.owner, log.acknowledged().filter(|record| log.is_lasting(record.number)).collect());
                due.retain(|party, _| verdict.setup.archives.contains_key(party));
                let mut findings = Vec::new();
                for (party, mut records) in due {
                    let needs_signature = party != log.owner && !verdict.has_lost_receipts(log, party)?;
                    // Without a signature, an erased record leaves the reader nothing to archive.
                    let is_erased = |number| log.committed(number).is_some_and(|write| write.erasure != Erasure::None);
                    records.retain(|record| needs_signature || !is_erased(record.number));
                    let alerts = verdict.alerts(verdict.setup.first_node_of(party))?;
                    let has_lost_content =
                        verdict.was_restored(party) && alerts.iter().any(|alert| alert.kind == ARCHIVE_INCOMPLETE);
                    let late = verdict.signed_too_late(log, party, &lapses);
                    let stories = verdict.archived(party, log)?;
                    let lacking = records.into_iter().filter_map(|record| {
                        let must_be_signed = needs_signature && !late.contains(&record);
                        Some((record, lack_in_archive(&stories, log, record, party, must_be_signed)?))
                    });
                    let is_lost =
                        |record: &Seen| has_lost_content && log.precedes_lapse(record.number, party, Cause::LostDisk);
                    let lacking = lacking.filter(|(record, lack)| !(*lack == NO_CONTENT && is_lost(record)));
                    let place = format!("records of {} in the archive of {party}", log.topic.name);
                    findings.extend(Kind::Unarchived.among(place, lacking));
                }
                Ok(findings)
            },
        )
    }

    /// The records for which a restored party may have signed only after its short `evidence.retention` had removed
    /// their evidence. Its archive cannot add such a signature.
    fn signed_too_late(&self, log: &Log, party: &str, lapses: &[Lapse]) -> BTreeSet<Seen> {
        if !self.setup.forgets_evidence || !self.was_restored(party) {
            return BTreeSet::new();
        }
        let deliveries = self.got_by_partners(log).remove(party).unwrap_or_default();
        let delayed = deliveries.iter().filter(|delivery| lapses.iter().any(|lapse| lapse.delays(party, delivery)));
        delayed.map(|delivery| delivery.record).filter(|record| log.may_expire(record.number)).collect()
    }

    /// What the consumers of each partner got from a topic.
    fn got_by_partners(&self, log: &Log) -> BTreeMap<&'static str, Vec<Delivery>> {
        let mut got = BTreeMap::<_, Vec<Delivery>>::new();
        for group in &log.groups {
            got.entry(group.organisation).or_default().extend(&group.deliveries);
        }
        for ((_, organisation), deliveries) in self.read.iter().filter(|((topic, _), _)| *topic == log.topic.name) {
            got.entry(*organisation).or_default().extend(deliveries);
        }
        got.remove(log.owner);
        got
    }

    /// The records for which each partner owes a receipt: all that its consumers got, unless a lapse excuses that.
    fn owed(&mut self, log: &Log, lapses: &[Lapse]) -> Result<BTreeMap<&'static str, BTreeSet<Seen>>, Finding> {
        let mut owed = BTreeMap::new();
        for (reader, deliveries) in self.got_by_partners(log) {
            let alerts = self.alerts(self.setup.first_node_of(reader))?;
            let has_reported_no_room = alerts.iter().any(|alert| NO_ROOM_ALERTS.contains(&alert.kind.as_str()));
            let is_excused = |delivery: &&Delivery| {
                let can_pull_again = log.is_lasting(delivery.record.number) && log.is_readable_by(reader);
                let mut excuses = lapses.iter().filter(|lapse| lapse.cause != Cause::NoRoom || has_reported_no_room);
                !can_pull_again && excuses.any(|lapse| lapse.covers(reader, delivery))
            };
            owed.insert(reader, deliveries.iter().filter(|it| !is_excused(it)).map(|it| it.record).collect());
        }
        Ok(owed)
    }

    /// Those of these records for which no party can show the reader's signature.
    fn unsigned(&mut self, log: &Log, reader: &str, mut records: BTreeSet<Seen>) -> Result<BTreeSet<Seen>, Finding> {
        let mut audited = BTreeSet::new();
        let mut strike_off = |records: &mut BTreeSet<Seen>, audit: Audit| {
            audited.extend(records.iter().filter(|record| audit.row_of(**record).is_some()).copied());
            let is_signed = |record| audit.row_of(record).is_some_and(|row| row.has("received", reader));
            records.retain(|record| !is_signed(*record));
        };
        if !log.is_deleted {
            strike_off(&mut records, self.audit(self.setup.first_node_of(log.owner), log)?);
        }
        // A node that has joined after a deletion knows nothing of the topic, so any other node may show the signature.
        for node in [log.owner, reader].into_iter().flat_map(|party| self.setup.nodes_of(party)) {
            if !records.is_empty()
                && let Ok(audit) = self.partial_audit(node, log)
            {
                strike_off(&mut records, audit);
            }
        }
        if self.setup.forgets_evidence {
            for party in [log.owner, reader] {
                let stories = self.archived(party, log)?;
                records.retain(|it| !stories.iter().any(|story| story.covers(*it) && story.has("received", reader)));
            }
            // Without an archive, an organisation that removes old evidence has chosen to keep no receipt of it.
            if !self.setup.archives.contains_key(reader) {
                records.retain(|it| audited.contains(it) || !(log.is_deleted || log.may_expire(it.number)));
            }
        }
        // Backups leave out the ledgers of deleted topics.
        let is_forgotten = log.is_deleted && self.was_restored(log.owner) && self.was_restored(reader);
        if !records.is_empty() && (is_forgotten || self.has_lost_receipts(log, reader)?) {
            records.clear();
        }
        Ok(records)
    }

    /// Whether a topic's ledgers take no more receipts, and a reader has said that it still owed some.
    fn has_lost_receipts(&mut self, log: &Log, reader: &str) -> Result<bool, Finding> {
        if !log.is_deleted {
            return Ok(false);
        }
        let alerts = self.alerts(self.setup.first_node_of(reader))?;
        // A restore forgets the alerts since its backup, and the lost node's log still has them.
        let words = [format!("kind=\"{RECEIPT_LOST}\""), format!("{}\"", log.topic.name)];
        let is_logged = self.was_restored(reader)
            && self.network.logs().iter().any(|(node, text)| {
                *node == self.setup.first_node_of(reader).name
                    && text.lines().any(|line| words.iter().all(|word| line.contains(word)))
            });
        Ok(is_logged || alerts.iter().any(|alert| alert.kind == RECEIPT_LOST && alert.is_about(log)))
    }

    /// Whether an organisation's only node has lost its disk, or was reset.
    pub(super) fn was_restored(&self, organisation: &str) -> bool {
        let has_lost_disk = |lapse: &Lapse| lapse.organisation == organisation && lapse.cause == Cause::LostDisk;
        self.setup.nodes_of(organisation).len() == 1 && self.network.history().lapses.iter().any(has_lost_disk)
    }

    /// What the receipts in an organisation's archive prove of a topic. Each of them must verify.
    fn archived(&mut self, organisation: &str, log: &Log) -> Result<Vec<&Story>, Finding> {
        let Some(folder) = self.setup.archives.get(organisation) else { return Ok(Vec::new()) };
        let listed = receipts_below(folder);
        let receipts = listed.map_err(|error| Kind::Unarchived.at(format!("{}: {error}", folder.display())))?;
        for receipt in &receipts {
            if !self.archived.contains_key(receipt) {
                let stories = self.verify(&receipt.to_string_lossy())?;
                self.archived.insert(receipt.clone(), stories);
            }
        }
        let stories = receipts.iter().flat_map(|receipt| &self.archived[receipt]);
        Ok(stories.filter(|story| story.owner == log.owner && story.topic == log.topic.name).collect())
    }
}

/// What the stories in a party's archive lack of a record, if anything.
fn lack_in_archive(
    stories: &[&Story],
    log: &Log,
    record: Seen,
    party: &str,
    needs_signature: bool,
) -> Option<&'static str> {
    let own = Vec::from_iter(stories.iter().filter(|story| story.covers(record)));
    let Some(first) = own.first() else { return Some("no receipt") };
    if needs_signature && !own.iter().any(|story| story.has("received", party)) {
        return Some("no signature");
    }
    let write = log.writes.get(record.number)?;
    let value = (!write.is_tombstone).then(|| marker(log.topic.name, record.number));
    let mut shown = own.iter().flat_map(|story| &story.content).flat_map(|content| &content.records);
    let has_content = shown.any(|shown| shown.offset == record.offset && shown.value == value);

    // An erasure takes the whole batch from a reader that can no longer pull its rewrite.
    let batch = Vec::from_iter(stories.iter().filter(|story| story.batch() == first.batch()));
    let mut neighbours = log.acknowledged().filter(|other| batch.iter().any(|story| story.covers(*other)));
    let can_pull_again = log.is_lasting(record.number) && log.is_readable_by(party);
    let is_erased = write.erasure != Erasure::None
        || !can_pull_again && neighbours.any(|other| log.writes[other.number].erasure != Erasure::None);
    // An archive takes the content of sealed topics only if it is told to.
    (!has_content && !is_erased && !log.topic.is_sealed()).then_some(NO_CONTENT)
}

/// The receipts below a folder, in the order of their names.
fn receipts_below(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut receipts = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            receipts.extend(receipts_below(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "receipt") {
            receipts.insert(path);
        }
    }
    Ok(receipts)
}
