//! Tests moving a live group from the classic protocol to KIP-848's and back, one member at a time.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use serde_json::Value;
use tempfile::TempDir;
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::librdkafka::{config, create_topic, owned, texts};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::service;
use super::{Tools, numbers, produce_numbers, rows};

const PARTITIONS: usize = 4;

/// The two run side by side, since they mostly wait for heartbeats.
pub fn groups_move_to_the_consumer_protocol_and_back(tools: &Tools, network: &Network) {
    let globex = network.kafka("globex");
    thread::scope(|scope| {
        scope.spawn(|| {
            migrate(tools, network, "migrating-librdkafka", |group, assignor| {
                Librdkafka::join(globex, group, assignor)
            });
        });
        migrate(tools, network, "migrating-java", |group, assignor| Java::join(tools, globex, group, assignor));
    });
}

/// `join` is given the group, which is named as its topic, and the broker's assignor: none for a classic member.
fn migrate<M: Member>(tools: &Tools, network: &Network, name: &str, join: impl Fn(&str, Option<&str>) -> M) {
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    create_topic(acme, name, 4, &[]).expect("a new topic");
    let describe_state = || tools.run("kafka-consumer-groups", globex, &format!("--describe --group {name} --state"));
    let is_stable = || rows(&describe_state(), &[name]).iter().flatten().any(|cell| *cell == "Stable");
    let mut sent = 0;
    let mut share = |step: &str, members: &mut [&mut M]| {
        sent += PARTITIONS;
        share_and_read(&format!("{name}, {step}"), members, is_stable, || {
            produce_numbers(acme, name, PARTITIONS, sent - PARTITIONS..sent);
            numbers(sent - PARTITIONS..sent)
        })
    };
    let expect_type = |expected: &str| {
        eventually(&format!("{name} has the type {expected}"), LIMIT, || {
            (rows(&tools.run("kafka-groups", globex, "--list"), &[name]) == [[name, expected, "consumer"]])
                .then_some(())
        });
    };
    let expect_assignor = |expected: &str| {
        let state = describe_state();
        assert_eq!(rows(&state, &[name])[0][3], expected, "{state}");
    };

    let mut classic = join(name, None);
    share("classic", &mut [&mut classic]);
    let mut uniform = join(name, Some("uniform"));
    share("classic and uniform", &mut [&mut classic, &mut uniform]);
    expect_type("Consumer");
    expect_assignor("uniform");
    classic.leave();
    let mut range = join(name, Some("range"));
    share("uniform and range", &mut [&mut uniform, &mut range]);
    uniform.leave();
    let mut classic = join(name, None);
    let shares = share("range and classic", &mut [&mut range, &mut classic]);
    assert!(shares.contains(&[0, 1].into()), "ranges: {shares:?}");
    expect_assignor("range");
    range.leave();
    eventually("the classic member has all partitions", LIMIT, || {
        let mut read = Vec::new();
        let partitions = classic.poll(&mut read);
        assert!(read.is_empty(), "read again: {read:?}");
        (partitions.len() == PARTITIONS).then_some(())
    });
    expect_type("Classic");
    let mut second = join(name, None);
    share("two classic members", &mut [&mut classic, &mut second]);
}

/// Waits for equal shares, and returns them. The members must read what is then produced, and nothing from before.
///
/// Nothing is produced until the group is stable. Before that, a heartbeat can raise a member's epoch during its
/// commit, which then fails with `STALE_MEMBER_EPOCH`, and Java's tool never repeats a commit.
fn share_and_read<M: Member>(
    step: &str,
    members: &mut [&mut M],
    is_stable: impl Fn() -> bool,
    produce: impl FnOnce() -> Vec<String>,
) -> Vec<BTreeSet<i64>> {
    let mut read = Vec::new();
    let shares = eventually(&format!("{step}: the members have equal shares"), LIMIT, || {
        let shares: Vec<_> = members.iter_mut().map(|member| member.poll(&mut read)).collect();
        let all: BTreeSet<_> = shares.iter().flatten().collect();
        let equal = all.len() == PARTITIONS && shares.iter().all(|share| share.len() * shares.len() == PARTITIONS);
        (equal && is_stable()).then_some(shares)
    });
    let sent = produce();
    eventually(&format!("{step}: the members read and commit"), LIMIT, || {
        for member in &mut *members {
            member.poll(&mut read);
        }
        sent.iter().all(|value| read.contains(value)).then_some(())
    });
    assert_eq!(read.len(), sent.len(), "{step}: {read:?}");
    shares
}

trait Member {
    /// Adds the values that it has read and committed since the last call, and returns its partitions.
    fn poll(&mut self, read: &mut Vec<String>) -> BTreeSet<i64>;
    fn leave(self);
}

struct Librdkafka(BaseConsumer);

impl Librdkafka {
    fn join(broker: &str, group: &str, assignor: Option<&str>) -> Self {
        let settings = [("group.id", group), ("auto.offset.reset", "earliest"), ("enable.auto.commit", "false")];
        let mut config = config(broker, &settings);
        if let Some(assignor) = assignor {
            config.set("group.protocol", "consumer").set("group.remote.assignor", assignor);
        }
        let consumer: BaseConsumer = config.create().expect("a consumer");
        consumer.subscribe(&[group]).expect("a subscription");
        Self(consumer)
    }
}

impl Member for Librdkafka {
    fn poll(&mut self, read: &mut Vec<String>) -> BTreeSet<i64> {
        if let Some(Ok(message)) = self.0.poll(Duration::from_millis(50)) {
            // A heartbeat may raise the member's epoch meanwhile, and librdkafka leaves it to the application to commit
            // again.
            let stale = Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::StaleMemberEpoch));
            let commit = || Some(self.0.commit_message(&message, CommitMode::Sync)).filter(|outcome| *outcome != stale);
            eventually("a commit in the member's epoch", LIMIT, commit).expect("a commit");
            read.extend(texts(&[owned(&message)]));
        }
        self.0.assignment().expect("an assignment").elements().iter().map(|of| of.partition().into()).collect()
    }

    fn leave(self) {}
}

/// `kafka-verifiable-consumer`, which prints its events as JSON.
struct Java {
    service: BackgroundProcess,
    _files: TempDir,
    events_seen: usize,
    partitions: BTreeSet<i64>,
    uncommitted: Vec<String>,
}

impl Java {
    fn join(tools: &Tools, broker: &str, group: &str, assignor: Option<&str>) -> Self {
        let protocol = assignor.map_or("classic".into(), |name| format!("consumer --group-remote-assignor {name}"));
        let call = format!(
            "org.apache.kafka.tools.VerifiableConsumer --bootstrap-server {broker} --topic {group} --group-id {group} \
             --verbose --group-protocol {protocol}"
        );
        let arguments: Vec<_> = call.split(' ').collect();
        let files = tempfile::tempdir().expect("a temporary directory");
        let service = service::spawn(tools.java(), &arguments, files.path(), assignor.unwrap_or("classic"));
        Self { service, _files: files, events_seen: 0, partitions: BTreeSet::new(), uncommitted: Vec::new() }
    }
}

impl Member for Java {
    fn poll(&mut self, read: &mut Vec<String>) -> BTreeSet<i64> {
        self.service.expect_running();
        let log = self.service.log();
        for event in log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).skip(self.events_seen) {
            self.events_seen += 1;
            let named = event["partitions"].as_array().into_iter().flatten().filter_map(|of| of["partition"].as_i64());
            match event["name"].as_str() {
                Some("partitions_assigned") => self.partitions.extend(named),
                Some("partitions_revoked") => self.partitions = &self.partitions - &named.collect(),
                Some("record_data") => self.uncommitted.extend(event["value"].as_str().map(str::to_owned)),
                Some("offsets_committed") if event["success"] == true => read.append(&mut self.uncommitted),
                _ => {}
            }
        }
        self.partitions.clone()
    }

    fn leave(self) {
        service::stop(self.service);
    }
}
