//! What producers and operators are told when there are too few copies of a batch, or none.

use std::fs;

use waybill_compat_tests::librdkafka::{alter_topic, create_topic, produce_texts, read_all, texts};
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, Producer, Wire};
use waybill_compat_tests::{alerts, http};

const NOT_ENOUGH_REPLICAS: i16 = 19;

#[test]
fn too_few_copies_stop_a_producer_and_a_dismissal() {
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let (acme, [first, second, third]) = (organisations.kafka("acme"), ACME_NODES);
    create_topic(&acme, "orders", 1, &[("waybill.pull", "lazy")]).expect("a new topic");
    create_topic(&acme, "careful", 1, &[("min.insync.replicas", "3")]).expect("a new topic");
    let produce = |topic, acks, producer, value| {
        let request = wire::produce_request(1, acks, topic, 0, &wire::record_batch(producer, &[value]));
        wire::produced(&Wire::ask(&acme, &request), 1, topic, 0).0
    };
    let until = |error, topic, producer, value| {
        eventually(&format!("{value} gets {error}"), LIMIT, || {
            (produce(topic, -1, producer, value) == error).then_some(())
        });
    };
    let (id, epoch) = wire::new_producer(&acme);
    let numbered = |sequence| Producer { id, epoch, sequence };
    until(0, "careful", Producer::NONE, "on all three");

    take(&mut nodes, third).terminate();
    assert_eq!(produce("careful", -1, Producer::NONE, "on two"), NOT_ENOUGH_REPLICAS);
    let problems = || http::get(&organisations.http(first), "/readyz").expect("an answer").1;
    assert!(problems().contains("1 topic(s) have a min.insync.replicas above"), "{}", problems());
    alter_topic(&acme, "careful", &[("min.insync.replicas", "2")]);
    until(0, "careful", Producer::NONE, "on two");

    take(&mut nodes, second).terminate();
    assert_eq!(produce("orders", -1, numbered(0), "first"), NOT_ENOUGH_REPLICAS);
    assert!(problems().contains("are down: producers with acks=all are refused"));
    for _ in 0..3 {
        assert_eq!(produce("orders", 1, Producer::NONE, "on one"), 0);
    }
    organisations.dismiss(first);
    organisations.waybill(&["network", "join", "genesis.json", "acme/root/organisation.json"]);
    organisations.waybill(&["network", "sign", "genesis.json", "--root", "acme/root"]);
    let sync =
        || organisations.try_waybill(&["network", "sync", "genesis.json", "--node", &organisations.http("globex")]);
    let refused = sync();
    assert!(
        !refused.status.success()
            && refused.stderr.contains("5 batch(es) of the organisation (node 5 and 6 did not answer"),
        "{}{}",
        refused.text(),
        refused.stderr
    );

    nodes.extend([second, third].map(|name| organisations.spawn(name)));
    until(0, "careful", Producer::NONE, "on three again");
    assert_eq!(produce("orders", -1, numbered(1), "second"), NOT_ENOUGH_REPLICAS, "before the first");
    until(0, "orders", numbered(0), "first");
    until(0, "orders", numbered(1), "second");
    eventually("the others have their copies", LIMIT, || sync().status.success().then_some(()));
    take(&mut nodes, first).kill();
    let read = texts(&read_all(&organisations.kafka("globex"), "orders", &[0], 5));
    assert_eq!(read, ["on one", "on one", "on one", "first", "second"]);
}

#[test]
fn a_loss_is_told_before_anybody_reads_and_one_command_lets_consumers_go_on() {
    let organisations = Organisations::new();
    let mut nodes = organisations.start();
    let (acme, port) = (organisations.kafka("acme"), organisations.http("acme"));
    create_topic(&acme, "orders", 1, &[("waybill.pull", "lazy")]).expect("a new topic");
    produce_texts(&acme, "orders", &["lost", "too"]);
    take(&mut nodes, "acme").terminate();
    fs::remove_dir_all(organisations.data("acme").join("outbox")).expect("its payloads");
    nodes.push(organisations.spawn("acme"));
    produce_texts(&acme, "orders", &["behind the hole"]);

    alerts::expect(&port, "lost-payload", None);
    let shows = |path: &str, text: &str| http::get(&port, path).expect("an answer").1.contains(text);
    let signs = [("/metrics", "waybill_missing_batches{state=\"lost\"} 1"), ("/readyz", "are lost"), ("/", "are lost")];
    eventually("metric, readiness and page say so", LIMIT, || {
        signs.iter().all(|(path, text)| shows(path, text)).then_some(())
    });
    let lost = |more: &[&str]| organisations.waybill(&[&["payload", "lost", "--node", &port], more].concat()).text();
    assert_eq!(
        lost(&[]).lines().nth(1).map(|line| line.split_whitespace().collect()),
        Some(vec!["orders", "0", "0-1", "1", "lost"])
    );
    assert!(lost(&["--skip", "--topic", "orders"]).starts_with("1 lost batch(es) of orders are given up"));
    for organisation in ["acme", "globex"] {
        assert_eq!(texts(&read_all(&organisations.kafka(organisation), "orders", &[0], 1)), ["behind the hole"]);
    }
    eventually("the warning ends", LIMIT, || {
        (!shows("/readyz", "are lost") && lost(&[]).trim() == "nothing is lost").then_some(())
    });
}
