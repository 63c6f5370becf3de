//! Verifies receipts that a user drops on the page.
//!
//! The page's script posts the file unchanged, and shows the answer. Nothing is stored.

use super::receipt::verdict;
use crate::{Site, response};
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use maud::{Markup, html};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use waybill_http::read_body;
use waybill_tasks::spawn_blocking;

pub(crate) const PATH: &str = "/ui/receipt/verify";
pub(crate) const BYTES_MAX: usize = 32 << 20;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(50);

/// Whether a request is the upload of a receipt. Another site cannot send this content type without a CORS preflight
/// request, which neither the HTTP port nor `web.listener` answers.
pub(crate) fn is_upload(head: &Parts) -> bool {
    let is_binary = head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "application/octet-stream");
    head.method == Method::POST && head.uri.path() == PATH && is_binary
}

pub(crate) async fn verify(site: &Arc<Site>, body: Body) -> Response {
    match read_and_verify(site.clone(), body).await {
        Ok(verdict) => response::html(StatusCode::OK, verdict),
        Err((status, reason)) => response::html(status, html! { p.bad { "Not checked: " (reason) "." } }),
    }
}

async fn read_and_verify(site: Arc<Site>, body: Body) -> Result<Markup, (StatusCode, &'static str)> {
    let turn = site.uploads.clone().try_acquire_owned();
    let turn =
        turn.map_err(|_| (StatusCode::SERVICE_UNAVAILABLE, "the node is busy with other receipts. Try again"))?;
    let bytes = timeout(UPLOAD_TIMEOUT, read_body(body, BYTES_MAX))
        .await
        .map_err(|_| (StatusCode::REQUEST_TIMEOUT, "the file did not arrive in time"))?
        .ok_or((StatusCode::PAYLOAD_TOO_LARGE, "the file is too large. Use `waybill receipt verify`"))?;
    let verified = spawn_blocking("web-page", move || {
        let _turn = turn;
        verdict(&site.broker.ledgers, &bytes)
    });
    verified.await.map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, "see the node's log"))
}
