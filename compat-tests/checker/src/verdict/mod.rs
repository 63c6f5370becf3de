//! Runs the checks at the end of a run, when all nodes are up and nothing is written any more.
//!
//! # Invariants
//! - **No check passes on nothing.** A request that fails, an answer that cannot be parsed, and an audit or a receipt
//!   that lacks an acknowledged record are findings themselves.
//! - **What nodes must do by themselves is checked before the verdict reads,** since a fetch makes a node pull and
//!   sign.
//!
//! | module | checks | promises |
//! |---|---|---|
//! | `reading` | what consumers, groups and `waybill file get` are given | 1, 2, 7, 8, 9, 12 |
//! | `signatures` | that what consumers got is signed for, and is in receipt archives | 3, 4 |
//! | `stores` | what disks, buckets and databases have, and what erasures' confirmations say of them | 5, 6, 8, 9, 10 |
//! | `receipts` | that audits are complete and agree, and that receipts prove them | 2, 11 |
//! | `single_records` | that one record of a batch can be proved without its neighbours | 15 |
//! | `exports` | that a successor can export what its predecessor could | 6 |
//! | `health` | readiness, alerts and logs | 13 |
//! | `decisions` | that owners' topics, settings and revocations are as their operators have left them | 14 |
//!
//! `answers` parses what nodes and commands say.

mod answers;
mod decisions;
mod exports;
mod health;
mod reading;
mod receipts;
mod signatures;
mod single_records;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use self::answers::Story;
pub use self::exports::Exports;
use crate::finding::{Finding, Kind};
use crate::groups::Delivery;
use crate::history::{Contents, History, Log};

/// Once a run has failed, further checks wait no longer than this. They only add detail.
const PATIENCE_AFTER_A_FINDING: Duration = Duration::from_secs(20);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// What differs between a simulated network and one of real processes.
pub trait Network {
    /// What the workload has done so far. Its groups go on reading while it is judged.
    fn history(&self) -> History;

    /// The run's clock, by which the history has its times.
    fn now(&self) -> Duration;

    /// Lets time pass.
    fn sleep(&mut self, time: Duration);

    /// The status and the body of a page of a node's HTTP port. `None` if the node gives no whole answer.
    fn get(&mut self, node: &str, path: &str) -> Option<(u16, String)>;

    /// Runs `waybill` with these words in [`Setup::directory`], as a user of a node or without any. Returns its
    /// standard output, or all that it has said if it fails.
    fn waybill(&mut self, node: Option<&str>, words: &str) -> Result<String, String>;

    /// Reads whole topics side by side, each from one node alone and with `read_committed`. A consumer that does not
    /// get to [the end](Log::end_of) of a partition within `patience` says why.
    fn read(&mut self, topics: &[(Node, &Log)], patience: Duration) -> Vec<Result<Contents, String>>;

    /// Searches all disks, buckets and databases for markers.
    fn search_stores(&mut self) -> Vec<Store>;

    /// All that nodes have logged, also those that were replaced, by their names.
    fn logs(&mut self) -> Vec<(&'static str, String)>;
}

/// How a network is set up.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The nodes that are in the network now.
    pub nodes: Vec<Node>,
    /// Where commands run. It has the network's `genesis.json`.
    pub directory: PathBuf,
    /// The folder of each organisation that has a receipt archive with content.
    pub archives: BTreeMap<&'static str, PathBuf>,
    /// Whether some nodes have `evidence.retention`, and so remove the evidence of deleted batches.
    pub forgets_evidence: bool,
    /// An organisation that has only just been restored, and may still be destroying what its backup has brought back.
    pub just_restored: Option<&'static str>,
    /// How long the network may take for each promise.
    pub patience: Duration,
}

/// One of an organisation's nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node {
    /// What the [`Network`] calls it.
    pub name: &'static str,
    /// The organisation that runs it.
    pub organisation: &'static str,
}

/// A disk, a bucket or a database, with the markers in it.
#[derive(Clone, Debug)]
pub struct Store {
    /// The organisation that uses it.
    pub organisation: &'static str,
    /// Whether it is the disk of a node that must have a copy of its organisation's payloads.
    pub keeps_copies: bool,
    /// Each marker, with a file that has it.
    pub markers: BTreeMap<String, String>,
}

/// Checks all promises, and returns the ways in which they are broken.
pub fn judge(network: &mut dyn Network, setup: &Setup) -> Vec<Finding> {
    let mut verdict = Verdict::new(network, setup);
    verdict.patiently(Verdict::check_readiness);
    verdict.patiently(Verdict::check_decisions);
    verdict.patiently(Verdict::check_confirmations);
    verdict.check_stores();
    verdict.patiently(Verdict::check_copies);
    verdict.patiently(Verdict::check_signatures);
    verdict.patiently(|verdict| verdict.check_possession(&Recent::default()));

    verdict.read_topics();
    verdict.patiently(Verdict::check_files);
    verdict.patiently(Verdict::check_skips);
    verdict.once(Verdict::check_deliveries);

    // The verdict has now been a consumer too, at every party.
    verdict.patiently(Verdict::check_signatures);
    verdict.patiently(Verdict::check_archives);
    verdict.patiently(Verdict::check_audits);
    verdict.patiently(Verdict::check_receipts);
    verdict.patiently(Verdict::check_single_records);
    verdict.check_stores();
    verdict.once(Verdict::check_health);
    verdict.findings
}

/// Checks in the middle of a run that an organisation has what it has signed for, of all that was sent since `earlier`
/// was its history. At the end of the run, a node that has signed too early would have made up for it.
pub fn judge_possession(
    network: &mut dyn Network,
    setup: &Setup,
    organisation: &'static str,
    earlier: &History,
    since: Duration,
) -> Vec<Finding> {
    let first_numbers = earlier.logs.iter().map(|log| (log.topic.name, log.writes.len())).collect();
    let recent = Recent { receiver: Some(organisation), first_numbers, since };
    let mut verdict = Verdict::new(network, setup);
    verdict.once(|verdict| verdict.check_possession(&recent));
    // Senders may be down or behind in the middle of a run. The last verdict insists on their answers.
    verdict.findings.retain(|finding| finding.kind == Kind::SignedButMissing);
    verdict.findings
}

/// Notes what a node can export, before it is backed up. A hidden member is not asked for the topics of other members,
/// since it must not learn their names.
pub fn note_exports(network: &mut dyn Network, setup: &Setup, node: Node, is_hidden: bool) -> Exports {
    Verdict::new(network, setup).note_exports(node, |log| !is_hidden || log.has_had_party(node.organisation))
}

/// Checks that the successor from that backup can export the same, unless retention or an erasure has removed it since.
pub fn judge_exports(network: &mut dyn Network, setup: &Setup, before: &Exports) -> Vec<Finding> {
    let mut verdict = Verdict::new(network, setup);
    verdict.patiently(|verdict| verdict.check_exports(before));
    verdict.findings
}

/// The part of a run for which possession is checked. By default, that is all of it.
#[derive(Default)]
struct Recent {
    receiver: Option<&'static str>,
    /// The number of the first record that counts, by topic.
    first_numbers: BTreeMap<&'static str, usize>,
    /// The time from which files count.
    since: Duration,
}

/// The checks' view of a network, and what they have learned so far.
struct Verdict<'a> {
    network: &'a mut dyn Network,
    setup: &'a Setup,
    findings: Vec<Finding>,
    /// Each organisation with the markers that it has confirmed to have destroyed.
    destroyed: BTreeSet<(String, String)>,
    /// What the verdict's own consumers have got, by topic and organisation.
    read: BTreeMap<(&'static str, &'static str), Vec<Delivery>>,
    /// The receipts in archives that have been verified. Those files never change.
    archived: BTreeMap<PathBuf, Vec<Story>>,
}

impl<'a> Verdict<'a> {
    fn new(network: &'a mut dyn Network, setup: &'a Setup) -> Self {
        Verdict {
            network,
            setup,
            findings: Vec::new(),
            destroyed: BTreeSet::new(),
            read: BTreeMap::new(),
            archived: BTreeMap::new(),
        }
    }

    /// Runs a check of something that waiting cannot mend.
    fn once(&mut self, check: impl FnOnce(&mut Self) -> Vec<Finding>) {
        let found = check(self);
        self.note(found);
    }

    /// Repeats a check until it finds nothing, and keeps what it finds when the patience is over.
    fn patiently(&mut self, mut check: impl FnMut(&mut Self) -> Vec<Finding>) {
        let deadline = self.network.now() + self.patience();
        let mut pause = PAUSE_MIN;
        loop {
            let found = check(self);
            if found.is_empty() || self.network.now() >= deadline {
                return self.note(found);
            }
            self.network.sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn patience(&self) -> Duration {
        if self.findings.is_empty() { self.setup.patience } else { self.setup.patience.min(PATIENCE_AFTER_A_FINDING) }
    }

    fn note(&mut self, found: Vec<Finding>) {
        for finding in found {
            if !self.findings.contains(&finding) {
                self.findings.push(finding);
            }
        }
    }

    /// Runs a check for each topic that `is_meant`. One that fails to get an answer has that as its finding.
    fn for_each_topic(
        &mut self,
        is_meant: impl Fn(&Log) -> bool,
        mut check: impl FnMut(&mut Self, &Log) -> Result<Vec<Finding>, Finding>,
    ) -> Vec<Finding> {
        let history = self.network.history();
        let meant = history.logs.iter().filter(|log| is_meant(log));
        meant.flat_map(|log| check(self, log).unwrap_or_else(|finding| vec![finding])).collect()
    }
}

impl Setup {
    fn nodes_of(&self, organisation: &str) -> Vec<Node> {
        self.nodes.iter().filter(|node| node.organisation == organisation).copied().collect()
    }

    fn first_node_of(&self, organisation: &str) -> Node {
        *self.nodes_of(organisation).first().expect("each party has a node")
    }

    /// The nodes at which a topic can be read now, the owner's first.
    fn parties_of(&self, log: &Log) -> Vec<Node> {
        let parties = [log.owner].into_iter().chain(log.readers.iter().copied());
        parties.filter(|party| log.is_readable_by(party)).flat_map(|party| self.nodes_of(party)).collect()
    }
}

/// Whether a topic exists, and partners have been able to read it. Only such a topic has audits and receipts.
fn is_shared(log: &Log) -> bool {
    !log.is_deleted && (!log.readers.is_empty() || log.has_revocations())
}
