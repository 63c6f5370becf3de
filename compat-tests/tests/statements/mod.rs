//! Tests monthly statements and the receipt archive.

mod archive;
mod authority;
mod monthly;

use std::path::{Path, PathBuf};
use std::process::Command;

use waybill_compat_tests::librdkafka::{keyed, produce_together};
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{binary, command, disk, http};

/// Sends one batch of keys and values.
fn send(broker: &str, topic: &str, records: &[(&str, &str)]) {
    produce_together(broker, topic, &[], &Vec::from_iter(records.iter().map(|(key, value)| keyed(key, Some(value)))));
}

/// Waits until a node's receipt of an offset of partition 0 has this line.
fn has_signed(node: &str, topic: &str, offset: i64, line: &str) {
    eventually(&format!("{topic} has {line:?} at {offset}"), LIMIT, || {
        let (_, receipt) = http::get(node, &format!("/v1/receipts/{topic}/0/{offset}"))?;
        receipt.contains(&format!("\n{line}\n")).then_some(())
    });
}

/// The finished files below a folder that have this extension, in order.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = if folder.exists() { disk::files(folder) } else { Vec::new() };
    files.retain(|file| file.extension() == Some(extension.as_ref()) && !file.to_string_lossy().contains("/.waybill-"));
    files.sort();
    files
}

/// What `waybill receipt verify --json` says of a receipt, which must be valid.
#[track_caller]
fn verified(receipt: &Path, genesis: &Path) -> String {
    let mut verify = Command::new(binary::waybill());
    verify.args(["receipt", "verify", "--json"]).arg(receipt).arg("--genesis").arg(genesis);
    command::run(&mut verify, b"", LIMIT).expect_success("verify").text()
}
