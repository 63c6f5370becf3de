//! Clients that stop sending or stop reading lose their connections, and unused consumer groups expire.

use crate::client::Client;
use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ApiVersionsRequest, GroupId, ListGroupsRequest, MetadataRequest, OffsetCommitRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};
use waybill_admin::telemetry;
use waybill_gateway::dev::{Dev, Options};

/// Long enough for an active client on a busy machine, and short enough to wait for.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The same for a consumer group.
const GROUPS_KEPT_FOR: Duration = Duration::from_secs(5);

#[test]
fn the_idle_are_cut_off_and_nobody_else() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kafka-api-idle");
    // A remnant of an earlier run, if there is one.
    let _ = std::fs::remove_dir_all(&dir);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let options =
        Options { connection_idle_max: IDLE_MAX, offsets_retention: GROUPS_KEPT_FOR, ..Options::new(dir.clone()) };
    let dev = runtime.block_on(Dev::start(options, telemetry::metrics())).expect("the network starts");
    let acme = dev.endpoints().organisations[0].kafka;

    let mut deaf = Deaf::connect(acme);
    let started = Instant::now();
    let (mut silent, mut halting, mut busy) = (Client::connect(acme), Client::connect(acme), Client::connect(acme));
    halting.send_bytes(&[0, 0, 0]);
    while started.elapsed() < 2 * IDLE_MAX {
        assert_eq!(busy.ask(0, &ApiVersionsRequest::default()).error_code, 0);
        std::thread::sleep(IDLE_MAX / 20);
    }
    assert_eq!((silent.frame(), halting.frame()), (None, None));
    assert!(deaf.is_cut_off(), "it could go on asking");
    assert_eq!(busy.ask(0, &ApiVersionsRequest::default()).error_code, 0);
    a_group_that_nobody_uses_is_forgotten(&mut busy);
    runtime.block_on(dev.shutdown());
    std::fs::remove_dir_all(&dir).expect("its files are ours");
}

fn a_group_that_nobody_uses_is_forgotten(client: &mut Client) {
    let topic = TopicName(StrBytes::from_static_str("orders"));
    let name = MetadataRequestTopic::default().with_name(Some(topic.clone()));
    client.ask(9, &MetadataRequest::default().with_topics(Some(vec![name])).with_allow_auto_topic_creation(true));
    let committed = OffsetCommitRequestPartition::default().with_committed_offset(0);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("audit")))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![OffsetCommitRequestTopic::default().with_name(topic).with_partitions(vec![committed])]);
    let since = Instant::now();
    let answer = client.ask(8, &commit);
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    let groups = |client: &mut Client| client.ask(4, &ListGroupsRequest::default()).groups.len();
    assert_eq!(groups(client), 1);
    while groups(client) > 0 {
        assert!(since.elapsed() < 20 * GROUPS_KEPT_FOR, "the group is still there");
        std::thread::sleep(GROUPS_KEPT_FOR / 10);
    }
    assert!(since.elapsed() >= GROUPS_KEPT_FOR, "somebody had just used it");
}

/// Asks until nothing more can be sent, and reads nothing.
struct Deaf(TcpStream);

impl Deaf {
    fn connect(address: SocketAddr) -> Self {
        let mut deaf = Deaf(TcpStream::connect(address).expect("connects"));
        deaf.0.set_write_timeout(Some(IDLE_MAX / 10)).expect("a time limit");
        while deaf.ask().is_ok() {}
        deaf
    }

    fn is_cut_off(&mut self) -> bool {
        matches!(self.ask(), Err(ErrorKind::ConnectionReset | ErrorKind::BrokenPipe))
    }

    fn ask(&mut self) -> Result<(), ErrorKind> {
        let mut requests = BytesMut::new();
        for _ in 0..1_000 {
            requests.put_slice(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff]);
        }
        self.0.write_all(&requests).map_err(|error| error.kind())
    }
}
