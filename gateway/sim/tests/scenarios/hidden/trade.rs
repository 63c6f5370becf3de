//! Tests that a hidden member can do everything that an ordinary member can.

use super::{exchange, hub, is_ignorant};
use crate::common::{BY_NETWORK, BY_OWNER, assert_has, forgets, is_healthy};
use std::fs;
use waybill_sim::{Joining, scenario};

const ACCEPTS_ALL: &str =
    r#"(module (memory (export "memory") 1) (func (export "check")) (func (export "on_produce")))"#;

#[test]
#[ignore = "slow: takes several processor seconds"]
fn both_orderings_work_beside_a_core_of_four() {
    scenario(|sim| {
        sim.core_of_four();
        assert_has(&sim.waybill("acme", "network hide-members"), &["takes the votes of 3", "So far acme has voted"]);
        sim.waybill("globex", "network hide-members");
        assert_has(&sim.waybill("notary", "network hide-members"), &["The network hides its members"]);
        sim.record_traffic();
        ["initech", "vandelay"].into_iter().for_each(|name| sim.join(name, Joining::BehindFirewall));
        exchange(sim, "acme", "vandelay", "turbine-orders", &[BY_NETWORK]);
        // One of the core may be away, whichever it is.
        sim.kill("observer");
        exchange(sim, "initech", "acme", "by-owner", &[BY_OWNER]);
        sim.start(&["observer"]);
        exchange(sim, "initech", "acme", "by-network", &[BY_NETWORK]);
        exchange(sim, "acme", "initech", "orders", &[BY_NETWORK]);
        sim.receipt_says("initech", "by-network", 0, "received");
        is_ignorant(sim, "initech", "vandelay", &["turbine"], &["r.receipt"]);

        sim.settle();
    });
}

#[test]
fn files_contracts_and_transactions_work() {
    scenario(|sim| {
        hub(sim);
        sim.share("globex", "scans", &[("waybill.content", "files")], &["acme"]);
        fs::write("scan", "a scanned invoice").expect("a file");
        sim.waybill("globex", "file send scans scan --wait");
        sim.waybill("acme", "file get globex.scans scan -o copy");
        assert_eq!(fs::read_to_string("copy").expect("the copy"), "a scanned invoice");

        // The contract is bound while the topic is private.
        fs::write("pass.wasm", wat::parse_str(ACCEPTS_ALL).expect("a module")).expect("a file");
        sim.create("acme", "checked", &[]);
        sim.waybill("acme", "contract install pass.wasm --topic checked");
        sim.send("acme", "checked", "a=1");
        sim.waybill("acme", "contract remove --topic checked");
        sim.grant("acme", "globex", "checked");
        sim.waybill("acme", "access grant globex checked --write");
        sim.reads("globex", "acme.checked", "0:a=1");
        let producer = sim.producer("globex", Some("one"));
        let producer = sim.send_with(producer, "acme.checked", "b=2");
        sim.end_transaction(producer, true).expect("a commit");
        sim.reads("acme", "checked", "0:a=1 1:b=2");
        sim.reads("globex", "acme.checked", "0:a=1 1:b=2");
        is_ignorant(sim, "initech", "globex", &["scans", "checked"], &[]);
    });
}

#[test]
fn a_member_that_was_off_learns_of_a_grant_a_revocation_and_an_erasure() {
    scenario(|sim| {
        hub(sim);
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=top-secret");
        sim.has_signed("acme", "orders", 0, "received globex");
        sim.kill("globex");
        sim.revoke("acme", "globex", "orders");
        sim.erase("acme", "orders", 0);
        sim.share("acme", "returns", &[], &["globex"]);
        sim.send("acme", "returns", "a=1");
        sim.start(&["globex"]);
        assert_eq!(sim.topics("globex").iter().filter(|name| name.ends_with("orders")).count(), 0);
        sim.reads("globex", "acme.returns", "0:a=1");
        forgets(sim, "globex", "top-secret");

        // Without the core it starts, serves what it has, and restricts its own topics.
        exchange(sim, "globex", "acme", "invoices", &[]);
        sim.kill("acme");
        sim.kill_and_restart(&["globex"]);
        sim.reads("globex", "acme.returns", "0:a=1");
        sim.waybill("globex", "access revoke acme invoices");
        sim.start(&["acme"]);
        sim.says("globex", "status", "Nothing waits");
        assert!(!sim.topics("acme").contains(&"globex.invoices".to_owned()));
        is_healthy(sim, "globex");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_grows_to_three_nodes_replaces_one_and_is_removed() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "acme", "globex", "bolt-orders", &[]);
        sim.grow_to_three("initech");
        sim.share("initech", "invoices", &[], &["acme"]);
        sim.keep_writing("initech", "invoices", &["acme"]);
        sim.wait_for_spare_replicas("initech", "invoices");
        sim.replace("initech-2");
        sim.goes_on();
        sim.settle();
        is_ignorant(sim, "initech-2", "globex", &["bolt"], &[]);

        // The second removal has a number of which initech sees no predecessor.
        for name in ["globex", "initech"] {
            sim.waybill("acme", &format!("remove {name}"));
            sim.shows(name, "/readyz", "has been removed from the network");
        }
        sim.kill_and_restart(&["initech-3"]);
        sim.shows("initech-3", "/readyz", "has been removed from the network");
        sim.receipt_says("initech", "invoices", 0, "received");
        assert!(!sim.is_on_disk("initech", "globex"));
    });
}
