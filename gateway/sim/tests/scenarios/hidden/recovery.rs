//! Tests recovery from lost and reset disks, at a hidden member and at a core of one node.

use super::{exchange, hub, is_ignorant};
use crate::common::{GAP, assert_has, holds, is_healthy};
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

/// Has a member give up its longer history, and waits until it is ready.
fn follow_the_core(sim: &mut Sim, member: &str) {
    sim.eventually(&format!("{member} follows"), |sim| {
        sim.try_waybill(member, "recover --yes").result()?;
        let readiness = sim.get(member, "/readyz");
        holds(readiness.trim() == "ok", readiness)
    });
}

#[test]
fn a_member_that_was_reset_recovers() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "globex", "acme", "invoices", &[]);
        sim.snapshot("globex");
        sim.sleep(Duration::from_secs(8));
        sim.send("globex", "invoices", "b=2");
        sim.reads("acme", "globex.invoices", "0:a=first 1:b=2");
        exchange(sim, "acme", "globex", "orders", &[]);
        // A node tells its peers once a second how far it has got, and was idle until these records.
        sim.sleep(Duration::from_secs(2));
        sim.roll_back("globex");
        sim.fails_to_start("globex", "was reset");
        sim.recover("globex", "");
        sim.send("globex", "invoices", "c=3");
        sim.reads("acme", "globex.invoices", &format!("0:a=first 1:b=2 {}:c=3", GAP + 2));
        sim.reads("globex", "acme.orders", "0:a=first");
        is_ignorant(sim, "globex", "initech", &[], &[]);
    });
}

#[test]
fn a_lone_core_is_told_to_back_up_and_is_restored_from_a_current_backup() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "globex", "acme", "bolt-invoices", &[]);
        sim.says("acme", "status", "only this node has the system ledger");
        sim.back_up("acme");
        exchange(sim, "acme", "initech", "turbine-orders", &[]);
        sim.says("acme", "status", "CHANGED since the last backup");
        sim.back_up("acme");
        sim.says("acme", "status", "The last backup has all of it");

        sim.restore("acme");
        exchange(sim, "acme", "globex", "bolt-orders", &[]);
        exchange(sim, "initech", "acme", "turbine-invoices", &[]);
        is_ignorant(sim, "globex", "initech", &["turbine"], &[]);
        is_ignorant(sim, "initech", "globex", &["bolt"], &[]);
        sim.settle();
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_lone_core_goes_on_below_a_members_proof_only_on_its_operators_word() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "globex", "acme", "bolt-invoices", &[]);
        sim.back_up("acme");
        sim.join("vandelay", Joining::BehindFirewall);
        sim.join("hooli", Joining::BehindFirewall);
        exchange(sim, "acme", "initech", "turbine-orders", &[]);
        sim.waybill("globex", "access revoke acme bolt-invoices");
        sim.sleep(Duration::from_secs(5));
        sim.stop("hooli");

        sim.lose_disk("acme");
        let refusal = sim.try_restore("acme", "");
        refusal.expect_refusal("add --lose-changes");
        assert_has(&refusal.stderr, &["globex; initech", "can prove that the system ledger had"]);
        sim.try_restore("acme", "--lose-changes").result().expect("a successor");
        sim.start(&["acme"]);
        for name in ["globex", "initech", "vandelay"] {
            sim.alert(name, "longer-history");
            follow_the_core(sim, name);
        }
        sim.eventually("globex's revocation is in force again", |sim| {
            let topics = sim.topics("acme");
            holds(!topics.contains(&"globex.bolt-invoices".to_owned()), topics)
        });
        exchange(sim, "acme", "vandelay", "rivet-orders", &[]);

        // A member that was off meanwhile needs the operator's consent too.
        sim.spawn("hooli");
        assert_has(&sim.alert("acme", "forgotten-member").to_string(), &["hooli"]);
        assert_has(&sim.try_waybill("acme", "invite hooli").stderr, &["READMITTED BY ITSELF"]);
        sim.says("acme", "partner list", "hooli");
        sim.alert_ends("acme", "forgotten-member");
        follow_the_core(sim, "hooli");
        exchange(sim, "acme", "hooli", "nail-orders", &[]);
        is_healthy(sim, "initech");
        is_ignorant(sim, "globex", "vandelay", &["turbine", "rivet", "hooli"], &[]);
    });
}

#[test]
fn a_backup_from_before_the_decision_hides_members_again_on_its_operators_word() {
    scenario(|sim| {
        sim.found("acme");
        sim.join("globex", Joining::BehindFirewall);
        sim.back_up("acme");
        sim.waybill("acme", "network hide-members");
        exchange(sim, "acme", "globex", "bolt-orders", &[]);

        sim.lose_disk("acme");
        sim.try_restore("acme", "").expect_refusal("--lose-changes decides that again");
        sim.try_restore("acme", "--lose-changes").result().expect("a successor");
        sim.start(&["acme"]);
        sim.says("acme", "status", "hides its members");
        sim.alert("globex", "longer-history");
        follow_the_core(sim, "globex");
        exchange(sim, "acme", "globex", "nail-orders", &[]);
    });
}
