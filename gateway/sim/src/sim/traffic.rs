//! Writers in the background, and the checks when all faults have ended.

use super::{Sim, organisation_of};
use crate::workload::{Flow, Pause, verdict};
use std::sync::Arc;
use std::time::Duration;
use waybill_checker::history::Finding;
use waybill_checker::topics::{Topic, Writer};

/// The longest that producers may have to wait while a quorum is there.
const GAP_MAX: Duration = Duration::from_secs(30);

impl Sim {
    /// Keeps writing to an empty topic of one partition until [`settle`](Self::settle), which reads it at the owner and the readers.
    pub fn keep_writing(&mut self, owner: &str, topic: &'static str, readers: &[&str]) {
        self.add_flow(owner, Topic::plain(topic, 0, Writer::Steady), readers);
    }

    /// Waits until every topic with a steady writer has acknowledged more, which must take less than half a minute.
    #[track_caller]
    pub fn goes_on(&mut self) {
        for flow in self.workload.flows().into_iter().filter(|flow| flow.topic.writer == Writer::Steady) {
            // The first may have been under way already.
            let (wanted, deadline) = (flow.acknowledged_batches() + 2, self.now() + GAP_MAX);
            while flow.acknowledged_batches() < wanted {
                assert!(self.now() < deadline, "{} takes no records", flow.topic.name);
                self.step();
            }
        }
    }

    /// Accepts alerts of this kind in [`settle`](Self::settle).
    pub fn allow_alert(&mut self, kind: &'static str) {
        self.workload.allowed_alerts.lock().push(kind);
    }

    /// Ends all faults and all writers, starts every node, and checks the checker's promises. Also, every node must be ready,
    /// with no replica halted and no alert.
    #[track_caller]
    pub fn settle(&mut self) {
        self.heal();
        let machines = self.machines();
        for name in &machines {
            self.machine(name).disk.lock().is_full = false;
        }
        self.start(&machines);
        self.note("the writers end");
        self.run(self.workload.clone().finish());
        let all = self.hosts.iter().map(|host| host.machine).collect();
        let storeless = self.settings.iter().filter(|(_, setting, _)| setting == "connector.node");
        let storeless = storeless.map(|(name, ..)| name.clone()).collect();
        let findings = self.run(verdict::judge(self.workload.clone(), all, storeless));
        for Finding { kind, detail } in &findings {
            self.note(format_args!("{kind:?}: {detail}"));
        }
        let mut kinds: Vec<_> = findings.iter().map(|finding| finding.kind).collect();
        kinds.dedup();
        assert!(findings.is_empty(), "{kinds:?}");
        for name in machines {
            self.wait_until_ready(name);
            assert_eq!(self.metric(name, "waybill_replicas_halted_total"), 0.0, "replicas have halted at {name}");
        }
    }

    /// Forgets a machine whose organisation has left, or whose node is dismissed.
    pub fn retire(&mut self, name: &str) {
        self.end_process(name);
        self.switch_on(name);
        self.hosts.retain(|host| host.machine.name != name);
    }

    pub(crate) fn add_flow(&mut self, owner: &str, topic: Topic, readers: &[&str]) {
        let machines_of = |organisations: &[&str]| {
            let all = self.hosts.iter().map(|host| host.machine);
            all.filter(|machine| organisations.contains(&organisation_of(machine.name))).collect()
        };
        let flow = Arc::new(Flow::new(topic, machines_of(&[owner]), machines_of(readers)));
        self.run(self.workload.clone().begin(flow));
    }

    /// Gives a machine that has yet to start a receipt archive with content. It must get all shared topics' records.
    pub(crate) fn add_archive(&mut self, name: &'static str) {
        let organisation = organisation_of(name);
        let folder = format!("{organisation}.share/receipts");
        self.configure(name, "receipt.archive.path", &format!("../{folder}"));
        self.configure(name, "receipt.archive.content", "true");
        self.configure(name, "receipt.archive.interval.ms", "2000");
        // A partition waits for the nodes that may have its batches.
        self.allow_alert("receipt-archive-paused");
        self.workload.archives.lock().push((organisation, folder.into()));
    }

    /// Erases some of the newest records now and then, until the writers end.
    pub(crate) fn keep_erasing(&mut self) {
        self.run(self.workload.clone().begin_erasing());
    }

    /// Has one of a topic's records erased, and then the topic deleted, as soon as that is possible.
    pub(crate) fn doom(&mut self, topic: &'static str) {
        self.run(self.workload.clone().doom(topic));
    }

    /// Waits until these topics have no write under way, and holds further ones up.
    pub(crate) fn pause_writes(&mut self, is_meant: impl Fn(&Flow) -> bool) -> Pause {
        let locks = self.workload.flows().into_iter().filter(|flow| is_meant(flow)).map(|flow| flow.writing.clone());
        self.run(Pause::begin(locks.collect()))
    }

    /// The same for erasures and deletions.
    pub(crate) fn pause_erasures(&mut self, is_meant: impl Fn(&Flow) -> bool) -> Pause {
        let locks = self.workload.flows().into_iter().filter(|flow| is_meant(flow)).map(|flow| flow.erasing.clone());
        self.run(Pause::begin(locks.collect()))
    }
}
