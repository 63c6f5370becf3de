//! Takes a seed's run from a node's backup to the loss of that node, and through the repairs that the manual asks for.
//!
//! What only the lost node knew is lost with it, and no promise covers that. So between the backup and the loss its
//! organisation holds back exactly those acts. All other parties go on as they like.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Plan, wait_until_all_are_ready};
use crate::Sim;
use crate::workload::{Activity, BackedUp};

/// How long erasures and acts go on after the backup.
const AGE: Duration = Duration::from_secs(6);
/// How long acts go on if the system ledger goes back too. This is longer, because members act less often than acme.
const SYSTEM_LEDGER_AGE: Duration = Duration::from_secs(25);
/// How long the last of them get to reach a partner.
const TOLD_WITHIN: Duration = Duration::from_secs(5);
/// How long a member gets to connect to the successor, and to compare its ledgers.
const COMPARED_WITHIN: Duration = Duration::from_secs(16);
/// The part of a node's warning which says that a takeover has left out its blocks.
const LEFT_OUT: &str = "so this node cannot follow";

/// Whether the members of a network run while a node is restored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Members {
    On,
    Off,
}

impl Plan {
    /// Backs up an organisation's only node, lets the backup grow old, and has `lose_node` bring the organisation back
    /// with the options that it is given.
    pub(super) fn after_a_backup(
        &self,
        sim: &mut Sim,
        name: &'static str,
        members: Members,
        lose_node: impl FnOnce(&mut Sim, &str),
    ) {
        wait_until_all_are_ready(sim);
        let is_hidden_core = self.hides_members && name == "acme";
        let loses_system_ledger = is_hidden_core || members == Members::Off;
        let _writes = sim.pause(Activity::Writing, &[name]);
        sim.set_backed_up(Some(BackedUp { organisation: name, loses_system_ledger }));
        // Whatever has begun without knowing of the backup ends before it.
        drop(sim.pause(Activity::Erasing, &[name]));
        drop(sim.pause(Activity::Operating, &[name]));
        let exports = sim.exports(name);
        sim.eventually("a complete backup", |sim| sim.try_waybill(name, &format!("backup {name}.backup")).result());
        self.add_late_groups(sim, name);
        sim.sleep(if loses_system_ledger { SYSTEM_LEDGER_AGE } else { AGE });

        let _erasures = sim.pause(Activity::Erasing, &[name]);
        let _own_acts = sim.pause(Activity::Operating, &[name]);
        sim.sleep(TOLD_WITHIN);
        sim.while_restoring(name, |sim| {
            lose_node(sim, if is_hidden_core { "--lose-changes" } else { "" });
            if loses_system_ledger {
                ["longer-history", "replica-halted"].into_iter().for_each(|kind| sim.allow_alert(kind));
                sim.waybill(name, "restore --confirm");
                follow_takeovers(sim);
                grant_again(sim);
                follow_takeovers(sim);
            }
            take_over_the_rest(sim, name);
        });
        sim.expect_exports(&exports);
        sim.set_backed_up(None);
    }

    /// Lets former readers follow a takeover, which they only learn of if a later act gives them access again.
    pub(super) fn finish_restores(&self, sim: &mut Sim) {
        if sim.history().expected_alerts.contains(&"longer-history") {
            sim.end_workload();
            follow_takeovers(sim);
        }
    }
}

/// Restores a member while the core is off, and lets it rejoin.
pub(super) fn restore_without_core(sim: &mut Sim, name: &'static str) {
    let core = sim.machines_of("acme");
    core.iter().for_each(|machine| sim.stop(machine));
    sim.restore_alone(name);
    sim.sleep(AGE);
    core.iter().for_each(|machine| sim.spawn(machine));
    sim.wait_until_rejoined(name);
}

/// Runs `waybill recover --yes` at each node that asks for it, until none does. A member finds the branches of its
/// partitions only once it follows the system ledger again.
fn follow_takeovers(sim: &mut Sim) {
    loop {
        sim.sleep(COMPARED_WITHIN);
        let mut asking = sim.machines();
        asking.retain(|name| sim.try_get(name, "/readyz").is_some_and(|(_, problems)| problems.contains(LEFT_OUT)));
        if asking.is_empty() {
            return;
        }
        for name in asking {
            sim.eventually("the node follows", |sim| sim.try_waybill(name, "recover --yes").result());
        }
    }
}

/// Repeats acme's grants, since no partner can bring back those that its backup lacks.
fn grant_again(sim: &mut Sim) {
    for log in sim.history().logs.iter().filter(|log| log.owner == "acme" && !log.is_deleted) {
        for reader in &log.readers {
            let line = format!("access grant {reader} {}", log.topic.name);
            sim.eventually(&line, |sim| sim.try_waybill("acme", &line).result());
        }
    }
}

/// Gives up the blocks that only the lost node had and a partner has countersigned, as the restore's report advises. A
/// topic has such blocks if its last reader was revoked after the backup.
fn take_over_the_rest(sim: &mut Sim, name: &'static str) {
    let mut without = BTreeSet::new();
    sim.eventually("every partition is taken over", |sim| {
        let options = String::from_iter(without.iter().map(|partner| format!(" --without {partner}")));
        let said = sim.try_waybill(name, &format!("network take-over --root {name}.root{options}")).result();
        let advice =
            said.as_ref().err().into_iter().flat_map(|said| said.split("try again, or use --without ").skip(1));
        without.extend(advice.filter_map(|rest| rest.split(' ').next()).map(String::from));
        said
    });
}
