//! Tests that received records and files outlive their supplier, on additional nodes and in the backup.

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{create_topic, read_all, texts};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};

#[test]
fn a_removed_suppliers_invoices_survive_a_restore_and_reach_a_new_node() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let mut globex = Machine::guest(&acme.invite("globex"), false);
    create_topic(&globex.kafka(), "invoices", 1, &[("waybill.sealing", "key-on-pull")]).unwrap();
    globex.trade("acme", &acme, "invoices");
    create_topic(&globex.kafka(), "scans", 1, &[("waybill.content", "files")]).unwrap();
    globex.says("access grant acme scans");
    let scan = "a page of an invoice\n".repeat(150_000);
    fs::write(globex.path("scan"), &scan).unwrap();
    globex.says("file send scans scan --wait");
    let is_all_pulled = |said: String| said.contains("No batch between acme and globex is known to wait for a pull.");
    eventually("the last receipt is certified", LIMIT, || {
        is_all_pulled(acme.says("remove globex --check")).then_some(())
    });
    globex.kill();
    assert!(is_all_pulled(acme.says("remove globex")));
    acme.says("backup backup");

    acme.kill();
    fs::rename(acme.path("node/root"), acme.path("root")).unwrap();
    fs::remove_dir_all(acme.path("node")).unwrap();
    let said = acme.says("restore backup --root root --dir node");
    assert!(said.contains("received from partners") && !said.contains("LOST"), "{said}");
    // So that it admits a further node by itself.
    let config = fs::read_to_string(acme.path("node/node.toml")).unwrap();
    let others: String = config.split_inclusive('\n').filter(|line| !line.starts_with("root.dir")).collect();
    fs::write(acme.path("node/node.toml"), format!("root.dir = \"../root\"\n{others}")).unwrap();
    acme.start();
    acme.shows("restore --confirm");
    acme.says("restore --confirm");
    let has_all = |machine: &Machine| {
        assert_eq!(texts(&read_all(&machine.kafka(), "globex.invoices", &[0], 1)), ["one book"]);
        machine.says("file get globex.scans scan -o scan");
        assert!(fs::read_to_string(machine.path("scan")).unwrap() == scan);
        machine.says("receipt export --topic globex.invoices --with-content -o r.receipt");
        assert!(machine.says("receipt verify r.receipt --genesis node/genesis.json").contains("by globex"));
        assert_eq!(machine.says("payload lost").trim(), "nothing is lost");
    };
    has_all(&acme);
    has_all(&Machine::guest(&acme.invite("acme"), true));
}
