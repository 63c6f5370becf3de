//! Tests that SIGHUP makes a node reload its keys.

use std::fs;

use waybill_compat_tests::organisations::Organisations;
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
fn the_key_that_hides_the_names_of_groups_is_renewed_without_a_restart() {
    let organisations = Organisations::new();
    let node = organisations.spawn("acme");
    let key = organisations.data("acme").join("keys/groups.key");
    let first = eventually("a key", LIMIT, || fs::read(&key).ok());
    fs::remove_file(&key).expect("the node's key");
    node.reload();
    let line = "the names of consumer groups go on ledgers under a new key";
    eventually(line, LIMIT, || fs::read_to_string(organisations.log("acme")).ok()?.find(line));
    assert_ne!(fs::read(&key).expect("a new key"), first);
    node.terminate();
}
