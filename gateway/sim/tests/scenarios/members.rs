//! Tests that members take part only in their own trade, and that the core can grow and shrink.

use crate::common::{BY_NETWORK, BY_OWNER, assert_has, assert_lacks, audits_agree, forgets, holds, refused, trade};
use kafka_protocol::ResponseError;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use waybill_sim::{Joining, Sim, scenario};

const CORE: [&str; 4] = ["acme", "globex", "notary", "observer"];

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_can_sign_on_a_topic_that_was_granted_before_its_first_block() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "notary", "observer", "umbrella"]);
        sim.join("initech", Joining::BehindFirewall);
        // The system ledger keeps its quorum, and the new partition has none.
        let away = ["observer", "umbrella"];
        away.into_iter().for_each(|name| sim.kill(name));
        sim.create_on("acme", "orders", &[&["acme", "globex", "observer", "umbrella"]], &[]).expect("a new topic");
        sim.grant("acme", "initech", "orders");
        sim.start(&away);
        sim.send("acme", "orders", "a=1");
        sim.reads("initech", "orders", "0:a=1");
        sim.has_signed("acme", "orders", 0, "received initech");
    });
}

/// A new topic's replica can start while its node is half way through looking for ledgers that need an admission.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_can_sign_on_each_new_topic_without_a_further_change() {
    scenario(|sim| {
        sim.two_companies();
        sim.preempt(1);
        for number in 0..20 {
            trade(sim, "acme", "globex", &format!("orders-{number}"));
        }
    });
}

#[test]
fn members_have_only_their_own_trade_and_change_nothing_for_the_others() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.send("acme", "orders", "a=first");
        let (size, _) = delivery(sim, "acme", "--offset 0", "globex");

        ["initech", "umbrella", "hooli"].into_iter().for_each(|name| sim.join(name, Joining::AsMember));
        sim.grant("acme", "initech", "orders");
        sim.waybill("acme", "access grant umbrella orders --write");
        sim.send("umbrella", "acme.orders", "b=from-a-member");
        sim.reads("initech", "orders", "0:a=first 1:b=from-a-member");
        for format in ["1", "2"] {
            assert_has(
                &delivery(sim, "initech", &format!("--offset 1 --format {format}"), "initech").1,
                &["by umbrella"],
            );
        }
        let (now, story) = delivery(sim, "acme", "--offset 0 --receiver globex", "globex");
        assert!(
            now <= size + 200 && !story.contains("initech"),
            "{size} bytes before the joins, and now {now}: {story}"
        );

        assert_eq!(linked(sim, "hooli"), CORE.map(String::from).into());
        assert_eq!(linked(sim, "initech"), CORE.into_iter().chain(["umbrella"]).map(String::from).collect());
        sim.refuses("hooli", "audit --topic orders", "hooli is a member");
        let unasked = sim.create_on("acme", "unasked", &[&["acme", "globex", "notary", "hooli"]], &[]);
        assert_eq!(unasked, refused(ResponseError::InvalidReplicaAssignment));
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_core_audits_a_members_topics_and_so_does_a_member_that_enters_it() {
    scenario(|sim| {
        sim.core_of_four();
        ["initech", "umbrella", "hooli"].into_iter().for_each(|name| sim.join(name, Joining::AsMember));
        sim.share("acme", "orders", &[BY_NETWORK], &["umbrella"]);
        sim.send("acme", "orders", "a=1");
        sim.waybill("umbrella", "partner accept initech");
        for (topic, ordering) in [("offers", BY_NETWORK), ("stock", BY_OWNER)] {
            sim.share("initech", topic, &[ordering], &["umbrella"]);
            sim.send("initech", topic, "a=1");
            sim.reads("umbrella", &format!("initech.{topic}"), "0:a=1");
            audits_agree(sim, &["observer"], topic, 1);
        }
        let own = sim.number("initech");
        let (_, seats, _) = sim.placement("initech", "offers").expect("its topic");
        let at_core = seats.iter().filter(|seat| CORE.iter().any(|name| sim.number(name) == **seat)).count();
        assert!(seats.len() == 4 && at_core == 3 && seats.contains(&own), "{seats:?}");

        for name in ["umbrella", "hooli"] {
            set_role(sim, name, "core", &["acme", "globex", "notary"]);
        }
        sim.send("initech", "stock", "b=2");
        audits_agree(sim, &["hooli", "umbrella"], "orders", 1);
        audits_agree(sim, &["hooli", "umbrella"], "stock", 2);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn members_that_were_off_learn_of_a_grant_a_revocation_and_an_erasure() {
    scenario(|sim| {
        sim.core_of_four();
        ["initech", "umbrella"].into_iter().for_each(|name| sim.join(name, Joining::AsMember));
        sim.share("acme", "orders", &[BY_NETWORK], &["initech"]);
        sim.waybill("acme", "access grant umbrella orders --write");
        sim.send("acme", "orders", "a=top-secret");
        sim.send("umbrella", "acme.orders", "b=from-a-member");
        sim.has_signed("acme", "orders", 0, "received initech");
        ["initech", "umbrella"].into_iter().for_each(|name| sim.kill(name));
        sim.revoke("acme", "initech", "orders");
        sim.grant("acme", "umbrella", "orders");
        sim.send("acme", "orders", "c=while-they-are-off");
        sim.erase("acme", "orders", 0);
        let (status, health) = sim.try_get("acme", "/readyz").expect("an answer");
        assert_eq!(status, 200);
        assert_lacks(&health, &["initech"]);
        assert!(sim.is_on_disk("initech", "top-secret"));
        sim.start(&["initech", "umbrella"]);
        sim.reads("umbrella", "orders", "1:b=from-a-member 2:c=while-they-are-off");
        forgets(sim, "initech", "top-secret");
    });
}

#[test]
fn the_system_ledger_and_auto_topics_follow_the_core_from_one_node_to_four() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.is_ordered_by("acme", "orders", &["acme"]);
        ["notary", "observer"].into_iter().for_each(|name| sim.join(name, Joining::IntoCore));
        sim.wait_for_system_replicas("globex", 4);
        sim.is_ordered_by("acme", "orders", &CORE);
        sim.kill("acme");
        sim.create("globex", "invoices", &[BY_NETWORK]);
        sim.settle();
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_system_ledger_and_auto_topics_follow_the_core_to_seven_and_back_to_four() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "a=1");
        ["initech", "umbrella", "hooli"].into_iter().for_each(|name| sim.join(name, Joining::IntoCore));
        sim.wait_for_system_replicas("globex", 7);
        sim.is_ordered_by("acme", "orders", &sim.machines());
        sim.create_on("globex", "prices", &[&["globex", "acme", "initech", "umbrella"]], &[]).expect("a new topic");
        sim.send("acme", "orders", "b=2");

        set_role(sim, "hooli", "member", &["acme", "globex", "notary"]);
        set_role(sim, "umbrella", "member", &["acme", "globex", "notary"]);
        set_role(sim, "initech", "member", &["acme", "globex"]);
        sim.wait_for_system_replicas("globex", 4);
        sim.is_ordered_by("acme", "orders", &CORE);
        sim.is_ordered_by("globex", "prices", &CORE);
        ["initech", "umbrella", "hooli", "observer"].into_iter().for_each(|name| sim.kill(name));
        sim.create("acme", "returns", &[BY_NETWORK]);
        sim.send("acme", "orders", "c=3");
        sim.reads("globex", "orders", "0:a=1 1:b=2 2:c=3");
        delivery(sim, "globex", "--offset 2", "globex");
        // Raft has a majority too, or the notary would not hear of what acme sequences alone.
        sim.share("acme", "notes", &[BY_OWNER], &["globex"]);
        sim.send("acme", "notes", "a=1");
        audits_agree(sim, &["notary"], "notes", 1);
    });
}

fn set_role(sim: &mut Sim, name: &str, role: &str, approvers: &[&str]) {
    sim.propose("acme", "role", &format!("{name} {role}"), &[&[name], approvers].concat());
    sim.submit("acme", "");
}

/// The organisations that a node has a link to, or tries to.
fn linked(sim: &mut Sim, name: &str) -> BTreeSet<String> {
    let rules: Value = serde_json::from_str(&sim.waybill(name, "network rules --json")).expect("JSON");
    let nodes = rules["nodes"].as_array().expect("a list").iter();
    nodes.map(|node| node["organisation"].as_str().expect("a name").to_owned()).filter(|other| other != name).collect()
}

/// Exports a receipt of `orders` until both sides have signed for a delivery, which they do in either order. Returns
/// its size, and what it proves with the founder's first genesis.
fn delivery(sim: &mut Sim, name: &str, options: &str, receiver: &str) -> (u64, String) {
    sim.eventually(&format!("{receiver} and its sender have signed"), |sim| {
        sim.try_waybill(name, &format!("receipt export --topic orders --partition 0 {options} -o r.receipt"))
            .result()?;
        let story = sim.offline("receipt verify r.receipt --genesis genesis.json");
        let says =
            |level| story.lines().any(|line| line.starts_with(level) && line.contains(&format!("by {receiver}")));
        holds(says("retrieved") && says("received"), &story)?;
        Ok((fs::metadata("r.receipt").expect("the receipt").len(), story))
    })
}
