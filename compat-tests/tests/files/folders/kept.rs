//! Tests that a file which is signed for stays until the organisation's sinks have written it, unless it is erased.

use std::fs;

use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, disk, turn};

use super::{DELETE, MIB, SEALED, Story, TWO, content};

/// Changes a node's configuration, and has it reloaded.
fn edit(story: &Story, node: &str, from: &str, to: &str) {
    let config = story.organisations.config(node);
    fs::write(&config, fs::read_to_string(&config).unwrap().replace(from, to)).unwrap();
    story.reload();
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn deleted_and_replaced_files_wait_for_a_missing_mount_and_an_erased_one_does_not() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.sink_with("globex", "bills", "share/in", "on.existing = 'wait'\nmount = '../share'");
    story.start(&["acme", "globex"]);
    story.create("bills", &[("file.delete.delay.ms", "0")]);
    assert!(story.alert("globex", "sink-paused").contains("nothing is mounted"));
    let large = content(1, 2 * MIB);
    story.deliver("bills", "deleted", &large);
    for (name, content) in [("erased", "a secret of acme's"), ("daily", "1"), ("daily", "2")] {
        story.deliver("bills", name, content);
    }
    story.file("acme", "rm bills deleted erased");
    story.reaches("acme", "files_dropped_total replaced", 1);
    story.file("acme", "rm bills erased --erase --reason asked");
    eventually("the erased file is destroyed", LIMIT, || {
        disk::found(&organisations.data("globex"), &[b"a secret of acme's".into()]).is_empty().then_some(())
    });

    story.restart("globex");
    assert!(!story.path("share").exists());
    edit(&story, "globex", "mount = '../share'", "");
    story.has("share/in/deleted", &large);
    story.import("share/in/daily", "1");
    story.import("share/in/daily", "2");
    assert_eq!(story.entries("share/in"), "deleted");
    // A note and two chunks, and the chunk of the replaced version.
    story.reaches("globex", "removed_payloads_total inbox", 4);
}

#[test]
fn an_expired_file_keeps_no_other_and_goes_when_its_sink_does() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    organisations.configure("acme", "log.retention.check.interval.ms = 100");
    story.sink("globex", "bills", "in");
    story.put("in/first", "local");
    story.put("in/never", "local");
    story.start(&["acme", "globex"]);
    story.create("bills", &[("file.delete.delay.ms", "0"), ("retention.bytes", "1")]);
    for name in ["first", "never", "second", "third"] {
        story.deliver("bills", name, name);
    }

    // Each file has a chunk and a manifest.
    story.reaches("globex", "removed_payloads_total inbox", 2);
    story.import("in/first", "local");
    story.has("in/first", "first");
    story.reaches("globex", "removed_payloads_total inbox", 4);
    edit(&story, "globex", "[[sink]]\ntopic = 'bills'\npath = '../in'", "");
    story.reaches("globex", "removed_payloads_total inbox", 6);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn an_expired_file_is_erased_by_its_version() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    organisations.configure("acme", "log.retention.check.interval.ms = 100");
    story.sink_with("globex", "bills", "share/in", "mount = '../share'");
    story.start(&["acme", "globex"]);
    story.create("bills", &[("file.delete.delay.ms", "0"), ("retention.bytes", "1")]);
    story.alert("globex", "sink-paused");
    for (name, content) in [("erased", "a secret of acme's"), ("kept", "1"), ("last", "2")] {
        story.deliver("bills", name, content);
    }
    story.reaches("acme", "removed_payloads_total outbox", 4);
    let has_secret = || !disk::found(&organisations.data("globex"), &[b"a secret of acme's".into()]).is_empty();
    assert!(has_secret());

    let version = &story.logs("globex", "bills", "erased", "waiting", "paused")["version"];
    story.run("acme", &format!("payload erase --topic bills --partition 0 --offsets {version} --reason asked"));
    eventually("the erased file is destroyed", LIMIT, || (!has_secret()).then_some(()));
    edit(&story, "globex", "mount = '../share'", "");
    story.has("share/in/last", "2");
    assert_eq!(story.entries("share/in"), "kept last");
}

#[test]
fn kept_files_use_up_the_budget_and_the_next_is_signed_for_only_once_it_is_written() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    organisations.configure("globex", "super.users = 'User:ANONYMOUS'");
    story.sink_with("globex", "bills", "share/in", "mount = '../share'");
    story.start(&["acme", "globex"]);
    story.run("globex", "partner limit acme --bytes 5MiB");
    story.create("bills", &[]);
    story.alert("globex", "sink-paused");
    let [kept, beyond] = [1, 2].map(|seed| content(seed, 4 * MIB));
    story.deliver("bills", "kept", &kept);
    story.file("acme", "rm bills kept");

    story.put("beyond", &beyond);
    story.file("acme", "send bills beyond");
    alerts::expect(&organisations.http("globex"), "over-budget", Some("acme"));
    story.logs("acme", "bills", "beyond", "sent", "not yet received");

    edit(&story, "globex", "mount = '../share'", "");
    story.has("share/in/kept", &kept);
    story.has("share/in/beyond", &beyond);
    story.file("acme", "send bills beyond --wait");
}

#[test]
fn other_nodes_keep_a_sealed_file_for_a_sink_whose_node_is_down() {
    let nodes = [TWO[0], TWO[1], ("globex-2", "globex"), ("globex-3", "globex")];
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&nodes);
    let mut story = Story::new(&organisations);
    story.sink("globex-3", "bills", "in");
    story.start(&nodes.map(|(name, _)| name));
    story.create("bills", &[SEALED]);
    story.deliver("bills", "first", "there");
    story.logs("globex", "bills", "first", "written", "");

    story.kill("globex-3");
    story.deliver("bills", "deleted", content(1, 2 * MIB));
    story.file("acme", "rm bills deleted");
    story.reaches("acme", "removed_payloads_total outbox", 3);
    story.start(&["globex-3"]);
    story.has("in/deleted", content(1, 2 * MIB));
}

#[test]
fn a_separate_connector_keeps_a_file_for_its_gateways_sink() {
    let _turn = turn::take();
    let nodes = [TWO[0], TWO[1], ("globex-store", "globex")];
    let organisations = Organisations::with_connectors(&nodes, &["globex-store"]);
    let mut story = Story::new(&organisations);
    story.sink("globex", "bills", "in");
    story.put("in/deleted", "local");
    story.start(&nodes.map(|(name, _)| name));
    story.create("bills", &[SEALED]);
    story.deliver("bills", "deleted", "acme's");
    story.alert("globex", "sink-refused");

    story.file("acme", "rm bills deleted");
    story.reaches("acme", "removed_payloads_total outbox", 1);
    story.restart("globex");
    story.import("in/deleted", "local");
    story.has("in/deleted", "acme's");
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_restored_sink_writes_the_files_of_its_backup_and_has_an_alert_for_a_later_one() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.sink("globex", "bills", "in");
    story.put("in/deleted", "local");
    story.put("in/cleared", "local");
    story.source("acme", "bills", "out", DELETE);
    story.put("out/cleared", "acme's");
    story.start(&["acme", "globex"]);
    story.loses("out/cleared");
    story.deliver("bills", "deleted", "acme's");
    story.file("acme", "rm bills deleted");
    organisations.waybill(&["backup", "backup", "--node", &organisations.http("globex")]);
    story.deliver("bills", "deleted", "after the backup");
    story.file("acme", "rm bills deleted");
    // It serves recent chunks from memory.
    story.restart("acme");

    story.kill("globex");
    fs::rename(story.path("globex/root"), story.path("root")).unwrap();
    for folder in ["globex", "in"] {
        fs::remove_dir_all(story.path(folder)).unwrap();
    }
    organisations.waybill(&["restore", "backup", "--root", "root", "--dir", "globex"]);
    story.start(&["globex"]);
    story.deliver("bills", "new", "acme's");
    story.has("in/new", "acme's");
    story.has("in/cleared", "acme's");
    story.has("in/deleted", "acme's");
    assert_eq!(alerts::expect(&organisations.http("globex"), "file-missed", Some("globex"))["count"], 1);
}
