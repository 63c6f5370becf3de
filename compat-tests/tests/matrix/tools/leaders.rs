//! `kafka-reassign-partitions` and `kafka-leader-election` in an organisation of three nodes, under Java's clients.

use std::fs;
use std::thread;

use waybill_compat_tests::librdkafka::create_topic_on;
use waybill_compat_tests::network::Network;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::Tools;

const RECORDS: usize = 3000;

pub fn move_by_hand(tools: &Tools, _: &Network<'_>) {
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let (acme, http) = (&organisations.kafka("acme-3"), organisations.http("acme"));
    create_topic_on(acme, "orders", &[1, 2, 3, 4], &[]).expect("a new topic");
    let wait_for_leader = |is_wanted: fn(&str) -> bool| {
        eventually("another leader", LIMIT, || {
            let described = tools.run("kafka-topics", acme, "--describe --topic orders");
            let leader = described.split("Leader: ").nth(1)?.split_whitespace().next()?;
            is_wanted(leader).then_some(())
        })
    };
    let elect = || tools.run("kafka-leader-election", acme, "--election-type preferred --topic orders --partition 0");

    thread::scope(|scope| {
        let producing = scope.spawn(|| {
            let options = format!(
                "--topic orders --num-records {RECORDS} --record-size 10 --throughput 100 --transaction-duration-ms 300"
            );
            // The client logs the refusal that it retries.
            tools.finish(
                "kafka-producer-perf-test",
                acme,
                &options,
                "",
                &["NOT_LEADER_OR_FOLLOWER", "NotLeaderOrFollower"],
            )
        });
        let consuming = scope.spawn(|| {
            let options =
                format!("--topic orders --from-beginning --max-messages {RECORDS} --isolation-level read_committed");
            tools.run("kafka-console-consumer", acme, &options)
        });
        let counted = |name| waybill_compat_tests::http::metric(&http, name);
        eventually("records come", LIMIT, || counted("waybill_produced_records_total"));
        let plan = organisations.path().join("plan.json");
        fs::write(&plan, r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[5,2,3,4]}]}"#)
            .expect("a file of ours");
        let reassign = format!("--reassignment-json-file {}", plan.display());
        tools.run("kafka-reassign-partitions", acme, &format!("{reassign} --execute"));
        wait_for_leader(|leader| leader == "5");
        let verified =
            tools.run("kafka-reassign-partitions", acme, &format!("{reassign} --verify --preserve-throttles"));
        assert!(verified.contains("orders-0 is completed"), "{verified}");
        assert!(producing.join().expect("the producer").text().contains(&format!("{RECORDS} records sent")));
        assert_eq!(consuming.join().expect("the consumer").lines().count(), RECORDS);
        assert!(counted("waybill_produce_refused_total").is_some(), "the producer was redirected");
    });
    assert!(elect().contains("Valid replica already elected"));

    take(&mut nodes, "acme-2").kill();
    eventually("the move is on the ledger", LIMIT, || {
        let logs = ["acme", "acme-3"].map(|name| fs::read_to_string(organisations.log(name)).expect("a log"));
        logs.concat().contains("reason=\"away\"").then_some(())
    });
    nodes.push(organisations.spawn("acme-2"));
    eventually("the preferred leader is elected", LIMIT, || {
        let options = "--election-type preferred --all-topic-partitions";
        tools
            .try_run("kafka-leader-election", acme, options, "")
            .text()
            .contains("Successfully completed")
            .then_some(())
    });
    wait_for_leader(|leader| leader == "5");
}
