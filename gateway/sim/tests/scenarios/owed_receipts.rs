//! Tests that a record which a consumer got always gets its receipt and reaches the archive.
//!
//! That must hold whatever the owner does while the reader is offline. Conversely, nothing may be signed for without a
//! stored copy.

use crate::common::{BY_NETWORK, COMPACTED_AT_ONCE, LAZY, SEALED, assert_has, assert_lacks, forgets, holds, trade};
use crate::deferring::defer_a_delivery;
use crate::own_evidence::{file_receipt, send_file};
use crate::receipt_archive::{archived, archives, configure};
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

/// The value of the record that globex gets in [`defer_a_delivery`], at offset 2.
pub const VALUE: &str = "a-private-matter";
pub const AT_ONCE: (&str, &str) = ("file.delete.delay.ms", "0");
pub const PARTIES_ONLY: (&str, &str) = ("waybill.visibility", "parties");
/// Long enough for a returning node to hear of erasures, and for its archive to make several rounds.
pub const SETTLED: Duration = Duration::from_secs(15);

#[test]
fn a_reader_that_is_revoked_while_it_is_down_still_signs_and_both_sides_can_prove_it() {
    scenario(|sim| {
        while_globex_is_down(sim, &[], |sim| sim.revoke("acme", "globex", "orders"));
        for name in ["acme", "globex"] {
            sim.has_signed(name, "acme.orders", 2, "received globex");
        }
        archives(sim, "globex", &[VALUE, "received "]);
        assert_eq!(kinds_of_alerts(sim, "acme"), [""; 0]);
        assert_eq!(kinds_of_alerts(sim, "globex"), [""; 0]);

        // The late signature has an incarnation of its own, which must not shut out the reader's replica.
        sim.grant("acme", "globex", "orders");
        sim.send("acme", "orders", "d=after-the-new-grant");
        sim.has_signed("acme", "orders", 3, "received globex");
    });
}

#[test]
fn a_former_reader_of_a_topic_for_its_parties_signs_and_archives_but_learns_nothing_new() {
    scenario(|sim| {
        while_globex_is_down(sim, &[PARTIES_ONLY, AT_ONCE], |sim| {
            sim.revoke("acme", "globex", "orders");
            sim.send("acme", "orders", "d=after-the-revocation");
            sim.delete_records("acme", "orders", 3);
        });
        sim.has_signed("acme", "orders", 2, "received globex");
        archives(sim, "globex", &[VALUE]);
        assert_eq!(sim.waybill("globex", "audit --topic acme.orders --json").lines().count(), 3);
    });
}

#[test]
fn a_record_that_is_erased_while_its_reader_is_down_is_signed_for_and_not_archived() {
    scenario(|sim| {
        while_globex_is_down(sim, &[], |sim| drop(sim.erase("acme", "orders", 2)));
        sim.has_signed("acme", "orders", 2, "received globex");
        sim.has_signed("acme", "orders", 2, "destroyed globex");
        sim.sleep(SETTLED);
        assert_lacks(&archived(sim, "globex").concat(), &[VALUE]);
        assert!(!sim.is_on_disk("globex", VALUE));
    });
}

#[test]
fn a_record_that_expires_while_its_reader_is_down_is_signed_for_and_archived() {
    scenario(|sim| {
        while_globex_is_down(sim, &[AT_ONCE], |sim| sim.delete_records("acme", "orders", 3));
        sim.has_signed("acme", "orders", 2, "received globex");
        archives(sim, "globex", &[VALUE]);
        assert_eq!(kinds_of_alerts(sim, "globex"), [""; 0]);
    });
}

#[test]
fn a_receipt_for_a_topic_that_is_deleted_meanwhile_ends_with_an_alert_and_its_record_is_archived() {
    scenario(|sim| {
        while_globex_is_down(sim, &[AT_ONCE], |sim| sim.delete_topic("acme", "orders"));
        assert_has(
            &sim.alert("globex", "receipt-lost").to_string(),
            &["the topic is deleted", "2-2", "\"owner\":\"acme\""],
        );
        archives(sim, "globex", &[VALUE]);
        forgets_payloads(sim, "globex");
    });
}

#[test]
fn a_returning_archive_leaves_out_what_was_erased_before_its_topic_was_deleted() {
    scenario(|sim| {
        while_globex_is_down(sim, &[AT_ONCE], |sim| {
            sim.erase("acme", "orders", 2);
            sim.delete_records("acme", "orders", 3);
            sim.delete_topic("acme", "orders");
        });
        sim.alert("globex", "receipt-lost");
        forgets_payloads(sim, "globex");
        sim.sleep(SETTLED);
        assert_lacks(&archived(sim, "globex").concat(), &[VALUE]);
    });
}

#[test]
fn a_returning_archive_waits_for_a_partner_that_may_know_of_an_erasure() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.mount", "../globex.share");
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", &format!("b={VALUE}"));
        sim.has_signed("globex", "orders", 1, "received globex");
        sim.stop("globex");
        sim.erase("acme", "orders", 1);
        sim.stop("acme");

        sim.configure("globex", "receipt.archive.mount", "");
        sim.spawn("globex");
        sim.sleep(2 * SETTLED);
        sim.start(&["acme"]);
        archives(sim, "globex", &["\"first\""]);
        assert_lacks(&archived(sim, "globex").concat(), &[VALUE]);
    });
}

#[test]
fn a_member_signs_through_the_core_after_another_member_has_revoked_it() {
    scenario(|sim| {
        sim.two_companies();
        sim.join("initech", Joining::AsMember);
        sim.says("globex", "partner accept initech", "initech");
        read_and_lose_power(sim, "initech", &[LAZY]);
        sim.revoke("initech", "globex", "orders");
        sim.start(&["globex"]);
        for name in ["initech", "globex"] {
            sim.has_signed(name, "initech.orders", 0, "received globex");
        }
    });
}

#[test]
fn a_former_reader_signs_on_a_topic_that_four_other_organisations_sequence() {
    scenario(|sim| {
        sim.core(&["acme", "initech", "notary", "observer"]);
        sim.join("globex", Joining::BehindFirewall);
        read_and_lose_power(sim, "acme", &[LAZY, BY_NETWORK]);
        sim.revoke("acme", "globex", "orders");
        sim.kill("notary");
        sim.start(&["globex"]);
        for name in ["acme", "globex"] {
            sim.has_signed(name, "acme.orders", 0, "received globex");
        }
    });
}

#[test]
fn a_hidden_member_signs_for_a_sealed_batch_after_a_power_cut_and_a_revocation() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.sealed.content", "true");
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        read_and_lose_power(sim, "acme", &[LAZY, SEALED]);
        sim.revoke("acme", "globex", "orders");
        sim.start(&["globex"]);
        sim.has_signed("acme", "orders", 0, "received globex");
        archives(sim, "globex", &[VALUE]);
    });
}

#[test]
fn an_archive_takes_what_another_node_had_stored_unsigned_when_the_topic_was_deleted() {
    scenario(|sim| {
        configure(sim, "globex-3");
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("globex");
        sim.share("acme", "orders", &[LAZY, AT_ONCE], &["globex"]);
        sim.send("acme", "orders", &format!("a={VALUE}"));
        let reader = sim.eventually("a node of globex serves the record", |sim| {
            let serves = |name: &&str| sim.try_fetch(name, "acme.orders", 0).is_ok_and(|bytes| bytes > 0);
            ["globex", "globex-2"].into_iter().find(serves).ok_or("neither does".into())
        });
        lose_power_unheard(sim, reader);
        sim.delete_topic("acme", "orders");
        sim.sleep(SETTLED);
        sim.start(&[reader]);
        sim.alert(reader, "receipt-lost");
        archives(sim, "globex-3", &[VALUE]);
    });
}

#[test]
fn an_archive_takes_a_backlog_that_expires_just_after_a_new_grant() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.interval.ms", "10000");
        sim.two_companies();
        sim.share("acme", "orders", &[AT_ONCE], &["globex"]);
        sim.send("acme", "orders", "a=first");
        archives(sim, "globex", &["\"first\""]);
        sim.revoke("acme", "globex", "orders");
        sim.send("acme", "orders", &format!("b={VALUE}"));
        sim.sleep(4 * SETTLED);
        sim.grant("acme", "globex", "orders");
        sim.reads("globex", "acme.orders", &format!("0:a=first 1:b={VALUE}"));
        sim.delete_records("acme", "orders", 2);
        archives(sim, "globex", &[VALUE]);
        assert_eq!(kinds_of_alerts(sim, "globex"), [""; 0]);
    });
}

#[test]
fn an_archive_takes_an_unsigned_backlog_that_expires_just_after_a_new_grant() {
    scenario(|sim| {
        read_backlog_between_two_rounds(sim, Some("withhold-receipts"));
        sim.delete_records("acme", "orders", 2);
        archives(sim, "globex", &[VALUE]);
    });
}

#[test]
fn an_archive_takes_a_backlog_that_is_granted_and_revoked_again_between_two_rounds() {
    let withholding = Some("withhold-receipts");
    for (misdeed, restarts) in [(None, false), (withholding, false), (withholding, true)] {
        scenario(move |sim| {
            read_backlog_between_two_rounds(sim, misdeed);
            sim.delete_records("acme", "orders", 2);
            sim.revoke("acme", "globex", "orders");
            if restarts {
                sim.kill_and_restart(&["globex"]);
            }
            archives(sim, "globex", &[VALUE]);
            forgets_payloads(sim, "globex");
        });
    }
}

#[test]
fn a_new_grant_does_not_make_the_archive_miss_the_content_of_an_unsigned_batch() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.interval.ms", "5000");
        sim.make_corruptible(&["globex"]);
        sim.two_companies();
        sim.share("acme", "orders", &[LAZY], &["globex"]);
        sim.send("acme", "orders", &format!("a={VALUE}"));
        // This keeps the batch unsigned for as long as a slow ledger would.
        sim.misbehave("globex", "withhold-receipts");
        fetch(sim, "globex", "acme.orders");
        // A round writes five seconds after its mark. One of the revocations covers a mark, and is lifted before that.
        for _ in 0..2 {
            sim.revoke("acme", "globex", "orders");
            sim.sleep(Duration::from_secs(4));
            sim.grant("acme", "globex", "orders");
            sim.sleep(Duration::from_secs(8));
        }
        sim.misbehave("globex", "");
        sim.kill_and_restart(&["globex"]);
        archives(sim, "globex", &[VALUE]);
        assert_lacks(&kinds_of_alerts(sim, "globex").concat(), &["receipt-archive-incomplete"]);
    });
}

#[test]
fn an_archive_takes_a_rewrite_that_arrives_only_after_a_new_grant() {
    scenario(|sim| {
        configure(sim, "globex");
        sim.configure("globex", "receipt.archive.mount", "../globex.share");
        sim.two_companies();
        sim.share("acme", "orders", &[], &["globex"]);
        sim.send("acme", "orders", &format!("a=erased b={VALUE}"));
        sim.has_signed("globex", "acme.orders", 1, "received globex");
        sim.revoke("acme", "globex", "orders");
        sim.erase("acme", "orders", 0);
        sim.configure("globex", "receipt.archive.mount", "");
        sim.kill_and_restart(&["globex"]);
        sim.sleep(2 * SETTLED);
        assert_lacks(&archived(sim, "globex").concat(), &[VALUE]);
        sim.grant("acme", "globex", "orders");
        sim.reads("globex", "acme.orders", &format!("1:b={VALUE}"));
        archives(sim, "globex", &[VALUE]);
    });
}

#[test]
fn a_backup_has_a_stored_batch_whose_receipt_is_still_owed() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[LAZY], &["globex"]);
        sim.send("acme", "orders", &format!("a={VALUE}"));
        fetch(sim, "globex", "acme.orders");
        sim.kill("acme");
        sim.back_up("globex");
        sim.kill("globex");
        sim.start(&["acme"]);
        assert_lacks(&sim.get("acme", "/v1/receipts/orders/0/0"), &["received globex"]);
        sim.restore("globex");
        assert!(sim.is_on_disk("globex", VALUE));
        sim.has_signed("acme", "orders", 0, "received globex");
    });
}

/// The sender would say that the earlier key is gone, and that alone removes the copy.
#[test]
fn a_sealed_copy_whose_key_never_came_does_not_hide_its_rewrite_while_the_sender_is_down() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.make_corruptible(&["acme"]);
        sim.core(&["acme", "globex"]);
        sim.grow_to_three("globex");
        sim.share("acme", "prices", &[SEALED, AT_ONCE], &["globex"]);
        sim.misbehave("acme", "delay-keys");
        sim.send("acme", "prices", "tea=superseded rye=untouched");
        let keyless = sim.eventually("a node has the batch without its key", |sim| {
            let has_pulled = |name: &&str| sim.metric(name, "waybill_connector_kept_payloads_total") > 0.0;
            ["globex", "globex-2", "globex-3"].into_iter().find(has_pulled).ok_or("none has".into())
        });
        sim.stop(keyless);

        sim.misbehave("acme", "");
        sim.send("acme", "prices", "tea=2");
        sim.alter("acme", "prices", &COMPACTED_AT_ONCE).expect("new settings");
        sim.sleep(2 * SETTLED);
        sim.stop("acme");
        sim.start(&[keyless]);
        sim.reads(keyless, "acme.prices", "1:rye=untouched 2:tea=2");
    });
}

#[test]
fn a_record_keeps_its_receivers_signature_when_compaction_removes_its_neighbour() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.two_companies();
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        sim.send("acme", "prices", "tea=superseded rye=untouched");
        sim.has_signed("acme", "prices", 1, "received globex");
        sim.send("acme", "prices", "tea=2");
        sim.reads("globex", "prices", "1:rye=untouched 2:tea=2");
        sim.has_signed("acme", "prices", 1, "rechecked globex");
    });
}

#[test]
fn a_file_that_a_client_reads_beyond_the_budget_is_signed_for_only_once_it_is_stored() {
    scenario(|sim| {
        sim.two_companies();
        sim.grant("acme", "globex", "scans");
        send_file(sim, "acme", "scans", "first");

        sim.waybill("globex", "partner limit acme --bytes 1");
        std::fs::write("second", VALUE).expect("a file of the run");
        sim.waybill("acme", "file send scans second");
        sim.eventually("globex serves the file", |sim| {
            sim.try_waybill("globex", "file get acme.scans second -o copy").result()
        });
        assert_has(&sim.alert("globex", "over-budget").to_string(), &["is not signed for"]);
        sim.sleep(SETTLED);
        assert!(!sim.is_on_disk("globex", VALUE));
        assert_lacks(&file_receipt(sim, "acme", "scans", "second"), &["checked ", "received "]);

        sim.waybill("globex", "partner limit acme --bytes 1000000");
        sim.eventually("globex signs", |sim| {
            let said = file_receipt(sim, "acme", "scans", "second");
            holds(said.contains("checked "), said)
        });
        assert!(sim.is_on_disk("globex", VALUE));
    });
}

#[test]
fn an_erasure_just_after_a_read_finds_the_copy_that_is_signed_for() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        for offset in 3..6 {
            sim.send("acme", "orders", "d=short-lived");
            assert!(sim.try_fetch("globex", "orders", offset).is_ok_and(|bytes| bytes > 0));
            sim.erase("acme", "orders", offset);
            sim.has_signed("acme", "orders", offset, "received globex");
            forgets(sim, "globex", "short-lived");
        }
    });
}

/// globex, which has an archive, is killed while its receipt for offset 2 is deferred. It returns after the owner has
/// acted.
fn while_globex_is_down(sim: &mut Sim, settings: &[(&str, &str)], act: impl FnOnce(&mut Sim)) {
    configure(sim, "globex");
    sim.two_companies();
    let flows = defer_a_delivery(sim, settings);
    sim.kill("globex");
    let [at_acme, _] = flows;
    at_acme.end(sim);
    assert_lacks(&sim.get("acme", "/v1/receipts/orders/0/2"), &["received globex"]);
    assert_lacks(&archived(sim, "globex").concat(), &[VALUE]);
    act(sim);
    sim.sleep(Duration::from_secs(5));
    sim.start(&["globex"]);
}

/// globex's archive passes offset 1 during a revocation. Long before its next round, globex gets a new grant and reads
/// that record. With the misdeed `withhold-receipts`, the record stays unsigned, as it would behind a slow ledger.
fn read_backlog_between_two_rounds(sim: &mut Sim, misdeed: Option<&str>) {
    configure(sim, "globex");
    sim.configure("globex", "receipt.archive.interval.ms", "30000");
    sim.make_corruptible(&["globex"]);
    sim.core(&["acme", "globex"]);
    sim.share("acme", "orders", &[AT_ONCE], &["globex"]);
    sim.send("acme", "orders", "a=first");
    sim.has_signed("acme", "orders", 0, "received globex");
    sim.revoke("acme", "globex", "orders");
    sim.send("acme", "orders", &format!("b={VALUE}"));
    sim.sleep(SETTLED);
    // The round after a start ends within a few seconds.
    sim.kill_and_restart(&["globex"]);
    sim.sleep(Duration::from_secs(10));
    archives(sim, "globex", &["\"first\""]);
    if let Some(misdeed) = misdeed {
        sim.misbehave("globex", misdeed);
    }
    sim.grant("acme", "globex", "orders");
    sim.reads("globex", "acme.orders", &format!("0:a=first 1:b={VALUE}"));
    sim.sleep(Duration::from_secs(2));
}

/// globex reads the first record of a new topic `orders`, and loses its power before the receipt has reached the owner.
fn read_and_lose_power(sim: &mut Sim, owner: &str, settings: &[(&str, &str)]) {
    sim.share(owner, "orders", settings, &["globex"]);
    sim.send(owner, "orders", &format!("a={VALUE}"));
    fetch(sim, "globex", &format!("{owner}.orders"));
    lose_power_unheard(sim, "globex");
    assert_lacks(&sim.get(owner, "/v1/receipts/orders/0/0"), &["received globex"]);
}

fn fetch(sim: &mut Sim, name: &str, topic: &str) {
    sim.eventually("the record is served", |sim| {
        let fetched = sim.try_fetch(name, topic, 0);
        holds(fetched.as_ref().is_ok_and(|bytes| *bytes > 0), fetched)
    });
}

/// The machine runs for longer than a crash may cost, and nothing that it sends arrives.
fn lose_power_unheard(sim: &mut Sim, name: &str) {
    sim.cut_off(&[name]);
    sim.sleep(Duration::from_millis(400));
    sim.power_cut(name);
    sim.heal();
}

fn forgets_payloads(sim: &mut Sim, name: &str) {
    sim.counts(name, "waybill_connector_removed_payloads_total");
}

fn kinds_of_alerts(sim: &mut Sim, name: &str) -> Vec<String> {
    sim.alerts(name).iter().map(|alert| alert["kind"].to_string()).collect()
}
