//! This module is the floor's Kafka listener. It has one topic at a time, of which partition 0 can be read.

use std::collections::{BTreeSet, HashMap};
use std::error::Error;
use std::fs::File;
use std::hint::black_box;
use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Condvar, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable};

use super::parts::{Copier, Replica, Store, hash, read_frame};
use crate::against::setup::Setup;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The newest version of each API. All their responses have the same header.
const VERSIONS: [(ApiKey, i16); 8] = [
    (ApiKey::Produce, 7),
    (ApiKey::Fetch, 6),
    (ApiKey::ListOffsets, 2),
    (ApiKey::Metadata, 4),
    (ApiKey::ApiVersions, 4),
    (ApiKey::CreateTopics, 4),
    (ApiKey::DeleteTopics, 3),
    (ApiKey::InitProducerId, 1),
];
/// The most bytes in one sync of payloads.
const GROUP_BYTES: usize = 8 << 20;
/// How often a busy partition gets a checkpoint: as on a node with many of them.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(4);
/// Where a batch has the number of its records.
const RECORD_COUNT_AT: usize = 57;

struct Broker {
    setup: Setup,
    topic: Mutex<Option<Topic>>,
}

#[derive(Clone)]
struct Topic {
    name: TopicName,
    partitions: i32,
    queue: mpsc::Sender<Produced>,
    file: Arc<File>,
    ends: Arc<Ends>,
}

/// The offset and the file's length after each batch, and before the first.
type Ends = (Mutex<Vec<(i64, u64)>>, Condvar);

/// A request with one batch, and the response that it gets once that is sequenced.
struct Produced {
    partition: i32,
    batch: Bytes,
    client: Arc<TcpStream>,
    response: Vec<u8>,
}

/// Prints its address, and serves until it is killed.
pub fn serve(setup: Setup) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let broker = &Broker { setup, topic: Mutex::default() };
    println!("{}", listener.local_addr().expect("a bound socket"));
    thread::scope(|scope| {
        listener.incoming().flatten().for_each(|client| drop(scope.spawn(move || broker.answer_all(client))))
    });
}

impl Broker {
    fn answer_all(&self, client: TcpStream) -> Result<()> {
        client.set_nodelay(true)?;
        let client = Arc::new(client);
        let mut reader = BufReader::new(&*client);
        let mut buffer = Vec::new();
        loop {
            let mut body = Bytes::from(read_frame(&mut reader)?);
            let api = ApiKey::try_from((&body[..]).get_i16()).map_err(|_| "no API")?;
            let version = (&body[2..]).get_i16();
            let header = RequestHeader::decode(&mut body, api.request_header_version(version))?;
            match api {
                ApiKey::Produce => {
                    self.topic()?.produce(&header, ProduceRequest::decode(&mut body, version)?, &client)?
                }
                ApiKey::Fetch => {
                    self.topic()?.fetch(&header, &FetchRequest::decode(&mut body, version)?, &client, &mut buffer)?
                }
                _ => (&*client).write_all(&self.answer(api, &header, body, client.local_addr()?.port())?)?,
            }
        }
    }

    fn answer(&self, api: ApiKey, header: &RequestHeader, mut body: Bytes, port: u16) -> Result<Vec<u8>> {
        use metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic};
        match api {
            ApiKey::ApiVersions => {
                let range = |(api, max)| {
                    api_versions_response::ApiVersion::default().with_api_key(api as i16).with_max_version(max)
                };
                framed(header, &ApiVersionsResponse::default().with_api_keys(VERSIONS.map(range).into()))
            }
            ApiKey::Metadata => {
                let broker = MetadataResponseBroker::default().with_host("127.0.0.1".into()).with_port(port.into());
                let topics = self.topic().into_iter().map(|Topic { name, partitions, .. }| {
                    let partitions =
                        (0..partitions).map(|index| MetadataResponsePartition::default().with_partition_index(index));
                    MetadataResponseTopic::default().with_name(Some(name)).with_partitions(partitions.collect())
                });
                let response = MetadataResponse::default().with_brokers(vec![broker]).with_controller_id(0.into());
                framed(header, &response.with_topics(topics.collect()))
            }
            ApiKey::CreateTopics => {
                let new = CreateTopicsRequest::decode(&mut body, header.request_api_version)?.topics.remove(0);
                *self.topic.lock().expect("a lock") =
                    Some(Topic::start(new.name.clone(), new.num_partitions, self.setup)?);
                let created = create_topics_response::CreatableTopicResult::default().with_name(new.name);
                framed(header, &CreateTopicsResponse::default().with_topics(vec![created]))
            }
            ApiKey::DeleteTopics => {
                let name = self.topic.lock().expect("a lock").take().map(|topic| topic.name);
                let deleted = delete_topics_response::DeletableTopicResult::default().with_name(name);
                framed(header, &DeleteTopicsResponse::default().with_responses(vec![deleted]))
            }
            ApiKey::ListOffsets => {
                const LATEST: i64 = -1;
                let topic = self.topic()?;
                let asked = ListOffsetsRequest::decode(&mut body, header.request_api_version)?;
                let is_latest = asked.topics[0].partitions[0].timestamp == LATEST;
                let offset = topic.ends.0.lock().expect("a lock").last().filter(|_| is_latest).map_or(0, |end| end.0);
                let found = vec![list_offsets_response::ListOffsetsPartitionResponse::default().with_offset(offset)];
                let found = list_offsets_response::ListOffsetsTopicResponse::default()
                    .with_name(topic.name)
                    .with_partitions(found);
                framed(header, &ListOffsetsResponse::default().with_topics(vec![found]))
            }
            ApiKey::InitProducerId => framed(header, &InitProducerIdResponse::default().with_producer_id(1.into())),
            _ => Err("an API that is not advertised".into()),
        }
    }

    fn topic(&self) -> Result<Topic> {
        Ok(self.topic.lock().expect("a lock").clone().ok_or("no topic")?)
    }
}

impl Topic {
    fn start(name: TopicName, partitions: i32, setup: Setup) -> Result<Self> {
        let (queue, produced) = mpsc::channel();
        let (stored, to_order) = mpsc::channel();
        let store = Store::new()?;
        let siblings = if setup == Setup::ThreeNodes { 2 } else { 0 };
        let is_shared = !name.starts_with('_');
        let copiers =
            (0..siblings + usize::from(is_shared)).map(|_| Copier::start()).collect::<std::io::Result<_>>()?;
        let ends = Arc::new((Mutex::new(vec![(0, 0)]), Condvar::new()));
        let primary = Replica::start(setup.replicas())?;
        let topic = Topic { name, partitions, queue, file: store.file.clone(), ends: ends.clone() };
        thread::spawn(move || keep_all(&produced, store, copiers, siblings / 2, &stored));
        thread::spawn(move || order_all(&to_order, primary, &ends));
        Ok(topic)
    }

    fn produce(self, header: &RequestHeader, mut request: ProduceRequest, client: &Arc<TcpStream>) -> Result<()> {
        let data = request.topic_data[0].partition_data.remove(0);
        let batch = data.records.ok_or("no batch")?;
        hash(&batch);
        let answer = vec![produce_response::PartitionProduceResponse::default().with_index(data.index)];
        let answer =
            produce_response::TopicProduceResponse::default().with_name(self.name).with_partition_responses(answer);
        let response = framed(header, &ProduceResponse::default().with_responses(vec![answer]))?;
        Ok(self.queue.send(Produced { partition: data.index, batch, client: client.clone(), response })?)
    }

    fn fetch(
        self,
        header: &RequestHeader,
        request: &FetchRequest,
        mut client: &TcpStream,
        buffer: &mut Vec<u8>,
    ) -> Result<()> {
        let asked = &request.topics[0].partitions[0];
        let wait = Duration::from_millis(request.max_wait_ms as u64);
        let is_at_end = |ends: &mut Vec<(i64, u64)>| ends[ends.len() - 1].0 <= asked.fetch_offset;
        let (all, _) =
            self.ends.1.wait_timeout_while(self.ends.0.lock().expect("a lock"), wait, is_at_end).expect("a lock");
        let later = &all[all.partition_point(|end| end.0 <= asked.fetch_offset) - 1..];
        let fitting = later.partition_point(|end| end.1 - later[0].1 <= asked.partition_max_bytes as u64);
        let ends = later[..fitting].to_vec();
        let high_watermark = all[all.len() - 1].0;
        drop(all);
        let from = ends[0].1;
        let length = (ends[fitting - 1].1 - ends[0].1) as usize;
        let found = fetch_response::PartitionData::default()
            .with_high_watermark(high_watermark)
            .with_last_stable_offset(high_watermark);
        let found =
            fetch_response::FetchableTopicResponse::default().with_topic(self.name).with_partitions(vec![found]);
        // The response ends with the length of its records, which are read to where they are sent from.
        let head = framed(header, &FetchResponse::default().with_responses(vec![found]))?;
        buffer.resize(head.len() + length, 0);
        let mut records = &mut buffer[..];
        records.put_u32((head.len() - 4 + length) as u32);
        records.put_slice(&head[4..head.len() - 4]);
        records.put_u32(length as u32);
        self.file.read_exact_at(records, from)?;
        black_box(crc32c::crc32c(records));
        ends[..fitting - 1].iter().for_each(|(offset, at)| (&mut records[(at - from) as usize..]).put_i64(*offset));
        Ok(client.write_all(buffer)?)
    }
}

/// Syncs batches while they are copied, and waits for the first copies.
fn keep_all(
    produced: &mpsc::Receiver<Produced>,
    mut store: Store,
    mut copiers: Vec<Copier>,
    awaited: usize,
    stored: &mpsc::Sender<Vec<Produced>>,
) -> Result<()> {
    loop {
        let first = produced.recv()?;
        let more = produced.try_iter().take(GROUP_BYTES / first.batch.len());
        let group: Vec<_> = [first].into_iter().chain(more).collect();
        let batches: Vec<_> = group.iter().map(|produced| produced.batch.clone()).collect();
        copiers.iter_mut().try_for_each(|copier| copier.send(&batches))?;
        store.keep(&batches)?;
        copiers[..awaited].iter_mut().for_each(Copier::wait);
        stored.send(group)?;
    }
}

/// Sequences one block for each partition that has batches, and answers.
fn order_all(stored: &mpsc::Receiver<Vec<Produced>>, mut primary: Replica, ends: &Ends) -> Result<()> {
    let mut checkpoints_due = HashMap::new();
    let mut end = (0, 0);
    loop {
        let group: Vec<_> = [stored.recv()?].into_iter().chain(stored.try_iter()).flatten().collect();
        let mut partitions: BTreeSet<_> = group.iter().map(|produced| produced.partition).collect();
        let blocks = partitions.len();
        let now = Instant::now();
        partitions.retain(|partition| checkpoints_due.get(partition).is_none_or(|due| *due <= now));
        checkpoints_due.extend(partitions.iter().map(|partition| (*partition, now + CHECKPOINT_EVERY)));
        primary.lead(blocks, partitions.len())?;
        for Produced { batch, .. } in &group {
            end = (end.0 + i64::from((&batch[RECORD_COUNT_AT..]).get_i32()), end.1 + batch.len() as u64);
            ends.0.lock().expect("a lock").push(end);
        }
        ends.1.notify_all();
        for run in group.chunk_by(|left, right| Arc::ptr_eq(&left.client, &right.client)) {
            // The client may have gone.
            let _ = (&*run[0].client).write_all(&run.iter().map(|it| &it.response[..]).collect::<Vec<_>>().concat());
        }
    }
}

fn framed(header: &RequestHeader, response: &impl Encodable) -> Result<Vec<u8>> {
    let mut frame = Vec::new();
    frame.put_u32(4 + response.compute_size(header.request_api_version)? as u32);
    frame.put_i32(header.correlation_id);
    response.encode(&mut frame, header.request_api_version)?;
    Ok(frame)
}
