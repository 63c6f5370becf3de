//! Runs the guide to a dispute, one section at a time.
//!
//! The test performs the steps that the guide only describes, and fills in the values that differ from run to run.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use serde_json::Value;
use waybill_compat_tests::companies::{Machine, at_home};
use waybill_compat_tests::librdkafka::{Record, create_topic, delete_topic, keyed, produce, topics};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, turn};

use super::transcript;
use crate::matrix::debian;

const GUIDE: &str = include_str!("../../../docs/guides/dispute.md");
const ARCHIVE: &str = "/srv/receipts";
const ARCHIVED_ORDER: &str = "/srv/receipts/2027-01-12-node2/received-acme.orders-p1-0-0-9f86d081884c";
const MONTH: &str = "--month 2027-01";

struct Dispute {
    acme: Machine,
    globex: Machine,
    /// It has no node.
    expert: Machine,
    /// What is left of the guide's sections.
    sections: Vec<String>,
}

#[test]
fn the_guide_proves_the_order_from_the_archive() {
    let _turn = turn::take();
    prove_from_the_archive();
}

#[test]
#[ignore = "needs root, debootstrap and iproute2"]
fn the_guide_works_on_installed_nodes() {
    debian::story("manual::dispute::the_guide_works_on_installed_nodes", prove_from_the_archive);
}

fn prove_from_the_archive() {
    let mut dispute = Dispute::new();
    let archive = dispute.set_up_the_archive();
    dispute.fall_out();

    fs::remove_file(dispute.globex.path("order-4711.html")).expect("the earlier certificate");
    let index = eventually("the order is archived", LIMIT, || {
        let days = archive.read_dir().unwrap().filter_map(|day| day.unwrap().path().read_dir().ok());
        let mut files = days.flatten().map(|file| file.unwrap().path());
        files.find(|path| {
            path.to_string_lossy().contains("received-acme.orders-p1-")
                && path.extension().is_some_and(|it| it == "csv")
                && fs::read_to_string(path).unwrap().contains(",4711,")
        })
    });
    dispute.fill_in(ARCHIVED_ORDER, index.with_extension("").to_str().unwrap());
    dispute.fill_in(ARCHIVE, archive.to_str().unwrap());
    dispute.globex.kill();
    dispute.follow("Take the order from the archive");
    dispute.mail_the_certificate();

    dispute.globex.start();
    dispute.follow("What remains without an archive");
    assert_eq!(dispute.sections, [""; 0], "every section is followed");
}

#[test]
fn without_an_archive_the_guide_has_what_was_exported_in_time() {
    let _turn = turn::take();
    let mut dispute = Dispute::new();
    dispute.fall_out();
    dispute.mail_the_certificate();
    dispute.follow("What remains without an archive");
    dispute.globex.refuses("receipt export --topic orders --partition 1 --offset 0 --html -o late.html", "deleted");
}

impl Dispute {
    fn new() -> Self {
        let acme = Machine::founder("acme");
        let globex = Machine::guest(&acme.invite("globex"), false);
        let sections = GUIDE.split("\n## ").skip(1).map(str::to_owned).collect();
        let mut dispute = Dispute { acme, globex, expert: Machine::default(), sections };
        dispute.follow("Agree on who is who");
        let cards: Value = serde_json::from_str(&dispute.acme.says("org card --json")).unwrap();
        let acmes = cards.as_array().unwrap().iter().find(|card| card["organisation"] == "acme").unwrap();
        dispute.fill_in("FINGERPRINT", acmes["root_fingerprint"].as_str().unwrap());
        dispute
    }

    fn set_up_the_archive(&mut self) -> PathBuf {
        let archive = self.globex.path("receipts");
        let config = self.globex.path("node/node.toml");
        let section = self.take("Set up the archive");
        let table = section.split_once("```toml").and_then(|(_, rest)| rest.split_once("```")).expect("the table").0;
        let table = table.replace(ARCHIVE, archive.to_str().unwrap());
        fs::create_dir(&archive).unwrap();
        // A round each minute, as by default, would only make the test slow.
        fs::write(&config, fs::read_to_string(&config).unwrap() + &table + "interval.ms = 1000\n").unwrap();
        self.globex.hang_up();
        eventually("the archive is set up", LIMIT, || archive.join("genesis.json").exists().then_some(()));
        archive
    }

    /// From the order to the removal.
    fn fall_out(&mut self) {
        self.trade();
        self.follow("Acme revokes your access");
        assert!(!topics(&self.globex.kafka()).contains_key("orders"), "consumers have lost the topic");

        delete_topic(&self.acme.kafka(), "orders").expect("acme's topic");
        eventually("globex has destroyed its copies", LIMIT, || {
            self.globex.says("find orders --key 4711").contains("0 matches in 0 records").then_some(())
        });
        self.follow("Acme deletes the topic and removes you");
        let invoice = self.globex.says("receipt verify invoice-4711.html");
        assert!(invoice.contains("120 EUR") && invoice.contains("\nreceived "), "{invoice}");
        self.acme.kill();
    }

    fn trade(&mut self) {
        let acme = &self.acme;
        let globex = &self.globex;
        acme.says("access grant globex orders");
        acme.says("access grant globex invoices --write");
        create_topic(&acme.kafka(), "orders", 2, &[("file.delete.delay.ms", "0")]).expect("a new topic");
        create_topic(&acme.kafka(), "invoices", 1, &[]).expect("a new topic");
        eventually("globex sees the topics", LIMIT, || topics(&globex.kafka()).remove("invoices"));
        let order = Record { partition: 1, ..keyed("4711", Some("40 bolts at 3 EUR")) };
        produce(&acme.kafka(), "orders", &[], &[keyed("4710", Some("7 nuts")), order]);
        produce(&globex.kafka(), "invoices", &[], &[keyed("4711", Some("120 EUR"))]);
        for (topic, partition) in [("orders", 0), ("orders", 1), ("invoices", 0)] {
            eventually("the receiver has signed, and globex has countersigned", LIMIT, || {
                globex.run(&format!("receipt export --topic {topic} --partition {partition} --offset 0 -o r"));
                let verified = globex.run("receipt verify r").text();
                fs::remove_file(globex.path("r")).ok()?;
                (verified.contains("\nreceived ") && !verified.contains("NOT COUNTERSIGNED")).then_some(())
            });
        }
        let found: Value = serde_json::from_slice(&acme.run("find orders --key 4711 --json").stdout).unwrap();
        let sent = format!("--date=@{}", found["matches"][0]["sent_ms"].as_u64().unwrap() / 1000);
        let month = command::run(Command::new("date").args(["--utc", &sent, "+%Y-%m"]), b"", LIMIT).text();
        self.fill_in(MONTH, &format!("--month {}", month.trim()));
    }

    /// Mail changes the line ends.
    fn mail_the_certificate(&mut self) {
        let page = fs::read_to_string(self.globex.path("order-4711.html")).unwrap();
        fs::write(self.expert.path("order-4711.html"), page.replace('\n', "\r\n")).unwrap();
        self.follow("Mail it");
        fs::copy(self.globex.path("genesis.json"), self.expert.path("genesis.json")).unwrap();
        self.follow("Have it checked");
    }

    fn fill_in(&mut self, printed: &str, real: &str) {
        assert!(self.sections.iter().any(|section| section.contains(printed)), "the guide has {printed}");
        self.sections.iter_mut().for_each(|section| *section = section.replace(printed, real));
    }

    fn take(&mut self, heading: &str) -> String {
        let place = self.sections.iter().position(|section| section.starts_with(heading));
        self.sections.remove(place.unwrap_or_else(|| panic!("the guide has no section {heading:?}")))
    }

    fn follow(&mut self, heading: &str) {
        let path = format!("{}:{}", binary::waybill().parent().unwrap().display(), env::var("PATH").unwrap());
        transcript::run(&self.take(heading), |name, line| {
            let machine = match name {
                "acme" => &self.acme,
                "globex" => &self.globex,
                "expert" => &self.expert,
                _ => panic!("no machine is called {name}"),
            };
            let mut shell = Command::new("sh");
            at_home(shell.args(["-c", line]).env("PATH", &path), machine.harness().path());
            shell
        });
    }
}
