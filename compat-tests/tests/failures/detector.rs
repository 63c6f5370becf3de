//! The detector of an organisation with two gateways and a connector beside the storage. Its partner's detector cannot store anything.

use std::collections::BTreeSet;
use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{commit, create_topic, keyed, produce, read_all, try_produce};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, Producer, Wire};
use waybill_compat_tests::{alerts, http, turn};

const STORE: &str = "acme-store";
const ACME: [&str; 3] = ["acme", "acme-2", STORE];
/// Acme's nodes are 1, 2 and 3.
const NODES: [(&str, &str); 6] = [
    ("acme", "acme"),
    ("acme-2", "acme"),
    (STORE, "acme"),
    ("globex", "globex"),
    ("notary", "notary"),
    ("observer", "observer"),
];
const RECORDS: usize = 40;
const RECORD_BYTES: usize = 100_000;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
const ALTER_USER_SCRAM_CREDENTIALS: i16 = 51;

/// Holds every batch, and denies those of more than 500 bytes.
const CONTRACT: &str = r#"(module
    (import "waybill" "number" (func $number (param i32) (result i64)))
    (import "waybill" "deny" (func $deny (param i32 i32)))
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1) (data (i32.const 0) "why")
    (func (export "check") (drop (i32.const 0)))
    (func (export "on_produce")
        (call $hold (i32.const 0) (i32.const 3) (i64.const 3600000))
        (if (i64.gt_u (call $number (i32.const 4)) (i64.const 500)) (then (call $deny (i32.const 0) (i32.const 3))))))"#;

#[test]
#[ignore = "slow: six nodes, and waits for the detector"]
fn the_detector_sees_all_nodes_outlives_its_own_and_learns_what_is_expected() {
    let _turn = turn::take();
    let organisations = Organisations::with_connectors(&NODES, &[STORE]);
    fs::create_dir_all(organisations.data("globex")).expect("a directory");
    fs::write(organisations.data("globex").join("detector"), "in the way").expect("a file");
    let mut nodes = organisations.start();
    let (acme, globex) = (organisations.kafka("acme"), organisations.kafka("globex"));
    detector(&organisations, &ACME);
    let fill = |topic| produce(&acme, topic, &[], &vec![keyed("k", Some(&"x".repeat(RECORD_BYTES))); RECORDS]);
    create_topic(&acme, "lazy", 1, &[("waybill.pull", "lazy")]).expect("a topic");
    create_topic(&acme, "eager", 1, &[]).expect("a topic");
    fill("lazy");
    every_signal_is_gathered(&organisations);
    assert_eq!(unusual(&organisations), [] as [Value; 0], "it is still learning");

    let (first, _) = detector(&organisations, &ACME);
    let others: Vec<_> = ACME.into_iter().filter(|name| *name != first).collect();
    import_office_hours(&organisations, others[0], ["lazy", "eager"]);
    let state = |name| fs::read(organisations.data(name).join("detector/state")).ok();
    eventually("every node has the state", LIMIT, || {
        let imported = state(others[0])?;
        ACME.iter().all(|name| state(name).as_ref() == Some(&imported)).then_some(())
    });
    take(&mut nodes, first).kill();
    let (_, series) = detector(&organisations, &others);
    assert!(pulls(&series)["usual_high"].is_number(), "{series:?}");
    fs::write(organisations.data(first).join("detector/state"), "damaged").expect("a file");
    nodes.push(organisations.spawn(first));
    nodes.iter().for_each(Process::wait_until_open);
    eventually("the damaged state is replaced", LIMIT, || (state(first)? == state(others[0])?).then_some(()));

    fill("eager");
    for topic in ["eager", "lazy"] {
        read_all(&globex, topic, &[0], RECORDS);
    }
    let alerts = eventually("the copy is found", LIMIT, || Some(unusual(&organisations)).filter(|all| !all.is_empty()));
    let [alert] = &alerts[..] else { panic!("{alerts:?}") };
    assert_eq!([&alert["organisation"], &alert["topic"], &alert["feature"]], ["globex", "lazy", "pulled_bytes"]);
    let number = |value: &Value| value.as_f64().unwrap_or_else(|| panic!("{alert}"));
    assert!(number(&alert["value"]) > number(&alert["usual"][1]), "{alert}");
    println!("{}", organisations.waybill(&["alerts", "--node", &organisations.http("acme")]).text());

    organisations.waybill(&["alerts", "expect", &alert["alert"].to_string(), "--node", &organisations.http("acme")]);
    eventually("so much is usual now", LIMIT, || {
        let (_, series) = detector(&organisations, &ACME);
        (number(&pulls(&series)["usual_high"]) > number(&alert["usual"][1])).then_some(())
    });
    assert!(http::metric(&organisations.http("globex"), "waybill_detector_failures_total") > Some(0.0));
    nodes.into_iter().for_each(Process::terminate);
}

/// Only the connector sees pulls, and only one gateway each request, so no single node has all of these.
fn every_signal_is_gathered(organisations: &Organisations) {
    let (acme, globex) = (organisations.kafka("acme"), organisations.kafka("globex"));
    for (writer, topic, reader) in [(&acme, "eager", &globex), (&globex, "returns", &acme)] {
        produce(writer, topic, &[], &[keyed("k", Some("v"))]);
        read_all(reader, topic, &[0], 1);
        commit(reader, "audit", topic, &[1]);
    }
    let (id, epoch) = wire::new_producer(&acme);
    for (sequence, expected) in [(0, 0), (7, OUT_OF_ORDER_SEQUENCE_NUMBER)] {
        let batch = wire::record_batch(Producer { id, epoch, sequence }, &["v"]);
        // Load may move the partition to the other gateway.
        eventually("the leader answers", LIMIT, || {
            let answer = |name| wire::produce_batch(&organisations.kafka(name), "eager", 0, &batch).0;
            ["acme", "acme-2"].into_iter().find(|name| answer(name) == expected)
        });
    }
    fs::write(organisations.path().join("judge.wasm"), wat::parse_str(CONTRACT).expect("a module")).expect("a file");
    create_topic(&acme, "judged", 1, &[]).expect("a topic");
    let node = organisations.http("acme");
    organisations.waybill(&["contract", "install", "judge.wasm", "--topic", "judged", "--node", &node]);
    for bytes in [1, 600] {
        _ = try_produce(&acme, "judged", &[], &"x".repeat(bytes));
    }
    wire::set_write_acl(&acme, "User:alice", "guarded", true);
    wire::produce_batch(&acme, "guarded", 0, &wire::record_batch(Producer::NONE, &["v"]));
    // No tagged fields, deletions or upsertions.
    Wire::ask(&organisations.kafka("acme-2"), &wire::request(ALTER_USER_SCRAM_CREDENTIALS, 0, 1, &[0, 1, 1, 0]));
    create_topic(&globex, "_offered", 1, &[]).expect("a topic");
    let theirs = organisations.http("globex");
    for (command, node) in [
        ("offer _offered --description tests", &theirs),
        ("ask globex._offered --purpose tests", &node),
        ("approve acme _offered", &theirs),
    ] {
        let command = format!("access {command} --node {node}");
        let words: Vec<_> = command.split(' ').collect();
        eventually(&command, LIMIT, || organisations.try_waybill(&words).status.success().then_some(()));
    }

    let mut missing: BTreeSet<_> = [
        ("User:ANONYMOUS", None, "requests"),
        ("User:ANONYMOUS", None, "denied_requests"),
        ("User:ANONYMOUS", None, "permission_changes"),
        ("User:ANONYMOUS", None, "key_changes"),
        ("User:ANONYMOUS", Some("lazy"), "written_bytes"),
        ("User:ANONYMOUS", Some("returns"), "read_bytes"),
        ("Org:globex", None, "permission_changes"),
        ("Org:globex", Some("returns"), "sent_bytes"),
        ("Org:globex", Some("returns"), "record_bytes"),
        ("Org:globex", Some("eager"), "pulled_bytes"),
        ("Org:globex", Some("eager"), "retrieve_delay_ms"),
        ("Org:globex", Some("eager"), "receive_delay_ms"),
        ("Org:globex", Some("eager"), "commit_delay_ms"),
        ("Node:3", Some("eager"), "rejected_transactions"),
        ("Topic", Some("returns"), "commit_delay_ms"),
        ("Topic", Some("judged"), "contract_holds"),
        ("Topic", Some("judged"), "contract_refusals"),
        ("Topic", Some("judged"), "hook_fuel"),
        ("Topic", Some("judged"), "record_fuel"),
    ]
    .into();
    eventually("every signal has a series", LIMIT, || {
        let (_, series) = detector(organisations, &ACME);
        let before = missing.len();
        missing.retain(|(subject, topic, feature)| find(&series, subject, *topic, feature).is_none());
        if missing.len() < before {
            println!("still missing: {missing:?}");
        }
        missing.is_empty().then_some(())
    });
}

/// Three weeks in which globex has never pulled at this time of day.
pub fn import_office_hours(organisations: &Organisations, node: &str, topics: [&str; 2]) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as u64;
    let office_hours = (1..=21 * 24).filter(|ago| (8..18).contains(&(ago % 24)));
    let lines = office_hours.flat_map(|ago: u64| {
        let time_ms = now_ms - ago * 3_600_000;
        topics.map(|topic| {
            json!({ "time_ms": time_ms, "subject": "Org:globex", "topic": topic, "feature": "pulled_bytes", "value": 200_000 })
                .to_string()
        })
    });
    let dir = organisations.data(node).join("detector");
    fs::create_dir_all(&dir).expect("a directory");
    fs::write(dir.join("new"), lines.collect::<Vec<_>>().join("\n")).expect("a file");
    fs::rename(dir.join("new"), dir.join("history.jsonl")).expect("a file");
    eventually("the history is imported", LIMIT, || dir.join("history.jsonl.imported").exists().then_some(()));
}

/// The one among these nodes that is the detector, and its series.
fn detector<'a>(organisations: &Organisations, among: &[&'a str]) -> (&'a str, Vec<Value>) {
    eventually("exactly one node is the detector", LIMIT, || {
        let series = |name: &&'a str| {
            let (_, body) = http::get(&organisations.http(name), "/v1/detector")?;
            Some((*name, serde_json::from_str::<Value>(&body).expect("JSON")["series"].as_array()?.clone()))
        };
        let mut active: Vec<_> = among.iter().filter_map(series).collect();
        active.pop().filter(|_| active.is_empty())
    })
}

fn find<'a>(series: &'a [Value], subject: &str, topic: Option<&str>, feature: &str) -> Option<&'a Value> {
    series.iter().find(|one| one["subject"] == subject && one["topic"] == json!(topic) && one["feature"] == feature)
}

fn pulls(series: &[Value]) -> &Value {
    find(series, "Org:globex", Some("lazy"), "pulled_bytes").expect("the imported series")
}

fn unusual(organisations: &Organisations) -> Vec<Value> {
    alerts::list(&organisations.http("acme")).into_iter().filter(|alert| alert["kind"] == "unusual").collect()
}
