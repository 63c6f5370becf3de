//! Tests a sink that takes one topic from every partner, and what a sender is told when no partner reads.

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, turn};
use waybill_test_servers::s3::{BUCKET, S3};

/// Adds tables to a node's configuration, and restarts the node.
fn configure(machine: &mut Machine, tables: &str) {
    let config = machine.path("node/node.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + tables).unwrap();
    machine.kill();
    machine.start();
}

/// Shares a topic with acme, and waits until acme has signed for a file there.
fn deliver(supplier: &Machine, topic: &str, name: &str, content: &str) {
    fs::write(supplier.path("outgoing"), content).unwrap();
    supplier.says(&format!("access grant acme {topic}"));
    supplier.says(&format!("file send {topic} outgoing --name {name} --wait"));
}

#[track_caller]
fn expect(path: &std::path::Path, content: &str) {
    eventually(&format!("{path:?} has {content}"), LIMIT, || fs::read_to_string(path).ok().filter(|it| it == content));
}

#[test]
fn one_sink_gives_each_partner_a_folder_and_an_order_of_its_own() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let sink = "[[sink]]\ntopic = '*.invoices'\npath = '../in'\non.existing = 'wait'\norder.timeout.ms = 3600000\n";
    configure(&mut acme, sink);
    let folder = acme.path("in");
    let [globex, initech] = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), false));
    fs::write(acme.path("own.txt"), "ours").unwrap();
    acme.says("file send invoices own.txt");
    deliver(&globex, "old.invoices", "old.txt", "another topic");
    deliver(&globex, "invoices-2", "other.txt", "another topic");

    // Globex's second file waits for its name, and its third waits behind that.
    for (name, content) in [("a.txt", "1"), ("a.txt", "2"), ("b.txt", "3")] {
        deliver(&globex, "invoices", name, content);
    }
    deliver(&initech, "invoices", "a.txt", "initech's");
    expect(&folder.join("initech/a.txt"), "initech's");
    expect(&folder.join("globex/a.txt"), "1");
    assert!(!folder.join("globex/b.txt").exists());

    // A file that was taken out is not written again after a kill.
    acme.kill();
    ["globex", "initech"].iter().for_each(|name| fs::remove_file(folder.join(name).join("a.txt")).unwrap());
    acme.start();
    expect(&folder.join("globex/a.txt"), "2");
    expect(&folder.join("globex/b.txt"), "3");
    deliver(&initech, "invoices", "c.txt", "4");
    expect(&folder.join("initech/c.txt"), "4");
    let entries = |name: &str| fs::read_dir(folder.join(name)).unwrap().count();
    assert_eq!(["", "globex", "initech"].map(entries), [2, 2, 1]);
}

#[test]
fn a_pattern_writes_into_a_bucket_and_takes_only_accepted_partners() {
    let _turn = turn::take();
    let server = S3::start();
    let mut acme = Machine::founder("acme");
    acme.variables.extend(server.variables());
    configure(&mut acme, &format!("[[sink]]\ntopic = '*.invoices'\npath = 's3://{BUCKET}/in'\n"));
    let folder = server.root().join(BUCKET).join("in");
    let [globex, initech] = ["globex", "initech"].map(|name| Machine::guest(&acme.invite(name), false));
    acme.says("partner decline initech");
    initech.says("access grant acme invoices");
    fs::write(initech.path("a.txt"), "initech's").unwrap();
    eventually("initech is told", LIMIT, || {
        initech.says("file send invoices a.txt").contains("because acme has declined").then_some(())
    });
    deliver(&globex, "invoices", "a.txt", "globex's");
    expect(&folder.join("globex/a.txt"), "globex's");
    assert!(!folder.join("initech").exists());
    acme.says("partner accept initech");
    expect(&folder.join("initech/a.txt"), "initech's");
}

#[test]
fn a_sender_is_told_when_no_partner_will_get_its_files() {
    let _turn = turn::take();
    let acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    fs::create_dir(globex.path("out")).unwrap();
    let source = |topic: &str| format!("[[source]]\ntopic = '{topic}'\npath = '../out'\n");
    configure(&mut globex, &format!("{}private = true\n{}", source("archive"), source("invoices")));
    fs::write(globex.path("a.txt"), "5 EUR").unwrap();
    let sent = globex.run("file send notes a.txt").expect_success("file send");
    assert!(sent.stderr.contains("NO PARTNER WILL GET what is sent to notes, because it is not shared"), "{sent:?}");
    assert!(globex.run("file send notes a.txt --json").text().contains("\"recipients\":[]"));

    let alert = alerts::expect(&globex.http(), "source-unread", Some("globex")).to_string();
    assert!(alert.contains("invoices") && alert.contains("not shared"), "{alert}");
    globex.says("access grant acme invoices");
    alerts::expect_end(&globex.http(), "source-unread");
    assert_eq!(alerts::list(&globex.http()).len(), 1, "a private source raises none");
    globex.says("access grant acme notes");
    assert!(!globex.says("file send notes a.txt").contains("NO PARTNER"));
}
