//! Tests restoring a founder while a member that knows more than the backup is offline.

use std::time::Duration;

use crate::common::{GAP, LAZY, SEALED, assert_has, assert_lacks, forgets, holds, is_healthy, kept_records, trade};
use waybill_sim::{Joining, Sim, scenario};

#[test]
fn a_member_that_has_signed_nothing_follows_unasked_and_the_lost_revocation_stays_in_force() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.grant("acme", "globex", "secret-*");
        sim.back_up("acme");
        sim.revoke("acme", "globex", "secret-*");
        sim.grant("acme", "globex", "other");
        sim.sleep(Duration::from_secs(2));
        restore_without(sim, "globex");
        assert_has(&sim.waybill("acme", "access"), &["secret"]);

        sim.spawn("globex");
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", &format!("0:a=first {}:b=2", GAP + 1));
        ["acme", "globex"].iter().for_each(|name| assert_lacks(&sim.waybill(name, "access"), &["secret", "other"]));
        sim.alert("globex", "longer-history");
        sim.kill_and_restart(&["globex"]);
        trade(sim, "globex", "acme", "replies");
    });
}

#[test]
fn a_member_that_has_signed_for_records_keeps_them_and_follows_only_after_its_own_recover() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[SEALED], &["globex"]);
        ["a=1", "b=a-private-matter"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.has_signed("acme", "orders", 1, "received globex");
        sim.back_up("acme");
        sim.erase("acme", "orders", 1);
        sim.send("acme", "orders", "c=only-at-globex");
        sim.reads("globex", "orders", "0:a=1 2:c=only-at-globex");
        sim.has_signed("globex", "orders", 2, "received globex");
        restore_without(sim, "globex");
        sim.send("acme", "orders", "d=4");

        sim.start(&["globex"]);
        sim.shows("globex", "/readyz", "with offsets 2 to 2");
        let after = format!("0:a=1 {}:d=4", GAP + 2);
        sim.reads("acme", "orders", &after);
        sim.sleep(Duration::from_secs(20));
        assert_has(&sim.waybill("globex", "recover"), &["with offsets 2 to 2", "Nothing was changed"]);
        sim.receipt_says("globex", "orders", 2, "by acme");

        sim.waybill("globex", "recover --yes");
        sim.reads("globex", "orders", &after);
        sim.receipt_says("globex", "orders", GAP + 2, "Countersigned by globex");
        assert_has(&kept_records(sim, "globex"), &["only-at-globex"]);
        let receipt = sim
            .files("globex", "data/branches")
            .into_iter()
            .find(|file| file.ends_with("2-2.receipt"))
            .expect("a receipt");
        sim.offline(&format!("receipt verify {} --genesis genesis.json", receipt.display()));
        sim.kill_and_restart(&["globex"]);
        is_healthy(sim, "globex");

        sim.erase("acme", "orders", 2);
        forgets(sim, "globex", "only-at-globex");
    });
}

#[test]
fn a_successor_that_is_off_while_its_follower_leaves_a_branch_hears_of_its_erasure_later() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.waybill("acme", "access grant globex orders --write");
        sim.sleep(Duration::from_secs(3));
        sim.back_up("acme");

        sim.send("globex", "orders", "b=from-globex");
        sim.erase("acme", "orders", 0);
        sim.reads("globex", "orders", "1:b=from-globex");
        sim.sleep(Duration::from_secs(2));
        restore_without(sim, "globex");
        sim.reads("acme", "orders", "0:a=first");

        sim.spawn("globex");
        sim.says("globex", "recover", "orders, partition 0");
        sim.kill("acme");
        sim.waybill("globex", "recover --yes");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "c=3");
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "orders", &format!("{}:c=3", GAP + 1)));
        assert_has(&kept_records(sim, "globex"), &["from-globex"]);
    });
}

#[test]
fn a_lost_erasure_is_confirmed_although_its_record_was_deleted_meanwhile() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.has_signed("acme", "orders", 0, "received globex");
        sim.back_up("acme");
        sim.erase("acme", "orders", 0);
        sim.has_signed("globex", "orders", 0, "destroyed globex");
        restore_without(sim, "globex");
        sim.delete_records("acme", "orders", 1);

        sim.spawn("globex");
        sim.says("globex", "recover", "orders, partition 0");
        sim.waybill("globex", "recover --yes");
        sim.has_signed("acme", "orders", 0, "destroyed acme");
        sim.has_signed("acme", "orders", 0, "destroyed globex");
    });
}

#[test]
fn a_rewrite_from_a_branch_does_not_outlast_the_erasure_of_its_records() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.send("acme", "orders", "b=erased-first c=erased-later d=neighbour");
        sim.has_signed("acme", "orders", 1, "received globex");
        sim.back_up("acme");
        sim.erase("acme", "orders", 1);
        sim.has_signed("globex", "orders", 1, "destroyed globex");
        restore_without(sim, "globex");

        sim.spawn("globex");
        sim.says("globex", "recover", "orders, partition 0");
        sim.waybill("globex", "recover --yes");
        sim.has_signed("acme", "orders", 1, "destroyed globex");
        sim.erase("acme", "orders", 2);
        sim.eventually("globex has destroyed it", |sim| {
            holds(!sim.is_on_disk("globex", "erased-later"), "it is on its disk")
        });
        sim.reads("globex", "orders", "0:a=first 3:d=neighbour");
    });
}

#[test]
fn a_member_that_joined_after_the_backup_gets_back_in_with_its_topics() {
    scenario(|sim| {
        sim.found("acme");
        sim.back_up("acme");
        sim.join("globex", Joining::BehindFirewall);
        sim.share("globex", "replies", &[], &["acme"]);
        sim.send("globex", "replies", "a=1");
        sim.has_signed("globex", "replies", 0, "received acme");
        trade(sim, "acme", "globex", "orders");
        restore_without(sim, "globex");

        sim.spawn("globex");
        sim.says("globex", "recover", "orders, partition 0");
        sim.waybill("globex", "recover --yes");
        sim.says("acme", "status", "globex grants us");
        sim.waybill("acme", "partner accept globex");
        sim.send("globex", "replies", "b=2");
        sim.reads("acme", "globex.replies", "0:a=1 1:b=2");
        assert_has(&kept_records(sim, "globex"), &["first"]);
        trade(sim, "acme", "globex", "orders");
    });
}

#[test]
fn a_member_whose_backup_has_the_branch_can_be_restored() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.back_up("acme");
        sim.grant("acme", "globex", "other");
        sim.sleep(Duration::from_secs(2));
        sim.back_up("globex");
        restore_without(sim, "globex");
        sim.restore("globex");
        // Both nodes were lost, so an erasure of the batch in globex's backup may be on no ledger any more.
        sim.shows("globex", "/readyz", "may withhold the partners' batches");
        sim.waybill("globex", "restore --confirm");
        sim.reads("globex", "orders", "0:a=first");
    });
}

#[test]
fn a_drill_changes_nothing_and_a_group_that_has_read_everything_has_no_lag_for_the_gap() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        assert_has(&sim.waybill("acme", "status"), &["would cost all of", "knows of no backup"]);
        sim.refuses("acme", "backup s3:/bucket", "two slashes");
        sim.back_up("acme");
        assert_has(&sim.waybill("acme", "status"), &["newer than the last backup", "is 0 minutes old"]);
        assert_has(&sim.offline("restore acme.backup --root acme.root --check"), &["1 batch", "Nothing was changed"]);
        sim.copy("acme.backup", "damaged");
        sim.flip_bit("damaged", "pieces", 100);
        sim.try_offline("restore damaged --root acme.root --check").expect_refusal("is damaged");
        sim.commit("globex", "done", "orders", 1);
        sim.commit("globex", "behind", "orders", 0);

        sim.restore("acme");
        sim.eventually("the group is after the gap", |sim| {
            let offset = sim.committed("globex", "done", "orders");
            holds(offset == Some(GAP + 1), offset)
        });
        assert_eq!(sim.committed("globex", "behind", "orders"), Some(0));
    });
}

#[test]
fn a_second_restore_from_one_backup_waits_for_the_member_that_knows_the_first() {
    scenario(|sim| {
        lose_the_successor_too(sim);
        sim.refuses(
            "acme",
            "recover --yes --root acme.root --backup acme.backup --wait 20",
            "globex may have a newer copy",
        );
        sim.spawn("globex");
        assert_has(&sim.recover("acme", "--backup acme.backup --dismiss-all"), &["all members are waited for"]);
        sim.send("acme", "orders", "c=3");
        let all = format!("0:a=first {}:b=from-the-first {}:c=3", GAP + 1, 2 * GAP + 2);
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "orders", &all));
    });
}

#[test]
fn a_member_that_a_second_restore_has_left_out_keeps_the_first_as_a_branch() {
    scenario(|sim| {
        lose_the_successor_too(sim);
        assert_has(&sim.recover("acme", "--backup acme.backup --without globex"), &["globex was not waited for"]);
        sim.waybill("acme", "recover --yes");
        sim.send("acme", "orders", "c=3");
        sim.spawn("globex");
        sim.says("globex", "recover --yes", "orders, partition 0: ");
        sim.reads("globex", "orders", &format!("0:a=first {}:c=3", GAP + 70_000_001));
        assert_has(&kept_records(sim, "globex"), &["from-the-first"]);
        sim.alert("globex", "longer-history");
    });
}

#[test]
fn each_restore_from_one_backup_skips_the_offsets_of_those_before_it() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.back_up("acme");
        for gap in [GAP, GAP + 70_000_000, GAP + 105_000_000] {
            sim.lose_disk("acme");
            sim.recover("acme", "--backup acme.backup --dismiss-all");
            sim.send("acme", "notes", "b=2");
            sim.reads("acme", "notes", &format!("0:a=1 {}:b=2", gap + 1));
        }
    });
}

/// Leaves globex stopped, and acme with its first backup and a copy of the root that is as old.
fn lose_the_successor_too(sim: &mut Sim) {
    sim.two_companies();
    trade(sim, "acme", "globex", "orders");
    sim.back_up("acme");
    sim.copy("acme.root", "old.root");
    sim.restore("acme");
    sim.send("acme", "orders", "b=from-the-first");
    sim.has_signed("globex", "orders", GAP + 1, "received globex");
    sim.stop("globex");
    sim.lose_disk("acme");
    sim.copy("old.root", "acme.root");
}

#[test]
fn a_takeover_that_understates_what_was_certified_does_not_roll_a_member_back() {
    scenario(|sim| {
        hear_false_takeover(sim, "understate-takeover");
        assert_has(&sim.waybill("globex", "recover"), &["orders, partition 0", "Nothing was changed"]);
        sim.has_signed("globex", "orders", 0, "received globex");
    });
}

#[test]
fn a_takeover_that_names_another_partition_is_ignored() {
    scenario(|sim| {
        hear_false_takeover(sim, "misdirect-takeover");
        assert_lacks(&sim.waybill("globex", "recover --yes"), &["replies"]);
        sim.send("globex", "replies", "b=2");
        sim.reads("globex", "replies", "0:a=first 1:b=2");

        // The true takeover drops nothing that globex has signed.
        sim.misbehave("acme", "");
        sim.send("acme", "orders", "c=3");
        sim.reads("globex", "orders", &format!("0:a=first {}:c=3", GAP + 1));
    });
}

/// Globex has signed for a record that is in acme's backup, and not for a later one. It must not leave its branch for
/// acme's lie.
fn hear_false_takeover(sim: &mut Sim, misdeed: &str) {
    sim.make_corruptible(&["acme"]);
    sim.two_companies();
    trade(sim, "globex", "acme", "replies");
    sim.share("acme", "orders", &[LAZY], &["globex"]);
    sim.send("acme", "orders", "a=first");
    sim.reads("globex", "orders", "0:a=first");
    sim.has_signed("acme", "orders", 0, "received globex");
    sim.sleep(Duration::from_secs(5));
    sim.back_up("acme");
    sim.send("acme", "orders", "b=never-pulled");
    sim.receipt_says("globex", "orders", 1, "by acme");
    restore_without(sim, "globex");

    sim.misbehave("acme", misdeed);
    sim.start(&["globex"]);
    sim.counts("acme", "waybill_misdeeds_total");
    sim.sleep(Duration::from_secs(20));
    assert_lacks(&sim.log("globex"), &["a branch is kept in files"]);
}

fn restore_without(sim: &mut Sim, member: &str) {
    sim.stop(member);
    sim.lose_disk("acme");
    sim.recover("acme", "--backup acme.backup");
    sim.waybill("acme", "recover --yes");
}
