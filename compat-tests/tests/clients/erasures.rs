//! Tests that records which a topic's owner erases are gone everywhere, and that consumers continue past them.

use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::producer::Producer;
use rdkafka::{Offset, TopicPartitionList};
use waybill_compat_tests::librdkafka::{self, Record, produce_texts, read_all, texts};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::set_read_acl;
use waybill_compat_tests::{http, transactions};

const READERS: [&str; 2] = ["acme", "globex"];

fn erase<'a>(offsets: &'a str, reason: &'a str) -> [&'a str; 10] {
    ["payload", "erase", "--topic", "orders", "--partition", "0", "--offsets", offsets, "--reason", reason]
}

fn only_the_others_are_read(network: &Network) {
    for reader in READERS {
        let broker = network.kafka(reader);
        eventually("nobody gets what is erased", LIMIT, || {
            (texts(&read_all(broker, "orders", &[0], 2)) == ["one", "four"]).then_some(())
        });
        let consumer = librdkafka::reader(broker, "orders", &[]);
        let mut erased = TopicPartitionList::new();
        erased.add_partition_offset("orders", 0, Offset::Offset(2)).expect("an offset");
        consumer.assign(&erased).expect("an assignment");
        let next = eventually("a consumer goes on from an erased offset", LIMIT, || {
            Some(librdkafka::owned(&consumer.poll(Duration::from_millis(100))?.expect("no error")))
        });
        assert_eq!(texts(&[next]), ["four"]);
    }
}

/// The erasure's status, once both have said that they have no copies.
fn confirmed(network: &Network) -> String {
    confirmed_by(network, "orders", &READERS)
}

fn confirmed_by(network: &Network, topic: &str, organisations: &[&str]) -> String {
    let status = ["payload", "erase", "--topic", topic, "--status", "--node", network.http("globex")];
    let has_answered = |status: &str, org| status.contains(&format!("{org} has destroyed its copies"));
    eventually("all have answered", LIMIT, || {
        let status = network.ask(&status).expect_success("payload erase --status").text();
        organisations.iter().all(|org| has_answered(&status, org)).then_some(status)
    })
}

#[test]
fn what_the_owner_erases_is_gone_for_everybody() {
    let data = Data::new();
    let network = data.start();
    // Each is a batch of its own.
    for word in ["one", "two", "three", "four"] {
        produce_texts(network.kafka("acme"), "orders", &[word]);
    }
    assert_eq!(read_all(network.kafka("globex"), "orders", &[0], 4).len(), 4);

    let partner = network.http("globex");
    let refused = network.ask(&[&erase("1-2", "asked for")[..], &["--node", partner]].concat());
    assert!(!refused.status.success() && refused.stderr.contains("acme's"), "{}", refused.stderr);
    network.ask(&erase("1-2", "asked for")).expect_success("payload erase");
    only_the_others_are_read(&network);
    for (offsets, reason, said) in
        [("2", "again", "erased already"), ("9", "?", "from 0 up to 4"), ("0", " ", "a reason")]
    {
        let refused = network.ask(&erase(offsets, reason));
        assert!(!refused.status.success() && refused.stderr.contains(said), "{}", refused.stderr);
    }
    network.terminate();

    let network = data.start();
    only_the_others_are_read(&network);
    let status = confirmed(&network);
    assert!(status.contains("1-2") && status.contains("asked for"), "{status}");
    let (_, receipt) = http::get(network.http("globex"), "/v1/receipts/orders/0/1").expect("a receipt");
    assert!(receipt.contains("\nerased acme\n") && receipt.contains("\ndestroyed globex\n"), "{receipt}");
    network.terminate();
}

#[test]
fn an_erasure_across_a_transactions_marker_is_confirmed() {
    let data = Data::new();
    let network = data.start();
    let producer = librdkafka::producer(network.kafka("acme"), &[("transactional.id", "shop"), ("linger.ms", "1000")]);
    transactions::retrying(|limit| producer.init_transactions(limit)).expect("a producer id");
    // Two batches of two records, each with its marker behind it.
    for words in [[(0, "one"), (1, "two")], [(2, "three"), (3, "four")]] {
        producer.begin_transaction().expect("no open transaction");
        for (number, word) in words {
            librdkafka::send(&producer, "orders", number, &Record { value: Some(word.into()), ..Record::default() });
        }
        transactions::commit(&producer);
    }
    assert_eq!(read_all(network.kafka("globex"), "orders", &[0], 4).len(), 4);
    network.ask(&erase("1-3", "asked for")).expect_success("payload erase");
    confirmed(&network);
    only_the_others_are_read(&network);
    network.terminate();
}

#[test]
fn a_partner_that_may_read_only_after_an_erasure_confirms_it_too() {
    let data = Data::new();
    let network = data.start();
    // `default.readers` leaves such names out.
    let acme = network.kafka("acme");
    let topic = "_orders";
    librdkafka::produce_together(acme, topic, &[], &["one", "two", "three", "four"].map(librdkafka::text));
    let order = erase("1-2", "asked for").map(|word| if word == "orders" { topic } else { word });
    network.ask(&order).expect_success("payload erase");
    assert!(!confirmed_by(&network, topic, &["acme"]).contains("globex"));

    // Its receipt will cover the whole batch, and so the erased offsets.
    set_read_acl(acme, "Org:globex", topic, true);
    confirmed_by(&network, topic, &READERS);
    assert_eq!(texts(&read_all(network.kafka("globex"), topic, &[0], 2)), ["one", "four"]);
    network.terminate();
}
