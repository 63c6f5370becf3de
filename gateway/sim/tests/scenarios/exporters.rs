//! Tests how Kafka's metrics exporters interpret our Metadata responses, at owners, partners and members.

use crate::common::{BY_NETWORK, BY_OWNER, holds};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeLogDirsRequest, ListOffsetsRequest, MetadataRequest};
use std::collections::BTreeSet;
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

const NOT_PREFERRED: &str = "not led by its preferred replica";
const UNDER_REPLICATED: &str = "under-replicated";
const OFFLINE: &str = "has offline replicas";
const LEADERLESS: &str = "its leader is no broker";

#[test]
#[ignore = "slow: takes ten processor seconds or more"]
fn a_healthy_network_raises_no_alert_at_any_node_and_a_dead_replica_does() {
    scenario(|sim| {
        sim.core_of_four();
        sim.join("initech", Joining::BehindFirewall);
        sim.join("umbrella", Joining::AsMember);
        ["acme", "umbrella"].into_iter().for_each(|name| sim.grow_to_three(name));
        for (owner, topic, settings, readers) in [
            ("acme", "orders", &[BY_NETWORK][..], &["globex", "initech", "umbrella"][..]),
            ("acme", "prices", &[BY_OWNER], &["globex", "initech", "umbrella"]),
            // These move from their owners' nodes to the network when they are shared.
            ("globex", "invoices", &[], &["acme", "initech"]),
            ("umbrella", "offers", &[], &["acme"]),
        ] {
            sim.create_with_partitions(owner, topic, 3, settings);
            readers.iter().for_each(|reader| sim.grant(owner, reader, topic));
            sim.send(owner, topic, "a=1");
            readers.iter().for_each(|reader| sim.reads(reader, &format!("{owner}.{topic}"), "0:a=1"));
        }
        sim.machines().into_iter().for_each(|name| has_alerts(sim, name, &[]));
        // A replica is out of sync only after ten seconds.
        sim.sleep(Duration::from_secs(30));
        sim.machines().into_iter().for_each(|name| assert_eq!(alerts(sim, name), [].into(), "{name}"));
        sim.machines().into_iter().for_each(|name| scrape_succeeds(sim, name));

        sim.kill("notary");
        for name in ["acme-2", "globex", "initech", "umbrella-3"] {
            has_alerts(sim, name, &[UNDER_REPLICATED, OFFLINE]);
        }
        sim.start(&["notary"]);
        sim.kill("acme-2");
        has_alerts(sim, "acme", &[NOT_PREFERRED, UNDER_REPLICATED, OFFLINE]);
        has_alerts(sim, "initech", &[UNDER_REPLICATED, OFFLINE]);
        sim.start(&["acme-2"]);
        sim.machines().into_iter().for_each(|name| has_alerts(sim, name, &[]));
    });
}

#[test]
fn a_leader_that_has_moved_for_load_counts_as_preferred() {
    scenario(|sim| {
        sim.core(&["acme"]);
        sim.grow_to_three("acme");
        sim.create_with_partitions("acme", "orders", 3, &[]);
        let producers = [0, 1, 2].map(|index| sim.keep_sending("acme", "orders", index, Duration::from_millis(100)));
        let slow = sim.number("acme-2");
        let leads = |sim: &mut Sim| partitions(sim, "acme").0.iter().any(|partition| partition.leader_id == slow);
        assert!(leads(sim));
        sim.slow_down_disk("acme-2", Duration::from_millis(300));
        sim.eventually("the slow node leads nothing", |sim| holds(!leads(sim), "it does"));
        assert!(!alerts(sim, "acme").contains(NOT_PREFERRED));
        producers.into_iter().for_each(|producer| producer.end(sim));
    });
}

#[track_caller]
fn has_alerts(sim: &mut Sim, name: &str, expected: &[&str]) {
    sim.eventually(&format!("{name} shows {expected:?}"), |sim| {
        let found = alerts(sim, name);
        holds(found == expected.iter().copied().collect(), (found, partitions(sim, name)))
    });
}

/// What else both exporters ask about every topic. KMinion reports a failed scrape after an error.
fn scrape_succeeds(sim: &mut Sim, name: &str) {
    const TOPIC: i8 = 2;
    let mut codes = Vec::new();
    for topic in sim.ask(name, 9, MetadataRequest::default().with_topics(None)).topics {
        let named = topic.name.expect("a name");
        let resource = DescribeConfigsResource::default().with_resource_type(TOPIC).with_resource_name(named.0.clone());
        let settings = sim.ask(name, 4, DescribeConfigsRequest::default().with_resources(vec![resource]));
        codes.push((named.clone(), settings.results[0].error_code));
        for timestamp in [-1, -2] {
            let end = |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
            let ends = topic.partitions.iter().map(|partition| end(partition.partition_index)).collect();
            let asked = ListOffsetsTopic::default().with_name(named.clone()).with_partitions(ends);
            let listed = sim.ask(name, 11, ListOffsetsRequest::default().with_topics(vec![asked]));
            codes.extend(listed.topics[0].partitions.iter().map(|partition| (named.clone(), partition.error_code)));
        }
    }
    assert!(codes.iter().all(|(_, code)| *code == 0), "{name}: {codes:?}");
    let dirs = sim.ask(name, 5, DescribeLogDirsRequest::default().with_topics(None));
    assert_eq!((dirs.error_code, dirs.results[0].error_code), (0, 0), "{name}");
}

/// The first two are `kafka_exporter`'s `leader_is_preferred` and `under_replicated_partition`.
fn alerts(sim: &mut Sim, name: &str) -> BTreeSet<&'static str> {
    let (partitions, brokers) = partitions(sim, name);
    let checks = partitions.iter().flat_map(|partition| {
        [
            (NOT_PREFERRED, partition.replica_nodes.first() != Some(&partition.leader_id)),
            (UNDER_REPLICATED, partition.isr_nodes.len() < partition.replica_nodes.len()),
            (OFFLINE, !partition.offline_replicas.is_empty()),
            (LEADERLESS, partition.error_code != 0 || !brokers.contains(&partition.leader_id.0)),
        ]
    });
    checks.filter(|(_, fires)| *fires).map(|(alert, _)| alert).collect()
}

/// The partitions of all topics, and the brokers' ids.
fn partitions(sim: &mut Sim, name: &str) -> (Vec<MetadataResponsePartition>, Vec<i32>) {
    let metadata = sim.ask(name, 9, MetadataRequest::default().with_topics(None));
    let brokers = metadata.brokers.iter().map(|broker| broker.node_id.0).collect();
    (metadata.topics.into_iter().flat_map(|topic| topic.partitions).collect(), brokers)
}
