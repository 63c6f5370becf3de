//! Tests `kafka-configs` on topics, brokers, users and groups.

use rdkafka::producer::Producer;
use rdkafka::types::RDKafkaErrorCode;
use waybill_compat_tests::librdkafka::{create_topic, producer, send};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::{Tools, logged_in};

pub fn describes_topics_and_brokers(tools: &Tools, network: &Network) {
    let acme = network.kafka("acme");
    create_topic(acme, "tools-configs", 1, &[("retention.ms", "3600000")]).expect("a new topic");
    let describe = |options: &str| tools.run("kafka-configs", acme, &format!("--describe {options}"));

    let own = describe("--topic tools-configs");
    let lines: Vec<&str> = own.lines().collect();
    assert_eq!(lines.len(), 2, "one line for the topic, one for what was set: {own}");
    assert_eq!(lines[0], "Dynamic configs for topic tools-configs are:");
    let retention = "retention.ms=3600000 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.ms=3600000";
    assert!(lines[1].trim_start().starts_with(retention), "{own}");

    let all = describe("--topic tools-configs --all");
    for line in
        ["cleanup.policy=delete", "compression.type=producer", "max.message.bytes=", "retention.bytes=-1", retention]
    {
        assert!(has_line(&all, line), "{line} in\n{all}");
    }
    let broker = describe("--broker 1 --all");
    for line in ["auto.create.topics.enable=", "broker.id=1 ", "message.max.bytes=", "num.partitions="] {
        assert!(has_line(&broker, line), "{line} in\n{broker}");
    }
    assert!(has_line(&broker, &format!("advertised.listeners=PLAINTEXT://{acme},")), "{broker}");
    let partner = describe("--broker 2 --all");
    for line in ["broker.id=2 ", "broker.rack=globex ", "num.partitions="] {
        assert!(has_line(&partner, line), "{line} in\n{partner}");
    }
    assert_eq!(describe("--broker 1"), "Dynamic configs for broker 1 are:\n", "nothing was set on it");

    let unknown = describe("--topic tools-configs-unknown");
    assert!(unknown.contains("'tools-configs-unknown' doesn't exist"), "{unknown}");
}

pub fn changes_what_a_topic_takes(tools: &Tools, network: &Network) {
    const TOPIC: &str = "tools-altered";
    let acme = network.kafka("acme");
    create_topic(acme, TOPIC, 1, &[("retention.ms", "3600000")]).expect("a new topic");
    let configs = |options: &str| tools.run("kafka-configs", acme, &format!("{options} --topic {TOPIC}"));
    let completed = format!("Completed updating config for topic {TOPIC}.\n");
    let takes_2_kb = || {
        let producer = producer(acme, &[]);
        let record = Record { value: Some(vec![b'x'; 2_000]), ..Record::default() };
        send(&producer, TOPIC, 0, &record);
        producer.flush(LIMIT).expect("an answer");
        let failures = producer.context().failures();
        let too_large = Some(RDKafkaErrorCode::MessageSizeTooLarge);
        assert!(failures.iter().all(|(_, error)| error.rdkafka_error_code() == too_large), "{failures:?}");
        failures.is_empty()
    };
    assert!(takes_2_kb(), "by default");

    let changes = "--alter --add-config max.message.bytes=1000,retention.ms=7200000,flush.ms=2";
    assert_eq!(configs(changes), completed);
    eventually("records above the new limit are refused", LIMIT, || (!takes_2_kb()).then_some(()));
    let described = configs("--describe");
    for line in ["max.message.bytes=1000 ", "retention.ms=7200000 "] {
        assert!(has_line(&described, line), "{line} in\n{described}");
    }
    let marked: Vec<_> = described.lines().filter(|line| line.contains("waybill.effect=none")).collect();
    assert!(matches!(marked[..], [line] if has_line(line, "flush.ms=2 ")), "{described}");

    assert_eq!(configs("--alter --delete-config max.message.bytes"), completed);
    eventually("the default limit holds again", LIMIT, || takes_2_kb().then_some(()));
}

pub fn makes_users_who_can_log_in(tools: &Tools, network: &Network) {
    const USER: &str = "--entity-type users --entity-name tools-alice";
    let acme = network.kafka("acme");
    let configs = |options: &str| tools.run("kafka-configs", acme, &format!("{options} {USER}"));
    let told =
        |mechanisms: &str| format!("SCRAM credential configs for user-principal 'tools-alice' are {mechanisms}\n");
    let completed = "Completed updating config for user tools-alice.\n";

    let both = "SCRAM-SHA-256=[password=secret-1],SCRAM-SHA-512=[iterations=8192,password=secret-2]";
    assert_eq!(configs(&format!("--alter --add-config {both}")), completed);
    assert_eq!(configs("--describe"), told("SCRAM-SHA-256=iterations=4096, SCRAM-SHA-512=iterations=8192"));

    // The user comes in by the password of the mechanism, and not by another one.
    let secured = network.secured("acme");
    let files = tempfile::tempdir().expect("a temporary directory");
    let log_in = |password: &str| format!("--list {}", logged_in(files.path(), secured, "tools-alice", password));
    tools.run("kafka-topics", secured.listener("SASL_SSL"), &log_in("secret-2"));
    let refused = tools.run_refused("kafka-topics", secured.listener("SASL_SSL"), &log_in("secret-1"));
    assert!(refused.to_lowercase().contains("authentication"), "{refused}");

    assert_eq!(configs("--alter --delete-config SCRAM-SHA-512"), completed);
    assert_eq!(configs("--describe"), told("SCRAM-SHA-256=iterations=4096"));
    tools.run_refused("kafka-topics", secured.listener("SASL_SSL"), &log_in("secret-2"));
}

fn has_line(described: &str, start: &str) -> bool {
    described.lines().any(|line| line.trim_start().starts_with(start))
}

pub fn sets_the_session_timeout_of_a_group(tools: &Tools, network: &Network) {
    const GROUP: &str = "--entity-type groups --entity-name tools-configured";
    let acme = network.kafka("acme");
    let set = |timeout_ms: u32| format!("{GROUP} --alter --add-config consumer.session.timeout.ms={timeout_ms}");
    tools.run("kafka-configs", acme, &set(50_000));
    tools.run_refused("kafka-configs", acme, &set(1));
    let described = tools.run("kafka-configs", acme, &format!("{GROUP} --describe"));
    assert!(described.contains("  consumer.session.timeout.ms=50000 "), "{described}");
}
