//! Tests that clients which stop sending or reading lose their connections, and that unused consumer groups expire.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{GroupId, ListGroupsRequest, MetadataRequest, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};
use waybill_admin::telemetry;
use waybill_gateway::dev::{Dev, Options};
use waybill_test_wire::Client;

/// Short enough to wait for.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The same for a consumer group.
const GROUPS_KEPT_FOR: Duration = Duration::from_secs(5);
/// A whole frame with a request of version 0.
const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff];

#[test]
fn the_idle_are_cut_off_and_nobody_else() {
    crate::network::keep_log();
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kafka-api-idle");
    // A remnant of an earlier run, if there is one.
    let _ = std::fs::remove_dir_all(&dir);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let options =
        Options { connection_idle_max: IDLE_MAX, offsets_retention: GROUPS_KEPT_FOR, ..Options::new(dir.clone()) };
    let dev = runtime.block_on(Dev::start(options, telemetry::metrics())).expect("the network starts");
    let acme = dev.endpoints().organisations[0].kafka;

    std::thread::scope(|scope| {
        scope.spawn(|| a_client_that_never_reads_is_cut_off(acme));
        let mut silent = Client::connect(acme);
        let mut halting = Client::connect(acme);
        halting.send_bytes(&[0, 0, 0]);
        a_busy_client_stays(acme);
        assert_eq!((silent.frame(), halting.frame()), (None, None));
    });
    a_group_that_nobody_uses_is_forgotten(acme);
    runtime.block_on(dev.shutdown());
    std::fs::remove_dir_all(&dir).expect("its files are ours");
}

/// A busy machine can make any client pause, so it is only a fault to cut off one that has asked in time.
fn a_busy_client_stays(address: SocketAddr) {
    let mut active_at = Instant::now();
    let mut client = Client::connect(address);
    for _ in 0..40 {
        let asked_at = Instant::now();
        client.try_send_bytes(&API_VERSIONS);
        if client.frame().is_none() {
            assert!(active_at.elapsed() >= IDLE_MAX, "cut off {:?} after a request", active_at.elapsed());
            client = Client::connect(address);
        }
        active_at = asked_at;
        std::thread::sleep(IDLE_MAX / 20);
    }
}

fn a_client_that_never_reads_is_cut_off(address: SocketAddr) {
    let mut stream = TcpStream::connect(address).expect("connects");
    stream.set_write_timeout(Some(20 * IDLE_MAX)).expect("a time limit");
    let requests = API_VERSIONS.repeat(1_000);
    let error = loop {
        if let Err(error) = stream.write_all(&requests) {
            break error;
        }
    };
    assert!(matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe), "{error}");
}

/// Each request has a new connection, which cannot have been idle.
fn a_group_that_nobody_uses_is_forgotten(address: SocketAddr) {
    let client = || Client::connect(address);
    let topic = TopicName(StrBytes::from_static_str("orders"));
    let name = MetadataRequestTopic::default().with_name(Some(topic.clone()));
    client().ask(9, &MetadataRequest::default().with_topics(Some(vec![name])).with_allow_auto_topic_creation(true));
    let committed = OffsetCommitRequestPartition::default().with_committed_offset(0);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("audit")))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![OffsetCommitRequestTopic::default().with_name(topic).with_partitions(vec![committed])]);
    let since = Instant::now();
    let answer = client().ask(8, &commit);
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    while !client().ask(4, &ListGroupsRequest::default()).groups.is_empty() {
        assert!(since.elapsed() < 20 * GROUPS_KEPT_FOR, "the group is still there");
        std::thread::sleep(GROUPS_KEPT_FOR / 10);
    }
    assert!(since.elapsed() >= GROUPS_KEPT_FOR, "somebody had just used it");
}
