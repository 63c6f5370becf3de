//! Tests sources with programs that pause while writing, use temporary names, write triggers and reuse names.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::share::{Mount, Share};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, internet, turn};

use super::{DELETE, MIB, Story, TWO, content};

#[test]
fn an_open_file_holds_up_only_its_trigger_and_temporary_names_stay() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.source(
        "acme",
        "pay",
        "out",
        &format!(
            "{DELETE}\nscan.ms = 100\nopen.alert.ms = 100\ninclude = '*.csv*'\nexclude = ['old']\ntrigger = '*.done'"
        ),
    );
    story.sink("globex", "pay", "in");
    let mut export = fs::File::create(story.path("out/wages.csv")).unwrap();
    export.write_all(b"half").unwrap();
    for name in ["wages.done", "b.csv.filepart", ".snapshot/a.csv", "old/a.csv", "notes.txt", "odd\n.csv", "later.csv"]
    {
        story.put(format!("out/{name}"), "");
    }
    story.start(&["acme", "globex"]);

    story.has("in/later.csv", "");
    assert!(!story.alert("acme", "file-open").contains("wages"));
    for (name, state, reason) in [
        ("wages.csv", "waiting", "open for writing"),
        ("wages.done", "waiting", "its data"),
        ("b.csv.filepart", "skipped", "temporary"),
        ("old/", "skipped", "`exclude`"),
        ("notes.txt", "skipped", "`include`"),
        ("odd\u{fffd}.csv", "refused", "control characters"),
        ("later.csv", "sent", ""),
    ] {
        story.logs("acme", "pay", name, state, reason);
    }
    assert_eq!(story.entries("in"), "later.csv");

    export.write_all(b", and the rest").unwrap();
    drop(export);
    story.has("in/wages.done", "");
    assert_eq!(fs::read_to_string(story.path("in/wages.csv")).unwrap(), "half, and the rest");
    let left = ".snapshot b.csv.filepart notes.txt odd\n.csv old";
    eventually("the delivered originals go", LIMIT, || (story.entries("out") == left).then_some(()));
    alerts::expect_end(&organisations.http("acme"), "file-open");
    let alerts = alerts::list(&organisations.http("acme"));
    assert!(alerts.iter().any(|alert| alert["kind"] == "source-skipped" && alert["over"].is_null()), "{alerts:?}");
    fs::remove_file(story.path("out/odd\n.csv")).unwrap();
    alerts::expect_end(&organisations.http("acme"), "source-skipped");
}

#[test]
#[ignore = "needs sshfs, openssh-sftp-server, iproute2, and root or user namespaces"]
fn on_a_share_a_file_must_stay_unchanged_for_a_minute() {
    internet::story("files::folders::writers::on_a_share_a_file_must_stay_unchanged_for_a_minute", |_| {
        let organisations = Organisations::with_nodes(&TWO);
        let mut story = Story::new(&organisations);
        let share = Share::new(organisations.harness(), Mount::Sshfs, 8);
        story.put("local/a.csv", "finished");
        for topic in ["local", "share"] {
            organisations.configure("acme", &format!("[[source]]\ntopic = '{topic}'\npath = '../{topic}'"));
            story.sink("globex", topic, &format!("from-{topic}"));
        }
        story.start(&["acme", "globex"]);
        story.put(share.server_path.join("a.csv"), "the half that the writer's machine has sent");
        story.has("from-local/a.csv", "finished");
        story.logs("acme", "share", "a.csv", "waiting", "a minute on a network share");

        let finished_at = Instant::now();
        story.put(share.server_path.join("a.csv"), "whole");
        eventually("the file arrives", 2 * LIMIT, || story.path("from-share/a.csv").exists().then_some(()));
        assert!(finished_at.elapsed() >= Duration::from_secs(60));
        story.has("from-share/a.csv", "whole");
    });
}

#[test]
fn with_copies_each_version_outlasts_an_absent_partner_and_a_crash() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.source("acme", "orders", "out", "copy = true\nresend = true");
    story.sink_with("globex", "orders", "in", "on.existing = 'wait'");
    story.put("out/first", "");
    story.start(&["acme", "globex"]);
    story.import("in/first", "");

    story.kill("globex");
    let days = ["Friday's", "no orders", "no orders"];
    for (count, orders) in (2..).zip(days) {
        story.put("out/orders.csv", orders);
        story.reaches("acme", "files_sent_total", count);
    }
    story.restart("acme");
    fs::set_permissions(story.path("out/orders.csv"), fs::Permissions::from_mode(0o600)).unwrap();
    story.put("out/z-last", "");

    story.start(&["globex"]);
    days.into_iter().for_each(|orders| story.import("in/orders.csv", orders));
    story.has("in/z-last", "");
    assert_eq!(story.entries("in"), "z-last");
}

#[test]
fn a_trigger_follows_its_data_again_if_that_changes_on_the_way() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    story.source("acme", "orders", "out", "trigger = '_SUCCESS'");
    story.sink("globex", "orders", "in");
    story.put("out/first", "");
    story.start(&["acme", "globex"]);
    story.has("in/first", "");

    story.kill("globex");
    story.put("out/data", "a draft");
    story.put("out/_SUCCESS", "");
    story.reaches("acme", "files_sent_total", 3);
    story.put("out/data", content(1, 3 * MIB));
    story.reaches("acme", "files_sent_total", 5);

    story.start(&["globex"]);
    let [data, trigger] =
        ["data", "_SUCCESS"].map(|name| story.logs("globex", "orders", name, "written", "")["version"].as_i64());
    assert!(data < trigger, "{data:?} {trigger:?}");
}

#[test]
fn a_file_that_expires_undelivered_has_an_alert_and_its_original_stays() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    organisations.configure("acme", "log.retention.check.interval.ms = 100");
    story.start(&["acme", "globex"]);
    // No partner may read a topic with such a name.
    story.create("_orders", &[("retention.ms", "1")]);
    story.source("acme", "_orders", "out", DELETE);
    story.put("out/order", "urgent");
    story.reload();

    alerts::expect(&organisations.http("acme"), "file-expired", None);
    assert_eq!(story.entries("out"), "order");
    story.put("out/order", "urgent");
    story.reaches("acme", "files_sent_total", 2);
}

#[test]
fn a_version_that_is_overwritten_while_it_waits_for_the_one_before_has_an_alert() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    // Without a reader, each new version waits for seconds until the last one is withdrawn.
    story.source("acme", "_orders", "out", "");
    story.put("out/orders.csv", "the first");
    story.start(&["acme", "globex"]);
    story.reaches("acme", "files_sent_total", 1);

    let accounted_for = || {
        let alerts = alerts::list(&organisations.http("acme"));
        let skipped = alerts.iter().find(|alert| alert["kind"] == "source-skipped");
        story.metric("acme", "files_sent_total") as u64 + skipped.map_or(0, |alert| alert["count"].as_u64().unwrap())
    };
    let mut settled_times = BTreeSet::new();
    for count in 2..=4 {
        story.put("out/orders.csv", count.to_string());
        eventually("the version has settled", LIMIT, || {
            let waiting = story.log_line("acme", "_orders", "orders.csv", "waiting", "being sent");
            let is_waiting = waiting.is_some_and(|line| settled_times.insert(line["time"].to_string()));
            (is_waiting || accounted_for() == count).then_some(())
        });
    }
    eventually("each version is sent or has an alert", LIMIT, || (accounted_for() == 4).then_some(()));
}
