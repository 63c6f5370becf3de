//! Tests that an organisation processes nothing but erasures from a topic that it does not accept.

use serde_json::Value;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{
    COMPACTED_AT_ONCE, create_topic, keyed, produce, produce_texts, read_all, replicas, texts, topics, try_read_all,
};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{events, operator, transactions, turn};

use super::{assert_no_alerts, await_line, await_receipt, has_receipt, restart_with, stores, three_companies};

const DEADLINE: (&str, &str) = ("waybill.delivery.deadline.ms", "1000");

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_default_reader_gets_nothing_until_it_accepts_and_resumes_after_a_decline() {
    let _turn = turn::take();
    let [acme, globex, mut initech] = three_companies("default.readers = ['initech']\nlog.cleaner.backoff.ms = 200");
    let broker = globex.kafka();
    create_topic(&broker, "orders", 1, &[DEADLINE, ("waybill.visibility", "parties")]).unwrap();
    create_topic(&broker, "secrets", 1, &[("waybill.sealing", "key-on-receipt")]).unwrap();
    create_topic(&broker, "stock", 1, &COMPACTED_AT_ONCE).unwrap();
    globex.says("access grant initech stock");
    produce_texts(&broker, "orders", &["ERASED-MARK"]);
    produce_texts(&broker, "orders", &["KEPT-MARK"]);
    produce_texts(&broker, "secrets", &["one"]);
    produce(&broker, "stock", &[], &[keyed("bolts", Some("old")), keyed("nuts", Some("deleted"))]);
    acme.trade("initech", &initech, "news");
    assert_eq!(Vec::from_iter(topics(&initech.kafka()).into_keys()), ["news"]);
    assert!(!stores(&initech, "MARK") && !links(&initech, "globex") && !links(&globex, "initech"));

    initech.says("partner accept globex");
    for (topic, offset) in [("orders", 0), ("orders", 1), ("secrets", 0), ("stock", 1)] {
        await_receipt(&globex, topic, offset, "initech");
    }
    assert!(links(&initech, "globex") && stores(&initech, "ERASED-MARK"));

    initech.says("partner decline globex");
    assert_eq!(Vec::from_iter(topics(&initech.kafka()).into_keys()), ["news"]);
    assert!(try_read_all(&initech.kafka(), "globex.orders", &[]).is_err());
    produce_texts(&broker, "orders", &["LATER-MARK"]);
    produce_texts(&broker, "secrets", &["two"]);
    produce(&broker, "stock", &[], &[keyed("nuts", None)]);
    produce(&broker, "stock", &[], &[keyed("bolts", Some("new"))]);
    await_values(&globex, "stock", &["new"]);
    initech.kill();
    operator::erase(&globex.http(), "orders", 0, "0");
    initech.start();
    eventually("initech carries out the erasure", LIMIT, || (!stores(&initech, "ERASED-MARK")).then_some(()));
    assert!(stores(&initech, "KEPT-MARK") && !stores(&initech, "LATER-MARK"));

    initech.says("partner accept globex");
    await_receipt(&globex, "orders", 2, "initech");
    await_values(&initech, "globex.orders", &["KEPT-MARK", "LATER-MARK"]);
    await_values(&initech, "globex.secrets", &["one", "two"]);
    await_values(&initech, "globex.stock", &["new"]);
    await_line(&globex, "payload erase --topic orders --status", &["initech", "destroyed"]);
    assert_no_alerts(&[&acme, &globex, &initech]);
}

#[test]
fn a_writer_that_declines_ends_its_transaction_and_still_hears_of_erasures() {
    let _turn = turn::take();
    let [acme, mut globex, mut initech] = three_companies("");
    initech.says("partner accept globex");
    for topic in ["orders", "notes"] {
        create_topic(&globex.kafka(), topic, 1, &[]).unwrap();
        globex.says(&format!("access grant initech {topic} --write"));
        globex.says(&format!("access grant initech {topic}"));
    }
    produce_texts(&globex.kafka(), "notes", &["ERASED-MARK"]);
    await_receipt(&globex, "notes", 0, "initech");
    let producer = transactions::producer(&initech.kafka(), "shop");
    transactions::begin_with(&producer, &["globex.orders"], "an order");

    // The two are never up together, so initech does not see the owner take it out of the partitions.
    globex.kill();
    initech.says("partner decline globex");
    initech.kill();
    globex.start();
    await_line(&globex, "access", &["initech", "declined"]);
    operator::erase(&globex.http(), "notes", 0, "0");
    initech.start();
    transactions::commit(&producer);
    assert_eq!(texts(&read_all(&globex.kafka(), "orders", &[0], 1)), ["an order"]);
    eventually("initech carries out the erasure", LIMIT, || (!stores(&initech, "ERASED-MARK")).then_some(()));
    assert_no_alerts(&[&acme, &globex, &initech]);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_voter_that_declines_stops_pulling_while_the_owner_is_away() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex --core"), true);
    let [initech, mut hooli] = ["initech", "hooli"].map(|name| {
        let mut machine = Machine::default();
        let joining =
            machine.spawn(&format!("join {} {}", acme.invite(&format!("{name} --core")), machine.flags(true)));
        globex.approve(name);
        joining.ends(0, name);
        machine.start();
        machine
    });
    restart_with(&mut hooli, "default.readers = ['acme', 'initech']");
    create_topic(&hooli.kafka(), "orders", 1, &[DEADLINE]).unwrap();
    hooli.says("access grant globex orders --write");
    assert_eq!(replicas(&hooli.kafka(), "orders")[0].len(), 4);
    eventually("globex has the grant", LIMIT, || topics(&globex.kafka()).pop_first());
    produce_texts(&globex.kafka(), "hooli.orders", &["FIRST-MARK"]);
    await_receipt(&globex, "hooli.orders", 0, "initech");

    hooli.kill();
    initech.says("partner decline hooli");
    produce_texts(&globex.kafka(), "hooli.orders", &["LATER-MARK"]);
    await_receipt(&globex, "hooli.orders", 1, "acme");
    globex.trade("initech", &initech, "news");
    events::first(&initech.http(), "globex.news", "delivered");
    assert!(!stores(&initech, "LATER-MARK") && !has_receipt(&globex, "hooli.orders", 1, "initech"));
    let is_of_later = |event: &Value| event["data"]["last_offset"] == 1;
    assert_eq!(events::consume(&initech.kafka(), 1).into_iter().find(is_of_later), None);
    let is_complaint = |event: &Value| ["refused", "demanded", "not_served"].iter().any(|kind| event["type"] == *kind);
    assert_eq!(events::consume(&globex.kafka(), 1).into_iter().find(is_complaint), None);

    initech.says("partner accept hooli");
    await_receipt(&globex, "hooli.orders", 1, "initech");
    assert_no_alerts(&[&acme, &globex, &initech]);
}

/// Whether a node has a link to an organisation, or tries to.
fn links(machine: &Machine, organisation: &str) -> bool {
    let rules: Value = serde_json::from_slice(&machine.run("network rules --json").stdout).unwrap();
    rules["nodes"].as_array().unwrap().iter().any(|node| node["organisation"] == organisation)
}

fn await_values(machine: &Machine, topic: &str, values: &[&str]) {
    eventually(&format!("{topic} has {values:?}"), LIMIT, || {
        (texts(&read_all(&machine.kafka(), topic, &[0], 1)) == values).then_some(())
    });
}
