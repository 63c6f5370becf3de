//! Tests the verdict itself: for each kind of finding, a deliberate fault must produce that finding.
//!
//! A fault is either a node's misbehaviour (`gateway/node/src/misbehave.rs`), or something that happens to a disk or a
//! link. Each run is short and has two companies. [`fault`] does not compile until a new kind of finding has its test
//! here.

use std::fs;
use std::time::Duration;

use waybill_checker::files::Folder;
use waybill_checker::finding::Kind;
use waybill_checker::folders::{Import, OnExisting, Sender, Transfer, Version};
use waybill_checker::groups::GroupType;
use waybill_checker::history::{Outcome, marker};
use waybill_checker::topics::{ACME, Topic, Writer};
use waybill_sim::{Act, Sim, scenario};

use crate::common::holds;

/// A healthy network needs less for each promise, as the first test shows, so no finding comes from haste. The slowest
/// is a reader that signs for a compaction only after its archive has the earlier batch.
const PATIENCE: Duration = Duration::from_secs(30);

/// Lists each kind with the function that breaks its promise, and makes a test of that name.
macro_rules! guards {
    ($($kind:ident: $fault:ident,)*) => {
        /// The story that breaks a promise in this way, and returns the kinds that the verdict finds.
        fn fault(kind: Kind) -> fn(&mut Sim) -> Vec<Kind> {
            match kind {
                $(Kind::$kind => $fault,)*
            }
        }

        mod finds {
            $(#[test]
            fn $fault() {
                super::is_found(super::Kind::$kind);
            })*
        }
    };
}

guards! {
    Lost: a_compaction_that_removes_everything,
    Unreadable: a_sender_that_refuses_pulls,
    Misplaced: a_wrong_offset_in_an_acknowledgement,
    Uncommitted: an_aborted_transaction_that_is_served,
    StaleKey: a_tombstone_that_goes_before_its_value,
    Diverged: a_reader_that_misses_evidence,
    Unsigned: a_consumed_record_that_expires_before_its_receipt,
    Unarchived: an_archive_without_the_receipts_of_a_deleted_topic,
    SignedButMissing: a_received_record_that_is_on_no_disk,
    SignedButStored: a_copy_that_outlives_its_confirmed_erasure,
    Uncopied: a_record_on_one_of_two_disks,
    Unrestored: a_backup_without_the_receipts_of_a_deleted_topic,
    Skipped: a_group_that_is_told_a_later_offset,
    Redelivered: an_accepted_record_that_is_released,
    RevokedButServed: a_feigned_revocation,
    ErasedButServed: a_feigned_erasure,
    ErasedButStored: a_copy_that_outlives_an_unconfirmed_erasure,
    Unconfirmed: a_reader_that_confirms_no_erasure,
    Unsealed: a_sealed_record_in_a_core_dump,
    Unaudited: an_empty_audit_under_evidence_retention,
    Unproved: a_reader_that_does_not_sign_for_a_rewrite,
    Incomplete: a_file_that_is_cut_short,
    Destroyed: an_original_that_is_removed,
    Accused: a_sender_that_serves_wrong_bytes,
    Panic: a_task_that_panics,
    Stuck: a_node_that_is_not_ready,
    Unanswered: a_node_that_lists_nothing,
    Undone: a_private_topic_that_goes_back_to_its_owners_backup,
    Bundled: a_reader_that_signs_for_no_single_record,
}

#[test]
fn the_same_steps_without_a_fault_have_no_finding() {
    scenario(|sim| {
        sim.add_archive("globex");
        begin(sim, compacted());
        trade(sim, Topic { sealing: "key-on-pull", ..named("secrets") });
        trade(sim, Topic { writer: Writer::Transactional, ..named("payments") });
        sim.add_folder(Folder::new("scans", &orders(), "acme", vec!["globex"], 8));
        sim.add_group("globex", "orders", GroupType::Consumer, 1);
        sim.add_group("globex", "payments", GroupType::Share, 1);
        ["tea rye", "-tea"].into_iter().for_each(|keys| sim.write("orders", keys));
        let number = write_a_pair(sim);
        sim.erase_record("orders", number);
        sim.act("secrets", Act::Revoke("globex"));
        sim.write("secrets", "tea");
        assert_eq!(judge(sim), []);
    });
}

/// The trickle is there to have evidence owed when a fault comes, so it must really be deferred.
#[test]
fn the_evidence_of_a_trickle_is_deferred() {
    scenario(|sim| {
        begin(sim, Topic { writer: Writer::Trickle, ..orders() });
        sim.add_group("globex", "orders", GroupType::Consumer, 1);
        sim.sleep(Duration::from_secs(25));
        let delays_ms = Vec::from_iter(sim.get("acme", "/v1/audit/orders?format=json").lines().filter_map(|line| {
            let row: serde_json::Value = serde_json::from_str(line).expect("a row on each line");
            Some(row["organisations"]["globex"]["received"]["time_ms"].as_u64()? - row["sent_ms"].as_u64()?)
        }));
        assert!(delays_ms.iter().any(|delay_ms| *delay_ms > 5_000), "{delays_ms:?}");
    });
}

fn is_found(kind: Kind) {
    scenario(move |sim| {
        let found = fault(kind)(sim);
        assert!(found.contains(&kind), "the verdict has found {found:?}, and not {kind:?}");
    });
}

fn a_compaction_that_removes_everything(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, compacted());
    sim.misbehave("acme", "compact-too-much");
    sim.write("orders", "tea rye");
    sim.reads("acme", "orders", "");
    judge(sim)
}

fn a_sender_that_refuses_pulls(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("acme", "refuse-pulls");
    sim.write("orders", "tea");
    judge(sim)
}

fn a_wrong_offset_in_an_acknowledgement(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("acme", "misstate-offsets");
    sim.write("orders", "tea");
    sim.misbehave("acme", "");
    sim.write("orders", "rye");
    judge(sim)
}

fn an_aborted_transaction_that_is_served(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, Topic { writer: Writer::Transactional, ..orders() });
    sim.misbehave("globex", "hide-aborts");
    sim.eventually("a transaction is aborted, and the next has begun", |sim| {
        let writes = sim.history().logs.remove(0).writes;
        let last = writes.last().and_then(|write| write.transaction);
        holds(writes.iter().any(|write| write.outcome == Outcome::Aborted && write.transaction != last), writes.len())
    });
    judge(sim)
}

fn a_tombstone_that_goes_before_its_value(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, compacted());
    sim.misbehave("acme", "drop-tombstones");
    sim.write("orders", "tea -tea");
    sim.eventually("the tombstone is gone", |sim| {
        let read = sim.read("acme", "orders");
        holds(read.as_ref().is_ok_and(|read| !read.ends_with(":tea")), read)
    });
    judge(sim)
}

fn a_reader_that_misses_evidence(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    write_a_pair(sim);
    sim.cut_off(&["globex"]);
    sim.commit("acme", "clerks", "orders", 1);
    sim.shows("acme", "/v1/audit/orders", "committed by acme");
    judge(sim)
}

/// The verdict's own consumers no longer get the record, so only the group's history shows what is owed.
fn a_consumed_record_that_expires_before_its_receipt(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("globex", "withhold-receipts");
    sim.write("orders", "tea");
    consume_all(sim, GroupType::Consumer);
    sim.act("orders", Act::Retain(1_000));
    sim.reads("globex", "orders", "");
    judge(sim)
}

fn an_archive_without_the_receipts_of_a_deleted_topic(sim: &mut Sim) -> Vec<Kind> {
    sim.add_archive("globex");
    begin(sim, orders());
    consume_all(sim, GroupType::Consumer);
    let receipts = |sim: &Sim| {
        let files = sim.files("globex.share", "receipts").into_iter();
        Vec::from_iter(files.filter(|file| file.extension().is_some_and(|extension| extension == "receipt")))
    };
    sim.eventually("the archive has a receipt", |sim| holds(!receipts(sim).is_empty(), "it has none"));
    sim.act("orders", Act::Delete);
    sim.sleep(PATIENCE);
    receipts(sim).into_iter().try_for_each(fs::remove_file).expect("the archive's files");
    judge(sim)
}

/// Seeds also check this in the middle of a run, so both checks must find it.
fn a_received_record_that_is_on_no_disk(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    let at_once = sim.judge_possession("globex", |sim| {
        let number = write_a_pair(sim);
        sim.corrupt_all("globex", &marker("orders", number));
    });
    assert_eq!(Vec::from_iter(at_once.iter().map(|finding| finding.kind)), [Kind::SignedButMissing]);
    judge(sim)
}

fn a_copy_that_outlives_its_confirmed_erasure(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    let number = write_a_pair(sim);
    sim.copy("globex/data/inbox", "globex/inbox.old");
    sim.erase_record("orders", number);
    judge(sim)
}

fn a_record_on_one_of_two_disks(sim: &mut Sim) -> Vec<Kind> {
    sim.two_companies();
    sim.add_node("acme-2");
    trade(sim, orders());
    let value = marker("orders", write_a_pair(sim));
    sim.eventually("both nodes have a copy", |sim| holds(sim.is_on_disk("acme-2", &value), "one has none"));
    sim.corrupt_all("acme-2", &value);
    judge(sim)
}

fn a_group_that_is_told_a_later_offset(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("globex", "invent-commits");
    sim.write("orders", "tea");
    consume_all(sim, GroupType::Consumer);
    judge(sim)
}

fn an_accepted_record_that_is_released(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("globex", "release-accepted");
    consume_all(sim, GroupType::Share);
    sim.sleep(PATIENCE);
    judge(sim)
}

/// The topic is sealed, so the search of the disks shows nothing, and only the group's history does.
fn a_feigned_revocation(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, Topic { sealing: "key-on-pull", ..orders() });
    sim.misbehave("acme", "feign-revocations");
    sim.act("orders", Act::Revoke("globex"));
    sim.write("orders", "tea");
    consume_all(sim, GroupType::Consumer);
    judge(sim)
}

fn a_feigned_erasure(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("acme", "feign-erasures");
    sim.erase_record("orders", 0);
    judge(sim)
}

/// Nobody confirms an erasure once its topic is deleted, and the copies must go nevertheless.
fn a_copy_that_outlives_an_unconfirmed_erasure(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    let number = write_a_pair(sim);
    sim.copy("globex/data/inbox", "globex/inbox.old");
    sim.erase_record("orders", number);
    sim.act("orders", Act::Delete);
    judge(sim)
}

fn a_reader_that_confirms_no_erasure(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("globex", "withhold-confirmations");
    let number = write_a_pair(sim);
    sim.erase_record("orders", number);
    judge(sim)
}

fn a_sealed_record_in_a_core_dump(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, Topic { sealing: "key-on-pull", ..orders() });
    fs::write("acme/data/core", sim.read("acme", "orders").expect("the first batch")).expect("room on the disk");
    judge(sim)
}

/// All records may expire, so only the node's word that it has removed them could excuse the audit.
fn an_empty_audit_under_evidence_retention(sim: &mut Sim) -> Vec<Kind> {
    sim.configure("*", "evidence.retention", "10s");
    sim.two_companies();
    sim.share("acme", "orders", &[], &["globex"]);
    sim.reads("globex", "orders", "");
    sim.cut_off(&["globex"]);
    sim.add_flow("acme", orders(), &["globex"]);
    sim.act("orders", Act::Retain(60_000));
    assert_eq!(sim.try_get("globex", "/v1/audit/orders?format=json"), Some((200, String::new())));
    judge(sim)
}

fn a_reader_that_does_not_sign_for_a_rewrite(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("globex", "withhold-rechecks");
    let number = write_a_pair(sim);
    sim.erase_record("orders", number);
    sim.shows("acme", "/v1/audit/orders", "rewritten by acme");
    judge(sim)
}

fn a_reader_that_signs_for_no_single_record(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("globex", "withhold-record-roots");
    write_a_pair(sim);
    judge(sim)
}

/// The sender's disk has lost the end of the file, and it is sent again. The workload has used one of three names.
fn a_file_that_is_cut_short(sim: &mut Sim) -> Vec<Kind> {
    sim.two_companies();
    sim.add_folder(Folder::new("scans", &orders(), "acme", vec!["globex"], 8));
    sim.end_workload();
    let folder = sim.history().folders.remove(0);
    fs::write("part", &folder.content(0)[..100]).expect("room on the disk");
    for number in 0..3 {
        sim.waybill("acme", &format!("file send scans part --name {}", folder.name(number)));
    }
    judge(sim)
}

/// The simulator has no watched folders, so a command stands in for a source that is to keep its originals.
fn an_original_that_is_removed(sim: &mut Sim) -> Vec<Kind> {
    sim.two_companies();
    sim.grant("acme", "globex", "scans");
    fs::write("scan", "a drawing").expect("room on the disk");
    sim.waybill("acme", "file send scans scan --wait");
    sim.waybill("globex", "file get acme.scans scan -o imported");
    let judge_folders = || {
        let transfer = Transfer {
            topic: "scans".into(),
            sender: Sender::Keep,
            on_existing: OnExisting::Unset,
            versions: vec![Version { name: "scan".into(), content: "a drawing".into(), ..Version::default() }],
            imports: vec![Import { name: "scan".into(), content: fs::read("imported").expect("the fetched file") }],
            originals: fs::read("scan").into_iter().collect(),
            alerts: Default::default(),
        };
        Vec::from_iter(transfer.judge().iter().map(|finding| finding.kind))
    };
    assert_eq!(judge_folders(), []);
    fs::remove_file("scan").expect("the original");
    judge_folders()
}

/// The run that would have had them never takes place.
fn a_backup_without_the_receipts_of_a_deleted_topic(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.back_up("acme");
    write_a_pair(sim);
    sim.act("orders", Act::Delete);
    sim.sleep(Duration::from_secs(5));
    let exports = sim.exports("acme");
    sim.restore("acme");
    sim.judge_exports(&exports, PATIENCE).iter().map(|finding| finding.kind).collect()
}

fn a_sender_that_serves_wrong_bytes(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("acme", "serve-wrong-bytes");
    sim.write("orders", "tea");
    sim.alert("globex", "wrong-payload");
    sim.misbehave("acme", "");
    judge(sim)
}

fn a_task_that_panics(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.misbehave("acme", "panic stores");
    sim.counts("acme", "waybill_task_failures_total");
    judge(sim)
}

fn a_node_that_is_not_ready(sim: &mut Sim) -> Vec<Kind> {
    sim.found("acme");
    sim.kill("acme");
    judge(sim)
}

fn a_node_that_lists_nothing(sim: &mut Sim) -> Vec<Kind> {
    begin(sim, orders());
    sim.kill("acme");
    judge(sim)
}

fn a_private_topic_that_goes_back_to_its_owners_backup(sim: &mut Sim) -> Vec<Kind> {
    sim.two_companies();
    sim.create("acme", "orders", &orders().settings());
    sim.add_flow("acme", orders(), &[]);
    sim.back_up("acme");
    sim.act("orders", Act::Retain(60_000));
    sim.restore("acme");
    judge(sim)
}

fn judge(sim: &mut Sim) -> Vec<Kind> {
    sim.judge(PATIENCE).iter().map(|finding| finding.kind).collect()
}

/// Founds two companies that may misbehave, and has acme send the first batch of a topic that globex may read.
fn begin(sim: &mut Sim, topic: Topic) {
    sim.configure("*", "log.cleaner.backoff.ms", "500");
    sim.configure("*", "log.retention.check.interval.ms", "1000");
    sim.make_corruptible(&["acme", "globex"]);
    sim.two_companies();
    trade(sim, topic);
}

fn trade(sim: &mut Sim, topic: Topic) {
    sim.create_with_partitions("acme", topic.name, topic.partitions(), &topic.settings());
    sim.grant("acme", "globex", topic.name);
    sim.add_flow("acme", topic, &["globex"]);
}

/// Sends a batch of two records to `orders`, and waits until globex has signed for it. Returns the first one's number,
/// which is also its offset.
fn write_a_pair(sim: &mut Sim) -> usize {
    let number = sim.history().logs[0].writes.len();
    sim.write("orders", "oats barley");
    sim.has_signed("acme", "orders", number as i64, "received globex");
    number
}

/// Starts a group at globex, and waits until it has got the newest record of `orders`.
fn consume_all(sim: &mut Sim, group_type: GroupType) {
    sim.add_group("globex", "orders", group_type, 1);
    sim.eventually("the group has the newest record", |sim| {
        let log = sim.history().logs.remove(0);
        let deliveries = &log.groups[0].deliveries;
        holds(deliveries.iter().any(|delivery| delivery.record.number + 1 == log.writes.len()), deliveries)
    });
}

fn orders() -> Topic {
    named("orders")
}

fn compacted() -> Topic {
    Topic { is_compacted: true, ..orders() }
}

fn named(name: &'static str) -> Topic {
    Topic::plain(name, ACME, Writer::Once)
}
