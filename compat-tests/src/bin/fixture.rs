//! Creates a data directory that all later versions must be able to open: `just fixture format-4 hub`.
//!
//! It runs the version that `WAYBILL_BIN` names, with real clients. [`joined`] makes the kinds `joined` and `hub`
//! by `init` and `join`. The kind `dev` is a network of `waybill dev`: two organisations send to each other in every
//! codec, ledgers reject invalid entries, and the network is killed twice. [`later`] adds what came with format 2.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::Producer as _;
use waybill_compat_tests::binary;
use waybill_compat_tests::command;
use waybill_compat_tests::fixture::{self, Known, Producer, TRADERS, Topic, joined, later};
use waybill_compat_tests::librdkafka::{
    Record, commit, create_partitions, create_topic, create_topic_on, delete_topic, produce, producer, read_in_group,
    send,
};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::LIMIT;
use waybill_compat_tests::wire::{codecs, fetch_batches};

const IDEMPOTENT: (&str, &str) = ("enable.idempotence", "true");

/// Organisation, name and password.
const USERS: [(&str, &str, &str); 2] = [("acme", "alice", "open sesame"), ("globex", "bob", "bob's own")];

/// Each time the producer sends three batches, one after the other: replicas agree on a checkpoint after 128 blocks.
const ENOUGH_FOR_A_CHECKPOINT: usize = 45;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, kind @ ("dev" | "joined" | "hub")] = arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] else {
        eprintln!("give the fixture's name, and its kind: dev, joined or hub");
        return ExitCode::FAILURE;
    };
    let archive = fixture::archive(name);
    if archive.exists() {
        eprintln!("{} is there already, and stays as it is", archive.display());
        return ExitCode::FAILURE;
    }
    let version = match kind {
        "joined" => joined::store::into_archive(&archive).version,
        "hub" => joined::hub::into_archive(&archive).version,
        _ => {
            let data = Data::new();
            let known = store(&data);
            known.pack(&data, &archive);
            known.version
        }
    };
    println!("what {version} has stored is in {}", archive.display());
    ExitCode::SUCCESS
}

/// Runs a network that stores every kind of data, then kills it.
fn store(data: &Data) -> Known {
    later::found_network(data);
    let network = data.start_secured(&USERS);
    let [acme, globex] = TRADERS.map(|trader| network.kafka(trader));
    let mut topics = vec![
        create(&network, "acme", "orders", 3, &[]),
        create(&network, "globex", "returns", 2, &[]),
        create_for_parties(&network, "acme", "terms"),
        create(&network, "globex", "arrivals", 1, &[("message.timestamp.type", "LogAppendTime")]),
    ];
    assert!(create_partitions(acme, "orders", 5).is_ok());
    topics[0].partitions = 5;
    // Each organisation has names of its own.
    TRADERS.iter().for_each(|trader| _ = create(&network, trader, "namesake", 1, &[]));

    send_in_every_codec(acme, "orders");
    for topic in &topics[1..] {
        for partition in 0..topic.partitions {
            produce(network.kafka(&topic.owner), &topic.name, &[IDEMPOTENT], &every_shape(partition));
        }
    }
    ask_too_much(globex, "returns");
    let mut producer = Producer::begin(globex, "globex", "returns", 1);
    network.kill();

    let network = data.start_secured(&[]);
    let [acme, globex] = TRADERS.map(|trader| network.kafka(trader));
    for _ in 0..ENOUGH_FOR_A_CHECKPOINT {
        producer.go_on(globex);
    }
    let drafts = create(&network, "acme", "drafts", 2, &[]);
    produce(acme, "drafts", &[], &every_shape(1));
    fixture::deliver(&network, &[drafts]);
    assert!(delete_topic(acme, "drafts").is_ok());

    // A member that joins, reads and commits as it leaves; and offsets in the middle, as a tool sets them.
    read_in_group(globex, "audit", "orders", 9, &[]);
    commit(acme, "slow", "returns", &[3, 1]);
    let groups = [("globex", "audit", "orders"), ("acme", "slow", "returns")];
    let followers = topics.iter().map(|topic| (topic.reader(), fixture::FOLLOWER, topic.name.as_str()));
    let owned =
        |(organisation, one, other): (&str, &str, &str)| (organisation.to_owned(), one.to_owned(), other.to_owned());
    let groups = groups.into_iter().chain(followers).map(owned).collect();

    let version = command::run(&mut binary::command(&["--version"]), b"", LIMIT).expect_success("waybill --version");
    let mut known = Known {
        version: version.text().trim().to_owned(),
        killed_unix_s: now_unix_s(),
        topics,
        later_topics: Vec::new(),
        deleted: vec!["drafts".to_owned()],
        groups,
        users: USERS.map(owned).into(),
        producer,
        receipts: Vec::new(),
        seen: Default::default(),
    };
    fixture::deliver(&network, &known.topics);
    for (topic, partition, offset) in [("orders", 0, 1), ("orders", 4, 0), ("returns", 1, 40), ("terms", 0, 2)] {
        known.add_receipt(&network, data, topic, partition, offset, &["sent", "retrieved", "received", "committed"]);
    }
    later::store(&network, data, &mut known);
    known.take_down(&network);
    network.kill();
    known.killed_unix_s = now_unix_s();
    known
}

fn now_unix_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs()
}

fn create(network: &Network, owner: &str, name: &str, partitions: i32, settings: &[(&str, &str)]) -> Topic {
    assert_eq!(create_topic(network.kafka(owner), name, partitions, settings), Ok(name.into()));
    Topic { name: name.into(), owner: owner.into(), partitions, for_parties: false }
}

/// Replicas see a topic too, so this one has a single replica at acme, and the witnesses do not see it.
fn create_for_parties(network: &Network, owner: &str, name: &str) -> Topic {
    let settings = [("waybill.visibility", "parties")];
    assert_eq!(create_topic_on(network.kafka(owner), name, &[1], &settings), Ok(name.into()));
    Topic { name: name.into(), owner: owner.into(), partitions: 1, for_parties: true }
}

/// Each partition's batches are compressed in another way.
fn send_in_every_codec(broker: &str, topic: &str) {
    for (partition, codec) in (0_i32..).zip(["none", "gzip", "snappy", "lz4", "zstd"]) {
        produce(broker, topic, &[("compression.codec", codec), IDEMPOTENT], &every_shape(partition));
        let used = codecs(&fetch_batches(broker, topic, partition, 0).expect("the batches"));
        let number = u8::try_from(partition).expect("a codec's number");
        assert!(used.contains(&number), "{codec} was asked for, and the batches carry {used:?}");
    }
}

/// Sends a record dated two days ahead, which the ledger rejects.
fn ask_too_much(broker: &str, topic: &str) {
    let producer = producer(broker, &[]);
    let later = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() + 2 * 24 * 3_600_000;
    let record = Record { timestamp_ms: i64::try_from(later).expect("a time"), ..every_shape(0).remove(0) };
    send(&producer, topic, 0, &record);
    producer.flush(LIMIT).expect("an answer");
    let refusal = KafkaError::MessageProduction(RDKafkaErrorCode::InvalidTimestamp);
    assert_eq!(producer.context().failures(), [(0, refusal)]);
}

/// Records with and without each of their parts.
fn every_shape(partition: i32) -> Vec<Record> {
    let header = |name: &str, value: Option<&str>| (name.to_owned(), value.map(|value| value.as_bytes().to_vec()));
    let record = |number: i64, key: Option<&[u8]>, value: Option<&[u8]>| Record {
        partition,
        key: key.map(<[u8]>::to_vec),
        value: value.map(<[u8]>::to_vec),
        headers: Vec::new(),
        timestamp_ms: 1_700_000_000_000 + number,
    };
    let every_byte: Vec<u8> = (0..=255).collect();
    let mut records = vec![
        record(0, Some(b"key"), Some(b"value")),
        record(1, None, Some(b"no key")),
        record(2, Some(b"no value"), None),
        record(3, Some(b""), Some(b"")),
        record(4, Some(&every_byte), Some(&every_byte)),
        record(5, Some(b"long"), Some(long("waybill").as_bytes())),
    ];
    records[1].headers = vec![
        header("trace", Some("first")),
        header("trace", Some("second of the same name")),
        header("empty", Some("")),
        header("null", None),
    ];
    records
}

/// A line that every codec makes shorter.
fn long(word: &str) -> String {
    format!("{}\n", format!("{word} after the other; ").repeat(100))
}
