//! Tests that a successor can export whatever its predecessor could, or that the backup says what it lacks.

use crate::common::{
    BY_NETWORK, BY_OWNER, COMPACTED_AT_ONCE, GAP, SHORT_LIVED, assert_has, assert_lacks, holds, kept_records, trade,
};
use std::time::Duration;
use waybill_checker::topics::{ACME, Topic, Writer};
use waybill_sim::{Act, Joining, Sim, scenario};

/// Longer than `ledger.retention` and the cut that follows it.
const UNTIL_CUT: Duration = Duration::from_secs(15);
const CHECK: &str = "restore acme.backup --root acme.root --check";

#[test]
fn receipts_from_before_a_cut_come_back_through_two_successors_and_several_runs() {
    scenario(|sim| {
        cut_soon(sim, "*");
        sim.two_companies();
        sim.share("acme", "orders", &SHORT_LIVED, &["globex"]);
        for offset in 0..4 {
            deliver(sim, "acme", "globex", "orders", offset);
            sim.sleep(UNTIL_CUT);
            ["acme", "globex"].iter().for_each(|name| drop(sim.back_up(name)));
        }
        for name in ["acme", "globex"] {
            sim.counts(name, "waybill_ledger_cut_blocks_total");
        }
        for (name, partner) in [("globex", "acme"), ("acme", "globex"), ("acme", "globex")] {
            let before = exports(sim, name, partner, "acme.orders", 0..3);
            assert_has(&before, &["Countersigned by globex", "received "]);
            sim.back_up(name);
            assert_lacks(&sim.restore(name), &["incomplete", "damaged", "earlier release"]);
            sim.kill_and_restart(&[name]);
            assert_eq!(exports(sim, name, partner, "acme.orders", 0..3), before, "at {name}");
        }
        sim.send("acme", "orders", "k=later");
        sim.eventually("the topic goes on", |sim| {
            let read = sim.read("globex", "orders").unwrap_or_default();
            holds(read.ends_with("k=later"), read)
        });
    });
}

#[test]
fn a_successor_keeps_the_receipts_that_its_partner_has_cut_off_since() {
    scenario(|sim| {
        cut_soon(sim, "acme");
        sim.two_companies();
        sim.share("acme", "orders", &SHORT_LIVED, &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        let before = sim.receipt_says("globex", "acme.orders", 0, "Countersigned by globex");
        sim.back_up("globex");
        sim.stop("globex");
        ["b=2", "c=3"].iter().for_each(|records| sim.send("acme", "orders", records));
        sim.sleep(2 * UNTIL_CUT);
        sim.counts("acme", "waybill_ledger_cut_blocks_total");
        sim.restore("globex");
        sim.reads("globex", "orders", "2:c=3");
        assert_eq!(receipt(sim, "globex", "acme.orders", 0), before);
    });
}

#[test]
fn the_receipts_of_deleted_topics_come_back_at_a_core_and_at_a_hidden_member() {
    scenario(|sim| {
        cut_soon(sim, "globex");
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        sim.share("acme", "orders", &[("file.delete.delay.ms", "0")], &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        ["acme", "globex"].iter().for_each(|name| drop(sim.back_up(name)));
        sim.delete_topic("acme", "orders");
        // Only globex cuts the ledger, and acme keeps its blocks.
        sim.counts("globex", "waybill_ledger_cut_blocks_total");
        for (name, partner) in [("globex", "acme"), ("acme", "globex"), ("acme", "globex")] {
            let before = exports(sim, name, partner, "acme.orders", 0..1);
            sim.back_up(name);
            sim.restore(name);
            assert_eq!(exports(sim, name, partner, "acme.orders", 0..1), before, "at {name}");
        }
    });
}

#[test]
fn a_reset_disk_that_has_gone_on_gets_the_receipts_of_a_topic_that_was_deleted_before_the_backup() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[BY_OWNER], &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        sim.snapshot("acme");
        deliver(sim, "acme", "globex", "orders", 1);
        sim.delete_topic("acme", "orders");
        sim.sleep(UNTIL_CUT);
        let before = exports(sim, "acme", "globex", "acme.orders", 0..2);
        sim.back_up("acme");
        sim.stop("globex");
        sim.roll_back("acme");
        sim.start(&["acme"]);
        sim.send("acme", "orders", "k=after-the-reset");
        sim.stop("acme");

        sim.spawn("globex");
        sim.recover("acme", "--backup acme.backup");
        assert_eq!(exports(sim, "acme", "globex", "acme.orders", 0..2), before);
        assert_has(&kept_records(sim, "acme"), &["after-the-reset"]);
    });
}

#[test]
fn a_member_exports_a_deleted_topic_although_it_has_missed_one_of_its_partitions() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        sim.share("acme", "orders", &[], &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        let before = exports(sim, "globex", "acme", "acme.orders", 0..1);
        sim.back_up("globex");
        sim.stop("globex");
        sim.grow_topic("acme", "orders", 2);
        sim.delete_topic("acme", "orders");
        sim.restore("globex");
        assert_eq!(exports(sim, "globex", "acme", "acme.orders", 0..1), before);
    });
}

#[test]
fn a_hidden_member_that_was_reset_gets_the_receipts_of_a_topic_that_only_its_backup_knows() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        sim.snapshot("globex");
        sim.share("acme", "orders", &[], &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        let before = exports(sim, "globex", "acme", "acme.orders", 0..1);
        sim.back_up("globex");
        sim.delete_topic("acme", "orders");
        sim.roll_back("globex");
        sim.recover("globex", "--backup globex.backup");
        assert_eq!(exports(sim, "globex", "acme", "acme.orders", 0..1), before);
    });
}

#[test]
fn erasures_are_listed_after_a_cut_has_removed_the_block_of_one() {
    scenario(|sim| {
        cut_soon(sim, "*");
        sim.configure("*", "evidence.retention", "10s");
        sim.two_companies();
        sim.share("acme", "orders", &[("file.delete.delay.ms", "0")], &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        sim.delete_records("acme", "orders", 1);
        sim.erase("acme", "orders", 0);
        sim.sleep(4 * UNTIL_CUT);
        sim.counts("acme", "waybill_ledger_cut_blocks_total");
        sim.back_up("acme");
        sim.restore("acme");
        sim.send("acme", "orders", "k=later");
        sim.erase("acme", "orders", GAP + 1);
        for (name, topic) in [("acme", "orders"), ("globex", "acme.orders")] {
            sim.says(name, &format!("payload erase --topic {topic} --status"), &(GAP + 1).to_string());
        }
    });
}

#[test]
fn evidence_retention_reaches_a_restored_deleted_topic_and_then_its_backup() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[("file.delete.delay.ms", "0")], &["globex"]);
        deliver(sim, "acme", "globex", "orders", 0);
        sim.delete_topic("acme", "orders");
        sim.sleep(UNTIL_CUT);
        sim.back_up("acme");
        sim.configure("acme", "evidence.retention", "10s");
        sim.restore("acme");
        let statement = "statement --partner globex --month 2027-01";
        let mut number = 0;
        sim.eventually("the evidence is removed", |sim| {
            number += 1;
            let said = sim.waybill("acme", &format!("{statement} -o statement-{number}"));
            holds(said.contains("removed by evidence.retention"), said)
        });
        sim.back_up("acme");
        sim.configure("acme", "evidence.retention", "3650d");
        sim.restore("acme");
        assert_has(&sim.waybill("acme", statement), &["removed by evidence.retention"]);
    });
}

#[test]
fn a_core_gets_back_the_audits_of_ledgers_that_it_does_not_follow() {
    scenario(|sim| {
        sim.two_companies();
        sim.join("initech", Joining::AsMember);
        sim.waybill("initech", "partner accept globex");
        // acme is no party to the first topic, drops the second, and loses the third before its last batch.
        sim.share("globex", "parts", &[BY_OWNER, ("waybill.visibility", "network")], &["initech"]);
        deliver(sim, "globex", "initech", "parts", 0);
        for topic in ["offers", "invoices"] {
            sim.share("globex", topic, &[BY_OWNER, ("waybill.visibility", "network")], &["acme"]);
            deliver(sim, "globex", "acme", topic, 0);
        }
        sim.waybill("acme", "partner decline globex --topic offers --drop");
        sim.revoke("globex", "acme", "invoices");
        sim.sleep(Duration::from_secs(5));
        sim.send("globex", "invoices", "b=after-the-revocation");
        // A member shares its blocks with the core after at most 25 s.
        sim.sleep(Duration::from_secs(30));
        let all = |sim: &mut Sim| {
            ["globex.parts", "globex.offers", "globex.invoices"]
                .map(|topic| exports(sim, "acme", "globex", topic, 0..1))
        };
        let before = all(sim);
        assert_eq!(audit(sim, "acme", "globex.invoices").lines().count(), 2);
        sim.back_up("acme");
        ["globex", "initech"].iter().for_each(|name| sim.stop(name));
        sim.lose_disk("acme");
        sim.try_restore("acme", "--without globex,initech --wait 5").result().expect("the restore");
        sim.start(&["acme"]);
        assert_eq!(all(sim), before);

        sim.start(&["globex", "initech"]);
        sim.send("globex", "parts", "b=later");
        sim.eventually("the core follows the members again", |sim| {
            let audit = audit(sim, "acme", "globex.parts");
            holds(audit.lines().count() == 2, audit)
        });
    });
}

#[test]
fn a_rewritten_batch_from_before_a_cut_keeps_its_receipt() {
    scenario(|sim| {
        cut_soon(sim, "*");
        sim.configure("*", "log.cleaner.backoff.ms", "200");
        sim.two_companies();
        let settings = [("cleanup.policy", "compact,delete"), ("file.delete.delay.ms", "0")];
        sim.share("acme", "prices", &[&settings[..], &COMPACTED_AT_ONCE[1..]].concat(), &["globex"]);
        sim.send("acme", "prices", "tea=1 rye=2");
        sim.has_signed("acme", "prices", 1, "received globex");
        sim.send("acme", "prices", "tea=3");
        sim.reads("globex", "prices", "1:rye=2 2:tea=3");
        sim.has_signed("acme", "prices", 1, "rechecked globex");
        sim.delete_records("acme", "prices", 3);
        sim.counts("globex", "waybill_ledger_cut_blocks_total");
        sim.sleep(UNTIL_CUT);
        let before = exports(sim, "globex", "acme", "acme.prices", 0..3);
        assert_has(&before, &["rewritten "]);
        sim.back_up("globex");
        sim.restore("globex");
        assert_eq!(exports(sim, "globex", "acme", "acme.prices", 0..3), before);
    });
}

#[test]
fn a_countersignature_that_comes_after_a_backup_is_in_the_next() {
    scenario(|sim| {
        sim.two_companies();
        sim.join("initech", Joining::AsMember);
        sim.share("acme", "orders", &[BY_OWNER, ("waybill.pull", "lazy")], &["globex", "initech"]);
        sim.sleep(Duration::from_secs(5));
        sim.stop("initech");
        sim.send("acme", "orders", "a=1");
        assert_lacks(&sim.receipt_says("acme", "orders", 0, "Countersigned by globex"), &["by initech"]);
        sim.back_up("acme");
        sim.start(&["initech"]);
        let both = sim.receipt_says("acme", "orders", 0, ", by initech");
        sim.back_up("acme");
        ["globex", "initech"].iter().for_each(|name| sim.stop(name));
        sim.lose_disk("acme");
        sim.try_restore("acme", "--without globex,initech --wait 5").result().expect("the restore");
        sim.start(&["acme"]);
        assert_eq!(receipt(sim, "acme", "orders", 0), both);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn one_of_a_core_of_four_gets_back_what_all_have_cut() {
    scenario(|sim| {
        cut_soon(sim, "*");
        sim.core_of_four();
        sim.share("acme", "orders", &[BY_NETWORK, SHORT_LIVED[0], SHORT_LIVED[1]], &["globex"]);
        (0..3).for_each(|offset| deliver(sim, "acme", "globex", "orders", offset));
        sim.counts("globex", "waybill_ledger_cut_blocks_total");
        let before = [0, 1, 2].map(|offset| events(sim, "globex", offset));
        sim.back_up("globex");
        (3..5).for_each(|offset| deliver(sim, "acme", "globex", "orders", offset));
        sim.sleep(2 * UNTIL_CUT);
        sim.restore("globex");
        deliver(sim, "acme", "globex", "orders", 5);
        assert_eq!([0, 1, 2].map(|offset| events(sim, "globex", offset)), before);
        assert_eq!(sim.alerts("globex"), Vec::<serde_json::Value>::new());
    });

    fn events(sim: &mut Sim, name: &str, offset: i64) -> Vec<String> {
        let said = receipt(sim, name, "acme.orders", offset);
        // Which replicas have witnessed it changes with each cut.
        said.lines().take_while(|line| !line.starts_with("Witnessed")).map(str::to_owned).collect()
    }
}

#[test]
fn the_verdict_finds_nothing_missing_after_a_restore_with_a_deleted_and_a_revoked_topic() {
    scenario(|sim| {
        sim.two_companies();
        for name in ["orders", "offers", "drafts"] {
            sim.share("acme", name, &[], &["globex"]);
            sim.add_flow("acme", Topic::plain(name, ACME, Writer::Once), &["globex"]);
            sim.has_signed("acme", name, 0, "received globex");
        }
        sim.act("offers", Act::Revoke("globex"));
        sim.act("drafts", Act::Delete);
        for name in ["globex", "acme"] {
            let exports = sim.exports(name);
            sim.back_up(name);
            sim.restore(name);
            sim.expect_exports(&exports);
        }
    });
}

#[test]
fn the_drill_and_the_restore_say_what_the_run_has_said_that_the_backup_lacks() {
    scenario(|sim| {
        sim.two_companies();
        sim.waybill("acme", "partner limit globex --partitions 1");
        for topic in ["invoices", "reminders"] {
            trade(sim, "globex", "acme", topic);
            sim.revoke("globex", "acme", topic);
            sim.sleep(Duration::from_secs(30));
        }
        let what = "it has batches that we sent or signed for, but no replica on this node";
        sim.refuses("acme", "backup acme.backup", what);
        let drill = sim.try_offline(CHECK);
        drill.expect_refusal("is incomplete");
        assert_has(&drill.stdout, &[what]);
        assert_has(&sim.restore("acme"), &["The backup is incomplete for", what]);
        // Only the content is missing.
        for topic in ["globex.invoices", "globex.reminders"] {
            sim.receipt_says("acme", topic, 0, "received ");
        }
    });
}

#[test]
fn damaged_evidence_is_written_again_and_costs_only_receipts_if_it_is_skipped() {
    scenario(|sim| {
        cut_soon(sim, "acme");
        sim.two_companies();
        sim.share("acme", "orders", &SHORT_LIVED, &["globex"]);
        (0..2).for_each(|offset| deliver(sim, "acme", "globex", "orders", offset));
        trade(sim, "acme", "globex", "drafts");
        sim.delete_topic("acme", "drafts");
        sim.counts("acme", "waybill_ledger_cut_blocks_total");
        sim.sleep(UNTIL_CUT);
        sim.back_up("acme");
        sim.files("acme.backup", "pieces").iter().for_each(|piece| std::fs::write(piece, "x").expect("a piece"));
        sim.back_up("acme");
        sim.offline(CHECK);

        let index = std::fs::read("acme.backup/waybill-backup").expect("an index");
        let index = waybill_node::backup::Signed::open(&index.into()).expect("an index").index;
        let rows = index.evidence.values().flat_map(|it| &it.before_cut).flat_map(|it| &it.rows);
        for rows in rows {
            std::fs::remove_file(format!("acme.backup/pieces/{}", rows.piece.digest)).expect("a piece");
        }
        sim.try_offline(CHECK).expect_refusal("is missing");
        assert_has(&sim.offline(&format!("{CHECK} --skip-damaged")), &["SKIPPED", "is missing"]);
        sim.lose_disk("acme");
        let said = sim.try_restore("acme", "--skip-damaged").result().expect("the restore");
        assert_has(&said, &["orders, partition 0: its blocks in the backup are damaged"]);
        sim.start(&["acme"]);
        sim.reads("acme", "orders", "1:k=1");
    });
}

fn cut_soon(sim: &mut Sim, whose: &str) {
    sim.configure(whose, "ledger.retention", "10s");
    sim.configure("*", "log.retention.check.interval.ms", "1000");
}

/// Sends the record at an offset, and waits until both parties have the reader's signature for it.
#[track_caller]
fn deliver(sim: &mut Sim, owner: &str, reader: &str, topic: &str, offset: i64) {
    sim.send(owner, topic, &format!("k={offset}"));
    sim.has_signed(owner, topic, offset, &format!("received {reader}"));
    sim.receipt_says(reader, &format!("{owner}.{topic}"), offset, "received ");
}

/// What the verifier says of a node's receipt of an offset. It does not wait for evidence to arrive.
#[track_caller]
fn receipt(sim: &mut Sim, name: &str, topic: &str, offset: i64) -> String {
    sim.waybill(name, &format!("receipt export --topic {topic} --partition 0 --offset {offset} -o r.receipt"));
    sim.offline("receipt verify r.receipt --genesis genesis.json")
}

#[track_caller]
fn audit(sim: &mut Sim, name: &str, topic: &str) -> String {
    sim.waybill(name, &format!("audit --topic {topic} --json"))
}

/// A node's audit of a topic, its receipts of some offsets, and the table of its statement for a partner.
#[track_caller]
fn exports(sim: &mut Sim, name: &str, partner: &str, topic: &str, offsets: std::ops::Range<i64>) -> String {
    let mut all = audit(sim, name, topic);
    all.extend(offsets.map(|offset| receipt(sim, name, topic, offset)));
    let folder = format!("statement-{}", sim.now().as_millis());
    sim.waybill(name, &format!("statement --partner {partner} --month 2027-01 -o {folder}"));
    let tables = sim.files(&folder, "").into_iter().filter(|file| file.extension() == Some("csv".as_ref()));
    let tables = String::from_iter(tables.map(|file| std::fs::read_to_string(file).expect("a table")));
    assert!(tables.lines().count() > 1, "{tables}");
    all + &tables
}
