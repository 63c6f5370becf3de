//! Lets a scenario disturb a backup, and compare a successor's exports with its predecessor's.

use super::{LIMIT, Sim, expect_none, organisation_of};
use crate::command::{self, Echo, Finished};
use std::time::Duration;
use waybill_checker::finding::Finding;
use waybill_checker::verdict::{self, Exports, Node};

impl Sim {
    /// Notes all that a node can export of the workload's topics: audits, receipts and content. Call this before its
    /// backup, and [`expect_exports`](Self::expect_exports) once its successor runs.
    pub fn exports(&mut self, name: &'static str) -> Exports {
        let setup = self.setup(Duration::ZERO);
        let is_hidden = self.hides_members && !self.host(name).is_core;
        verdict::note_exports(self, &setup, Node { name, organisation: organisation_of(name) }, is_hidden)
    }

    /// Ends the run unless the node on that machine can still export all of it.
    #[track_caller]
    pub fn expect_exports(&mut self, before: &Exports) {
        expect_none(&self.judge_exports(before, LIMIT));
    }

    /// Returns what the node on that machine can no longer export, after waiting for up to `patience`.
    pub fn judge_exports(&mut self, before: &Exports, patience: Duration) -> Vec<Finding> {
        let setup = self.setup(patience);
        let findings = verdict::judge_exports(self, &setup, before);
        findings.iter().for_each(|finding| self.note(finding));
        findings
    }

    /// Runs a command on a node's machine, and kills it together with the node in the step in which `is_due` first
    /// holds.
    #[track_caller]
    pub fn kill_during(&mut self, name: &str, line: &str, is_due: impl Fn(&Sim) -> bool) {
        let machine = self.machine(name);
        self.run_until(machine, &format!("{line} --dir {name}"), is_due);
        self.kill(name);
    }

    /// Runs a command on a running node's machine, and lets `meanwhile` happen from the step in which `is_due` first
    /// holds.
    #[track_caller]
    pub fn waybill_with(
        &mut self,
        name: &str,
        line: &str,
        is_due: impl Fn(&Sim) -> bool,
        meanwhile: impl FnOnce(&mut Sim),
    ) -> Finished {
        let command = command::spawn(self.machine(name), &format!("{line} --dir {name}"), Echo::Output);
        let deadline = self.now() + LIMIT;
        while !is_due(self) {
            assert!(!command.is_finished() && self.now() < deadline, "`waybill {line}` could not be disturbed");
            self.step();
        }
        meanwhile(self);
        self.wait_for(command)
    }
}
