//! Tests that a certificate shows real documents legibly and whole, and nothing that its script has not checked.

use std::fs;
use std::process::Command;

use waybill_compat_tests::browser::Engine;
use waybill_compat_tests::command;
use waybill_compat_tests::librdkafka::keyed;
use waybill_compat_tests::records::Record;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::browsers::{A4, GOOD, LETTER, REPLACED, RESERVED, Reader, open};
use super::{BOTH_SIGNED, edits};

/// An order in Latin-1.
const EDIFACT: &[u8] =
    b"UNB+UNOC:3+ACME+GLOBEX+270109:1200+1'UNH+1+ORDERS:D:96A:UN'BGM+220+4711'NAD+BY+++M\xfcller GmbH'\
    MOA+86:1499.40'UNT+5+1'UNZ+1+1'";

impl Reader {
    pub fn a_document_is_legible_and_can_be_saved(&self) {
        let headers =
            Vec::from_iter((1..=6).map(|number| (format!("ce_{number}"), Some(format!("header {number}").into()))));
        let key = Some(4711_i64.to_be_bytes().into());
        self.companies.send(
            "edi",
            &[],
            &[],
            &[Record { key, value: Some(EDIFACT.into()), headers, ..Record::default() }],
        );
        let page = self.companies.export("receipt export --topic edi", "edi.html", BOTH_SIGNED);
        let said = [
            GOOD,
            "received the record with the key 4711 from",
            "Key 4711 (64-bit integer)",
            "Header ce_6: header 6 (UTF-8 text)",
            "(Windows-1252 text, EDIFACT)",
            "BGM+220+4711' NAD+BY+++Müller GmbH' MOA+86:1499.40'",
        ];
        self.both_say("edi.html", &said);
        self.prints_on_one_sheet("edi.html");

        for (old, new) in [
            ("Windows-1252", "UTF-8"),
            ("header 6", "header 7"),
            (":1499.40", ":1 499.40"),
            (" received ", " refused "),
        ] {
            assert!(page.split("<script").next().unwrap().contains(old), "{old}");
            let (head, body) = page.split_once("<body>").unwrap();
            self.companies.write("changed.html", format!("{head}<body>{}", body.replacen(old, new, 1)));
            let shown = self.opened("changed.html");
            assert!(shown.contains(REPLACED) && said[1..].iter().all(|text| shown.contains(text)), "{new}: {shown}");
        }

        if self.engine == Engine::Chromium {
            let folder = self.companies.acme.path("saved");
            self.browser.save_downloads_in(&folder);
            for look in [Self::opened, Self::dropped] {
                look(self, "edi.html");
                self.browser.press("Save the original bytes");
                let file = folder.join("edi-0-0-value.bin");
                eventually("the bytes are saved", LIMIT, || fs::read(&file).ok().filter(|bytes| bytes == EDIFACT));
                fs::remove_file(file).unwrap();
            }
        }
    }

    pub fn a_long_record_is_printed_whole_up_to_the_stated_pages(&self) {
        let line = |number: usize| {
            format!("<Line><ID>{number}</ID><Note>{}</Note></Line>", "bolts and nuts, ".repeat(number % 12))
        };
        let invoice =
            |lines| format!("<Invoice>{}<Total>1499.40</Total></Invoice>", String::from_iter((0..lines).map(line)));
        for (topic, lines, pages) in [("invoice", 60, 4..=7), ("catalogue", 3000, 24..=32)] {
            self.companies.send(topic, &[], &[], &[keyed("4711", Some(&invoice(lines)))]);
            let page = self.companies.export(&format!("receipt export --topic {topic}"), "long.html", BOTH_SIGNED);
            assert!(page.lines().all(|line| line.len() < 998));
            self.both_say("long.html", &[GOOD, "(UTF-8 text, XML)"]);
            self.opened("long.html");
            for paper in [A4, LETTER] {
                let pdf = self.companies.acme.path("printed.pdf");
                self.browser.print(paper, &pdf);
                let printed =
                    command::run(Command::new("pdftotext").arg(pdf).arg("-"), b"", LIMIT).expect_success("text").text();
                let is_whole = printed.contains("<Total>1499.40</Total>");
                assert_eq!([is_whole, !printed.contains("has room for about 30 pages")], [topic == "invoice"; 2]);
                assert!(
                    pages.contains(&printed.matches('\u{c}').count()),
                    "{topic}: {}",
                    printed.matches('\u{c}').count()
                );
            }
        }
        self.browser.press("Show all content");
        self.browser.wait_for("<Total>1499.40</Total>");
    }

    pub fn an_edited_amount_is_never_shown(&self) {
        let order = format!("total 1499.40 for {}", "bolts, ".repeat(100));
        self.companies.send("amounts", &[], &[("compression.type", "zstd")], &[keyed("4711", Some(&order))]);
        let page = self.companies.export("receipt export --topic amounts", "amount.html", BOTH_SIGNED);
        assert!(
            edits::block(&page, "receipt").windows(4).any(|bytes| bytes == b"\x28\xb5\x2f\xfd"),
            "zstd is not in use"
        );
        let edited = page.replacen("total 1499.40", "total 9499.40", 1);
        self.companies.write("changed.html", &edited);
        let shown = self.opened("changed.html");
        assert!(!shown.contains("9499.40") && shown.contains("total 1499.40") && shown.contains(REPLACED), "{shown}");

        // Each of these makes the script fail in another way. The page's policy would stop a changed script.
        let with_script = |script: &str| {
            let unguarded = edited.replacen("Content-Security-Policy", "None", 1);
            unguarded.replacen("<script type=\"module\">", &format!("<script type=\"module\">{script}\n"), 1)
        };
        let without_compare = edited.replacen("id=\"compare\"", "", 1);
        for (broken, said) in [
            (with_script("crypto.subtle.verify = undefined;"), "Not checked: this browser cannot check Ed25519"),
            (
                with_script("crypto.subtle.digest = () => { throw new Error('out of memory') };"),
                "Not checked: Error: out of memory",
            ),
            (
                with_script("String.prototype.startsWith = () => { throw new Error('a fault') };"),
                "Not checked: Error: a fault",
            ),
            (with_script("this is no JavaScript"), "Not checked."),
            (without_compare, "a part of the page is missing"),
        ] {
            self.companies.write("changed.html", broken);
            open(&self.browser, &self.companies.acme.path("changed.html"));
            self.browser.wait_for(said);
            assert!(!self.browser.text().contains("499.40"), "{}", self.browser.text());
        }
        if self.engine == Engine::Chromium {
            assert!(self.browser.errors().iter().all(|error| error.contains("SyntaxError")));
        }

        // The command reads more than a browser does, so the page's own text has content that the script cannot check.
        let large = [("compression.type", "gzip"), ("message.max.bytes", "50000000")];
        let records = [keyed("4711", Some("total 1499.40")), keyed("k", Some(&"0".repeat(33 << 20)))];
        self.companies.send("bomb", &[], &[&large[..], &[("batch.size", "50000000")]].concat(), &records);
        let page =
            self.companies.export("receipt export --topic bomb --to 0 --whole-batches", "bomb.html", BOTH_SIGNED);
        assert!(page.contains("total 1499.40"));
        self.both_say(
            "bomb.html",
            &[RESERVED, "decompresses no more than 32 MiB", "1 batch whose content is not shown"],
        );
        assert!(!self.opened("bomb.html").contains("1499.40"));
    }
}
