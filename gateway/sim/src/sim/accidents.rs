//! Lets a scenario cause the accidents of ordinary operators and their machines, and run `waybill recover`.

use std::fs;
use std::sync::atomic::Ordering;

use waybill_checker::groups::Group;
use waybill_checker::lapses::Cause;

use super::{Joining, Sim, organisation_of};
use crate::system::network;

/// For clocks.
pub const DAY_MS: i64 = 24 * 3_600_000;

impl Sim {
    /// Copies a machine's disk to `NAME.snapshot`, whether its node runs or not.
    pub fn snapshot(&mut self, name: &str) {
        self.copy(name, &format!("{name}.snapshot"));
    }

    /// Resets a machine to that copy, and does not start its node.
    pub fn roll_back(&mut self, name: &str) {
        self.power_cut(name);
        self.note_lapse(name, Cause::LostDisk, self.now());
        self.copy(&format!("{name}.snapshot"), name);
    }

    /// Boots that copy on another machine, where it must stop for this reason before it serves anybody.
    #[track_caller]
    pub fn boot_snapshot_elsewhere(&mut self, name: &str, reason: &str) -> &'static str {
        let other = self.copy_snapshot_elsewhere(name);
        self.fails_to_start(other, reason);
        other
    }

    /// Puts a node's snapshot on another machine, and returns the name of that.
    pub fn copy_snapshot_elsewhere(&mut self, name: &str) -> &'static str {
        let other: &str = format!("{}-copy{}", organisation_of(name), self.now().as_secs()).leak();
        self.add_host(other, Joining::AsMember);
        self.copy(&format!("{name}.snapshot"), other);
        other
    }

    /// Gives a machine's address to another, or back to itself. Connections that stand are not affected.
    pub fn move_address(&mut self, of: &str, to: &str) {
        self.note(format_args!("the address of {of} leads to {to}"));
        network::redirect(of, to);
    }

    /// Adds an empty machine, such as `acme-new`, for a restore.
    pub fn add_machine(&mut self, name: &'static str) {
        self.add_host(name, Joining::AsMember);
    }

    /// Waits until a node has ended by itself, with this reason in its log.
    #[track_caller]
    pub fn ends(&mut self, name: &str, reason: &str) {
        self.eventually(
            &format!("{name} ends"),
            |sim| if sim.is_running(name) { Err("it runs".into()) } else { Ok(()) },
        );
        self.logs(name, reason);
    }

    /// `waybill recover --yes` for a node that does not run, and its start. Returns what the command has said.
    #[track_caller]
    pub fn recover(&mut self, name: &str, options: &str) -> String {
        let said = self.waybill(name, &format!("recover --yes --root {}.root {options}", organisation_of(name)));
        self.start(&[name]);
        said
    }

    /// Begins `waybill recover --yes`, and returns while it runs, in the step in which `is_due` first holds.
    #[track_caller]
    pub fn begin_recovery(&mut self, name: &str, options: &str, is_due: impl Fn(&Sim) -> bool) {
        self.switch_on(name);
        let line = format!("recover --yes --root {}.root {options} --dir {name}", organisation_of(name));
        let machine = self.machine(name);
        self.run_until(machine, &line, is_due);
    }

    /// Flips one bit of a file below a node's directory. `choice` picks the file and the place.
    pub fn flip_bit(&mut self, name: &str, dir: &str, choice: u64) {
        let mut files = self.files(name, dir);
        files.retain(|file| file.metadata().is_ok_and(|metadata| metadata.len() > 0));
        let file = &files[choice as usize % files.len()];
        let bytes = fs::read(file).expect("a file of the node");
        let at = choice / files.len() as u64 % bytes.len() as u64;
        self.overwrite(file, at, &[bytes[at as usize] ^ 4]);
    }

    /// All nodes stop, and all clocks move on by so many days.
    pub fn stop_all_for(&mut self, days: i64) {
        self.stop_all();
        self.note(format_args!("{days} days pass"));
        for flow in self.workload.flows() {
            flow.log.lock().groups.iter_mut().for_each(Group::forget_positions);
        }
        for machine in self.hosts.iter().map(|host| host.machine).chain([self.clients]) {
            machine.clock_offset_ms.fetch_add(days * DAY_MS, Ordering::Relaxed);
        }
    }
}
