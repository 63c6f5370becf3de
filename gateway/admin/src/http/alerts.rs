//! Alerts, for `waybill alerts`: `GET /v1/alerts?format=json` lists them, `POST /v1/alerts` marks one as expected.

use super::call::Call;
use crate::reply::{Refused, Reply, text, typed};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use waybill_broker::broker::Broker;
use waybill_broker::observe::alerts::AlertView;

/// Marks an alert as expected.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expecting {
    /// The alert's number.
    pub expect: u64,
}

impl Expecting {
    /// Where alerts are listed and marked.
    pub const PATH: &str = "/v1/alerts";
}

/// Lists the alerts, oldest first, so that a terminal ends with the newest.
pub(super) async fn list(call: Call) -> Reply {
    let broker = &call.port.broker;
    let (alerts, names) = (broker.alerts.list(), broker.naming.names());
    let views = alerts.iter().rev().map(|alert| AlertView::of(alert, &broker.ledgers.consensus, &names));
    match call.query() {
        "format=json" => {
            let lines: String = views.map(|view| format!("{}\n", view.to_json())).collect();
            typed("application/x-ndjson", lines)
        }
        "" if !broker.ledgers.system().rules().know_alerts() => {
            text("alerts need rules 0.2: see `waybill network rules`\n")
        }
        "" if alerts.is_empty() => text("no alerts\n"),
        "" => text(views.map(|view| view.to_string()).collect::<Vec<_>>().join("\n")),
        _ => Err(Refused::bad_request("the only parameter is format=json")),
    }
}

pub(super) async fn expect(broker: Arc<Broker>, Expecting { expect: id }: Expecting) -> Result<String, String> {
    let marked = broker.alerts.mark_expected(id, "an operator").await;
    marked.map(|()| format!("alert {id} is marked as expected")).map_err(|failure| failure.reason.unwrap_or_default())
}
