//! Tests monthly statements and the receipt archive.

mod archive;
mod authority;
mod genesis;
mod lasting;
mod monthly;

use std::fs;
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

/// Waits for an index with this text in it or in its name, and returns its receipt.
fn indexed(archive: &Path, text: &str) -> PathBuf {
    let has_it = |index: &PathBuf| format!("{}{}", index.display(), fs::read_to_string(index).unwrap()).contains(text);
    let index =
        eventually(&format!("an index has {text:?}"), LIMIT, || files(archive, "csv").into_iter().rfind(has_it));
    index.with_extension("receipt")
}

/// No two chunks are equal, since the period is a prime.
fn content(size: usize) -> Vec<u8> {
    (0..size).map(|at| (at % 251) as u8).collect()
}
