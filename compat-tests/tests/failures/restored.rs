//! Payloads come back from a backup that was made by hand.

use std::fs;

use waybill_compat_tests::librdkafka::{Record, create_topic, produce, read_all, texts};
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, operator};

use crate::failures::forgetting::Story;

const COUNT: usize = 300;

/// A node with another number and other keys gets the payloads, and the others get from it what they had not fetched.
#[test]
fn what_a_lost_node_has_sent_is_served_by_the_one_that_gets_its_payloads() {
    let organisations = Organisations::with_latecomers(&[("acme-2", "acme")]);
    let mut nodes = organisations.start();
    let record = |number: usize| Record { value: Some(number.to_string().into_bytes()), ..Record::default() };
    let numbers = |count: usize| (0..count).map(|number| number.to_string()).collect::<Vec<_>>();
    create_topic(&organisations.kafka("acme"), "orders", 1, &[]).expect("a new topic");
    let records: Vec<Record> = (0..COUNT).map(record).collect();
    produce(&organisations.kafka("acme"), "orders", &[("enable.idempotence", "true")], &records);

    take(&mut nodes, "acme").terminate();
    let lost = organisations.data("acme");
    let restored = organisations.data("acme-2");
    fs::create_dir_all(&restored).expect("a new disk");
    fs::rename(lost.join("outbox"), restored.join("outbox")).expect("the backup");
    fs::remove_dir_all(&lost).expect("the old disk");
    organisations.dismiss("acme");
    organisations.join("acme-2", &[]);
    nodes.push(organisations.spawn("acme-2"));
    nodes[3].wait_until_open();

    // What was pulled before does not count.
    take(&mut nodes, "globex").terminate();
    fs::remove_dir_all(organisations.data("globex").join("inbox")).expect("what it has pulled");
    nodes.push(organisations.spawn("globex"));
    nodes[3].wait_until_open();
    for organisation in ["globex", "acme"] {
        let read = read_all(&organisations.kafka(organisation), "orders", &[0], COUNT);
        assert_eq!(texts(&read), numbers(COUNT), "{organisation}");
    }
    produce(&organisations.kafka("acme"), "orders", &[("enable.idempotence", "true")], &[record(COUNT)]);
    assert_eq!(texts(&read_all(&organisations.kafka("globex"), "orders", &[0], COUNT + 1)), numbers(COUNT + 1));
    nodes.into_iter().for_each(|node| node.terminate());
}

#[test]
fn a_rewrite_whose_key_is_lost_is_made_again_although_the_search_for_the_key_is_slow() {
    let organisations = Organisations::new();
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    let sealed = [("waybill.sealing", "key-on-pull")];
    create_topic(&organisations.kafka("acme"), "patients", 1, &sealed).expect("a new topic");
    story.send("acme", "patients", "a=erased b=kept");
    story.receipt_says("acme", "patients", 0, "received globex");

    let (data, backup) = (organisations.data("acme"), organisations.path().join("backup"));
    take(&mut story.nodes, "acme").terminate();
    disk::copy(&data, &backup);
    story.nodes.push(organisations.spawn("acme"));
    story.nodes.iter().for_each(|node| node.wait_until_open());
    operator::erase(&organisations.http("acme"), "patients", 0, "0");
    story.receipt_says("acme", "patients", 0, "destroyed globex");

    // Globex gives the rewritten payload back, but keeps acme waiting for its key.
    take(&mut story.nodes, "globex").terminate();
    organisations.misbehave("globex", "delay-keys");
    story.nodes.push(organisations.spawn_corruptible("globex"));
    story.nodes.iter().for_each(|node| node.wait_until_open());
    take(&mut story.nodes, "acme").terminate();
    for store in ["outbox", "data-keys"] {
        fs::remove_dir_all(data.join(store)).expect("a store");
        fs::rename(backup.join(store), data.join(store)).expect("its backup");
    }
    story.nodes.push(organisations.spawn("acme"));
    story.nodes.iter().for_each(|node| node.wait_until_open());

    // The scrub finds the batch, and on a busy machine it rests for long.
    eventually("acme rewrites its earlier payload", 3 * LIMIT, || {
        (story.metric("acme", "waybill_cleaner_rewritten_batches_total") > 0.0).then_some(())
    });
    for reader in ["acme", "globex"] {
        story.reads(reader, "patients", "1:b=kept");
    }
}
