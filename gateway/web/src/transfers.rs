//! Streams files between the browser and a topic.
//!
//! Uploads and downloads are both POSTs. A download is not a GET because reading a partner's file may sign for it.
//! Each transfer has a line in the audit log, which gives the file's version and never its name.

use super::request::Fields;
use super::viewer::Viewer;
use super::{Site, response};
use axum::body::{Body, BodyDataStream};
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderName, StatusCode};
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use waybill_admin::reply::Refused;
use waybill_broker::access::Session;
use waybill_broker::audit::Change;
use waybill_broker::files::{Commit, Condition, Description, File, FileError, FileTopic, Outlook};
use waybill_types::digest::Hasher;
use waybill_types::plural::enumerated;

pub(crate) const DOWNLOAD: &str = "/ui/file/download";
pub(crate) const UPLOAD: &str = "/ui/file/upload";
/// The body of an upload is the file, so its form is in this header.
pub(crate) const FORM_HEADER: &str = "waybill-form";
/// The response to an upload has this header if no partner will get the file.
const UNDELIVERED_HEADER: HeaderName = HeaderName::from_static("waybill-undelivered");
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
    let (session, topic, permit) = open(site, viewer, form).await?;
    let file = topic.version(offset).await?;
    file.check_has_bytes()?;

    let mut content = file.read(0..u64::MAX);
    let begun = session.begin(Change::export("file", "download", form.text("topic")).with("offset", offset));
    let first = begun.end_with_result(content.try_next().await)?;
    let content = stream::iter(first.map(Ok)).chain(content).inspect(move |_| {
        let _held = &permit;
    });
    let reply = response::attachment(&file.manifest.name, Body::from_stream(content));
    Ok(response::with(reply, CONTENT_LENGTH, &file.manifest.size.to_string()))
}

/// Identifies who would get a file. A form carries this, so that a file never goes to somebody whom the page did not
/// name.
pub(crate) fn recipients_digest(outlook: &Outlook) -> String {
    let names = [&outlook.recipients[..], &outlook.unanswered].concat().join(" ");
    format!("{:.16}", Hasher::digest(b"waybill-recipients", names.as_bytes()).to_string())
}

/// Stores the request's body as a file.
///
/// | status | meaning | text |
/// |---|---|---|
/// | 201 | the file is stored | who gets it or, with [`UNDELIVERED_HEADER`], why nobody does |
/// | 202 | the file is quarantined | that it is |
/// | 412 | the form asks for a new name, and a file has it | |
/// | any other | nothing is stored | the reason |
pub(crate) async fn upload(site: &Site, viewer: &Viewer, form: &Fields, body: Body) -> Response {
    let mut body = body.into_data_stream();
    let error = match receive(site, viewer, form, &mut body).await {
        Ok(response) => return response,
        Err(error) => error,
    };
    let _ = timeout(DISCARD_FOR, body.try_for_each(|_| async { Ok(()) })).await;
    let reason = viewer.explain_file(&error);
    let status =
        if error == FileError::ConditionFailed { StatusCode::PRECONDITION_FAILED } else { Refused::from(error).0 };
    response::text(status, &reason)
}

async fn receive(
    site: &Site,
    viewer: &Viewer,
    form: &Fields,
    body: &mut BodyDataStream,
) -> Result<Response, FileError> {
    let (session, topic, _permit) = open(site, viewer, form).await?;
    let mut begun = session.begin(Change::new("file", "send", form.text("topic")));
    let stored = store(site, &topic, form, body).await;
    if let Ok((file, _)) = &stored {
        begun.add("offset", file.entry.base_offset);
        begun.add("bytes", file.manifest.size);
    }
    let (file, outlook) = begun.end_with_result(stored)?;
    Ok(match (file.entry.withheld, outlook.why_nobody()) {
        (Some(_), _) => response::text(
            StatusCode::ACCEPTED,
            &viewer.explain("it is held back for approval", "the topic's contract has quarantined it"),
        ),
        (None, Some(why)) => response::with(response::text(StatusCode::CREATED, &why), UNDELIVERED_HEADER, "1"),
        (None, None) => response::text(StatusCode::CREATED, &enumerated(outlook.recipients)),
    })
}

async fn store(
    site: &Site,
    topic: &FileTopic,
    form: &Fields,
    body: &mut BodyDataStream,
) -> Result<(File, Outlook), FileError> {
    let size: u64 = form.number("size").map_err(|error| FileError::Invalid(error.to_string()))?;
    let name = form.text("name");
    let condition = if form.text("only-new") == "yes" { Condition::Absent } else { Condition::None };
    let mut writer = topic.put(Description { name: name.to_owned(), ..Description::default() }).await?;
    // The commit decides, but the user should not wait for a whole upload to hear this.
    outlook_as_told(topic, form)?;
    if condition == Condition::Absent && topic.current(name).await.is_ok() {
        return Err(FileError::ConditionFailed);
    }
    loop {
        match timeout(STALL_TIMEOUT, body.next()).await {
            Ok(Some(Ok(bytes))) if writer.position() + bytes.len() as u64 <= size => writer.write(bytes).await?,
            // Check the size, since a proxy may end a broken request as if it were complete.
            Ok(None) if writer.position() == size => break,
            _ => return Err(FileError::Invalid("the upload broke off, or the file has changed".into())),
        }
    }

    let outlook = outlook_as_told(topic, form)?;
    // Commit in a separate job, so that a browser that disconnects now does not abandon a file whose manifest is on its
    // way.
    let committing = Box::pin(writer.commit(Commit { condition, ..Commit::default() }));
    let committed = site.broker.tasks().job("file-commit", committing).await;
    Ok((committed.map_err(|_| FileError::Unavailable("the node is stopping".into()))??, outlook))
}

/// Returns who would get a file now, and fails if the form has named others.
fn outlook_as_told(topic: &FileTopic, form: &Fields) -> Result<Outlook, FileError> {
    let outlook = topic.outlook()?;
    if !["", &recipients_digest(&outlook)].contains(&form.text("told")) {
        return Err(FileError::Invalid(
            "who would get it has just changed. Read the form again before you send".into(),
        ));
    }
    Ok(outlook)
}

async fn open<'a>(
    site: &Site,
    viewer: &'a Viewer,
    form: &Fields,
) -> Result<(&'a Session, FileTopic, OwnedSemaphorePermit), FileError> {
    let session = viewer.session().map_err(FileError::Denied)?;
    let topic = Box::pin(site.broker.files.open(Some(session), form.text("topic"))).await?;
    let busy =
        |_| FileError::Unavailable(format!("the page is busy with {TRANSFERS_MAX} other files: try again later"));
    Ok((session, topic, site.transfers.clone().try_acquire_owned().map_err(busy)?))
}
