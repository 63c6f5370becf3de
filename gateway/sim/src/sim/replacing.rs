//! Lets a scenario replace one of an organisation's nodes, and checks that writes go on meanwhile.

use super::{Joining, Sim, expect_none, organisation_of};
use std::time::Duration;
use waybill_checker::finding::{Finding, Kind};
use waybill_checker::topics::Writer;

/// How long a writer may need for two batches. That includes a new leader, primary and coordinator after a failure.
const TWO_BATCHES_WITHIN: Duration = Duration::from_secs(60);

impl Sim {
    /// A node loses its disk, and another node of its organisation invites a replacement to the same machine. Panics
    /// unless the organisation's writers go on, both before the new node starts and afterwards.
    #[track_caller]
    pub fn replace(&mut self, name: &'static str) {
        let organisation = organisation_of(name);
        let number = self.number(name);
        self.lose_disk(name);
        let sibling = self.machines_of(organisation).into_iter().find(|sibling| self.is_running(sibling));
        let sibling = sibling.expect("another node of the organisation runs");
        // The command refuses while copies are still on their way between the other nodes.
        let invite = format!("invite {organisation} --replace {number}");
        let code = self.eventually(&invite, |sim| sim.try_waybill(sibling, &invite).result());
        self.join_with(name, &code, sibling);
        expect_none(&self.judge_writes(organisation));
        self.start(&[name]);
        expect_none(&self.judge_writes(organisation));
    }

    /// Runs `waybill join` for a further node, on a machine that is new or empty. The node is not started.
    #[track_caller]
    pub fn join_further(&mut self, name: &'static str, code: &str) {
        self.add_further_host(name);
        self.join_with(name, code, name);
    }

    /// The same, but `meanwhile` must do what the join waits for.
    #[track_caller]
    pub fn join_further_while(&mut self, name: &'static str, code: &str, meanwhile: impl FnOnce(&mut Sim)) -> String {
        self.add_further_host(name);
        let joining = self.spawn_join(name, code);
        meanwhile(self);
        let said = self.wait_for(joining).result().unwrap_or_else(|said| panic!("{name} cannot join: {said}"));
        self.end_process(name);
        said
    }

    /// Waits until each of an organisation's writers has had more batches acknowledged, and reports the others.
    pub fn judge_writes(&mut self, organisation: &str) -> Vec<Finding> {
        let mut flows = self.workload.flows();
        flows.retain(|flow| flow.owner() == organisation && flow.topic.writer != Writer::Once);
        // The first batch may have been under way already.
        let mut waiting = Vec::from_iter(flows.into_iter().map(|flow| (flow.acknowledged_batches() + 2, flow)));
        let deadline = self.now() + TWO_BATCHES_WITHIN;
        while !waiting.is_empty() && self.now() < deadline {
            self.step();
            waiting.retain(|(wanted, flow)| flow.acknowledged_batches() < *wanted && !flow.is_deleted());
        }
        waiting.iter().map(|(_, flow)| Kind::Stuck.at(format!("{} takes no records", flow.topic.name))).collect()
    }

    fn add_further_host(&mut self, name: &'static str) {
        if !self.machines().contains(&name) {
            let is_core = self.host(self.machines_of(organisation_of(name))[0]).is_core;
            self.add_host(name, if is_core { Joining::IntoCore } else { Joining::AsMember });
        }
    }
}
