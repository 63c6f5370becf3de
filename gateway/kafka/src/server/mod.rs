//! This module accepts Kafka clients up to a limit, and starts a task for each connection.

use rustls::ServerConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use waybill_tasks::Tasks;
use waybill_transport::TcpListener;
use waybill_transport::descriptors::client_descriptor;

use handover::Handler;
use waybill_broker::broker::Broker;
use waybill_node::listener::{Listener, SecurityProtocol};
use waybill_protocol::wire::frame::Budget;

mod authenticate;
pub mod connection;
pub mod handover;

/// How long connections have to finish in-flight requests when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A listener and its bound socket.
#[derive(Debug)]
pub struct BoundListener {
    socket: TcpListener,
    acceptor: Acceptor,
}

/// What is needed to set up a connection before its first request.
#[derive(Clone, derive_more::Debug)]
#[debug("Acceptor({})", listener.protocol)]
pub(crate) struct Acceptor {
    pub(crate) listener: Arc<Listener>,
    /// Present exactly if the listener's protocol uses TLS.
    pub(crate) tls: Option<Arc<ServerConfig>>,
}

/// A listener with TLS was given no certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a {0} listener needs a certificate")]
pub struct NoCertificate(SecurityProtocol);

impl BoundListener {
    /// Pairs a socket with its listener. The certificate is used only if the listener's protocol needs one.
    pub fn new(
        socket: TcpListener,
        listener: Arc<Listener>,
        tls: Option<Arc<ServerConfig>>,
    ) -> Result<Self, NoCertificate> {
        let tls = match (listener.protocol.uses_tls(), tls) {
            (false, _) => None,
            (true, Some(config)) => Some(config),
            (true, None) => return Err(NoCertificate(listener.protocol)),
        };
        Ok(BoundListener { socket, acceptor: Acceptor { listener, tls } })
    }

    /// Returns the listener that this socket serves.
    pub fn listener(&self) -> &Arc<Listener> {
        &self.acceptor.listener
    }
}

/// Serves clients on all listeners until `tasks` stop, then drains in-flight requests. The limits on connections and
/// request memory are per node, across its listeners. All nodes of a process share its file descriptors.
/// `commands` gets the connections that ask for a [`handover`].
pub fn serve(broker: &Arc<Broker>, listeners: Vec<BoundListener>, commands: &Handler, tasks: &Tasks) {
    let slots = Arc::new(Semaphore::new(broker.settings.connections_max));
    let budget = Budget::new(broker.settings.queued_requests_bytes_max);
    broker.ledgers.consensus.open();
    for bound in listeners {
        tasks.graceful(
            "kafka",
            run_listener(broker.clone(), bound, slots.clone(), budget.clone(), commands.clone(), tasks.clone()),
        );
    }
}

async fn run_listener(
    broker: Arc<Broker>,
    bound: BoundListener,
    slots: Arc<Semaphore>,
    budget: Arc<Budget>,
    commands: Handler,
    stop: Tasks,
) {
    // The connections get their own set of tasks. As a group of `stop`, they would be cancelled before they had
    // drained.
    let connections = Tasks::default();
    loop {
        let accepted = tokio::select! {
            () = stop.stopping() => break,
            accepted = bound.socket.accept() => accepted,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // The process has most likely run out of file descriptors, so give other connections time to close.
                tracing::warn!(%error, "a connection cannot be accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (Ok(slot), Some(descriptor)) = (slots.clone().try_acquire_owned(), client_descriptor()) else {
            tracing::warn!(%address, limit = broker.settings.connections_max, "too many connections, or too few file descriptors: closed");
            metrics::counter!("waybill_kafka_connections_refused_total").increment(1);
            continue;
        };
        let broker = broker.clone();
        let acceptor = bound.acceptor.clone();
        let budget = budget.clone();
        let stop = stop.clone();
        let commands = commands.clone();
        connections.job("kafka-connection", async move {
            connection::run(broker, acceptor, stream, address, &budget, &commands, stop).await;
            drop((slot, descriptor));
        });
    }
    if tokio::time::timeout(DRAIN_TIMEOUT, connections.idle()).await.is_err() {
        tracing::warn!(connections = connections.running(), "connections were still busy when the node stopped");
    }
    connections.shutdown().await;
}
