//! A network changes while records flow: organisations join, nodes are replaced, keys are renewed.

use crate::common::{BY_NETWORK, holds, settle_with_receipts};
use std::fs;
use waybill_sim::{Joining, Sim, scenario};

#[test]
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
fn an_organisation_gets_another_root() {
    under_load(|sim| {
        // This leaves the node's request in `request.json`.
        sim.renew_keys("globex", "acme");
        sim.offline("org init globex --root next.root");
        sim.offline("org admit request.json --root next.root -o globex/keys/next/tls.crt.der");
        sim.propose("acme", ("join", "next.root/organisation.json"), &[]);
        sim.offline("network sign change.json --root globex.root --hand-over");
        sim.submit("acme", "");
        sim.copy("next.root", "globex.root");
        sim.reload("globex");
        sim.goes_on();
        let before = sim.read("globex", "orders").unwrap_or_default().len();
        sim.eventually("globex reads on", |sim| {
            holds(sim.read("globex", "orders").unwrap_or_default().len() > before, before)
        });
    });
}

#[test]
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
