//! The read-only door: the page on the node's HTTP port, for browsers on the same machine.

use super::viewer::Viewer;
use super::{Site, dropped, response};
use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use std::net::IpAddr;
use std::sync::Arc;

/// Whether a path of the HTTP port belongs to the page.
pub(crate) fn serves(path: &str) -> bool {
    path == "/" || path.starts_with("/ui/")
}

/// Answers a GET, or the upload of a receipt, that came from a loopback address.
pub(crate) async fn answer(site: &Arc<Site>, head: Parts, body: Body) -> Response {
    // Any site can point its own name at 127.0.0.1 (DNS rebinding), and would then share an origin with the page.
    if !waybill_http::host(&head.headers).is_some_and(|host| is_loopback(&host.name)) {
        return response::unknown_host("Open this page as localhost or 127.0.0.1. For other names, set web.listener.");
    }
    match response::asset(head.uri.path()) {
        Some(asset) => asset,
        None if dropped::is_upload(&head) => dropped::verify(site, body).await,
        None => site.render(Viewer::operator(site.broker.naming.clone()), head.uri, None).await,
    }
}

fn is_loopback(name: &str) -> bool {
    name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}
