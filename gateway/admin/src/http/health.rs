//! `/livez` and `/readyz`.

use super::call::Call;
use super::reply::{Refused, Reply, text};
use axum::http::StatusCode;

pub(super) async fn live(_: Call) -> Reply {
    text("ok")
}

pub(super) async fn ready(call: Call) -> Reply {
    let health = call.port.broker.health.check();
    let report = health.to_string();
    if health.is_ready() { text(report) } else { Err(Refused(StatusCode::SERVICE_UNAVAILABLE, report)) }
}
