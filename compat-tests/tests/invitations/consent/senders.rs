//! Tests what globex sees when it sends files and initech accepts late or declines.

use std::fs;

use serde_json::{Value, json};
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, events, http, turn, wire};

use super::{assert_no_alerts, await_line, restart_with, stores, three_companies};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_sender_waits_for_a_reader_that_it_has_named_and_sees_it_decline() {
    let _turn = turn::take();
    let [acme, mut globex, initech] = three_companies("");
    acme.says("partner accept globex");
    start_source(&mut globex);
    assert_eq!(globex.says("access grant acme plans"), "acme may read globex.plans\n");
    assert!(globex.says("access grant initech plans").contains("initech has not accepted globex yet"));
    await_line(&globex, "access", &["initech", "unanswered", "globex.plans"]);
    await_line(&initech, "access", &["globex.plans", "read", "unanswered"]);
    let said = globex.run("access grant acme later-* --write --until 2999-12-31").expect_success("a grant").stderr;
    assert!(said.contains("leaves that day out"), "{said}");
    await_line(&acme, "access", &["globex.later-*", "write", "no topic yet", "2999-12-31T00:00"]);
    let access: Value = serde_json::from_str(&acme.says("access --json")).unwrap();
    assert_eq!(
        access["granted"][1],
        json!({"topic": "globex.plans", "access": "read", "until": null, "state": "accepted"})
    );

    put(&globex, "out/first");
    put(&globex, "note");
    let waiting = globex.spawn("file send plans note --wait");
    waiting.prints("Waiting for initech to accept the topic");
    await_line(&globex, "file ls plans", &["first", "acme,(initech:unanswered)"]);
    eventually("initech has a backlog", LIMIT, || has_backlog(&globex, "initech").then_some(()));
    assert!(globex.path("out/first").exists() && !stores(&initech, "MARK"));

    initech.says("partner decline globex --topic plans");
    waiting.ends(1, "the topic was declined by initech");
    let alert = alerts::expect(&globex.http(), "source-declined", Some("globex"));
    assert!(alert.to_string().contains("declined by initech"), "{alert}");
    assert_eq!(events::first(&globex.http(), "plans", "grant_declined")["organisation"], "initech");
    let access: Value = serde_json::from_str(&globex.says("access --json")).unwrap();
    assert_eq!(access["unaccepted"], json!([{"partner": "initech", "state": "declined", "topics": ["globex.plans"]}]));
    assert!(globex.says("access grant initech plans").contains("initech has declined it"));
    await_line(&globex, "file ls plans", &["first", "acme,(initech:declined)"]);
    await_line(&globex, "audit --permissions", &["globex.plans", "initech", "now (declined)"]);
    let (_, page) = http::get(&globex.http(), "/ui/topic?name=plans").unwrap();
    assert!(page.contains(">declined<"), "{page}");
    eventually("initech's backlog ends", LIMIT, || (!has_backlog(&globex, "initech")).then_some(()));
    assert!(globex.path("out/first").exists());

    initech.says("partner accept globex");
    await_gone(&globex, "out/first");
    assert!(stores(&initech, "MARK out/first"));
    alerts::expect_end(&globex.http(), "source-declined");
    assert!(globex.says("file send plans note --wait").contains("Received by acme, initech."));
    assert_eq!(events::first(&globex.http(), "plans", "grant_accepted")["topic"], "*");

    // Revoking the grant is how a sender goes on without the reader.
    initech.says("partner decline globex");
    put(&globex, "out/second");
    await_line(&globex, "file ls plans", &["second", "acme,(initech:declined)"]);
    globex.says("access revoke initech plans");
    await_gone(&globex, "out/second");
    assert_no_alerts(&[&acme, &initech]);
    assert!(alerts::list(&globex.http()).iter().all(|alert| alert["kind"] == "source-declined"));
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn strangers_do_not_hold_up_a_topic_for_everybody_and_no_original_goes_while_nobody_has_it() {
    let _turn = turn::take();
    let [acme, mut globex, initech] = three_companies("");
    start_source(&mut globex);
    acme.says("partner decline globex");
    wire::set_read_acl(&globex.kafka(), "Org:*", "plans", true);
    put(&globex, "out/first");
    put(&globex, "note");
    globex.refuses("file send plans note --wait", "the topic was declined by acme:");
    await_line(&globex, "file ls plans", &["first", " (acme:declined) "]);
    assert!(globex.path("out/first").exists());

    acme.says("partner accept globex");
    await_gone(&globex, "out/first");
    assert!(stores(&acme, "MARK out/first"));
    assert!(globex.says("file send plans note --wait").contains("Received by acme."));
    eventually("acme's backlog is measured", LIMIT, || has_backlog(&globex, "acme").then_some(()));
    assert!(!has_backlog(&globex, "initech"));

    initech.says("partner decline globex");
    await_line(&globex, "access", &["initech", "declined"]);
    put(&globex, "out/second");
    await_gone(&globex, "out/second");

    // One that has been a reader is missed.
    initech.says("partner accept globex");
    await_line(&globex, "file ls plans", &["note", "acme,initech"]);
    initech.says("partner decline globex");
    globex.refuses("file send plans note --name later --wait", "the topic was declined by initech:");
    assert_no_alerts(&[&acme, &initech]);
}

#[test]
fn an_original_stays_if_the_only_reader_that_signed_for_it_has_declined_since() {
    let _turn = turn::take();
    let [acme, mut globex, initech] = three_companies("");
    start_source(&mut globex);
    acme.says("partner accept globex");
    globex.says("access grant acme plans");
    globex.says("access grant initech plans");
    put(&globex, "out/only");
    await_line(&globex, "file ls plans", &["only", "acme,(initech:unanswered)"]);
    acme.says("partner decline globex --drop");
    globex.says("access revoke initech plans");
    eventually("acme has dropped its copy", LIMIT, || (!stores(&acme, "MARK")).then_some(()));
    put(&globex, "out/later");
    await_line(&globex, "file ls plans", &["later", "(acme:declined)"]);
    assert!(globex.path("out/only").exists());

    globex.says("access grant initech plans");
    initech.says("partner accept globex");
    await_gone(&globex, "out/only");
    assert!(stores(&initech, "MARK out/only"));
}

/// A source for the topic `plans`, which deletes what it has delivered.
fn start_source(machine: &mut Machine) {
    create_topic(&machine.kafka(), "plans", 1, &[("waybill.content", "files")]).unwrap();
    fs::create_dir(machine.path("out")).unwrap();
    restart_with(machine, "[[source]]\ntopic = 'plans'\npath = '../out'\nsettle.ms = 50\nafter.delivery = 'delete'");
}

/// The file appears whole.
fn put(machine: &Machine, path: &str) {
    fs::write(machine.path("new"), format!("MARK {path}")).unwrap();
    fs::rename(machine.path("new"), machine.path(path)).unwrap();
}

fn await_gone(machine: &Machine, path: &str) {
    eventually(&format!("{path} is deleted"), LIMIT, || (!machine.path(path).exists()).then_some(()));
}

/// Whether a sender measures what this partner lacks.
fn has_backlog(sender: &Machine, partner: &str) -> bool {
    let (_, page) = http::get(&sender.http(), "/metrics").unwrap();
    page.lines().any(|line| line.starts_with("waybill_partner_backlog_records") && line.contains(partner))
}
