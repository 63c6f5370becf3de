//! Connects axum's router to the server of [`waybill_http`].

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use std::sync::Arc;
use tower_service::Service;
use waybill_http::Handler;

/// Hands requests to a router. Each has its [`Connection`](waybill_http::Connection) as an extension.
pub(crate) fn handler(router: Router) -> Handler<Body> {
    Arc::new(move |connection, mut request| {
        request.extensions_mut().insert(connection.clone());
        // An axum router is always ready, so `poll_ready` can be skipped.
        let answered = router.clone().call(request.map(Body::new));
        Box::pin(async { answered.await.into_response() })
    })
}
