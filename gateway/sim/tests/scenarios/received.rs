//! Tests that received batches are on the organisation's other nodes and in its backups, and outlive their sender.

use crate::common::{BY_NETWORK, BY_OWNER, COMPACTED_AT_ONCE, LAZY, SEALED};
use crate::common::{assert_has, assert_lacks, forgets, holds, is_healthy, trade};
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

const ON_RECEIPT: (&str, &str) = ("waybill.sealing", "key-on-receipt");
const SIBLINGS: [&str; 2] = ["acme-2", "acme-3"];
/// Longer than a node takes to copy or pull anything that it is going to.
const A_WHILE: Duration = Duration::from_secs(30);

#[test]
fn a_removed_suppliers_records_and_receipts_come_back_from_the_backup() {
    scenario(|sim| {
        sim.two_companies();
        let topics = [("invoices", &[][..]), ("sealed", &[SEALED]), ("on-receipt", &[ON_RECEIPT]), ("lazy", &[LAZY])];
        for (topic, settings) in topics {
            supply(sim, topic, settings, "a=amount-due");
        }
        sim.create("acme", "inbound", &[]);
        sim.waybill("acme", "access grant globex inbound --write");
        sim.send("globex", "inbound", "a=amount-due");
        sim.has_signed("acme", "inbound", 0, "received acme");
        sim.receipt_says("acme", "invoices", 0, "Countersigned by acme");
        remove_globex(sim);
        sim.back_up("acme");
        assert!(!sim.is_on_disk("acme.backup", "amount-due"));

        let said = sim.restore("acme");
        assert_has(&said, &["5 of the backup's batches were received from partners", "restore --confirm"]);
        assert_lacks(&said, &["LOST"]);
        sim.shows("acme", "/readyz", "may withhold the partners' batches");
        assert_eq!(sim.try_fetch("acme", "globex.invoices", 0).unwrap_or_default(), 0);
        assert!(sim.try_waybill("acme", &export("globex.invoices")).result().is_err());
        sim.reads("acme", "inbound", "0:a=amount-due");

        sim.waybill("acme", "restore --confirm");
        for (topic, _) in topics {
            sim.reads("acme", &format!("globex.{topic}"), "0:a=amount-due");
        }
        sim.waybill("acme", &export("globex.invoices"));
        let verified = sim.offline("receipt verify r.receipt --genesis genesis.json");
        assert_has(&verified, &["by globex", "Countersigned by acme"]);
        assert_has(&String::from_utf8_lossy(&std::fs::read("r.receipt").expect("a receipt")), &["amount-due"]);
        assert_has(&sim.waybill("acme", "payload lost"), &["nothing is lost"]);

        // The successor's own backup is as good.
        sim.kill_and_restart(&["acme"]);
        sim.back_up("acme");
        sim.restore("acme");
        sim.waybill("acme", "restore --confirm");
        sim.reads("acme", "globex.sealed", "0:a=amount-due");
    });
}

#[test]
fn restored_batches_wait_for_their_ledger_and_those_erased_meanwhile_are_never_served() {
    scenario(|sim| {
        sim.two_companies();
        supply(sim, "invoices", &[BY_OWNER], "a=erased-later");
        sim.send("globex", "invoices", "b=kept");
        sim.has_signed("acme", "invoices", 1, "received acme");
        sim.back_up("acme");
        sim.erase("globex", "invoices", 0);
        sim.has_signed("globex", "invoices", 0, "destroyed acme");
        sim.stop("globex");
        sim.delete("globex", "data/outbox");

        sim.lose_disk("acme");
        sim.try_restore("acme", "--without globex --wait 5").result().expect("the restore");
        sim.start(&["acme"]);
        sim.shows("acme", "/readyz", "invoices, partition 0");
        sim.sleep(A_WHILE);
        assert_eq!(sim.try_fetch("acme", "globex.invoices", 0).unwrap_or_default(), 0);

        sim.start(&["globex"]);
        sim.eventually("acme has caught up", |sim| {
            let read = sim.read("acme", "globex.invoices").unwrap_or_default();
            assert_lacks(&read, &["erased-later"]);
            holds(read == "1:b=kept", read)
        });
        forgets(sim, "acme", "erased-later");
    });
}

#[test]
fn an_absent_suppliers_records_are_served_after_a_confirmation_unless_a_backup_run_has_removed_them() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.two_companies();
        supply(sim, "invoices", &[BY_OWNER], "a=erased-whole");
        supply(sim, "prices", &COMPACTED_AT_ONCE, "tea=1 rye=2");
        sim.send("globex", "invoices", "b=erased-alone c=kept");
        sim.has_signed("acme", "invoices", 1, "received acme");
        sim.back_up("acme");
        sim.send("globex", "prices", "tea=3");
        sim.reads("acme", "globex.prices", "1:rye=2 2:tea=3");
        sim.has_signed("acme", "globex.prices", 2, "received acme");
        for offset in [0, 1] {
            sim.erase("globex", "invoices", offset);
            sim.has_signed("acme", "invoices", offset, "destroyed acme");
        }
        sim.back_up("acme");
        sim.kill("globex");

        sim.lose_disk("acme");
        let said = sim.try_restore("acme", "--without globex --wait 5").result().expect("the restore");
        assert_has(&said, &["3 of the backup's batches were received"]);
        assert_lacks(&said, &["Left out", "LOST"]);
        assert!(!sim.is_on_disk("acme", "erased-"));
        sim.start(&["acme"]);
        sim.waybill("acme", "restore --confirm");
        sim.reads("acme", "globex.invoices", "2:c=kept");
        sim.reads("acme", "globex.prices", "1:rye=2 2:tea=3");
    });
}

#[test]
fn a_former_readers_backup_keeps_what_it_has_received_and_loses_what_is_erased() {
    scenario(|sim| {
        sim.two_companies();
        supply(sim, "invoices", &[], "a=erased-later");
        sim.send("globex", "invoices", "b=still-ours");
        sim.has_signed("acme", "invoices", 1, "received acme");
        sim.back_up("acme");
        sim.revoke("globex", "acme", "invoices");
        sim.erase("globex", "invoices", 0);
        forgets(sim, "acme", "erased-later");
        sim.back_up("acme");
        sim.kill("globex");

        sim.lose_disk("acme");
        let said = sim.try_restore("acme", "--without globex --wait 5").result().expect("the restore");
        assert_has(&said, &["1 of the backup's batches was received"]);
        assert!(sim.is_on_disk("acme", "still-ours") && !sim.is_on_disk("acme", "erased-later"));
    });
}

#[test]
fn a_first_backup_after_a_revocation_and_a_restart_has_what_was_received_and_sent() {
    scenario(|sim| {
        sim.two_companies();
        exchange_on_topics_of_globex(sim);
        ["invoices", "inbound"].iter().for_each(|topic| sim.revoke("globex", "acme", topic));
        // The second start finds nothing that the global ledger has yet to copy.
        for _ in 0..2 {
            sim.sleep(A_WHILE);
            sim.stop("acme");
            sim.start(&["acme"]);
        }
        sim.back_up("acme");
        assert_has(&sim.offline("restore acme.backup --root acme.root --check"), &["3 batches"]);

        sim.restore("acme");
        sim.waybill("acme", "restore --confirm");
        exports(sim, "globex.invoices", "still-ours");
        exports(sim, "globex.inbound", "our-order");

        // The successor has these ledgers in its archive.
        sim.sleep(A_WHILE);
        sim.stop("acme");
        sim.start(&["acme"]);
        sim.waybill("acme", "backup second.backup");
        assert_has(&sim.offline("restore second.backup --root acme.root --check"), &["3 batches"]);
    });
}

#[test]
fn a_backup_has_a_batch_that_was_pulled_or_signed_for_a_moment_before() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("globex", "invoices", &[BY_OWNER], &["acme"]);
        for offset in 0..4 {
            let value = format!("amount-{offset}");
            sim.send("globex", "invoices", &format!("a={value}"));
            if offset % 2 == 0 {
                // In steps far shorter than the time for which signatures are gathered.
                let is_pulled = (0..1000).any(|_| {
                    sim.sleep(Duration::from_millis(10));
                    sim.is_on_disk("acme", &value)
                });
                assert!(is_pulled);
            } else {
                sim.has_signed("acme", "globex.invoices", offset, "received acme");
            }
            sim.back_up("acme");
            let checked = sim.offline("restore acme.backup --root acme.root --check");
            assert_has(&checked, &[&format!("{} batch", offset + 1)]);
        }
    });
}

#[test]
fn revoked_topics_with_received_batches_are_backed_up_as_far_as_their_owners_budget_goes() {
    scenario(|sim| {
        sim.two_companies();
        let revoke = |sim: &mut Sim, topic: &str| {
            sim.revoke("globex", "acme", topic);
            sim.sleep(A_WHILE);
        };
        let check = "restore acme.backup --root acme.root --check";
        sim.waybill("acme", "partner limit globex --partitions 1");
        supply(sim, "invoices", &[BY_OWNER], "a=amount-due");
        revoke(sim, "invoices");
        sim.share("globex", "empty", &[BY_OWNER], &["acme"]);
        sim.reads("acme", "globex.empty", "");
        revoke(sim, "empty");
        sim.back_up("acme");
        assert_has(&sim.offline(check), &["1 batch"]);

        supply(sim, "reminders", &[BY_OWNER], "b=overdue");
        revoke(sim, "reminders");
        sim.refuses("acme", "backup acme.backup", "check its owner's budget of partitions");
        sim.waybill("acme", "partner limit globex --partitions 2");
        sim.sleep(A_WHILE);
        sim.back_up("acme");
        assert_has(&sim.offline(check), &["2 batches"]);
    });
}

#[test]
fn a_removed_organisations_backup_after_a_restart_loses_only_the_batch_that_it_erases() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        for (offset, record) in [(0, "a=erased-later"), (1, "b=still-ours")] {
            sim.send("acme", "orders", record);
            sim.has_signed("globex", "acme.orders", offset, "received globex");
        }
        sim.waybill("acme", "remove globex");
        crate::removed::is_alone(sim, "globex");
        sim.sleep(A_WHILE);
        sim.stop("globex");
        sim.start(&["globex"]);
        let check = "restore globex.backup --root globex.root --check";
        sim.back_up("globex");
        assert_has(&sim.try_waybill("globex", check).result().unwrap_or_else(|said| said), &["2 batches, and"]);

        sim.erase("globex", "orders", 0);
        forgets(sim, "globex", "erased-later");
        sim.back_up("globex");
        sim.stop("globex");
        sim.delete("globex", "data/inbox");
        sim.recover("globex", "");
        assert!(sim.is_on_disk("globex", "still-ours") && !sim.is_on_disk("globex", "erased-later"));
    });
}

#[test]
fn what_a_backup_leaves_out_is_reported_as_lost_and_can_be_given_up() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "inbound", &[]);
        sim.waybill("acme", "access grant globex inbound --write");
        sim.send("globex", "inbound", "a=theirs");
        sim.send("acme", "inbound", "b=ours");
        sim.has_signed("acme", "inbound", 0, "received acme");
        remove_globex(sim);
        sim.back_up("acme");
        sim.waybill("acme", "backup acme.backup --without-received");

        assert_has(&sim.restore("acme"), &["inbound, partition 0: 1 received batch within offsets 0 to 0 is LOST"]);
        assert!(!sim.is_on_disk("acme", "theirs"));
        sim.says("acme", "payload lost", "received, and lost");
        sim.shows("acme", "/readyz", "1 batch that this organisation has sent or received is lost");
        assert_eq!(sim.alert("acme", "lost-payload")["topic"], "inbound");
        assert_eq!(sim.try_fetch("acme", "inbound", 0).unwrap_or_default(), 0, "a consumer skips it unasked");
        sim.alert_lasts("acme", "lost-payload");

        assert_has(&sim.waybill("acme", "payload lost --skip --topic inbound"), &["1 lost batch"]);
        sim.alert_ends("acme", "lost-payload");
        sim.reads("acme", "inbound", "1:b=ours");
        sim.kill_and_restart(&["acme"]);
        sim.reads("acme", "inbound", "1:b=ours");
        sim.says("acme", "payload lost", "nothing is lost");
    });
}

#[test]
fn a_lost_inbox_is_reported_until_the_sender_has_filled_it_again() {
    scenario(|sim| {
        sim.two_companies();
        supply(sim, "invoices", &[], "a=amount-due");
        sim.stop_all();
        sim.delete("acme", "data/inbox");
        sim.start(&["acme"]);
        sim.says("acme", "payload lost", "received, and only their sender may have them");
        sim.start(&["globex"]);
        sim.says("acme", "payload lost", "nothing is lost");
        assert!(sim.is_on_disk("acme", "amount-due"));
    });
}

#[test]
fn recover_takes_lost_batches_from_the_backup_and_aborted_ones_stay_hidden() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("globex", "invoices", &[SEALED], &["acme"]);
        let mut producer = sim.producer("globex", Some("till"));
        for (record, commits) in [("a=aborted", false), ("b=committed", true)] {
            producer = sim.send_with(producer, "invoices", record);
            producer = sim.end_transaction(producer, commits).expect("the transaction's end");
        }
        sim.reads("acme", "globex.invoices", "2:b=committed");
        sim.has_signed("acme", "globex.invoices", 2, "received acme");
        sim.back_up("acme");
        remove_globex(sim);
        sim.stop("acme");
        ["data/inbox", "data/data-keys"].iter().for_each(|dir| sim.delete("acme", dir));
        sim.start(&["acme"]);
        sim.says("acme", "payload lost", "received, and lost");

        sim.stop("acme");
        assert_has(&sim.recover("acme", ""), &["that the backup has"]);
        sim.reads("acme", "globex.invoices", "2:b=committed");
        sim.says("acme", "payload lost", "nothing is lost");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn nodes_that_join_after_a_suppliers_removal_fill_up_from_the_first() {
    scenario(|sim| {
        sim.two_companies();
        let topics = [("invoices", &[][..]), ("sealed", &[SEALED]), ("on-receipt", &[ON_RECEIPT]), ("lazy", &[LAZY])];
        for (topic, settings) in topics {
            supply(sim, topic, settings, &format!("a=due-{topic}"));
        }
        remove_globex(sim);
        sim.grow_to_three("acme");
        for name in SIBLINGS {
            sim.eventually("all are copied", |sim| {
                let copied = sim.metric(name, "waybill_connector_copied_payloads_total");
                holds(copied == topics.len() as f64, copied)
            });
        }
        sim.wait_for_system_replicas("acme", 3);
        sim.sleep(A_WHILE);
        sim.replace("acme");
        sim.kill("acme-2");
        for name in ["acme", "acme-3"] {
            for (topic, _) in topics {
                sim.reads(name, &format!("globex.{topic}"), &format!("0:a=due-{topic}"));
            }
            assert!(!sim.is_on_disk(name, "due-sealed"));
        }
        sim.eventually("a receipt is exported", |sim| sim.try_waybill("acme", &export("globex.invoices")).result());
    });
}

/// A node says what it has only after its pending writes have ended, but it serves a copy at once.
#[test]
fn a_backup_gets_a_batch_that_its_node_lacks_from_siblings_whose_writes_hang() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        supply(sim, "offers", &[LAZY], "a=was-read");
        for name in sim.machines_of("acme") {
            stores(sim, name, "was-read");
        }
        sim.send("globex", "offers", "b=read-later");
        sim.sleep(A_WHILE);
        sim.stop("acme");
        sim.delete("acme", "data/inbox");
        for name in SIBLINGS {
            sim.slow_down_disk(name, Duration::from_secs(600));
            sim.try_fetch(name, "globex.offers", 1).expect("the second batch");
        }
        sim.start(&["acme"]);
        sim.sleep(A_WHILE);
        assert!(!sim.is_on_disk("acme", "was-read"));

        sim.back_up("acme");
        assert!(sim.is_on_disk("acme", "was-read"));
        SIBLINGS.iter().for_each(|name| sim.kill(name));
    });
}

#[test]
fn siblings_copy_what_one_node_has_read_of_a_lazy_topic_and_nothing_else() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        supply(sim, "offers", &[LAZY], "a=was-read");
        sim.send("globex", "offers", "b=never-read");
        for name in sim.machines_of("acme") {
            stores(sim, name, "was-read");
        }
        sim.sleep(A_WHILE);
        assert!(sim.machines_of("acme").iter().all(|name| !sim.is_on_disk(name, "never-read")));
        assert_lacks(&sim.get("globex", "/v1/receipts/offers/0/1"), &["\nreceived acme\n"]);

        sim.erase("globex", "offers", 0);
        sim.has_signed("globex", "offers", 0, "destroyed acme");
        assert!(sim.machines_of("acme").iter().all(|name| !sim.is_on_disk(name, "was-read")));
    });
}

#[test]
fn a_new_node_copies_what_was_received_whatever_the_budget_and_signs_for_no_more() {
    scenario(|sim| {
        sim.two_companies();
        supply(sim, "invoices", &[], "a=within-budget");
        sim.waybill("acme", "partner limit globex --bytes 1");
        sim.sleep(A_WHILE);
        sim.send("globex", "invoices", "b=beyond-budget");
        sim.alert("acme", "over-budget");
        sim.grow_to_three("acme");
        SIBLINGS.iter().for_each(|name| stores(sim, name, "within-budget"));
        sim.sleep(A_WHILE);
        assert!(sim.machines_of("acme").iter().all(|name| !sim.is_on_disk(name, "beyond-budget")));
        assert_lacks(&sim.get("globex", "/v1/receipts/invoices/0/1"), &["\nreceived acme\n"]);
    });
}

#[test]
fn siblings_copy_without_a_grant() {
    scenario(|sim| {
        sim.two_companies();
        supply(sim, "invoices", &[], "a=erased-later");
        sim.send("globex", "invoices", "b=still-ours");
        sim.has_signed("acme", "invoices", 1, "received acme");
        sim.revoke("globex", "acme", "invoices");
        sim.grow_to_three("acme");
        SIBLINGS.iter().for_each(|name| stores(sim, name, "still-ours"));

        sim.erase("globex", "invoices", 0);
        sim.machines_of("acme").iter().for_each(|name| forgets(sim, name, "erased-later"));
        sim.sleep(A_WHILE);
        assert!(sim.machines_of("acme").iter().all(|name| !sim.is_on_disk(name, "erased-later")), "it is copied back");
    });
}

/// An honest sender leaves the same state behind if it revokes the grant between the reader's signature and the key.
#[test]
fn a_batch_whose_key_never_came_is_lost_only_once_no_sibling_has_its_payload() {
    scenario(|sim| {
        sim.make_corruptible(&["globex"]);
        sim.core_of_four();
        sim.misbehave("globex", "withhold-keys");
        // A former reader reports losses only while it follows the ledger, which its first node does as a replica.
        sim.share("globex", "invoices", &[ON_RECEIPT, BY_NETWORK], &["acme"]);
        sim.send("globex", "invoices", "a=amount-due");
        sim.has_signed("globex", "invoices", 0, "received acme");
        sim.revoke("globex", "acme", "invoices");
        sim.grow_to_three("acme");
        sim.sleep(A_WHILE);
        assert_eq!(sim.metric("acme-2", "waybill_connector_copied_payloads_total"), 1.0);

        sim.stop("acme");
        sim.delete("acme", "data/inbox");
        sim.start(&["acme"]);
        sim.sleep(A_WHILE);
        assert_lacks(&format!("{:?}", sim.alerts("acme")), &["lost-payload"]);
        assert_has(&sim.waybill("acme", "payload lost"), &["nothing is lost"]);
        assert_eq!(sim.metric("acme", "waybill_connector_copied_payloads_total"), 1.0);

        for name in ["acme", "acme-2", "acme-3"] {
            sim.stop(name);
            sim.delete(name, "data/inbox");
        }
        sim.start(&["acme", "acme-2", "acme-3"]);
        sim.says("acme", "payload lost", "received, and lost");
    });
}

#[test]
fn a_new_node_says_that_it_lacks_a_revoked_topic_until_it_has_that() {
    scenario(|sim| {
        sim.found("acme");
        sim.join("globex", Joining::AsMember);
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        sim.send("acme", "orders", "a=still-ours");
        sim.has_signed("globex", "acme.orders", 0, "received globex");
        sim.revoke("acme", "globex", "orders");
        sim.add_node("globex-2");
        let mut was_lacking = false;
        let mut statements = 0;
        sim.eventually("the record is found", |sim| {
            statements += 1;
            let line = format!("statement --partner acme --month 2027-01 -o statement-{statements}");
            let statement = sim.waybill("globex-2", &line);
            assert_has(&statement, &["acme.orders"]);
            was_lacking |= statement.contains("not here");
            let found = sim.try_waybill("globex-2", "find acme.orders --key a").result()?;
            assert_has(&found, &["still-ours"]);
            Ok(())
        });
        assert!(was_lacking, "the node has caught up too soon for this test");
    });
}

#[test]
fn a_node_that_was_away_during_a_compaction_gets_the_rewritten_batch_from_a_sibling() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.two_companies();
        sim.grow_to_three("acme");
        supply(sim, "prices", &COMPACTED_AT_ONCE, "tea=1 rye=2");
        stores(sim, "acme-3", "rye");
        sim.stop("acme-3");
        sim.send("globex", "prices", "tea=3");
        for name in ["acme", "acme-2"] {
            sim.reads(name, "globex.prices", "1:rye=2 2:tea=3");
        }
        sim.has_signed("acme", "globex.prices", 2, "received acme");
        sim.sleep(A_WHILE);
        sim.kill("globex");
        sim.start(&["acme-3"]);
        sim.reads("acme-3", "globex.prices", "1:rye=2 2:tea=3");
    });
}

#[test]
fn a_batch_that_was_rewritten_during_a_decline_is_pulled_again_afterwards() {
    scenario(|sim| {
        sim.two_companies();
        supply(sim, "invoices", &[], "a=erased-alone b=still-ours");
        sim.sleep(A_WHILE);
        sim.waybill("acme", "partner decline globex --topic invoices");
        sim.sleep(A_WHILE);
        sim.erase("globex", "invoices", 0);
        forgets(sim, "acme", "still-ours");
        sim.back_up("acme");
        sim.waybill("acme", "partner accept globex --topic invoices");
        stores(sim, "acme", "still-ours");
        sim.back_up("acme");
        assert_has(&sim.restore("acme"), &["1 of the backup's batches was received"]);
    });
}

#[test]
fn a_node_with_the_only_copy_of_a_received_batch_is_not_removed() {
    scenario(|sim| {
        sim.two_companies();
        sim.add_node("acme-2");
        sim.stop("acme-2");
        supply(sim, "invoices", &[], "a=amount-due");
        sim.refuses("acme", "remove acme 1", "1 batch of the organisation");
    });
}

#[test]
fn a_separate_connector_serves_and_backs_up_what_was_received() {
    scenario(|sim| {
        sim.core_of_four();
        sim.separate_connector("acme");
        sim.share("globex", "invoices", &[SEALED], &["acme"]);
        sim.send("globex", "invoices", "a=amount-due");
        sim.has_signed("globex", "invoices", 0, "received acme");
        sim.reads("acme-2", "invoices", "0:a=amount-due");
        sim.stop("globex");
        sim.kill_and_restart(&["acme", "acme-2"]);
        sim.reads("acme-2", "invoices", "0:a=amount-due");
        // A restored connector's directory has only `connector.toml`.
        std::fs::remove_file("acme/node.toml").expect("the node's former configuration");
        sim.back_up("acme");
        assert_has(&sim.offline("restore acme.backup --root acme.root --check"), &["1 batch"]);
    });
}

#[test]
fn remove_says_what_has_not_been_pulled_in_either_direction() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        supply(sim, "offers", &[LAZY], "a=read");
        sim.says("acme", "remove globex --check", "No batch between acme and globex is known to wait for a pull.");
        ["b=2", "c=3"].iter().for_each(|record| sim.send("globex", "offers", record));
        sim.says("acme", "remove globex --check", "2 from globex to acme");
        sim.stop("globex");
        sim.send("acme", "orders", "b=2");

        let unpulled = [
            "offers, partition 0: 2 from globex to acme, within offsets 1 to 2",
            "orders, partition 0: 1 from acme to globex, within offsets 1 to 1",
        ];
        assert_has(&sim.waybill("acme", "remove globex --check"), &unpulled);
        assert_has(&sim.waybill("acme", "remove globex"), &unpulled);
        sim.refuses("acme", "remove globex --check", "there is no organisation globex");
        is_healthy(sim, "acme");
    });
}

/// globex sends a first batch to a new topic of its own. acme reads it, and signs for it.
#[track_caller]
fn supply(sim: &mut Sim, topic: &str, settings: &[(&str, &str)], records: &str) {
    sim.share("globex", topic, settings, &["acme"]);
    sim.send("globex", topic, records);
    let expected = records.split(' ').enumerate().map(|(offset, record)| format!("{offset}:{record}"));
    sim.reads("acme", &format!("globex.{topic}"), &Vec::from_iter(expected).join(" "));
    sim.has_signed("acme", &format!("globex.{topic}"), 0, "received acme");
}

/// acme receives two batches on `invoices`, and sends one to `inbound`, which it may not read.
#[track_caller]
fn exchange_on_topics_of_globex(sim: &mut Sim) {
    supply(sim, "invoices", &[BY_OWNER], "a=amount-due");
    sim.send("globex", "invoices", "b=still-ours");
    sim.has_signed("acme", "invoices", 1, "received acme");
    sim.create("globex", "inbound", &[BY_OWNER]);
    sim.waybill("globex", "access grant acme inbound --write");
    sim.send("acme", "globex.inbound", "c=our-order");
    sim.receipt_says("acme", "globex.inbound", 0, "received ");
}

#[track_caller]
fn exports(sim: &mut Sim, topic: &str, text: &str) {
    sim.eventually(&format!("acme exports {text}"), |sim| {
        sim.try_waybill("acme", &export(topic)).result()?;
        let receipt = String::from_utf8_lossy(&std::fs::read("r.receipt").expect("a receipt")).into_owned();
        holds(receipt.contains(text), receipt)
    });
}

#[track_caller]
fn remove_globex(sim: &mut Sim) {
    sim.stop("globex");
    sim.waybill("acme", "remove globex");
    sim.retire("globex");
}

#[track_caller]
fn stores(sim: &mut Sim, name: &str, text: &str) {
    sim.eventually(&format!("{name} has a copy of {text}"), |sim| holds(sim.is_on_disk(name, text), "it has none"));
}

fn export(topic: &str) -> String {
    format!("receipt export --topic {topic} --with-content -o r.receipt")
}
