//! Tests what each run of a backup does to its destination.
//!
//! A run must write little if little has changed, and must never leave the backup worse than before.

use std::fs;

use waybill_compat_tests::harness::Process;
use waybill_compat_tests::librdkafka::{Record, delete_topic, produce, read_all, try_delete_records};
use waybill_compat_tests::organisations::{Organisations, free_port};
use waybill_compat_tests::turn;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_test_servers::s3::{BUCKET, S3};

use super::{BY_OWNER, Story, configure, pieces};

const MEGABYTE: u64 = 1_000_000;

/// One batch for each of these records of 900 KB.
fn send_large(story: &Story<'_>, topic: &str, count: u8) {
    let records: Vec<_> =
        (0..count).map(|fill| Record { value: Some(vec![fill; 900_000]), ..Record::default() }).collect();
    produce(&story.organisations.kafka("acme"), topic, &[("enable.idempotence", "true")], &records);
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_folder_follows_its_node_and_survives_interruptions_and_damage() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[("acme", "acme")]);
    let other = Organisations::with_nodes(&[("acme", "acme")]);
    configure(&organisations, "acme");
    organisations.configure("acme", "ledger.retention = '0s'\nlog.retention.check.interval.ms = 1000");
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    let kafka = organisations.kafka("acme");
    let backup = organisations.path().join("acme.backup");
    let megabytes = || pieces(&backup).iter().map(|(size, _)| size).sum::<u64>() / MEGABYTE;
    story.share("acme", "scans", &[BY_OWNER, ("file.delete.delay.ms", "0")], &[]);
    story.share("acme", "drafts", &[BY_OWNER], &[]);
    send_large(&story, "scans", 25);
    send_large(&story, "drafts", 3);
    story.back_up("acme");
    assert_eq!(megabytes(), 25);

    let large = || Vec::from_iter(pieces(&backup).into_iter().filter(|(size, _)| *size > MEGABYTE));
    let before = large();
    story.send("acme", "scans", "a=small");
    story.back_up("acme");
    assert_eq!((large(), before.len()), (before, 4), "only what is new is written");

    story.erase("acme", "scans", 12);
    story.back_up("acme");
    assert_eq!(megabytes(), 24);
    delete_topic(&kafka, "drafts").expect("its deletion");
    try_delete_records(&kafka, "scans", 5, LIMIT).expect("their deletion");
    eventually("the ledger is cut", LIMIT, || {
        (story.metric("acme", "waybill_ledger_cut_blocks_total") > 0.0).then_some(())
    });
    story.back_up("acme");
    assert_eq!(megabytes(), 17);

    let stranger = other.start();
    story.is_refused(story.run(&format!("backup acme.backup --node {}", other.http("acme"))), "of another network");
    stranger.into_iter().for_each(Process::terminate);
    damage_is_repaired(&story);

    send_large(&story, "scans", 40);
    let index = fs::read(backup.join("waybill-backup")).expect("an index");
    let whole = pieces(&backup);
    let line = format!("backup acme.backup --node {}", organisations.http("acme"));
    let mut interrupted = organisations.harness().start("backup.log", &mut story.command(&line));
    while pieces(&backup).len() == whole.len() && interrupted.status().is_none() {
        std::thread::yield_now();
    }
    interrupted.kill();
    assert_eq!(fs::read(backup.join("waybill-backup")).ok(), Some(index), "the run was over too soon");

    story.lose("acme");
    let wrong_root = format!("restore acme.backup --root {}/acme/root --dir acme", other.path().display());
    story.is_refused(story.run(&wrong_root), "is not encrypted to this root");
    let (_, damaged) = whole.last().expect("a piece").clone();
    let intact = fs::read(&damaged).expect("a piece");
    fs::write(&damaged, &intact[1..]).expect("a file of ours");
    story.is_refused(story.restore("acme", ""), "is damaged: continue with another copy");
    fs::write(&damaged, intact).expect("a file of ours");
    let said = story.restore("acme", "").expect_success("the restore").text();
    assert!(said.contains("Restored: 20 batches, 1 private topic") && !said.contains("Left out"), "{said}");
    story.is_refused(story.restore("acme", ""), "is restored already");
    story.resume("acme");
    let read = read_all(&kafka, "scans", &[0], 20);
    assert_eq!(
        Vec::from_iter(read.iter().map(|read| read.offset)),
        Vec::from_iter((5..26).filter(|offset| *offset != 12))
    );
    assert!(read[..19].iter().all(|read| read.record.value == Some(vec![read.offset as u8; 900_000])));
    story.back_up("acme");
    assert_eq!((megabytes(), backup.join("waybill-backup.unfinished").exists()), (17, false));
    story.nodes.into_iter().for_each(Process::terminate);
}

#[test]
fn a_node_comes_back_from_a_backup_in_a_bucket() {
    let organisations = Organisations::with_nodes(&[("acme", "acme"), ("globex", "globex")]);
    configure(&organisations, "acme");
    let s3 = S3::start();
    let mut story = Story { organisations: &organisations, nodes: organisations.start() };
    let back_up = |story: &Story<'_>, name| {
        story.run_with(&format!("backup s3://{BUCKET}/acme --node {}", organisations.http(name)), &s3.variables())
    };
    story.share("acme", "notes", &[BY_OWNER], &[]);
    story.send("acme", "notes", "a=1");
    back_up(&story, "acme").expect_success("the backup");
    story.is_refused(back_up(&story, "globex"), "a backup of node 1 of acme, and this is node 2");

    story.lose("acme");
    let restore = format!("restore s3://{BUCKET}/acme --root acme.root --dir acme");
    story.run_with(&restore, &s3.variables()).expect_success("the restore");
    story.resume("acme");
    story.reads("acme", "notes", "0:a=1");
    story.nodes.into_iter().for_each(Process::terminate);
}

#[test]
fn two_nodes_with_a_bucket_come_back_as_one_at_another_address_without_a_damaged_piece() {
    let _turn = turn::take();
    let organisations = Organisations::with_nodes(&[("acme", "acme"), ("globex", "globex"), ("acme-2", "acme")]);
    let s3 = S3::start();
    let mut story = Story { organisations: &organisations, nodes: Vec::new() };
    let variables = s3.variables();
    let environment = variables.each_ref().map(|(name, value)| (*name, value.as_str()));
    configure(&organisations, "acme");
    organisations.configure("acme", &format!("payload.store = 's3://{BUCKET}/all'"));
    story.nodes.extend(["acme", "globex", "acme-2"].map(|name| organisations.spawn_with(name, &environment)));
    story.nodes.iter().for_each(Process::wait_until_ready);
    story.share("acme", "scans", &[BY_OWNER], &[]);
    story.share("acme", "orders", &[BY_OWNER], &[]);
    send_large(&story, "scans", 2);
    story.send("acme", "orders", "a=1");
    story.back_up("acme");
    ["acme", "acme-2"].into_iter().for_each(|name| story.lose(name));
    fs::remove_file(pieces(&organisations.path().join("acme.backup")).pop().expect("a piece").1).expect("a piece");

    story.is_refused(story.restore("acme", ""), "acme also has node 3");
    let options = format!("--dismiss-all --skip-damaged --address 127.0.0.1:{}", free_port());
    let restored = story.run_with(&format!("restore acme.backup --root acme.root --dir acme {options}"), &variables);
    let said = restored.expect_success("the restore").text();
    assert!(said.contains("scans, partition 0: 2 batches within offsets 0 to 1 are LOST"), "{said}");
    story.nodes.push(organisations.spawn_with("acme", &environment));
    story.nodes.iter().for_each(Process::wait_until_ready);
    story.at("acme", "access grant globex orders").expect_success("the grant");
    story.reads("globex", "orders", "0:a=1");
    story.nodes.into_iter().for_each(Process::terminate);
}

fn damage_is_repaired(story: &Story<'_>) {
    let backup = story.organisations.path().join("acme.backup");
    let flip = |path| {
        let mut bytes = fs::read(&path).expect("a file");
        bytes[100] ^= 1;
        fs::write(path, bytes).expect("a file of ours");
    };
    let mut all = pieces(&backup);
    flip(all.pop().expect("a piece").1);
    fs::remove_file(&all[0].1).expect("a piece");
    let repaired = story.at("acme", "backup acme.backup --verify").expect_success("the repair");
    assert!(repaired.stderr.contains("2 files in acme.backup are missing or damaged"));
    assert_eq!(story.at("acme", "backup acme.backup --verify").expect_success("the check").stderr, "");
    flip(backup.join("waybill-backup"));
    story.is_refused(story.at("acme", "backup acme.backup"), "waybill-backup is damaged");
    story.at("acme", "backup acme.backup --anew").expect_success("a new backup");
}
