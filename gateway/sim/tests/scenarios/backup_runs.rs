//! Tests what a run of `waybill backup` refuses, keeps and reports, and when a further run is due.

use crate::common::{assert_has, assert_lacks, holds, trade};
use std::path::Path;
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

const IF_DUE: &str = "backup acme.backup --if-due";
const CHECK: &str = "restore acme.backup --root acme.root --check";
/// The pause after a first failure, and the time that a node takes to notice one.
const PAUSE: Duration = Duration::from_secs(75);

#[test]
fn a_destination_that_has_lost_its_backup_is_refused_and_rotating_disks_need_one_agreement_each() {
    scenario(|sim| {
        sim.found("acme");
        sim.back_up("acme");
        rename("acme.backup", "first-disk");
        sim.refuses("acme", "backup acme.backup", "no longer has the backup of");
        sim.kill_and_restart(&["acme"]);
        sim.refuses("acme", "backup acme.backup --anew", "--new-destination");
        assert!(!Path::new("acme.backup").exists());

        sim.waybill("acme", "backup acme.backup --new-destination");
        for (out, back) in [("second-disk", "first-disk"), ("first-disk", "second-disk")] {
            rename("acme.backup", out);
            sim.refuses("acme", "backup acme.backup", "no longer has the backup of");
            rename(back, "acme.backup");
            sim.back_up("acme");
        }

        // A node of release 0.4 has noted only its last backup.
        sim.stop("acme");
        std::fs::remove_file("acme/data/backup-results").expect("the node's notes");
        sim.start(&["acme"]);
        rename("acme.backup", "second-disk");
        sim.refuses("acme", "backup acme.backup", "no longer has the backup of");
        sim.waybill("acme", "backup elsewhere");
    });
}

#[test]
fn a_predecessors_backup_stays_through_killed_and_incomplete_runs_and_then_takes_erased_records_along() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=erased-later");
        sim.back_up("acme");
        let inherited = sim.files("acme.backup", "pieces");
        let all_stay = || inherited.iter().all(|piece| piece.exists());
        sim.restore("acme");
        sim.erase("acme", "notes", 0);
        let predecessor = "acme.backup/predecessors/node-1";
        sim.kill_during("acme", "backup acme.backup", |_| Path::new("acme.backup/waybill-backup.unfinished").exists());
        assert_has(&sim.offline(CHECK), &["shows node 1 ", "1 batch"]);
        sim.start(&["acme"]);

        sim.create("acme", "drafts", &[]);
        sim.send("acme", "drafts", "a=lost");
        sim.stop("acme");
        sim.delete("acme", "data/outbox");
        sim.start(&["acme"]);
        sim.refuses("acme", "backup acme.backup", &format!("{predecessor} stays until a run is complete"));
        assert!(all_stay());
        let successors = sim.try_offline(CHECK);
        assert_has(&successors.stdout, &["incomplete for drafts", &format!("still in {predecessor}")]);
        assert_has(&sim.offline(&format!("restore {predecessor} --root acme.root --check")), &["node 1 ", "1 batch"]);
        sim.refuses("acme", &format!("backup {predecessor}"), "can only be restored");

        sim.says("acme", "payload lost --skip --topic drafts", "1 lost batch");
        sim.back_up("acme");
        assert!(inherited.iter().all(|piece| !piece.exists()) && !Path::new(predecessor).exists());
        assert_has(&sim.offline(CHECK), &["0 batches"]);
    });
}

#[test]
fn a_damaged_note_of_earlier_restores_is_not_taken_for_none() {
    scenario(|sim| {
        sim.found("acme");
        sim.back_up("acme");
        sim.restore("acme");
        sim.lose_disk("acme");
        std::fs::write("acme.backup/waybill-backup.successors", "damaged").expect("a note");
        assert_has(&sim.try_restore("acme", "").result().expect_err("a refusal"), &["successors is damaged"]);
        sim.try_restore("acme", "--skip-damaged --dismiss-all").result().expect("a successor");
    });
}

#[test]
fn a_predecessors_backup_stays_if_a_piece_of_its_successors_comes_back_damaged() {
    scenario(|sim| {
        sim.found("acme");
        sim.back_up("acme");
        sim.restore("acme");
        // With many pieces, the first is there for several steps before it is read back.
        for topic in ["a", "b", "c", "d", "e", "f"] {
            sim.create("acme", topic, &[]);
            sim.send("acme", topic, "a=1");
        }
        let inherited = sim.files("acme.backup", "pieces");
        let new_piece = |sim: &Sim| {
            let mut pieces = sim.files("acme.backup", "pieces").into_iter();
            pieces.find(|piece| !inherited.contains(piece) && piece.extension().is_none())
        };
        let run = sim.waybill_with(
            "acme",
            "backup acme.backup",
            |sim| new_piece(sim).is_some(),
            |sim| {
                let piece = new_piece(sim).expect("a new piece");
                let size = std::fs::metadata(&piece).expect("a piece").len();
                std::fs::write(piece, vec![0; size as usize]).expect("a piece");
            },
        );
        run.expect_refusal("the predecessor's backup stays");
        assert_has(&sim.offline(CHECK), &["shows node 1 "]);
        sim.back_up("acme");
        assert_lacks(&sim.offline(CHECK), &["shows node 1 "]);
    });
}

#[test]
fn age_and_result_are_metrics_alerts_and_a_line_on_the_page() {
    scenario(|sim| {
        sim.found("acme");
        assert_has(&sim.get("acme", "/"), &["This node knows of no backup."]);
        assert_lacks(&sim.get("acme", "/metrics"), &["waybill_backup_"]);
        sim.back_up("acme");
        sim.sleep(Duration::from_secs(100));
        assert!((100.0..110.0).contains(&sim.metric("acme", "waybill_backup_age_seconds")));
        has_result(sim, "complete");
        assert_has(&sim.get("acme", "/"), &["The last backup of this node is from", "The last run was complete."]);
        assert_eq!(sim.alerts("acme"), Vec::<serde_json::Value>::new());

        // This run fails before it asks the node for anything of the backup.
        std::fs::write("acme.backup/waybill-backup", "damaged").expect("the index");
        sim.refuses("acme", "backup acme.backup", "is damaged");
        assert_has(&sim.alert("acme", "backup-failed")["evidence"].to_string(), &["acme.backup", "is damaged"]);
        sim.kill_and_restart(&["acme"]);
        has_result(sim, "failed");
        assert!(sim.metric("acme", "waybill_backup_age_seconds") >= 100.0);
        assert_has(&sim.get("acme", "/"), &["The last run has failed"]);
        assert_has(&sim.waybill("acme", "status"), &["FAILED: ", "is damaged"]);
        sim.alert_lasts("acme", "backup-failed");
        sim.waybill("acme", "backup acme.backup --anew");
        has_result(sim, "complete");
        sim.alert_ends("acme", "backup-failed");

        sim.stop_all_for(3);
        sim.start(&["acme"]);
        sim.alert("acme", "backup-overdue");
        sim.alert_lasts("acme", "backup-overdue");
        assert_has(&sim.waybill("acme", IF_DUE), &["no backup there from the last day", "written"]);
        sim.alert_ends("acme", "backup-overdue");
    });
}

#[test]
fn a_run_counts_as_failed_and_is_repeated_if_the_node_was_down_or_the_run_was_killed() {
    scenario(|sim| {
        sim.found("acme");
        sim.back_up("acme");
        sim.stop("acme");
        sim.refuses("acme", IF_DUE, "does not answer");
        sim.start(&["acme"]);
        sim.sleep(PAUSE);
        has_result(sim, "complete");

        sim.stop("acme");
        sim.refuses("acme", "backup acme.backup", "does not answer");
        sim.start(&["acme"]);
        is_repeated(sim, "does not answer");
        let notes = || std::fs::read("acme/data/backup-results").expect("the node's notes");
        let before = notes();
        sim.kill_during("acme", "backup acme.backup", |_| notes() != before);
        sim.start(&["acme"]);
        is_repeated(sim, "the run was interrupted");
    });

    fn is_repeated(sim: &mut Sim, reason: &str) {
        has_result(sim, "failed");
        assert_has(&sim.waybill("acme", "status"), &[reason]);
        assert_eq!(sim.waybill("acme", IF_DUE), "");
        sim.sleep(PAUSE);
        assert_has(&sim.waybill("acme", IF_DUE), &["the last run was not complete", "written"]);
        has_result(sim, "complete");
        assert_eq!(sim.waybill("acme", IF_DUE), "");
    }
}

#[test]
fn a_backup_is_due_after_each_change_of_the_system_ledger_once_a_lone_core_hides_its_members() {
    scenario(|sim| {
        sim.found("acme");
        assert_has(&sim.waybill("acme", IF_DUE), &["knows of no backup there", "written"]);
        sim.join("globex", Joining::BehindFirewall);
        trade(sim, "acme", "globex", "orders");
        assert_eq!(sim.waybill("acme", IF_DUE), "", "globex has the system ledger too");

        sim.waybill("acme", "network hide-members");
        sim.says("acme", "status", "only this node has the system ledger");
        backs_up_a_change(sim);
        // Neither records, nor time, nor the backup itself make a further one due.
        sim.send("acme", "orders", "b=2");
        sim.sleep(Duration::from_secs(300));
        assert_eq!(sim.waybill("acme", IF_DUE), "");

        // A backup elsewhere does not count, and neither does a run that fails.
        trade(sim, "globex", "acme", "invoices");
        sim.waybill("acme", "backup elsewhere");
        rename("acme.backup", "unmounted");
        sim.refuses("acme", IF_DUE, "no longer has the backup");
        assert_eq!(sim.waybill("acme", IF_DUE), "", "it would run in a loop");
        rename("unmounted", "acme.backup");
        sim.sleep(PAUSE);
        assert_has(&sim.waybill("acme", IF_DUE), &["written"]);
        assert_eq!(sim.waybill("acme", IF_DUE), "");
    });
}

#[test]
fn a_change_of_the_system_ledger_during_a_run_makes_another_due() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        // The run waits for this batch, which may still be on its way from another node, after it has noted the
        // ledgers' ends.
        sim.create("acme", "drafts", &[]);
        sim.send("acme", "drafts", "a=lost");
        sim.stop("acme");
        sim.delete("acme", "data/outbox");
        sim.start(&["acme"]);
        let has_piece =
            |sim: &Sim| Path::new("acme.backup/pieces").exists() && !sim.files("acme.backup", "pieces").is_empty();
        let run = sim.waybill_with("acme", "backup acme.backup", has_piece, |sim| {
            sim.share("globex", "invoices", &[], &["acme"]);
            sim.reads("acme", "globex.invoices", "");
            assert!(!Path::new("acme.backup/waybill-backup").exists(), "the run was over too soon");
        });
        run.expect_refusal("incomplete");
        has_result(sim, "incomplete");
        assert_has(&sim.try_waybill("acme", IF_DUE).stdout, &["the system ledger has changed"]);
        assert_eq!(sim.waybill("acme", IF_DUE), "");
        assert_lacks(&sim.restore("acme"), &["more change"]);
    });
}

#[track_caller]
fn backs_up_a_change(sim: &mut Sim) {
    assert_has(&sim.waybill("acme", IF_DUE), &["the system ledger has changed", "written"]);
    assert_eq!(sim.waybill("acme", IF_DUE), "");
}

#[track_caller]
fn has_result(sim: &mut Sim, result: &str) {
    sim.eventually(&format!("the last run's result is {result}"), |sim| {
        let is_set = sim.metric("acme", &format!("waybill_backup_result{{result=\"{result}\"}}")) == 1.0;
        holds(is_set && sim.metric("acme", "waybill_backup_result") == 1.0, "it is another")
    });
}

fn rename(from: &str, to: &str) {
    std::fs::rename(from, to).expect("a folder of the run");
}
