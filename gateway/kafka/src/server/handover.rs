//! This module defines the private request with which Waybill's commands switch from Kafka's protocol to HTTP.
//!
//! A command first logs in as any Kafka client does. ApiVersions does not list the request. It has a version 1 header
//! and no body, and its response is just an error code. After code 0 the connection belongs to a [`Handler`], but still
//! counts towards the listener's limits.

use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use waybill_broker::session::Context;
use waybill_protocol::wire::frame::{RequestHeader, Share};
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::Socket;

/// The request's API key, which is "WB" in ASCII and far above Kafka's own keys.
pub const API_KEY: i16 = 0x5742;
/// The request's only version, after which the connection speaks HTTP/1.1.
pub const VERSION: i16 = 0;
/// Kafka's ILLEGAL_SASL_STATE: the listener wants a login first.
pub const NOT_LOGGED_IN: i16 = 34;
/// Kafka's UNSUPPORTED_VERSION.
pub(super) const UNSUPPORTED: i16 = 35;

/// A function that serves a handed-over connection until it ends. It is responsible for closing an idle connection.
pub type Handler = Arc<dyn Fn(Handover) -> BoxFuture<'static, ()> + Send + Sync>;

/// A connection that has left Kafka's protocol.
pub struct Handover {
    /// The connection, positioned just after the handover's response.
    pub socket: Box<dyn Socket>,
    /// The context of the handover request, which identifies the client.
    pub context: Context,
    /// The client's share of the node's memory for large requests.
    pub share: Share,
    /// The tasks that signal when the node stops.
    pub stop: Tasks,
}

pub(super) async fn answer<W: AsyncWrite + Unpin>(writer: &mut W, header: &RequestHeader, code: i16) -> io::Result<()> {
    let frame = [&6_i32.to_be_bytes()[..], &header.correlation_id.to_be_bytes(), &code.to_be_bytes()].concat();
    writer.write_all(&frame).await?;
    writer.flush().await
}
