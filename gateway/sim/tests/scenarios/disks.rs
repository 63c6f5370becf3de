//! Tests that the journal is the source of truth.
//!
//! State that is derived from it can be deleted or damaged without any loss.

use crate::common::{BY_NETWORK, assert_has, settle_with_receipts};
use std::fs;
use waybill_sim::{Sim, scenario};

const DERIVED: [&str; 3] = ["data/archive", "data/outbox/index", "data/inbox/index"];

#[test]
#[ignore = "slow: takes several processor seconds"]
fn derived_state_deleted_at_one_node_then_at_all_is_built_anew() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        ["a=1 b=2", "c=3"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.has_signed("acme", "orders", 2, "received globex");
        sim.commit("globex", "audit", "orders", 1);
        sim.stop_all();
        start_without_derived_state(sim, &["globex"]);
        assert_eq!(sim.committed("globex", "audit", "orders"), Some(1));
        sim.commit("globex", "audit", "orders", 2);
        sim.machines().iter().for_each(|name| sim.kill(name));
        start_without_derived_state(sim, &sim.machines());
        assert_eq!(sim.committed("globex", "audit", "orders"), Some(2));
        sim.commit("globex", "audit", "orders", 3);
        sim.send("acme", "orders", "d=4");
        sim.reads("globex", "orders", "0:a=1 1:b=2 2:c=3 3:d=4");
    });
}

fn start_without_derived_state(sim: &mut Sim, machines: &[&str]) {
    machines.iter().for_each(|name| DERIVED.iter().for_each(|dir| sim.delete(name, dir)));
    sim.start(&sim.machines());
    for name in ["acme", "globex"] {
        sim.reads(name, "orders", "0:a=1 1:b=2 2:c=3");
        sim.receipt_says(name, "orders", 1, "by acme");
    }
}

#[test]
fn derived_state_full_of_noise_is_built_anew() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=1 b=2");
        sim.stop_all();
        for file in [sim.files("acme", "data/archive"), sim.files("acme", "data/outbox/index")].concat() {
            let length = fs::metadata(&file).expect("a file").len();
            let noise: Vec<u8> = (0..length).map(|index| (index.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
            fs::write(&file, noise).expect("a file of the node");
        }
        // Alone, so that no partner can help.
        sim.start(&["acme"]);
        sim.reads("acme", "orders", "0:a=1 1:b=2");
    });
}

#[test]
fn a_torn_tail_is_cut_and_the_network_goes_on() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.machines().iter().for_each(|name| sim.kill(name));
        ["acme", "globex"].iter().for_each(|name| sim.tear_journal(name));
        sim.start(&sim.machines());
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", "0:a=1 1:b=2");
    });
}

#[test]
fn an_exchange_survives_torn_deleted_and_altered_files_of_its_nodes() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.keep_writing("acme", "orders", &["globex"]);
        sim.goes_on();
        sim.kill("notary");
        sim.tear_journal("notary");
        sim.start(&["notary"]);
        sim.goes_on();
        sim.kill("globex");
        sim.delete("globex", "data/archive");
        sim.start(&["globex"]);
        sim.goes_on();
        sim.kill("observer");
        sim.copy("observer/data/journal", "intact");
        let segment = sim.corrupt("observer", "data/journal", "orders");
        sim.fails_to_start("observer", &segment);
        sim.goes_on();
        sim.copy("intact", "observer/data/journal");
        settle_with_receipts(sim, "acme", "globex", "orders");
    });
}

#[test]
fn a_node_whose_journal_was_deleted_does_not_vote_again_until_it_is_put_back() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.stop_all();
        sim.copy("notary/data/journal", "aside");
        sim.delete("notary", "data/journal");
        // The first refused start must not make what the second one takes for a journal.
        for _ in 0..2 {
            let reason = sim.fails_to_start("notary", "has voted with the journal");
            assert_has(&reason, &["notary/", "gone or empty", "Put that journal back", "a new key"]);
        }
        sim.delete("notary", "data/archive");
        sim.copy("aside", "notary/data/journal");
        sim.start(&sim.machines());
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", "0:a=1 1:b=2");
    });
}
