//! Defines the hot paths that are counted. Each handles batches of 16 KiB, without sockets or disks.

use crate::cluster::Cluster;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{self, ProduceRequest, TopicName};
use kafka_protocol::protocol::Encodable;
use std::hint::black_box;
use std::time::Duration;
use waybill_ledger::state_machine::authorise;
use waybill_protocol::batch::build::Builder;
use waybill_protocol::batch::{self, Canonical, RecordRules};
use waybill_protocol::fetch::encode::{self, FetchedPartition, FetchedTopic};
use waybill_protocol::wire::frame::{Cutter, FRAME_BYTES_LIMIT, RequestHeader};
use waybill_protocol::wire::request::Request;
use waybill_types::{Commitment, Salt};

/// One run of a path.
type Path = Box<dyn FnMut()>;
/// Does the set-up, which is not counted.
type Prepare = fn() -> Path;

/// The paths by name.
pub const ALL: [(&str, Prepare); 5] =
    [("frame", frame), ("batch", batch), ("commitment", commitment), ("block", block), ("fetch", fetch)];

/// In a block, and in the answer to a fetch.
const BATCHES: usize = 10;
/// Of Produce and of Fetch.
const VERSION: i16 = 11;

/// Cuts and decodes a Produce request.
fn frame() -> Path {
    let request = request();
    let mut cutter = Cutter::new(FRAME_BYTES_LIMIT);
    Box::new(move || {
        let room = cutter.room();
        room.put_u32(request.len() as u32);
        room.put_slice(&request);
        let (header, body) = RequestHeader::read(&cutter.cut().unwrap().unwrap()).unwrap();
        black_box(Request::decode(&header, body).unwrap());
    })
}

/// Checks a batch and its records.
fn batch() -> Path {
    let records = records();
    let rules = RecordRules { keyed: true, ..RecordRules::default() };
    Box::new(move || assert!(rules.check(&batch::produced(records.clone()).unwrap()).unwrap().faults.is_empty()))
}

fn commitment() -> Path {
    let batch = batch::produced(records()).unwrap();
    Box::new(move || _ = black_box(Commitment::new(&batch.chunks(), &Salt([1; 32]))))
}

/// Four replicas sequence and execute a block.
fn block() -> Path {
    let mut cluster = Cluster::new();
    Box::new(move || cluster.order(BATCHES))
}

/// From entries of the ledger and payloads in memory to the answer.
fn fetch() -> Path {
    let mut cluster = Cluster::new();
    let stored = batch::produced(records()).unwrap().to_bytes();
    cluster.order(BATCHES);
    let header = RequestHeader::read(&request()).unwrap().0;
    let asked = encode::Asked { version: header.api_version, correlation_id: header.correlation_id };
    Box::new(move || {
        let config = cluster.reader().config().unwrap();
        let high_watermark = cluster.reader().high_watermark();
        let batches = cluster.reader().pages(..).page_size(BATCHES).next_page().unwrap().into_iter().map(|entry| {
            black_box(authorise(&config, &config.owner, &entry).unwrap());
            Canonical::from_stored(stored.clone()).unwrap().stamp(entry.base_offset, 1)
        });
        let partition = FetchedPartition {
            aborted: None,
            index: 0,
            refusal: None,
            ends: encode::Ends { log_start_offset: 0, last_stable_offset: high_watermark, high_watermark },
            batches: batches.collect(),
        };
        let topic =
            FetchedTopic { name: TopicName("orders".into()), id: uuid::Uuid::nil(), partitions: vec![partition] };
        assert!(encode::response(asked, 0, vec![topic], Duration::ZERO).size_bytes() > BATCHES * stored.len());
    })
}

fn records() -> Bytes {
    (0..15).fold(Builder::new(1), |batch, _| batch.record(1, Some(b"key"), Some(&[7; 1024]))).build()
}

fn request() -> Bytes {
    let partition = PartitionProduceData::default().with_records(Some(records()));
    let topic = TopicProduceData::default().with_name(TopicName("orders".into())).with_partition_data(vec![partition]);
    let mut frame = BytesMut::new();
    messages::RequestHeader::default().with_request_api_version(VERSION).encode(&mut frame, 2).unwrap();
    ProduceRequest::default().with_topic_data(vec![topic]).encode(&mut frame, VERSION).unwrap();
    frame.freeze()
}
