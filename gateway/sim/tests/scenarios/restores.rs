//! Tests restores after a node is lost with its disk.
//!
//! `waybill restore` and the root create its successor from what `waybill backup` has written.

use crate::common::printed_command;
use crate::common::{BY_NETWORK, BY_OWNER, COMPACTED_AT_ONCE, GAP, SEALED, assert_has, assert_lacks, holds, trade};
use waybill_sim::{Joining, Sim, scenario};

#[test]
fn a_member_comes_back_and_then_finds_its_founders_successor() {
    scenario(|sim| {
        sim.found("acme");
        // This backup does not know globex, which nobody can call.
        sim.back_up("acme");
        sim.join("globex", Joining::BehindFirewall);
        trade(sim, "acme", "globex", "orders");
        trade(sim, "globex", "acme", "invoices");
        sim.back_up("globex");
        assert_lacks(&sim.restore("globex"), &["re-created"]);
        let both = format!("0:a=first {}:b=second", GAP + 1);
        sim.send("globex", "invoices", "b=second");
        sim.reads("acme", "invoices", &both);
        sim.reads("globex", "orders", "0:a=first");

        assert_has(&sim.restore("acme"), &["re-created", "orders, partition 0: 1 batch is not in the backup"]);
        sim.send("acme", "orders", "b=second");
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "orders", &both));
        trade(sim, "globex", "acme", "returns");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn the_founder_of_a_grown_network_comes_back_and_names_what_is_lost() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "initech", "umbrella"]);
        sim.share("acme", "orders", &[BY_NETWORK], &["globex", "initech"]);
        sim.share("acme", "offers", &[BY_OWNER], &["umbrella"]);
        ["orders", "offers"].iter().for_each(|topic| sim.send("acme", topic, "a=1"));
        sim.reads("globex", "orders", "0:a=1");
        sim.back_up("acme");
        let mistaken = format!("a backup of node 1 of acme, and this is node {}", sim.number("globex"));
        sim.refuses("globex", "backup acme.backup", &mistaken);
        sim.revoke("acme", "globex", "orders");
        sim.create("acme", "unread", &[BY_NETWORK]);
        sim.send("acme", "unread", "a=1");

        assert_has(&sim.restore("acme"), &["unread, partition 0: 1 batch within offsets 0 to 0 is LOST"]);
        ["orders", "offers"].iter().for_each(|topic| sim.send("acme", topic, "b=2"));
        sim.reads("initech", "orders", "0:a=1 1:b=2");
        sim.reads("umbrella", "offers", &format!("0:a=1 {}:b=2", GAP + 1));
        assert!(!sim.topics("globex").iter().any(|name| name.ends_with("orders")), "the revocation holds");
        sim.refuses("acme", "backup acme.backup", "unread, partition 0: 1 batch is not on this node");
    });
}

#[test]
fn a_successor_that_has_not_heard_a_reader_serves_partners_once_its_operator_confirms() {
    scenario(|sim| {
        sim.core(&["acme", "globex", "initech"]);
        for (topic, readers) in [("offers", &["acme", "initech"][..]), ("orders", &["acme"])] {
            sim.share("globex", topic, &[BY_OWNER], readers);
            sim.send("globex", topic, "a=1");
            sim.reads("acme", topic, "0:a=1");
        }
        sim.back_up("globex");
        sim.refuses("globex", "restore --confirm", "was not restored");
        sim.lose_disk("globex");
        sim.stop_all();
        sim.delete("acme", "data/inbox");
        sim.start(&["acme"]);
        let said = sim.try_restore("globex", "--without initech --wait 5").result().expect("the restore");
        assert_has(&said, &["Partners get nothing from 1 partition"]);
        sim.start(&["globex"]);
        sim.shows("globex", "/readyz", "(offers, partition 0): unless that ends when partners are back");
        sim.reads("acme", "orders", "0:a=1");
        sim.reads("globex", "offers", "0:a=1");
        assert_eq!(sim.try_fetch("acme", "offers", 0).unwrap_or_default(), 0);

        sim.waybill("globex", "restore --confirm");
        sim.reads("acme", "offers", "0:a=1");
        sim.kill_and_restart(&["globex"]);
        readyz_becomes(sim, "globex", |said| !said.contains("restored"));
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn three_roots_of_four_recreate_the_system_ledger_and_two_lost_nodes_come_back() {
    scenario(|sim| {
        sim.core_of_four();
        ["globex", "observer"].iter().for_each(|name| drop(sim.back_up(name)));
        sim.refuses("acme", "network found-anew step.json --root acme.root", "does not need to be re-created");
        ["globex", "observer"].iter().for_each(|name| sim.lose_disk(name));
        sim.refuses("globex", "restore globex.backup --root globex.root --wait 1", "`waybill network recreate`");

        let sign = |root: &str| format!("network recreate step.json --root {root}.root --without globex,observer");
        let first = sim.eventually("acme misses the others", |sim| sim.try_waybill("acme", &sign("acme")).result());
        assert_has(&first, &["More roots must sign step.json, of: globex, notary, observer"]);
        let preview = sim.waybill("acme", "network recreate step.json");
        sim.refuses("acme", &format!("{} --as-shown 0", sign("notary")), "nothing is changed");
        sim.says("acme", "network recreate step.json --without notary", "--without has no effect");
        let shown = printed_command(&preview, "acme").replace("DIR", "notary.root");
        assert_has(&sim.waybill("acme", &shown), &["More roots must sign step.json, of: globex, observer"]);
        assert_has(&sim.waybill("acme", &sign("globex")), &["Enough roots have signed"]);
        assert_has(&sim.waybill("acme", &sign("acme")), &["The system ledger accepts changes again"]);

        // The Raft group has no leader until both are dismissed.
        for (name, options) in [("globex", "--wait 5"), ("observer", "")] {
            sim.try_restore(name, options).result().expect("the restore");
            sim.start(&[name]);
        }
        sim.share("acme", "orders", &[BY_NETWORK], &["globex"]);
        sim.send("acme", "orders", "a=1");
        sim.reads("globex", "orders", "0:a=1");
        sim.receipt_says("notary", "orders", 0, "The roots of notary, globex, acme signed");
    });
}

#[test]
fn a_restore_waits_for_the_old_node_to_end_and_for_its_partner() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        trade(sim, "globex", "acme", "orders");
        sim.back_up("globex");
        let early = "restore globex.backup --root globex.root --dir early --address clients:9094";
        sim.try_offline(early).expect_refusal("still runs, and nothing was changed");
        sim.lose_disk("globex");
        sim.stop("acme");
        sim.refuses("globex", "restore globex.backup --root globex.root --wait 1", "Run this again");
        sim.fails_to_start("globex", "its restore is not finished");
        sim.start(&["acme"]);
        assert_lacks(&sim.try_restore("globex", "").result().expect("the restore"), &["re-created"]);
        sim.start(&["globex"]);
        sim.reads("globex", "orders", "0:a=first");
    });
}

#[test]
fn a_successor_gets_from_its_partner_what_happened_after_the_backup() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        sim.share("globex", "orders", &[], &["acme"]);
        sim.share("globex", "secret", &[SEALED], &["acme"]);
        trade(sim, "acme", "globex", "invoices");
        sim.send("globex", "orders", "a=erased-later");
        sim.send("globex", "orders", "b=kept");
        sim.send("globex", "secret", "a=hush-hush-1");
        sim.back_up("globex");
        sim.erase("globex", "orders", 0);
        sim.send("globex", "orders", "c=at-the-partner");
        sim.share("acme", "later", &[], &["globex"]);
        ["acme", "globex"].iter().for_each(|name| drop(sim.has_signed(name, "orders", 2, "received acme")));

        sim.lose_disk("globex");
        let said = sim.try_restore("globex", "").result().expect("the restore");
        assert_has(&said, &["Left out: 1 batch", "orders, partition 0: 1 batch is not in the backup, and comes back"]);
        assert_lacks(&said, &["LOST", "NOT taken", "re-created"]);
        assert!(!sim.is_on_disk("globex", "erased-later"));
        sim.start(&["globex"]);
        sim.reads("globex", "invoices", "0:a=first");
        sim.send("globex", "orders", "d=new");
        sim.send("globex", "secret", "b=hush-hush-2");
        for reader in ["globex", "acme"] {
            sim.reads(reader, "orders", &format!("1:b=kept 2:c=at-the-partner {}:d=new", GAP + 3));
            sim.reads(reader, "secret", &format!("0:a=hush-hush-1 {}:b=hush-hush-2", GAP + 1));
        }
        assert!(!sim.is_on_disk("globex", "hush-hush"));
        sim.receipt_says("acme", "orders", GAP + 3, "TAKEN OVER");
    });
}

/// Only the lost node had the payload without the erased record. The backup's still has what compaction removed.
#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_successor_that_rewrites_a_batch_from_its_backup_brings_no_compacted_record_back() {
    scenario(|sim| {
        sim.core_of_four();
        sim.share("acme", "prices", &COMPACTED_AT_ONCE, &["globex"]);
        sim.send("acme", "prices", "tea=1 rye=2 oil=3");
        sim.reads("globex", "prices", "0:tea=1 1:rye=2 2:oil=3");
        sim.back_up("acme");
        sim.send("acme", "prices", "tea=4");
        sim.reads("globex", "prices", "1:rye=2 2:oil=3 3:tea=4");
        // A further pass of compaction would hide the fault.
        let none_due = [("segment.ms", "1"), ("min.cleanable.dirty.ratio", "1"), ("max.compaction.lag.ms", "3600000")];
        sim.alter("acme", "prices", &none_due).expect("new settings");
        sim.stop("globex");
        sim.erase("acme", "prices", 1);
        sim.has_signed("notary", "prices", 1, "destroyed acme");
        sim.kill("acme");
        sim.start(&["globex"]);

        sim.restore("acme");
        sim.has_signed("notary", "prices", 1, "destroyed globex");
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "prices", "2:oil=3 3:tea=4"));
        assert_eq!(sim.metric("globex", "waybill_cleaner_refused_batches_total"), 0.0, "globex accuses acme");
    });
}

#[test]
fn a_successor_has_the_private_topics_of_its_backup() {
    scenario(|sim| {
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.core(&["acme", "globex"]);
        sim.create("globex", "notes", &[SEALED]);
        sim.create("globex", "prices", &COMPACTED_AT_ONCE);
        sim.send("globex", "notes", "a=hush-hush-1 b=hush-hush-erased");
        sim.send("globex", "prices", "tea=1 rye=2");
        sim.back_up("globex");
        sim.erase("globex", "notes", 1);
        sim.send("globex", "prices", "tea=3");
        sim.reads("globex", "prices", "1:rye=2 2:tea=3");
        sim.back_up("globex");
        assert!(["rye", "notes", "listener"].iter().all(|text| !sim.is_on_disk("globex.backup", text)));
        sim.send("globex", "notes", "c=gone-for-good");

        assert_has(&sim.restore("globex"), &["2 private topics", "records from offset 2 on, they are lost"]);
        sim.reads("globex", "notes", "0:a=hush-hush-1");
        sim.reads("globex", "prices", "1:rye=2 2:tea=3");
        assert!(!sim.is_on_disk("globex", "hush-hush"));
    });
}

#[test]
fn a_successor_keeps_groups_aborts_open_transactions_and_gives_out_new_producer_ids() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        sim.create("globex", "books", &[]);
        let producer = sim.producer("globex", Some("till"));
        let producer = sim.send_with(producer, "books", "a=committed");
        let producer = sim.end_transaction(producer, true).expect("a commit");
        sim.send_with(producer, "books", "b=left-open");
        sim.commit("globex", "clerks", "books", 1);
        sim.back_up("globex");
        assert!(!sim.is_on_disk("globex.backup", "clerks"));
        let last_id = (0..150).map(|_| sim.producer("globex", None).id()).max().expect("some");

        assert_has(&sim.restore("globex"), &["1 group"]);
        assert_eq!(sim.committed("globex", "clerks", "books"), Some(1));
        assert!(sim.producer("globex", None).id() > last_id);
        let producer = sim.producer("globex", Some("till"));
        let producer = sim.send_with(producer, "books", "c=afterwards");
        sim.end_transaction(producer, true).expect("a commit");
        sim.reads("globex", "books", &format!("0:a=committed {}:c=afterwards", GAP + 4));
    });
}

#[test]
fn a_network_goes_on_after_a_restore_and_a_restart_of_all() {
    scenario(|sim| {
        sim.core(&["acme", "globex"]);
        trade(sim, "globex", "acme", "orders");
        sim.back_up("globex");
        sim.restore("globex");
        sim.kill_and_restart(&["globex", "acme"]);
        trade(sim, "globex", "acme", "ours");
        trade(sim, "acme", "globex", "theirs");
        sim.create("globex", "public", &[BY_NETWORK]);
        assert_lacks(&sim.receipt_says("globex", "theirs", 0, "by acme"), &["RE-CREATED"]);
        readyz_becomes(sim, "globex", |said| said == "ok");
        assert!(!sim.back_up("globex").ends_with(" 0 removed\n"), "the successor replaces the backup that it is from");
    });
}

#[track_caller]
fn readyz_becomes(sim: &mut Sim, name: &str, is_wanted: impl Fn(&str) -> bool) {
    sim.eventually("/readyz says so", |sim| {
        let (_, said) = sim.try_get(name, "/readyz").ok_or("no answer")?;
        holds(is_wanted(&said), &said)
    });
}
