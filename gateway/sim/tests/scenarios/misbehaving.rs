//! Tests a node that misbehaves on purpose, with its own valid keys, while acme writes to globex.
//!
//! The other organisations must keep working, lose nothing, and report who did what.

use crate::common::{BY_NETWORK, BY_OWNER, global_leader, holds, refused, settle_with_receipts};
use kafka_protocol::ResponseError::UnknownTopicOrPartition;
use serde_json::Value;
use waybill_sim::{Sim, scenario};

const CORE: [&str; 4] = ["acme", "globex", "notary", "observer"];

#[test]
fn a_primary_that_proposes_two_blocks_for_one_place_is_proved_to_and_replaced() {
    trading(|sim, topic| {
        let liar = primary(sim, topic);
        while_doing(sim, liar, "equivocate", |sim| {
            let evidence = sim.says("globex", &format!("audit --topic {topic} --evidence --json"), "accused");
            let mut rows = evidence.lines().map(|row| serde_json::from_str::<Value>(row).expect("JSON"));
            assert!(rows.all(|row| row["accused"]["org"] == liar), "{evidence}");
            is_replaced(sim, topic, liar);
            somebody_is_alerted(sim, "equivocation", Some(liar));
        });
    });
}

#[test]
fn a_primary_that_censors_is_replaced() {
    trading(|sim, topic| {
        let censor = primary(sim, topic);
        let left = format!("waybill_pbft_view_changes_total{{left=\"{}\"}}", sim.number(censor));
        let before = sim.metric("acme", &left);
        while_doing(sim, censor, "censor", |sim| is_replaced(sim, topic, censor));
        assert!(sim.metric("acme", &left) > before, "acme does not say whom the others have left");
    });
}

#[test]
fn everybody_rejects_the_blocks_that_the_global_ledgers_leader_forges() {
    trading(|sim, _| {
        let leader = global_leader(sim);
        let rejected = "waybill_global_rejected_total";
        let before = CORE.map(|name| (name, sim.metric(name, rejected)));
        while_doing(sim, leader, "forge", |sim| {
            for (name, before) in before {
                sim.eventually("forged blocks are rejected", |sim| holds(sim.metric(name, rejected) > before, name));
                sim.logs(name, "was offered forged blocks");
            }
        });
        assert_eq!(global_leader(sim), leader, "it led all the time");
        somebody_is_alerted(sim, "forged-blocks", None);
    });
}

#[test]
fn a_reader_names_a_sender_that_serves_wrong_bytes_or_none() {
    trading(|sim, _| {
        while_doing(sim, "acme", "serve-wrong-bytes", |sim| {
            sim.counts("globex", "waybill_connector_wrong_payloads_total{node=\"1\"}");
        });
        assert_logged(sim, "globex", ["a connector sent wrong bytes", "node=1"]);
        somebody_is_alerted(sim, "wrong-payload", Some("acme"));
        while_doing(sim, "acme", "refuse-pulls", |sim| {
            sim.counts("globex", "waybill_connector_pull_failures_total{kind=\"refused\",node=\"1\"}");
            sim.logs("globex", "node 1 refuses");
        });
        assert_logged(sim, "globex", ["failed to pull payloads", "node 1 refuses"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_witness_can_neither_delete_a_topic_nor_give_itself_the_right_to_read_it() {
    trading(|sim, topic| {
        let node = sim.number("observer");
        while_doing(sim, "observer", "seize-topics", |sim| {
            sim.counts("globex", &format!("waybill_unauthorised_transactions_total{{node=\"{node}\"}}"));
            somebody_is_alerted(sim, "denied-transaction", Some("observer"));
        });
        assert_logged(sim, "globex", ["its organisation is not allowed to", &format!("node={node}")]);
        assert_eq!(sim.read("observer", topic), refused(UnknownTopicOrPartition));
    });
}

#[test]
fn a_reader_whose_receipts_the_owner_leaves_out_raises_an_alert() {
    scenario(|sim| {
        sim.make_corruptible(&["globex"]);
        sim.core(&["acme", "globex"]);
        sim.share("globex", "orders", &[BY_OWNER], &["acme"]);
        sim.misbehave("globex", "censor");
        sim.send("globex", "orders", "a=1");
        sim.counts("globex", "waybill_misdeeds_total");
        let alert = sim.alert("acme", "unordered");
        assert_eq!([&alert["organisation"], &alert["topic"]], ["globex", "orders"]);
        sim.alert_lasts("acme", "unordered");
        sim.misbehave("globex", "");
        sim.alert_ends("acme", "unordered");
    });
}

/// Runs a story beside a writer, whose topic has another primary than its owner.
fn trading(story: fn(&mut Sim, &'static str)) {
    scenario(move |sim| {
        sim.make_corruptible(&CORE);
        sim.core_of_four();
        // Which of the assigned nodes is the first primary depends on the topic's id.
        let topic = (0..).map(|number| &*format!("orders-{number}").leak()).take(20).find(|topic| {
            sim.create_on("acme", topic, &[&CORE], &[BY_NETWORK]).expect("a new topic");
            primary(sim, topic) != "acme"
        });
        let topic = topic.expect("acme does not lead every topic");
        sim.grant("acme", "globex", topic);
        sim.keep_writing("acme", topic, &["globex"]);
        sim.goes_on();
        story(sim, topic);
        settle_with_receipts(sim, "acme", "globex", topic);
    });
}

/// Has a node do wrong until the others have noticed. The writer must go on meanwhile.
fn while_doing(sim: &mut Sim, name: &str, misdeed: &str, is_noticed: impl FnOnce(&mut Sim)) {
    sim.misbehave(name, misdeed);
    sim.counts(name, &format!("waybill_misdeeds_total{{kind=\"{misdeed}\"}}"));
    sim.goes_on();
    is_noticed(sim);
    sim.misbehave(name, "");
    sim.goes_on();
}

fn primary(sim: &mut Sim, topic: &str) -> &'static str {
    let gauge = format!("waybill_pbft_primary{{topic=\"{topic}\"");
    sim.eventually(&format!("{topic} has one primary"), |sim| {
        let leading: Vec<_> = CORE.into_iter().filter(|name| sim.metric(name, &gauge) > 0.0).collect();
        holds(leading.len() == 1, &leading).map(|()| leading[0])
    })
}

fn is_replaced(sim: &mut Sim, topic: &str, name: &str) {
    sim.eventually("another node is the primary", |sim| holds(primary(sim, topic) != name, name));
}

fn somebody_is_alerted(sim: &mut Sim, kind: &'static str, about: Option<&str>) {
    sim.allow_alert(kind);
    sim.eventually(&format!("there is an alert {kind} about {about:?}"), |sim| {
        let all = CORE.map(|name| sim.alerts(name)).concat();
        holds(all.iter().any(|alert| alert["kind"] == kind && alert["organisation"].as_str() == about), &all)
    });
}

#[track_caller]
fn assert_logged(sim: &Sim, name: &str, parts: [&str; 2]) {
    let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
    assert!(sim.log(name).lines().any(has_all), "{name} says nothing of {parts:?}");
}
