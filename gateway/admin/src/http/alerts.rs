//! Alerts, for `waybill alerts`: `GET /v1/alerts?format=json` lists them, `POST /v1/alerts` marks one as expected.

use super::call::Call;
use crate::commands::alerts::is_visible;
use crate::reply::{Refused, Reply, text, typed};
use waybill_observe::alerts::AlertView;

/// Lists the alerts, oldest first, so that a terminal ends with the newest.
pub(super) async fn list(call: Call) -> Reply {
    let broker = &call.port.broker;
    let mut alerts = broker.alerts.list();
    let names = broker.naming.names();
    alerts.retain(|alert| is_visible(&call.session, alert));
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
