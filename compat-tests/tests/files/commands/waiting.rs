//! Tests `send --wait` on topics where a file does not arrive straight away.

use std::fs;

use waybill_compat_tests::contracts::QUARANTINES_ALL;
use waybill_compat_tests::network::Data;
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

use super::User;

#[test]
fn waiting_ends_with_a_signature_or_with_the_file() {
    let _turn = turn::take();
    let data = Data::new();
    let network = data.start();
    let acme = User::at(network.kafka("acme"));
    let globex = User::at(network.kafka("globex"));
    let operator = |line: &str| {
        let line = format!("{line} --node {}", network.http("acme"));
        network.ask(&Vec::from_iter(line.split(' '))).expect_success(&line).text()
    };
    acme.write("a", "content");
    let unshared = acme.start("send _private a --config waybill.ordering=owner --wait");

    let [read, deleted] = ["read", "deleted"]
        .map(|name| acme.start(&format!("send lazy a --name {name} --config waybill.pull=lazy --wait")));
    read.prints("Waiting for a reader at globex");
    deleted.prints("Sent");
    eventually("the file at globex", LIMIT, || {
        (globex.run("get lazy read -o -", &[]).stdout == b"content").then_some(())
    });
    read.ends(0, "Received by globex.");
    acme.succeeds("rm lazy deleted", "Deleted deleted.");
    deleted.ends(1, "deleted before every partner had it");
    unshared.ends(1, "nobody to wait for");

    let module = data.beside("review.wasm");
    fs::write(&module, wat::parse_str(QUARANTINES_ALL).unwrap()).unwrap();
    let installed = operator(&format!("contract install {}", module.display()));
    let setting =
        installed.split([' ', '\n', '`']).find(|word| word.starts_with("waybill.contract=")).expect(&installed);
    for (decision, code, saying) in [("reject", 1, "rejected"), ("release", 0, "Received by globex.")] {
        let sending = acme.start(&format!("send reviewed a --config {setting} --wait"));
        let said = sending.prints("a is quarantined by the topic's contract");
        let offset = said.split("at offset ").nth(1).and_then(|rest| rest.split('.').next()).unwrap();
        operator(&format!("contract {decision} --topic reviewed --partition 0 --offsets {offset} --reason seen"));
        sending.ends(code, saying);
    }

    // The owner cannot read the name of a partner's file while that is held.
    operator("access grant globex reviewed --write");
    let sending = || globex.run("send reviewed - --name b", b"content").text().contains("is quarantined").then_some(());
    eventually("globex to have the grant", LIMIT, sending);
    let erasing =
        || acme.run("rm reviewed b --erase --reason asked", &[]).stderr.contains("erase it again later").then_some(());
    eventually("the erasure to tell of the held file", LIMIT, erasing);
}
