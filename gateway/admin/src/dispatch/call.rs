//! A request to one of the routes, as its handler gets it.

use super::Port;
use super::query::pairs;
use crate::commands::{self, AdminCommand, CommandError};
use crate::missing_evidence::MissingEvidence;
use crate::reply::{Refused, Reply, text};
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use waybill_broker::access::Session;
use waybill_consensus::node::Awaited;
use waybill_http::{Connection, read_body};
use waybill_node::hurrying::{self, Scope};
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup;
use waybill_tasks::BoxFuture;
use waybill_types::OrgId;

/// The largest command in JSON, which is a contract in Base64.
pub(super) const COMMAND_BYTES_MAX: usize = 512 << 10;

/// How a request names the evidence that it reads.
#[derive(Clone, Copy, Debug)]
pub(super) enum About {
    /// By the topic in its path. Without one, it reads that of all topics.
    Topics,
    /// By the organisation in its path, or else in the parameter `partner`.
    Partner,
}

pub(super) struct Call {
    pub port: Arc<Port>,
    pub connection: Connection,
    /// A user's, or the HTTP port's own.
    pub session: Session,
    pub head: Parts,
    pub body: Body,
}

impl Call {
    pub fn ledgers(&self) -> &Ledgers {
        &self.port.broker.ledgers
    }

    /// Whether it may see what is private to the organisation: it is a user's, or comes from the node's own machine.
    pub fn is_insider(&self) -> bool {
        !self.session.is_operator() || self.connection.is_local()
    }

    pub fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// The segments after `/v1/NAME`, as they were sent: names of topics and numbers need no escapes.
    pub fn parameter(&self, index: usize) -> Option<&str> {
        self.head.uri.path().split('/').nth(3 + index)
    }

    /// What the global ledger calls the topic in the path: its id, since names there are not our clients'.
    pub fn topic(&self) -> Option<String> {
        let name = self.parameter(0)?;
        let known = lookup::ever(&self.port.broker.naming, name);
        Some(known.map_or_else(|| name.to_owned(), |known| known.topic.id.to_string()))
    }

    /// Waits for the evidence that the request is about.
    pub async fn await_evidence(&mut self, about: About, awaited: Awaited) -> MissingEvidence {
        let node = self.ledgers().consensus.clone();
        // The handler refuses a name that means nothing.
        let Some(scope) = self.scope(about) else { return MissingEvidence::default() };
        let mut outstanding = hurrying::before_reading(&node, &scope, awaited).await;
        if scope == Scope::All && !self.is_insider() {
            let system = node.global().system();
            outstanding.retain(|_, ledger| !system.is_at_home(ledger.topic));
        }
        MissingEvidence::of(&node, &outstanding)
    }

    fn scope(&self, about: About) -> Option<Scope> {
        match (about, self.parameter(0).filter(|name| !name.is_empty())) {
            (About::Topics, None) => Some(Scope::All),
            (About::Topics, Some(name)) => Some(Scope::Topic(lookup::ever(&self.port.broker.naming, name)?.topic.id)),
            (About::Partner, Some(name)) => OrgId::new(name).ok().map(Scope::Partner),
            (About::Partner, None) => {
                let (_, name) = pairs(self.query()).find(|(parameter, _)| *parameter == "partner")?;
                OrgId::new(&name).ok().map(Scope::Partner)
            }
        }
    }

    /// Runs a handler. Its refusal calls the topic what the path does.
    pub async fn answer(self, handler: &(dyn Fn(Call) -> BoxFuture<'static, Reply> + Send + Sync)) -> Reply {
        let naming = self.port.broker.naming.clone();
        let name = self.parameter(0).map(str::to_owned);
        handler(self).await.map_err(|Refused(status, reason)| {
            let renamed =
                name.and_then(|name| Some(reason.replace(&lookup::ever(&naming, &name)?.topic.id.to_string(), &name)));
            Refused(status, renamed.unwrap_or(reason))
        })
    }

    /// Takes a command in JSON from the body.
    pub async fn command<T: DeserializeOwned>(&mut self) -> Result<T, Refused> {
        let body = self.read(COMMAND_BYTES_MAX, "the request body is too long").await?;
        serde_json::from_slice(&body).map_err(Refused::bad_request)
    }

    /// The response is the command's result, or the reason for its refusal.
    pub async fn execute(self, command: impl AdminCommand) -> Reply {
        match commands::execute(&self.port.broker, &self.session, command).await {
            Ok(done) => text(done),
            Err(CommandError::Denied(failure)) => Err(Refused::denied(failure)),
            Err(CommandError::Failed(error)) => Err(Refused::conflict(error)),
        }
    }

    /// Takes the body. One that is too long, or cut off, is refused with `too_long`.
    pub async fn read(&mut self, bytes_max: usize, too_long: &str) -> Result<Bytes, Refused> {
        let body = read_body(std::mem::take(&mut self.body), bytes_max).await;
        body.ok_or_else(|| Refused(StatusCode::PAYLOAD_TOO_LARGE, too_long.into()))
    }
}
