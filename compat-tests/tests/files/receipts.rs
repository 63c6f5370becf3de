//! Tests receipts that include the content that was sent.
//!
//! All four organisations are readers, and acme's connector is a separate process.

use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::librdkafka::{create_topic, keyed, produce_together, try_produce};
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::{set_read_acl, set_write_acl};
use waybill_compat_tests::{http, operator};

const NODES: [(&str, &str); 5] = [
    ("acme", "acme"),
    ("globex", "globex"),
    ("initech", "initech"),
    ("umbrella", "umbrella"),
    ("acme-storage", "acme"),
];
const SEALED: (&str, &str) = ("waybill.sealing", "key-on-receipt");
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Holds offset 1, and lets nobody fetch offset 3.
const CONTRACT: &str = r#"(module
    (import "waybill" "number" (func $number (param i32) (result i64)))
    (import "waybill" "deny" (func $deny (param i32 i32)))
    (import "waybill" "hold" (func $hold (param i32 i32 i64)))
    (memory (export "memory") 1) (data (i32.const 0) "why")
    (func $is_at (param i64) (result i32) (i64.eq (call $number (i32.const 2)) (local.get 0)))
    (func (export "on_produce")
        (if (call $is_at (i64.const 1)) (then (call $hold (i32.const 0) (i32.const 3) (i64.const 3600000)))))
    (func (export "on_fetch") (if (call $is_at (i64.const 3)) (then (call $deny (i32.const 0) (i32.const 3))))))"#;

#[test]
fn content_is_exported_if_it_was_sent_or_signed_for_and_otherwise_only_as_a_fetch_would_give_it() {
    let story = Story { organisations: Organisations::with_connectors(&NODES, &["acme-storage"]), by_both: false };
    let _nodes = story.organisations.start();
    story.a_contract_and_a_hold_are_obeyed();
    story.a_user_needs_read_or_its_own_file();
}

#[test]
#[ignore = "needs Python and zstd"]
fn both_verifiers_show_records_and_recognise_files() {
    command::require(&["python3", "--version"], "Python");
    command::require(&["zstd", "--version"], "zstd");
    let story = Story { organisations: Organisations::with_connectors(&NODES, &["acme-storage"]), by_both: true };
    let _nodes = story.organisations.start();
    story.records_are_shown_in_every_codec_until_they_are_erased();
    story.a_files_receipt_is_small_and_tells_it_from_others();
}

struct Story {
    organisations: Organisations,
    /// Whether the verifier in Python must agree.
    by_both: bool,
}

impl Story {
    fn records_are_shown_in_every_codec_until_they_are_erased(&self) {
        let acme = self.organisations.kafka("acme");
        let topics = [("plain", &[][..]), ("sealed", &[SEALED])];
        // Long enough for several blocks, and to be worth compressing.
        let value = |offset: usize| (0..2500).map(|n| format!("order {offset}: {};", n * n % 997)).collect::<String>();
        let record =
            |offset| Record { headers: vec![("h".into(), Some(vec![255]))], ..keyed("k", Some(&value(offset))) };
        for (topic, settings) in topics {
            create_topic(&acme, topic, 1, settings).expect("a topic");
            for (first, codec) in (0..).step_by(2).zip(CODECS) {
                produce_together(&acme, topic, &[("compression.type", codec)], &[record(first), record(first + 1)]);
            }
            for org in ["acme", "globex"] {
                self.await_records(org, topic, 10);
                let stories = self.stories();
                assert!(values(&stories) == Vec::from_iter((0..10).map(value)), "{topic} at {org}");
                assert_eq!(stories[0]["content"]["records"][0]["headers"], json!([["h", { "base64": "/w==" }]]));
                for story in &stories[1..] {
                    let sent = &story["events"][0]["details"];
                    assert_eq!(sent["sealed"], topic == "sealed");
                    assert!(sent["size_bytes"].as_u64() < Some(value(0).len() as u64), "not compressed: {sent}");
                }
            }
        }

        for (topic, _) in topics {
            self.export("globex", &format!("{topic} --from 1 --to 8")).expect_success("export");
            assert!(values(&self.stories()) == Vec::from_iter((1..=8).map(value)), "{topic}");
        }
        let before = self.receipt();
        fails(self.export("globex", "plain --partition 0 --offset 10"), "10");
        assert!(self.receipt() == before, "a refusal leaves the earlier file");
        let exported = self.export("globex", "plain --partition 0 --offset 1 --whole-batches").expect_success("export");
        assert!(exported.stderr.contains("erasure does not affect it"), "{}", exported.stderr);
        self.says(
            "",
            &format!("offset 0:\n    key [UTF-8 text]\n      | k\n    value [UTF-8 text]\n      | {}\n", value(0)),
        );

        for (topic, _) in topics {
            for offsets in ["1-2", "5-6", "9"] {
                operator::erase(&self.organisations.http("acme"), topic, 0, offsets);
                if offsets == "1-2" {
                    self.export("acme", topic).expect_success("export");
                    assert!(!String::from_utf8_lossy(&self.receipt()).contains("order 1:"), "also before the rewrite");
                }
            }
        }
        for (topic, org) in [("plain", "globex"), ("sealed", "globex"), ("sealed", "acme")] {
            let stories = eventually("every batch is rewritten", LIMIT, || {
                self.await_records(org, topic, 5);
                Some(self.stories()).filter(|all| all.iter().all(|story| story["content"]["rewritten"] == true))
            });
            assert!(values(&stories) == [0, 3, 4, 7, 8].map(value), "{topic} at {org}");
            assert!(!String::from_utf8_lossy(&self.receipt()).contains("order 1:"));
        }
        self.says("", "as REWRITTEN by acme");
        assert_eq!(self.verdict("--file genesis.json")["reason"], "file");
    }

    fn a_files_receipt_is_small_and_tells_it_from_others(&self) {
        let mut bytes: Vec<_> = (0..5_000_000_u32).map(|n| (n % 251) as u8).collect();
        self.write("large", &bytes);
        bytes[3_000_000] ^= 1;
        self.write("altered", &bytes);
        self.write("empty", b"");
        let sealed = format!("--config {}={}", SEALED.0, SEALED.1);
        let longest = "n".repeat(1024);
        let metadata = format!("--metadata note={}", "m".repeat(4000));
        for (topic, file, name, options) in [
            ("open", "empty", "plan.pdf", "--config waybill.ordering=owner"),
            ("secret", "large", "plan.pdf", &sealed),
            ("secret", "large", &longest, &metadata),
        ] {
            self.as_user("acme", &format!("file send {topic} {file} --name {name} --wait {options}"))
                .expect_success("send");
            self.as_user("acme", &format!("file receipt {topic} {name} -o r")).expect_success("receipt");
            let size = self.receipt().len();
            let verdict = self.verdict(&format!("--file {file}"));
            println!("{topic}, {file}, a name of {} bytes: {size} bytes", name.len());
            assert!(size < 10_000, "{size} bytes");
            let shown = &verdict["stories"][0]["file"];
            assert_eq!(
                (&shown["name"], &shown["checked_by"]),
                (&json!(name), &json!(["globex", "initech", "umbrella"]))
            );
        }
        assert_eq!(self.verdict("--file altered")["reason"], "file");
        fails(self.run("receipt verify r --genesis genesis.json --file altered"), "altered is NOT the file");

        self.as_user("acme", "file rm secret plan.pdf").expect_success("rm");
        let deleted = self.as_user("acme", "file receipt secret plan.pdf -o r").expect_success("receipt");
        assert!(deleted.stderr.contains("The file was deleted."), "{}", deleted.stderr);
        self.as_user("globex", "file receipt secret plan.pdf -o r --receiver globex").expect_success("receipt");
        self.says("--file large", "\"plan.pdf\", sent by acme\n  5000000 bytes\n  SHA-256 ");
        self.says("--file large", "checked by globex.");
        self.says("--file large", "large is the file that was sent");
        let offset = self.stories()[0]["first_offset"].clone();
        self.await_records("acme", "secret", 2);
        assert!(self.receipt().len() < 100_000, "chunks are never content");
        eventually("the drop is certified", LIMIT, || {
            self.export("acme", "secret").expect_success("export");
            self.run("receipt verify r --genesis genesis.json")
                .text()
                .contains("It was dropped, as deleted.")
                .then_some(())
        });

        self.as_user("acme", "file rm secret plan.pdf --erase --reason asked").expect_success("erase");
        fails(self.as_user("acme", "file receipt secret plan.pdf -o r"), "no such file");
        fails(self.export("acme", &format!("secret --partition 0 --offset {offset}")), "no content to show");
        eventually("the evidence is left", LIMIT, || {
            self.operate(&format!("receipt export --topic secret --partition 0 --offset {offset} -o r"));
            let events = self.stories()[0]["events"].to_string();
            ["checked", "dropped", "erased"].iter().all(|level| events.contains(level)).then_some(())
        });
    }

    fn a_contract_and_a_hold_are_obeyed(&self) {
        let acme = self.organisations.kafka("acme");
        create_topic(&acme, "judged", 1, &[("waybill.pull", "lazy")]).expect("a topic");
        self.write("judge.wasm", &wat::parse_str(CONTRACT).expect("a module"));
        self.operate("contract install judge.wasm --topic judged");
        for value in ["free", "held", "behind", "denied"] {
            try_produce(&acme, "judged", &[], value).expect("an offset");
        }
        eventually("a hold hides what follows", LIMIT, || {
            self.export("globex", "judged").stderr.find("3 offsets have")
        });
        assert_eq!(values(&self.stories()), ["free"]);
        self.operate("contract reject --topic judged --partition 0 --offsets 1 --reason no");
        self.await_records("globex", "judged", 2);
        assert_eq!(values(&self.stories()), ["free", "behind"]);
        for offset in [1, 3] {
            fails(self.export("globex", &format!("judged --partition 0 --offset {offset}")), "no content to show");
        }
        self.await_records("acme", "judged", 4);
        assert_eq!(values(&self.stories()), ["free", "held", "behind", "denied"], "the sender has its own");

        self.operate("hold place globex --topic judged --reason night");
        eventually("the hold applies", LIMIT, || self.export("globex", "judged --from 3").stderr.find("placed a hold"));
        self.await_records("globex", "judged", 2);
    }

    fn a_user_needs_read_or_its_own_file(&self) {
        self.write("note", b"hello\n");
        self.as_user("acme", "file send notes note --wait").expect_success("send");
        self.await_records("globex", "notes", 1);
        let acme = self.organisations.http("acme");
        // The HTTP port serves no content, so the command goes on to that node's listener, as a user.
        self.run(&format!("receipt export --topic notes --with-content -o r --node {acme}")).expect_success("export");
        assert_eq!(http::get(&acme, "/v1/receipts/notes/0/1?format=3").expect("an answer").0, 400);
        for org in ["acme", "globex"] {
            set_read_acl(&self.organisations.kafka(org), "User:alice", "notes", true);
            fails(self.as_user(org, "file receipt notes note -o r"), "ANONYMOUS");
            set_write_acl(&self.organisations.kafka(org), "User:ANONYMOUS", "notes", true);
            fails(self.export(org, "notes"), "ANONYMOUS");
        }
        fails(self.as_user("globex", "file receipt notes note -o r"), "does not let globex");
        self.as_user("acme", "file receipt notes note -o r").expect_success("a writer's own file");
        assert_eq!(self.verdict("--file note")["stories"][0]["file"]["size"], 6);

        // The ACLs of a name outlive the grant.
        self.operate("access revoke globex notes");
        eventually("the revocation applies", LIMIT, || {
            self.as_user("globex", "file receipt notes note -o r").stderr.find("no such file")
        });
        for name in ["notes", "acme.notes"] {
            fails(self.export("globex", name), "ANONYMOUS");
        }
        set_read_acl(&self.organisations.kafka("globex"), "User:ANONYMOUS", "notes", true);
        self.as_user("globex", "file receipt notes note -o r").expect_success("a file that was signed for");
        assert_eq!(self.verdict("--file note")["valid"], true);
    }

    fn run(&self, line: &str) -> Finished {
        self.organisations.try_waybill(&Vec::from_iter(line.split_whitespace()))
    }

    fn operate(&self, line: &str) {
        self.run(&format!("{line} --node {}", self.organisations.http("acme"))).expect_success(line);
    }

    fn as_user(&self, org: &str, line: &str) -> Finished {
        self.run(&format!("{line} --bootstrap-server {}", self.organisations.kafka(org)))
    }

    fn export(&self, org: &str, what: &str) -> Finished {
        self.as_user(org, &format!("receipt export --with-content -o r --topic {what}"))
    }

    fn await_records(&self, org: &str, what: &str, count: usize) {
        let wanted = format!("with {count} record{}:", if count == 1 { "" } else { "s" });
        eventually(&format!("{what} {wanted} at {org}"), LIMIT, || {
            let exported = self.export(org, what);
            print!("{}", exported.stderr);
            exported.text().find(&wanted)
        });
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.organisations.path().join(name), bytes).expect("a file of ours");
    }

    fn receipt(&self) -> Vec<u8> {
        fs::read(self.organisations.path().join("r")).expect("a receipt")
    }

    fn says(&self, options: &str, words: &str) {
        for verb in ["verify", "explain"] {
            let said =
                self.run(&format!("receipt {verb} r --genesis genesis.json {options}")).expect_success(verb).text();
            assert!(said.contains(words), "{said}");
        }
    }

    fn stories(&self) -> Vec<Value> {
        let verdict = self.verdict("");
        assert_eq!(verdict["valid"], true, "{}", verdict["reason"]);
        verdict["stories"].as_array().expect("stories").clone()
    }

    fn verdict(&self, options: &str) -> Value {
        let parsed = |ended: Finished| {
            let mut said: Value = serde_json::from_slice(&ended.stdout).expect(&ended.stderr);
            assert_eq!(said["valid"], ended.status.success(), "{}", ended.stderr);
            // Each verifier has its own words.
            said["message"].take();
            said
        };
        let arguments = format!("r --genesis genesis.json --json {options}");
        let said = parsed(self.run(&format!("receipt verify {arguments}")));
        if self.by_both {
            let mut python = Command::new("python3");
            python.args(["-S", "-B", concat!(env!("CARGO_MANIFEST_DIR"), "/receipt/verify.py")]);
            python.args(arguments.split_whitespace()).current_dir(self.organisations.path());
            assert_eq!(said, parsed(command::run(&mut python, b"", LIMIT)));
        }
        said
    }
}

fn values(stories: &[Value]) -> Vec<&str> {
    let records = stories.iter().filter_map(|story| story["content"]["records"].as_array()).flatten();
    records.map(|record| record["value"].as_str().expect("text")).collect()
}

#[track_caller]
fn fails(ended: Finished, words: &str) {
    assert!(!ended.status.success() && ended.stderr.contains(words), "{}{}", ended.text(), ended.stderr);
}
