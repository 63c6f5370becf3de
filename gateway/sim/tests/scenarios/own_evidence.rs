//! Tests that an organisation can export the content of what it has sent or signed for, whatever its partner does
//! later.

use crate::common::{BY_NETWORK, BY_OWNER, LAZY, SEALED, SHORT_LIVED, assert_has, assert_lacks, holds, trade};
use std::time::Duration;
use waybill_sim::{Sim, scenario};

const FILES: (&str, &str) = ("waybill.content", "files");

/// What the verifier says of a receipt with content of partition 0, as one node exports it now.
#[track_caller]
pub fn content(sim: &mut Sim, name: &str, topic: &str, offsets: &str) -> String {
    sim.waybill(name, &export(topic, offsets));
    sim.offline("receipt explain r.receipt --genesis genesis.json")
}

pub fn export(topic: &str, offsets: &str) -> String {
    format!("receipt export --topic {topic} --partition 0 {offsets} --with-content -o r.receipt")
}

/// Sends a file called `name` with the text `CONTENT OF name`, and waits until its readers have signed for it.
#[track_caller]
pub fn send_file(sim: &mut Sim, sender: &str, topic: &str, name: &str) {
    std::fs::write(name, format!("CONTENT OF {name}")).expect("a file of the run");
    sim.waybill(sender, &format!("file send {topic} {name} --wait"));
}

/// What the verifier says of a file's receipt, after comparing it with the original.
#[track_caller]
pub fn file_receipt(sim: &mut Sim, name: &str, topic: &str, file: &str) -> String {
    sim.waybill(name, &format!("file receipt {topic} {file} -o f.receipt"));
    sim.offline(&format!("receipt verify f.receipt --genesis genesis.json --file {file}"))
}

#[test]
fn a_revoked_member_exports_what_it_signed_for_also_after_a_restart_and_nothing_else() {
    scenario(|sim| {
        sim.two_companies();
        for (topic, settings) in [("orders", &[LAZY][..]), ("sealed", &[LAZY, SEALED])] {
            sim.share("acme", topic, settings, &["globex"]);
            sim.send("acme", topic, "4711=forty-bolts");
            sim.reads("globex", topic, "0:4711=forty-bolts");
            sim.send("acme", topic, "4712=never-pulled");
            sim.receipt_says("globex", topic, 0, "received ");
            sim.receipt_says("globex", topic, 1, "sent ");
        }
        sim.share("acme", "drawings", &[FILES, SEALED], &["globex"]);
        send_file(sim, "acme", "drawings", "plan.pdf");
        sim.eventually("globex has its signature", |sim| {
            holds(file_receipt(sim, "globex", "drawings", "plan.pdf").contains("checked "), "not yet")
        });
        ["orders", "sealed", "drawings"].iter().for_each(|topic| sim.revoke("acme", "globex", topic));

        for _ in ["before a restart", "and after it"] {
            for topic in ["orders", "acme.sealed"] {
                let said = content(sim, "globex", topic, "");
                assert_has(&said, &["forty-bolts"]);
                assert_lacks(&said, &["never-pulled"]);
                sim.refuses("globex", &export(topic, "--offset 1"), "acme does not let globex read it");
                assert!(sim.try_fetch("globex", topic, 0).is_err(), "a consumer still reads {topic}");
            }
            sim.receipt_says("globex", "orders", 0, "received ");
            assert_has(&file_receipt(sim, "globex", "drawings", "plan.pdf"), &["checked "]);
            sim.waybill("globex", "file get drawings plan.pdf --own-copy -o copies/");
            assert_eq!(std::fs::read("copies/plan.pdf").expect("a copy"), b"CONTENT OF plan.pdf");
            std::fs::remove_file("copies/plan.pdf").expect("a file of the run");
            sim.refuses("globex", "file get drawings other.pdf --own-copy -o other.pdf", "neither sent nor signed");
            sim.refuses("globex", "file receipt drawings other.pdf -o f.receipt", "there is no such file");
            sim.kill_and_restart(&["globex"]);
        }
        assert!(!sim.is_on_disk("globex", "never-pulled"));
        assert_lacks(&sim.receipt_says("acme", "orders", 1, "sent "), &["retrieved ", "refused "]);
    });
}

#[test]
fn a_hold_stops_pulls_and_consumers_but_not_exports() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[LAZY], &["globex"]);
        sim.send("acme", "orders", "a=signed-for");
        sim.reads("globex", "orders", "0:a=signed-for");
        sim.send("acme", "orders", "b=never-pulled");
        sim.receipt_says("globex", "orders", 0, "received ");
        sim.receipt_says("globex", "orders", 1, "sent ");
        sim.waybill("acme", "hold place globex --topic orders --reason dispute");
        sim.eventually("consumers stop", |sim| holds(sim.try_fetch("globex", "orders", 0).is_err(), "they read"));
        assert_has(&content(sim, "globex", "orders", ""), &["signed-for"]);
        sim.refuses("globex", &export("orders", "--offset 1"), "acme has placed a hold on globex's pulls");
    });
}

#[test]
fn a_supplier_that_may_only_write_proves_its_own_batches_and_no_others() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "invoices", &[SEALED]);
        sim.waybill("acme", "access grant globex invoices --write");
        sim.send("acme", "invoices", "a=of-the-owner");
        sim.send("globex", "invoices", "4711=ninety-euros");
        sim.receipt_says("globex", "invoices", 1, "received ");
        let said = content(sim, "globex", "invoices", "");
        assert_has(&said, &["ninety-euros"]);
        assert_lacks(&said, &["of-the-owner"]);
        sim.revoke("acme", "globex", "invoices");
        sim.kill_and_restart(&["globex"]);
        assert_has(&content(sim, "globex", "invoices", "--offset 1"), &["ninety-euros"]);
    });
}

#[test]
fn a_deleted_topic_is_exported_by_name_with_content_until_that_is_removed() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[("file.delete.delay.ms", "120000")], &["globex"]);
        sim.send("acme", "orders", "4711=forty-bolts");
        sim.receipt_says("globex", "orders", 0, "received ");
        sim.receipt_says("globex", "orders", 0, "Countersigned by globex");
        // The archive is flushed by then.
        sim.sleep(Duration::from_secs(31));
        sim.revoke("acme", "globex", "orders");
        sim.delete_topic("acme", "orders");
        assert_has(&content(sim, "acme", "orders", ""), &["forty-bolts"]);
        // The owner tries to hide it behind an empty topic.
        sim.create("acme", "orders", &[BY_NETWORK]);
        sim.kill_and_restart(&["globex"]);
        assert_has(&content(sim, "globex", "orders", ""), &["forty-bolts"]);
        assert_has(&sim.get("globex", "/ui/receipt?former=1"), &["Former topics", ">orders<"]);
        assert_has(&sim.get("globex", "/ui/receipt?topic=orders&partition=0&offset=0"), &["Verified"]);

        sim.sleep(Duration::from_secs(125));
        sim.refuses("globex", &export("orders", ""), "the topic is deleted");
        assert_has(&sim.receipt_says("globex", "orders", 0, "received "), &["Countersigned by globex"]);
    });
}

#[test]
fn an_erasure_after_the_revocation_wins_even_over_copies_that_are_kept() {
    scenario(|sim| {
        sim.configure("globex", "payload.keep.erased", "a court order");
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", "b=top-secret c=neighbour");
        sim.receipt_says("globex", "orders", 1, "received ");
        sim.revoke("acme", "globex", "orders");
        sim.kill_and_restart(&["globex"]);
        assert_has(&content(sim, "globex", "orders", ""), &["top-secret"]);
        sim.erase("acme", "orders", 1);
        sim.eventually("the export lacks it", |sim| {
            holds(!content(sim, "globex", "orders", "").contains("top-secret"), "it has it")
        });
        sim.stop("acme");
        sim.stop("globex");
        sim.start(&["globex"]);
        assert!(sim.is_on_disk("globex", "top-secret"));
        let said = content(sim, "globex", "orders", "");
        assert_has(&said, &["first"]);
        assert_lacks(&said, &["top-secret"]);
    });
}

#[test]
fn the_neighbours_of_an_erased_record_outlast_a_revocation_and_a_restart() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", "b=top-secret c=neighbour d=erased-later");
        sim.receipt_says("globex", "orders", 1, "received ");
        sim.erase("acme", "orders", 1);
        sim.has_signed("globex", "orders", 1, "destroyed globex");
        sim.revoke("acme", "globex", "orders");
        sim.kill_and_restart(&["globex"]);
        sim.sleep(Duration::from_secs(20));
        let said = content(sim, "globex", "orders", "");
        assert_has(&said, &["\"neighbour\""]);
        assert!(!sim.is_on_disk("globex", "top-secret"));

        sim.erase("acme", "orders", 3);
        sim.eventually("the rewritten batch goes too", |sim| {
            holds(!sim.is_on_disk("globex", "erased-later"), "it is there")
        });
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn any_own_node_exports_after_a_revocation_also_through_a_separate_connector() {
    scenario(|sim| {
        sim.core_of_four();
        sim.separate_connector("globex");
        sim.grow_to_three("notary");
        sim.share("acme", "orders", &[BY_NETWORK, SEALED], &["globex", "notary"]);
        sim.send("acme", "orders", "4711=forty-bolts");
        sim.has_signed("globex-2", "orders", 0, "received globex");
        for name in sim.machines_of("notary") {
            sim.has_signed(name, "orders", 0, "received notary");
        }
        sim.waybill("acme", "access revoke globex orders");
        sim.revoke("acme", "notary", "orders");
        sim.stop("acme");
        sim.kill_and_restart(&["globex-2"]);
        for name in ["globex-2", "notary", "notary-2", "notary-3"] {
            assert!(sim.try_fetch(name, "orders", 0).is_err(), "a consumer still reads at {name}");
            assert_has(&content(sim, name, "orders", ""), &["forty-bolts"]);
        }
        sim.refuses("observer", &export("acme.orders", ""), "acme does not let observer read it");
    });
}

#[test]
fn receipts_stay_countersigned_when_the_ledger_is_cut() {
    scenario(|sim| {
        sim.configure("*", "ledger.retention", "10s");
        sim.configure("acme", "log.retention.check.interval.ms", "1000");
        sim.two_companies();
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        sim.send("acme", "orders", "4711=forty-bolts");
        sim.receipt_says("globex", "orders", 0, "received ");
        sim.sleep(Duration::from_secs(5));
        let witnessed = |sim: &mut Sim, name| {
            let said = sim.receipt_says(name, "orders", 0, "Countersigned by globex");
            said.lines().find(|line| line.contains("Countersigned by")).map(str::to_owned)
        };
        let before = witnessed(sim, "globex");
        sim.alter("acme", "orders", &SHORT_LIVED).expect("new settings");
        for round in 0..3 {
            sim.send("acme", "orders", &format!("later={round}"));
            sim.sleep(Duration::from_secs(15));
        }
        for name in ["acme", "globex"] {
            sim.counts(name, "waybill_ledger_cut_blocks_total");
            sim.kill_and_restart(&[name]);
            assert_eq!(witnessed(sim, name), before, "at {name}");
        }
    });
}

#[test]
fn a_successor_exports_the_receipts_behind_its_backups_cut() {
    scenario(|sim| {
        sim.configure("acme", "ledger.retention", "10s");
        sim.configure("acme", "log.retention.check.interval.ms", "1000");
        sim.two_companies();
        sim.share("acme", "orders", &SHORT_LIVED, &["globex"]);
        for (offset, records) in (0..).zip(["a=1", "b=2"]) {
            sim.send("acme", "orders", records);
            sim.has_signed("acme", "orders", offset, "received globex");
        }
        sim.counts("acme", "waybill_ledger_cut_blocks_total");
        sim.sleep(Duration::from_secs(15));
        sim.back_up("acme");
        sim.restore("acme");
        sim.receipt_says("acme", "orders", 1, "by globex");
        sim.send("acme", "orders", "c=3");
        sim.receipt_says("acme", "orders", 2_000_000_002, "by globex");
    });
}

#[test]
fn a_search_of_a_deleted_topic_that_the_backup_does_not_know_is_incomplete() {
    scenario(|sim| {
        sim.two_companies();
        sim.back_up("acme");
        trade(sim, "acme", "globex", "orders");
        sim.delete_topic("acme", "orders");
        sim.sleep(Duration::from_secs(60));
        sim.restore("acme");
        sim.refuses("acme", "find orders --key a", "is incomplete");
    });
}
