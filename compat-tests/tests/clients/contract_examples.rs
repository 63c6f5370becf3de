//! Tests writing a new contract, and runs the example contracts between two organisations.

use std::fs;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};

use waybill_compat_tests::alerts;
use waybill_compat_tests::kcat::{kcat, try_kcat};
use waybill_compat_tests::librdkafka::{Record, create_shared_topic, keyed, produce, read_all, texts};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, Producer};
use waybill_compat_tests::{binary, contracts, http, transactions, turn};
use waybill_test_wire::requests::produce_request;

const CARD: &str = "4111 1111 1111 1111";
const WITH_FLOATS: &str = r#"
    mod waybill;
    waybill::export!(check);
    fn check(record: &waybill::Record) -> Result<(), String> {
        record.key().filter(|key| is_cheap(key)).map(drop).ok_or("too dear".into())
    }
    fn is_cheap(price: &[u8]) -> bool {
        String::from_utf8_lossy(price).parse::<f64>().unwrap_or(0.0) < 9.99
    }"#;
const POLICY_VIOLATION: i16 = 44;
/// Noon in UTC on a Monday that is still to come, since 1970: nodes refuse records that are dated ahead of their clock.
static MONDAY_NOON: LazyLock<Duration> = LazyLock::new(|| {
    const DAY_S: u64 = 24 * 3_600;
    let weeks = UNIX_EPOCH.elapsed().unwrap().as_secs() / (7 * DAY_S);
    // 1970 began on a Thursday.
    Duration::from_secs(((weeks + 1) * 7 + 4) * DAY_S + DAY_S / 2)
});

#[test]
#[ignore = "needs Rust for WebAssembly"]
fn a_new_contract_passes_its_cases_and_mistakes_are_explained() {
    let scratch = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| contracts::run(scratch.path(), arguments);
    let fails = |arguments: &[&str], words: &str| {
        let ended = run(arguments);
        let said = ended.text() + &ended.stderr;
        assert!(ended.status.code() == Some(1) && said.contains(words), "{words}: {said}");
    };
    let write = |file: &str, text: &str| fs::write(scratch.path().join("règles 1").join(file), text).unwrap();
    run(&["new", "règles 1"]).expect_success("new");
    let tested = run(&["test", "règles 1"]).expect_success("test").text();
    assert!(tested.contains("fuel  a record without a key is denied -> deny: every record needs a key"), "{tested}");
    assert!(tested.ends_with("4 of 4 cases passed\n"), "{tested}");

    fails(&["new", "règles 1"], "is not empty");
    fails(&["test"], "not a contract's project");
    fails(&["test", "règles 1/src/lib.rs"], "not a WebAssembly module");
    for (case, words) in [
        ("hook = 'check'; expect = 'allow'", "expected allow"),
        ("hook = 'check'; expect = 'allow'; time = 2030-01-07T12:00:00+00:00", "expected allow"),
        ("hook = 'check'; expect = 'deny'; expect_reason = 'late'", "expected a reason with \"late\""),
        ("hook = 'check'; expect = 'allow'; key = [97]; expect_key = 'b'", "got b\"a\""),
        ("hook = 'on_fetch'; expect = 'allow'", "does not export `on_fetch`"),
        ("hook = 'check'; expect = 'deny'; vlaue = ''", "case 1: \"vlaue\" is unknown"),
        ("hook = 'check'; expect = 'deny'; record_count = -1", "must be a whole number"),
        ("hook = 'check'", "`expect` must be one of"),
        ("hook = ", "line 2"),
    ] {
        write("cases.toml", &format!("\u{feff}[[case]]; {case}; ").replace("; ", "\r\n"));
        fails(&["test", "règles 1/règles 1.wasm"], words);
    }
    write("src/lib.rs", WITH_FLOATS);
    fails(&["test", "règles 1"], "`contract::is_cheap");
    write("src/lib.rs", "fn broken(");
    fails(&["test", "règles 1"], "unclosed delimiter");
}

#[test]
#[ignore = "needs Rust for WebAssembly, and kcat"]
fn the_schema_and_volume_examples_govern_an_exchange() {
    let _turn = turn::take();
    let [schema, volume] = ["schema", "volume"].map(|name| contracts::example(name).display().to_string());
    let mut data = Data::run_by(binary::built());
    data.set_clock(UNIX_EPOCH + *MONDAY_NOON);
    data.misbehave("");
    let network = data.start();
    let install = |module: &str, topic: &str| {
        network.ask(&["contract", "install", module, "--topic", topic]).expect_success("install");
    };
    create_shared_topic(network.kafka("acme"), "orders", 1, &[]);
    install(&schema, "orders");
    the_sender_masks_and_refuses(&data, &network);

    create_shared_topic(network.kafka("acme"), "cheated", 1, &[("waybill.sealing", "key-on-receipt")]);
    install(&schema, "cheated");
    the_receiver_refuses_what_the_sender_did_not_check(&data, &network);

    install(&volume, "cheated");
    install(&volume, "orders");
    kcat(&["-b", network.kafka("acme"), "-P", "-t", "orders"], "x\n".repeat(9_999).as_bytes());
    expect_denial(&network, &["one", "two"], "the daily volume is 10000 records, and acme has sent 9999");
    produce(network.kafka("acme"), "orders", &[], &[keyed("k", Some("the last one"))]);
    network.terminate();

    data.set_clock(UNIX_EPOCH + *MONDAY_NOON + Duration::from_secs(7 * 3600));
    let network = data.start();
    assert_eq!(offsets_at_the_receiver(&network), [0, 2], "the replaced contract still checks its batches");
    eventually("the ledger's time reaches the evening", LIMIT, || {
        send(&network, &["one"]).1.contains("business hours are Monday to Friday").then_some(())
    });
    assert_eq!(refusals(&network), 0.0, "the refusal is not ledgered again after a restart");
    network.terminate();
}

fn the_sender_masks_and_refuses(data: &Data, network: &Network) {
    let acme = network.kafka("acme");
    let orders = |card| (0..3).map(move |quantity| order(quantity, card));
    let mut expected = Vec::new();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let arguments =
            format!("-b {acme} -P -t orders -z {codec} -H internal-user=clerk -H trace=7 -X enable.idempotence=true");
        kcat(&arguments.split(' ').collect::<Vec<_>>(), orders(CARD).collect::<Vec<_>>().join("\n").as_bytes());
        expected.extend(orders("****").map(|order| order + " trace=7"));
    }
    expect_denial(network, &[&order(1, "4111"), r#"{"item": "book"}"#], "record 1 of the batch: `quantity` is missing");
    assert!(network.log().contains("`quantity` is missing"), "the log has the reason");
    let refused = try_kcat(&["-b", acme, "-P", "-t", "orders"], b"no JSON");
    assert!(refused.stderr.contains("Policy violation"), "{}", refused.stderr);

    let producer = transactions::producer(acme, "till");
    transactions::begin_with(&producer, &["orders"], &order(8, CARD));
    transactions::abort(&producer);
    transactions::begin_with(&producer, &["orders"], &order(9, CARD));
    transactions::commit(&producer);
    expected.push(order(9, "****") + " ");

    let count = expected.len().to_string();
    let globex = network.kafka("globex");
    let read = kcat(&["-b", globex, "-C", "-t", "orders", "-c", &count, "-X", "check.crcs=true", "-f", "%s %h\n"], b"");
    assert_eq!(read.text().lines().collect::<Vec<_>>(), expected);
    let is_stored = |text: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqsF", text]).arg(data.path()).status().unwrap().success()
    };
    assert!(is_stored(&order(9, "****")) && !is_stored(CARD));
}

fn the_receiver_refuses_what_the_sender_did_not_check(data: &Data, network: &Network) {
    data.misbehave("skip-checks");
    eventually("the sender cheats", LIMIT, || network.log().contains("skip-checks").then_some(()));
    for card in ["****", CARD, "****"] {
        let record = Record { timestamp_ms: MONDAY_NOON.as_millis() as i64, ..keyed("k", Some(&order(1, card))) };
        produce(network.kafka("acme"), "cheated", &[], &[record]);
    }
    data.misbehave("");
    eventually("a refusal, without any consumer", LIMIT, || (refusals(network) > 0.0).then_some(()));
    eventually("the refusal in the sender's receipt", LIMIT, || {
        let (_, receipt) = http::get(network.http("acme"), "/v1/receipts/cheated/0/1")?;
        receipt.contains("\nfailed-check globex\n").then_some(())
    });
    assert_eq!(offsets_at_the_receiver(network), [0, 2]);
    assert!(texts(&read_all(network.kafka("acme"), "cheated", &[0], 3))[1].contains(CARD));
    assert_eq!(refusals(network), 1.0);
    let alert = alerts::expect(network.http("globex"), "failed-check", Some("acme"));
    assert!(alert["evidence"]["offset"] == "1" && !alert.to_string().contains(CARD), "{alert}");
}

fn order(quantity: u32, card: &str) -> String {
    format!(r#"{{"item": "book", "card": "{card}", "quantity": {quantity}}}"#)
}

fn offsets_at_the_receiver(network: &Network) -> Vec<i64> {
    read_all(network.kafka("globex"), "cheated", &[0], 2).iter().map(|read| read.offset).collect()
}

fn refusals(network: &Network) -> f64 {
    http::metric(network.http("globex"), "waybill_contract_failed_checks_total").unwrap_or(0.0)
}

fn expect_denial(network: &Network, values: &[&str], reason: &str) {
    let (code, response) = send(network, values);
    assert!(code == POLICY_VIOLATION && response.contains(reason), "{code}: {response:?}");
}

/// Returns the error code and the reasons, which kcat does not show. Version 8 is the first that has reasons.
fn send(network: &Network, values: &[&str]) -> (i16, String) {
    let request = produce_request("orders", 0, wire::record_batch(Producer::NONE, values));
    let response = wire::ask(network.kafka("acme"), 8, &request);
    let (code, _) = wire::produced(&response, "orders", 0);
    let answer = &response.responses[0].partition_responses[0];
    let of_records = answer.record_errors.iter().map(|record| &record.batch_index_error_message);
    let reasons = of_records.chain([&answer.error_message]).flatten().map(|reason| reason.as_str());
    (code, Vec::from_iter(reasons).join("\n"))
}
