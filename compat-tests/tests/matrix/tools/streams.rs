//! Tests Kafka Streams at two organisations, and through kills and lost state.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rdkafka::producer::Producer;
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::librdkafka::{self, create_topic, produce, read_all, reader, texts};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::organisations::{ACME_NODES, Organisations};
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::LIMIT;

use super::service;
use super::{Tools, numbers};

/// One application under one name at two organisations, each with its own words and its own counts.
pub fn two_organisations_run_it_with_the_same_names(tools: &Tools, network: &Network) {
    const LINES: &str = "tools-streams-lines";
    const COUNTS: &str = "tools-streams-counts";
    let acme = network.kafka("acme");
    let globex = network.kafka("globex");
    for (broker, line) in [(acme, "to be or not to be"), (globex, "be so kind as to be")] {
        // As the manual of Streams demands, these are there before it starts; its internal topics it makes itself.
        for topic in [LINES, COUNTS] {
            create_topic(broker, topic, 1, &[]).expect("a new topic");
        }
        produce(broker, LINES, &[], &[Record { value: Some(line.into()), ..Record::default() }]);
    }
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("java-tools/WordCount.java");
    tools.run_source(&source, &["tools-streams", LINES, COUNTS, "6", acme, globex]);
    assert_eq!(counts(acme, COUNTS), "be=2 not=1 or=1 to=2");
    assert_eq!(counts(globex, COUNTS), "as=1 be=2 kind=1 so=1 to=1");
}

pub fn counts_exactly_through_kills_and_lost_state(tools: &Tools, _: &Network) {
    const WORDS: [&str; 4] = ["sent", "retrieved", "received", "committed"];
    /// Streams has work in flight at each kill, and its backlog stays small.
    const LINES_AHEAD_MAX: usize = 20;
    let organisations = Organisations::with_three_nodes_at_acme();
    let mut nodes = organisations.start();
    let acme = organisations.brokers("acme");
    let globex = organisations.kafka("globex");
    for topic in ["lines", "counts"] {
        create_topic(&acme, topic, 2, &[]).expect("a new topic");
    }
    let state = organisations.path().join("state");
    // A static member takes its predecessor's place without waiting for the end of that one's session.
    // At the default commit interval of 100 ms, a busy machine gets through only a few records per transaction.
    let settings = format!(
        "application.id=words\nbootstrap.servers={acme}\nstate.dir={}\ngroup.instance.id=only\ncommit.interval.ms=1000\n",
        state.display()
    );
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/java-tools/ExactWordCount.java");
    let start = || service::start(tools, source, organisations.path(), "streams", &settings);

    let producer = librdkafka::producer(&acme, &[("enable.idempotence", "true")]);
    let partner = reader(&globex, "counts", &[0, 1]);
    let mut sent = 0;
    let mut counts_seen = 0;
    let mut counts_on = |streams: &mut BackgroundProcess, when: &str| {
        let before = sent;
        streams.wait_for(&format!("Streams counts new lines {when}"), |_| {
            while let Some(polled) = partner.poll(Duration::from_millis(10)) {
                counts_seen += usize::from(polled.is_ok());
            }
            if sent < counts_seen / WORDS.len() + LINES_AHEAD_MAX {
                let partition = i32::from(sent % 2 == 1);
                let value = Some(WORDS.join(" ").into());
                librdkafka::send(&producer, "lines", sent, &Record { partition, value, ..Record::default() });
                sent += 1;
            }
            (counts_seen > before * WORDS.len()).then_some(())
        });
    };
    let mut streams = start();
    counts_on(&mut streams, "at first");
    for name in ACME_NODES {
        organisations.kill_and_restart(&mut nodes, &[name]);
        counts_on(&mut streams, &format!("after the kill of {name}"));
    }
    drop(streams);
    // The transactional id goes with the state, so only its time-out ends the open transaction.
    fs::remove_dir_all(&state).expect("the state stores");
    let mut streams = start();
    counts_on(&mut streams, "after its state was lost");

    producer.flush(LIMIT).expect("all lines delivered");
    assert_eq!(producer.context().failures(), []);
    for broker in [&acme, &globex] {
        let read = read_all(broker, "counts", &[0, 1], sent * WORDS.len());
        for word in WORDS {
            let of_word: Vec<_> = read.iter().filter(|read| read.record.key == Some(word.into())).cloned().collect();
            assert_eq!(texts(&of_word), numbers(1..sent + 1), "the counts of '{word}' at {broker}");
        }
    }
}

/// The last count of each word.
pub fn counts(broker: &str, topic: &str) -> String {
    let text = |bytes: Option<Vec<u8>>| String::from_utf8(bytes.expect("no null")).expect("text");
    let read = read_all(broker, topic, &[0], 6).into_iter();
    let last: BTreeMap<_, _> = read.map(|read| (text(read.record.key), text(read.record.value))).collect();
    last.iter().map(|(word, count)| format!("{word}={count}")).collect::<Vec<_>>().join(" ")
}
