//! Performs the Kafka part of a connection: TLS, ApiVersions, SASL, and the [handover] to HTTP.
//!
//! Each error text here continues a sentence that begins with the server's address.

use super::RemoteError::{self, Refused, Unavailable};
use super::config::{Config, Login};
use bytes::{Buf, BufMut, Bytes};
use rustls::pki_types::ServerName;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use waybill_auth::{Mechanism, ScramClient};
use waybill_kafka::server::handover;
use waybill_node::listener::Address;
use waybill_protocol::login::bearer::Greeting;
use waybill_protocol::wire::versions::Api;
use waybill_transport::{Route, Socket, TcpStream, dial};

const TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: u32 = 64 << 10;
/// The client id of commands, by which quotas can refer to them.
const CLIENT_ID: &str = "waybill";

/// Connects and logs in. The returned connection speaks HTTP from then on.
pub(super) async fn connect(config: &Config, server: &Address) -> Result<Box<dyn Socket>, RemoteError> {
    let token = match &config.login {
        Some(Login::Token(source)) => {
            source.token().await.map_err(|reason| Unavailable(format!("was not asked: {reason}")))?
        }
        _ => String::new(),
    };
    let connecting = async {
        let mut socket = greet(config, server).await?;
        match &config.login {
            Some(Login::Password { mechanism, user, password }) => {
                log_in(&mut socket, *mechanism, user, password).await?
            }
            Some(Login::Token(_)) => present(&mut socket, &token).await?,
            None => {}
        }
        match ask(&mut socket, handover::API_KEY, handover::VERSION, &[]).await {
            Ok((0, _)) => Ok(socket),
            Ok((handover::NOT_LOGGED_IN, _)) => Err(Refused(
                "requires a login: give --command-config a file with security.protocol=SASL_SSL or SASL_PLAINTEXT"
                    .into(),
            )),
            _ => Err(Unavailable(
                "speaks Kafka's protocol, but this command needs a node of Waybill 0.3 or later".into(),
            )),
        }
    };
    timeout(TIMEOUT, connecting).await.map_err(|_| Unavailable("does not answer: see `waybill status`".into()))?
}

/// Whether a server neither answers nor refuses a connection.
pub(super) async fn is_silent(config: &Config, server: &Address) -> bool {
    timeout(TIMEOUT, greet(config, server)).await.is_err()
}

async fn greet(config: &Config, server: &Address) -> Result<Box<dyn Socket>, RemoteError> {
    let stream = match config.route {
        Route::Direct => TcpStream::connect(&server.to_string()).await.map_err(|error| {
            let remedy = match error.kind() {
                std::io::ErrorKind::ConnectionRefused => "start the node",
                _ => "check that address and its DNS name",
            };
            Unavailable(format!("cannot be reached ({error}): {remedy}, or name another with --bootstrap-server"))
        })?,
        Route::Environment => dial(&server.to_string(), config.route, TIMEOUT).await.map_err(|error| {
            let reason = format!("cannot be reached: {error}");
            if error.needs_operator() { Refused(reason) } else { Unavailable(reason) }
        })?,
    };
    let _ = stream.set_nodelay(true);
    // Send keep-alives, because a machine that has rebooted reports the lost connection only when it receives a packet.
    let _ = stream.set_keepalive(TIMEOUT);
    let mut socket: Box<dyn Socket> = match &config.tls {
        None => Box::new(stream),
        Some(tls) => {
            let name = ServerName::try_from(server.host.clone())
                .map_err(|_| Refused("is not a valid TLS server name".into()))?;
            let advice = "does not answer with TLS: check the port and security.protocol";
            Box::new(tls.connect(name, stream).await.map_err(|error| explain(&error, advice))?)
        }
    };
    let advice = "does not answer as a Kafka listener: check the port. For TLS or a login, give --command-config a file with security.protocol";
    // With TLS 1.3, a refusal of our certificate shows only at the first read.
    ask(&mut socket, Api::ApiVersions.key(), 0, &[]).await.map(|_| socket).map_err(|error| explain(&error, advice))
}

fn explain(error: &io::Error, otherwise: &str) -> RemoteError {
    use rustls::AlertDescription::*;
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(reason)) => Unavailable(format!(
            "has a certificate that is not trusted ({reason}): check the address and ssl.truststore.location"
        )),
        Some(rustls::Error::AlertReceived(CertificateRequired)) => {
            Refused("requires a client certificate: set ssl.keystore.location in --command-config".into())
        }
        Some(rustls::Error::AlertReceived(
            alert @ (BadCertificate
            | UnsupportedCertificate
            | CertificateRevoked
            | CertificateExpired
            | CertificateUnknown
            | UnknownCA
            | AccessDenied),
        )) => Refused(format!("refuses the client certificate ({alert:?}): the node's log says why")),
        _ => Unavailable(otherwise.into()),
    }
}

async fn log_in(socket: &mut dyn Socket, mechanism: Mechanism, user: &str, password: &str) -> Result<(), RemoteError> {
    choose(socket, mechanism).await?;
    let refused =
        || Refused(format!("rejects the login of {user:?} with {mechanism}: check the name and the password"));
    let mut exchange = async |message: String| exchange(socket, &message).await?.ok_or_else(refused);
    let Mechanism::Scram(scram) = mechanism else { return exchange(format!("\0{user}\0{password}")).await.map(drop) };
    let impostor = || Refused("does not prove that it knows the user: check the address".into());
    let (client, first) =
        ScramClient::begin(scram, user).map_err(|error| Refused(format!("was not asked: {error}")))?;
    let (last, expected) = client.prove(password, &exchange(first).await?).ok_or_else(impostor)?;
    if exchange(last).await? == expected { Ok(()) } else { Err(impostor()) }
}

async fn present(socket: &mut dyn Socket, token: &str) -> Result<(), RemoteError> {
    let greeting = Greeting::presenting(token);
    let greeting =
        greeting.ok_or_else(|| Refused("was not asked: the token is empty, or more than one word".into()))?;
    choose(socket, Mechanism::OAuthBearer).await?;
    match exchange(socket, &greeting).await? {
        Some(reply) if reply.is_empty() => Ok(()),
        _ => Err(Refused(
            "refuses the token: it may have expired, or be for another audience; the node's log says".into(),
        )),
    }
}

async fn choose(socket: &mut dyn Socket, mechanism: Mechanism) -> Result<(), RemoteError> {
    match ask(socket, Api::SaslHandshake.key(), 1, &string(mechanism.name())).await.map_err(broken)? {
        (0, _) => Ok(()),
        _ => Err(Refused(format!("does not accept logins with {mechanism}: check the port and security.protocol"))),
    }
}

/// Sends one SASL message, and returns the server's reply, or `None` if the login has failed.
async fn exchange(socket: &mut dyn Socket, message: &str) -> Result<Option<Bytes>, RemoteError> {
    let body = [&(message.len() as u32).to_be_bytes(), message.as_bytes()].concat();
    let (code, mut rest) = ask(socket, Api::SaslAuthenticate.key(), 0, &body).await.map_err(broken)?;
    // An error message and the reply's length come first.
    let message_bytes = rest.try_get_i16().unwrap_or(0).max(0) as usize;
    Ok((code == 0).then(|| rest.slice(rest.len().min(message_bytes + 4)..)))
}

fn broken(_: io::Error) -> RemoteError {
    Unavailable("closed the connection during the login".into())
}

/// Sends one Kafka request. Returns the error code, with which all responses used here begin, and the rest of the
/// response.
async fn ask(socket: &mut dyn Socket, key: i16, version: i16, body: &[u8]) -> io::Result<(i16, Bytes)> {
    let mut frame = Vec::new();
    let client_id = string(CLIENT_ID);
    let correlation_id = i32::from(key);
    frame.put_u32((8 + client_id.len() + body.len()) as u32);
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(correlation_id);
    // If the server has closed the connection, reading may still tell why.
    if socket.write_all(&[&frame, &client_id, body].concat()).await.is_ok() {
        let _ = socket.flush().await;
    }
    let bytes = socket.read_u32().await?;
    if !(6..=RESPONSE_BYTES_MAX).contains(&bytes) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut response = vec![0; bytes as usize];
    socket.read_exact(&mut response).await?;
    let mut response = Bytes::from(response);
    if response.get_i32() == correlation_id {
        Ok((response.get_i16(), response))
    } else {
        Err(io::ErrorKind::InvalidData.into())
    }
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
