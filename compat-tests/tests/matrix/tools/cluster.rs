//! Tests `kafka-cluster`, `kafka-features`, `kafka-metadata-quorum` and `kafka-broker-api-versions`.

use waybill_compat_tests::network::{Network, ORGANISATIONS};

use super::Tools;

pub fn see_one_cluster(tools: &Tools, network: &Network) {
    let ids = ["acme", "globex"].map(|name| tools.run("kafka-cluster", network.kafka(name), "cluster-id"));
    assert!(ids[0].starts_with("Cluster ID: "), "{}", ids[0]);
    assert_eq!(ids[0], ids[1], "one network, whoever is asked");

    let acme = network.kafka("acme");
    let (host, port) = acme.rsplit_once(':').expect("host:port");
    let endpoints = tools.run("kafka-cluster", acme, "list-endpoints");
    for (id, rack) in ["1", "2", "3", "4"].into_iter().zip(ORGANISATIONS) {
        assert_eq!(super::rows(&endpoints, &[id]), [[id, host, port, rack, "unfenced", "broker"]], "{endpoints}");
    }

    let features = tools.run("kafka-features", acme, "describe");
    for (feature, level) in [("transaction.version", "2"), ("group.version", "1"), ("metadata.version", "4.4-IV2")] {
        let row = super::rows(&features, &["Feature:", feature]).concat();
        assert!(row.windows(2).any(|words| words == ["FinalizedVersionLevel:", level]), "{features}");
    }
    let quorum = tools.run("kafka-metadata-quorum", acme, "describe --status");
    assert!(matches!(super::rows(&quorum, &["LeaderId:"]).concat()[..], [_, "1" | "2" | "3" | "4"]), "{quorum}");
    assert!(quorum.contains(r#"[{"id": 1}, {"id": 2}, {"id": 3}, {"id": 4}]"#), "the global ledger's voters: {quorum}");

    let versions = tools.run("kafka-broker-api-versions", acme, "");
    for (id, rack) in (1..).zip(ORGANISATIONS) {
        assert!(versions.contains(&format!("{acme} (id: {id} rack: {rack} isFenced: false) -> (\n")), "{versions}");
    }
    // What every producer, consumer and operator needs is understood by both sides.
    for api in ["Produce(0)", "Fetch(1)", "Metadata(3)", "JoinGroup(11)", "CreateTopics(19)", "DescribeConfigs(32)"] {
        let line = versions.lines().find(|line| line.trim_start().starts_with(&format!("{api}: ")));
        assert!(line.is_some_and(|line| line.contains("[usable: ")), "{api} in\n{versions}");
    }
}
