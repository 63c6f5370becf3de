//! Tests nodes that have one open port, or none.
//!
//! The cases are a node behind a firewall and a proxy, three such nodes in one organisation, and two organisations that
//! cannot reach each other.

use std::fs;
use std::time::Duration;

use rdkafka::Message;
use waybill_compat_tests::detour::Conditions;
use waybill_compat_tests::firewall::{self, PASSWORD, Squid};
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{
    self, COMPACTED_AT_ONCE, Record, create_shared_topic, create_topic, produce, produce_texts, read_all, text, texts,
};
use waybill_compat_tests::organisations::{Addresses, Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, internet, operator, process, transactions, turn, wire};

use crate::failures::steps::Story;

const SHARES: &str = "super.users = \"User:ANONYMOUS\"";
const SEALED: (&str, &str) = ("waybill.sealing", "key-on-receipt");
const LARGE: (&str, &str) = ("max.message.bytes", "8000000");
/// The machine on which the proxy runs.
const PROXY: &str = "notary";

#[test]
#[ignore = "needs root or user namespaces, iproute2, nftables and squid"]
fn a_node_behind_a_firewall_and_a_proxy_sends_and_receives() {
    internet::story("failures::firewalls::a_node_behind_a_firewall_and_a_proxy_sends_and_receives", |internet| {
        let nodes = [("acme", "acme", Addresses::One), ("globex", "globex", Addresses::None)];
        let organisations = &Organisations::with_addresses(&nodes, Some(internet));
        firewall::enclose(internet, "globex", PROXY);
        organisations.configure("acme", SHARES);
        let acme = organisations.start().remove(0);
        organisations.join("globex", &["acme"]);
        organisations.configure("globex", SHARES);
        let through = |url: &str| organisations.spawn_with("globex", &[("HTTPS_PROXY", url)]);

        let squid = Squid::start(internet, PROXY, &[443]);
        for (url, cause) in [
            (String::new(), "198.18.1.2:9094 does not answer"),
            (squid.url().replace(&format!("waybill:{PASSWORD}@"), ""), "requires a password (407)"),
            (squid.url().replace("42@", "43@"), "refuses the user or the password"),
            (squid.url(), "refuses to connect to 198.18.1.2:9094 (403)"),
        ] {
            let globex = through(&url);
            eventually(&format!("the status says {cause:?}"), LIMIT, || {
                let status = organisations.try_waybill(&["status", "--node", &organisations.http("globex")]);
                status.text().contains(cause).then_some(())
            });
            globex.terminate();
        }
        drop(squid);

        // Pulls are kept open only to distant partners.
        internet.slow_down(Conditions { delay: Duration::from_millis(3), loss: 0.0 });
        let squid = Squid::start(internet, PROXY, &[443, 9094]);
        let globex = through(&squid.url());
        globex.wait_until_ready();
        assert_eq!(process::listening_ports(acme.pid()), [9092, 9094, 9096]);
        assert_eq!(process::listening_ports(globex.pid()), [9092, 9096]);
        exchange(organisations, "acme", "globex", "orders");
        exchange(organisations, "globex", "acme", "invoices");
        an_open_pull_brings_a_payload(organisations, "globex", "acme");
        internet.heal();

        // Nothing tells either end that these connections are dead.
        squid.hang();
        produce_texts(&organisations.kafka("acme"), "at-home", &["the core goes on"]);
        ["acme", "globex"].into_iter().for_each(|name| logs(organisations, name, "nothing received for 15 s"));
        drop(squid);
        let _squid = Squid::start(internet, PROXY, &[9094]);
        globex.wait_until_ready();
        exchange(organisations, "globex", "acme", "reminders");
        assert!(!log(organisations, "globex").contains("w0rd"));
        [acme, globex].into_iter().for_each(Process::terminate);
    });
}

#[test]
fn three_nodes_that_partners_cannot_dial_trade_with_a_hub_and_not_with_their_like() {
    const GLOBEX: [&str; 3] = ["globex", "globex-2", "globex-3"];
    let _turn = turn::take();
    let nodes = [
        ("acme", "acme", Addresses::One),
        ("globex", "globex", Addresses::None),
        ("globex-2", "globex", Addresses::Internal),
        ("globex-3", "globex", Addresses::Internal),
        ("initech", "initech", Addresses::None),
    ];
    let organisations = &Organisations::with_addresses(&nodes, None);
    organisations.configure("acme", SHARES);
    let mut nodes = organisations.start();
    for names in [&GLOBEX[..], &["initech"]] {
        organisations.join_together(names, &["acme"]);
        names.iter().for_each(|name| organisations.configure(name, &format!("{SHARES}\nlog.cleaner.backoff.ms = 200")));
        nodes.extend(names.iter().map(|name| organisations.spawn(name)));
        nodes.iter().for_each(Process::wait_until_ready);
    }
    let ports = nodes.iter().map(|node| process::listening_ports(node.pid()).len()).collect::<Vec<_>>();
    assert_eq!(ports, [3, 2, 3, 3, 2], "beside Kafka's and the operators' port, one or none");
    exchange(organisations, "acme", "globex", "orders");
    exchange(organisations, "globex", "acme", "invoices");
    transactions_compaction_and_erasure_reach_the_partner(&Story { organisations, nodes: Vec::new() });
    grants_between_globex_and_initech_are_refused(organisations);

    // The node without any address has been given copies, and has given its own away.
    take(&mut nodes, "globex").kill();
    assert_eq!(read_all(&organisations.kafka("globex-2"), "invoices", &[0, 1, 2], 4).len(), 4);
    nodes.into_iter().for_each(Process::terminate);
}

fn transactions_compaction_and_erasure_reach_the_partner(story: &Story) {
    let globex = story.organisations.kafka("globex");
    create_shared_topic(&globex, "prices", 1, &COMPACTED_AT_ONCE);
    story.send("globex", "prices", "tea=1 rye=2");
    story.reads("acme", "prices", "0:tea=1 1:rye=2");
    story.send("globex", "prices", "tea=3");
    story.reads("acme", "prices", "1:rye=2 2:tea=3");

    create_topic(&globex, "patients", 1, &[]).expect("a new topic");
    story.send("globex", "patients", "p=forget q=keep");
    let producer = transactions::producer(&globex, "ward");
    transactions::begin_with(&producer, &["patients"], "committed");
    transactions::commit(&producer);
    story.reads("acme", "patients", "0:p=forget 1:q=keep 2:committed");
    operator::erase(&story.organisations.http("globex"), "patients", 0, "0");
    story.receipt_says("globex", "patients", 0, "destroyed acme");
    story.reads("acme", "patients", "1:q=keep 2:committed");
}

fn grants_between_globex_and_initech_are_refused(organisations: &Organisations) {
    let [acme, globex, initech] = ["acme", "globex", "initech"].map(|name| organisations.kafka(name));
    let is_refused =
        |told: &str, what: &str| assert!(told.contains(what) && told.contains("without an address"), "{told}");
    is_refused(&wire::refusal_of_read_acl(&initech, "Org:globex", "parts"), "globex and initech cannot exchange parts");
    is_refused(&wire::refusal_of_read_acl(&initech, "Org:*", "parts"), "Org:* includes");

    // Both may read the hub's topic, but neither what the other writes.
    wire::set_read_acl(&acme, "Org:*", "orders", true);
    assert_eq!(read_all(&initech, "orders", &[0, 1, 2], 4).len(), 4);
    wire::set_write_acl(&acme, "Org:globex", "bids", true);
    is_refused(&wire::refusal_of_read_acl(&acme, "Org:initech", "bids"), "initech and globex cannot exchange bids");
    let access = |name: &str, words: &[&str]| {
        organisations.try_waybill(&[&["access"], words, &["--node", &organisations.http(name)]].concat())
    };
    access("acme", &["offer", "bids", "--description", "prices"]).expect_success("an offer");
    eventually("initech asks", LIMIT, || {
        access("initech", &["ask", "acme.bids", "--purpose", "to know"]).status.success().then_some(())
    });
    eventually("acme has heard of the request", LIMIT, || access("acme", &[]).text().contains("to know").then_some(()));
    is_refused(&access("acme", &["approve", "initech", "bids"]).stderr, "initech and globex cannot exchange bids");
    is_refused(
        &access("initech", &["ask", "globex.invoices", "--purpose", "to know"]).stderr,
        "cannot exchange invoices",
    );

    is_refused(&access("initech", &["grant", "globex", "parts", "--write"]).stderr, "cannot exchange parts");

    // Its `default.readers` are all who were there when it joined.
    logs(organisations, "initech", "default.readers names globex");
    produce_texts(&initech, "parts", &["a bolt"]);
    assert_eq!(texts(&read_all(&acme, "initech.parts", &[0], 1)), ["a bolt"]);
    logs(organisations, "initech", "not shared with one of default.readers: globex and initech cannot exchange parts");
    assert!(!librdkafka::topics(&globex).keys().any(|topic| topic.ends_with("parts")));
}

/// A sealed topic with three partitions and one large batch goes from its owner to a partner.
fn exchange(organisations: &Organisations, owner: &str, partner: &str, topic: &str) {
    let broker = organisations.kafka(owner);
    wire::set_read_acl(&broker, &format!("Org:{partner}"), topic, true);
    create_topic(&broker, topic, 3, &[SEALED, LARGE]).expect("a new topic");
    let large = "x".repeat(5_000_000);
    let values = [(0, "first"), (0, &large), (1, "second"), (2, "third")];
    let records = values.map(|(partition, value)| Record { partition, ..text(value) });
    produce(&broker, topic, &[("message.max.bytes", LARGE.1)], &records);
    let mut read = read_all(&organisations.kafka(partner), topic, &[0, 1, 2], records.len());
    read.sort_by_key(|read| (read.record.partition, read.offset));
    assert!(texts(&read) == values.map(|(_, value)| value), "{partner} has read something else");
}

fn an_open_pull_brings_a_payload(organisations: &Organisations, owner: &str, partner: &str) {
    let send = || produce_texts(&organisations.kafka(owner), "ticks", &["tick"]);
    send();
    let consumer =
        librdkafka::reader_with(&organisations.kafka(partner), "ticks", &[0], &[("enable.partition.eof", "false")]);
    eventually("an open pull brings a payload", LIMIT, || {
        eventually("a record comes", LIMIT, || {
            (consumer.poll(Duration::from_millis(100))?.ok()?.payload() == Some(b"tick")).then_some(())
        });
        send();
        http::metric(&organisations.http(partner), "waybill_connector_open_pull_payloads_total")
    });
}

fn log(organisations: &Organisations, name: &str) -> String {
    fs::read_to_string(organisations.log(name)).expect("a log")
}

fn logs(organisations: &Organisations, name: &str, what: &str) {
    eventually(&format!("{name} logs {what:?}"), LIMIT, || log(organisations, name).contains(what).then_some(()));
}
