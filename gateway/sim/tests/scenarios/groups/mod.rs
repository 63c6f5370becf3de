//! Tests that no group skips a record because a ledger has gone back.

mod branches;
mod restores;

use waybill_sim::{GroupMember, Protocol, Reset, SharingMember, Sim, Verdict};

const PROTOCOLS: [(Protocol, &str); 2] = [(Protocol::Classic, "classic"), (Protocol::Consumer, "new-protocol")];

/// A member of a group that reads `orders` at globex.
fn member(sim: &Sim, protocol: Protocol, reset: Reset, group: &str) -> GroupMember {
    sim.group_member(&["globex"], protocol, reset, group, "orders")
}

/// Has a member get these records, and commit them.
#[track_caller]
fn processes(sim: &mut Sim, member: &GroupMember, keys: &str) {
    sim.polls(member, keys);
    sim.try_commit(member).expect("a commit");
}

/// Has a worker get these offsets for the first time, and accept them.
#[track_caller]
fn accepts(sim: &mut Sim, worker: &SharingMember, offsets: &[i64]) {
    sim.acquires(worker, 100, &Vec::from_iter(offsets.iter().map(|offset| format!("{offset}#1"))).join(" "));
    let verdicts = Vec::from_iter(offsets.iter().map(|offset| (*offset, Verdict::Accept)));
    sim.acknowledge(worker, &verdicts).expect("an acknowledgement");
}

/// Asserts that globex has received a record, and does not sign that a group has moved past it.
#[track_caller]
fn is_not_committed(sim: &mut Sim, offset: i64) {
    // Evidence can be deferred for half a minute.
    sim.sleep(std::time::Duration::from_secs(35));
    let receipt = sim.has_signed("acme", "orders", offset, "received globex");
    assert!(!receipt.contains("committed globex"), "{receipt}");
}
