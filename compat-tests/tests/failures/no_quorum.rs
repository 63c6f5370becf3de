//! Tests that a partition without a quorum does not hold up a real producer's other partitions.

use std::time::Duration;

use super::health::readyz;
use rdkafka::producer::Producer;
use waybill_compat_tests::librdkafka::{self, create_topic_on, read_all, send, text, texts};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{self, produce_batch, record_batch};

const NOT_ENOUGH_REPLICAS: i16 = 19;
const REQUEST_TIMED_OUT: i16 = 7;

#[test]
fn producers_are_answered_and_go_on_with_healthy_partitions() {
    let names = ["acme", "globex", "notary", "observer", "initech"];
    let organisations = Organisations::with_nodes(&names.map(|name| (name, name)));
    let mut nodes = organisations.start();
    let acme = organisations.kafka("acme");
    let number = |name| organisations.number(name) as i32;
    // Two nodes will go: both are replicas of one topic, and one of the other.
    for (topic, replicas) in
        [("stuck", ["acme", "globex", "notary", "observer"]), ("healthy", ["acme", "globex", "notary", "initech"])]
    {
        create_topic_on(&acme, topic, &replicas.map(number), &[]).expect("a new topic");
    }
    let producer = librdkafka::producer(&acme, &[("enable.idempotence", "true")]);
    let send_to_both = |round: usize| {
        send(&producer, "stuck", 2 * round, &text(&round.to_string()));
        send(&producer, "healthy", 2 * round + 1, &text(&round.to_string()));
    };
    send_to_both(0);
    producer.flush(LIMIT).expect("all replicas are there");

    take(&mut nodes, "notary").kill();
    let hanging = take(&mut nodes, "observer");
    hanging.hang();
    // The link to a node that hangs is still up, so this batch is taken. The answer does not wait for its time-out of
    // 30 s.
    let raw = || produce_batch(&acme, "stuck", 0, &record_batch(wire::Producer::NONE, &["raw"])).0;
    let first = raw();
    assert!([REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS].contains(&first), "{first}");
    assert_eq!(raw(), NOT_ENOUGH_REPLICAS);
    readyz(&organisations, "acme", 200, "1 partition cannot be written");
    let metadata = |topic| producer.client().fetch_metadata(Some(topic), LIMIT).expect("an answer");
    for (topic, in_sync) in [("stuck", 0), ("healthy", 3)] {
        let metadata = metadata(topic);
        let partition = &metadata.topics()[0].partitions()[0];
        assert_eq!((partition.leader(), partition.error(), partition.isr().len()), (number("acme"), None, in_sync));
    }
    assert_eq!(texts(&read_all(&acme, "stuck", &[0], 1)), ["0"], "reading goes on");
    for round in 1..20 {
        send_to_both(round);
        eventually("the healthy partition acknowledges", Duration::from_secs(25), || {
            producer.poll(Duration::ZERO);
            producer.context().offset(2 * round + 1)
        });
    }

    hanging.wake();
    producer.flush(LIMIT).expect("the quorum is back");
    assert_eq!(producer.context().failures(), []);
    let mut read = texts(&read_all(&acme, "stuck", &[0], 20));
    read.retain(|value| value != "raw");
    assert_eq!(read, (0..20).map(|round| round.to_string()).collect::<Vec<_>>());
}
