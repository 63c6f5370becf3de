//! Tests delivery certificates between two companies.
//!
//! The certificates are exported, mailed and tampered with, and each verifier checks them.

mod browsers;
mod documents;
mod edits;
mod one_order;
mod schemas;
mod vectors;

use std::fs;
use std::process::Command;

use serde_json::Value;
use waybill_compat_tests::command::{self, Finished};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::http;
use waybill_compat_tests::librdkafka::{create_topic, keyed, produce_together};
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};

const PYTHON_VERIFIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/receipt/verify.py");
const BOTH_SIGNED: &str = "globex signed that it received exactly this content.";
const FILE_CHECKED: &str = "globex signed that it received the whole file";

type Settings = [(&'static str, &'static str)];

/// acme has founded a network, and globex has joined it. So one's keys are in the genesis, and the other's in a change.
struct Companies {
    acme: Machine,
    globex: Machine,
}

impl Companies {
    fn start() -> Self {
        let acme = Machine::founder("acme");
        let globex = Machine::guest(&acme.invite("globex"), true);
        Companies { acme, globex }
    }

    /// Sends records from acme to globex, as the first batch of a new topic.
    fn send(&self, topic: &str, of_topic: &Settings, of_producer: &Settings, records: &[Record]) {
        self.share(topic, of_topic);
        produce_together(&self.acme.kafka(), topic, of_producer, records);
    }

    fn share(&self, topic: &str, settings: &Settings) {
        create_topic(&self.acme.kafka(), topic, 1, settings).expect("a new topic");
        self.acme.says(&format!("access grant globex {topic}"));
    }

    /// Order 4711 is the second of five in its batch.
    fn send_orders(&self) {
        let order = |number| keyed(&format!("47{number}"), Some(&format!("{} bolts", 10 * (number - 7))));
        self.send("orders", &[], &[], &Vec::from_iter((10..15).map(order)));
    }

    /// Runs an export at acme until its page has this text, and returns the page.
    fn export(&self, words: &str, name: &str, text: &str) -> String {
        eventually(&format!("{words} has {text:?}"), LIMIT, || {
            let exported = self.acme.run(&format!("{words} --html -o {name}"));
            assert_ne!(exported.status.code(), Some(2), "{exported:?}");
            let page = exported.status.success().then(|| fs::read_to_string(self.acme.path(name)).expect("a page"))?;
            page.split("<script").next()?.contains(text).then_some(page)
        })
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.acme.path(name), bytes).expect("a file of ours");
    }
}

fn publish_card(machine: &Machine, [name, address, register]: [&str; 3]) {
    let mut card = machine.command("org card");
    card.args(["--name", name, "--address", address, "--register", register]);
    command::run(&mut card, b"", LIMIT).expect_success("a card");
}

fn configure(machine: &Machine, lines: &str) {
    let config = machine.path("node/node.toml");
    fs::write(&config, format!("{}\n{lines}\n", fs::read_to_string(&config).unwrap())).unwrap();
}

fn has(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

/// What mail programs and editors make of a text.
fn mailed(text: &str) -> [Vec<u8>; 4] {
    let windows = text.replace('\n', "\r\n");
    let utf_16 = format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    [format!("\u{feff}{}", windows.trim_end()).into(), windows.into(), text.replace('\n', "\r").into(), utf_16]
}

/// The text of a page's body after its title, without the markup.
fn words_after_title(page: &str) -> String {
    let body = page.split_once("</h1>").unwrap().1.split("<pre").next().unwrap();
    body.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text)).collect()
}

fn json(finished: &Finished) -> Value {
    serde_json::from_slice(&finished.stdout).expect(&finished.stderr)
}

#[test]
fn a_certificate_survives_mail_and_no_edit() {
    let companies = Companies::start();
    let acme = &companies.acme;
    companies.send_orders();
    let export = "receipt export --topic orders --partition 0 --offset 1";
    let page = companies.export(&format!("{export} --whole-batches"), "order.html", BOTH_SIGNED);
    let by_key = companies.export("receipt export --topic orders --key 4711 --whole-batches", "key.html", BOTH_SIGNED);
    for page in [&page, &by_key] {
        let text = page.split("<script").next().unwrap();
        assert!(text.matches("record marked").count() == 1 && text.contains("40 bolts") && !text.contains("30 bolts"));
        assert!(text.contains("also contains 4 other records"));
        let begins = words_after_title(page);
        assert!(begins.starts_with("globex received the record with the key 4711 from acme on "), "{begins}");
    }
    assert!(page.is_ascii() && page.contains("convinces no opponent") && page.contains("offset 1, in the batch"));

    let verdict = json(&acme.run("receipt verify order.html --json"));
    assert_eq!(verdict["stories"][0]["content"]["records"][1]["value"], "40 bolts");
    for bytes in mailed(&page) {
        companies.write("mailed.html", bytes);
        assert_eq!(json(&acme.run("receipt verify mailed.html --json")), verdict);
        assert!(acme.says("receipt explain mailed.html").contains("page is unchanged"));
    }

    for edited in edits::of_the_page(&page) {
        companies.write("edited.html", &edited);
        acme.refuses("receipt verify edited.html", "page was CHANGED");
        assert_eq!(json(&acme.run("receipt verify edited.html --json"))["reason"], "page");
        acme.says("receipt certificate edited.html -o again.html");
        assert!(acme.says("receipt verify again.html").contains("40 bolts"));
        companies.write("edited.html", edited.replacen("content=\"waybill ", "content=\"waybill 9", 1));
        assert!(acme.says("receipt verify edited.html").contains("PAGE NOT CHECKED"));
    }
    companies.write("forged.html", edits::in_receipt(&page, b"40 bolts", b"90 bolts"));
    acme.refuses("receipt verify forged.html", "does not match the commitment");

    let (_, without_content) =
        http::get(&acme.http(), "/ui/receipt/file?topic=orders&partition=0&offset=1&html=yes").unwrap();
    assert!(without_content.contains("whose content is not shown") && !without_content.contains("bolts"));
    companies.write("web.html", without_content);
    assert!(acme.says("receipt verify web.html").contains("page is unchanged"));

    companies.write("plan.pdf", "a drawing");
    acme.says("access grant globex drawings");
    acme.says("file send drawings plan.pdf --wait");
    let words = words_after_title(&companies.export("file receipt drawings plan.pdf", "plan.html", FILE_CHECKED));
    assert!(words.starts_with("globex received the file plan.pdf from acme on "), "{words}");
    for (said, received, checked) in [
        (words, "globex had received it", "globex had checked the whole file"),
        (acme.says("receipt explain plan.html"), "globex had received it", "globex had read the whole file"),
    ] {
        assert!(said.find(received).unwrap() < said.find(checked).unwrap(), "{said}");
    }
    assert!(acme.says("receipt verify plan.html --file plan.pdf").contains("is the file that was sent"));

    companies.send("unread", &[("waybill.pull", "lazy")], &[], &[keyed("4711", Some("40 bolts"))]);
    let words = words_after_title(&companies.export("receipt export --topic unread", "unread.html", "40 bolts"));
    assert!(
        words.starts_with("Nobody has signed for receipt here: this shows only that acme sent the record"),
        "{words}"
    );

    acme.says(&format!("{export} --format 1 -o text.receipt"));
    let verdict = json(&acme.run("receipt verify text.receipt --json"));
    for bytes in mailed(&fs::read_to_string(acme.path("text.receipt")).unwrap()) {
        companies.write("mailed.receipt", bytes);
        assert_eq!(json(&acme.run("receipt verify mailed.receipt --json").expect_success("verify")), verdict);
    }
    acme.refuses("receipt certificate text.receipt -o other.html", "format 2 or later");
    assert!(acme.run(&format!("{export} -o misnamed.html")).stderr.contains("add --html"));
    acme.refuses("receipt certificate misnamed.html --key 4711 -o other.html", "has no content");
}

#[test]
#[ignore = "needs Python"]
fn the_independent_verifier_takes_what_was_mailed() {
    let vectors = vectors::Signed::of("roots");
    let python = |bytes: &[u8]| {
        fs::write(vectors.path("mailed"), bytes).unwrap();
        let mut python = Command::new("python3");
        python.args(["-S", "-B", PYTHON_VERIFIER, "mailed", "--genesis", "genesis.json", "--json"]);
        command::run(python.current_dir(vectors.path("")), b"", LIMIT)
    };
    let page = vectors.certificate("valid.records.v3");
    let text = String::from_utf8(vectors.receipt("valid.countersigned.v1")).unwrap();
    for (original, sent) in [(vectors.receipt("valid.records.v3"), &page), (text.clone().into(), &text)] {
        let verdict = json(&python(&original).expect_success("the original"));
        for bytes in mailed(sent) {
            let verified = python(&bytes);
            assert_eq!(json(&verified), verdict);
            assert_eq!(verified.stderr.contains("PAGE NOT CHECKED"), *sent == page);
        }
    }
    let forged = edits::with_block(&page, "receipt", &vectors.receipt("content.another-batch.v3"));
    assert_eq!(json(&python(forged.as_bytes()))["reason"], "content");
    assert_eq!(json(&python(page.repeat(2).as_bytes()))["reason"], "malformed");
}
