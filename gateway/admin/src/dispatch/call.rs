//! A `Call` is one request for an operation, as its handler receives it from the HTTP port or after a login.

use super::query::pairs;
use super::route::About;
use super::{AdminCommand, Applying, CommandError, Question, execute};
use crate::missing_evidence::MissingEvidence;
use crate::reply::{Refused, Reply, compact, text};
use crate::token::Token;
use crate::uploads::Uploads;
use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use metrics_exporter_prometheus::PrometheusHandle;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use waybill_broker::access::Session;
use waybill_broker::broker::Broker;
use waybill_broker::files::{FileError, FileTopic};
use waybill_consensus::node::Awaited;
use waybill_http::{Connection, read_body};
use waybill_node::hurrying::{self, Scope};
use waybill_node::ledgers::Ledgers;
use waybill_node::lookup::LookupError;
use waybill_protocol::wire::frame::{Place, Share};
use waybill_tasks::{BoxFuture, Tasks};
use waybill_types::OrgId;

/// The size limit of a command in JSON. The largest command is a contract in Base64.
const COMMAND_BYTES_MAX: usize = 512 << 10;
/// The size limit of a JSON request. As with Kafka's requests, a body up to this size needs no reservation from the
/// node's memory budget.
const JSON_BYTES_MAX: usize = 64 << 10;

/// A request, with the session of whoever sent it.
pub(crate) struct Call {
    pub broker: Arc<Broker>,
    /// The session of a logged-in user, or the HTTP port's anonymous operator session.
    pub session: Session,
    pub connection: Connection,
    pub head: Parts,
    way: Way,
    /// The values of the parameters in the route's path.
    parameters: Vec<String>,
    body: Body,
    /// The memory reserved for a large body.
    place: Option<Place>,
}

/// The way by which a request came in, with the state that belongs to it.
pub(crate) enum Way {
    Port(Arc<Port>, Connection),
    Login(Arc<Login>),
}

/// The state that all requests to one socket of the HTTP port share.
pub(crate) struct Port {
    pub metrics: PrometheusHandle,
    /// The token that all requests must present, except probes and scrapes.
    pub token: Option<Token>,
    /// A permit for each stream of events.
    pub streams: Arc<Semaphore>,
    pub tasks: Tasks,
}

impl Port {
    /// A low limit suffices, since only operators and metrics scrapers connect.
    pub const CONNECTIONS_MAX: usize = 64;
}

/// The state that the requests on one connection of a logged-in command share.
pub(crate) struct Login {
    /// The connection's share of the memory for requests, which it has like any Kafka client.
    pub share: Share,
    /// Stops when the node does.
    pub stop: Tasks,
    pub uploads: Uploads,
}

impl Call {
    pub fn new(
        broker: Arc<Broker>,
        session: Session,
        way: Way,
        parameters: Vec<String>,
        head: Parts,
        body: Body,
    ) -> Self {
        let connection = match &way {
            Way::Port(_, connection) => connection.clone(),
            Way::Login(_) => Connection::new(session.context.address),
        };
        let session = session.with_typed_names();
        Call { broker, session, connection, head, way, parameters, body, place: None }
    }

    pub fn ledgers(&self) -> &Ledgers {
        &self.broker.ledgers
    }

    /// Returns the state of the HTTP port, for an operation that is served only there.
    pub fn port(&self) -> Result<&Port, Refused> {
        match &self.way {
            Way::Port(port, _) => Ok(port),
            Way::Login(_) => Err(only_at_port()),
        }
    }

    /// Returns the state of the command's connection, for an operation that is served only after a login.
    pub fn login(&self) -> Result<&Arc<Login>, Refused> {
        match &self.way {
            Way::Login(login) => Ok(login),
            Way::Port(..) => Err(Refused::not_found("this is served only after a login")),
        }
    }

    /// Returns the tasks in which to start work that outlasts the handler, such as sending a backup.
    pub fn tasks(&self) -> Tasks {
        match &self.way {
            Way::Port(port, _) => port.tasks.clone(),
            Way::Login(_) => self.broker.tasks(),
        }
    }

    /// Whether the caller may see what is private to the organisation. That holds for a user's session, and for a
    /// request from the node's own machine.
    pub fn is_insider(&self) -> bool {
        !self.session.is_operator() || self.connection.is_local()
    }

    /// Checks that the caller may see an answer that names all of the organisation's topics, private ones included.
    pub fn check_sees_private_topics(&self) -> Result<(), Refused> {
        if !self.is_insider() {
            return Err(Refused::forbidden(
                "this is private to the organisation: ask on the node's machine, or log in",
            ));
        }
        self.session.every_topic().map_err(Refused::denied)
    }

    pub fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// Returns the value of a parameter in the route's path, counted from 0.
    pub fn parameter(&self, index: usize) -> Option<&str> {
        self.parameters.get(index).map(String::as_str)
    }

    /// Returns the id of the topic in the path, or the name unchanged if it is unknown. The global ledger needs the id,
    /// because it does not know our clients' names for topics.
    pub fn topic(&self) -> Result<Option<String>, Refused> {
        let Some(name) = self.parameter(0) else { return Ok(None) };
        match self.session.look_up(name) {
            Ok(meant) => Ok(Some(meant.topic().id.to_string())),
            Err(LookupError::Unknown(name)) => Ok(Some(name)),
            Err(ambiguous) => Err(ambiguous.into()),
        }
    }

    /// Opens a topic of files with the user's permissions.
    pub fn files<'a>(&self, topic: &'a str) -> BoxFuture<'a, Result<FileTopic, FileError>> {
        let files = self.broker.files.clone();
        let session = self.session.clone();
        Box::pin(async move {
            let opened = files.open(Some(&session), topic).await;
            if let Err(FileError::NoTopic(_)) = opened {
                session.check_unambiguous(topic)?;
            }
            opened
        })
    }

    /// Waits for the evidence that the request is about.
    pub(super) async fn await_evidence(&mut self, about: About, awaited: Awaited) -> MissingEvidence {
        let node = self.ledgers().consensus.clone();
        // If the name is unknown or ambiguous there is nothing to wait for, and the handler will refuse it.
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
            (About::Topics, Some(name)) => Some(Scope::Topic(self.session.look_up(name).ok()?.topic().id)),
            (About::Partner, Some(name)) => OrgId::new(name).ok().map(Scope::Partner),
            (About::Partner, None) => {
                let (_, name) = pairs(self.query()).find(|(parameter, _)| *parameter == "partner")?;
                OrgId::new(&name).ok().map(Scope::Partner)
            }
        }
    }

    /// Reads a question, and writes the handler's answer.
    pub async fn answer<Q, E, F>(mut self, handler: fn(Call, Q) -> F) -> Reply
    where
        Q: Question + DeserializeOwned,
        E: Into<Refused>,
        F: Future<Output = Result<Q::Answer, E>>,
    {
        let question = self.json().await?;
        compact(&handler(self, question).await.map_err(Into::into)?)
    }

    /// Executes a command, and responds with its result or the reason for its refusal.
    pub async fn execute(self, command: impl AdminCommand<Done = String>) -> Reply {
        text(self.run(command).await.map_err(CommandError::into_conflict)?)
    }

    /// Executes a command as the caller, for a handler that writes the response itself.
    pub fn run<C: AdminCommand>(&self, command: C) -> Applying<CommandError<C::Error>, C::Done> {
        execute(&self.broker, &self.session, command)
    }

    /// Takes a command in JSON from the body.
    pub async fn command<T: DeserializeOwned>(&mut self) -> Result<T, Refused> {
        let body = self.read(COMMAND_BYTES_MAX, "the request body is too long").await?;
        serde_json::from_slice(&body).map_err(Refused::bad_request)
    }

    /// Takes a user's request in JSON from the body.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Refused> {
        serde_json::from_slice(&self.read_from_user(JSON_BYTES_MAX).await?).map_err(Refused::bad_request)
    }

    /// Reads the body. A body that is too long or truncated is refused with the message `too_long`.
    pub async fn read(&mut self, bytes_max: usize, too_long: &str) -> Result<Bytes, Refused> {
        let body = match self.way {
            Way::Port(..) => read_body(std::mem::take(&mut self.body), bytes_max).await,
            Way::Login(_) => {
                // A body that is only too long for this route is read to its end, so that the command sees the refusal
                // instead of a broken connection. Only super users may send as much as the request for a backup.
                let is_super_user = self.session.may_share();
                let user_max = if is_super_user { waybill_node::backup::REQUEST_BYTES_MAX } else { COMMAND_BYTES_MAX };
                let body = self.read_from_user(user_max).await;
                // A command may wait long for a ledger, and must not keep Kafka's clients from their memory meanwhile.
                self.place = None;
                body.ok().filter(|body| body.len() <= bytes_max)
            }
        };
        body.ok_or_else(|| Refused(StatusCode::PAYLOAD_TOO_LARGE, too_long.into()))
    }

    /// Takes the body of a request after a login, which must have a `Content-Length`. A large body counts against the
    /// connection's share of memory until the call is dropped.
    pub async fn read_from_user(&mut self, bytes_max: usize) -> Result<Bytes, Refused> {
        let too_long =
            || Refused(StatusCode::PAYLOAD_TOO_LARGE, format!("this request is limited to {bytes_max} bytes"));
        let length = self.body.size_hint().exact().filter(|it| *it <= bytes_max as u64).ok_or_else(too_long)? as usize;
        let login = self.login()?.clone();
        let share = &login.share;
        let idle_max = self.broker.settings.connection_idle_max;
        if length > JSON_BYTES_MAX {
            self.place = Some(share.room_for(length).await);
        }
        let mut body = std::mem::take(&mut self.body).into_data_stream();
        let mut bytes = BytesMut::with_capacity(length);
        while bytes.len() < length {
            let place = self.place.as_ref();
            let displaced = async {
                share.displaced(place?).await;
                Some(())
            };
            let more = tokio::select! {
                biased;
                more = timeout(idle_max, body.next()) => more.ok().flatten().and_then(Result::ok),
                Some(()) = displaced => None,
            };
            let stalled = || Refused(StatusCode::SERVICE_UNAVAILABLE, "the request did not arrive in time".into());
            bytes.extend_from_slice(&more.ok_or_else(stalled)?);
            self.place.iter_mut().for_each(|place| place.on_arrived(bytes.len()));
        }
        Ok(bytes.freeze())
    }
}

pub(super) fn only_at_port() -> Refused {
    Refused::not_found("this is served only on http.listener")
}
