//! Tests the hub that release 0.4 has stored. `fixture::joined::hub` lists its contents.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::fixture::joined::hub::{
    ORDERS, RECEIPT_ARCHIVE, archived_receipt, archived_receipts, fetch_up_to,
};
use waybill_compat_tests::fixture::joined::{Companies, Known, reads, send};
use waybill_compat_tests::share_groups::Acknowledgement;
use waybill_compat_tests::{disk, fixture, release, turn};

use super::upgrading::{follow_newest_rules, upgrade, upgrade_on_different_days};

#[test]
fn what_release_0_4_has_stored_is_all_there() {
    let _turn = turn::take();
    let (mut companies, known) = unpack();
    let archived_before = archive_contents(&companies.acme);
    expect_valid_archive(&companies.acme);
    expect_valid_certificate(&companies.acme);

    upgrade(&mut companies);
    known.expect_all(&companies);
    known.expect_receipts(&companies);
    finish_packing(&companies.globex);

    companies.kill();
    companies.start();
    go_on(&companies, &["later"]);
    let (_, delivery_counts) = fetch_up_to(&companies.globex, 5);
    assert_eq!(delivery_counts, [(5, 1)].into(), "the share group gets only the new record");
    expect_archive_to_go_on(&companies.acme, &archived_before);
    expect_hidden_members(&companies);
}

#[test]
fn the_backups_of_release_0_4_restore() {
    let _turn = turn::take();
    let (mut companies, known) = unpack();
    let archived_before = archive_contents(&companies.acme);
    // The core comes back under the rules of its backup, and the members under newer ones.
    companies.globex.launch();
    companies.initech.launch();
    for name in Companies::NAMES {
        let said = companies.restore(name);
        assert!(!said.contains("LOST") && !said.contains("NOT taken"), "{name}: {said}");
        follow_newest_rules(&companies);
    }
    // A member's backup is older than the core's takeover, so a later revocation could be lost at both.
    for member in [&companies.globex, &companies.initech] {
        let confirmed = member.says("restore --confirm");
        assert!(confirmed.contains("reopened: acme may read invoices"), "{confirmed}");
    }
    known.expect_all(&companies);
    finish_packing(&companies.globex);
    go_on(&companies, &["later"]);
    expect_archive_to_go_on(&companies.acme, &archived_before);
    expect_hidden_members(&companies);
}

#[test]
fn a_backup_over_one_of_release_0_4_restores() {
    let _turn = turn::take();
    let (mut companies, known) = unpack();
    upgrade(&mut companies);
    for name in Companies::NAMES {
        assert!(companies.drill(name).contains("An earlier release wrote this backup"), "{name}");
        companies.of(name).says("backup backup");
        assert!(!companies.drill(name).contains("An earlier release"), "{name}");
        let said = companies.restore(name);
        assert!(!said.contains("LOST") && !said.contains("NOT taken"), "{name}: {said}");
    }
    known.expect_all(&companies);
    known.expect_receipts(&companies);
}

#[test]
#[ignore = "needs git and the repository's history; slow: builds earlier releases"]
fn hidden_members_and_their_core_upgrade_from_0_4_on_different_days() {
    upgrade_on_different_days(release::FOURTH, "format-4", go_on);
}

fn unpack() -> (Companies, Known) {
    Known::unpack(&fixture::archive("format-4"))
}

/// Sends the last of these values in every direction. Readers must get them all, after the fixture's records.
fn go_on(Companies { acme, globex, initech, .. }: &Companies, sent: &[&str]) {
    for (writer, topic, reader, name_at_reader, stored) in [
        (acme, "to-globex", globex, "to-globex", &ORDERS[..]),
        (acme, "to-initech", initech, "to-initech", &["2 turbines"]),
        (globex, "invoices", acme, "globex.invoices", &["120 EUR"]),
        (initech, "invoices", acme, "initech.invoices", &["900 EUR"]),
    ] {
        send(writer, topic, sent.last().expect("a value"));
        reads(reader, name_at_reader, &[stored, sent].concat());
    }
}

/// The share group must get the record that it had released, for the second time, and the one that it had not fetched.
fn finish_packing(globex: &Machine) {
    let (mut packer, delivery_counts) = fetch_up_to(globex, 4);
    assert_eq!(delivery_counts, [(1, 2), (4, 1)].into());
    packer.acknowledge(0, [1..=1, 4..=4], Acknowledgement::Accept).expect("a confirmation");
}

/// The certificate verifies as it is, and so does the page that this release makes of its receipt.
fn expect_valid_certificate(acme: &Machine) {
    acme.says("receipt certificate receipts/invoice.html -o again.html");
    for page in ["receipts/invoice.html", "again.html"] {
        let said = acme.says(&format!("receipt verify {page}"));
        for fact in ["120 EUR", "by globex", "by acme", "Acme-Tools", "Globex-Metals"] {
            assert!(said.contains(fact), "{page} lacks {fact:?}: {said}");
        }
    }
}

/// Every receipt verifies with the archive's own genesis file, and together they have all that acme sent and received.
fn expect_valid_archive(acme: &Machine) {
    let said: String = archived_receipts(acme).iter().map(|receipt| verify_archived(acme, receipt)).collect();
    for value in ORDERS.into_iter().chain(["120 EUR", "900 EUR", "plan.txt"]) {
        assert!(said.contains(value), "no receipt has {value:?}: {said}");
    }
}

/// The archive gets the record `later` of each topic that is not sealed. It changes no file, and repeats no invoice.
fn expect_archive_to_go_on(acme: &Machine, before: &BTreeMap<PathBuf, Vec<u8>>) {
    for name in ["sent-acme.to-globex", "received-globex.invoices", "received-initech.invoices"] {
        let receipt = archived_receipt(acme, name, "later");
        assert!(verify_archived(acme, &receipt).contains("later"), "{name}");
    }
    for (file, bytes) in before {
        assert_eq!(&fs::read(file).expect("a file of the archive"), bytes, "{}", file.display());
    }
    let invoices = ["120 EUR", "900 EUR"].map(Vec::from);
    for receipt in archived_receipts(acme).iter().filter(|receipt| !before.contains_key(*receipt)) {
        assert_eq!(disk::found(receipt, &invoices), BTreeSet::new(), "{} begins anew", receipt.display());
    }
}

fn verify_archived(acme: &Machine, receipt: &Path) -> String {
    acme.says(&format!("receipt verify {} --genesis {RECEIPT_ARCHIVE}/genesis.json", receipt.display()))
}

fn archive_contents(acme: &Machine) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = disk::files(&acme.path(RECEIPT_ARCHIVE));
    files.into_iter().map(|file| (file.clone(), fs::read(file).expect("a file of the archive"))).collect()
}

/// Neither member's machine has the other's name, and the core still refuses to bring them together.
fn expect_hidden_members(Companies { acme, globex, initech, .. }: &Companies) {
    acme.refuses("access grant initech to-globex", "together");
    for (member, other) in [(globex, "initech"), (initech, "globex")] {
        assert_eq!(disk::found(&member.path(""), &[other.into()]), BTreeSet::new(), "a member knows of {other}");
    }
}
