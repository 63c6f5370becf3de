//! Tests that an operator can do a day's work on the web page, without Kafka's tools.

use std::fs;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use waybill_compat_tests::browser::Browser;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{self, commit, committed, create_topic, produce_texts, read_all, topic_setting};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{command, turn};

use super::PASSWORD;
use super::client::Door;

#[test]
#[ignore = "needs Chromium"]
fn an_operator_runs_an_exchange_from_the_page() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    acme.kill();
    let web = Door::add_to(&acme.path("node/node.toml")).address;
    acme.start();
    let set = |typed: &str| command::run(&mut acme.command("password root"), typed.as_bytes(), LIMIT);
    assert!(set("\n").stderr.contains("the password is empty"));
    acme.refuses("password root --delete", "no such user");
    set(&format!("\u{feff}{PASSWORD}\r\n")).expect_success("the first password");
    let browser = Browser::start();
    browser.sign_in(&web, "root", PASSWORD);

    let mut globex = a_partner_is_invited(&acme, &browser);
    a_topic_is_created_changed_and_shared(&acme, &globex, &browser);
    a_record_leads_to_its_receipt(&browser);
    dropped_receipts_are_verified(&globex, &browser);
    groups_show_members_and_lag_and_are_reset(&acme.kafka(), &browser);
    a_partners_page_has_its_actions(&acme, &globex, &browser);

    globex.kill();
    produce_texts(&acme.kafka(), "orders", &["unread"]);
    browser.follow("Backlogs");
    browser.wait_for("globex partner offline orders 1 record");
    assert!(!browser.text().contains("steady"));

    access_is_revoked_and_a_topic_deleted(&acme, &browser);
    long_lists_fit_a_phone(&acme, &browser);
    a_user_gets_a_password_and_an_acl(&web, &browser);
    assert_eq!(browser.errors(), Vec::<String>::new());
}

fn a_partner_is_invited(acme: &Machine, browser: &Browser) -> Machine {
    browser.follow("Network");
    browser.press("Invite");
    let [_, command] = ["initech", "globex"].map(|name| {
        browser.fill("Organisation", name);
        browser.press("Create a code");
        browser.wait_for(&format!("{name} is invited"));
        browser.run("return document.querySelector('.secret').innerText")
    });
    browser.press_in("initech", "Withdraw");
    browser.press("Yes, withdraw");
    browser.wait_for("The invitation of initech is withdrawn");

    let code = command.as_str().unwrap().split(' ').nth(2).unwrap();
    let mut globex = Machine::default();
    let joining = globex.spawn(&format!("join {code} {}", globex.flags(false)));
    browser.wait_for("waybill approve globex");
    acme.approve("globex");
    joining.ends(0, "Joined");
    globex.start();
    for log in ["node.log", "node/data/audit/audit.log"].map(|name| fs::read_to_string(acme.path(name)).unwrap()) {
        assert!(log.contains("/ui/network/invite") && !log.contains(code), "{log}");
    }
    globex
}

fn a_topic_is_created_changed_and_shared(acme: &Machine, globex: &Machine, browser: &Browser) {
    browser.follow("Topics");
    browser.press("New topic");
    browser.fill("Name", "orders");
    browser.choose("Sealing", "key on pull");
    browser.fill("Other settings", "retention.ms=soon");
    browser.press("Create");
    browser.wait_for("Not done:");
    browser.fill("Other settings", "retention.ms=86400000");
    browser.press("Create");
    ["Created the topic orders", "Partition 0 writable"].iter().for_each(|text| browser.wait_for(text));
    browser.follow("Settings");
    ["Sealing key on pull Contract none", "retention.ms 86400000"].iter().for_each(|text| browser.wait_for(text));
    browser.press("Change a setting");
    browser.fill("Setting", "max.message.bytes");
    browser.fill("Value", "5000");
    browser.press("Save setting");
    browser.wait_for("max.message.bytes 5000");
    assert_eq!(topic_setting(&acme.kafka(), "orders", "retention.ms").unwrap(), "86400000");
    browser.follow("Partitions");
    browser.press("Add partitions");
    browser.fill("New total", "2");
    browser.press("Save total");
    browser.wait_for("Partition 1 writable");

    browser.press("Share");
    browser.choose("Partner", "globex");
    browser.press("Grant access");
    browser.wait_for("Readers globex");
    produce_texts(&acme.kafka(), "orders", &["one book", "two pens", &"x".repeat(3000)]);
    browser.wait_for("Stored 3.1 kB");
    browser.wait_for("0.05 records/s");
    read_all(&globex.kafka(), "orders", &[0], 3);
}

fn a_record_leads_to_its_receipt(browser: &Browser) {
    browser.follow("Browse records");
    browser.wait_for("null one book UTF-8 text · Save Show receipt");
    browser.fill("From", "1");
    browser.press("Show");
    browser.wait_for("Offsets 1–2 of 0–2");
    browser.follow("Show receipt");
    browser.wait_for("Offset 1 of topic orders");
    browser.wait_for("globex had received it");
    let link = "[...document.links].find(it => it.text.startsWith('as a certificate'))";
    let certificate = browser.run(&format!("return fetch({link}.href).then(it => it.text())"));
    let marked = certificate.as_str().unwrap().lines().find(|line| line.contains("<p class=\"document\">"));
    assert!(marked.is_some_and(|row| row.contains("two pens")), "{marked:?}");
}

fn dropped_receipts_are_verified(globex: &Machine, browser: &Browser) {
    globex.says("receipt export --topic orders --with-content -o r.receipt");
    let mut changed = fs::read(globex.path("r.receipt")).unwrap();
    *changed.last_mut().unwrap() ^= 1;
    fs::write(globex.path("changed"), changed).unwrap();
    fs::write(globex.path("mailed"), "waybill-receipt@v2\r\n").unwrap();
    fs::File::create(globex.path("huge")).unwrap().set_len(33 << 20).unwrap();
    browser.follow("Overview");
    for (file, shown) in
        [("r.receipt", "two pens"), ("changed", "proves nothing"), ("mailed", "line ends"), ("huge", "32 MiB")]
    {
        browser.drop_file(&globex.path(file));
        browser.wait_for(shown);
        assert_eq!(browser.text().contains("Verified"), file == "r.receipt");
        browser.press("Close");
    }
    let signed_in = browser.run("return location.href");
    browser.open(&format!("http://{}/ui/receipt", globex.http()));
    browser.choose("Drop a receipt", globex.path("r.receipt").to_str().unwrap());
    browser.wait_for("Verified");
    browser.open(signed_in.as_str().unwrap());
}

fn groups_show_members_and_lag_and_are_reset(kafka: &str, browser: &Browser) {
    for protocol in ["classic", "consumer"] {
        let group = &format!("billing-{protocol}");
        commit(kafka, group, "orders", &[1]);
        let settings = [
            ("group.id", &**group),
            ("group.protocol", protocol),
            ("client.id", "till"),
            ("enable.auto.commit", "false"),
        ];
        let consumer: BaseConsumer = librdkafka::config(kafka, &settings).create().unwrap();
        consumer.subscribe(&["orders"]).unwrap();
        eventually("a record", LIMIT, || consumer.poll(Duration::from_millis(100))?.ok().map(drop));
        browser.follow("Groups");
        browser.wait_for(&format!("{group} Consumer group Stable 1 orders 2 records"));
        browser.follow(group);
        for text in ["till 127.0.0.1 2 partitions of orders", "orders 0 1 3 2", "orders 1 no commit"] {
            browser.wait_for(text);
        }
        browser.press("Reset offsets");
        let reset = |to, answer| {
            browser.fill("To earliest", to);
            browser.press("Show new offsets");
            browser.wait_for("Nothing is saved yet");
            let address = browser.run("return location.search").to_string();
            assert!(address.contains("reset="), "a refresh of {address} would lose the preview");
            browser.press("Save these offsets");
            browser.wait_for(answer);
            committed(kafka, group, "orders", 1)[0].unwrap()
        };
        assert_eq!(reset("latest", "the group has members"), 1);
        drop(consumer);
        browser.wait_for("No consumer is in the group");
        let offsets = ["latest", "earliest", "2", "2099-01-01", "2001-01-01"].map(|to| reset(to, "Reset the offsets"));
        assert_eq!(offsets, [3, 0, 2, 3, 0]);
        browser.press("Delete");
        browser.press("Delete the group");
        browser.wait_for("There are no groups");
    }
}

fn a_partners_page_has_its_actions(acme: &Machine, globex: &Machine, browser: &Browser) {
    browser.follow("Overview");
    browser.follow("globex");
    browser.follow("Details");
    browser.press("Ask for a topic");
    browser.fill("Its name", "invoices");
    browser.fill("Label", "Invoices");
    browser.press("Send request");
    globex.shows("acme asks to read the files in your topic invoices, which it calls \"Invoices\"");
    browser.press("Set a budget");
    browser.fill("Bytes at each", "7GB");
    browser.press("Save budget");
    browser.wait_for("of 7.0 GB");
    browser.press("Set a feed");
    browser.fill("Topic, such as", "globex.invoices");
    browser.fill("Longest pause", "2h");
    browser.press("Save feed");
    browser.wait_for("globex.invoices none: not shared yet every 2h");
    browser.follow("Feeds");
    assert!(acme.says("feed").contains("globex.invoices"));
    browser.press("Expect nothing");
    browser.press("Yes, expect nothing");
    browser.wait_for("Nothing is expected of any topic");
}

fn access_is_revoked_and_a_topic_deleted(acme: &Machine, browser: &Browser) {
    browser.follow("Access");
    browser.press("Share");
    for wider in ["*", "or*"] {
        browser.choose("Partner", "globex");
        browser.fill("Topic, or", wider);
        browser.press("Grant access");
        browser.wait_for("Granted");
        browser.press_in(wider, "Remove");
        browser.press("Yes, remove");
        browser.wait_for("Other grants still apply");
    }
    browser.press_in("orders", "Revoke");
    browser.press("Yes, revoke");
    browser.wait_for("Nothing is shared");
    browser.follow("Topics");
    browser.follow("orders");
    browser.press("Delete");
    for (typed, answer) in [("order", "type its name"), ("orders", "Deleted the topic orders")] {
        browser.fill("Type the", typed);
        browser.press("Delete the topic");
        browser.wait_for(answer);
    }
    assert!(!librdkafka::topics(&acme.kafka()).contains_key("orders"));
}

fn long_lists_fit_a_phone(acme: &Machine, browser: &Browser) {
    for letter in 'a'..='z' {
        create_topic(&acme.kafka(), &format!("topic-{letter}"), if letter == 'q' { 2 } else { 1 }, &[]).unwrap();
        acme.says(&format!("access grant globex topic-{letter}"));
    }
    browser.set_screen(360, 740);
    browser.follow("Access");
    browser.wait_for("1–10 of 26");
    let height = browser.run("return document.documentElement.scrollHeight").as_u64().unwrap();
    assert!(height < 3 * 740, "{height} px");
    browser.follow("Topics");
    browser.follow("Partitions");
    assert_eq!(browser.run("return document.querySelector('td').innerText.trim()"), "topic-q");
    browser.follow("Next");
    browser.wait_for("26–26 of 26");
}

fn a_user_gets_a_password_and_an_acl(web: &str, browser: &Browser) {
    browser.follow("Users");
    browser.press("Set a password");
    for user in ["bob", "carol"] {
        browser.fill("New or existing", user);
        browser.fill("Password", PASSWORD);
        browser.press("Save password");
        browser.wait_for(&format!("Set the password of {user}"));
    }
    browser.press_in("carol", "Delete");
    browser.press("Yes, delete");
    browser.wait_for("Deleted the user carol");
    browser.press_in("root", "Delete");
    browser.press("Yes, delete");
    browser.wait_for("you would lock yourself out");
    browser.press("Add an ACL");
    for name in ["topic-a", "topic-b*"] {
        browser.fill("User", "dave");
        browser.fill("Name", name);
        browser.press("Save ACL");
        browser.wait_for(&format!("User:dave may Read Topic {name}"));
    }
    browser.press_in("topic-b", "Remove");
    browser.press("Yes, remove");
    browser.wait_for("Removed the ACL");
    browser.press("Sign out");
    browser.wait_for("Sign in with");
    browser.sign_in(web, "bob", PASSWORD);
    browser.follow("Topics");
    assert!(browser.text().contains("topic-b") && !browser.text().contains("topic-a"));
}
