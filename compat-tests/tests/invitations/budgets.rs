//! Tests the budgets of `waybill partner`.
//!
//! A partner must take no more of a node than its budget allows, and the operator can free what it has taken.

use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, produce_texts, read_all, texts, topics, try_delete_records};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, disk, http, operator, turn};

#[test]
fn pulling_ahead_stops_at_the_budget_of_bytes_and_consumers_are_still_served() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    acme.says("partner limit globex --bytes 25kB");
    share(&globex, &acme, "bulk", 1, &[("file.delete.delay.ms", "0")]);
    let bulk = ["first", "second", "third", "fourth", "fifth"].map(record);
    bulk.iter().for_each(|value| produce_texts(&globex.kafka(), "bulk", &[value]));
    let alert = alerts::expect(&acme.http(), "over-budget", Some("globex"));
    assert!(alert["topic"].as_str().unwrap().ends_with("bulk"), "{alert}");
    await_receipt(&globex, "bulk", 2);

    acme.kill();
    acme.start();
    let full = listed(&acme, "globex is still at its limit", |it| it["full"] == true);
    assert_eq!(texts(&read_all(&acme.kafka(), "globex.bulk", &[0], 5)), bulk);
    for sealing in ["key-on-pull", "key-on-receipt"] {
        share(&globex, &acme, sealing, 1, &[("waybill.sealing", sealing)]);
        produce_texts(&globex.kafka(), sealing, &["sealed"]);
        assert_eq!(texts(&read_all(&acme.kafka(), &format!("globex.{sealing}"), &[0], 1)), ["sealed"]);
    }
    create_topic(&acme.kafka(), "invoices", 1, &[]).unwrap();
    acme.says("access grant globex invoices --write");
    await_topic(&globex, "invoices");
    produce_texts(&globex.kafka(), "acme.invoices", &[&record("invoice")]);
    assert_eq!(texts(&read_all(&acme.kafka(), "invoices", &[0], 1)), [record("invoice")]);
    assert_eq!(listed(&acme, "globex is listed", |_| true)["bytes"], full["bytes"]);
    assert_eq!(["third", "fourth", "fifth", "invoice"].map(|name| stores(&acme, name)), [true, false, false, false]);
    assert!(!is_received(&globex, "bulk", 3) && !is_received(&globex, "key-on-pull", 0));

    // What retention frees is room again.
    try_delete_records(&globex.kafka(), "bulk", 3, LIMIT).unwrap();
    await_receipt(&globex, "bulk", 4);
    await_receipt(&acme, "invoices", 0);
}

#[test]
fn a_file_beyond_the_budget_can_be_read_and_is_signed_for_only_when_it_is_stored() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    acme.says("partner limit globex --bytes 1MB");
    share(&globex, &acme, "plans", 1, &[("waybill.content", "files")]);
    for name in ["unread", "wanted"] {
        std::fs::write(globex.path(name), record(name).repeat(250)).unwrap();
        globex.says(&format!("file send plans {name}"));
    }
    alerts::expect(&acme.http(), "over-budget", Some("globex"));
    acme.says("file get globex.plans wanted -o wanted");
    assert_eq!(std::fs::read(acme.path("wanted")).unwrap(), std::fs::read(globex.path("wanted")).unwrap());
    let signed = || Vec::from_iter(globex.run("file ls plans --json").text().lines().map(|it| it.contains("acme")));
    assert!(!stores(&acme, "wanted"));
    assert_eq!(signed(), [false, false]);
    acme.says("partner limit globex --reset");
    eventually("both are signed for", LIMIT, || (signed() == [true, true]).then_some(()));
    assert!(stores(&acme, "wanted"));
}

#[test]
fn partitions_beyond_the_budget_run_only_once_a_client_uses_them() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    acme.says("partner limit globex --partitions 3");
    for (topic, partitions) in [("wide", 5), ("narrow", 2)] {
        share(&globex, &acme, topic, partitions, &[]);
        produce_texts(&globex.kafka(), topic, &[topic]);
    }
    await_receipt(&globex, "narrow", 0);
    let alert = alerts::expect(&acme.http(), "over-budget", Some("globex"));
    assert!(alert["topic"].as_str().unwrap().ends_with("wide"), "{alert}");
    let runs =
        |acme: &Machine, count: u32| listed(acme, &format!("{count} replicas run"), |it| it["replicas"] == count);
    assert_eq!(runs(&acme, 2)["topics"], json!({"globex.wide": "dormant"}));
    assert_eq!(texts(&read_all(&acme.kafka(), "globex.wide", &[0], 1)), ["wide"]);
    runs(&acme, 7);

    acme.says("partner limit globex --partitions 0");
    runs(&acme, 5);
    acme.kill();
    acme.start();
    runs(&acme, 5);
    let second = Machine::guest(&acme.invite("acme"), true);
    runs(&second, 5);
    produce_texts(&globex.kafka(), "narrow", &["later"]);
    assert_eq!(texts(&read_all(&acme.kafka(), "globex.narrow", &[0], 2)), ["narrow", "later"]);
    runs(&second, 7);
    acme.says("partner limit globex --partitions 100");
    alerts::expect_end(&acme.http(), "over-budget");
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn dropping_frees_all_nodes_and_erasures_reach_what_is_kept() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    for topic in ["kept", "dropped", "revoked"] {
        share(&globex, &acme, topic, 1, &[]);
        produce_texts(&globex.kafka(), topic, &[&record(topic)]);
        await_receipt(&globex, topic, 0);
    }
    let second = Machine::guest(&acme.invite("acme"), true);
    let is_anywhere = |name| stores(&acme, name) || stores(&second, name);
    let goes = |name| eventually(&format!("no node has {name}"), LIMIT, || (!is_anywhere(name)).then_some(()));
    second.says("partner decline globex --topic kept");
    second.says("partner decline globex --topic globex.dropped --drop");
    goes("dropped");
    for node in [&acme, &second] {
        listed(node, "the dropped replica has stopped", |it| it["replicas"] == 2);
    }
    assert!(is_anywhere("kept"));
    operator::erase(&globex.http(), "kept", 0, "0-0");
    goes("kept");

    acme.says("partner accept globex --topic dropped");
    eventually("the copy is back without a consumer", LIMIT, || is_anywhere("dropped").then_some(()));
    produce_texts(&globex.kafka(), "dropped", &["later"]);
    await_receipt(&globex, "dropped", 1);

    globex.says("access revoke acme revoked");
    acme.says("remove globex");
    drop(globex);
    assert!(is_anywhere("revoked"));
    second.says("partner decline globex --drop");
    for node in [&acme, &second] {
        listed(node, "globex takes nothing any more", Value::is_null);
    }
    assert!(!is_anywhere("revoked") && !is_anywhere("dropped"));
    assert_eq!(alerts::list(&acme.http()), Vec::<Value>::new());
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn dropping_overwrites_a_full_segment_before_it_frees_its_blocks() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    share(&globex, &acme, "bulk", 1, &[]);
    // Together, these are more than the 64 MiB of a segment.
    let value = record("bulk").repeat(90);
    for _ in 0..80 {
        produce_texts(&globex.kafka(), "bulk", &[&value]);
    }
    await_receipt(&globex, "bulk", 79);

    // A second link keeps a file's blocks readable after the node has deleted the file.
    let links = acme.path("links");
    fs::create_dir(&links).unwrap();
    let files = disk::files(&acme.path("node/data/inbox"));
    let segments = files.iter().filter(|file| file.metadata().is_ok_and(|found| found.len() > 1 << 20));
    segments.enumerate().for_each(|(number, file)| fs::hard_link(file, links.join(number.to_string())).unwrap());
    let has_record = |file: &PathBuf| fs::read(file).unwrap().as_chunks().0.contains(&[b'#'; 1024]);
    assert!(disk::files(&links).iter().filter(|file| has_record(file)).count() >= 2);

    acme.says("partner decline globex --drop");
    eventually("no block has a record", LIMIT, || (!disk::files(&links).iter().any(has_record)).then_some(()));
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_strangers_grant_shows_in_the_status_and_on_the_page_until_it_is_answered() {
    let _turn = turn::take();
    let hub = Machine::founder("hub");
    let [acme, globex] = ["acme", "globex"].map(|name| Machine::guest(&hub.invite(name), true));
    globex.says("access grant acme offers");
    produce_texts(&globex.kafka(), "offers", &[&record("offer")]);
    assert!(acme.shows("globex grants us globex.offers").contains("waybill partner accept globex"));
    assert!(http::get(&acme.http(), "/ui/access").unwrap().1.contains("globex.offers"));
    assert!(acme.says("partner").contains("globex.offers: unanswered"));
    acme.refuses("partner accept nobody", "has no organisation");
    acme.refuses("partner decline acme", "acme itself");
    acme.refuses("partner decline globex --topic offer", "shares no topic");
    acme.refuses("partner limit globex", "--bytes");

    for offset in 1..=2 {
        acme.says(&format!("partner accept globex --bootstrap-server {}", acme.kafka()));
        assert_eq!(acme.status()["unanswered"], json!([]));
        produce_texts(&globex.kafka(), "offers", &["another"]);
        await_receipt(&globex, "offers", offset);
        eventually("the first record is stored", LIMIT, || stores(&acme, "offer").then_some(()));
        acme.says("partner decline globex --drop");
        listed(&acme, "a member drops it too", |it| {
            it["state"] == "declined" && it["bytes"] == 0 && it["replicas"] == 0
        });
        assert!(!stores(&acme, "offer"));
    }
}

fn share(globex: &Machine, acme: &Machine, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
    create_topic(&globex.kafka(), topic, partitions, settings).unwrap();
    globex.says(&format!("access grant acme {topic}"));
    await_topic(acme, topic);
}

fn await_topic(machine: &Machine, topic: &str) {
    eventually(&format!("{topic} is listed"), LIMIT, || {
        topics(&machine.kafka()).into_keys().find(|it| it.ends_with(topic))
    });
}

/// 10 kB that can be found on a disk.
fn record(name: &str) -> String {
    format!("{name:#<10000}")
}

fn stores(machine: &Machine, name: &str) -> bool {
    !disk::found(&machine.path("node/data/inbox"), &[format!("{name}########").into_bytes()]).is_empty()
}

fn is_received(owner: &Machine, topic: &str, offset: i64) -> bool {
    let receipt = http::get(&owner.http(), &format!("/v1/receipts/{topic}/0/{offset}"));
    receipt.is_some_and(|(_, receipt)| receipt.contains("\nreceived acme\n"))
}

fn await_receipt(owner: &Machine, topic: &str, offset: i64) {
    eventually(&format!("acme signs for {topic} at {offset}"), LIMIT, || {
        is_received(owner, topic, offset).then_some(())
    });
}

/// Waits for globex's row of `waybill partner list`.
fn listed(machine: &Machine, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(what, LIMIT, || {
        let mut all: Value = serde_json::from_slice(&machine.run("partner list --json").stdout).ok()?;
        Some(all.get_mut(0).map(Value::take).unwrap_or_default()).filter(&holds)
    })
}
