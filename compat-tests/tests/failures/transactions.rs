//! Kafka's transactions stay atomic when their coordinator is killed, their organisation is away, or it may write no more.
//!
//! All readers here have librdkafka's default, `read_committed`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use waybill_compat_tests::alerts;
use waybill_compat_tests::librdkafka::{
    Deliveries, Record, committed, config, create_topic, create_topic_on, produce, read_all, texts, topics,
};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, Process, take, three_at_acme};
use waybill_compat_tests::transactions::{self, abort, begin_with, commit, retrying};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{clock, http, turn, wire};

use crate::failures::load::{PARTITIONS, StopOnDrop, by_partition, numbered};

/// Initech owns `invoices`, and orders it alone. While it is down, a commit reaches `orders` only, and no replica holds the other marker.
const TOPICS: [&str; 2] = ["orders", "invoices"];
const ID: &str = "billing";

#[test]
fn a_transaction_survives_the_kill_of_its_coordinator_in_each_phase() {
    let organisations = with_initech(three_at_acme());
    let mut nodes = organisations.start();
    let acme = organisations.brokers("acme");
    create_topics(&organisations);
    let producer = transactions::producer(&acme, ID);

    without_coordinator(&organisations, &mut nodes, "Empty", |_, _| begin_with(&producer, &TOPICS, "one"));
    without_coordinator(&organisations, &mut nodes, "Ongoing", |_, _| commit(&producer));
    without_coordinator(&organisations, &mut nodes, "CompleteCommit", |_, _| begin_with(&producer, &TOPICS, "aborted"));
    abort(&producer);

    begin_with(&producer, &TOPICS, "two");
    take(&mut nodes, "initech").kill();
    prepare_commit(&organisations, &ACME_NODES, producer);
    without_coordinator(&organisations, &mut nodes, "PrepareCommit", |nodes, survivors| {
        nodes.push(organisations.spawn("initech"));
        wait_for_state(&organisations, survivors, "CompleteCommit");
    });

    let zombie = transactions::producer(&acme, ID);
    begin_with(&zombie, &TOPICS, "fenced");
    let successor = transactions::producer(&acme, ID);
    let refused = retrying(|limit| zombie.commit_transaction(limit));
    assert!(matches!(&refused, Err(KafkaError::Transaction(error)) if error.is_fatal()), "{refused:?}");
    begin_with(&successor, &TOPICS, "three");
    commit(&successor);

    for topic in TOPICS {
        for broker in [&acme, &organisations.kafka("globex")] {
            let read = read_all(broker, topic, &[0], 3);
            assert_eq!(texts(&read), ["one", "two", "three"], "{topic} at {broker}");
            let offsets: Vec<_> = read.iter().map(|read| read.offset).collect();
            assert_eq!(offsets, [0, 4, 8], "each transaction has one marker in {topic}");
        }
    }
    assert!(!receipt_with(&organisations, "orders", 0, "txn-committed").contains("txn-aborted"));
    assert!(!receipt_with(&organisations, "orders", 2, "txn-aborted").contains("txn-committed"));
}

#[test]
#[ignore = "slow: kills gateways again and again"]
fn a_consume_transform_produce_loop_stays_exact_while_gateways_are_killed() {
    let _turn = turn::take();
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let acme = organisations.brokers("acme");
    create_topic(&acme, "numbers", 1, &[]).expect("a new topic");
    create_topic(&acme, "doubled", 3, &[]).expect("a new topic");
    // More than the loop gets through.
    let numbers: Vec<_> = (0..10_000).map(|number| Record { partition: 0, ..numbered(number) }).collect();
    produce(&acme, "numbers", &[("enable.idempotence", "true")], &numbers);

    let (stop, commits) = (AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        let _stopping = StopOnDrop(&stop);
        let running = scope.spawn(|| double_until(&stop, &acme, &commits));
        let goes_on = |when: &str| {
            let goal = commits.load(Ordering::Relaxed) + 5;
            eventually(&format!("the loop commits {when}"), LIMIT, || {
                assert!(!running.is_finished(), "the loop has failed {when}");
                (commits.load(Ordering::Relaxed) >= goal).then_some(())
            });
        };
        goes_on("at first");
        for killed in ACME_NODES.chunks(1).chain([&ACME_NODES[..]]) {
            organisations.kill_and_restart(&mut nodes, killed);
            goes_on(&format!("after the kill of {killed:?}"));
        }
    });

    let count = commits.into_inner();
    assert_eq!(committed(&acme, ID, "numbers", 1), [i64::try_from(count).ok()]);
    let expected: Vec<_> = (0..count).map(|number| 2 * number).collect();
    for broker in [acme, organisations.kafka("globex")] {
        for (partition, read) in by_partition(&read_all(&broker, "doubled", &PARTITIONS, PARTITIONS.len() * count)) {
            assert_eq!(read, expected, "partition {partition} at {broker}");
        }
    }
}

#[test]
#[ignore = "slow: waits for time-outs"]
fn the_contract_aborts_what_an_absent_organisation_left_open_and_a_contradicted_commit_is_reported() {
    let organisations = with_initech(ORGANISATIONS.map(|name| (name, name)).into());
    let mut nodes = organisations.start();
    let (acme, globex) = (organisations.kafka("acme"), organisations.kafka("globex"));
    create_topics(&organisations);
    create_topic(&acme, "quotes", 1, &[]).expect("a new topic");
    begin_with(&transactions::producer(&acme, "abandoned"), &["quotes"], "open");
    produce(&acme, "quotes", &[], &[Record { value: Some("held back".into()), ..Record::default() }]);
    // Globex can pull the payload only while acme is there.
    eventually("read_uncommitted passes the open transaction", LIMIT, || {
        wire::fetch_batches(&globex, "quotes", 0, 1).ok().filter(|batches| !batches.is_empty())
    });
    assert_eq!(read_all(&globex, "quotes", &[0], 0), []);

    let producer = transactions::producer(&acme, ID);
    begin_with(&producer, &TOPICS, "half");
    take(&mut nodes, "initech").kill();
    prepare_commit(&organisations, &["acme"], producer);
    assert_eq!(texts(&read_all(&globex, "orders", &[0], 1)), ["half"]);
    take(&mut nodes, "acme").kill();
    nodes.into_iter().for_each(Process::terminate);

    let library = organisations.path().join("clock.so");
    clock::wrong_by(15 * 60, &library);
    let later = |name| organisations.spawn_with(name, &[("LD_PRELOAD", library.to_str().expect("a plain path"))]);
    let others = ["globex", "notary", "observer", "initech"].map(later);
    others.iter().for_each(Process::wait_until_open);
    assert_eq!(texts(&read_all(&globex, "quotes", &[0], 1)), ["held back"]);
    assert_eq!(read_all(&globex, "invoices", &[0], 0), []);
    for topic in ["quotes", "invoices"] {
        let told = receipt_with(&organisations, topic, 0, "txn-aborted");
        assert!(told.contains("by the ledger"), "{told}");
    }

    let back = later("acme");
    back.wait_until_open();
    receipt_with(&organisations, "invoices", 0, "txn-contradicted");
    receipt_with(&organisations, "orders", 0, "txn-committed");
    eventually("acme counts the contradiction", LIMIT, || {
        http::metric(&organisations.http("acme"), "waybill_txn_contradictions_total").filter(|count| *count >= 1.0)
    });
    alerts::expect(&organisations.http("acme"), "txn-contradicted", None);
    let producer = transactions::producer(&acme, ID);
    begin_with(&producer, &TOPICS, "whole");
    commit(&producer);
    assert_eq!(texts(&read_all(&globex, "invoices", &[0], 1)), ["whole"]);
}

#[test]
fn a_partner_without_a_replica_commits_after_it_has_lost_the_right_to_write() {
    let names = ["acme", "globex", "notary", "observer", "initech"];
    let organisations = Organisations::with_nodes(&names.map(|name| (name, name)));
    organisations.configure("acme", "super.users = \"User:ANONYMOUS\"");
    let _nodes = organisations.start();
    let (acme, initech) = (organisations.kafka("acme"), organisations.kafka("initech"));
    // Initech may read the first only: without Write it is no party to the second.
    let (topics, at_initech) = (["offers", "_bids"], ["acme.offers", "acme._bids"]);
    create_topic_on(&acme, topics[0], &[1, 2, 3, 4], &[]).expect("a new topic");
    create_topic_on(&acme, topics[1], &[1, 2, 3, 4], &[("waybill.visibility", "parties")]).expect("a new topic");
    let probe = wire::record_batch(wire::Producer::NONE, &["probe"]);
    let let_write = |allowed: bool| {
        // Success; or UNKNOWN_TOPIC_OR_PARTITION and TOPIC_AUTHORIZATION_FAILED.
        let codes: &[i16] = if allowed { &[0] } else { &[3, 29] };
        for (topic, at_initech) in topics.into_iter().zip(at_initech) {
            wire::set_write_acl(&acme, "Org:initech", topic, allowed);
            eventually("the rule is in force", LIMIT, || {
                codes.contains(&wire::produce_batch(&initech, at_initech, 0, &probe).0).then_some(())
            });
        }
    };

    let_write(true);
    let producer = transactions::producer(&initech, ID);
    begin_with(&producer, &at_initech, "last");
    let_write(false);
    commit(&producer);
    wait_for_state(&organisations, &["initech"], "CompleteCommit");
    for topic in topics {
        eventually(&format!("acme reads the transaction in {topic}"), LIMIT, || {
            texts(&read_all(&acme, topic, &[0], 2)).into_iter().find(|text| text == "last")
        });
    }
}

fn with_initech(mut nodes: Vec<(&'static str, &'static str)>) -> Organisations {
    nodes.push(("initech", "initech"));
    let organisations = Organisations::with_nodes(&nodes);
    organisations.configure("initech", "super.users = 'User:ANONYMOUS'");
    organisations
}

fn create_topics(organisations: &Organisations) {
    let (acme, initech) = (organisations.kafka("acme"), organisations.kafka("initech"));
    create_topic(&acme, TOPICS[0], 1, &[]).expect("a new topic");
    create_topic(&initech, TOPICS[1], 1, &[("waybill.ordering", "owner")]).expect("a new topic");
    wire::set_write_acl(&initech, "Org:acme", TOPICS[1], true);
    // Until then a write would create a topic of acme's own.
    for broker in organisations.brokers("acme").split(',') {
        eventually("acme sees the topic", LIMIT, || topics(broker).contains_key(TOPICS[1]).then_some(()));
    }
}

/// Kills the coordinator in this state, and starts it again after `meanwhile`, which is told acme's other nodes.
fn without_coordinator<'o>(
    organisations: &'o Organisations,
    nodes: &mut Vec<Process<'o>>,
    state: &str,
    meanwhile: impl FnOnce(&mut Vec<Process<'o>>, &[&'static str]),
) {
    let coordinator = wait_for_state(organisations, &ACME_NODES, state);
    take(nodes, coordinator).kill();
    let survivors: Vec<_> = ACME_NODES.into_iter().filter(|name| *name != coordinator).collect();
    wait_for_state(organisations, &survivors, state);
    meanwhile(nodes, &survivors);
    nodes.push(organisations.spawn(coordinator));
    nodes.iter().for_each(Process::wait_until_open);
}

/// Returns the coordinator.
fn wait_for_state(organisations: &Organisations, running: &[&'static str], state: &str) -> &'static str {
    eventually(&format!("one of {running:?} coordinates the transaction in state {state}"), LIMIT, || {
        coordinator_in(organisations, running, state)
    })
}

fn coordinator_in(organisations: &Organisations, running: &[&'static str], state: &str) -> Option<&'static str> {
    let address = transactions::coordinator(&organisations.kafka(running[0]), ID)?;
    let name = running.iter().find(|name| organisations.kafka(name) == address)?;
    (transactions::state(&address, ID)? == state).then_some(name)
}

/// Drops the producer once its commit is decided, so that no retry of a client can finish it.
fn prepare_commit(organisations: &Organisations, running: &[&'static str], producer: BaseProducer<Deliveries>) {
    let mut answered = false;
    eventually("the commit is prepared", LIMIT, || {
        answered = answered || producer.commit_transaction(Duration::from_millis(500)).is_ok();
        coordinator_in(organisations, running, "PrepareCommit")
    });
}

/// What globex's receipt says, once it has an event of this kind.
fn receipt_with(organisations: &Organisations, topic: &str, offset: i64, event: &str) -> String {
    let node = organisations.http("globex");
    let export = format!("receipt export --topic {topic} --partition 0 --offset {offset} -o r.receipt --node {node}");
    eventually(&format!("the receipt of {topic} at {offset} shows {event}"), LIMIT, || {
        organisations.try_waybill(&export.split(' ').collect::<Vec<_>>()).status.success().then_some(())?;
        let told = organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "genesis.json"]).text();
        told.lines().any(|line| line.starts_with(event)).then_some(told)
    })
}

/// Aborts every seventh transaction on purpose. After each abort a new consumer starts at the group's committed offset.
fn double_until(stop: &AtomicBool, brokers: &str, commits: &AtomicUsize) {
    let settings = [("transactional.id", ID), ("transaction.timeout.ms", "600000")];
    let producer: BaseProducer = config(brokers, &settings).create().expect("a producer");
    retrying(|limit| producer.init_transactions(limit)).expect("a producer id");
    let (mut consumer, mut attempts) = (subscribe(brokers), 0_usize);
    while !stop.load(Ordering::Relaxed) {
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else { continue };
        attempts += 1;
        let sent = double(&producer, &consumer, &message);
        drop(message);
        if !attempts.is_multiple_of(7) {
            match sent.and_then(|()| retrying(|limit| producer.commit_transaction(limit))) {
                Ok(()) => {
                    commits.fetch_add(1, Ordering::Relaxed);
                    continue;
                }
                Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => println!("aborting: {error}"),
                Err(error) => panic!("the loop cannot go on: {error}"),
            }
        }
        retrying(|limit| producer.abort_transaction(limit)).expect("an abort");
        drop(consumer);
        consumer = subscribe(brokers);
    }
}

fn subscribe(brokers: &str) -> BaseConsumer {
    let settings = [
        ("group.id", ID),
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        // A kill can swallow a LeaveGroup. The next consumer then waits for so long.
        ("session.timeout.ms", "10000"),
    ];
    let consumer: BaseConsumer = config(brokers, &settings).create().expect("a consumer");
    consumer.subscribe(&["numbers"]).expect("a subscription");
    consumer
}

/// Begins a transaction with a record for every partition, and the offset behind the message.
fn double(producer: &BaseProducer, consumer: &BaseConsumer, message: &BorrowedMessage<'_>) -> KafkaResult<()> {
    let number: usize = String::from_utf8_lossy(message.payload().expect("a value")).parse().expect("a number");
    let doubled = (2 * number).to_string();
    producer.begin_transaction()?;
    for partition in PARTITIONS {
        let record = BaseRecord::<(), _>::to("doubled").partition(partition).payload(&doubled);
        producer.send(record).map_err(|(error, _)| error)?;
    }
    producer.flush(LIMIT)?;
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset("numbers", 0, Offset::Offset(message.offset() + 1))?;
    let group = consumer.group_metadata().expect("a member of a group");
    retrying(|limit| producer.send_offsets_to_transaction(&offsets, &group, limit))
}
