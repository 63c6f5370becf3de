//! Records are compacted away and erased, and ledgers are cut, while partners are away, are killed, or cheat.
//!
//! acme has its connector in its node's process, and globex has one beside the storage.

use std::fs;
use std::process::Command;

use waybill_compat_tests::librdkafka::{
    COMPACTED_AT_ONCE, alter_topic, create_shared_topic, keyed, produce_together, read_all,
};
use waybill_compat_tests::organisations::{Organisations, Process, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, command, http, operator};

const STORE: &str = "globex-store";
const NODES: [(&str, &str); 5] =
    [("acme", "acme"), ("globex", "globex"), ("notary", "notary"), ("observer", "observer"), (STORE, "globex")];

#[test]
fn what_has_to_go_goes_everywhere_and_nothing_else_does() {
    let organisations = Organisations::with_connectors(&NODES, &[STORE]);
    for (name, _) in NODES {
        organisations.configure(name, "log.cleaner.backoff.ms = 200\nledger.retention = \"0s\"");
    }
    organisations.configure("acme", "log.retention.check.interval.ms = 1000");
    let nodes: Vec<_> = NODES.map(|(name, _)| organisations.spawn_corruptible(name)).into();
    nodes.iter().for_each(Process::wait_until_open);
    let mut story = Story { organisations: &organisations, nodes };
    story.compaction_goes_on_without_a_reader_which_still_learns_of_deleted_keys();
    story.a_sender_erases_a_single_record();
    story.a_receiver_keeps_what_a_sender_may_not_remove();
    story.ledgers_are_cut_and_traders_keep_their_receipts();
    story.nodes.into_iter().for_each(Process::terminate);
}

pub struct Story<'o> {
    pub organisations: &'o Organisations,
    pub nodes: Vec<Process<'o>>,
}

impl Story<'_> {
    fn compaction_goes_on_without_a_reader_which_still_learns_of_deleted_keys(&mut self) {
        self.create("acme", "prices", &COMPACTED_AT_ONCE);
        self.send("acme", "prices", "tea=1 rye=2 oil=3");
        self.receipt_says("acme", "prices", 0, "received globex");
        take(&mut self.nodes, STORE).kill();
        self.send("acme", "prices", "tea=4 rye");
        self.send("acme", "prices", "tea=5");
        self.reads("acme", "prices", "2:oil=3 4:rye 5:tea=5");
        take(&mut self.nodes, "acme").kill();
        self.start("acme");
        self.start(STORE);
        for reader in ["acme", "globex"] {
            self.reads(reader, "prices", "2:oil=3 5:tea=5");
        }
        self.receipt_says("notary", "prices", 0, "rewritten acme");
        assert_eq!(self.metric(STORE, "waybill_cleaner_refused_batches_total"), 0.0);
    }

    fn a_sender_erases_a_single_record(&mut self) {
        self.create("globex", "patients", &[]);
        self.send("globex", "patients", "a=first b=a-private-matter c=third");
        self.receipt_says("acme", "patients", 1, "received acme");
        assert!(self.is_on_disk("acme", "a-private-matter") && self.is_on_disk(STORE, "a-private-matter"));
        // The connector that has to rewrite the batch is away.
        take(&mut self.nodes, STORE).kill();
        let globex = self.organisations.http("globex");
        let erased = operator::erase(&globex, "patients", 0, "1");
        assert!(erased.text().contains("offsets 1 to 1"), "{}", erased.text());
        self.reads("acme", "patients", "0:a=first 2:c=third");
        let status = self
            .organisations
            .waybill(&["payload", "erase", "--topic", "patients", "--status", "--node", &globex])
            .text();
        assert!(status.contains("acme has not reported") && status.contains("globex has not reported"), "{status}");
        self.start(STORE);
        for (org, node) in [("acme", "acme"), ("globex", STORE)] {
            let receipt = self.receipt_says("notary", "patients", 1, &format!("destroyed {org}"));
            assert!(receipt.contains("\nerased globex\n") && !self.is_on_disk(node, "a-private-matter"), "{org}");
            self.reads(org, "patients", "0:a=first 2:c=third");
        }
        let beside = self.receipt_says("notary", "patients", 0, "rewritten globex");
        assert!(!beside.contains("\nerased ") && !beside.contains("\ndestroyed "), "{beside}");
    }

    fn a_receiver_keeps_what_a_sender_may_not_remove(&self) {
        self.create("acme", "promises", &[]);
        self.send("acme", "promises", "pay=100");
        self.receipt_says("acme", "promises", 0, "received globex");
        self.organisations.misbehave("acme", "compact-too-much");
        eventually("acme cheats", LIMIT, || {
            fs::read_to_string(self.organisations.log("acme")).ok()?.find("compact-too-much")
        });
        alter_topic(&self.organisations.kafka("acme"), "promises", &COMPACTED_AT_ONCE);
        eventually("globex reports it", LIMIT, || {
            (self.metric(STORE, "waybill_cleaner_refused_batches_total") > 0.0).then_some(())
        });
        alerts::expect(&self.organisations.http(STORE), "bad-rewrite", Some("acme"));
        self.reads("acme", "promises", "");
        self.reads("globex", "promises", "0:pay=100");
    }

    fn ledgers_are_cut_and_traders_keep_their_receipts(&mut self) {
        self.create("acme", "orders", &[("retention.bytes", "1"), ("file.delete.delay.ms", "0")]);
        self.send("acme", "orders", "a=1");
        self.receipt_says("notary", "orders", 0, "received globex");
        self.send("acme", "orders", "b=2");
        for (name, _) in NODES {
            eventually("the ledger is cut", LIMIT, || {
                (self.metric(name, "waybill_ledger_cut_blocks_total") > 0.0).then_some(())
            });
        }
        take(&mut self.nodes, "globex").kill();
        self.start("globex");
        for trader in ["acme", "globex"] {
            fs::write(
                self.organisations.path().join("r.receipt"),
                self.receipt_says(trader, "orders", 0, "received globex"),
            )
            .expect("a file");
            self.organisations.waybill(&["receipt", "verify", "r.receipt", "--genesis", "genesis.json"]);
            self.reads(trader, "orders", "1:b=2");
        }
        let (status, text) =
            http::get(&self.organisations.http("notary"), "/v1/receipts/orders/0/0").expect("an answer");
        assert!(status == 410 && text.contains("ask a node of its sender"), "{status} {text}");
        let audit = self
            .organisations
            .waybill(&["audit", "--topic", "orders", "--node", &self.organisations.http("notary")])
            .text();
        assert!(audit.contains("the ledger is cut"), "{audit}");
    }

    fn start(&mut self, name: &'static str) {
        let node = self.organisations.spawn_corruptible(name);
        node.wait_until_open();
        self.nodes.push(node);
    }

    fn create(&self, owner: &str, topic: &str, settings: &[(&str, &str)]) {
        create_shared_topic(&self.organisations.kafka(owner), topic, 1, settings);
    }

    /// One batch of `key=value`s. A key alone is a tombstone.
    pub fn send(&self, sender: &str, topic: &str, records: &str) {
        let record =
            |text: &str| text.split_once('=').map_or(keyed(text, None), |(key, value)| keyed(key, Some(value)));
        let records: Vec<_> = records.split(' ').map(record).collect();
        produce_together(&self.organisations.kafka(sender), topic, &[("enable.idempotence", "true")], &records);
    }

    /// Waits until a consumer that reads the topic to its end finds these records, each behind its offset.
    pub fn reads(&self, reader: &str, topic: &str, expected: &str) {
        eventually(&format!("{reader} reads {expected:?} in {topic}"), LIMIT, || {
            let read = read_all(&self.organisations.kafka(reader), topic, &[0], 0).into_iter().map(|read| {
                let parts: Vec<_> = read.record.key.into_iter().chain(read.record.value).collect();
                format!("{}:{}", read.offset, String::from_utf8_lossy(&parts.join(&b'=')))
            });
            (read.collect::<Vec<_>>().join(" ") == expected).then_some(())
        });
    }

    pub fn receipt_says(&self, node: &str, topic: &str, offset: i64, line: &str) -> String {
        eventually(&format!("{node}'s receipt of {topic} says {line:?}"), LIMIT, || {
            let (_, receipt) = http::get(&self.organisations.http(node), &format!("/v1/receipts/{topic}/0/{offset}"))?;
            receipt.contains(&format!("\n{line}\n")).then_some(receipt)
        })
    }

    pub fn metric(&self, node: &str, name: &str) -> f64 {
        http::metric(&self.organisations.http(node), name).unwrap_or(0.0)
    }

    pub fn is_on_disk(&self, node: &str, text: &str) -> bool {
        command::run(Command::new("grep").args(["-rqF", text]).arg(self.organisations.data(node)), b"", LIMIT)
            .status
            .success()
    }
}
