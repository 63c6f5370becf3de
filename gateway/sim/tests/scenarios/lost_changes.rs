//! Tests that the buyer's old backup costs its suppliers nothing, and reopens no grant unseen.
//!
//! Acme is the buyer, and the only organisation of the core. The others are its suppliers.

use std::time::Duration;

use crate::common::{GAP, assert_has, assert_lacks, forgets, holds, is_healthy, kept_records};
use waybill_sim::{Batch, Joining, Protocol, Reset, Sim, scenario};

const SHORT_RETENTION: (&str, &str) = ("retention.ms", "20000");
const NO_RETENTION: (&str, &str) = ("retention.ms", "-1");

#[test]
fn a_hidden_supplier_keeps_all_that_it_has_decided_since_the_buyers_backup() {
    scenario(|sim| {
        hub(sim, true);
        decide_after_backup(sim);
        assert_has(&restore_buyer(sim), &["doomed, partition 0: NOT taken over: its owner globex is connected"]);
        assert_lacks(&sim.says("globex", "recover", "published again"), &["can no longer read"]);
        sim.send("globex", "created-shared", "c=before-following");
        follow(sim, "globex");
        has_all_its_decisions(sim, "0:a=first 1:c=before-following");
    });
}

/// The deletion waits for a quorum, and then reaches a system ledger that has never heard of the topic.
#[test]
fn a_deletion_that_waits_while_the_supplier_follows_the_takeover_is_carried_out() {
    scenario(|sim| {
        hub(sim, true);
        sim.back_up("acme");
        sim.share("globex", "late", &[], &["acme"]);
        sim.send("globex", "late", "a=first");
        sim.reads("acme", "globex.late", "0:a=first");
        restore_buyer(sim);
        sim.says("globex", "recover", "published again");
        sim.begin_deleting_topic("globex", "late");
        sim.sleep(Duration::from_secs(3));
        follow(sim, "globex");
        sim.eventually("the topic is deleted", |sim| {
            let topics = sim.topics("globex").join(" ");
            holds(!topics.contains("late"), topics)
        });
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn so_does_a_supplier_that_was_off_whether_members_are_hidden_or_not() {
    for is_hidden in [true, false] {
        scenario(move |sim| {
            hub(sim, is_hidden);
            decide_after_backup(sim);
            sim.stop("globex");
            restore_buyer(sim);
            sim.spawn("globex");
            follow(sim, "globex");
            has_all_its_decisions(sim, "0:a=first");
        });
    }
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_supplier_goes_by_its_own_decisions_while_the_buyer_is_off_again() {
    scenario(|sim| {
        hub(sim, true);
        decide_after_backup(sim);
        restore_buyer(sim);
        sim.says("globex", "recover", "published again");
        sim.kill("acme");
        sim.waybill("globex", "recover --yes");
        sim.shows("globex", "/readyz", "the topic created-shared waits for the system ledger");
        sim.kill_and_restart(&["globex"]);
        sim.sleep(Duration::from_secs(30));
        sim.reads("globex", "lifted", "0:a=first");
        sim.reads_partition("globex", "enlarged", 1, "0:b=in-the-new-partition");
        sim.send("globex", "created-shared", "c=a-private-matter");
        sim.erase("globex", "created-shared", 1);
        sim.revoke("globex", "acme", "published");
        sim.delete_topic("globex", "created-first");
        forgets(sim, "globex", "a-private-matter");
        forgets(sim, "globex", "soon-deleted");

        sim.start(&["acme"]);
        sim.reads("acme", "globex.created-shared", "0:a=first");
        is_healthy(sim, "globex");
        let topics = sim.topics("acme").join(" ");
        assert_lacks(&topics, &["published", "created-first", "doomed"]);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn what_was_published_again_survives_the_loss_of_the_successor_too() {
    scenario(|sim| {
        hub(sim, true);
        decide_after_backup(sim);
        restore_buyer(sim);
        follow(sim, "globex");
        sim.share("globex", "later", &[], &["acme"]);
        sim.send("globex", "later", "a=1");
        sim.reads("acme", "globex.later", "0:a=1");

        sim.lose_disk("acme");
        sim.recover("acme", "--backup acme.backup --lose-changes --dismiss-all");
        follow(sim, "globex");
        sim.reads("acme", "globex.later", "0:a=1");
        has_all_its_decisions(sim, "0:a=first");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_node_that_missed_the_suppliers_changes_does_not_undo_them() {
    scenario(|sim| {
        hub(sim, true);
        sim.grow_to_three("initech");
        sim.share("initech", "lifted", &[SHORT_RETENTION], &["acme"]);
        sim.back_up("acme");
        sim.stop("initech-3");
        sim.alter("initech", "lifted", &[NO_RETENTION]).expect("a setting");
        sim.grant("initech", "acme", "later");
        sim.create("initech", "later", &[]);
        ["lifted", "later"].iter().for_each(|topic| sim.send("initech", topic, "a=1"));
        sim.sleep(Duration::from_secs(30));
        restore_buyer(sim);

        sim.stop("initech");
        sim.start(&["initech-3"]);
        sim.reads("acme", "initech.later", "0:a=1");
        sim.spawn("initech");
        sim.sleep(Duration::from_secs(20));
        for name in ["initech", "initech-2"] {
            follow(sim, name);
        }
        for name in ["initech", "initech-2", "initech-3"] {
            sim.has_setting(name, "lifted", NO_RETENTION);
            ["lifted", "later"].iter().for_each(|topic| sim.reads(name, topic, "0:a=1"));
        }
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn nor_does_it_while_the_buyer_is_merely_off() {
    scenario(|sim| {
        hub(sim, true);
        sim.grow_to_three("initech");
        sim.share("initech", "lifted", &[SHORT_RETENTION], &["acme"]);
        sim.wait_for_spare_replicas("initech", "lifted");
        sim.stop("initech-3");
        sim.alter("initech", "lifted", &[NO_RETENTION]).expect("a setting");
        sim.send("initech", "lifted", "a=1");
        sim.sleep(Duration::from_secs(30));
        sim.stop("acme");
        let configured = |sim: &Sim| sim.log("initech-3").matches("has the topic's policy").count();
        let before = configured(sim);
        sim.spawn("initech-3");
        sim.sleep(Duration::from_secs(60));
        assert_eq!(configured(sim), before, "the old policy is back");
        ["initech", "initech-2"].iter().for_each(|name| sim.reads(name, "lifted", "0:a=1"));
    });
}

#[test]
fn a_revoked_supplier_that_was_off_gets_nothing_new_even_after_the_confirmation() {
    scenario(|sim| {
        hub(sim, true);
        for (supplier, topic) in [("globex", "bolt-orders"), ("initech", "turbine-orders")] {
            sim.grant("acme", supplier, &format!("{topic}*"));
            trade(sim, "acme", supplier, topic);
        }
        sim.back_up("acme");
        sim.revoke("acme", "globex", "bolt-orders*");
        sim.grant("acme", "globex", "nail-orders");
        sim.sleep(Duration::from_secs(5));
        sim.stop("globex");

        let grants = ["globex may read bolt-orders*", "initech may read turbine-orders*"];
        let report = restore_buyer(sim);
        assert_has(&report, &["may know of revocations since the backup, and each is served once it has shown them"]);
        assert_has(&report, &grants);
        // initech has answered, and knows of nothing newer. So its grant needs no confirmation.
        assert_has(&sim.waybill("acme", "recover"), &grants[..1]);
        assert_has(&sim.waybill("acme", "restore --confirm"), &grants[..1]);
        sim.create("acme", "bolt-orders-2", &[]);
        ["bolt-orders", "bolt-orders-2"].iter().for_each(|topic| sim.send("acme", topic, "b=after-the-revocation"));
        sim.send("acme", "turbine-orders", "b=2");
        sim.reads("initech", "acme.turbine-orders", &format!("0:a=first {}:b=2", GAP + 1));

        sim.spawn("globex");
        sim.eventually("the revocation is in force again", |sim| {
            let access = sim.waybill("acme", "access");
            holds(!access.contains("globex may"), access)
        });
        follow(sim, "globex");
        sim.sleep(Duration::from_secs(20));
        assert!(!sim.is_on_disk("globex", "after-the-revocation"));

        // The revocation is taken back only once.
        sim.grant("acme", "globex", "bolt-orders*");
        sim.kill_and_restart(&["acme", "globex"]);
        sim.sleep(Duration::from_secs(10));
        sim.reads("globex", "acme.bolt-orders-2", "0:b=after-the-revocation");
    });
}

#[test]
fn the_operator_leaves_out_a_grant_whose_revocation_no_supplier_shows() {
    scenario(|sim| {
        hub(sim, true);
        for (supplier, topic) in [("globex", "bolt-orders"), ("globex", "nail-orders"), ("initech", "turbine-orders")] {
            sim.grant("acme", supplier, topic);
            trade(sim, "acme", supplier, topic);
        }
        sim.stop("globex");
        sim.back_up("acme");
        sim.revoke("acme", "globex", "bolt-orders");
        sim.grant("acme", "initech", "other");
        sim.sleep(Duration::from_secs(5));
        restore_buyer(sim);
        sim.start(&["globex"]);
        ["bolt-orders", "nail-orders"].iter().for_each(|topic| sim.send("acme", topic, &format!("b=new-{topic}")));
        sim.sleep(Duration::from_secs(10));
        assert!(!sim.is_on_disk("globex", "new-"), "a supplier is served before the confirmation");

        sim.refuses("acme", "restore --confirm --except globex:other", "reopens no such grant");
        let said = sim.waybill("acme", "restore --confirm --except globex:bolt-orders");
        assert_has(&said, &["reopened: globex may read nail-orders", "revoked: globex may read bolt-orders"]);
        sim.reads("globex", "acme.nail-orders", &format!("0:a=first {}:b=new-nail-orders", GAP + 1));
        assert!(!sim.is_on_disk("globex", "new-bolt-orders"));
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_supplier_that_was_restored_too_publishes_its_topics_and_its_grants_only_when_confirmed() {
    for is_hidden in [true, false] {
        scenario(move |sim| {
            hub(sim, is_hidden);
            sim.back_up("acme");
            for topic in ["kept", "revoked"] {
                sim.grant("globex", "acme", topic);
                trade(sim, "globex", "acme", topic);
            }
            sim.back_up("globex");
            sim.revoke("globex", "acme", "revoked");
            sim.lose_disk("globex");
            restore_buyer(sim);
            sim.recover("globex", "--backup globex.backup");

            sim.send("globex", "revoked", "b=after-the-revocation");
            sim.reads("globex", "revoked", &format!("0:a=first {}:b=after-the-revocation", GAP + 1));
            assert_has(&sim.waybill("globex", "recover"), &["acme may read kept", "acme may read revoked"]);
            assert_lacks(&sim.topics("acme").join(" "), &["kept", "revoked"]);
            sim.waybill("globex", "restore --confirm --except acme:revoked");
            sim.reads("acme", "globex.kept", "0:a=first");
            is_healthy(sim, "globex");
            assert!(!sim.is_on_disk("acme", "after-the-revocation"));
        });
    }
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_topic_that_the_buyer_had_deleted_comes_back_without_stopping_its_reader() {
    for is_hidden in [true, false] {
        scenario(move |sim| {
            hub(sim, is_hidden);
            sim.grant("acme", "globex", "orders");
            trade(sim, "acme", "globex", "orders");
            sim.sleep(Duration::from_secs(5));
            sim.back_up("acme");
            sim.delete_topic("acme", "orders");
            forgets(sim, "globex", "first");
            sim.stop("globex");
            restore_buyer(sim);
            sim.waybill("acme", "restore --confirm");

            sim.spawn("globex");
            sim.send("acme", "orders", "b=2");
            sim.reads("globex", "acme.orders", &format!("0:a=first {}:b=2", GAP + 1));
            sim.kill_and_restart(&["globex"]);
            sim.receipt_says("globex", "orders", 0, "received");
        });
    }
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_reader_that_follows_before_the_topics_owner_gets_it_back_and_erases_what_it_had_kept() {
    scenario(|sim| {
        hub(sim, false);
        sim.waybill("globex", "partner accept initech");
        sim.back_up("acme");
        sim.grant("initech", "globex", "drawings");
        sim.create("initech", "drawings", &[]);
        sim.send("initech", "drawings", "a=first b=a-private-matter");
        sim.reads("globex", "initech.drawings", "0:a=first 1:b=a-private-matter");
        sim.has_signed("initech", "drawings", 0, "received globex");
        ["globex", "initech"].iter().for_each(|name| sim.stop(name));
        restore_buyer(sim);

        for name in ["globex", "initech"] {
            sim.spawn(name);
            follow(sim, name);
        }
        assert_has(&kept_records(sim, "globex"), &["a-private-matter"]);
        sim.reads("globex", "initech.drawings", "0:a=first 1:b=a-private-matter");
        sim.erase("initech", "drawings", 1);
        forgets(sim, "globex", "a-private-matter");
    });
}

#[test]
fn a_receipt_from_after_the_backup_is_repeated_although_its_batch_is_gone() {
    scenario(|sim| {
        hub(sim, true);
        sim.share("acme", "orders", &[], &["globex"]);
        sim.reads("globex", "acme.orders", "");
        sim.stop("globex");
        sim.send("acme", "orders", "a=read-after-the-backup");
        sim.back_up("acme");
        sim.start(&["globex"]);
        sim.has_signed("acme", "orders", 0, "received globex");
        sim.delete_records("acme", "orders", 1);
        sim.sleep(Duration::from_secs(5));
        sim.stop("globex");

        restore_buyer(sim);
        sim.waybill("acme", "restore --confirm");
        sim.delete_records("acme", "orders", 1);
        sim.spawn("globex");
        sim.shows("globex", "/readyz", "so this node cannot follow");
        follow(sim, "globex");
        sim.has_signed("acme", "orders", 0, "received globex");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_supplier_that_has_not_followed_yet_is_not_blamed_for_leaving_out_the_buyers_receipts() {
    scenario(|sim| {
        hub(sim, true);
        sim.grant("globex", "acme", "invoices");
        trade(sim, "globex", "acme", "invoices");
        sim.back_up("acme");
        sim.alter("globex", "invoices", &[NO_RETENTION]).expect("a setting");
        restore_buyer(sim);
        sim.waybill("acme", "restore --confirm");
        sim.send("globex", "invoices", "b=2");

        let alert = sim.alert("acme", "unordered");
        assert!(alert["organisation"].is_null(), "{alert}");
        assert_has(&alert.to_string(), &["globex may not have followed", "waybill recover"]);
        follow(sim, "globex");
        sim.has_signed("globex", "invoices", 1, "received acme");
    });
}

#[test]
fn a_revoked_supplier_that_stays_on_a_branch_carries_out_later_erasures_and_keeps_the_rest() {
    scenario(|sim| {
        hub(sim, true);
        sim.grant("acme", "globex", "orders");
        sim.create("acme", "orders", &[]);
        sim.send("acme", "orders", "a=erased-in-the-branch b=erased-afterwards");
        sim.send("acme", "orders", "c=erased-twice d=survives");
        sim.has_signed("acme", "orders", 3, "received globex");
        sim.back_up("acme");
        let erase = |key| format!("payload erase --topic orders --key {key} --reason asked --yes");
        for offset in 4..12 {
            sim.send("acme", "orders", &format!("e=only-in-the-branch-{offset}"));
            sim.has_signed("acme", "orders", offset, "received globex");
        }
        for (key, text) in [("a", "erased-in-the-branch"), ("c", "erased-twice")] {
            sim.waybill("acme", &erase(key));
            forgets(sim, "globex", text);
        }
        sim.sleep(Duration::from_secs(5));
        sim.revoke("acme", "globex", "orders");
        sim.sleep(Duration::from_secs(5));
        sim.stop("globex");

        sim.lose_disk("acme");
        sim.recover("acme", "--backup acme.backup --lose-changes --gap 1");
        sim.waybill("acme", "restore --confirm --except globex:orders");
        sim.send("acme", "orders", "f=at-a-reused-offset");
        ["c", "f", "b"].into_iter().for_each(|key| drop(sim.waybill("acme", &erase(key))));
        sim.spawn("globex");
        follow(sim, "globex");
        forgets(sim, "globex", "erased-afterwards");
        assert!(["survives", "only-in-the-branch-5"].iter().all(|text| sim.is_on_disk("globex", text)));
    });
}

#[test]
fn a_revoked_supplier_shows_the_erasure_that_only_its_branch_has() {
    scenario(|sim| {
        hub(sim, true);
        sim.grant("acme", "globex", "orders");
        sim.create("acme", "orders", &[]);
        ["a=erased-in-the-branch", "b=survives"].into_iter().for_each(|record| sim.send("acme", "orders", record));
        sim.has_signed("acme", "orders", 1, "received globex");
        sim.back_up("acme");
        sim.erase("acme", "orders", 0);
        sim.has_signed("acme", "orders", 0, "destroyed globex");
        sim.revoke("acme", "globex", "orders");
        sim.sleep(Duration::from_secs(5));
        sim.stop("globex");

        sim.lose_disk("acme");
        sim.recover("acme", "--backup acme.backup --lose-changes --gap 1");
        sim.waybill("acme", "restore --confirm --except globex:orders");
        sim.reads("acme", "orders", "0:a=erased-in-the-branch 1:b=survives");
        sim.spawn("globex");
        follow(sim, "globex");
        forgets(sim, "acme", "erased-in-the-branch");
        sim.reads("acme", "orders", "1:b=survives");
    });
}

#[test]
fn a_retention_that_the_buyer_had_lifted_deletes_nothing_after_its_restore() {
    lifts_retention(true, false);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn nor_does_it_if_the_supplier_was_off_whether_members_are_hidden_or_not() {
    [true, false].into_iter().for_each(|is_hidden| lifts_retention(is_hidden, true));
}

fn lifts_retention(is_hidden: bool, is_off: bool) {
    scenario(move |sim| {
        hub(sim, is_hidden);
        sim.stop("initech");
        sim.share("acme", "lifted", &[SHORT_RETENTION], &["globex"]);
        sim.share("acme", "shortened", &[], &["globex"]);
        sim.share("acme", "expiring", &[SHORT_RETENTION], &["globex"]);
        ["lifted", "shortened", "expiring"].iter().for_each(|topic| sim.send("acme", topic, "a=first"));
        sim.has_signed("acme", "lifted", 0, "received globex");
        sim.back_up("acme");
        sim.alter("acme", "lifted", &[NO_RETENTION]).expect("a setting");
        sim.alter("acme", "shortened", &[("retention.ms", "3600000")]).expect("a setting");
        sim.sleep(Duration::from_secs(5));
        if is_off {
            sim.stop("globex");
        }
        restore_buyer(sim);
        sim.waybill("acme", "restore --confirm");
        sim.sleep(Duration::from_secs(30));
        if is_off {
            sim.spawn("globex");
        }
        sim.has_setting("acme", "lifted", NO_RETENTION);
        follow(sim, "globex");
        sim.reads("acme", "expiring", "");
        sim.reads("acme", "lifted", "0:a=first");
        sim.reads("globex", "acme.lifted", "0:a=first");
        sim.has_setting("acme", "shortened", NO_RETENTION);
    });
}

#[test]
fn a_suppliers_groups_skip_nothing_of_a_lost_topic_that_the_buyer_creates_again() {
    scenario(|sim| {
        hub(sim, true);
        sim.back_up("acme");
        sim.grant("acme", "globex", "later");
        trade(sim, "acme", "globex", "later");
        sim.commit("globex", "billing", "acme.later", 1);
        let worker = sim.sharing_member_at_latest("globex", "workers", "acme.later");
        sim.eventually("the share group has begun", |sim| {
            sim.send("acme", "later", "a=lost");
            let acquired = sim.try_acquire(&worker, 10).unwrap_or_default();
            holds(!acquired.is_empty(), "it has got nothing")
        });
        restore_buyer(sim);
        sim.waybill("acme", "restore --confirm");
        sim.says("globex", "recover", "later, partition 0");
        follow(sim, "globex");

        sim.share("acme", "later", &[], &["globex"]);
        sim.send("acme", "later", "b=again c=again");
        sim.reads("globex", "acme.later", "0:b=again 1:c=again");
        sim.polls(&sim.group_member(&["globex"], Protocol::Classic, Reset::Latest, "billing", "acme.later"), "b c");
        sim.acquires(&sim.sharing_member_at_latest("globex", "workers", "acme.later"), 10, "0#1 1#1");
    });
}

/// globex has no address, and initech has one.
fn hub(sim: &mut Sim, is_hidden: bool) {
    sim.configure("*", "log.retention.check.interval.ms", "1000");
    if is_hidden {
        sim.found_hidden("acme");
    } else {
        sim.found("acme");
    }
    sim.join("globex", Joining::BehindFirewall);
    sim.join("initech", Joining::AsMember);
}

/// Creates a topic that is granted already. The reader reads its first record, and signs for it.
#[track_caller]
fn trade(sim: &mut Sim, owner: &str, reader: &str, topic: &str) {
    sim.create(owner, topic, &[]);
    sim.send(owner, topic, "a=first");
    sim.reads(reader, &format!("{owner}.{topic}"), "0:a=first");
    sim.has_signed(owner, topic, 0, &format!("received {reader}"));
}

/// Backs the buyer up, and then has globex decide everything that an owner can.
fn decide_after_backup(sim: &mut Sim) {
    for topic in ["doomed", "lifted", "enlarged", "revoked", "reused"] {
        sim.share("globex", topic, &[], &["acme"]);
    }
    sim.alter("globex", "lifted", &[SHORT_RETENTION]).expect("a setting");
    ["doomed", "reused"].iter().for_each(|topic| sim.send("globex", topic, "a=deleted"));
    sim.has_signed("globex", "doomed", 0, "received acme");
    sim.back_up("acme");

    sim.alter("globex", "lifted", &[NO_RETENTION]).expect("a setting");
    sim.send("globex", "lifted", "a=first");
    sim.grow_topic("globex", "enlarged", 2);
    sim.send_batch("globex", Batch::parse("enlarged", "b=in-the-new-partition").to_partition(1));
    sim.revoke("globex", "acme", "revoked");
    ["doomed", "reused"].iter().for_each(|topic| sim.delete_topic("globex", topic));
    trade(sim, "globex", "acme", "reused");
    sim.grant("globex", "acme", "created-*");
    trade(sim, "globex", "acme", "created-shared");
    sim.create("globex", "created-first", &[]);
    sim.send("globex", "created-first", "a=soon-deleted");
    // This topic is private at first, and its retention is lifted only after it is shared.
    sim.share("globex", "published", &[SHORT_RETENTION], &["acme"]);
    sim.eventually("it is published", |sim| holds(sim.topics("acme").contains(&"globex.published".into()), "not yet"));
    sim.alter("globex", "published", &[NO_RETENTION]).expect("a setting");
    sim.send("globex", "published", "a=first");
    sim.sleep(Duration::from_secs(30));
}

/// Checks that globex and the buyer both have what `decide_after_backup` has made.
fn has_all_its_decisions(sim: &mut Sim, created: &str) {
    sim.reads("acme", "globex.created-shared", created);
    sim.kill_and_restart(&["globex"]);
    sim.sleep(Duration::from_secs(10));
    for (name, prefix) in [("globex", ""), ("acme", "globex.")] {
        for topic in ["lifted", "published", "reused"] {
            sim.reads(name, &format!("{prefix}{topic}"), "0:a=first");
        }
        sim.reads_partition(name, &format!("{prefix}enlarged"), 1, "0:b=in-the-new-partition");
        assert_lacks(&sim.topics(name).join(" "), &["doomed"]);
        sim.receipt_says(name, "created-shared", 0, "received");
    }
    assert_lacks(&sim.topics("acme").join(" "), &["revoked"]);
    sim.has_setting("acme", "globex.lifted", NO_RETENTION);
    sim.receipt_says("globex", "doomed", 0, "received");
    sim.send_batch("globex", Batch::parse("enlarged", "c=next").to_partition(1));
    sim.reads_partition("acme", "globex.enlarged", 1, "0:b=in-the-new-partition 1:c=next");
    sim.grow_topic("globex", "created-shared", 2);
    assert_eq!(kept_records(sim, "globex"), "");
    is_healthy(sim, "globex");
}

fn restore_buyer(sim: &mut Sim) -> String {
    sim.lose_disk("acme");
    sim.recover("acme", "--backup acme.backup --lose-changes")
}

/// Runs `waybill recover --yes` at a supplier until it has no problem.
#[track_caller]
fn follow(sim: &mut Sim, name: &str) {
    sim.eventually(&format!("{name} follows"), |sim| {
        sim.try_waybill(name, "recover --yes").result()?;
        sim.sleep(Duration::from_secs(5));
        let readiness = sim.get(name, "/readyz");
        holds(readiness.lines().all(|line| line == "ok" || line.contains("not connected to")), readiness)
    });
}
