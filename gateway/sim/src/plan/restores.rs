//! Takes a seed's run from a node's backup to the loss of that node, and lists the restores that seeds leave out.
//!
//! # Exceptions
//! Waybill does not keep its promises in these cases yet, so seeds avoid them. This file is the only place that does.
//!
//! 1. **A core that hides its members is restored.** The members cannot give the system ledger back, so whatever any
//!    party has granted, revoked, created, deleted or altered since the backup may be undone. No operator acts from the
//!    backup on, and the backup is repeated if a node has published a key meanwhile. The same holds if the members are
//!    off.

use std::collections::BTreeSet;
use std::time::Duration;

use waybill_connector::PUBLISHING_KEY_MESSAGE;

use super::{Plan, wait_until_all_are_ready};
use crate::Sim;
use crate::workload::Activity;

/// How long erasures and acts go on after the backup.
const AGE: Duration = Duration::from_secs(6);
/// How long the last of them get to reach a partner.
const TOLD_WITHIN: Duration = Duration::from_secs(5);

/// Whether the members of a network run while a node is restored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Members {
    On,
    Off,
}

impl Plan {
    /// Backs up an organisation's only node, lets the backup grow old, and has `lose_node` bring the organisation back.
    ///
    /// What only the lost node knows is lost with it. So its writers wait from the backup on, and so do the changes of
    /// topics that no partner reads.
    pub(super) fn after_a_backup(
        &self,
        sim: &mut Sim,
        name: &'static str,
        members: Members,
        lose_node: impl FnOnce(&mut Sim),
    ) {
        wait_until_all_are_ready(sim);
        let loses_system_changes = members == Members::Off || self.hides_members && name == "acme";
        let frozen = if loses_system_changes { self.organisations() } else { Vec::new() };
        let own_unless_frozen = if loses_system_changes { Vec::new() } else { vec![name] };
        let _acts = sim.pause(Activity::Operating, &frozen);
        let _writes = sim.pause(Activity::Writing, &[name]);
        sim.set_backed_up(Some(name));
        // Whatever has begun without knowing of the backup ends before it.
        drop(sim.pause(Activity::Erasing, &[name]));
        drop(sim.pause(Activity::Operating, &own_unless_frozen));
        if loses_system_changes {
            // The last acts' consequences, such as a new partition's replicas, reach the system ledger a moment later.
            sim.sleep(TOLD_WITHIN);
        }
        loop {
            let published = keys_published(sim);
            let backup = format!("backup {name}.backup");
            sim.eventually("a complete backup", |sim| sim.try_waybill(name, &backup).result());
            self.add_late_groups(sim, name);
            sim.sleep(AGE);
            let _erasures = sim.pause(Activity::Erasing, &[name]);
            let _own_acts = sim.pause(Activity::Operating, &own_unless_frozen);
            sim.sleep(TOLD_WITHIN);
            if !loses_system_changes || keys_published(sim) == published {
                sim.while_restoring(name, |sim| {
                    lose_node(sim);
                    take_over_the_rest(sim, name);
                });
                return sim.set_backed_up(None);
            }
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

/// How often nodes have submitted their keys for sealed topics, which each does when it first needs one.
fn keys_published(sim: &mut Sim) -> usize {
    sim.machines().into_iter().map(|name| sim.log(name).matches(PUBLISHING_KEY_MESSAGE).count()).sum()
}
