//! Runs librdkafka consumer groups at globex, which record what they receive and when.

use std::sync::Mutex;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Headers;
use waybill_checker::groups::Delivery;
use waybill_checker::history::{Log, Seen};
use waybill_compat_tests::librdkafka;

use super::workload::{lock, now};

/// The topics that have a group: a lasting one that is revoked for a while, and one whose records expire.
pub const TOPICS: [&str; 2] = ["orders", "ticks"];
/// librdkafka fetches ahead, and does not say when. It has sent a record's fetch at most so long before a poll gets it.
const FETCHED_WITHIN: Duration = Duration::from_secs(2);

/// Reads a topic of acme's as the only member of its group, for as long as `goes_on`.
pub fn consume(brokers: &str, log: &Mutex<Log>, goes_on: impl Fn() -> bool) {
    let topic = lock(log).name_at("globex");
    let settings = [
        ("group.id", &*format!("readers-of-{topic}")),
        ("auto.offset.reset", "earliest"),
        ("auto.commit.interval.ms", "2000"),
        ("session.timeout.ms", "10000"),
        ("topic.metadata.refresh.interval.ms", "2000"),
        ("log_level", "0"),
    ];
    let consumer: BaseConsumer = librdkafka::config(brokers, &settings).create().expect("a consumer");
    consumer.subscribe(&[&topic]).expect("a subscription");
    while goes_on() {
        // Faults and revocations cause errors. The verdict notices a group that gets no further.
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(200)) else { continue };
        let header = message.headers().and_then(|headers| headers.get(0).value);
        let number =
            header.and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok()).expect("the header that was sent");
        let record = Seen { partition: message.partition(), offset: message.offset(), number };
        let got_at = now();
        lock(log).groups[0].deliver(Delivery { record, asked_at: got_at.saturating_sub(FETCHED_WITHIN), got_at });
    }
}
