//! Tests grants that their receivers have not answered or have declined.
//!
//! The tests check what senders see, and what stops and resumes at the receiver.

mod receivers;
mod schemas;
mod senders;

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, disk, http};

/// Acme is the core, and has invited globex and initech. Those two have not accepted each other.
fn three_companies(at_globex: &str) -> [Machine; 3] {
    let acme = Machine::founder("acme");
    let initech = Machine::guest(&acme.invite("initech"), false);
    let mut globex = Machine::default();
    globex.says(&format!("join {} {}", acme.invite("globex"), globex.flags(true)));
    restart_with(&mut globex, at_globex);
    [acme, globex, initech]
}

/// Starts a node with further settings.
fn restart_with(machine: &mut Machine, lines: &str) {
    machine.kill();
    let path = machine.path("node/node.toml");
    fs::write(&path, format!("{}\n{lines}\n", fs::read_to_string(&path).unwrap())).unwrap();
    machine.start();
}

/// Waits until a command prints a line that has all these words.
fn await_line(machine: &Machine, command: &str, words: &[&str]) {
    eventually(&format!("`{command}` has a line with {words:?}"), LIMIT, || {
        machine.run(command).text().lines().any(|line| words.iter().all(|word| line.contains(word))).then_some(())
    });
}

fn has_receipt(sender: &Machine, topic: &str, offset: i64, reader: &str) -> bool {
    let answer = http::get(&sender.http(), &format!("/v1/receipts/{topic}/0/{offset}"));
    answer.is_some_and(|(_, receipt)| receipt.contains(&format!("\nreceived {reader}\n")))
}

fn await_receipt(sender: &Machine, topic: &str, offset: i64, reader: &str) {
    eventually(&format!("{reader} signs for offset {offset} of {topic}"), LIMIT, || {
        has_receipt(sender, topic, offset, reader).then_some(())
    });
}

fn stores(machine: &Machine, mark: &str) -> bool {
    !disk::found(&machine.path("node/data/inbox"), &[mark.into()]).is_empty()
}

#[track_caller]
fn assert_no_alerts(machines: &[&Machine]) {
    let all = Vec::from_iter(machines.iter().flat_map(|machine| alerts::list(&machine.http())));
    assert!(all.is_empty(), "{all:#?}");
}
