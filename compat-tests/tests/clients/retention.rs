//! Tests how retention treats the batches that a real client writes.

use waybill_compat_tests::librdkafka::{Record, alter_topic, produce, read_all, text, texts};
use waybill_compat_tests::network::Data;
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
fn a_record_without_a_timestamp_is_as_old_as_its_arrival() {
    let data = Data::new();
    let network = data.start();
    let acme = network.kafka("acme");
    for (value, timestamp_ms) in [("from 1970", 1), ("without a time", -1)] {
        produce(acme, "orders", &[], &[Record { timestamp_ms, ..text(value) }]);
    }
    alter_topic(acme, "orders", &[("retention.ms", "604800000")]);
    let left = eventually("the old record is deleted", LIMIT, || {
        Some(texts(&read_all(acme, "orders", &[0], 0))).filter(|left| left.len() < 2)
    });
    assert_eq!(left, ["without a time"]);
    network.terminate();
}
