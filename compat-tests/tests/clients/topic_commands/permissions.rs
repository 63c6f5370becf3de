//! Tests that the commands are subject to the same logins, ACLs, quotas and audit log as a Kafka client.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use waybill_compat_tests::librdkafka::{commit, committed, read_all, texts};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::{audit_log, turn, wire};

use super::User;

#[test]
fn a_user_may_do_what_the_acls_allow_within_their_quota() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start_secured(&[("acme", "wendy", "secret"), ("acme", "rita", "secret")]);
    let broker = network.kafka("acme");
    let secured = network.secured("acme");
    let log_in = |name: &str, password: &str| {
        let file = data.beside(&format!("{name}-{password}"));
        let ca = data.path().join("acme/tls/ca.pem");
        let login = format!("sasl.mechanism=SCRAM-SHA-256\nsasl.username={name}\nsasl.password={password}");
        let server = format!("bootstrap.servers={}\nssl.ca.location={}", secured.listener("SASL_SSL"), ca.display());
        fs::write(&file, format!("security.protocol=SASL_SSL\n{login}\n{server}\n")).unwrap();
        User(format!("--command-config {}", file.display()))
    };
    let [wendy, rita] = ["wendy", "rita"].map(|name| log_in(name, "secret"));
    let logged = |wanted: Value| audit_log::expect(&data.path().join("acme"), &wanted);
    log_in("rita", "wrong").fails("topic list", "", "rejects the login");

    wendy.says("topic create orders");
    wendy.sends("salaries", "1");
    for topic in ["orders", "salaries"] {
        logged(json!({ "event": "change", "user": "User:wendy", "via": "command", "action": "create", "name": topic }));
        commit(broker, "billing", topic, &[0]);
    }
    commit(broker, "payroll", "salaries", &[0]);
    wire::set_write_acl(broker, "User:wendy", "orders", true);
    wire::set_read_acl(broker, "User:wendy", "salaries", true);
    for reader in ["User:rita", "User:ANONYMOUS"] {
        wire::set_read_acl(broker, reader, "orders", true);
        wire::allow_reading_in_group(broker, reader, "billing");
    }
    wire::allow_reading_in_group(broker, "User:wendy", "payroll");

    wendy.sends("orders", "one book");
    assert_eq!(rita.reads("orders --count 1"), "one book");
    wendy.fails("topic consume orders --count 1", "", "User:wendy from 127.0.0.1 may not Read topic 'orders'");
    for (words, denied) in [
        ("topic produce orders", "Write topic 'orders'"),
        ("topic alter orders --set retention.ms=1", "AlterConfigs topic 'orders'"),
        ("topic alter orders --partitions 2", "Alter topic 'orders'"),
        ("topic delete orders --yes", "Delete topic 'orders'"),
        ("topic describe salaries", "Describe topic 'salaries'"),
        ("topic consume salaries", "Describe topic 'salaries'"),
        ("group describe payroll", "Describe group 'payroll'"),
        ("group reset billing --topic salaries --to latest", "Read topic 'salaries'"),
        ("group delete billing --yes", "Delete group 'billing'"),
    ] {
        rita.fails(words, "forged", denied);
    }
    logged(json!({ "event": "denied", "user": "User:rita", "via": "command", "action": "Write", "name": "orders" }));
    assert_eq!(texts(&read_all(broker, "orders", &[0], 1)), ["one book"]);

    let topics = rita.json("topic list");
    let groups = rita.json("group list");
    assert_eq!([&topics[0]["topic"], &groups[0]["group"]], ["orders", "billing"]);
    assert!(topics[1].is_null() && groups[1].is_null() && rita.json("topic describe orders")["settings"].is_null());
    for words in ["group list", "group describe billing", "group reset billing --all-topics --to latest --yes"] {
        assert!(!rita.says(&format!("{words} --json")).contains("salaries"), "{words}");
    }
    assert_eq!(committed(broker, "billing", "orders", 1), [Some(1)]);
    logged(json!({ "event": "change", "user": "User:rita", "action": "reset-offsets", "name": "billing" }));

    // A second's worth comes at once, so four take three.
    wire::set_quota(broker, wire::QuotaOf::User("wendy"), "producer_byte_rate", Some(10_000.0));
    wire::set_quota(broker, wire::QuotaOf::User("rita"), "consumer_byte_rate", Some(10_000.0));
    let started = Instant::now();
    wendy.sends("orders --whole", [b'x'; 40_000]);
    assert!(started.elapsed() >= Duration::from_secs(3));
    let started = Instant::now();
    assert_eq!(rita.reads("orders --from 1 --count 1").len(), 40_000);
    assert!(started.elapsed() >= Duration::from_secs(3));
}
