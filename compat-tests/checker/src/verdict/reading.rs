//! Checks what consumers, groups and readers of files are given.

use std::collections::BTreeSet;
use std::fs;

use super::{Node, Verdict};
use crate::files::Folder;
use crate::finding::{Finding, Kind};
use crate::groups::Delivery;
use crate::history::{Contents, Erasure, Log, Seen, name_at};

/// Where a file is fetched to, in the directory of commands.
const FETCHED: &str = "verdict.file";

impl Verdict<'_> {
    /// Reads every topic at every node of its parties, and judges what each has served.
    pub(super) fn read_topics(&mut self) {
        let history = self.network.history();
        let parties = |log| self.setup.parties_of(log).into_iter().map(move |node| (node, log));
        let wanted = Vec::from_iter(history.logs.iter().flat_map(parties));
        let asked_at = self.network.now();
        let patience = self.patience();
        let results = self.network.read(&wanted, patience);
        assert_eq!(results.len(), wanted.len(), "each consumer reports");
        let got_at = self.network.now();

        let mut found = Vec::new();
        let mut first_of_topic: Option<(&str, Node, Contents)> = None;
        for ((node, log), result) in wanted.into_iter().zip(results) {
            let name = log.topic.name;
            let contents = match result {
                Ok(contents) => contents,
                Err(reason) => {
                    found.push(Kind::Unreadable.at(format!("{name} at {}: {reason}", node.name)));
                    continue;
                }
            };
            found.extend(log.findings(&contents, node.name));
            let deliveries = contents.records.iter().map(|&record| Delivery { record, asked_at, got_at });
            self.read.entry((name, node.organisation)).or_default().extend(deliveries);
            match &first_of_topic {
                Some((topic, first_node, first)) if *topic == name => {
                    let place = format!("records of {name} that only {} or {} serves", first_node.name, node.name);
                    found.extend(Kind::Diverged.among(place, differences(log, first, &contents)));
                }
                _ => first_of_topic = Some((name, node, contents)),
            }
        }
        self.note(found);
    }

    /// Every group has got what its organisation can read.
    pub(super) fn check_skips(&mut self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for log in &self.network.history().logs {
            for group in &log.groups {
                let read = self.read.get(&(log.topic.name, group.organisation)).into_iter().flatten();
                findings.extend(group.skipped(log, &read.map(|delivery| delivery.record.number).collect()));
            }
        }
        findings
    }

    /// No group has got what it must not get.
    pub(super) fn check_deliveries(&mut self) -> Vec<Finding> {
        let history = self.network.history();
        history.logs.iter().flat_map(|log| log.groups.iter().flat_map(|group| group.findings(log))).collect()
    }

    /// Every node of every party has the right version of each file, and each reader has signed for it.
    pub(super) fn check_files(&mut self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for folder in &self.network.history().folders {
            let parties = [folder.owner].into_iter().chain(folder.readers.iter().copied());
            for node in parties.flat_map(|party| self.setup.nodes_of(party)) {
                findings.extend(self.check_files_at(node, folder).unwrap_or_else(|finding| vec![finding]));
            }
        }
        findings
    }

    fn check_files_at(&mut self, node: Node, folder: &Folder) -> Result<Vec<Finding>, Finding> {
        let topic = name_at(node.organisation, folder.owner, folder.topic);
        let listed = self.files(node, folder)?;
        let mut findings = Vec::new();
        for (name, history) in folder.names() {
            let place = format!("{name} in {topic} at {}", node.name);
            let file = listed.iter().find(|file| file.name == name);
            let has_signed = |reader: &str| file.is_none_or(|file| file.received_by.iter().any(|it| it == reader));
            // A fetch would make a reader sign, so nothing is fetched before all have signed by themselves.
            if let Some(reader) = folder.readers.iter().find(|reader| !has_signed(reader)) {
                findings.push(Kind::Unsigned.at(format!("{place}: {reader} has not signed for it")));
                continue;
            }
            match file.map(|_| self.fetch(node, &topic, &name)).transpose() {
                Ok(got) => {
                    let kind = folder.judge(history, got.as_deref());
                    findings.extend(kind.map(|kind| kind.at(format!("{place}: {history:?}"))));
                }
                Err(reason) => findings.push(Kind::Unreadable.at(format!("{place}: {reason}"))),
            }
        }
        Ok(findings)
    }

    fn fetch(&mut self, node: Node, topic: &str, name: &str) -> Result<Vec<u8>, String> {
        self.network.waybill(Some(node.name), &format!("file get {topic} {name} -o {FETCHED} --retry-for 10"))?;
        let path = self.setup.directory.join(FETCHED);
        let bytes = fs::read(&path).map_err(|error| error.to_string())?;
        // The next fetch must not find this one's bytes.
        fs::remove_file(path).map_err(|error| error.to_string())?;
        Ok(bytes)
    }
}

/// The records that only one of two nodes has served, apart from those that may have been removed in between. A record
/// whose producer got no answer may be there or not, but then at all nodes alike.
fn differences(log: &Log, one: &Contents, other: &Contents) -> Vec<Seen> {
    let stays = |record: &&Seen| {
        let is_intact = log.writes.get(record.number).is_some_and(|write| write.erasure == Erasure::None);
        is_intact && !log.topic.is_compacted && !log.may_expire(record.number)
    };
    let [one, other] = [one, other].map(|contents| BTreeSet::from_iter(contents.records.iter().filter(stays).copied()));
    one.symmetric_difference(&other).copied().collect()
}
