//! Tests copying topics with MirrorMaker 2.

use std::fs;

use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::librdkafka::{
    alter_topic, commit, committed, create_topic, produce, read_all, texts, topic_setting,
};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::service::{self, start_kafka};
use super::{Tools, numbers, produce_numbers};

pub const MIRROR_MAKER: &str = "org.apache.kafka.connect.mirror.MirrorMaker";

/// It copies a topic from acme to globex, where it is an ordinary user: with the ACLs for users, which it copies by
/// itself, but without what acme lets its partners do. Who may read globex's copy is for globex to say.
///
/// In `waybill dev` everybody changes what partners may do, so this has nodes that run as they do elsewhere.
pub fn copies_a_topic_and_opens_it_to_no_partner(tools: &Tools, _: &Network) {
    let organisations = Organisations::new();
    let config = organisations.config("acme");
    let settings = fs::read_to_string(&config).expect("a configuration");
    fs::write(&config, format!("{settings}super.users = \"User:ANONYMOUS\"\n")).expect("a file of ours");
    let _nodes = organisations.start();
    let acme = organisations.kafka("acme");
    let globex = organisations.kafka("globex");

    create_topic(&acme, "orders", 1, &[]).expect("a new topic");
    let sent = ["one", "two", "three"];
    let records = sent.map(|value| Record { value: Some(value.into()), ..Record::default() });
    produce(&acme, "orders", &[], &records);
    let allow = |broker: &str, principals: &str, topic: &str| {
        tools.run("kafka-acls", broker, &format!("--add {principals} --operation All --topic {topic}"));
    };
    allow(&acme, "--allow-principal User:ANONYMOUS --allow-principal User:ann --allow-principal Org:*", "orders");
    // As soon as Ann's rule has come along, others need one.
    allow(&globex, "--allow-principal User:ANONYMOUS", "mirror.orders");

    let files = tempfile::tempdir().expect("a temporary directory");
    let settings = format!(
        "clusters=mirror,globex\n\
         mirror.bootstrap.servers={acme}\n\
         globex.bootstrap.servers={globex}\n\
         mirror->globex.enabled=true\n\
         topics=orders\n\
         emit.heartbeats.enabled=false\n\
         refresh.topics.interval.seconds=1\n\
         sync.topic.acls.interval.seconds=1\n\
         globex.plugin.discovery=service_load\n"
    );
    let mut mirror = service::start(&tools.connect(), MIRROR_MAKER, files.path(), "mirror", &settings);
    // It tries again every second.
    eventually("MirrorMaker may not copy what partners may do", LIMIT, || {
        mirror.expect_running();
        mirror.log().contains("may not change what partners may do").then_some(())
    });
    let listed = tools.run("kafka-acls", &globex, "--list --topic mirror.orders");
    assert!(listed.contains("User:ann"), "{listed}");
    let partners: Vec<&str> = listed.lines().filter(|line| line.contains("Org:")).collect();
    // Globex's own configuration lets acme read whatever is made there.
    assert!(matches!(partners[..], [acme] if acme.contains("Org:acme, ")), "{listed}");
    assert_eq!(texts(&read_all(&globex, "mirror.orders", &[0], sent.len())), sent);
}

/// Records, a group's offsets, a changed setting and a later topic go from Apache Kafka to one network, and from there
/// to another.
pub fn follows_kafka_through_two_networks(tools: &Tools, network: &Network) {
    const GROUP: &str = "mirrored-readers";
    let files = tempfile::tempdir().expect("a temporary directory");
    let data = Data::new();
    let other_network = data.start();
    let (_broker, kafka) = start_kafka(tools, files.path());
    let near = network.kafka("acme");
    let far = other_network.kafka("acme");
    create_topic(&kafka, "mirrored", 1, &[("retention.ms", "3600000")]).expect("a new topic");
    produce_numbers(&kafka, "mirrored", 1, 0..20);
    commit(&kafka, GROUP, "mirrored", &[20]);

    let mut settings = format!(
        "clusters=kafka,near,far\n\
         kafka.bootstrap.servers={kafka}\n\
         near.bootstrap.servers={near}\n\
         far.bootstrap.servers={far}\n\
         kafka->near.enabled=true\n\
         near->far.enabled=true\n\
         topics=.*mirrored.*\n\
         groups={GROUP}\n\
         emit.heartbeats.enabled=false\n\
         offset-syncs.topic.replication.factor=1\n\
         sync.group.offsets.enabled=true\n\
         offset.lag.max=0\n"
    );
    for job in ["refresh.topics", "refresh.groups", "sync.topic.configs", "sync.group.offsets", "emit.checkpoints"] {
        settings += &format!("{job}.interval.seconds=2\n");
    }
    for cluster in ["near", "far"] {
        // Offset syncs that had to wait are sent when offsets are flushed, by default once a minute.
        for setting in ["plugin.discovery=service_load", "offset.storage.partitions=1", "offset.flush.interval.ms=1000"]
        {
            settings += &format!("{cluster}.{setting}\n");
        }
    }
    let mut mirror = service::start(&tools.connect(), MIRROR_MAKER, files.path(), "mirror", &settings);
    let copies = [(near, "kafka.mirrored"), (far, "near.kafka.mirrored")];
    let has_retention = |mirror: &mut BackgroundProcess, broker, topic: &str, expected: &str| {
        mirror.wait_for(&format!("{topic} has retention.ms={expected}"), |_| {
            topic_setting(broker, topic, "retention.ms").filter(|value| value == expected)
        });
    };
    for (broker, topic) in copies {
        has_retention(&mut mirror, broker, topic, "3600000");
        assert_eq!(texts(&read_all(broker, topic, &[0], 20)), numbers(0..20), "{topic}");
        mirror.wait_for(&format!("the group has its offset in {topic}"), |_| {
            (committed(broker, GROUP, topic, 1) == [Some(20)]).then_some(())
        });
    }

    alter_topic(&kafka, "mirrored", &[("retention.ms", "7200000")]);
    create_topic(&kafka, "mirrored-later", 1, &[("retention.ms", "1800000")]).expect("a new topic");
    produce_numbers(&kafka, "mirrored-later", 1, 0..7);
    for (broker, topic) in copies {
        has_retention(&mut mirror, broker, topic, "7200000");
        let later = format!("{topic}-later");
        has_retention(&mut mirror, broker, &later, "1800000");
        assert_eq!(texts(&read_all(broker, &later, &[0], 7)), numbers(0..7), "{later}");
    }
}
