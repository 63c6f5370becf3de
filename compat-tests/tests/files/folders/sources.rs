//! Tests sources, whose original files stay in place where other programs may change or delete them.

use std::fs;
use std::os::unix::fs::{FileExt, symlink};
use std::process::Command;

use waybill_compat_tests::librdkafka::create_topic;
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::wire::set_read_acl;
use waybill_compat_tests::{command, turn};

use super::{DELETE, MIB, SEALED, Story, TWO, content};

#[test]
fn a_sealed_file_is_served_from_its_original_only_while_that_is_unchanged() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    let large = content(1, 9 * MIB + 1);
    story.start(&["acme", "globex"]);
    story.create("plans", &[SEALED]);
    story.source("acme", "plans", "out", "scan.ms = 3600000");
    story.put("out/merger/large", &large);
    story.put("out/merger-empty", "");
    story.put("out/merger-changed", "first draft");
    story.put("out/merger-removed", "a mistake");
    story.put("private/salaries", "not for partners");
    symlink("../private", story.path("out/folder")).unwrap();
    symlink("../private/salaries", story.path("out/file")).unwrap();
    fs::write(story.path("out/.waybill-1-2"), "half of a file").unwrap();
    fs::hard_link(story.path("out/merger-changed"), story.path("private/draft")).unwrap();
    story.kill("globex");
    story.restart("acme");
    story.reaches("acme", "files_sent_total", 4);
    assert!(story.metric("acme", "kept_bytes_total") < large.len() / 100);

    // Now no chunk is in memory. A write through the other link wakes no scan, so the pull comes first.
    story.kill("acme");
    fs::remove_file(story.path("out/merger-removed")).unwrap();
    story.start(&["acme"]);
    assert!(!story.alert("acme", "file-withdrawn").contains("merger"));
    let draft = fs::File::options().write(true).open(story.path("private/draft")).unwrap();
    let modified = draft.metadata().unwrap().modified().unwrap();
    draft.write_all_at(b"final", 0).and_then(|()| draft.set_modified(modified)).unwrap();
    drop(draft);
    story.sink("globex", "plans", "in");
    story.start(&["globex"]);
    story.reaches("acme", "rebuilt_chunks_total changed", 1);
    story.has("in/merger/large", &large);
    assert!(!story.path("in/merger-changed").exists());

    story.put("out/later", "goes on");
    story.has("in/later", "goes on");
    story.has("in/merger-changed", "final draft");
    story.has("in/merger-empty", "");
    assert_eq!(story.entries("in"), "later merger merger-changed merger-empty");
    assert_eq!(["files_sent_total", "files_dropped_total withdrawn"].map(|it| story.metric("acme", it)), [2, 2]);
    for node in ["acme", "globex"] {
        story.misses_no_payload(node);
        let mut grep = Command::new("grep");
        // The journal has "raft" after bytes of any value, so "draft" alone would be found now and then.
        grep.args(["-rlE", "merger|(first|final) draft"]).args([organisations.data(node), organisations.log(node)]);
        assert_eq!(command::run(&mut grep, b"", LIMIT).text(), "");
    }
}

#[test]
fn originals_go_only_after_delivery_and_what_was_erased_is_not_sent_again() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.source("acme", "kept", "kept", "");
    story.source("acme", "moved", "moved", "after.delivery = 'move'\nmove.to = '../archive'");
    story.source("acme", "deleted", "deleted", DELETE);
    ["kept", "moved", "deleted"].into_iter().for_each(|topic| story.sink("globex", topic, "in"));
    ["kept/erased", "kept/removed", "moved/2027/report", "deleted/first"].into_iter().for_each(|it| story.put(it, it));
    story.start(&["acme", "globex"]);
    story.has("archive/2027/report", "moved/2027/report");
    story.loses("deleted/first");
    story.has("in/first", "deleted/first");
    story.has("in/erased", "kept/erased");
    story.has("in/removed", "kept/removed");
    story.put("moved/2027/report", "another");
    story.has("in/2027/report", "another");
    story.loses("moved/2027/report");
    eventually("it is archived", LIMIT, || story.entries("archive/2027").starts_with("report report.1").then_some(()));
    story.file("acme", "rm kept erased --erase --reason asked");
    story.file("acme", "rm kept removed");
    story.reaches("acme", "removed_payloads_total outbox", 3);

    story.kill("globex");
    story.put("deleted/second", "waits");
    story.reaches("acme", "files_sent_total", 6);
    fs::rename(story.path("deleted"), story.path("away")).unwrap();
    story.alert("acme", "source-paused");
    story.kill("acme");
    fs::rename(story.path("away"), story.path("deleted")).unwrap();
    story.put("kept/erased", "kept/erased");
    story.put("kept/new", "new");
    story.put("kept/line\nbreak", "cannot have this name");
    story.start(&["acme"]);
    assert!(story.alert("acme", "source-skipped").contains("control characters"));
    story.reaches("acme", "files_sent_total", 1);
    assert_eq!(story.file("acme", "get moved 2027/report -o -").text(), "another");
    assert_eq!(story.entries("deleted"), "second");

    story.start(&["globex"]);
    story.has("in/second", "waits");
    story.loses("deleted/second");
    waybill_compat_tests::alerts::expect_end(&organisations.http("acme"), "source-paused");
    assert_eq!(["files_sent_total", "files_dropped_total withdrawn"].map(|it| story.metric("acme", it)), [1, 0]);
    story.misses_no_payload("acme");
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_file_whose_original_went_after_delivery_fails_at_once_and_alone() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[TWO[0], TWO[1], ("initech", "initech")]);
    let mut story = Story::new(&organisations);
    let acme = organisations.kafka("acme");
    story.source("acme", "_kept", "out", "");
    story.sink("globex", "acme._orders", "orders");
    story.put("out/gone", "gone");
    story.start(&["acme", "globex", "initech"]);
    let await_signatures = |story: &Story, count: usize| {
        eventually("globex signs", LIMIT, || {
            (story.file("acme", "ls _kept").text().matches("globex").count() == count).then_some(())
        });
    };
    story.reaches("acme", "files_sent_total", 1);
    set_read_acl(&acme, "Org:globex", "_kept", true);
    await_signatures(&story, 1);
    // The sink has waited for its topic, which turns out to hold records.
    create_topic(&acme, "_orders", 1, &[]).unwrap();
    set_read_acl(&acme, "Org:globex", "_orders", true);
    assert!(story.alert("globex", "sink-paused").contains("topic of records"));

    fs::remove_file(story.path("out/gone")).unwrap();
    story.restart("acme");
    story.put("out/later", "later");
    await_signatures(&story, 2);
    set_read_acl(&acme, "Org:initech", "_kept", true);
    for (node, topic) in [("acme", "_kept"), ("initech", "acme._kept")] {
        let config = organisations.config(node);
        let copy = format!("copy-{node}");
        let words = ["file", "get", topic, "", "-o", &copy, "--dir", config.parent().unwrap().to_str().unwrap()];
        let said = eventually("the folder is fetched", LIMIT, || {
            Some(organisations.try_waybill(&words).stderr).filter(|it| it.contains("1 file failed"))
        });
        assert!(said.contains("gone: the file was sent in place, and its original has"), "{said}");
        assert_eq!(story.entries(&copy), "later");
    }

    story.sink_with("initech", "acme._kept", "late", "order.timeout.ms = 3600000");
    story.reload();
    story.has("late/later", "later");
    story.logs("initech", "acme._kept", "gone", "skipped", "its original went");
}
