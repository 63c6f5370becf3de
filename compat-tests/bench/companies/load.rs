//! This module runs a producer that sends single records to many topics in turn, and a consumer that reads their copies
//! at the partner.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use waybill_compat_tests::librdkafka::config;
use waybill_compat_tests::wait::LIMIT;

use crate::load::{Times, incompressible};

/// What follows the last record belongs to its cost.
const AFTERWARDS: Duration = Duration::from_secs(5);

/// So many records a second, for so long.
pub struct Load {
    topics: Vec<String>,
    per_second: u32,
    records: usize,
}

/// Both clients, connected.
pub struct Clients {
    producer: BaseProducer,
    consumer: BaseConsumer,
    clock: Instant,
}

impl Load {
    /// Over so many topics.
    pub fn new(topics: usize, per_second: u32, length: Duration) -> Self {
        let records = (length.as_secs_f64() * f64::from(per_second)).ceil() as usize;
        Load { topics: (0..topics).map(|number| format!("t{number}")).collect(), per_second, records }
    }

    /// Their names at the sender. At the partner each begins with `acme.`.
    pub fn topics(&self) -> Vec<&str> {
        self.topics.iter().map(String::as_str).collect()
    }

    /// Returns when the consumer is at the end of each topic.
    pub fn connect(&self, sender: &str, partner: &str) -> Clients {
        let producer: BaseProducer = config(sender, &[("linger.ms", "0"), ("enable.idempotence", "true")])
            .create()
            .expect("a producer's configuration");
        let consumer: BaseConsumer = config(partner, &[("group.id", "bench"), ("enable.auto.commit", "true")])
            .create()
            .expect("a consumer's configuration");
        let mut assignment = TopicPartitionList::new();
        for topic in &self.topics {
            producer.client().fetch_metadata(Some(topic), LIMIT).expect("the topic's metadata");
            assignment.add_partition_offset(&format!("acme.{topic}"), 0, Offset::Beginning).expect("an offset");
        }
        consumer.assign(&assignment).expect("an assignment");
        assert!(consumer.poll(AFTERWARDS).is_none(), "the topics are not empty");
        Clients { producer, consumer, clock: Instant::now() }
    }
}

impl Clients {
    /// Returns how long each record has taken to the consumer.
    pub fn exchange(&mut self, load: &Load) -> Times {
        let began = Instant::now();
        let mut value = incompressible(1_024);
        let mut times = Times::new();
        for (number, topic) in (1..=load.records as u64).zip(load.topics.iter().cycle()) {
            value[..8].copy_from_slice(&(self.clock.elapsed().as_nanos() as u64).to_le_bytes());
            let record = BaseRecord::<(), [u8]>::to(topic).payload(&value);
            self.producer.send(record).map_err(|(error, _)| error).expect("sent");
            self.producer.poll(Duration::ZERO);
            self.read_until(began + Duration::from_secs(number) / load.per_second, &mut times);
        }
        self.producer.flush(LIMIT).expect("all delivered");
        let ended = Instant::now();
        while times.len() < load.records || ended.elapsed() < AFTERWARDS {
            assert!(ended.elapsed() < LIMIT, "{} of {} records came", times.len(), load.records);
            self.read_until(Instant::now() + AFTERWARDS / 10, &mut times);
        }
        times
    }

    fn read_until(&self, end: Instant, times: &mut Times) {
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            match self.consumer.poll(left) {
                Some(Ok(message)) => {
                    let sent = message.payload().and_then(|value| value.first_chunk()).expect("a time in each record");
                    times.push(self.clock.elapsed() - Duration::from_nanos(u64::from_le_bytes(*sent)));
                }
                Some(Err(error)) => eprintln!("the consumer reports: {error}"),
                None => {}
            }
        }
    }
}
