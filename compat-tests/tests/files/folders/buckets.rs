//! Tests sources and sinks that are prefixes in buckets.
//!
//! The tests' S3 server keeps each object as a file.

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, turn};
use waybill_test_servers::s3::{BUCKET, Fault, S3};

use super::{MIB, Story, TWO, content};

#[test]
fn objects_go_from_bucket_to_bucket_also_after_either_has_failed() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    let large = content(1, 8 * MIB + 1);
    let servers = [S3::start(), S3::start()];
    let [ours, theirs] = servers.each_ref().map(|server| server.root().join(BUCKET));
    let moved = format!("settle.ms = 50\nscan.ms = 100\nafter.delivery = 'move'\nmove.to = 's3://{BUCKET}/sent'");
    organisations.configure("acme", &format!("[[source]]\ntopic = 'scans'\npath = 's3://{BUCKET}/out'\n{moved}"));
    organisations.configure("globex", &format!("[[sink]]\ntopic = 'scans'\npath = 's3://{BUCKET}/in/'"));
    let spawn = |at: usize| {
        organisations.spawn_with(TWO[at].0, &servers[at].variables().each_ref().map(|(name, it)| (*name, it.as_str())))
    };
    story.put(ours.join("out/März/50% #1"), "odd");
    story.put(ours.join("out/empty"), "");
    story.put(ours.join("out/f\todd"), "no client can name it");
    story.put(ours.join("out/local"), "acme's");
    story.put(ours.join("outside"), "stays");
    story.put(theirs.join("in/local"), "globex's");
    organisations.configure("acme", "[[source]]\ntopic = 'films'\npath = '../films'\nsettle.ms = 50");
    organisations.configure("globex", &format!("[[sink]]\ntopic = 'films'\npath = 's3://{BUCKET}'"));
    story.put("films/large", &large);
    story.nodes.extend([spawn(0), spawn(1)]);
    story.nodes.iter().for_each(Process::wait_until_ready);
    story.has(theirs.join("in/März/50% #1"), "odd");
    story.has(theirs.join("in/empty"), "");
    story.has(theirs.join("large"), &large);
    story.has(ours.join("sent/März/50% #1"), "odd");
    story.loses(ours.join("out/März/50% #1"));
    story.alert("globex", "sink-refused");
    assert!(story.alert("acme", "source-skipped").contains("control character"));
    story.has(theirs.join("in/local"), "globex's");

    story.kill("globex");
    story.put(ours.join("out/März/50% #1"), &large[..=MIB]);
    story.reaches("acme", "files_sent_total", 5);
    story.kill("acme");
    servers[0].go_away();
    servers[1].set_fault(Some(Fault::Refuses(&["PUT"])));
    story.nodes.extend([spawn(0), spawn(1)]);
    story.alert("acme", "source-paused");
    servers[0].come_back();
    let alert = story.alert("globex", "sink-paused");
    assert!(alert.contains("status 503") && !alert.contains("rz/50"), "{alert}");
    servers[1].set_fault(None);
    story.has(theirs.join("in/März/50% #1"), &large[..=MIB]);
    assert_eq!(["files_sent_total", "files_dropped_total withdrawn"].map(|it| story.metric("acme", it)), [0, 0]);
    assert_eq!(servers[1].objects("in").len(), 3);
}

#[test]
fn a_sink_keeps_its_order_through_an_outage_of_its_bucket() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    let s3 = S3::start();
    s3.set_fault(Some(Fault::Refuses(&["PUT"])));
    organisations
        .configure("globex", &format!("[[sink]]\ntopic = 'orders'\npath = 's3://{BUCKET}'\norder.timeout.ms = 1"));
    let globex = organisations.spawn_with("globex", &s3.variables().each_ref().map(|(name, it)| (*name, it.as_str())));
    story.start(&["acme"]);
    globex.wait_until_ready();
    story.nodes.push(globex);
    let names = ["a.csv", "b.csv", "c.done"];
    names.iter().for_each(|name| story.deliver("orders", name, name));
    // Each attempt makes five requests, so the file has failed several times by now.
    eventually("the sink has tried again", LIMIT, || (s3.requests("PUT") > 15).then_some(()));
    s3.set_fault(None);

    let objects = names.map(|name| s3.root().join(BUCKET).join(name));
    objects.iter().zip(names).for_each(|(object, name)| story.has(object, name));
    assert!(objects.map(|object| object.metadata().unwrap().modified().unwrap()).is_sorted());
    assert!(story.metric("globex", "waybill_alerts_total file-stuck") == 0);
}

#[test]
fn odd_keys_and_the_markers_of_folders_hold_up_nothing_and_a_sinks_bucket_may_be_locked() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    let servers = [S3::start(), S3::start()];
    let [ours, theirs] = servers.each_ref().map(|server| server.root().join(BUCKET));
    for (key, size) in [("out/", 0), ("out/2026/", 0), ("out/empty//", 0), ("out/2026//b.csv", 1), ("out/../c", 1)] {
        servers[0].list_also(key, size);
    }
    servers[1].lock();
    story.put(ours.join("out/2026/a.csv"), "a");
    let source = format!("[[source]]\ntopic = 'scans'\npath = 's3://{BUCKET}/out'\nsettle.ms = 50\nscan.ms = 100");
    organisations.configure("acme", &source);
    organisations.configure("globex", &format!("[[sink]]\ntopic = 'scans'\npath = 's3://{BUCKET}/in'"));
    story.sink("globex", "scans", "in");
    for ((name, _), server) in TWO.iter().zip(&servers) {
        let variables = server.variables();
        story.nodes.push(organisations.spawn_with(name, &variables.each_ref().map(|(name, it)| (*name, it.as_str()))));
    }
    story.nodes.iter().for_each(Process::wait_until_ready);
    story.has(theirs.join("in/2026/a.csv"), "a");
    story.logs("acme", "scans", "2026//b.csv", "refused", "a part that is empty");
    let log = story.file("acme", "log scans").text();
    assert!(!log.contains("empty/") && !log.contains("2026 ") && !log.contains("2026/ "), "{log}");

    // pyarrow writes such a marker through the S3 endpoint before it writes a folder's files.
    story.deliver("scans", "2027/", "");
    story.deliver("scans", "2027/b.csv", "b");
    story.has(theirs.join("in/2027/b.csv"), "b");
    story.has("in/2027/b.csv", "b");
    story.logs("globex", "scans", "2027/", "skipped", "it only marks a folder");
    assert!(alerts::list(&organisations.http("globex")).iter().all(|alert| alert["kind"] != "sink-refused"));
}

#[test]
fn each_table_has_its_own_credentials_and_a_taken_name_gets_a_number() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&TWO);
    let mut story = Story::new(&organisations);
    let servers = [S3::start(), S3::start()];
    story.start(&["acme", "globex"]);
    for (server, name) in servers.iter().zip(["wait", "number"]) {
        let lines = server.variables().map(|(variable, value)| format!("{variable}={value}\r\n"));
        story.put(name, format!("\u{feff}{}", lines.concat()));
        let more = format!("credentials.file = '../{name}'\non.existing = '{name}'");
        organisations
            .configure("globex", &format!("[[sink]]\ntopic = 'orders'\npath = 's3://{BUCKET}/{name}'\n{more}"));
    }
    story.reload();
    story.deliver("orders", "a.csv", "first");
    story.deliver("orders", "a.csv", "second");

    let [waiting, numbering] = servers.each_ref().map(|server| server.root().join(BUCKET));
    let version = &story.logs("globex", "orders", "a.csv", "waiting", "not been taken out")["version"];
    story.has(numbering.join("number/a.csv"), "first");
    story.has(numbering.join(format!("number/a.{version}.csv")), "second");
    for content in ["first", "second"] {
        story.import(waiting.join("wait/a.csv").to_str().unwrap(), content);
    }
}
