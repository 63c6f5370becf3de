//! Tests `kafka-reassign-partitions` and `kafka-leader-election` while Java clients are running.
//!
//! The organisation has three nodes.

use std::fs;
use std::thread;

use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::create_topic_on;
use waybill_compat_tests::network::Network;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::Tools;

const RECORDS_PER_SECOND: usize = 20;
/// The producer must outlast the start of the tool that moves its leader.
const RECORDS: usize = 60 * RECORDS_PER_SECOND;
/// Java's producer logs the refusal that it retries.
const REDIRECTED: [&str; 2] = ["NOT_LEADER_OR_FOLLOWER", "NotLeaderOrFollower"];

pub fn move_by_hand(tools: &Tools, _: &Network) {
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let acme = &organisations.kafka("acme-3");
    let topic = "orders";
    reassign_under_clients(tools, &organisations, topic);
    let election = format!("--election-type preferred --topic {topic} --partition 0");
    assert!(tools.run("kafka-leader-election", acme, &election).contains("Valid replica already elected"));

    take(&mut nodes, "acme-2").kill();
    eventually("the move is on the ledger", LIMIT, || {
        let logs = ["acme", "acme-3"].map(|name| fs::read_to_string(organisations.log(name)).expect("a log"));
        logs.concat().contains("reason=\"away\"").then_some(())
    });
    nodes.push(organisations.spawn("acme-2"));
    eventually("the preferred leader is elected", LIMIT, || {
        let said = tools.try_run("kafka-leader-election", acme, &election, "").text();
        said.contains("Successfully completed").then_some(())
    });
    wait_for_leader(tools, acme, topic, "5");
}

/// Moves a replica from node 1 to node 5 while a transactional producer writes and a consumer reads.
fn reassign_under_clients(tools: &Tools, organisations: &Organisations, topic: &str) {
    let acme = &organisations.kafka("acme-3");
    let records = RECORDS;
    create_topic_on(acme, topic, &[1, 2, 3, 4], &[]).expect("a new topic");
    let plan = organisations.path().join("plan.json");
    let json = format!(r#"{{"version":1,"partitions":[{{"topic":"{topic}","partition":0,"replicas":[5,2,3,4]}}]}}"#);
    fs::write(&plan, json).expect("a file of ours");
    let produced = || http::metric(&organisations.http("acme"), "waybill_produced_records_total");
    let before = produced();
    thread::scope(|scope| {
        let producing = scope.spawn(|| {
            let pace = format!("--throughput {RECORDS_PER_SECOND} --transaction-duration-ms 500");
            let options = format!("--topic {topic} --num-records {records} --record-size 10 {pace}");
            tools.finish("kafka-producer-perf-test", acme, &options, "", &REDIRECTED)
        });
        let consuming = scope.spawn(|| {
            let options = format!("--topic {topic} --from-beginning --isolation-level read_committed");
            tools.run("kafka-console-consumer", acme, &format!("{options} --max-messages {records}"))
        });
        eventually("records come", LIMIT, || (produced() > before).then_some(()));
        let reassign = format!("--reassignment-json-file {}", plan.display());
        tools.run("kafka-reassign-partitions", acme, &format!("{reassign} --execute"));
        wait_for_leader(tools, acme, topic, "5");
        eventually("the reassignment is complete", LIMIT, || {
            let said =
                tools.run("kafka-reassign-partitions", acme, &format!("{reassign} --verify --preserve-throttles"));
            said.contains("is completed").then_some(())
        });
        let producer = producing.join().expect("the producer");
        assert!(producer.text().contains(&format!("{records} records sent")), "{}", producer.text());
        assert_eq!(consuming.join().expect("the consumer").lines().count(), records);
        assert!(producer.stderr.contains(REDIRECTED[0]), "the old leader has not redirected the producer");
    });
}

fn wait_for_leader(tools: &Tools, broker: &str, topic: &str, leader: &str) {
    eventually("another leader", LIMIT, || {
        let described = tools.run("kafka-topics", broker, &format!("--describe --topic {topic}"));
        (described.split("Leader: ").nth(1)?.split_whitespace().next()? == leader).then_some(())
    });
}
