//! Tests wrong clocks, and the passing of years.

use std::time::Duration;

use crate::common::{BY_NETWORK, assert_has, assert_lacks, is_healthy, trade};
use waybill_sim::{DAY_MS, Sim, scenario};

const A_MONTH: (&str, &str) = ("retention.ms", "2592000000");

#[test]
fn a_boot_a_year_ahead_deletes_nothing_and_the_root_sets_the_ledgers_time_back() {
    scenario(|sim| {
        sim.configure("*", "log.retention.check.interval.ms", "1000");
        sim.two_companies();
        sim.share("acme", "month", &[A_MONTH], &["globex"]);
        sim.send("acme", "month", "a=1");
        sim.has_signed("acme", "month", 0, "received globex");
        boot_with(sim, "acme", 365 * DAY_MS);
        sim.shows("acme", "/readyz", "doubts its clock");
        sim.send("acme", "month", "b=2");
        sim.grant("acme", "globex", "other");
        sim.alert("acme", "clock-differs");
        sim.receipt_says("acme", "month", 1, "TIMES CONTRADICT");
        sim.alert_lasts("acme", "clock-differs");

        // The node sees that its partner agrees with the corrected clock, and starts again.
        sim.set_clock("acme", 0);
        sim.shows("acme", "/readyz", "2 ledgers have run ahead");
        sim.refuses("acme", "recover --yes", "stop it");
        sim.stop("acme");
        sim.recover("acme", "");
        sim.send("acme", "month", "c=3");
        ["acme", "globex"].iter().for_each(|name| sim.reads(name, "month", "0:a=1 1:b=2 3:c=3"));
        let receipt = sim.receipt_says("globex", "month", 3, "Countersigned by globex");
        assert_has(&receipt, &["TIME SET BACK"]);
        assert_lacks(&receipt, &["TIMES CONTRADICT", "TAKEN OVER"]);
        sim.alert_ends("acme", "clock-differs");
        trade(sim, "acme", "globex", "later");
        ["acme", "globex"].iter().for_each(|name| is_healthy(sim, name));
        sim.allow_alert("clock-differs");
        sim.settle();
    });
}

#[test]
fn the_other_replicas_reject_retention_by_a_clock_that_its_operator_wrongly_trusts() {
    scenario(|sim| {
        sim.configure("*", "log.retention.check.interval.ms", "1000");
        sim.core_of_four();
        sim.share("acme", "month", &[A_MONTH, BY_NETWORK], &["globex"]);
        sim.send("acme", "month", "a=1");
        sim.has_signed("acme", "month", 0, "received globex");
        boot_with(sim, "acme", 365 * DAY_MS);
        sim.shows("acme", "/readyz", "doubts its clock");
        let before = sim.metric("globex", "waybill_transactions_executed_total");
        sim.waybill("acme", "recover --trust-clock");
        sim.sleep(Duration::from_secs(20));
        assert!(sim.metric("globex", "waybill_transactions_executed_total") > before, "acme has not tried");
        sim.reads("globex", "month", "0:a=1");
        assert_lacks(&sim.get("globex", "/readyz"), &["doubts"]);
    });
}

#[test]
fn a_members_clock_causes_no_doubt_and_an_operator_ends_that_of_a_long_stop() {
    scenario(|sim| {
        sim.configure("*", "log.retention.check.interval.ms", "1000");
        sim.two_companies();
        sim.create("acme", "month", &[A_MONTH]);
        sim.send("acme", "month", "a=1");
        boot_with(sim, "globex", -3_600_000);
        assert_lacks(&sim.shows("acme", "/readyz", "the clock of node"), &["doubts"]);

        sim.stop_all_for(40);
        sim.start(&["acme"]);
        sim.sleep(Duration::from_secs(10));
        sim.reads("acme", "month", "0:a=1");
        sim.waybill("acme", "recover --trust-clock");
        sim.reads("acme", "month", "");
    });
}

#[test]
fn own_nodes_with_the_same_wrong_clock_do_not_end_a_doubt() {
    scenario(|sim| {
        sim.configure("*", "log.retention.check.interval.ms", "1000");
        sim.found("acme");
        sim.grow_to_three("acme");
        sim.create("acme", "month", &[A_MONTH]);
        sim.send("acme", "month", "a=1");
        sim.stop_all_for(365);
        sim.start(&["acme", "acme-2", "acme-3"]);
        sim.sleep(Duration::from_secs(10));
        sim.shows("acme", "/readyz", "doubts its clock");
        sim.reads("acme", "month", "0:a=1");
    });
}

#[test]
fn certificates_renew_while_the_root_is_at_hand_and_otherwise_warn() {
    scenario(|sim| {
        sim.configure("globex", "root.dir", "");
        sim.two_companies();
        sim.stop_all_for(700);
        sim.start(&["acme", "globex"]);
        sim.says("globex", "status", "the certificate for links expires");
        sim.shows("globex", "/", "the certificate for links expires");
        sim.alert("globex", "certificate-expires");
        sim.logs("acme", "the root has renewed");
        sim.alert_lasts("globex", "certificate-expires");

        sim.stop_all_for(800);
        sim.start(&["acme"]);
        sim.fails_to_start("globex", "waybill recover");
        sim.recover("globex", "");
        trade(sim, "acme", "globex", "orders");
        sim.sleep(Duration::from_secs(15));
        ["acme", "globex"].iter().for_each(|name| is_healthy(sim, name));
        let [renewed, by_hand] =
            ["acme", "globex"].map(|name| sim.metric(name, "waybill_certificate_expiry_timestamp_seconds"));
        assert!((renewed - by_hand).abs() < 3600.0, "acme still has its provisional certificate");
        sim.alert_ends("globex", "certificate-expires");
    });
}

fn boot_with(sim: &mut Sim, name: &str, offset_ms: i64) {
    sim.stop(name);
    sim.set_clock(name, offset_ms);
    sim.spawn(name);
}
