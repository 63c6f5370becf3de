//! Encodes Fetch responses. `kafka-protocol`'s encoder would copy every record, whereas this one keeps the records as
//! slices of their buffers.

use super::aborted::Aborted;
use crate::batch::Stamped;
use crate::error::Refusal;
use crate::wire::response::{Response, put_varint, throttle_time_ms};
use crate::wire::versions::{self, Api};
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::TopicName;
use std::time::Duration;
use uuid::Uuid;

/// The first version that names topics by id (KIP-516).
const BY_ID_SINCE: i16 = 13;

/// One topic's part of the response.
#[derive(Debug)]
pub struct FetchedTopic {
    /// The topic's name as the client gave it.
    pub name: TopicName,
    /// The id that the client sent instead of a name.
    pub id: Uuid,
    /// The topic's partitions, in the order of the request.
    pub partitions: Vec<FetchedPartition>,
}

/// One partition's part of the response.
#[derive(Debug)]
pub struct FetchedPartition {
    /// The partition's index.
    pub index: i32,
    /// The partition's error, if any.
    pub refusal: Option<Refusal>,
    /// Where the partition begins and ends.
    pub ends: Ends,
    /// The batches to return, in the order of their offsets.
    pub batches: Vec<Stamped>,
    /// The aborted transactions among the batches, or `None` for a consumer that reads aborted batches too.
    pub aborted: Option<Vec<Aborted>>,
}

/// Where a partition begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// The first offset that is not deleted.
    pub log_start_offset: i64,
    /// The first offset of an open transaction, or the high watermark.
    pub last_stable_offset: i64,
    /// The next offset to be written.
    pub high_watermark: i64,
}

/// What a response repeats of its request.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    /// The API version.
    pub version: i16,
    /// Ties the response to the request.
    pub correlation_id: i32,
}

impl FetchedPartition {
    /// A partition with an error instead of batches.
    pub fn refused(index: i32, refusal: Refusal) -> Self {
        FetchedPartition {
            index,
            refusal: Some(refusal),
            ends: Ends { log_start_offset: -1, last_stable_offset: -1, high_watermark: -1 },
            batches: Vec::new(),
            aborted: None,
        }
    }
}

/// A response with a top-level error.
pub fn refused(context: Asked, refusal: Refusal) -> Response {
    encode(context, refusal.code_for(Api::Fetch, context.version), 0, Vec::new(), Duration::ZERO)
}

/// Encodes the response, with the time for which the client is throttled.
pub fn response(context: Asked, session_id: i32, topics: Vec<FetchedTopic>, throttle_time: Duration) -> Response {
    let mut response = encode(context, 0, session_id, topics, throttle_time);
    response.throttle_time = throttle_time;
    response
}

/// Collects the response as pieces: encoded fields, and references to record data.
struct Writer {
    flexible: bool,
    buffer: BytesMut,
    first: Option<BytesMut>,
    rest: Vec<Bytes>,
}

fn encode(
    context: Asked,
    error_code: i16,
    session_id: i32,
    topics: Vec<FetchedTopic>,
    throttle_time: Duration,
) -> Response {
    let version = context.version;
    let buffer = Response::start(Api::Fetch, version, context.correlation_id, 256);
    let flexible = versions::is_flexible(Api::Fetch, version);
    let mut out = Writer { flexible, buffer, first: None, rest: Vec::new() };
    out.buffer.put_i32(throttle_time_ms(throttle_time));
    if version >= 7 {
        out.buffer.put_i16(error_code);
        out.buffer.put_i32(session_id);
    }
    out.count(topics.len());
    for topic in topics {
        if version >= BY_ID_SINCE {
            out.buffer.put_slice(topic.id.as_bytes());
        } else {
            out.string(&topic.name);
        }
        out.count(topic.partitions.len());
        for partition in topic.partitions {
            out.partition(version, partition);
        }
        out.tags();
    }
    out.tags();
    out.finish()
}

impl Writer {
    fn partition(&mut self, version: i16, partition: FetchedPartition) {
        self.buffer.put_i32(partition.index);
        self.buffer.put_i16(partition.refusal.map_or(0, |refusal| refusal.code_for(Api::Fetch, version)));
        self.buffer.put_i64(partition.ends.high_watermark);
        self.buffer.put_i64(partition.ends.last_stable_offset);
        if version >= 5 {
            self.buffer.put_i64(partition.ends.log_start_offset);
        }
        self.aborted(partition.aborted);
        if version >= 11 {
            self.buffer.put_i32(-1); // preferred read replica
        }
        self.length(partition.batches.iter().map(Stamped::size_bytes).sum());
        for batch in partition.batches {
            let (header, records) = batch.into_parts();
            self.buffer.put_slice(&header);
            self.refer_to(records);
        }
        self.tags();
    }

    fn aborted(&mut self, list: Option<Vec<Aborted>>) {
        let Some(list) = list else {
            return if self.flexible { put_varint(&mut self.buffer, 0) } else { self.buffer.put_i32(-1) };
        };
        self.count(list.len());
        for txn in list {
            self.buffer.put_i64(txn.producer_id);
            self.buffer.put_i64(txn.first_offset);
            self.tags();
        }
    }

    /// An array's length.
    fn count(&mut self, count: usize) {
        self.length(count);
    }

    /// Writes a length, as a compact varint (length + 1) or as an `i32`.
    fn length(&mut self, length: usize) {
        if self.flexible { put_varint(&mut self.buffer, length as u64 + 1) } else { self.buffer.put_i32(length as i32) }
    }

    fn string(&mut self, text: &str) {
        if self.flexible {
            put_varint(&mut self.buffer, text.len() as u64 + 1)
        } else {
            self.buffer.put_i16(text.len() as i16)
        }
        self.buffer.put_slice(text.as_bytes());
    }

    fn tags(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    /// Appends records to the response by reference. Small ones are copied instead, which is cheaper.
    fn refer_to(&mut self, records: Bytes) {
        const COPIED_BYTES_MAX: usize = 1024;
        if records.len() <= COPIED_BYTES_MAX {
            self.buffer.put_slice(&records);
            return;
        }
        self.close_piece();
        self.rest.push(records);
    }

    fn close_piece(&mut self) {
        let piece = self.buffer.split();
        if self.first.is_none() {
            self.first = Some(piece);
        } else if !piece.is_empty() {
            self.rest.push(piece.freeze());
        }
    }

    fn finish(mut self) -> Response {
        self.close_piece();
        Response::finish(self.first.take().unwrap_or_default(), self.rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{self, build::Builder};
    use kafka_protocol::messages::{FetchResponse, ResponseHeader};
    use kafka_protocol::protocol::{Decodable, StrBytes};

    async fn decoded(version: i16, topics: Vec<FetchedTopic>) -> FetchResponse {
        let context = Asked { version, correlation_id: 9 };
        let mut wire = Vec::new();
        Response::write_all(vec![response(context, 0, topics, Duration::ZERO)], &mut wire).await.unwrap();
        let mut bytes = Bytes::from(wire);
        assert_eq!(bytes.split_to(4).as_ref(), (bytes.len() as u32).to_be_bytes());
        let header_version = versions::response_header_version(Api::Fetch, version);
        assert_eq!(ResponseHeader::decode(&mut bytes, header_version).unwrap().correlation_id, 9);
        let body = FetchResponse::decode(&mut bytes, version).unwrap();
        assert!(bytes.is_empty());
        body
    }

    #[tokio::test]
    async fn every_version_is_read_back_by_the_protocol_crate() {
        let large = vec![b'x'; 5000];
        let batch = |value: &[u8]| batch::produced(Builder::new(1).record(1, None, Some(value)).build()).unwrap();
        for version in 4..=18 {
            let batches = vec![batch(b"small").stamp(7, 0), batch(&large).stamp(8, 0), batch(b"end").stamp(9, 0)];
            let records: Vec<u8> = batches.iter().flat_map(|batch| batch.to_bytes()).collect();
            let name = TopicName(StrBytes::from_static_str("orders"));
            let full = FetchedPartition {
                index: 3,
                refusal: None,
                ends: Ends { log_start_offset: 2, last_stable_offset: 9, high_watermark: 10 },
                batches,
                aborted: Some(vec![Aborted { producer_id: 5, first_offset: 8 }]),
            };
            let refused = FetchedPartition::refused(4, Refusal::TopicDenied);
            let topics = vec![FetchedTopic { name: name.clone(), id: Uuid::max(), partitions: vec![full, refused] }];
            let body = decoded(version, topics).await;
            let [topic] = &body.responses[..] else { panic!("one topic") };
            assert!(if version < BY_ID_SINCE { topic.topic == name } else { topic.topic_id == Uuid::max() });
            let [full, refused] = &topic.partitions[..] else { panic!("two partitions") };
            assert_eq!((full.partition_index, full.high_watermark, full.last_stable_offset), (3, 10, 9));
            assert_eq!(full.records.as_deref(), Some(&records[..]), "version {version}");
            let aborted = full.aborted_transactions.iter().flatten().map(|txn| (txn.producer_id.0, txn.first_offset));
            assert_eq!((aborted.collect::<Vec<_>>(), &refused.aborted_transactions), (vec![(5, 8)], &None));
            assert_eq!((refused.partition_index, refused.error_code), (4, Refusal::TopicDenied.code()));
        }
    }
}
