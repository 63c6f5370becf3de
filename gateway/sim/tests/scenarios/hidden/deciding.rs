//! Tests an existing network that begins to hide its members, and members that enter and leave its core.

use super::{exchange, hub, is_ignorant};
use crate::common::{assert_has, audits_agree, is_healthy};
use std::time::Duration;
use waybill_sim::{Joining, scenario};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn topics_that_bring_members_together_are_listed_and_keep_working() {
    scenario(|sim| {
        sim.found("acme");
        sim.record_traffic();
        let outlook = sim.try_waybill("acme", "invite globex").stderr;
        assert_has(&outlook, &["globex also sees the names, grants and holds of all shared topics"]);
        ["globex", "initech"].into_iter().for_each(|name| sim.join(name, Joining::AsMember));
        sim.share("acme", "prices", &[], &["globex", "initech"]);
        sim.send("acme", "prices", "a=1");
        sim.reads("initech", "prices", "0:a=1");
        sim.stop("initech");

        assert_has(
            &sim.waybill("acme", "network hide-members --dry-run"),
            &["nobody has voted", "acme.prices: globex, initech"],
        );
        sim.refuses("globex", "network hide-members", "only the core decides");
        assert_has(
            &sim.waybill("acme", "network hide-members"),
            &["hides its members", "acme.prices: globex, initech"],
        );
        sim.refuses("acme", "network hide-members --withdraw", "cannot be undone");
        sim.join("vandelay", Joining::AsMember);
        exchange(sim, "acme", "vandelay", "turbine-orders", &[]);
        sim.refuses("acme", "access grant vandelay prices", "would see each other");

        sim.start(&["initech"]);
        sim.send("acme", "prices", "b=2");
        for name in ["globex", "initech"] {
            sim.reads(name, "prices", "0:a=1 1:b=2");
            exchange(sim, name, "acme", "invoices", &[]);
            sim.kill_and_restart(&[name]);
            sim.says(name, "status", "hides its members");
            is_healthy(sim, name);
            is_ignorant(sim, name, "vandelay", &["turbine"], &[]);
        }
        is_ignorant(sim, "vandelay", "globex", &["prices"], &[]);
        sim.back_up("globex");
        sim.restore("globex");
        sim.reads("globex", "prices", "0:a=1 1:b=2");
        sim.settle();
    });
}

#[test]
fn a_member_sees_everything_in_the_core_and_nothing_new_after_it() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "acme", "globex", "bolt-orders", &[]);
        exchange(sim, "initech", "acme", "invoices", &[]);
        sim.propose("acme", "role", "initech core", &["initech", "acme"]);
        sim.submit("acme", "");
        audits_agree(sim, &["initech"], "acme.bolt-orders", 1);
        exchange(sim, "initech", "acme", "stock", &[]);
        sim.kill_and_restart(&["initech"]);

        sim.propose("acme", "role", "initech member", &["initech", "acme"]);
        sim.submit("acme", "");
        sim.says("initech", "status", "a member");
        sim.logs("acme", "ReplaceAllNodes({1: Generation(2)})");
        sim.sleep(Duration::from_secs(1));
        sim.join("vandelay", Joining::AsMember);
        exchange(sim, "acme", "vandelay", "turbine-orders", &[]);
        exchange(sim, "initech", "acme", "returns", &[]);
        is_ignorant(sim, "initech", "vandelay", &["turbine"], &[]);
        sim.settle();
    });
}
