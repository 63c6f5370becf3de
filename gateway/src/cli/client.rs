//! This module is the client through which operators' commands talk to a node, either at its HTTP port or at a Kafka
//! listener after a login.

use super::error::AskError;
use super::output::{warn_of_missing_evidence, word};
use super::remote::Remote;
use super::topic_names::TopicNames;
use super::{CliError, NodeArguments, Output};
use crate::dev::{Endpoint, Endpoints};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Response, StatusCode};
use std::error::Error;
use std::fmt;
use std::io::{self, ErrorKind::ConnectionRefused};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use waybill_admin::dispatch::{Encoded, Operation, Question, Request};
use waybill_admin::http::Token;
use waybill_admin::operations::health::{CheckLiveness, ShowStatus};
use waybill_setup::config::{HttpPort, NodeConfig, SERVICE_DIR};
use waybill_setup::credentials::generate_secret;
use waybill_setup::directory::NodeDir;
use waybill_tasks::Tasks;
use waybill_transport::TcpStream;
use waybill_transport::http::client;

pub(super) const DEV_DATA_DIR: &str = "./waybill-data";
/// The time limit for a response's headers. The body may take any time.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a command keeps trying a closed port, since a script may have started the node only a moment ago.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const START_PAUSE: Duration = Duration::from_millis(100);

/// Which node of a `waybill dev` network is asked when none is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Preferred {
    /// An organisation that sends or receives records.
    Trader,
    /// An organisation that holds no payloads.
    Witness,
}

/// The destination of a command's requests. It displays as an address.
pub(super) enum Target {
    /// A node's HTTP port, its token if it has one, and the topics that its responses have named.
    Port(String, Option<String>, TopicNames),
    /// A Kafka listener, after a login.
    User(Remote),
}

impl Target {
    /// The HTTP port at an address.
    pub fn port(address: String, token: Option<String>) -> Self {
        Target::Port(address, token, TopicNames::default())
    }

    /// Lets the command's output know which topics the node says that its requests are about.
    pub fn telling(self, out: &Output) -> Self {
        match self {
            Target::Port(address, token, _) => Target::Port(address, token, out.topics().clone()),
            Target::User(remote) => Target::User(remote.telling(out)),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Port(address, ..) => f.write_str(address),
            Target::User(remote) => f.write_str(&remote.server()),
        }
    }
}

impl NodeArguments {
    /// Works out where to send requests, from the login, the node's directory, `--node`, or a running `waybill dev`.
    pub(super) fn address(&self, preferred: Preferred) -> Result<Target, CliError> {
        if self.login.is_given() {
            if self.names_port() {
                return Err(CliError::usage(
                    "a login goes to a Kafka listener: name it with --bootstrap-server, without --node and --data-dir",
                ));
            }
            return self.login.load(self.dir.as_deref()).map(Target::User);
        }
        match (&self.node, self.found_dir()?) {
            (_, Some(dir)) if self.node.is_none() || dir.is_finished() => return self.port_of(&dir),
            (Some(node), _) => return Ok(Target::port(node.clone(), None)),
            _ => {}
        }
        let endpoints = Endpoints::load(self.dev_dir()).map_err(|error| {
            CliError::Usage(format!(
                "no running network found: name a node with --dir or --node, or start `waybill dev` ({error})"
            ))
        })?;
        let fits = |endpoint: &&Endpoint| endpoint.trades == (preferred == Preferred::Trader);
        let all = endpoints.organisations;
        let chosen = all.iter().find(fits).or(all.first());
        chosen
            .map(|endpoint| Target::port(endpoint.http.to_string(), None))
            .ok_or_else(|| CliError::usage("no organisation is running"))
    }

    /// Whether an HTTP port is named, by its address or by the directory of `waybill dev`.
    pub(super) fn names_port(&self) -> bool {
        self.node.is_some() || self.data_dir.is_some()
    }

    /// The data directory of `waybill dev`.
    pub(super) fn dev_dir(&self) -> &Path {
        self.data_dir.as_deref().unwrap_or(Path::new(DEV_DATA_DIR))
    }

    /// Refuses options that name two different nodes, since one of them would be ignored.
    fn check_one_node(&self) -> Result<(), CliError> {
        if self.dir.is_some() && self.data_dir.is_some() {
            return Err(CliError::usage(
                "--dir names a real node, and --data-dir those of `waybill dev`: give only one",
            ));
        }
        Ok(())
    }

    /// Returns the node's configuration and its HTTP port, for commands that need the node's files.
    pub(super) fn configured(&self) -> Result<(NodeConfig, Target), CliError> {
        // With these arguments, other commands would talk to `waybill dev`, so this command must not silently act on a
        // real node.
        self.check_one_node()?;
        if self.data_dir.is_some()
            || self.dir.is_none() && self.node.is_none() && Endpoints::load(self.dev_dir()).is_ok()
        {
            return Err(CliError::usage(
                "the network of `waybill dev` cannot be changed: name the directory of a real node with --dir",
            ));
        }
        let dir =
            find_dir(self.dir.as_deref())?.ok_or_else(|| CliError::usage("name the node's directory with --dir"))?;
        Ok((dir.load()?, self.port_of(&dir)?))
    }

    /// Returns whether the arguments name a local node whose root is offline, so that it cannot sign for its
    /// organisation.
    pub(super) fn has_root_offline(&self) -> bool {
        let config = self.found_dir().ok().flatten().and_then(|dir| dir.load().ok());
        config.is_some_and(|config| config.process.online_root().is_none())
    }

    /// Reads the HTTP port and its token from a node's or connector's directory. `--node` overrides the address.
    fn port_of(&self, dir: &NodeDir) -> Result<Target, CliError> {
        let file = dir.connector_config().map_or_else(|| dir.check_finished().map(|()| dir.config()), Ok)?;
        let (address, token) = HttpPort::find(&file)?;
        Ok(Target::port(self.node.clone().unwrap_or_else(|| address.to_string()), token))
    }

    /// Returns the directory of the node that the command talks to. Returns `None` if the command uses a login, names
    /// the node only by its address, or talks to `waybill dev`.
    pub(super) fn found_dir(&self) -> Result<Option<NodeDir>, CliError> {
        self.check_one_node()?;
        if self.login.is_given() || self.dir.is_none() && (self.names_port() || Endpoints::load(self.dev_dir()).is_ok())
        {
            Ok(None)
        } else {
            find_dir(self.dir.as_deref())
        }
    }
}

/// Finds a node's directory. It tries, in order, the named directory, the current directory, the only directory that
/// this user has set up, and the system service's directory.
pub(super) fn find_dir(named: Option<&Path>) -> Result<Option<NodeDir>, CliError> {
    let is_of_dev = |dir: &&Path| {
        !dir.join("node.toml").exists() && dir.ancestors().take(2).any(|dir| Endpoints::load(dir).is_ok())
    };
    if let Some(dir) = named.filter(is_of_dev) {
        return Err(CliError::Usage(format!(
            "{} belongs to `waybill dev`: leave out --dir, or name one of its nodes with --node or --bootstrap-server",
            dir.display()
        )));
    }
    if let Some(dir) = named.map(NodeDir::new).or_else(|| Some(NodeDir::new(".")).filter(NodeDir::is_finished)) {
        return Ok(Some(dir));
    }
    match &NodeDir::known()[..] {
        [] => Ok(Some(NodeDir::new(SERVICE_DIR)).filter(NodeDir::is_finished)),
        [only] => Ok(Some(only.clone())),
        several => {
            let flags: Vec<_> = several.iter().map(|dir| format!("\n  --dir {}", word(dir.path()))).collect();
            Err(CliError::Usage(format!("this machine has several nodes: name one with{}", flags.concat())))
        }
    }
}

/// Sends a question, and decodes the answer.
pub(super) async fn ask<Q: Question>(target: &Target, question: &Q) -> Result<Q::Answer, CliError> {
    let answer = match send(target, question).await {
        // A question without parameters in its path names nothing that could be missing, so the node lacks the route.
        Err(error) if error.has_status(StatusCode::NOT_FOUND) && !Q::ROUTE.has_parameters() => {
            Err(AskError::UnknownRoute(target.to_string()).into())
        }
        answer => answer,
    };
    Ok(serde_json::from_str(&answer?).map_err(|error| AskError::NotJson(target.to_string(), error))?)
}

/// Prints a report that the node formats as text or as JSON. If the node offers only text, `--json` prints it in the
/// field `result`.
pub(super) async fn show_report(target: &Target, request: &impl Request, out: &Output) -> Result<(), CliError> {
    let report = fetch_report(target, request).await?;
    if report.starts_with(['{', '[']) { out.document(report) } else { out.say(report) }
}

/// Sends a request, and returns the node's text without its last line break.
pub(super) async fn fetch_report(target: &Target, request: &impl Request) -> Result<String, CliError> {
    Ok(send(target, request).await?.trim_end().to_owned())
}

/// Sends a request, and returns the node's text. An error status is an error.
pub(super) async fn send(target: &Target, request: &impl Request) -> Result<String, CliError> {
    open(target, request).await?.text().await
}

/// Sends a request, and passes each piece of the response to `take`.
pub(super) async fn download(
    target: &Target,
    request: &impl Request,
    mut take: impl FnMut(&Bytes) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut response = open(target, request).await?;
    while let Some(bytes) = response.chunk().await? {
        take(&bytes)?;
    }
    Ok(())
}

/// Sends a request, and returns as soon as the response's headers have come.
pub(super) async fn open(target: &Target, request: &impl Request) -> Result<Stream, CliError> {
    open_encoded(target, request.encode()).await
}

/// A response whose body is still to come.
pub(super) struct Stream {
    address: String,
    body: Source,
}

enum Source {
    Port(Incoming),
    User(Remote, Incoming),
}

impl Stream {
    /// Returns the next bytes of a response whose content marks its own end. It is an error if the body ends first.
    pub(super) async fn next(&mut self) -> Result<Bytes, CliError> {
        self.chunk().await?.ok_or_else(|| AskError::EndedEarly(self.address.clone()).into())
    }

    async fn chunk(&mut self) -> Result<Option<Bytes>, CliError> {
        match &mut self.body {
            Source::Port(response) => match response.frame().await.transpose() {
                Ok(frame) => Ok(frame.and_then(|frame| frame.into_data().ok())),
                Err(error) => Err(AskError::Interrupted(self.address.clone(), error.to_string()).into()),
            },
            Source::User(remote, response) => Ok(remote.next(response).await?),
        }
    }

    async fn text(mut self) -> Result<String, CliError> {
        let mut whole = Vec::new();
        while let Some(bytes) = self.chunk().await? {
            whole.extend_from_slice(&bytes);
        }
        Ok(String::from_utf8_lossy(&whole).into_owned())
    }
}

async fn open_encoded(target: &Target, request: Encoded) -> Result<Stream, CliError> {
    let (status, body) = match target {
        Target::Port(address, token, topics) => {
            let response = ask_port(address, token.as_deref(), request).await?;
            warn_of_missing_evidence(response.headers());
            topics.note(response.headers());
            (response.status(), Source::Port(response.into_body()))
        }
        Target::User(login) => {
            // Open a new connection, because a connection belongs to a runtime, and some commands create a runtime for
            // each request.
            let mut remote = login.another();
            let (status, response) = remote.request(request).await?;
            (status, Source::User(remote, response))
        }
    };
    let response = Stream { address: target.to_string(), body };
    if status.is_success() { Ok(response) } else { Err(AskError::Refused(status, response.text().await?).into()) }
}

/// Sends a request to a node's HTTP port, and retries for a while if the port is closed.
///
/// Requests may carry a password, and the node executes them because they come from this machine. They therefore use no
/// proxy and follow no redirects.
async fn ask_port(address: &str, token: Option<&str>, encoded: Encoded) -> Result<Response<Incoming>, AskError> {
    let Encoded { method, target, body } = encoded;
    let path = PathAndQuery::try_from(&*target).map_err(|error| AskError::InvalidPath(target.clone(), error))?;
    // `waybill status` does not retry, because "the node is down" is one of its answers.
    let deadline = Instant::now() + if path == ShowStatus::ROUTE.path { Duration::ZERO } else { START_TIMEOUT };
    loop {
        let asked = request(address, token, method.clone(), path.clone(), body.clone());
        let cause = match timeout(TIMEOUT, asked).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(cause)) => cause,
            Err(_) => "no answer in time".into(),
        };
        let is_closed = cause.downcast_ref().is_some_and(|error: &io::Error| error.kind() == ConnectionRefused);
        if !is_closed || Instant::now() >= deadline {
            return Err(AskError::Unreachable(address.to_owned(), cause.to_string()));
        }
        sleep(START_PAUSE).await;
    }
}

/// Sends one request to a node's HTTP port, on a connection of its own and without a time limit.
pub async fn request(
    address: &str,
    token: Option<&str>,
    method: Method,
    path: PathAndQuery,
    body: Bytes,
) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) = client::over(stream).await?;
    // This task ends when the response does.
    Tasks::default().job("command-connection", connection);
    let mut request = hyper::Request::builder().method(method).uri(path).header(HOST, address);
    // While the node is down, any user of the machine can listen on its port. Send the token only after the listener
    // has proved that it already knows it.
    if let Some(token) = token {
        let challenge = generate_secret()?;
        let asking =
            hyper::Request::get(CheckLiveness::ROUTE.path).header(HOST, address).header(Token::CHALLENGE, &challenge);
        let (head, body) = sender.send_request(asking.body(Full::default())?).await?.into_parts();
        Limited::new(body, 1024).collect().await?;
        sender.ready().await?;
        if head.headers.get(Token::PROOF).is_some_and(|proof| *proof == *Token::new(token).prove(challenge.as_bytes()))
        {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
    }
    Ok(sender.send_request(request.body(Full::new(body))?).await?)
}
