//! `/livez`, `/readyz`, `/v1/status` and `/v1/partners`.

use super::Token;
use super::call::Call;
use crate::partners::Partner;
use crate::reply::{Refused, Reply, json, text};
use crate::status::Status;
use axum::http::StatusCode;
use waybill_tasks::blocking;

pub(super) async fn live(call: Call) -> Reply {
    let mut response = text("ok")?;
    // Only for this machine, or a server elsewhere could pass a command's challenge on.
    let challenge = call.head.headers.get(Token::CHALLENGE).filter(|_| call.connection.is_local());
    if let (Some(token), Some(challenge)) = (&call.port.access.token, challenge)
        && let Ok(proof) = token.prove(challenge.as_bytes()).try_into()
    {
        response.headers_mut().insert(Token::PROOF, proof);
    }
    Ok(response)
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
    // Whom the organisation has invited, what it is about to share, its names, its backups and its weaknesses are private to it.
    json(&if call.is_insider() {
        let review = call.port.broker.settings.review.clone();
        let weaknesses = blocking(move || review.map(|review| review.weaknesses()).unwrap_or_default()).await;
        Status { weaknesses, ..status }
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
