//! Tests the detector of an organisation with two gateways and a separate connector.

use crate::common::{ACKS_ALL, LAZY, holds, refused};
use kafka_protocol::ResponseError::{OutOfOrderSequenceNumber, TopicAuthorizationFailed};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, CreateAclsRequest};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use waybill_checker::office_hours;
use waybill_sim::{Batch, Sim, scenario};

const GATEWAY: &str = "acme-2";
const GATEWAYS: [&str; 2] = [GATEWAY, "acme-3"];
const RECORDS: usize = 8;
const RECORD_BYTES: usize = 500_000;

/// Quarantines every batch, and denies those of more than 500 bytes.
const CONTRACT: &str = r#"(module
    (import "waybill" "number" (func $number (param i32) (result i64)))
    (import "waybill" "deny" (func $deny (param i32 i32)))
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1) (data (i32.const 0) "why")
    (func (export "check") (drop (i32.const 0)))
    (func (export "on_produce")
        (call $hold (i32.const 0) (i32.const 3) (i64.const 3600000))
        (if (i64.gt_u (call $number (i32.const 4)) (i64.const 500)) (then (call $deny (i32.const 0) (i32.const 3))))))"#;

/// The subject, topic and feature of each series.
const SIGNALS: [(&str, Option<&str>, &str); 19] = [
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
    ("Node:1", Some("eager"), "rejected_transactions"),
    ("Topic", Some("returns"), "commit_delay_ms"),
    ("Topic", Some("judged"), "contract_holds"),
    ("Topic", Some("judged"), "contract_refusals"),
    ("Topic", Some("judged"), "hook_fuel"),
    ("Topic", Some("judged"), "record_fuel"),
];

/// Only the connector sees pulls, and only one gateway each request, so no single node has all of these.
#[test]
fn the_detector_gathers_every_signal_from_all_nodes() {
    with_three_nodes(|sim| {
        fill(sim, "lazy");
        sim.share("globex", "returns", &[], &["acme"]);
        for (writer, topic, reader) in [(GATEWAY, "eager", "globex"), ("globex", "returns", GATEWAY)] {
            sim.send(writer, topic, "k=v");
            sim.reads(reader, topic, "0:k=v");
            sim.commit(reader, "audit", topic, 1);
        }
        send_refused_batches(sim);
        change_permissions(sim);
        sim.eventually("every signal has a series", |sim| {
            let (_, series) = detector(sim);
            let missing = Vec::from_iter(SIGNALS.into_iter().filter(|signal| find(&series, *signal).is_none()));
            holds(missing.is_empty(), (missing, series))
        });
        assert_eq!(unusual(sim), [] as [Value; 0], "it is still learning");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_detector_outlives_its_node_finds_a_copy_and_learns_that_it_is_expected() {
    with_three_nodes(|sim| {
        fill(sim, "lazy");
        let (first, _) = detector(sim);
        let other = GATEWAYS[usize::from(first == GATEWAY)];
        let imported = office_hours::offer(&Path::new(other).join("data"), &["lazy", "eager"]);
        sim.eventually("the history is imported", |_| fs::metadata(&imported).map_err(|error| error.to_string()));
        all_have_the_same_state(sim);
        sim.kill(first);
        let usual_before = usual_pulls(sim);
        fs::write(format!("{first}/data/detector/state"), "damaged").expect("a file of the node");
        sim.start(&[first]);
        all_have_the_same_state(sim);
        assert_eq!(usual_pulls(sim), usual_before);

        fill(sim, "eager");
        ["eager", "lazy"].iter().for_each(|topic| read_all(sim, topic));
        let alert = sim.alert(GATEWAY, "unusual");
        assert_eq!([&alert["organisation"], &alert["topic"], &alert["feature"]], ["globex", "lazy", "pulled_bytes"]);
        let usual = alert["usual"][1].as_f64().expect("a number");
        assert!(alert["value"].as_f64() > Some(usual) && unusual(sim).len() == 1, "{alert}");
        sim.waybill(GATEWAY, &format!("alerts expect {}", alert["alert"]));
        sim.eventually("so much is usual now", |sim| holds(usual_pulls(sim) > usual, usual));
    });
}

/// globex's detector cannot store anything, which must not hinder globex.
fn with_three_nodes(story: fn(&mut Sim)) {
    scenario(move |sim| {
        // After `init`, no ACL would deny an anonymous client anything.
        sim.configure(GATEWAY, "super.users", "User:admin");
        sim.two_companies();
        sim.stop("globex");
        fs::write("globex/data/detector", "in the way").expect("a file of the node");
        sim.start(&["globex"]);
        sim.separate_connector("acme");
        sim.admit_gateway("acme-3");
        sim.start(&["acme-3"]);
        sim.share(GATEWAY, "lazy", &[LAZY], &["globex"]);
        sim.share(GATEWAY, "eager", &[], &["globex"]);
        story(sim);
        sim.counts("globex", "waybill_detector_failures_total");
    });
}

fn fill(sim: &mut Sim, topic: &str) {
    let record = format!("k={}", "x".repeat(RECORD_BYTES));
    (0..RECORDS).for_each(|_| sim.send_batch(GATEWAY, Batch::parse(topic, &record)));
}

fn read_all(sim: &mut Sim, topic: &str) {
    sim.eventually(&format!("globex reads {topic}"), |sim| {
        let read_bytes = sim.read("globex", topic).map_err(|error| error.to_string())?.len();
        holds(read_bytes > RECORDS * RECORD_BYTES, read_bytes)
    });
}

/// One is out of order, a contract quarantines one, and it denies another.
fn send_refused_batches(sim: &mut Sim) {
    let producer = sim.producer(GATEWAY, None);
    for (sequence, expected) in [(0, Ok(1)), (7, refused(OutOfOrderSequenceNumber))] {
        assert_eq!(sim.try_send_as(GATEWAY, &producer, sequence, Batch::parse("eager", "k=v")), expected);
    }
    fs::write("judge.wasm", wat::parse_str(CONTRACT).expect("a module")).expect("a file of the run");
    sim.create(GATEWAY, "judged", &[]);
    sim.waybill(GATEWAY, "contract install judge.wasm --topic judged");
    sim.send(GATEWAY, "judged", "k=v");
    sim.try_send(GATEWAY, Batch::parse("judged", &"x".repeat(600)), ACKS_ALL).expect_err("a denial");
}

/// Causes a change of ACLs, a denied request, a change of credentials, and a partner's approval.
fn change_permissions(sim: &mut Sim) {
    let topic = 2;
    let literal = 3;
    let write = 4;
    let allow = 3;
    let acl = AclCreation::default()
        .with_resource_type(topic)
        .with_resource_name("guarded".into())
        .with_resource_pattern_type(literal)
        .with_principal("User:alice".into())
        .with_host("*".into())
        .with_operation(write)
        .with_permission_type(allow);
    sim.ask(GATEWAY, 2, CreateAclsRequest::default().with_creations(vec![acl]));
    assert_eq!(sim.try_send(GATEWAY, Batch::parse("guarded", "k=v"), ACKS_ALL), refused(TopicAuthorizationFailed));
    sim.ask("acme-3", 0, AlterUserScramCredentialsRequest::default());
    sim.create("globex", "offered", &[]);
    for (name, line) in [
        ("globex", "access offer offered --description tests"),
        (GATEWAY, "access ask globex.offered --purpose tests"),
        ("globex", "access approve acme offered"),
    ] {
        sim.eventually(line, |sim| sim.try_waybill(name, line).result());
    }
}

fn all_have_the_same_state(sim: &mut Sim) {
    sim.eventually("all nodes have the same state", |sim| {
        let state = |name| fs::read(format!("{name}/data/detector/state")).map_err(|error| format!("{name}: {error}"));
        let states = sim.machines_of("acme").into_iter().map(state).collect::<Result<Vec<_>, _>>()?;
        holds(states.iter().all(|state| *state == states[0]), "they differ")
    });
}

/// The machine of acme's detector, and its series.
fn detector(sim: &mut Sim) -> (&'static str, Vec<Value>) {
    sim.eventually("exactly one node is the detector", |sim| {
        let mut active = Vec::new();
        for name in sim.machines_of("acme") {
            let page: Value = serde_json::from_str(&sim.get(name, "/v1/detector")).unwrap_or_default();
            active.extend(page["series"].as_array().map(|series| (name, series.clone())));
        }
        holds(active.len() == 1, active.len()).map(|()| active.remove(0))
    })
}

fn find<'a>(series: &'a [Value], (subject, topic, feature): (&str, Option<&str>, &str)) -> Option<&'a Value> {
    series.iter().find(|one| one["subject"] == subject && one["topic"] == json!(topic) && one["feature"] == feature)
}

/// How many bytes of the lazy topic globex usually pulls at most.
fn usual_pulls(sim: &mut Sim) -> f64 {
    let (_, series) = detector(sim);
    let pulls = find(&series, ("Org:globex", Some("lazy"), "pulled_bytes")).expect("the imported series");
    pulls["usual_high"].as_f64().expect("a number")
}

fn unusual(sim: &mut Sim) -> Vec<Value> {
    sim.alerts(GATEWAY).into_iter().filter(|alert| alert["kind"] == "unusual").collect()
}
