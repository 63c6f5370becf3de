//! Tests that consumers read past the gaps that compaction and erasure leave in a partition.

use waybill_compat_tests::client::Client;
use waybill_compat_tests::kcat::{kcat, read_all};
use waybill_compat_tests::librdkafka::{COMPACTED_AT_ONCE, alter_topic};
use waybill_compat_tests::operator;
use waybill_compat_tests::records::Read;
use waybill_compat_tests::wait::{LIMIT, eventually};

use crate::matrix::door::Door;
use crate::matrix::round_trip::{CODECS, consume};
use crate::matrix::shared::Partners;

/// All clients read the same topic.
const TOPIC: &str = "gaps";

pub fn gaps_are_passed(client: &Client, partners: &Partners) {
    what_is_left_is_read(partners, |count| consume(client, &Door::plain(partners, "globex"), TOPIC, count));
}

pub fn kcat_passes_gaps(partners: &Partners) {
    what_is_left_is_read(partners, |_| read_all(partners.kafka("globex"), TOPIC).expect("the topic"));
}

/// `read` is told how many records there are.
fn what_is_left_is_read(partners: &Partners, read: impl FnOnce(usize) -> Vec<Read>) {
    let left = partners.left_by_gaps.get_or_init(|| make_gaps(partners));
    let mut read = read(left.len());
    read.sort_by_key(|read| read.record.partition);
    assert_eq!(places(&read), places(left));
    assert!(read == *left, "the records are not as they were sent");
}

fn places(read: &[Read]) -> Vec<(i32, i64)> {
    read.iter().map(|read| (read.record.partition, read.offset)).collect()
}

/// Returns the records that are left.
fn make_gaps(partners: &Partners) -> Vec<Read> {
    let acme = partners.kafka("acme");
    partners.share(TOPIC, 3, &[]);
    let send = |partition: i32, codec, keys: &[&str]| {
        let lines: String = keys.iter().map(|key| format!("{key}:{}\n", key.repeat(200))).collect();
        let call = format!("-b {acme} -P -t {TOPIC} -p {partition} -K: -z {codec} -X linger.ms=100");
        kcat(&call.split(' ').collect::<Vec<_>>(), lines.as_bytes());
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
    let sent = read_all(acme, TOPIC).expect("the topic");
    alter_topic(acme, TOPIC, &COMPACTED_AT_ONCE);
    for (partition, offsets) in [(1, "0-1"), (1, "3-4"), (1, "6"), (2, "1"), (2, "3-4")] {
        operator::erase(partners.http("acme"), TOPIC, partition, offsets);
    }
    let last_old = sent.iter().rfind(|read| read.record.partition == 0).expect("records").offset;
    let is_left = |read: &Read| {
        read.record
            .key
            .as_ref()
            .is_some_and(|key| !key.starts_with(b"erased") && (key != b"old" || read.offset == last_old))
    };
    let left: Vec<_> = sent.into_iter().filter(is_left).collect();
    eventually("the partner has replaced its copies", LIMIT, || {
        (read_all(partners.kafka("globex"), TOPIC)?.len() == left.len()).then_some(())
    });
    left
}
