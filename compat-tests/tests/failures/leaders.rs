//! Tests that work avoids a slow node, without any error for applications.
//!
//! One of an organisation's three nodes becomes slow, recovers, and is then killed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use rdkafka::producer::Producer;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{
    self, Record, create_partitions_on, create_topic, produce, read_all, text, texts,
};
use waybill_compat_tests::network::ORGANISATIONS;
use waybill_compat_tests::organisations::{ACME_NODES, Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, transactions, turn, wire};
use waybill_test_wire::requests::{metadata_request, topic_name};

use crate::failures::load::{StopOnDrop, acknowledges_more, assert_all_there, send_until};

/// Acme's first node, which has the replicas of the first partitions of each topic.
const SLOW: i32 = 1;
const ELECTION_NOT_NEEDED: i16 = 84;

#[test]
#[ignore = "slow: seven nodes under load"]
fn work_avoids_a_slow_node_and_applications_see_no_error() {
    let _turn = turn::take();
    let further = [("acme-2", "acme"), ("acme-3", "acme"), ("globex-2", "globex")];
    let organisations = Organisations::with_nodes(&[&ORGANISATIONS.map(|name| (name, name))[..], &further].concat());
    let mut nodes = organisations.start();
    let slow = take(&mut nodes, "acme");
    let brokers = organisations.brokers("acme");
    let lazy = [("waybill.pull", "lazy")];
    for (topic, partitions, settings) in [("orders", 3, &[][..]), ("payments", 1, &[]), ("archive", 1, &lazy)] {
        let members = [&[SLOW, 2, 3, 4][..]; 3];
        create_partitions_on(&brokers, topic, &members[..partitions], settings).expect("a new topic");
    }
    let last_named = RefCell::default();
    let all_name_now = |topic: &str, is_wanted: &dyn Fn(i32) -> bool| {
        let named = ACME_NODES.map(|name| partitions(&organisations.kafka(name), topic));
        if last_named.replace(named.clone()) != named {
            println!("leaders and replicas of {topic} at each gateway: {named:?}");
        }
        let is_right = !named[0].is_empty() && named[0].iter().all(|(leader, _)| is_wanted(*leader));
        (is_right && named.iter().all(|other| *other == named[0])).then_some(())
    };
    let all_name = |topic: &str, is_wanted: &dyn Fn(i32) -> bool| {
        eventually(&format!("all gateways name the same leaders of {topic}"), LIMIT, || all_name_now(topic, is_wanted))
    };
    all_name("archive", &|leader| leader == SLOW);
    produce(&brokers, "archive", &[], &[Record { value: Some(b"old".to_vec()), ..Record::default() }]);

    let producer = librdkafka::producer(&brokers, &[("enable.idempotence", "true"), ("linger.ms", "100")]);
    let stop = &AtomicBool::new(false);
    let recovered = &AtomicBool::new(false);
    let (sent, committed) = thread::scope(|scope| {
        let stopping = StopOnDrop(stop);
        let recovering = StopOnDrop(recovered);
        let sending = scope.spawn(|| send_until(stop, &producer, 0));
        let committing = scope.spawn(|| commit_until(stop, &brokers));
        acknowledges_more(&producer, 100, "at first");

        scope.spawn(|| slow.stutter_until(recovered));
        ["orders", "payments"].iter().for_each(|topic| all_name(topic, &|leader| leader != SLOW));
        eventually("the old leader redirects producers", LIMIT, || {
            let (_, metrics) = http::get(&organisations.http("acme"), "/metrics")?;
            metrics.contains("waybill_produce_refused_total{reason=\"NotLeader\"}").then_some(())
        });
        acknowledges_more(&producer, 100, "at the new leaders");
        new_topics_avoid_it(&organisations.kafka("acme-2"));
        drop(recovering);
        // While the node catches up it may stop serving clients again, which undoes an election.
        eventually("all gateways name the preferred leader after an election", LIMIT, || {
            let error = elect_preferred(&organisations.kafka("acme-2"), "payments");
            all_name_now("payments", &|leader| leader == SLOW).filter(|()| [0, ELECTION_NOT_NEEDED].contains(&error))
        });
        acknowledges_more(&producer, 100, "afterwards");
        drop(stopping);
        (sending.join().expect("the sender"), committing.join().expect("transactions without an error"))
    });
    producer.flush(LIMIT).expect("all records delivered");
    assert_eq!((producer.context().failures(), producer.context().acknowledged_count()), (vec![], sent));
    assert_all_there(&organisations.kafka("acme-2"), sent, "acme");
    assert_eq!(texts(&read_all(&organisations.kafka("globex"), "payments", &[0], committed.len())), committed);

    // The topic is lazy, so none of globex's nodes has the batch.
    slow.kill();
    eventually("a partner gets the batch from another node of its sender", LIMIT, || {
        wire::fetch_batches(&organisations.kafka("globex-2"), "archive", 0, 0).ok().filter(|batch| !batch.is_empty())
    });
    assert!(http::metric(&organisations.http("globex-2"), "waybill_connector_pulls_diverted_total").is_some());
    nodes.into_iter().for_each(Process::terminate);
}

#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn a_slow_primary_hands_over_its_view_and_clients_see_no_error() {
    let _turn = turn::take();
    let organisations =
        Organisations::with_nodes(&[&ORGANISATIONS.map(|name| (name, name))[..], &[("acme-2", "acme")]].concat());
    let mut nodes = organisations.start();
    let slow = take(&mut nodes, "acme");
    // A hand-over waits until the fault has lasted. On a busy machine the backups may time out and take the views
    // before that.
    let has_handed_over = (0..10).any(|round| write_while_the_primary_is_slow(&organisations, &slow, round));
    assert!(has_handed_over, "the backups have always replaced the slow primary first");
    nodes.into_iter().chain([slow]).for_each(Process::terminate);
}

/// Writes to new topics until their primary has left them, and checks what was written. True if it has handed a view
/// over.
///
/// The load is light, since a primary keeps its view if its successor is just as busy: each client waits for its last
/// write.
fn write_while_the_primary_is_slow(organisations: &Organisations, slow: &Process, round: usize) -> bool {
    let members = [[SLOW, 2, 3, 4], [SLOW, 3, 4, 2], [SLOW, 4, 2, 3]];
    let topics = members.map(|members| led_by_acme(organisations, &format!("views-{round}-{}", members[1]), members));
    let topics = topics.each_ref().map(String::as_str);
    let broker = &organisations.kafka("globex");
    let stop = &AtomicBool::new(false);
    let idempotent = librdkafka::producer(broker, &[("enable.idempotence", "true")]);
    let transactional = transactions::producer(broker, "payer");
    let write = |number: usize| {
        for (index, topic) in topics.iter().enumerate() {
            librdkafka::send(&idempotent, topic, number * topics.len() + index, &text(&format!("sent {number}")));
        }
        idempotent.flush(LIMIT).expect("all records delivered");
        assert_eq!(idempotent.context().failures(), []);
    };
    let commit = |number: usize| {
        transactions::begin_with(&transactional, &topics, &format!("committed {number}"));
        transactional.commit_transaction(LIMIT).expect("a commit without an error, not even a retriable one");
    };
    let until_stopped = |step: &dyn Fn(usize)| (0..).take_while(|_| !stop.load(Ordering::Relaxed)).map(step).count();
    let (has_handed_over, counts) = thread::scope(|scope| {
        let stopping = StopOnDrop(stop);
        let clients = [scope.spawn(|| until_stopped(&write)), scope.spawn(|| until_stopped(&commit))];
        let both_go_on = |when| {
            [&idempotent, &transactional].iter().for_each(|client| acknowledges_more(client, 2 * topics.len(), when));
        };
        both_go_on("at first");
        scope.spawn(|| slow.stutter_until(stop));
        let has_handed_over = eventually("the slow primary hands over a view, or loses all", LIMIT, || {
            let (_, metrics) = http::get(&organisations.http("acme"), "/metrics")?;
            let has_handed_over = metrics.lines().any(|line| line.starts_with("waybill_pbft_views_handed_over_total"));
            (has_handed_over || !topics.iter().any(|topic| is_primary(&metrics, topic))).then_some(has_handed_over)
        });
        println!("round {round}: the primary has handed over: {has_handed_over}");
        let logs = || ORGANISATIONS.map(|name| fs::read_to_string(organisations.log(name)).expect("a log")).concat();
        if has_handed_over {
            eventually("the view changes for that reason", LIMIT, || logs().contains("reason=HandOver").then_some(()));
        }
        both_go_on("in the new view");
        drop(stopping);
        (has_handed_over, clients.map(|client| client.join().expect("a client without an error")))
    });
    for topic in topics {
        let read = texts(&read_all(broker, topic, &[0], 1 + counts[0] + counts[1]));
        for (word, count) in ["sent", "committed"].into_iter().zip(counts) {
            let own = Vec::from_iter(read.iter().filter(|value| value.starts_with(word)).cloned());
            assert_eq!(own, Vec::from_iter((0..count).map(|number| format!("{word} {number}"))), "{topic}");
        }
    }
    has_handed_over
}

/// A new topic of globex whose primary is acme's first node. The first primary follows from the topic's random id.
fn led_by_acme(organisations: &Organisations, prefix: &str, members: [i32; 4]) -> String {
    let broker = organisations.kafka("globex");
    let mut names = (0..).map(|number| format!("{prefix}-{number}"));
    let mut created = Vec::new();
    eventually("acme is the primary of a new topic", LIMIT, || {
        let topic = names.next()?;
        create_partitions_on(&broker, &topic, &[&members], &[]).ok()?;
        produce(&broker, &topic, &[], &[Record::default()]);
        created.push(topic);
        // Acme may not have started the newest replica yet.
        let (_, metrics) = http::get(&organisations.http("acme"), "/metrics")?;
        created.iter().find(|topic| is_primary(&metrics, topic)).cloned()
    })
}

fn is_primary(metrics: &str, topic: &str) -> bool {
    metrics.contains(&format!("waybill_pbft_primary{{topic=\"{topic}\""))
}

/// Commits one value in each transaction, and returns the values.
fn commit_until(stop: &AtomicBool, brokers: &str) -> Vec<String> {
    let producer = transactions::producer(brokers, "payer");
    let mut values = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        values.push(values.len().to_string());
        transactions::begin_with(&producer, &["payments"], &values[values.len() - 1]);
        transactions::commit(&producer);
    }
    values
}

fn new_topics_avoid_it(broker: &str) {
    let mut names = (0..).map(|number| format!("new-{number}"));
    eventually("a new topic has its replica on a quicker node", LIMIT, || {
        let topic = names.next()?;
        create_topic(broker, &topic, 1, &[]).ok()?;
        partitions(broker, &topic).first().filter(|(_, replicas)| !replicas.contains(&SLOW)).map(drop)
    });
}

/// The error code of a preferred election for partition 0.
fn elect_preferred(broker: &str, topic: &str) -> i16 {
    let partitions = TopicPartitions::default().with_topic(topic_name(topic)).with_partitions(vec![0]);
    let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![partitions])).with_timeout_ms(10_000);
    wire::ask(broker, 0, &request).replica_election_results[0].partition_result[0].error_code
}

/// Leader and replicas of each partition, as this gateway names them.
fn partitions(broker: &str, topic: &str) -> Vec<(i32, BTreeSet<i32>)> {
    let partitions = wire::ask(broker, 1, &metadata_request(topic)).topics.remove(0).partitions.into_iter();
    partitions
        .map(|partition| (partition.leader_id.0, partition.replica_nodes.iter().map(|node| node.0).collect()))
        .collect()
}
