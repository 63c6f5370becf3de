//! Tests the web page, both in Chromium and with hand-written HTTP requests.

mod clerk;
pub(super) mod client;
mod doors;
mod markup;
mod readings;
mod records;
mod tour;
mod work;

use std::fs;

use waybill_compat_tests::binary;
use waybill_compat_tests::network::{Data, Network};
use waybill_compat_tests::wait::{LIMIT, eventually};

pub(super) const PASSWORD: &str = "open-sesame";

/// Runs a command of `waybill` at an organisation's node. Tries again: the node may not have heard of the step before.
fn run(network: &Network, organisation: &str, arguments: &[&str]) {
    eventually(&format!("{arguments:?} at {organisation}"), LIMIT, || {
        let output = binary::command(arguments).args(["--node", network.http(organisation)]).output().unwrap();
        assert_ne!(output.status.code(), Some(2), "{output:?}");
        output.status.success().then_some(())
    });
}

/// Binds a topic to a contract that holds every batch with this reason.
fn hold_every_batch(data: &Data, network: &Network, owner: &str, topic: &str, reason: &str) {
    let contract = format!(
        r#"(module
            (import "waybill" "hold" (func $hold (param i32 i32 i64)))
            (memory (export "memory") 1) (data (i32.const 0) {reason:?})
            (func (export "on_produce") (call $hold (i32.const 0) (i32.const {}) (i64.const 3600000))))"#,
        reason.len()
    );
    let module = data.beside("review.wasm");
    fs::write(&module, wat::parse_str(contract).unwrap()).unwrap();
    run(network, owner, &["contract", "install", module.to_str().unwrap(), "--topic", topic]);
}
