//! Tests what an operator sees when something is wrong.
//!
//! This covers `/readyz`, the log, Kafka's ISR, and a real Prometheus with our rules and dashboard.

use std::fs;

use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::Value;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{commit, config, create_topic, create_topic_on, keyed, produce, read_all};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::prometheus::{Prometheus, promtool};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{clock, http, transactions, wire};

const RULES: &str = include_str!("../../../docker/alerts.yaml");
const RULE_TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docker/alerts.test.yaml");
const DASHBOARD: &str = include_str!("../../../docker/grafana/dashboards/waybill.json");
/// A group's name is its clients' text. This one is written here as Prometheus quotes it.
const GROUP: (&str, &str) = ("night \"shift\"} 1\\", r#""night \"shift\"} 1\\""#);
/// Parts of the names of counters that appear with their first event, which the story need not cause.
const RARE: [&str; 8] = ["refused", "failures", "wrong", "malformed", "dropped", "rejected", "view_changes", "alerts"];

#[test]
#[ignore = "needs Prometheus, which it fetches with apt-get"]
fn every_alert_rule_has_a_test_that_makes_it_fire() {
    let tests = fs::read_to_string(RULE_TESTS).expect("the tests of the rules");
    for name in RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tests.contains(&format!("- alertname: {name}\n")), "no test makes {name} fire");
    }
    promtool(&["test", "rules", RULE_TESTS], b"");
}

#[test]
#[ignore = "needs Prometheus, which it fetches with apt-get"]
fn prometheus_and_readyz_show_backlogs_absent_nodes_and_a_wrong_clock() {
    let organisations = Organisations::new();
    organisations.configure("acme", "super.users = \"User:ANONYMOUS\"");
    // The same rules without their waiting times.
    let rules: Vec<_> = RULES.lines().filter(|line| !line.trim().starts_with("for:")).collect();
    let rules = rules.join("\n").replace("> 15 * 60", "> 1");
    let prometheus = Prometheus::start(&ORGANISATIONS.map(|name| (name, organisations.http(name))), &rules);
    let mut nodes = organisations.start();
    let acme = organisations.kafka("acme");
    let fires = |alert: &str, labels: &str| prometheus.wait_for(&format!(r#"ALERTS{{alertname="{alert}", {labels}}}"#));
    let partner = r#"{instance="acme", partner="globex", topic="orders"}"#;

    create_topic_on(&acme, "orders", &[1, 2, 3, 4], &[]).expect("a new topic");
    produce(&acme, "orders", &[], &vec![keyed("book", Some("one")); 10]);
    commit(&acme, GROUP.0, "orders", &[4]);
    a_marker_and_a_partners_own_batch_are_no_backlog(&organisations, &prometheus);
    prometheus.wait_for(&format!(r#"waybill_group_lag_records{{instance="acme", group={}}} == 6"#, GROUP.1));
    prometheus.wait_for(&format!("waybill_partner_backlog_records{partner} == 0"));
    prometheus
        .wait_for("sum(waybill_peer_connected) == 12 and sum(waybill_ready) == 4 and sum(waybill_peer_info) == 12");
    assert_eq!(http::get(&organisations.http("acme"), "/readyz"), Some((200, "ok".into())));
    fires("WaybillGroupLags", r#"topic="orders""#);
    // This also demands a `# HELP` line for each metric.
    let (_, page) = http::get(&organisations.http("acme"), "/metrics").expect("an answer");
    promtool(&["check", "metrics"], page.as_bytes());

    take(&mut nodes, "globex").kill();
    produce(&acme, "orders", &[], &vec![keyed("book", Some("two")); 5]);
    readyz(&organisations, "acme", 200, "warning: not connected to node 2 of globex");
    wait_for_isr(&acme, &[1, 3, 4]);
    prometheus.wait_for(&format!("waybill_partner_backlog_records{partner} == 5"));
    fires("WaybillPartnerBehind", r#"partner="globex", topic="orders""#);
    fires("WaybillNodeDown", r#"instance="globex""#);
    fires("WaybillPeerAway", r#"instance="acme", organisation="globex""#);
    fires("WaybillUnderReplicated", r#"instance="acme""#);

    nodes.push(organisations.spawn("globex"));
    take(&mut nodes, "notary").kill();
    let library = organisations.path().join("clock.so");
    let clock = clock::WrongClock::ahead_by(3600, &library);
    nodes.push(organisations.spawn_with("notary", &clock.environment()));
    let fault = "this node's clock is 3600 s ahead of the median";
    readyz(&organisations, "notary", 503, fault);
    readyz(&organisations, "acme", 200, "warning: the clock of node 3 of notary is 3600 s ahead of the median");
    prometheus.wait_for(r#"abs(waybill_clock_offset_seconds{instance="notary"} - 3600) < 1"#);
    fires("WaybillClockOff", r#"instance="notary""#);
    fires("WaybillNotReady", r#"instance="notary""#);
    fires("WaybillPeerClockOff", r#"instance="acme", organisation="notary""#);
    assert_eq!(prometheus.sum(r#"ALERTS{alertname=~".*ClockOff", instance="acme", organisation!="notary"}"#), None);
    prometheus.wait_for(&format!("waybill_partner_backlog_records{partner} == 0"));
    wait_for_isr(&acme, &[1, 2, 3, 4]);
    wait_for_warning(&organisations, "notary", fault);
    every_panel_shows_something(&prometheus);

    take(&mut nodes, "notary").kill();
    nodes.push(organisations.spawn("notary"));
    readyz(&organisations, "notary", 200, "ok");

    // The observer is removed while it is down, and comes back with the genesis file that it had.
    take(&mut nodes, "observer").kill();
    let genesis = organisations.path().join("genesis.json");
    let before = fs::read(&genesis).expect("the genesis");
    organisations.leave("observer", &["acme", "globex", "notary"]);
    fs::write(&genesis, before).expect("a file of ours");
    nodes.push(organisations.spawn("observer"));
    readyz(&organisations, "observer", 200, "has been removed from the network");

    // Acme starts while all others are down.
    nodes.into_iter().for_each(Process::kill);
    let alone = organisations.spawn("acme");
    readyz(&organisations, "acme", 200, "warning: too few nodes are connected for a quorum");
    assert_eq!(read_all(&acme, "orders", &[0], 15).len(), 15);
    fires("WaybillNoQuorum", r#"instance="acme""#);
    wait_for_warning(&organisations, "acme", "too few nodes are connected for a quorum");
    assert!(!prometheus.log().contains("Evaluating rule failed"));
    alone.terminate();
}

/// Waits until `/readyz` answers with this status and has these words.
pub fn readyz(organisations: &Organisations, name: &str, status: u16, words: &str) {
    eventually(&format!("/readyz of {name} says {status} and {words:?}"), LIMIT, || {
        let (answered, text) = http::get(&organisations.http(name), "/readyz")?;
        (answered == status && text.contains(words)).then_some(())
    });
}

fn a_marker_and_a_partners_own_batch_are_no_backlog(organisations: &Organisations, prometheus: &Prometheus) {
    let acme = organisations.kafka("acme");
    let globex = organisations.kafka("globex");
    create_topic(&acme, "quotes", 1, &[]).expect("a new topic");
    wire::set_write_acl(&acme, "Org:globex", "quotes", true);
    let producer = transactions::producer(&acme, "quoting");
    transactions::begin_with(&producer, &["quotes"], "a price");
    transactions::commit(&producer);
    assert_eq!(read_all(&globex, "quotes", &[0], 1).len(), 1);
    commit(&acme, "buyers", "quotes", &[1]);
    let lag = r#"waybill_group_lag_records{instance="acme", group="buyers"}"#;
    prometheus.wait_for(&format!("{lag} == 0"));
    let batch = wire::record_batch(wire::Producer::NONE, &["another price"]);
    eventually("globex may write", LIMIT, || (wire::produce_batch(&globex, "quotes", 0, &batch).0 == 0).then_some(()));
    prometheus.wait_for(&format!("{lag} == 1"));
    prometheus.wait_for(r#"waybill_partner_backlog_records{instance="acme", topic="quotes"} == 0"#);
}

fn wait_for_isr(broker: &str, nodes: &[i32]) {
    let client: BaseConsumer = config(broker, &[]).create().expect("a client");
    eventually(&format!("the ISR is {nodes:?}"), LIMIT, || {
        let metadata = client.fetch_metadata(Some("orders"), LIMIT).ok()?;
        (metadata.topics()[0].partitions().first()?.isr() == nodes).then_some(())
    });
}

fn wait_for_warning(organisations: &Organisations, name: &str, words: &str) {
    eventually(&format!("the log of {name} warns: {words}"), LIMIT, || {
        let log = fs::read_to_string(organisations.log(name)).expect("a log");
        log.lines().any(|line| line.contains("WARN") && line.contains(words)).then_some(())
    });
}

/// Asks what Grafana would, with all nodes selected.
fn every_panel_shows_something(prometheus: &Prometheus) {
    let dashboard: Value = serde_json::from_str(DASHBOARD).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    for target in panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten() {
        let query =
            target["expr"].as_str().expect("a query").replace("$instance", ".+").replace("$__rate_interval", "5m");
        if RARE.iter().any(|part| query.contains(part)) {
            prometheus.sum(&query);
        } else {
            prometheus.wait_for(&query);
        }
    }
}
