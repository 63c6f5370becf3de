//! Tests that neither a start nor `waybill recover` takes an error for damage, or an unreadable file for an absent one.

use std::fs;
use std::io::Read;
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::common::{GAP, assert_has, assert_lacks};
use crate::snapshots::contents;
use waybill_sim::{Sim, scenario};
use waybill_storage::files::with_checksum;

const RECOVER: &str = "recover --yes --root acme.root";
/// The first byte of a replica's record that holds a certificate.
const CERTIFICATE: u8 = 4;
/// Where the hash of the certified block begins in such a record.
const CERTIFIED_HEAD_AT: usize = 105;

#[test]
fn a_replay_that_differs_from_its_certificate_replaces_no_node_until_the_operator_gives_the_journal_up() {
    scenario(|sim| {
        with_notes(sim);
        sim.copy("acme/data/archive", "archive");
        sim.delete("acme", "data/archive");
        rewrite_records(sim, |record| record[CERTIFIED_HEAD_AT] ^= 1);
        sim.fails_to_start("acme", "differs from what a quorum has certified");
        is_refused(sim, &["differs from what a quorum has certified", "The cause is not known"]);

        sim.copy("archive", "acme/data/archive");
        sim.delete("acme", "data/journal");
        assert_has(&sim.recover("acme", ""), &["Replaces node 1"]);
        sim.reads("acme", "notes", "0:a=1");
    });
}

#[test]
fn a_journal_of_another_release_replaces_no_node() {
    scenario(|sim| {
        with_notes(sim);
        sim.copy("acme/data/journal", "journal");
        rewrite_records(sim, |record| record[0] = 99);
        is_refused(sim, &["a format that this release does not know", "the release of Waybill that the node last ran"]);

        sim.copy("journal", "acme/data/journal");
        let (segment, mut bytes) = first_segment(sim);
        bytes[7] += 1;
        let checksum = crc(&bytes[..24]);
        bytes[24..28].copy_from_slice(&checksum);
        overwrite(&segment, &bytes[..28]);
        is_refused(sim, &["another version of the journal", "no sign of damage"]);

        sim.copy("journal", "acme/data/journal");
        goes_on_as_it_was(sim);
    });
}

#[test]
fn a_second_failure_after_damage_is_not_taken_for_a_lost_journal() {
    scenario(|sim| {
        with_notes(sim);
        sim.delete("acme", "data/archive");
        rewrite_records(sim, |record| record[CERTIFIED_HEAD_AT] ^= 1);
        sim.corrupt("acme", "data/journal", "drafts");
        is_refused(sim, &["the journal is corrupt", "Without the damaged part", "differs from what a quorum"]);
    });
}

#[test]
fn a_journal_whose_last_segment_is_unusable_keeps_the_segments_before() {
    scenario(|sim| {
        with_notes(sim);
        let (first, _) = first_segment(sim);
        // A gap in the numbers, after which the rest cannot be trusted.
        fs::write(first.with_file_name("0000000000000003.segment"), "noise").expect("a file of ours");
        sim.fails_to_start("acme", "lacks segment 2");
        sim.recover("acme", "--no-backup");
        sim.send("acme", "notes", "b=2");
        sim.reads("acme", "notes", &format!("0:a=1 {}:b=2", GAP + 1));
    });
}

#[test]
fn files_out_of_reach_are_not_taken_for_lost_ones() {
    scenario(|sim| {
        with_notes(sim);
        for name in ["data/journal", "data/archive", "data/snapshots", "data/history"] {
            let path = Path::new("acme").join(name);
            fs::rename(&path, "elsewhere").expect("a file of the node");
            symlink("on-a-disk-that-is-not-mounted", &path).expect("a link");
            sim.refuses("acme", RECOVER, "Check that the disk is mounted");
            fs::remove_file(&path).and_then(|()| fs::rename("elsewhere", &path)).expect("a file of the node");
        }
        sim.set_disk_full("acme", true);
        is_refused(sim, &["No space left", "no sign of damage"]);
        sim.set_disk_full("acme", false);
        goes_on_as_it_was(sim);
    });
}

#[test]
fn a_node_without_readable_keys_or_configuration_is_not_taken_for_no_node() {
    scenario(|sim| {
        with_notes(sim);
        let with_backup = format!("{RECOVER} --backup acme.backup");
        for name in ["acme/keys/node", "acme/node.toml"] {
            fs::rename(name, "elsewhere").expect("a file of the node");
            let before = contents(sim, "acme");
            sim.try_offline(&format!("{with_backup} --dir acme")).expect_refusal(&format!("{name} is missing"));
            assert!(contents(sim, "acme") == before);
            fs::rename("elsewhere", name).expect("a file of the node");
        }
        let owner = fs::read("acme/keys/node").expect("a file of the node");
        fs::write("acme/keys/node", "noise").expect("a file of the node");
        sim.refuses("acme", "recover --root acme.root --backup acme.backup", "not an organisation and a node's number");
        fs::write("acme/keys/node", owner).expect("a file of the node");
        goes_on_as_it_was(sim);
    });
}

#[test]
fn a_node_does_not_start_without_the_small_files_that_keep_it_from_doing_harm() {
    scenario(|sim| {
        with_notes(sim);
        fs::rename("acme/data/history", "history").expect("a file of the node");
        for name in ["superseded", "history", "rewinds", "branches.state", "branch-points"] {
            let path = Path::new("acme/data").join(name);
            fs::create_dir(&path).expect("a directory in the file's place");
            sim.fails_to_start("acme", &format!("{name}: Is a directory"));
            fs::remove_dir(&path).expect("a directory of ours");
            if name == "history" {
                fs::rename("history", path).expect("a file of the node");
            }
        }
        fs::write("acme/data/branches.state", "noise").expect("a file of ours");
        sim.fails_to_start("acme", "revocations and erasures of branches");
        fs::remove_file("acme/data/branches.state").expect("a file of ours");

        fs::write("acme/data/superseded", "noise").expect("a file of ours");
        sim.fails_to_start("acme", "--was-reset");
        is_refused(sim, &["superseded: it is damaged", "--was-reset"]);
        fs::remove_file("acme/data/superseded").expect("a file of ours");

        fs::write("acme/data/time", "noise").expect("a file of ours");
        sim.start(&["acme"]);
        sim.shows("acme", "/readyz", "doubts its clock");
    });
}

#[test]
fn a_damaged_note_of_the_last_backup_does_not_lead_to_a_successor_without_it() {
    scenario(|sim| {
        with_notes(sim);
        fs::write("acme/data/last-backup", "noise").expect("a file of ours");
        sim.refuses("acme", &format!("{RECOVER} --was-reset"), "name the backup with --backup");
        assert_has(&sim.recover("acme", "--was-reset --backup acme.backup"), &["lacks from acme.backup"]);
    });
}

#[test]
fn the_renewal_of_a_certificate_is_a_step_of_the_plan() {
    scenario(|sim| {
        sim.configure("acme", "root.dir", "");
        sim.found("acme");
        for (days, steps) in [(700, 1), (100, 2)] {
            sim.stop_all_for(days);
            let before = contents(sim, "acme");
            let printed = sim.try_waybill("acme", "recover --json").stdout;
            let plan: serde_json::Value = serde_json::from_str(&printed).expect("an object");
            assert_has(&plan["steps"][0].to_string(), &["Renews the certificate"]);
            assert_eq!(plan["steps"].as_array().map(Vec::len), Some(steps), "{plan}");
            assert!(plan["found"].is_array() && plan["lost"].is_array() && plan["confirmed"] == false, "{plan}");
            assert!(contents(sim, "acme") == before);
        }
        assert_has(&sim.recover("acme", ""), &["is renewed", "Nothing is wrong"]);
    });
}

/// Leaves acme stopped, with a record, a backup, and a later topic `drafts`.
fn with_notes(sim: &mut Sim) {
    sim.found("acme");
    sim.create("acme", "notes", &[]);
    sim.send("acme", "notes", "a=1");
    sim.back_up("acme");
    sim.create("acme", "drafts", &[]);
    sim.send("acme", "drafts", "x=1");
    sim.sleep(Duration::from_secs(3));
    sim.stop("acme");
}

#[track_caller]
fn is_refused(sim: &mut Sim, reasons: &[&str]) {
    let before = contents(sim, "acme");
    let finished = sim.try_waybill("acme", RECOVER);
    reasons.iter().chain(&["Nothing was changed"]).for_each(|reason| finished.expect_refusal(reason));
    assert!(contents(sim, "acme") == before, "a refusal has changed the node's files");
}

/// Checks that the node needs no successor, whose offsets would jump.
fn goes_on_as_it_was(sim: &mut Sim) {
    assert_lacks(&sim.recover("acme", ""), &["successor"]);
    sim.send("acme", "notes", "b=2");
    sim.reads("acme", "notes", "0:a=1 1:b=2");
}

/// Returns the file of the journal's first segment, and as many of its bytes as a small scenario can have written.
fn first_segment(sim: &Sim) -> (PathBuf, Vec<u8>) {
    let path = sim.files("acme", "data/journal").swap_remove(0);
    let mut bytes = Vec::new();
    fs::File::open(&path).and_then(|file| file.take(1 << 20).read_to_end(&mut bytes)).expect("a segment");
    (path, bytes)
}

/// Changes the journal's records of certificates, and gives them valid checksums.
fn rewrite_records(sim: &Sim, change: fn(&mut [u8])) {
    const HEADER_BYTES: usize = 48;
    let (segment, mut bytes) = first_segment(sim);
    let mut at = 4096;
    let mut changed = 0;
    while bytes[at..].starts_with(b"WBJ") {
        let (header, rest) = bytes[at..].split_at_mut(HEADER_BYTES);
        let length = u32::from_le_bytes(*header[32..].first_chunk().expect("a whole header")) as usize;
        let record = &mut rest[..length];
        if length > CERTIFIED_HEAD_AT && record[0] == CERTIFICATE {
            change(record);
            header[36..40].copy_from_slice(&crc(record));
            let checksum = crc(&[&header[..4], &header[8..]].concat());
            header[4..8].copy_from_slice(&checksum);
            changed += 1;
        }
        at += HEADER_BYTES + length.next_multiple_of(8);
    }
    assert!(changed > 0, "the journal has no certificate");
    overwrite(&segment, &bytes[..at]);
}

fn overwrite(path: &Path, start: &[u8]) {
    fs::File::options().write(true).open(path).and_then(|file| file.write_all_at(start, 0)).expect("a segment");
}

/// Returns the CRC-32C of these bytes in the journal's byte order.
fn crc(bytes: &[u8]) -> [u8; 4] {
    u32::from_be_bytes(*with_checksum(bytes).last_chunk().expect("a checksum")).to_le_bytes()
}
