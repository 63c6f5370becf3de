//! Runs the checks after all faults have ended, and presents the simulated network to the checker's verdict.

use super::{LIMIT, Sim, organisation_of};
use crate::command::{self, Echo};
use crate::kafka::{Client, Consumed, Fetched};
use crate::system::{Machine, disk, trace};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waybill_checker::finding::Finding;
use waybill_checker::history::{Contents, History, Log, Seen, marker};
use waybill_checker::verdict::{self, Network, Node, Setup, Store};

const FETCH_PAUSE: Duration = Duration::from_millis(500);

impl Sim {
    /// Ends all faults and the workload, starts every node, and checks all promises.
    #[track_caller]
    pub fn settle(&mut self) {
        self.heal();
        let machines = self.machines();
        for name in &machines {
            if self.machine(name).disk.lock().is_full {
                self.set_disk_full(name, false);
            }
        }
        self.start(&machines);
        expect_none(&self.judge(LIMIT));
    }

    /// Ends the workload, and returns how the network breaks its promises as it is. It has `patience` for each of them.
    pub fn judge(&mut self, patience: Duration) -> Vec<Finding> {
        self.end_workload();
        let setup = self.setup(patience);
        let findings = verdict::judge(self, &setup);
        self.workload.is_judged.store(true, Ordering::Relaxed);
        findings.iter().for_each(|finding| self.note(finding));
        findings
    }

    /// Waits until all writers and operators have ended. Groups read on.
    pub fn end_workload(&mut self) {
        self.note("the writers end");
        self.run(self.workload.clone().finish());
    }

    /// What the workload has done so far.
    pub fn history(&self) -> History {
        self.workload.history()
    }

    /// Lets `meanwhile` happen, and checks right afterwards that an organisation has what it has signed for meanwhile.
    pub fn judge_possession(&mut self, organisation: &'static str, meanwhile: impl FnOnce(&mut Sim)) -> Vec<Finding> {
        let earlier = self.history();
        let since = self.now();
        meanwhile(self);
        let setup = self.setup(Duration::ZERO);
        let findings = verdict::judge_possession(self, &setup, organisation, &earlier, since);
        findings.iter().for_each(|finding| self.note(finding));
        findings
    }

    pub(super) fn setup(&self, patience: Duration) -> Setup {
        let node = |name| Node { name, organisation: organisation_of(name) };
        Setup {
            nodes: self.machines().into_iter().map(node).collect(),
            archives: self.archives.clone(),
            forgets_evidence: self.settings.iter().any(|(_, setting, _)| setting == "evidence.retention"),
            patience,
            ..Setup::default()
        }
    }
}

/// Ends the run if there is a finding.
#[track_caller]
pub(crate) fn expect_none(findings: &[Finding]) {
    assert!(findings.is_empty(), "{}", Vec::from_iter(findings.iter().map(Finding::to_string)).join("\n"));
}

impl Network for Sim {
    fn history(&self) -> History {
        Sim::history(self)
    }

    fn now(&self) -> Duration {
        Sim::now(self)
    }

    fn sleep(&mut self, time: Duration) {
        Sim::sleep(self, time);
    }

    fn get(&mut self, node: &str, path: &str) -> Option<(u16, String)> {
        self.try_get(node, path)
    }

    fn waybill(&mut self, node: Option<&str>, words: &str) -> Result<String, String> {
        let command = match node {
            Some(name) => command::spawn(self.machine(name), &format!("{words} --dir {name}"), Echo::Errors),
            None => command::spawn(self.clients, words, Echo::Errors),
        };
        self.run(command).map_err(|_| "the machine has crashed".to_owned())?.result()
    }

    fn read(&mut self, topics: &[(Node, &Log)], patience: Duration) -> Vec<Result<Contents, String>> {
        // Side by side, since a node sends consumers to a partition's leader for a while before it serves them itself.
        let start = |(node, log): &(Node, &Log)| self.clients.spawn(consume(*node, Log::clone(log), patience));
        let consumers = Vec::from_iter(topics.iter().map(start));
        consumers.into_iter().map(|consumer| self.wait_for(consumer)).collect()
    }

    fn search_stores(&mut self) -> Vec<Store> {
        let is_gateway = |name| self.settings.iter().any(|(whose, it, _)| whose == name && it == "connector.node");
        let store = |machine: &'static Machine| Store {
            organisation: organisation_of(machine.name),
            keeps_copies: !is_gateway(machine.name),
            markers: markers_on(machine),
        };
        self.hosts.iter().map(|host| store(host.machine)).collect()
    }

    fn logs(&mut self) -> Vec<(&'static str, String)> {
        self.machines().into_iter().map(|name| (name, self.log(name))).collect()
    }
}

/// The markers on a machine's disk, each with a file that has it.
fn markers_on(machine: &Machine) -> BTreeMap<String, String> {
    let mut files = disk::files_below(machine.name.as_ref());
    files.sort();
    let mut found = BTreeMap::new();
    for file in files {
        for (_, bytes) in disk::extents(&file) {
            for start in memchr::memmem::find_iter(&bytes, b"marker-") {
                let length = memchr::memmem::find(&bytes[start..], b"-end").map_or(0, |end| end + 4);
                let marker = String::from_utf8_lossy(&bytes[start..start + length]).into_owned();
                found.insert(marker, file.display().to_string());
            }
        }
    }
    found
}

/// Reads a topic to its end at one node.
async fn consume(node: Node, log: Log, patience: Duration) -> Result<Contents, String> {
    let name = log.name_at(node.organisation);
    let deadline = Instant::now() + patience;
    let mut client = Client::new([node.name]);
    let mut contents = Contents::default();
    for partition in 0..log.partitions {
        let mut fetched = Fetched::default();
        loop {
            let read = client.read(&name, partition, &mut fetched).await;
            let end = fetched.high_watermark.max(log.end_of(partition));
            if read.is_ok() && fetched.next_offset >= end {
                break;
            }
            if Instant::now() >= deadline {
                return Err(format!("partition {partition} is at {} of {end}, {read:?}", fetched.next_offset));
            }
            sleep(FETCH_PAUSE).await;
        }
        for Consumed { offset, value, number, .. } in fetched.records {
            if value.is_some_and(|value| value != marker(log.topic.name, number)) {
                return Err(format!("the record at {partition}/{offset} is altered"));
            }
            contents.records.push(Seen { partition, offset, number });
        }
        contents.log_starts.push(fetched.log_start);
    }
    trace::note(format_args!("{name} at {}: {} of {} records", node.name, contents.records.len(), log.writes.len()));
    Ok(contents)
}
