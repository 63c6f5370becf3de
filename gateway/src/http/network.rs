//! Network changes: lists those on the ledger, and accepts new ones from an operator. The submitter needs no
//! authentication, since the organisations' roots have signed the changes.

use super::{Answer, text, typed};
use crate::broker::Ledgers;
use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use hyper::body::Incoming;
use std::time::Duration;
use tokio::time::Instant;
use waybill_ledger::genesis::{is_same_change, parse_changes, render_changes};
use waybill_types::transaction::SystemChange;
use waybill_types::{NetworkChange, Outcome, Rejection};

/// The route for network changes.
pub(super) const PATH: &str = "/v1/network";
const BODY_BYTES_MAX: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Every change so far, with its signatures.
pub(super) async fn tell(ledgers: &Ledgers) -> Answer {
    match ledgered(ledgers).await {
        Ok(changes) => typed(StatusCode::OK, "application/json", render_changes(&changes)),
        Err(reason) => text(StatusCode::INTERNAL_SERVER_ERROR, reason),
    }
}

async fn ledgered(ledgers: &Ledgers) -> Result<Vec<NetworkChange>, String> {
    let global = ledgers.consensus.global().clone();
    let read = tokio::task::spawn_blocking(move || global.network_changes()).await;
    read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// Takes a list of changes, orders those that the ledger lacks, and responds once they are in force on this node.
pub(super) async fn take(ledgers: &Ledgers, body: Incoming) -> Answer {
    let Ok(body) = Limited::new(body, BODY_BYTES_MAX).collect().await else {
        return text(StatusCode::PAYLOAD_TOO_LARGE, "too many changes in one request");
    };
    let changes = match parse_changes(&String::from_utf8_lossy(&body.to_bytes())) {
        Ok(changes) => changes,
        Err(reason) => return text(StatusCode::BAD_REQUEST, format!("not a valid list of network changes: {reason}")),
    };
    let known = match ledgered(ledgers).await {
        Ok(known) => known,
        Err(reason) => return text(StatusCode::INTERNAL_SERVER_ERROR, reason),
    };
    if !known.iter().zip(&changes).all(|(known, change)| is_same_change(known, change)) {
        return text(StatusCode::CONFLICT, "the network has changed in another way: sync again");
    }
    for change in changes.into_iter().skip(known.len()) {
        let org = change.part.org.id.clone();
        if let Err(reason) = apply(ledgers, change).await {
            return text(StatusCode::CONFLICT, format!("the change of {org}: {reason}"));
        }
    }
    text(StatusCode::OK, format!("{} changes of the network are in force", ledgers.system().roster().revision()))
}

async fn apply(ledgers: &Ledgers, change: NetworkChange) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    let before = ledgers.system().roster().clone();
    before.check(&change).map_err(|error| error.to_string())?;
    let unavailable = || "the system ledger did not take it in time: try again".to_owned();
    match ledgers.order(SystemChange::ChangeNetwork(change), deadline).await.map_err(|_| unavailable())? {
        Outcome::Recorded => {
            let in_force = || (ledgers.system().roster().revision() > before.revision()).then_some(());
            ledgers.wait_for(deadline, in_force).await.map_err(|_| unavailable())
        }
        Outcome::Rejected(Rejection::StaleVersion) => {
            Err("the network has changed at the same time: sync again".into())
        }
        _ => Err("too few replicas of the system ledger would be left: let others join first".into()),
    }
}
