//! Produces, consumes and manages topics with librdkafka, through its Rust client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication, TopicResult,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, DefaultConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::{BorrowedMessage, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};

pub use crate::records::{Read, Record};
use crate::wait::{LIMIT, eventually};

/// A client's configuration: the broker and further settings.
pub fn config(broker: &str, settings: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker).set("broker.address.family", "v4");
    // Reconnect quickly after a restart, instead of backing off for up to the default ten seconds.
    config.set("reconnect.backoff.max.ms", "1000");
    config.extend(settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
    config
}

/// The outcome of each record of a producer, by the number that it was sent with.
#[derive(Debug, Default)]
pub struct Deliveries {
    ended: Mutex<BTreeMap<usize, Result<i64, KafkaError>>>,
    pace: Mutex<BTreeMap<i32, Pace>>,
}

/// How a partition acknowledges records.
#[derive(Clone, Copy, Debug)]
struct Pace {
    acknowledged_count: usize,
    last: Instant,
    longest_gap: Duration,
}

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        let ended = result.as_ref().map(Message::offset).map_err(|(error, _)| error.clone());
        let before = self.ended.lock().expect("no panic under this lock").insert(number, ended);
        assert!(before.is_none(), "record {number} was reported twice");
        if let Ok(message) = result {
            let now = Instant::now();
            let mut pace = self.pace.lock().expect("no panic under this lock");
            let new = Pace { acknowledged_count: 0, last: now, longest_gap: Duration::ZERO };
            let pace = pace.entry(message.partition()).or_insert(new);
            pace.longest_gap = pace.longest_gap.max(now - pace.last);
            pace.acknowledged_count += 1;
            pace.last = now;
        }
    }
}

impl Deliveries {
    /// How many records each partition has acknowledged.
    pub fn acknowledged_by_partition(&self) -> BTreeMap<i32, usize> {
        let pace = self.pace.lock().expect("no panic under this lock");
        pace.iter().map(|(&partition, pace)| (partition, pace.acknowledged_count)).collect()
    }

    /// The longest time between two acknowledgements of any partition, since this was last asked for.
    pub fn take_longest_gap(&self) -> Duration {
        let mut pace = self.pace.lock().expect("no panic under this lock");
        let gaps = pace.values_mut().map(|pace| std::mem::take(&mut pace.longest_gap));
        gaps.max().unwrap_or_default()
    }

    /// How many records have been acknowledged.
    pub fn acknowledged_count(&self) -> usize {
        self.ended.lock().expect("no panic under this lock").values().filter(|ended| ended.is_ok()).count()
    }

    /// The numbers of the records that were acknowledged.
    pub fn acknowledged(&self) -> BTreeSet<usize> {
        let ended = self.ended.lock().expect("no panic under this lock");
        ended.iter().filter(|(_, ended)| ended.is_ok()).map(|(&number, _)| number).collect()
    }

    /// The offset that a record was acknowledged with. Negative if the broker has only said that it is a duplicate.
    pub fn offset(&self, number: usize) -> Option<i64> {
        self.ended.lock().expect("no panic under this lock").get(&number)?.as_ref().ok().copied()
    }

    /// What went wrong, by record.
    pub fn failures(&self) -> Vec<(usize, KafkaError)> {
        let ended = self.ended.lock().expect("no panic under this lock");
        ended.iter().filter_map(|(&number, ended)| Some((number, ended.as_ref().err()?.clone()))).collect()
    }
}

/// A producer that remembers what became of each record.
pub fn producer(broker: &str, settings: &[(&str, &str)]) -> BaseProducer<Deliveries> {
    config(broker, settings).create_with_context(Deliveries::default()).expect("a producer's configuration")
}

/// Hands a record to the producer, waiting while its queue is full.
pub fn send(producer: &BaseProducer<Deliveries>, topic: &str, number: usize, record: &Record) {
    let headers = record.headers.iter().fold(OwnedHeaders::new(), |headers, (key, value)| {
        headers.insert(rdkafka::message::Header { key, value: value.as_deref() })
    });
    let mut message = BaseRecord::with_opaque_to(topic, number).partition(record.partition).headers(headers);
    message.key = record.key.as_deref();
    message.payload = record.value.as_deref();
    if record.timestamp_ms != 0 {
        message.timestamp = Some(record.timestamp_ms);
    }
    let started = Instant::now();
    loop {
        match producer.send(message) {
            Ok(()) => break,
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), again)) => message = again,
            Err((error, _)) => panic!("record {number}: {error}"),
        }
        assert!(started.elapsed() < LIMIT, "the producer's queue stays full");
        producer.poll(Duration::from_millis(50));
    }
    producer.poll(Duration::ZERO);
}

/// Sends every record and waits until each is acknowledged.
#[track_caller]
pub fn produce(broker: &str, topic: &str, settings: &[(&str, &str)], records: &[Record]) {
    let producer = producer(broker, settings);
    for (number, record) in records.iter().enumerate() {
        send(&producer, topic, number, record);
    }
    producer.flush(LIMIT).expect("all records delivered");
    assert_eq!(producer.context().failures(), []);
    assert_eq!(producer.context().acknowledged_count(), records.len());
}

/// Produces records of one partition as a single batch.
#[track_caller]
pub fn produce_together(broker: &str, topic: &str, settings: &[(&str, &str)], records: &[Record]) {
    let count = records.len().to_string();
    let producer = producer(broker, &[settings, &[("linger.ms", "60000"), ("batch.num.messages", &count)]].concat());
    for (number, record) in records.iter().enumerate() {
        send(&producer, topic, number, record);
    }
    // A flush would send whatever is there once the partition's leader is known.
    eventually("the batch is acknowledged", LIMIT, || {
        producer.poll(Duration::from_millis(10));
        assert_eq!(producer.context().failures(), []);
        (producer.context().acknowledged_count() == records.len()).then_some(())
    });
}

/// Produces these values to partition 0 as a single batch. Creates the topic if the broker does that.
#[track_caller]
pub fn produce_texts(broker: &str, topic: &str, values: &[&str]) {
    let records: Vec<Record> = values.iter().map(|value| text(value)).collect();
    produce_together(broker, topic, &[], &records);
}

/// Produces a value to partition 0, and returns the error if it is refused.
pub fn try_produce(broker: &str, topic: &str, settings: &[(&str, &str)], value: &str) -> KafkaResult<()> {
    try_produce_record(broker, topic, settings, &text(value))
}

/// Like [`try_produce`], for any record.
pub fn try_produce_record(broker: &str, topic: &str, settings: &[(&str, &str)], record: &Record) -> KafkaResult<()> {
    let producer = producer(broker, settings);
    send(&producer, topic, 0, record);
    producer.flush(LIMIT)?;
    producer.context().failures().pop().map_or(Ok(()), |(_, error)| Err(error))
}

/// A record for partition 0 that has only a value.
pub fn text(value: &str) -> Record {
    Record { value: Some(value.into()), ..Record::default() }
}

/// The settings of a topic that is compacted without delay.
pub const COMPACTED_AT_ONCE: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1"), ("delete.retention.ms", "0")];

/// A record for partition 0; a tombstone if it has no value.
pub fn keyed(key: &str, value: Option<&str>) -> Record {
    Record { key: Some(key.into()), value: value.map(Into::into), timestamp_ms: 1_700_000_000_000, ..Record::default() }
}

/// A consumer in a group, from the beginning, committing only when told.
pub fn group_consumer(broker: &str, group: &str, topic: &str) -> BaseConsumer {
    group_consumer_with(DefaultConsumerContext, broker, group, topic)
}

/// Like `group_consumer`, with a context for callbacks.
pub fn group_consumer_with<C: ConsumerContext>(context: C, broker: &str, group: &str, topic: &str) -> BaseConsumer<C> {
    let consumer: BaseConsumer<C> = config(
        broker,
        &[
            ("group.id", group),
            ("auto.offset.reset", "earliest"),
            ("enable.auto.commit", "false"),
            ("topic.metadata.refresh.interval.ms", "2000"),
        ],
    )
    .create_with_context(context)
    .expect("a consumer's configuration");
    consumer.subscribe(&[topic]).expect("a subscription");
    consumer
}

/// A consumer outside any group, at the first offset of these partitions.
pub fn reader(broker: &str, topic: &str, partitions: &[i32]) -> BaseConsumer {
    reader_with(broker, topic, partitions, &[])
}

/// The same, with further settings.
pub fn reader_with(broker: &str, topic: &str, partitions: &[i32], settings: &[(&str, &str)]) -> BaseConsumer {
    let usual = [
        // librdkafka wants a name here even where no group is joined.
        ("group.id", "reader"),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
        ("enable.partition.eof", "true"),
        // The end of a partition is told when a fetch comes back empty.
        ("fetch.wait.max.ms", "50"),
        ("message.max.bytes", "20000000"),
        ("fetch.message.max.bytes", "8000000"),
    ];
    let consumer: BaseConsumer =
        config(broker, &[&usual, settings].concat()).create().expect("a consumer's configuration");
    let mut assignment = TopicPartitionList::new();
    for &partition in partitions {
        assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("an offset");
    }
    consumer.assign(&assignment).expect("an assignment");
    consumer
}

/// Reads partitions from their beginning: until `at_least` records have come and every partition is at its end.
#[track_caller]
pub fn read_all(broker: &str, topic: &str, partitions: &[i32], at_least: usize) -> Vec<Read> {
    let consumer = reader(broker, topic, partitions);
    let mut read = Vec::new();
    let mut at_end = BTreeSet::new();
    let mut last_error = None;
    let started = Instant::now();
    while read.len() < at_least || at_end.len() < partitions.len() {
        assert!(
            started.elapsed() < LIMIT,
            "{} of {at_least} records of {topic} came from {broker}; ends seen: {at_end:?}; last error: {last_error:?}",
            read.len()
        );
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => {
                at_end.remove(&message.partition());
                read.push(owned(&message));
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                at_end.insert(partition);
            }
            // A topic that this node has not heard of yet, a leader not yet known: the client tries again.
            Some(Err(error)) => last_error = Some(error),
            None => {}
        }
    }
    read
}

/// Everything that a topic has now, partition by partition, or the first error that a consumer is told.
#[track_caller]
pub fn try_read_all(broker: &str, topic: &str, settings: &[(&str, &str)]) -> KafkaResult<Vec<Read>> {
    let client: BaseConsumer = config(broker, &[]).create().expect("a client");
    let metadata = client.fetch_metadata(Some(topic), LIMIT)?;
    if let Some(error) = metadata.topics()[0].error() {
        return Err(KafkaError::MetadataFetch(error.into()));
    }
    let partitions: Vec<i32> = metadata.topics()[0].partitions().iter().map(|partition| partition.id()).collect();
    let consumer = reader_with(broker, topic, &partitions, settings);
    let mut read = Vec::new();
    let mut at_end = BTreeSet::new();
    let started = Instant::now();
    while at_end.len() < partitions.len() {
        assert!(started.elapsed() < LIMIT, "of {topic} at {broker}, only partitions {at_end:?} have ended");
        match consumer.poll(Duration::from_millis(100)) {
            Some(Ok(message)) => read.push(owned(&message)),
            Some(Err(KafkaError::PartitionEOF(partition))) => _ = at_end.insert(partition),
            Some(Err(error)) => return Err(error),
            None => {}
        }
    }
    read.sort_by_key(|read| (read.record.partition, read.offset));
    Ok(read)
}

/// A member joins a group, reads `count` records from where the group has committed, commits, and leaves.
#[track_caller]
pub fn read_in_group(broker: &str, group: &str, topic: &str, count: usize, settings: &[(&str, &str)]) -> Vec<Read> {
    let usual = [("group.id", group), ("auto.offset.reset", "earliest"), ("enable.auto.commit", "false")];
    let consumer: BaseConsumer = config(broker, &[&usual, settings].concat()).create().expect("a consumer");
    consumer.subscribe(&[topic]).expect("a subscription");
    let next = |_| {
        eventually(&format!("{group} reads a record of {topic}"), LIMIT, || {
            Some(owned(&consumer.poll(Duration::from_millis(100))?.ok()?))
        })
    };
    let read = (0..count).map(next).collect();
    consumer.commit_consumer_state(CommitMode::Sync).expect("a commit");
    read
}

/// The topics that a broker lists, each with the number of its partitions.
pub fn topics(broker: &str) -> BTreeMap<String, usize> {
    let client: BaseConsumer = config(broker, &[]).create().expect("a client");
    let metadata = client.fetch_metadata(None, LIMIT).expect("metadata");
    metadata.topics().iter().map(|topic| (topic.name().to_owned(), topic.partitions().len())).collect()
}

/// The nodes with each partition's replicas.
pub fn replicas(broker: &str, topic: &str) -> Vec<Vec<i32>> {
    let client: BaseConsumer = config(broker, &[]).create().expect("a client");
    eventually(&format!("{topic} has partitions"), LIMIT, || {
        let metadata = client.fetch_metadata(Some(topic), LIMIT).ok()?;
        let partitions = metadata.topics()[0].partitions();
        (!partitions.is_empty()).then(|| partitions.iter().map(|partition| partition.replicas().to_vec()).collect())
    })
}

/// A consumed message with its own memory.
pub fn owned(message: &BorrowedMessage<'_>) -> Read {
    let headers = message.headers().map_or_else(Vec::new, |headers| {
        headers.iter().map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect()
    });
    let record = Record {
        partition: message.partition(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers,
        timestamp_ms: message.timestamp().to_millis().unwrap_or_default(),
    };
    Read { offset: message.offset(), record }
}

/// The values of the records as text, for stories whose values are numbers or words.
pub fn texts(read: &[Read]) -> Vec<String> {
    read.iter()
        .map(|read| String::from_utf8_lossy(read.record.value.as_deref().unwrap_or_default()).into_owned())
        .collect()
}

/// A group's committed offsets, by partition.
pub fn committed(broker: &str, group: &str, topic: &str, partitions: i32) -> Vec<Option<i64>> {
    let consumer: BaseConsumer = config(broker, &[("group.id", group)]).create().expect("a consumer");
    let mut wanted = TopicPartitionList::new();
    wanted.add_partition_range(topic, 0, partitions - 1);
    let committed = consumer.committed_offsets(wanted, LIMIT).expect("committed offsets");
    let offset = |partition| match committed.find_partition(topic, partition).expect("as asked").offset() {
        Offset::Offset(offset) => Some(offset),
        _ => None,
    };
    (0..partitions).map(offset).collect()
}

/// Commits offsets for a group that has no members, as tools do.
pub fn commit(broker: &str, group: &str, topic: &str, offsets: &[i64]) {
    let consumer: BaseConsumer = config(broker, &[("group.id", group)]).create().expect("a consumer");
    let mut list = TopicPartitionList::new();
    for (partition, &offset) in (0..).zip(offsets) {
        list.add_partition_offset(topic, partition, Offset::Offset(offset)).expect("an offset");
    }
    consumer.commit(&list, CommitMode::Sync).expect("a commit");
}

/// Creates a topic through the admin API.
pub fn create_topic(broker: &str, topic: &str, partitions: i32, settings: &[(&str, &str)]) -> TopicResult {
    create(broker, NewTopic::new(topic, partitions, TopicReplication::Fixed(1)), settings)
}

/// The same, of one partition with its replicas on these nodes.
pub fn create_topic_on(broker: &str, topic: &str, nodes: &[i32], settings: &[(&str, &str)]) -> TopicResult {
    create_partitions_on(broker, topic, &[nodes], settings)
}

/// The same, each partition with its replicas on other nodes.
pub fn create_partitions_on(broker: &str, topic: &str, nodes: &[&[i32]], settings: &[(&str, &str)]) -> TopicResult {
    let count = i32::try_from(nodes.len()).expect("few partitions");
    create(broker, NewTopic::new(topic, count, TopicReplication::Variable(nodes)), settings)
}

fn create(broker: &str, wanted: NewTopic, settings: &[(&str, &str)]) -> TopicResult {
    let wanted = settings.iter().fold(wanted, |wanted, (key, value)| wanted.set(key, value));
    let (admin, runtime) = admin(broker);
    let results = runtime.block_on(admin.create_topics([&wanted], &admin_options()));
    results.expect("an answer to CreateTopics").remove(0)
}

/// Creates topics in one request, with the broker's default number of replicas. Also tells how long the answer took.
pub fn create_topics(
    broker: &str,
    topics: &[&str],
    partitions: i32,
    settings: &[(&str, &str)],
) -> (Vec<TopicResult>, Duration) {
    let new =
        |&name| NewTopic { config: settings.to_vec(), ..NewTopic::new(name, partitions, TopicReplication::Fixed(-1)) };
    let wanted: Vec<_> = topics.iter().map(new).collect();
    let (admin, runtime) = admin(broker);
    let started = Instant::now();
    let results = runtime.block_on(admin.create_topics(&wanted, &admin_options()));
    (results.expect("an answer to CreateTopics"), started.elapsed())
}

/// Increases a topic's partition count to `count` through the admin API.
pub fn create_partitions(broker: &str, topic: &str, count: usize) -> TopicResult {
    let (admin, runtime) = admin(broker);
    let results = runtime.block_on(admin.create_partitions([&NewPartitions::new(topic, count)], &admin_options()));
    results.expect("an answer to CreatePartitions").remove(0)
}

/// Gives a topic these settings through the admin API, and no others. The client does not tell if they are refused.
pub fn alter_topic(broker: &str, topic: &str, settings: &[(&str, &str)]) {
    let change = AlterConfig::new(ResourceSpecifier::Topic(topic));
    let change = settings.iter().fold(change, |change, (key, value)| change.set(key, value));
    let (admin, runtime) = admin(broker);
    // The client abandons a request if its broker disappears from the metadata.
    let mut results = eventually("an answer to AlterConfigs", LIMIT, || {
        runtime.block_on(admin.alter_configs([&change], &admin_options())).ok()
    });
    results.remove(0).expect("other settings");
}

/// The value of a topic's setting, if there is such a topic.
pub fn topic_setting(broker: &str, topic: &str, name: &str) -> Option<String> {
    let (admin, runtime) = admin(broker);
    let described = runtime.block_on(admin.describe_configs([&ResourceSpecifier::Topic(topic)], &admin_options()));
    described.ok()?.remove(0).ok()?.get(name)?.value.clone()
}

/// Creates a topic that the default readers may read. One that is compacted from the start would not be shared.
pub fn create_shared_topic(broker: &str, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
    create_topic(broker, topic, partitions, &[]).expect("a new topic");
    alter_topic(broker, topic, settings);
}

/// Deletes a topic through the admin API.
pub fn delete_topic(broker: &str, topic: &str) -> TopicResult {
    delete_topics(broker, &[topic]).remove(0)
}

/// Deletes topics in one request.
pub fn delete_topics(broker: &str, topics: &[&str]) -> Vec<TopicResult> {
    try_delete_topics(broker, topics).expect("an answer to DeleteTopics")
}

/// The same, or why no answer has come.
pub fn try_delete_topics(broker: &str, topics: &[&str]) -> KafkaResult<Vec<TopicResult>> {
    let (admin, runtime) = admin(broker);
    runtime.block_on(admin.delete_topics(topics, &admin_options()))
}

/// Deletes the records of partition 0 before an offset, if that can be done in this time.
pub fn try_delete_records(broker: &str, topic: &str, before: i64, limit: Duration) -> KafkaResult<TopicPartitionList> {
    let (admin, runtime) = admin(broker);
    let mut offsets = TopicPartitionList::new();
    offsets.add_partition_offset(topic, 0, Offset::Offset(before))?;
    runtime.block_on(
        admin
            .delete_records(&offsets, &AdminOptions::new().request_timeout(Some(limit)).operation_timeout(Some(limit))),
    )
}

fn admin(broker: &str) -> (AdminClient<DefaultClientContext>, tokio::runtime::Runtime) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    (config(broker, &[]).create().expect("an admin client's configuration"), runtime)
}

fn admin_options() -> AdminOptions {
    AdminOptions::new().request_timeout(Some(Duration::from_secs(60))).operation_timeout(Some(Duration::from_secs(30)))
}
