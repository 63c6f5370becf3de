//! This module opens TLS connections to other connectors.
//!
//! A connector that we cannot dial is asked to *dial back*. It then opens the connection and is the TLS client, while
//! we remain the HTTP client.

use super::{PullError, Puller, broken_off};
use crate::model::NetworkContext;
use crate::wire::{DIAL_BACK_ALPN, PULL_ALPN};
use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, TlsStream};
use waybill_tasks::BoxFuture;
use waybill_transport::{AlpnMatch, Arrival, Port, Route, TcpStream};
use waybill_types::NodeId;
use waybill_types::address::to_dial;

/// Asks a node to dial back. Resolves when it has agreed to, or with the reason why it will not.
pub type AskToDialBack = Box<dyn Fn(NodeId) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The node's peer port, and the means to get connections that are dialled back to it.
#[derive(derive_more::Debug)]
#[debug("{port:?}")]
pub(super) struct Reach {
    port: Port,
    ask: AskToDialBack,
    waiting: Arc<DialBackWaiters>,
}

/// The pulls that are waiting for each node to dial back, oldest first. The limits on requests bound their number.
type DialBackWaiters = Mutex<HashMap<NodeId, VecDeque<oneshot::Sender<TlsStream<TcpStream>>>>>;

impl Puller {
    /// Makes the puller dial by the route of `port`, and accept the connections that nodes dial back to it. Only the
    /// first call takes effect.
    pub fn use_port(&self, port: &Port, ask: AskToDialBack) {
        let context = self.context.clone();
        let waiting = Arc::<DialBackWaiters>::default();
        if self.reach.set(Reach { port: port.clone(), ask, waiting: waiting.clone() }).is_err() {
            return;
        }
        let mut arrivals = port.arrivals(&[AlpnMatch::For(DIAL_BACK_ALPN)]);
        self.context.tasks.essential("dial-backs", async move {
            loop {
                let arrival = arrivals.next().await;
                let shared = context.clone();
                let waiting = waiting.clone();
                context.tasks.job("dial-back", async move {
                    let address = arrival.address;
                    if let Err(reason) = take(arrival, &shared, &waiting).await {
                        tracing::debug!(%address, %reason, "refused a connection that was dialled back");
                    }
                });
            }
        });
    }

    /// A connection to the connector that the ledger names for this node.
    pub(super) async fn reach(&self, node: NodeId) -> Result<TlsStream<TcpStream>, PullError> {
        let address = self.context.directory.connector_address(node).ok_or(PullError::NoConnector { node })?;
        let NetworkContext { identity, directory, .. } = &self.context;
        let own = directory.node(identity.node).map(|entry| entry.peer_address).unwrap_or_default();
        let is_sibling = self.is_sibling(node);
        let reached = match (to_dial(&address, is_sibling), to_dial(&own, is_sibling)) {
            (Some(address), _) => self.dial(node, address, PULL_ALPN, |socket| socket).await,
            (None, Some(_)) => self.be_dialled(node).await,
            (None, None) => return Err(PullError::NoAddress { node }),
        };
        reached.map_err(|reason| broken_off(node, reason))
    }

    /// Connects to a node that has asked us to dial back. `layer` wraps the socket underneath TLS.
    pub async fn dial_back<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        node: NodeId,
        layer: impl FnOnce(TcpStream) -> S,
    ) -> Result<TlsStream<S>, String> {
        let address = self.context.directory.node(node).map(|entry| entry.peer_address).unwrap_or_default();
        let address = to_dial(&address, self.is_sibling(node)).ok_or("it has no address")?;
        self.dial(node, address, DIAL_BACK_ALPN, layer).await
    }

    /// Whether connections between this node and `node` go through a firewall's proxy or NAT, which should not have to
    /// carry many idle connections.
    pub(super) fn crosses_firewall(&self, node: NodeId) -> bool {
        let NetworkContext { identity, directory, .. } = &self.context;
        let is_sibling = self.is_sibling(node);
        let is_hidden = |node| directory.connector_address(node).is_some_and(|it| to_dial(&it, is_sibling).is_none());
        is_hidden(node) || is_hidden(identity.node)
    }

    fn is_sibling(&self, node: NodeId) -> bool {
        self.context.directory.node(node).is_some_and(|entry| entry.org == self.context.identity.org)
    }

    async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        node: NodeId,
        address: &str,
        alpn: &[u8],
        layer: impl FnOnce(TcpStream) -> S,
    ) -> Result<TlsStream<S>, String> {
        let NetworkContext { identity, directory, .. } = &self.context;
        let limit = self.options.connect_timeout;
        let name = directory.server_name(node).map_err(|error| error.to_string())?;
        let tls = directory.client_config(identity, node).map_err(|error| error.to_string())?;
        let mut config = ClientConfig::clone(&tls.config);
        config.alpn_protocols = vec![alpn.to_vec()];
        let route = self.reach.get().map_or(Route::Direct, |reach| reach.port.route(self.is_sibling(node)));
        let socket = waybill_transport::dial(address, route, limit).await.map_err(|error| error.to_string())?;
        match timeout(limit, TlsConnector::from(Arc::new(config)).connect(name, layer(socket))).await {
            Ok(Ok(stream)) => Ok(stream.into()),
            Ok(Err(error)) => Err(format!("{address}: {}", tls.explain(error))),
            Err(_) => Err(format!("{address}: no handshake within {limit:?}")),
        }
    }

    async fn be_dialled(&self, node: NodeId) -> Result<TlsStream<TcpStream>, String> {
        let reach = self.reach.get().filter(|reach| reach.port.listens());
        let limit = self.options.connect_timeout;
        let reach = reach.ok_or("it has no address, and this node listens only after its next start")?;
        let (sender, dialled) = oneshot::channel();
        {
            let mut waiting = reach.waiting.lock();
            let waiting = waiting.entry(node).or_default();
            waiting.retain(|waiter| !waiter.is_closed());
            waiting.push_back(sender);
        }
        let refused = async {
            (reach.ask)(node).await?;
            tokio::time::sleep(limit).await;
            Err(format!("it has no address, and has not dialled back within {limit:?}. Its log says why"))
        };
        tokio::select! {
            Ok(stream) = dialled => Ok(stream),
            failed = refused => failed,
        }
    }
}

/// Accepts a dialled-back connection, and gives it to the pull that has waited longest for that node. A connection that
/// no pull is waiting for is closed.
async fn take(arrival: Arrival, context: &NetworkContext, waiting: &DialBackWaiters) -> Result<(), String> {
    let tls = context.directory.server_config(&context.identity).map_err(|error| error.to_string())?;
    let mut config = ServerConfig::clone(&tls.config);
    config.alpn_protocols = vec![DIAL_BACK_ALPN.to_vec()];
    let stream = arrival.accept(Arc::new(config)).await.map_err(|error| tls.explain(error).to_string())?;
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let peer = context.directory.peer(certificates).map_err(|refusal| refusal.to_string())?;
    let mut stream = TlsStream::from(stream);
    let mut waiting = waiting.lock();
    while let Some(waiter) = waiting.get_mut(&peer.node).and_then(VecDeque::pop_front) {
        match waiter.send(stream) {
            Ok(()) => return Ok(()),
            Err(unwanted) => stream = unwanted,
        }
    }
    Err(format!("no pull waits for {peer}"))
}
