//! Tests an organisation with three nodes.
//!
//! Its producers and consumer groups must continue when any one node is gone. So must an organisation that has no
//! replica of the topic that it reads.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::producer::Producer;
use rdkafka::{ClientContext, Message};
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{self, Record, config, create_topic, produce, read_all, texts};
use waybill_compat_tests::login::Login;
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, free_port, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, operator, turn, wire};
use waybill_test_wire::requests::produce_request;

use crate::failures::load::{PARTITIONS, StopOnDrop, acknowledges_more, assert_all_there, numbered, send_until};

const NODES: [(&str, &str); 7] = [
    ("acme", "acme"),
    ("globex", "globex"),
    ("notary", "notary"),
    ("observer", "observer"),
    ("acme-2", "acme"),
    ("acme-3", "acme"),
    ("initech", "initech"),
];

/// Counts how often the member was given partitions.
#[derive(Default)]
struct Assignments(AtomicUsize);

impl ClientContext for Assignments {}

impl ConsumerContext for Assignments {
    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(_) = rebalance {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Reads in a group, and commits as it goes, until it has read as many as are to come. Nothing may come twice or be
/// left out.
fn read_in_group(brokers: &str, goal: &AtomicUsize, read: &AtomicUsize) -> usize {
    let settings = [
        ("group.id", "audit"),
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        ("session.timeout.ms", "20000"),
    ];
    let consumer: BaseConsumer<Assignments> =
        config(brokers, &settings).create_with_context(Assignments::default()).expect("a consumer");
    consumer.subscribe(&["orders"]).expect("a subscription");
    let mut next =
        PARTITIONS.map(|partition| (0..).find(|number| numbered(*number).partition == partition).expect("one"));
    while read.load(Ordering::Relaxed) < goal.load(Ordering::Relaxed) {
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
        let text = String::from_utf8(message.payload().expect("a value").to_vec()).expect("text");
        let expected = &mut next[usize::try_from(message.partition()).expect("a partition")];
        assert_eq!(text, expected.to_string(), "partition {} at {}", message.partition(), message.offset());
        *expected += PARTITIONS.len();
        if read.fetch_add(1, Ordering::Relaxed).is_multiple_of(500) {
            eventually("a commit", LIMIT, || consumer.commit_consumer_state(CommitMode::Sync).ok());
        }
    }
    eventually("the last commit", LIMIT, || consumer.commit_consumer_state(CommitMode::Sync).ok());
    consumer.context().0.load(Ordering::Relaxed)
}

/// Two of the three gateways do not lead the organisation's ledger, and apply a change after its leader has.
#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn a_gateway_enforces_acls_users_and_quotas_as_soon_as_it_has_acknowledged_them() {
    let organisations = Organisations::with_nodes(&NODES[..6]);
    let with_log_in = ACME_NODES.map(|name| {
        let listener = format!("127.0.0.1:{}", free_port());
        let config = fs::read_to_string(organisations.config(name)).expect("its configuration");
        let config = config.replace("PLAINTEXT://", &format!("SASL_PLAINTEXT://{listener},PLAINTEXT://"));
        fs::write(organisations.config(name), config).expect("a file of ours");
        (name, listener)
    });
    let nodes = organisations.start();
    create_topic(&organisations.kafka("acme"), "orders", 1, &[]).expect("a new topic");
    for (round, (name, listener)) in with_log_in.iter().cycle().take(60).enumerate() {
        let broker = organisations.kafka(name);
        an_acl_is_enforced(&broker, &format!("guarded-{round}"));
        a_user_is_let_in_until_deleted(&broker, listener, &format!("user-{round}"));
        a_quota_throttles_until_removed(&broker);
    }
    nodes.into_iter().for_each(Process::terminate);
}

fn an_acl_is_enforced(broker: &str, topic: &str) {
    const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    let batch = wire::record_batch(wire::Producer::NONE, &["v"]);
    wire::set_write_acl(broker, "User:alice", topic, true);
    assert_eq!(wire::produce_batch(broker, topic, 0, &batch).0, TOPIC_AUTHORIZATION_FAILED, "{topic} at {broker}");
}

fn a_user_is_let_in_until_deleted(broker: &str, listener: &str, user: &str) {
    let login = Login { mechanism: "SCRAM-SHA-256", user, password: "open-sesame" };
    for password in [Some(login.password), None] {
        wire::set_password(broker, user, password);
        assert_eq!(login.is_accepted(listener), password.is_some(), "{user} at {broker}");
    }
}

fn a_quota_throttles_until_removed(broker: &str) {
    let request = produce_request("orders", 0, wire::record_batch(wire::Producer::NONE, &["v"]));
    for quota in [Some(1.0), None] {
        wire::set_quota(broker, wire::QuotaOf::RAW_CLIENT, "producer_byte_rate", quota);
        let is_throttled = wire::ask(broker, wire::PRODUCE_VERSION, &request).throttle_time_ms != 0;
        assert_eq!(is_throttled, quota.is_some(), "at {broker}");
    }
}

#[test]
#[ignore = "slow: seven nodes under load"]
fn an_organisations_clients_go_on_when_any_one_of_its_three_nodes_is_gone() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&NODES);
    let mut nodes = organisations.start();
    let brokers = ["acme", "acme-2", "acme-3"].map(|name| organisations.kafka(name)).join(",");
    assert!(librdkafka::create_topic(&brokers, "orders", 3, &[]).is_ok());
    let settings = [("enable.idempotence", "true"), ("message.timeout.ms", "300000")];
    let producer = librdkafka::producer(&brokers, &settings);
    let metadata = eventually("clients know of every node of their organisation, and of no other's", LIMIT, || {
        let metadata = producer.client().fetch_metadata(Some("orders"), LIMIT).ok();
        metadata.filter(|metadata| metadata.brokers().len() == 3)
    });
    let own = |id| metadata.brokers().iter().any(|broker| broker.id() == id);
    assert!(metadata.topics()[0].partitions().iter().all(|partition| own(partition.leader())));

    // Erasing a single record needs the node that has stored its batch. On a busy machine that may be any of the three.
    let first_leader = metadata.topics()[0].partitions().iter().find(|partition| partition.id() == 0);
    let away = if first_leader.is_some_and(|partition| partition.leader() == 6) { "acme-2" } else { "acme-3" };

    let stop = &AtomicBool::new(false);
    let goal = &AtomicUsize::new(usize::MAX);
    let read = &AtomicUsize::new(0);
    let sent = thread::scope(|scope| {
        let stopping = StopOnDrop(stop);
        let reading = scope.spawn(|| read_in_group(&brokers, goal, read));
        let sending = scope.spawn(|| send_until(stop, &producer, 0));
        acknowledges_more(&producer, 500, "at first");
        for name in ["acme-2", "acme-3", "acme"] {
            let committed = || librdkafka::committed(&brokers, "audit", "orders", 3);
            let before = committed();
            take(&mut nodes, name).kill();
            let after = committed();
            let kept = before.iter().zip(&after).all(|(before, after)| after >= before);
            assert!(kept, "{before:?} was committed, and {after:?} is without {name}");
            acknowledges_more(&producer, 1000, &format!("without {name}"));
            nodes.push(organisations.spawn(name));
            nodes[NODES.len() - 1].wait_until_ready();
            let before = read.load(Ordering::Relaxed);
            eventually(&format!("the group reads on after {name}"), LIMIT, || {
                (read.load(Ordering::Relaxed) > before + 500).then_some(())
            });
        }
        drop(stopping);
        let sent = sending.join().expect("the sender");
        goal.store(sent, Ordering::Relaxed);
        assert_eq!(reading.join().expect("the reader"), 1, "the group kept its generation whoever coordinated it");
        sent
    });
    producer.flush(LIMIT).expect("all records delivered");
    assert_eq!((producer.context().failures(), producer.context().acknowledged_count()), (vec![], sent));
    for name in ["acme-3", "globex", "initech"] {
        assert_all_there(&organisations.kafka(name), sent, name);
    }
    answers_for_all_nodes(&organisations, &mut nodes, away);
    nodes.into_iter().for_each(Process::terminate);
}

/// An organisation has destroyed what is erased when all its nodes have; another one keeps its copies, and says why.
fn answers_for_all_nodes(organisations: &Organisations, nodes: &mut Vec<Process>, away: &'static str) {
    take(nodes, "initech").terminate();
    nodes.push(organisations.spawn_with("initech", &[("WAYBILL_PAYLOAD_KEEP_ERASED", "a court wants them")]));
    nodes[NODES.len() - 1].wait_until_ready();
    take(nodes, away).terminate();
    let acme = organisations.http("acme");
    let globex = organisations.http("globex");
    operator::erase(&acme, "orders", 0, "0");
    let status = |wanted: &str| {
        eventually(wanted, LIMIT, || {
            let status = ["payload", "erase", "--topic", "orders", "--status", "--node", &globex];
            Some(organisations.waybill(&status).text()).filter(|status| status.contains(wanted))
        })
    };
    status("globex has destroyed its copies");
    let told = status("initech keeps its copies: a court wants them");
    assert!(told.contains("acme has not reported on its copies"), "one of its nodes is away:\n{told}");
    nodes.push(organisations.spawn(away));
    status("acme has destroyed its copies");
}

/// A pilot of two: each runs two replicas of everything, and who reads a receipt is told.
#[test]
fn two_organisations_that_share_trust_go_on_without_one_of_their_nodes() {
    let organisations = Organisations::with_nodes(&[
        ("acme", "acme"),
        ("globex", "globex"),
        ("acme-2", "acme"),
        ("globex-2", "globex"),
    ]);
    let mut nodes = organisations.start();
    let acme = organisations.kafka("acme");
    create_topic(&acme, "orders", 1, &[]).expect("a new topic");
    take(&mut nodes, "globex-2").kill();
    produce(&acme, "orders", &[], &[Record { value: Some(b"one book".to_vec()), ..Record::default() }]);
    // One node of two elects no coordinator. The consumer keeps asking for one, which must not hold up its fetches.
    let globex = organisations.http("globex");
    eventually("globex misses its other node", LIMIT, || {
        http::get(&globex, "/readyz")?.1.contains("not connected to node 4").then_some(())
    });
    assert_eq!(texts(&read_all(&organisations.kafka("globex"), "orders", &[0], 1)), ["one book"]);

    let export = ["receipt", "export", "--topic", "orders", "--partition", "0", "--offset", "0", "-o", "r.receipt"];
    eventually("a receipt", LIMIT, || {
        organisations.try_waybill(&[&export[..], &["--node", &globex]].concat()).status.success().then_some(())
    });
    let told = organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "genesis.json"]).text();
    assert!(told.contains("SHARED TRUST: the 4 replicas of the partition belong to 2 organisations only."), "{told}");
    nodes.into_iter().for_each(Process::terminate);
}
