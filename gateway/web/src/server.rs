//! What the HTTP port and the web page share of their servers' set-up.

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use std::sync::Arc;
use std::time::Duration;
use tower_service::Service;
use waybill_http::Handler;

/// For a request's head, and between two requests.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Hands requests to a router. Each has its [`Connection`](waybill_http::Connection) as an extension.
pub fn handler(router: Router) -> Handler<Body> {
    Arc::new(move |connection, mut request| {
        request.extensions_mut().insert(connection.clone());
        // A router is always ready.
        let answered = router.clone().call(request.map(Body::new));
        Box::pin(async { answered.await.into_response() })
    })
}
