//! Consumers pass what compaction and erasure have taken out of a partition.

use std::sync::OnceLock;

use waybill_compat_tests::client::Client;
use waybill_compat_tests::librdkafka::{COMPACTED_AT_ONCE, create_shared_topic, keyed, produce_together, read_all};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::records::{Read, Record};
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::door::Door;
use crate::round_trip::{CODECS, consume};

/// All clients read the same topic.
const TOPIC: &str = "gaps";

pub fn gaps_are_passed(client: &Client, network: &Network<'_>) {
    static LEFT: OnceLock<Vec<Read>> = OnceLock::new();
    let left = LEFT.get_or_init(|| make_gaps(network));
    let mut read = consume(client, &Door::plain(network, "globex"), TOPIC, left.len());
    read.sort_by_key(|read| read.record.partition);
    assert_eq!(places(&read), places(left));
    assert!(read == *left, "the records are not as they were sent");
}

fn places(read: &[Read]) -> Vec<(i32, i64)> {
    read.iter().map(|read| (read.record.partition, read.offset)).collect()
}

/// Returns the records that are left.
fn make_gaps(network: &Network<'_>) -> Vec<Read> {
    let acme = network.kafka("acme");
    create_shared_topic(acme, TOPIC, 3, &COMPACTED_AT_ONCE);
    let mut sent: [Vec<Record>; 3] = Default::default();
    let mut send = |partition: i32, codec, keys: &[&str]| {
        let batch: Vec<_> = keys.iter().map(|key| Record { partition, ..keyed(key, Some(&key.repeat(200))) }).collect();
        produce_together(acme, TOPIC, &[("compression.codec", codec)], &batch);
        sent[partition as usize].extend(batch);
    };
    // With each codec an empty batch, and one that lacks its first, a middle and its last record.
    for codec in CODECS {
        send(0, codec, &["old", "old"]);
        send(0, codec, &["old", &format!("{codec}-1"), "old", &format!("{codec}-2"), "old"]);
    }
    send(0, "none", &["old"]);
    // Erased batches at the beginning, in the middle and at the end; then erased records.
    for keys in [&["erased-1", "erased-2"][..], &["a"], &["erased-3"], &["erased-4"], &["b"], &["erased-5"]] {
        send(1, "none", keys);
    }
    send(2, "gzip", &["a", "erased-1", "b", "erased-2"]);
    send(2, "none", &["erased-3", "c"]);
    for (partition, offsets) in [("1", "0-1"), ("1", "3-4"), ("1", "6"), ("2", "1"), ("2", "3-4")] {
        let erase = [
            "payload",
            "erase",
            "--topic",
            TOPIC,
            "--partition",
            partition,
            "--offsets",
            offsets,
            "--reason",
            "a test",
        ];
        network.ask(&erase).expect_success("payload erase");
    }
    let last_old = sent[0].len() as i64 - 1;
    let all = sent.into_iter().flat_map(|records| (0..).zip(records).map(|(offset, record)| Read { offset, record }));
    let is_left = |read: &Read| {
        read.record
            .key
            .as_ref()
            .is_some_and(|key| !key.starts_with(b"erased") && (key != b"old" || read.offset == last_old))
    };
    let left: Vec<_> = all.filter(is_left).collect();
    eventually("the partner has replaced its copies", LIMIT, || {
        (read_all(network.kafka("globex"), TOPIC, &[0, 1, 2], left.len()).len() == left.len()).then_some(())
    });
    left
}
