//! Tests that a sink writes each file once, below its own root, and never over another sender's file.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;

use waybill_compat_tests::disk::Disk;
use waybill_compat_tests::librdkafka::read_all;
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{http, internet, turn, wire};

use super::{DELETE, MIB, Story, TWO, content};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn each_file_arrives_once_while_both_ends_are_killed_and_an_application_empties_the_sink() {
    const ROUND: usize = 150;
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.source("acme", "scans", "out", DELETE);
    story.sink("globex", "scans", "in");
    story.start(&["acme", "globex"]);
    let content_of =
        |number: usize| content(number as u8, if number.is_multiple_of(ROUND) { 20 * MIB } else { number });
    let mut taken = BTreeSet::new();
    let mut take_out = |story: &Story| {
        for number in story.entries("in").split(' ').filter_map(|name| name.parse().ok()) {
            let path = story.path(&format!("in/{number}"));
            assert!(fs::read(&path).unwrap() == content_of(number), "{number} is not whole");
            assert!(taken.insert(number), "{number} has come twice");
            fs::remove_file(path).unwrap();
        }
        taken.len()
    };
    for (round, node) in ["acme", "globex", "acme", "globex"].into_iter().enumerate() {
        let work = if node == "acme" { "kept_payloads_total" } else { "sink_files_total" };
        let before = story.metric(node, work);
        (round * ROUND..(round + 1) * ROUND).for_each(|number| story.put(format!("out/{number}"), content_of(number)));
        story.reaches(node, work, before + 10 + 40 * round);
        story.kill(node);
        take_out(&story);
        story.start(&[node]);
    }
    eventually("all files", LIMIT, || (take_out(&story) == 4 * ROUND && story.entries("out").is_empty()).then_some(()));
    assert_eq!(read_all(&organisations.kafka("globex"), "scans", &[0], 4 * ROUND).len(), 4 * ROUND);
    assert_eq!(story.entries("in"), "");
}

#[test]
fn no_partner_writes_outside_the_sink_or_over_others_or_holds_them_up() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[TWO[0], TWO[1], ("initech", "initech")]);
    let mut story = Story::new(&organisations);
    story.start(&["acme", "globex", "initech"]);
    story.create("claims", &[]);
    for partner in ["globex", "initech"] {
        wire::set_write_acl(&organisations.kafka("acme"), &format!("Org:{partner}"), "claims", true);
    }
    wire::set_read_acl(&organisations.kafka("acme"), "Org:initech", "claims", false);
    story.sink("acme", "claims", "in");
    story.source("initech", "acme.claims", "initech-out", DELETE);
    story.source("globex", "acme.claims", "globex-out", "");
    story.put("in/local", "ours");
    story.put("outside/target", "ours");
    symlink("../outside", story.path("in/folder")).unwrap();
    symlink("../outside/target", story.path("in/file")).unwrap();
    story.put("initech-out/Claim", "initech's");
    story.put("globex-out/first", "globex's");
    organisations.kill_and_restart(&mut story.nodes, &["acme", "globex", "initech"]);
    story.has("in/Claim", "initech's");
    story.has("in/first", "globex's");
    story.loses("initech-out/Claim");

    // The name is free on the topic, and not in the folder.
    story.file("acme", "rm claims Claim");
    let absolute = story.path("outside/absolute").display().to_string();
    let long = "n".repeat(256);
    let names = ["../outside/up", &absolute, "folder/target", "file", "local", "local/a", ".waybill-1", &long, "Claim"];
    for name in names.into_iter().chain(["claim"]) {
        story.file("globex", &format!("send acme.claims globex-out/first --name {name} --wait"));
    }
    story.has("in/claim", "globex's");
    story.reaches("acme", "sink_files_total refused", names.len());
    assert!(!story.alert("acme", "sink-refused").contains("Claim"));
    assert_eq!([story.entries("outside"), story.entries("in")], ["target", "Claim claim file first folder local"]);
    for (path, kept) in
        [("outside/target", "ours"), ("in/local", "ours"), ("in/file", "ours"), ("in/Claim", "initech's")]
    {
        story.has(path, kept);
    }
}

#[test]
fn an_absent_sender_holds_up_no_other_and_its_older_version_replaces_no_newer() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[TWO[0], TWO[1], ("initech", "initech")]);
    let mut story = Story::new(&organisations);
    story.source("initech", "acme.prices", "initech-out", "");
    story.source("acme", "prices", "acme-out", "");
    story.sink("globex", "prices", "in");
    story.put("acme-out/first", "there");
    story.start(&["acme", "globex", "initech"]);
    story.has("in/first", "there");
    wire::set_write_acl(&organisations.kafka("acme"), "Org:initech", "prices", true);
    story.put("initech-out/second", "there");
    story.has("in/second", "there");
    story.kill("globex");
    story.put("initech-out/list", "older");
    story.put("initech-out/late", "late");
    story.reaches("acme", "files_checked_total", 3);
    story.kill("initech");
    story.put("acme-out/list", "the owner's");
    story.start(&["globex"]);
    story.has("in/list", "the owner's");
    fs::remove_file(story.path("in/list")).unwrap();
    story.start(&["initech"]);
    story.has("in/late", "late");
    story.reaches("globex", "sink_files_total skipped", 1);
    assert_eq!(story.entries("in"), "first late second");
}

#[test]
#[ignore = "needs root or user namespaces, and iproute2"]
fn a_full_sink_and_an_unmounted_source_pause_and_go_on() {
    internet::story("files::folders::sinks::a_full_sink_and_an_unmounted_source_pause_and_go_on", |_| {
        let organisations = Organisations::with_nodes(&TWO);
        let mut story = Story::new(&organisations);
        let large = content(1, 9 * MIB);
        let [outgoing, incoming] = ["out", "in"].map(|folder| Disk::new(story.path(folder), 16));
        story.source("acme", "scans", "out", "scan.ms = 100\nafter.delivery = 'move'\nmove.to = '../archive'");
        story.sink("globex", "scans", "in");
        incoming.fill();
        story.put("out/large", &large);
        story.put("out/small", "small");
        story.start(&["acme", "globex"]);
        assert!(story.alert("globex", "sink-paused").contains("No space left"));
        story.reaches("acme", "files_sent_total", 2);
        assert_eq!(story.metric("globex", "folder_paused"), 1);
        incoming.make_room();
        for folder in ["in", "archive"] {
            story.has(format!("{folder}/large"), &large);
            story.has(format!("{folder}/small"), "small");
        }
        eventually("the sink goes on", LIMIT, || (story.metric("globex", "folder_paused") == 0).then_some(()));

        story.kill("globex");
        story.put("out/owed", "owed");
        story.reaches("acme", "files_sent_total", 3);
        drop(outgoing);
        story.put("out/stray", "below the mount point");
        assert!(story.alert("acme", "source-paused").contains("is its disk mounted?"));
        let _again = Disk::new(story.path("out"), 16);
        story.put("out/owed", "owed");
        story.start(&["globex"]);
        story.has("archive/owed", "owed");
        assert_eq!(["files_sent_total", "files_dropped_total"].map(|it| story.metric("acme", it)), [3, 0]);
    });
}

#[test]
#[ignore = "slow: a sink counts as stalled after half a minute"]
fn a_sink_that_waits_for_an_absent_senders_file_is_reported_until_that_arrives() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[TWO[0], TWO[1], ("initech", "initech")]);
    let mut story = Story::new(&organisations);
    story.sink("globex", "prices", "in");
    story.start(&["acme", "globex", "initech"]);
    story.create("prices", &[]);
    wire::set_write_acl(&organisations.kafka("acme"), "Org:initech", "prices", true);
    story.source("initech", "acme.prices", "out", "");
    story.restart("initech");
    story.put("out/first", "there");
    story.has("in/first", "there");

    story.kill("globex");
    story.put("out/late", "late");
    story.reaches("acme", "files_checked_total", 2);
    story.kill("initech");
    story.start(&["globex"]);
    let warns = || {
        Some(
            http::get(&organisations.http("globex"), "/readyz")
                .filter(|it| it.0 == 200)?
                .1
                .contains("waits for the file of initech"),
        )
    };
    eventually("the sink is reported", 2 * LIMIT, || warns()?.then_some(()));

    story.start(&["initech"]);
    story.has("in/late", "late");
    eventually("the warning ends", LIMIT, || (!warns()?).then_some(()));
}
