//! Tests that a removed organisation keeps running alone, and that either side can then erase its own copies.

use crate::common::{ACKS_ALL, BY_NETWORK, GAP, SEALED, assert_has, assert_lacks, forgets, holds, trade};
use crate::own_evidence::{content, export, file_receipt, send_file};
use std::time::Duration;
use waybill_sim::{Batch, Sim, scenario};

const ALONE: &str = "has been removed from the network";

/// globex has received `orders`, has sent `replies`, and has a private topic.
fn partners(sim: &mut Sim) {
    trade(sim, "acme", "globex", "orders");
    trade(sim, "globex", "acme", "replies");
    sim.receipt_says("globex", "orders", 0, "received ");
    sim.create("globex", "notes", &[]);
    sim.send("globex", "notes", "a=before");
}

/// Waits until `/readyz` reports the removal, and nothing else.
#[track_caller]
pub fn is_alone(sim: &mut Sim, name: &str) {
    sim.eventually(&format!("{name} runs on alone"), |sim| {
        let health = sim.get(name, "/readyz");
        holds(health.starts_with("ok") && health.contains(ALONE) && health.lines().count() == 2, health)
    });
}

#[track_caller]
fn proves_the_exchange(sim: &mut Sim, name: &str) {
    for topic in ["orders", "replies"] {
        assert_has(&content(sim, name, topic, "--offset 0"), &["first", "acme", "globex"]);
    }
}

#[test]
fn a_removed_member_goes_on_with_its_private_topics_and_receipts_also_after_a_restart() {
    scenario(|sim| {
        sim.configure("globex", "default.ordering", "network");
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        trade(sim, "globex", "acme", "replies");
        sim.create("globex", "notes", &[("waybill.ordering", "auto")]);
        sim.waybill("globex", "access grant acme new-*");
        sim.waybill("acme", "remove globex");
        for (round, topic) in ["new-1", "new-2"].into_iter().enumerate() {
            is_alone(sim, "globex");
            assert_has(&sim.waybill("globex", "status"), &["globex has been REMOVED from the network"]);
            sim.create("globex", topic, &[]);
            sim.send("globex", topic, "a=alone");
            sim.reads("globex", topic, "0:a=alone");
            sim.send("globex", "notes", &format!("round={round}"));
            sim.commit("globex", "clerks", topic, 1);
            proves_the_exchange(sim, "globex");
            sim.reads("globex", "replies", "0:a=first");
            assert!(sim.try_send("globex", Batch::parse("replies", "b=lost"), ACKS_ALL).is_err());
            assert!(sim.try_fetch("globex", "orders", 0).is_err(), "a consumer still reads the partner's topic");
            sim.refuses("globex", "access grant acme notes", ALONE);
            sim.refuses("globex", "invite initech", ALONE);
            sim.kill_and_restart(&["globex"]);
        }
        sim.reads("globex", "notes", "0:round=0 1:round=1");
        assert_eq!(sim.committed("globex", "clerks", "new-2"), Some(1));
        sim.delete_topic("globex", "new-1");
        sim.sleep(Duration::from_secs(120));
        is_alone(sim, "globex");
        assert_lacks(&sim.waybill("globex", "alerts"), &["member-over-limit"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn three_nodes_of_the_core_that_were_removed_while_they_were_down_go_on_together() {
    scenario(|sim| {
        sim.core_of_four();
        sim.grow_to_three("globex");
        partners(sim);
        let ours = sim.machines_of("globex");
        ours.iter().for_each(|name| sim.stop(name));
        sim.propose("acme", "leave", "globex", &["acme", "notary", "observer"]);
        sim.submit("acme", "");
        // Only one of them hears it from the network.
        sim.start(&["globex"]);
        sim.shows("globex", "/readyz", ALONE);
        ["acme", "notary", "observer"].iter().for_each(|name| sim.stop(name));
        sim.start(&ours);
        for name in &ours {
            is_alone(sim, name);
            proves_the_exchange(sim, name);
        }
        sim.create("globex", "later", &[]);
        sim.is_ordered_by("globex", "later", &ours);
        sim.kill("globex-2");
        sim.send("globex", "later", "a=with-two");
        sim.send("globex", "notes", "b=after");
        sim.erase("globex", "orders", 0);
        sim.start(&["globex-2"]);
        sim.kill_and_restart(&ours);
        sim.reads("globex-2", "later", "0:a=with-two");
        sim.reads("globex-3", "notes", "0:a=before 1:b=after");
        ours.iter().for_each(|name| sim.refuses(name, &export("orders", ""), "or it is erased"));
    });
}

#[test]
fn a_removed_node_is_restored_from_its_backups_again_and_again() {
    scenario(|sim| {
        sim.two_companies();
        partners(sim);
        sim.waybill("acme", "remove globex");
        is_alone(sim, "globex");
        sim.stop("acme");
        sim.commit("globex", "clerks", "notes", 1);
        let mut expected = "0:a=before".to_owned();
        for round in 1..=2 {
            sim.back_up("globex");
            assert_has(&sim.waybill("globex", "restore globex.backup --root globex.root --check"), &["can be read"]);
            sim.restore("globex");
            is_alone(sim, "globex");
            sim.send("globex", "notes", "b=restored");
            expected += &format!(" {}:b=restored", round * (GAP + 1));
            sim.kill_and_restart(&["globex"]);
            sim.reads("globex", "notes", &expected);
            assert_eq!(sim.committed("globex", "clerks", "notes"), Some(GAP + 1), "the group has skipped the gap");
            proves_the_exchange(sim, "globex");
        }
    });
}

#[test]
fn a_backup_from_before_the_removal_is_restored_as_a_node_that_is_alone() {
    scenario(|sim| {
        sim.two_companies();
        partners(sim);
        sim.back_up("globex");
        sim.stop("globex");
        sim.waybill("acme", "remove globex");
        sim.restore("globex");
        // Acme may have erased it since the backup.
        sim.refuses("globex", &export("orders", ""), "restored from a backup");
        sim.waybill("globex", "restore --confirm");
        is_alone(sim, "globex");
        sim.reads("globex", "notes", "0:a=before");
        sim.send("globex", "notes", "b=after");
        proves_the_exchange(sim, "globex");
    });
}

#[test]
fn a_removed_node_that_has_lost_its_journal_recovers() {
    scenario(|sim| {
        sim.two_companies();
        partners(sim);
        sim.waybill("acme", "remove globex");
        is_alone(sim, "globex");
        sim.back_up("globex");
        sim.stop("globex");
        sim.delete("globex", "data/journal");
        sim.recover("globex", "");
        is_alone(sim, "globex");
        sim.reads("globex", "notes", "0:a=before");
        sim.send("globex", "notes", "b=after");
        proves_the_exchange(sim, "globex");
    });
}

#[test]
fn each_side_erases_its_own_copies_of_what_it_received_and_sent() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "globex", "acme", "invoices");
        sim.waybill("globex", "access grant acme invoices --write");
        sim.send("globex", "invoices", "b=secret-of-globex c=neighbour");
        sim.send("acme", "globex.invoices", "d=secret-of-acme e=neighbour");
        sim.send("globex", "invoices", "f=last");
        for name in ["acme", "globex"] {
            [3, 5].iter().for_each(|offset| _ = sim.receipt_says(name, "invoices", *offset, "received "));
            sim.back_up(name);
        }
        sim.refuses("acme", "payload erase --topic invoices --partition 0 --offsets 1 --reason asked", "ask the owner");
        sim.waybill("acme", "remove globex");
        is_alone(sim, "globex");

        for (name, received, (sent, batch)) in [("acme", 1, (3, "3-4")), ("globex", 3, (1, "1-2"))] {
            let erase = |offsets: &str| {
                format!("payload erase --topic invoices --partition 0 --offsets {offsets} --reason asked")
            };
            assert_has(&content(sim, name, "invoices", ""), &["secret-of-globex", "secret-of-acme"]);
            assert_has(&sim.erase(name, "invoices", received), &[&format!("erased at {name} alone")]);
            sim.refuses(name, &erase(&sent.to_string()), &format!("name the offsets {batch}"));
            sim.refuses(name, &erase("99"), "no batch at these offsets");
            sim.waybill(name, &erase(batch));
            sim.waybill(name, &erase(batch));
            assert_eq!(sim.waybill(name, "payload erase --topic invoices --status").matches("asked").count(), 2);
            assert_eq!(sim.read(name, "invoices").as_deref(), Ok("0:a=first 5:f=last"));
            sim.power_cut(name);
            sim.start(&[name]);
            forgets(sim, name, "secret-of");
            sim.reads(name, "invoices", "0:a=first 5:f=last");
            let said = content(sim, name, "invoices", "");
            assert_has(&said, &["first", "last"]);
            assert_lacks(&said, &["secret-of"]);
            assert_has(
                &sim.waybill(name, "payload erase --topic invoices --status"),
                &["1-2", "3-4", "only our own copies"],
            );
            sim.back_up(name);
        }
        sim.restore("globex");
        assert!(!sim.is_on_disk("globex", "secret-of"), "the backup still had them");
        assert_has(&sim.waybill("globex", "payload erase --topic invoices --status"), &["1-2", "3-4"]);
        assert_has(&sim.waybill("globex", "payload lost"), &["nothing"]);
    });
}

#[test]
fn a_removed_partners_file_is_proved_and_then_erased_whole() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("globex", "scans", &[("waybill.content", "files")], &["acme"]);
        ["secret.pdf", "other.pdf"].iter().for_each(|name| send_file(sim, "globex", "scans", name));
        sim.says("acme", "file ls globex.scans", "other.pdf");
        sim.sleep(Duration::from_secs(2));
        sim.waybill("acme", "remove globex");
        is_alone(sim, "globex");
        for name in ["acme", "globex"] {
            assert_has(&file_receipt(sim, name, "globex.scans", "secret.pdf"), &["checked "]);
            sim.erase(name, "globex.scans", 0);
            forgets(sim, name, "secret.pdf");
            sim.refuses(name, "file receipt globex.scans secret.pdf -o f.receipt", "there is no such file");
            assert_has(&file_receipt(sim, name, "globex.scans", "other.pdf"), &["checked "]);
        }
        assert_lacks(&sim.says("acme", "file ls globex.scans", "other.pdf"), &["secret.pdf"]);
    });
}

#[test]
fn an_erasure_goes_on_the_ledger_where_that_outlives_the_removal() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "notary", "observer", "initech"]);
        sim.share("globex", "invoices", &[BY_NETWORK, SEALED], &["acme", "notary"]);
        sim.waybill("globex", "access grant acme invoices --write");
        sim.send("globex", "invoices", "a=of-globex");
        sim.send("acme", "invoices", "b=of-acme");
        sim.reads("notary", "invoices", "0:a=of-globex 1:b=of-acme");
        sim.has_signed("acme", "invoices", 0, "received acme");
        sim.propose("acme", "leave", "globex", &["acme", "notary", "observer"]);
        sim.submit("acme", "");
        is_alone(sim, "globex");
        assert_has(&content(sim, "acme", "invoices", "--offset 0"), &["of-globex"]);
        assert_lacks(&sim.erase("acme", "invoices", 1), &["alone"]);
        assert_has(&sim.erase("acme", "invoices", 0), &["erased at acme alone"]);
        sim.reads("acme", "invoices", "");
        sim.reads("notary", "invoices", "0:a=of-globex");
    });
}
