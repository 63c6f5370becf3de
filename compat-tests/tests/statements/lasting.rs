//! Tests that a receipt archive works in the stores that companies keep records in, and can be checked years later.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use waybill_compat_tests::clock::WrongClock;
use waybill_compat_tests::companies::Machine;
use waybill_compat_tests::wait::{LIMIT, eventually};
use waybill_compat_tests::{alerts, command, turn};
use waybill_test_servers::s3::{BUCKET, Fault, S3};

use super::authority::Authority;
use super::{content, files, indexed, send};

const TEN_YEARS_S: i64 = 3653 * 86_400;

#[test]
#[ignore = "slow: takes several processor seconds"]
fn a_locked_bucket_gets_everything_once_and_days_are_closed_in_an_offline_tier() {
    let _turn = turn::take();
    let s3 = S3::start();
    s3.lock();
    let archive = s3.root().join(BUCKET).join("receipts");
    let mut acme = Machine::founder("acme");
    let _globex = Machine::guest(&acme.invite("globex"), false);
    ["orders", "films"].iter().for_each(|topic| _ = acme.says(&format!("access grant globex {topic}")));
    acme.terminate();
    acme.variables.extend(s3.variables());
    append(&acme, &format!("[receipt.archive]\npath = 's3://{BUCKET}/receipts'\ncontent = true\ninterval.ms = 200"));

    for (variable, value, refusal) in [
        ("AWS_SECRET_ACCESS_KEY", "wrong", "status 403, SignatureDoesNotMatch"),
        ("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required", "status 400, InvalidRequest"),
    ] {
        acme.variables.push((variable, value.into()));
        acme.start();
        is_paused(&acme, refusal);
        acme.terminate();
        acme.variables.pop();
    }

    // The outage comes between a receipt and its index.
    s3.set_fault(Some(Fault::RefusesKeysWith(".csv")));
    acme.start();
    send(&acme.kafka(), "orders", &[("4711", "40 bolts")]);
    is_paused(&acme, "status 503");
    s3.set_fault(None);
    let day = indexed(&archive, ",4711,").parent().unwrap().to_owned();
    let film = content((8 << 20) + 1);
    fs::write(acme.path("film"), &film).unwrap();
    acme.says("file send films film --wait");
    eventually("the file is archived", LIMIT, || {
        files(&archive, "file").pop().filter(|it| fs::read(it).unwrap() == film)
    });
    indexed(&archive, ",film,");
    assert_eq!(s3.overwrites(), 0);

    // The bucket refuses a wrong clock, so the day is renamed instead. The day before it is as release 0.4 left it,
    // without metadata. The node has lost its state too, as after a restore.
    acme.terminate();
    s3.rename(&format!("receipts/{}", day.file_name().unwrap().display()), "receipts/2020-01-02-node1");
    fs::create_dir(archive.join("2020-01-01-node1")).unwrap();
    fs::write(archive.join("2020-01-01-node1/a.csv"), "old").unwrap();
    fs::remove_dir_all(acme.path("node/data/folders")).unwrap();
    s3.move_all_offline();
    acme.start();
    is_paused(&acme, "2020-01-01-node1 gets no checksums until all its files can be read");
    is_paused(&acme, "InvalidObjectState");
    let checked = shell(&archive, "sha256sum -c 2020-01-02-node1.sha256", &[]);
    assert!(checked.contains(".file: OK") && checked.contains("genesis.json: OK"), "{checked}");
    send(&acme.kafka(), "orders", &[("4712", "2 nuts")]);
    indexed(&archive, ",4712,");
}

#[test]
#[ignore = "slow: waits between its requests"]
fn time_stamps_are_checked_on_arrival_and_the_readme_verifies_them_after_ten_years() {
    let _turn = turn::take();
    let mut acme = Machine::founder("acme");
    let authority = Authority::new(&acme.path("authority"));
    let archive = acme.path("receipts");
    let days = ["2020-01-01-node1", "2020-01-02-node1", "2020-01-03-node1"];
    let begin_day = |day: &str| {
        fs::create_dir_all(archive.join(day)).unwrap();
        fs::write(archive.join(day).join("a.csv"), day).unwrap();
    };
    let is_stamped = |day: &str| archive.join(day).with_extension("tsr").exists().then_some(());
    let url = authority.url();
    authority.serving(|| {
        // An archive of release 0.4 has other instructions, and a time stamp without its chain.
        begin_day(days[0]);
        fs::write(archive.join("README.txt"), "openssl ts -verify").unwrap();
        append(&acme, &format!("[receipt.archive]\npath = '../receipts'\ninterval.ms = 200\ntimestamp.url = '{url}'"));
        acme.hang_up();
        eventually("the first time stamp", LIMIT, || is_stamped(days[0]));
        assert!(acme.says("config check").contains("time stamps are not checked"));

        append(&acme, "timestamp.ca.file = 'authority.pem'");
        acme.hang_up();
        assert!(alerts::expect(&acme.http(), "reload-refused", Some("acme")).to_string().contains("authority.pem"));

        acme.terminate();
        days[1..].iter().for_each(|day| begin_day(day));
        fs::copy(authority.certificate("root"), acme.path("node/authority.pem")).unwrap();
        acme.start();
        let alert = alerts::expect(&acme.http(), "time-stamp-delayed", Some("acme")).to_string();
        assert!(alert.contains("its intermediate CAs") && is_stamped(days[1]).is_none(), "{alert}");

        let chain = ["middle", "root"].map(|name| fs::read_to_string(authority.certificate(name)).unwrap());
        fs::write(acme.path("node/authority.pem"), chain.concat()).unwrap();
        acme.hang_up();
        eventually("the last time stamp", LIMIT, || is_stamped(days[2]));
        ["time-stamp-delayed", "reload-refused"].iter().for_each(|kind| alerts::expect_end(&acme.http(), kind));
    });
    assert!(authority.last_pause() >= Duration::from_secs(15));

    assert_eq!(fs::read_to_string(archive.join("README.txt")).unwrap(), "openssl ts -verify");
    let readme = fs::read_to_string(archive.join("README-2.txt")).unwrap();
    let commands = Vec::from_iter(readme.lines().filter(|line| line.starts_with("  ") && line.contains("DAY.")));
    let commands = commands.join("\n").replace("AUTHORITY.pem", authority.certificate("root").to_str().unwrap());
    let later = WrongClock::ahead_by(TEN_YEARS_S, &acme.path("clock.so"));
    let check = |day: &str, commands: &str| shell(&archive, &commands.replace("DAY", day), &later.environment());
    for day in days {
        assert!(check(day, &commands).ends_with("Verification: OK\n"), "{day}");
    }
    assert!(check(days[0], &commands.replace("-attime \"$stamped\"", "")).ends_with("Verification: FAILED\n"));
    fs::write(archive.join(days[0]).with_extension("sha256"), "").unwrap();
    assert!(check(days[0], &commands).ends_with("Verification: FAILED\n"));
}

#[test]
fn a_backup_warns_of_a_bucket_that_keeps_versions_and_explains_an_offline_tier() {
    let _turn = turn::take();
    let s3 = S3::start();
    let mut acme = Machine::founder("acme");
    acme.variables.extend(s3.variables());
    let backup = format!("backup s3://{BUCKET}/acme");
    assert!(!acme.says(&backup).contains("old versions"));
    s3.keep_versions();
    assert!(acme.says(&backup).contains("keeps old versions, so erased records stay there"));
    s3.move_all_offline();
    acme.refuses(&backup, "it is in an offline tier (status 403, InvalidObjectState)");
}

fn append(machine: &Machine, lines: &str) {
    let config = machine.path("node/node.toml");
    fs::write(&config, fs::read_to_string(&config).unwrap() + lines + "\n").unwrap();
}

fn is_paused(machine: &Machine, reason: &str) {
    eventually(&format!("the archive is paused with {reason:?}"), LIMIT, || {
        let alert = alerts::expect(&machine.http(), "receipt-archive-paused", Some("acme"));
        alert.to_string().contains(reason).then_some(())
    });
}

/// Returns what a script prints in the archive's folder.
fn shell(archive: &Path, script: &str, environment: &[(&str, &str)]) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).envs(environment.iter().copied()).current_dir(archive);
    command::run(&mut shell, b"", LIMIT).text()
}
