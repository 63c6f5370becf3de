//! Operators change different choices of one topic at the same moment, and every change that succeeds stays in force.

use serde_json::Value;
use waybill_sim::{Sim, scenario};

#[test]
fn concurrent_changes_on_one_node_keep_each_other() {
    scenario(|sim| {
        sim.found("acme");
        change_concurrently(sim, "acme", "acme");
    });
}

#[test]
fn concurrent_changes_on_two_nodes_keep_each_other() {
    scenario(|sim| {
        sim.found("acme");
        sim.grow_to_three("acme");
        change_concurrently(sim, "acme-2", "acme-3");
    });
}

/// One node sets a topic's expectation while the other asks for its sender header.
fn change_concurrently(sim: &mut Sim, first: &str, second: &str) {
    for topic in ["orders", "invoices", "notes"] {
        sim.create("acme", topic, &[]);
        for name in [first, second] {
            sim.says(name, "topic list", topic);
        }
        sim.waybill_at_once(&[
            (first, &format!("feed {topic} --every 1h")),
            (second, &format!("feed {topic} --sender-header true")),
        ]);
        sim.eventually(&format!("{topic} has both choices"), |sim| {
            let listed = sim.get("acme", "/v1/feeds?format=json");
            let feeds: Vec<Value> = serde_json::from_str(&listed).map_err(|_| listed.clone())?;
            let has_both = |feed: &Value| feed["sender_header"] == true && !feed["expects"].is_null();
            if feeds.iter().any(|feed| feed["topic"] == topic && has_both(feed)) { Ok(()) } else { Err(listed) }
        });
    }
}
