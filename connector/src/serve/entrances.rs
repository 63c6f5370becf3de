//! This module accepts the server's connections and completes their handshakes.
//!
//! A connection comes from the connector's own listener, from the node's peer port, or from dialling back.

use super::Server;
use super::gate::{Gate, Gated};
use crate::wire::PULL_ALPN;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};
use waybill_identity::{Admitted, Peer};
use waybill_transport::{AlpnMatch, Arrival, Arrivals, Port, TcpListener, TcpStream, linger};

/// Where a connector accepts connections.
#[derive(Debug)]
pub struct Entrances {
    own: Option<TcpListener>,
    shared: Option<Arrivals>,
}

/// A connection before its handshake.
#[derive(derive_more::Display)]
pub(super) enum Opening {
    /// From the connector's own listener.
    #[display("{_1}")]
    Own(TcpStream, SocketAddr),
    /// From the node's peer port.
    #[display("{}", _0.address)]
    Shared(Box<Arrival>),
    /// A connection that we must open ourselves, for a node that cannot dial us.
    DialBack(Peer),
}

impl Entrances {
    /// Accepts connections on the node's peer port, and on the connector's own listener if it has one. If it has none,
    /// it also takes the port's connections that offer no ALPN name, which are the pulls of earlier releases.
    pub fn new(port: &Port, own: Option<TcpListener>) -> Self {
        let asks: Vec<_> =
            [AlpnMatch::For(PULL_ALPN)].into_iter().chain(own.is_none().then_some(AlpnMatch::Nothing)).collect();
        Entrances { own, shared: Some(port.arrivals(&asks)) }
    }

    /// Waits for the next connection. It is cancel-safe.
    pub(super) async fn next(&mut self, dial_backs: &mut mpsc::Receiver<Peer>) -> io::Result<Opening> {
        let Entrances { own, shared } = self;
        tokio::select! {
            Some(accepted) = async { Some(own.as_ref()?.accept().await) } => {
                accepted.map(|(socket, address)| Opening::Own(socket, address))
            }
            Some(arrival) = async { Some(shared.as_mut()?.next().await) } => Ok(Opening::Shared(Box::new(arrival))),
            Some(peer) = dial_backs.recv() => Ok(Opening::DialBack(peer)),
            else => std::future::pending().await,
        }
    }
}

impl<Listener: Into<TcpListener>> From<Listener> for Entrances {
    fn from(own: Listener) -> Self {
        Entrances { own: Some(own.into()), shared: None }
    }
}

impl Server {
    /// Builds a TLS configuration per connection, because the configuration records why the peer was refused. That is
    /// cheap compared with the handshake.
    pub(super) async fn handshake(
        &self,
        opening: Opening,
        gate: Arc<Gate>,
    ) -> Result<(TlsStream<Gated<TcpStream>>, Admitted), String> {
        let gated = |socket| Gated::new(socket, gate);
        let config = self.directory.server_config(&self.identity).map_err(|error| error.to_string())?;
        let explain = |error| config.explain(error).to_string();
        let tls: TlsStream<_> = match opening {
            Opening::DialBack(peer) => self.delivery.puller.dial_back(peer.node, gated).await?,
            Opening::Shared(arrival) => {
                arrival.accept_over(config.config.clone(), gated).await.map_err(explain)?.into()
            }
            Opening::Own(socket, _) => {
                socket.set_nodelay(true).map_err(|error| error.to_string())?;
                let accepting = TlsAcceptor::from(config.config.clone()).accept(gated(socket)).into_fallible();
                let accepted = timeout(self.options.handshake_timeout, accepting).await;
                match accepted.map_err(|_| "the handshake took too long")? {
                    Ok(tls) => tls.into(),
                    Err((error, socket)) => {
                        linger(socket).await;
                        return Err(explain(error));
                    }
                }
            }
        };
        let certificates = tls.get_ref().1.peer_certificates().unwrap_or_default();
        let admitted = self.directory.admit(certificates).map_err(|error| error.to_string())?;
        Ok((tls, admitted))
    }
}
