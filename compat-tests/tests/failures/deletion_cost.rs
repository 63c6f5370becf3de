//! Pins how many bytes the nodes write to get rid of records, at two sizes.
//!
//! All partitions share a store's segments. A store that copies its segments for each partition writes with the square
//! of the size, and fails here already at the smaller one.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use rdkafka::producer::Producer;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{Record, alter_topic, create_topic, delete_topic, producer, send};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, process, turn};
use waybill_test_servers::s3::{BUCKET, S3};

const TOPICS: [&str; 3] = ["erased", "expired", "deleted"];
const BATCHES_PER_PARTITION: i32 = 6;
const BATCH_BYTES: u64 = 100_000;
/// The nodes' answers count as written bytes too, so we ask rarely.
const ASK_EVERY: Duration = Duration::from_secs(1);

#[test]
#[ignore = "slow: takes several processor seconds"]
fn on_a_disk_the_bytes_written_grow_with_the_bytes_removed() {
    // Each removed byte is overwritten once, and gives the right to copy one live byte.
    [15, 60].into_iter().for_each(|partitions| remove_three_topics(partitions, None, 3));
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn in_a_bucket_the_bytes_written_grow_with_the_bytes_removed() {
    // The erasure copies the other two topics once: to the disk, and from there to the bucket. It overwrites what has
    // not left the disk yet.
    [15, 60].into_iter().for_each(|partitions| remove_three_topics(partitions, Some(&S3::start()), 8));
}

/// Removes each topic in its own way, and expects no node to write more than `factor` times what the topic held.
fn remove_three_topics(partitions: i32, bucket: Option<&S3>, factor: u64) {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    let config = globex.path("node/node.toml");
    let store = bucket.map_or("disk".into(), |_| format!("s3://{BUCKET}/globex"));
    let settings = format!("log.retention.check.interval.ms = 1000\npayload.store = '{store}'\n");
    fs::write(&config, settings + &fs::read_to_string(&config).unwrap()).unwrap();
    globex.variables.extend(bucket.into_iter().flat_map(S3::variables));
    globex.terminate();
    globex.start();
    fill(&globex, partitions);
    let topic_bytes = (partitions * BATCHES_PER_PARTITION) as u64 * BATCH_BYTES;
    let nodes = [&acme, &globex];
    let mut written = settle(nodes, 3 * topic_bytes);

    for (topic, topics_left) in TOPICS.into_iter().zip([2, 1, 0]) {
        match topic {
            "erased" => erase(&globex, topic, partitions),
            "expired" => alter_topic(&globex.kafka(), topic, &[("retention.ms", "1")]),
            _ => _ = delete_topic(&globex.kafka(), topic).unwrap(),
        }
        let before = std::mem::replace(&mut written, settle(nodes, topics_left * topic_bytes));
        let cost = [0, 1].map(|node| written[node] - before[node]);
        println!("{topic}: {topic_bytes} bytes in {partitions} partitions cost acme and globex {cost:?}");
        assert!(cost.iter().all(|cost| *cost <= factor * topic_bytes), "{topic}: {cost:?} for {topic_bytes} bytes");
    }
}

/// Writes to all partitions of all topics in turn, so that every segment has batches of each.
fn fill(owner: &Machine, partitions: i32) {
    for topic in TOPICS {
        owner.says(&format!("access grant acme {topic}"));
        create_topic(&owner.kafka(), topic, partitions, &[("file.delete.delay.ms", "0")]).unwrap();
    }
    let producer = producer(&owner.kafka(), &[]);
    let mut numbers = 0..;
    for _ in 0..BATCHES_PER_PARTITION {
        for partition in 0..partitions {
            let value = Some(vec![b'x'; BATCH_BYTES as usize]);
            let record = Record { partition, value, timestamp_ms: 1, ..Record::default() };
            TOPICS.iter().zip(&mut numbers).for_each(|(topic, number)| send(&producer, topic, number, &record));
        }
        producer.flush(LIMIT).unwrap();
    }
    assert_eq!(producer.context().failures(), []);
}

/// Erases the partitions one after another, and waits until both organisations have confirmed that.
fn erase(owner: &Machine, topic: &str, partitions: i32) {
    let last = BATCHES_PER_PARTITION - 1;
    for partition in 0..partitions {
        owner.says(&format!("payload erase {topic} --partition {partition} --offsets 0-{last} --reason asked"));
    }
    eventually("all erasures are confirmed", 2 * LIMIT, || {
        sleep(ASK_EVERY);
        let status = owner.says(&format!("payload erase {topic} --status --json"));
        (status.matches(r#""destroyed""#).count() == 2 * partitions as usize).then_some(())
    });
}

/// Waits until both nodes store this many bytes and have stopped writing, and returns how much each has written.
fn settle(nodes: [&Machine; 2], stored_bytes: u64) -> [u64; 2] {
    for node in nodes {
        eventually(&format!("the node stores {stored_bytes} bytes"), 2 * LIMIT, || {
            sleep(ASK_EVERY);
            let stored = http::metric(&node.http(), "waybill_connector_stored_bytes")? as u64;
            (stored_bytes..=stored_bytes + stored_bytes / 100).contains(&stored).then_some(())
        });
    }
    let written = || nodes.map(|node| process::bytes_passed_to_write(node.node().pid()));
    eventually("the nodes have stopped writing", LIMIT, || {
        let before = written();
        // This is longer than the partitions wait for each other before they destroy anything in a bucket.
        sleep(Duration::from_secs(4));
        Some(written()).filter(|after| (0..2).all(|node| after[node] - before[node] < 5 * BATCH_BYTES))
    })
}
