//! This module serves the routes behind `waybill backup` and `waybill restore --confirm`.

use crate::dispatch::{AdminCommand, Applying, Authorised, Call, Encoded, Request};
use crate::reply::{Refused, Reply, text, typed};
use axum::body::Body;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_node::backup::{BackupRequest, Completed, REQUEST_BYTES_MAX};
use waybill_types::{Codec, plural};

/// The query that leaves partners' batches out of a backup.
const WITHOUT_RECEIVED: &str = "without-received";

/// Starts a backup. The answer is a stream of [`Frame`](waybill_node::backup::Frame)s, whose pieces only the
/// organisation's root can read.
pub struct TakeBackup<'a> {
    /// What the destination already has.
    pub request: &'a BackupRequest,
    /// Whether partners' batches are left out.
    pub without_received: bool,
}

impl Request for TakeBackup<'_> {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().flag(WITHOUT_RECEIVED, self.without_received).body(self.request.to_bytes())
    }
}

/// What `waybill backup` tells the node once a run is complete.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackedUp {
    /// The point in time that the backup captures, in milliseconds since 1970.
    pub time_ms: u64,
    /// The folder or bucket that holds the backup.
    pub destination: String,
}

impl Request for BackedUp {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl BackedUp {
    const BYTES_MAX: usize = 8 << 10;
}

/// The operator's confirmation that a restored node may serve partners, and serve the batches that it has received,
/// although it has not caught up.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Confirming {}

/// Why a restore was not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmingError {
    /// This node was not restored from a backup.
    #[error("this node was not restored from a backup: there is nothing to confirm")]
    NotRestored,
    /// The confirmation could not be written to disk.
    #[error("the confirmation cannot be stored: {0}")]
    NotStored(#[source] io::Error),
}

pub(super) async fn send(mut call: Call) -> Reply {
    let has_received = match call.query() {
        "" => true,
        WITHOUT_RECEIVED => false,
        other => return Err(Refused::bad_request(format!("{other}: unknown parameter; use {WITHOUT_RECEIVED}"))),
    };
    let request =
        BackupRequest::from_bytes(&call.read(REQUEST_BYTES_MAX, "the destination's index is too long").await?);
    let request =
        request.map_err(|error| Refused::bad_request(format!("not a request from `waybill backup`: {error}")))?;
    let (frames, mut body) = mpsc::channel(1);
    let begun = call.session.begin(Change::export("node", "backup", call.ledgers().node.to_string()));
    let run = begun.end_with_result(call.broker.backups.begin(request, has_received, frames).await);
    let run = run.map_err(Refused::conflict)?;
    let connection = call.connection.clone();
    call.tasks().job("backup", async move {
        run.send().await;
        // Close the connection too, since ending the body has no effect while the socket is blocked.
        connection.close();
    });
    let body = stream::poll_fn(move |context| body.poll_recv(context)).map(Ok::<_, Infallible>);
    typed("application/octet-stream", Body::from_stream(body))
}

pub(super) async fn note(mut call: Call) -> Reply {
    let body = call.read(BackedUp::BYTES_MAX, "the destination's name is too long").await?;
    let BackedUp { time_ms, destination } = serde_json::from_slice(&body).map_err(Refused::bad_request)?;
    let begun = call.session.begin(Change::new("node", "note-backup", call.ledgers().node.to_string()));
    let noted = call.broker.last_backup.set(Completed { time_ms, destination }).await;
    begun.end_with_result(noted).map_err(Refused::conflict)?;
    text("noted")
}

impl AdminCommand for Confirming {
    type Error = ConfirmingError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        Some(Change::new("node", "confirm-restore", broker.ledgers.node.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(confirm(broker))
    }
}

async fn confirm(broker: Arc<Broker>) -> Result<String, ConfirmingError> {
    if broker.restore_catch_up.predecessor().is_none() {
        return Err(ConfirmingError::NotRestored);
    }
    let count = broker.restore_catch_up.withheld(&broker.ledgers.consensus).len();
    if count == 0 {
        return Ok("this node has caught up, and serves partners already".into());
    }
    broker.restore_catch_up.confirm().await.map_err(ConfirmingError::NotStored)?;
    broker.files.read_names_again();
    tracing::warn!(
        partitions = count,
        "an operator has confirmed that partners are served before this node has caught up"
    );
    Ok(format!(
        "partners are served from {}, and so are the batches received there",
        plural::count(count, "more partition")
    ))
}
