//! Tests that a partner pulls only what its consumers ask for on a lazy topic, and that the owner can put it on hold.

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer;
use serde_json::{Value, json};
use std::time::Duration;
use waybill_compat_tests::librdkafka::{self, COMPACTED_AT_ONCE, alter_topic, create_topic, keyed, read_all, texts};
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire;
use waybill_compat_tests::{events, http, operator};

const LAZY: (&str, &str) = ("waybill.pull", "lazy");
/// What a held partner's Fetch of version 10 gets.
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const NOT_ENOUGH_REPLICAS: i16 = 19;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const CHECKS_ALL: &str = r#"(module (memory (export "memory") 1) (func (export "check")))"#;

#[test]
fn a_lazy_partner_pulls_what_is_asked_for_and_waits_while_it_is_held() {
    let data = Data::new();
    let network = data.start();
    let story = Story(&network);
    story.nothing_is_pulled_ahead(&data);
    story.wrong_orders_are_explained();
    story.held_clients_retry_and_lose_nothing();
    story.operate("acme", "hold place globex --topic orders --reason again").expect("a hold");
    network.kill();

    let network = data.start();
    let story = Story(&network);
    story.fetches_get("orders", NOT_LEADER_OR_FOLLOWER);
    story.a_revocation_takes_what_was_held();
    story.the_ledger_tells_of_it();
    alter_topic(network.kafka("acme"), "unread", &[("waybill.pull", "eager")]);
    story.shows("unread", 0, "received globex");
    network.terminate();
}

struct Story<'story>(&'story Network);

impl Story<'_> {
    /// A deadline, a contract's `check`, an erasure and the cleaner each make an eager partner pull.
    fn nothing_is_pulled_ahead(&self, data: &Data) {
        let acme = self.0.kafka("acme");
        let globex = self.0.kafka("globex");
        let deadline = ("waybill.delivery.deadline.ms", "1");
        for (topic, settings) in [
            ("unread", vec![LAZY, deadline]),
            ("state", [&COMPACTED_AT_ONCE[..], &[LAZY]].concat()),
            ("orders", vec![LAZY]),
        ] {
            create_topic(acme, topic, 1, &settings).expect("a new topic");
            wire::set_read_acl(acme, "Org:globex", topic, true);
            wire::set_write_acl(acme, "Org:globex", topic, true);
        }
        let module = data.beside("checks.wasm");
        std::fs::write(&module, wat::parse_str(CHECKS_ALL).expect("a module")).expect("a file of ours");
        self.operate("acme", &format!("contract install {} --topic unread", module.display())).expect("a contract");
        for word in ["kept", "erased"] {
            self.send("acme", "unread", word);
        }
        operator::erase(self.0.http("acme"), "unread", 0, "1");

        // Globex has a copy of offset 0 alone. Offset 1 replaces it, and globex compacts its own offset 2 away.
        librdkafka::produce(acme, "state", &[], &[keyed("a", Some("old"))]);
        // No fetch may wait at the end: on a busy machine acme counts as distant, and the pull would stay open for
        // offset 1.
        eventually("globex's ledger has offset 0", LIMIT, || {
            http::get(self.0.http("globex"), "/v1/receipts/state/0/0").filter(|(status, _)| *status == 200)
        });
        let batch = eventually("globex reads it", LIMIT, || {
            wire::fetch_batches(globex, "state", 0, 0).ok().filter(|bytes| !bytes.is_empty())
        });
        // The record count is at byte 57. A record ends with its key and value, each after its length, and its header
        // count.
        assert!(batch[57..61] == 1_i32.to_be_bytes() && batch.ends_with(b"\x02a\x06old\0"), "{batch:?}");
        librdkafka::produce(acme, "state", &[], &[keyed("a", Some("new"))]);
        for value in ["first", "second"] {
            librdkafka::produce(globex, "state", &[], &[keyed("b", Some(value))]);
        }
        self.shows("state", 3, "received acme");
        self.shows("state", 0, "rewritten acme");
        self.shows("state", 2, "rewritten globex");
        self.shows("unread", 1, "destroyed globex");
        for (topic, offset) in [("unread", 0), ("unread", 1), ("state", 1)] {
            let receipt = self.shows(topic, offset, "sent acme");
            assert!(!receipt.contains("\nretrieved ") && !receipt.contains("\nnot-served "), "{receipt}");
        }
        eventually("globex has dropped its outdated copy", LIMIT, || {
            (texts(&read_all(globex, "state", &[0], 2)) == ["new", "second"]).then_some(())
        });
    }

    fn wrong_orders_are_explained(&self) {
        let acme = self.0.kafka("acme");
        create_topic(acme, "eager", 1, &[]).expect("a new topic");
        assert!(create_topic(acme, "futile", 1, &[("waybill.hold.on.alert", "pulls")]).is_err());
        for (by, order, said) in [
            ("acme", "place globex --topic eager --reason odd", "waybill.pull=lazy"),
            ("acme", "place globex --topic eager --reason odd --pause writes", "allowed no writes"),
            ("acme", "place acme --topic orders --reason odd", "never touches the owner's clients"),
            ("acme", "place notary --topic orders --reason odd", "allowed no pulls"),
            ("acme", "place globex --topic nothing --reason odd", "no topic nothing"),
            ("acme", "place globex --topic orders --reason=", "a reason of 1 to 1000 bytes"),
            ("acme", "release globex --topic orders --reason fine", "is not on hold"),
            ("acme", "revoke globex --topic orders --reason bad", "is not on hold"),
            ("globex", "release globex --topic orders --reason please", "only its owner"),
        ] {
            let refused = self.operate(by, &format!("hold {order}")).expect_err(order);
            assert!(refused.contains(said), "{order}: {refused}");
        }
    }

    fn held_clients_retry_and_lose_nothing(&self) {
        let acme = self.0.kafka("acme");
        let globex = self.0.kafka("globex");
        self.send("acme", "orders", "before");
        let consumer = librdkafka::reader(globex, "orders", &[0]);
        let poll = || match consumer.poll(Duration::from_millis(20))? {
            Ok(message) => texts(&[librdkafka::owned(&message)]).pop(),
            Err(KafkaError::PartitionEOF(_)) => None,
            Err(error) => panic!("the application sees {error}"),
        };
        assert_eq!(eventually("the first record", LIMIT, poll), "before");
        self.shows("orders", 0, "received globex");

        self.operate("acme", "hold place globex --topic orders --pause both --reason copies").expect("a hold");
        self.fetches_get("orders", NOT_LEADER_OR_FOLLOWER);
        let batch = wire::record_batch(wire::Producer::NONE, &["refused"]);
        assert_eq!(wire::produce_batch(globex, "orders", 0, &batch).0, NOT_ENOUGH_REPLICAS);
        let producer = librdkafka::producer(globex, &[("enable.idempotence", "true")]);
        librdkafka::send(&producer, "orders", 0, &keyed("k", Some("patient")));
        self.send("acme", "orders", "meanwhile");
        eventually("librdkafka has tried again", LIMIT, || {
            producer.poll(Duration::ZERO);
            assert_eq!(poll(), None);
            let (_, page) = http::get(self.0.http("globex"), "/metrics")?;
            let refused = page
                .lines()
                .find(|line| line.starts_with("waybill_produce_refused_total") && line.contains("PartnerHeld"))?;
            (refused.rsplit(' ').next()?.parse::<u32>().ok()? >= 3).then_some(())
        });
        assert_eq!(texts(&read_all(acme, "orders", &[0], 2)), ["before", "meanwhile"], "the owner's clients go on");
        for org in ["acme", "globex"] {
            let listed = json!([{ "partition": 0, "last_offset": 0, "end_offset": 2 }]);
            eventually("the list says how far globex has the data", LIMIT, || {
                (self.json(org, "hold")[0]["partitions"] == listed).then_some(())
            });
        }
        let table = self.operate("acme", "hold").expect("a list");
        assert!(table.contains("globex has data up to offset 0") && table.contains("copies"), "{table}");

        self.operate("acme", "hold release globex --topic orders --reason planned").expect("a release");
        producer.flush(LIMIT).expect("the record is delivered");
        assert_eq!(producer.context().failures(), []);
        assert_eq!([(); 2].map(|()| eventually("a record", LIMIT, poll)), ["meanwhile", "patient"]);
    }

    fn a_revocation_takes_what_was_held(&self) {
        self.operate("acme", "hold revoke globex --topic orders --reason breach").expect("a revocation");
        self.fetches_get("orders", TOPIC_AUTHORIZATION_FAILED);
        self.send("globex", "orders", "still a writer");
        assert_eq!(self.json("acme", "hold"), json!([]));
    }

    fn the_ledger_tells_of_it(&self) {
        let expected = [
            json!({ "paused": "both", "reason": "copies", "ended": "released", "end_reason": "planned" }),
            json!({ "paused": "pulls", "reason": "again", "ended": "revoked", "end_reason": "breach" }),
        ];
        eventually("a witness tells of both holds", LIMIT, || {
            let lines = self.operate("notary", "audit --permissions --topic orders --json").expect("an audit");
            let rows: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
            rows.iter().filter_map(|row| row.get("hold")).eq(&expected).then_some(())
        });
        let table = self.operate("notary", "audit --permissions --topic orders").expect("an audit");
        assert!(table.contains(r#"pulls and writes paused: "copies"; released: "planned""#), "{table}");
        for (org, kind, reason) in [
            ("acme", "partner_held", "copies"),
            ("acme", "partner_revoked", "breach"),
            ("globex", "partner_released", "planned"),
        ] {
            let told = events::first(self.0.http(org), "acme.orders", kind);
            assert_eq!((&told["partner"], &told["reason"]), (&json!("globex"), &json!(reason)));
        }
    }

    fn send(&self, sender: &str, topic: &str, text: &str) {
        librdkafka::produce(self.0.kafka(sender), topic, &[], &[keyed("k", Some(text))]);
    }

    fn fetches_get(&self, topic: &str, code: i16) {
        eventually(&format!("globex's fetches get error {code}"), LIMIT, || {
            (wire::fetch(self.0.kafka("globex"), &wire::fetch_request(topic, 0, 0, 0)) == Err(code)).then_some(())
        });
    }

    /// The notary's receipt, once it has this level.
    fn shows(&self, topic: &str, offset: i64, level: &str) -> String {
        eventually(&format!("the receipt of {topic}/{offset} says {level}"), LIMIT, || {
            let (_, receipt) = http::get(self.0.http("notary"), &format!("/v1/receipts/{topic}/0/{offset}"))?;
            receipt.contains(&format!("\n{level}\n")).then_some(receipt)
        })
    }

    fn json(&self, org: &str, command: &str) -> Value {
        serde_json::from_str(&self.operate(org, &format!("{command} --json")).expect(command)).expect("JSON")
    }

    fn operate(&self, org: &str, command: &str) -> Result<String, String> {
        let finished = self.0.ask(&command.split(' ').chain(["--node", self.0.http(org)]).collect::<Vec<_>>());
        if finished.status.success() { Ok(finished.text()) } else { Err(finished.stderr) }
    }
}
