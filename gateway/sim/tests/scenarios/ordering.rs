//! Tests changes of who sequences a topic.
//!
//! The ordering switches between the network and the owner while clients use the topic. The tests also check that
//! a topic keeps or regains its replicas when nodes restart or are replaced.

use crate::common::{BY_NETWORK, BY_OWNER, SEALED, holds, settle_with_receipts};
use std::time::Duration;
use waybill_checker::topics::{ACME, Topic, Writer};
use waybill_sim::{Joining, Sim, scenario};

const OWN: [&str; 3] = ["acme", "acme-2", "acme-3"];

#[test]
fn a_private_topic_moves_from_its_owners_nodes_to_the_network_when_it_is_shared() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[], &["globex"]);
        is_ordered_by_the_network(sim, "orders");
        sim.create("acme", "prices", &[]);
        sim.is_ordered_by("acme", "prices", &OWN);
        sim.send("acme", "prices", "a=private");
        sim.grant("acme", "globex", "prices");
        is_ordered_by_the_network(sim, "prices");
        sim.send("acme", "prices", "b=shared");
        sim.reads("globex", "acme.prices", "0:a=private 1:b=shared");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_ordering_changes_under_load_and_any_one_of_three_own_nodes_may_be_killed() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[], &["globex"]);
        is_ordered_by_the_network(sim, "orders");
        sim.keep_writing("acme", "orders", &["globex"]);
        assert!(sim.alter("acme", "orders", &[BY_OWNER]).is_err(), "globex has not agreed");
        sim.has_setting("acme", "orders", ("waybill.ordering", "auto"));
        sim.waybill("globex", "access consent acme.orders");
        sim.eventually("acme has the consent", |sim| {
            sim.alter("acme", "orders", &[BY_OWNER]).map_err(|it| it.to_string())
        });
        sim.is_ordered_by("acme", "orders", &OWN);
        for name in OWN {
            sim.goes_on();
            sim.kill(name);
            let before = sim.read("globex", "orders").unwrap_or_default().len();
            sim.goes_on();
            sim.eventually("globex reads on", |sim| {
                holds(sim.read("globex", "orders").unwrap_or_default().len() > before, name)
            });
            sim.start(&[name]);
        }
        sim.alter("acme", "orders", &[BY_NETWORK]).expect("the change back");
        is_ordered_by_the_network(sim, "orders");
        sim.goes_on();
        settle_with_receipts(sim, "acme", "globex", "orders");
    });
}

/// Metadata also lists a leader that only learns, so acme's nodes are not counted.
#[track_caller]
fn is_ordered_by_the_network(sim: &mut Sim, topic: &str) {
    let own = OWN.map(|name| sim.number(name));
    sim.eventually(&format!("three other organisations order {topic}"), |sim| {
        let (_, replicas, _) = sim.placement("acme", topic).ok_or("the topic is unknown")?;
        holds(replicas.iter().filter(|node| !own.contains(node)).count() == 3, &replicas)
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_private_topic_keeps_its_three_replicas_when_nodes_start_with_an_old_system_ledger() {
    scenario(|sim| {
        sim.found("acme");
        sim.join("globex", Joining::AsMember);
        // The core's new epochs make globex store the system ledger while it has one node.
        sim.grow_to_three("acme");
        sim.grow_to_three("globex");
        let nodes = sim.machines_of("globex");
        sim.create("globex", "notes", &[BY_OWNER]);
        sim.is_ordered_by("globex", "notes", &nodes);

        sim.cut_off(&nodes);
        for name in &nodes {
            sim.kill(name);
            sim.spawn(name);
            sim.sleep(Duration::from_secs(5));
        }
        sim.heal();
        sim.start(&nodes);
        sim.sleep(Duration::from_secs(5));
        sim.is_ordered_by("globex", "notes", &nodes);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn topics_grow_back_to_three_replicas_and_survive_the_loss_of_each_disk_in_turn() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[SEALED], &["globex"]);
        sim.create("acme", "notes", &[]);
        sim.add_flow("acme", Topic { sealing: SEALED.1, ..Topic::plain("orders", ACME, Writer::Steady) }, &["globex"]);
        sim.keep_writing("acme", "notes", &[]);
        let nodes = sim.machines_of("acme");
        for name in &nodes {
            sim.goes_on();
            sim.replace(name);
            ["orders", "notes"].iter().for_each(|topic| sim.is_ordered_by(name, topic, &nodes));
        }
        sim.settle();
    });
}

/// A new node may fetch a partition before it knows the keys of dismissed nodes, and nobody announces an idle one
/// again.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_node_that_replaces_another_copies_the_idle_topics_that_its_predecessors_have_written() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        for topic in ["january", "february", "march", "april", "may", "june"] {
            sim.create("acme", topic, &[]);
            sim.send("acme-3", topic, "a=first");
            sim.sleep(Duration::from_secs(2));
            sim.replace("acme-3");
            sim.wait_until_ready("acme-3");
            sim.reads("acme-3", topic, "0:a=first");
        }
    });
}

#[test]
fn a_topic_that_was_assigned_to_one_node_stays_there_when_another_is_replaced() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        sim.create_on("acme", "scratch", &[&["acme"]], &[]).expect("a new topic");
        sim.replace("acme-3");
        sim.sleep(Duration::from_secs(10));
        sim.is_ordered_by("acme", "scratch", &["acme"]);
    });
}
