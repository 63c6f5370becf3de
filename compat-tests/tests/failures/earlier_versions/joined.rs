//! Tests the network that release 0.3 has set up with `init` and `join`. `fixture::joined::store` lists its topics.

use std::fs;

use serde_json::Value;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::fixture::joined::{Companies, Known, reads, send};
use waybill_compat_tests::librdkafka::topics;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, disk, fixture, http, release, turn, wire};

use super::upgrading::{follow_newest_rules, upgrade, upgrade_on_different_days};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

#[test]
fn what_release_0_3_has_stored_is_all_there() {
    let _turn = turn::take();
    let (mut companies, known) = unpack();
    upgrade(&mut companies);
    known.expect_all(&companies);
    known.expect_receipts(&companies);
    for name in Companies::NAMES {
        let pulled = http::metric(&companies.of(name).http(), "waybill_connector_pulled_payloads_total");
        assert_eq!(pulled.unwrap_or_default(), 0.0, "{name} finds its inbox's copies");
    }
    let keys = companies.acme.says("keys list node");
    assert!(keys.contains("root.pk8") && keys.lines().all(|line| line.starts_with("encrypted")), "{keys}");
    companies.kill();
    companies.start();
    known.expect_all(&companies);
    go_on(&companies, &["later"]);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_network_of_release_0_3_hides_its_members_after_the_upgrade() {
    let _turn = turn::take();
    let (mut companies, known) = unpack();
    upgrade(&mut companies);
    let decided = companies.acme.says("network hide-members");
    assert!(decided.contains("hides its members") && decided.contains("globex, initech"), "{decided}");

    let mut hooli = Machine::default();
    hooli.variables.clone_from(&companies.initech.variables);
    hooli.says(&format!("join {} {}", companies.acme.invite("hooli"), hooli.flags(false)));
    hooli.start();
    companies.acme.says("access grant hooli turbines");
    send(&companies.acme, "turbines", "first");
    reads(&hooli, "turbines", &["first"]);
    companies.kill();
    companies.start();
    known.expect_all(&companies);
    known.expect_receipts(&companies);
    go_on(&companies, &["later"]);

    let found =
        |machine: &Machine, words: [&str; 2]| disk::found(&machine.path(""), &words.map(|it| it.as_bytes().to_vec()));
    assert_eq!(found(&companies.globex, ["hooli", "turbines"]), [].into());
    assert_eq!(found(&hooli, ["globex", "initech"]), [].into());
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_backups_of_release_0_3_restore() {
    let _turn = turn::take();
    let (mut companies, known) = unpack();
    // The founder comes back under the rules of its backup, and the member under newer ones.
    companies.globex.launch();
    companies.initech.launch();
    for (name, restored) in [("acme", "2 private topics, 1 user, 1 ACL"), ("globex", "1 private topic")] {
        let said = companies.restore(name);
        assert!(said.contains(restored) && !said.contains("LOST") && !said.contains("NOT taken"), "{said}");
        follow_newest_rules(&companies);
    }
    known.expect_all(&companies);
    go_on(&companies, &["later"]);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn names_of_release_0_3_carry_writes_only_where_they_did_at_the_upgrade() {
    let _turn = turn::take();
    let (mut companies, _) = unpack();
    upgrade(&mut companies);
    let Companies { acme, globex, initech, .. } = &companies;
    logs_upgraded_names(globex);
    assert_eq!(outgoing_names(globex), ["tickets", "umbrella.plans"]);

    // Initech is accepted only because it has shared before: no client has used a full name yet.
    initech.says("access grant globex memos");
    send(initech, "memos", "first");
    eventually("a new grant is listed", LIMIT, || topics(&globex.kafka()).remove("memos"));
    for (name, topic) in [("tickets", "tickets"), ("their-stock", "stock"), ("umbrella.plans", "umbrella.plans")] {
        send(globex, name, "later");
        reads(initech, topic, &["first", "later"]);
    }
    reads(globex, "offers", &["first"]);
    assert_eq!(write(globex, "offers"), TOPIC_AUTHORIZATION_FAILED, "it was not bound at the upgrade");

    initech.says("access grant globex news --write");
    eventually("globex may write", LIMIT, || (write(globex, "initech.news") == 0).then_some(()));
    assert_eq!(write(globex, "news"), TOPIC_AUTHORIZATION_FAILED, "it was read-only at the upgrade");

    let mut umbrella = Machine::default();
    umbrella.variables.clone_from(&initech.variables);
    umbrella.says(&format!("join {} {}", acme.invite("umbrella"), umbrella.flags(false)));
    for name in ["acme.reports", "umbrella.plans"] {
        eventually(&format!("{name} is suspended"), LIMIT, || {
            let is_about_it = |alert: &Value| alert["kind"] == "name-suspended" && alert.to_string().contains(name);
            alerts::list(&globex.http()).into_iter().find(is_about_it)
        });
    }

    companies.globex.kill();
    companies.globex.start();
    let globex = &companies.globex;
    for name in ["news", "offers", "acme.reports", "umbrella.plans"] {
        assert_eq!(write(globex, name), TOPIC_AUTHORIZATION_FAILED, "{name}");
    }
    assert_eq!(wire::fetch_batches(&globex.kafka(), "acme.reports", 0, 0), Err(TOPIC_AUTHORIZATION_FAILED));
    reads(globex, "initech.acme.reports", &["first"]);
    reads(globex, "news", &["first", "tried"]);
    assert_eq!(outgoing_names(globex), ["tickets"]);

    // The backup has the names as release 0.3 left them, and the write grant for `news` is there already.
    companies.restore("globex");
    logs_upgraded_names(&companies.globex);
    assert_eq!(outgoing_names(&companies.globex), ["tickets"]);
    assert_eq!(write(&companies.globex, "news"), TOPIC_AUTHORIZATION_FAILED);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn members_and_their_core_upgrade_from_0_3_on_different_days() {
    upgrade_on_different_days(release::THIRD, "format-3", go_on);
}

fn unpack() -> (Companies, Known) {
    Known::unpack(&fixture::archive("format-3"))
}

fn logs_upgraded_names(globex: &Machine) {
    globex.node().prints("waybill access name initech.tickets tickets");
}

/// The plain names under which writes reach a partner, as `waybill status` lists them.
fn outgoing_names(machine: &Machine) -> Vec<Value> {
    machine.status()["outgoing_names"].as_array().expect("a list").iter().map(|it| it["name"].clone()).collect()
}

/// Tries to write once, and returns the error code.
fn write(machine: &Machine, topic: &str) -> i16 {
    wire::produce_batch(&machine.kafka(), topic, 0, &wire::record_batch(wire::Producer::NONE, &["tried"])).0
}

/// Sends the last of these values in every direction, and as a file. Readers must get them all, after the fixture's
/// records.
fn go_on(Companies { acme, globex, initech, .. }: &Companies, sent: &[&str]) {
    let value = sent.last().expect("a value");
    for (writer, topic, reader, stored) in [
        (acme, "orders", initech, &["second", "committed"][..]),
        (acme, "terms", globex, &["first", "second"]),
        (acme, "notes", acme, &["first", "second", "committed"]),
        (globex, "invoices", acme, &["first", "second"]),
        (globex, "initech.drafts", globex, &["first"]),
        (globex, "tickets", initech, &["first"]),
        (initech, "news", globex, &["first"]),
    ] {
        send(writer, topic, value);
        reads(reader, topic, &[stored, sent].concat());
    }
    fs::write(acme.path("new.txt"), value).expect("a file of ours");
    acme.says("file send scans new.txt --wait");
    assert_eq!(globex.run("file get scans new.txt -o -").text(), *value);
}
