//! A request to the HTTP port, as its handlers get it.

use super::Port;
use crate::reply::Refused;
use crate::web::Connection;
use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use std::sync::Arc;
use waybill_node::ledgers::Ledgers;

pub(super) struct Call {
    pub port: Arc<Port>,
    pub connection: Connection,
    pub head: Parts,
    pub body: Body,
}

impl Call {
    pub fn ledgers(&self) -> &Ledgers {
        &self.port.broker.ledgers
    }

    /// Whether the request comes from the node's own machine. That is all the authentication this port has.
    pub fn is_local(&self) -> bool {
        self.connection.address.ip().to_canonical().is_loopback()
    }

    pub fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// The segments after `/v1/NAME`, as they were sent: names of topics and numbers need no escapes.
    pub fn parameter(&self, index: usize) -> Option<&str> {
        self.head.uri.path().split('/').nth(3 + index)
    }

    /// The name on the global ledger of the topic in the path, where it has the name that our clients use.
    pub fn topic(&self) -> Option<String> {
        let (name, naming) = (self.parameter(0)?, &self.port.broker.naming);
        let meant = naming.names().find(name).ok().filter(|found| found.has_ledgers()).map(|found| found.topic.id);
        let known = self.ledgers().consensus.global().topic(name).map(|known| known.topic.id);
        Some(meant.filter(|id| known != Some(*id)).map_or_else(|| name.to_owned(), |id| id.to_string()))
    }

    /// Takes the body. One that is too long, or cut off, is refused with `too_long`.
    pub async fn read(&mut self, bytes_max: usize, too_long: &str) -> Result<Bytes, Refused> {
        let body = to_bytes(std::mem::take(&mut self.body), bytes_max).await;
        body.map_err(|_| Refused(StatusCode::PAYLOAD_TOO_LARGE, too_long.into()))
    }
}
