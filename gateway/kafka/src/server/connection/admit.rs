//! This module sets up a new connection before its first request.
//!
//! It performs the TLS handshake and authenticates the client, if the listener requires them.

use super::{Connection, Incoming, Times};
use crate::api::versions;
use crate::server::Acceptor;
use crate::server::authenticate::authenticate;
use crate::server::handover::{Handler, Handover};
use rustls::ServerConfig;
use std::future::{Future, pending};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use waybill_auth::{Attempt, Mechanism, Principal};
use waybill_broker::broker::Broker;
use waybill_broker::session::{Caller, ConnectionError};
use waybill_protocol::wire::frame::{Budget, Share};
use waybill_tasks::Tasks;
use waybill_transport::TcpStream;

/// How long a graceful close may take.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);

/// An accepted connection whose client has not been authenticated yet, apart from its socket.
struct Admission<'a> {
    /// The broker that serves the client's requests.
    broker: Arc<Broker>,
    /// The client, which is anonymous until a certificate or a login names it.
    caller: Caller,
    /// The time by which the TLS handshake and the login must both be complete.
    deadline: Instant,
    /// Takes over the connection if the client asks for a handover.
    commands: &'a Handler,
    /// Signals that the node is stopping.
    stop: Tasks,
}

/// Serves one client until either side closes. Unless the client closed normally, one log line says why.
pub(crate) async fn run(
    broker: Arc<Broker>,
    acceptor: Acceptor,
    stream: TcpStream,
    address: SocketAddr,
    budget: &Arc<Budget>,
    commands: &Handler,
    stop: Tasks,
) {
    // Send responses immediately, since the client waits for each.
    let _ = stream.set_nodelay(true);
    let _counted = Counted::new();
    let listener = acceptor.listener;
    let caller = Caller {
        address,
        listener: listener.clone(),
        principal: Principal::Anonymous,
        fetch_session: Default::default(),
        placeholders: Default::default(),
        idle: Default::default(),
        lifetime: Default::default(),
        software: Default::default(),
    };
    let share = budget.share_of(caller.host());
    let deadline = Instant::now() + broker.settings.authentication_timeout;
    let admission = Admission { broker, caller, deadline, commands, stop };
    let served = match acceptor.tls {
        None => {
            let (reader, writer) = stream.into_split();
            serve(admission, Incoming::new(reader, share), writer).await
        }
        Some(config) => serve_tls(admission, stream, config, share).await,
    };
    if let Err(error) = served {
        error.report(address, &listener);
    }
}

/// Performs the TLS handshake, and then serves the client for as long as its certificate, or the lack of one, remains
/// acceptable.
async fn serve_tls(
    admission: Admission<'_>,
    stream: TcpStream,
    config: Arc<ServerConfig>,
    share: Share,
) -> Result<(), ConnectionError> {
    let Admission { broker, mut caller, deadline, commands, stop } = admission;
    let examination = broker.logins.examination(caller.listener.protocol);
    let config = examination.config(&config).map_err(|error| ConnectionError::Tls(io::Error::other(error)))?;
    let Some(shaken) = within(deadline, stop.clone(), TlsAcceptor::from(config).accept(stream)).await else {
        return Ok(());
    };
    let subject = examination.subject();
    let mechanism = Some(Mechanism::Certificate);
    let conclude = |outcome: Result<&_, &str>| {
        let client = caller.address;
        let listener = &*caller.listener;
        let claimed = subject.as_deref();
        broker.logins.conclude(&Attempt { client, listener, mechanism, claimed, is_repeated: false, outcome });
    };
    let stream = match shaken? {
        Ok(stream) => stream,
        Err(error) => {
            let Some(reason) = examination.refusal(&error) else { return Err(ConnectionError::Tls(error)) };
            conclude(Err(&reason));
            return Err(ConnectionError::Certificate);
        }
    };
    if let Some(user) = examination.user() {
        conclude(Ok(&user));
        caller.principal = Principal::User(user);
    }
    let admission = Admission { broker, caller, deadline, commands, stop };
    let (reader, writer) = tokio::io::split(stream);
    tokio::select! {
        biased;
        reason = examination.withdrawn() => Err(ConnectionError::Withdrawn { reason, subject }),
        served = serve(admission, Incoming::new(reader, share), writer) => served,
    }
}

/// Counts a connection as open, however it ends.
struct Counted(metrics::Gauge);

impl Counted {
    fn new() -> Self {
        let open = metrics::gauge!("waybill_kafka_connections");
        open.increment(1);
        Counted(open)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

/// Waits until the deadline for one step of a connection's set-up. Returns `None` if the node stops first.
async fn within<T>(
    deadline: Instant,
    stop: Tasks,
    step: impl Future<Output = T>,
) -> Option<Result<T, ConnectionError>> {
    tokio::select! {
        () = stop.stopping() => None,
        done = tokio::time::timeout_at(deadline, step) => Some(done.map_err(|_| ConnectionError::TooSlow)),
    }
}

/// Authenticates the client if the listener uses SASL, then serves its requests.
async fn serve<R, W>(admission: Admission<'_>, mut incoming: Incoming<R>, mut writer: W) -> Result<(), ConnectionError>
where
    R: AsyncRead + Send + Unpin + 'static,
    W: AsyncWrite + Send + Unpin + 'static,
{
    let Admission { broker, mut caller, deadline, commands, stop } = admission;
    let mut dialogue = None;
    if caller.listener.protocol.uses_sasl() {
        let versions = |context: &_, request: &_| versions::handle_before_login(&broker.ledgers, context, request);
        let login = authenticate(&caller, broker.logins.clone(), &versions, &mut incoming, &mut writer);
        match within(deadline, stop.clone(), login).await {
            Some(Ok(Ok(Some((user, begun))))) => {
                caller.principal = Principal::User(user);
                dialogue = Some(begun);
            }
            // The client left before logging in, or the node is stopping.
            Some(Ok(Ok(None))) | None => return Ok(()),
            Some(Ok(Err(error)) | Err(error)) => {
                farewell(&mut writer).await;
                return Err(error);
            }
        }
    }
    let times = Times::default();
    let muted_until = None;
    let decoding = broker.decoding.share_of(caller.host());
    let mut connection = Connection { broker, incoming, decoding, writer, caller, dialogue, stop, times, muted_until };
    let served = connection.serve().await;
    if let Ok(Some(context)) = served {
        let end = connection.session_end();
        let Connection { incoming, writer, stop, .. } = connection;
        let (reader, share) = incoming.into_parts();
        // HTTP has no way to log in again, so close the connection when the SASL session ends. The command then
        // connects anew.
        let ended = async {
            match end {
                Some(end) => tokio::time::sleep_until(end).await,
                None => pending().await,
            }
        };
        return tokio::select! {
            biased;
            () = ended => Err(ConnectionError::Expired),
            () = commands(Handover { socket: Box::new(tokio::io::join(reader, writer)), context, share, stop }) => Ok(()),
        };
    }
    farewell(&mut connection.writer).await;
    served.map(drop)
}

/// Sends TLS `close_notify`, so that the client knows that nothing was truncated.
async fn farewell<W: AsyncWrite + Unpin>(writer: &mut W) {
    // The client may already have gone.
    let _ = tokio::time::timeout(FAREWELL_TIMEOUT, writer.shutdown()).await;
}
