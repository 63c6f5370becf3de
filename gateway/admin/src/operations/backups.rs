//! This module serves the routes behind `waybill backup` and `waybill restore --confirm`.

use crate::dispatch::query::pairs;
use crate::dispatch::{AdminCommand, Applying, Authorised, Call, CommandError, Encoded, Question, Request};
use crate::reply::{Refused, Reply, typed};
use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;
use waybill_broker::audit::Change;
use waybill_broker::broker::Broker;
use waybill_node::backup::{
    BackupRequest, BeginError, REQUEST_BYTES_MAX, Reopening, ReopeningError, Run, Written, describe_grant,
};
use waybill_types::{Codec, Height, plural};

/// The query that leaves partners' batches out of a backup.
const WITHOUT_RECEIVED: &str = "without-received";
/// The query that names a backup's folder or bucket.
const DESTINATION: &str = "destination";

/// Starts a backup. The answer is a stream of [`Frame`](waybill_node::backup::Frame)s, whose pieces only the
/// organisation's root can read.
pub struct TakeBackup<'a> {
    /// What the destination already has.
    pub request: &'a BackupRequest,
    /// Whether partners' batches are left out.
    pub without_received: bool,
    /// The folder or bucket. `None` for a node of release 0.4, which would refuse it.
    pub destination: Option<&'a str>,
}

impl Request for TakeBackup<'_> {
    fn encode(&self) -> Encoded {
        let request = Encoded::of::<Self>().flag(WITHOUT_RECEIVED, self.without_received);
        request.optional(DESTINATION, self.destination).body(self.request.to_bytes())
    }
}

/// The start of the backup that [`TakeBackup`] asks for. The audit log says whether the backup has begun, and does not
/// wait for its end.
pub(super) struct BeginBackup {
    request: BackupRequest,
    has_received: bool,
    destination: Option<String>,
    /// The channel to the response's body.
    frames: mpsc::Sender<Bytes>,
}

/// Asks what the node knows of a destination, before a run.
pub struct AboutDestination {
    /// The folder or bucket.
    pub destination: String,
}

impl Request for AboutDestination {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().query(DESTINATION, &self.destination)
    }
}

impl Question for AboutDestination {
    type Answer = KnownDestination;
}

/// What a node knows of a destination.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KnownDestination {
    /// The moment that its last backup there shows, in milliseconds since 1970. `None` if it knows of none.
    pub time_ms: Option<u64>,
    /// Where the folder's file system was mounted then, if that is known.
    pub mount: Option<String>,
    /// Why the destination needs a run now, if it does.
    pub due: Option<String>,
}

/// What `waybill backup` tells the node once it has written a backup. Release 0.4 sends only the first two fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackedUp {
    /// The point in time that the backup captures, in milliseconds since 1970.
    pub time_ms: u64,
    /// The folder or bucket that holds the backup.
    pub destination: String,
    /// Where the folder's file system is mounted.
    #[serde(default)]
    pub mount: Option<String>,
    /// How far the backup has the system ledger.
    #[serde(default)]
    pub system_height: Height,
    /// What the backup lacks, if anything.
    #[serde(default)]
    pub lacking: Option<String>,
}

/// What `waybill backup` tells the node when a run has failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupFailed {
    /// The folder or bucket that the run was given.
    pub destination: String,
    /// The command's error.
    pub reason: String,
}

impl Request for BackedUp {
    fn encode(&self) -> Encoded {
        Encoded::of::<Self>().json(self)
    }
}

impl BackedUp {
    const BYTES_MAX: usize = 16 << 10;
}

/// Why the result of a run was not noted.
#[derive(Debug, thiserror::Error)]
pub enum BackedUpError {
    /// The note could not be written to disk.
    #[error(transparent)]
    NotStored(#[from] io::Error),
}

/// The operator's confirmation that a restored node may serve partners, and serve the batches that it has received,
/// although it has not caught up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Confirming {
    /// The grants that are revoked instead of reopened. Each is a partner, or a partner and its grant's topics as in
    /// `globex:orders`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
}

/// Why a restore was not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmingError {
    /// This node was not restored from a backup.
    #[error("this node was not restored from a backup: there is nothing to confirm")]
    NotRestored,
    /// The node has not rejoined, so its confirmation concerns no grants.
    #[error(
        "this node runs alone, so its confirmation reopens no grant, and nothing was changed. Leave out --except, and \
         end a grant with `waybill access revoke`"
    )]
    ExceptWhileAlone,
    /// A grant could not be left out, or the confirmation could not be stored.
    #[error(transparent)]
    Failed(#[from] ReopeningError),
}

pub(super) async fn send(mut call: Call) -> Reply {
    let mut has_received = true;
    let mut destination = None;
    for (name, value) in pairs(call.query()) {
        match name {
            WITHOUT_RECEIVED => has_received = false,
            DESTINATION => destination = Some(value.into_owned()),
            other => {
                let advice = format!("{other}: unknown parameter; use {WITHOUT_RECEIVED} or {DESTINATION}");
                return Err(Refused::bad_request(advice));
            }
        }
    }
    let request =
        BackupRequest::from_bytes(&call.read(REQUEST_BYTES_MAX, "the destination's index is too long").await?);
    let request =
        request.map_err(|error| Refused::bad_request(format!("not a request from `waybill backup`: {error}")))?;
    let (frames, mut body) = mpsc::channel(1);
    let run = call
        .run(BeginBackup { request, has_received, destination, frames })
        .await
        .map_err(CommandError::into_conflict)?;
    let connection = call.connection.clone();
    call.tasks().job("backup", async move {
        run.send().await;
        // Close the connection too, since ending the body has no effect while the socket is blocked.
        connection.close();
    });
    let body = stream::poll_fn(move |context| body.poll_recv(context)).map(Ok::<_, Infallible>);
    typed("application/octet-stream", Body::from_stream(body))
}

pub(super) async fn tell(call: Call) -> Result<KnownDestination, Refused> {
    let named = pairs(call.query()).find(|(name, _)| *name == DESTINATION);
    let (_, destination) = named.ok_or_else(|| Refused::bad_request(format!("name the {DESTINATION}")))?;
    let results = &call.broker.backups.results;
    let due = results.why_due(&destination);
    let due = due.map_err(|error| Refused(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let (time_ms, mount) = results.of(&destination).written.map(|it| (it.time_ms, it.mount)).unzip();
    Ok(KnownDestination { time_ms, mount: mount.flatten(), due: due.map(|due| due.to_string()) })
}

pub(super) async fn note(mut call: Call) -> Reply {
    let body = call.read(BackedUp::BYTES_MAX, "the destination's name is too long").await?;
    let backed_up: BackedUp = serde_json::from_slice(&body).map_err(Refused::bad_request)?;
    call.execute(backed_up).await
}

impl AdminCommand for BeginBackup {
    type Done = Run;
    type Error = BeginError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        Some(Change::export("node", "backup", broker.ledgers.node.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<BeginError, Run> {
        Box::pin(
            async move { broker.backups.begin(self.request, self.has_received, self.destination, self.frames).await },
        )
    }
}

impl AdminCommand for BackedUp {
    type Done = String;
    type Error = BackedUpError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        Some(Change::new("node", "note-backup", broker.ledgers.node.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        let BackedUp { time_ms, destination, mount, system_height, lacking } = self;
        Box::pin(async move {
            broker.backups.results.note_backup(destination, Written { time_ms, mount, system_height }, lacking).await?;
            Ok("noted".into())
        })
    }
}

impl AdminCommand for BackupFailed {
    type Done = String;
    type Error = BackedUpError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        Some(Change::new("node", "note-failed-backup", broker.ledgers.node.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(async move {
            broker.backups.results.note_failure(self.destination, self.reason).await?;
            Ok("noted".into())
        })
    }
}

impl AdminCommand for Confirming {
    type Done = String;
    type Error = ConfirmingError;

    fn change(&self, broker: &Broker) -> Option<Change> {
        Some(Change::new("node", "confirm-restore", broker.ledgers.node.to_string()))
    }

    fn apply(self, Authorised { broker, .. }: Authorised) -> Applying<Self::Error> {
        Box::pin(confirm(broker, self.except))
    }
}

async fn confirm(broker: Arc<Broker>, except: Vec<String>) -> Result<String, ConfirmingError> {
    if broker.ledgers.system().awaits_rejoining(waybill_types::LedgerId::SYSTEM.topic) {
        if !except.is_empty() {
            return Err(ConfirmingError::ExceptWhileAlone);
        }
        let alone = broker.restore_catch_up.alone();
        alone.change(|state| state.is_confirmed = true).await.map_err(ReopeningError::NotStored)?;
        broker.files.read_names_again();
        let done = "our own clients can read the shared topics as the backup has them. No grant is reopened: \
                    partners are served only once this node has rejoined";
        return Ok(done.into());
    }
    let mut reopening = Reopening::find(&broker.ledgers.consensus, &broker.restore_catch_up);
    if reopening.is_empty() && broker.restore_catch_up.predecessor().is_none() {
        return Err(ConfirmingError::NotRestored);
    }
    if reopening.is_empty() && except.is_empty() {
        return Ok("this node has caught up, and serves partners already".into());
    }
    let revoked = reopening.confirm(&broker.ledgers, &broker.restore_catch_up, &except).await?;
    broker.files.read_names_again();
    let Reopening { partitions, grants, .. } = reopening;
    tracing::warn!(
        partitions,
        grants = grants.len(),
        "an operator has confirmed that partners are served before this node has caught up"
    );
    let mut lines = vec![match partitions {
        0 => "the restore is confirmed".to_owned(),
        _ => format!(
            "partners are served from {}, and so are the batches received there",
            plural::count(partitions, "more partition")
        ),
    }];
    lines.extend(grants.iter().map(|grant| format!("  reopened: {}", describe_grant(grant))));
    lines.extend(revoked.iter().map(|grant| format!("  left out, and revoked: {}", describe_grant(grant))));
    Ok(lines.join("\n"))
}
