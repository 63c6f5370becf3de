//! Tests earlier versions of a file, and the lines that the ledger contributes to the file log.

use waybill_compat_tests::network::Data;
use waybill_compat_tests::organisations::{Organisations, take};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, turn, wire};

use super::User;

#[test]
fn each_version_is_listed_and_has_its_receipt_after_its_bytes_are_gone() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let acme = User::at(network.kafka("acme"));
    let globex = User::at(network.kafka("globex"));
    for day in ["monday", "tuesday"] {
        acme.write(day, day);
        globex.write(day, day);
        acme.succeeds(&format!("send kept {day} --name orders --config file.delete.delay.ms=3600000 --wait"), "Sent");
        acme.succeeds(&format!("send brief {day} --name orders --config file.delete.delay.ms=0 --wait"), "Sent");
    }
    let versions = globex.list("kept --versions");
    assert_eq!(Vec::from_iter(versions.iter().map(|row| &row["state"])), ["replaced", "current"]);
    let first = &versions[0]["version"];
    globex.succeeds(&format!("get kept orders --version {first} -o -"), "monday");
    globex.fails(&format!("get kept other --version {first} -o -"), "has no version");
    globex.fails(&format!("receipt kept orders --version {} -o r", i64::MAX), "has no version");
    assert!(globex.list("kept other --versions").is_empty());

    acme.succeeds("rm kept orders", "Deleted");
    for (topic, state) in [("brief", "replaced"), ("kept", "deleted")] {
        for user in [&acme, &globex] {
            let oldest = || user.list(&format!("{topic} --versions")).remove(0);
            let gone = eventually("the bytes to go", LIMIT, || Some(oldest()).filter(|row| row["has_bytes"] == false));
            assert_eq!(gone["state"], state);
            let version = format!("{topic} orders --version {}", gone["version"]);
            user.fails(&format!("get {version} -o -"), "file.delete.delay.ms");
            user.succeeds(&format!("log {topic}"), &format!("received by globex; since {state}"));
            user.succeeds(&format!("receipt {version} -o r"), state);
            let mut verify = binary::command(&["receipt", "verify", "r", "--file", "monday", "--genesis"]);
            command::run(verify.arg(data.genesis()).current_dir(&user.dir), &[], LIMIT).expect_success("verify");
        }
    }
    acme.succeeds("rm kept orders --erase --reason asked", "Erased 2");
    assert!(acme.list("kept --versions").is_empty());
}

#[test]
fn a_supplier_sees_only_its_own_files_in_the_log() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let acme = User::at(network.kafka("acme"));
    let globex = User::at(network.kafka("globex"));
    acme.write("ours", "ours");
    globex.write("theirs", "theirs");
    acme.succeeds("send inbox ours --wait", "Received");
    wire::set_write_acl(&acme.server, "Org:globex", "inbox", true);
    wire::set_read_acl(&acme.server, "Org:globex", "inbox", false);
    wire::set_read_acl(&acme.server, "Org:*", "inbox", false);
    eventually("globex to lose Read", LIMIT, || {
        globex.run("ls inbox", &[]).stderr.contains("does not let").then_some(())
    });

    globex.succeeds("send inbox theirs --wait", "Received by acme.");
    let log = globex.run("log inbox", &[]).expect_success("log").text();
    assert!(log.contains("theirs  received by acme") && !log.contains("ours"), "{log}");
}

#[test]
fn the_log_names_a_node_that_does_not_answer() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[("acme", "acme"), ("acme-2", "acme"), ("acme-3", "acme")]);
    let mut nodes = organisations.start();
    let acme = User::at(&organisations.kafka("acme"));
    acme.succeeds("send drop - --name empty", "Sent");
    eventually("all nodes to answer", LIMIT, || acme.run("log drop", &[]).stderr.is_empty().then_some(()));
    acme.fails("rewrite drop empty", "no running sink");

    take(&mut nodes, "acme-3").kill();
    acme.succeeds("log drop", "did not answer");
    acme.fails("rewrite drop empty", "did not answer");
}
