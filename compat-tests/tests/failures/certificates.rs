//! Certificates come to an end, and keys get into wrong hands. They are renewed while nodes run, with the commands that an operator has.

use std::fs;

use waybill_compat_tests::http;
use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};

const EXPIRY: &str = "waybill_certificate_expiry_timestamp_seconds";

#[test]
fn a_node_shows_a_renewed_certificate_without_a_restart_and_keeps_the_old_one_for_a_bad_one() {
    let organisations = Organisations::new();
    let certificate = organisations.path().join("acme/keys/tls.crt.der");
    let http = organisations.http("acme");
    let node = organisations.spawn("acme");
    let first = eventually("the certificate's expiry", LIMIT, || http::metric(&http, EXPIRY));
    let says = |what| wait_for_log(&organisations, what);

    let renew = || {
        let certificate = "acme/keys/tls.crt.der";
        organisations.waybill(&["org", "admit", "acme/request.json", "--root", "acme/root", "-o", certificate]);
    };
    // It is valid until a later second.
    eventually("a later expiry", LIMIT, || {
        renew();
        node.reload();
        http::metric(&http, EXPIRY).filter(|expiry| *expiry > first)
    });
    says("the certificate was reloaded");

    fs::copy(organisations.path().join("globex/keys/tls.crt.der"), &certificate).expect("files of ours");
    node.reload();
    says("the certificate was not loaded: keeping the old one");
    assert!(http::metric(&http, EXPIRY).is_some_and(|expiry| expiry > first));
    // With that one it would not start.
    let checked = organisations.try_waybill(&["config", "check", "acme/node.toml"]);
    assert!(checked.stderr.contains("tls.crt.der: "), "{}", checked.stderr);
    renew();
    organisations.waybill(&["config", "check", "acme/node.toml"]);
    node.terminate();
}

#[test]
fn the_key_that_hides_the_names_of_groups_is_renewed_without_a_restart() {
    let organisations = Organisations::new();
    let node = organisations.spawn("acme");
    let key = organisations.data("acme").join("keys/groups.key");
    let first = eventually("a key", LIMIT, || fs::read(&key).ok());
    fs::remove_file(&key).expect("the node's key");
    node.reload();
    wait_for_log(&organisations, "the names of consumer groups go on ledgers under a new key");
    assert_ne!(fs::read(&key).expect("a new key"), first);
    node.terminate();
}

fn wait_for_log(organisations: &Organisations, what: &str) {
    let log = organisations.log("acme");
    eventually(what, LIMIT, || fs::read_to_string(&log).ok()?.contains(what).then_some(()));
}
