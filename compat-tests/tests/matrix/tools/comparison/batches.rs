//! Compares the answers to batches that no client library would write, on topics with different checks.

use std::time::{SystemTime, UNIX_EPOCH};

use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_wire::Client;
use waybill_test_wire::requests::{fetch_partition, fetch_request, produce_request};

use super::Both;
use super::settings::create;

const LZ4: i16 = 3;
const ZSTD: i16 = 4;
const LOG_APPEND_TIME: i16 = 8;
const CONTROL: i16 = 32;
const DAY_MS: i64 = 86_400_000;

/// Each topic's one setting.
const TOPICS: [(&str, &str); 10] = [
    ("compression.type", "producer"),
    ("compression.type", "gzip"),
    ("compression.type", "uncompressed"),
    ("cleanup.policy", "compact"),
    ("message.timestamp.type", "LogAppendTime"),
    ("message.timestamp.after.max.ms", "172800000"),
    ("message.timestamp.before.max.ms", "3600000"),
    ("max.message.bytes", "72"),
    ("max.decompressed.message.bytes", "7"),
    ("max.decompressed.message.bytes", "8"),
];

/// What follows a record's length: attributes, timestamp, offset, key, value, headers. Numbers are doubled, and 1 is
/// -1.
const GOOD: &[u8] = &[0, 0, 0, 2, b'k', 2, b'v', 0];
/// Its offset is 7.
const LATE: &[u8] = &[0, 0, 14, 2, b'k', 1, 0];
const RECORDS: [&[u8]; 10] = [
    GOOD,
    &[0, 0, 0, 1, 2, b'v', 0],
    &[0, 0, 0, 3, 5, 0],
    &[0xff, 0, 0, 2, b'k', 1, 2, 2, 0xff, 1],
    &[0, 0, 0, 2, b'k', 2, b'v', 2],
    &[0, 0, 0, 2, b'k', 2, b'v', 1],
    &[0, 0, 0, 2, b'k', 8, b'v', 0],
    &[0, 0, 0, 2, b'k', 1, 2, 1, 1],
    &[0, 0, 0, 40, b'k', 1, 0],
    &[0, 0, 0, 2, b'k', 1, 2, 2, b'h', 4, b'v'],
];

pub fn compare(both: &mut Both) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_millis() as i64;
    let batches = batches(now_ms);
    // Kafka means to renumber these, but fails unless it also changes their codec.
    let misnumbered = [("two records at one offset", 2, framed(GOOD).repeat(2)), ("a late record", 1, framed(LATE))]
        .map(|(what, count, records)| (what.to_owned(), batch(ZSTD, now_ms, count, &zstd(20, &records))));
    for (number, (name, value)) in TOPICS.into_iter().enumerate() {
        let topic = format!("compared-batches-{number}");
        both.agree("a new topic", |broker| create(broker, &topic, &[(name, Some(value))], false));
        for broker in &mut both.brokers {
            eventually("the topic is served", LIMIT, || served(broker, &topic, 0).ok());
        }
        let is_recompressed = name == "compression.type" && value != "producer";
        for (what, batch) in batches.iter().chain(if is_recompressed { &misnumbered[..] } else { &[] }) {
            both.agree(&format!("{what} with {name}={value}"), |broker| produced(broker, &topic, batch));
        }
    }
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&[body.len() as u8 * 2], body].concat()
}

fn batches(now_ms: i64) -> Vec<(String, Vec<u8>)> {
    let good = framed(GOOD);
    let mut batches = Vec::new();
    for body in RECORDS {
        batches.push((format!("the record {body:?}"), batch(0, now_ms, 1, &framed(body))));
        batches.push((format!("the record {body:?} in zstd"), batch(ZSTD, now_ms, 1, &zstd(20, &framed(body)))));
    }
    let skippable = [0x50, 0x2a, 0x4d, 0x18, 0, 0, 0, 0];
    let others = [
        ("a window of 128 MiB", batch(ZSTD, now_ms, 1, &zstd(27, &good))),
        ("a window of 256 MiB", batch(ZSTD, now_ms, 1, &zstd(28, &good))),
        (
            "several zstd frames",
            batch(ZSTD, now_ms, 1, &[&skippable, &*zstd(20, &good[..3]), &zstd(20, &good[3..])].concat()),
        ),
        ("independent LZ4 blocks", batch(LZ4, now_ms, 1, &lz4([0x60, 0x40, 0x82], &good))),
        ("linked LZ4 blocks", batch(LZ4, now_ms, 1, &lz4([0x40, 0x40, 0xc0], &good))),
        ("a late record", batch(0, now_ms, 1, &framed(LATE))),
        ("a record too few", batch(0, now_ms, 2, &good)),
        ("a record too many", batch(0, now_ms, 1, &good.repeat(2))),
        ("a record that is too long", batch(0, now_ms, 1, &framed(&[GOOD, &[0]].concat()))),
        ("no record", batch(0, now_ms, 0, &[])),
        ("a control batch", batch(CONTROL, now_ms, 1, &good)),
        ("a broker's timestamp", batch(LOG_APPEND_TIME, now_ms, 1, &good)),
        ("no timestamp", batch(0, -1, 1, &good)),
        ("yesterday", batch(0, now_ms - DAY_MS, 1, &good)),
        ("tomorrow", batch(0, now_ms + DAY_MS, 1, &good)),
        ("next week", batch(0, now_ms + 7 * DAY_MS, 1, &good)),
    ];
    batches.extend(others.map(|(what, batch)| (what.to_owned(), batch)));
    batches
}

/// Without a producer.
fn batch(attributes: i16, time_ms: i64, count: i32, records: &[u8]) -> Vec<u8> {
    let last = (count - 1).to_be_bytes();
    let time = time_ms.to_be_bytes();
    let checked =
        [&attributes.to_be_bytes()[..], &last, &time, &time, &[0xff; 14], &count.to_be_bytes(), records].concat();
    let length = (checked.len() as u32 + 9).to_be_bytes();
    let crc = crc32c::crc32c(&checked).to_be_bytes();
    [&[0; 8][..], &length, &[0xff; 4], &[2], &crc, &checked].concat()
}

/// A frame with a window of 2^exponent bytes, and one block that is not compressed (RFC 8878).
fn zstd(exponent: u8, plain: &[u8]) -> Vec<u8> {
    let block = ((plain.len() as u32) << 3 | 1).to_le_bytes();
    [&[0x28, 0xb5, 0x2f, 0xfd, 0, (exponent - 10) << 3], &block[..3], plain].concat()
}

/// A frame with this descriptor, and one block that is not compressed.
fn lz4(descriptor: [u8; 3], plain: &[u8]) -> Vec<u8> {
    [&[0x04, 0x22, 0x4d, 0x18][..], &descriptor, &(plain.len() as u32 | 1 << 31).to_le_bytes(), plain, &[0; 4]].concat()
}

/// The attributes with which the batch is served, or the code with which it is refused.
fn produced(broker: &mut Client, topic: &str, batch: &[u8]) -> Result<Vec<u8>, i16> {
    const UNKNOWN_SERVER_ERROR: i16 = -1;
    const INVALID_RECORD: i16 = 87;
    let request = produce_request(topic, 0, batch.to_vec().into());
    let answer = broker.ask(9, &request).responses.remove(0).partition_responses.remove(0);
    match answer.error_code {
        0 => served(broker, topic, answer.base_offset).map(|batches| batches[21..23].to_vec()),
        // Kafka does not catch what its codecs throw.
        UNKNOWN_SERVER_ERROR => Err(INVALID_RECORD),
        code => Err(code),
    }
}

fn served(broker: &mut Client, topic: &str, offset: i64) -> Result<Vec<u8>, i16> {
    let request = fetch_request(topic, vec![fetch_partition(0, offset)]);
    let fetched = broker.ask(12, &request).responses.remove(0).partitions.remove(0);
    if fetched.error_code == 0 { Ok(fetched.records.unwrap_or_default().into()) } else { Err(fetched.error_code) }
}
