//! Tests that alerts are marked as over when their conditions end, and that `status` counts the others.

use crate::common::{assert_has, assert_lacks, holds, trade};
use serde_json::{Value, json};
use std::fs;
use std::time::Duration;
use waybill_sim::{Sim, scenario};

/// Waits until `waybill status` counts these open alerts.
#[track_caller]
fn counts(sim: &mut Sim, name: &str, by_kind: &Value) {
    sim.eventually(&format!("{name} counts {by_kind}"), |sim| {
        let status: Value = serde_json::from_str(&sim.waybill(name, "status --json")).expect("JSON");
        holds(status["open_alerts_by_kind"] == *by_kind, &status["open_alerts_by_kind"])
    });
}

#[test]
fn a_silent_feed_is_over_when_it_resumes_whichever_node_leads_and_opens_again() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        trade(sim, "globex", "acme", "invoices");
        assert_has(&sim.waybill("acme", "status"), &["Alerts\n  none is open"]);
        sim.waybill("acme", "feed globex.invoices --every 1m");
        sim.sleep(Duration::from_secs(60));
        sim.says("acme", "status", "1 open alert: 1 feed-silent");

        let all = sim.machines_of("acme");
        sim.kill_and_restart(&all);
        sim.alert_lasts("acme", "feed-silent");
        let leads = |sim: &mut Sim, name: &str| sim.metric(name, "waybill_raft_leads{group=\"organisation/") > 0.0;
        let leader = all.iter().copied().find(|name| leads(sim, name)).expect("a leader");
        sim.kill(leader);
        sim.send("globex", "invoices", "b=2");
        let other = all.iter().copied().find(|name| *name != leader).expect("another node");
        sim.alert_ends(other, "feed-silent");
        sim.start(&[leader]);
        all.iter().for_each(|name| counts(sim, name, &json!({})));
        assert_has(&sim.waybill(leader, "alerts"), &["feed-silent", "  over           since 20"]);
        assert_has(&sim.get(other, "/ui/alerts"), &["There are no open alerts.", "Over since"]);
        assert_lacks(&sim.waybill(other, "partner show globex"), &["feed-silent"]);

        sim.sleep(Duration::from_secs(60));
        counts(sim, "acme", &json!({ "feed-silent": 1 }));
        assert_eq!(sim.alerts("acme").len(), 1, "the same alert is open again");
        sim.waybill("acme", "feed globex.invoices --every 1d");
        sim.alert_ends("acme", "feed-silent");
    });
}

#[test]
fn two_failing_sinks_of_one_topic_have_an_alert_each_which_ends_by_itself() {
    scenario(|sim| {
        sim.two_companies();
        sim.share("acme", "scans", &[("waybill.content", "files")], &["globex"]);
        let plain = fs::read_to_string("globex/node.toml").expect("a configuration");
        let reload_with = |sim: &mut Sim, more: &str| {
            fs::write("globex/node.toml", format!("{plain}\n{more}")).expect("a configuration");
            sim.reload("globex");
        };
        let sink = |path: &str| format!("[[sink]]\ntopic = 'acme.scans'\npath = '{path}/in'\n");
        // A sink cannot create its folder below a file.
        ["globex/erp", "globex/copy"].iter().for_each(|file| fs::write(file, "").expect("a file"));
        reload_with(sim, &(sink("erp") + &sink("copy")));
        counts(sim, "globex", &json!({ "sink-paused": 2 }));
        assert_has(&sim.waybill("globex", "alerts"), &["erp/in", "copy/in"]);

        fs::remove_file("globex/erp").expect("the file");
        counts(sim, "globex", &json!({ "sink-paused": 1 }));
        let open = sim.alerts("globex").into_iter().find(|alert| alert["over"].is_null()).expect("an open alert");
        assert_has(&open["evidence"]["path"].to_string(), &["copy/in"]);

        reload_with(sim, "[[sink]]\npath = 'no-topic'");
        counts(sim, "globex", &json!({ "reload-refused": 1, "sink-paused": 1 }));
        sim.alert_lasts("globex", "reload-refused");
        reload_with(sim, &sink("erp"));
        counts(sim, "globex", &json!({}));
    });
}

#[test]
fn a_partner_is_over_its_budget_until_that_is_raised_and_again_when_it_is_used_up() {
    scenario(|sim| {
        sim.two_companies();
        trade(sim, "globex", "acme", "invoices");
        for record in ["b=2", "c=3"] {
            sim.waybill("acme", "partner limit globex --bytes 1");
            sim.sleep(Duration::from_secs(2));
            sim.send("globex", "invoices", record);
            counts(sim, "acme", &json!({ "over-budget": 1 }));
            sim.alert_lasts("acme", "over-budget");
            sim.waybill("acme", "partner limit globex --bytes 1GB");
            sim.alert_ends("acme", "over-budget");
        }
    });
}

#[test]
fn a_node_without_its_siblings_warns_that_it_may_lack_alerts() {
    scenario(|sim| {
        sim.two_companies();
        sim.grow_to_three("acme");
        assert_eq!(sim.try_waybill("acme", "alerts").stderr, "");
        sim.machines_of("acme").into_iter().filter(|name| *name != "acme").for_each(|name| sim.kill(name));
        assert_has(&sim.try_waybill("acme", "alerts --json").stderr, &["the newest alerts may be missing"]);
    });
}
