//! This module serves the probes `/livez` and `/readyz`, and what `waybill status` shows.

use super::alerts;
use crate::dispatch::{Call, Question, Request};
use crate::reply::{Refused, Reply, text};
use crate::status::Status;
use crate::token::Token;
use axum::http::StatusCode;
use waybill_broker::settings::Weakness;
use waybill_tasks::blocking;

/// Checks that the process answers. The command line also makes the port [prove](Token::prove) its token with it.
pub struct CheckLiveness;

/// Checks that the node can serve clients.
pub struct CheckReadiness;

/// Shows who is connected, and what waits for whom.
#[derive(Clone, Debug)]
pub struct ShowStatus;

impl Request for ShowStatus {}

impl Question for ShowStatus {
    type Answer = Status;
}

pub(super) async fn live(call: Call) -> Reply {
    let mut response = text("ok")?;
    // Answer challenges only from this machine. Otherwise a server elsewhere could relay a command's challenge, and
    // pose as this node to obtain the token.
    let challenge = call.head.headers.get(Token::CHALLENGE).filter(|_| call.connection.is_local());
    if let (Some(token), Some(challenge)) = (&call.port()?.token, challenge)
        && let Ok(proof) = token.prove(challenge.as_bytes()).try_into()
    {
        response.headers_mut().insert(Token::PROOF, proof);
    }
    Ok(response)
}

pub(super) async fn ready(call: Call) -> Reply {
    let health = call.broker.health.check();
    let report = health.to_string();
    if health.is_ready() { text(report) } else { Err(Refused(StatusCode::SERVICE_UNAVAILABLE, report)) }
}

pub(super) async fn status(call: Call) -> Result<Status, Refused> {
    let open_alerts_by_kind = alerts::count_open(&call.broker, &call.session);
    let open_alerts = Some(open_alerts_by_kind.values().sum());
    let status = Status { open_alerts, open_alerts_by_kind, ..Status::of(&call.broker) };
    // Outsiders do not see the organisation's invitations, pending grants, names, backups or weaknesses.
    Ok(if call.is_insider() {
        let review = call.broker.settings.review.clone();
        let mut weaknesses = blocking(move || review.map(|review| review.weaknesses()).unwrap_or_default()).await;
        let has_archive = !call.broker.ledgers.organisation().receipt_archives().is_empty();
        weaknesses.retain(|weakness| !has_archive || weakness.kind != Weakness::UNARCHIVED_EVIDENCE);
        Status { weaknesses, ..status }
    } else {
        Status {
            invitations: Vec::new(),
            grants: Vec::new(),
            outgoing_names: Vec::new(),
            disk_loss: None,
            system_ledger: None,
            last_backup: None,
            last_backup_run: None,
            ..status
        }
    })
}
