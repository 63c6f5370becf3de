//! Tests that a stream, a webhook and a topic report the same events, even when the node is killed.

use rdkafka::Message;
use rdkafka::consumer::{CommitMode, Consumer};
use serde_json::json;
use std::time::Duration;
use waybill_compat_tests::events::{Receiver, Stream, TOPIC, consume, first};
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{
    create_topic, group_consumer, keyed, produce, topics, try_produce, try_read_all,
};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
fn all_outlets_tell_the_same_events_and_lose_none_in_a_kill() {
    let data = Data::new();
    let receiver = Receiver::start(200);
    let options = ["--webhook", &format!("acme={}", receiver.url)];
    let network = data.start_with(&options);
    let mut stream = Stream::open(network.http("acme"), "topic=orders", None);
    send(&network, "acme", "other");
    send(&network, "acme", "orders");
    assert_eq!(stream.expect("sent")["data"]["organisation"], "acme");
    let delivered =
        json!({ "topic": "orders", "partition": 0, "first_offset": 0, "last_offset": 0, "organisation": "globex" });
    assert_eq!(stream.expect("delivered")["data"], delivered);
    events_begin_with_their_first_use(&network);
    organisations_see_only_what_concerns_them(&network);
    bad_requests_are_told_why(&network);
    assert_eq!(group_reads_one(&network), 0);

    // A redirect is a failure like any other.
    receiver.answer(307);
    send(&network, "acme", "orders");
    receiver.has_answered(307, 2);
    network.kill();
    receiver.answer(200);
    let network = data.start_with(&options);
    let mut stream = Stream::open(network.http("acme"), "topic=orders", Some(&stream.last_id));
    assert_eq!(stream.expect("sent")["data"]["first_offset"], 1);
    assert_eq!(group_reads_one(&network), 1);
    let reason = "a \"request\", <b>ü</b>";
    network
        .ask(&["payload", "erase", "--topic", "orders", "--partition", "0", "--offsets", "0", "--reason", reason])
        .expect_success("erase");
    assert_eq!(first(network.http("acme"), "orders", "erased")["reason"], reason);
    assert_eq!(first(network.http("acme"), "orders", "destroyed")["last_offset"], 0);

    let all = consume(network.kafka("acme"), 9);
    assert_eq!(all.iter().filter(|event| event["type"] == "sent").count(), 4, "{all:?}");
    let mut stream = Stream::open(network.http("acme"), "from=start", None);
    all.iter().for_each(|event| assert_eq!(stream.read(), *event));
    let secret = std::fs::read_to_string(data.path().join("acme/webhook.secret")).expect("a secret");
    eventually("the webhook has them all, in order", LIMIT, || receiver.taken(&secret).starts_with(&all).then_some(()));
    what_a_contract_says_is_told(&data, &network);
    network.terminate();
}

fn events_begin_with_their_first_use(network: &Network) {
    let broker = network.kafka("globex");
    let is_listed = || topics(broker).contains_key(TOPIC);
    assert!(!is_listed() && http::metric(network.http("globex"), "waybill_events_total").is_none());
    let events = try_read_all(broker, TOPIC, &[]).expect("the events");
    assert!(events.iter().any(|event| event.record.key.as_deref() == Some(b"orders")) && is_listed(), "{events:?}");
}

fn organisations_see_only_what_concerns_them(network: &Network) {
    let access = |org, words: &str| {
        let words = ["access"].into_iter().chain(words.split(' ')).chain(["--node", network.http(org)]);
        network.ask(&words.collect::<Vec<_>>()).expect_success("access");
    };
    let mut witness = Stream::open(network.http("notary"), "from=start", None);
    access("acme", "offer lab-* --description results");
    access("globex", "ask acme.lab-* --write --purpose research");
    access("notary", "ask acme.lab-* --purpose curiosity");
    access("acme", "decline notary lab-* --reason no");
    let asked = json!({ "topic": "lab-*", "organisation": "globex", "operation": "write", "purpose": "research" });
    assert_eq!(first(network.http("acme"), "lab-1", "access_asked"), asked);
    // It has sequenced every block so far, and is told of none but its own request.
    assert_eq!(witness.expect("access_asked")["data"]["purpose"], "curiosity");
    assert_eq!(witness.expect("access_declined")["data"]["topic"], "acme.lab-*");

    // Both have a topic of this name.
    create_topic(network.kafka("globex"), "other", 1, &[]).expect("a topic");
    send(network, "globex", "other");
    let sent = first(network.http("acme"), "globex.other", "sent");
    assert_eq!([&sent["topic"], &sent["organisation"]], ["globex.other", "globex"]);
}

fn bad_requests_are_told_why(network: &Network) {
    let address = network.http("observer");
    let refused = |query: &str, status, said| {
        let answer = http::get(address, &format!("/events?{query}")).expect("an answer");
        assert!(answer.0 == status && answer.1.contains(said), "{answer:?}");
    };
    refused("topics=a", 400, "unknown parameter");
    refused("topic=a%20b", 400, "a b");
    refused("type=snet", 400, "sent, delivered");
    let mut streams: Vec<_> = (0..32).map(|_| Stream::open(address, "", Some("1_5"))).collect();
    assert_eq!(streams[0].expect("gap")["data"]["reason"], "unknown_id");
    refused("", 429, "32 streams");
}

/// Holds small batches, denies larger ones, and traps at the largest. Only offset 0 may be released.
const CONTRACT: &str = r#"(module
    (import "waybill" "number" (func $number (param i32) (result i64)))
    (import "waybill" "deny" (func $deny (param i32 i32)))
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (import "waybill" "emit" (func $emit (param i32 i32 i32 i32)))
    (memory (export "memory") 1) (data (i32.const 0) "why")
    (func $is_above (param i64) (result i32) (i64.gt_u (call $number (i32.const 4)) (local.get 0)))
    (func (export "on_produce")
        (call $hold (i32.const 0) (i32.const 3) (i64.const 3600000))
        (if (call $is_above (i64.const 500)) (then (call $deny (i32.const 0) (i32.const 3))))
        (if (call $is_above (i64.const 1000)) (then unreachable)))
    (func (export "on_decide")
        (if (i32.wrap_i64 (i64.mul (call $number (i32.const 2)) (call $number (i32.const 6))))
            (then (call $deny (i32.const 0) (i32.const 3)))))
    (func (export "on_deliver") (call $emit (i32.const 0) (i32.const 3) (i32.const 0) (i32.const 2))))"#;

fn what_a_contract_says_is_told(data: &Data, network: &Network) {
    let module = data.beside("judge.wasm");
    std::fs::write(&module, wat::parse_str(CONTRACT).expect("a module")).expect("a file");
    create_topic(network.kafka("acme"), "judged", 1, &[]).expect("a topic");
    network.ask(&["contract", "install", &module.to_string_lossy(), "--topic", "judged"]).expect_success("install");
    let send = |bytes| _ = try_produce(network.kafka("acme"), "judged", &[], &"x".repeat(bytes));
    let decide = |how, offset| {
        network.ask(&["contract", how, "--topic", "judged", "--partition", "0", "--offsets", offset, "--reason", "so"])
    };
    let mut stream = Stream::open(network.http("globex"), "topic=judged", None);
    let mut told = |kind| stream.expect(kind)["data"].take();
    for offset in [0, 1] {
        send(1);
        assert_eq!(told("sent")["first_offset"], offset);
        let held = told("held");
        assert!(held["last_offset"] == offset && held["reason"] == "why" && held["deadline"].is_string(), "{held}");
    }
    decide("release", "1");
    assert_eq!(told("decision_denied")["first_offset"], 1);
    decide("reject", "1");
    assert_eq!(told("rejected")["reason"], "so");
    send(600);
    assert_eq!(told("denied")["reason"], "why");
    decide("release", "0");
    assert_eq!(told("released")["first_offset"], 0);
    told("delivered");
    assert_eq!(
        told("emitted"),
        json!({ "topic": "judged", "partition": 0, "organisation": "globex", "name": "why", "text": "wh" })
    );
    send(2000);
    assert_eq!(first(network.http("globex"), "judged", "contract_failed")["organisation"], "acme");
}

fn send(network: &Network, org: &str, topic: &str) {
    produce(network.kafka(org), topic, &[], &[keyed("key", Some("value"))]);
}

/// The offset that a group reads next, which it then commits.
fn group_reads_one(network: &Network) -> i64 {
    let consumer = group_consumer(network.kafka("acme"), "audit", TOPIC);
    let message = eventually("a group reads", LIMIT, || consumer.poll(Duration::from_millis(100))?.ok());
    consumer.commit_message(&message, CommitMode::Sync).expect("a commit");
    message.offset()
}
