//! `/livez`, `/readyz`, `/v1/status` and `/v1/partners`.

use super::call::Call;
use crate::partners::Partner;
use crate::reply::{Refused, Reply, json, text};
use crate::status::Status;
use axum::http::StatusCode;

pub(super) async fn live(_: Call) -> Reply {
    text("ok")
}

pub(super) async fn ready(call: Call) -> Reply {
    let health = call.port.broker.health.check();
    let report = health.to_string();
    if health.is_ready() { text(report) } else { Err(Refused(StatusCode::SERVICE_UNAVAILABLE, report)) }
}

pub(super) async fn partners(call: Call) -> Reply {
    json(&Partner::all(&call.port.broker))
}

pub(super) async fn status(call: Call) -> Reply {
    let status = Status::of(&call.port.broker);
    // Whom the organisation has invited, what it is about to share, its names and its backups are private to it.
    json(&if call.is_insider() {
        status
    } else {
        Status {
            invitations: Vec::new(),
            grants: Vec::new(),
            outgoing_names: Vec::new(),
            disk_loss: None,
            system_ledger: None,
            last_backup: None,
            ..status
        }
    })
}
