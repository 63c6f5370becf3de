//! The private request with which Waybill's commands leave Kafka's protocol, once they have logged in as any client does.
//!
//! ApiVersions does not list it. It has a version 1 header and no body, and its response is an error code. After code 0 the
//! connection belongs to a [`Handler`], and still counts towards the listener's limits.

use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use waybill_broker::session::Context;
use waybill_protocol::wire::frame::{RequestHeader, Share};
use waybill_tasks::{BoxFuture, Tasks};
use waybill_transport::Socket;

/// "WB", far above Kafka's own keys.
pub const API_KEY: i16 = 0x5742;
/// The only version: HTTP/1.1 follows.
pub const VERSION: i16 = 0;
/// Kafka's ILLEGAL_SASL_STATE: the listener wants a login first.
pub const NOT_LOGGED_IN: i16 = 34;
/// Kafka's UNSUPPORTED_VERSION.
pub(super) const UNSUPPORTED: i16 = 35;

/// Serves a connection until it ends. It must close one that is idle.
pub type Handler = Arc<dyn Fn(Handover) -> BoxFuture<'static, ()> + Send + Sync>;

/// A connection that has left Kafka's protocol.
pub struct Handover {
    /// What follows the response.
    pub socket: Box<dyn Socket>,
    /// Who is at its other end.
    pub context: Context,
    /// Its access to the node's memory for large requests.
    pub share: Share,
    /// Stops when the node does.
    pub stop: Tasks,
}

pub(super) async fn answer<W: AsyncWrite + Unpin>(writer: &mut W, header: &RequestHeader, code: i16) -> io::Result<()> {
    let frame = [&6_i32.to_be_bytes()[..], &header.correlation_id.to_be_bytes(), &code.to_be_bytes()].concat();
    writer.write_all(&frame).await?;
    writer.flush().await
}
