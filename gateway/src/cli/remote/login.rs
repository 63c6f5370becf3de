//! The part of a connection that is Kafka's: TLS, ApiVersions, SASL, and the [handover]. Errors continue a sentence that begins
//! with the server's address.

use super::RemoteError::{self, Refused, Unavailable};
use super::config::{Config, Login};
use bytes::{Buf, BufMut, Bytes};
use rustix::net::sockopt;
use rustls::pki_types::ServerName;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use waybill_broker::security::{Mechanism, ScramClient};
use waybill_broker::server::handover::{self, Socket};
use waybill_node::listener::Address;
use waybill_protocol::wire::versions::Api;

const TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: u32 = 64 << 10;
/// Quotas can name it.
const CLIENT_ID: &str = "waybill";

/// Returns a connection on which HTTP follows.
pub(super) async fn connect(config: &Config, server: &Address) -> Result<Box<dyn Socket>, RemoteError> {
    let connecting = async {
        let mut socket = greet(config, server).await?;
        if let Some(login) = &config.login {
            log_in(&mut socket, login).await?;
        }
        match ask(&mut socket, handover::API_KEY, handover::VERSION, &[]).await {
            Some((0, _)) => Ok(socket),
            Some((handover::NOT_LOGGED_IN, _)) => Err(Refused(
                "wants a login: give --command-config a file with security.protocol=SASL_SSL or SASL_PLAINTEXT".into(),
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
    let stream = TcpStream::connect((server.host.as_str(), server.port)).await.map_err(|error| {
        Unavailable(format!("cannot be reached ({error}): start the node, or name another with --bootstrap-server"))
    })?;
    let _ = stream.set_nodelay(true);
    // A machine that has started again says only when it is asked that it has lost the connection.
    let _ = sockopt::set_socket_keepalive(&stream, true).and(sockopt::set_tcp_keepidle(&stream, TIMEOUT));
    let mut socket: Box<dyn Socket> = match &config.tls {
        None => Box::new(stream),
        Some(tls) => {
            let name =
                ServerName::try_from(server.host.clone()).map_err(|_| Refused("is not a name for TLS".into()))?;
            Box::new(tls.connect(name, stream).await.map_err(|error| {
                Unavailable(match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                    Some(rustls::Error::InvalidCertificate(reason)) => {
                        format!("has a certificate that is not trusted ({reason}): check the address and ssl.truststore.location")
                    }
                    _ => "does not answer with TLS: check the port and security.protocol".into(),
                })
            })?)
        }
    };
    let advice = "does not answer as a Kafka listener: check the port, and security.protocol in --command-config";
    ask(&mut socket, Api::ApiVersions.key(), 0, &[]).await.map(|_| socket).ok_or_else(|| Unavailable(advice.into()))
}

async fn log_in(socket: &mut dyn Socket, Login { mechanism, user, password }: &Login) -> Result<(), RemoteError> {
    let broken = || Unavailable("closed the connection during the login".into());
    if ask(socket, Api::SaslHandshake.key(), 1, &string(mechanism.name())).await.ok_or_else(broken)?.0 != 0 {
        return Err(Refused(format!("takes no login with {mechanism}: check the port and security.protocol")));
    }
    let mut exchange = async |token: String| {
        let body = [&(token.len() as u32).to_be_bytes(), token.as_bytes()].concat();
        let (code, mut rest) = ask(socket, Api::SaslAuthenticate.key(), 0, &body).await.ok_or_else(broken)?;
        if code != 0 {
            return Err(Refused(format!("does not let {user:?} in with {mechanism}: check the name and the password")));
        }
        // An error message and the token's length come first.
        let message_bytes = rest.try_get_i16().unwrap_or(0).max(0) as usize;
        Ok(rest.slice(rest.len().min(message_bytes + 4)..))
    };
    let Mechanism::Scram(scram) = mechanism else { return exchange(format!("\0{user}\0{password}")).await.map(drop) };
    let impostor = || Refused("does not prove that it knows the user: check the address".into());
    let (client, first) =
        ScramClient::begin(*scram, user).map_err(|error| Refused(format!("was not asked: {error}")))?;
    let (last, expected) = client.prove(password, &exchange(first).await?).ok_or_else(impostor)?;
    if exchange(last).await? == expected { Ok(()) } else { Err(impostor()) }
}

/// The error code with which all these responses begin, and the rest.
async fn ask(socket: &mut dyn Socket, key: i16, version: i16, body: &[u8]) -> Option<(i16, Bytes)> {
    let (mut frame, client_id, correlation_id) = (Vec::new(), string(CLIENT_ID), i32::from(key));
    frame.put_u32((8 + client_id.len() + body.len()) as u32);
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(correlation_id);
    socket.write_all(&[&frame, &client_id, body].concat()).await.ok()?;
    socket.flush().await.ok()?;
    let mut response = vec![0; socket.read_u32().await.ok().filter(|bytes| *bytes <= RESPONSE_BYTES_MAX)? as usize];
    socket.read_exact(&mut response).await.ok()?;
    let mut response = Bytes::from(response);
    response.try_get_i32().ok().filter(|id| *id == correlation_id)?;
    Some((response.try_get_i16().ok()?, response))
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
