//! Tests that a source's original is the organisation's only copy, however many nodes and backups it has.

use std::fs;

use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::{disk, turn};

use super::{DELETE, MIB, SEALED, Story, TWO, content};

#[test]
#[ignore = "slow: takes several processor seconds"]
fn other_nodes_get_no_copy_and_read_through_the_one_that_has_the_file() {
    let nodes = [TWO[0], ("acme-2", "acme"), ("acme-3", "acme"), TWO[1], ("globex-2", "globex")];
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&nodes);
    let mut story = Story::new(&organisations);
    let large = content(1, 3 * MIB);
    story.start(&nodes.map(|(name, _)| name));
    story.create("plans", &[SEALED]);
    story.create("scans", &[]);
    story.source("acme-2", "plans", "plans", "");
    story.source("acme-2", "scans", "scans", DELETE);
    story.put("plans/large", &large);
    story.put("scans/gone", "delivered");
    story.restart("acme-2");
    story.reaches("acme-2", "files_sent_total", 2);
    story.loses("scans/gone");
    story.restart("acme-2");
    story.file("acme-3", "get plans large -o copy");
    story.has("copy", &large);
    // One of them has pulled it, and acme no longer has it.
    for node in ["globex", "globex-2"] {
        assert_eq!(story.file(node, "get scans gone -o -").text(), "delivered");
    }
    for node in ["acme", "acme-2", "acme-3"] {
        story.misses_no_payload(node);
        assert!(story.metric(node, "kept_bytes_total") < large.len() / 100, "{node}");
    }
}

#[test]
fn a_separate_connector_has_the_source_and_its_gateway_a_sink() {
    let _turn = turn::take();
    let nodes = [TWO[0], ("acme-store", "acme"), TWO[1]];
    let organisations = Organisations::with_connectors(&nodes, &["acme-store"]);
    let mut story = Story::new(&organisations);
    let large = content(1, 2 * MIB);
    story.sink("acme", "plans", "ours");
    story.sink("globex", "plans", "theirs");
    story.start(&nodes.map(|(name, _)| name));
    story.create("plans", &[]);
    story.source("acme-store", "plans", "out", "");
    story.put("out/large", &large);
    story.restart("acme-store");
    story.has("ours/large", &large);
    story.has("theirs/large", &large);
}

#[test]
fn a_backup_has_no_originals_and_a_restored_source_sends_only_what_was_not_delivered() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    let large = content(1, 3 * MIB);
    story.source("acme", "scans", "out", "");
    story.sink("globex", "scans", "in");
    story.put("out/delivered", &large);
    story.put("out/gone", &large);
    story.start(&["acme", "globex"]);
    story.reaches("globex", "files_checked_total", 2);
    fs::remove_file(story.path("out/gone")).unwrap();
    story.kill("globex");
    story.put("out/owed", "owed");
    story.reaches("acme", "files_sent_total", 3);
    organisations.waybill(&["backup", "backup", "--node", &organisations.http("acme")]);
    assert!(disk::used_bytes(&story.path("backup")) < MIB as u64);

    story.kill("acme");
    fs::rename(story.path("acme/root"), story.path("root")).unwrap();
    fs::remove_dir_all(story.path("acme")).unwrap();
    story.start(&["globex"]);
    let said = organisations.waybill(&["restore", "backup", "--root", "root", "--dir", "acme"]).text();
    assert!(!said.contains("not in the backup"), "{said}");
    story.start(&["acme"]);
    story.has("in/owed", "owed");
    story.has("in/gone", &large);
    assert_eq!(["files_sent_total", "files_dropped_total withdrawn"].map(|it| story.metric("acme", it)), [1, 1]);
    story.misses_no_payload("acme");
    assert_eq!(story.metric("acme", "restored_payloads_total"), 0);
    // Its two versions are on either side of the takeover's gap.
    assert_eq!(story.file("acme", "ls scans owed --versions --json").text().lines().count(), 2);
}
