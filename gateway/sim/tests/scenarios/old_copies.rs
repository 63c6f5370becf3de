//! Tests a node that returns with its old keys and an old copy of its data.
//!
//! No peer or backup has a signed statement of the node's history that would reveal this.

use std::time::Duration;

use crate::common::{BY_NETWORK, BY_OWNER, GAP, assert_has, audits_agree, global_leader, global_metric, holds, trade};
use serde_json::Value;
use waybill_sim::{Sim, scenario};

/// Another node sequences the topic alone, so the leader forgets only entries of its Raft log.
#[test]
fn the_global_ledgers_leader_comes_back_from_an_old_copy_before_it_is_missed() {
    scenario(|sim| {
        sim.core_of_four();
        let all = sim.machines();
        let leader = global_leader(sim);
        let [owner, reader, _] = others_than(sim, leader);
        sim.share(owner, "orders", &[BY_OWNER], &[reader]);
        sim.send(owner, "orders", "a=before");
        audits_agree(sim, &all, "orders", 1);
        sim.copy(&format!("{leader}/data"), "snapshot");
        (0..3).for_each(|_| sim.send(owner, "orders", "b=forgotten"));
        audits_agree(sim, &all, "orders", 4);
        let term = global_metric(sim, leader, "term");
        assert_eq!(global_leader(sim), leader);

        sim.kill(leader);
        reset_unnoticed(sim, leader);
        sim.spawn(leader);
        (0..3).for_each(|_| sim.send(owner, "orders", "c=after"));
        audits_agree(sim, &all, "orders", 7);
        // In its old term it would give new entries the ids of those that it has forgotten.
        assert!(global_metric(sim, leader, "term") > term, "it has led on without an election");
        sim.settle();
    });
}

#[test]
fn a_node_that_has_forgotten_its_votes_votes_no_more_and_the_others_go_on() {
    scenario(|sim| {
        sim.core_of_four();
        let leader = global_leader(sim);
        let [owner, reader, witness] = others_than(sim, leader);
        sim.share(owner, "orders", &[BY_NETWORK], &[reader]);
        sim.send(owner, "orders", "a=1");
        sim.copy(&format!("{leader}/data"), "snapshot");
        // Without the witness, nothing is certified that the leader has not signed.
        sim.stop(witness);
        sim.send(owner, "orders", "b=2");
        sim.kill(leader);
        sim.delete(leader, "data/journal");
        assert_has(&sim.fails_to_start(leader, "has voted with the journal"), &["gone or empty"]);

        reset_unnoticed(sim, leader);
        sim.spawn(leader);
        sim.counts(leader, "waybill_replicas_halted_total");
        assert_has(&sim.log(leader), &["the replica stops", "its journal has no record of that"]);
        assert_eq!(sim.alert(leader, "replica-halted")["organisation"], leader);
        sim.alert_lasts(leader, "replica-halted");
        sim.start(&[witness]);
        let halted = |sim: &mut Sim| {
            Vec::from_iter(sim.machines().iter().map(|name| sim.metric(name, "waybill_replicas_halted_total")))
        };
        let before = halted(sim);
        trade(sim, owner, reader, "returns");
        audits_agree(sim, &sim.machines(), "returns", 1);
        sim.receipt_says(reader, "returns", 0, &format!("by {owner} (node "));
        assert_eq!(halted(sim), before);
        sim.send(owner, "orders", "c=3");
        sim.reads(reader, "orders", "0:a=1 1:b=2 2:c=3");
    });
}

#[test]
fn witnesses_countersign_what_an_organisation_orders_alone() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        send_until_countersigned(sim, "orders", "a=1 b=2 c=3", 2);
        let words = sim.offline("receipt explain r.receipt --genesis genesis.json");
        let countersigned = format!("Countersigned by globex (node {}) at", sim.number("globex"));
        assert_has(&words, &["Sequenced by acme alone, on one node.", &countersigned]);
        assert_eq!(sim.try_get("globex", "/v1/forks/orders/0").expect("an answer").0, 404);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_lone_orderer_that_writes_on_from_an_old_copy_is_proved_to_have_forked() {
    scenario(|sim| {
        sim.core_of_four();
        for topic in ["orders", "prices"] {
            sim.share("acme", topic, &[BY_OWNER], &["globex"]);
            send_until_countersigned(sim, topic, "a=1 b=2 c=3", 2);
        }
        sim.stop("acme");
        sim.copy("acme/data", "snapshot");
        sim.start(&["acme"]);
        ["orders", "prices"].iter().for_each(|topic| send_until_countersigned(sim, topic, "d=4 e=5", 4));

        // Nobody is there to tell the node what it has lost.
        sim.machines().into_iter().for_each(|name| sim.kill(name));
        reset_unnoticed(sim, "acme");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "d=another");
        sim.machines().into_iter().for_each(|name| sim.spawn(name));
        let alert = sim.alert("globex", "fork");
        let told = [&alert["organisation"], &alert["topic"], &alert["evidence"]["offsets in doubt"]];
        assert_eq!(told, ["acme", "orders", "3 to 4"]);
        sim.waybill("globex", "fork export --topic orders --partition 0 -o fork");
        let words = sim.offline("fork verify fork --genesis genesis.json");
        assert_has(&words, &["Topic orders, partition 0 has FORKED", "acme alone"]);

        // The owner stops too, and also where it has not written yet.
        sim.counts("acme", "waybill_replica_halted{topic=\"orders\"");
        sim.counts("acme", "waybill_replica_halted{topic=\"prices\"");
        sim.kill_and_restart(&["globex"]);
        sim.counts("globex", "waybill_replica_halted{topic=\"orders\"");
        sim.reads("globex", "prices", "0:a=1 1:b=2 2:c=3 3:d=4 4:e=5");

        sim.stop("acme");
        assert_has(&sim.recover("acme", ""), &["was reset"]);
        for topic in ["orders", "prices"] {
            sim.send("acme", topic, "f=6");
            sim.reads("globex", topic, &format!("0:a=1 1:b=2 2:c=3 3:d=4 4:e=5 {}:f=6", GAP + 5));
        }
    });
}

#[test]
fn a_founder_that_has_forked_its_system_ledger_is_recovered_from_its_member() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.copy("acme/data", "snapshot");
        trade(sim, "acme", "globex", "prices");
        sim.send("acme", "orders", "b=2");
        sim.has_signed("globex", "orders", 1, "received globex");
        ["globex", "acme"].iter().for_each(|name| sim.stop(name));
        reset_unnoticed(sim, "acme");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "b=another");
        (0..8).for_each(|number| sim.grant("acme", "globex", &format!("other-{number}")));
        sim.spawn("globex");
        sim.alert("globex", "fork");
        sim.sleep(Duration::from_secs(10));

        sim.stop("acme");
        sim.recover("acme", "");
        sim.send("acme", "orders", "c=3");
        sim.reads("globex", "orders", &format!("0:a=first 1:b=2 {}:c=3", GAP + 2));
        trade(sim, "acme", "globex", "later");
    });
}

/// The node keeps its newest chain, which has the same effect as partners on release 0.3.
fn reset_unnoticed(sim: &mut Sim, name: &str) {
    std::fs::copy(format!("{name}/data/history"), "snapshot/history").expect("a node's chain");
    sim.copy("snapshot", &format!("{name}/data"));
}

fn others_than(sim: &Sim, name: &str) -> [&'static str; 3] {
    Vec::from_iter(sim.machines().into_iter().filter(|other| *other != name)).try_into().expect("four machines")
}

/// Waits until globex has received the last offset, and all others have countersigned that. Leaves its receipt in
/// `r.receipt`.
fn send_until_countersigned(sim: &mut Sim, topic: &str, records: &str, last: i64) {
    sim.send("acme", topic, records);
    sim.eventually("all others have countersigned", |sim| {
        let export = format!("receipt export --topic {topic} --partition 0 --offset {last} -o r.receipt");
        sim.try_waybill("globex", &export).result()?;
        let verdict = sim.offline("receipt verify r.receipt --genesis genesis.json --json");
        let story = &serde_json::from_str::<Value>(&verdict).expect("JSON")["stories"][0];
        holds(
            story["events"][2]["level"] == "received" && story["countersigned_by"][2]["organisation"] == "observer",
            story,
        )
    });
}
