//! Tests what a supplier that has lost its root is told, and its buyer, and that their advice gets them trading again.

use crate::common::{assert_has, trade};
use waybill_sim::{Joining, Sim, scenario};

const ADVICE: &str = "invite you under a new name, and run `waybill join` with a new --dir";

#[test]
fn a_supplier_whose_node_still_runs_trades_on_and_moves_to_a_new_name() {
    scenario(|sim| {
        sim.found("acme");
        loses_root(sim);
        for line in ["address globex:9095", "role globex voter", "network take-over --root globex.root"] {
            sim.refuses("globex", line, ADVICE);
        }
        assert_has(&sim.try_waybill("globex", "invite globex").stderr, &[ADVICE]);
        sim.send("globex", "invoices", "b=without-root");
        sim.reads("acme", "globex.invoices", "0:a=first 1:b=without-root");

        let advice = ["`waybill invite globex2`, grant that name your topics again", "run `waybill remove globex`"];
        advice.iter().for_each(|part| sim.refuses("acme", "invite globex", part));
        trades_under_new_name(sim, "orders", "0:a=first 1:b=again");
        sim.waybill("acme", "remove globex");
        sim.receipt_says("globex", "orders", 0, "received ");
    });
}

#[test]
fn a_hidden_supplier_that_has_lost_its_root_and_its_node_starts_again_under_a_new_name() {
    scenario(|sim| {
        sim.found_hidden("acme");
        loses_root(sim);
        sim.lose_disk("globex");
        sim.offline("org init globex --root new.root");
        for line in [
            "recover",
            "recover --backup globex.backup",
            "recover --backup globex.backup --yes",
            "recover --backup globex.backup --root new.root --yes",
            "restore globex.backup",
            "restore globex.backup --root globex.root",
            "restore globex.backup --root new.root",
        ] {
            sim.refuses("globex", line, ADVICE);
        }

        sim.refuses("acme", "invite globex", "grant that name new topics");
        sim.waybill("acme", "remove globex");
        let invited = sim.try_waybill("acme", "invite globex");
        assert_has(&invited.stderr, &["WORKS ONLY WITH ITS ROOT", "`waybill invite globex2`"]);
        let join = format!("join {}", invited.stdout.trim());
        sim.refuses("globex", &join, ADVICE);
        sim.copy("new.root", "globex/root");
        sim.refuses("globex", &join, "globex/root has another one");

        sim.create("acme", "orders-2", &[]);
        trades_under_new_name(sim, "orders-2", "0:b=again");
        assert!(!sim.try_waybill("acme", "access grant globex2 orders").is_success, "the old topic can be granted");
    });
}

#[test]
fn a_node_that_needs_a_successor_stays_as_it_is_without_the_root() {
    scenario(|sim| {
        sim.found("acme");
        loses_root(sim);
        sim.stop("globex");
        for line in ["recover --was-reset", "recover --was-reset --yes", "recover --was-reset --no-backup --yes"] {
            sim.refuses("globex", line, ADVICE);
        }
        sim.start(&["globex"]);
        sim.send("globex", "invoices", "b=2");
        sim.reads("acme", "globex.invoices", "0:a=first 1:b=2");
    });
}

#[test]
fn a_removed_supplier_that_has_its_root_can_use_the_code() {
    scenario(|sim| {
        sim.two_companies();
        sim.waybill("acme", "remove globex");
        sim.lose_disk("globex");
        let code = sim.waybill("acme", "invite globex");
        sim.copy("globex.root", "globex/root");
        assert_has(&sim.waybill("globex", &format!("join {}", code.trim())), &["Joined: globex is a member"]);
    });
}

/// globex joins, trades in both directions, takes a backup, and loses its root.
fn loses_root(sim: &mut Sim) {
    sim.join("globex", Joining::AsMember);
    trade(sim, "acme", "globex", "orders");
    sim.share("globex", "invoices", &[], &["acme"]);
    sim.send("globex", "invoices", "a=first");
    sim.reads("acme", "globex.invoices", "0:a=first");
    sim.back_up("globex");
    std::fs::remove_dir_all("globex.root").expect("the root");
}

/// Follows the advice, and checks that the supplier reads `expected` in the buyer's topic, and the buyer its invoices.
fn trades_under_new_name(sim: &mut Sim, topic: &str, expected: &str) {
    sim.join("globex2", Joining::BehindFirewall);
    sim.grant("acme", "globex2", topic);
    sim.send("acme", topic, "b=again");
    sim.reads("globex2", topic, expected);
    sim.share("globex2", "invoices", &[], &["acme"]);
    sim.send("globex2", "invoices", "c=new-name");
    sim.reads("acme", "globex2.invoices", "0:c=new-name");
}
