//! Tests the terms of invitations: what `waybill apply` promises a partner takes effect when that joins, and only then.

use crate::common::{assert_has, assert_lacks};
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

const FILE: &str = r#"
    topic = [{ name = "orders" }, { name = "lab-1" }, { name = "lab-secret" }]

    [[partner]]
    name = "globex"
    budget = { bytes = "7GB" }
    ask = [{ topic = "globex.invoices", label = "Invoices", files = true }]
    feed = [{ topic = "globex.invoices", every = "2m" }]
    grant = [
        { topics = "lab-*", access = "read" },
        { topics = "lab-secret", access = "read", deny = true },
        { topics = "orders", access = "read" },
    ]"#;
const WAITING: &str = "WHEN globex JOINS";
const EIGHT_DAYS_MS: i64 = 8 * 24 * 3_600_000;

/// Waits until no term is left, and returns those of acme's topics that globex has ever been able to read.
fn readable(sim: &mut Sim) -> String {
    sim.eventually("no term waits", |sim| {
        let access = sim.waybill("acme", "access");
        if access.contains(WAITING) { Err(access) } else { Ok(()) }
    });
    sim.sleep(Duration::from_secs(10));
    let periods = sim.waybill("acme", "audit --permissions");
    let was_read =
        |topic: &&str| periods.lines().any(|line| line.contains(&format!("acme.{topic} ")) && line.contains("globex"));
    Vec::from_iter(["lab-1", "lab-secret", "orders"].into_iter().filter(was_read)).join(" ")
}

/// Asserts that globex has joined without any of the terms.
fn expect_nothing(sim: &mut Sim) {
    assert_eq!(readable(sim), "");
    assert_lacks(&sim.waybill("acme", "apply --export"), &["7000000000", "invoices"]);
    assert_lacks(&sim.waybill("globex", "status"), &["asks"]);
}

#[test]
fn terms_take_effect_at_the_join_and_only_once() {
    scenario(|sim| {
        sim.found_hidden("acme");
        let printed = sim.apply("acme", FILE, "");
        let terms = ["globex may read orders", "7.0 GB", "every 2m", "asked to share invoices, for files"];
        assert_has(printed.split_once("when globex joins: ").expect("terms").1, &terms);
        sim.kill_and_restart(&["acme"]);
        assert_has(sim.waybill("acme", "access").split_once(WAITING).expect("terms").1, &terms);
        assert_has(&sim.apply("acme", FILE, "--prune"), &["Nothing needs to change now"]);

        sim.join_invited("globex", "acme", &printed, |_| {});
        assert_eq!(readable(sim), "lab-1 orders");
        assert_has(&sim.apply("acme", FILE, "--prune"), &["Nothing needs to change now"]);
        assert_has(&sim.waybill("globex", "status"), &["files in your topic invoices, which it calls \"Invoices\""]);

        // The supplier has never shared the topic.
        sim.sleep(Duration::from_secs(120));
        assert_has(&sim.alert("acme", "feed-silent").to_string(), &["globex", "invoices"]);
        sim.waybill("globex", "access approve acme invoices");
        std::fs::write("invoice.pdf", "120 EUR").expect("a file");
        sim.waybill("globex", "file send invoices invoice.pdf --wait");
        sim.alert_ends("acme", "feed-silent");

        sim.waybill("acme", "access revoke globex orders");
        sim.kill_and_restart(&["acme", "globex"]);
        sim.sleep(Duration::from_secs(10));
        assert_lacks(&sim.waybill("acme", "access"), &["may read orders"]);
    });
}

#[test]
fn a_revocation_and_pruning_cancel_single_terms() {
    scenario(|sim| {
        sim.found("acme");
        let printed = sim.apply("acme", FILE, "");
        let without_labs = FILE.replace(r#"{ topics = "lab-*", access = "read" },"#, "");
        assert_has(&sim.apply("acme", &without_labs, ""), &["only --prune takes away"]);
        assert_has(
            &sim.apply("acme", &without_labs, "--prune"),
            &["cancel for when globex joins: globex may read lab-*"],
        );
        sim.waybill("acme", "access revoke globex orders");
        sim.waybill("acme", "access ask globex.invoices --withdraw");
        sim.join_invited("globex", "acme", &printed, |_| {});
        assert_eq!(readable(sim), "");
        assert_lacks(&sim.waybill("globex", "status"), &["asks"]);
        assert_has(&sim.waybill("acme", "partner show globex"), &["7.0 GB"]);
    });
}

#[test]
fn another_code_for_the_same_name_gets_no_terms() {
    scenario(|sim| {
        sim.found("acme");
        sim.apply("acme", FILE, "");
        sim.waybill("acme", "invite globex --withdraw");
        assert_lacks(&sim.waybill("acme", "access"), &[WAITING]);
        assert_has(&sim.apply("acme", FILE, ""), &["when globex joins"]);
        sim.join("globex", Joining::BehindFirewall);
        expect_nothing(sim);
    });
}

#[test]
fn terms_expire_with_their_code() {
    scenario(|sim| {
        sim.found("acme");
        sim.apply("acme", FILE, "");
        sim.stop("acme");
        sim.set_clock("acme", EIGHT_DAYS_MS);
        sim.start(&["acme"]);
        assert_lacks(&sim.waybill("acme", "access"), &[WAITING]);
        assert_lacks(&sim.waybill("acme", "apply --export"), &["lab-*"]);
    });
}

#[test]
fn a_restore_brings_back_no_term_that_was_cancelled_after_the_backup() {
    scenario(|sim| {
        sim.found("acme");
        sim.apply("acme", FILE, "");
        sim.back_up("acme");
        sim.waybill("acme", "access revoke globex orders");
        sim.restore("acme");
        assert_lacks(&sim.waybill("acme", "access"), &[WAITING]);
        sim.join("globex", Joining::BehindFirewall);
        expect_nothing(sim);
    });
}

#[test]
#[ignore = "slow: takes several processor seconds"]
fn terms_survive_a_power_cut_of_three_nodes_at_any_moment_after_the_join() {
    for delay_ms in [0, 30, 60, 120, 250] {
        scenario(move |sim| {
            sim.found_hidden("acme");
            sim.grow_to_three("acme");
            let printed = sim.apply("acme-2", FILE, "");
            sim.says("acme-3", "access", WAITING);
            sim.waybill("acme-3", "access revoke globex orders");
            sim.join_invited("globex", "acme-2", &printed, |sim| {
                let ours = sim.machines_of("acme");
                sim.sleep(Duration::from_millis(delay_ms));
                ours.iter().for_each(|name| sim.power_cut(name));
                sim.start(&ours);
            });
            assert_eq!(readable(sim), "lab-1");
            sim.says("globex", "status", "asks to read the files");
        });
    }
}
