//! Tests what survives a restart of every node: names, producer sequences, generations, offsets and transactions.

use crate::consumer_groups::{Consumer, join_topic, settle};
use crate::groups::{Member, commit_noted, committed_noted, join_request};
use crate::idempotence::{numbered, producer_id};
use crate::requests::*;
use crate::txns::{ABORT, COMMIT, Producer, consumed, ends, position};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;
use waybill_admin::telemetry;
use waybill_gateway::dev::{Dev, Options};
use waybill_test_wire::Client;

/// How the nodes stop.
#[derive(Clone, Copy, Debug)]
enum End {
    /// A clean shutdown.
    Told,
    /// Their tasks stop where they are.
    Killed,
}

/// A network of its own, for this test stops it.
struct Network {
    runtime: Runtime,
    dir: PathBuf,
    dev: Dev,
}

impl Network {
    fn start(name: &str) -> Self {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        // A remnant of an earlier run, if there is one.
        let _ = std::fs::remove_dir_all(&dir);
        Self::start_in(dir)
    }

    /// As a process that ends: with its runtime go the tasks that still hold the node's files.
    fn restart(self, end: End) -> Self {
        let Network { runtime, dir, dev } = self;
        match end {
            End::Told => runtime.block_on(dev.shutdown()),
            End::Killed => drop(dev),
        }
        drop(runtime);
        Self::start_in(dir)
    }

    fn start_in(dir: PathBuf) -> Self {
        crate::network::keep_log();
        let options = Options::new(dir.clone());
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
        let dev = runtime.block_on(Dev::start(options, telemetry::metrics())).expect("the network starts");
        Network { runtime, dir, dev }
    }

    fn acme(&self) -> SocketAddr {
        self.dev.endpoints().organisations[0].kafka
    }

    fn stop(self) {
        self.runtime.block_on(self.dev.shutdown());
        std::fs::remove_dir_all(&self.dir).expect("its files are ours");
    }
}

/// Cluster, node, topic and leader epoch, as clients are told.
fn names(client: &mut Client, name: &str) -> (Option<String>, i32, uuid::Uuid, i32) {
    wait_until_known(client, name);
    let response = client.ask(12, &metadata_request(name).with_allow_auto_topic_creation(false));
    let topic = &response.topics[0];
    let epoch = topic.partitions[0].leader_epoch;
    (response.cluster_id.map(|id| id.to_string()), response.brokers[0].node_id.0, topic.topic_id, epoch)
}

#[test]
fn a_restart_changes_no_name_and_forgets_no_sequence_no_generation_and_no_position() {
    remembers_all("kafka-api-restart", End::Told);
}

#[test]
fn nodes_that_are_killed_forget_nothing_that_they_have_answered() {
    remembers_all("kafka-api-killed", End::Killed);
}

fn remembers_all(dir: &str, end: End) {
    let topic = "restart-topic";
    let dynamic = "restart-dynamic";
    let fixed = "restart-static";
    let network = Network::start(dir);
    let mut client = Client::connect(network.acme());
    assert_eq!(create(&mut client, creatable(topic)).error_code, 0);
    let names_before = names(&mut client, topic);
    let producer = producer_id(&mut client);
    for sequence in 0..7 {
        assert_eq!(append(&mut client, topic, numbered(producer, 4, sequence, 1)), i64::from(sequence));
    }
    let mut member = Member::join(&mut client, dynamic);
    assert_eq!(member.sync(&mut client, &[(member.id.clone(), "its share")]), (0, "its share".into()));
    assert_eq!(commit_noted(&mut client, &member, topic, 3, "half way \u{1F69A}"), 0);
    let desk = join_request(fixed, 9).with_group_instance_id(Some(text("desk-1")));
    let mut before = Member::joined(fixed, Some("desk-1"), &client.ask(9, &desk));
    assert_eq!(before.sync(&mut client, &[(before.id.clone(), "the desk's share")]).0, 0);
    let mut consumers = [Consumer::join(&mut client, join_topic("restart-consumers", "a", topic))];
    settle(&mut client, &mut consumers, 1);
    let open = leave_a_transaction_open(&mut client);

    let network = network.restart(end);
    let mut client = Client::connect(network.acme());
    assert_eq!(names(&mut client, topic), names_before);
    eventually("the node has executed all of it again", || {
        listed(&mut client, 8, &list_offsets_request(topic, 0, -1)).offset == 7
    });
    let mut sent = |epoch, sequence| {
        let produced = produce(&mut client, topic, numbered(producer, epoch, sequence, 1));
        (produced.error_code, produced.base_offset)
    };
    for sequence in 2..7 {
        assert_eq!(sent(4, sequence), (0, i64::from(sequence)), "the last five are known as repetitions");
    }
    assert_eq!(sent(4, 1), (code::OUT_OF_ORDER_SEQUENCE_NUMBER, -1));
    assert_eq!(sent(3, 7), (code::INVALID_PRODUCER_EPOCH, -1));
    assert_eq!(sent(4, 7), (0, 7), "and the sequence goes on");
    assert_ne!(producer_id(&mut client), producer, "no id is given twice");

    assert_eq!(member.heartbeat(&mut client), 0, "the member is in its generation");
    assert_eq!(member.sync(&mut client, &[]), (0, "its share".into()));
    assert_eq!(committed_noted(&mut client, dynamic), [(topic.to_string(), 3, "half way \u{1F69A}".to_string())]);
    assert_eq!(commit_noted(&mut client, &member, topic, 4, ""), 0);
    // A static member that was restarted together with the coordinator.
    let mut after = Member::joined(fixed, Some("desk-1"), &client.ask(9, &desk));
    assert_eq!(after.generation, before.generation);
    assert_eq!(after.sync(&mut client, &[]), (0, "the desk's share".into()));
    assert_eq!(before.heartbeat(&mut client), code::FENCED_INSTANCE_ID);
    let [mut consumer] = consumers;
    let epoch = consumer.epoch;
    assert_eq!((consumer.beat(&mut client), consumer.epoch, consumer.owned.len()), (0, epoch, 1));
    commit_what_was_open(&mut client, open);
    network.stop();
}

/// The name of a topic, a group and a transactional id.
const TXNS: &str = "restart-txns";

fn leave_a_transaction_open(client: &mut Client) -> Producer {
    assert_eq!(create(client, creatable(TXNS)).error_code, 0);
    let mut producer = Producer::start(client, TXNS, 2);
    assert_eq!((producer.append(client, TXNS), producer.end(client, ABORT), producer.append(client, TXNS)), (0, 0, 2));
    assert_eq!(producer.send_offset(client, &producer.offset_request(TXNS, TXNS, 1)), 0);
    producer
}

fn commit_what_was_open(client: &mut Client, mut producer: Producer) {
    eventually("it is still open", || ends(client, TXNS) == [2, 3]);
    assert_eq!(position(client, TXNS, true).0, code::UNSTABLE_OFFSET_COMMIT);
    assert_eq!((producer.end(client, COMMIT), position(client, TXNS, true)), (0, (0, 1)));
    assert_eq!(consumed(client, TXNS, READ_COMMITTED, 4), [2]);
}
