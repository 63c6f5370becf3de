//! Serves the page read-only on the node's HTTP port, for browsers on the same machine.

use super::viewer::Viewer;
use super::{Site, response};
use crate::pages::dropped;
use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use std::net::IpAddr;
use std::sync::Arc;
use waybill_admin::http::LocalPage;
use waybill_broker::broker::Broker;
use waybill_tasks::BoxFuture;

/// Creates the read-only page for one socket of the HTTP port.
pub fn local_page(broker: Arc<Broker>) -> Box<dyn LocalPage> {
    Box::new(ReadOnlyPage(Site::new(broker)))
}

struct ReadOnlyPage(Arc<Site>);

impl LocalPage for ReadOnlyPage {
    fn serves(&self, path: &str) -> bool {
        path == "/" || path.starts_with("/ui/")
    }

    fn is_upload(&self, head: &Parts) -> bool {
        dropped::is_upload(head)
    }

    fn answer(&self, head: Parts, body: Body) -> BoxFuture<'_, Response> {
        Box::pin(answer(&self.0, head, body))
    }
}

async fn answer(site: &Arc<Site>, head: Parts, body: Body) -> Response {
    // Any site can point its own name at 127.0.0.1 (DNS rebinding), and would then share an origin with the page.
    if !waybill_http::host(&head.headers).is_some_and(|host| is_loopback(&host.name)) {
        return response::unknown_host("Open this page as localhost or 127.0.0.1. For other names, set web.listener.");
    }
    match response::asset(head.uri.path()) {
        Some(asset) => asset,
        None if dropped::is_upload(&head) => dropped::verify(site, body).await,
        None => site.render(Viewer::operator(site.broker.naming.clone(), &head), head.uri, None).await,
    }
}

fn is_loopback(name: &str) -> bool {
    name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}
