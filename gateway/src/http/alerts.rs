//! Alerts, for `waybill alerts`: `GET /v1/alerts?format=json` lists them, `POST /v1/alerts` marks one as expected.

use super::{Answer, text, typed};
use crate::alerts::AlertView;
use crate::broker::Broker;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};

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
pub(super) fn list(broker: &Broker, query: &str) -> Answer {
    let (alerts, names) = (broker.alerts.list(), broker.topics.names());
    let views = alerts.iter().rev().map(|alert| AlertView::of(alert, &broker.ledgers.consensus, &names));
    match query {
        "format=json" => {
            let lines: String = views.map(|view| format!("{}\n", view.to_json())).collect();
            typed(StatusCode::OK, "application/x-ndjson", lines)
        }
        "" if !broker.ledgers.system().rules().know_alerts() => {
            text(StatusCode::OK, "alerts need rules 0.2: see `waybill network rules`\n")
        }
        "" if alerts.is_empty() => text(StatusCode::OK, "no alerts\n"),
        "" => text(StatusCode::OK, views.map(|view| view.to_string()).collect::<Vec<_>>().join("\n")),
        _ => text(StatusCode::BAD_REQUEST, "the only parameter is format=json"),
    }
}

pub(super) async fn expect(broker: &Broker, Expecting { expect: id }: Expecting) -> Result<String, String> {
    let marked = broker.alerts.mark_expected(id, "an operator").await;
    marked.map(|()| format!("alert {id} is marked as expected")).map_err(|failure| failure.reason.unwrap_or_default())
}
