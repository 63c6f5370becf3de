//! Tests that nothing is removed before the receipt archive has it, except by an erasure.

use crate::common::{COMPACTED_AT_ONCE, SEALED, assert_has, assert_lacks, forgets, holds, trade};
use std::fs;
use std::time::Duration;
use waybill_sim::{Sim, scenario};

const AT_ONCE: (&str, &str) = ("file.delete.delay.ms", "0");
pub const REMOVED: &str = "waybill_connector_removed_payloads_total";
const CUT: &str = "waybill_ledger_cut_blocks_total";
/// Far longer than any removal takes that does not wait.
const LONG: Duration = Duration::from_secs(20);

#[test]
fn deletion_compaction_and_cuts_wait_at_both_ends_and_erasure_does_not() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.configure("*", "ledger.retention", "0s");
        for name in ["acme", "globex"] {
            configure(sim, name);
            sim.configure(name, "receipt.archive.mount", &format!("../{name}.share"));
        }
        sim.two_companies();
        assert_has(&sim.alert("globex", "receipt-archive-paused").to_string(), &["nothing is mounted"]);
        for (topic, records) in
            [("short", "a=truncated"), ("gone", "a=in-a-deleted-topic"), ("patients", "a=a-private-matter")]
        {
            sim.share("acme", topic, &[AT_ONCE], &["globex"]);
            sim.send("acme", topic, records);
            sim.has_signed("globex", topic, 0, "received globex");
        }
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        ["tea=superseded", "tea=2"].iter().for_each(|records| sim.send("acme", "prices", records));
        sim.has_signed("globex", "prices", 1, "received globex");
        sim.delete_records("acme", "short", 1);
        sim.delete_records("acme", "patients", 1);
        sim.delete_topic("acme", "gone");
        sim.sleep(LONG);
        for name in ["acme", "globex"] {
            assert_eq!([REMOVED, CUT].map(|metric| sim.metric(name, metric)), [0.0; 2], "{name}");
        }

        sim.erase("acme", "patients", 0);
        for name in ["acme", "globex"] {
            sim.has_signed("acme", "patients", 0, &format!("destroyed {name}"));
            assert!(!sim.is_on_disk(name, "a-private-matter"), "{name}");
        }

        // Acme then compacts, while globex still needs its copy.
        for name in ["acme", "globex"] {
            sim.configure(name, "receipt.archive.mount", "");
            sim.kill_and_restart(&[name]);
            for value in ["truncated", "in-a-deleted-topic", "superseded"] {
                archives(sim, name, &[value, "received ", "by globex"]);
            }
            assert_lacks(&archived(sim, name).concat(), &["a-private-matter"]);
            sim.alert_ends(name, "receipt-archive-paused");
            sim.reads(name, "prices", "1:tea=2");
            sim.eventually("the deleted payloads go", |sim| holds(sim.metric(name, REMOVED) >= 3.0, "not yet"));
            sim.counts(name, CUT);
            sim.sleep(LONG);
        }
        assert_lacks(&format!("{:?}", sim.alerts("globex")), &["receipt-archive-incomplete"]);
        let statement = sim.waybill("acme", "statement --partner globex --month 2027-01");
        assert_has(&statement, &["acme.gone ", "1 erased", "acme.short, partition 0: cut off: before offset 1"]);
    });
}

#[test]
fn a_statement_names_what_is_not_countersigned() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.kill("globex");
        sim.send("acme", "orders", "b=unseen");
        sim.has_signed("acme", "orders", 1, "sent acme");
        let said = sim.waybill("acme", "statement --partner globex --month 2027-01");
        assert_has(&said, &["not signed for: 1 from acme to globex", "not countersigned: in 001-sent-acme.orders-p0"]);
    });
}

#[test]
fn the_neighbours_of_an_erased_record_are_archived_once_their_batch_is_rewritten() {
    scenario(|sim| {
        ["acme", "globex"].iter().for_each(|name| configure(sim, name));
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", "b=a-private-matter c=neighbour");
        sim.erase("acme", "orders", 1);
        for name in ["acme", "globex"] {
            archives(sim, name, &["\"neighbour\"", "REWRITTEN"]);
            assert_lacks(&archived(sim, name).concat(), &["a-private-matter"]);
        }
    });
}

#[test]
fn the_neighbours_of_an_erased_record_are_archived_also_if_the_rewrite_comes_much_later() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.mount", "../globex.share");
        sim.core_of_four();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", "b=a-private-matter c=neighbour");
        sim.has_signed("acme", "orders", 0, "received globex");
        sim.erase("acme", "orders", 0);
        sim.kill("acme");
        sim.has_signed("globex", "orders", 0, "erased acme");
        sim.configure("globex", "receipt.archive.mount", "");
        sim.kill_and_restart(&["globex"]);
        archives(sim, "globex", &["received "]);
        sim.sleep(LONG);
        assert_lacks(&archived(sim, "globex").concat(), &["\"neighbour\""]);

        sim.kill_and_restart(&["globex"]);
        sim.start(&["acme"]);
        archives(sim, "globex", &["\"neighbour\"", "REWRITTEN"]);
        assert_lacks(&archived(sim, "globex").concat(), &["a-private-matter"]);
    });
}

#[test]
fn a_deleted_record_that_an_archive_keeps_is_erased_by_its_key() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.configure("acme", "receipt.archive.mount", "../acme.share");
        sim.two_companies();
        sim.share("acme", "patients", &[AT_ONCE], &["globex"]);
        sim.send("acme", "patients", "ann=a-private-matter");
        sim.has_signed("acme", "patients", 0, "received globex");
        sim.delete_records("acme", "patients", 1);
        sim.sleep(LONG);
        assert!(sim.is_on_disk("acme", "a-private-matter"));
        sim.waybill("acme", "payload erase --topic patients --key ann --reason asked --yes");
        forgets(sim, "acme", "a-private-matter");
    });
}

#[test]
fn signatures_and_the_end_of_a_transaction_are_archived_when_they_come() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        // The first batch must be settled, or the timing of the archive's rounds would decide what is written again.
        archives(sim, "acme", &["received ", "Countersigned by globex"]);
        sim.kill("globex");
        for value in ["late", "later"] {
            sim.send("acme", "orders", &format!("4711={value}"));
            archives(sim, "acme", &[&format!("{value:?}"), "NOT COUNTERSIGNED"]);
        }
        sim.kill_and_restart(&["acme"]);
        sim.start(&["globex"]);
        archives(sim, "acme", &["\"late\"", "\"later\"", "received ", "globex"]);
        archives(sim, "acme", &["Countersigned by globex: 2 offsets"]);

        let producer = sim.producer("acme", Some("billing"));
        let producer = sim.send_with(producer, "orders", "4712=undecided");
        archives(sim, "acme", &["\"undecided\"", "received "]);
        sim.end_transaction(producer, true).expect("a commit");
        archives(sim, "acme", &["\"undecided\"", "txn-committed"]);

        sim.sleep(LONG);
        let settled = archived(sim, "acme").len();
        sim.commit("globex", "billing", "orders", 2);
        sim.kill_and_restart(&["acme"]);
        sim.sleep(LONG);
        assert_eq!(archived(sim, "acme").len(), settled, "a receipt is written again without news");
    });
}

#[test]
fn a_lazy_reader_archives_only_what_it_has_read_also_long_after() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.two_companies();
        sim.share("acme", "orders", &[crate::common::LAZY, AT_ONCE], &["globex"]);
        sim.send("acme", "orders", "a=read-late");
        sim.sleep(LONG);
        assert_eq!(archived(sim, "globex"), [""; 0]);
        sim.reads("globex", "orders", "0:a=read-late");
        sim.has_signed("acme", "orders", 0, "received globex");
        sim.delete_records("acme", "orders", 1);
        archives(sim, "globex", &["read-late", "received "]);
    });
}

#[test]
fn power_cuts_and_a_restore_leave_no_gap() {
    scenario(|sim| {
        configure(sim, "acme");
        sim.two_companies();
        sim.share("acme", "orders", &[AT_ONCE], &["globex"]);
        for number in 0..6 {
            sim.send("acme", "orders", &format!("k=order-{number}"));
            sim.delete_records("acme", "orders", number + 1);
            sim.sleep(Duration::from_millis(300 * number.unsigned_abs()));
            sim.power_cut("acme");
            sim.start(&["acme"]);
        }
        (0..6).for_each(|number| archives(sim, "acme", &[&format!("order-{number}")]));
        sim.sleep(LONG);

        let with_first = |sim: &mut Sim| archived(sim, "acme").iter().filter(|it| it.contains("order-0")).count();
        let before = with_first(sim);
        sim.send("acme", "orders", "k=in-the-backup");
        sim.back_up("acme");
        sim.restore("acme");
        sim.send("acme", "orders", "k=after-the-restore");
        ["in-the-backup", "after-the-restore"].iter().for_each(|value| archives(sim, "acme", &[value]));
        assert_eq!(with_first(sim), before);
        let closed =
            sim.files("acme.share", "receipts").into_iter().filter(|it| it.extension() == Some("sha256".as_ref()));
        assert_eq!(closed.count(), 1, "the successor closes the lost node's day");
    });
}

#[test]
fn the_other_nodes_keep_sealed_batches_for_an_archive_whose_node_is_down() {
    scenario(|sim| {
        configure(sim, "globex-3");
        sim.configure("globex-3", "receipt.archive.sealed.content", "true");
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("globex");
        sim.share("acme", "orders", &[SEALED, AT_ONCE], &["globex"]);
        sim.send("acme", "orders", "a=first");
        archives(sim, "globex-3", &["\"first\""]);
        sim.kill("globex-3");
        sim.send("acme", "orders", "b=while-it-was-down");
        sim.has_signed("globex", "orders", 1, "received globex");
        sim.delete_topic("acme", "orders");
        sim.sleep(LONG);
        sim.start(&["globex-3"]);
        archives(sim, "globex-3", &["while-it-was-down", "received "]);
        sim.eventually("the payloads go", |sim| {
            holds(sim.metric("globex", REMOVED) + sim.metric("globex-2", REMOVED) > 0.0, "not yet")
        });
    });
}

#[test]
fn a_separate_connector_keeps_batches_for_its_gateways_archive_until_that_is_removed() {
    scenario(|sim| {
        configure(sim, "globex-2");
        sim.core(&["acme", "globex"]);
        sim.separate_connector("globex");
        sim.share("acme", "orders", &[AT_ONCE], &["globex"]);
        sim.send("acme", "orders", "a=first");
        archives(sim, "globex-2", &["\"first\""]);
        let genesis = "globex-2.share/receipts/genesis.json";
        for (offset, value) in [(1, "kept"), (2, "given-up")] {
            fs::rename(genesis, "away").expect("the archive's genesis");
            sim.alert("globex-2", "receipt-archive-paused");
            sim.send("acme", "orders", &format!("a={value}"));
            sim.has_signed("acme", "orders", offset, "received globex");
            sim.delete_records("acme", "orders", offset + 1);
            sim.sleep(LONG);
            assert_eq!(sim.metric("globex", REMOVED), (2 * offset - 2) as f64);
            if value == "kept" {
                fs::rename("away", genesis).expect("the archive's genesis");
                archives(sim, "globex-2", &["\"kept\""]);
            } else {
                sim.configure("globex-2", "receipt.archive.path", "");
                sim.kill_and_restart(&["globex-2"]);
            }
            sim.eventually("the payloads go", |sim| holds(sim.metric("globex", REMOVED) > offset as f64, "not yet"));
        }
    });
}

pub fn configure(sim: &mut Sim, name: &str) {
    sim.configure(name, "receipt.archive.path", &format!("../{name}.share/receipts"));
    sim.configure(name, "receipt.archive.content", "true");
    sim.configure(name, "receipt.archive.interval.ms", "1000");
}

/// What the verifier says of each receipt in a node's archive.
pub fn archived(sim: &mut Sim, name: &str) -> Vec<String> {
    let mut files = sim.files(&format!("{name}.share"), "receipts");
    files.retain(|file| file.extension() == Some("receipt".as_ref()) && !file.to_string_lossy().contains("/.waybill-"));
    let genesis = format!("{name}.share/receipts/genesis.json");
    files.iter().map(|file| sim.offline(&format!("receipt verify {} --genesis {genesis}", file.display()))).collect()
}

/// Waits until one receipt says all of this.
#[track_caller]
pub fn archives(sim: &mut Sim, name: &str, parts: &[&str]) {
    sim.eventually(&format!("{name}'s archive has {parts:?}"), |sim| {
        let all = archived(sim, name);
        holds(all.iter().any(|said| parts.iter().all(|part| said.contains(part))), all)
    });
}
