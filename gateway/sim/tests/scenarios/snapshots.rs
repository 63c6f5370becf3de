//! Tests machines that are reset to a snapshot, are cloned, or boot again after they were replaced.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::common::{GAP, LAZY, SEALED, assert_has, assert_lacks, forgets, is_healthy, kept_records, trade};
use waybill_sim::{Joining, Sim, scenario};

/// Peers have a node's newest statement after this time.
const TOLD_WITHIN: Duration = Duration::from_secs(2);

#[test]
fn a_founder_that_is_reset_stops_and_recovers_its_revocations_erasures_and_records() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "orders", &[SEALED], &["globex"]);
        sim.share("acme", "patients", &[], &["globex"]);
        sim.create("acme", "notes", &[]);
        sim.grant("acme", "globex", "secret-*");
        ["orders", "notes"].iter().for_each(|topic| sim.send("acme", topic, "a=1"));
        sim.send("acme", "patients", "a=a-private-matter");
        sim.snapshot("acme");
        sim.revoke("acme", "globex", "secret-*");
        sim.erase("acme", "patients", 0);
        sim.send("acme", "orders", "b=2");
        sim.reads("globex", "orders", "0:a=1 1:b=2");
        sim.has_signed("globex", "orders", 1, "received globex");
        sim.sleep(TOLD_WITHIN);

        sim.roll_back("acme");
        assert_has(&sim.fails_to_start("acme", "was reset"), &["of globex knows", "waybill recover"]);
        sim.refuses("acme", "status", "must not run");
        let before = contents(sim, "acme");
        assert_has(&sim.waybill("acme", "recover"), &["was reset", "orders, partition 0: gets", "Nothing was changed"]);
        sim.refuses("acme", "recover --yes --root globex.root", "is not the root of acme");
        assert!(contents(sim, "acme") == before, "a plan or a refusal has changed the node's files");

        sim.recover("acme", "--gap 100");
        assert_lacks(&sim.waybill("acme", "access"), &["secret"]);
        forgets(sim, "acme", "a-private-matter");
        ["orders", "notes"].iter().for_each(|topic| sim.send("acme", topic, "c=3"));
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "orders", "0:a=1 1:b=2 102:c=3"));
        sim.reads("acme", "notes", "0:a=1 101:c=3");
        sim.receipt_says("globex", "orders", 102, "Offsets 2 to 101 were skipped");
        sim.join("notary", Joining::IntoCore);
        sim.receipt_says("notary", "orders", 0, "by acme");
        sim.settle();
    });
}

/// `recover` compares a running copy of the node with its partners, and the copy may sequence a block afterwards. A
/// successor that inherited it would have a global ledger to which the real history does not link.
#[test]
fn a_successor_inherits_no_block_that_the_recovery_itself_has_added() {
    scenario(|sim| {
        sim.make_corruptible(&["globex"]);
        sim.two_companies();
        trade(sim, "globex", "acme", "replies");
        sim.sleep(TOLD_WITHIN);
        sim.snapshot("globex");
        sim.send("globex", "replies", "b=second");
        sim.has_signed("acme", "replies", 1, "received acme");
        sim.sleep(TOLD_WITHIN);

        sim.misbehave("globex", "sequence-after-comparing");
        sim.roll_back("globex");
        sim.recover("globex", "--gap 100");
        sim.logs("globex", "the copy has added a block");
        sim.send("globex", "replies", "c=third");
        sim.reads("acme", "replies", "0:a=first 1:b=second 102:c=third");
        sim.has_signed("globex", "replies", 102, "received acme");
    });
}

#[test]
fn a_backup_refuses_a_node_that_was_reset_and_gives_it_its_private_records_back() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.back_up("acme");
        sim.snapshot("acme");
        sim.send("acme", "notes", "b=2");
        let forgotten = sim.producer("acme", None).id();
        sim.back_up("acme");
        let good = contents(sim, "acme.backup");

        sim.roll_back("acme");
        sim.start(&["acme"]);
        assert!(sim.producer("acme", None).id() > forgotten + 100, "producer ids may repeat");
        sim.send("acme", "notes", "x=after-the-reset");
        sim.refuses("acme", "backup acme.backup", "The backup is unchanged");
        sim.ends("acme", "its backup knows");
        assert!(contents(sim, "acme.backup") == good);

        assert_has(&sim.recover("acme", ""), &["with offsets 1 to 1"]);
        sim.reads("acme", "notes", "0:a=1 1:b=2");
        assert_has(&kept_records(sim, "acme"), &["after-the-reset", r#""offset":1"#]);
        sim.back_up("acme");
    });
}

#[test]
fn a_successor_does_not_overwrite_a_backup_that_it_has_never_read() {
    scenario(|sim| {
        sim.two_companies();
        sim.create("acme", "notes", &[]);
        sim.snapshot("acme");
        sim.send("acme", "notes", "a=only-in-the-backup");
        sim.back_up("acme");
        sim.sleep(TOLD_WITHIN);
        sim.roll_back("acme");
        sim.fails_to_start("acme", "was reset");
        sim.recover("acme", "");
        sim.refuses("acme", "backup acme.backup", "may have records which it lacks");
    });
}

#[test]
fn a_node_without_partners_takes_its_operators_word_for_a_reset_and_insists_on_a_backup_that_has_shown_one() {
    scenario(|sim| {
        sim.found("acme");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.refuses("acme", "recover --was-reset --yes", "stop it");
        sim.stop("acme");
        sim.recover("acme", "--was-reset --gap 10");

        sim.snapshot("acme");
        sim.send("acme", "notes", "b=2");
        sim.back_up("acme");
        sim.roll_back("acme");
        sim.start(&["acme"]);
        sim.refuses("acme", "backup acme.backup", "The backup is unchanged");
        sim.ends("acme", "its backup knows");
        sim.refuses("acme", "recover --yes", "name that with --backup");
        sim.recover("acme", "--backup acme.backup");
        sim.reads("acme", "notes", "0:a=1 11:b=2");
    });
}

#[test]
fn a_node_that_has_written_while_its_partner_was_off_stops_when_that_returns() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.snapshot("acme");
        sim.send("acme", "orders", "b=for-globex");
        sim.has_signed("globex", "orders", 1, "received globex");
        sim.sleep(TOLD_WITHIN);
        sim.stop("globex");
        sim.roll_back("acme");
        let started = sim.now();
        sim.start(&["acme"]);
        assert!(sim.now() - started < Duration::from_secs(10), "it has waited too long for globex");
        sim.send("acme", "orders", "b=another");

        sim.spawn("globex");
        sim.ends("acme", "was reset");
        sim.recover("acme", "");
        sim.send("acme", "orders", "c=3");
        ["acme", "globex"]
            .iter()
            .for_each(|name| sim.reads(name, "orders", &format!("0:a=first 1:b=for-globex {}:c=3", GAP + 2)));
        assert_has(&kept_records(sim, "acme"), &["another"]);
        is_healthy(sim, "globex");
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn one_of_three_nodes_is_reset_and_comes_back_without_a_gap() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        trade(sim, "acme", "globex", "orders");
        sim.snapshot("acme-2");
        sim.send("acme", "orders", "b=2");
        sim.sleep(TOLD_WITHIN);
        sim.roll_back("acme-2");
        sim.fails_to_start("acme-2", "was reset");
        sim.recover("acme-2", "");
        sim.is_ordered_by("acme", "orders", &["acme", "acme-2", "acme-3"]);
        sim.kill("acme");
        sim.send("acme-2", "orders", "c=3");
        ["acme-2", "globex"].iter().for_each(|name| sim.reads(name, "orders", "0:a=first 1:b=2 2:c=3"));
    });
}

#[test]
fn a_clone_stops_and_cannot_be_recovered_while_the_original_goes_on() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        ["acme", "globex"].iter().for_each(|name| sim.snapshot(name));
        sim.send("acme", "orders", "b=2");
        sim.sleep(TOLD_WITHIN);
        let clone = sim.boot_snapshot_elsewhere("acme", "runs twice");
        sim.refuses(clone, "recover --yes", "still runs");
        let clone = sim.boot_snapshot_elsewhere("globex", "runs twice");
        sim.refuses(clone, "recover --yes", "still runs");
        sim.send("acme", "orders", "c=3");
        sim.reads("globex", "orders", "0:a=first 1:b=2 2:c=3");
    });
}

#[test]
fn the_old_machine_of_a_founder_or_a_member_learns_of_its_dismissal_before_it_serves() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        for name in ["acme", "globex"] {
            sim.back_up(name);
            sim.snapshot(name);
            sim.restore(name);
            let old = sim.boot_snapshot_elsewhere(name, "was dismissed");
            assert_has(&sim.waybill(old, "recover --yes"), &["no longer in the network"]);
        }
    });
}

#[test]
fn a_node_whose_chain_is_unreadable_does_not_take_itself_for_a_copy() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.stop("acme");
        let chain = sim.files("acme", "data").into_iter().find(|file| file.ends_with("history")).expect("a chain");
        fs::write(chain, [0; 100]).expect("a file of ours");
        sim.start(&["acme"]);
        trade(sim, "acme", "globex", "later");
    });
}

#[test]
fn a_recovery_that_cannot_finish_changes_nothing() {
    scenario(|sim| {
        // A member would go on alone.
        sim.core(&["acme", "globex"]);
        trade(sim, "globex", "acme", "orders");
        sim.snapshot("globex");
        sim.send("globex", "orders", "b=2");
        sim.has_signed("acme", "orders", 1, "received acme");
        sim.sleep(TOLD_WITHIN);
        sim.roll_back("globex");
        sim.fails_to_start("globex", "was reset");
        sim.stop("acme");
        let before = contents(sim, "globex");
        sim.refuses("globex", "recover --yes --wait 5", "no node of the core answers");
        assert!(contents(sim, "globex") == before);

        sim.start(&["acme"]);
        sim.recover("globex", "");
        sim.reads("globex", "orders", "0:a=first 1:b=2");
        sim.settle();
    });
}

#[test]
fn a_recovery_keeps_others_out_and_continues_after_power_cuts() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.snapshot("acme");
        sim.send("acme", "orders", "b=2");
        sim.has_signed("globex", "orders", 1, "received globex");
        sim.sleep(TOLD_WITHIN);
        sim.roll_back("acme");

        let exists = |path: &str| Path::new("acme").join(path).exists();
        sim.begin_recovery("acme", "", |_| exists("data/recovering"));
        sim.try_offline("recover --dir acme").expect_refusal("`waybill recover` is running");
        sim.power_cut("acme");
        sim.begin_recovery("acme", "--gap 10", |_| exists("keys/replaced"));
        sim.power_cut("acme");
        sim.fails_to_start("acme", "its restore is not finished");
        for path in ["keys/signing.pk8", "data/journal"] {
            sim.begin_recovery("acme", "", |_| exists(path));
            sim.power_cut("acme");
        }
        let logged = sim.log("acme").len();
        sim.begin_recovery("acme", "", |sim| sim.log("acme")[logged..].contains("takes the ledger over"));
        sim.power_cut("acme");
        sim.fails_to_start("acme", "its restore is not finished");

        sim.recover("acme", "");
        ["orders", "notes"].iter().for_each(|topic| sim.send("acme", topic, "c=3"));
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "orders", "0:a=first 1:b=2 12:c=3"));
        sim.reads("acme", "notes", "0:a=1 11:c=3");
    });
}

#[test]
fn a_topic_from_after_a_reset_moves_from_the_store_to_files_once_the_recovery_can_finish() {
    scenario(|sim| {
        sim.found("acme");
        sim.snapshot("acme");
        sim.create("acme", "notes", &[]);
        sim.send("acme", "notes", "a=1");
        sim.back_up("acme");
        sim.roll_back("acme");
        sim.start(&["acme"]);
        sim.create("acme", "drafts", &[]);
        sim.send("acme", "drafts", "x=after-the-reset");
        sim.stop("acme");

        sim.copy("acme.backup", "damaged");
        let smallest =
            sim.files("damaged", "pieces").into_iter().min_by_key(|file| file.metadata().map(|it| it.len()).ok());
        fs::remove_file(smallest.expect("a piece")).expect("a file of ours");
        sim.refuses("acme", "recover --yes --backup damaged", "--skip-damaged");
        assert!(!Path::new("acme/data/branches").exists() && !Path::new("acme/data/branches.state").exists());

        assert_has(&sim.recover("acme", "--backup acme.backup"), &["the backup does not know its topic"]);
        assert_has(&kept_records(sim, "acme"), &["after-the-reset"]);
        forgets(sim, "acme/data/outbox", "after-the-reset");
        sim.reads("acme", "notes", "0:a=1");
    });
}

#[test]
fn a_sealed_batch_comes_from_the_backup_if_the_key_of_its_rewrite_is_lost() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "patients", &[SEALED, LAZY], &["globex"]);
        sim.snapshot("acme");
        sim.send("acme", "patients", "a=1 b=2");
        sim.back_up("acme");
        sim.erase("acme", "patients", 0);
        sim.reads("acme", "patients", "1:b=2");
        sim.sleep(5 * TOLD_WITHIN);
        // Payloads in a database outlive a reset, and their keys do not.
        sim.copy("acme/data/outbox", "acme.snapshot/data/outbox");
        sim.roll_back("acme");

        assert_has(&sim.recover("acme", "--backup acme.backup"), &["and 1 from the backup"]);
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "patients", "1:b=2"));
    });
}

/// The files below a directory, each with its length and its first bytes.
pub(crate) fn contents(sim: &Sim, dir: &str) -> Vec<(PathBuf, u64, Vec<u8>)> {
    let describe = |path: PathBuf| {
        let file = fs::File::open(&path).expect("a listed file");
        let mut start = Vec::new();
        (&file).take(1 << 20).read_to_end(&mut start).expect("a listed file");
        (path, file.metadata().expect("a listed file").len(), start)
    };
    sim.files(dir, "").into_iter().map(describe).collect()
}
