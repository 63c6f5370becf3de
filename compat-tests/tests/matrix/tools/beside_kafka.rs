//! Runs `docs/guides/beside-kafka.md` with the guide's files unchanged.
//!
//! Records travel from acme's Apache Kafka through two MirrorMakers and Waybill to globex's Apache Kafka.

use std::collections::BTreeSet;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, fs, thread};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::Producer;
use serde_json::{Value, json};
use waybill_compat_tests::companies::{Machine, at_home};
use waybill_compat_tests::harness::BackgroundProcess;
use waybill_compat_tests::librdkafka::{
    self, Read, Record, config, create_topic, keyed, produce, produce_texts, read_all, topic_setting, topics,
    try_read_all,
};
use waybill_compat_tests::network::Network;
use waybill_compat_tests::schemas::{Apicurio, Confluent};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, transactions, wire};

use super::mirror::MIRROR_MAKER;
use super::service::{self, start_kafka};
use super::{MAIN_CLASSES, Tools, free_port};
use crate::failures::load::StopOnDrop;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/beside-kafka");
const PASSWORD: &str = "c2VjcmV0IG9mIHRoZSBtaXJyb3I=";
const PARTITIONS: [i32; 3] = [0, 1, 2];
const UNCOMMITTED: (&str, &str) = ("isolation.level", "read_uncommitted");

/// One company: its Kafka, and the machine of its node and its MirrorMaker.
struct Site<'a> {
    tools: &'a Tools,
    machine: Machine,
    kafka: String,
    /// The listener with TLS and a login.
    gateway: String,
    _broker: BackgroundProcess,
}

pub fn topics_arrive_exactly_once_across_kills(tools: &Tools, _: &Network) {
    let registry = Apicurio::spawn();
    let schema_listener = format!("localhost:{}", free_port());
    let (mut acme, mut globex) = both(|| Site::new(tools), || Site::new(tools));
    let init = format!("init acme {}", acme.machine.flags(true));
    acme.start_node(&init, &format!("schema.registry.url = '{}'", registry.url()));
    let join = format!("join {} {}", acme.machine.invite("globex"), globex.machine.flags(false));
    globex.start_node(&join, &format!("schema.listener = '{schema_listener}'"));
    let versions = [false, true].map(|has_note| order(&registry, has_note));

    create_topic(&acme.kafka, "orders", 3, &[("retention.ms", "86400000")]).expect("a new topic");
    create_topic(&acme.kafka, "prices", 1, &[("cleanup.policy", "compact")]).expect("a new topic");
    produce(&acme.kafka, "prices", &[], &[keyed("bolt", Some("3")), keyed("nut", Some("2")), keyed("bolt", None)]);
    for unchosen in ["salaries", "orders-internal", "heartbeats"] {
        produce_texts(&acme.kafka, unchosen, &["not for globex"]);
    }
    acme.script("prepare-sender.sh acme globex");
    let mut sender = acme.mirror("send");
    let mut receiver = {
        globex.script("prepare-receiver.sh acme");
        globex.mirror("receive")
    };

    let stop = AtomicBool::new(false);
    let acme_kafka = acme.kafka.clone();
    let sent = thread::scope(|scope| {
        let stopping = StopOnDrop(&stop);
        let application =
            scope.spawn(|| send_orders(&acme_kafka, versions.each_ref().map(|(bytes, _)| &bytes[..]), &stop));
        expect_progress(&globex.kafka);
        // As for a further topic: the names are bound already.
        globex.script("prepare-receiver.sh acme");
        for mirror in [&sender, &receiver] {
            assert!(!mirror.log().contains("ERROR"), "{}", mirror.log());
        }

        println!("both MirrorMakers are killed in the middle of a transaction");
        hold_in_transaction(&receiver, &globex.kafka);
        hold_in_transaction(&sender, &acme.machine.kafka());
        drop((sender, receiver));
        sender = acme.mirror("send");
        receiver = globex.mirror("receive");
        expect_progress(&globex.kafka);

        println!("acme's node is killed in the middle of one, which goes on afterwards");
        hold_in_transaction(&sender, &acme.machine.kafka());
        acme.machine.kill();
        sender.wake();
        acme.machine.start();
        expect_progress(&globex.kafka);

        println!("both nodes are killed at any moment");
        globex.machine.kill();
        acme.machine.kill();
        globex.machine.launch();
        acme.machine.start();
        globex.machine.wait_until_ready();
        expect_progress(&globex.kafka);
        drop(stopping);
        let sent = application.join().expect("the application");
        read_all(&globex.kafka, "orders", &PARTITIONS, sent);
        drop((sender, receiver));
        sent
    });

    // The same records in the same order, with their partitions, keys, headers and timestamps.
    let at_source = read(&acme.kafka, "orders", &[]);
    let records = |read: Vec<Read>| read.into_iter().map(|read| read.record).collect::<Vec<_>>();
    assert_eq!(at_source.len(), sent);
    assert!(records(read(&globex.kafka, "orders", &[])) == records(at_source.clone()), "the copy differs");
    // The gateway may have compacted the first price away.
    let prices = [&acme, &globex].map(|site| records(read(&site.kafka, "prices", &[])));
    assert!(prices[1] == prices[0] || prices[1] == prices[0][1..], "{prices:?}");
    assert_eq!(topic_setting(&globex.kafka, "prices", "cleanup.policy").as_deref(), Some("compact"));
    assert_ne!(topic_setting(&globex.machine.kafka(), "orders", "retention.ms").as_deref(), Some("86400000"));

    // The kills have left aborted copies at both stations. What acme's application aborted has reached neither.
    let at_gateway = read(&globex.machine.kafka(), "orders", &[UNCOMMITTED]);
    assert!(at_gateway.len() > sent && read(&globex.kafka, "orders", &[UNCOMMITTED]).len() > sent);
    assert!(at_gateway.iter().all(|read| at_source.iter().any(|source| source.record == read.record)));

    // Globex's consumers read both versions with Confluent's deserialiser, and without acme's registry.
    drop(registry);
    wire::set_password(&globex.machine.kafka(), "anna", Some("wonderland"));
    wire::set_read_acl(&globex.machine.kafka(), "User:anna", "orders", true);
    let as_anna = json!({
        "url": format!("https://{schema_listener}"),
        "ssl.ca.location": globex.machine.path("node/tls/ca.pem"),
        "basic.auth.user.info": "anna:wonderland",
    });
    let copied = read(&globex.kafka, "orders", &[]);
    let ends = [&copied[0], &copied[sent - 1]].map(|read| ("orders", "avro", read.record.value.clone().unwrap()));
    assert_eq!(Confluent::Python.deserialise(&as_anna, &ends), versions.map(|(_, value)| Ok(value)));

    expect_only_chosen_topics(&acme, &globex);
    let is_twice = |one: &&Read| at_gateway.iter().filter(|other| other.record == one.record).count() > 1;
    let sent_twice = &at_gateway.iter().rfind(is_twice).expect("an aborted copy").record;
    for site in [&acme, &globex] {
        site.expect_receipt(sent_twice);
    }
}

fn expect_only_chosen_topics(acme: &Site<'_>, globex: &Site<'_>) {
    let names = |broker: &str| topics(broker).into_keys().filter(|name| !name.starts_with("__")).collect::<Vec<_>>();
    assert_eq!(names(&globex.machine.kafka()), ["orders", "prices"]);
    assert_eq!(names(&acme.kafka), ["heartbeats", "orders", "orders-internal", "prices", "salaries"]);
    assert_eq!(read(&acme.machine.kafka(), "heartbeats", &[]), []);
    // Not even their names are in the files of globex's node.
    let mut search = Command::new("grep");
    search.args(["-rlE", "mm2-|heartbeats|checkpoints.internal|salaries|orders-internal|not for globex"]);
    let found = command::run(search.arg(globex.machine.path("node/data")), b"", LIMIT);
    assert_eq!((found.status.code(), found.text()), (Some(1), String::new()));
    for (broker, topic) in [(&acme.machine.kafka(), "kafka"), (&globex.kafka, "waybill")] {
        let stored = librdkafka::texts(&read(broker, &format!("mm2-configs.{topic}.internal"), &[])).concat();
        assert!(stored.contains("${env:MIRROR_PASSWORD}") && !stored.contains(PASSWORD));
    }
}

impl<'a> Site<'a> {
    fn new(tools: &'a Tools) -> Self {
        let machine = Machine::default();
        let (_broker, kafka) = start_kafka(tools, &machine.path(""));
        // Kafka's scripts only start a class.
        fs::create_dir(machine.path("bin")).unwrap();
        symlink(binary::waybill(), machine.path("bin/waybill")).unwrap();
        for (name, class) in MAIN_CLASSES {
            let script = machine.path(&format!("bin/{name}.sh"));
            fs::write(&script, format!("#!/bin/sh\nexec {:?} {class} \"$@\"\n", tools.java())).unwrap();
            fs::set_permissions(script, PermissionsExt::from_mode(0o755)).unwrap();
        }
        Site { tools, machine, kafka, gateway: format!("localhost:{}", free_port()), _broker }
    }

    /// With the settings of the page, and nothing allowed that the scripts do not allow.
    fn start_node(&mut self, making: &str, schemas: &str) {
        let machine = &mut self.machine;
        machine.says(making);
        let port = self.gateway.rsplit_once(':').expect("a port").1;
        machine.says(&format!("secure --host localhost --port {port} --web-port {}", free_port()));
        // The test's own client has no TLS.
        let file = machine.path("node/node.toml");
        let secure = "listeners = \"SASL_SSL";
        let text = fs::read_to_string(&file).unwrap().replace("User:admin", "User:admin;User:ANONYMOUS");
        let text = text.replace(secure, &format!("listeners = \"PLAINTEXT://{},SASL_SSL", machine.kafka()));
        fs::write(file, text + schemas).unwrap();
        machine.start();
    }

    fn environment(&self, command: &mut Command) {
        at_home(command, &self.machine.path(""));
        command.env("KAFKA", &self.kafka).env("GATEWAY", &self.gateway).env("GATEWAY_DIR", self.machine.path("node"));
        command.env("GATEWAY_CA", self.machine.path("node/tls/ca.pem")).env("MIRROR_PASSWORD", PASSWORD);
        command.env("PATH", format!("{}:{}", self.machine.path("bin").display(), env::var("PATH").unwrap()));
        command.env("TOPICS", "orders,prices").env("WITH_SCHEMAS", "orders").env_remove("LD_LIBRARY_PATH");
    }

    #[track_caller]
    fn script(&self, line: &str) -> String {
        let (name, arguments) = line.split_once(' ').expect("a script with arguments");
        let mut script = Command::new(format!("{EXAMPLES}/{name}"));
        self.environment(script.args(arguments.split(' ')));
        command::run(&mut script, b"", 2 * LIMIT).expect_success(line).text()
    }

    fn mirror(&self, name: &str) -> BackgroundProcess {
        let mut java = self.tools.connect().java();
        self.environment(&mut java);
        service::spawn(java, &[MIRROR_MAKER, &format!("{EXAMPLES}/{name}.properties")], &self.machine.path(""), name)
    }

    /// From what a Kafka knows of a record to the proof that globex has it.
    fn expect_receipt(&self, record: &Record) {
        let Record { partition, timestamp_ms, .. } = record;
        let key = str::from_utf8(record.key.as_ref().unwrap()).unwrap();
        eventually("the receipt has all signatures", LIMIT, || {
            let printed = self.script(&format!("receipt.sh orders {partition} {timestamp_ms} {key} r.receipt"));
            let offset: i64 = printed.split_whitespace().nth(1).and_then(|it| it.parse().ok()).expect("an offset");
            let verified = self.machine.run("receipt verify r.receipt --json").expect_success("verifying");
            let verified: Value = serde_json::from_slice(&verified.stdout).expect("JSON");
            let all = |list: &Value| list.as_array().cloned().unwrap_or_default();
            let is_it = |found: &Value| {
                found["offset"] == offset && found["key"] == key && found["timestamp_ms"] == *timestamp_ms
            };
            let story =
                all(&verified["stories"]).into_iter().find(|it| all(&it["content"]["records"]).iter().any(is_it));
            let events = all(&story.unwrap_or_else(|| panic!("not the record: {verified}"))["events"]);
            let events: BTreeSet<_> = events.iter().map(|it| format!("{} {}", it["level"], it["signed_by"])).collect();
            let expected = [r#""sent" "acme""#, r#""txn-committed" "acme""#, r#""received" "globex""#];
            expected.iter().all(|event| events.contains(*event)).then_some(())
        });
    }
}

/// Registers the next version of acme's schema, which refers to another. Returns an order in it, serialised and not.
fn order(registry: &Apicurio, has_note: bool) -> (Vec<u8>, Value) {
    let record = |name: &str, fields: Value| json!({"type": "record", "name": name, "fields": fields}).to_string();
    registry.register("address", "AVRO", &record("Address", json!([{"name": "city", "type": "string"}])), &[]);
    let mut fields = vec![json!({"name": "to", "type": "Address"})];
    let mut value = json!({"to": {"city": "Basel"}});
    if has_note {
        fields.push(json!({"name": "note", "type": "string", "default": ""}));
        value["note"] = "fragile".into();
    }
    registry.register("orders-value", "AVRO", &record("Order", fields.into()), &[("Address", "address", 1)]);
    (Confluent::serialise(&json!({"url": registry.url()}), &[("orders", "avro", value.clone())]).remove(0), value)
}

/// Acme's application, which knows nothing of Waybill. It aborts every fifth transaction, and ends with an order in the
/// second version. Returns how many records it has committed.
fn send_orders(kafka: &str, versions: [&[u8]; 2], stop: &AtomicBool) -> usize {
    let producer = transactions::producer(kafka, "shop");
    let mut committed = 0;
    for round in 0.. {
        let is_last = stop.load(Ordering::Relaxed);
        producer.begin_transaction().expect("no open transaction");
        for number in round * 6..(round + 1) * 6 {
            let record = Record {
                partition: PARTITIONS[number % 3],
                headers: vec![("round".into(), Some(round.to_string().into()))],
                timestamp_ms: SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap(),
                key: Some(format!("order-{number}").into()),
                value: Some(versions[usize::from(is_last)].into()),
            };
            librdkafka::send(&producer, "orders", number, &record);
        }
        producer.flush(LIMIT).expect("all records delivered");
        if round % 5 == 4 && !is_last {
            transactions::abort(&producer);
        } else {
            transactions::commit(&producer);
            committed += 6;
        }
        if is_last {
            break;
        }
        // Its pace.
        thread::sleep(Duration::from_millis(100));
    }
    committed
}

/// Waits until a record that acme's application has yet to send is at globex's Kafka.
fn expect_progress(kafka: &str) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    eventually("MirrorMaker has made the topic", 2 * LIMIT, || {
        topics(kafka).remove("orders").filter(|count| *count == 3)
    });
    let consumer = librdkafka::reader(kafka, "orders", &PARTITIONS);
    let is_new = |read: Read| u128::try_from(read.record.timestamp_ms).is_ok_and(|sent_ms| sent_ms > now_ms);
    eventually("a new record arrives", 2 * LIMIT, || {
        let mut waiting = std::iter::from_fn(|| consumer.poll(Duration::from_millis(50))).flatten();
        waiting.any(|message| is_new(librdkafka::owned(&message))).then_some(())
    });
}

/// Stops a MirrorMaker at a moment when it has written records to this broker, and has not asked to commit them.
fn hold_in_transaction(mirror: &BackgroundProcess, broker: &str) {
    let clients: [BaseConsumer; 2] = ["read_committed", "read_uncommitted"]
        .map(|level| config(broker, &[("isolation.level", level)]).create().expect("a client"));
    let is_open = || {
        PARTITIONS.iter().any(|partition| {
            let [stable, end] =
                [0, 1].map(|at| clients[at].fetch_watermarks("orders", *partition, LIMIT).expect("offsets").1);
            stable < end
        })
    };
    eventually("a transaction is open", LIMIT, || {
        mirror.hang();
        // A commit that is on its way ends well within a second.
        let stays_open = (0..20).all(|_| {
            thread::sleep(Duration::from_millis(50));
            is_open()
        });
        if !stays_open {
            mirror.wake();
        }
        stays_open.then_some(())
    });
}

fn read(broker: &str, topic: &str, settings: &[(&str, &str)]) -> Vec<Read> {
    try_read_all(broker, topic, settings).unwrap_or_else(|error| panic!("{topic} at {broker}: {error}"))
}

fn both<T: Send>(one: impl FnOnce() -> T + Send, other: impl FnOnce() -> T) -> (T, T) {
    thread::scope(|scope| {
        let one = scope.spawn(one);
        let other = other();
        (one.join().expect("a site"), other)
    })
}
