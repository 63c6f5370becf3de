//! Makes files appear in a topic in a given order.
//!
//! The files' chunks are written concurrently, and their manifests are then submitted one by one.

use super::sending::sent;
use super::{BYTES_AT_ONCE, Complete, FILES_AT_ONCE, Put, Sent, Stage, Submitted, unpack};
use crate::dispatch::Call;
use crate::reply::{JSON, Refused, Reply, compact, typed};
use crate::uploads::Staged;
use axum::body::Body;
use bytes::Bytes;
use futures_util::future::{join_all, ready};
use futures_util::{FutureExt, stream};
use tokio::sync::oneshot;
use waybill_broker::files::{Commit, Description, File, FileError, FileTopic};
use waybill_ledger::manifest::NAME_BYTES_MAX;
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::digest::Hasher;
use waybill_types::{Offset, OrgId};

/// The size limit of the JSON in a [`Put`]. Escapes can double the length of a name.
const HEAD_BYTES_MAX: usize = 3 * NAME_BYTES_MAX * FILES_AT_ONCE;

/// Resolves when the ledger has decided on each file of a request.
type Outcomes = BoxFuture<'static, Result<Vec<Result<Sent, String>>, FileError>>;

pub(in crate::operations) async fn put(mut call: Call) -> Reply {
    let staged = prepare_small(&mut call).await?;
    let outcomes = submit_in_order(&call.broker.tasks(), staged).await?;
    compact(&outcomes.await?)
}

pub(in crate::operations) async fn stage_small(mut call: Call) -> Reply {
    let staged = prepare_small(&mut call).await?;
    compact(&keep(&call, staged)?)
}

pub(in crate::operations) async fn stage(call: Call, Stage(Complete { sha256 }): Stage) -> Result<u64, Refused> {
    let writer = call.login()?.uploads.writer.lock().take().ok_or(FileError::NoUpload)?;
    let prepared = writer.prepare(Commit { sha256: Some(sha256.0), ..Commit::default() }).await?;
    keep(&call, vec![Staged::Prepared(Box::new(prepared))])
}

pub(in crate::operations) async fn submit(call: Call) -> Reply {
    let staged = call.login()?.uploads.staged.lock().take().ok_or(FileError::NoUpload)?;
    let outcomes = submit_in_order(&call.broker.tasks(), staged).await?;
    let body = outcomes.map(|outcomes| serde_json::to_vec::<Submitted>(&outcomes.map_err(|error| error.to_string())));
    typed(JSON, Body::from_stream(stream::once(body)))
}

/// Stores staged files with the connection, replacing any earlier ones, and returns this node's id.
fn keep(call: &Call, staged: Vec<Staged>) -> Result<u64, Refused> {
    *call.login()?.uploads.staged.lock() = Some(staged);
    Ok(call.broker.ledgers.node.0.into())
}

async fn prepare_small(call: &mut Call) -> Result<Vec<Staged>, Refused> {
    let malformed = || Refused::bad_request("there are too many files, or their sizes differ from those declared");
    let body = call.read_from_user(HEAD_BYTES_MAX + BYTES_AT_ONCE).await?;
    let (Put { topic, metadata, files, resend_before }, rest) =
        unpack(&body.slice(..body.len().min(HEAD_BYTES_MAX))).ok_or_else(malformed)?;
    let mut contents = body.slice(body.len().min(HEAD_BYTES_MAX) - rest.len()..);
    let total = files.iter().try_fold(0, |total, (_, size)| size.checked_add(total));
    if files.len() > FILES_AT_ONCE || total != Some(contents.len()) {
        return Err(malformed());
    }
    // Check the metadata's size before it is copied for each file.
    waybill_ledger::manifest::check("-", &metadata).map_err(FileError::from)?;

    let topic = call.files(&topic).await?;
    let org = &call.broker.ledgers.org;
    let preparing = files.into_iter().enumerate().map(|(index, (name, size))| {
        let description = Description { name, metadata: metadata.clone(), ..Description::default() };
        let resend_before = resend_before.get(index).copied().unwrap_or(0);
        Box::pin(prepare_one(&topic, org, description, contents.split_to(size), resend_before))
    });
    let mut staged = Vec::new();
    for outcome in join_all(preparing).await {
        staged.push(unless_transient(outcome)?.unwrap_or_else(|error| Staged::Decided(Err(error))));
    }
    Ok(staged)
}

async fn prepare_one(
    topic: &FileTopic,
    org: &OrgId,
    description: Description,
    bytes: Bytes,
    resend_before: Offset,
) -> Result<Staged, FileError> {
    let current = topic.current(&description.name).await;
    if let Err(FileError::Unavailable(reason)) = &current {
        // A second version of a file does less harm than a sender that stops.
        tracing::debug!(%reason, "a file is sent without a comparison with its current version");
    }
    if let Ok(File { manifest, entry, .. }) = current
        && entry.base_offset >= resend_before
        && (&entry.sender, manifest.size, &manifest.metadata) == (org, bytes.len() as u64, &description.metadata)
    {
        let mut hasher = Hasher::untagged();
        hasher.update(&bytes);
        if hasher.finish() == manifest.sha256 {
            return Ok(Staged::Decided(Ok(Sent { offset: entry.base_offset, is_unchanged: true, is_held: false })));
        }
    }
    let mut writer = topic.put(description).await?;
    writer.write(bytes).await?;
    Ok(Staged::Prepared(Box::new(writer.prepare(Commit::default()).await?)))
}

/// Submits the files' manifests in order. It returns once all are queued, with a future for their outcomes.
async fn submit_in_order(tasks: &Tasks, staged: Vec<Staged>) -> Result<Outcomes, FileError> {
    let (queued, is_queued) = oneshot::channel();
    // Run this as a separate job, so that a broken connection does not abandon files whose manifests are on their way.
    let job = tasks.job("file-commit", async move {
        let mut pending = Vec::new();
        for file in staged {
            pending.push(match file {
                Staged::Decided(outcome) => ready(outcome).boxed(),
                Staged::Prepared(prepared) => match unless_transient(prepared.submit().await) {
                    Ok(submitted) => async move { submitted?.file().await.map(sent) }.boxed(),
                    Err(error) => {
                        join_all(pending).await;
                        return Err(error);
                    }
                },
            });
        }
        let _ = queued.send(());
        let outcomes = join_all(pending).await.into_iter();
        outcomes.map(|outcome| Ok(unless_transient(outcome)?.map_err(|error| error.to_string()))).collect()
    });
    let outcomes =
        job.map(|ended| ended.unwrap_or_else(|_| Err(FileError::Unavailable("the node is stopping".into()))));
    match is_queued.await {
        Ok(()) => Ok(outcomes.boxed()),
        Err(_) => Err(outcomes.await.err().unwrap_or(FileError::NoUpload)),
    }
}

/// Moves a transient error to the outer result, so that it fails the whole request. The command then repeats the
/// request, and files that have already arrived count as unchanged.
fn unless_transient<T>(outcome: Result<T, FileError>) -> Result<Result<T, FileError>, FileError> {
    match outcome {
        Err(error @ (FileError::Unavailable(_) | FileError::NoUpload)) => Err(error),
        outcome => Ok(outcome),
    }
}
