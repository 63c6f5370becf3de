//! Tests that no request takes much more memory than its own size.
//!
//! The network runs in a separate process here, so that its memory can be measured.

mod listeners;

use crate::requests::{code, creatable, create, create_request, eventually, group_id, text, topic_name};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::Encodable;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use waybill_gateway::dev::Endpoints;
use waybill_protocol::wire::frame::REQUEST_BYTES_MAX;
use waybill_protocol::wire::request::swollen::{self, Filling};
use waybill_protocol::wire::request::{ELEMENTS_MAX, TEXT_BYTES_MAX};
use waybill_protocol::wire::versions::{self, Api};
use waybill_test_wire::Client;

/// The largest requests may take minutes.
const PATIENCE: Duration = Duration::from_secs(600);
/// A request may take this much for each of its bytes, …
const BYTES_PER_BYTE: usize = 4;
/// … and this much besides, for the elements of its arrays.
const BYTES_BESIDES: usize = 128 << 20;
/// What does not shrink with a request: the node's own work, and a compiled pattern.
const BYTES_BESIDES_MIN: usize = 24 << 20;

/// The name of a topic with many partitions, and of a group with a large member and a large note.
const NAME: &str = "t";

#[test]
#[ignore = "needs Linux"]
fn every_api_answers_large_and_repetitive_requests_within_a_memory_cap() {
    send_to_every_api(32);
}

mod full_run {
    #[test]
    #[ignore = "slow: sends gigabytes"]
    fn every_api_answers_its_largest_and_most_repetitive_requests_within_a_memory_cap() {
        super::send_to_every_api(1);
    }
}

/// The requests and the cap are those at the limits, divided by `divisor`.
fn send_to_every_api(divisor: usize) {
    let node = Node::start("kafka", divisor, &[]);
    let id = prepare(&mut Client::connect(node.kafka));
    let long = "n".repeat(TEXT_BYTES_MAX - 10);
    // The other arrays have an element each. 2 is a topic, and 32 a group.
    let same = Filling {
        elements: (ELEMENTS_MAX - 10) / divisor,
        bytes_max: (REQUEST_BYTES_MAX - (1 << 20)) / divisor,
        name: NAME,
        id,
        byte: 2,
        are_distinct: false,
    };
    let fillings =
        [same, Filling { byte: 32, are_distinct: true, ..same }, Filling { name: &long, are_distinct: true, ..same }];

    let mut apis = versions::TABLE;
    apis.sort_by_key(|row| row.api.name().contains("Delete"));
    let mut over = Vec::new();
    for (row, filling) in apis.iter().flat_map(|row| fillings.map(|filling| (row, filling))) {
        for (array, body) in swollen::bodies(row.api, row.max, filling).enumerate() {
            let what = format!("array {array}, names of {}, distinct: {}", filling.name.len(), filling.are_distinct);
            over.extend(node.excess(row.api, row.max, &body, &what));
        }
    }

    let topics = (0..50_000 / divisor).map(|number| creatable(&format!("valid-{number}")));
    let validated = create_request(topics.collect()).with_validate_only(true);
    over.extend(node.excess(Api::CreateTopics, 7, &encoded(&validated, 7), "valid topics"));
    let joining = ConsumerGroupHeartbeatRequest::default().with_group_id(group_id("g")).with_member_id(text("m"));
    for pattern in ["(a|b)".repeat(4_000_000 / divisor), r"\pL".repeat(10_000), "(a{1000})".repeat(3_000)] {
        let joining = joining.clone().with_rebalance_timeout_ms(1).with_subscribed_topic_regex(Some(text(&pattern)));
        over.extend(node.excess(Api::ConsumerGroupHeartbeat, 1, &encoded(&joining, 1), "a pattern"));
        assert_eq!(Client::connect(node.kafka).ask(1, &joining).error_code, code::INVALID_REGULAR_EXPRESSION);
    }
    assert!(over.is_empty(), "{over:#?}");
}

/// Gives [`NAME`] much to say, and returns the topic's id.
fn prepare(client: &mut Client) -> [u8; 16] {
    let created = create(client, creatable(NAME).with_num_partitions(50));
    let note = OffsetCommitRequestPartition::default().with_committed_metadata(Some(text(&"n".repeat(4_000))));
    let offsets = OffsetCommitRequestTopic::default().with_name(topic_name(NAME)).with_partitions(vec![note]);
    let commit = OffsetCommitRequest::default().with_group_id(group_id(NAME)).with_topics(vec![offsets]);
    eventually("the offset is committed", || client.ask(8, &commit).topics[0].partitions[0].error_code == 0);

    let protocol = JoinGroupRequestProtocol::default().with_name(text("p")).with_metadata(vec![0; 50_000].into());
    let join = JoinGroupRequest::default()
        .with_group_id(group_id(NAME))
        .with_protocol_type(text("p"))
        .with_protocols(vec![protocol]);
    let joined = client.ask(3, &join.with_session_timeout_ms(1_800_000).with_rebalance_timeout_ms(60_000));
    let sync = SyncGroupRequest::default().with_group_id(group_id(NAME)).with_generation_id(joined.generation_id);
    let own = SyncGroupRequestAssignment::default().with_member_id(joined.member_id.clone());
    let synced = client.ask(3, &sync.with_member_id(joined.member_id).with_assignments(vec![own]));
    assert_eq!([created.error_code, joined.error_code, synced.error_code], [0; 3]);
    created.topic_id.into_bytes()
}

fn encoded(request: &impl Encodable, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    request.encode(&mut body, version).expect("a request");
    body.freeze()
}

/// `waybill dev`, until this is dropped.
struct Node {
    process: Child,
    dir: PathBuf,
    kafka: SocketAddr,
    bytes_besides: usize,
}

impl Node {
    fn start(name: &str, divisor: usize, options: &[&str]) -> Self {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("limits-{name}-{divisor}"));
        // A remnant of an earlier run, if there is one.
        let _ = fs::remove_dir_all(&dir);
        let mut command = Command::new(env!("CARGO_BIN_EXE_waybill"));
        command.args(["dev", "--port", "0", "--no-auto-create-topics", "--data-dir"]).arg(&dir).args(options);
        // Freed memory goes back to the system, so that no request hides in what the last one has left.
        command.envs([
            ("MALLOC_ARENA_MAX", "1"),
            ("MALLOC_TRIM_THRESHOLD_", "1048576"),
            ("MALLOC_MMAP_THRESHOLD_", "1048576"),
        ]);
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("waybill starts");
        let bytes_besides = (BYTES_BESIDES / divisor).max(BYTES_BESIDES_MIN);
        let mut node = Node { process, dir, kafka: ([127, 0, 0, 1], 0).into(), bytes_besides };
        eventually("the network is ready", || {
            Endpoints::load(&node.dir).map(|all| node.kafka = all.organisations[0].kafka).is_ok()
        });
        node
    }

    /// Sends a request, and says so if it takes more memory than it may.
    fn excess(&self, api: Api, version: i16, body: &[u8], what: &str) -> Option<String> {
        self.excess_of(&format!("{api:?} ({what})"), body.len(), || {
            let mut client = Client::connect(self.kafka).with_time_limit(PATIENCE);
            client.send_body(api.key(), version, 1 + i16::from(versions::is_flexible(api, version)), body);
            assert!(client.frame().is_some(), "{api:?} is not answered: {what}");
        })
    }

    /// The same for any request of this size.
    fn excess_of(&self, what: &str, size_bytes: usize, ask: impl FnOnce()) -> Option<String> {
        fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5").expect("Linux resets the peak");
        let before = self.bytes("VmRSS:");
        ask();
        let taken = self.bytes("VmHWM:").saturating_sub(before);
        assert_eq!(Client::connect(self.kafka).ask(0, &ApiVersionsRequest::default()).error_code, 0);
        let told = format!("{what} of {} kB takes {} MB", size_bytes >> 10, taken >> 20);
        println!("{told}");
        (taken > self.bytes_besides + BYTES_PER_BYTE * size_bytes).then_some(told)
    }

    fn bytes(&self, field: &str) -> usize {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id())).expect("a running process");
        let kibibytes =
            status.lines().find_map(|line| line.strip_prefix(field)?.trim_end_matches("kB").trim().parse().ok());
        kibibytes.map(|kibibytes: usize| kibibytes << 10).expect("Linux names it")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have died.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
