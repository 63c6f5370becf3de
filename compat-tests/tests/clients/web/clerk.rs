//! Tests a clerk's day in Chromium, with markup in every name.
//!
//! The clerk works at acme, for globex. Initech is another clerk's partner, and she must learn nothing of it.

use std::fs;
use std::io;
use std::path::PathBuf;

use serde_json::json;
use waybill_compat_tests::browser::{Browser, ENTER};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{keyed, produce};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{audit_log, command, turn};

use super::PASSWORD;
use super::client::{Door, status};

/// It has no slash, so that it can be part of a file's name.
const MARKUP: &str = "\"'><i>&amp;<img src=x onerror=alert(1)>";
/// The files' names that begin with this belong to initech.
const SECRET: &str = "turbine";
const JARGON: [&str; 4] = ["topic", "partition", "offset", "batch"];
const PAGES: [&str; 8] = [
    "/",
    "/ui/sent?partner=globex",
    "/ui/sent?partner=globex&records=orders",
    "/ui/received?partner=globex",
    "/ui/statements?partner=globex",
    "/ui/search",
    "/ui/search?q=2027",
    "/ui/sent?partner=initech",
];

struct Office {
    acme: Machine,
    globex: Machine,
    _initech: Machine,
    door: Door,
    browser: Browser,
    clerk: String,
}

#[test]
#[ignore = "needs Chromium, Node.js and npm"]
fn a_clerk_sends_finds_and_proves_her_documents() {
    let _turn = turn::take();
    let mut office = Office::open();
    office.check_every_page();
    let invoice = office.an_invoice_waits_and_arrives();
    office.its_certificate_verifies(&invoice);
    office.a_name_is_used_again_only_on_request(&invoice);
    office.a_file_comes_in();
    office.the_search_finds_parts_of_names_and_records(&invoice);
    office.the_statement_has_only_her_documents();
    office.the_keyboard_is_enough();
    office.check_every_page();
    office.browser.set_screen(360, 740);
    office.browser.set_colour_scheme("dark");
    office.check_every_page();
    office.the_page_says_when_nobody_will_get_a_file();
    office.a_further_reader_takes_the_files_from_her();
    office.the_audit_log_has_her_day();
}

#[test]
#[ignore = "needs Chromium"]
fn listing_pulls_nothing_and_a_download_signs() {
    let _turn = turn::take();
    let Office { acme, globex, browser, door, .. } = &Office::open();
    globex.says("topic create scans --set waybill.content=files --set waybill.pull=lazy");
    globex.says("access grant acme scans");
    fs::write(globex.path("scan.tif"), "a scan").unwrap();
    globex.says("file send scans scan.tif");
    for path in ["/ui/search?q=scan", "/ui/statements?partner=globex", "/ui/received?partner=globex"] {
        browser.open(&format!("https://{}{path}", door.address));
    }
    browser.wait_for("still at globex: fetching it signs for it");
    // The audit asks for all evidence that acme's node still owes.
    acme.says("audit globex.scans");
    let audit = globex.says("audit scans --json");
    // A node pulls every manifest by itself, even on a lazy topic, so only the chunk tells.
    assert!(audit.contains(r#""piece":"chunk","organisations":{}"#), "{audit}");

    browser.press_in("still at globex", "File");
    assert_eq!(fs::read(downloaded(acme, "scan.tif")).unwrap(), b"a scan");
    browser.wait_for("received from globex on");
}

#[test]
#[ignore = "needs Chromium"]
fn a_file_keeps_its_row_when_it_is_refused_replaced_or_deleted_or_its_receiver_leaves() {
    let _turn = turn::take();
    let mut office = Office::open();
    let Office { acme, globex, browser, .. } = &office;
    acme.says("topic alter credit-notes --set file.delete.delay.ms=0");
    office.go("/ui/sent?partner=globex");
    browser.wait_for("globex will get these files");
    ["a.pdf", "b.pdf", "c.pdf"].iter().for_each(|name| browser.drop_file(&office.write(name, "1 EUR")));
    browser.press("Send");
    browser.wait_for("Sent 3 files to globex.");
    office.write("a.pdf", "20 EUR");
    acme.says("file send credit-notes a.pdf --wait");
    acme.says("file rm credit-notes b.pdf");
    acme.says("file rm credit-notes c.pdf --erase --reason asked");

    // We may only write there, so our node cannot know that the name is taken.
    fs::write(globex.path("taken.pdf"), "globex's").unwrap();
    globex.says("file send inbox taken.pdf");
    globex.says("access grant acme inbox --write");
    browser.drop_file(&office.write("taken.pdf", "acme's"));
    browser.choose("inbox", " ");
    browser.press("Send");
    browser.wait_for("will not be delivered: globex has a file of this name already");
    eventually("the replaced version is dropped", LIMIT, || {
        acme.run("file get credit-notes a.pdf --version 1 -o -").stderr.contains("bytes are gone").then_some(())
    });

    acme.says("remove globex");
    office.acme.kill();
    office.acme.start();
    let Office { acme, browser, door, clerk, .. } = &office;
    browser.sign_in(&door.address, clerk, PASSWORD);
    browser.follow("globex");
    for text in
        ["globex has left the network", "replaced by another file", "b.pdf 5 B · credit-notes · no longer stored"]
    {
        browser.wait_for(text);
    }
    assert_eq!(browser.text().matches("received by globex").count(), 3, "{}", browser.text());
    assert!(!browser.text().contains("c.pdf"));
    office.go("/ui/search?q=B.PDF");
    browser.wait_for("1 file with this in the name");
    browser.download_in("b.pdf", "Certificate");
    let mut verify = acme.command("receipt verify --file b.pdf");
    let verified = command::run(verify.arg(downloaded(acme, "b.pdf")), b"", LIMIT).expect_success("verify");
    assert!(verified.text().contains("the whole file matches"));
}

#[test]
#[ignore = "needs Chromium"]
fn the_page_shows_what_a_requested_topic_holds_before_it_is_shared() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    globex.kill();
    let door = Door::add_to(&globex.path("node/node.toml"));
    globex.start();
    command::run(&mut globex.command("password root"), PASSWORD.as_bytes(), LIMIT).expect_success("password");
    fs::write(globex.path("salaries.csv"), "secret").unwrap();
    globex.says("file send papers salaries.csv");
    eventually("acme may ask", LIMIT, || {
        let mut asking = acme.command("access ask globex.papers --files --label");
        command::run(asking.arg(MARKUP), b"", LIMIT).status.success().then_some(())
    });

    let browser = Browser::start();
    browser.sign_in(&door.address, "root", PASSWORD);
    browser.wait_for(&format!("acme asks to read papers, which it calls “{MARKUP}”"));
    browser.press("Review and share");
    browser.wait_for("It holds 1 file (newest: \"salaries.csv\")");
    assert!(!globex.says("access").contains("acme may read") && !browser.text().contains("Not done"));
    browser.press("Yes, share it");
    browser.wait_for("acme may read papers");
}

mod full_run {
    use super::*;
    use std::time::{Duration, Instant};

    /// `--nocapture` shows how long each page takes.
    #[test]
    #[ignore = "needs Chromium, and takes minutes"]
    fn the_pages_work_with_100_000_files() {
        let _turn = turn::take();
        let Office { acme, browser, door, .. } = &Office::open();
        fs::create_dir(acme.path("many")).unwrap();
        (0..100_000).for_each(|number| fs::write(acme.path(&format!("many/Invoice {number:06}.pdf")), "x").unwrap());
        let mut sending = acme.command("file send credit-notes many/.");
        command::run(&mut sending, b"", Duration::from_secs(3_600)).expect_success("file send");
        for (path, shown) in [
            ("/ui/sent?partner=globex", "100,000 files"),
            ("/ui/search?q=invoice", "100,000 files with this in the name"),
            ("/ui/search?q=ice+000007", "Invoice 000007.pdf"),
            ("/ui/sent?partner=globex", "Invoice 099999.pdf"),
        ] {
            let started = Instant::now();
            browser.open(&format!("https://{}{path}", door.address));
            browser.wait_for(shown);
            println!("{path}: {:?}", started.elapsed());
        }
        browser.follow("Older");
        browser.wait_for("Invoice 099949.pdf");
        assert_eq!(browser.run("return document.querySelectorAll('tbody tr').length"), 50);
    }
}

impl Office {
    /// Sets the companies up. An administrator adds the clerk on the page, and she signs in.
    fn open() -> Self {
        let mut acme = Machine::founder("acme");
        let [globex, initech] = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), false));
        acme.kill();
        let door = Door::add_to(&acme.path("node/node.toml"));
        acme.start();
        command::run(&mut acme.command("password root"), PASSWORD.as_bytes(), LIMIT).expect_success("password");
        eventually("globex has a card", LIMIT, || {
            let mut card = globex.command("org card --address Harbour --name");
            command::run(card.arg(MARKUP), b"", LIMIT).status.success().then_some(())
        });
        for (topic, partner, content) in
            [("credit-notes", "globex", "files"), ("orders", "globex", "records"), ("to-initech", "initech", "files")]
        {
            acme.says(&format!("topic create {topic} --set waybill.content={content}"));
            acme.says(&format!("access grant {partner} {topic}"));
        }
        fs::write(acme.path("turbine-2027.pdf"), "for initech").unwrap();
        acme.says("file send to-initech turbine-2027.pdf --wait");

        let clerk = format!("anna{MARKUP}");
        let browser = Browser::start();
        browser.set_time_zone("Asia/Tokyo");
        browser.save_downloads_in(&acme.path("saved"));
        browser.sign_in(&door.address, "root", PASSWORD);
        browser.follow("Users");
        browser.press("Add a clerk");
        browser.fill("Clerk's name", &clerk);
        browser.fill("Clerk's password", PASSWORD);
        browser.fill("Partners", "globex");
        browser.press("Save clerk");
        browser.wait_for("is a clerk for globex");
        browser.press("Sign out");
        browser.wait_for("Sign in with");
        browser.sign_in(&door.address, &clerk, PASSWORD);
        Office { acme, globex, _initech: initech, door, browser, clerk }
    }

    fn go(&self, path: &str) {
        self.browser.open(&format!("https://{}{path}", self.door.address));
    }

    /// Writes a file on the clerk's computer.
    fn write(&self, name: &str, content: &str) -> PathBuf {
        fs::write(self.acme.path(name), content).unwrap();
        self.acme.path(name)
    }

    fn check_every_page(&self) {
        for path in PAGES {
            self.go(path);
            self.check_page();
            assert_eq!(self.browser.accessibility_faults(), [""; 0], "{path}");
        }
        let errors = self.browser.errors();
        assert!(errors.iter().all(|error| error.contains("partner=initech")), "{errors:?}");
    }

    /// Asserts that the page fits the screen, and has no jargon, no injected element and nothing of initech's.
    #[track_caller]
    fn check_page(&self) {
        let words = self.browser.run(
            "const read = (element) => ['title', 'aria-label', 'placeholder'].map((name) => element.getAttribute(name));
            return [document.title, document.body.textContent, ...[...document.querySelectorAll('*')].flatMap(read)].join(' ')",
        );
        let words = words.as_str().unwrap().to_lowercase();
        for word in JARGON.into_iter().chain(["to-initech", SECRET]) {
            assert!(!words.contains(word), "{word:?} is in: {words}");
        }
        assert_eq!(self.browser.run("return document.querySelectorAll('i, [onerror]').length"), 0);
        let fits = "const page = document.documentElement; return page.scrollWidth <= page.clientWidth";
        assert_eq!(self.browser.run(fits), true, "{words}");
    }

    /// Returns the invoice's name.
    fn an_invoice_waits_and_arrives(&mut self) -> String {
        let name = format!("Rechnung 2027-001 Müller {MARKUP}.pdf");
        self.globex.kill();
        let browser = &self.browser;
        self.go("/");
        browser.wait_for(MARKUP);
        browser.follow("globex");
        browser.wait_for("globex will get these files");
        browser.run("window.stays = true");
        browser.drop_file(&self.write(&name, "120 EUR"));
        browser.wait_for(&name);
        // A drop alone sends nothing.
        assert!(!self.acme.says("file ls credit-notes").contains("Rechnung"));
        browser.run(
            "new MutationObserver(() => window.hadProgress ||= !!document.querySelector('progress'))
                .observe(document.body, { childList: true, subtree: true })",
        );
        browser.press("Send");
        browser.wait_for(&format!("Sent {name} to globex."));
        browser.wait_for("waiting for globex");
        browser.wait_for("globex is offline");
        self.check_page();

        self.globex.start();
        browser.wait_for("received by globex on");
        assert_eq!(browser.run("return [window.stays, window.hadProgress]"), json!([true, true]));
        let times = browser.run(
            "const time = document.querySelector('.status time');
            const parts = { day: 'numeric', month: 'long' };
            const date = new Date(time.dateTime);
            const clock = date.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' });
            return [time.textContent, `${date.toLocaleDateString('en-GB', parts)}, ${clock} JST`]",
        );
        assert_eq!(times[0], times[1]);
        name
    }

    fn its_certificate_verifies(&self, invoice: &str) {
        self.browser.download_in("Rechnung", "Certificate");
        let certificate = downloaded(&self.acme, "Rechnung 2027-001 Müller");
        assert!(certificate.to_str().unwrap().ends_with(".pdf - certificate.html"), "{certificate:?}");
        let mut verify = self.globex.command("receipt verify");
        let verified = command::run(verify.arg(certificate).arg("--file").arg(self.acme.path(invoice)), b"", LIMIT);
        assert!(verified.expect_success("verify").text().contains("the whole file matches"));
    }

    fn a_name_is_used_again_only_on_request(&self, invoice: &str) {
        let browser = &self.browser;
        for (answer, result) in [("Skip it", "Nothing was sent."), ("Send it in its place", "replaced by another file")]
        {
            browser.drop_file(&self.write(invoice, "125 EUR"));
            browser.press("Send");
            browser.wait_for("A file of this name was sent before.");
            self.check_page();
            browser.press(answer);
            browser.wait_for(result);
        }
        // The browser logs each question as an error, since its status is 412.
        assert_eq!(browser.errors().len(), 2);
    }

    fn a_file_comes_in(&self) {
        let browser = &self.browser;
        browser.follow("Received");
        browser.wait_for("globex does not send you anything at present.");
        self.globex.says("topic create invoices --set waybill.content=files");
        self.globex.says("access grant acme invoices");
        let name = format!("Gutschrift 2027-002 {MARKUP}.txt");
        fs::write(self.globex.path(&name), "5 EUR").unwrap();
        command::run(self.globex.command("file send invoices").arg(&name), b"", LIMIT).expect_success("file send");
        browser.wait_for(&name);
        browser.wait_for("received from globex on");
        browser.press_in("Gutschrift", "File");
        assert_eq!(fs::read(downloaded(&self.acme, "Gutschrift")).unwrap(), b"5 EUR");
    }

    fn the_search_finds_parts_of_names_and_records(&self, invoice: &str) {
        let browser = &self.browser;
        produce(&self.acme.kafka(), "orders", &[], &[keyed(&format!("O-2027 {MARKUP}"), Some(MARKUP))]);
        let search = |text: &str, result: &str| {
            browser.type_keys(&format!("/{text}{ENTER}"));
            browser.wait_for(result);
            self.check_page();
        };
        search("2027-00", "3 files with this in the name");
        // She types the umlaut as macOS spells it in a file's name.
        search("MU\u{308}LLER", "2 files with this in the name");
        browser.wait_for(invoice);
        search("o-2027", &format!("O-2027 {MARKUP}"));
        browser.wait_for("Records sent from");
        browser.download_in("O-2027", "Certificate");
        assert!(fs::read_to_string(downloaded(&self.acme, "O-2027")).unwrap().contains("O-2027"));
        browser.fill("Records sent from", "01012020");
        browser.fill("Records sent until", "01312020");
        browser.press("Search");
        browser.wait_for("Records sent from 1 January 2020 to 31 January 2020 No record of this period contains that.");
    }

    fn the_statement_has_only_her_documents(&self) {
        // Globex reads this topic too, but initech makes it somebody else's.
        self.acme.says("access grant globex to-initech");
        eventually("globex has the file", LIMIT, || {
            self.globex.run("file get acme.to-initech turbine-2027.pdf -o -").status.success().then_some(())
        });
        self.go("/ui/statements?partner=globex");
        self.browser.download_in("so far", "Statement");
        let file = fs::File::open(downloaded(&self.acme, "statement-globex-")).unwrap();
        let mut archive = zip::ZipArchive::new(file).unwrap();
        let table = io::read_to_string(archive.by_name("statement.csv").unwrap()).unwrap();
        assert!(table.contains("Rechnung 2027-001") && table.contains("Gutschrift"), "{table}");
        let plain = io::read_to_string(archive.by_name("documents.csv").unwrap()).unwrap();
        assert_eq!(plain.lines().count(), table.lines().count());
        assert!(plain.contains("\nsent,1 record,orders,20") && plain.ends_with(",received\r\n"), "{plain}");
        assert!(JARGON.iter().all(|word| !plain.contains(word)), "{plain}");
        for index in 0..archive.len() {
            let mut bytes = Vec::new();
            io::copy(&mut archive.by_index(index).unwrap(), &mut bytes).unwrap();
            let text = String::from_utf8_lossy(&bytes);
            assert!(!text.contains("to-initech") && !text.contains(SECRET), "{text}");
        }
    }

    fn the_keyboard_is_enough(&self) {
        let browser = &self.browser;
        self.go("/");
        browser.tab_to("Sent");
        browser.wait_for("globex will get these files");
        browser.choose("Files to send", self.write("by keyboard.pdf", "1 EUR").to_str().unwrap());
        browser.tab_to("Send");
        browser.wait_for("Sent by keyboard.pdf to globex.");
        browser.wait_for("by keyboard.pdf 5 B");
        browser.tab_to("File");
        downloaded(&self.acme, "by keyboard.pdf");
    }

    fn the_page_says_when_nobody_will_get_a_file(&self) {
        let browser = &self.browser;
        self.go("/ui/sent?partner=globex");
        self.globex.says("partner decline acme --topic credit-notes");
        browser.wait_for("No partner will get these files, because globex has declined");
        browser.choose("Files to send", self.write("unwanted.pdf", "2 EUR").to_str().unwrap());
        browser.press("Send");
        browser.wait_for("Stored unwanted.pdf, but no partner will get that");
        browser.wait_for("will not be delivered: globex has declined");
        self.check_page();
        self.globex.says("partner accept acme --topic credit-notes");
        browser.wait_until_gone("will not be delivered");
    }

    fn a_further_reader_takes_the_files_from_her(&self) {
        let cookies = self.browser.cookies();
        let pair = |cookie: &serde_json::Value| ["name", "value"].map(|it| cookie[it].as_str().unwrap()).join("=");
        let cookie = Vec::from_iter(cookies.as_array().unwrap().iter().map(pair)).join("; ");
        for path in ["/ui/access", "/ui/users", "/ui/network", "/ui/alerts", "/ui/feeds", "/ui/partner?name=globex"] {
            assert_eq!(status(&self.door.get(path, &cookie)), 403, "{path}");
        }
        for path in ["/ui/topic?name=to-initech", "/ui/statement?partner=initech&month=2027-01"] {
            assert_eq!(status(&self.door.get(path, &cookie)), 404, "{path}");
        }

        let certificate = self.browser.run("return document.querySelector('td a').getAttribute('href')");
        let certificate = || status(&self.door.get(certificate.as_str().unwrap(), &cookie));
        assert_eq!(certificate(), 200);
        self.acme.says("access grant initech credit-notes");
        assert_eq!(certificate(), 404);
        self.browser.wait_until_gone("Rechnung");
        self.check_page();
    }

    fn the_audit_log_has_her_day(&self) {
        let data = self.acme.path("node/data");
        let user = format!("User:{}", self.clerk);
        audit_log::expect(&data, &json!({ "user": "User:root", "resource": "clerk", "name": self.clerk }));
        for (resource, action) in
            [("file", "send"), ("file", "download"), ("file", "find"), ("file", "receipt"), ("partner", "statement")]
        {
            audit_log::expect(
                &data,
                &json!({ "user": user, "resource": resource, "action": action, "outcome": "done" }),
            );
        }
        audit_log::expect(&data, &json!({ "user": user, "event": "denied" }));
        assert!(!fs::read_to_string(data.join("audit/audit.log")).unwrap().contains("Rechnung"));
    }
}

/// Waits for a finished download whose name begins with this text.
#[track_caller]
fn downloaded(machine: &Machine, start: &str) -> PathBuf {
    eventually(&format!("the download of {start}"), LIMIT, || {
        let saved = Vec::from_iter(fs::read_dir(machine.path("saved")).ok()?.flatten().map(|entry| entry.path()));
        let name = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().into_owned();
        let is_busy = saved.iter().any(|path| name(path).ends_with(".crdownload"));
        saved.into_iter().find(|path| !is_busy && name(path).starts_with(start))
    })
}
