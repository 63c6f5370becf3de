//! Tests which topic a write reaches, and whose grants count, with the settings of `init` and `join`.
//!
//! Acme has founded the network.

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::Producer;
use serde_json::json;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{
    create_topic, delete_topic, produce_texts, producer, read_all, send, text, texts, topics, try_produce,
};
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, turn};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_write_reaches_a_partner_only_where_its_sender_has_said_so() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let initech = Machine::guest(&acme.invite("initech"), true);
    a_member_takes_no_plain_name(&mut acme, &initech);
    a_full_name_waits_for_its_grant(&acme, &initech);
    a_prefix_stays_ours(&acme);
}

fn a_member_takes_no_plain_name(acme: &mut Machine, initech: &Machine) {
    acme.says("access grant initech granted");
    acme.says("access revoke initech granted");
    produce_texts(&acme.kafka(), "deleted", &["ours"]);
    delete_topic(&acme.kafka(), "deleted").unwrap();
    initech.says("access grant acme *");
    initech.says("access grant acme * --write");
    for topic in ["granted", "deleted", "orders", "named"] {
        produce_texts(&initech.kafka(), topic, &["theirs"]);
    }
    sees(acme, "named");
    assert_eq!(read(acme, "orders", 1), ["theirs"]);
    acme.kill();
    acme.start();

    let refused = try_produce(&acme.kafka(), "orders", &[], "secret");
    assert_eq!(refused, Err(KafkaError::MessageProduction(RDKafkaErrorCode::TopicAuthorizationFailed)));
    let alert = alerts::expect(&acme.http(), "name-refused", Some("initech")).to_string();
    for told in [alert, acme.node().log()] {
        assert!(told.contains("write to initech.orders") && told.contains("waybill access reserve orders"), "{told}");
    }
    acme.refuses("file send orders node/node.toml", "waybill access reserve orders");
    acme.says("access reserve orders");
    for topic in ["granted", "deleted", "orders"] {
        produce_texts(&acme.kafka(), topic, &["secret"]);
        produce_texts(&acme.kafka(), &format!("initech.{topic}"), &["sent"]);
        assert_eq!(read(acme, topic, 1), ["secret"]);
        assert_eq!(read(initech, topic, 2), ["theirs", "sent"]);
    }
    acme.says("access name initech.named named");
    produce_texts(&acme.kafka(), "named", &["sent"]);
    assert_eq!(read(initech, "named", 2), ["theirs", "sent"]);
}

fn a_full_name_waits_for_its_grant(acme: &Machine, initech: &Machine) {
    create_topic(&acme.kafka(), "invoices", 2, &[]).unwrap();
    let early = producer(&initech.kafka(), &[("enable.idempotence", "true")]);
    send(&early, "acme.invoices", 0, &text("early"));
    let impatient = try_produce(&initech.kafka(), "acme.invoices", &[("message.timeout.ms", "2000")], "given up");
    assert_eq!(impatient, Err(KafkaError::MessageProduction(RDKafkaErrorCode::MessageTimedOut)));
    initech.refuses("file send acme.reports node/node.toml --retry-for 1", "acme has not granted");
    acme.says("access grant initech invoices");
    sees(initech, "invoices");
    acme.says("access grant initech invoices --write");
    early.flush(LIMIT).unwrap();
    assert_eq!(early.context().failures(), []);
    send(&early, "acme.invoices", 1, &Record { partition: 1, ..text("to a partition that it did not know") });
    early.flush(LIMIT).unwrap();
    assert_eq!(early.context().acknowledged_count(), 2);
    assert_eq!(read(acme, "invoices", 1), ["early"]);
    assert_eq!(
        initech.status()["outgoing_names"],
        json!([{ "name": "invoices", "topic": "acme.invoices", "reason": "core" }])
    );
    initech.shows("invoices: acme.invoices, of the core");

    produce_texts(&initech.kafka(), "invoices", &["plain"]);
    assert_eq!(read(acme, "invoices", 2), ["early", "plain"]);
    acme.revoke("initech", initech, "invoices");
    for name in ["invoices", "acme.invoices"] {
        assert_eq!(create_topic(&initech.kafka(), name, 1, &[]).unwrap_err().1, RDKafkaErrorCode::TopicAlreadyExists);
    }

    acme.says("access grant initech later --write");
    // Initech then knows the grant before this one too.
    acme.trade("initech", initech, "news");
    assert_eq!(create_topic(&initech.kafka(), "later", 1, &[]).unwrap_err().1, RDKafkaErrorCode::TopicAlreadyExists);
    try_produce(&initech.kafka(), "later", &[("message.timeout.ms", "2000")], "early")
        .expect_err("it is not created at home");

    create_topic(&initech.kafka(), "acme.orders", 1, &[]).expect("as MirrorMaker does");
    acme.says("access grant initech orders");
    alerts::expect(&initech.http(), "name-hidden", Some("acme"));
}

fn a_prefix_stays_ours(acme: &Machine) {
    produce_texts(&acme.kafka(), "sales.north", &["ours"]);
    let sales = Machine::guest(&acme.invite("sales"), false);
    sales.says("access grant acme * --write");
    for topic in ["south", "west"] {
        produce_texts(&sales.kafka(), topic, &["theirs"]);
        sees(acme, topic);
    }
    alerts::expect(&acme.http(), "name-hidden", Some("sales"));
    produce_texts(&acme.kafka(), "sales.south", &["secret"]);
    assert_eq!(read(acme, "sales.south", 1), ["secret"]);
    acme.says("partner accept sales");
    produce_texts(&acme.kafka(), "sales.west", &["sent"]);
    assert_eq!(read(&sales, "west", 2), ["theirs", "sent"]);
    // The alert about the prefix ends, and only our own sales.south hides theirs.
    acme.shows("1 name-hidden");
    assert!(acme.says("status").contains("1 name-hidden"));
    delete_topic(&acme.kafka(), "sales.south").expect("our own topic");
    alerts::expect_end(&acme.http(), "name-hidden");
}

#[test]
fn members_accept_each_other_by_invitation_by_a_setting_or_by_using_a_full_name() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    let mut initech = Machine::default();
    let joining = initech.spawn(&format!("join {} {}", globex.invite("initech"), initech.flags(true)));
    acme.approve("initech");
    joining.ends(0, "initech is a member");
    initech.start();
    let mut hooli = Machine::guest(&acme.invite("hooli"), true);

    globex.trade("initech", &initech, "from-inviter");
    initech.says("access grant acme news");
    initech.says("access grant hooli news");
    produce_texts(&initech.kafka(), "news", &["unasked"]);
    for receiver in [&acme, &hooli] {
        receiver.shows("waybill partner accept");
        assert!(!topics(&receiver.kafka()).keys().any(|name| name.ends_with("news")));
    }
    assert!(!hooli.status()["links"].to_string().contains("initech"));
    assert_eq!(read(&acme, "initech.news", 1), ["unasked"]);

    hooli.kill();
    hooli.variables.push(("WAYBILL_PLAIN_NAMES_OF_PARTNERS", "*".into()));
    hooli.start();
    sees(&hooli, "news");
    assert_eq!(read(&hooli, "news", 1), ["unasked"]);
}

fn sees(machine: &Machine, topic: &str) {
    eventually(&format!("{topic} is listed"), LIMIT, || topics(&machine.kafka()).remove(topic));
}

fn read(machine: &Machine, topic: &str, at_least: usize) -> Vec<String> {
    texts(&read_all(&machine.kafka(), topic, &[0], at_least))
}
