//! Tests the daily work of the buyer's operator: `apply`, `partner show` and feeds.

use super::{exchange, hub};
use crate::common::{assert_has, assert_lacks, holds};
use std::fs;
use std::time::Duration;
use waybill_sim::{Joining, Sim, scenario};

const TEMPLATE: &str = r#"
[template.supplier]
budget = { bytes = "1GB" }
topic = [{ name = "to-{partner}", partitions = 2, settings = { retention.ms = 86400000 } }]
grant = [{ topics = "to-{partner}", access = "read" }]
feed = [{ topic = "{partner}.invoices", every = "1d" }]
acl = [{ user = "billing", resource = "Topic", name = "{partner}.invoices", operations = ["Read", "Describe"] }]
quota = [{ client_id = "erp-{partner}", producer_byte_rate = "1MB" }]
"#;

fn write_file(name: &str, suppliers: &[&str]) {
    let partner = |name: &&str| format!("[[partner]]\nname = \"{name}\"\nkind = \"supplier\"\n");
    fs::write(name, TEMPLATE.to_owned() + &suppliers.iter().map(partner).collect::<String>()).expect("a file");
}

/// All that `apply` prints.
#[track_caller]
fn apply(sim: &mut Sim, arguments: &str) -> String {
    let finished = sim.try_waybill("acme", &format!("apply {arguments}"));
    finished.stderr.clone() + &finished.result().expect("a success")
}

#[test]
fn a_file_is_applied_repeated_exported_and_pruned() {
    scenario(|sim| {
        hub(sim);
        exchange(sim, "globex", "acme", "invoices", &[]);
        write_file("all.toml", &["globex", "initech", "umbrella"]);
        assert_has(&apply(sim, "all.toml --dry-run"), &["invite umbrella", "Nothing was changed"]);
        assert_eq!(sim.topics("acme").iter().filter(|name| name.starts_with("to-")).count(), 0);

        let changes = ["create topic to-umbrella", "grant: globex may read to-globex", "invite umbrella: waybill1"];
        assert_has(&apply(sim, "all.toml"), &changes);
        sim.send("acme", "to-initech", "a=1");
        sim.reads("initech", "acme.to-initech", "0:a=1");
        assert_has(&apply(sim, "all.toml"), &["Nothing needs to change now", "umbrella has not joined yet"]);

        let exported = sim.waybill("acme", "apply --export");
        assert_has(&exported, &["erp-globex", "billing", "globex.invoices", "86400000", "1000000000"]);
        fs::write("exported.toml", &exported).expect("a file");
        assert_has(&apply(sim, "exported.toml --prune"), &["Nothing needs to change now"]);

        write_file("fewer.toml", &["globex"]);
        assert_has(&apply(sim, "fewer.toml"), &["Nothing needs to change now", "which only --prune takes away"]);
        sim.reads("initech", "acme.to-initech", "0:a=1");
        assert_has(&apply(sim, "fewer.toml --prune"), &["initech", "withdraw the invitation of umbrella"]);
        sim.eventually("initech has lost its topic", |sim| {
            let topics = sim.topics("initech");
            holds(topics.iter().all(|name| !name.contains("to-initech")), topics)
        });
        sim.reads("acme", "to-initech", "0:a=1");

        // The export brings back what pruning has taken.
        apply(sim, "exported.toml");
        assert_eq!(sim.waybill("acme", "apply --export"), exported);
    });
}

#[test]
fn a_file_cannot_bring_suppliers_together() {
    scenario(|sim| {
        hub(sim);
        let shared = TEMPLATE.replace("to-{partner}", "prices");
        let partners = "[[partner]]\nname='globex'\nkind='supplier'\n[[partner]]\nname='initech'\nkind='supplier'";
        fs::write("shared.toml", shared + partners).expect("a file");
        sim.refuses("acme", "apply shared.toml", "would see each other");
        assert_lacks(&sim.waybill("globex", "partner list"), &["initech"]);
        assert_lacks(&sim.waybill("initech", "partner list"), &["globex"]);
    });
}

#[test]
fn a_partner_is_shown_with_what_waits_for_whom() {
    scenario(|sim| {
        hub(sim);
        sim.waybill("globex", "org card --name Globex-GmbH --address Beispielweg --root globex.root");
        exchange(sim, "acme", "globex", "bolt-orders", &[]);
        exchange(sim, "globex", "acme", "invoices", &[]);
        exchange(sim, "acme", "initech", "turbine-orders", &[]);
        sim.says("acme", "partner show globex", "globex: member, connected");
        sim.sleep(Duration::from_secs(15));
        sim.kill("globex");
        sim.send("acme", "bolt-orders", "b=2");
        sim.kill_and_restart(&["acme"]);

        let shown = sim.says("acme", "partner show globex", "1 record of bolt-orders, which it has not pulled");
        let facts =
            ["last seen at", "Globex-GmbH", "globex.invoices: last batch", "waybill statement --partner globex"];
        assert_has(&shown, &facts);
        assert_has(&shown, &["the records of: bolt-orders", "no other organisation that we know"]);
        assert_lacks(&shown, &["turbine", "initech"]);
        assert_has(&sim.get("acme", "/ui/partner?name=globex"), &["Globex-GmbH", "bolt-orders", "globex.invoices"]);
        sim.refuses("initech", "partner show globex", "globex");
    });
}

#[test]
fn a_feed_that_falls_silent_raises_an_alert_and_no_hold() {
    scenario(|sim| {
        sim.found_hidden("acme");
        sim.join("globex", Joining::BehindFirewall);
        exchange(sim, "globex", "acme", "invoices", &[]);
        sim.waybill("acme", "feed globex.invoices --every 1m");
        for _ in 0..2 {
            sim.sleep(Duration::from_secs(40));
            sim.send("globex", "invoices", "b=2");
        }
        assert_eq!(sim.alerts("acme"), Vec::<serde_json::Value>::new());

        sim.kill("globex");
        sim.kill_and_restart(&["acme"]);
        sim.sleep(Duration::from_secs(60));
        assert_has(&sim.alert("acme", "feed-silent").to_string(), &["globex", "every 1m"]);
        assert_has(&sim.waybill("acme", "feed"), &["globex.invoices", "SILENT"]);
        assert_has(&sim.waybill("acme", "partner show globex"), &["feed-silent"]);

        sim.start(&["globex"]);
        sim.send("globex", "invoices", "c=3");
        sim.eventually("the feed is heard again", |sim| {
            let feeds = sim.waybill("acme", "feed");
            holds(!feeds.contains("SILENT"), feeds)
        });
    });
}
