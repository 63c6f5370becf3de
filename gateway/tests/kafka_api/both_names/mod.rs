//! Tests that a partner's topic can be used under both its full name and its plain name.
//!
//! Every API, route, page and command must accept both, and answer under the name that was asked for.

mod http;
mod kafka;

use crate::network::globex;
use crate::permissions::{ALLOW, WRITE, add, creation};
use crate::requests::*;
use waybill_test_wire::Client;

/// Creates a topic of acme's in which globex has written a record. Returns what globex calls it.
fn shared(name: &str) -> [String; 2] {
    add(&mut acme_with_topic(name), creation("Org:globex", name, WRITE, ALLOW));
    let mut client = Client::connect(globex());
    wait_until_known(&mut client, name);
    eventually("globex may write", || produce(&mut client, name, batch(&["first"])).error_code == 0);
    both(name)
}

fn both(name: &str) -> [String; 2] {
    [name.into(), format!("acme.{name}")]
}
