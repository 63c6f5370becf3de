//! Tests running acme from a machine that has only its genesis and its root.
//!
//! A user without permissions tries the same commands as the operator, and the audit log must record both.

use std::fs;

use serde_json::{Value, json};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, delete_topic, produce_texts};
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{audit_log, command, disk, http, wire};

const CONTRACT: &str = r#"(module
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1) (data (i32.const 0) "why")
    (func (export "on_produce") (call $hold (i32.const 0) (i32.const 3) (i64.const 3600000))))"#;
const SIGNING: &str = "--root root --genesis genesis.json";

struct Story {
    acme: Machine,
    laptop: Machine,
}

impl Story {
    /// olga is a super user, bob may describe the cluster and read `orders`, and eve may do nothing.
    fn begin() -> Self {
        let mut acme = Machine::default();
        let laptop = Machine::default();
        let sasl = format!("127.0.0.1:{}", free_port());
        acme.says(&format!("init acme {}", acme.flags(true)));
        let file = acme.path("node/node.toml");
        let kafka = acme.kafka();
        let config = fs::read_to_string(&file).expect("a configuration");
        let config = config.replace(&format!("//{kafka}"), &format!("//{kafka},SASL_PLAINTEXT://{sasl}"));
        let config = config.replace("User:ANONYMOUS", "User:ANONYMOUS;User:olga");
        fs::write(file, config + "allow.everyone.if.no.acl.found = false\n").expect("a file of ours");
        acme.start();
        for user in ["olga", "bob", "eve"] {
            wire::set_password(&kafka, user, Some("open-sesame"));
            let login = format!(
                "bootstrap.servers={sasl}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username={user}\n\
                 sasl.password=open-sesame"
            );
            fs::write(laptop.path(user), login).expect("a file of ours");
        }
        wire::allow_describing_the_cluster(&kafka, "User:bob");
        wire::set_read_acl(&kafka, "User:bob", "orders", true);
        for part in ["node/root", "node/genesis.json"] {
            disk::copy(&acme.path(part), &laptop.path(""));
        }
        fs::write(laptop.path("judge.wasm"), wat::parse_str(CONTRACT).expect("a module")).expect("a file of ours");
        Story { acme, laptop }
    }

    #[track_caller]
    fn says(&self, user: &str, words: &str) -> String {
        self.laptop.says(&format!("{words} --command-config {user}"))
    }

    #[track_caller]
    fn refuses(&self, user: &str, words: &str, reason: &str) {
        self.laptop.refuses(&format!("{words} --command-config {user}"), reason);
    }

    /// An order that bob is refused and olga is not. Returns its line.
    #[track_caller]
    fn orders(&self, words: &str, refusal: &str, resource: &str, action: &str) -> Value {
        self.refuses("bob", words, refusal);
        self.says("olga", words);
        let line = self.line(json!({"resource": resource, "action": action, "via": "command", "outcome": "done"}));
        assert_eq!(line["user"], "User:olga");
        if !["backup", "submit"].contains(&action) {
            let attempt = &self.line(json!({"event": "denied", "user": "User:bob"}))["details"]["attempt"];
            assert_eq!([&attempt["action"], &attempt["name"]], [&line["action"], &line["name"]]);
        }
        line
    }

    #[track_caller]
    fn line(&self, wanted: Value) -> Value {
        audit_log::expect(&self.acme.path("node/data"), &wanted)
    }

    /// The node has the root at hand, and does not sign for a guest whom a login has invited.
    fn admit_globex(&self) -> Machine {
        self.refuses("bob", "invite globex", "User:bob may not invite: only super.users");
        let code = self.laptop.invite("globex --command-config olga");
        let mut globex = Machine::default();
        let joining = globex.spawn(&format!("join {code} {}", globex.flags(true)));
        let status = eventually("globex waits", LIMIT, || {
            Some(self.says("bob", "status")).filter(|status| status.contains("waybill approve globex "))
        });
        assert!(status.contains(" --command-config bob --root DIR --genesis FILE"), "{status}");
        self.refuses("olga", "approve globex", "--genesis");
        self.refuses("olga", "approve globex --genesis genesis.json", "name its directory with --root");
        let line =
            self.orders(&format!("approve globex {SIGNING}"), "may not change the network", "network", "approve");
        assert_eq!(line["name"], "globex");
        joining.ends(0, "globex");
        globex.start();
        globex
    }

    fn queries(&self) {
        let of_cluster =
            ["status", "access", "alerts", "network rules", "audit --permissions", "network sync genesis.json"];
        for words in of_cluster {
            self.refuses("eve", words, "User:eve from 127.0.0.1 may not Describe the cluster");
            self.says("bob", words);
        }
        for words in ["audit", "audit --evidence", "contract list", "hold", "payload lost"] {
            self.refuses("bob", words, "this lists all topics, and User:bob may not Describe all");
            self.says("olga", words);
        }
        for words in ["audit", "contract holds", "delivery status", "payload erase --status", "receipt export -o proof"]
        {
            self.refuses("eve", &format!("{words} --topic orders"), "may not Describe topic 'orders'");
            self.says("bob", &format!("{words} --topic orders"));
        }
        assert!(self.laptop.says("receipt verify proof --genesis genesis.json").contains("globex"));
        self.refuses("bob", "audit --topic orders --group billing", "may not Describe group 'billing'");
        self.refuses("eve", "fork export --topic orders --partition 0 -o fork", "may not Describe topic");
        self.refuses("bob", "fork export --topic orders --partition 0 -o fork", "knows of no fork");
        self.refuses("bob", "network take-over", "only super.users");
        assert!(self.says("olga", "network take-over").contains("Nothing to take over"));
        self.refuses("olga", &format!("status --node {}", self.acme.http()), "a login goes to a Kafka listener");
        self.line(json!({"event": "denied", "user": "User:eve", "request": "GET /v1/audit/orders", "action": "Describe", "name": "orders"}));
    }

    fn a_log_that_fails_is_a_warning(&self) {
        let [log, aside] = ["audit.log", "aside"].map(|name| self.acme.path("node/data/audit").join(name));
        fs::rename(&log, &aside).and_then(|()| fs::create_dir(&log)).expect("files of ours");
        self.says("olga", "delivery wait --topic orders");
        assert!(self.acme.says("status").contains("the audit log cannot be written"));
        fs::remove_dir(&log).and_then(|()| fs::rename(&aside, &log)).expect("files of ours");
        self.says("olga", "delivery wait --topic orders");
        assert!(!self.acme.says("status").contains("audit log"));
        let mut check = self.acme.command("config check node/node.toml");
        check.env("WAYBILL_LISTENERS", "PLAINTEXT://:9092").env("WAYBILL_ADVERTISED_LISTENERS", "PLAINTEXT://a:1");
        assert!(command::run(&mut check, b"", LIMIT).stderr.contains("may do everything without a login"));
    }

    /// The ledgers also know a topic by its owner's name, and after it is deleted.
    fn no_other_name_gets_round_an_acl(&self) {
        let kafka = self.acme.kafka();
        create_topic(&kafka, "wages", 1, &[]).expect("a new topic");
        wire::set_read_acl(&kafka, "User:eve", "acme.wages", true);
        self.refuses("eve", "audit --topic acme.wages", "may not Describe");
        delete_topic(&kafka, "wages").expect("the topic goes");
        self.refuses("eve", "audit --topic acme.wages", "may not Describe");
    }
}

#[test]
fn every_command_works_with_a_login_and_within_its_permissions() {
    let mut story = Story::begin();
    let globex = story.admit_globex();
    story.acme.trade("globex", &globex, "orders");
    story.line(json!({"via": "http", "user": null, "resource": "access", "action": "grant", "name": "orders"}));
    story.line(json!({"request": "Produce", "user": "User:ANONYMOUS", "resource": "topic", "action": "create", "name": "orders"}));
    story.queries();
    story.no_other_name_gets_round_an_acl();

    story.says("bob", "receipt export --topic orders --with-content -o content");
    story.line(json!({"event": "export", "user": "User:bob", "resource": "topic", "name": "orders"}));
    assert_eq!(story.orders("backup copy", "may not take a backup", "node", "backup")["event"], "export");
    let for_partners = "may not change what partners may do";
    story.orders("access grant globex orders --write", for_partners, "access", "grant");
    story.orders("hold place globex --topic orders --pause writes --reason why", for_partners, "hold", "place");
    story.orders("hold release globex --topic orders --reason why", for_partners, "hold", "release");
    story.orders("delivery skip --topic orders", "may not Alter topic", "delivery", "skip");
    story.orders("payload lost --skip --topic orders", "may not Delete topic", "topic", "give-up-lost");
    story.orders("contract install judge.wasm --topic orders", "may not Alter the cluster", "contract", "install");
    let held = eventually("the contract holds a batch", LIMIT, || {
        produce_texts(&story.acme.kafka(), "orders", &["a private payload"]);
        serde_json::from_str::<Value>(&story.says("bob", "contract holds --topic orders --json")).ok()?[0]["first"]
            .as_i64()
    });
    story.orders(
        &format!("contract reject --topic orders --partition 0 --offsets {held}"),
        "may not Alter topic",
        "batch",
        "reject",
    );
    assert!(story.says("olga", "contract list").contains("  orders"));
    story.orders("contract remove --topic orders", "may not AlterConfigs topic", "contract", "remove");
    assert!(story.says("olga", "contract list").contains("(unused)"));
    story.refuses("bob", "alerts expect 1", "may not Alter the cluster");
    story.refuses("bob", "network rules --without 7", "only super.users");
    story.refuses("olga", "restore --confirm", "was not restored");

    story.orders(&format!("role globex voter {SIGNING}"), "may not change the network", "network", "propose");
    globex.approve("globex");
    eventually("the role is in force", LIMIT, || (globex.status()["role"] == "voter").then_some(()));
    story.says("bob", "network sync genesis.json");
    story.laptop.says("network leave genesis.json globex");
    story.laptop.says("network sign genesis.json --root root");

    story.orders(
        "payload erase --topic orders --partition 0 --offsets 0 --reason asked",
        "may not Delete topic",
        "topic",
        "erase",
    );
    story.orders("network sync genesis.json", "may not change the network", "network", "submit");
    let metrics = http::get(&story.acme.http(), "/metrics").expect("metrics").1;
    assert!(metrics.contains("waybill_audit_lines_lost_total 0"));
    story.a_log_that_fails_is_a_warning();
    story.acme.kill();
    story.acme.start();
    let all = Value::from(audit_log::lines(&story.acme.path("node/data"), &json!({}))).to_string();
    assert_eq!((all.matches(r#""action":"start""#).count(), all.matches(r#""action":"submit""#).count()), (2, 1));
    assert!(
        !["open-sesame", "a private payload", "one book", r#""event":"access""#].iter().any(|text| all.contains(text)),
        "{all}"
    );
}
