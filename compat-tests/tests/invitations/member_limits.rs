//! Tests the limits of members: globex, a member, asks more of the core than acme, the core, allows.

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{
    create_topic, delete_topic, produce_texts, read_all, texts, topics, try_produce,
};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, turn};

fn prints(machine: &Machine, command: &str, text: &str) -> String {
    eventually(&format!("`{command}` prints {text}"), LIMIT, || {
        Some(machine.says(command)).filter(|it| it.contains(text))
    })
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_member_stops_at_its_limits_keeps_its_private_topics_and_goes_on_when_the_core_raises_them() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    acme.trade("globex", &globex, "orders");
    globex.trade("acme", &acme, "invoices");
    globex.refuses("network limit globex partitions 9000", "only the core sets limits: ask acme");
    acme.refuses("network limit acme partitions 9000", "acme is not a member");
    globex.says("access grant acme many");
    let refused = create_topic(&globex.kafka(), "many", 2000, &[]);
    assert!(format!("{refused:?}").contains("PolicyViolation"), "{refused:?}");
    prints(&globex, "alerts", "member-over-limit");

    assert_eq!(acme.says("network limit globex partitions 1").trim(), "globex's limit of partitions is 1");
    assert!(prints(&acme, "alerts", "member-near-limit").contains("globex"));
    prints(&globex, "network limit", "1  1\n");
    for private in ["notes", "drafts"] {
        produce_texts(&globex.kafka(), private, &["one"]);
        globex.says(&format!("access grant acme {private}"));
    }
    delete_topic(&globex.kafka(), "drafts").expect("a topic that waits for room can be deleted");

    acme.says("network limit globex ledger-bytes 1kB");
    prints(&acme, "alerts", "member-over-limit");
    prints(&globex, "network limit", "1,000 (exceeded)");
    assert!(try_produce(&globex.kafka(), "invoices", &[("retries", "0")], "refused").is_err());
    globex.refuses("access grant acme more", "waybill network limit globex ledger-bytes AMOUNT");
    globex.says("access revoke acme many");
    produce_texts(&globex.kafka(), "notes", &["two"]);
    produce_texts(&acme.kafka(), "orders", &["two books"]);
    assert_eq!(read_all(&globex.kafka(), "orders", &[0], 2).len(), 2);
    assert!(!topics(&acme.kafka()).contains_key("notes"));

    acme.says("network limit globex ledger-bytes default");
    acme.says("network limit globex partitions default");
    produce_texts(&globex.kafka(), "invoices", &["two books"]);
    assert_eq!(texts(&read_all(&acme.kafka(), "invoices", &[0], 2)), ["one book", "two books"]);
    eventually("the topic that has waited is shared", LIMIT, || topics(&acme.kafka()).remove("notes"));
    assert_eq!(texts(&read_all(&acme.kafka(), "notes", &[0], 2)), ["one", "two"]);
    ["member-near-limit", "member-over-limit"].iter().for_each(|kind| alerts::expect_end(&acme.http(), kind));
    acme.says("network limit globex partitions 9000");
    alerts::expect_end(&globex.http(), "member-over-limit");
}

#[test]
fn a_member_that_only_writes_to_the_cores_topic_stops_at_its_limit_and_the_owner_does_not() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), false);
    acme.says("access grant globex invoices --write");
    produce_texts(&acme.kafka(), "invoices", &["acme's first"]);
    produce_texts(&globex.kafka(), "acme.invoices", &["globex's first"]);

    acme.says("network limit globex ledger-bytes 1kB");
    prints(&globex, "network limit", "1,000 (exceeded)");
    assert!(try_produce(&globex.kafka(), "acme.invoices", &[("retries", "0")], "refused").is_err());
    produce_texts(&acme.kafka(), "invoices", &["acme's second"]);

    acme.says("network limit globex ledger-bytes default");
    produce_texts(&globex.kafka(), "acme.invoices", &["globex's second"]);
    let expected = ["acme's first", "globex's first", "acme's second", "globex's second"];
    assert_eq!(texts(&read_all(&acme.kafka(), "invoices", &[0], 4)), expected);
}
