//! Data stored by an earlier version, and what its users saw.
//!
//! An archive in `compat-tests/fixtures/` holds the data directory of a killed `waybill dev` network, receipts, and
//! `known.json` ([`Known`]). The program `fixture` creates one, and later versions must serve the same data from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use rdkafka::consumer::{BaseConsumer, Consumer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::librdkafka::{self, commit, committed, config};
use crate::network::{Data, Network, ORGANISATIONS};
use crate::records::{self, Read, Record};
use crate::wait::{LIMIT, eventually};
use crate::{binary, command, kcat, wire};

/// Those that have a connector. Each may read the other's topics.
pub const TRADERS: [&str; 2] = ["acme", "globex"];

/// The group with which an organisation confirms that it has read everything that the other one has sent.
pub const FOLLOWER: &str = "follower";

/// When records were made that are sent with a time of their own. A ledger refuses a time that is more than an hour ahead.
const RECORD_TIME_MS: i64 = 1_700_000_000_000;

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

/// The expected contents of a data directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct Known {
    /// The version that has stored it, as it names itself.
    pub version: String,
    /// When its network was killed, in seconds since 1970.
    pub killed_unix_s: u64,
    /// The topics that are there.
    pub topics: Vec<Topic>,
    /// Topics that were deleted. Their stories are still told.
    pub deleted: Vec<String>,
    /// Consumer groups that have committed offsets of a topic: organisation, group, topic.
    pub groups: Vec<(String, String, String)>,
    /// Users: organisation, name, password.
    pub users: Vec<(String, String, String)>,
    /// An idempotent producer that can go on.
    pub producer: Producer,
    /// Deliveries that can be proved.
    pub receipts: Vec<Receipt>,
    /// What each organisation sees, see [`Known::look`].
    pub seen: BTreeMap<String, Value>,
}

/// A topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// The organisation that writes.
    pub owner: String,
    /// How many partitions it has.
    pub partitions: i32,
    /// Whether its story is told to its owner and readers only.
    pub for_parties: bool,
}

/// An idempotent producer's last batch, of one record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Producer {
    /// Where it writes.
    pub topic: String,
    /// Whose it is.
    pub owner: String,
    /// To this partition only.
    pub partition: i32,
    /// Its id.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// The batch's sequence number.
    pub sequence: i32,
    /// What the record says.
    pub value: String,
    /// Where it is.
    pub offset: i64,
}

/// A receipt that was exported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// What `waybill receipt verify` says of it.
    pub told: String,
}

/// All archives that there are.
pub fn archives() -> Vec<PathBuf> {
    let folder = directory();
    let entries = fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut found: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
    found.retain(|file| file.to_string_lossy().ends_with(ENDING));
    found.sort();
    found
}

/// Where an archive of this name is, or is to be.
pub fn archive(name: &str) -> PathBuf {
    directory().join(format!("{name}{ENDING}"))
}

const ENDING: &str = ".tar.xz";

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures")
}

impl Known {
    /// Unpacks an archive. Its network goes on from the moment at which it was killed: the certificates of `waybill dev` last
    /// two years, and nobody can renew them.
    pub fn unpack(archive: &Path) -> (Data, Known) {
        let mut data = Data::new();
        let mut tar = Command::new("tar");
        tar.arg("-xJf").arg(archive).arg("--no-same-owner").arg("-C").arg(data.beside(""));
        command::run(&mut tar, b"", LIMIT).expect_success("tar");
        let text = fs::read_to_string(data.beside(KNOWN)).expect("what is known of the archive");
        let known: Known = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{}: {error}", archive.display()));
        data.set_clock(UNIX_EPOCH + Duration::from_secs(known.killed_unix_s));
        (data, known)
    }

    /// Packs a data directory that no process uses, without what names the places of its last start.
    pub fn pack(&self, data: &Data, archive: &Path) {
        let text = serde_json::to_string(self).expect("JSON");
        fs::write(data.beside(KNOWN), text).expect("a file of ours");
        // Segments are written with zeros before they are used: half a gigabyte, which nobody needs to unpack.
        let sparse = data.beside("sparse");
        let mut copy = Command::new("cp");
        copy.args(["--archive", "--sparse=always"]).arg(data.path()).arg(&sparse);
        command::run(&mut copy, b"", LIMIT).expect_success("cp");
        let mut tar = Command::new("tar");
        tar.args([
            "--sparse",
            "--sort=name",
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "--transform=s/^sparse/data/",
        ]);
        tar.args(["--exclude=sparse/dev.json", "--exclude=sparse/ports.json", "--use-compress-program=xz -9"]);
        tar.arg("-cf").arg(archive).arg("-C").arg(data.beside("")).args([KNOWN, RECEIPTS, "sparse"]);
        command::run(&mut tar, b"", LIMIT).expect_success("tar");
    }

    /// What an organisation sees of the network through its own node: topics and partitions, records, committed offsets, the
    /// audit of each topic, and which users can log in.
    fn look(&self, network: &Network<'_>, organisation: &str) -> Value {
        let broker = network.kafka(organisation);
        let trades = TRADERS.contains(&organisation);
        let readable = self.topics.iter().filter(|_| trades);
        let records = readable.map(|topic| (topic.name.clone(), records_of(broker, topic)));
        let told = self.topics.iter().map(|topic| &topic.name).chain(&self.deleted);
        let audits = told.map(|topic| (topic.clone(), audit(network, organisation, topic)));
        let groups = self.groups.iter().filter(|(owner, ..)| owner == organisation);
        let offsets = groups.map(|(_, group, topic)| {
            (format!("{group} of {topic}"), json!(committed(broker, group, topic, self.topic(topic).partitions)))
        });
        let users = self.users.iter().filter(|(owner, ..)| owner == organisation);
        let users =
            users.map(|(_, name, password)| (name.clone(), json!(logs_in(network, organisation, name, password))));
        json!({
            "topics": topics(broker),
            "records": Value::Object(records.collect()),
            "audits": Value::Object(audits.collect()),
            "offsets": Value::Object(offsets.collect()),
            "users": Value::Object(users.collect()),
        })
    }

    /// Records what every organisation sees now.
    pub fn take_down(&mut self, network: &Network<'_>) {
        let seen = at_once(&ORGANISATIONS, |organisation| self.look(network, organisation));
        self.seen = ORGANISATIONS.map(String::from).into_iter().zip(seen).collect();
    }

    /// Checks that every organisation sees what it saw before, value by value. Only audits may have grown.
    pub fn expect_all(&self, network: &Network<'_>) {
        at_once(&ORGANISATIONS, |organisation| {
            // A node hears of the newest blocks a moment after its start.
            let started = Instant::now();
            let was = &self.seen[*organisation];
            while let Some(difference) = difference(was, &self.look(network, organisation), organisation) {
                assert!(started.elapsed() < LIMIT, "not as {} has left it: {difference}", self.version);
                thread::sleep(Duration::from_millis(100));
            }
        });
    }

    /// Checks that old receipts still verify, and that new ones for the same deliveries prove the same.
    pub fn expect_receipts(&self, network: &Network<'_>, data: &Data) {
        for receipt in &self.receipts {
            let told = receipt.verify(data, &receipt.file(data));
            assert_eq!(missing(&receipt.told, &told), [""; 0], "{told}\ninstead of\n{}", receipt.told);
            let new = data.beside("new.receipt");
            receipt.export(network, &new);
            let told = receipt.verify(data, &new);
            // Who witnesses it depends on who signs the newest checkpoint.
            let delivery = receipt.told.split("\nWitnessed").next().expect("the first part");
            assert_eq!(missing(delivery, &told), [""; 0], "{told}\ninstead of\n{}", receipt.told);
        }
    }

    /// Exports a receipt, which must tell of the whole delivery.
    pub fn add_receipt(&mut self, network: &Network<'_>, data: &Data, (topic, partition, offset): (&str, i32, i64)) {
        fs::create_dir_all(data.beside(RECEIPTS)).expect("a folder of ours");
        let mut receipt = Receipt { topic: topic.into(), partition, offset, told: String::new() };
        receipt.export(network, &receipt.file(data));
        receipt.told = receipt.verify(data, &receipt.file(data));
        for step in ["sent", "retrieved", "received", "committed"] {
            assert!(receipt.told.lines().any(|line| line.starts_with(step)), "not {step}: {}", receipt.told);
        }
        self.receipts.push(receipt);
    }

    /// Produces another record to each partition, and continues the idempotent producer's sequence. Everyone then reads
    /// and commits, and must see the new records with the old.
    pub fn go_on(&mut self, network: &Network<'_>) {
        for topic in &self.topics {
            let record = |partition| Record {
                partition,
                value: Some(format!("later, after {} was stopped", self.version).into_bytes()),
                timestamp_ms: RECORD_TIME_MS,
                ..Record::default()
            };
            let records: Vec<Record> = (0..topic.partitions).map(record).collect();
            let broker = network.kafka(&topic.owner);
            librdkafka::produce(broker, &topic.name, &[("enable.idempotence", "true")], &records);
        }
        let broker = network.kafka(&self.producer.owner);
        self.producer.go_on(broker);
        deliver(network, &self.topics);
        let before = std::mem::take(&mut self.seen);
        self.take_down(network);
        for organisation in TRADERS {
            for topic in &self.topics {
                let of = |seen: &BTreeMap<String, Value>| seen[organisation]["records"][&topic.name].clone();
                let (was, is) = (of(&before), of(&self.seen));
                for partition in 0..topic.partitions as usize {
                    let (was, is) =
                        (was[partition].as_array().expect("records"), is[partition].as_array().expect("records"));
                    let of_producer =
                        (&topic.name, partition as i32) == (&self.producer.topic, self.producer.partition);
                    let place = format!("{}-{partition} at {organisation}", topic.name);
                    assert!(is.starts_with(was), "{place}: {was:?} became {is:?}");
                    assert_eq!(is.len(), was.len() + 1 + usize::from(of_producer), "{place}");
                }
            }
        }
    }

    fn topic(&self, name: &str) -> &Topic {
        self.topics.iter().find(|topic| topic.name == name).unwrap_or_else(|| panic!("no topic {name}"))
    }
}

const KNOWN: &str = "known.json";
const RECEIPTS: &str = "receipts";

impl Topic {
    /// The organisation that reads what the owner sends.
    pub fn reader(&self) -> &'static str {
        TRADERS.into_iter().find(|trader| *trader != self.owner).expect("there are two")
    }
}

impl Producer {
    /// One that has sent a first batch, whose sequence number is 0.
    pub fn begin(broker: &str, owner: &str, topic: &str, partition: i32) -> Self {
        let ((id, epoch), value) = (wire::new_producer(broker), "number 0".to_owned());
        let (topic, owner) = (topic.to_owned(), owner.to_owned());
        let mut producer = Producer { topic, owner, partition, id, epoch, sequence: 0, value, offset: 0 };
        let (error, offset) = producer.send(broker, 0, "number 0");
        assert_eq!(error, 0, "the first batch");
        producer.offset = offset;
        producer
    }

    /// Checks that the ledger deduplicates the last batch, refuses one out of sequence, and accepts the next.
    pub fn go_on(&mut self, broker: &str) {
        assert_eq!(self.send(broker, self.sequence, &self.value), (0, self.offset), "the last batch again");
        let next = self.sequence + 1;
        assert_eq!(self.send(broker, next + 1, "too early").0, OUT_OF_ORDER_SEQUENCE_NUMBER, "one is missing");
        let value = format!("number {next}");
        let (error, offset) = self.send(broker, next, &value);
        assert_eq!(error, 0, "the next batch");
        (self.sequence, self.value, self.offset) = (next, value, offset);
    }

    fn send(&self, broker: &str, sequence: i32, value: &str) -> (i16, i64) {
        let producer = wire::Producer { id: self.id, epoch: self.epoch, sequence };
        wire::produce_batch(broker, &self.topic, self.partition, &wire::record_batch(producer, &[value]))
    }
}

impl Receipt {
    fn file(&self, data: &Data) -> PathBuf {
        data.beside(RECEIPTS).join(format!("{}-{}-{}.receipt", self.topic, self.partition, self.offset))
    }

    fn export(&self, network: &Network<'_>, file: &Path) {
        let (partition, offset) = (self.partition.to_string(), self.offset.to_string());
        let place = ["--topic", &self.topic, "--partition", &partition, "--offset", &offset];
        let file = file.to_str().expect("a plain path");
        network.ask(&[&["receipt", "export"], &place[..], &["-o", file]].concat()).expect_success("receipt export");
    }

    fn verify(&self, data: &Data, file: &Path) -> String {
        let mut verify = binary::command(&["receipt", "verify"]);
        verify.arg(file).arg("--genesis").arg(data.genesis());
        command::run(&mut verify, b"", LIMIT).expect_success("receipt verify").text()
    }
}

/// Has the owner's trading partner read all that was sent to these topics, and commit it. Returns when every ledger tells so.
pub fn deliver(network: &Network<'_>, topics: &[Topic]) {
    at_once(topics, |topic| {
        let reader = topic.reader();
        let sent = eventually(&format!("all of {} at {reader}", topic.name), LIMIT, || {
            let at = |organisation| kcat::read_all(network.kafka(organisation), &topic.name);
            let (sent, read) = (at(&topic.owner)?, at(reader)?);
            (sent == read).then_some(sent)
        });
        let count = |partition| sent.iter().filter(|read| read.record.partition == partition).count();
        let ends: Vec<i64> = (0..topic.partitions).map(|partition| count(partition) as i64).collect();
        commit(network.kafka(reader), FOLLOWER, &topic.name, &ends);
        for organisation in ORGANISATIONS {
            let is_told = TRADERS.contains(&organisation) || !topic.for_parties;
            let what = format!("the story of {} at {organisation}", topic.name);
            eventually(&what, LIMIT, || match audit(network, organisation, &topic.name) {
                Value::Array(rows) => (is_told && is_whole(&rows, reader, sent.len())).then_some(()),
                Value::Null => (!is_told).then_some(()),
                _ => None,
            });
        }
    });
}

/// Does the same for each, in a thread of its own.
fn at_once<T: Sync, R: Send>(of: &[T], run: impl Fn(&T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let running: Vec<_> = of.iter().map(|one| scope.spawn(|| run(one))).collect();
        running.into_iter().map(|running| running.join().expect("the reason is above")).collect()
    })
}

/// Every topic that a node knows, with the number of its partitions.
fn topics(broker: &str) -> Value {
    let client: BaseConsumer = config(broker, &[]).create().expect("a client");
    let metadata = client.fetch_metadata(None, LIMIT).expect("metadata");
    let topics: BTreeSet<_> = metadata.topics().iter().map(|topic| (topic.name(), topic.partitions().len())).collect();
    json!(topics)
}

/// A topic's records: a list for each partition. Null if the node does not serve them yet.
fn records_of(broker: &str, topic: &Topic) -> Value {
    let to_json = |read: &Read| {
        let mut line = records::to_json(&read.record);
        line["offset"] = read.offset.into();
        line
    };
    let Some(read) = kcat::read_all(broker, &topic.name) else { return Value::Null };
    let of = |partition| read.iter().filter(|read| read.record.partition == partition).map(to_json).collect();
    (0..topic.partitions).map(of).collect::<Vec<Value>>().into()
}

/// What a node tells of a topic, batch by batch. Null if that is not for this organisation; its reason, if there is another one.
fn audit(network: &Network<'_>, organisation: &str, topic: &str) -> Value {
    let told = network.ask(&["audit", "--topic", topic, "--json", "--node", network.http(organisation)]);
    if !told.status.success() {
        return if told.stderr.contains("is for its parties") { Value::Null } else { told.stderr.into() };
    }
    let line = |line: &str| -> Value { serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")) };
    told.text().lines().map(line).collect()
}

/// Whether an audit tells of so many records, and that the reader has got and committed each.
fn is_whole(rows: &[Value], reader: &str, count: usize) -> bool {
    let told: u64 = rows.iter().filter_map(|row| row["record_count"].as_u64()).sum();
    let steps = ["retrieved", "received", "committed"];
    let delivered = |row: &Value| steps.iter().all(|step| row["organisations"][reader][step]["complete"] == true);
    told == count as u64 && rows.iter().all(delivered)
}

/// Which mechanisms let a user in.
fn logs_in(network: &Network<'_>, organisation: &str, name: &str, password: &str) -> Vec<&'static str> {
    let secured = network.secured(organisation);
    let let_in = |mechanism: &&str| {
        let settings = [
            "security.protocol=SASL_SSL".to_owned(),
            format!("ssl.ca.location={}", secured.ca.display()),
            format!("sasl.mechanisms={mechanism}"),
            format!("sasl.username={name}"),
            format!("sasl.password={password}"),
        ];
        let mut call = vec!["-b", &secured.sasl_ssl, "-L", "-m", "10"];
        call.extend(settings.iter().flat_map(|setting| ["-X", setting]));
        kcat::try_kcat(&call, b"").status.success()
    };
    ["SCRAM-SHA-256", "SCRAM-SHA-512"].into_iter().filter(let_in).collect()
}

/// The first difference between two values, if any. Objects may have gained fields.
fn difference(was: &Value, is: &Value, place: &str) -> Option<String> {
    let below = |name: &str, was, is| difference(was, is, &format!("{place}/{name}"));
    match (was, is) {
        (Value::Object(was), Value::Object(is)) => {
            was.iter().find_map(|(name, was)| below(name, was, is.get(name).unwrap_or(&Value::Null)))
        }
        (Value::Array(was), Value::Array(is)) if was.len() == is.len() => {
            was.iter().zip(is).enumerate().find_map(|(index, (was, is))| below(&index.to_string(), was, is))
        }
        _ => (was != is).then(|| format!("{place} was {was} and is {is}")),
    }
}

/// The facts in `was` that are missing from `is`: numbers, times, digests and organisations. Later versions may use
/// other wording.
fn missing<'text>(was: &'text str, is: &str) -> Vec<&'text str> {
    let is = facts(is);
    facts(was).into_iter().filter(|fact| !is.contains(fact)).collect()
}

fn facts(text: &str) -> BTreeSet<&str> {
    let words = text.split_whitespace().map(|word| word.trim_matches(|end: char| !end.is_alphanumeric()));
    words.filter(|word| word.contains(|part: char| part.is_ascii_digit()) || ORGANISATIONS.contains(word)).collect()
}
