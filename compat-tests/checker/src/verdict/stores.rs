//! Compares the contents of disks, buckets and databases with what their organisations have signed. A search cannot
//! find sealed records, so the checks that a store must hold a record leave those out.

use std::collections::BTreeSet;
use std::time::Duration;

use super::answers::Audit;
use super::{Recent, Store, Verdict, is_shared};
use crate::files::Folder;
use crate::finding::{Finding, Kind};
use crate::history::{Erasure, History, Log, Seen, marker};
use crate::lapses::Cause;

impl Verdict<'_> {
    /// Every organisation that had an erased record has confirmed that it has destroyed its copies. A former reader
    /// erases too, but no longer follows the ledger. After a new grant it confirms, unless `evidence.retention` has
    /// removed the batch's evidence meanwhile. Nobody can confirm once a topic is deleted.
    pub(super) fn check_confirmations(&mut self) -> Vec<Finding> {
        self.for_each_topic(
            |log| !log.is_deleted,
            |verdict, log| {
                let listed = verdict.erasures(log)?;
                let mut silent = Vec::new();
                for record in log.acknowledged().filter(|it| log.writes[it.number].erasure == Erasure::Ordered) {
                    let erasure =
                        listed.iter().find(|it| (it.partition, it.first) == (record.partition, record.offset));
                    let answers = erasure.map_or(&[][..], |erasure| &erasure.copies);
                    let may_be_forgotten = verdict.setup.forgets_evidence && log.may_expire(record.number);
                    if answers.is_empty() && !may_be_forgotten {
                        silent.push((record, "the list of erasures"));
                    }
                    for answer in answers {
                        if answer.copies == "destroyed" {
                            let destroyed = (answer.organisation.clone(), marker(log.topic.name, record.number));
                            verdict.destroyed.insert(destroyed);
                        } else if log.is_readable_by(&answer.organisation)
                            && !(may_be_forgotten && log.has_lost_access(&answer.organisation))
                        {
                            silent.push((record, &answer.organisation));
                        }
                    }
                }
                Ok(Vec::from_iter(Kind::Unconfirmed.among(format!("erasures in {}", log.topic.name), silent)))
            },
        )
    }

    /// No store has what is sealed, withheld from its organisation, or confirmed as destroyed. Whatever else is erased
    /// goes in time.
    pub(super) fn check_stores(&mut self) {
        let history = self.network.history();
        let mut sealed = BTreeSet::from_iter(history.folders.iter().flat_map(Folder::sealed_markers));
        sealed.extend(history.logs.iter().flat_map(|log| log.markers(|_| log.topic.is_sealed())));
        let mut found = Vec::new();
        for store in self.network.search_stores() {
            let organisation = store.organisation;
            let withheld_in = |log: &Log| log.markers(|number| log.is_withheld(organisation, number, Duration::MAX));
            let withheld = BTreeSet::from_iter(history.logs.iter().flat_map(withheld_in));
            let destroyed = self.destroyed.iter().filter(|(signer, _)| signer == organisation);
            let destroyed = BTreeSet::from_iter(destroyed.map(|(_, marker)| marker.clone()));
            found.extend(store.finding(Kind::Unsealed, &sealed));
            found.extend(store.finding(Kind::RevokedButServed, &withheld));
            if self.setup.just_restored != Some(organisation) {
                found.extend(store.finding(Kind::SignedButStored, &destroyed));
            }
        }
        self.note(found);

        let erased_in = |log: &Log| log.markers(|number| log.writes[number].erasure == Erasure::Ordered);
        let mut erased = BTreeSet::from_iter(history.logs.iter().flat_map(erased_in));
        erased.extend(history.folders.iter().flat_map(Folder::erased_markers));
        self.patiently(|verdict| {
            let stores = verdict.network.search_stores();
            stores.iter().filter_map(|store| store.finding(Kind::ErasedButStored, &erased)).collect()
        });
    }

    /// An organisation with several nodes has no lasting record on only one of them.
    pub(super) fn check_copies(&mut self) -> Vec<Finding> {
        let history = self.network.history();
        let searchable = history.logs.iter().filter(|log| !log.topic.is_sealed());
        let lasting = BTreeSet::from_iter(searchable.flat_map(|log| log.markers(|number| log.is_lasting(number))));
        let mut stores = self.network.search_stores();
        stores.retain(|store| store.keeps_copies);
        let organisations = BTreeSet::from_iter(stores.iter().map(|store| store.organisation));
        let uncopied = |organisation: &str| {
            let disks = Vec::from_iter(stores.iter().filter(|store| store.organisation == organisation));
            let copies = |marker: &str| disks.iter().filter(|disk| disk.markers.contains_key(marker)).count();
            let alone = lasting.iter().filter(|marker| disks.len() > 1 && copies(marker) == 1);
            Kind::Uncopied.among(format!("records on only one node of {organisation}"), alone)
        };
        organisations.into_iter().filter_map(uncopied).collect()
    }

    /// Senders have the lasting records that they have sent, and readers the records and files that they have signed
    /// for. The signatures are read first, then the stores, and then the history, which says what may have gone
    /// meanwhile.
    pub(super) fn check_possession(&mut self, recent: &Recent) -> Vec<Finding> {
        let before = self.network.history();
        let mut findings = Vec::new();
        let mut audits = Vec::new();
        for (index, log) in before.logs.iter().enumerate().filter(|(_, log)| is_shared(log) && !log.topic.is_sealed()) {
            let owner = self.setup.first_node_of(log.owner);
            // In the middle of a run, the newest records may not be in the audit yet.
            let audit = if recent.receiver.is_some() { self.partial_audit(owner, log) } else { self.audit(owner, log) };
            match audit {
                Ok(audit) => audits.push((index, audit)),
                Err(finding) => findings.push(finding),
            }
        }
        let mut listings = Vec::new();
        for (index, folder) in before.folders.iter().enumerate() {
            match self.files(self.setup.first_node_of(folder.owner), folder) {
                Ok(listed) => listings.push((index, listed)),
                Err(finding) => findings.push(finding),
            }
        }
        let stores = self.network.search_stores();
        let history = self.network.history();

        let organisations = BTreeSet::from_iter(stores.iter().map(|store| store.organisation));
        for organisation in organisations.into_iter().filter(|it| recent.receiver.is_none_or(|only| only == *it)) {
            let mut claimed = Vec::new();
            for (index, audit) in &audits {
                claimed.extend(claimed_records(&history, &history.logs[*index], audit, organisation, recent));
            }
            for (index, listed) in &listings {
                let folder = &history.folders[*index];
                for file in listed.iter().filter(|file| file.received_by.iter().any(|signer| signer == organisation)) {
                    let name = folder.names().find(|(text, _)| *text == file.name);
                    claimed.extend(name.and_then(|(_, name)| folder.marker_of_file(name, file.size, recent.since)));
                }
            }
            let own = Vec::from_iter(stores.iter().filter(|store| store.organisation == organisation));
            claimed.retain(|marker| !own.iter().any(|store| store.markers.contains_key(marker)));
            findings.extend(Kind::SignedButMissing.among(format!("markers that {organisation} lacks"), claimed));
        }
        findings
    }
}

/// The markers of the lasting records that an organisation has signed for as their sender or their receiver.
fn claimed_records(history: &History, log: &Log, audit: &Audit, organisation: &str, recent: &Recent) -> Vec<String> {
    let is_former_reader = !log.is_readable_by(organisation);
    // What it had received after its last backup or copy, it cannot pull again.
    if is_former_reader
        && history.lapses.iter().any(|it| it.organisation == organisation && it.cause == Cause::LostDisk)
    {
        return Vec::new();
    }
    let first_number = recent.first_numbers.get(log.topic.name).copied().unwrap_or(0);
    // A reader that may not pull the rewrite of a batch drops all of it, and gets it back only some time after a grant.
    let may_lack_rewrites = is_former_reader || recent.receiver.is_some();
    let erased = Vec::from_iter(log.acknowledged().filter(|it| log.writes[it.number].erasure != Erasure::None));
    let is_claimed = |record: &Seen| {
        let Some(row) = audit.row_of(*record) else { return false };
        let is_rewritten = erased.iter().any(|it| it.partition == row.partition && row.offsets().contains(&it.offset));
        (row.sender == organisation || row.has("received", organisation)) && !(is_rewritten && may_lack_rewrites)
    };
    let lasting = log.acknowledged().filter(|record| record.number >= first_number && log.is_lasting(record.number));
    lasting.filter(is_claimed).map(|record| marker(log.topic.name, record.number)).collect()
}

impl Store {
    /// A finding if the store has any of these markers.
    fn finding(&self, kind: Kind, forbidden: &BTreeSet<String>) -> Option<Finding> {
        let found = self.markers.iter().filter(|(marker, _)| forbidden.contains(*marker));
        kind.among(format!("markers in a store of {}", self.organisation), found)
    }
}
