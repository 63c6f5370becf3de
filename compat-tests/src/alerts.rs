//! Reads an organisation's alerts from a node's HTTP port.

use crate::http;
use crate::wait::{LIMIT, eventually};
use serde_json::Value;

/// All alerts, oldest first.
pub fn list(address: &str) -> Vec<Value> {
    let (_, lines) = eventually("the node lists its alerts", LIMIT, || {
        http::get(address, "/v1/alerts?format=json").filter(|(status, _)| *status == 200)
    });
    lines.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"))).collect()
}

/// Waits for an alert of this kind about an organisation, or about none.
pub fn expect(address: &str, kind: &str, organisation: Option<&str>) -> Value {
    eventually(&format!("an alert {kind} about {organisation:?}"), LIMIT, || {
        list(address).into_iter().find(|alert| alert["kind"] == kind && alert["organisation"].as_str() == organisation)
    })
}

/// Waits until there is an alert of this kind, and all of them are over.
pub fn expect_end(address: &str, kind: &str) {
    eventually(&format!("the alert {kind} is over"), LIMIT, || {
        let alerts = Vec::from_iter(list(address).into_iter().filter(|alert| alert["kind"] == kind));
        (!alerts.is_empty() && alerts.iter().all(|alert| alert["over"].is_string())).then_some(())
    });
}
