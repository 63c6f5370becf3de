//! Tests organisations with more than one node.

use crate::common::trade;
use crate::common::{BY_NETWORK, BY_OWNER, LAZY, assert_lacks, holds, refused};
use kafka_protocol::ResponseError::{NotLeaderOrFollower, OffsetOutOfRange};
use kafka_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use kafka_protocol::messages::{BrokerId, CreatePartitionsRequest, MetadataRequest, TopicName};
use std::time::Duration;
use waybill_sim::scenario;

/// Clients can hear of a partition's first move before its new leader does. An offset that is out of range makes them
/// start over.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_gateway_with_siblings_takes_time_to_catch_up_before_it_calls_an_offset_out_of_range() {
    scenario(|sim| {
        sim.core_of_four();
        sim.add_node("acme-2");
        sim.create("acme", "orders", &[BY_NETWORK]);
        for name in ["acme-2", "acme"] {
            sim.eventually("the node is settled", |sim| {
                holds(sim.try_fetch(name, "orders", 5) == refused(OffsetOutOfRange), name)
            });
            assert_eq!(sim.try_fetch(name, "orders", 6), refused(NotLeaderOrFollower), "clients retry after this one");
        }
    });
}

#[test]
fn older_topics_grow_to_three_replicas_and_survive_the_loss_of_the_first_node() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.create("acme", "notes", &[]);
        sim.create_on("acme", "pinned", &[&["acme"]], &[]).expect("a new topic");
        sim.alter("acme", "pinned", &[("retention.ms", "86400000")]).expect("new settings");
        sim.grow_to_three("acme");
        ["orders", "notes"].iter().for_each(|topic| sim.wait_for_spare_replicas("acme", topic));
        sim.says("acme", "status", "1 topic that one node sequences (pinned)");
        sim.send("acme", "notes", "a=first");
        sim.lose_disk("acme");
        for topic in ["orders", "notes"] {
            sim.send("acme-2", topic, "b=2");
            sim.reads("acme-3", topic, "0:a=first 1:b=2");
        }
    });
}

/// Tools take `INVALID_PARTITIONS` to mean that the topic already has enough, so they would not ask again.
#[test]
fn a_node_that_has_missed_added_partitions_still_adds_further_ones() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        sim.send("acme-3", "orders", "a=1");
        sim.cut_off(&["acme-3"]);
        sim.sleep(Duration::from_secs(10));
        // acme-3 would place this partition differently.
        let on_acme = CreatePartitionsAssignment::default().with_broker_ids(vec![BrokerId(1)]);
        let second = CreatePartitionsTopic::default().with_name(TopicName("orders".into())).with_count(2);
        let request =
            CreatePartitionsRequest::default().with_topics(vec![second.with_assignments(Some(vec![on_acme]))]);
        sim.eventually("the second partition is added", |sim| {
            let answer = sim.ask("acme", 2, request.clone().with_timeout_ms(10_000)).results.remove(0);
            holds(answer.error_code == 0, format!("{answer:?}"))
        });
        sim.begin_growing_topic("acme-3", "orders", 3);
        sim.sleep(Duration::from_secs(2));
        sim.heal();
        sim.eventually("the topic has three partitions", |sim| {
            let topics = sim.ask("acme", 9, MetadataRequest::default().with_topics(None)).topics;
            holds(topics.iter().any(|topic| topic.partitions.len() == 3), "it has fewer")
        });
    });
}

/// After a start, a replica of three does not vote for twenty seconds unless both of its peers answer.
#[test]
fn an_owner_is_not_blamed_while_a_restarted_node_waits_for_an_absent_one() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.share("acme", "orders", &[BY_OWNER, LAZY], &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.sleep(Duration::from_secs(5));
        ["acme-3", "acme-2"].iter().for_each(|name| sim.stop(name));
        sim.reads("globex", "acme.orders", "0:a=1");
        sim.spawn("acme-2");
        sim.has_signed("globex", "acme.orders", 0, "received globex");
        assert_lacks(&format!("{:?}", sim.alerts("globex")), &["unordered"]);
    });
}

#[test]
fn the_last_of_a_founders_three_nodes_recovers_with_one_command() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        trade(sim, "acme", "globex", "orders");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=first");
        sim.reads("acme-3", "notes", "0:a=first");
        sim.wait_for_system_replicas("acme", 3);
        ["acme", "acme-2"].iter().for_each(|name| sim.retire(name));
        sim.says("acme-3", "recover", "--dismiss-all");
        sim.stop("acme-3");
        sim.recover("acme-3", "--dismiss-all --gap 10");
        for (reader, topic) in [("globex", "orders"), ("acme-3", "notes")] {
            sim.send("acme-3", topic, "b=2");
            sim.reads(reader, topic, "0:a=first 11:b=2");
        }
    });
}

#[test]
fn a_node_that_lags_reports_no_loss_for_a_batch_that_its_siblings_have_deleted() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        sim.create("acme", "notes", &[("file.delete.delay.ms", "0")]);
        sim.wait_for_spare_replicas("acme", "notes");
        sim.cut_off(&["acme-3"]);
        sim.sleep(Duration::from_secs(15));
        sim.send("acme", "notes", "a=first");
        sim.sleep(Duration::from_secs(5));
        sim.heal();
        sim.slow_down_disk("acme-3", Duration::from_secs(5));
        sim.sleep(Duration::from_millis(200));
        sim.delete_records("acme", "notes", 1);
        sim.sleep(Duration::from_secs(40));
        sim.slow_down_disk("acme-3", Duration::ZERO);
        sim.sleep(Duration::from_secs(15));
        assert_lacks(&format!("{:?}", sim.alerts("acme")), &["lost-payload"]);
    });
}
