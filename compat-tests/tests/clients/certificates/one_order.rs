//! Tests that one order of a large batch is proved alone: at a node, from a receipt archive, and in a browser. The
//! orders are invented.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{keyed, try_produce};
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, turn};

use super::browsers::{GOOD, REFUSED, Reader};
use super::{BOTH_SIGNED, Companies, configure, edits, has, json};

const ORDERS: std::ops::Range<i64> = 4600..4900;
const ARCHIVE: &str = "[receipt.archive]\npath = '../archive'\ncontent = true\ninterval.ms = 200";
const UNDISCLOSED: &str = "This was sent together with 299 other records, of which this file discloses nothing.";

/// An EDIFACT order in Latin-1, with its number as a Long key. Only order 4711 is Müller's.
fn order(number: i64) -> Record {
    let buyer: &[u8] = if number == 4711 { b"M\xfcller GmbH" } else { b"Neighbour Ltd" };
    let start = format!("UNH+1+ORDERS:D:96A:UN'BGM+220+{number}'DTM+137:20270109:102'NAD+BY+++");
    let value = [start.as_bytes(), buyer, b"'LIN+1++BOLT-M8:SA'QTY+21:40'MOA+86:1499.40'UNT+8+1'"].concat();
    Record { key: Some(number.to_be_bytes().into()), value: Some(value), ..Record::default() }
}

impl Companies {
    fn send_large_batch(&self, topic: &str, settings: &super::Settings, codec: &'static str) {
        self.send(topic, settings, &[("compression.type", codec)], &Vec::from_iter(ORDERS.map(order)));
    }
}

fn archived(archive: &Path, extension: &str) -> Vec<PathBuf> {
    let files = if archive.exists() { disk::files(archive) } else { Vec::new() };
    files.into_iter().filter(|file| file.extension().is_some_and(|it| it == extension)).collect()
}

fn receipt_with_orders(archive: &Path) -> Option<PathBuf> {
    archived(archive, "receipt").into_iter().find(|file| has(&fs::read(file).unwrap(), "Neighbour"))
}

/// Checks that a certificate proves order 4711 by both signatures, and has nothing of the others.
#[track_caller]
fn assert_only_4711(machine: &Machine, name: &str) {
    let page = fs::read_to_string(machine.path(name)).unwrap();
    assert!([BOTH_SIGNED, UNDISCLOSED, "BGM+220+4711"].iter().all(|text| page.contains(text)), "{page}");
    let receipt = edits::block(&page, "receipt");
    assert!(has(&receipt, "BGM+220+4711") && !has(&receipt, "Neighbour") && !page.contains("Neighbour"));
    assert!(machine.says(&format!("receipt verify {name}")).contains("page is unchanged"));
    let stories = json(&machine.run(&format!("receipt verify {name} --json")))["stories"].take();
    let [story] = &stories.as_array().unwrap()[..] else { panic!("{stories}") };
    assert_eq!(
        json!([story["first_offset"], story["last_offset"], story["content"]["chosen_from"]]),
        json!([111, 111, 300])
    );
}

#[test]
fn one_order_of_a_large_batch_is_chosen_by_offset_key_or_text() {
    let _turn = turn::take();
    let companies = Companies::start();
    let Companies { acme, globex } = &companies;
    configure(globex, ARCHIVE);
    globex.node().reload();
    companies.send_large_batch("orders", &[], "none");
    let choices = ["--partition 0 --offset 111", "--key 4711", "--text Müller", "--text MÜLLER --ignore-case"];
    for choice in choices {
        companies.export(&format!("receipt export orders {choice}"), "order.html", BOTH_SIGNED);
        assert_only_4711(acme, "order.html");
    }
    acme.refuses(
        "receipt export orders --text Meier --html -o other.html",
        "no record that was searched has this text",
    );
    assert_eq!(acme.run("receipt export orders --text Müller --key 4711 -o other.receipt").status.code(), Some(2));

    let archive = globex.path("archive");
    let receipt = eventually("the batch is archived", LIMIT, || receipt_with_orders(&archive));
    let cut = |receipt: &str, choice: &str| {
        format!(
            "receipt certificate {receipt} {choice} --genesis {} -o cut.html",
            archive.join("genesis.json").display()
        )
    };
    let receipt = receipt.to_str().unwrap();
    eventually("both roots are archived", LIMIT, || {
        globex.run(&cut(receipt, "--key 4711")).status.success().then_some(())
    });

    // No node runs any more, and the roots are in another day's folder.
    let Companies { mut acme, mut globex } = companies;
    acme.terminate();
    globex.terminate();
    let later = archive.join("2099-01-01-node2");
    fs::create_dir(&later).unwrap();
    archived(&archive, "roots")
        .iter()
        .for_each(|file| fs::rename(file, later.join(file.file_name().unwrap())).unwrap());
    for choice in choices.into_iter().chain(["--offset 111"]) {
        globex.says(&cut(receipt, choice));
        assert_only_4711(&globex, "cut.html");
    }
    globex.refuses(&cut(receipt, "--offset 300"), "shows no record at offset 300");
    globex.refuses(&cut(receipt, "--text Meier"), "shows no record with this text");
    let whole = globex.says(&cut(receipt, ""));
    assert!(whole.contains("can read its 300 records. --offset, --key or --text chooses"), "{whole}");

    // A certificate of some records is cut further without any roots beside it.
    globex.says(&cut(receipt, "--text BGM+220+471"));
    fs::rename(globex.path("cut.html"), globex.path("ten.html")).unwrap();
    globex.says(&cut("ten.html", "--key 4711"));
    assert_only_4711(&globex, "cut.html");

    fs::copy(receipt, globex.path("alone.receipt")).unwrap();
    globex.refuses(&cut("alone.receipt", "--key 4711"), "by --roots: add --whole-batches to include the 299 records");
    let named =
        String::from_iter(archived(&archive, "roots").iter().map(|file| format!(" --roots {}", file.display())));
    globex.says(&cut("alone.receipt", &format!("--key 4711{named}")));
    assert_only_4711(&globex, "cut.html");
    globex.says(&cut("alone.receipt", "--key 4711 --whole-batches"));
    assert!(fs::read_to_string(globex.path("cut.html")).unwrap().contains("also contains 299 other records"));
}

#[test]
fn other_readers_are_left_out_at_a_node_and_in_an_archive_and_an_erasure_is_waited_for() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let globex = Machine::guest(&acme.invite("globex"), true);
    let mut initech = Machine::guest(&acme.invite("initech"), true);
    configure(&acme, ARCHIVE);
    acme.node().reload();
    let companies = Companies { acme, globex };
    let acme = &companies.acme;
    companies.send_large_batch("orders", &[], "none");
    acme.says("access grant initech orders");
    companies.export("receipt export orders --key 4711", "order.html", "initech signed that it received");
    companies.export("receipt export orders --key 4711", "order.html", BOTH_SIGNED);

    // initech is away when the batch is rewritten, and so does not sign for what is left of it.
    initech.terminate();
    acme.says("payload erase orders --partition 0 --offsets 0 --reason asked");
    acme.says("receipt export orders --key 4711 --receiver globex --html -o order.html");
    acme.refuses("receipt export orders --key 4711 --html -o order.html", "--receiver leaves it out");

    let archive = acme.path("archive");
    let cut = |receiver: &str| {
        let with_orders = receipt_with_orders(&archive)?;
        let words =
            format!("receipt certificate {} --key 4711 --receiver {receiver} -o cut.html", with_orders.display());
        Some(acme.run(&words))
    };
    eventually("the order is cut for globex", LIMIT, || cut("globex").filter(|done| done.status.success()));
    let page = fs::read_to_string(acme.path("cut.html")).unwrap();
    assert!(page.contains(BOTH_SIGNED) && !page.contains("initech signed") && !page.contains("initech had received"));
    assert!(acme.says("receipt verify cut.html").contains("discloses no other record"));
    assert!(cut("umbrella").unwrap().stderr.contains("no signature of umbrella"));
}

impl Reader {
    pub fn one_order_of_a_large_batch_is_shown_alone(&self) {
        let sealed = [("waybill.sealing", "key-on-receipt")];
        for (topic, settings, codec) in [("edifact", &[][..], "zstd"), ("edifact-sealed", &sealed, "lz4")] {
            self.companies.send_large_batch(topic, settings, codec);
            let page = self.companies.export(&format!("receipt export {topic} --key 4711"), "alone.html", BOTH_SIGNED);
            let said =
                [GOOD, BOTH_SIGNED, UNDISCLOSED, "received the record with the key 4711 from", "NAD+BY+++Müller GmbH'"];
            self.both_say("alone.html", &said);
            self.prints_on_one_sheet("alone.html");

            self.companies.write("changed.html", edits::in_receipt(&page, b"1499.40", b"9499.40"));
            self.both_say("changed.html", &[REFUSED, "its records are not what acme signed"]);
            assert!(!self.opened("changed.html").contains("499.40"));
        }
    }

    pub fn an_order_and_its_confirmation_are_each_received(&self) {
        let Companies { acme, globex } = &self.companies;
        self.companies.send("both", &[], &[], &[keyed("4711", Some("order"))]);
        acme.says("access grant globex both --write");
        eventually("globex may write", LIMIT, || try_produce(&globex.kafka(), "acme.both", &[], "confirmation").ok());
        self.companies.export("receipt export both", "both.html", " received 1 record below from ");
        self.companies.export("receipt export both", "both.html", " received the record with the key ");
        self.both_say(
            "both.html",
            &[GOOD, "received the record with the key 4711 from", "received 1 record below from"],
        );
    }
}
