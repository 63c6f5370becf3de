//! Tests that a successor continues an organisation's topics after the nodes that sequenced them are lost.

use crate::common::printed_command;
use crate::common::{BY_OWNER, GAP, assert_has, holds};
use serde_json::Value;
use std::fs;
use std::time::Duration;
use waybill_sim::scenario;

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_last_of_three_nodes_continues_shared_and_private_topics() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        sim.create("acme", "notes", &[BY_OWNER]);
        let places = [("acme", "notes"), ("acme", "orders"), ("globex", "orders")];
        ["orders", "notes"].iter().for_each(|topic| sim.send("acme", topic, "a=before"));
        places.iter().for_each(|(name, topic)| sim.reads(name, topic, "0:a=before"));
        for lost in ["acme-2", "acme-3"] {
            sim.retire(lost);
            sim.dismiss(lost);
        }
        sim.says("acme", "network take-over --root acme.root", "Nothing to take over");
        sim.propose_nodes("acme", "acme");
        sim.submit("acme", "--force");

        sim.says("acme", "network take-over", "orders, partition 0, can be taken over by node 1");
        let shown =
            sim.eventually("all can be taken over", |sim| sim.try_waybill("acme", "network take-over").result());
        let shown = printed_command(&shown, "acme").replace("DIR", "acme.root");
        sim.refuses("acme", "network take-over --root globex.root", "not the current root of acme");
        sim.refuses("acme", &format!("{shown} --gap 5"), "nothing is changed");
        let said = sim.waybill("acme", &shown);
        assert_has(&said, &[&format!("notes, partition 0, is taken over by node 1: offsets 1 to {GAP} are skipped")]);
        let log = fs::read_to_string("acme/data/audit/audit.log").expect("an audit log");
        let mut lines = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        assert!(
            lines.any(|line| [&line["action"], &line["name"], &line["outcome"]] == ["take-over", "orders", "done"]),
            "{log}"
        );

        sim.send("acme", "orders", "b=after");
        sim.kill_and_restart(&["acme"]);
        sim.send("acme", "notes", "b=after");
        places.iter().for_each(|(name, topic)| sim.reads(name, topic, &format!("0:a=before {}:b=after", GAP + 1)));
        sim.create("acme", "later", &[BY_OWNER]);
        sim.receipt_says("globex", "orders", GAP + 1, "TAKEN OVER");
    });
}

#[test]
fn a_new_node_continues_from_partners_and_a_longer_history_raises_alerts() {
    scenario(|sim| {
        // The last has no replica of the system ledger, which therefore goes on without it and acme.
        sim.core(&["acme", "globex", "notary", "observer", "umbrella"]);
        sim.share("acme", "orders", &[BY_OWNER], &["globex", "umbrella"]);
        sim.send("acme", "orders", "a=for-all");
        ["globex", "umbrella"].iter().for_each(|name| sim.reads(name, "orders", "0:a=for-all"));

        // Otherwise the witness that stops last may countersign a block that only umbrella gets.
        sim.has_signed("observer", "orders", 0, "received globex");
        sim.has_signed("observer", "orders", 0, "received umbrella");
        sim.sleep(Duration::from_secs(3));

        // Without a majority, the global ledger does not learn of the next batch. Only umbrella does.
        let others = ["globex", "notary", "observer"];
        others.iter().for_each(|name| sim.stop(name));
        sim.send("acme", "orders", "b=for-umbrella");
        sim.reads("umbrella", "orders", "0:a=for-all 1:b=for-umbrella");
        ["acme", "umbrella"].iter().for_each(|name| sim.kill(name));
        sim.delete("acme", "data");
        sim.start(&others);
        sim.admit_successor("acme", 6, "globex");
        sim.start(&["acme"]);

        sim.says("acme", "network take-over --root acme.root", "use --without umbrella");
        assert!(!sim.try_waybill("acme", "network take-over --root acme.root").is_success);
        sim.says(
            "acme",
            "network take-over --root acme.root --without umbrella",
            "is taken over by node 6, without umbrella",
        );
        sim.send("acme", "orders", "c=after");
        sim.reads("globex", "orders", &format!("0:a=for-all {}:c=after", GAP + 1));

        sim.start(&["umbrella"]);
        ["umbrella", "acme"]
            .iter()
            .for_each(|name| assert_has(&sim.alert(name, "longer-history").to_string(), &["1 to 1"]));
        sim.shows("umbrella", "/readyz", "1 partition has stopped on this node");
        sim.wait_until_ready("umbrella");
        // What was left out stays evidence.
        sim.receipt_says("umbrella", "orders", 1, "by acme");
    });
}

/// The core would refuse the partition's further headers as forged, again and again.
#[test]
fn a_member_cannot_give_up_blocks_of_which_the_core_has_the_headers() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("globex", "replies", &[("waybill.visibility", "parties")], &["acme"]);
        sim.send("globex", "replies", "a=1");
        sim.has_signed("globex", "replies", 0, "received acme");
        sim.back_up("globex");
        sim.revoke("globex", "acme", "replies");
        sim.sleep(Duration::from_secs(5));
        sim.send("globex", "replies", "b=lost");
        sim.sleep(Duration::from_secs(5));

        assert_has(&sim.restore("globex"), &["the network knows of block"]);
        let line = "network take-over --root globex.root --without acme";
        sim.says("globex", line, "is NOT taken over: the network knows of block");
        sim.stop("acme");
        sim.says("globex", line, "is NOT taken over: no node of the core answers");
        sim.start(&["acme"]);
        sim.sleep(Duration::from_secs(10));
        sim.reads("globex", "replies", "0:a=1");
        assert!(sim.alerts("acme").iter().all(|alert| alert["kind"] != "forged-blocks"));
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn either_of_two_nodes_that_were_three_goes_on_without_the_other() {
    for (lost, survivor) in [("acme-2", "acme"), ("acme", "acme-2")] {
        scenario(move |sim| {
            sim.two_companies();
            sim.grow_to_three("acme");
            sim.share("acme", "orders", &[], &["globex"]);
            sim.send("acme", "orders", "a=1");
            let third = sim.number("acme-3");
            sim.waybill("acme", &format!("remove acme {third}"));
            sim.retire("acme-3");
            sim.sleep(Duration::from_secs(20));
            sim.lose_disk(lost);
            sim.stop(survivor);
            sim.recover(survivor, "--dismiss-all");
            sim.send(survivor, "orders", "b=2");
            sim.eventually("globex reads on", |sim| {
                let read = sim.read("globex", "orders").map_err(|error| error.to_string())?;
                holds(read.ends_with("b=2"), read)
            });
        });
    }
}
