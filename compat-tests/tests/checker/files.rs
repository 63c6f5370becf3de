//! Files under the same faults, through `waybill file`. Some of the commands are killed in the middle, and repeated or not.
//!
//! A name must end with its last acknowledged version, whole, or with a change whose outcome is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{fs, path::Path};

use serde_json::Value;
use waybill_checker::Random;
use waybill_checker::history::{Finding, Kind, marker};
use waybill_compat_tests::harness::Harness;
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::{binary, command};

use super::plan::Plan;

/// How long a command may take before it is killed.
const PATIENCE: Duration = Duration::from_secs(20);
/// By then a node has given up what a killed command left with it.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
/// The names that are in use at a time.
const NAMES: usize = 3;

/// One topic of files, and what was done to it.
pub struct Folder {
    pub topic: &'static str,
    pub site: usize,
    pub settings: Vec<(&'static str, &'static str)>,
    is_sealed: bool,
    names: Vec<Name>,
    versions: usize,
    random: Random,
    pub counts: BTreeMap<&'static str, usize>,
}

/// Versions are numbers, and `None` is no file.
#[derive(Debug, Default)]
struct Name {
    acknowledged: Vec<Option<usize>>,
    /// Each with the time at which its command ended.
    unknown: Vec<(Option<usize>, Instant)>,
    is_retired: bool,
    erased_at: Option<Instant>,
}

impl Folder {
    /// Each has the site, the sealing and the ordering of one of the plan's topics.
    pub fn all(plan: &Plan) -> Vec<Folder> {
        let folder = |(topic, like)| {
            let like = plan.topics.iter().find(|topic| topic.name == like).expect("a topic of the plan");
            let mut settings =
                vec![("waybill.content", "files"), ("waybill.sealing", like.sealing), ("file.delete.delay.ms", "1000")];
            settings.extend(like.is_ordered_by_owner.then_some(("waybill.ordering", "owner")));
            let (names, versions, counts) = Default::default();
            let (site, is_sealed, random) =
                (like.site, like.sealing != "none", Random(plan.seed ^ (like.name.as_bytes()[0] as u64) << 48));
            Folder { topic, site, settings, is_sealed, names, versions, random, counts }
        };
        [("scans", "orders"), ("sealed-scans", "secrets"), ("answers", "replies")].map(folder).into()
    }

    /// Sends, deletes or erases one name, through one of these brokers.
    pub fn change(&mut self, brokers: &[String], scratch: &Path) {
        while self.names.iter().filter(|name| !name.is_retired).count() < NAMES {
            self.names.push(Name::default());
        }
        let place = self.random.below(NAMES);
        let (number, _) =
            self.names.iter().enumerate().filter(|(_, name)| !name.is_retired).nth(place).expect("a name");
        let (topic, name, began) = (self.topic, self.name(number), Instant::now());
        let broker = &brokers[self.random.below(brokers.len())];
        let has_file = matches!(self.names[number].acknowledged.last(), Some(Some(_)));
        let (what, version, is_done) = match self.random.below(7) {
            0 if has_file => ("files deleted", None, attempt(broker, &["rm", topic, &name], PATIENCE)),
            1 if has_file => {
                let is_done = attempt(broker, &["rm", topic, &name, "--erase", "--reason", "asked for"], PATIENCE);
                (self.names[number].is_retired, self.names[number].erased_at) = (true, is_done.then_some(began));
                ("files erased", None, is_done)
            }
            _ => {
                let (version, path) = (self.versions, scratch.join(topic));
                self.versions += 1;
                fs::write(&path, self.content(version)).expect("a file of ours");
                let send = ["send", topic, path.to_str().expect("text"), "--name", &name];
                let limit = if version % 4 == 1 { self.random.millis(30, 400) } else { PATIENCE };
                let is_done = attempt(broker, &send, limit) || {
                    self.names[number].unknown.push((Some(version), Instant::now()));
                    *self.counts.entry("files interrupted").or_default() += 1;
                    self.random.below(3) > 0 && attempt(broker, &send, PATIENCE)
                };
                ("files sent", Some(version), is_done)
            }
        };
        *self.counts.entry(what).or_default() += usize::from(is_done);
        match is_done {
            true => self.names[number].acknowledged.push(version),
            false => self.names[number].unknown.push((version, Instant::now())),
        }
    }

    pub fn rest(&mut self) {
        sleep(self.random.millis(1_000, 5_000));
    }

    /// The markers that no store may have any more.
    pub fn erased(&self) -> BTreeSet<String> {
        let mut markers = BTreeSet::new();
        for (number, name) in self.names.iter().enumerate() {
            let Some(erased_at) = name.erased_at else { continue };
            let late: Vec<_> =
                name.unknown.iter().filter(|it| it.1 + SETTLED_AFTER > erased_at).map(|it| it.0).collect();
            let versions = name.acknowledged.iter().chain(name.unknown.iter().map(|it| &it.0));
            markers.extend(versions.filter(|it| !late.contains(it)).flatten().map(|it| marker(self.topic, *it)));
            markers.extend(late.is_empty().then(|| self.name(number)));
        }
        markers
    }

    /// The markers that no store may ever have.
    pub fn sealed(&self) -> impl Iterator<Item = String> {
        let names = (0..self.names.len()).map(|number| self.name(number));
        names.chain((0..self.versions).map(|version| marker(self.topic, version))).filter(|_| self.is_sealed)
    }

    /// Lists the files at one node. The partner must have signed for each before it is read here.
    pub fn judge(&self, node: &str, broker: &str) -> Vec<Finding> {
        let ask = |words: &[&str]| command::run(&mut file_command(broker, words), b"", 3 * LIMIT);
        let (topic, listed) = (self.topic, ask(&["ls", self.topic, "--json"]));
        if !listed.status.success() {
            return vec![Kind::Unreadable.at(format!("{topic} at {node}: {}", listed.stderr))];
        }
        let listed: Vec<Value> = listed.text().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let judge = |(number, name): (usize, &Name)| {
            let last = name.acknowledged.last().copied().flatten();
            let mut allowed = name.unknown.iter().map(|it| it.0).chain([last]);
            let kind = match listed.iter().find(|file| file["name"] == self.name(number)) {
                None if allowed.any(|version| version.is_none()) => return None,
                None => Kind::Lost,
                Some(file) if file["received_by"].as_array().is_none_or(Vec::is_empty) => Kind::Unsigned,
                Some(_) => match ask(&["get", topic, &self.name(number), "-o", "-"]) {
                    got if !got.status.success() => Kind::Unreadable,
                    got if allowed.flatten().any(|version| self.content(version) == got.stdout) => return None,
                    _ if name.erased_at.is_some() => Kind::ErasedButServed,
                    _ => Kind::StaleKey,
                },
            };
            Some(kind.at(format!("file {number} of {topic} at {node}: {name:?}")))
        };
        let is_stuck = self.counts.get("files sent").is_none_or(|sent| *sent == 0);
        let stuck = is_stuck.then(|| Kind::Stuck.at(format!("{topic} takes no files")));
        self.names.iter().enumerate().filter_map(judge).chain(stuck).collect()
    }

    fn name(&self, number: usize) -> String {
        marker(&format!("{}-name", self.topic), number)
    }

    /// Those whose commands are killed have three chunks, each with the marker.
    fn content(&self, version: usize) -> Vec<u8> {
        let (blocks, block_bytes) = if version % 4 == 1 { (3, (1 << 20) + 64) } else { (2, 3000) };
        let marked: Vec<_> = (0..blocks).map(|block| format!("{} {block}\n", marker(self.topic, version))).collect();
        marked.join(&"\0".repeat(block_bytes)).into_bytes()
    }
}

fn file_command(broker: &str, words: &[&str]) -> std::process::Command {
    binary::command(&[&["file"], words, &["--bootstrap-server", broker]].concat())
}

/// Whether the command has succeeded within the limit. It is killed then.
fn attempt(broker: &str, words: &[&str], limit: Duration) -> bool {
    let mut running = Harness::new().start("file.log", &mut file_command(broker, words));
    running.status_within(limit).is_some_and(|status| status.success())
}
