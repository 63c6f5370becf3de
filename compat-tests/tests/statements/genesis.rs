//! Tests that the receipts of earlier releases verify against the file that `waybill receipt genesis` writes.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use waybill_compat_tests::command;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::wait::LIMIT;

use super::files;

const TESTS: &str = env!("CARGO_MANIFEST_DIR");

/// Asserts that each receipt below a folder is valid, with the same story under both genesis files. Returns what the
/// command has said.
fn verifies_alike(machine: &Machine, genesis: &Path, receipts: &Path) -> Value {
    let said = machine.run(&format!("receipt genesis --genesis {} -o handed.json --json", genesis.display()));
    let receipts = files(receipts, "receipt");
    assert!(!receipts.is_empty());
    for receipt in receipts {
        let verify = |genesis: &Path| {
            machine.says(&format!("receipt verify {} --genesis {} --json", receipt.display(), genesis.display()))
        };
        assert_eq!(verify(&machine.path("handed.json")), verify(genesis), "{}", receipt.display());
    }
    serde_json::from_str(&said.text()).unwrap()
}

#[test]
fn the_receipts_of_each_release_need_no_more_than_it_writes() {
    for (format, genesis, receipts) in [
        (1, "data/genesis.json", "receipts"),
        (2, "data/genesis.json", "receipts"),
        (3, "acme/node/genesis.json", "acme/receipts"),
        (4, "acme/node/genesis.json", "acme/receipts"),
    ] {
        let machine = Machine::default();
        let mut unpack = Command::new("tar");
        unpack.arg("-xf").arg(format!("{TESTS}/fixtures/format-{format}.tar.xz")).args([genesis, receipts]);
        command::run(unpack.current_dir(machine.harness().path()), b"", LIMIT).expect_success("tar");
        let said = verifies_alike(&machine, &machine.path(genesis), &machine.path(receipts));
        assert_eq!(said["others"], Value::Array(Vec::new()), "format {format}");
    }
}

#[test]
fn it_keeps_the_change_without_which_a_receipt_from_before_rules_0_3_is_invalid() {
    let machine = Machine::default();
    let vectors = Path::new(TESTS).join("receipt/vectors/old-rules-synced");
    verifies_alike(&machine, &vectors.join("genesis.json"), &vectors);
    let handed: Value = serde_json::from_slice(&fs::read(machine.path("handed.json")).unwrap()).unwrap();
    assert_eq!(handed["changes"].as_array().map(Vec::len), Some(1));
}
