//! Reads a partition with `read_committed` from one chosen node.
//!
//! A real client would not do, since it would go to the partition's leader.

use std::time::{Duration, Instant};

use kafka_protocol::records::Record;
use waybill_checker::history::Seen;
use waybill_compat_tests::wire::{self, FETCH_VERSION, fetch_request, fetched_partition};
use waybill_test_wire::requests::{EARLIEST, READ_COMMITTED, list_offsets_request};
use waybill_test_wire::{Client, batches};

const OFFSET_OUT_OF_RANGE: i16 = 1;

/// Reads a partition to its end, which is at least `end`. Returns the records and the log start, or why it got no
/// further in time.
pub fn read(
    broker: &str,
    topic: &str,
    partition: i32,
    end: i64,
    deadline: Instant,
) -> Result<(Vec<Seen>, i64), String> {
    let mut client = Client::connect(broker);
    let mut seen = Vec::new();
    let mut next = 0;
    loop {
        let request = fetch_request(topic, partition, next, 200).with_isolation_level(READ_COMMITTED);
        let response = client.try_ask(FETCH_VERSION, &request).map_err(|error| format!("no answer: {error}"))?;
        let answer = fetched_partition(&response);
        let before = next;
        match answer.error_code {
            0 => {
                let committed = batches::committed(answer, next);
                seen.extend(committed.records.iter().map(|record| identify(record, partition)));
                next = next.max(committed.next_offset);
            }
            OFFSET_OUT_OF_RANGE => next = next.max(list_start(broker, topic, partition).unwrap_or(next)),
            _ => {}
        }
        if answer.error_code == 0 && next >= answer.high_watermark.max(end) {
            return Ok((seen, answer.log_start_offset));
        }
        if next == before {
            if Instant::now() > deadline {
                return Err(format!(
                    "stuck at offset {next} of {} with error {}",
                    answer.high_watermark.max(end),
                    answer.error_code
                ));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Returns the partition's log start offset, or `None` if the node answers with an error.
fn list_start(broker: &str, topic: &str, partition: i32) -> Option<i64> {
    let response = wire::ask(broker, 1, &list_offsets_request(topic, partition, EARLIEST));
    let answer = &response.topics[0].partitions[0];
    (answer.error_code == 0).then_some(answer.offset)
}

/// Recognises one of the checker's records by the number in its only header, and checks that its value agrees.
pub fn identify(record: &Record, partition: i32) -> Seen {
    let header = record.headers.values().flatten().next().expect("a header");
    let number = String::from_utf8_lossy(header);
    let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
    assert!(value.is_empty() || value.ends_with(&format!("-{number}-end")), "record {number} has the value {value}");
    Seen { partition, offset: record.offset, number: number.parse().expect("a number") }
}
