//! Tests that globex's node keeps running alone after acme has removed globex from the network.

use std::fs;

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::librdkafka::{produce_texts, read_all, read_in_group, texts, topics};
use waybill_compat_tests::login::Login;
use waybill_compat_tests::organisations::free_port;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{disk, turn, wire};

const REMOVED: &str = "globex has been REMOVED from the network";
const EXPORT: &str = "--partition 0 --offset 0 --with-content -o r.receipt";

/// What the verifier says of the first record of a topic.
#[track_caller]
fn proves(machine: &Machine, topic: &str) -> String {
    machine.says(&format!("receipt export --topic {topic} {EXPORT}"));
    machine.says("receipt explain r.receipt --genesis node/genesis.json")
}

#[test]
fn a_removed_node_runs_on_with_its_topics_users_and_receipts_and_erases_its_own_copies() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let mut globex = Machine::default();
    let sasl = format!("127.0.0.1:{}", free_port());
    globex.says(&format!("join {} {}", acme.invite("globex"), globex.flags(false)));
    let file = globex.path("node/node.toml");
    let kafka = globex.kafka();
    let config = fs::read_to_string(&file).expect("a configuration");
    fs::write(file, config.replace(&format!("//{kafka}"), &format!("//{kafka},SASL_PLAINTEXT://{sasl}")))
        .expect("a file of ours");
    globex.start();
    acme.trade("globex", &globex, "orders");
    globex.trade("acme", &acme, "invoices");
    eventually("globex has its own signature", LIMIT, || {
        proves(&globex, "orders").contains("globex had received it").then_some(())
    });
    produce_texts(&kafka, "notes", &["before"]);

    acme.says("remove globex");
    globex.shows(REMOVED);
    assert!(proves(&acme, "invoices").contains("one book"));
    acme.kill();
    wire::set_password(&kafka, "olga", Some("open-sesame"));
    produce_texts(&kafka, "drafts", &["alone"]);

    globex.kill();
    globex.start();
    globex.shows(REMOVED);
    assert!(Login { mechanism: "SCRAM-SHA-256", user: "olga", password: "open-sesame" }.is_accepted(&sasl));
    produce_texts(&kafka, "notes", &["after"]);
    assert_eq!(texts(&read_in_group(&kafka, "clerks", "notes", 2, &[])), ["before", "after"]);
    assert!(!topics(&kafka).contains_key("orders"));
    for topic in ["orders", "invoices"] {
        assert!(proves(&globex, topic).contains("one book"));
    }

    globex.says("backup backup");
    for topic in ["orders", "invoices"] {
        let said = globex.says(&format!("payload erase --topic {topic} --partition 0 --offsets 0 --reason asked"));
        assert!(said.contains("erased at globex alone"), "{said}");
        globex.refuses(&format!("receipt export --topic {topic} {EXPORT}"), "or it is erased");
    }
    let is_in = |part: &str| !disk::found(&globex.path(part), &[b"one book".to_vec()]).is_empty();
    eventually("the disk has lost the record", LIMIT, || (!is_in("node/data")).then_some(()));
    globex.says("backup backup");

    globex.kill();
    fs::rename(globex.path("node/root"), globex.path("root")).expect("a root");
    fs::remove_dir_all(globex.path("node")).expect("its disk");
    globex.says("recover --backup backup --root root --dir node --gap 1000 --yes");
    globex.start();
    globex.shows(REMOVED);
    assert_eq!(texts(&read_all(&kafka, "drafts", &[0], 1)), ["alone"]);
    assert!(disk::found(&globex.path("node/data"), &[b"one book".to_vec()]).is_empty());
}
