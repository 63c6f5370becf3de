//! Streams files between the browser and a topic.
//!
//! Uploads and downloads are both POSTs. A download is not a GET because reading a partner's file may sign for it.

use super::request::Fields;
use super::viewer::Viewer;
use super::{Site, response};
use axum::body::{Body, BodyDataStream};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_SECURITY_POLICY};
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt, stream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use waybill_admin::reply::Refused;
use waybill_broker::files::{Commit, Description, FileError, FileTopic};
use waybill_protocol::text::plain;

pub(crate) const DOWNLOAD: &str = "/ui/file/download";
pub(crate) const UPLOAD: &str = "/ui/file/upload";
/// The body of an upload is the file, so its form is in this header.
pub(crate) const FORM_HEADER: &str = "waybill-form";
/// Each transfer has a few chunks in memory.
pub(crate) const TRANSFERS_MAX: usize = 16;
/// How long a browser may send or take nothing.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the body of a refused upload is read and discarded. A browser reads no response until it has sent its whole
/// request.
const DISCARD_FOR: Duration = Duration::from_secs(10);

/// Sends one version of a file as an attachment. An error after the first bytes breaks the connection, and the browser
/// notices that bytes are missing.
pub(crate) async fn download(site: &Site, viewer: &Viewer, form: &Fields) -> Result<Response, FileError> {
    let offset = form.number("offset").map_err(|error| FileError::Invalid(error.to_string()))?;
    let (topic, permit) = open(site, viewer, form).await?;
    let file = topic.version(offset).await?;
    file.check_has_bytes()?;

    let mut content = file.read(0..u64::MAX);
    let first = content.try_next().await?;
    let content = stream::iter(first.map(Ok)).chain(content).inspect(move |_| {
        let _held = &permit;
    });
    let reply = response::new(StatusCode::OK, "application/octet-stream", Body::from_stream(content));
    let reply = response::with(reply, CONTENT_LENGTH, &file.manifest.size.to_string());
    let reply = response::with(reply, CONTENT_SECURITY_POLICY, "sandbox allow-downloads");
    Ok(response::with(reply, CONTENT_DISPOSITION, &attachment(&file.manifest.name)))
}

/// Stores the request's body as a file. The response is 201, 202 for a quarantined file, or an error with its reason.
pub(crate) async fn upload(site: &Site, viewer: &Viewer, form: &Fields, body: Body) -> Response {
    let mut body = body.into_data_stream();
    let error = match receive(site, viewer, form, &mut body).await {
        Ok(response) => return response,
        Err(error) => error,
    };
    let _ = timeout(DISCARD_FOR, body.try_for_each(|_| async { Ok(()) })).await;
    let Refused(status, reason) = error.into();
    response::text(status, &reason)
}

async fn receive(
    site: &Site,
    viewer: &Viewer,
    form: &Fields,
    body: &mut BodyDataStream,
) -> Result<Response, FileError> {
    let size: u64 = form.number("size").map_err(|error| FileError::Invalid(error.to_string()))?;
    let (topic, _permit) = open(site, viewer, form).await?;
    let mut writer = topic.put(Description { name: form.text("name").to_owned(), ..Description::default() }).await?;
    loop {
        match timeout(STALL_TIMEOUT, body.next()).await {
            Ok(Some(Ok(bytes))) if writer.position() + bytes.len() as u64 <= size => writer.write(bytes).await?,
            // Check the size, since a proxy may end a broken request as if it were complete.
            Ok(None) if writer.position() == size => break,
            _ => return Err(FileError::Invalid("the upload broke off, or the file has changed".into())),
        }
    }

    // Commit in a separate job, so that a browser that disconnects now does not abandon a file whose manifest is on its
    // way.
    let committed = site.broker.tasks().job("file-commit", Box::pin(writer.commit(Commit::default()))).await;
    let file = committed.map_err(|_| FileError::Unavailable("the node is stopping".into()))??;
    Ok(match file.entry.withheld {
        Some(_) => response::text(StatusCode::ACCEPTED, "the topic's contract has quarantined it"),
        None => response::text(StatusCode::CREATED, "sent"),
    })
}

async fn open(site: &Site, viewer: &Viewer, form: &Fields) -> Result<(FileTopic, OwnedSemaphorePermit), FileError> {
    let session = viewer.session().map_err(FileError::Denied)?;
    let topic = Box::pin(site.broker.files.open(Some(session), form.text("topic"))).await?;
    let busy =
        |_| FileError::Unavailable(format!("the page is busy with {TRANSFERS_MAX} other files: try again later"));
    Ok((topic, site.transfers.clone().try_acquire_owned().map_err(busy)?))
}

/// A `Content-Disposition` (RFC 6266) with the last part of a name. Characters that could disguise its extension are
/// replaced.
fn attachment(name: &str) -> String {
    let leaf = plain(name.rsplit(['/', '\\']).find(|part| !part.trim_matches('.').is_empty()).unwrap_or("file"));
    let ascii = leaf.replace(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it), "_");
    format!("attachment; filename=\"{ascii}\"; filename*=UTF-8''{}", utf8_percent_encode(&leaf, NON_ALPHANUMERIC))
}
