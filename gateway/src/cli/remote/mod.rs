//! This module is the client for commands that act as a user. It logs in on a Kafka listener, and then sends the
//! requests of [`waybill_admin::operations`].

mod config;
mod login;
mod token;
mod trust;

use super::client::{START_PAUSE, START_TIMEOUT};
use super::output::{complain, warn_of_missing_evidence};
use super::place::HEADING;
use super::topic_names::TopicNames;
use super::{CliError, Output};
use bytes::Bytes;
use config::Config;
use http_body_util::{BodyExt, Full};
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::header::HeaderValue;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use waybill_admin::dispatch::{Encoded, Question, Request};
use waybill_admin::missing_evidence::MISSING_EVIDENCE_HEADER;
use waybill_node::listener::Address;
use waybill_protocol::text::plain;
use waybill_tasks::{Backoff, Tasks};
use waybill_transport::http::client;

pub(super) use config::Purpose;

/// How often a waiting request checks that the node still accepts connections. There is no timeout, because an answer
/// may take any time, for example under a quota.
const PROBE_EVERY: Duration = Duration::from_secs(30);

/// Where a command logs in, and as whom.
#[derive(Debug, clap::Args)]
pub(super) struct LoginArguments {
    /// Act as a user, at these Kafka listeners of your organisation, separated by commas. The default is
    /// bootstrap.servers of --command-config, or else the node's own, or else 127.0.0.1:9092.
    #[arg(long, value_name = "HOST:PORT", global = true, help_heading = HEADING)]
    pub bootstrap_server: Option<String>,
    /// A Kafka client's properties, with security.protocol, the login and the trusted certificates.
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub command_config: Option<PathBuf>,
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RemoteError {
    /// Retrying may help. The request may already have taken effect.
    #[error("{0}")]
    Unavailable(String),
    /// Retrying will not help.
    #[error("{0}")]
    Refused(String),
}

/// A client with a user's login. It has at most one connection, which it opens on demand.
pub(super) struct Remote {
    /// How long [`Remote::retrying`] keeps trying without progress.
    pub patience: Duration,
    config: Arc<Config>,
    /// The listeners to try. There is at least one.
    servers: Arc<[Address]>,
    /// The index of the listener that is tried first.
    server: usize,
    link: Option<Link>,
    failing_since: Option<Instant>,
    topics: TopicNames,
    /// The warnings of the last response. A request that is repeated gets the same again, and they are not printed
    /// twice.
    warned_of: Vec<HeaderValue>,
}

struct Link {
    sender: SendRequest<Full<Bytes>>,
    tasks: Tasks,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl LoginArguments {
    /// Logs in at the first server that answers. If no server is named, `dir` selects the node, and `purpose` selects
    /// one of its addresses.
    pub async fn connect_for(&self, purpose: Purpose, dir: Option<&Path>) -> Result<Remote, CliError> {
        let mut remote = Remote::new(Config::load(self, dir, purpose)?);
        let deadline = tokio::time::Instant::now() + if self.is_given() { Duration::ZERO } else { START_TIMEOUT };
        loop {
            match remote.dial().await {
                Err(RemoteError::Unavailable(_)) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(START_PAUSE).await
                }
                dialled => return Ok(Remote { link: Some(dialled?), ..remote }),
            }
        }
    }

    /// Like [`connect_for`](Self::connect_for), but defers the login until the first request.
    pub fn load(&self, dir: Option<&Path>) -> Result<Remote, CliError> {
        Config::load(self, dir, Purpose::Using).map(Remote::new)
    }

    /// Whether the command line asks for a login.
    pub fn is_given(&self) -> bool {
        self.bootstrap_server.is_some() || self.command_config.is_some()
    }
}

impl Remote {
    fn new(config: Config) -> Self {
        let servers = config.servers.as_slice().into();
        Remote {
            patience: Duration::ZERO,
            config: Arc::new(config),
            servers,
            server: 0,
            link: None,
            failing_since: None,
            topics: TopicNames::default(),
            warned_of: Vec::new(),
        }
    }

    /// Lets the command's output know which topics the node says that its requests are about.
    pub fn telling(self, out: &Output) -> Self {
        Remote { topics: out.topics().clone(), ..self }
    }

    /// Returns a client with the same login, which opens a connection of its own.
    pub fn another(&self) -> Remote {
        Remote {
            config: self.config.clone(),
            servers: self.servers.clone(),
            topics: self.topics.clone(),
            link: None,
            failing_since: None,
            warned_of: Vec::new(),
            ..*self
        }
    }

    /// Returns a client with the same login for another node, to which our node has referred us.
    pub fn at(&self, server: Address) -> Remote {
        Remote { servers: [server].into(), server: 0, ..self.another() }
    }

    /// Sends a request once, without retrying.
    pub async fn ask<Q: Question>(&mut self, question: &Q) -> Result<Q::Answer, RemoteError> {
        from_json(&self.send(question).await?)
    }

    /// Sends a request, and returns the whole response body.
    pub async fn send(&mut self, request: &impl Request) -> Result<Bytes, RemoteError> {
        let response = self.open(request).await?;
        self.rest(response).await
    }

    /// Reads a response to its end.
    pub async fn rest(&self, response: Incoming) -> Result<Bytes, RemoteError> {
        Ok(self.watched(response.collect()).await?.to_bytes())
    }

    /// Sends a request, and returns the response body for reading with [`Remote::next`]. Fails on an error status.
    pub async fn open(&mut self, request: &impl Request) -> Result<Incoming, RemoteError> {
        self.open_encoded(request.encode()).await
    }

    async fn open_encoded(&mut self, request: Encoded) -> Result<Incoming, RemoteError> {
        let (status, response) = self.request(request).await?;
        if status.is_success() {
            return Ok(response);
        }
        let reason = self.watched(response.collect()).await?.to_bytes();
        let reason = plain(&String::from_utf8_lossy(&reason));
        Err(match status {
            StatusCode::SERVICE_UNAVAILABLE => RemoteError::Unavailable(reason),
            _ => RemoteError::Refused(reason),
        })
    }

    /// Like [`Remote::open`], but takes an encoded request, and returns the response whatever its status.
    pub async fn request(&mut self, encoded: Encoded) -> Result<(StatusCode, Incoming), RemoteError> {
        let Encoded { method, target, body } = encoded;
        let request =
            hyper::Request::builder().method(method).uri(target).header("host", "waybill").body(Full::new(body));
        let request = request.map_err(|error| RemoteError::Refused(error.to_string()))?;
        let mut link = match self.link.take().filter(|link| !link.sender.is_closed()) {
            Some(link) => link,
            None => self.dial().await?,
        };
        self.watched(link.sender.ready()).await?;
        let (head, response) = self.watched(link.sender.send_request(request)).await?.into_parts();
        self.link = Some(link);
        let warnings = Vec::from_iter(head.headers.get_all(MISSING_EVIDENCE_HEADER).iter().cloned());
        if std::mem::replace(&mut self.warned_of, warnings) != self.warned_of {
            warn_of_missing_evidence(&head.headers);
        }
        self.topics.note(&head.headers);
        Ok((head.status, response))
    }

    /// The server that is asked first.
    pub fn server(&self) -> String {
        self.servers[self.server].to_string()
    }

    /// The next bytes of a response.
    pub async fn next(&self, response: &mut Incoming) -> Result<Option<Bytes>, RemoteError> {
        let frame = self.watched(async { response.frame().await.transpose() }).await?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }

    /// Retries `work` while the node is unavailable, trying each server in turn, until `patience` runs out. The work
    /// must be safe to repeat.
    pub async fn retrying<T>(
        &mut self,
        mut work: impl AsyncFnMut(&mut Remote) -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
        self.note_progress();
        loop {
            match work(self).await {
                Err(RemoteError::Unavailable(reason))
                    if self.failing_since.map_or(Duration::ZERO, |since| since.elapsed()) < self.patience =>
                {
                    if self.failing_since.is_none() {
                        complain(&format!("{reason}; trying again for {} s", self.patience.as_secs()));
                        self.failing_since = Some(Instant::now());
                    }
                    self.link = None;
                    self.server = (self.server + 1) % self.servers.len();
                    tokio::time::sleep(backoff.pause()).await;
                }
                done => return done,
            }
        }
    }

    /// Repeats a request until it is answered, or `patience` runs out.
    pub async fn insist<Q: Question>(&mut self, question: &Q) -> Result<Q::Answer, RemoteError> {
        self.retrying(async |remote| remote.ask(question).await).await
    }

    /// Records that the work being retried has made progress, which restarts the `patience` period.
    pub fn note_progress(&mut self) {
        self.failing_since = None;
    }

    async fn dial(&mut self) -> Result<Link, RemoteError> {
        let mut reasons = Vec::new();
        for _ in 0..self.servers.len() {
            let server = &self.servers[self.server];
            match login::connect(&self.config, server).await {
                Ok(socket) => {
                    let (sender, connection) = self.watched(client::over(socket)).await?;
                    let tasks = Tasks::default();
                    tasks.job("command-connection", connection);
                    return Ok(Link { sender, tasks });
                }
                Err(RemoteError::Unavailable(reason)) => reasons.push(format!("{server} {reason}")),
                Err(RemoteError::Refused(reason)) => return Err(RemoteError::Refused(format!("{server} {reason}"))),
            }
            self.server = (self.server + 1) % self.servers.len();
        }
        Err(RemoteError::Unavailable(reasons.join("; ")))
    }

    async fn watched<T>(&self, step: impl Future<Output = hyper::Result<T>>) -> Result<T, RemoteError> {
        let server = &self.servers[self.server];
        let silence = async {
            loop {
                tokio::time::sleep(PROBE_EVERY).await;
                if Box::pin(login::is_silent(&self.config, server)).await {
                    break;
                }
            }
        };
        tokio::select! {
            done = step => done.map_err(|_| RemoteError::Unavailable(format!("the connection to {server} broke"))),
            () = silence => Err(RemoteError::Unavailable(format!("{server} does not answer"))),
        }
    }
}

pub(super) fn from_json<T: DeserializeOwned>(response: &[u8]) -> Result<T, RemoteError> {
    serde_json::from_slice(response).map_err(|_| malformed())
}

pub(super) fn malformed() -> RemoteError {
    RemoteError::Refused("the node's answer cannot be read: use the command of the node's release".into())
}
