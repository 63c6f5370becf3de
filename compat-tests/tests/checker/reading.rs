//! A consumer with `read_committed` that stays with one node. A real client would go to the partition's leader.

use std::collections::BTreeSet;
use std::io::Read;
use std::time::{Duration, Instant};

use lz4_flex::frame::FrameDecoder;
use waybill_checker::history::Seen;
use waybill_compat_tests::wire::{
    Fetched, Fields, Wire, api, committed_fetch_request, fetched_partition, request, split,
};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const CODEC: i16 = 7;
const LZ4: i16 = 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;

/// Reads a partition to its end, which is at least `end`. Returns the records and the log start, or why it got no further in time.
pub fn read(
    broker: &str,
    topic: &str,
    partition: i32,
    end: i64,
    deadline: Instant,
) -> Result<(Vec<Seen>, i64), String> {
    let mut wire = Wire::connect(broker);
    let mut seen = Vec::new();
    let mut next = 0;
    loop {
        wire.send(&committed_fetch_request(1, (topic, partition, next), 200));
        let answer = fetched_partition(&wire.receive().ok_or("the connection was closed")?);
        let before = next;
        match answer.error {
            0 => next = next.max(take(&answer, partition, next, &mut seen)),
            OFFSET_OUT_OF_RANGE => next = next.max(list_start(broker, topic, partition).unwrap_or(next)),
            _ => {}
        }
        if answer.error == 0 && next >= answer.high_watermark.max(end) {
            return Ok((seen, answer.log_start));
        }
        if next == before {
            if Instant::now() > deadline {
                return Err(format!(
                    "stuck at offset {next} of {} with error {}",
                    answer.high_watermark.max(end),
                    answer.error
                ));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// ListOffsets, version 1, for the earliest offset.
fn list_start(broker: &str, topic: &str, partition: i32) -> Option<i64> {
    let one = 1_i32.to_be_bytes();
    let name = [&(topic.len() as i16).to_be_bytes(), topic.as_bytes()].concat();
    let body =
        [&(-1_i32).to_be_bytes(), &one, &name[..], &one, &partition.to_be_bytes(), &(-2_i64).to_be_bytes()].concat();
    let response = Wire::ask(broker, &request(api::LIST_OFFSETS, 1, 1, &body));
    let mut fields = Fields(&response[4 + 4 + name.len() + 4 + 4..]);
    let error = fields.i16();
    let _timestamp = fields.i64();
    let offset = fields.i64();
    (error == 0).then_some(offset)
}

/// Adds the committed records from offset `from` on, and returns the offset after the last batch.
fn take(answer: &Fetched, partition: i32, from: i64, seen: &mut Vec<Seen>) -> i64 {
    let mut next = from;
    let mut waiting = answer.aborted.clone();
    let mut aborting = BTreeSet::new();
    for batch in split(&answer.batches) {
        let base = Fields(batch).i64();
        let attributes = Fields(&batch[21..]).i16();
        let producer = Fields(&batch[43..]).i64();
        next = base + i64::from(Fields(&batch[23..]).i32()) + 1;
        aborting.extend(waiting.extract_if(.., |(_, first)| *first < next).map(|(producer, _)| producer));
        if attributes & CONTROL != 0 {
            aborting.remove(&producer);
        } else if attributes & TRANSACTIONAL == 0 || !aborting.contains(&producer) {
            seen.extend(records(batch, partition).into_iter().filter(|record| record.offset >= from));
        }
    }
    next
}

/// The records of one batch.
pub fn records(batch: &[u8], partition: i32) -> Vec<Seen> {
    let base = Fields(batch).i64();
    let codec = Fields(&batch[21..]).i16() & CODEC;
    let mut plain = Vec::new();
    if codec == LZ4 {
        FrameDecoder::new(&batch[61..]).read_to_end(&mut plain).expect("an LZ4 frame");
    }
    let mut fields = Fields(if codec == 0 { &batch[61..] } else { &plain });
    let records = (0..Fields(&batch[57..]).i32()).map(|_| record(&mut fields));
    records.map(|(delta, number)| Seen { partition, offset: base + delta, number }).collect()
}

/// The offset delta, and the number in the only header.
fn record(fields: &mut Fields<'_>) -> (i64, usize) {
    let _length = fields.varint();
    let _attributes = fields.take(1);
    let _time = fields.varint();
    let delta = fields.varint();
    let bytes = |fields: &mut Fields<'_>| {
        let length = fields.varint().max(0);
        String::from_utf8_lossy(fields.take(length as usize)).into_owned()
    };
    let _key = bytes(fields);
    let value = bytes(fields);
    let _headers = fields.varint();
    let _name = bytes(fields);
    let number = bytes(fields);
    assert!(value.is_empty() || value.ends_with(&format!("-{number}-end")), "record {number} has the value {value}");
    (delta, number.parse().expect("a number"))
}
