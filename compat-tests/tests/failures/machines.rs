//! Tests the faults of a single machine: a full or read-only disk, a wrong clock, and being switched off for a while.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use waybill_compat_tests::clock;
use waybill_compat_tests::disk::Disk;
use waybill_compat_tests::harness::Process;
use waybill_compat_tests::internet;
use waybill_compat_tests::librdkafka::{Record, produce};
use waybill_compat_tests::organisations::{Organisations, take};

use crate::failures::exchange::under_load;

/// What an empty node takes, what it reserves for its ledgers and its own writes, and room for payloads. In mebibytes.
const DISK: usize = 900;

#[test]
#[ignore = "needs root or user namespaces, and iproute2"]
fn an_exchange_survives_bad_disks_wrong_clocks_and_an_organisation_that_is_off_for_a_while() {
    let name =
        "failures::machines::an_exchange_survives_bad_disks_wrong_clocks_and_an_organisation_that_is_off_for_a_while";
    internet::story(name, |internet| {
        let organisations = Organisations::on(internet);
        let disk = Disk::new(organisations.data("acme"), DISK);
        let mut nodes = organisations.start();
        under_load(&organisations, "disks", 3, |exchange| {
            // What its clients send waits for room, and needs no restart.
            exchange.during("acme's disk is full", || {
                disk.fill();
                others_go_on(&organisations);
                disk.make_room();
            });
            exchange.during("acme's disk is full when its node starts", || {
                take(&mut nodes, "acme").terminate();
                disk.fill();
                refuses_to_start(&organisations, "No space left on device");
                disk.make_room();
                restart(&organisations, &mut nodes, "acme");
            });
            exchange.during("acme's disk is read-only", || {
                take(&mut nodes, "acme").terminate();
                disk.set_read_only(true);
                refuses_to_start(&organisations, "Read-only file system");
                others_go_on(&organisations);
                disk.set_read_only(false);
                restart(&organisations, &mut nodes, "acme");
            });
        });
        for seconds in [300, -300] {
            let library = organisations.path().join(format!("clock{seconds}.so"));
            let clock = clock::WrongClock::ahead_by(seconds, &library);
            take(&mut nodes, "acme").terminate();
            nodes.push(organisations.spawn_with("acme", &clock.environment()));
            crate::failures::health::readyz(&organisations, "acme", 503, "fault: this node's clock is 300 s");
            assert_clock(&organisations, seconds);
            // With as many partitions some have the wrong clock as their primary's.
            under_load(&organisations, &format!("clock{seconds}"), 8, |exchange| {
                exchange.during(&format!("acme's clock is {seconds} s off"), || exchange.goes_on("with a wrong clock"));
            });
        }
        take(&mut nodes, "acme").terminate();
        restart(&organisations, &mut nodes, "acme");
        under_load(&organisations, "absence", 8, |exchange| {
            exchange.during("globex is off for a while", || {
                take(&mut nodes, "globex").terminate();
                (0..10).for_each(|_| exchange.goes_on("without globex"));
                restart(&organisations, &mut nodes, "globex");
            });
        });
        nodes.into_iter().for_each(|node| node.terminate());
    });
}

fn restart(organisations: &Organisations, nodes: &mut Vec<Process>, name: &'static str) {
    let node = organisations.spawn(name);
    node.wait_until_ready();
    nodes.push(node);
}

/// Acme's node ends at once, and its last words say why.
fn refuses_to_start(organisations: &Organisations, reason: &str) {
    let ended = organisations.spawn("acme").wait_for_end();
    let log = fs::read_to_string(organisations.log("acme")).expect("a log");
    let last = log.lines().last().unwrap_or_default();
    assert_eq!(ended.code(), Some(1), "{last}");
    assert!(last.starts_with("waybill: ") && last.contains(reason), "{last}");
}

/// Whom it does not concern notices nothing.
fn others_go_on(organisations: &Organisations) {
    let record = Record { value: Some(b"still here".to_vec()), ..Record::default() };
    produce(&organisations.kafka("globex"), "returns", &[], &[record]);
}

/// The newest line of acme's log has a time that is so many seconds off.
fn assert_clock(organisations: &Organisations, seconds: i64) {
    let log = fs::read_to_string(organisations.log("acme")).expect("a log");
    let last = log.lines().last().expect("a line");
    // 2026-12-17T09:56:03.453902Z
    let number = |from: usize| last[from..from + 2].parse::<i64>().expect("a time");
    let told = number(11) * 3600 + number(14) * 60 + number(17);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let off = (told - i64::try_from(now).expect("a time")).rem_euclid(86_400);
    assert!((off - seconds).rem_euclid(86_400).min((seconds - off).rem_euclid(86_400)) < 60, "{last}");
}
