//! Starts the endpoint on its listener.

use crate::call::{Endpoint, Settings};
use crate::front::Front;
use crate::operations::is_served;
use futures_util::FutureExt;
use std::sync::Arc;
use waybill_auth::tls::Keystore;
use waybill_broker::broker::Broker;
use waybill_http::Server;
use waybill_tasks::Tasks;
use waybill_transport::TcpListener;

/// A bound `s3.listener`.
pub struct S3Listener {
    /// The listening sockets, of which there is at least one. They share the limits.
    pub sockets: Vec<TcpListener>,
    /// The TLS keystore. Without one, the endpoint speaks plain HTTP.
    pub keystore: Option<Keystore>,
    /// Who is let in, and the limits.
    pub settings: Settings,
}

/// Serves S3's clients until `tasks` stop.
pub fn serve(broker: Arc<Broker>, S3Listener { sockets, keystore, settings }: S3Listener, tasks: &Tasks) {
    let server = Server::for_applications(
        "s3",
        "s3-connection",
        keystore.map(|keystore| keystore.config.clone()),
        settings.connections_max,
        settings.idle_max,
        || metrics::counter!("waybill_s3_connections_refused_total").increment(1),
    );
    let front = Front { endpoint: Endpoint::new(broker, settings, is_served) };
    server.start(
        sockets,
        Arc::new(move |client, request| front.clone().answer(client.address, request).boxed()),
        tasks,
    );
}
