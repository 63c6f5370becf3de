//! Tests the guarantees for programs that take files out of a sink.

use std::fs;
use std::os::unix::fs::MetadataExt;

use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::{alerts, turn};

use super::{Story, TWO};

#[test]
fn only_a_mirror_skips_a_version_without_an_alert_and_any_can_be_written_again() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    organisations.configure("globex", "super.users = 'User:ANONYMOUS'");
    for mode in ["replace", "number"] {
        story.sink_with("globex", "orders", mode, &format!("on.existing = '{mode}'"));
    }
    story.start(&["acme", "globex"]);
    story.create("orders", &[("file.delete.delay.ms", "3600000")]);
    story.deliver("orders", "a.csv", "Friday");
    let friday = &story.logs("globex", "orders", "a.csv", "written", "")["version"];
    story.deliver("orders", "a.csv", "Saturday");

    let saturday = &story.logs("globex", "orders", "a.csv", "written", "its name was taken")["version"];
    story.import("number/a.csv", "Friday");
    story.import(&format!("number/a.{saturday}.csv"), "Saturday");
    story.has("replace/a.csv", "Saturday");
    story.reaches("globex", "sink_files_total written", 4);

    story.file("globex", &format!("rewrite orders a.csv --version {friday}"));
    story.has("number/a.csv", "Friday");
    story.has("replace/a.csv", "Friday");
    assert!(alerts::list(&organisations.http("globex")).iter().all(|alert| alert["kind"] != "file-replaced"));

    story.sink("globex", "orders", "unset");
    story.reload();
    story.has("unset/a.csv", "Saturday");
    story.alert("globex", "file-replaced");
}

#[test]
fn a_stuck_file_is_overtaken_in_time_except_by_its_trigger_and_its_next_version() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.sink_with("globex", "orders", "in", "on.existing = 'wait'\norder.timeout.ms = 200\ntrigger = '*.done'");
    story.start(&["acme", "globex"]);
    for (name, content) in [("a.csv", "1"), ("a.csv", "2"), ("a.csv", "3"), ("a.done", ""), ("b.csv", "")] {
        story.deliver("orders", name, content);
    }

    story.has("in/b.csv", "");
    story.alert("globex", "file-stuck");
    story.restart("globex");
    story.import("in/a.csv", "1");
    story.has("in/a.csv", "2");
    story.logs("globex", "orders", "a.done", "waiting", "its data");
    story.import("in/a.csv", "2");
    story.has("in/a.done", "");
    story.has("in/a.csv", "3");
}

#[test]
fn a_home_gets_its_modes_and_neither_dot_files_nor_excluded_ones() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.sink_with(
        "globex",
        "orders",
        "home",
        "temp.dir = '../unfinished'\nexclude = '*.exe'\nfile.mode = '0660'\nfolder.mode = '2770'",
    );
    story.put("home/.profile", "");
    story.put("home/taken", "local");
    story.start(&["acme", "globex"]);
    for name in [".ssh/authorized_keys", "a.EXE", "taken", "2027/a.csv"] {
        story.deliver("orders", name, "acme's");
    }

    story.has("home/2027/a.csv", "acme's");
    assert_eq!(
        ["home/2027", "home/2027/a.csv"].map(|path| fs::metadata(story.path(path)).unwrap().mode() & 0o7777),
        [0o2770, 0o660]
    );
    story.logs("globex", "orders", ".ssh/authorized_keys", "refused", "home directory");
    story.logs("globex", "orders", "a.EXE", "skipped", "`exclude`");
    story.logs("globex", "orders", "taken", "refused", "is taken");
    assert_eq!(story.entries("home"), ".profile 2027 taken");

    story.import("home/taken", "local");
    story.has("home/taken", "acme's");
}
