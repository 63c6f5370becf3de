//! Starts the workload that runs in the background of a scenario. [`Sim::settle`] ends it and judges it.

use super::{Sim, organisation_of};
use crate::kafka::Reset;
use crate::system::Machine;
use crate::workload::operators::{self, Act, Means, Operator};
use crate::workload::{Activity, BackedUp, Flow, Pause, erasers, files, groups, writers};
use std::sync::Arc;
use std::time::Duration;
use waybill_checker::files::Folder;
use waybill_checker::groups::GroupType;
use waybill_checker::topics::{Topic, Writer};

/// The longest that producers may have to wait while a quorum is there.
const GAP_MAX: Duration = Duration::from_secs(30);

impl Sim {
    /// Keeps writing to an empty, unsealed topic of one partition until [`settle`](Self::settle), which reads it at the
    /// owner and the readers.
    pub fn keep_writing(&mut self, owner: &str, topic: &'static str, readers: &[&'static str]) {
        self.add_flow(owner, Topic::plain(topic, 0, Writer::Steady), readers);
    }

    /// Waits until every topic with a steady writer has acknowledged more, which must take less than half a minute.
    #[track_caller]
    pub fn goes_on(&mut self) {
        for flow in self.workload.flows().into_iter().filter(|flow| flow.topic.writer == Writer::Steady) {
            // The first may have been under way already.
            let wanted = flow.acknowledged_batches() + 2;
            let deadline = self.now() + GAP_MAX;
            while flow.acknowledged_batches() < wanted {
                assert!(self.now() < deadline, "{} takes no records", flow.topic.name);
                self.step();
            }
        }
    }

    /// Accepts alerts of this kind in [`settle`](Self::settle).
    pub fn allow_alert(&mut self, kind: &'static str) {
        self.workload.expected_alerts.lock().push(kind);
    }

    /// Tells the verdict that a partner declines a topic of the workload for a while.
    pub(crate) fn note_decline(&mut self, partner: &'static str, topic: &str) {
        self.workload.flow(topic).log.lock().declined_by.insert(partner);
    }

    /// Forgets a machine whose organisation has left, or whose node is dismissed.
    pub fn retire(&mut self, name: &str) {
        self.end_process(name);
        self.switch_on(name);
        self.hosts.retain(|host| host.machine.name != name);
    }

    /// Adds an empty topic to the workload, and starts its writer. The readers must have their grants.
    pub fn add_flow(&mut self, owner: &str, topic: Topic, readers: &[&'static str]) {
        let machines = self.all_machines().into_iter().filter(|machine| organisation_of(machine.name) == owner);
        let flow = Arc::new(Flow::new(topic, machines.collect(), readers.to_vec()));
        self.run(self.workload.clone().begin(flow));
    }

    /// Has a group with so many members read a topic of the workload at an organisation, until it has been judged.
    pub fn add_group(&mut self, organisation: &str, topic: &str, group_type: GroupType, members: usize) {
        let flow = self.workload.flow(topic);
        let machines = self.machines_of(organisation);
        self.run(groups::begin(self.workload.clone(), flow, machines, group_type, Reset::Earliest, members));
    }

    /// The same for a group of one member that begins at the end of the topic.
    pub fn add_group_at_latest(&mut self, organisation: &str, topic: &str, group_type: GroupType) {
        let flow = self.workload.flow(topic);
        let machines = self.machines_of(organisation);
        self.run(groups::begin(self.workload.clone(), flow, machines, group_type, Reset::Latest, 1));
    }

    /// Creates and shares a topic of files, sends the first file, and keeps changing files until the workload ends.
    pub fn add_folder(&mut self, folder: Folder) {
        self.share(folder.owner, folder.topic, &folder.settings, &folder.readers);
        let brokers = self.machines_of(folder.owner);
        self.run(files::begin(self.workload.clone(), folder, brokers));
    }

    /// Gives a machine that has yet to start a receipt archive with content, which the verdict checks.
    pub fn add_archive(&mut self, name: &'static str) {
        let organisation = organisation_of(name);
        let folder = format!("{organisation}.share/receipts");
        self.configure(name, "receipt.archive.path", &format!("../{folder}"));
        self.configure(name, "receipt.archive.content", "true");
        self.configure(name, "receipt.archive.interval.ms", "5000");
        // A partition waits for the nodes that may have its batches.
        self.allow_alert("receipt-archive-paused");
        self.archives.insert(organisation, folder.into());
    }

    /// Sends one batch to a topic of the workload: a record for each key, or a tombstone for one that begins with `-`.
    #[track_caller]
    pub fn write(&mut self, topic: &str, keys: &'static str) {
        self.run(writers::write_keys(self.workload.flow(topic), keys)).expect("an acknowledgement");
    }

    /// Erases the record of this number in a topic of the workload.
    #[track_caller]
    pub fn erase_record(&mut self, topic: &str, number: usize) {
        let flow = self.workload.flow(topic);
        assert!(self.run(async move { erasers::erase(&flow, number).await }), "the erasure is refused");
    }

    /// Has the owner of a topic of the workload do something to it, and waits until a node has confirmed that.
    pub fn act(&mut self, topic: &str, act: Act) {
        let workload = self.workload.clone();
        let flow = workload.flow(topic);
        self.run(async move { operators::carry_out(&workload, &flow, act, Means::Directly).await });
    }

    /// Has an organisation's operator act at intervals of up to `pause_ms_max`. It shares new topics with `partners`.
    pub(crate) fn add_operator(&mut self, organisation: &'static str, partners: Vec<&'static str>, pause_ms_max: u64) {
        let machines = self.all_machines();
        self.run(Operator { workload: self.workload.clone(), organisation, partners, machines }.begin(pause_ms_max));
    }

    /// Erases some of the newest records now and then, until the writers end.
    pub(crate) fn keep_erasing(&mut self) {
        self.run(erasers::begin(self.workload.clone()));
    }

    /// Has one of a topic's records erased, and then the topic deleted, as soon as that is possible.
    pub(crate) fn doom(&mut self, topic: &str) {
        self.run(erasers::doom(self.workload.clone(), self.workload.flow(topic)));
    }

    /// Waits until these organisations have no such activity under way, and holds further ones up.
    pub(crate) fn pause(&mut self, activity: Activity, organisations: &[&'static str]) -> Pause {
        self.run(self.workload.clone().pause(activity, organisations.to_vec()))
    }

    /// Tells the workload which organisation's only node is about to go back to its backup, if any.
    pub(crate) fn set_backed_up(&mut self, backed_up: Option<BackedUp>) {
        *self.workload.backed_up.lock() = backed_up;
    }

    /// Tells the groups' histories that an organisation may go back to a backup while `restore` runs.
    pub(crate) fn while_restoring(&mut self, organisation: &str, restore: impl FnOnce(&mut Sim)) {
        let set_restoring = |sim: &Sim, is_restoring| {
            for flow in sim.workload.flows() {
                let groups = &mut flow.log.lock().groups;
                let restored = groups.iter_mut().filter(|group| group.organisation == organisation);
                restored.for_each(|group| group.set_restoring(is_restoring));
            }
        };
        set_restoring(self, true);
        restore(self);
        set_restoring(self, false);
    }

    fn all_machines(&self) -> Vec<&'static Machine> {
        self.hosts.iter().map(|host| host.machine).collect()
    }
}
