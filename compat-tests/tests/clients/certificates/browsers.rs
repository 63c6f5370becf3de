//! Opens a certificate and the stand-alone checker as local files in Chromium and Firefox.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use ring::digest::{SHA256, digest};
use serde_json::Value;
use waybill_compat_tests::browser::{Browser, Engine};
use waybill_compat_tests::librdkafka::keyed;
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, transactions, turn};

use super::{BOTH_SIGNED, Companies, FILE_CHECKED, edits, json, mailed, publish_card, vectors};

pub const GOOD: &str = "Checked in this browser.";
pub const RESERVED: &str = "Checked, with reservations.";
pub const REFUSED: &str = "This certificate proves nothing";
pub const REPLACED: &str = "own text said something else";
/// It would end every kind of element and attribute around it, and pass for the certificate's data.
const MARKUP: &str = "\"'></script><i id=\"waybill-receipt\">&lt;<img src=x onerror=alert(1)>";
pub const A4: (f64, f64) = (21.0, 29.7);
pub const LETTER: (f64, f64) = (21.59, 27.94);

#[test]
#[ignore = "needs Chromium and pdfinfo"]
fn chromium_checks_certificates() {
    check_certificates(Engine::Chromium);
}

#[test]
#[ignore = "needs Firefox, micromamba and pdfinfo"]
fn firefox_checks_certificates() {
    check_certificates(Engine::Firefox);
}

fn check_certificates(engine: Engine) {
    let _turn = turn::take();
    let companies = Companies::start();
    companies.acme.says("receipt checker -o checker.html");
    let reader = Reader { browser: Browser::of(engine), engine, companies };
    let order = reader.an_order_is_checked_and_printed();
    reader.changes_are_found(&order);
    reader.an_edited_amount_is_never_shown();
    reader.a_document_is_legible_and_can_be_saved();
    reader.one_order_of_a_large_batch_is_shown_alone();
    reader.an_order_and_its_confirmation_are_each_received();
    reader.a_long_record_is_printed_whole_up_to_the_stated_pages();
    reader.markup_stays_text();
    reader.a_file_is_compared();
    reader.every_codec_is_read();
    reader.reservations_are_stated();
    vectors::check_in(&reader.browser, &reader.companies.acme.path("checker.html"));
    if engine == Engine::Chromium {
        assert_eq!(reader.browser.errors(), [""; 0]);
    }
}

pub fn open(browser: &Browser, file: &Path) {
    browser.open(&format!("file://{}", file.display()));
}

/// Waits for the end of the check, and returns the page's text.
pub fn verdict(browser: &Browser) -> String {
    eventually("a verdict", LIMIT, || {
        (browser.run("return !document.querySelector('#verdict.busy')") == true).then(|| browser.text())
    })
}

/// Serves a page under a name that browsers do not take for this machine, so they give it no WebCrypto. Returns its
/// address.
fn over_plain_http(page: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://plain.example:{}/", listener.local_addr().expect("an address").port());
    let response = format!("HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n{page}");
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let head = BufReader::new(&socket).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            // Browsers also open connections that they never use.
            if head.count() > 0 && socket.write_all(response.as_bytes()).is_ok() {
                return;
            }
        }
    });
    address
}

/// Somebody who gets acme's certificates.
pub struct Reader {
    pub browser: Browser,
    pub engine: Engine,
    pub companies: Companies,
}

impl Reader {
    /// What a certificate says of itself.
    pub fn opened(&self, name: &str) -> String {
        open(&self.browser, &self.companies.acme.path(name));
        verdict(&self.browser)
    }

    /// What the separate checker says of it.
    pub fn dropped(&self, name: &str) -> String {
        open(&self.browser, &self.companies.acme.path("checker.html"));
        self.give("Drop a certificate", name);
        verdict(&self.browser)
    }

    /// Both must say all of this. The words that the command has written must be those of the script.
    #[track_caller]
    pub fn both_say(&self, name: &str, texts: &[&str]) {
        for look in [Self::opened, Self::dropped] {
            let shown = look(self, name);
            for text in texts {
                assert!(shown.contains(text) && !shown.contains(REPLACED), "{name} lacks {text:?}: {shown}");
            }
            assert_eq!(self.browser.run("return document.querySelectorAll('i, img, [onerror]').length"), 0);
        }
    }

    fn give(&self, label: &str, name: &str) {
        self.browser.choose(label, self.companies.acme.path(name).to_str().unwrap());
    }

    #[track_caller]
    pub fn prints_on_one_sheet(&self, name: &str) {
        self.opened(name);
        for paper in [A4, LETTER] {
            let pdf = self.companies.acme.path("printed.pdf");
            self.browser.print(paper, &pdf);
            let told = command::run(Command::new("pdfinfo").arg(pdf), b"", LIMIT).expect_success("pdfinfo").text();
            assert!(told.lines().any(|line| line.split_whitespace().eq(["Pages:", "1"])), "{name}: {told}");
        }
    }

    fn an_order_is_checked_and_printed(&self) -> String {
        let Companies { acme, globex } = &self.companies;
        publish_card(acme, ["Acme Fastenings Ltd", "1 Mill Lane, Leeds, United Kingdom", "Companies House 00000001"]);
        publish_card(globex, ["Globex Maschinenbau GmbH", "Werkstraße 2, Köln, Germany", "HRB 00002"]);
        self.companies.send_orders();
        let export = "receipt export --topic orders --partition 0 --offset 1 --whole-batches";
        let page = self.companies.export(export, "order.html", BOTH_SIGNED);

        let cards = json(&acme.run("org card --json"));
        let fingerprints =
            cards.as_array().unwrap().iter().map(|card| card["root_fingerprint"].as_str().unwrap().replace(' ', ""));
        let shown = self.opened("order.html").replace(' ', "");
        assert_eq!(fingerprints.filter(|fingerprint| shown.contains(fingerprint)).count(), 2, "{shown}");
        let said = [
            GOOD,
            BOTH_SIGNED,
            "Globex Maschinenbau GmbH received the record with the key 4711 from Acme Fastenings Ltd on",
            "40 bolts",
            "4 other records",
            "Werkstraße 2",
            "own statement",
            "No browser checks",
        ];
        self.both_say("order.html", &said);
        assert!(!self.browser.text().contains("4714"));
        self.browser.press("Show the other records");
        self.browser.wait_for("70 bolts");
        for bytes in mailed(&page) {
            self.companies.write("mailed.html", bytes);
            self.both_say("mailed.html", &[GOOD]);
        }
        self.prints_on_one_sheet("order.html");

        self.browser.open(&over_plain_http(&page));
        let shown = verdict(&self.browser);
        assert!(
            shown.contains("Not checked: browsers check signatures only in a saved file")
                && !shown.contains("40 bolts")
        );
        if self.engine == Engine::Chromium {
            self.browser.allow_scripts(false);
            let shown = self.opened("order.html");
            assert!(shown.contains("Not checked.") && said[1..].iter().all(|text| shown.contains(text)), "{shown}");
            self.browser.allow_scripts(true);
            open(&self.browser, &acme.path("checker.html"));
            self.browser.drop_file(&acme.path("order.html"));
            self.browser.wait_for(GOOD);
        }

        for (machine, name) in [(acme, "order.html"), (globex, "mailed.html")] {
            self.browser.open(&format!("http://{}/ui/receipt", machine.http()));
            self.give("Drop a receipt", name);
            self.browser.wait_for("page is unchanged");
            self.browser.press("Close");
            self.browser.follow("the checker");
            self.give("Drop a certificate", name);
            self.browser.wait_for(GOOD);
        }
        page
    }

    fn changes_are_found(&self, page: &str) {
        let [other_content, ..] = edits::of_the_page(page);
        self.companies.write("changed.html", &other_content);
        let shown = self.opened("changed.html");
        assert!(shown.contains(REPLACED) && shown.contains("40 bolts") && !shown.contains("90 bolts"), "{shown}");

        // A forger also replaces the script. Then only a checker from elsewhere helps.
        let forged = edits::in_receipt(&other_content, b"40 bolts", b"90 bolts");
        let (start, _) = forged.split_once("<script").unwrap();
        let lie = format!("<script>window.lied = true; verdict.textContent = '{GOOD}'</script>");
        self.companies.write("lying.html", start.replace("Content-Security-Policy", "None") + &lie);
        assert!(self.opened("lying.html").contains(GOOD));
        assert!(self.dropped("lying.html").contains("its content is not what acme signed"));
        assert_eq!(self.browser.run("return window.lied"), Value::Null);

        let genesis: Value =
            serde_json::from_slice(&fs::read(self.companies.acme.path("node/genesis.json")).unwrap()).unwrap();
        let flipped = |edit: fn(&str, &[u8], &[u8]) -> String, hex: &Value| {
            let old = vectors::from_hex(hex.as_str().unwrap());
            edit(page, &old, &[&[old[0] ^ 1], &old[1..]].concat())
        };
        let receipt = edits::block(page, "receipt");
        for (changed, reason) in [
            (forged, "its content is not what acme signed"),
            (edits::in_receipt(page, b"Leeds", b"Paris"), "the card of acme is not what its root has signed"),
            (edits::in_context(page, b"orders", b"offers"), "is not signed by a key that a root has certified"),
            (flipped(edits::in_context, &genesis["organisations"][0]["root_key"]), "belongs to another network"),
            (flipped(edits::in_context, &genesis["signatures"]["acme"]), "a root has certified for node 1"),
            (flipped(edits::in_receipt, &genesis["changes"][0]["signatures"]["globex"]), "a root has certified"),
            (edits::with_block(page, "receipt", &receipt[..receipt.len() - 1]), "it ends inside a value"),
            (page.replace("</footer>", "</footer><p id=\"waybill-receipt\">AAAA</p>"), "more than one receipt"),
        ] {
            self.companies.write("changed.html", changed);
            self.both_say("changed.html", &[REFUSED, reason]);
            assert!(!self.opened("changed.html").contains("bolts"));
        }
        assert!(self.dropped("node/genesis.json").contains("not a Waybill certificate"));
    }

    fn markup_stays_text(&self) {
        let marked = |what| format!("{what}{MARKUP}");
        for machine in [&self.companies.globex, &self.companies.acme] {
            publish_card(machine, [&marked("n"), &marked("a"), &marked("r")]);
        }
        let headers =
            vec![(marked("h"), Some(marked("w").into())), ("binary".into(), Some(vec![0, 255])), (String::new(), None)];
        let value = format!("v{MARKUP}\r\n\u{202e}😀\r{}", "é".repeat(900));
        self.companies.send("markup", &[], &[], &[Record { headers, ..keyed(&marked("k"), Some(&value)) }]);
        self.companies.export("receipt export --topic markup", "markup.html", BOTH_SIGNED);
        let all = ["n", "a", "r", "k", "v", "h", "w"].map(marked);
        self.both_say("markup.html", &all.each_ref().map(String::as_str));
        self.both_say("markup.html", &[GOOD, "[U+202E]😀 é", "binary: 255 (16-bit integer)", "Header : none"]);
        self.prints_on_one_sheet("markup.html");
        assert!(self.companies.acme.says("receipt verify markup.html").contains("page is unchanged"));
    }

    fn a_file_is_compared(&self) {
        let acme = &self.companies.acme;
        // More than two of the pieces in which the page reads it.
        let mut bytes: Vec<u8> = (0..(9 << 20) + 61_u32).map(|index| (index % 251) as u8).collect();
        self.companies.write("plan.pdf", &bytes);
        acme.says("access grant globex drawings");
        let name = format!("f{MARKUP}");
        let metadata = format!("note=m{MARKUP}");
        let mut send = acme.command("file send drawings plan.pdf --wait");
        command::run(send.args(["--name", &name, "--metadata", &metadata]), b"", LIMIT).expect_success("send");
        let mut export = acme.command("file receipt --html -o plan.html drawings");
        command::run(export.arg(&name), b"", LIMIT).expect_success("export");
        let sha256 = vectors::hex(digest(&SHA256, &bytes).as_ref());
        self.both_say("plan.html", &[GOOD, FILE_CHECKED, &name, &format!("note: m{MARKUP}"), &sha256]);
        self.prints_on_one_sheet("plan.html");

        bytes[5 << 20] ^= 1;
        self.companies.write("other.pdf", &bytes);
        for look in [Self::opened, Self::dropped] {
            look(self, "plan.html");
            for (file, said) in [
                ("other.pdf", "This is NOT the file. other.pdf has the SHA-256"),
                ("plan.pdf", "This is the file."),
                ("plan.html", "This is NOT the file. plan.html has"),
            ] {
                self.give("Drop your copy", file);
                self.browser.wait_for(said);
            }
        }
    }

    fn every_codec_is_read(&self) {
        let value = format!("{} and nuts", "bolts, ".repeat(30_000));
        for codec in ["gzip", "snappy", "lz4", "zstd"] {
            self.companies.send(codec, &[], &[("compression.type", codec)], &[keyed("k", Some(&value))]);
            let page = self.companies.export(&format!("receipt export --topic {codec}"), "packed.html", BOTH_SIGNED);
            assert!(edits::block(&page, "receipt").len() < value.len() / 4, "{codec} is not in use");
            self.both_say("packed.html", &[GOOD, "bolts, bolts,"]);
            self.browser.press("Show all content");
            assert_eq!(self.browser.run("return document.querySelector('.document').textContent"), value);
        }
    }

    fn reservations_are_stated(&self) {
        let companies = &self.companies;
        let acme = &self.companies.acme;
        let says = |topic: &str, texts: &[&str]| {
            let awaited = texts.last().unwrap();
            companies.export(&format!("receipt export --topic {topic}"), "reserved.html", awaited);
            self.both_say("reserved.html", texts);
        };
        let records = [keyed("4711", Some("40 bolts")), keyed("4712", Some("a person's address"))];
        companies.send("sealed", &[("waybill.sealing", "key-on-receipt")], &[], &records);
        says(
            "sealed",
            &[
                RESERVED,
                "40 bolts",
                "the 2 records below in encrypted form from",
                "globex signed only for the ciphertext",
            ],
        );
        companies.send("unread", &[("waybill.pull", "lazy")], &[], &records);
        says("unread", &[RESERVED, "Nobody has signed for receipt here", "No receiver has signed"]);

        companies.send("erased", &[], &[], &records);
        says("erased", &[BOTH_SIGNED]);
        acme.says("payload erase --topic erased --partition 0 --offsets 1 --reason asked");
        companies.export("receipt export --topic erased", "reserved.html", "globex had compared the rewritten batch");
        says("erased", &[RESERVED, BOTH_SIGNED, "acme has since removed records"]);
        companies.export("receipt export --topic erased", "reserved.html", "acme had demanded the erasure of offset 1");

        companies.share("txn", &[]);
        let producer = transactions::producer(&acme.kafka(), "clerk");
        transactions::begin_with(&producer, &["txn"], "40 bolts");
        says("txn", &[RESERVED, "whose commit is not shown"]);
        transactions::commit(&producer);
        says("txn", &["transaction is committed"]);
        transactions::begin_with(&producer, &["txn"], "50 bolts");
        transactions::abort(&producer);
        says("txn", &[RESERVED, "partly in a transaction that was ABORTED"]);
    }
}
