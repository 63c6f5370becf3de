//! Tests the warning that evidence may still be missing.
//!
//! A user who reads evidence must be told which of it may be missing, and must get no warning when it is complete.

use crate::common::{assert_has, assert_lacks, holds, trade};
use crate::deferring::defer_a_delivery;
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

const AUDIT: &str = "audit --topic orders --json";
const EXPORT: &str = "receipt export --topic acme.orders --partition 0 --offset 0 -o r.receipt";
/// After this time, no party defers the evidence of a batch any more.
const NO_LONGER_RECENT: Duration = Duration::from_secs(40);

#[test]
fn every_export_warns_of_a_reader_that_is_down_with_an_unsigned_batch() {
    scenario(|sim| {
        const WARNING: &str = "globex's evidence may be missing from acme.orders (partition 0), because a node of \
            globex does not respond. Repeat this when that node is back.";
        sim.two_companies();
        let flows = defer_a_delivery(sim, &[]);
        sim.kill("globex");
        flows.into_iter().take(1).for_each(|flow| flow.end(sim));
        sim.sleep(NO_LONGER_RECENT);
        let commands = [
            AUDIT,
            "audit",
            EXPORT,
            "receipt export orders --partition 0 --offset 2 --with-content -o content.receipt",
            "receipt export orders --partition 0 --offset 2 --html -o certificate.html",
            "statement --partner globex --month 2027-01",
            "backup acme.backup",
        ];
        for command in commands {
            let finished = sim.try_waybill("acme", command);
            assert!(finished.is_success, "{command}: {finished:?}");
            assert_eq!(finished.stderr.matches(WARNING).count(), 1, "{command}: {finished:?}");
            assert_lacks(&finished.stdout, &["may be missing"]);
        }
        let page = sim.get("acme", "/ui/receipt?topic=orders&partition=0&offset=2");
        assert_has(&page, &["Not final yet", "a node of globex does not respond"]);

        sim.start(&["globex"]);
        sim.has_signed("acme", "orders", 2, "received globex");
        assert_eq!(warnings(sim, "acme", AUDIT), "");
    });
}

#[test]
fn a_reader_that_is_away_with_nothing_outstanding_causes_no_warning_and_no_wait() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.stop("globex");
        sim.sleep(NO_LONGER_RECENT);
        sim.send("acme", "orders", "b=never-pulled");
        sim.sleep(Duration::from_secs(2));
        for command in [AUDIT, EXPORT, "statement --partner globex --month 2027-01", "backup acme.backup"] {
            let began = sim.now();
            assert_lacks(&warnings(sim, "acme", command), &["may be missing"]);
            assert!(sim.now() - began < Duration::from_millis(900), "{command} took {:?}", sim.now() - began);
        }
    });
}

#[test]
fn a_reader_is_told_at_once_that_its_own_receipt_waits_for_the_owner() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.kill("acme");
        sim.sleep(NO_LONGER_RECENT);
        let began = sim.now();
        let said = warnings(sim, "globex", AUDIT);
        assert_has(&said, &["our own evidence may be missing", "too few of the nodes that sequence it respond"]);
        assert!(sim.now() - began < Duration::from_millis(900));
    });
}

#[test]
fn a_reader_is_told_whose_evidence_a_slow_sequencer_has_left_out() {
    scenario(|sim| {
        sim.two_companies();
        let _flows = defer_a_delivery(sim, &[]);
        sim.slow_down_disk("acme", Duration::from_secs(120));
        let said = warnings(sim, "globex", AUDIT);
        assert_has(&said, &["our own evidence may be missing", "acme's evidence", "it was not sequenced in time"]);
        sim.kill("acme");
    });
}

#[test]
fn a_busy_topic_causes_no_warning() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "acme", "globex", "orders");
        sim.move_away("globex", Duration::from_millis(60));
        let _flow = sim.keep_sending("acme", "orders", 0, Duration::from_millis(100));
        for pause_ms in [3000, 10, 1370, 6000] {
            sim.sleep(Duration::from_millis(pause_ms));
            ["acme", "globex"].iter().for_each(|name| assert_eq!(warnings(sim, name, EXPORT), "", "at {name}"));
        }
    });
}

#[test]
fn neither_a_hidden_member_nor_its_statement_hears_of_another_members_evidence() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        sim.join("initech", Joining::AsMember);
        for (reader, topic) in [("globex", "orders"), ("initech", "parts")] {
            sim.share("acme", topic, &[], &[reader]);
            sim.send("acme", topic, "a=first");
            sim.has_signed("acme", topic, 0, &format!("received {reader}"));
        }
        // Its consumer gets the batch, but its node cannot store it, and so does not sign.
        sim.set_disk_full("initech", true);
        sim.send("acme", "parts", "b=unsigned");
        sim.reads("initech", "acme.parts", "0:a=first 1:b=unsigned");
        sim.has_signed("acme", "parts", 1, "retrieved initech");
        sim.kill("initech");
        sim.eventually("the buyer is warned", |sim| {
            let said = warnings(sim, "acme", "audit");
            holds(said.contains("initech's evidence may be missing from acme.parts"), said)
        });
        assert_eq!(warnings(sim, "acme", "statement --partner globex --month 2027-01"), "");
        assert_eq!(warnings(sim, "globex", "audit"), "");
    });
}

/// What a command that succeeds prints on standard error.
#[track_caller]
fn warnings(sim: &mut Sim, name: &str, command: &str) -> String {
    let finished = sim.try_waybill(name, command);
    assert!(finished.is_success, "{command}: {finished:?}");
    finished.stderr
}
