//! Tests changes of the network while records flow.
//!
//! Organisations join and leave, nodes are replaced, and keys are renewed.

use crate::common::{BY_NETWORK, audits_agree, holds, settle_with_receipts};
use std::fs;
use waybill_sim::{Joining, Sim, scenario};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_node_gets_another_key_while_it_runs_and_starts_with_both() {
    under_load(|sim| {
        sim.renew_keys("acme", "globex");
        (0..10).for_each(|_| sim.goes_on());
        sim.kill_and_restart(&["acme"]);
    });
}

#[test]
fn a_node_gets_another_key_with_a_restart() {
    under_load(|sim| {
        // Its vote is needed while globex is away, and that has a new key too.
        sim.renew_keys("acme", "globex");
        let number = sim.number("globex");
        fs::rename("globex/keys", "old-keys").expect("its keys");
        sim.offline(&format!(
            "node init --org globex --id {number} --keys globex/keys --address globex:9094 -o request.json"
        ));
        sim.offline("org admit request.json --root globex.root -o globex/keys/tls.crt.der");
        sim.propose_nodes("globex", "acme");
        sim.submit("acme", "");
        sim.stop("globex");
        sim.goes_on();
        fs::copy("change.json", "globex/genesis.json").expect("its genesis");
        sim.start(&["globex"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_organisation_gets_another_root() {
    under_load(|sim| {
        // This leaves the node's request in `request.json`.
        sim.renew_keys("globex", "acme");
        sim.offline("org init globex --root next.root");
        sim.offline("org admit request.json --root next.root -o globex/keys/next/tls.crt.der");
        sim.propose("acme", "join", "next.root/organisation.json", &[]);
        sim.offline("network sign change.json --root globex.root --hand-over");
        sim.submit("acme", "");
        sim.copy("next.root", "globex.root");
        // The others may have cut globex off before it has heard of the change.
        std::fs::copy("change.json", "globex/genesis.json").expect("the new genesis file");
        sim.reload("globex");
        sim.goes_on();
        assert_eq!(sim.waybill("acme", "org card").matches("earlier root").count(), 1);
        let before = sim.read("globex", "orders").unwrap_or_default().len();
        sim.eventually("globex reads on", |sim| {
            holds(sim.read("globex", "orders").unwrap_or_default().len() > before, before)
        });
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_organisation_joins_and_an_empty_node_replaces_a_lost_one() {
    under_load(|sim| {
        sim.join("initech", Joining::IntoCore);
        sim.goes_on();
        sim.kill("notary");
        sim.delete("notary", "data");
        sim.admit_successor("notary", 6, "acme");
        sim.start(&["notary"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_newcomer_takes_the_place_of_who_leaves_but_not_among_a_topics_parties() {
    scenario(|sim| {
        sim.core_of_four();
        let founders = sim.machines();
        sim.join("initech", Joining::IntoCore);
        sim.create_on("acme", "prices", &[&founders], &[("waybill.visibility", "parties")]).expect("a new topic");
        sim.grant("acme", "globex", "prices");
        sim.send("acme", "prices", "a=1");
        sim.reads("globex", "prices", "0:a=1");
        sim.receipt_says("globex", "prices", 0, "by acme (node ");
        audits_agree(sim, &founders, "prices", 1);
        sim.refuses("initech", "audit --topic prices", "is for its parties");

        sim.share("initech", "invoices", &[BY_NETWORK], &["acme"]);
        sim.keep_writing("initech", "invoices", &["acme"]);
        sim.propose("acme", "leave", "observer", &["acme", "globex", "initech"]);
        sim.submit("acme", "");
        sim.shows("observer", "/readyz", "has been removed from the network");
        assert_eq!(sim.try_get("observer", "/readyz").expect("an answer").0, 200);
        sim.stop("observer");
        sim.retire("observer");
        sim.goes_on();
        // This can only be borne if somebody has taken the observer's place.
        sim.kill("notary");
        sim.goes_on();
        settle_with_receipts(sim, "initech", "acme", "invoices");
        audits_agree(sim, &sim.machines()[..3], "prices", 1);
        sim.refuses("initech", "audit --topic prices", "is for its parties");
    });
}

/// Makes a change in a core of four while acme writes for globex.
fn under_load(change: fn(&mut Sim)) {
    scenario(move |sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.keep_writing("acme", "orders", &["globex"]);
        sim.goes_on();
        change(sim);
        sim.goes_on();
        settle_with_receipts(sim, "acme", "globex", "orders");
    });
}
